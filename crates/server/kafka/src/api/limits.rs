//! Keeps a small request from causing a large response or much work: merges repeated entries and limits distinct ones.
//!
//! An entry whose result has a fixed size needs no merging, because the decoder limits the number of entries.
//! `docs/reference/limits.md` lists the limits.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use klamm_types::ErrorCode;
use klamm_wire::ELEMENTS_MAX;

use crate::net::request::RequestError;

/// The length of the longest valid topic name.
const TOPIC_NAME_BYTES_MAX: usize = 249;
/// The total length of the distinct names in a state or type filter. Every shard gets a copy of the filter.
const FILTER_BYTES_MAX: usize = 1024;

/// Limits the partitions of a request, given each topic's name and partition count. The decoder does not limit the
/// total of plain partition numbers.
///
/// Lookups compare the topic's name for each partition, so the partitions of an overlong name count several times.
pub(super) fn check_partitions<'a>(topics: impl Iterator<Item = (&'a str, usize)>) -> Result<(), RequestError> {
    let weights = topics.map(|(name, count)| count.saturating_mul(name.len().div_ceil(TOPIC_NAME_BYTES_MAX).max(1)));
    match weights.fold(0, usize::saturating_add) > ELEMENTS_MAX {
        true => Err(RequestError::TooManyPartitions),
        false => Ok(()),
    }
}

/// The distinct names of a state or type filter.
pub(super) fn filter_names(names: &[&str]) -> Result<Vec<String>, ErrorCode> {
    let names = distinct(names);
    match names.iter().map(|name| name.len()).sum::<usize>() > FILTER_BYTES_MAX {
        true => Err(ErrorCode::InvalidRequest),
        false => Ok(names.into_iter().map(str::to_owned).collect()),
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
