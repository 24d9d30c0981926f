//! Decides when a backup is read back, and in which order.
//!
//! A pass may take days, so it follows the newest point from partition to partition. Its position is in the metadata,
//! from where another broker continues it.

use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata::decide::DAMAGE_LINES_MAX;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::{BackupVerification, VerificationPass};
use klamm_types::{Offset, PartitionId, Timestamp, TopicId, TopicPartition};

use crate::Point;

/// A pass begins once per retention, and at least this often.
const INTERVAL_MAX_MS: i64 = 6 * 3_600_000;
/// A small object counts as this many bytes, so that the rate also bounds the requests.
const REQUEST_BYTES: u64 = 64 << 10;

#[derive(Clone, Debug, PartialEq)]
pub struct Pass {
    /// The outcome of the previous pass.
    before: BackupVerification,
    own: VerificationPass,
}

/// Whether an operator waits for a pass.
pub fn is_requested(image: &Image) -> bool {
    let state = image.backup();
    state.verification.as_ref().map_or(0, |known| known.requests) < state.verification_requests
}

/// The time until a pass is due; `None` while there is nothing to verify, or only an operator starts a pass.
pub fn wait(image: &Image, now: Timestamp) -> Option<Duration> {
    let state = image.backup();
    let config = image
        .backup_config()
        .filter(|_| image.has_verified_backups() && state.newest.is_some())?;
    if is_requested(image) {
        return Some(Duration::ZERO);
    }
    let interval_ms = config.retention_ms.max(config.max_loss_ms).min(INTERVAL_MAX_MS);
    let idle = state.verification.as_ref().filter(|known| known.pass.is_none());
    let age_ms = idle.map_or(interval_ms, |known| {
        now.0.saturating_sub(known.verified_at_ms).saturating_abs()
    });
    let left = Duration::from_millis((interval_ms - age_ms).try_into().unwrap_or(0));
    (image.backup_verify_rate() > 0).then_some(left)
}

/// What reading an object of this size takes from the rate.
pub fn cost(bytes: u64) -> u64 {
    bytes.max(REQUEST_BYTES)
}

impl Pass {
    /// Continues the stored pass, unless an operator has asked for a new one since it began.
    pub fn begin(image: &Image, now: Timestamp) -> Pass {
        let requests = image.backup().verification_requests;
        let mut before = image.backup().verification.clone().unwrap_or_default();
        let own = before.pass.take().filter(|pass| pass.requests == requests);
        let own = own.unwrap_or(VerificationPass {
            began_at_ms: now.0,
            requests,
            ..VerificationPass::default()
        });
        Pass { before, own }
    }

    /// Whether the pass must end, because it is no longer wanted or a new one is.
    pub fn is_outdated(&self, image: &Image) -> bool {
        let is_off = image.backup_verify_rate() == 0 && !is_requested(image);
        is_off || self.own.requests < image.backup().verification_requests
    }

    /// The partition to verify next, and the offset below which it is verified already. `None` at the end of the point.
    pub fn position(&self, point: &Point) -> Option<(TopicPartition, Offset)> {
        let first = TopicId::from_slice(&self.own.topic_id).unwrap_or(TopicId::ZERO);
        point.topics.range(first..).find_map(|(&topic, listed)| {
            let (number, offset) = if topic == first {
                (self.own.partition, self.own.offset)
            } else {
                (0, 0)
            };
            listed.partitions.get(usize::try_from(number).ok()?)?;
            Some((
                TopicPartition {
                    topic,
                    partition: PartitionId(number),
                },
                Offset(offset),
            ))
        })
    }

    pub fn reach(&mut self, key: TopicPartition, offset: Offset) {
        self.own.topic_id = id_bytes(key.topic.as_bytes());
        self.own.partition = key.partition.0;
        self.own.offset = offset.0;
    }

    pub fn leave(&mut self, key: TopicPartition) {
        self.reach(key, Offset(0));
        self.own.partition += 1;
    }

    /// Notes damage that cannot be repaired. Returns whether operators have yet to see it.
    pub fn note(&mut self, line: &str) -> bool {
        let add = |lines: &mut Vec<String>| {
            let is_new = lines.len() < DAMAGE_LINES_MAX && lines.iter().all(|known| known != line);
            lines.extend(is_new.then(|| line.to_owned()));
            is_new
        };
        add(&mut self.own.damage);
        add(&mut self.before.damage)
    }

    /// The state to store while the pass goes on.
    pub fn progress(&self) -> BackupVerification {
        BackupVerification {
            pass: Some(self.own.clone()),
            ..self.before.clone()
        }
    }

    /// The state to store once every repair is in a committed point.
    pub fn finish(self) -> BackupVerification {
        BackupVerification {
            verified_at_ms: self.own.began_at_ms,
            requests: self.own.requests,
            damage: self.own.damage,
            pass: None,
        }
    }
}
