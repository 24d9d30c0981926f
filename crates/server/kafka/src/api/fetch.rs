//! Fetch (1): reads batches, and waits for new ones if requested.
//!
//! The broker reads and waits; [`crate::fetch_sessions`] remembers between requests what consumers ask for. This module
//! looks up the partitions, and limits the request's sizes and times. Followers do not use this API: nodes use gRPC
//! between each other.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::api::{self, FetchedData, FollowerReads, Isolation};
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::config::OFFSETS_TOPIC;
use klamm_metadata::image::Topic;
use klamm_types::{ErrorCode, LeaderEpoch, Offset, TopicPartition, Uuid};
use klamm_wire::fetch_request::{FetchPartition, FetchRequest};

use crate::access::Access;
use crate::context::Client;
use crate::fetch_sessions::{Asked, Context, Opening, TopicRef};
use crate::net::request::{Answer, Request};
use crate::net::{Exhausted, Hold};
use crate::topics::{self, TopicKey};

use super::brokers;
use super::fetch_response::{Part, refuse, refuse_session, write};
use super::limits::check_partitions;

/// From this version on, topics are named by id.
pub(super) const BY_ID_FROM: i16 = 13;
/// From this version on, any replica may answer, up to its own high watermark.
const FOLLOWER_READS_FROM: i16 = 11;
/// From this version on, the id of a fetching replica is in another field.
const REPLICA_STATE_FROM: i16 = 15;
/// Sessions of more partitions reserve memory while a request is answered, as a request that lists them all would.
const SMALL_SESSION: usize = 2048;
const BYTES_PER_PARTITION: usize = 512;
/// A fetch of more partitions reserves memory for them, because every connection may have a fetch waiting.
const SMALL_FETCH: usize = 128;
/// While that memory is scarce, its holders wait at most this long for records, so that other requests get their turn.
const SCARCE_WAIT_MAX: Duration = Duration::from_millis(500);
/// A prompt hardly waits for the records of the other partitions. A fetch without any wait would wait for downloads.
const PROMPT_WAIT_MAX: Duration = Duration::from_millis(1);

/// The fields of the request that apply to all its partitions.
struct Limits {
    isolation: Isolation,
    max_wait: Duration,
    min_bytes: usize,
    max_bytes: usize,
}

pub(crate) async fn answer(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let fetch: FetchRequest<'_> = request.decode(&body)?;
    let listed = fetch.topics.iter().map(|topic| (topic.topic, topic.partitions.len()));
    let forgotten = fetch.forgotten_topics_data.iter();
    check_partitions(listed.chain(forgotten.map(|topic| (topic.topic, topic.partitions.len()))))?;
    let (context, asked) = match open(client, request.version, &fetch) {
        Ok(opened) => opened,
        Err(code) => return refuse_session(request, code),
    };
    let Some(mut limits) = limits(client, &fetch) else {
        return refuse(request, &fetch, ErrorCode::UnknownServerError);
    };
    let unlisted = if matches!(context, Context::Incremental { .. }) {
        asked.len()
    } else {
        0
    };
    let Ok(_memory) = reserve_for_session(client, unlisted).await else {
        return refuse_session(request, ErrorCode::FetchSessionIdNotFound);
    };
    if asked.len() > SMALL_FETCH && unlisted <= SMALL_SESSION {
        request.entry_memory.reserve(asked.len()).await?;
        if client.shared.entry_budget.is_scarce() {
            limits.max_wait = limits.max_wait.min(SCARCE_WAIT_MAX);
        }
    }
    let mut parts = read(client, request, &fetch, &asked, &limits).await;
    refuse_withdrawn(client, &asked, &mut parts);
    write(client, request, context, limits.isolation, &asked, parts)
}

/// Returns the results in the order of `asked`.
async fn read(
    client: &Client,
    request: &Request,
    fetch: &FetchRequest<'_>,
    asked: &[Asked],
    limits: &Limits,
) -> Vec<Part> {
    let ask_broker = |partitions, max_wait| {
        client.records().fetch(api::FetchRequest {
            partitions,
            max_wait,
            min_bytes: limits.min_bytes,
            max_bytes: limits.max_bytes,
            isolation: limits.isolation,
            followers: follower_reads(request.version, fetch.rack_id),
            nearby: brokers::in_rack(client, fetch.rack_id),
            memory: client.response_memory.clone(),
        })
    };
    let (mut parts, wanted) = resolve(client, request.version, fetch, asked);
    // With an error to report, the response is not delayed.
    let any_refused = parts.iter().any(|part| part.partition.is_none());
    let max_wait = if any_refused { Duration::ZERO } else { limits.max_wait };
    let partitions = parts.iter().filter_map(Part::partition);
    client.usage.note_records();
    // A consumer with a rack may read from a follower on purpose.
    if fetch.rack_id.is_empty() {
        client.hold_partitions(&parts, Part::partition).await;
    }
    let unprompted = client.unless_prompted(request, partitions, max_wait, || ask_broker(wanted, max_wait));
    let fetched = match unprompted.await {
        Some(fetched) => fetched,
        None => {
            let mut wanted;
            (parts, wanted) = resolve(client, request.version, fetch, asked);
            if let Some(first) = parts.iter_mut().find(|part| part.partition.is_some()) {
                // Without a partition the refusal gets no leader hint, which would replace the refresh.
                first.partition = None;
                first.result = Err(ErrorCode::NotLeaderOrFollower.into());
                wanted.remove(0);
            }
            ask_broker(wanted, max_wait.min(PROMPT_WAIT_MAX)).await
        }
    };
    let mut fetched = fetched.into_iter();
    for part in parts.iter_mut().filter(|part| part.partition.is_some()) {
        // The broker returns a result for every partition, in order. If one is missing, that is a bug, but a retry
        // helps.
        part.result = fetched
            .next()
            .map_or(Err(ErrorCode::NotLeaderOrFollower.into()), |answered| answered.result);
    }
    parts
}

/// A consumer with a rack stays with a follower until it gets an error, so a stale follower must refuse it.
fn follower_reads(version: i16, rack: &str) -> FollowerReads {
    match (version, rack) {
        (..FOLLOWER_READS_FROM, _) => FollowerReads::Refused,
        (_, "") => FollowerReads::Allowed,
        _ => FollowerReads::InSync,
    }
}

/// Finds out what the request asks for: what it lists, or all partitions of its session.
fn open(client: &Client, version: i16, fetch: &FetchRequest<'_>) -> Result<(Context, Vec<Asked>), ErrorCode> {
    let listed = listed(version, fetch);
    if (fetch.session_id, fetch.session_epoch) == (0, -1) {
        return Ok((Context::Sessionless, listed));
    }
    let forgotten = fetch.forgotten_topics_data.iter().flat_map(|forgotten| {
        let topic = topic_ref(version, forgotten.topic, forgotten.topic_id);
        forgotten.partitions.iter().map(move |&index| (topic.clone(), index))
    });
    let opening = Opening {
        session_id: fetch.session_id,
        epoch: fetch.session_epoch,
        by_id: version >= BY_ID_FROM,
        listed,
        forgotten: forgotten.collect(),
    };
    client
        .shared
        .with_fetch_sessions(fetch.session_id, |sessions, now| sessions.open(now, opening))
}

/// The partitions in the order of the request. If one is listed twice, its last entry counts.
fn listed(version: i16, fetch: &FetchRequest<'_>) -> Vec<Asked> {
    let (mut listed, mut places) = (Vec::new(), BTreeMap::new());
    for topic in &fetch.topics {
        let name = topic_ref(version, topic.topic, topic.topic_id);
        for asked in &topic.partitions {
            let place = places.entry((topic.topic, topic.topic_id.0, asked.partition));
            let asked = asked_of(name.clone(), asked);
            match place {
                Entry::Vacant(place) => {
                    place.insert(listed.len());
                    listed.push(asked);
                }
                Entry::Occupied(place) => listed[*place.get()] = asked,
            }
        }
    }
    listed
}

fn topic_ref(version: i16, name: &str, id: Uuid) -> TopicRef {
    match TopicKey::new(version, BY_ID_FROM, name, id) {
        TopicKey::Id(id) => TopicRef::Id(id),
        TopicKey::Name(name) => TopicRef::Name(Arc::from(name)),
    }
}

fn asked_of(topic: TopicRef, asked: &FetchPartition) -> Asked {
    Asked {
        topic,
        partition: asked.partition,
        fetch_offset: Offset(asked.fetch_offset),
        // Any negative epoch means that the client sends none.
        current_leader_epoch: LeaderEpoch(asked.current_leader_epoch).max(LeaderEpoch::NONE),
        last_fetched_epoch: LeaderEpoch(asked.last_fetched_epoch).max(LeaderEpoch::NONE),
        max_bytes: asked.partition_max_bytes,
    }
}

/// Reserves memory for a response about many partitions that the request did not list.
pub(super) async fn reserve_for_session(client: &Client, partitions: usize) -> Result<Hold, Exhausted> {
    let mut hold = client.shared.budget.hold();
    if partitions > SMALL_SESSION {
        let most = client.shared.settings.request_memory_bytes_max / 4;
        hold.grow_to(partitions.saturating_mul(BYTES_PER_PARTITION).min(most))
            .await?;
    }
    Ok(hold)
}

/// `None` if the isolation level does not exist.
fn limits(client: &Client, fetch: &FetchRequest<'_>) -> Option<Limits> {
    let isolation = match fetch.isolation_level {
        0 => Isolation::ReadUncommitted,
        1 => Isolation::ReadCommitted,
        _ => return None,
    };
    let settings = &client.shared.settings;
    let max_wait = Duration::from_millis(u64::try_from(fetch.max_wait_ms).unwrap_or(0));
    let quota_bytes = client.account.get().and_then(|account| account.fetch_bytes_max());
    let quota_bytes = quota_bytes.unwrap_or(usize::MAX);
    let min_bytes_max = client.shared.responses.min_bytes_max().min(settings.fetch_bytes_max);
    Some(Limits {
        isolation,
        // A longer wait could look like an idle connection.
        max_wait: max_wait.min(client.idle_max / 2),
        min_bytes: usize::try_from(fetch.min_bytes)
            .unwrap_or(0)
            .min(min_bytes_max)
            .min(quota_bytes),
        max_bytes: usize::try_from(fetch.max_bytes)
            .unwrap_or(0)
            .min(settings.fetch_bytes_max)
            .min(quota_bytes),
    })
}

/// A permission may be withdrawn while a request waits: then its records are not sent.
fn refuse_withdrawn(client: &Client, asked: &[Asked], parts: &mut [Part]) {
    let access = client.access();
    if !access.is_limited() {
        return;
    }
    let image = client.image();
    let mut parts = parts.iter_mut();
    for of_topic in asked.chunk_by(|one, next| one.topic == next.topic) {
        let found = parts.by_ref().take(of_topic.len());
        let found: Vec<&mut Part> = found.filter(|part| part.partition.is_some()).collect();
        if found.is_empty() {
            continue;
        }
        if let Err(code @ ErrorCode::TopicAuthorizationFailed) = find(&image, &access, &of_topic[0].topic) {
            for part in found {
                part.result = Err(code.into());
            }
        }
    }
}

fn find<'i>(image: &'i Image, access: &Access<'_>, topic: &TopicRef) -> Result<&'i Arc<Topic>, ErrorCode> {
    let key = match topic {
        TopicRef::Id(id) => TopicKey::Id(*id),
        TopicRef::Name(name) => TopicKey::Name(name),
    };
    key.find(image, access, Operation::Read)
}

/// Looks up the partitions. Those that exist are to be read.
fn resolve(
    client: &Client,
    version: i16,
    fetch: &FetchRequest<'_>,
    asked: &[Asked],
) -> (Vec<Part>, Vec<api::FetchPartition>) {
    let (image, access) = (client.image(), client.access());
    let (mut parts, mut wanted) = (Vec::with_capacity(asked.len()), Vec::with_capacity(asked.len()));
    for of_topic in asked.chunk_by(|one, next| one.topic == next.topic) {
        let found = find(&image, &access, &of_topic[0].topic);
        for asked in of_topic {
            let partition = found.and_then(|found| topics::partition(found, asked.partition));
            let partition = partition.and_then(|found| refusal(version, fetch, asked).map_or(Ok(found), Err));
            wanted.extend(partition.ok().map(|partition| wanted_of(partition, asked)));
            parts.push(Part {
                partition: partition.ok(),
                has_private_records: found.is_ok_and(|topic| &*topic.name == OFFSETS_TOPIC),
                result: partition.map(|_| FetchedData::default()).map_err(Into::into),
            });
        }
    }
    (parts, wanted)
}

/// Checks one partition for errors that the request alone shows.
fn refusal(version: i16, fetch: &FetchRequest<'_>, asked: &Asked) -> Option<ErrorCode> {
    let replica = if version >= REPLICA_STATE_FROM {
        fetch.replica_state.replica_id
    } else {
        fetch.replica_id
    };
    if replica >= 0 {
        // Replicas fetch from each other over gRPC, so this cannot be one of them.
        return Some(ErrorCode::NotLeaderOrFollower);
    }
    (fetch.max_bytes < 0 || asked.max_bytes < 0).then_some(ErrorCode::UnknownServerError)
}

fn wanted_of(partition: TopicPartition, asked: &Asked) -> api::FetchPartition {
    api::FetchPartition {
        partition,
        fetch_offset: asked.fetch_offset,
        current_leader_epoch: asked.current_leader_epoch,
        last_fetched_epoch: asked.last_fetched_epoch,
        max_bytes: usize::try_from(asked.max_bytes).unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use klamm_wire::fetch_request::ReplicaState;

    use super::*;

    #[test]
    fn replicas_and_negative_limits_are_refused() {
        let entry = FetchPartition {
            partition_max_bytes: 10,
            ..Default::default()
        };
        let asked = asked_of(TopicRef::Id(Uuid::ZERO), &entry);
        let consumer = FetchRequest::default();
        assert_eq!(refusal(14, &consumer, &asked), None);
        let old = FetchRequest {
            replica_id: 2,
            ..Default::default()
        };
        assert_eq!(refusal(14, &old, &asked), Some(ErrorCode::NotLeaderOrFollower));
        let new = FetchRequest {
            replica_state: ReplicaState {
                replica_id: 2,
                ..Default::default()
            },
            ..Default::default()
        };
        assert_eq!(refusal(15, &new, &asked), Some(ErrorCode::NotLeaderOrFollower));
        let negative = Asked { max_bytes: -1, ..asked };
        assert_eq!(refusal(18, &consumer, &negative), Some(ErrorCode::UnknownServerError));
    }
}
