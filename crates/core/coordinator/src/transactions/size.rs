//! The memory of a transactional id.

use klamm_types::Moment;

use super::draft::Entry;
use super::{Call, Partitions};
use crate::memory::sizes::{self, entry, list, text};

/// Includes the id's wake-up. 0 for an id that the shard does not keep.
pub fn of_id(id: &str, found: &Entry) -> usize {
    let Some(transaction) = &found.transaction else {
        return 0;
    };
    let progress = &found.progress;
    let parked = list(&progress.parked, |parked| match &parked.what {
        Call::AddPartitions(call) => text(id) + of_partitions(&call.partitions),
        _ => text(id),
    });
    entry::<(String, Entry)>()
        + 2 * entry::<(String, Moment)>()
        + 3 * text(id)
        + of_partitions(&transaction.partitions)
        + of_partitions(&progress.left)
        + of_partitions(&progress.again)
        + parked
}

pub fn of_partitions(partitions: &Partitions) -> usize {
    sizes::partitions(partitions) + partitions.keys().map(|topic| text(topic)).sum::<usize>()
}
