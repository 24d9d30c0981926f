//! Queues the background syncs of one disk, and hands them out in groups that share a commit of the file system.
//!
//! The journal's writes wait behind every running group. So a slow disk runs only two, however many threads it has.

use std::collections::VecDeque;
use std::time::Duration;

const FILES_MAX: usize = 32;
/// A group takes no further file once it has this many bytes.
const BYTES_MAX: u64 = 2 << 20;
const RUNNING_MIN: usize = 2;
/// A group that takes longer halves the number of groups that may run, and a faster one raises it by one.
const TIME_MAX: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub struct SyncGroups<T> {
    waiting: VecDeque<(T, u64)>,
    running: usize,
    running_max: usize,
    threads: usize,
}

impl<T> SyncGroups<T> {
    pub fn new(threads: usize) -> SyncGroups<T> {
        SyncGroups {
            waiting: VecDeque::new(),
            running: 0,
            running_max: RUNNING_MIN,
            threads,
        }
    }

    /// The caller adds at most one sync per log.
    pub fn add(&mut self, sync: T, bytes: u64) {
        self.waiting.push_back((sync, bytes));
    }

    /// The next group that may run. [`SyncGroups::ended`] MUST follow.
    pub fn begin(&mut self) -> Option<Vec<T>> {
        if self.waiting.is_empty() || self.running >= self.running_max {
            return None;
        }
        self.running += 1;
        let (mut group, mut total) = (Vec::new(), 0);
        while group.len() < FILES_MAX
            && total < BYTES_MAX
            && let Some((sync, bytes)) = self.waiting.pop_front()
        {
            group.push(sync);
            total += bytes;
        }
        Some(group)
    }

    pub fn ended(&mut self, took: Duration) {
        self.running -= 1;
        // Short syncs on an idle disk say nothing about its limit.
        let is_fast = took <= TIME_MAX && !self.waiting.is_empty();
        let running_max = if is_fast {
            self.running_max + 1
        } else {
            self.running_max / 2
        };
        self.running_max = running_max.min(self.threads).max(RUNNING_MIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fast_disk_runs_more_than_two_groups() {
        let mut groups = SyncGroups::new(3);
        (0..500).for_each(|number| groups.add((), if number < 2 { BYTES_MAX / 2 } else { 1 }));
        let begin = |groups: &mut SyncGroups<()>| Vec::from_iter(std::iter::from_fn(|| Some(groups.begin()?.len())));
        assert_eq!(begin(&mut groups), [2, FILES_MAX]);
        for (took, begun) in [(TIME_MAX, 2), (TIME_MAX, 1), (2 * TIME_MAX, 0), (2 * TIME_MAX, 1)] {
            groups.ended(took);
            assert_eq!(begin(&mut groups), vec![FILES_MAX; begun]);
        }
    }
}
