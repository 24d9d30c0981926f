//! Chooses the partition of each record.
//!
//! The producer could choose too, but its metadata may be minutes old, and do not show which leaders refuse writes.

use std::time::{Duration, Instant};

use klamm_client::{KeyHash, PartitionId, Partitioner, ProducerRecord};
use klamm_metadata::Image;

use crate::Call;
use crate::limits::Size;

/// A caller's keyless records share a partition for this long, or for one batch.
const STICKY_TIME_MAX: Duration = Duration::from_millis(10);
const STICKY_BYTES_MAX: usize = 64 << 10;

/// Where the search for a keyless record's partition starts.
pub struct Sticky {
    start: usize,
    bytes: usize,
    since: Instant,
}

impl Sticky {
    pub fn random() -> Sticky {
        Sticky {
            start: (rand::random::<u32>() / 2) as usize,
            bytes: 0,
            since: Instant::now(),
        }
    }
}

/// Routes the records of one request to the partitions of its topic.
#[derive(Default)]
pub struct Router {
    /// The latest choice for keyless records, with the sticky start and the metadata index that led to it.
    keyless: Option<((usize, u64), PartitionId)>,
}

impl Router {
    /// `None` if the topic has been deleted.
    pub fn partition(&mut self, call: &Call, record: &ProducerRecord) -> Option<PartitionId> {
        if record.partition.is_some() {
            return record.partition;
        }
        let cluster = call.account.client.cluster();
        let topic = cluster
            .topic(&record.topic)
            .filter(|topic| !topic.partitions.is_empty())?;
        let of_key = KeyHash::Murmur2.partition(record, topic);
        Some(of_key.unwrap_or_else(|| self.keyless(call, record, topic.partitions.len())))
    }

    fn keyless(&mut self, call: &Call, record: &ProducerRecord, count: usize) -> PartitionId {
        let mut sticky = call.account.sticky.lock();
        if sticky.bytes >= STICKY_BYTES_MAX || sticky.since.elapsed() >= STICKY_TIME_MAX {
            *sticky = Sticky::random();
        }
        sticky.bytes += Size::of(record).bytes;
        let image = call.caller.image();
        let basis = (sticky.start, image.applied_index());
        if let Some((_, chosen)) = self.keyless.filter(|(known, _)| *known == basis) {
            return chosen;
        }
        let at = |step: usize| PartitionId(((sticky.start + step) % count) as i32);
        let writable = (0..count)
            .map(at)
            .find(|&partition| is_writable(&image, &record.topic, partition));
        self.keyless.insert((basis, writable.unwrap_or(at(0)))).1
    }
}

pub fn is_writable(image: &Image, topic: &str, partition: PartitionId) -> bool {
    let Some(topic) = image.topic_by_name(topic) else {
        return false;
    };
    image.partition(topic.id, partition).is_some_and(|state| {
        state.leader.is_some_and(|leader| !image.is_replica_full(state, leader))
            && state.isr.len() >= image.effective_min_isr(topic, state)
    })
}
