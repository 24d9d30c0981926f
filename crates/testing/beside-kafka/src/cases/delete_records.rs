//! DeleteRecords (21): at the borders of batches and inside them, and what can then be read.

use anyhow::Result;
use klamm_wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use klamm_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use klamm_wire::{ApiKey, DeleteRecordsRequest, ListOffsetsRequest};

use super::produce::{part, request as produce};
use super::{ALL, Cases, bad_names};
use crate::batches;
use crate::cluster::Topic;
use crate::session::Session;

pub fn request<'a>(topics: &[(&'a str, &[(i32, i64)])]) -> DeleteRecordsRequest<'a> {
    let partition = |&(partition_index, offset): &(i32, i64)| DeleteRecordsPartition {
        partition_index,
        offset,
    };
    let topic = |&(name, partitions): &(&'a str, &[(i32, i64)])| DeleteRecordsTopic {
        name,
        partitions: partitions.iter().map(partition).collect(),
    };
    DeleteRecordsRequest {
        topics: topics.iter().map(topic).collect(),
        timeout_ms: 15_000,
    }
}

/// A topic of this case and version, with two batches of three records.
fn filled(session: &mut Session<'_>, version: i16, configs: &[(&str, &str)]) -> Result<Topic> {
    let topic = session.topic_with(version, configs)?;
    for _ in 0..2 {
        session.set_up(13, &produce(&topic, -1, vec![part(0, batches::plain(3))]))?;
    }
    Ok(topic)
}

fn first_offset(name: &str) -> ListOffsetsRequest<'_> {
    ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name,
            partitions: vec![ListOffsetsPartition {
                timestamp: -2,
                ..Default::default()
            }],
        }],
        ..Default::default()
    }
}

pub fn cases(cases: &mut Cases) {
    cases.of(ApiKey::DeleteRecords);
    for offset in [0, 1, 3, 4, 6, 7, -1, -2, i64::MIN, i64::MAX] {
        cases.add(format!("before offset {offset}"), ALL, move |session, version| {
            let topic = filled(session, version, &[])?;
            session.ask_as("delete", version, &request(&[(&topic.name, &[(0, offset)])]))?;
            session.ask_as("the first offset", 7, &first_offset(&topic.name))?;
            session.ask_as("a lower offset", version, &request(&[(&topic.name, &[(0, 0)])]))
        });
    }
    cases.add(
        "unknown partitions and topics, none, and twice",
        ALL,
        |session, version| {
            let topic = filled(session, version, &[])?;
            let unknown = session.name("unknown");
            session.ask_as("no topic", version, &request(&[]))?;
            session.ask_as("no partition", version, &request(&[(&topic.name, &[])]))?;
            session.ask_as("unknown topic", version, &request(&[(&unknown, &[(0, 0)])]))?;
            session.ask_as("unknown partition", version, &request(&[(&topic.name, &[(9, 0)])]))?;
            session.ask_as("twice", version, &request(&[(&topic.name, &[(0, 1), (0, 2)])]))
        },
    );
    cases.add("a compacted topic", ALL, |session, version| {
        let topic = session.topic_with(version, &[("cleanup.policy", "compact")])?;
        session.ask(version, &request(&[(&topic.name, &[(0, 0)])]))
    });
    for (what, name) in bad_names() {
        cases.add(format!("a topic name that is {what}"), ALL, move |session, version| {
            session.ask(version, &request(&[(&name, &[(0, 0)])]))
        });
    }
}
