//! Passes each request to the function of its API. Counts it, and traces it if it is sampled.

use std::sync::Arc;
use std::time::Instant;

use futures_util::future::BoxFuture;
use klamm_trace::{Kind, Span, within};
use klamm_types::ErrorCode;
use klamm_wire::ApiKey;

use crate::context::Client;
use crate::net::Frame;
use crate::net::request::{Answer, Reply, Request, RequestError, Served, Started};
use crate::{api, audit};

/// Passes the batches of a Produce request to the broker. When this resolves, their order in the partitions is fixed;
/// the returned future resolves when they are acknowledged.
pub(crate) async fn start_produce(client: Arc<Client>, request: Request) -> Result<Started, RequestError> {
    let (key, began) = (request.key, Instant::now());
    let Some(mut span) = begin_span(&client, &request) else {
        let started = api::produce::start(client.clone(), request).await?;
        return Ok(started.inspect(move |answer| count(&client, key, began, answer)));
    };
    let started = Box::pin(within(span.parent(), api::produce::start(client.clone(), request))).await;
    let started = started.inspect_err(|error| span.fail(error.to_string()))?;
    Ok(started.inspect(move |answer| {
        count(&client, key, began, answer);
        end_span(span, answer);
    }))
}

/// Performs any request other than Produce.
pub(crate) fn answer(client: Arc<Client>, request: Request, served: Served) -> BoxFuture<'static, Answer> {
    let Some(span) = begin_span(&client, &request) else {
        return perform(client, request, served);
    };
    let answer = within(span.parent(), perform(client, request, served));
    Box::pin(async move {
        let answer = answer.await;
        end_span(span, &answer);
        answer
    })
}

/// Answers a message of a login that has no request around it.
pub(crate) fn answer_raw_message(client: Arc<Client>, frame: Frame) -> BoxFuture<'static, Answer> {
    Box::pin(async move { api::sasl::raw_message(&client, &frame.bytes).await })
}

fn perform(client: Arc<Client>, request: Request, served: Served) -> BoxFuture<'static, Answer> {
    Box::pin(async move {
        let (client, request, began) = (client.as_ref(), &request, Instant::now());
        let answer = loop {
            match handle(client, request, served).await {
                Err(RequestError::NeedsMemory { entries }) => request.entry_memory.reserve(entries).await?,
                answer => break answer,
            }
        };
        log_limit_refusal(client, request.key, &answer);
        count(client, request.key, began, &answer);
        api::resets::observe(client, request.key);
        audit::log(client, request, &answer);
        answer
    })
}

async fn handle(client: &Client, request: &Request, served: Served) -> Answer {
    match request.key {
        ApiKey::ApiVersions => api::api_versions::answer(client, request, served),
        ApiKey::Metadata => api::metadata::metadata(client, request).await,
        ApiKey::DescribeCluster => api::metadata::describe_cluster(client, request),
        ApiKey::DescribeTopicPartitions => api::describe_topic_partitions::answer(client, request),
        ApiKey::SaslHandshake => api::sasl::handshake(client, request),
        ApiKey::SaslAuthenticate => api::sasl::authenticate(client, request).await,
        ApiKey::DescribeUserScramCredentials => api::users::describe(client, request),
        ApiKey::AlterUserScramCredentials => api::users::alter(client, request).await,
        ApiKey::DescribeClientQuotas => api::quotas::describe(client, request),
        ApiKey::AlterClientQuotas => api::quotas::alter(client, request).await,
        ApiKey::DescribeAcls => api::acls::describe(client, request),
        ApiKey::CreateAcls => api::acls::create(client, request).await,
        ApiKey::DeleteAcls => api::acls::delete(client, request).await,
        ApiKey::DescribeConfigs => api::describe_configs::describe(client, request),
        ApiKey::DescribeLogDirs => api::replicas::describe_directory(client, request).await,
        ApiKey::ListConfigResources => api::describe_configs::list(client, request),
        ApiKey::Fetch => api::fetch::answer(client, request).await,
        ApiKey::ListOffsets => api::offsets::list(client, request).await,
        ApiKey::OffsetForLeaderEpoch => api::offsets::epoch_ends(client, request).await,
        ApiKey::CreateTopics => api::topic_changes::create(client, request).await,
        ApiKey::ManageDeletedTopics => api::deleted_topics::manage(client, request).await,
        ApiKey::DeleteTopics => api::topic_changes::delete(client, request).await,
        ApiKey::DeleteRecords => api::delete_records::answer(client, request).await,
        ApiKey::CreatePartitions => api::topic_changes::add_partitions(client, request).await,
        ApiKey::AlterConfigs => api::alter_configs::replace(client, request).await,
        ApiKey::IncrementalAlterConfigs => api::alter_configs::change(client, request).await,
        ApiKey::ElectLeaders => api::elect_leaders::answer(client, request).await,
        ApiKey::ListPartitionReassignments => api::reassignments::list(client, request),
        ApiKey::AlterPartitionReassignments => api::reassignments::alter(client, request).await,
        ApiKey::AlterReplicaLogDirs => api::replicas::alter_directories(client, request).await,
        ApiKey::UnregisterBroker => api::reassignments::unregister_broker(client, request).await,
        ApiKey::InitProducerId => api::producer_ids::init(client, request).await,
        ApiKey::AddPartitionsToTxn => api::transactions::add_partitions(client, request).await,
        ApiKey::AddOffsetsToTxn => api::transactions::add_offsets(client, request).await,
        ApiKey::EndTxn => api::transactions::end(client, request).await,
        ApiKey::TxnOffsetCommit => api::transaction_offsets::commit(client, request).await,
        ApiKey::WriteTxnMarkers => api::transaction_admin::write_markers(client, request).await,
        ApiKey::DescribeProducers => api::transaction_admin::describe_producers(client, request).await,
        ApiKey::DescribeTransactions => api::transaction_admin::describe(client, request).await,
        ApiKey::ListTransactions => api::transaction_admin::list(client, request).await,
        ApiKey::FindCoordinator => api::coordinator::find(client, request).await,
        ApiKey::DescribeQuorum => api::quorum::describe(client, request).await,
        ApiKey::UpdateFeatures => api::features::update(client, request).await,
        ApiKey::ManagePlan => api::plans::manage(client, request).await,
        ApiKey::ManageMirror => api::mirrors::manage(client, request).await,
        ApiKey::ManageScrub => api::scrub::manage(client, request).await,
        ApiKey::ManageBackups => api::backups::manage(client, request).await,
        ApiKey::AddRaftVoter => api::quorum::add_voter(client, request).await,
        ApiKey::UnregisterController => api::quorum::unregister_controller(client, request).await,
        ApiKey::RemoveRaftVoter => api::quorum::remove_voter(client, request).await,
        ApiKey::CreateDelegationToken
        | ApiKey::RenewDelegationToken
        | ApiKey::ExpireDelegationToken
        | ApiKey::DescribeDelegationToken => api::disabled::delegation_token(client, request),
        _ => handle_group(client, request).await,
    }
}

/// The APIs of consumer groups, share groups and streams groups.
async fn handle_group(client: &Client, request: &Request) -> Answer {
    match request.key {
        ApiKey::JoinGroup => api::group_members::join(client, request).await,
        ApiKey::SyncGroup => api::group_members::sync(client, request).await,
        ApiKey::Heartbeat => api::group_members::heartbeat(client, request).await,
        ApiKey::LeaveGroup => api::group_members::leave(client, request).await,
        ApiKey::OffsetCommit => api::group_offsets::commit(client, request).await,
        ApiKey::OffsetFetch => api::group_offsets::fetch(client, request).await,
        ApiKey::OffsetDelete => api::group_offsets::delete(client, request).await,
        ApiKey::UndoOffsetReset => api::resets::undo(client, request).await,
        ApiKey::DescribeGroups => api::groups::describe(client, request).await,
        ApiKey::ListGroups => api::groups::list(client, request).await,
        ApiKey::DeleteGroups => api::groups::delete(client, request).await,
        ApiKey::ConsumerGroupHeartbeat => api::group_members::consumer_heartbeat(client, request).await,
        ApiKey::ConsumerGroupDescribe => api::groups::describe_consumer_groups(client, request).await,
        ApiKey::ShareGroupHeartbeat => api::share_groups::heartbeat(client, request).await,
        ApiKey::ShareGroupDescribe => api::share_groups::describe(client, request).await,
        ApiKey::ShareFetch => api::share_fetch::fetch(client, request).await,
        ApiKey::ShareAcknowledge => api::share_fetch::acknowledge(client, request).await,
        ApiKey::DescribeShareGroupOffsets => api::share_offsets::describe(client, request).await,
        ApiKey::AlterShareGroupOffsets => api::share_offsets::alter(client, request).await,
        ApiKey::DeleteShareGroupOffsets => api::share_offsets::delete(client, request).await,
        ApiKey::StreamsGroupHeartbeat => api::streams_groups::heartbeat(client, request).await,
        ApiKey::StreamsGroupTopologyDescriptionUpdate => api::streams_groups::store(client, request).await,
        ApiKey::StreamsGroupDescribe => api::streams_groups::describe(client, request).await,
        ApiKey::InitializeShareGroupState
        | ApiKey::ReadShareGroupState
        | ApiKey::WriteShareGroupState
        | ApiKey::DeleteShareGroupState
        | ApiKey::ReadShareGroupStateSummary => api::disabled::share_group_state(client, request),
        key => Err(RequestError::NotServed(key)),
    }
}

/// Most of these responses have no field for a message, so the log names the setting.
fn log_limit_refusal(client: &Client, key: ApiKey, answer: &Answer) {
    let (refused, setting) = match key {
        ApiKey::JoinGroup
        | ApiKey::ConsumerGroupHeartbeat
        | ApiKey::ShareGroupHeartbeat
        | ApiKey::StreamsGroupHeartbeat
        | ApiKey::OffsetCommit
        | ApiKey::TxnOffsetCommit => ("group", "klamm.max.groups"),
        ApiKey::InitProducerId => ("transactional id", "klamm.max.transactional.ids"),
        _ => return,
    };
    if let Ok(Reply::Frame(_, errors)) = answer
        && errors
            .names()
            .is_some_and(|names| names.contains(ErrorCode::PolicyViolation.name()))
        && let Some(missed) = client.shared.limit_log.may_log()
    {
        tracing::warn!(peer = %client.peer, missed, "refused new state of a {refused}: {setting} or coordinator_memory_bytes_max is reached");
    }
}

fn count(client: &Client, key: ApiKey, began: Instant, answer: &Answer) {
    let errors = match answer {
        Ok(Reply::Frame(_, errors)) => Some(errors),
        Ok(Reply::Nothing) | Err(_) => None,
    };
    client.shared.metrics.answered(key, began.elapsed(), errors);
}

/// One span for each sampled request: the client, the API, and the errors in the response.
fn begin_span(client: &Client, request: &Request) -> Option<Span> {
    let tracer = &client.shared.tracer;
    if !tracer.is_on() {
        return None;
    }
    let mut span = tracer.sample(request.key.name(), Kind::Server)?;
    span.set("kafka.api_version", i64::from(request.version));
    span.set("kafka.listener", client.listener.name.clone());
    span.set("network.peer.address", client.peer.ip().to_string());
    span.set("network.peer.port", i64::from(client.peer.port()));
    if let Some(name) = request.client_id() {
        span.set("kafka.client_id", name.to_owned());
    }
    Some(span)
}

fn end_span(mut span: Span, answer: &Answer) {
    match answer {
        Ok(Reply::Frame(_, errors)) => {
            if let Some(names) = errors.names() {
                span.fail(names);
            }
        }
        Ok(Reply::Nothing) => {}
        Err(error) => span.fail(error.to_string()),
    }
}
