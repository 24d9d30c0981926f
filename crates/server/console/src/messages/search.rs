//! Searches a topic: reads what `merge` wants next, and writes what fits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::admin::OffsetSpec;
use klamm_client::{
    Client, ConsumeError, ConsumerConfig, ErrorCode, FetchedRecords, Offset, Timestamp, TopicPartition,
};
use tokio::time::{Instant, sleep, timeout};

use super::cursor::{Cursor, PagePosition};
use super::look::Looker;
use super::merge::{Merge, Next, Order, Room, WINDOW_MAX, Window};
use super::question::{From, Log, Question};
use super::row::{self, Progress, size};
use crate::offsets::{self, leaders};
use crate::refusal::{Refusal, needs};
use crate::streams::{Out, Stop};

/// A search stops after so many records, or after this time, with a cursor to go on.
const RECORDS_MAX: u64 = 100_000;
const TIME_MAX: Duration = Duration::from_secs(10);
/// The extra time for finishing shortened windows. After that, only one more record per partition is read.
const GRACE: Duration = Duration::from_secs(5);
/// How often progress is told.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// What is kept of all partitions until its turn comes.
const FOUND_BYTES_MAX: usize = 4 << 20;
/// One row per partition is kept whatever its size. A search fails if these rows exceed this limit.
const HELD_BYTES_MAX: usize = 256 << 20;
/// Partitions that are read at once, and about how many bytes of records, decompressed.
const FETCHED_MAX: usize = 8;
pub const FETCHED_BYTES_MAX: usize = 4 << 20;
/// With a filter, the first windows are at least this long, all together.
const FILTERED_FIRST: i64 = 5000;
/// How long records may take, with all attempts while partitions change their leaders.
const FETCH_MAX: Duration = Duration::from_secs(10);
/// How often offsets are asked for while partitions change their leaders, and the pause between.
const ATTEMPTS: u32 = 4;
const PAUSE: Duration = Duration::from_millis(100);

/// A topic with what its partitions hold.
pub struct Found {
    pub topic: Arc<str>,
    pub logs: Vec<Log>,
    /// Partitions that can't be read now.
    pub problems: Vec<String>,
}

impl Found {
    /// Refuses if a partition is missing: a file or a count must not lack messages without saying so.
    pub fn whole(self) -> Result<Found, Refusal> {
        match self.problems.first() {
            Some(problem) => Err(Refusal::too_late(problem)),
            None => Ok(self),
        }
    }
}

/// Reads some records of partitions, each from its offset.
pub async fn fetch(
    client: &Client,
    from: &BTreeMap<TopicPartition, Offset>,
    config: &ConsumerConfig,
) -> Result<BTreeMap<TopicPartition, Result<FetchedRecords, ConsumeError>>, Refusal> {
    let fetched = timeout(FETCH_MAX, client.fetch(from, config)).await;
    Ok(fetched.map_err(|_| Refusal::too_late("The partition leaders are not responding"))??)
}

/// Looks up the offsets that a question is about.
pub async fn find(client: &Client, topic: &str, question: &Question) -> Result<Found, Refusal> {
    let mut attempt = 1;
    loop {
        let found = find_once(client, topic, question).await?;
        if found.problems.is_empty() || attempt == ATTEMPTS {
            return Ok(found);
        }
        attempt += 1;
        sleep(PAUSE).await;
    }
}

async fn find_once(client: &Client, topic: &str, question: &Question) -> Result<Found, Refusal> {
    let admin = client.admin();
    let mut described = admin
        .describe_topic(topic)
        .await
        .map_err(|error| Refusal::from(error).hidden())?;
    for partition in &question.partitions {
        if !described.partitions.iter().any(|known| known.partition == *partition) {
            return Err(Refusal::not_found(format!("{topic} has no partition {partition}")));
        }
    }
    described
        .partitions
        .retain(|partition| question.includes(partition.partition));
    let led = leaders([&described]);
    let (starts, ends, at_time) = tokio::join!(
        offsets::list(&admin, &led, OffsetSpec::Earliest),
        offsets::list(&admin, &led, OffsetSpec::Latest),
        async {
            match question.from {
                From::Time(time) | From::BeforeTime(time) => {
                    offsets::list(&admin, &led, OffsetSpec::AtOrAfter(Timestamp(time))).await
                }
                _ => offsets::Offsets::new(),
            }
        }
    );
    let mut found = Found {
        topic: topic.into(),
        logs: Vec::new(),
        problems: Vec::new(),
    };
    for partition in &described.partitions {
        let key = TopicPartition::new(Arc::clone(&found.topic), partition.partition);
        let failures = [&starts, &ends, &at_time].map(|offsets| offsets.get(&key)?.as_ref().err().copied());
        let failure = failures.into_iter().flatten().next();
        match (offsets::of(&starts, &key), offsets::of(&ends, &key), failure) {
            (Some(start), Some(end), None) => found.logs.push(Log {
                partition: partition.partition,
                start,
                end,
                at_time: offsets::of(&at_time, &key),
            }),
            (.., Some(code)) if !code.is_retriable() => {
                return Err(Refusal::of_code(code, format!("Reading {key}: {}", code.sentence())));
            }
            (.., failure) => {
                let reason = failure.unwrap_or(ErrorCode::LeaderNotAvailable).sentence();
                found.problems.push(format!(
                    "Partition {key} is unavailable, so its records are missing: {reason}"
                ));
            }
        }
    }
    Ok(found)
}

/// A search that is going on.
pub struct Search {
    client: Client,
    topic: Arc<str>,
    looker: Looker,
    order: Order,
    merge: Merge<Vec<u8>>,
    /// The ends of the partitions when the first page was made.
    ends: BTreeMap<i32, i64>,
    /// `None`: all that there is.
    limit: Option<usize>,
    progress: Progress,
    /// Messages and problems that were written.
    rows: u64,
    has_head: bool,
    started: Instant,
    /// When the open windows are shortened next. An export has no deadline.
    deadline: Option<Instant>,
    told: Instant,
    out: Out,
}

impl Search {
    pub fn new(
        client: Client,
        found: &Found,
        question: &Question,
        looker: Looker,
        limit: Option<usize>,
        out: Out,
    ) -> Search {
        let order = question.order();
        let count = found.logs.len().max(1);
        let per_page = limit.unwrap_or(WINDOW_MAX as usize);
        // Twice a fair share, so that most pages need one round.
        let share = i64::try_from(2 * per_page / count).unwrap_or(WINDOW_MAX) + 8;
        let first = match (order, looker.takes_all()) {
            (Order::Oldest, _) => WINDOW_MAX,
            (Order::Newest, true) => share,
            (Order::Newest, false) => share.max(FILTERED_FIRST / count as i64),
        };
        let room = Room {
            found: per_page,
            bytes: FOUND_BYTES_MAX / count,
        };
        let spans = found.logs.iter().map(|log| question.span(*log)).collect();
        let positions = question.cursor.as_ref().map(|cursor| &cursor.positions);
        let end = |log: &Log| {
            positions
                .and_then(|positions| positions.get(&log.partition))
                .map_or(log.end, |position| position.end)
        };
        let now = Instant::now();
        Search {
            client,
            topic: Arc::clone(&found.topic),
            looker,
            order,
            merge: Merge::new(order, spans, room, first),
            ends: found.logs.iter().map(|log| (log.partition, end(log))).collect(),
            limit,
            progress: Progress::default(),
            rows: 0,
            has_head: false,
            started: now,
            deadline: limit.map(|_| now + TIME_MAX),
            told: now,
            out,
        }
    }

    /// Writes what was found, and for the pages how far the search is and where the next page begins.
    pub async fn run(mut self) -> Result<Out, Stop> {
        let is_file = self.limit.is_none();
        while self.limit.is_none_or(|limit| self.progress.matched < limit as u64) {
            let records_left = if is_file {
                i64::MAX
            } else {
                i64::try_from(RECORDS_MAX.saturating_sub(self.progress.scanned)).unwrap_or(0)
            };
            match self.merge.next(records_left) {
                Next::Show(found) => {
                    self.write(&found.row).await?;
                    self.progress.matched += 1;
                }
                Next::End => break,
                Next::Read(_) if records_left == 0 || (!is_file && self.started.elapsed() >= TIME_MAX) => break,
                Next::Read(windows) => {
                    if let Err(stop) = self.read(windows).await {
                        self.explain(stop).await?;
                        break;
                    }
                }
            }
        }
        if let Some(doubt) = self.looker.take_doubt() {
            self.tell_problem(&doubt).await?;
        }
        let output = self.looker.output();
        self.begin().await?;
        self.out.write(output.foot().as_bytes()).await?;
        if !is_file {
            self.progress.through = self.merge.through();
            self.out.write(&self.progress.line(None)).await?;
            self.out
                .write(&row::end(Some(&self.cursor()), self.merge.is_done()))
                .await?;
        }
        Ok(self.out)
    }

    /// Writes what comes before the first message.
    async fn begin(&mut self) -> Result<(), Stop> {
        if std::mem::replace(&mut self.has_head, true) {
            Ok(())
        } else {
            self.out.write(&self.looker.head()).await
        }
    }

    async fn write(&mut self, row: &[u8]) -> Result<(), Stop> {
        self.begin().await?;
        if self.rows > 0 {
            self.out.write(self.looker.output().separator().as_bytes()).await?;
        }
        self.rows += 1;
        self.out.write(row).await
    }

    /// An error is the whole answer, unless something was written before.
    async fn explain(&mut self, stop: Stop) -> Result<(), Stop> {
        match stop {
            Stop::Refused(refusal) if self.out.has_begun() => self.tell_problem(&refusal.message).await,
            stop => Err(stop),
        }
    }

    async fn tell_problem(&mut self, problem: &str) -> Result<(), Stop> {
        let row = self.looker.problem(problem);
        self.write(&row).await
    }

    fn cursor(&self) -> Cursor {
        let position = |(partition, next): (i32, i64)| {
            let end = match self.order {
                Order::Newest => self.ends.get(&partition).copied().unwrap_or(next).max(next),
                Order::Oldest => next,
            };
            (partition, PagePosition { next, end })
        };
        Cursor {
            order: self.order,
            positions: self.merge.positions().map(position).collect(),
        }
    }

    /// Reads all windows to their ends.
    async fn read(&mut self, mut windows: Vec<Window<Vec<u8>>>) -> Result<(), Stop> {
        let key = |window: &Window<_>| TopicPartition::new(Arc::clone(&self.topic), window.partition());
        let keys: Vec<TopicPartition> = windows.iter().map(key).collect();
        let held_before = self.merge.held_bytes();
        loop {
            self.shorten_if_overdue(&mut windows);
            let open = keys.iter().zip(&windows);
            let open = open.filter_map(|(key, window)| Some((key.clone(), Offset(window.next()?))));
            let open: BTreeMap<TopicPartition, Offset> = open.take(FETCHED_MAX).collect();
            if open.is_empty() {
                break;
            }
            self.out.flush().await?;
            let most = windows.iter().map(Window::left).max().unwrap_or(1);
            let config = self.config(most);
            let mut fetched = fetch(&self.client, &open, &config).await?;
            for (key, window) in keys.iter().zip(&mut windows) {
                match fetched.remove(key) {
                    Some(Ok(records)) => self.look(window, &records).await?,
                    Some(Err(error)) => self.skip(window, error).await?,
                    // It was not asked for yet, or the answer had no room for it.
                    None => {}
                }
            }
            if held_before + windows.iter().map(Window::held_bytes).sum::<usize>() > HELD_BYTES_MAX {
                let mib = HELD_BYTES_MAX >> 20;
                let message = format!("Sorting these records needs more than {mib} MiB: select fewer partitions");
                return Err(Refusal::bad(message).into());
            }
            self.tell_progress().await?;
        }
        for window in windows {
            self.merge.put(window);
        }
        Ok(())
    }

    fn is_overdue(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// A window of slow records could take hours. Shortened windows still finish, so the cursor advances.
    fn shorten_if_overdue(&mut self, windows: &mut [Window<Vec<u8>>]) {
        if !self.is_overdue() {
            return;
        }
        self.deadline = Some(self.started + TIME_MAX + GRACE);
        // At the pace so far, a quarter of the scanned records take half of the grace period.
        let affordable = if self.is_overdue() {
            0
        } else {
            self.progress.scanned / 4
        };
        let length = i64::try_from(affordable / windows.len().max(1) as u64).unwrap_or(1);
        for window in windows {
            window.shorten(length.max(1));
        }
    }

    fn config(&self, records_max: i64) -> ConsumerConfig {
        let records_max = usize::try_from(records_max).unwrap_or(usize::MAX);
        // With a filter most of what is read counts; without one, a page needs little.
        let (partition_fetch_bytes_max, poll_records_max) = match (self.looker.takes_all(), self.limit) {
            (true, Some(limit)) => (256 << 10, records_max.min(2 * limit + 8)),
            // There is no room for more of each partition.
            (true, None) => {
                let share = FOUND_BYTES_MAX / self.ends.len().max(1);
                (share.clamp(64 << 10, 1 << 20), records_max)
            }
            _ => (1 << 20, records_max),
        };
        ConsumerConfig {
            fetch_bytes_max: FETCHED_BYTES_MAX,
            partition_fetch_bytes_max,
            poll_records_max,
            fetch_wait_max: Duration::ZERO,
            ..ConsumerConfig::default()
        }
    }

    async fn look(&mut self, window: &mut Window<Vec<u8>>, fetched: &FetchedRecords) -> Result<(), Stop> {
        if window.next() == Some(fetched.next.0) {
            // Compaction has removed everything up to the end.
            window.skip_rest();
            return Ok(());
        }
        for record in &fetched.records {
            if !window.takes(record.offset.0) {
                break;
            }
            // Lets other tasks run: nothing else here waits.
            tokio::task::coop::consume_budget().await;
            let row = self.looker.look(record).await?.map(|row| (row.len(), row));
            window.pass(record.offset.0, record.timestamp.0, size(record), row);
            self.progress.scanned += 1;
            if self.is_overdue() {
                return Ok(());
            }
        }
        window.skip_to(fetched.next.0);
        Ok(())
    }

    /// Goes on behind what can't be read, and says so. What may be readable later ends the search.
    async fn skip(&mut self, window: &mut Window<Vec<u8>>, error: ConsumeError) -> Result<(), Stop> {
        match &error {
            ConsumeError::Damaged { next_offset, .. } => {
                match next_offset {
                    Some(next) => window.skip_to(next.0),
                    None => window.skip_rest(),
                }
                let problem = Refusal::from(error).message;
                self.tell_problem(&problem).await
            }
            // They were deleted a moment ago.
            ConsumeError::OffsetOutOfRange {
                partition, log_start, ..
            } => {
                let start = match log_start {
                    Some(start) => Some(start.0),
                    None => self.earliest(partition).await?,
                };
                match start {
                    Some(start) if window.next().is_some_and(|next| next < start) => window.skip_to(start),
                    Some(_) => window.skip_rest(),
                    None => return Err(needs("Read")(error).into()),
                }
                Ok(())
            }
            _ => Err(needs("Read")(error).into()),
        }
    }

    /// Where a partition begins now. Not all brokers say it when they refuse an offset.
    async fn earliest(&self, partition: &TopicPartition) -> Result<Option<i64>, Refusal> {
        let admin = self.client.admin();
        let mut described = admin.describe_topic(&self.topic).await?;
        described
            .partitions
            .retain(|known| known.partition == partition.partition.0);
        let starts = offsets::list(&admin, &leaders([&described]), OffsetSpec::Earliest).await;
        Ok(offsets::of(&starts, partition))
    }

    /// Tells from time to time how far the search is. A file then begins at least, so that nobody takes it for dead.
    async fn tell_progress(&mut self) -> Result<(), Stop> {
        if self.told.elapsed() < PROGRESS_INTERVAL {
            return Ok(());
        }
        self.told = Instant::now();
        if self.limit.is_none() {
            return self.begin().await;
        }
        self.progress.through = self.merge.through();
        self.out.write(&self.progress.line(None)).await
    }
}
