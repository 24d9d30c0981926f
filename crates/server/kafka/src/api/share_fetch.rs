//! ShareFetch (78) and ShareAcknowledge (79): acquire and acknowledge records for the members of share groups.
//!
//! [`crate::share_sessions`] remembers each member's partitions, and the broker holds the locks. As in Kafka, a leader
//! does not check that a member has joined its group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_broker::api::{PartitionError, topic_partition};
use klamm_broker::backend::{ShareFetch, ShareLimits, SharePart, ShareRequest, ShareResult, SharedRecords};
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_sharing::{AcknowledgementBatch, AcquireMode, Readiness};
use klamm_types::{ErrorCode, Offset, TopicId, TopicPartition};
use klamm_wire::{ShareAcknowledgeRequest, ShareFetchRequest};

use crate::access::Access;
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::prompts::Role;
use crate::share_sessions::{self, CLOSING_EPOCH, Key, OPENING_EPOCH, Outcome, Update};
use crate::topics::{self, TopicKey};

use super::fetch::reserve_for_session;
use super::limits::check_partitions;
use super::produce::wait_for_next_leaders;
use super::share_groups::{Failure, admit};
use super::share_response::{acknowledge_response, fetch_response, last_attempt_waits};

/// The length of a UUID with hyphens.
const MEMBER_ID_CHARS_MAX: usize = 36;
/// How long a fetch waits while a quota withholds records. The session's next acknowledgement is queued behind it.
const WITHHELD_WAIT_MAX: Duration = Duration::from_millis(100);

/// The partitions that a request lists, with their acknowledgements.
type Listed = BTreeMap<TopicPartition, Vec<AcknowledgementBatch>>;

/// The fields that both APIs have.
struct Header {
    key: Key,
    epoch: i32,
    is_renew_ack: bool,
}

impl From<share_sessions::Error> for Failure {
    fn from(error: share_sessions::Error) -> Failure {
        Failure {
            error: error.code(),
            message: Some(error.to_string()),
        }
    }
}

pub(crate) async fn fetch(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ShareFetchRequest<'_> = request.decode(&body)?;
    check_partitions(
        asked
            .forgotten_topics_data
            .iter()
            .map(|topic| ("", topic.partitions.len())),
    )?;
    let group = asked.group_id.unwrap_or_default();
    let readiness = readiness(&asked);
    fetch_response(
        client,
        request,
        group,
        readiness,
        perform_fetch(client, request, asked).await,
    )
}

pub(crate) async fn acknowledge(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ShareAcknowledgeRequest<'_> = request.decode(&body)?;
    let group = asked.group_id.unwrap_or_default();
    acknowledge_response(client, request, group, perform_acknowledge(client, asked).await)
}

async fn perform_fetch(
    client: &Client,
    request: &Request,
    asked: ShareFetchRequest<'_>,
) -> Result<Vec<ShareResult>, Failure> {
    let header = Header {
        key: identify(client, asked.group_id, asked.member_id)?,
        epoch: asked.share_session_epoch,
        is_renew_ack: asked.is_renew_ack,
    };
    let limits = limits(client, &asked)?;
    let (mut listed, update) = read_partitions(client, asked);
    listed.retain(|_, batches| !batches.is_empty());
    if header.epoch == OPENING_EPOCH && !listed.is_empty() {
        return Err(invalid(
            "A request that opens a share session cannot acknowledge records.",
        ));
    }
    let admitted = client.shared.with_share_sessions(&header.key, |sessions| {
        sessions.fetch(&header.key, update).map(|()| sessions.size(&header.key))
    });
    if admitted.is_err_and(|error| error.code() == ErrorCode::ShareSessionLimitReached) {
        // Consumers retry without a backoff.
        tokio::time::sleep(limits.max_wait).await;
    }
    let size = admitted?;
    if header.epoch == CLOSING_EPOCH || header.is_renew_ack {
        return Ok(perform(client, &header, without_fetch(listed).collect(), ShareLimits::NONE).await);
    }
    let _memory = reserve_for_session(client, size)
        .await
        .map_err(|_| ErrorCode::ShareSessionNotFound)?;
    let wanted = client
        .shared
        .with_share_sessions(&header.key, |sessions| sessions.wanted(&header.key));
    // A response omits the other partitions unless they have records or an error.
    let new = wanted
        .iter()
        .filter(|wanted| wanted.is_new)
        .map(|wanted| wanted.partition);
    let always_told: BTreeSet<TopicPartition> = new.chain(listed.keys().copied()).collect();
    let parts = wanted.iter().map(|wanted| SharePart {
        partition: wanted.partition,
        acknowledgements: listed.remove(&wanted.partition).unwrap_or_default(),
        fetch: if wanted.is_new {
            ShareFetch::First
        } else {
            ShareFetch::Again
        },
    });
    let mut parts: Vec<SharePart> = parts.collect();
    parts.extend(without_fetch(listed));
    let prompted = take_prompt(client, request, &mut parts);
    let max_wait = prompted.map_or(limits.max_wait, |_| Duration::ZERO);
    let limits = wait_for_memory(client, &parts, ShareLimits { max_wait, ..limits }).await;
    let mut results = perform_within_quota(client, &header, parts, limits).await;
    refuse_withdrawn(client, &header.key, &mut results);
    let outcomes: Vec<_> = results
        .iter()
        .map(|result| (result.partition, outcome(result)))
        .collect();
    client
        .shared
        .with_share_sessions(&header.key, |sessions| sessions.fetched(&header.key, &outcomes))?;
    if let Some(result) = results.iter_mut().find(|result| Some(result.partition) == prompted) {
        result.fetched = Err(ErrorCode::NotLeaderOrFollower.into());
    }
    results.retain(|result| has_news(result) || always_told.contains(&result.partition));
    Ok(results)
}

/// Returns the partition whose fetch is refused, if the consumer must refresh its metadata. That partition acquires no
/// records, but its acknowledgements apply, and its locks and its place in the session stay.
fn take_prompt(client: &Client, request: &Request, parts: &mut [SharePart]) -> Option<TopicPartition> {
    let refused = parts.iter().position(|part| part.fetch == ShareFetch::Again)?;
    client.take_prompt(request, Role::Consumer, parts.iter().map(|part| part.partition))?;
    parts[refused].fetch = ShareFetch::No;
    Some(parts[refused].partition)
}

async fn perform_acknowledge(client: &Client, asked: ShareAcknowledgeRequest<'_>) -> Result<Vec<ShareResult>, Failure> {
    let header = Header {
        key: identify(client, asked.group_id, asked.member_id)?,
        epoch: asked.share_session_epoch,
        is_renew_ack: asked.is_renew_ack,
    };
    client
        .shared
        .with_share_sessions(&header.key, |sessions| sessions.acknowledge(&header.key, header.epoch))?;
    let mut listed = Listed::new();
    for topic in asked.topics {
        for entry in topic.partitions {
            let batches = entry
                .acknowledgement_batches
                .into_iter()
                .map(|batch| AcknowledgementBatch {
                    first: Offset(batch.first_offset),
                    last: Offset(batch.last_offset),
                    types: batch.acknowledge_types,
                });
            listed
                .entry(topic_partition(TopicId(topic.topic_id), entry.partition_index))
                .or_default()
                .extend(batches);
        }
    }
    Ok(perform(client, &header, without_fetch(listed).collect(), ShareLimits::NONE).await)
}

/// Waits for the memory that the connection's previous fetch has lacked, unless that would delay acknowledgements.
async fn wait_for_memory(client: &Client, parts: &[SharePart], mut limits: ShareLimits) -> ShareLimits {
    if let Some(bytes) = client.response_memory.take_refusal()
        && parts.iter().all(|part| part.acknowledgements.is_empty())
    {
        Box::pin(client.response_memory.wait_for(bytes, limits.max_wait)).await;
        // The memory must not stay reserved for long if other members have taken the records.
        limits.max_wait = limits.max_wait.min(WITHHELD_WAIT_MAX);
    }
    limits
}

/// Acquires nothing while the client is over its quota, but always applies the acknowledgements at once.
async fn perform_within_quota(
    client: &Client,
    header: &Header,
    partitions: Vec<SharePart>,
    limits: ShareLimits,
) -> Vec<ShareResult> {
    let account = client.account.get();
    let withheld_for = account.and_then(|account| account.withheld_for());
    let results = perform(
        client,
        header,
        partitions,
        withheld_for.map_or(limits, |_| ShareLimits::NONE),
    )
    .await;
    let wait = withheld_for
        .unwrap_or_default()
        .min(limits.max_wait)
        .min(WITHHELD_WAIT_MAX);
    if !wait.is_zero() {
        tokio::time::sleep(wait).await;
    }
    if let Some(account) = account {
        let fetched = || results.iter().filter_map(|result| result.fetched.as_ref().ok());
        let ranges = fetched().flat_map(|found| &found.acquired);
        let records: u64 = ranges
            .map(|range| range.offsets.end.0.abs_diff(range.offsets.start.0))
            .sum();
        if records > 0 {
            let pieces = fetched().flat_map(|found| &found.records);
            account.charge_delivery(records, pieces.map(|piece| piece.len()).sum());
        }
    }
    results
}

/// Checks the partitions, and passes the valid ones to the broker. The results have no particular order.
async fn perform(
    client: &Client,
    header: &Header,
    mut partitions: Vec<SharePart>,
    limits: ShareLimits,
) -> Vec<ShareResult> {
    let refused = take_refused(client, &mut partitions);
    let mut bad_renewals = Vec::new();
    for (index, part) in partitions.iter_mut().enumerate() {
        let renews = |batch: &AcknowledgementBatch| batch.types.contains(&AcknowledgementBatch::RENEW);
        if !header.is_renew_ack && part.acknowledgements.iter().any(renews) {
            part.acknowledgements.clear();
            bad_renewals.push(index);
        }
    }
    let Key { group, member } = header.key.clone();
    let pending = client.shares().share(ShareRequest {
        group,
        member,
        partitions,
        limits,
        memory: client.response_memory.clone(),
    });
    if header.epoch == CLOSING_EPOCH {
        // The acknowledgements are already queued, so they apply before the locks are released.
        client
            .shared
            .with_share_sessions(&header.key, |sessions| sessions.close(&header.key));
    }
    let mut results = pending.await;
    for index in bad_renewals {
        let message = Some("A renewal needs version 2 of the request, with IsRenewAck set.".to_owned());
        results[index].acknowledged = Err(PartitionError {
            message,
            ..ErrorCode::InvalidRequest.into()
        });
    }
    wait_for_successors(client, &results).await;
    results.extend(refused);
    results
}

/// Removes the partitions that do not exist or that the client may not read, and returns their results.
fn take_refused(client: &Client, parts: &mut Vec<SharePart>) -> Vec<ShareResult> {
    let (image, access, mut refused) = (client.image(), client.access(), Vec::new());
    parts.retain(|part| {
        let Err(code) = check(&image, &access, part.partition) else {
            return true;
        };
        let fetches = part.fetch != ShareFetch::No;
        refused.push(ShareResult {
            partition: part.partition,
            acknowledged: if fetches && part.acknowledgements.is_empty() {
                Ok(())
            } else {
                Err(code.into())
            },
            fetched: if fetches {
                Err(code.into())
            } else {
                Ok(SharedRecords::default())
            },
        });
        false
    });
    refused
}

/// A permission may be withdrawn while a request waits: then its records are released instead of sent.
fn refuse_withdrawn(client: &Client, key: &Key, results: &mut [ShareResult]) {
    let (image, access) = (client.image(), client.access());
    for result in results
        .iter_mut()
        .filter(|result| access.is_limited() && outcome(result) == Outcome::Records)
    {
        if let Err(code) = check(&image, &access, result.partition) {
            result.fetched = Err(code.into());
            client
                .shares()
                .release_locks(&key.group, &key.member, &[result.partition]);
        }
    }
}

fn check(image: &Image, access: &Access<'_>, partition: TopicPartition) -> Result<(), ErrorCode> {
    let topic = TopicKey::Id(partition.topic.0).find(image, access, Operation::Read)?;
    topics::partition(topic, partition.partition.0).map(|_| ())
}

/// A deposed leader may still find itself in the metadata. A response without records waits briefly for the next leader.
async fn wait_for_successors(client: &Client, results: &[ShareResult]) {
    let deposed = results.iter().filter_map(|result| {
        let hint = result
            .fetched
            .as_ref()
            .err()
            .or(result.acknowledged.as_ref().err())?
            .leader?;
        let is_unknown = hint.leader.is_none_or(|leader| leader == client.local_node().node_id());
        is_unknown.then_some((result.partition, hint.leader_epoch))
    });
    let deposed: Vec<_> = deposed.collect();
    if !deposed.is_empty() && results.iter().all(|result| outcome(result) != Outcome::Records) {
        wait_for_next_leaders(client, deposed).await;
    }
}

fn identify(client: &Client, group: Option<&str>, member: Option<&str>) -> Result<Key, Failure> {
    let group = group.ok_or_else(|| invalid("Invalid group id in the request."))?;
    admit(client, Operation::Read, group)?;
    let member = member.filter(|member| (1..=MEMBER_ID_CHARS_MAX).contains(&member.chars().count()));
    let member = member.ok_or_else(|| invalid("The member id must have 1 to 36 characters."))?;
    Ok(Key {
        group: group.into(),
        member: member.into(),
    })
}

fn limits(client: &Client, asked: &ShareFetchRequest<'_>) -> Result<ShareLimits, Failure> {
    if asked.is_renew_ack && [asked.max_bytes, asked.min_bytes, asked.max_records, asked.max_wait_ms] != [0; 4] {
        return Err(invalid(
            "MaxBytes, MinBytes, MaxRecords and MaxWaitMs must be 0 if IsRenewAck is set.",
        ));
    }
    let quota_bytes = client.account.get().and_then(|account| account.fetch_bytes_max());
    let bytes_max = client
        .shared
        .settings
        .fetch_bytes_max
        .min(quota_bytes.unwrap_or(usize::MAX));
    Ok(ShareLimits {
        // A longer wait could look like an idle connection.
        max_wait: Duration::from_millis(u64::try_from(asked.max_wait_ms).unwrap_or(0)).min(client.idle_max / 2),
        max_bytes: usize::try_from(asked.max_bytes).unwrap_or(0).min(bytes_max),
        max_records: u32::try_from(asked.max_records).unwrap_or(0),
        batch_size: u32::try_from(asked.batch_size).unwrap_or(0),
        readiness: readiness(asked),
        mode: match asked.share_acquire_mode {
            0 => AcquireMode::BatchOptimized,
            1 => AcquireMode::RecordLimit,
            _ => {
                return Err(invalid(
                    "ShareAcquireMode must be 0 (batch-optimized) or 1 (record limit).",
                ));
            }
        },
    })
}

/// A value from a later version counts as busy, which is always safe.
fn readiness(asked: &ShareFetchRequest<'_>) -> Readiness {
    match asked.readiness {
        0 => Readiness::Unknown,
        2 => Readiness::Idle,
        3 => Readiness::Ready,
        _ => Readiness::Busy,
    }
}

fn read_partitions(client: &Client, asked: ShareFetchRequest<'_>) -> (Listed, Update) {
    let mut listed = Listed::new();
    for topic in asked.topics {
        for entry in topic.partitions {
            let batches = entry
                .acknowledgement_batches
                .into_iter()
                .map(|batch| AcknowledgementBatch {
                    first: Offset(batch.first_offset),
                    last: Offset(batch.last_offset),
                    types: batch.acknowledge_types,
                });
            listed
                .entry(topic_partition(TopicId(topic.topic_id), entry.partition_index))
                .or_default()
                .extend(batches);
        }
    }
    let forgotten = asked.forgotten_topics_data.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|&index| topic_partition(TopicId(topic.topic_id), index))
    });
    let update = Update {
        connection: client.share_connection(),
        epoch: asked.share_session_epoch,
        listed: listed.keys().copied().collect(),
        forgotten: forgotten.collect(),
    };
    (listed, update)
}

fn without_fetch(listed: Listed) -> impl Iterator<Item = SharePart> {
    listed.into_iter().map(|(partition, acknowledgements)| SharePart {
        partition,
        acknowledgements,
        fetch: ShareFetch::No,
    })
}

fn has_news(result: &ShareResult) -> bool {
    outcome(result) != Outcome::Empty || last_attempt_waits(result)
}

fn outcome(result: &ShareResult) -> Outcome {
    match &result.fetched {
        Ok(records) if records.acquired.is_empty() => Outcome::Empty,
        Ok(_) => Outcome::Records,
        Err(_) => Outcome::Failed,
    }
}

fn invalid(message: &str) -> Failure {
    Failure {
        error: ErrorCode::InvalidRequest,
        message: Some(message.to_owned()),
    }
}
