//! Goes through the partitions of a topic in the order of time: which offsets to read next, and what to show next. Pure.
//!
//! Each partition is read in windows, from its end backwards or from its start forwards. What is found waits until every
//! other partition was looked through up to the same time, so the search needs no partition further than the others:
//!
//! ```text
//!   partition 0   ......|=====m====m=|      newest first: the m at the right comes next, unless partition 1 has
//!   partition 1   ...........|=======|      something newer to the left of its bar
//! ```
//!
//! Within a partition the order is that of the offsets, whatever the timestamps say. So one offset for each partition
//! says what was shown, and the next page neither repeats nor skips a record.

use std::collections::VecDeque;

/// A window has at most this many offsets.
pub const WINDOW_MAX: i64 = 10_000;
/// About how many bytes all windows of a round may have together.
const ROUND_BYTES: i64 = 32 << 20;

/// What is shown first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Newest,
    Oldest,
}

/// Offsets of a partition: `from` and those up to `to`, without `to` itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub partition: i32,
    pub from: i64,
    pub to: i64,
}

impl Span {
    fn is_empty(&self) -> bool {
        self.from >= self.to
    }
}

/// Something to show, with the place and time of its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found<T> {
    pub offset: i64,
    pub timestamp: i64,
    /// What it takes in memory.
    pub bytes: usize,
    pub row: T,
}

/// How much is kept of each partition until its turn comes. One thing is always kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    pub found: usize,
    pub bytes: usize,
}

/// What comes next.
#[derive(Debug, PartialEq, Eq)]
pub enum Next<T> {
    Show(Found<T>),
    /// Read these, and give them back with [`Merge::put`].
    Read(Vec<Window<T>>),
    /// Nothing is left.
    End,
}

/// The state of a search.
#[derive(Debug)]
pub struct Merge<T> {
    order: Order,
    room: Room,
    parts: Vec<Part<T>>,
}

#[derive(Debug)]
struct Part<T> {
    /// What was not looked through yet.
    rest: Span,
    /// The timestamp of the last record that was looked at. `None`: there was none yet.
    reached: Option<i64>,
    /// In the order in which it is shown.
    found: VecDeque<Found<T>>,
    /// The size of the next window.
    stride: i64,
    /// The size of a record, if known.
    record_bytes: i64,
}

impl<T> Merge<T> {
    /// `first`: the size of the first windows. They grow with each round.
    pub fn new(order: Order, spans: Vec<Span>, room: Room, first: i64) -> Merge<T> {
        let part = |rest| Part {
            rest,
            reached: None,
            found: VecDeque::new(),
            stride: first.clamp(1, WINDOW_MAX),
            record_bytes: 1,
        };
        Merge {
            order,
            room,
            parts: spans.into_iter().map(part).collect(),
        }
    }

    /// What to do next. `records_left`: about how many records may still be read.
    pub fn next(&mut self, records_left: i64) -> Next<T> {
        let order = self.order;
        let ready = self.parts.iter().enumerate();
        let ready = ready.filter_map(|(index, part)| Some((index, part.found.front()?.timestamp)));
        let best = match order {
            Order::Newest => ready.rev().max_by_key(|(_, timestamp)| *timestamp),
            Order::Oldest => ready.min_by_key(|(_, timestamp)| *timestamp),
        };
        let best_time = best.map(|(_, timestamp)| timestamp);
        let open = self.parts.iter().filter(|part| part.may_precede(best_time, order));
        let count = i64::try_from(open.clone().count()).unwrap_or(i64::MAX);
        if count > 0 {
            let windows = open.map(|part| part.window(order, self.room, count, records_left));
            return Next::Read(windows.collect());
        }
        match best.and_then(|(index, _)| self.parts[index].found.pop_front()) {
            Some(found) => Next::Show(found),
            None => Next::End,
        }
    }

    /// Takes a window that was read to its end.
    pub fn put(&mut self, window: Window<T>) {
        let order = self.order;
        let of_window = |part: &&mut Part<T>| part.rest.partition == window.span.partition;
        if let Some(part) = self.parts.iter_mut().find(of_window) {
            part.put(window, order);
        }
    }

    /// The size of the rows that wait for their turn.
    pub fn held_bytes(&self) -> usize {
        self.parts
            .iter()
            .flat_map(|part| &part.found)
            .map(|found| found.bytes)
            .sum()
    }

    /// Whether everything was shown.
    pub fn is_done(&self) -> bool {
        self.parts
            .iter()
            .all(|part| part.found.is_empty() && part.rest.is_empty())
    }

    /// For each partition where the next page begins: with [`Order::Newest`] below this offset, otherwise at it.
    pub fn positions(&self) -> impl Iterator<Item = (i32, i64)> {
        self.parts.iter().map(|part| {
            let found = part.found.front().map(|found| found.offset);
            let position = match self.order {
                Order::Newest => found.map_or(part.rest.to, |offset| offset + 1),
                Order::Oldest => found.unwrap_or(part.rest.from),
            };
            (part.rest.partition, position)
        })
    }

    /// The time up to which all partitions were looked through.
    pub fn through(&self) -> Option<i64> {
        let open = self.parts.iter().filter(|part| !part.rest.is_empty());
        let reached: Option<Vec<i64>> = open.map(|part| part.reached).collect();
        match self.order {
            Order::Newest => reached?.into_iter().max(),
            Order::Oldest => reached?.into_iter().min(),
        }
    }
}

impl<T> Part<T> {
    /// Whether something that was not read yet may come before what is at `best`.
    fn may_precede(&self, best: Option<i64>, order: Order) -> bool {
        let (Some(best), Some(reached)) = (best, self.reached) else {
            return self.found.is_empty() && !self.rest.is_empty();
        };
        let earlier = match order {
            Order::Newest => reached > best,
            Order::Oldest => reached < best,
        };
        self.found.is_empty() && !self.rest.is_empty() && earlier
    }

    fn window(&self, order: Order, room: Room, windows: i64, records_left: i64) -> Window<T> {
        let fair = (records_left / windows).min(ROUND_BYTES / windows / self.record_bytes);
        let length = self.stride.min(fair).max(1);
        let span = match order {
            Order::Newest => Span {
                from: self.rest.to.saturating_sub(length).max(self.rest.from),
                ..self.rest
            },
            Order::Oldest => Span {
                to: self.rest.from.saturating_add(length).min(self.rest.to),
                ..self.rest
            },
        };
        Window {
            order,
            room,
            span,
            next: span.from,
            edge: span.from,
            reached: None,
            found: VecDeque::new(),
            found_bytes: 0,
            is_full: false,
            records: 0,
            bytes: 0,
        }
    }

    fn put(&mut self, window: Window<T>, order: Order) {
        self.reached = window.reached.or(self.reached);
        self.found = window.found;
        match order {
            Order::Newest => {
                self.rest.to = window.edge;
                self.found.make_contiguous().reverse();
            }
            Order::Oldest => self.rest.from = window.edge,
        }
        self.stride = self.stride.saturating_mul(2).min(WINDOW_MAX);
        if window.records > 0 {
            self.record_bytes = (window.bytes / window.records).max(1);
        }
    }
}

/// Offsets to read in one go.
#[derive(Debug, PartialEq, Eq)]
pub struct Window<T> {
    order: Order,
    room: Room,
    span: Span,
    next: i64,
    /// How far it counts as looked through: with [`Order::Newest`] from here to its end, otherwise from its start to here.
    edge: i64,
    /// The timestamp at the edge.
    reached: Option<i64>,
    /// In the order of the offsets.
    found: VecDeque<Found<T>>,
    found_bytes: usize,
    is_full: bool,
    records: i64,
    bytes: i64,
}

impl<T> Window<T> {
    pub fn partition(&self) -> i32 {
        self.span.partition
    }

    /// The offset at which to go on reading; `None` if the window was read to its end.
    pub fn next(&self) -> Option<i64> {
        (self.next < self.span.to && !self.is_full).then_some(self.next)
    }

    /// How many offsets are left to read.
    pub fn left(&self) -> i64 {
        self.span.to - self.next
    }

    pub fn held_bytes(&self) -> usize {
        self.found_bytes
    }

    /// Leaves at most `length` offsets to read. A later window covers the offsets that are given up.
    pub fn shorten(&mut self, length: i64) {
        match self.order {
            _ if self.left() <= length => {}
            Order::Oldest => self.span.to = self.next + length,
            // The newest records are read last, so the window restarts near its end.
            Order::Newest => {
                self.span.from = self.span.to - length;
                (self.next, self.edge) = (self.span.from, self.span.from);
                (self.reached, self.found_bytes) = (None, 0);
                self.found.clear();
            }
        }
    }

    /// Whether a record belongs into the window, and there is room for it.
    pub fn takes(&self, offset: i64) -> bool {
        !self.is_full && (self.next..self.span.to).contains(&offset)
    }

    /// Takes a record that was read. `row`: what to show, and its size; `None` if the record was not looked for.
    pub fn pass(&mut self, offset: i64, timestamp: i64, bytes: usize, row: Option<(usize, T)>) {
        self.records += 1;
        self.bytes = self.bytes.saturating_add(i64::try_from(bytes).unwrap_or(i64::MAX));
        self.next = offset + 1;
        if let Some((bytes, row)) = row {
            self.found_bytes += bytes;
            self.found.push_back(Found {
                offset,
                timestamp,
                bytes,
                row,
            });
        }
        match self.order {
            Order::Newest => {
                self.reached.get_or_insert(timestamp);
                self.drop_oldest();
            }
            Order::Oldest => {
                self.edge = self.next;
                self.reached = Some(timestamp);
                self.is_full = self.found.len() >= self.room.found || self.found_bytes >= self.room.bytes;
            }
        }
    }

    /// There are no records before this offset.
    pub fn skip_to(&mut self, next: i64) {
        self.next = self.next.max(next);
        if self.order == Order::Oldest && !self.is_full {
            self.edge = self.edge.max(next.min(self.span.to));
        }
    }

    /// There are no more records in the window.
    pub fn skip_rest(&mut self) {
        self.skip_to(self.span.to);
    }

    /// What there is no room for is read again when its turn comes.
    fn drop_oldest(&mut self) {
        while self.found.len() > 1 && (self.found.len() > self.room.found || self.found_bytes > self.room.bytes) {
            if let Some(dropped) = self.found.pop_front() {
                self.found_bytes -= dropped.bytes;
            }
            if let Some(first) = self.found.front() {
                self.edge = first.offset;
                self.reached = Some(first.timestamp);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOM: Room = Room { found: 3, bytes: 100 };

    /// Records of a topic: for each partition the offsets with their timestamps, and whether they are looked for.
    type Topic = Vec<Vec<(i64, i64, bool)>>;

    fn read_some(topic: &Topic, window: &mut Window<i64>, records_max: i64) {
        let records = &topic[usize::try_from(window.partition()).unwrap()];
        for (offset, timestamp, is_wanted) in records {
            if window.takes(*offset) && window.records < records_max {
                window.pass(*offset, *timestamp, 10, is_wanted.then_some((10, *timestamp)));
            }
        }
    }

    fn read(topic: &Topic, window: &mut Window<i64>) {
        read_some(topic, window, i64::MAX);
        window.skip_rest();
        assert_eq!(window.next(), None);
    }

    fn spans(topic: &Topic) -> Vec<Span> {
        let spans = (0..).zip(topic).map(|(partition, records)| Span {
            partition,
            from: 0,
            to: records.last().map_or(0, |(offset, ..)| offset + 1),
        });
        spans.collect()
    }

    /// Looks through a topic in pages, each with a search of its own. Returns the timestamps.
    fn pages(topic: &Topic, order: Order, page: usize) -> Vec<i64> {
        let (mut spans, mut shown) = (spans(topic), Vec::new());
        loop {
            let mut merge = Merge::new(order, spans.clone(), ROOM, 2);
            let (before, mut ended) = (shown.len(), false);
            while shown.len() < before + page && !ended {
                match merge.next(1000) {
                    Next::Show(found) => shown.push(found.row),
                    Next::End => ended = true,
                    Next::Read(windows) => {
                        assert!(!windows.is_empty());
                        for mut window in windows {
                            // Every third window runs out of time after its first record.
                            if window.span.to % 3 == 0 {
                                read_some(topic, &mut window, 1);
                                window.shorten(1);
                            }
                            read(topic, &mut window);
                            merge.put(window);
                        }
                    }
                }
            }
            if ended {
                return shown;
            }
            for ((partition, position), span) in merge.positions().zip(&mut spans) {
                assert_eq!(partition, span.partition);
                match order {
                    Order::Newest => span.to = position,
                    Order::Oldest => span.from = position,
                }
            }
        }
    }

    /// The same as a sort, whatever the sizes of pages, partitions and gaps.
    #[test]
    fn pages_show_everything_once_in_the_order_of_time() {
        let mut random = 7u64;
        let mut below = |max: u64| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (random >> 33) % max
        };
        for round in 0..200 {
            let mut topic: Topic = vec![Vec::new(); usize::try_from(below(4)).unwrap() + 1];
            let mut offsets = vec![0; topic.len()];
            for time in 0..i64::try_from(below(60)).unwrap() {
                let partition = usize::try_from(below(topic.len() as u64)).unwrap();
                // Compaction leaves gaps.
                offsets[partition] += 1 + i64::try_from(below(3) * below(5)).unwrap();
                topic[partition].push((offsets[partition], time, below(3) > 0));
            }
            let wanted = topic.iter().flatten().filter(|(_, _, is_wanted)| *is_wanted);
            let mut expected: Vec<i64> = wanted.map(|(_, time, _)| *time).collect();
            expected.sort_unstable();
            for page in [1, 4, 1000] {
                assert_eq!(pages(&topic, Order::Oldest, page), expected, "{round}: {topic:?}");
            }
            expected.reverse();
            for page in [1, 4, 1000] {
                assert_eq!(pages(&topic, Order::Newest, page), expected, "{round}: {topic:?}");
            }
        }
    }

    #[test]
    fn timestamps_out_of_order_lose_nothing() {
        let topic: Topic = vec![
            vec![(0, 50, true), (1, 10, true), (2, -1, true), (3, 90, true)],
            vec![(0, 20, true), (1, 20, true), (5, 20, true)],
        ];
        for order in [Order::Newest, Order::Oldest] {
            for page in [1, 2, 100] {
                let mut shown = pages(&topic, order, page);
                shown.sort_unstable();
                assert_eq!(shown, [-1, 10, 20, 20, 20, 50, 90]);
            }
        }
    }

    #[test]
    fn only_partitions_that_lag_behind_are_read_on() {
        let records = |count| (0..count).map(|offset| (offset, offset, offset == 0)).collect();
        let topic: Topic = vec![records(100), records(10)];
        let mut merge = Merge::<i64>::new(Order::Newest, spans(&topic), ROOM, 4);
        let Next::Read(mut windows) = merge.next(1000) else {
            panic!("nothing was read yet");
        };
        let spans: Vec<Span> = windows.iter().map(|window| window.span).collect();
        let span = |partition, from, to| Span { partition, from, to };
        assert_eq!(spans, [span(0, 96, 100), span(1, 6, 10)]);
        for mut window in windows.drain(..) {
            read(&topic, &mut window);
            merge.put(window);
        }
        assert_eq!(merge.through(), Some(96));
        // Nothing was found, so both go on, and the windows grow.
        let Next::Read(windows) = merge.next(1000) else {
            panic!("nothing was found yet");
        };
        let spans: Vec<Span> = windows.iter().map(|window| window.span).collect();
        assert_eq!(spans, [span(0, 88, 96), span(1, 0, 6)]);
        for mut window in windows {
            read(&topic, &mut window);
            merge.put(window);
        }
        // Partition 1 has a match at time 0, and partition 0 may have a newer one.
        let Next::Read(windows) = merge.next(10) else {
            panic!("partition 0 is at 88");
        };
        let spans: Vec<Span> = windows.iter().map(|window| window.span).collect();
        assert_eq!(spans, [span(0, 78, 88)], "no more than may be read");
    }
}
