//! Demotes one slow, blocked or flapping broker, and trusts it again slowly.
//!
//! ```text
//!             slow                  healthy for the probation            for half as long again
//!   sound ──────────► out of the ISRs ───────────────────────► in the ISRs ──────────────────► leads 1, 2, 4, …
//!                           ▲                                       │                              │
//!                           └────────── slow again: the probation doubles ─────────────────────────┘
//! ```
//!
//! Following says little about a broker's outbound link, and one leadership says little about all of them, so each
//! stage is watched. The relapses are in the metadata; a new controller only restarts the current stage.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata_records::metadata::{Cause, Demotion, DemotionScope, Symptom};
use klamm_metadata_records::requests::{Assessment, LatencyReport, SlowBroker};
use klamm_types::{BrokerEpoch, Moment, NodeId};

use super::Step;
use super::blocked_brokers::{BlockedBrokers, fence_blocked};
use crate::config::SlowBrokerAction;
use crate::decide::{self, Overlay};
use crate::image::Image;
use crate::latency::{Latencies, find_flapping};

const PROBATION_MAX: Duration = Duration::from_secs(3600);
/// Two sick brokers that each look healthy while they are demoted must not take turns for ever.
const SWAP_RELAPSES_MAX: u32 = 3;
/// Long enough for a relapse to show before more leaderships return.
const RETURN_INTERVAL: Duration = Duration::from_secs(8);
/// Leaderships that have not returned by then are left to the periodic balancing.
const RETURN_TIME_MAX: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(super) struct SlowBrokers {
    latencies: Latencies,
    blocked: BlockedBrokers,
    /// The live brokers in the last round.
    members: BTreeMap<NodeId, BrokerEpoch>,
    assessment: Option<(Moment, Assessment)>,
    /// The finding that the next decision acts on.
    finding: Option<SlowBroker>,
    has_new_round: bool,
    /// Since when each demoted broker has been healthy.
    healthy_since: BTreeMap<NodeId, Moment>,
    /// The time of the last ended demotion that this controller has noticed.
    ended_at_ms: BTreeMap<NodeId, i64>,
    returning: BTreeMap<NodeId, Returning>,
}

/// A broker that gets its leaderships back.
#[derive(Clone, Copy, Debug)]
struct Returning {
    moves_max: usize,
    due: Moment,
    until: Moment,
}

impl SlowBrokers {
    pub fn report(&mut self, now: Moment, broker: NodeId, report: &LatencyReport) {
        self.latencies.report(broker, report);
        self.blocked.report(now, broker, report);
    }

    pub fn assessment(&self) -> Option<(Moment, &Assessment)> {
        self.assessment.as_ref().map(|(at, assessment)| (*at, assessment))
    }

    pub fn is_returning(&self, broker: NodeId) -> bool {
        self.returning.contains_key(&broker)
    }

    pub fn tick(&mut self, step: &Step<'_>) {
        let (now, image) = (step.now.moment, step.image);
        if !self.latencies.end_round(now, |broker| image.is_alive(broker)) {
            return;
        }
        self.has_new_round = true;
        let live = image.brokers().iter().filter(|(_, state)| !state.fenced);
        let members: BTreeMap<_, _> = live.map(|(&broker, state)| (broker, state.epoch)).collect();
        if members != self.members {
            self.members = members;
            self.latencies.restart();
        }
        let earlier = self.assessment.take().and_then(|(_, earlier)| earlier.slow);
        let is_watching = image.slow_broker_action() != SlowBrokerAction::None;
        self.finding = is_watching.then(|| self.find(step)).flatten();
        let lingering = earlier.filter(|slow| is_watching && self.latencies.is_still_slow(NodeId(slow.broker)));
        let slow = self.finding.clone().or(lingering);
        let brokers = self.members.keys().map(|&broker| self.latencies.figures(broker));
        let brokers = brokers.collect();
        self.assessment = Some((now, Assessment { brokers, slow }));
    }

    fn find(&mut self, step: &Step<'_>) -> Option<SlowBroker> {
        let image = step.image;
        let is_copying = |slow: &SlowBroker| {
            let mut moving = image.partitions().filter(|(.., state)| state.is_moving());
            slow.symptom() != Symptom::Pauses && moving.any(|(.., state)| state.is_adding(NodeId(slow.broker)))
        };
        let blocked = self.blocked.find(step.now.moment, image);
        blocked
            .or_else(|| self.latencies.find_slow().filter(|slow| !is_copying(slow)))
            .or_else(|| find_flapping(image, step.now.timestamp, step.settings.flapping_window))
    }

    pub fn decide(&mut self, step: &Step<'_>, overlay: &mut Overlay) {
        if !std::mem::take(&mut self.has_new_round) {
            return;
        }
        let brokers = overlay.image().brokers().iter();
        let marks: Vec<Demotion> = brokers.filter_map(|(_, state)| state.demotion.clone()).collect();
        let is_registered = |broker: &NodeId| overlay.image().broker(*broker).is_some();
        self.healthy_since.retain(|broker, _| is_registered(broker));
        self.ended_at_ms.retain(|broker, _| is_registered(broker));
        for mark in marks {
            let is_found = self.finding.as_ref().is_some_and(|slow| slow.broker == mark.broker);
            if is_found && let Some(since) = self.healthy_since.get_mut(&NodeId(mark.broker)) {
                *since = step.now.moment;
            }
            self.follow_demotion(step, overlay, &mark);
        }
        if let (Some(slow), SlowBrokerAction::Demote(scope)) =
            (self.finding.take(), overlay.image().slow_broker_action())
        {
            self.act(overlay, &slow, scope);
        }
        self.return_leaders(step, overlay);
    }

    fn act(&mut self, overlay: &mut Overlay, slow: &SlowBroker, scope: DemotionScope) {
        if slow.symptom() == Symptom::Blocked && fence_blocked(overlay, slow) {
            return;
        }
        let broker = NodeId(slow.broker);
        self.make_way(overlay, broker);
        if may_demote(overlay.image(), broker, scope) {
            tracing::warn!(%broker, evidence = slow.evidence, "demoting a slow broker");
            decide::demote_slow(overlay, slow, scope, self.latencies.distant_from(broker));
        }
    }

    /// Ends the probation of a broker that looks healthy, because only one broker can be demoted and `slow` needs it more.
    fn make_way(&mut self, overlay: &mut Overlay, slow: NodeId) {
        let image = overlay.image();
        let has_recovered = |&broker: &NodeId| {
            let mark = image
                .demotion(broker)
                .filter(|mark| mark.automatic() != DemotionScope::None);
            mark.is_some_and(|mark| mark.relapses < SWAP_RELAPSES_MAX && !mark.is_behind)
                && broker != slow
                && image.is_alive(broker)
                && !self.latencies.is_still_slow(broker)
        };
        if let Some(broker) = image.brokers().keys().copied().find(has_recovered) {
            decide::end_probation(overlay, broker, &format!("broker {slow} is slow instead"));
            self.latencies.restart();
        }
    }

    /// Runs the broker's probation, and notices the end of its demotion.
    fn follow_demotion(&mut self, step: &Step<'_>, overlay: &mut Overlay, mark: &Demotion) {
        let (now, broker) = (step.now.moment, NodeId(mark.broker));
        let scope = overlay.image().demotion_scope(broker);
        if scope == DemotionScope::None {
            // A demotion may begin and end between two rounds, or end under the previous controller.
            let ended_at_ms = mark.decision.as_ref().map_or(0, |decision| decision.decided_at_ms);
            let is_recent = Duration::from_millis(step.now.timestamp.0.abs_diff(ended_at_ms)) < RETURN_TIME_MAX;
            let is_new = self.ended_at_ms.insert(broker, ended_at_ms) != Some(ended_at_ms);
            if self.healthy_since.remove(&broker).is_some() || (is_new && is_recent) {
                self.begin_return(step, mark);
            }
            return;
        }
        self.returning.remove(&broker);
        let is_alive = overlay.image().is_alive(broker);
        if let Some(is_behind) = self.latencies.is_behind(broker).filter(|_| is_alive) {
            decide::note_behind(overlay, broker, is_behind && scope == DemotionScope::Replicas);
        }
        let since = self.healthy_since.entry(broker).or_insert(now);
        if !is_alive || self.latencies.is_still_slow(broker) {
            *since = now;
        }
        let healthy_for = now.since(*since);
        if mark.automatic() != DemotionScope::None && healthy_for >= probation(step.settings.probation, mark) {
            *since = now;
            tracing::info!(%broker, ?healthy_for, "a demoted broker has passed a stage of its probation");
            let evidence = format!("it has kept up for {} s", healthy_for.as_secs());
            decide::end_probation_stage(overlay, broker, &evidence);
        }
    }

    /// An operator's word counts at once.
    fn begin_return(&mut self, step: &Step<'_>, mark: &Demotion) {
        let cause = mark.decision.as_ref().map(|decision| decision.cause());
        let moves_max = if cause == Some(Cause::OperatorUndemotion) {
            // The recent rounds may predate a repair.
            self.latencies.restart();
            self.finding = None;
            step.settings.balance_moves_max
        } else {
            usize::from(step.image.cluster_config().auto_leader_rebalance_enable)
        };
        let returning = Returning {
            moves_max,
            due: step.now.moment,
            until: step.now.moment + RETURN_TIME_MAX,
        };
        self.returning.insert(NodeId(mark.broker), returning);
    }

    fn return_leaders(&mut self, step: &Step<'_>, overlay: &mut Overlay) {
        let (now, full_speed) = (step.now.moment, step.settings.balance_moves_max);
        self.returning.retain(|&broker, returning| {
            if now < returning.due {
                return true;
            }
            let lacking = decide::return_leaders(overlay, broker, returning.moves_max);
            if returning.moves_max < full_speed {
                returning.moves_max = (returning.moves_max * 2).min(full_speed);
                returning.due = now + RETURN_INTERVAL;
            }
            lacking > 0 && returning.moves_max > 0 && now < returning.until
        });
    }
}

/// The controller demotes one live broker at most, and only if another one can take over.
fn may_demote(image: &Image, broker: NodeId, scope: DemotionScope) -> bool {
    let automatic = |id: NodeId| image.demotion(id).map_or(DemotionScope::None, Demotion::automatic);
    let is_recovering = image.demotion(broker).is_some_and(|mark| mark.is_recovering);
    let mut others = image.brokers().keys().filter(|&&id| id != broker && image.is_alive(id));
    (automatic(broker) < scope || is_recovering)
        && others.clone().all(|&id| automatic(id) == DemotionScope::None)
        && others.any(|&id| !image.is_demoted(id))
}

/// How long the current stage lasts.
fn probation(first: Duration, mark: &Demotion) -> Duration {
    let doubled = first.saturating_mul(2_u32.saturating_pow(mark.relapses));
    doubled.min(PROBATION_MAX) / if mark.is_recovering { 2 } else { 1 }
}
