//! The topics of the cluster as far as groups need them: names, ids, partitions, racks.
//!
//! The broker builds a new one from each metadata image in which a topic or an ACL changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_metadata::access::{AccessRules, Asker, Operation, ResourceType, Verdict};
use klamm_types::TopicId;

use crate::call::Reader;

/// All topics of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topics {
    by_name: BTreeMap<String, Topic>,
    names: BTreeMap<TopicId, String>,
    version: i64,
    access: Arc<AccessRules>,
}

/// One topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topic {
    pub id: TopicId,
    /// For each partition, the racks that hold a replica.
    pub partitions: Vec<BTreeSet<String>>,
}

impl Topics {
    pub fn insert(&mut self, name: String, topic: Topic) {
        let id = topic.id;
        if let Some(former) = self.by_name.insert(name.clone(), topic) {
            self.names.remove(&former.id);
        }
        self.names.insert(id, name);
    }

    /// The version of the metadata that these topics were built from; grows with every change.
    pub fn version(&self) -> i64 {
        self.version
    }

    pub fn set_version(&mut self, version: i64) {
        self.version = version;
    }

    /// Sets the rules that say who may see which topic.
    pub fn set_access(&mut self, access: Arc<AccessRules>) {
        self.access = access;
    }

    pub fn has_access_rules(&self) -> bool {
        !self.access.is_empty()
    }

    /// Whether the reader may see topics of this name.
    pub fn is_visible(&self, name: &str, reader: &Reader) -> bool {
        let asker = Asker {
            principal: &reader.principal,
            alias: reader.alias.as_deref(),
            host: reader.host,
        };
        match self
            .access
            .decide(asker, Operation::Describe, ResourceType::Topic, name)
        {
            Verdict::Allowed => true,
            Verdict::Denied => false,
            Verdict::NoRule => reader.everyone_if_no_rule,
        }
    }

    pub fn by_name(&self, name: &str) -> Option<&Topic> {
        self.by_name.get(name)
    }

    pub fn by_id(&self, id: TopicId) -> Option<(&str, &Topic)> {
        let name = self.names.get(&id)?;
        Some((name, self.by_name.get(name)?))
    }

    /// Sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Topic)> {
        self.by_name.iter().map(|(name, topic)| (name.as_str(), topic))
    }
}

impl Topic {
    pub fn has(&self, partition: i32) -> bool {
        usize::try_from(partition).is_ok_and(|index| index < self.partitions.len())
    }
}
