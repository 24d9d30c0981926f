//! Backpressure: a leader stays at most `Limits::ahead_bytes_max` ahead of its in-sync replicas.
//!
//! While the window is full, the shell holds producers' batches back. A replica that is much slower than the others does
//! not count, so it falls behind and leaves the ISR instead of throttling the producers. A demoted
//! follower has a bound of its own (`lag_bound`).

use std::collections::VecDeque;

use klamm_types::{Moment, NodeId, Offset};

use super::Leader;
use crate::Throughputs;
use crate::replica::Context;

/// Appends are merged into chunks of at least this fraction of the window.
const CHUNKS: u64 = 64;

/// The sizes of the most recent appends.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// The end offset and size of each chunk: just enough chunks to fill the window.
    chunks: VecDeque<(Offset, u64)>,
    bytes: u64,
    /// The end offset of the last chunk that was dropped.
    dropped: Option<Offset>,
    pub is_full: bool,
}

impl Window {
    pub fn appended(&mut self, next_offset: Offset, bytes: u64, bytes_max: u64) {
        match self.chunks.back_mut() {
            Some(last) if last.1 < bytes_max / CHUNKS => *last = (next_offset, last.1 + bytes),
            _ => self.chunks.push_back((next_offset, bytes)),
        }
        self.bytes += bytes;
        while let Some(&(end, oldest)) = self.chunks.front()
            && self.bytes - oldest >= bytes_max
        {
            self.bytes -= oldest;
            self.dropped = Some(end);
            self.chunks.pop_front();
        }
    }

    /// The average size of the recent records.
    pub fn record_bytes(&self, epoch_start: Offset) -> i64 {
        let first = self.dropped.unwrap_or(epoch_start);
        let records = self.chunks.back().map_or(0, |(end, _)| end.0 - first.0);
        (self.bytes.cast_signed() / records.max(1)).max(1)
    }

    /// The offset that a replica must reach to be less than a full window behind.
    fn start(&self, bytes_max: u64) -> Option<Offset> {
        let oldest = self.chunks.front().filter(|_| self.bytes >= bytes_max);
        oldest.map(|&(end, _)| end)
    }
}

impl Leader {
    pub fn has_room(&self) -> bool {
        !self.window.is_full
    }

    pub fn share_progress(&mut self, now: Moment, totals: &mut Throughputs) {
        let (isr, lag_time_max) = (&self.view.isr, self.view.settings.lag_time_max);
        let record_bytes = self.window.record_bytes(self.epoch_start);
        self.paces.share(now, totals, record_bytes, lag_time_max);
        self.paces.set_congested(|node| {
            let others = isr.iter().copied().filter(|&other| other != node);
            totals.is_congested(now, node, others, lag_time_max)
        });
    }

    /// How far a replica is known to hold the log, by the topic's durability.
    pub(super) fn level_of(&self, ctx: &Context<'_>, node: NodeId) -> Option<Offset> {
        let durability = self.view.settings.durability;
        if node == ctx.me {
            Some(ctx.log.counted(durability))
        } else {
            self.peers.get(&node)?.durable_end(durability)
        }
    }

    /// Updates the paces, the lag samples and the window after a step.
    pub(super) fn track_progress(&mut self, ctx: &Context<'_>) {
        let (now, lag_time_max) = (ctx.now.moment, self.view.settings.lag_time_max);
        for &node in &self.view.isr {
            match self.level_of(ctx, node) {
                Some(end_offset) => {
                    self.paces.observe(now, node, end_offset, ctx.log.written, lag_time_max);
                    self.lag_samples.note(now, end_offset, lag_time_max);
                }
                None => self.paces.forget(node),
            }
        }
        self.time_replicas(ctx);
        let start = self.window.start(ctx.limits.ahead_bytes_max);
        let awaits_member = self.view.isr.iter().any(|&node| {
            self.level_of(ctx, node) < start
                && !self.late.contains(&node)
                && (self.paces.keeps_pace(now, node, lag_time_max) || self.spares(now, node))
        });
        self.window.is_full = self.bound_demoted(ctx) || awaits_member;
    }
}
