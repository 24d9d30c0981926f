//! Administration: topics, settings, offsets, groups, transactions, users, ACLs, the cluster and its controller
//! quorum.
//!
//! Requests go to any broker, unless only a partition's leader or a group's coordinator can answer them. Reads are
//! retried until they succeed or `api_timeout` has passed. Changes are retried only if the failed attempt certainly had
//! no effect.

/// Conversions of an enum whose variants have Kafka's names, to and from them.
macro_rules! states {
    ($type:ident: $($variant:ident),+) => {
        impl $type {
            pub(super) fn from_wire(name: &str) -> $type {
                match name {
                    $(stringify!($variant) => $type::$variant,)+
                    _ => $type::Unknown(name.to_owned()),
                }
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(match self {
                    $($type::$variant => stringify!($variant),)+
                    $type::Unknown(name) => name,
                })
            }
        }
    };
}

mod access;
mod backups;
mod batches;
mod clocks;
mod cluster;
mod configs;
mod deleted_topics;
mod demotions;
mod disks;
mod eligible_leaders;
mod features;
mod group_offsets;
mod groups;
mod health;
mod log_dirs;
mod mirrors;
mod offsets;
mod plans;
mod quotas;
mod reassignments;
mod records;
mod resets;
mod scrub;
mod share_groups;
mod streams_groups;
mod streams_topology;
mod tiers;
mod topics;
mod transactions;
mod users;
mod write_obstacles;

use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_types::{ErrorCode, NodeId};
use klamm_wire::{ApiKey, DecodeError, Request};
use tokio::time::Instant;

pub use access::{AccessRule, AccessRuleFilter, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};
pub use backups::{BackupStatus, InheritedTopic, NewestRestorePoint, RestorePoint};
#[doc(hidden)]
pub use batches::FetchedBatches;
pub use clocks::NodeClock;
pub use cluster::{
    ApiVersions, ClusterBroker, ClusterDescription, LogDirDescription, LogDirReplica, QuorumDescription, QuorumNode,
    QuorumReplica, Voter,
};
pub use configs::{AlterConfig, ConfigEntry, ConfigResource, ConfigSource, ConfigSynonym, ConfigValueType};
pub use deleted_topics::{DeletedTopic, DeletedTopics, RestoreMode};
pub use demotions::{BrokerHealth, DemotionScope, Symptom};
pub use disks::{Disk, DiskFailure, DiskReplica};
pub use eligible_leaders::EligibleLeaders;
pub use features::{FeatureDescription, FeatureUpdate, LevelChange};
pub use groups::{GroupDescription, GroupListing, GroupMember, GroupState, GroupType};
pub use health::{Problem, ProblemArea, Severity};
pub use mirrors::{
    BucketOptions, BucketSource, Mirror, MirrorPartition, MirrorPreview, MirrorPreviewTopic, MirrorState, MirrorTopic,
    NewMirror, NotCopied, SkippedRange,
};
pub use offsets::{EpochEnd, ListedOffset, OffsetSpec};
pub use plans::{BrokerLoad, Plan, PlanBroker, PlanDecision, PlanGoal, PlanMove, PlanRate, PlanState};
pub use quotas::{QuotaDescription, QuotaEntity, QuotaName};
pub use reassignments::{Reassignment, ReplicationFactorChange};
pub use records::DeleteBefore;
pub use resets::{GroupReset, GroupResetPartition};
pub use scrub::{GiveUpDamage, ScrubStatus, SegmentDamage, UnknownTransactions};
pub use share_groups::{ShareGroupOffset, ShareGroupStatus};
pub use streams_groups::{StreamTasks, StreamThread, StreamsGroup, Subtopology};
pub use streams_topology::{TopologyDescription, TopologyNode, TopologyNodeKind};
pub use tiers::{PartitionTiers, TierOffsets};
pub use topics::{CreateMode, CreatedTopic, NewTopic, PartitionDescription, TopicDescription, TopicListing};
pub use transactions::{ProducerDescription, TransactionDescription, TransactionListing, TransactionState};
pub use users::{CredentialDescription, UserDescription};
pub use write_obstacles::WriteObstacle;

use crate::client::{Client, check};
use crate::consumer::group::find_coordinator;
use crate::error::{MetadataError, RequestError};
use crate::net::{Connection, Reply};
use crate::runtime::sleep;

/// Whether a request may be retried if its outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Read,
    Change,
}

/// Administration of a cluster, through a [`Client`].
///
/// ```
/// use klamm_client::Client;
/// use klamm_client::admin::NewTopic;
///
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// let cluster = klamm_testkit::Cluster::start().await?;
/// let client = Client::builder(cluster.bootstrap()).connect().await?;
/// let created = client.admin().create_topic(NewTopic::new("orders").partitions(6)).await?;
/// println!("{} partitions", created.partitions);
/// # cluster.stop().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Admin {
    client: Client,
}

impl Admin {
    pub(crate) fn new(client: Client) -> Admin {
        Admin { client }
    }

    fn timeout(&self) -> Duration {
        self.client.config().api_timeout
    }

    /// How long the cluster may take for a change, in milliseconds.
    fn timeout_ms(&self) -> i32 {
        let within = self.timeout().min(self.client.config().request_timeout);
        i32::try_from(within.as_millis()).unwrap_or(i32::MAX)
    }

    /// Attempts an operation until it succeeds, must not be retried, or `api_timeout` has passed.
    async fn retry<T, F>(&self, kind: Kind, attempt: impl Fn() -> F) -> Result<T, AdminError>
    where
        F: Future<Output = Result<T, AdminError>>,
    {
        let begin = Instant::now();
        loop {
            let failure = match attempt().await {
                Err(failure) => failure,
                done => return done,
            };
            let repeatable = kind == Kind::Read || !failure.may_have_had_effect();
            if !failure.is_retriable() || !repeatable || begin.elapsed() >= self.timeout() {
                return Err(failure);
            }
            self.client.refresh();
            sleep(self.client.config().retry_backoff).await;
        }
    }

    /// Sends a request to any broker, starting with the one that the metadata name as controller.
    #[inline(never)]
    fn call_any<'a>(&'a self, kind: Kind, request: &'a dyn AnyRequest) -> BoxFuture<'a, Result<Reply, AdminError>> {
        Box::pin(async move {
            let attempt = || async move {
                let controller = self.client.cluster().controller;
                let connection = self.client.any_connection(controller).await;
                self.call(&connection.map_err(failed(request.key()))?, request).await
            };
            self.retry(kind, attempt).await
        })
    }

    /// Sends a request to this broker. A single attempt.
    #[inline(never)]
    fn call_node<'a>(&'a self, node: NodeId, request: &'a dyn AnyRequest) -> BoxFuture<'a, Result<Reply, AdminError>> {
        Box::pin(async move {
            self.client.known_cluster().await?;
            let connection = self.client.connection(node).await;
            self.call(&connection.map_err(failed(request.key()))?, request).await
        })
    }

    /// Sends a request to the group's coordinator, which is looked up again each time. A single attempt.
    async fn call_coordinator(&self, group_id: &str, request: &dyn AnyRequest) -> Result<Reply, AdminError> {
        self.call(&self.coordinator(group_id).await?, request).await
    }

    async fn call(&self, connection: &Connection, request: &dyn AnyRequest) -> Result<Reply, AdminError> {
        let reply = request.send(connection, self.client.config().request_timeout).await;
        reply.map_err(failed(request.key()))
    }

    /// The broker that coordinates the group with this id, whether or not the group exists.
    ///
    /// # Errors
    /// No broker could name it within `api_timeout`, or the group id is refused.
    pub async fn group_coordinator(&self, group_id: &str) -> Result<NodeId, AdminError> {
        self.retry(Kind::Read, || self.find_coordinator(group_id)).await
    }

    /// Looks up the coordinator. A single attempt.
    #[inline(never)]
    fn find_coordinator<'a>(&'a self, group_id: &'a str) -> BoxFuture<'a, Result<NodeId, AdminError>> {
        Box::pin(async move {
            let timeout = self.client.config().request_timeout;
            let ask = |anyone: Connection| async move { find_coordinator(&anyone, group_id, timeout).await };
            let found = self.client.ask_any(None, ask).await;
            let found = found.map_err(failed(ApiKey::FindCoordinator))?;
            if found.code.is_error() {
                let what = format!("finding the coordinator of group {group_id}");
                return Err(refused(&what, found.code, Some(&found.message)));
            }
            Ok(found.node)
        })
    }

    /// Connects to the group's coordinator. A single attempt.
    async fn coordinator(&self, group_id: &str) -> Result<Connection, AdminError> {
        let node = self.find_coordinator(group_id).await?;
        let connection = self.client.connection(node).await;
        connection.map_err(failed(ApiKey::FindCoordinator))
    }
}

/// A request of any API, so that routing and retries are compiled once instead of once per request type.
trait AnyRequest: Sync {
    fn key(&self) -> ApiKey;
    fn send<'a>(&'a self, connection: &'a Connection, timeout: Duration) -> BoxFuture<'a, Result<Reply, RequestError>>;
}

impl<R: Request + Sync> AnyRequest for R {
    fn key(&self) -> ApiKey {
        R::KEY
    }

    fn send<'a>(&'a self, connection: &'a Connection, timeout: Duration) -> BoxFuture<'a, Result<Reply, RequestError>> {
        Box::pin(connection.call(self, timeout))
    }
}

fn failed(api: ApiKey) -> impl Fn(RequestError) -> AdminError {
    move |cause| AdminError::Request { api, cause }
}

/// Decodes the response to an `R`.
fn decode<R: Request>(reply: &Reply) -> Result<R::Response<'_>, AdminError> {
    reply
        .decode::<R>()
        .map_err(|cause| AdminError::Decode { api: R::KEY, cause })
}

/// A part that the response must contain.
fn required<T>(part: Option<T>, api: ApiKey, what: &str) -> Result<T, AdminError> {
    let missing = || AdminError::Missing {
        api,
        what: what.to_owned(),
    };
    part.ok_or_else(missing)
}

/// Turns an error code and its message into a result.
fn accept(what: &str, code: i16, message: Option<&str>) -> Result<(), AdminError> {
    check(code).map_err(|code| refused(what, code, message))
}

fn refused(what: &str, code: ErrorCode, message: Option<&str>) -> AdminError {
    let message = message.filter(|text| !text.is_empty()).unwrap_or_else(|| match code {
        ErrorCode::RequestTimedOut => "the request timed out, so its outcome is unknown",
        _ => code.sentence(),
    });
    AdminError::Refused {
        what: what.to_owned(),
        message: message.to_owned(),
        code,
    }
}

/// A change that got no response must not be mistaken for a change that failed.
fn outcome_note(api: ApiKey, cause: &RequestError) -> &'static str {
    const READS: [&str; 7] = [
        "Describe",
        "List",
        "Fetch",
        "Find",
        "Metadata",
        "ApiVersions",
        "OffsetForLeaderEpoch",
    ];
    let is_read = READS.iter().any(|word| api.name().contains(word));
    if cause.may_have_had_effect() && !is_read {
        ", whose outcome is unknown"
    } else {
        ""
    }
}

/// Why an administrative request failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The request got no response.
    #[error("sending the {api} request{}", outcome_note(*api, cause))]
    Request {
        api: ApiKey,
        #[source]
        cause: RequestError,
    },
    /// The response can't be decoded.
    #[error("reading the response to the {api} request")]
    Decode {
        api: ApiKey,
        #[source]
        cause: DecodeError,
    },
    /// The cluster metadata could not be fetched.
    #[error("looking up the cluster")]
    Metadata(#[from] MetadataError),
    /// The cluster refused the request. The message comes from the broker.
    #[error("{what}: {} ({}): {message}", code.name(), code.code())]
    Refused {
        what: String,
        code: ErrorCode,
        message: String,
    },
    /// The response does not contain what was requested.
    #[error("the response to the {api} request does not contain {what}")]
    Missing { api: ApiKey, what: String },
}

impl AdminError {
    /// The cluster's error code, if the cluster refused the request.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            AdminError::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether the same request may succeed later.
    pub fn is_retriable(&self) -> bool {
        match self {
            AdminError::Request { cause, .. } => cause.is_retriable(),
            AdminError::Metadata(cause) => cause.is_retriable(),
            AdminError::Refused { code, .. } => code.is_retriable(),
            AdminError::Decode { .. } | AdminError::Missing { .. } => false,
        }
    }

    /// Whether the cluster may have executed the request.
    pub fn may_have_had_effect(&self) -> bool {
        match self {
            AdminError::Request { cause, .. } => cause.may_have_had_effect(),
            AdminError::Metadata(_) => false,
            AdminError::Refused { code, .. } => *code == ErrorCode::RequestTimedOut,
            AdminError::Decode { .. } | AdminError::Missing { .. } => true,
        }
    }
}
