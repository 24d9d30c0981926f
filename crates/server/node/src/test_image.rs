//! Builds metadata images for tests.

use klamm_metadata::Image;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{
    BrokerChange, Leadership, MetadataBatch, MetadataRecord, Partition, RegisterBroker, Topic,
};
use klamm_types::TopicId;

/// A topic with one partition, which the first member of the ISR leads.
pub struct TestTopic<'a> {
    pub name: &'a str,
    pub replicas: &'a [i32],
    pub isr: &'a [i32],
}

/// An image with the live brokers 1 to 3 and these topics. Topic ids count from 1.
pub fn image_with(topics: &[TestTopic<'_>]) -> Image {
    let brokers = (1..=3).flat_map(broker_records);
    let topics = (1..).zip(topics).flat_map(|(id, topic)| topic_records(id, topic));
    let records = brokers.chain(topics).map(|record| MetadataRecord {
        version: 1,
        record: Some(record),
    });
    let batch = MetadataBatch {
        records: records.collect(),
        decided_at_ms: 0,
    };
    let mut image = Image::new();
    image.apply_batch(1, 1, &batch).unwrap();
    image
}

fn broker_records(broker: i32) -> [Record; 2] {
    let broker_epoch = i64::from(broker);
    [
        Record::RegisterBroker(RegisterBroker {
            broker,
            broker_epoch,
            incarnation: id_bytes(&[1; 16]),
            last_unfenced_epoch: -1,
            fenced: true,
            ..Default::default()
        }),
        Record::BrokerChange(BrokerChange {
            broker,
            broker_epoch,
            ..Default::default()
        }),
    ]
}

fn topic_records(id: u128, topic: &TestTopic<'_>) -> [Record; 2] {
    let topic_id = id_bytes(TopicId::from_u128(id).as_bytes());
    [
        Record::Topic(Topic {
            topic_id: topic_id.clone(),
            name: topic.name.to_owned(),
        }),
        Record::Partition(Partition {
            topic_id,
            partition: 0,
            replicas: topic.replicas.to_vec(),
            directories: vec![id_bytes(&[1; 16]); topic.replicas.len()],
            leadership: Some(Leadership {
                leader: topic.isr[0],
                isr: topic.isr.to_vec(),
                ..Default::default()
            }),
            assignment: None,
            decision: None,
        }),
    ]
}
