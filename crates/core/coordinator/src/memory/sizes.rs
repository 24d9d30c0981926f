//! Estimates what strings and B-trees take on the heap, including unused slots and the allocator's rounding.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::call::Client;

/// A node of the standard library's B-trees has room for this many entries, even if the tree has only one.
const NODE_ENTRIES: usize = 11;

/// An allocation of this length.
pub fn heap(length: usize) -> usize {
    if length == 0 { 0 } else { length + length / 8 + 8 }
}

pub fn text(text: &str) -> usize {
    heap(text.len())
}

pub fn optional(text: Option<&String>) -> usize {
    text.map_or(0, |text| heap(text.len()))
}

pub fn client(client: &Client) -> usize {
    text(&client.id) + text(&client.host)
}

/// One entry of a large tree, whose nodes are about half full. `T` is the pair of key and value.
pub const fn entry<T>() -> usize {
    2 * size_of::<T>() + 2
}

/// The first node of a tree.
pub const fn node<T>() -> usize {
    NODE_ENTRIES * size_of::<T>() + 16
}

/// A tree of this length, without the allocations of its entries.
pub fn tree<T>(length: usize) -> usize {
    if length == 0 {
        0
    } else {
        node::<T>().max(length * entry::<T>())
    }
}

pub fn map<K, V>(map: &BTreeMap<K, V>) -> usize {
    tree::<(K, V)>(map.len())
}

pub fn names(names: &BTreeSet<String>) -> usize {
    tree::<String>(names.len()) + names.iter().map(|name| text(name)).sum::<usize>()
}

/// A vector, and what `of_item` finds in each item.
pub fn list<T>(items: &[T], of_item: impl Fn(&T) -> usize) -> usize {
    heap(size_of_val(items)) + items.iter().map(of_item).sum::<usize>()
}

pub fn texts(texts: &[String]) -> usize {
    list(texts, |one| text(one))
}

pub fn pairs(pairs: &[(String, String)]) -> usize {
    list(pairs, |(name, value)| text(name) + text(value))
}

pub fn protocols(protocols: &[(String, Bytes)]) -> usize {
    list(protocols, |(name, metadata)| text(name) + heap(metadata.len()))
}

/// Partition numbers by topic, without the allocations of the keys.
pub fn partitions<K>(by_topic: &BTreeMap<K, BTreeSet<i32>>) -> usize {
    map(by_topic) + by_topic.values().map(|set| tree::<i32>(set.len())).sum::<usize>()
}
