//! Keeps an idempotent producer's batches in order while this broker learns of a new topic or partition.
//!
//! A producer sends several batches without waiting. If the first is refused because the partition is unknown, and the
//! metadata arrives before the second, the leader would accept the second: a new producer may start at any sequence. The
//! leader never saw the first batch, so the connection remembers that batch. A batch that was refused as a prompt
//! ([`crate::prompts`]) is remembered for the same reason.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_record::BatchHeader;
use klamm_types::{ErrorCode, Moment, ProducerEpoch, ProducerId, Sequence, Uuid, validate_topic_name};

use crate::topics::TopicKey;

/// The refused batch may never return, for example because another leader has accepted it.
const REMEMBERED: Duration = Duration::from_secs(10);
const REFUSALS_MAX: usize = 4096;

/// The recent refusals of one connection.
#[derive(Debug, Default)]
pub(crate) struct RefusedBatches {
    refusals: BTreeMap<Key, Refusal>,
    latest: Moment,
}

/// A producer and its partition. Either the topic's name or its id is set.
type Key = (ProducerId, ProducerEpoch, i32, String, [u8; 16]);

#[derive(Debug)]
struct Refusal {
    sequence: Sequence,
    at: Moment,
}

impl RefusedBatches {
    pub fn is_empty(&self) -> bool {
        self.refusals.is_empty()
    }

    /// Remembers a batch that was refused before it reached its leader.
    pub fn note(&mut self, topic: TopicKey<'_>, partition: i32, header: &BatchHeader, now: Moment) {
        let is_invalid = matches!(topic, TopicKey::Name(name) if validate_topic_name(name).is_err());
        if is_invalid || !header.has_producer_id() || header.base_sequence.0 < 0 {
            return;
        }
        self.expire(now);
        let key = key(topic, partition, header);
        let earlier = self
            .refusals
            .remove(&key)
            .filter(|refusal| refusal.precedes(header, now));
        if self.refusals.len() >= REFUSALS_MAX {
            self.refusals.pop_first();
        }
        let sequence = earlier.map_or(header.base_sequence, |refusal| refusal.sequence);
        self.refusals.insert(key, Refusal { sequence, at: now });
        self.latest = now;
    }

    /// Refuses a batch that would overtake a refused one. A refusal is forgotten when its batch returns.
    pub fn check(
        &mut self,
        topic: TopicKey<'_>,
        partition: i32,
        header: &BatchHeader,
        now: Moment,
    ) -> Result<(), ErrorCode> {
        self.expire(now);
        let key = key(topic, partition, header);
        if self
            .refusals
            .get(&key)
            .is_some_and(|refusal| refusal.precedes(header, now))
        {
            // Clients retry after this error in every version of Produce.
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        self.refusals.remove(&key);
        Ok(())
    }

    fn expire(&mut self, now: Moment) {
        if now.since(self.latest) >= REMEMBERED {
            self.refusals.clear();
        }
    }
}

impl Refusal {
    fn precedes(&self, header: &BatchHeader, now: Moment) -> bool {
        self.sequence < header.base_sequence && now.since(self.at) < REMEMBERED
    }
}

fn key(topic: TopicKey<'_>, partition: i32, header: &BatchHeader) -> Key {
    let (name, id) = match topic {
        TopicKey::Name(name) => (name, Uuid::ZERO),
        TopicKey::Id(id) => ("", id),
    };
    (
        header.producer_id,
        header.producer_epoch,
        partition,
        name.to_owned(),
        id.0,
    )
}

#[cfg(test)]
mod tests {
    use klamm_record::{BatchBuilder, BatchOptions};
    use klamm_types::Timestamp;

    use super::*;

    fn header(epoch: i16, sequence: i32) -> BatchHeader {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(Timestamp(0), None, None, &[]).unwrap();
        BatchHeader {
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(epoch),
            base_sequence: Sequence(sequence),
            ..BatchHeader::parse(&builder.build().unwrap().into_bytes()).unwrap()
        }
    }

    #[test]
    fn refusals_are_limited_in_scope_number_and_time() {
        let (mut refused, topic, now) = (RefusedBatches::default(), TopicKey::Name("t"), Moment::default());
        for partition in 0..5000 {
            refused.note(topic, partition, &header(0, 0), now);
        }
        assert_eq!(refused.refusals.len(), REFUSALS_MAX);
        assert!(refused.check(topic, 5000, &header(0, 1), now).is_ok());
        assert!(refused.check(topic, 4999, &header(1, 1), now).is_ok());
        assert!(refused.check(topic, 4999, &header(0, 1), now).is_err());
        assert!(refused.check(topic, 4999, &header(0, 1), now + REMEMBERED).is_ok());
        assert!(refused.is_empty());
    }
}
