//! Changes of a classic group: its record, and what only this coordinator knows. Only this file changes a group.
//!
//! A record holds what the group has agreed on. Waiting calls, sessions and pending ids are changed by [`Transient`]s,
//! and stay as they are when a record is applied.

use std::sync::Arc;

use klamm_types::{Moment, Timestamp};

use super::group::{Age, Group, Member, Preparing, State, Waits, subscribed_topics};
use crate::call::CallId;
use crate::group::Group as AnyGroup;
use crate::record::{ClassicGroup, Record};
use crate::settings::Settings;
use crate::shard::At;

/// Changes that are not logged. Timeouts start at the time of the event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transient {
    /// An id was given out with MEMBER_ID_REQUIRED.
    PendingAdded {
        member: String,
        deadline: Moment,
    },
    PendingRemoved {
        member: String,
    },
    /// The protocol type of the first member.
    ProtocolTypeSet {
        protocol_type: String,
    },
    /// Adds or replaces a member. The first member becomes the leader.
    MemberSet(Box<Member>),
    /// If the leader is removed, the next member becomes the leader.
    MemberRemoved {
        member: String,
    },
    /// The static member `from` gets the member id `to`. No call of it waits any more.
    MemberRenamed {
        from: String,
        to: String,
    },
    LeaderChosen {
        member: String,
    },
    /// The member was heard from: its session starts again.
    Seen {
        member: String,
    },
    /// The member sent SyncGroup. It waits for its assignment if there is a call.
    Synced {
        member: String,
        waits: Option<CallId>,
    },
    /// The member's JoinGroup was answered.
    JoinAnswered {
        member: String,
    },
    /// All waiting SyncGroups were answered.
    SyncsAnswered,
    /// A rebalance began before the assignments of this generation were known.
    AssignmentsDropped,
    Preparing(Preparing),
    /// A generation has begun: all JoinGroups were answered, and every member must send SyncGroup.
    GenerationBegun {
        generation: i32,
        protocol: String,
        sync_deadline: Moment,
    },
    /// Everything that was due has been handled.
    AlarmReset,
}

/// Applies a [`Record::ClassicGroup`], from the log or just decided.
pub fn apply_record(group: &mut Option<AnyGroup>, at: At, record: &Record) {
    let Record::ClassicGroup { value, .. } = record else {
        return;
    };
    // A compacted log may hold the tombstone of a classic group after the records of the KIP-848 group that replaced
    // it.
    if value.is_none()
        && matches!(
            group,
            Some(AnyGroup::Consumer(_) | AnyGroup::Share(_) | AnyGroup::Streams(_))
        )
    {
        return;
    }
    let former = match group.take() {
        Some(AnyGroup::Classic(former)) => Some(former),
        Some(AnyGroup::Consumer(_) | AnyGroup::Share(_) | AnyGroup::Streams(_)) | None => None,
    };
    *group = value.as_ref().map(|value| {
        let mut group = match former {
            Some(former) if former.is_ahead_of(value) => former,
            former => from_record(value, former, at),
        };
        group.remember(value);
        AnyGroup::Classic(group)
    });
}

pub fn apply_transient(group: &mut Option<AnyGroup>, at: At, change: &Transient) {
    if let Some(AnyGroup::Classic(group)) = group {
        group.change(at, change);
    }
}

fn from_record(value: &ClassicGroup, former: Option<Group>, at: At) -> Group {
    let mut former = former.unwrap_or_default();
    let mut group = Group {
        state: if value.members.is_empty() {
            State::Empty
        } else {
            State::Stable
        },
        state_since: Timestamp(value.state_timestamp),
        generation: value.generation,
        protocol_type: Some(value.protocol_type.clone()).filter(|name| !name.is_empty()),
        protocol: value.protocol.clone(),
        leader: value.leader.clone(),
        pending: former.pending,
        last_count: match value.members.len() {
            0 => former.last_count,
            count if former.members.is_empty() => count,
            count => former.last_count.max(count),
        },
        ..Group::default()
    };
    for recorded in &value.members {
        let mut member = Member {
            member: recorded.member.clone(),
            instance: recorded.instance.clone(),
            client: recorded.client.clone(),
            // Missing in the oldest records.
            rebalance_timeout_ms: match recorded.rebalance_timeout_ms {
                -1 => recorded.session_timeout_ms,
                timeout => timeout,
            },
            session_timeout_ms: recorded.session_timeout_ms,
            protocols: vec![(
                value.protocol.clone().unwrap_or_default(),
                recorded.subscription.clone(),
            )],
            assignment: recorded.assignment.clone(),
            waits: Waits::Nothing,
            age: Age::Known,
            session: None,
        };
        member.session = Some(at.moment + member.session_timeout());
        if let Some(present) = former.members.remove(&recorded.member) {
            (member.waits, member.age, member.session) = (present.waits, present.age, present.session);
            let (protocol, metadata) = &member.protocols[0];
            if present.metadata(protocol) == Some(metadata) {
                member.protocols = present.protocols;
            }
        }
        group.insert(member);
    }
    if former.generation == group.generation {
        group.unsynced = former.unsynced;
        group.unsynced.retain(|member| group.members.contains_key(member));
        group.sync_deadline = former.sync_deadline.filter(|_| !group.unsynced.is_empty());
    }
    group.subscribed = subscribed_topics(&group).map(Arc::new);
    group.reset_alarm();
    group
}

impl Group {
    /// Called when the coordinator has loaded the group: all sessions start now. If the group is larger than the
    /// settings allow, it rebalances; members can then commit before the surplus ones are refused.
    pub fn start(&mut self, at: At, settings: &Settings) {
        for member in self.members.values_mut() {
            member.session = Some(at.moment + member.session_timeout());
        }
        if self.members.len() > settings.members_max {
            self.state = State::PreparingRebalance(Preparing {
                deadline: at.moment + self.rebalance_timeout(),
                initial: None,
            });
            self.state_since = at.wall;
            self.rebalancing_since = Some(at.moment);
        }
        self.reset_alarm();
    }

    /// See [`crate::group::Group::restart_waits`]. A member whose call waits has no session and gets none.
    pub fn restart_waits(&mut self, at: At, settings: &Settings) {
        for member in self.members.values_mut() {
            let whole = at.moment + member.session_timeout();
            // While the first JoinGroup of a member waits, its session is longer.
            member.session = member.session.map(|session| session.max(whole));
        }
        for lapse in self.pending.values_mut() {
            *lapse = (*lapse).max(at.moment + settings.session_timeout_min);
        }
        let rebalance = self.rebalance_timeout();
        self.sync_deadline = self.sync_deadline.map(|sync| sync.max(at.moment + rebalance));
        if let State::PreparingRebalance(preparing) = &mut self.state {
            let whole = preparing.initial.as_ref().map_or(rebalance, |initial| initial.delay);
            preparing.deadline = preparing.deadline.max(at.moment + whole);
        }
        self.reset_alarm();
    }

    fn change(&mut self, at: At, change: &Transient) {
        match change {
            Transient::PendingAdded { member, deadline } => {
                self.pending.insert(member.clone(), *deadline);
                self.lower_alarm(*deadline);
            }
            Transient::PendingRemoved { member } => {
                self.pending.remove(member);
            }
            Transient::ProtocolTypeSet { protocol_type } => self.protocol_type = Some(protocol_type.clone()),
            Transient::MemberSet(member) => self.set(member),
            Transient::MemberRemoved { member } => self.remove(member),
            Transient::MemberRenamed { from, to } => self.rename(at, from, to),
            Transient::LeaderChosen { member } => self.leader = Some(member.clone()),
            Transient::Seen { member } => self.seen(at, member),
            Transient::Synced { member, waits } => self.synced(member, *waits),
            Transient::JoinAnswered { member } => self.answered(at, member),
            Transient::SyncsAnswered => self.syncs_answered(at),
            Transient::AssignmentsDropped => {
                for member in self.members.values_mut() {
                    member.assignment.clear();
                }
            }
            Transient::Preparing(preparing) => self.prepare(at, preparing),
            Transient::GenerationBegun {
                generation,
                protocol,
                sync_deadline,
            } => {
                self.generation = *generation;
                self.protocol = Some(protocol.clone());
                self.sync_deadline = Some(*sync_deadline);
                self.begin_generation(at);
            }
            Transient::AlarmReset => self.reset_alarm(),
        }
    }

    fn insert(&mut self, member: Member) {
        if let Some(instance) = &member.instance {
            self.instances.insert(instance.clone(), member.member.clone());
        }
        self.members.insert(member.member.clone(), member);
    }

    fn set(&mut self, member: &Member) {
        self.pending.remove(&member.member);
        if self.leader.is_none() {
            self.leader = Some(member.member.clone());
        }
        if let Some(session) = member.session {
            self.lower_alarm(session);
        }
        self.insert(member.clone());
    }

    fn remove(&mut self, member: &str) {
        self.unsynced.remove(member);
        if self.unsynced.is_empty() {
            self.sync_deadline = None;
        }
        if let Some(instance) = self.members.remove(member).and_then(|member| member.instance) {
            self.instances.remove(&instance);
        }
        if self.is_leader(member) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    fn rename(&mut self, at: At, from: &str, to: &str) {
        let Some(mut member) = self.members.remove(from) else {
            return;
        };
        if self.unsynced.remove(from) {
            self.unsynced.insert(to.to_owned());
        }
        if self.is_leader(from) {
            self.leader = Some(to.to_owned());
        }
        to.clone_into(&mut member.member);
        (member.waits, member.age) = (Waits::Nothing, Age::Known);
        let session = at.moment + member.session_timeout();
        member.session = Some(session);
        self.lower_alarm(session);
        self.insert(member);
    }

    fn seen(&mut self, at: At, member: &str) {
        if let Some(member) = self.members.get_mut(member)
            && member.waits == Waits::Nothing
        {
            let session = at.moment + member.session_timeout();
            member.session = Some(session);
            self.lower_alarm(session);
        }
    }

    fn synced(&mut self, member: &str, waits: Option<CallId>) {
        self.unsynced.remove(member);
        if self.unsynced.is_empty() {
            self.sync_deadline = None;
        }
        if let Some(member) = self.members.get_mut(member)
            && let Some(call) = waits
        {
            member.waits = Waits::Sync(call);
            member.session = None;
        }
    }

    fn answered(&mut self, at: At, member: &str) {
        if let Some(member) = self.members.get_mut(member) {
            member.waits = Waits::Nothing;
            member.age = Age::Known;
        }
        self.seen(at, member);
    }

    fn syncs_answered(&mut self, at: At) {
        let mut earliest = None;
        for member in self.members.values_mut() {
            if let Waits::Sync(_) = member.waits {
                member.waits = Waits::Nothing;
                member.session = Some(at.moment + member.session_timeout());
                earliest = [earliest, member.session].into_iter().flatten().min();
            }
        }
        if let Some(earliest) = earliest {
            self.lower_alarm(earliest);
        }
    }

    fn prepare(&mut self, at: At, preparing: &Preparing) {
        if !matches!(self.state, State::PreparingRebalance(_)) {
            self.state_since = at.wall;
        }
        self.state = State::PreparingRebalance(preparing.clone());
        self.unsynced.clear();
        self.sync_deadline = None;
        self.rebalancing_since.get_or_insert(at.moment);
    }

    fn begin_generation(&mut self, at: At) {
        let count = self.members.len();
        let was_empty = matches!(&self.state, State::PreparingRebalance(preparing) if preparing.initial.is_some());
        self.last_count = if was_empty { count } else { self.last_count.max(count) };
        self.state = State::CompletingRebalance;
        self.state_since = at.wall;
        self.unsynced = self.members.keys().cloned().collect();
        for member in self.members.values_mut() {
            member.waits = Waits::Nothing;
            member.age = Age::Known;
            member.session = Some(at.moment + member.session_timeout());
        }
        self.subscribed = subscribed_topics(self).map(Arc::new);
        self.reset_alarm();
    }

    fn lower_alarm(&mut self, moment: Moment) {
        self.alarm = Some(self.alarm.map_or(moment, |alarm| alarm.min(moment)));
    }

    fn reset_alarm(&mut self) {
        let sessions = self.members.values().filter_map(|member| member.session);
        self.alarm = sessions.chain(self.pending.values().copied()).min();
    }
}
