//! Makes a follower copy the log again if it has missed an expired tombstone or transaction marker. Otherwise the
//! follower would keep a deleted key, or an open transaction, forever.
//!
//! Below its *recopy offset*, a log may lack tombstones and markers, and then also lacks the records that they apply to.
//! A follower may continue from below that offset only if it began with an empty log in this leader epoch, and nothing
//! has expired ahead of it since. A partial copy from another leader does not count, because each replica compacts its
//! own log. A follower that copies from below the recopy offset inherits that offset.
//!
//! In a busy topic, some tombstone expires in every compaction run, so a long copy would never finish. The leader
//! therefore keeps the tombstones ahead of a copy: for `delete.retention.ms` in the first attempt, and for as long as
//! the follower stays connected in the second. Safety does not depend on this delay.
//!
//! Tombstones do not wait for every replica, because one dead broker would then keep deleted keys on disk indefinitely.

use std::time::Duration;

use klamm_types::{ErrorCode, LeaderEpoch, Moment, Offset};

use super::Leader;
use super::peer::{FullCopy, Peer};
use super::subscriptions::refuse_subscription;
use crate::event::{Subscribe, SubscribeAnswer};
use crate::producers::PRODUCERS_TOLD_MAX;
use crate::replica::Context;

impl Leader {
    /// Ends the subscriptions that have not passed the expired tombstones.
    pub fn tombstones_expired(&mut self, ctx: &mut Context<'_>, below: Offset) {
        for (&follower, peer) in &mut self.peers {
            peer.recopy_offset = peer.recopy_offset.map(|offset| offset.max(below));
            if peer.subscription.as_ref().is_some_and(|newest| newest.sent < below)
                && let Some(ended) = peer.end_subscription(ctx.now.moment)
            {
                refuse_subscription(ctx, (follower, ended.number), self.epoch, ErrorCode::OffsetOutOfRange);
            }
        }
    }

    pub fn tombstones_needed_from(&self, now: Moment, retention: Duration) -> Option<Offset> {
        let is_awaited = |peer: &&Peer| match peer.full_copy {
            None => false,
            Some(FullCopy::First { since }) => now.since(since) < retention,
            Some(FullCopy::Repeated) => peer.subscription.is_some() || now.since(peer.silent_since) < retention,
        };
        let copying = self.peers.values().filter(is_awaited);
        copying
            .map(|peer| peer.acked.map_or(Offset(0), |acked| acked.written))
            .min()
    }
}

impl Peer {
    /// Checks a follower whose log is a prefix of the leader's. Returns the answer if the follower must start again.
    pub(super) fn check_recopy(&mut self, ctx: &Context<'_>, subscribe: &Subscribe) -> Option<SubscribeAnswer> {
        let log = &*ctx.log;
        if subscribe.last_epoch == LeaderEpoch::NONE {
            self.recopy_offset = Some(Offset(0));
            if subscribe.next_offset < log.high_watermark.into() {
                self.full_copy.get_or_insert(FullCopy::First { since: ctx.now.moment });
            }
        }
        if subscribe.next_offset >= self.recopy_offset.unwrap_or(log.recopy_offset) {
            return None;
        }
        self.acked = None;
        self.full_copy = Some(FullCopy::Repeated);
        Some(SubscribeAnswer::Recopy {
            log_start: log.log_start,
            producers: log.producers.below(log.log_start.into(), PRODUCERS_TOLD_MAX),
        })
    }
}
