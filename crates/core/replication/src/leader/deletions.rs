//! DeleteRecords: a leader moves its log start, and answers when every live replica has the new log start on its disk.
//!
//! As in Kafka, a replica whose broker is fenced or gone does not hold up the answer. It learns the log start when it
//! subscribes again, and joins the ISR only with that log start on its disk. In a tiered partition, the answer also
//! waits for the pointer: otherwise the records would return from the bucket once all replicas are replaced.

use klamm_types::{ErrorCode, LogStartOffset, Moment, NodeId, Offset};

use super::Leader;
use crate::effect::Effect;
use crate::event::{DeleteRecords, RequestId};
use crate::replica::Context;
use crate::view::BrokerState;

/// A deletion that waits for the replicas.
#[derive(Debug)]
pub(super) struct Deletion {
    request: RequestId,
    before: LogStartOffset,
    deadline: Moment,
}

impl Leader {
    pub fn delete_records(&mut self, ctx: &mut Context<'_>, asked: DeleteRecords) {
        let high_watermark = Offset::from(ctx.log.high_watermark);
        let before = asked.before.unwrap_or(high_watermark);
        let refused = if before < Offset(0) || before > high_watermark {
            Some(ErrorCode::OffsetOutOfRange)
        } else if self.deletions.len() >= ctx.limits.waiting_produces_max {
            Some(ErrorCode::ThrottlingQuotaExceeded)
        } else {
            None
        };
        if let Some(code) = self.view.access.refusal().or(refused) {
            complete(ctx, asked.request, Err(code));
            return;
        }
        let before = LogStartOffset::from(before);
        if before > ctx.log.log_start {
            ctx.effects.push(Effect::AdvanceLogStart { to: before });
        }
        self.deletions.push(Deletion {
            request: asked.request,
            before,
            deadline: ctx.now.moment + asked.timeout,
        });
    }

    /// Answers the deletions that every live replica has carried out, then those that have timed out.
    pub(super) fn answer_deletions(&mut self, ctx: &mut Context<'_>) {
        if self.deletions.is_empty() {
            return;
        }
        let low_watermark = self.low_watermark(ctx);
        let now = ctx.now.moment;
        self.deletions.retain(|deletion| {
            let result = match low_watermark {
                Some(low_watermark) if deletion.before <= low_watermark => Ok(low_watermark),
                _ if deletion.deadline <= now => Err(ErrorCode::RequestTimedOut),
                _ => return true,
            };
            complete(ctx, deletion.request, result);
            false
        });
    }

    pub(super) fn fail_deletions(&mut self, ctx: &mut Context<'_>, code: ErrorCode) {
        for deletion in std::mem::take(&mut self.deletions) {
            complete(ctx, deletion.request, Err(code));
        }
    }

    pub(super) fn deletions_deadline(&self) -> Option<Moment> {
        self.deletions.iter().map(|deletion| deletion.deadline).min()
    }

    /// The smallest log start that the live replicas have on their disks; `None` while one has not reported. Followers
    /// of a version that does not report it don't count.
    fn low_watermark(&self, ctx: &Context<'_>) -> Option<LogStartOffset> {
        let own = ctx.log.log_start_stored;
        let tier = self.view.tier.as_ref().filter(|tier| !tier.is_presumed);
        let mut least = tier.map_or(own, |tier| own.min(tier.log_start));
        for (node, peer) in &self.peers {
            if self.is_live(*node)
                && let Some(log_start) = peer.acked?.log_start
            {
                least = least.min(log_start);
            }
        }
        Some(least)
    }

    fn is_live(&self, node: NodeId) -> bool {
        let broker = self.view.brokers.get(&node);
        broker.is_some_and(|broker| broker.state == BrokerState::Active)
    }
}

fn complete(ctx: &mut Context<'_>, request: RequestId, result: Result<LogStartOffset, ErrorCode>) {
    ctx.effects.push(Effect::CompleteDeleteRecords { request, result });
}
