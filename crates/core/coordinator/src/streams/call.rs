//! Requests about a streams group and their responses, independent of their encoding.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use klamm_types::ErrorCode;

use super::Refusal;
use super::layout::TASKS_MAX;
use super::member::Task;
use super::topology::{InternalTopic, Topology};
use crate::call::Client;
use crate::consumer::member::LEFT_FOR_A_WHILE;

/// Limit for a member's ids, endpoint and tags together.
const PROFILE_BYTES_MAX: usize = 16 << 10;

/// Partitions by subtopology id. Each pair is a task.
pub type TaskIds = BTreeMap<String, BTreeSet<i32>>;

/// For each task, the sum of the offsets in its changelogs.
pub type TaskOffsets = BTreeMap<Task, i64>;

/// A member's tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    pub active: TaskIds,
    pub standby: TaskIds,
    pub warmup: TaskIds,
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
    pub version: i16,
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
    pub offsets: Option<TaskOffsets>,
    pub end_offsets: Option<TaskOffsets>,
    /// The member asks all processes of the application to stop.
    pub requests_shutdown: bool,
}

/// The response to an accepted [`Heartbeat`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeartbeatReply {
    pub member_epoch: i32,
    pub interval_ms: i32,
    pub task_offset_interval_ms: i32,
    pub acceptable_recovery_lag: i64,
    pub needs_description: bool,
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

/// A reason why an application cannot run, or a warning.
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
    /// Only a warning. Clients of version 0 would fail on this code.
    MissingClientTags = 6,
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
    /// See [`super::Description`].
    pub description: Option<Bytes>,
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
    pub offsets: Arc<TaskOffsets>,
    pub end_offsets: Arc<TaskOffsets>,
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
    /// Only a member that has sent task offsets gets warm-up tasks.
    pub reports_offsets: bool,
}

impl Profile {
    pub(super) fn tag(&self, key: &str) -> Option<&str> {
        self.tags
            .iter()
            .find(|(found, _)| found == key)
            .map(|(_, value)| value.as_str())
    }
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
            "GroupId can't be empty."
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
        } else if !joins && self.topology.is_some() {
            "only a joining member may send a topology"
        } else if lists_sent != 0 && lists_sent != lists.len() {
            "a member must send all three lists of tasks, or none"
        } else if self
            .offsets
            .iter()
            .chain(&self.end_offsets)
            .any(|it| it.len() as i64 > TASKS_MAX)
        {
            "a member may report the offsets of at most 20,000 tasks"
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
