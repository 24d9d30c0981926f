//! Requests about a streams group and their responses, independent of their encoding.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::ErrorCode;

use super::Refusal;
use super::topology::{InternalTopic, Topology};
use crate::call::Client;
use crate::consumer::member::LEFT_FOR_A_WHILE;

/// Limit for a member's ids, endpoint and tags together.
const PROFILE_BYTES_MAX: usize = 16 << 10;

/// Partitions by subtopology id. Each pair is a task.
pub type TaskIds = BTreeMap<String, BTreeSet<i32>>;

/// A member's tasks. There are no warm-up tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    pub active: TaskIds,
    pub standby: TaskIds,
}

/// The address at which a process answers interactive queries.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

/// StreamsGroupHeartbeat. A field that is `None` has not changed since the last heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heartbeat {
    pub member: String,
    /// 0 joins, -1 leaves, and -2 leaves for a while (static members).
    pub member_epoch: i32,
    /// The epoch of the endpoints that the member knows.
    pub endpoints_epoch: i32,
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub client: Client,
    /// -1: unchanged.
    pub rebalance_timeout_ms: i32,
    /// Only in a join.
    pub topology: Option<Topology>,
    /// The tasks that the member runs. It sends all three lists or none.
    pub active: Option<TaskIds>,
    pub standby: Option<TaskIds>,
    pub warmup: Option<TaskIds>,
    pub process: Option<String>,
    pub endpoint: Option<Endpoint>,
    pub tags: Option<Vec<(String, String)>>,
    /// Whether the request has task offsets or task end offsets, which are not supported.
    pub has_task_offsets: bool,
    /// The member asks all processes of the application to stop.
    pub requests_shutdown: bool,
}

/// The response to an accepted [`Heartbeat`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeartbeatReply {
    pub member_epoch: i32,
    pub interval_ms: i32,
    /// Must be sent even if it is empty: after a null list, a client keeps its old statuses.
    pub statuses: Vec<Status>,
    /// `None` if the member already knows its assignment.
    pub assignment: Option<Assignment>,
    pub endpoints_epoch: i32,
    /// `None` if the member already knows the endpoints of this epoch.
    pub endpoints: Option<Vec<EndpointPartitions>>,
    /// Not for the client: the front end creates these topics with the caller's rights.
    pub missing_topics: Vec<InternalTopic>,
}

/// A reason why an application cannot run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub code: StatusCode,
    pub detail: String,
}

/// The discriminants are the protocol's codes. STALE_TOPOLOGY (0) never occurs, because all members have one topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum StatusCode {
    MissingSourceTopics = 1,
    IncorrectlyPartitionedTopics = 2,
    MissingInternalTopics = 3,
    ShutdownApplication = 4,
    AssignmentDelayed = 5,
}

/// The input partitions, by topic, of all threads that share an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointPartitions {
    pub endpoint: Endpoint,
    pub active: BTreeMap<String, BTreeSet<i32>>,
    pub standby: BTreeMap<String, BTreeSet<i32>>,
}

/// StreamsGroupDescribe, for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    /// `Empty`, `NotReady`, `Assigning`, `Reconciling` or `Stable`.
    pub state: &'static str,
    pub epoch: i32,
    pub assignment_epoch: i32,
    /// Its internal topics have their partition counts, if the source topics determine them.
    pub topology: Topology,
    pub members: Vec<DescribedMember>,
    /// The statuses that a heartbeat would get now. Kafka's response has no such field.
    pub statuses: Vec<Status>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    pub member: String,
    pub epoch: i32,
    pub profile: Profile,
    /// Includes the tasks that the member has yet to revoke.
    pub assignment: Assignment,
    pub target: Assignment,
}

/// What a member has reported about itself. Each thread of an application is a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub client: Client,
    pub rebalance_timeout_ms: i32,
    pub topology_epoch: i32,
    /// The threads of a process share one state directory.
    pub process: String,
    pub endpoint: Option<Endpoint>,
    pub tags: Vec<(String, String)>,
}

impl Heartbeat {
    /// Makes the checks that need no coordinator.
    ///
    /// # Errors
    /// INVALID_REQUEST or STREAMS_INVALID_TOPOLOGY, with the cause.
    pub fn validate(&self, group: &str) -> Result<(), Refusal> {
        match self.flaw(group) {
            Some(cause) => Err(Refusal::new(ErrorCode::InvalidRequest, cause)),
            None => self.topology.as_ref().map_or(Ok(()), Topology::validate),
        }
    }

    fn flaw(&self, group: &str) -> Option<&'static str> {
        let is_blank = |text: &str| text.trim().is_empty();
        let has_tasks = |list: &Option<TaskIds>| list.iter().flatten().any(|(_, partitions)| !partitions.is_empty());
        let lists = [&self.active, &self.standby, &self.warmup];
        let lists_sent = lists.iter().filter(|list| list.is_some()).count();
        let joins = self.member_epoch == 0;
        Some(if is_blank(&self.member) {
            "the member id is empty"
        } else if is_blank(group) {
            "the group id is empty"
        } else if self.instance.as_deref().is_some_and(is_blank) {
            "the instance id is empty"
        } else if self.rack.as_deref().is_some_and(is_blank) {
            "the rack id is empty"
        } else if self.profile_bytes() > PROFILE_BYTES_MAX {
            "the member's ids, endpoint and tags exceed 16 KiB"
        } else if self.member_epoch < LEFT_FOR_A_WHILE {
            "the member epoch is out of range"
        } else if self.member_epoch == LEFT_FOR_A_WHILE && self.instance.is_none() {
            "only static members can leave temporarily"
        } else if joins && self.rebalance_timeout_ms < 0 {
            "a joining member must state its rebalance timeout"
        } else if joins && (lists_sent < lists.len() || lists.into_iter().any(has_tasks)) {
            "a joining member must send empty lists of active, standby and warm-up tasks"
        } else if joins && self.topology.is_none() {
            "a joining member must send its topology"
        } else if joins && self.process.as_deref().is_none_or(is_blank) {
            "a joining member must state its process id"
        } else if !joins && self.topology.is_some() {
            "only a joining member may send a topology"
        } else if lists_sent != 0 && lists_sent != lists.len() {
            "a member must send all three lists of tasks, or none"
        } else if has_tasks(&self.warmup) {
            "warm-up tasks are not supported"
        } else if self.has_task_offsets {
            "task offsets are not supported"
        } else if self.topology.as_ref().is_some_and(Topology::has_patterns) {
            "patterns for source topics are not supported: name the topics, or use group.protocol=classic"
        } else {
            return None;
        })
    }

    fn profile_bytes(&self) -> usize {
        let ids = [&self.instance, &self.rack, &self.process].into_iter().flatten();
        let host = self.endpoint.iter().map(|endpoint| &endpoint.host);
        let tags = self.tags.iter().flatten().flat_map(|(key, value)| [key, value]);
        let texts = ids.chain(host).chain(tags).chain([&self.member]);
        texts.map(|text| text.len() + 1).sum()
    }
}
