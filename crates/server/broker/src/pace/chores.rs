//! Spreads a worker's chores over time.
//!
//! Closing an idle log or expiring its segments takes a few system calls on the worker's own thread. Thousands of logs can
//! be due at once, and would then delay every write for hundreds of milliseconds. So chores run in short slices, with a
//! rest after each slice.
//!
//! Chores cannot move to another thread: freeing a log's reserved space truncates its file, and a late truncation could
//! remove newer records.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use klamm_types::Moment;

const SLICE: Duration = Duration::from_micros(500);
/// A rest is this many times as long as its slice.
const RESTS: u32 = 9;
/// One stall of the disk must not stop the chores for long.
const REST_MAX: Duration = Duration::from_millis(100);

/// A queue in which each chore waits only once.
#[derive(Debug)]
pub struct Chores<T> {
    queue: VecDeque<T>,
    queued: BTreeSet<T>,
    slice_start: Option<Moment>,
    rest_until: Moment,
}

impl<T> Default for Chores<T> {
    fn default() -> Chores<T> {
        Chores {
            queue: VecDeque::new(),
            queued: BTreeSet::new(),
            slice_start: None,
            rest_until: Moment::default(),
        }
    }
}

impl<T: Copy + Ord> Chores<T> {
    pub fn add(&mut self, chores: impl IntoIterator<Item = T>) {
        self.queue
            .extend(chores.into_iter().filter(|&chore| self.queued.insert(chore)));
    }

    /// When the next slice may start; `None` without chores.
    pub fn deadline(&self) -> Option<Moment> {
        self.queue.front().map(|_| self.rest_until)
    }

    /// The chore to do now. MUST be called again right after that chore, until it returns `None`.
    pub fn next(&mut self, now: Moment) -> Option<T> {
        if now < self.rest_until {
            return None;
        }
        let worked = now.since(*self.slice_start.get_or_insert(now));
        let Some(chore) = self.queue.pop_front_if(|_| worked < SLICE) else {
            (self.slice_start, self.rest_until) = (None, now + (worked * RESTS).min(REST_MAX));
            return None;
        };
        self.queued.remove(&chore);
        Some(chore)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chores_take_a_tenth_of_the_time_and_keep_their_places() {
        let mut chores = Chores::default();
        chores.add([3, 1, 2]);
        let taken = [0, 300, 600, 5_999].map(|now| chores.next(Moment(now)));
        assert_eq!(taken, [Some(3), Some(1), None, None]);
        assert_eq!(chores.deadline(), Some(Moment(6_000)));

        chores.add([1, 2]);
        let taken = [6_000, 6_001, 6_002].map(|now| chores.next(Moment(now)));
        assert_eq!(taken, [Some(2), Some(1), None]);
        assert_eq!(chores.deadline(), None);
    }

    #[test]
    fn the_rest_after_a_stall_is_limited() {
        let mut chores = Chores::default();
        chores.add([1, 2]);
        assert_eq!([0, 5_000_000].map(|now| chores.next(Moment(now))), [Some(1), None]);
        assert_eq!(chores.deadline(), Some(Moment(5_000_000) + REST_MAX));
    }
}
