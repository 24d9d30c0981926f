//! The state of a classic group and its members, and queries on it. Nothing here decides.
//!
//! ```text
//!            first join             all joined, or time is up          the leader's SyncGroup
//!   Empty ─────────────► PreparingRebalance ─────────────► CompletingRebalance ─────────────► Stable
//!     ▲                      │      ▲  ▲                           │                             │
//!     └── nobody is left ────┘      │  └── a member changed or left ┘                            │
//!                                   └───────── a member joined, changed or left ─────────────────┘
//! ```
//!
//! There is no `Dead` state: a deleted group is removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_types::{ErrorCode, Moment, Timestamp};
use klamm_wire::{ConsumerProtocolSubscription, Decode};

use crate::call::{CallId, Client, milliseconds};
use crate::record::ClassicGroup;

/// The protocol type of consumers, the only one whose metadata the coordinator reads.
pub const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub(super) state: State,
    /// When the group entered this state, according to the log.
    pub(super) state_since: Timestamp,
    pub(super) generation: i32,
    /// Set by the first member; `None` if the group never had one.
    pub(super) protocol_type: Option<String>,
    /// The protocol chosen for this generation; `None` before the first generation and when the group is empty.
    pub(super) protocol: Option<String>,
    pub(super) leader: Option<String>,
    pub(super) members: BTreeMap<String, Member>,
    /// By instance id: the member id that uses it.
    pub(super) instances: BTreeMap<String, String>,
    /// Ids that were given out with MEMBER_ID_REQUIRED and not used yet, and when they expire.
    pub(super) pending: BTreeMap<String, Moment>,
    /// Members that have not sent SyncGroup in this generation. They are removed at `sync_deadline`.
    pub(super) unsynced: BTreeSet<String>,
    pub(super) sync_deadline: Option<Moment>,
    /// The topics that the members of this generation subscribe to; `None` if unknown.
    pub(super) subscribed: Option<Arc<BTreeSet<String>>>,
    /// When the present rebalance began.
    pub(super) rebalancing_since: Option<Moment>,
    /// The most members of any generation since the group was last empty. Kept while it is empty; 0 if unknown.
    pub(super) last_count: usize,
    /// The last record of this group in the log, unless it is large.
    pub(super) recorded: Option<Arc<ClassicGroup>>,
    /// No session or pending id ends before this time. Heartbeats do not update it; a tick does.
    pub(super) alarm: Option<Moment>,
}

/// See the diagram of the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    Empty,
    PreparingRebalance(Preparing),
    CompletingRebalance,
    Stable,
}

/// Members are joining.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preparing {
    /// When the next generation begins with the members that have joined.
    pub deadline: Moment,
    /// Set if the group was empty. The group then waits for further members, until it is as large as it was before.
    pub initial: Option<InitialDelay>,
}

/// The progress of `group.initial.rebalance.delay.ms`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialDelay {
    /// The length of the present wait.
    pub delay: Duration,
    /// By how much the wait may still be extended.
    pub remaining: Duration,
    /// Whether a member joined during this wait, which extends it.
    pub member_added: bool,
}

impl Default for Group {
    fn default() -> Self {
        Self {
            state: State::Empty,
            state_since: Timestamp::NONE,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            pending: BTreeMap::new(),
            unsynced: BTreeSet::new(),
            sync_deadline: None,
            subscribed: None,
            rebalancing_since: None,
            last_count: 0,
            recorded: None,
            alarm: None,
        }
    }
}

impl Group {
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Kafka's name of the state.
    pub fn state_name(&self) -> &'static str {
        match self.state {
            State::Empty => "Empty",
            State::PreparingRebalance(_) => "PreparingRebalance",
            State::CompletingRebalance => "CompletingRebalance",
            State::Stable => "Stable",
        }
    }

    /// Whether the group has no members. Pending member ids do not count.
    pub fn is_empty(&self) -> bool {
        self.state == State::Empty
    }

    pub fn is_stable(&self) -> bool {
        self.state == State::Stable
    }

    /// When the group entered its state, according to the last record; -1 if unknown. The offsets of an empty group
    /// expire by this time.
    pub fn state_since(&self) -> Timestamp {
        self.state_since
    }

    pub fn generation(&self) -> i32 {
        self.generation
    }

    pub fn protocol_type(&self) -> Option<&str> {
        self.protocol_type.as_deref()
    }

    pub fn protocol(&self) -> Option<&str> {
        self.protocol.as_deref()
    }

    pub fn leader(&self) -> Option<&str> {
        self.leader.as_deref()
    }

    /// Sorted by member id.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    pub fn member(&self, member: &str) -> Option<&Member> {
        self.members.get(member)
    }

    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    /// How many ids were given out with MEMBER_ID_REQUIRED and are not used yet.
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// The member that uses an instance id.
    pub fn static_member(&self, instance: &str) -> Option<&str> {
        self.instances.get(instance).map(String::as_str)
    }

    pub fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER_PROTOCOL_TYPE)
    }

    /// The topics of all subscriptions of this generation; `None` if the members are not consumers or a subscription
    /// cannot be read.
    pub fn subscribed_topics(&self) -> Option<&BTreeSet<String>> {
        self.subscribed.as_deref()
    }

    /// Whether a member may read the topic. Consumers whose subscription cannot be decoded may read any topic.
    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        match &self.subscribed {
            Some(topics) => topics.contains(topic),
            None => self.uses_consumer_protocol(),
        }
    }

    /// Checks a member id. If another member uses the given instance id, the caller is fenced.
    pub fn check_member(&self, member: &str, instance: Option<&str>) -> Result<(), ErrorCode> {
        if let Some(instance) = instance {
            match self.instances.get(instance) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(holder) if holder != member => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member) {
            Ok(())
        } else {
            Err(ErrorCode::UnknownMemberId)
        }
    }

    /// Checks whether an OffsetCommit is allowed. A commit with generation -1 and no member comes from a client outside
    /// the group, and is allowed only while the group is empty.
    pub fn validate_commit(&self, member: &str, instance: Option<&str>, generation: i32) -> Result<(), ErrorCode> {
        if generation < 0 && self.is_empty() {
            return Ok(());
        }
        if generation < 0 && member.is_empty() && instance.is_none() {
            return Err(ErrorCode::UnknownMemberId);
        }
        self.check_member(member, instance)?;
        if generation != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        // The member knows the new generation but does not have its partitions yet. Before that it still has the old
        // ones.
        if self.state == State::CompletingRebalance {
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }

    /// When the group needs a tick, even if no call arrives.
    pub fn next_deadline(&self) -> Option<Moment> {
        let joining = match &self.state {
            State::PreparingRebalance(preparing) => Some(preparing.deadline),
            _ => None,
        };
        [joining, self.sync_deadline, self.alarm].into_iter().flatten().min()
    }

    /// The longest rebalance timeout of all members.
    pub fn rebalance_timeout(&self) -> Duration {
        self.members
            .values()
            .map(Member::rebalance_timeout)
            .max()
            .unwrap_or_default()
    }

    pub(super) fn is_leader(&self, member: &str) -> bool {
        self.leader.as_deref() == Some(member)
    }

    pub(super) fn joined_count(&self) -> usize {
        self.members.values().filter(|member| member.awaits_join()).count()
    }

    pub(super) fn have_all_joined(&self) -> bool {
        self.pending.is_empty() && self.members.values().all(Member::awaits_join)
    }

    /// Whether a group that was empty is as large as before: all members were restarted together, and no more are expected.
    pub(super) fn is_as_large_as_before(&self) -> bool {
        self.last_count > 0 && self.members.len() >= self.last_count
    }

    /// Whether a member with these protocols can join: its protocol type is the group's, and all members support at
    /// least one of its protocols.
    pub(super) fn accepts_protocols<'a>(
        &self,
        protocol_type: &str,
        protocols: impl IntoIterator<Item = &'a str>,
    ) -> bool {
        let mut protocols = protocols.into_iter();
        if self.is_empty() {
            return !protocol_type.is_empty() && protocols.next().is_some();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.any(|name| self.members.values().all(|member| member.supports(name)))
    }

    /// The protocol with the most votes. Each member votes for the first of its protocols that all members support. A
    /// tie goes to the one that the leader prefers.
    pub(super) fn choose_protocol(&self) -> Option<String> {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        let leader = self.leader.as_ref().and_then(|leader| self.members.get(leader));
        let any = self.members.values().next()?;
        let common: BTreeSet<&str> = any
            .protocols
            .iter()
            .map(|(name, _)| name.as_str())
            .filter(|name| self.members.values().all(|member| member.supports(name)))
            .collect();
        for member in self.members.values() {
            if let Some((name, _)) = member.protocols.iter().find(|(name, _)| common.contains(name.as_str())) {
                *votes.entry(name).or_default() += 1;
            }
        }
        let most = votes.values().copied().max()?;
        let preferred = leader.unwrap_or(any).protocols.iter().map(|(name, _)| name.as_str());
        preferred
            .filter(|name| votes.get(name) == Some(&most))
            .map(str::to_owned)
            .next()
    }
}

/// One member: its protocols, its assignment, and the call that waits for an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub member: String,
    /// Only for static members.
    pub instance: Option<String>,
    pub client: Client,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// In the member's order of preference, without duplicate names. After loading, only the protocol that the group
    /// had chosen.
    pub protocols: Vec<(String, Bytes)>,
    pub assignment: Bytes,
    pub waits: Waits,
    pub age: Age,
    /// When the member is removed if nothing is heard from it; `None` while one of its calls waits, which proves that
    /// it lives.
    pub session: Option<Moment>,
}

/// Which call of a member waits for an answer. There is at most one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Waits {
    #[default]
    Nothing,
    Join(CallId),
    Sync(CallId),
}

/// Whether a member has ever received an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Age {
    /// Its first JoinGroup waits. It cannot send heartbeats yet, so its session lasts for the longest allowed wait.
    New,
    Known,
}

impl Member {
    /// The member's metadata for a protocol; `None` if it does not offer it.
    pub fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        let (_, metadata) = self.protocols.iter().find(|(name, _)| name == protocol)?;
        Some(metadata)
    }

    pub fn supports(&self, protocol: &str) -> bool {
        self.metadata(protocol).is_some()
    }

    pub fn is_static(&self) -> bool {
        self.instance.is_some()
    }

    pub fn awaits_join(&self) -> bool {
        matches!(self.waits, Waits::Join(_))
    }

    pub fn session_timeout(&self) -> Duration {
        milliseconds(self.session_timeout_ms)
    }

    pub fn rebalance_timeout(&self) -> Duration {
        milliseconds(self.rebalance_timeout_ms)
    }
}

/// The topics that all members subscribe to under the group's protocol, decoded from the metadata that they send each
/// other through the coordinator. `None` if one of them cannot be decoded, which is no error, as only the members need
/// to understand it.
pub(super) fn subscribed_topics(group: &Group) -> Option<BTreeSet<String>> {
    if group.protocol_type.as_deref() != Some(CONSUMER_PROTOCOL_TYPE) {
        return None;
    }
    if group.members.is_empty() {
        return Some(BTreeSet::new());
    }
    let protocol = group.protocol.as_deref()?;
    let mut all = BTreeSet::new();
    for member in group.members.values() {
        all.extend(topics(member.metadata(protocol)?)?);
    }
    Some(all)
}

/// The topics in one member's metadata. Only the fields of version 0 are read; every later version begins with them.
pub fn topics(metadata: &Bytes) -> Option<BTreeSet<String>> {
    const VERSION_BYTES: usize = 2;
    if metadata.len() < VERSION_BYTES {
        return None;
    }
    let body = metadata.slice(VERSION_BYTES..);
    let subscription = ConsumerProtocolSubscription::from_bytes(&body, 0).ok()?;
    Some(subscription.topics.into_iter().map(str::to_owned).collect())
}
