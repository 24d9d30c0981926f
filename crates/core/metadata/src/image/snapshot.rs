//! Converts an image to records and back: if the records of [`Image::to_records`] are applied to an empty image, the
//! result is the same image. A snapshot has parts that are small enough to be stored and sent one by one. This code
//! does no I/O.

use klamm_metadata_records::Message;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{self as schema, Decision, MetadataRecord, MetadataSnapshot};
use klamm_types::TopicId;

use super::content::ids;
use super::{ApplyError, Image, PartitionState, Topic, config_message, directory_bytes, target_record};
use crate::record;

/// The largest size of a part in encoded bytes, approximately. Only a single larger record exceeds it.
const SNAPSHOT_PART_BYTES: usize = 60 * 1024;

impl Image {
    /// The image as numbered parts, at least one.
    pub fn to_snapshot(&self) -> Vec<MetadataSnapshot> {
        let mut parts: Vec<Vec<MetadataRecord>> = vec![Vec::new()];
        let mut bytes = 0;
        for record in self.to_records() {
            let length = record.encoded_len() + 4;
            if bytes > 0 && bytes + length > SNAPSHOT_PART_BYTES {
                parts.push(Vec::new());
                bytes = 0;
            }
            bytes += length;
            if let Some(last) = parts.last_mut() {
                last.push(record);
            }
        }
        let count = u32::try_from(parts.len()).unwrap_or(u32::MAX);
        parts
            .into_iter()
            .zip(0..)
            .map(|(records, part)| MetadataSnapshot {
                index: self.applied_index(),
                term: self.applied_term(),
                part,
                parts: count,
                records,
            })
            .collect()
    }

    /// Builds the image from all parts of a snapshot, in order.
    pub fn from_snapshot<'a>(parts: impl IntoIterator<Item = &'a MetadataSnapshot>) -> Result<Image, SnapshotError> {
        let mut image = Image::new();
        let mut expected = None;
        let mut next = 0;
        for part in parts {
            let head = (part.index, part.term, part.parts);
            if *expected.get_or_insert(head) != head || part.part != next {
                return Err(SnapshotError::Parts);
            }
            next += 1;
            for record in &part.records {
                image.apply(record).map_err(SnapshotError::Apply)?;
            }
        }
        match expected {
            Some((index, term, parts)) if parts == next => {
                image.set_applied(index, term);
                Ok(image)
            }
            _ => Err(SnapshotError::Parts),
        }
    }

    /// The records that build this image, without its applied index.
    pub fn to_records(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        if let Some(id) = self.cluster_id() {
            let cluster_id = id_bytes(id.as_bytes());
            records.push(record(Record::ClusterIdentity(schema::ClusterIdentity { cluster_id })));
        }
        for (name, &level) in self.features() {
            let name = name.clone();
            records.push(record(Record::FeatureLevel(schema::FeatureLevel { name, level })));
        }
        if let Some(level) = self.first_level {
            records.push(record(Record::FirstLevel(schema::FirstLevel { level })));
        }
        self.brokers_to_records(&mut records);
        for topic in self.topics().values() {
            topic_to_records(topic, &mut records);
            records.extend(self.last_rename(topic.id).cloned().map(Record::RenameTopic).map(record));
        }
        for (resource, settings) in self.configs() {
            for (name, value) in settings.iter() {
                let config = config_message(resource, name, Some(value.clone()));
                records.push(record(Record::Config(config)));
            }
        }
        if self.next_producer_id().0 > 0 {
            records.push(record(Record::ProducerIds(schema::ProducerIds {
                broker: -1,
                broker_epoch: -1,
                next_producer_id: self.next_producer_id().0,
            })));
        }
        for (user, credential) in self.users() {
            records.push(record(Record::UserScramCredential(credential.to_message(user))));
        }
        for rule in self.access().iter() {
            records.push(record(Record::AccessRule(rule.to_message())));
        }
        records.extend(self.quotas.to_records().map(Record::ClientQuota).map(record));
        records.extend(self.setup.to_records().map(record));
        records.extend(self.plans.to_records().map(record));
        records.extend(self.mirrors.to_records().into_iter().map(record));
        let targets = self.directory_targets();
        records.extend(targets.map(|(key, broker, target)| record(target_record(key, broker, Some(target)))));
        records.extend(self.tiers.to_records().into_iter().map(record));
        // These come late, because they replace the history entries that the records above produce when they are
        // applied.
        if self.keeps_history() {
            self.history.to_records(self.brokers().keys().copied(), &mut records);
        }
        // Any later record would discard the parts.
        records.extend(self.parts.iter().cloned().map(Record::BatchPart).map(record));
        records
    }

    /// Sorted by epoch, because an image does not accept a broker epoch below the highest one so far.
    fn brokers_to_records(&self, records: &mut Vec<MetadataRecord>) {
        let mut brokers: Vec<_> = self.brokers().iter().collect();
        brokers.sort_by_key(|(_, state)| state.epoch);
        for (id, state) in brokers {
            records.push(record(Record::RegisterBroker(state.to_message(*id))));
            records.extend(state.demotion.clone().map(Record::Demotion).map(record));
        }
        if self.highest_broker_epoch().0 > 0 {
            records.push(record(Record::BrokerEpochFloor(schema::BrokerEpochFloor {
                broker_epoch: self.highest_broker_epoch().0,
            })));
        }
    }
}

/// Why the parts do not form a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    #[error("reading a metadata snapshot: parts are missing, duplicate or from different snapshots")]
    Parts,
    #[error("reading a metadata snapshot")]
    Apply(#[source] ApplyError),
}

fn topic_to_records(topic: &Topic, records: &mut Vec<MetadataRecord>) {
    records.push(record(Record::Topic(schema::Topic {
        topic_id: id_bytes(topic.id.as_bytes()),
        name: topic.name.to_string(),
    })));
    for (state, partition) in topic.partitions.iter().zip(0..) {
        let message = partition_message(topic.id, partition, state, None);
        records.push(record(Record::Partition(message)));
    }
}

pub(crate) fn partition_message(
    topic: TopicId,
    partition: i32,
    state: &PartitionState,
    decision: Option<Decision>,
) -> schema::Partition {
    schema::Partition {
        topic_id: id_bytes(topic.as_bytes()),
        partition,
        replicas: ids(&state.replicas),
        directories: directory_bytes(&state.directories),
        leadership: Some(state.to_leadership()),
        decision,
        assignment: (state.is_moving() || !state.former.is_empty()).then(|| state.to_assignment()),
    }
}
