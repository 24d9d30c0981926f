//! The file in which a data directory's scrub keeps its position and its totals across restarts.

use std::time::Duration;

use klamm_log::disk::{read_checked_file, write_atomically};
use klamm_log::{DiskError, with_checksum, without_checksum};
use klamm_types::{Offset, PartitionId, Timestamp, TopicPartition};

use crate::DataDir;

const FILE: &str = "scrub-progress";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubProgress {
    pub has_pass: bool,
    /// When the last pass ended; before the first one, when the directory began to wait for it.
    pub since: Timestamp,
    /// Where an unfinished pass continues. A pass takes the replicas in the order of their ids.
    pub position: Option<(TopicPartition, Offset)>,
    pub segments_found: u64,
    pub segments_repaired: u64,
    pub offsets_given_up: u64,
}

impl ScrubProgress {
    /// A missing or damaged file only makes the scrub begin again.
    pub fn load(data: &DataDir, now: Timestamp) -> ScrubProgress {
        let bytes = read_checked_file(&*data.disk, &data.path.join(FILE)).ok().flatten();
        let stored = bytes.and_then(|bytes| ScrubProgress::decode(&bytes));
        stored.unwrap_or(ScrubProgress {
            since: now,
            ..ScrubProgress::default()
        })
    }

    /// # Errors
    /// The disk failed or is full.
    pub fn store(&self, data: &DataDir) -> Result<(), DiskError> {
        let path = data.path.join(FILE);
        write_atomically(&*data.disk, &path, self.encode().as_bytes()).map_err(DiskError::at("writing", &path))
    }

    /// The time without a complete pass. A time in the future comes from a wrong clock, and must not postpone the next.
    pub fn age(&self, now: Timestamp) -> Duration {
        Duration::from_millis(now.0.abs_diff(self.since.0))
    }

    /// How long the scrub may rest.
    pub fn due_in(&self, now: Timestamp, interval: Duration) -> Duration {
        if self.has_pass && self.position.is_none() {
            interval.saturating_sub(self.age(now))
        } else {
            Duration::ZERO
        }
    }

    pub fn end_pass(&mut self, now: Timestamp) {
        *self = ScrubProgress {
            has_pass: true,
            since: now,
            position: None,
            ..*self
        };
    }

    fn encode(&self) -> String {
        let position = self
            .position
            .map(|(at, offset)| format!("{} {} {offset}\n", at.topic, at.partition));
        with_checksum(format!(
            "1\n{} {}\n{} {} {}\n{}",
            self.has_pass,
            self.since.0,
            self.segments_found,
            self.segments_repaired,
            self.offsets_given_up,
            position.unwrap_or_default()
        ))
    }

    fn decode(bytes: &[u8]) -> Option<ScrubProgress> {
        let words: Vec<&str> = without_checksum(bytes)?.split_whitespace().collect();
        let ["1", has_pass, since, found, repaired, given_up, position @ ..] = &words[..] else {
            return None;
        };
        let position = match position {
            [topic, partition, offset] => {
                let (topic, partition) = (topic.parse().ok()?, PartitionId(partition.parse().ok()?));
                Some((TopicPartition { topic, partition }, Offset(offset.parse().ok()?)))
            }
            _ => None,
        };
        Some(ScrubProgress {
            has_pass: has_pass.parse().ok()?,
            since: Timestamp(since.parse().ok()?),
            position,
            segments_found: found.parse().ok()?,
            segments_repaired: repaired.parse().ok()?,
            offsets_given_up: given_up.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::TopicId;

    use super::*;

    #[test]
    fn an_unfinished_pass_resumes_and_a_wrong_clock_postpones_nothing() {
        let partition = TopicPartition {
            topic: TopicId::from_u128(7),
            partition: PartitionId(3),
        };
        let position = Some((partition, Offset(40)));
        let mut progress = ScrubProgress {
            has_pass: true,
            position,
            segments_found: 2,
            ..ScrubProgress::default()
        };
        assert_eq!(ScrubProgress::decode(progress.encode().as_bytes()), Some(progress));
        let interval = Duration::from_secs(10);
        assert_eq!(progress.due_in(progress.since, interval), Duration::ZERO);
        progress.end_pass(Timestamp(100_000));
        let due = [104_000, 110_000, 0].map(|now| progress.due_in(Timestamp(now), interval).as_secs());
        assert_eq!(due, [6, 0, 0]);
    }
}
