//! Metadata (3) and DescribeCluster (60): brokers, topics, partitions and their leaders, with the addresses of the
//! client's listener.
//!
//! A leader is returned only once it accepts writes: the broker's image does not contain it earlier. Topics that do not
//! exist may be created for the client.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::backend::BrokerHealth;
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::config::is_internal_topic;
use klamm_metadata::image::{PartitionState, Topic};
use klamm_metadata_records::requests::{CreatableTopic, CreateTopicsRequest, controller_reply, controller_request};
use klamm_types::{ErrorCode, NodeId, TopicId, Uuid, validate_topic_name};
use klamm_wire::DescribeClusterRequest;
use klamm_wire::describe_cluster_response::{
    DescribeClusterBroker, DescribeClusterResponse, DescribedClock, DescribedHealth,
};
use klamm_wire::metadata_request::{MetadataRequest, MetadataRequestTopic};
use klamm_wire::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use parking_lot::Mutex;

use crate::LogLimit;
use crate::access::{Access, Resource};
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::quotas::Mutations;
use crate::topics::{self, TopicKey};

use super::brokers::{self, Endpoint, LeaderState, ids};

/// In version 0 an empty list means all topics; later, null means all and an empty list means none.
const NULL_IS_ALL_FROM: i16 = 1;
const AUTO_CREATE_FLAG_FROM: i16 = 4;
const LISTENER_NOT_FOUND_FROM: i16 = 6;
const CLUSTER_OPERATIONS_VERSIONS: std::ops::RangeInclusive<i16> = 8..=10;
const OPERATIONS_FROM: i16 = 8;
/// Requests contain topic ids from version 10 on, but they work only from version 12 on.
const IDS_IN_REQUEST_FROM: i16 = 10;
const BY_ID_FROM: i16 = 12;
const TOP_LEVEL_ERROR_FROM: i16 = 13;

pub(crate) async fn metadata(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: MetadataRequest<'_> = request.decode(&body)?;
    let version = request.version;
    if let Some(code) = refusal(&asked, version) {
        return request.answer(&refused(&asked, version, code));
    }
    client.note_suspects();
    let named = asked.topics.as_deref();
    let named = named.filter(|topics| !topics.is_empty() || version >= NULL_IS_ALL_FROM);
    client
        .hold(|image, suspect| names_leader(client, image, named, suspect))
        .await;
    let (image, access) = (client.image(), client.access());
    client.peer_state.note_metadata(image.applied_index());
    let view = View {
        client,
        access: &access,
        image: &image,
        version,
        with_operations: asked.include_topic_authorized_operations,
    };
    let topics = match named {
        None => view.all_topics(),
        Some(topics) if topics.iter().any(|topic| !topic.topic_id.is_zero()) => view.by_id(topics),
        Some(topics) => {
            let may_create = version < AUTO_CREATE_FLAG_FROM || asked.allow_auto_topic_creation;
            view.by_name(topics, may_create)
        }
    };
    let live = brokers::live(client, &image);
    let killed = view.killed_brokers(&asked, &topics);
    let brokers = live.iter().chain(&killed).map(|broker| MetadataResponseBroker {
        node_id: broker.node.0,
        host: &broker.host,
        port: broker.port,
        rack: broker.rack,
    });
    let cluster_id = client.local_node().cluster_id();
    let with_cluster = asked.include_cluster_authorized_operations && CLUSTER_OPERATIONS_VERSIONS.contains(&version);
    request.answer(&MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some(&cluster_id),
        controller_id: brokers::controller(client, &live),
        topics,
        cluster_authorized_operations: cluster_operations(&access, with_cluster),
        ..Default::default()
    })
}

/// Whether the response would name this broker as a leader. `named` is `None` in a request for all topics.
fn names_leader(client: &Client, image: &Image, named: Option<&[MetadataRequestTopic<'_>]>, broker: NodeId) -> bool {
    let access = client.access();
    let is_led = |id: TopicId| {
        image.live_topic(id).is_some_and(|topic| {
            topic.partitions.iter().any(|state| state.leader == Some(broker))
                && access.is_visible(Resource::Topic(&topic.name))
        })
    };
    let Some(named) = named else {
        return image.topic_ids().values().copied().any(is_led);
    };
    let id_of = |asked: &MetadataRequestTopic<'_>| {
        let by_name = asked.name.and_then(|name| image.topic_by_name(name));
        by_name.map_or(TopicId(asked.topic_id), |topic| topic.id)
    };
    // A request may repeat a large topic many times.
    let ids: BTreeSet<TopicId> = named.iter().map(id_of).collect();
    ids.into_iter().any(is_led)
}

/// An error that applies to the whole request.
fn refusal(asked: &MetadataRequest<'_>, version: i16) -> Option<ErrorCode> {
    let topics = asked.topics.as_deref().unwrap_or_default();
    let named_by_id = |topic: &MetadataRequestTopic<'_>| !topic.topic_id.is_zero() || topic.name.is_none();
    if (IDS_IN_REQUEST_FROM..BY_ID_FROM).contains(&version) && topics.iter().any(named_by_id) {
        return Some(ErrorCode::InvalidRequest);
    }
    let nothing = |topic: &MetadataRequestTopic<'_>| topic.topic_id.is_zero() && topic.name.is_none();
    topics.iter().any(nothing).then_some(ErrorCode::UnknownServerError)
}

fn refused<'a>(asked: &MetadataRequest<'a>, version: i16, code: ErrorCode) -> MetadataResponse<'a> {
    let topics = asked.topics.as_deref().unwrap_or_default();
    let failed = |topic: &MetadataRequestTopic<'a>| MetadataResponseTopic {
        error_code: code.code(),
        name: Some(topic.name.unwrap_or("")),
        topic_id: topic.topic_id,
        ..Default::default()
    };
    MetadataResponse {
        topics: topics.iter().map(failed).collect(),
        error_code: if version >= TOP_LEVEL_ERROR_FROM {
            code.code()
        } else {
            0
        },
        ..Default::default()
    }
}

/// The data from which one response is made.
struct View<'a> {
    client: &'a Client,
    access: &'a Access<'a>,
    image: &'a Image,
    version: i16,
    with_operations: bool,
}

impl<'a> View<'a> {
    /// The killed brokers to list beside the live ones. Only a request for particular topics moves partitions.
    fn killed_brokers(&self, asked: &MetadataRequest<'_>, topics: &[MetadataResponseTopic<'_>]) -> Vec<Endpoint<'a>> {
        if asked.topics.is_none() {
            return Vec::new();
        }
        let had_replica = |node: &NodeId| {
            let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
            partitions.any(|partition| partition.replica_nodes.contains(&node.0))
        };
        let killed = self.client.just_killed(self.image).into_iter().filter(had_replica);
        killed
            .filter_map(|node| brokers::find_registered(self.client, self.image, node))
            .collect()
    }

    fn all_topics(&self) -> Vec<MetadataResponseTopic<'a>> {
        let ids = self.image.topic_ids().values();
        ids.filter_map(|&id| self.image.live_topic(id))
            .filter(|topic| topics::is_listed(self.client, self.access, &topic.name))
            .map(|topic| self.topic(topic))
            .collect()
    }

    fn by_id(&self, asked: &[MetadataRequestTopic<'a>]) -> Vec<MetadataResponseTopic<'a>> {
        let mut seen = BTreeSet::new();
        let ids = asked
            .iter()
            .map(|topic| topic.topic_id)
            .filter(|id| !id.is_zero() && seen.insert(id.0));
        let key = |id| TopicKey::Id(id).find(self.image, self.access, Operation::Describe);
        ids.map(|id| match key(id) {
            Ok(topic) => self.topic(topic),
            Err(code) => self.missing(code, None, id),
        })
        .collect()
    }

    fn by_name(&self, asked: &[MetadataRequestTopic<'a>], may_create: bool) -> Vec<MetadataResponseTopic<'a>> {
        let mut seen = BTreeSet::new();
        let (mut answers, mut created) = (Vec::with_capacity(asked.len()), Vec::new());
        let creates = LazyCell::new(|| may_create && self.image.cluster_config().auto_create_topics_enable);
        for name in asked.iter().filter_map(|topic| topic.name) {
            if !seen.insert(name) {
                continue;
            }
            let missing = |code| self.missing(code, Some(name), Uuid::ZERO);
            answers.push(
                match TopicKey::Name(name).find(self.image, self.access, Operation::Describe) {
                    Ok(topic) => self.topic(topic),
                    Err(ErrorCode::UnknownTopicOrPartition) if validate_topic_name(name).is_err() => {
                        missing(ErrorCode::InvalidTopicException)
                    }
                    // Internal topics are created by the components that need them, with their own settings.
                    Err(ErrorCode::UnknownTopicOrPartition) if !is_internal_topic(name) && *creates => {
                        let permitted = check_creation(self.access, name);
                        created.extend(permitted.ok().map(|()| name));
                        missing(permitted.err().unwrap_or(ErrorCode::UnknownTopicOrPartition))
                    }
                    Err(code) => missing(code),
                },
            );
        }
        if !created.is_empty() {
            self.client.shared.auto_create.begin(self.client, &created);
        }
        answers
    }

    fn missing(&self, code: ErrorCode, name: Option<&'a str>, id: Uuid) -> MetadataResponseTopic<'a> {
        MetadataResponseTopic {
            error_code: code.code(),
            name,
            topic_id: id,
            topic_authorized_operations: self.operations(name.unwrap_or("")),
            ..Default::default()
        }
    }

    fn topic(&self, topic: &'a Topic) -> MetadataResponseTopic<'a> {
        let partitions = topic
            .partitions
            .iter()
            .zip(0..)
            .map(|(state, index)| self.partition(index, state));
        MetadataResponseTopic {
            error_code: 0,
            name: Some(&topic.name),
            topic_id: topic.id.0,
            is_internal: is_internal_topic(&topic.name),
            partitions: partitions.collect(),
            topic_authorized_operations: self.operations(&topic.name),
        }
    }

    fn operations(&self, topic: &str) -> i32 {
        let asked = self.with_operations && self.version >= OPERATIONS_FROM;
        self.access.operations(asked, Resource::Topic(topic))
    }

    fn partition(&self, index: i32, state: &PartitionState) -> MetadataResponsePartition {
        let leader = brokers::leader(self.client, self.image, state);
        let offline = brokers::offline(self.client, self.image, state);
        let code = match leader {
            LeaderState::WithoutListener if self.version >= LISTENER_NOT_FOUND_FROM => ErrorCode::ListenerNotFound,
            LeaderState::WithoutListener | LeaderState::None => ErrorCode::LeaderNotAvailable,
            LeaderState::Reachable(_) if self.version == 0 && !offline.is_empty() => ErrorCode::ReplicaNotAvailable,
            LeaderState::Reachable(_) => ErrorCode::None,
        };
        let (mut replicas, mut isr) = (ids(&state.replicas), ids(&state.isr));
        if self.version == 0 {
            replicas.retain(|id| !offline.contains(id));
            isr.retain(|id| !offline.contains(id));
        }
        MetadataResponsePartition {
            error_code: code.code(),
            partition_index: index,
            leader_id: leader.id(),
            leader_epoch: state.leader_epoch.0,
            replica_nodes: replicas,
            isr_nodes: isr,
            offline_replicas: offline,
        }
    }
}

/// Checks that the client may create a topic of this name: the permission for the cluster is enough.
pub(super) fn check_creation(access: &Access<'_>, topic: &str) -> Result<(), ErrorCode> {
    access.check_either(
        (Operation::Create, Resource::Cluster),
        (Operation::Create, Resource::Topic(topic)),
    )
}

/// What the client may do with the cluster. As in Kafka, nothing is told to whom may not describe it.
fn cluster_operations(access: &Access<'_>, asked: bool) -> i32 {
    if asked && !access.is_visible(Resource::Cluster) {
        return 0;
    }
    access.operations(asked, Resource::Cluster)
}

/// Topics that may be in creation at the same time; further ones are created when a client requests them again.
const CREATED_MAX: usize = 1000;
const CREATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates topics that clients request but that do not exist, if the cluster's settings allow it.
///
/// Meanwhile the client gets "unknown topic" and tries again. Many clients may request the same topic at once, so a
/// creation in progress is not started again. The controller decides everything about the topic.
#[derive(Debug, Default)]
pub(crate) struct AutoCreate {
    under_way: Arc<Mutex<BTreeSet<String>>>,
    log: Arc<LogLimit>,
}

impl AutoCreate {
    /// Starts creating the topics that are not in creation yet. The names must be valid and unused.
    pub fn begin(&self, client: &Client, names: &[&str]) {
        let mut begun = Vec::new();
        let image = client.image();
        // A local topic would take the name from the mirror, and accept writes that belong at the source.
        let names: Vec<_> = names
            .iter()
            .filter(|name| image.mirror_claiming(name).is_none())
            .collect();
        {
            let mut under_way = self.under_way.lock();
            for &name in names {
                if under_way.len() < CREATED_MAX && !under_way.contains(name) && Mutations::admit_automatic(client) {
                    under_way.insert(name.to_owned());
                    begun.push(name.to_owned());
                }
            }
        }
        if begun.is_empty() {
            return;
        }
        let cluster_default = |name: &String| CreatableTopic {
            name: name.clone(),
            num_partitions: -1,
            replication_factor: -1,
            ..CreatableTopic::default()
        };
        let topics = begun.iter().map(cluster_default).collect();
        let request = controller_request::Request::CreateTopics(CreateTopicsRequest {
            topics,
            validate_only: false,
        });
        let creation = client.metadata().submit(request, CREATION_TIMEOUT);
        let (under_way, log) = (self.under_way.clone(), self.log.clone());
        tokio::spawn(async move {
            match creation.await {
                Ok(reply) => log_refusal(&reply, &log),
                Err(error) => tracing::info!(%error, topics = ?begun, "creating topics on behalf of clients failed"),
            }
            let mut under_way = under_way.lock();
            for name in &begun {
                under_way.remove(name);
            }
        });
    }
}

/// The client only sees that the topic is still unknown, so the log gives the reason.
fn log_refusal(reply: &controller_reply::Reply, log: &LogLimit) {
    let refused =
        [ErrorCode::PolicyViolation, ErrorCode::InvalidReplicationFactor].map(|error| i32::from(error.code()));
    if let controller_reply::Reply::CreateTopics(reply) = reply
        && let Some(topic) = reply.topics.iter().find(|topic| refused.contains(&topic.error_code))
        && let Some(missed) = log.may_log()
    {
        tracing::warn!(
            topic = topic.name,
            reason = topic.error_message,
            missed,
            "a topic was not created automatically"
        );
    }
}

const FENCED_FROM: i16 = 2;
const ENDPOINT_BROKERS: i8 = 1;
const ENDPOINT_CONTROLLERS: i8 = 2;

fn clocks(client: &Client) -> Vec<DescribedClock> {
    if client.access().check(Operation::Describe, Resource::Cluster).is_err() {
        return Vec::new();
    }
    let described = client.local_node().clocks().into_iter().map(|clock| DescribedClock {
        node_id: clock.node.0,
        has_majority: clock.skew_ms.is_some(),
        skew_ms: clock.skew_ms.unwrap_or(0),
        pauses_expiry: clock.pauses_expiry,
        jump_ms: clock.jump_ms,
        delay_ms: clock.delay_ms,
    });
    described.collect()
}

fn described_health(health: &BrokerHealth) -> DescribedHealth<'_> {
    let figure = |us: Option<u64>| us.map_or(-1, |us| i64::try_from(us).unwrap_or(i64::MAX));
    let latency = health.latency.as_ref();
    DescribedHealth {
        broker_id: health.broker.0,
        sync_us: figure(latency.and_then(|latency| latency.sync_us)),
        pause_us: figure(latency.map(|latency| latency.pause_us)),
        follower_us: figure(latency.and_then(|latency| latency.follower_us)),
        leader_us: figure(latency.and_then(|latency| latency.leader_us)),
        is_slow: health.is_slow,
        symptom: health.symptom as i8,
        manual_scope: health.manual as i8,
        automatic_scope: health.automatic as i8,
        is_behind: health.is_behind,
        summary: &health.summary,
    }
}

pub(crate) fn describe_cluster(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: DescribeClusterRequest = request.decode(&body)?;
    let refusal = match asked.endpoint_type {
        ENDPOINT_BROKERS => None,
        ENDPOINT_CONTROLLERS => Some((
            ErrorCode::MismatchedEndpointType,
            klamm_broker::grpc::NO_CONTROLLER_LISTENER,
        )),
        _ => Some((ErrorCode::UnsupportedEndpointType, "unknown endpoint type")),
    };
    if let Some((code, text)) = refusal {
        return request.answer(&DescribeClusterResponse {
            error_code: code.code(),
            error_message: Some(text),
            ..Default::default()
        });
    }
    let image = client.image();
    let mut brokers = brokers::described(client, &image);
    let controller_id = brokers::controller(client, &brokers::live(client, &image));
    if request.version < FENCED_FROM || !asked.include_fenced_brokers {
        brokers.retain(|broker| !broker.fenced);
    }
    let cluster_id = client.local_node().cluster_id();
    let listed = brokers.iter().map(|broker| DescribeClusterBroker {
        broker_id: broker.node.0,
        host: &broker.host,
        port: broker.port,
        rack: broker.rack,
        is_fenced: broker.fenced,
    });
    let tells_health = asked.wants_health && client.access().check(Operation::Describe, Resource::Cluster).is_ok();
    let health = tells_health.then(|| client.local_node().broker_health());
    request.answer(&DescribeClusterResponse {
        cluster_id: &cluster_id,
        health: health.iter().flatten().map(described_health).collect(),
        controller_id,
        brokers: listed.collect(),
        clocks: if asked.wants_clocks { clocks(client) } else { Vec::new() },
        cluster_authorized_operations: cluster_operations(
            &client.access(),
            asked.include_cluster_authorized_operations,
        ),
        ..Default::default()
    })
}
