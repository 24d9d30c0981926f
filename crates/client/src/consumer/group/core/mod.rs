//! The state machine of a group member, without I/O, clock or randomness: finding the coordinator, joining, heartbeats,
//! which partitions the program gets and gives up, and committing and reading offsets.
//!
//! All events enter through `step(now, event, &mut effects)`, which returns when to call it again if nothing happens.
//! Each request is an effect with an id; a response is dropped if nothing waits for its id any more.
//!
//! # Turns
//! The program's partitions change only while it polls: the core queues *turns* (revoke, lose, assign), and continues
//! when the program has carried out all of them. `owned` changes only through turns, so the partitions that the core
//! reports to the group are those that the program really has.
//!
//! # Life of a classic member
//! | state | entered by | left by |
//! |---|---|---|
//! | out | start, generation lost, leave | the program polls: preparing |
//! | preparing | out; stable with a reason to rejoin | all turns done: joining |
//! | joining | preparing | joined: assigning (leader) or syncing; refused: out |
//! | assigning | joined as the leader | partition counts of all topics of the group are known: syncing |
//! | syncing | joining, assigning | assignment received: settling; refused: out |
//! | settling | assignment received | all turns done: stable |
//! | stable | settling | rebalance, changed subscription or topics: preparing; membership lost: out |
//!
//! # Life of a member under KIP-848
//! | epoch | entered by | left by |
//! |---|---|---|
//! | 0 | start, fenced, leave; all its partitions are lost | heartbeat answered: above 0 |
//! | above 0 | heartbeat answered | FENCED_MEMBER_EPOCH or UNKNOWN_MEMBER_ID: 0 |
//!
//! With an epoch above 0 it *reconciles*: when no turn is open and its partitions differ from its assignment, it queues
//! turns for the difference. When these are done, it reports its partitions to the coordinator at once.

mod classic;
mod classic_answers;
mod commits;
mod consumer;
mod coordinator;
mod goodbye;
mod questions;
#[cfg(test)]
mod tests;
mod topics;
mod types;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{Moment, NodeId};

use self::classic::Classic;
use self::commits::Commits;
use self::consumer::Reconciler;
use self::coordinator::Coordinator;
use self::goodbye::Goodbye;
use self::questions::{Question, Who};
use self::topics::Refusals;
use crate::consumer::config::GroupProtocol;
use crate::consumer::error::GroupError;
use crate::consumer::record::TopicPartition;
use crate::metadata::Cluster;
use crate::net::backoff::Backoff;

pub(crate) use self::types::Identity;
pub(in crate::consumer) use self::types::*;

/// Upper limit of the retry back-off.
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How often metadata is refreshed while a subscribed topic does not exist or a response is long overdue.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The topics that match a pattern. Only for classic members; with KIP-848 the coordinator matches them.
#[derive(Debug, Default)]
struct Matching {
    asked: Option<u64>,
    matched: Option<BTreeSet<Arc<str>>>,
    due: Moment,
}

/// The state of a group member.
#[derive(Debug)]
pub(in crate::consumer) struct Core {
    config: CoreConfig,
    cluster: Arc<Cluster>,
    coordinator: Coordinator,
    backoff: Backoff,
    subscription: Option<Subscription>,
    matching: Matching,
    classic: Classic,
    reconciler: Reconciler,
    /// The group's partitions that the program reads.
    owned: BTreeSet<TopicPartition>,
    /// The partitions that the group has taken away. Their offsets belong to other members.
    former: BTreeSet<TopicPartition>,
    refusals: Refusals,
    turns: VecDeque<Turn>,
    failure: Option<GroupError>,
    /// Whether the program is inside `poll`, and when that last changed.
    polling: bool,
    polled: Moment,
    /// The program has not polled since the start, or since it was considered stuck: the member stays out of the group.
    idle: bool,
    commits: Commits,
    auto_commit_at: Moment,
    questions: Vec<Question>,
    goodbyes: Vec<Goodbye>,
    looked: Moment,
    last_id: u64,
    out: Vec<Effect>,
    wake: Option<Moment>,
}

fn new_backoff(config: &CoreConfig) -> Backoff {
    Backoff::new(config.retry_backoff, BACKOFF_MAX)
}

impl Core {
    pub fn new(config: CoreConfig, cluster: Arc<Cluster>) -> Core {
        let backoff = new_backoff(&config);
        Core {
            config,
            cluster,
            coordinator: Coordinator::new(backoff),
            backoff,
            subscription: None,
            matching: Matching::default(),
            classic: Classic::default(),
            reconciler: Reconciler::default(),
            owned: BTreeSet::new(),
            former: BTreeSet::new(),
            refusals: Refusals::default(),
            turns: VecDeque::new(),
            failure: None,
            polling: false,
            polled: Moment::default(),
            idle: true,
            commits: Commits::new(backoff),
            auto_commit_at: Moment::default(),
            questions: Vec::new(),
            goodbyes: Vec::new(),
            looked: Moment::default(),
            last_id: 0,
            out: Vec::new(),
            wake: None,
        }
    }

    /// Handles an event, adds what to do to `effects`, and returns when to call again at the latest.
    pub fn step(&mut self, now: Moment, event: Event, effects: &mut Vec<Effect>) -> Option<Moment> {
        self.wake = None;
        self.handle(now, event);
        self.drive(now);
        effects.append(&mut self.out);
        self.wake
    }

    /// Called when the program polls, which means that it has processed the earlier records. True if the core was
    /// waiting for a poll and needs a step.
    pub fn poll_started(&mut self, now: Moment) -> bool {
        (self.polling, self.polled) = (true, now);
        std::mem::take(&mut self.idle)
    }

    pub fn poll_ended(&mut self, now: Moment) {
        (self.polling, self.polled) = (false, now);
    }

    /// The turn that the program has to carry out next.
    pub fn turn(&self) -> Option<&Turn> {
        self.turns.front()
    }

    /// Why this consumer is not a member of the group. Open turns come first.
    pub fn failure(&self) -> Option<&GroupError> {
        self.failure.as_ref()
    }

    pub fn is_subscribed(&self) -> bool {
        self.subscription.is_some()
    }

    pub fn subscription(&self) -> Option<&Subscription> {
        self.subscription.as_ref()
    }

    /// Whether the member is joining or rebalancing, and so may get more partitions.
    pub fn awaits_assignment(&self) -> bool {
        let Some(subscription) = &self.subscription else {
            return false;
        };
        let is_stable = match self.config.group.group_protocol {
            GroupProtocol::Classic => self.classic.is_stable() && self.wanted_topics().is_some(),
            GroupProtocol::Consumer => self.reconciler.is_stable(subscription),
        };
        !is_stable || !self.turns.is_empty()
    }

    pub fn subscribed_topics(&self) -> BTreeSet<Arc<str>> {
        self.wanted_topics().unwrap_or_default()
    }

    pub fn owned(&self) -> &BTreeSet<TopicPartition> {
        &self.owned
    }

    /// Whether the owned partitions are already lost, even if the turn for that is still to come.
    pub fn has_lost(&self) -> bool {
        let lost = match self.config.group.group_protocol {
            GroupProtocol::Classic => self.classic.lost || self.classic.generation < 0,
            GroupProtocol::Consumer => self.reconciler.is_out(),
        };
        self.subscription.is_some() && (lost || self.failure.is_some())
    }

    /// An owned partition that is already lost although the turn for that is still to come. The member may be in the group
    /// again by now.
    pub fn lost_partition(&self) -> Option<&TopicPartition> {
        let lost = self.has_lost() || self.turns.iter().any(|turn| turn.kind == TurnKind::Lose);
        self.owned.first().filter(|_| lost)
    }

    /// The member's identity, unless it is outside the group or joining.
    pub fn membership(&self) -> Option<Identity> {
        self.subscription.as_ref()?;
        self.identity().ok().filter(|identity| identity.generation >= 0)
    }

    fn handle(&mut self, now: Moment, event: Event) {
        match event {
            Event::Tick => {}
            Event::Cluster(cluster) => self.take_picture(now, cluster),
            Event::Answered { id, outcome } => self.answered(now, id, outcome),
            Event::Subscribe(subscription) => self.subscribe(now, subscription),
            Event::Leave { waiter, reason } => self.leave(waiter, reason),
            Event::TurnDone { turn, begun } => self.turn_done(turn, &begun),
            Event::Commit { waiter, offsets } => self.commit(now, Some(waiter), offsets),
            Event::AutoCommit(offsets) => self.auto_commit(now, offsets),
            Event::AskCommitted { waiter, partitions } => self.ask(now, Who::Program(waiter), partitions),
        }
    }

    fn drive(&mut self, now: Moment) {
        self.notice_a_stuck_program(now);
        self.look_for_coordinator(now);
        // Leave requests go before joins, because a member that leaves and joins again may have the same member id.
        self.drive_goodbyes(now);
        self.match_pattern(now);
        match self.config.group.group_protocol {
            GroupProtocol::Classic => self.drive_classic(now),
            GroupProtocol::Consumer => self.drive_consumer(now),
        }
        self.drive_auto_commit(now);
        self.drive_commits(now);
        self.drive_questions(now);
        self.look_for_news(now);
        self.notice_refused_topics(now);
        self.log_missing_topic(now);
        self.lose_after_failure();
    }

    fn subscribe(&mut self, now: Moment, subscription: Subscription) {
        if let Subscription::Topics(topics) = &subscription {
            self.out.push(Effect::Want(topics.iter().cloned().collect()));
        }
        if self.subscription.is_none() {
            self.auto_commit_at = now + self.config.group.auto_commit_interval.unwrap_or_default();
        }
        self.matching = Matching::default();
        self.refusals = Refusals::after_subscribing(now);
        self.subscription = Some(subscription);
        self.failure = None;
    }

    fn leave(&mut self, waiter: u64, reason: String) {
        self.turns.clear();
        self.owned.clear();
        self.former.clear();
        self.questions.retain(|question| question.who != Who::Begin);
        let member = self.subscription.take().is_some() && self.failure.is_none();
        self.failure = None;
        if member {
            self.say_goodbye(reason);
        }
        (self.classic, self.reconciler) = (Classic::default(), Reconciler::default());
        self.await_goodbye(waiter);
    }

    /// Ends the membership because of an error that a retry does not fix. Queues a leave request, in case the
    /// coordinator still counts this member. A fenced static member sends none, because its instance id belongs to
    /// another consumer by now.
    fn fail(&mut self, failure: GroupError) {
        tracing::warn!(error = %failure, "no longer a member of the group");
        if !matches!(failure, GroupError::FencedInstance { .. }) {
            self.say_goodbye(failure.to_string());
        }
        self.failure = Some(failure);
        (self.classic, self.reconciler) = (Classic::default(), Reconciler::default());
    }

    /// After a failure, the member's partitions are lost.
    fn lose_after_failure(&mut self) {
        if self.failure.is_some() && self.turns.is_empty() && !self.owned.is_empty() {
            self.queue(TurnKind::Lose, self.owned.clone());
        }
    }

    /// Leaves the group if the program does not poll, so that other members get its partitions.
    fn notice_a_stuck_program(&mut self, now: Moment) {
        if self.subscription.is_none() || self.polling || self.idle || self.failure.is_some() {
            return;
        }
        let due = self.polled + self.config.group.max_poll_interval;
        if due > now {
            return self.wake_at(due);
        }
        tracing::warn!("the program has not polled for max_poll_interval: leaving the group until the next poll");
        self.idle = true;
        // The result of a turn that a cancelled call has begun is ignored.
        self.turns.clear();
        let reason = "the program did not poll within max_poll_interval".to_owned();
        self.say_goodbye(reason);
        match self.config.group.group_protocol {
            GroupProtocol::Classic => {
                self.classic = Classic {
                    lost: true,
                    ..Classic::default()
                };
            }
            GroupProtocol::Consumer => self.reconciler.fence(),
        }
    }

    fn queue(&mut self, kind: TurnKind, partitions: BTreeSet<TopicPartition>) {
        let id = self.next_id();
        self.turns.push_back(Turn { id, kind, partitions });
    }

    fn turn_done(&mut self, id: u64, begun: &BTreeSet<TopicPartition>) {
        let Some(turn) = self.turns.pop_front_if(|turn| turn.id == id) else {
            return;
        };
        match turn.kind {
            TurnKind::Revoke | TurnKind::Lose => {
                self.owned.retain(|key| !turn.partitions.contains(key));
                self.reconciler.forget(&turn.partitions);
                self.forget_questions(&turn.partitions);
                self.former.extend(turn.partitions);
            }
            TurnKind::Assign => {
                let ask: BTreeSet<_> = turn.partitions.difference(begun).cloned().collect();
                let mut topics: Vec<Arc<str>> = turn.partitions.iter().map(|key| Arc::clone(&key.topic)).collect();
                topics.dedup();
                self.out.push(Effect::Want(topics));
                self.former.retain(|key| !turn.partitions.contains(key));
                self.owned.extend(turn.partitions);
                if !ask.is_empty() {
                    self.ask(Moment::default(), Who::Begin, ask);
                }
            }
        }
    }

    /// The topics to read; `None` while the matches of a pattern are not known.
    fn wanted_topics(&self) -> Option<BTreeSet<Arc<str>>> {
        match self.subscription.as_ref()? {
            Subscription::Topics(topics) => Some(topics.clone()),
            Subscription::Pattern { .. } => self.matching.matched.clone(),
        }
    }

    /// Looks up the topics that match the pattern.
    fn match_pattern(&mut self, now: Moment) {
        let pattern = matches!(self.subscription, Some(Subscription::Pattern { .. }));
        let classic = self.config.group.group_protocol == GroupProtocol::Classic;
        if !pattern || !classic || self.matching.asked.is_some() || self.idle || self.failure.is_some() {
            return;
        }
        if self.matching.due > now {
            return self.wake_at(self.matching.due);
        }
        self.matching.asked = Some(self.send(now, None, Call::Topics(TopicQuery::All)));
    }

    /// Refreshes metadata while a subscribed topic is missing or the coordinator does not answer: the topic may exist
    /// by now, or the coordinator may have moved.
    fn look_for_news(&mut self, now: Moment) {
        let missing = match &self.subscription {
            Some(Subscription::Topics(topics)) if !self.idle => {
                topics.iter().any(|topic| self.cluster.topic(topic).is_none())
            }
            _ => false,
        };
        if !missing && !self.coordinator_is_overdue(now) {
            return;
        }
        let due = self.looked + LOOK_INTERVAL;
        if due <= now {
            self.looked = now;
            self.out.push(Effect::Refresh);
        }
        self.wake_at(self.looked + LOOK_INTERVAL);
    }

    fn coordinator_is_overdue(&mut self, now: Moment) -> bool {
        let Some(since) = self.coordinator.silent_since() else {
            return false;
        };
        let due = since + LOOK_INTERVAL;
        if due > now {
            self.wake_at(due);
        }
        due <= now
    }

    /// Applies new metadata. If the coordinator is gone or has another address, requests sent to the old one may never
    /// be answered.
    fn take_picture(&mut self, now: Moment, cluster: Arc<Cluster>) {
        let before = std::mem::replace(&mut self.cluster, cluster);
        let Some(node) = self.coordinator.node() else { return };
        let lost = match (before.brokers.get(&node), self.cluster.brokers.get(&node)) {
            (_, None) => !self.cluster.brokers.is_empty(),
            (None, Some(_)) => false,
            (Some(before), Some(after)) => before.address() != after.address(),
        };
        if lost {
            self.lose_coordinator(now);
        }
    }

    fn new_backoff(&self) -> Backoff {
        new_backoff(&self.config)
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Sends a request to the coordinator if `node` is given, else to any broker.
    fn send(&mut self, now: Moment, node: Option<NodeId>, call: Call) -> u64 {
        let id = self.next_id();
        if node.is_some() {
            self.coordinator.sent(now, id);
        }
        self.out.push(Effect::Send(Request { id, node, call }));
        id
    }

    fn complete(&mut self, waiter: u64, outcome: Settled) {
        self.out.push(Effect::Settle { waiter, outcome });
    }

    fn wake_at(&mut self, moment: Moment) {
        self.wake = Some(self.wake.map_or(moment, |known| known.min(moment)));
    }

    /// Checks the invariants that hold after each step.
    #[cfg(test)]
    pub fn validate(&self) {
        let waiting = self.questions.iter().filter(|question| question.who == Who::Begin);
        for question in waiting {
            assert!(
                question.partitions.is_subset(&self.owned),
                "asks for committed offsets of partitions that are not owned"
            );
        }
        if self.subscription.is_none() {
            assert!(self.owned.is_empty() && self.turns.is_empty());
        }
        assert!(self.classic.generation >= -1 && self.reconciler.epoch >= 0);
        assert!(
            self.wake
                .is_none_or(|wake| wake > Moment::default() || self.polled == Moment::default())
        );
    }
}
