//! Which topics a metadata request names, and which of them it may create. Pure: the caller passes the time.
//!
//! A refresh never creates a topic by itself, or a deleted topic would come back. Only a lookup, a subscription, an
//! assignment or a waiting record asks for the creation, and that wish ends with the next response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Cluster;

#[derive(Debug)]
struct Entry {
    /// The number of producers, consumers and lookups that use the topic.
    users: usize,
    last_used: Instant,
    /// The program may keep watching a topic after a lookup, so requests name that topic until its deletion.
    is_pinned: bool,
    may_create: bool,
}

#[derive(Debug, Default)]
pub(super) struct Wanted(BTreeMap<Arc<str>, Entry>);

impl Wanted {
    /// Returns whether the topic is new.
    pub fn add_user(&mut self, topic: &Arc<str>, now: Instant) -> bool {
        let is_new = !self.0.contains_key(topic);
        let entry = Entry {
            users: 0,
            last_used: now,
            is_pinned: false,
            may_create: false,
        };
        self.0.entry(Arc::clone(topic)).or_insert(entry).users += 1;
        is_new
    }

    pub fn remove_user(&mut self, topic: &str, now: Instant) {
        if let Some(entry) = self.0.get_mut(topic) {
            entry.users -= 1;
            entry.last_used = now;
            entry.may_create &= entry.users > 0;
        }
    }

    pub fn pin(&mut self, topic: &str) {
        self.0
            .get_mut(topic)
            .into_iter()
            .for_each(|entry| entry.is_pinned = true);
    }

    pub fn allow_creation(&mut self, topic: &str) {
        self.0
            .get_mut(topic)
            .into_iter()
            .for_each(|entry| entry.may_create = true);
    }

    /// A broker has answered the request that was allowed to create these topics.
    pub fn answered(&mut self, creatable: &[Arc<str>]) {
        for topic in creatable {
            self.0
                .get_mut(topic)
                .into_iter()
                .for_each(|entry| entry.may_create = false);
        }
    }

    /// Forgets the topics that were not used for `idle_max`.
    pub fn forget_unused(&mut self, cluster: &Cluster, now: Instant, idle_max: Duration) {
        self.0.retain(|topic, entry| {
            entry.users > 0 || now - entry.last_used < idle_max || (entry.is_pinned && cluster.topic(topic).is_some())
        });
    }

    pub fn contains(&self, topic: &str) -> bool {
        self.0.contains_key(topic)
    }

    /// The topics that the next request may create, and the other topics.
    pub fn to_request(&self) -> (Vec<Arc<str>>, Vec<Arc<str>>) {
        self.0.keys().cloned().partition(|topic| self.0[topic].may_create)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_created_once_and_forgotten_after_its_last_use() {
        let (mut wanted, topic, now) = (Wanted::default(), Arc::from("orders"), Instant::now());
        let (only, idle_max) = (vec![Arc::clone(&topic)], Duration::from_secs(300));
        assert!(wanted.add_user(&topic, now) && !wanted.add_user(&topic, now));
        wanted.allow_creation(&topic);
        assert_eq!(wanted.to_request(), (only.clone(), vec![]));
        wanted.answered(&only);
        wanted.remove_user(&topic, now);
        wanted.forget_unused(&Cluster::default(), now + idle_max, idle_max);
        assert_eq!(wanted.to_request(), (vec![], only.clone()));
        wanted.allow_creation(&topic);
        wanted.remove_user(&topic, now);
        assert_eq!(wanted.to_request(), (vec![], only), "nobody waits for the topic");
        wanted.forget_unused(&Cluster::default(), now + idle_max, idle_max);
        assert!(!wanted.contains(&topic));
    }
}
