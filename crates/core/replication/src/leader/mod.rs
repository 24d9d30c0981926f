//! A leader: appends batches, pushes them to followers, moves the high watermark, and answers producers.
//!
//! Each `Leader` value lives for one leader epoch: it is created when the metadata names this broker and dropped when
//! the epoch ends, even if the same broker leads again. After each event [`Leader::finish_step`] restores what must
//! always hold: the high watermark is up to date, the requests that it satisfies are answered, every follower has been
//! sent what its credit allows, and the wanted ISR has been requested.
//!
//! A broker refuses produce requests for a few milliseconds while it takes over. Queueing them does not shorten the
//! pause that producers see.

mod deletions;
mod endorsing;
mod invalid;
mod isolation;
mod isr;
mod lag_bound;
mod mirroring;
pub(crate) mod pace;
mod peer;
mod produce;
mod pursuit;
mod recopy;
mod subscriptions;
mod tier;
mod timing;
mod verification;
mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_invariants::Held;
use klamm_record::TxnResult;
use klamm_types::{BrokerEpoch, ErrorCode, HighWatermark, LeaderEpoch, Moment, NodeId, Offset, ProducerId};

use crate::effect::{self, Effect, Role};
use crate::event::{SubscribeAnswer, SubscriptionNumber};
use crate::log_state::{LogState, PendingAppend};
use crate::promises;
use crate::replica::Context;
use crate::view::{Durability, PartitionView};
use deletions::Deletion;
use endorsing::Endorsing;
use isr::Proposal;
use mirroring::SourceStart;
use pace::Paces;
use peer::{LagSamples, Peer};
use produce::AckCondition;
use subscriptions::refuse_subscription;
use verification::Verifications;
use window::Window;

pub(crate) use isr::StepDown;
pub(crate) use produce::{RefusedBatches, Waiting, refusal};
pub(crate) use subscriptions::{Subscribed, answer_subscribe};

#[derive(Debug)]
pub(crate) struct Leader {
    pub epoch: LeaderEpoch,
    /// The log end when the epoch began. Earlier leaders wrote everything below it.
    pub epoch_start: Offset,
    endorsing: Endorsing,
    /// The committed state, as the newest image shows it.
    view: Arc<PartitionView>,
    proposal: Option<Proposal>,
    /// No proposal before this moment, because the last one was refused or changed nothing.
    propose_after: Option<Moment>,
    /// All replicas except this one.
    peers: BTreeMap<NodeId, Peer>,
    /// The ISR members that were out of sync at the last check.
    late: BTreeSet<NodeId>,
    /// The ISR members that lag but keep pace with the others, and when each is checked again.
    excused: BTreeMap<NodeId, Moment>,
    lag_samples: LagSamples,
    paces: Paces,
    /// The replicas that are timed. An idle partition has none.
    stopwatches: Vec<timing::Stopwatch>,
    window: Window,
    pub waiting: Waiting,
    verifications: Verifications,
    invalid: invalid::InvalidTransactions,
    deletions: Vec<Deletion>,
    source_start: SourceStart,
    /// The transactions that the tier shows to have ended, and whose markers the log has lost.
    outcomes: BTreeMap<ProducerId, TxnResult>,
    /// When this leader last asked to be replaced.
    replace_asked: Option<Moment>,
    isolation: Option<Box<isolation::Isolation>>,
}

impl Leader {
    /// Starts to lead as `view` says. No append or truncation may be pending.
    pub fn new(ctx: &mut Context<'_>, view: Arc<PartitionView>, outcomes: BTreeMap<ProducerId, TxnResult>) -> Leader {
        let now = ctx.now.moment;
        let epoch_start = ctx.log.accepted;
        ctx.log.epochs.assign(view.leader_epoch, epoch_start);
        if ctx.log.recopy_offset > epoch_start {
            // An unclean election has chosen an unfinished copy. The records that this leader adds are complete.
            ctx.log.recopy_offset = epoch_start;
            ctx.effects.push(Effect::StoreRecopyOffset { offset: epoch_start });
        }
        let others = view.replicas.iter().filter(|&&node| node != ctx.me);
        let peers = others
            .map(|&node| (node, Peer::new(view.broker_epoch(node), now)))
            .collect();
        Leader {
            epoch: view.leader_epoch,
            epoch_start,
            endorsing: Endorsing::new(ctx.log, &view),
            view,
            proposal: None,
            propose_after: None,
            peers,
            late: BTreeSet::new(),
            excused: BTreeMap::new(),
            lag_samples: LagSamples::new(now, epoch_start),
            paces: Paces::default(),
            stopwatches: Vec::new(),
            window: Window::default(),
            waiting: Waiting::default(),
            verifications: Verifications::default(),
            invalid: Default::default(),
            deletions: Vec::new(),
            source_start: SourceStart::default(),
            outcomes,
            replace_asked: None,
            isolation: None,
        }
    }

    pub fn role(&self) -> Role {
        Role::Leader {
            leader_epoch: self.epoch,
        }
    }

    /// Applies a newer image with the same leader and leader epoch.
    pub fn view_changed(&mut self, ctx: &mut Context<'_>, view: Arc<PartitionView>) {
        let now = ctx.now.moment;
        if view.partition_epoch > self.view.partition_epoch {
            // Requests based on the older partition epoch are either in this image or can never be applied.
            self.proposal = None;
            self.propose_after = None;
        }
        self.peers.retain(|node, _| view.replicas.contains(node));
        let me = ctx.me;
        for &node in view.replicas.iter().filter(|&&node| node != me) {
            let registered = view.broker_epoch(node);
            let peer = self.peers.entry(node).or_insert_with(|| Peer::new(registered, now));
            if peer.broker_epoch != registered {
                // The broker has registered again: records that it acknowledged before may be lost.
                peer.broker_epoch = registered;
                peer.acked = None;
                if let Some(ended) = peer.end_subscription(now) {
                    refuse_subscription(ctx, (node, ended.number), self.epoch, ErrorCode::StaleBrokerEpoch);
                }
            }
            peer.full_copy = peer.full_copy.filter(|_| !view.isr.contains(&node));
            if !view.isr.contains(&node) {
                peer.lost_data = false;
            } else if !self.view.isr.contains(&node) && peer.subscription.is_none() {
                peer.silent_since = now;
            }
        }
        self.late.retain(|node| view.isr.contains(node));
        for &left in self.view.isr.difference(&view.isr) {
            self.paces.forget(left);
        }
        let before = std::mem::replace(&mut self.view, view).settings.durability;
        if before == Durability::Replicated && self.view.settings.durability == Durability::Fsync {
            // Records written earlier must be flushed only from now on, so no replica is late with them yet.
            self.restart_waits(ctx);
        }
    }

    /// Ends the epoch. All waiting requests are answered before anything else can happen to the log.
    pub fn step_down(mut self, ctx: &mut Context<'_>, code: ErrorCode, newest_epoch: LeaderEpoch) {
        self.waiting.fail_all(code, ctx.effects);
        self.refuse_all_held(ctx, code);
        self.fail_deletions(ctx, code);
        for (&node, peer) in &mut self.peers {
            if let Some(ended) = peer.end_subscription(ctx.now.moment) {
                ctx.effects.push(Effect::AnswerSubscribe(effect::AnswerSubscribe {
                    follower: node,
                    subscription: ended.number,
                    leader_epoch: self.epoch,
                    answer: SubscribeAnswer::Refused {
                        error: ErrorCode::NotLeaderOrFollower,
                        leader_epoch: newest_epoch,
                    },
                }));
            }
        }
    }

    pub fn append_written(&mut self, ctx: &Context<'_>, done: &PendingAppend) {
        self.window
            .appended(done.next_offset, done.bytes, ctx.limits.ahead_bytes_max);
    }

    /// Handles a follower that unsubscribed or whose stream ended.
    pub fn subscription_ended(
        &mut self,
        ctx: &Context<'_>,
        (follower, subscription): (NodeId, SubscriptionNumber),
        broker_epoch: Option<BrokerEpoch>,
    ) {
        let Some(peer) = self.peers.get_mut(&follower) else {
            return;
        };
        let ended = peer.subscription.as_ref().is_some_and(|newest| {
            newest.number == subscription && broker_epoch.is_none_or(|epoch| epoch == newest.broker_epoch)
        });
        if ended {
            peer.end_subscription(ctx.now.moment);
        }
    }

    /// Expires requests and checks which replicas lag. If the clock was late, call [`Leader::restart_waits`] first.
    pub fn tick(&mut self, ctx: &mut Context<'_>) {
        self.waiting.expire(ctx.now.moment, ctx.effects);
        self.judge_lateness(ctx);
    }

    /// Starts to measure lag afresh. If this process was stopped or the machine was asleep, that time must not count
    /// against the followers.
    pub fn restart_waits(&mut self, ctx: &Context<'_>) {
        let now = ctx.now.moment;
        self.lag_samples = LagSamples::new(now, ctx.log.written);
        self.paces = Paces::default();
        self.late.clear();
        self.isolation = None;
        self.endorsing.due_at = None;
        for peer in self.peers.values_mut() {
            peer.silent_since = now;
        }
    }

    /// Ends every step: raises the high watermark, answers the producers whose records it has passed, proposes ISR
    /// changes, and sends followers what they lack.
    pub fn finish_step(&mut self, ctx: &mut Context<'_>) {
        self.restore_lost_seal(ctx);
        self.restore_lost_markers(ctx);
        self.track_progress(ctx);
        self.track_pursuits(ctx);
        if let Some(offset) = self.committed_offset(ctx)
            && self.may_commit(ctx.log, offset)
        {
            let high_watermark = HighWatermark::from(offset);
            if ctx.log.raise_high_watermark(high_watermark) {
                let minimum = self.view.min_insync_effective();
                promises::raised(high_watermark, self.held(ctx), minimum);
            }
        }
        self.endorse(ctx);
        self.waiting
            .complete(AckCondition::Written, ctx.log.written, ctx.effects);
        let own = ctx.log.counted(self.view.settings.durability);
        self.waiting.complete(AckCondition::OwnLevel, own, ctx.effects);
        // NOT_ENOUGH_REPLICAS_AFTER_APPEND cannot occur here: while the ISR is below the minimum, the high watermark
        // does not move, so waiting requests wait until they time out.
        self.waiting
            .complete(AckCondition::HighWatermark, ctx.log.high_watermark.into(), ctx.effects);
        self.answer_deletions(ctx);
        self.follow_source_start(ctx);
        self.propose(ctx);
        self.watch_isolation(ctx);
        self.feed_followers(ctx);
    }

    /// How far each replica is known to hold the log, by the topic's durability.
    fn held(&self, ctx: &Context<'_>) -> impl Iterator<Item = Held> {
        self.view.replicas.iter().map(move |&node| Held {
            node,
            is_in_sync: self.view.isr.contains(&node),
            up_to: self.level_of(ctx, node),
        })
    }

    pub fn next_deadline(&self, log: &LogState) -> Option<Moment> {
        self.waiting
            .next_deadline()
            .into_iter()
            .chain(self.verifications.next_deadline())
            .chain(self.isr_deadline(log))
            .chain(self.deletions_deadline())
            .chain(self.isolation.as_ref().map(|isolation| isolation.ask_at))
            .min()
    }

    pub fn followers(&self) -> impl Iterator<Item = (NodeId, Option<Offset>)> {
        let peers = self.peers.iter();
        peers.map(|(node, peer)| (*node, peer.acked.map(|acked| acked.written)))
    }

    pub fn waiting_count(&self) -> usize {
        self.waiting.len() + self.verifications.len()
    }

    pub fn validate(&self, me: NodeId, log: &LogState) -> Result<(), String> {
        let mut orders = vec![
            ("epoch start <= written", self.epoch_start <= log.written),
            ("the leader is a replica", self.view.replicas.contains(&me)),
            (
                "the newest epoch of the log is the leader's",
                log.epochs.latest() == Some(self.epoch),
            ),
            (
                "the high watermark covers only written records",
                log.high_watermark.0 <= log.written.0,
            ),
            (
                "a full window has a deadline",
                self.has_room() || self.isr_deadline(log).is_some(),
            ),
            ("late replicas are in the ISR", self.late.is_subset(&self.view.isr)),
        ];
        for peer in self.peers.values() {
            if let Some(acked) = peer.acked {
                orders.push(("a follower's flushed <= written", acked.flushed <= acked.written));
                orders.push(("a follower's written <= the leader's", acked.written <= log.written));
            }
            if let Some(subscription) = &peer.subscription {
                orders.push(("arrived <= sent", subscription.arrived <= subscription.sent));
                orders.push(("sent <= written", subscription.sent <= log.written));
                orders.push((
                    "a subscription belongs to the known registration",
                    peer.broker_epoch == Some(subscription.broker_epoch),
                ));
            }
        }
        match orders.iter().find(|(_, holds)| !holds) {
            Some((order, _)) => Err(format!("leader: {order}: {self:?} {:?}", log)),
            None => Ok(()),
        }
    }
}
