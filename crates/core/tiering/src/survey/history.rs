//! Finds the objects that belong to a tier, and excludes the objects that a rollback has abandoned.
//!
//! ```text
//! generation 1   0────5╌╌╌╌╌╌20    abandoned from offset 5 on
//! generation 2        ├╌╌╌15       abandoned by a second rollback
//! generation 3        └──────18    its fork names generation 1 and offset 5
//! ```
//!
//! A generation without a fork is the first one, or is from version 0.1.4, or has lost its fork. Such a generation
//! counts as continuing all objects of its parent.

use std::collections::BTreeMap;

use klamm_types::{Offset, Uuid};

use super::{GENERATIONS_MAX, Listed, Objects, StoreError, found, list, load};
use crate::{Address, KeyName, PartitionPrefix, Root, keys};

/// The part of a bucket that one generation's tier builds on.
pub(super) struct History {
    /// In the order of their names, which begin with the leader epoch.
    pub listed: Vec<Listed>,
    /// The offset at which the tier has left each folder.
    ends: BTreeMap<PartitionPrefix, Offset>,
}

impl History {
    pub async fn of(store: &dyn Objects, newest: PartitionPrefix) -> Result<History, StoreError> {
        let (mut listed, mut ends) = (Vec::new(), BTreeMap::new());
        let (mut next, mut limit) = (Some(newest.generation), Offset(i64::MAX));
        while let Some(generation) = next.filter(|_| ends.len() < GENERATIONS_MAX) {
            let prefix = PartitionPrefix { generation, ..newest };
            // Only a damaged bucket has a cycle.
            if ends.contains_key(&prefix) {
                break;
            }
            ends.insert(prefix, limit);
            let mut folder = list(store, Address::own(prefix.to_string()), None).await?;
            folder.retain(|object| match KeyName::parse(&object.key) {
                Some(KeyName::Data { end, .. } | KeyName::Page { end, .. }) => end <= limit,
                _ => true,
            });
            (next, limit) = match last_fork(&folder) {
                Some((parent, end)) => (parent, limit.min(end)),
                None => (parent_of(store, generation).await?, limit),
            };
            listed.append(&mut folder);
        }
        listed.sort_by_cached_key(|object| object.key.rsplit('/').next().map(str::to_owned));
        Ok(History { listed, ends })
    }

    /// Whether an object or a manifest with this key and this end belongs to the history.
    pub fn has(&self, key: &str, end: Offset) -> bool {
        let limit = PartitionPrefix::of(key).and_then(|prefix| self.ends.get(&prefix));
        limit.is_some_and(|&limit| end <= limit)
    }
}

/// Each leader stores a fork until one has committed the generation's first manifest, so the last fork counts.
fn last_fork(folder: &[Listed]) -> Option<(Option<Uuid>, Offset)> {
    let forks = folder.iter().filter_map(|object| match KeyName::parse(&object.key)? {
        KeyName::Fork {
            epoch,
            sequence,
            end,
            parent,
        } => Some((epoch, sequence, end, parent)),
        _ => None,
    });
    forks.max().map(|(_, _, end, parent)| (parent, end))
}

/// The heartbeat stands in for a lost root.
async fn parent_of(store: &dyn Objects, generation: Uuid) -> Result<Option<Uuid>, StoreError> {
    for key in [keys::root(generation), keys::heartbeat(generation)] {
        if let Ok(root) = found(load(store, &key, Root::BYTES_MAX, Root::decode).await)? {
            return Ok(root.parent);
        }
    }
    Ok(None)
}
