//! Keeps the topics of one producer, consumer or lookup in the client's metadata.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Keeper;

/// Whether naming a missing topic may create it. The client's and the cluster's settings must allow that too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Creation {
    Allowed,
    Forbidden,
}

/// Dropping the value ends the interest in all its topics.
pub(crate) struct Interest {
    keeper: Arc<Keeper>,
    topics: BTreeSet<Arc<str>>,
}

impl Interest {
    pub fn new(keeper: Arc<Keeper>) -> Interest {
        Interest {
            keeper,
            topics: BTreeSet::new(),
        }
    }

    /// Returns whether the topic is new to this interest.
    pub fn add(&mut self, topic: &Arc<str>) -> bool {
        let is_new = self.topics.insert(Arc::clone(topic));
        if is_new {
            self.keeper.add_user(topic, false);
        }
        is_new
    }

    /// Like [`Interest::add`], and lets the next request create the topic if it is missing.
    pub fn add_or_create(&mut self, topic: &Arc<str>) -> bool {
        let is_new = self.topics.insert(Arc::clone(topic));
        if is_new {
            self.keeper.add_user(topic, true);
        } else {
            self.keeper.allow_creation(topic);
        }
        is_new
    }

    pub fn add_with(&mut self, topic: &Arc<str>, creation: Creation) -> bool {
        match creation {
            Creation::Allowed => self.add_or_create(topic),
            Creation::Forbidden => self.add(topic),
        }
    }

    pub fn retain(&mut self, is_used: impl Fn(&str) -> bool) {
        for topic in self.topics.extract_if(.., |topic| !is_used(topic)) {
            self.keeper.remove_user(&topic);
        }
    }
}

impl Drop for Interest {
    fn drop(&mut self) {
        self.retain(|_| false);
    }
}
