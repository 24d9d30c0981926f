//! Performs effects that send something to other brokers.

use klamm_partition::Read;
use klamm_replication::effect::{AnswerSubscribe, Push, PushHighWatermark, SubscribeTo};
use klamm_replication::{
    Event, Lane, PushFailure, ReplicaBatches, Role, Subscribe, SubscribeAnswer, SubscriptionNumber, event,
};
use klamm_types::{NodeId, Offset};

use super::hosted::Here;
use super::serving::batches_of;
use crate::plan::MS;
use crate::world::{AtReplica, Message, Side, World};

impl World {
    pub fn push_high_watermark(&mut self, here: &Here<'_>, news: PushHighWatermark) {
        let message = Message::Batches(ReplicaBatches {
            leader: self.brokers[here.broker].node,
            lane: news.lane,
            subscription: news.subscription,
            leader_epoch: news.leader_epoch,
            from: Offset(0),
            batches: Vec::new(),
            high_watermark: news.high_watermark,
            log_start: news.log_start,
        });
        self.send_to_follower(here, (news.follower, news.subscription), news.lane, message);
    }

    pub fn subscribe_to(&mut self, here: &mut Here<'_>, to: SubscribeTo) {
        here.own.subscribed = Some((to.leader, to.subscription, to.leader_epoch));
        let subscribe = Subscribe {
            follower: self.brokers[here.broker].node,
            broker_epoch: here.host.broker_epoch,
            subscription: to.subscription,
            leader_epoch: to.leader_epoch,
            next_offset: to.next_offset,
            last_epoch: to.last_epoch,
            credit_bytes: to.credit_bytes,
        };
        self.subscribe(here, to.leader, subscribe);
    }

    pub fn start_push(&mut self, here: &mut Here<'_>, push: Push) -> Option<Event> {
        // Usually reads from memory at once, sometimes from a disk that takes time.
        if self.rng.per_mille(100) {
            let at = self.now + self.disk_delay(here.broker, 300, 20 * MS);
            self.tell_replica(here.replica_id(), at, AtReplica::ReadDone(Box::new(push)));
            None
        } else {
            Some(self.push(here, push))
        }
    }

    /// Reads the records to push, sends them, and returns the resulting event.
    pub fn push(&mut self, here: &mut Here<'_>, push: Push) -> Event {
        let failed = |failure| {
            Event::PushFailed(event::PushFailed {
                follower: push.follower,
                subscription: push.subscription,
                failure,
            })
        };
        let pushed = |next, bytes| {
            Event::Pushed(event::Pushed {
                follower: push.follower,
                subscription: push.subscription,
                next,
                bytes,
            })
        };
        let leads = Role::Leader {
            leader_epoch: push.leader_epoch,
        };
        if here.own.replica.role() != leads {
            // The log may have been truncated since, and may now have other batches there.
            return failed(PushFailure::Stream);
        }
        let batches = match here.own.reader().push(&push).and_then(Read::wait) {
            // The log was emptied after the push was requested.
            Ok(records) if records.batches.is_empty() => return pushed(push.from, 0),
            Ok(records) => batches_of(&records.batches.chunks),
            Err(failure) => return failed(failure.for_push(&here.own.named.name)),
        };
        let next = batches.last().map_or(push.from, klamm_record::Batch::next_offset);
        let bytes = batches.iter().map(|batch| batch.size() as u64).sum();
        let message = Message::Batches(ReplicaBatches {
            leader: self.brokers[here.broker].node,
            lane: push.lane,
            subscription: push.subscription,
            leader_epoch: push.leader_epoch,
            from: push.from,
            batches,
            high_watermark: push.high_watermark,
            log_start: push.log_start,
        });
        self.send_to_follower(here, (push.follower, push.subscription), push.lane, message);
        pushed(next, bytes)
    }

    pub fn answer_follower(&mut self, here: &Here<'_>, answer: AnswerSubscribe) {
        let to = (answer.follower, answer.subscription);
        self.counts.recopies += u64::from(matches!(answer.answer, SubscribeAnswer::Recopy { .. }));
        // Sent on both lanes, so that it arrives before the batches on either lane.
        self.send_to_follower(here, to, Lane::CatchUp, Message::Answer(answer.clone()));
        self.send_to_follower(here, to, Lane::InSync, Message::Answer(answer));
    }

    fn send_to_follower(
        &mut self,
        here: &Here<'_>,
        (follower, subscription): (NodeId, SubscriptionNumber),
        lane: Lane,
        message: Message,
    ) {
        if let Some(connection) = here.host.connection_of(here.partition, follower, subscription) {
            self.send((connection, here.partition), Side::Follower, lane, message);
        }
    }
}
