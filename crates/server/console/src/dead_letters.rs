//! Records that somebody could not process: shown with the reason, and sent again.

use std::collections::{BTreeMap, BTreeSet};

use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use futures_util::future::join_all;
use klamm_client::{
    Client, ConsumerRecord, DeadLetter, DeliveryFuture, IsolationLevel, Offset, PartitionId, Producer, ProducerRecord,
    Replays,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Shared;
use crate::input::{Asked, Long, Posted};
use crate::messages::{Asker, Output, page, producer, read_one};
use crate::refusal::{Refusal, needs};
use crate::topics::must_exist;

/// Records that are sent again at once, and how many of them are in memory.
const RECORDS_MAX: usize = 1000;
const AT_ONCE: usize = 16;

pub fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/dead-letters", get(list))
        .route("/api/dead-letters/replay", post(replay))
}

async fn list(asker: Asker, asked: Asked) -> Result<Response, Refusal> {
    let topic = asked
        .one("topic")
        .ok_or_else(|| Refusal::bad("The parameter topic is missing"))?;
    let output = Output::Page { dead_letters: true };
    page(asker, topic.to_owned(), &asked, output).await
}

#[derive(Deserialize)]
struct Replay {
    topic: String,
    records: Vec<RecordPosition>,
    /// Where to send them. Without it, each goes back to the topic that it came from.
    to: Option<String>,
}

#[derive(Clone, Copy, Deserialize)]
struct RecordPosition {
    partition: i32,
    offset: Long,
}

/// Sends dead letters again, without the headers that made them such.
async fn replay(Extension(client): Extension<Client>, Posted(wanted): Posted<Replay>) -> Result<Json<Value>, Refusal> {
    let Replay { topic, mut records, to } = wanted;
    if records.is_empty() || records.len() > RECORDS_MAX {
        return Err(Refusal::bad(format!("Select 1 to {RECORDS_MAX} messages")));
    }
    let known = must_exist(&client, &topic).await?;
    let known: BTreeSet<i32> = known.partitions.iter().map(|partition| partition.partition).collect();
    if let Some(position) = records.iter().find(|position| !known.contains(&position.partition)) {
        let partition = position.partition;
        return Err(Refusal::not_found(format!("{topic} has no partition {partition}")));
    }
    // People see the newest first. Sent in that order, old values would win.
    records.sort_unstable_by_key(|position| (position.partition, position.offset.0));
    let mut replays = Replays::load(&client, &topic).await.map_err(needs("Read"))?;
    let producer = producer(&client)?;
    let (mut targets, mut replayed, mut failed) = (Targets::default(), Vec::new(), Vec::new());
    for positions in records.chunks(AT_ONCE) {
        let read = positions.iter().map(|position| {
            read_one(
                &client,
                &topic,
                position.partition,
                position.offset.0,
                IsolationLevel::ReadCommitted,
            )
        });
        let mut sent = Vec::with_capacity(positions.len());
        // One after another, so that they keep their order.
        for read in join_all(read).await {
            sent.push(send(&client, &producer, &mut targets, read, to.as_deref()).await);
        }
        for (position, sent) in positions.iter().zip(sent) {
            let written = match sent {
                Ok(delivery) => delivery.await.map_err(needs("Write")),
                Err(refusal) => Err(refusal),
            };
            match written {
                Ok(written) => {
                    let offset = Offset(position.offset.0);
                    replays.add(PartitionId(position.partition), offset, offset);
                    replayed.push(json!({
                        "topic": &*written.topic,
                        "partition": written.partition.0,
                        "offset": Long(written.offset.0),
                    }));
                }
                Err(refusal) => failed.push((*position, refusal)),
            }
        }
    }
    let noted = if replayed.is_empty() {
        Ok(true)
    } else {
        replays.store().await.map_err(needs("Read"))
    };
    match (failed.first(), noted) {
        (Some((_, first)), _) => Err(incomplete(replayed.len(), &failed, first)),
        // `noted` is false if the list is full: a replay of all dead letters will then repeat these.
        (None, Ok(noted)) => Ok(Json(json!({"replayed": replayed, "noted": noted}))),
        (None, Err(refusal)) => Err(Refusal {
            message: format!(
                "Replayed: {}. The replay was not recorded, so replaying all dead letters will repeat these. {}",
                replayed.len(),
                refusal.message
            ),
            ..refusal
        }),
    }
}

/// Names those that were not sent, because sending all of them once more would repeat the others.
fn incomplete(replayed: usize, failed: &[(RecordPosition, Refusal)], first: &Refusal) -> Refusal {
    const NAMED_MAX: usize = 20;
    let positions = failed.iter().take(NAMED_MAX);
    let positions = positions.map(|(position, _)| format!("{}/{}", position.partition, position.offset.0));
    let mut positions = positions.collect::<Vec<_>>().join(", ");
    if failed.len() > NAMED_MAX {
        positions += " and others";
    }
    let (count, reason) = (failed.len(), &first.message);
    Refusal {
        message: format!("Replayed: {replayed}; failed: {count} ({positions}). {reason}"),
        ..first.clone()
    }
}

async fn send(
    client: &Client,
    producer: &Producer,
    targets: &mut Targets,
    read: Result<ConsumerRecord, Refusal>,
    to: Option<&str>,
) -> Result<DeliveryFuture, Refusal> {
    let record = targets.aim(client, &completed(client, read?).await?, to).await?;
    Ok(producer.send(record).await?)
}

/// Completes a share group's dead letter from its source topic, unless the dead letter has its own copy.
async fn completed(client: &Client, record: ConsumerRecord) -> Result<ConsumerRecord, Refusal> {
    let Some((source, offset)) = DeadLetter::uncopied_origin(&record) else {
        return Ok(record);
    };
    must_exist(client, &source.topic).await?;
    let original = read_one(
        client,
        &source.topic,
        source.partition.0,
        offset.0,
        IsolationLevel::ReadUncommitted,
    )
    .await?;
    DeadLetter::with_original(&record, original).ok_or_else(|| {
        Refusal::not_found(format!(
            "The dead letter has no copy, and offset {offset} of {source} has a newer record"
        ))
    })
}

/// Topics that are known to exist, with their numbers of partitions. A producer might create others.
#[derive(Default)]
struct Targets(BTreeMap<String, usize>);

impl Targets {
    async fn aim(
        &mut self,
        client: &Client,
        record: &ConsumerRecord,
        to: Option<&str>,
    ) -> Result<ProducerRecord, Refusal> {
        let origin = || DeadLetter::of(record)?.topic;
        let Some(topic) = to.map(str::to_owned).or_else(origin) else {
            return Err(Refusal::bad(
                "The record does not name its original topic: enter a target topic",
            ));
        };
        let partitions = match self.0.get(&topic) {
            Some(partitions) => *partitions,
            None => {
                let partitions = must_exist(client, &topic).await?.partitions.len();
                self.0.insert(topic.clone(), partitions);
                partitions
            }
        };
        let mut again = DeadLetter::replayed(record, topic);
        // The topic may have been made anew with fewer partitions.
        let exists = |partition: &PartitionId| usize::try_from(partition.0).is_ok_and(|number| number < partitions);
        again.partition = again.partition.filter(exists);
        Ok(again)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_not_sent_is_named() {
        let position = |offset| RecordPosition {
            partition: 3,
            offset: Long(offset),
        };
        let gone = Refusal::not_found("It was deleted");
        let failed = [(position(5), gone.clone()), (position(7), gone.clone())];
        let refusal = incomplete(4, &failed, &gone);
        assert_eq!(refusal.message, "Replayed: 4; failed: 2 (3/5, 3/7). It was deleted.");
        assert_eq!(refusal.status.as_u16(), 404);
    }
}
