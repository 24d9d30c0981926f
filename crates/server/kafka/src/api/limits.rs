//! Keeps a small request from causing a large response or much work: merges repeated entries and limits distinct ones.
//!
//! An entry whose result has a fixed size needs no merging, because the decoder limits the number of entries.
//! `docs/reference/limits.md` lists the limits that ordinary use can reach. These are all the limits of one request:
//!
//! * All APIs: 1,000,000 array entries in total or one per 2 KiB of the memory limit, not counting plain numbers;
//!   1,000,000 numbers in one array (the connection is closed).
//! * All APIs that list partitions: 1,000,000 partitions; a partition may count once per 249 bytes of its topic's name
//!   (the connection is closed).
//! * Produce: the response names 100,000 bad records, and at most two per byte of a batch (only the first bad record of
//!   each further batch is named).
//! * CreateTopics: 10,000 partitions (POLICY_VIOLATION).
//! * CreatePartitions: 10,000 new partitions (INVALID_PARTITIONS).
//! * DeleteTopics, CreatePartitions, ElectLeaders, AlterPartitionReassignments: 10,000 more topics or partitions than
//!   the cluster has (POLICY_VIOLATION).
//! * AlterPartitionReassignments: 1,000,000 replicas (POLICY_VIOLATION).
//! * DescribeConfigs: 10,000 groups (INVALID_REQUEST for the rest).
//! * AlterConfigs, IncrementalAlterConfigs: 10,000 resources besides existing topics (POLICY_VIOLATION for the rest).
//! * AlterClientQuotas: 1 MiB and 10,000 entities (POLICY_VIOLATION).
//! * CreateAcls, DeleteAcls, AlterUserScramCredentials: 2 MiB (POLICY_VIOLATION).
//! * UpdateFeatures: 100 features (INVALID_REQUEST).
//! * JoinGroup: 100 protocols (INCONSISTENT_GROUP_PROTOCOL).
//! * OffsetCommit, TxnOffsetCommit: 8 MiB of group and topic names, counted per partition (INVALID_COMMIT_OFFSET_SIZE).
//! * ShareGroupHeartbeat: 128 KiB of topic names (INVALID_REQUEST).
//! * ShareGroupHeartbeat, ShareFetch, ShareAcknowledge: a member id of 36 characters (INVALID_REQUEST).
//! * ListGroups, ListTransactions: 1 KiB of distinct names in a filter (INVALID_REQUEST).
//! * ListTransactions, ConsumerGroupHeartbeat: a pattern of 8 KiB that compiles to 512 KiB
//!   (INVALID_REGULAR_EXPRESSION).

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use klamm_broker::api::PartitionError;
use klamm_types::ErrorCode;
use klamm_wire::ELEMENTS_MAX;

use crate::context::Client;
use crate::net::request::{Request, RequestError};

/// The length of the longest valid topic name.
const TOPIC_NAME_BYTES_MAX: usize = 249;
/// The total length of the distinct names in a state or type filter. Every shard gets a copy of the filter.
const FILTER_BYTES_MAX: usize = 1024;

/// The error for every partition of a Produce request whose records were discarded.
pub(super) fn refused_for_size(client: &Client, request: &Request) -> Option<PartitionError> {
    let (bytes, bytes_max) = (request.oversize_bytes?, client.shared.settings.request_bytes_max);
    let text = format!("a request of {bytes} bytes exceeds socket_request_bytes_max ({bytes_max})");
    if let Some(missed) = client.shared.limit_log.may_log() {
        tracing::warn!(peer = %client.peer, missed, "refused a producer's records: {text}");
    }
    Some(PartitionError {
        message: Some(text),
        ..ErrorCode::MessageTooLarge.into()
    })
}

/// Limits the partitions of a request, given each topic's name and partition count. The decoder does not limit the
/// total of plain partition numbers.
///
/// Lookups compare the topic's name for each partition, so the partitions of an overlong name count several times.
pub(super) fn check_partitions<'a>(topics: impl Iterator<Item = (&'a str, usize)>) -> Result<(), RequestError> {
    let weights = topics.map(|(name, count)| count.saturating_mul(name.len().div_ceil(TOPIC_NAME_BYTES_MAX).max(1)));
    if weights.fold(0, usize::saturating_add) > ELEMENTS_MAX {
        Err(RequestError::TooManyPartitions)
    } else {
        Ok(())
    }
}

/// The distinct names of a state or type filter.
pub(super) fn filter_names(names: &[&str]) -> Result<Vec<String>, ErrorCode> {
    let names = distinct(names);
    if names.iter().map(|name| name.len()).sum::<usize>() > FILTER_BYTES_MAX {
        Err(ErrorCode::InvalidRequest)
    } else {
        Ok(names.into_iter().map(str::to_owned).collect())
    }
}

/// The items in their order, without duplicates.
pub(super) fn distinct<T: Copy + Ord>(items: &[T]) -> Vec<T> {
    let mut seen = BTreeSet::new();
    items.iter().copied().filter(|item| seen.insert(*item)).collect()
}

/// Merges each entry into the first entry with the same key.
pub(super) fn merge_repeated<T, K: Ord>(entries: &mut Vec<T>, key: impl Fn(&T) -> K, merge: impl Fn(&mut T, T)) {
    let mut positions = BTreeMap::<K, usize>::new();
    for entry in std::mem::take(entries) {
        match positions.entry(key(&entry)) {
            Entry::Occupied(first) => merge(&mut entries[*first.get()], entry),
            Entry::Vacant(position) => {
                position.insert(entries.len());
                entries.push(entry);
            }
        }
    }
}

/// Leaves one entry for each topic, which lists each of its partitions once.
pub(super) fn merge_topics<T, K: Ord>(
    topics: &mut Vec<T>,
    key: impl Fn(&T) -> K,
    partitions: impl Fn(&mut T) -> &mut Vec<i32>,
) {
    merge_repeated(topics, key, |first, mut repeated| {
        partitions(first).append(partitions(&mut repeated))
    });
    for topic in topics {
        let partitions = partitions(topic);
        *partitions = distinct(partitions);
    }
}

/// Extends a selection by another one. `None` selects everything.
pub(super) fn unite<T>(selection: &mut Option<Vec<T>>, other: Option<Vec<T>>) {
    match (selection.as_mut(), other) {
        (Some(items), Some(more)) => items.extend(more),
        _ => *selection = None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_is_repeated_counts_once() {
        assert_eq!(distinct(&["b", "a", "b", "b", "a", "c"]), ["b", "a", "c"]);
    }
}
