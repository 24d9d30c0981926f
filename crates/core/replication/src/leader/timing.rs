//! Times how long each replica takes to store a batch, one batch at a time.
//!
//! A follower is timed from its first wait in the ISR, and stays timed after it has fallen behind. A follower that
//! catches up after a restart, a repair or a move is not timed, because its lag is no sign of trouble.

use std::time::Duration;

use klamm_types::{Moment, NodeId, Offset, Waits};

use super::Leader;
use super::lag_bound::LagBound;
use crate::Latencies;
use crate::replica::Context;
use crate::view::BrokerState;

/// An unfinished wait is reported from this age on. A younger one would lower the figure.
const UNFINISHED_MIN: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct Stopwatch {
    pub node: NodeId,
    pub end: Offset,
    /// The log end that the replica has yet to reach, and since when.
    running: Option<(Offset, Moment)>,
    last_wait: Duration,
    /// The waits that the worker has not collected yet.
    waits: Waits,
    /// When the replica last advanced, or began to wait.
    pub advanced: Moment,
    /// When it last advanced, if the worker does not know that yet.
    unshared_advance: Option<Moment>,
    /// Like `advanced`, but over all partitions of the worker.
    pub broker_advanced: Moment,
    pub bound: Option<Box<LagBound>>,
}

impl Stopwatch {
    fn new(node: NodeId, end: Offset, now: Moment) -> Stopwatch {
        Stopwatch {
            node,
            end,
            running: None,
            last_wait: Duration::ZERO,
            waits: Waits::default(),
            advanced: now,
            unshared_advance: None,
            broker_advanced: now,
            bound: None,
        }
    }

    fn observe(&mut self, now: Moment, end: Offset, log_end: Offset) {
        if end > self.end {
            self.note_advance(now);
        } else if self.running.is_none() {
            (self.advanced, self.broker_advanced, self.last_wait) = (now, now, Duration::ZERO);
        }
        self.end = end;
        if let Some((_, since)) = self.running.take_if(|(target, _)| *target <= end) {
            self.last_wait = now.since(since);
            self.waits.add(self.last_wait);
        }
        if end < log_end {
            self.running.get_or_insert((log_end, now));
        }
    }

    pub fn note_advance(&mut self, now: Moment) {
        (self.advanced, self.broker_advanced, self.unshared_advance) = (now, now, Some(now));
    }

    /// How long the timed batch has waited so far.
    pub fn waited(&self, now: Moment) -> Duration {
        self.running.map_or(Duration::ZERO, |(_, since)| now.since(since))
    }

    /// How old the replica's newest records are, roughly.
    fn lag(&self, now: Moment) -> Duration {
        self.running
            .map_or(Duration::ZERO, |_| self.last_wait.max(self.waited(now)))
    }
}

impl Leader {
    pub(super) fn time_replicas(&mut self, ctx: &Context<'_>) {
        let (now, log_end) = (ctx.now.moment, ctx.log.written);
        for &node in &self.view.replicas {
            let position = self.stopwatches.iter().position(|watch| watch.node == node);
            let end = self.level_of(ctx, node).filter(|_| self.is_present(now, node));
            match (position, end) {
                (Some(position), Some(end)) => self.stopwatches[position].observe(now, end, log_end),
                (Some(position), None) => drop(self.stopwatches.remove(position)),
                (None, Some(end))
                    if end < log_end && (self.view.isr.contains(&node) || self.view.demoted.contains(&node)) =>
                {
                    let mut watch = Stopwatch::new(node, end, now);
                    watch.observe(now, end, log_end);
                    self.stopwatches.reserve_exact(1);
                    self.stopwatches.push(watch);
                }
                (None, _) => {}
            }
        }
        self.stopwatches
            .retain(|watch| self.view.replicas.contains(&watch.node));
    }

    /// A bad link may end a subscription now and then.
    fn is_present(&self, now: Moment, node: NodeId) -> bool {
        let Some(peer) = self.peers.get(&node) else {
            return true;
        };
        let is_active = || {
            let broker = self.view.brokers.get(&node);
            broker.is_some_and(|broker| broker.state == BrokerState::Active)
        };
        let is_subscribed =
            peer.subscription.is_some() || now.since(peer.silent_since) < self.view.settings.lag_time_max;
        is_subscribed && !self.view.full.contains(&node) && (self.view.isr.contains(&node) || is_active())
    }

    /// Whether a late follower stays in the ISR because the leader suspects itself: all followers lag, although this one
    /// works. Expelling them would stop the writes, and leave no in-sync replica to take over.
    pub(super) fn spares(&self, now: Moment, node: NodeId) -> bool {
        let lag_time_max = self.view.settings.lag_time_max;
        let mut followers = self
            .stopwatches
            .iter()
            .filter(|watch| self.peers.contains_key(&watch.node));
        followers.clone().count() > 1
            && followers.clone().all(|watch| watch.lag(now) >= lag_time_max / 2)
            && followers.any(|watch| watch.node == node && now.since(watch.broker_advanced) < lag_time_max)
    }

    pub fn has_latencies(&self) -> bool {
        let has_news = |watch: &Stopwatch| watch.running.is_some() || watch.waits != Waits::default();
        self.stopwatches.iter().any(has_news) || self.view.demoted.iter().any(|&node| self.is_behind(node))
    }

    pub fn share_latencies(&mut self, now: Moment, totals: &mut Latencies) {
        for watch in &mut self.stopwatches {
            let mut waits = std::mem::take(&mut watch.waits);
            if watch.waited(now) >= UNFINISHED_MIN {
                waits.add(watch.waited(now));
            }
            totals.new.entry(watch.node).or_default().waits.merge(waits);
            let advanced = totals.advanced.entry(watch.node).or_default();
            *advanced = watch.unshared_advance.take().unwrap_or_default().max(*advanced);
            watch.broker_advanced = watch.broker_advanced.max(*advanced);
        }
        for &node in self.view.demoted.iter().filter(|&&node| self.is_behind(node)) {
            totals.new.entry(node).or_default().is_behind = true;
        }
    }
}
