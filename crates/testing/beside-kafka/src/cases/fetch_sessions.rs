//! Fetch (1) with sessions: what responses leave out, and requests that do not continue a session.

use anyhow::Result;
use klamm_wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use klamm_wire::fetch_request::{FetchPartition, ForgottenTopic};
use klamm_wire::{ApiKey, DeleteRecordsRequest, FetchRequest};

use super::fetch::{at, of, request};
use super::produce::{part, request as produce};
use super::{Cases, from};
use crate::batches;
use crate::cluster::{Topic, number};
use crate::session::Session;

const KEY: ApiKey = ApiKey::Fetch;
/// Partitions that broker 1 leads.
const OWN: [i32; 3] = [0, 3, 6];

/// A full request for these partitions, each from its start.
fn full<'a>(topic: &'a Topic, partitions: &[i32]) -> FetchRequest<'a> {
    let partitions = partitions.iter().map(|&index| at(index, 0)).collect();
    FetchRequest {
        session_epoch: 0,
        ..request(vec![of(topic, partitions)])
    }
}

fn incremental(topic: &Topic, session: (i32, i32), changed: Vec<FetchPartition>) -> FetchRequest<'_> {
    let topics = if changed.is_empty() {
        Vec::new()
    } else {
        vec![of(topic, changed)]
    };
    FetchRequest {
        session_id: session.0,
        session_epoch: session.1,
        ..request(topics)
    }
}

fn forgetting<'a>(topic: &'a Topic, session: (i32, i32), partitions: &[i32]) -> FetchRequest<'a> {
    let forgotten = ForgottenTopic {
        topic: &topic.name,
        topic_id: topic.id,
        partitions: partitions.to_vec(),
    };
    FetchRequest {
        forgotten_topics_data: vec![forgotten],
        ..incremental(topic, session, Vec::new())
    }
}

/// A topic of this version, with a batch of three records in each partition of broker 1.
fn filled(session: &mut Session<'_>, version: i16) -> Result<Topic> {
    let name = session.name(format!("v{version}"));
    let topic = session.cluster.topic(&name, 7, &[])?;
    for index in OWN {
        write(session, &topic, index)?;
    }
    Ok(topic)
}

fn write(session: &mut Session<'_>, topic: &Topic, index: i32) -> Result<()> {
    session.set_up(13, &produce(topic, -1, vec![part(index, batches::plain(3))]))?;
    Ok(())
}

/// Begins a session and returns its id.
fn begin(session: &mut Session<'_>, version: i16, request: &FetchRequest<'_>) -> Result<i32> {
    session.ask_as("full", version, request)?;
    Ok(i32::try_from(number(session.answer()?, "session_id"))?)
}

pub fn cases(cases: &mut Cases) {
    cases.of(KEY);
    cases.add("a session tells news", from(7), news);
    cases.add("a session takes turns", from(7), turns);
    cases.add("a session and wrong epochs", from(7), wrong_epochs);
    cases.add("a session and both ways to name topics", from(12), names_and_ids);
    cases.add("a session ends", from(7), endings);
}

fn news(session: &mut Session<'_>, version: i16) -> Result<()> {
    let topic = filled(session, version)?;
    let id = begin(session, version, &full(&topic, &OWN))?;
    let read = OWN.map(|index| at(index, 3)).to_vec();
    session.ask_as("all read", version, &incremental(&topic, (id, 1), read))?;
    write(session, &topic, 3)?;
    session.ask_as("records", version, &incremental(&topic, (id, 2), Vec::new()))?;
    session.ask_as("the same records", version, &incremental(&topic, (id, 3), Vec::new()))?;
    session.ask_as("read", version, &incremental(&topic, (id, 4), vec![at(3, 6)]))?;
    session.set_up(2, &delete_records(&topic, 6))?;
    session.ask_as("another log start", version, &incremental(&topic, (id, 5), Vec::new()))?;
    session.ask_as("out of range", version, &incremental(&topic, (id, 6), vec![at(0, 99)]))?;
    session.ask_as("still out of range", version, &incremental(&topic, (id, 7), Vec::new()))?;
    session.ask_as("in range again", version, &incremental(&topic, (id, 8), vec![at(0, 3)]))?;
    session.ask_as("no partition", version, &incremental(&topic, (id, 9), vec![at(77, 0)]))?;
    session.ask_as("still none", version, &incremental(&topic, (id, 10), Vec::new()))?;
    Ok(())
}

fn delete_records(topic: &Topic, partition_index: i32) -> DeleteRecordsRequest<'_> {
    DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: &topic.name,
            partitions: vec![DeleteRecordsPartition {
                partition_index,
                offset: 2,
            }],
        }],
        timeout_ms: 10_000,
    }
}

fn turns(session: &mut Session<'_>, version: i16) -> Result<()> {
    let topic = filled(session, version)?;
    let id = begin(session, version, &full(&topic, &OWN))?;
    for epoch in 1..=5 {
        let mut asked = incremental(&topic, (id, epoch), Vec::new());
        // Enough for the first batch that is found, which is never cut.
        asked.max_bytes = 1;
        session.ask_as("one batch", version, &asked)?;
    }
    Ok(())
}

fn wrong_epochs(session: &mut Session<'_>, version: i16) -> Result<()> {
    let topic = filled(session, version)?;
    let id = begin(session, version, &full(&topic, &OWN))?;
    for epoch in [2, -2, i32::MAX, 1, 1] {
        let asked = incremental(&topic, (id, epoch), Vec::new());
        session.ask_as(&format!("epoch {epoch}"), version, &asked)?;
    }
    Ok(())
}

fn names_and_ids(session: &mut Session<'_>, version: i16) -> Result<()> {
    let topic = filled(session, version)?;
    let id = begin(session, version, &full(&topic, &OWN))?;
    let other = if version >= 13 { 12 } else { 13 };
    session.ask_as("the other way", other, &incremental(&topic, (id, 1), Vec::new()))?;
    session.ask_as("the same way", version, &incremental(&topic, (id, 1), Vec::new()))?;
    Ok(())
}

fn endings(session: &mut Session<'_>, version: i16) -> Result<()> {
    let topic = filled(session, version)?;
    let id = begin(session, version, &full(&topic, &OWN))?;
    session.ask_as("one forgotten", version, &forgetting(&topic, (id, 1), &[0]))?;
    session.ask_as("another's", version, &forgetting(&topic, (id, 2), &[5]))?;
    session.ask_as("all forgotten", version, &forgetting(&topic, (id, 3), &[3, 6]))?;
    session.ask_as("used after that", version, &incremental(&topic, (id, 4), Vec::new()))?;
    for epoch in [-1, 0] {
        let id = begin(session, version, &full(&topic, &OWN))?;
        let mut asked = full(&topic, &[3]);
        (asked.session_id, asked.session_epoch) = (id, epoch);
        session.ask_as(&format!("ended by epoch {epoch}"), version, &asked)?;
        session.ask_as("used after that", version, &incremental(&topic, (id, 1), Vec::new()))?;
    }
    Ok(())
}
