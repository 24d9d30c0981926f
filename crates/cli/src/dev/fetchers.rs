//! Records which connections fetch which partitions. A Fetch request names its client id, but not its group.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::TopicPartition;
use klamm_kafka::FaultSubject;

/// A client id, and a partition that is assigned to a member with that id.
pub type Reader = (String, TopicPartition);

/// Bounds the memory if a client keeps reconnecting.
const CONNECTIONS_MAX: usize = 1000;

/// The connections of the awaited readers.
#[derive(Default)]
pub struct Fetchers(BTreeMap<Reader, BTreeSet<String>>);

impl Fetchers {
    /// Forgets all earlier fetches.
    pub fn await_only(&mut self, readers: &BTreeSet<Reader>) {
        self.0 = readers.iter().map(|reader| (reader.clone(), BTreeSet::new())).collect();
    }

    pub fn note(&mut self, fetch: &FaultSubject) {
        for (topic, partitions) in fetch.topics.iter().zip(&fetch.partitions) {
            for &partition in partitions {
                let reader = (fetch.client_id.clone(), TopicPartition::new(topic.as_str(), partition));
                if let Some(connections) = self.0.get_mut(&reader).filter(|known| known.len() < CONNECTIONS_MAX) {
                    connections.insert(fetch.peer.clone());
                }
            }
        }
    }

    /// A reader whose fetches could all have come from `others`, the readers of other groups.
    pub fn first_missing(&self, others: &[Reader]) -> Option<Reader> {
        let namesakes = |reader| others.iter().filter(|&other| other == reader).count();
        let missing = self
            .0
            .iter()
            .find(|(reader, connections)| connections.len() <= namesakes(*reader));
        missing.map(|(reader, _)| reader.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fetch_of_another_group_with_the_same_client_id_does_not_count() {
        let readers = [("rdkafka".to_owned(), TopicPartition::new("orders", 1))];
        let mut fetchers = Fetchers::default();
        fetchers.await_only(&readers.clone().into());
        let is_complete = [("a", 0), ("a", 1), ("a", 1), ("b", 1)].map(|(peer, partition)| {
            fetchers.note(&FaultSubject {
                client_id: "rdkafka".to_owned(),
                peer: peer.to_owned(),
                topics: vec!["orders".to_owned()],
                partitions: vec![vec![partition]],
                ..FaultSubject::default()
            });
            [&[][..], &readers].map(|others| fetchers.first_missing(others).is_none())
        });
        assert_eq!(
            is_complete,
            [[false, false], [true, false], [true, false], [true, true]]
        );
    }
}
