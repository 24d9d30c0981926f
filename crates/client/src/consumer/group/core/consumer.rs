//! A KIP-848 member: sends heartbeats with everything that changed, and applies the coordinator's assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{ErrorCode, Moment, TopicId};

use super::coordinator::is_elsewhere;
use super::types::refused;
use super::{
    Call, ConsumerHeartbeatCall, ConsumerHeartbeatResponse, Core, Identity, Response, Told, TopicQuery, TurnKind,
};
use crate::consumer::error::{CommitError, GroupError};
use crate::consumer::record::TopicPartition;
use crate::error::RequestError;

/// Member epochs that mean leaving the group, and leaving as a static member that will come back.
const LEAVE: i32 = -1;
const LEAVE_STATIC: i32 = -2;
/// Lower limit of the heartbeat interval, whatever the coordinator asks for.
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The protocol does not say when an assignment is complete: the coordinator may still compute it, or wait for another
/// member to release partitions. A member trusts its assignment after this many heartbeats without a change.
const STABLE_HEARTBEATS: u32 = 2;

/// What was reported to the coordinator; `None` if it may not have received it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Known {
    subscription: Option<Told>,
    owned: Option<BTreeSet<(TopicId, i32)>>,
}

#[derive(Debug, Default)]
pub(super) struct Reconciler {
    /// The member epoch; 0: not joined.
    pub epoch: i32,
    /// The heartbeat in flight, and what the coordinator knows once it is answered.
    asked: Option<(u64, Known)>,
    known: Known,
    /// The last report of owned partitions is not answered. The coordinator may have given what it lacks to others, so
    /// nothing more of `target` may be taken over.
    reported: bool,
    heartbeat_at: Moment,
    retry_at: Moment,
    interval: Duration,
    /// The partitions that the coordinator has assigned to this member.
    target: BTreeMap<TopicId, BTreeSet<i32>>,
    pub names: BTreeMap<TopicId, Arc<str>>,
    naming: Option<u64>,
    naming_at: Moment,
    /// The topic ids of the partitions that are owned or about to be.
    ids: BTreeMap<TopicPartition, TopicId>,
    lost: bool,
    /// The coordinator has answered GROUP_ID_NOT_FOUND since the last successful heartbeat.
    missed: bool,
    /// The heartbeats in a row in which neither side has reported a change.
    quiet_heartbeats: u32,
}

impl Reconciler {
    pub fn waits_for(&self, id: u64) -> bool {
        self.asked.as_ref().is_some_and(|(asked, _)| *asked == id) || self.naming == Some(id)
    }

    /// All partitions are lost, and the member has to join again.
    pub fn fence(&mut self) {
        *self = Reconciler {
            lost: true,
            names: std::mem::take(&mut self.names),
            missed: self.missed,
            ..Reconciler::default()
        };
    }

    /// Forgets the heartbeat in flight. The coordinator may or may not have received it, so the next one contains
    /// everything.
    pub fn abandon(&mut self) {
        if self.asked.take().is_some() {
            self.known = Known::default();
        }
    }

    /// Whether the member is outside the group and so owns nothing.
    pub fn is_out(&self) -> bool {
        self.lost || self.epoch == 0
    }

    pub fn is_stable(&self, subscription: &super::Subscription) -> bool {
        let assigned: usize = self.target.values().map(BTreeSet::len).sum();
        self.quiet_heartbeats >= STABLE_HEARTBEATS
            && self.ids.len() == assigned
            && self.known.subscription == Some(subscription.told())
    }

    /// Sends the next heartbeat at once, because the coordinator has news for this member.
    pub fn beat_soon(&mut self) {
        self.heartbeat_at = Moment::default();
    }

    pub fn forget(&mut self, partitions: &BTreeSet<TopicPartition>) {
        self.ids.retain(|key, _| !partitions.contains(key));
    }
}

impl Core {
    fn consumer_identity(&self, generation: i32) -> Identity {
        Identity {
            generation,
            member_id: self.config.member_id.clone(),
            instance_id: self.config.group.group_instance_id.clone(),
        }
    }

    pub(super) fn committing_consumer(&self) -> Result<Identity, CommitError> {
        match self.reconciler.epoch {
            epoch if epoch > 0 => Ok(self.consumer_identity(epoch)),
            _ => Err(CommitError::NotMember),
        }
    }

    pub(super) fn drive_consumer(&mut self, now: Moment) {
        if self.subscription.is_none() || self.failure.is_some() || self.idle && self.reconciler.epoch == 0 {
            return;
        }
        // Open turns come first: partitions have to be taken over before they can be lost.
        if self.turns.is_empty() && std::mem::take(&mut self.reconciler.lost) && !self.owned.is_empty() {
            self.queue(TurnKind::Lose, self.owned.clone());
        }
        if self.reconciler.epoch > 0 && self.turns.is_empty() {
            self.reconcile(now);
        }
        self.consumer_beat(now);
    }

    /// Queues turns for the difference between owned and assigned partitions.
    fn reconcile(&mut self, now: Moment) {
        self.learn_names(now);
        let mut wanted: BTreeMap<TopicPartition, TopicId> = BTreeMap::new();
        for (&id, partitions) in &self.reconciler.target {
            // Topics without a known name follow later.
            let Some(name) = self.reconciler.names.get(&id) else {
                continue;
            };
            let keys = partitions
                .iter()
                .map(|&number| TopicPartition::new(Arc::clone(name), number));
            wanted.extend(keys.map(|key| (key, id)));
        }
        let same = |key: &&TopicPartition| wanted.get(key) == self.reconciler.ids.get(key);
        let revoked: BTreeSet<_> = self.owned.iter().filter(|key| !same(key)).cloned().collect();
        // If a topic was deleted and created again, its partitions are first revoked and then assigned in the next
        // round.
        wanted.retain(|key, _| !self.owned.contains(key));
        if !revoked.is_empty() {
            self.queue(TurnKind::Revoke, revoked);
        }
        if !wanted.is_empty() && !self.reconciler.reported {
            self.queue(TurnKind::Assign, wanted.keys().cloned().collect());
            self.reconciler.ids.extend(wanted);
        }
    }

    /// Looks up the names of assigned topics, because assignments contain only topic ids.
    fn learn_names(&mut self, now: Moment) {
        let nameless = |id: &&TopicId| !self.reconciler.names.contains_key(id);
        let mut nameless: BTreeSet<TopicId> = self.reconciler.target.keys().filter(nameless).copied().collect();
        for topic in self.cluster.topics.values().filter(|topic| topic.error.is_none()) {
            if nameless.remove(&topic.id) {
                self.reconciler.names.insert(topic.id, Arc::clone(&topic.name));
            }
        }
        if nameless.is_empty() || self.reconciler.naming.is_some() {
            return;
        }
        if self.reconciler.naming_at > now {
            return self.wake_at(self.reconciler.naming_at);
        }
        self.reconciler.naming = Some(self.send(now, None, Call::Topics(TopicQuery::Ids(nameless))));
    }

    /// The owned partitions by topic id, as the coordinator expects them. Only correct while no turn is open.
    fn owned_by_id(&self) -> BTreeSet<(TopicId, i32)> {
        let by_id = |key: &TopicPartition| Some((*self.reconciler.ids.get(key)?, key.partition.0));
        self.owned.iter().filter_map(by_id).collect()
    }

    fn consumer_beat(&mut self, now: Moment) {
        let (Some(node), Some(subscription)) = (self.coordinator.node(), &self.subscription) else {
            return;
        };
        let joins = self.reconciler.epoch == 0;
        // A member must own nothing when it joins.
        if self.reconciler.asked.is_some() || (joins && !self.turns.is_empty()) {
            return;
        }
        let told = subscription.told();
        let mut after = self.reconciler.known.clone();
        let subscription = (after.subscription.as_ref() != Some(&told)).then_some(told);
        let owned = if self.turns.is_empty() {
            Some(self.owned_by_id()).filter(|owned| after.owned.as_ref() != Some(owned))
        } else {
            // The last response is lost, and may have raised the epoch. The coordinator accepts the previous epoch only
            // together with the member's partitions.
            let held = self.reconciler.ids.iter().map(|(key, &id)| (id, key.partition.0));
            after.subscription.is_none().then(|| held.collect())
        };
        let news = joins || subscription.is_some() || owned.is_some();
        let due = if news {
            self.reconciler.retry_at
        } else {
            self.reconciler.heartbeat_at.max(self.reconciler.retry_at)
        };
        if due > now {
            return self.wake_at(due);
        }
        let full = subscription.is_some() && owned.is_some();
        self.reconciler.reported |= owned.is_some();
        after.subscription = subscription.clone().or(after.subscription);
        after.owned = owned.clone().or(after.owned);
        let call = Call::ConsumerHeartbeat(ConsumerHeartbeatCall {
            identity: self.consumer_identity(self.reconciler.epoch),
            rebalance_timeout: full.then_some(self.config.group.max_poll_interval),
            rack: self.config.group.client_rack.clone().filter(|_| full),
            assignor: self.config.group.group_remote_assignor.clone().filter(|_| full),
            subscription,
            owned,
        });
        let id = self.send(now, Some(node), call);
        self.reconciler.asked = Some((id, after));
        self.reconciler.heartbeat_at = now + self.reconciler.interval;
    }

    pub(super) fn consumer_goodbye(&self) -> Option<Call> {
        if self.reconciler.epoch == 0 && self.reconciler.asked.is_none() {
            return None;
        }
        let epoch = if self.config.group.group_instance_id.is_some() {
            LEAVE_STATIC
        } else {
            LEAVE
        };
        let call = ConsumerHeartbeatCall {
            identity: self.consumer_identity(epoch),
            rebalance_timeout: None,
            rack: None,
            assignor: None,
            subscription: None,
            owned: None,
        };
        Some(Call::ConsumerHeartbeat(call))
    }

    pub(super) fn consumer_answered(&mut self, now: Moment, id: u64, outcome: Result<Response, Arc<RequestError>>) {
        if self.reconciler.naming == Some(id) {
            self.reconciler.naming = None;
            self.reconciler.naming_at = now + super::LOOK_INTERVAL;
            if let Ok(Response::Topics(topics)) = outcome {
                let named = topics.into_iter().filter(|topic| topic.partitions.is_some());
                self.reconciler.names.extend(named.map(|topic| (topic.id, topic.name)));
            }
            return;
        }
        let Some((_, known)) = self.reconciler.asked.take() else {
            return;
        };
        match outcome {
            Ok(Response::ConsumerHeartbeat(answer)) => self.consumer_beaten(now, known, answer),
            Ok(_) => {}
            Err(cause) => {
                // The coordinator may or may not have received it, so the next heartbeat contains everything.
                self.reconciler.known = Known::default();
                if !self.unanswered(now, &cause) {
                    self.fail(GroupError::Request(cause));
                }
            }
        }
    }

    fn consumer_beaten(&mut self, now: Moment, known: Known, answer: ConsumerHeartbeatResponse) {
        match answer.code {
            ErrorCode::None => {
                self.backoff.reset();
                let reconciler = &mut self.reconciler;
                let keeps_target = answer
                    .assignment
                    .as_ref()
                    .is_none_or(|target| *target == reconciler.target);
                let is_quiet = keeps_target && answer.epoch == reconciler.epoch && known == reconciler.known;
                reconciler.quiet_heartbeats = if is_quiet {
                    reconciler.quiet_heartbeats.saturating_add(1)
                } else {
                    0
                };
                reconciler.known = known;
                reconciler.reported = false;
                reconciler.missed = false;
                reconciler.epoch = answer.epoch.max(0);
                reconciler.interval = answer.interval.max(INTERVAL_MIN);
                reconciler.heartbeat_at = now + reconciler.interval;
                if let Some(target) = answer.assignment
                    && target != reconciler.target
                {
                    tracing::debug!(epoch = answer.epoch, topics = target.len(), "new assignment");
                    reconciler.target = target;
                    // The owned partitions are reported once the assignment is applied, even if they are the same as
                    // before: until then, the coordinator assumes the assignment that it had made in between.
                    reconciler.known.owned = None;
                }
                return;
            }
            code if is_elsewhere(code) => self.lose_coordinator(now),
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => {
                tracing::info!(code = %answer.code, "group membership lost; joining again");
                self.reconciler.fence();
            }
            // The coordinator has lost the group and its members. A member that is joining gets this code only if the
            // group is of the other type.
            ErrorCode::GroupIdNotFound if self.reconciler.epoch > 0 && !self.reconciler.missed => {
                self.reconciler.fence();
                self.reconciler.missed = true;
            }
            code if code.is_retriable() => self.reconciler.retry_at = now + self.backoff.next(),
            ErrorCode::FencedInstanceId => self.refuse(answer.code),
            code => self.fail(refused(code, &answer.message)),
        }
        self.reconciler.known = Known::default();
    }
}
