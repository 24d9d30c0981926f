//! Tests of one replica, on node 1: events go in, and the exact effects are compared. Here are short helpers that
//! create them.

mod deletions;
mod demotion;
mod disk;
mod endorsements;
mod follower;
mod isolation;
mod isr;
mod leader;
mod mirroring;
mod nearest;
mod old_copies;
mod overload;
mod pursuit;
mod random;
mod recopy;
mod refusals;
mod tier;
mod transactions;

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_record::{Batch, BatchBuilder, BatchOptions, ProducerStamp};
use klamm_types::{
    BrokerEpoch, ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, Moment, NodeId, Offset, PartitionEpoch,
    ProducerEpoch, ProducerId, Sequence, Timestamp,
};

use crate::effect::RestartLog;
use crate::{
    Acknowledge, Acks, AppendId, BrokerState, BrokerView, Durability, Effect, Event, FlushId, Lane, Limits, Now,
    OpenedLog, Origin, PartitionView, Produce, ProduceError, Produced, ProducerTable, Replica, RequestId, Subscribe,
    SubscribeAnswer, SubscriptionNumber, effect, event,
};

pub const ME: NodeId = NodeId(1);

pub struct Stage {
    pub replica: Replica,
    pub now: Moment,
    pub view: PartitionView,
}

/// Three replicas, all in sync, nobody leads; broker epochs are 11, 12, 13.
pub fn view() -> PartitionView {
    let nodes = [1, 2, 3].map(NodeId);
    let broker = |node: NodeId| BrokerView {
        epoch: BrokerEpoch(10 + i64::from(node.0)),
        state: BrokerState::Active,
    };
    PartitionView {
        replicas: nodes.to_vec(),
        replication_factor: nodes.len(),
        isr: nodes.into_iter().collect(),
        brokers: nodes
            .into_iter()
            .map(|node| (node, broker(node)))
            .collect::<BTreeMap<_, _>>(),
        ..PartitionView::default()
    }
}

impl Stage {
    pub fn open(opened: OpenedLog) -> Stage {
        Stage {
            replica: Replica::open(ME, BrokerEpoch(11), Limits::default(), opened),
            now: Moment(1_000_000),
            view: view(),
        }
    }

    /// A replica whose process is not registered yet.
    pub fn unregistered(opened: OpenedLog) -> Stage {
        Stage {
            replica: Replica::open(ME, BrokerEpoch::NONE, Limits::default(), opened),
            now: Moment(1_000_000),
            view: view(),
        }
    }

    /// A log with `end` records of epoch 1, all flushed.
    pub fn with_log(end: i64, high_watermark: i64) -> Stage {
        let mut opened = OpenedLog {
            log_end: Offset(end),
            flushed: Offset(end),
            high_watermark: HighWatermark(high_watermark),
            ..OpenedLog::default()
        };
        if end > 0 {
            opened.epochs = [(LeaderEpoch(1), Offset(0))].into_iter().collect();
        }
        Stage::open(opened)
    }

    /// An empty log whose unflushed mark is on the disk.
    pub fn marked() -> Stage {
        Stage::open(OpenedLog {
            unflushed_mark: true,
            ..OpenedLog::default()
        })
    }

    /// Leads in epoch 5 over an empty log.
    pub fn leading() -> Stage {
        let mut stage = Stage::with_log(0, 0);
        stage.lead(5);
        stage
    }

    /// Leads in epoch 5 over an empty log, with both followers.
    pub fn with_followers() -> Stage {
        let mut stage = Stage::leading();
        stage.followers_join();
        stage
    }

    /// Leads in epoch 5 with `klamm.durability=replicated`, with both followers.
    pub fn leading_replicated(mut self) -> Stage {
        self.view.settings.durability = Durability::Replicated;
        self.lead(5);
        self.followers_join();
        self
    }

    pub fn step(&mut self, event: Event) -> Vec<Effect> {
        let now = Now {
            moment: self.now,
            wall: Timestamp(0),
        };
        let mut effects = Vec::new();
        self.replica.step(now, event, &mut effects);
        self.replica.validate().unwrap();
        effects
    }

    pub fn pass(&mut self, ms: u64) {
        self.now = self.now + Duration::from_millis(ms);
    }

    pub fn tick(&mut self) -> Vec<Effect> {
        self.step(Event::Tick)
    }

    /// Lets `ms` milliseconds pass, with the ticks that a shell would send. Returns the effects of all ticks.
    pub fn pass_ticking(&mut self, ms: u64) -> Vec<Effect> {
        let end = self.now + Duration::from_millis(ms);
        let mut effects = Vec::new();
        while let Some(due) = self.replica.next_deadline().filter(|&due| due <= end) {
            self.now = self.now.max(due);
            effects.extend(self.tick());
            if self.replica.next_deadline() == Some(due) {
                panic!("a tick at its deadline changes nothing: {due:?}");
            }
        }
        self.now = end;
        effects
    }

    /// Applies the next image, as changed by `change`.
    pub fn image(&mut self, change: impl FnOnce(&mut PartitionView)) -> Vec<Effect> {
        self.view.partition_epoch = PartitionEpoch(self.view.partition_epoch.0 + 1);
        change(&mut self.view);
        let view = self.view.clone().into();
        self.step(Event::MetadataChanged(view))
    }

    pub fn lead(&mut self, epoch: i32) -> Vec<Effect> {
        self.image(|view| {
            view.leader = Some(ME);
            view.leader_epoch = LeaderEpoch(epoch);
        })
    }

    pub fn follow(&mut self, leader: i32, epoch: i32) -> Vec<Effect> {
        self.image(|view| {
            view.leader = Some(NodeId(leader));
            view.leader_epoch = LeaderEpoch(epoch);
        })
    }

    pub fn produce(&mut self, request: u64, batch: Batch, acks: Acks) -> Vec<Effect> {
        self.step(Event::Produce(Box::new(Produce {
            request: RequestId(request),
            batch,
            acks,
            timeout: Duration::from_millis(100),
            origin: Origin::Client,
            disk_full: false,
            refusal: None,
        })))
    }

    pub fn written(&mut self, append: u64) -> Vec<Effect> {
        self.step(Event::AppendWritten {
            append: AppendId(append),
        })
    }

    pub fn flushed(&mut self, flush: u64, offset: i64) -> Vec<Effect> {
        self.step(Event::FlushedTo {
            flush: FlushId(flush),
            offset: Offset(offset),
        })
    }

    /// The append is written, and everything up to `next` is pushed to both followers.
    pub fn written_and_pushed(&mut self, append: u64, next: i64) {
        self.written(append);
        self.pushed(2, 1, next);
        self.pushed(3, 1, next);
    }

    /// Follower `node` subscribes in the leader's epoch.
    pub fn subscribe(&mut self, node: i32, number: u64, next: i64, last_epoch: i32) -> Vec<Effect> {
        let subscribe = self.subscription(node, number, next, last_epoch);
        self.step(Event::Subscribe(subscribe))
    }

    pub fn subscription(&self, node: i32, number: u64, next: i64, last_epoch: i32) -> Subscribe {
        Subscribe {
            follower: NodeId(node),
            broker_epoch: BrokerEpoch(10 + i64::from(node)),
            subscription: SubscriptionNumber(number),
            leader_epoch: self.view.leader_epoch,
            next_offset: Offset(next),
            last_epoch: LeaderEpoch(last_epoch),
            credit_bytes: 1 << 20,
        }
    }

    pub fn acknowledge(&mut self, node: i32, number: u64, written: i64, flushed: i64) -> Vec<Effect> {
        self.step(Event::Acknowledged(Acknowledge {
            follower: NodeId(node),
            broker_epoch: BrokerEpoch(10 + i64::from(node)),
            subscription: SubscriptionNumber(number),
            leader_epoch: self.view.leader_epoch,
            written: Offset(written),
            flushed: Offset(flushed),
            log_start: None,
            is_storing_endorsements: false,
            credit_bytes: 0,
        }))
    }

    /// Acknowledges everything below `end` on subscription 1, with the log start on the follower's disk.
    pub fn acknowledge_from(&mut self, node: i32, end: i64, log_start: i64) -> Vec<Effect> {
        self.step(Event::Acknowledged(Acknowledge {
            follower: NodeId(node),
            broker_epoch: BrokerEpoch(10 + i64::from(node)),
            subscription: SubscriptionNumber(1),
            leader_epoch: self.view.leader_epoch,
            written: Offset(end),
            flushed: Offset(end),
            log_start: Some(LogStartOffset(log_start)),
            is_storing_endorsements: false,
            credit_bytes: 0,
        }))
    }

    pub fn pushed(&mut self, node: i32, number: u64, next: i64) -> Vec<Effect> {
        self.step(Event::Pushed(event::Pushed {
            follower: NodeId(node),
            subscription: SubscriptionNumber(number),
            next: Offset(next),
            bytes: 100,
        }))
    }

    /// Appends `count` records, writes and flushes them, and has both followers acknowledge them.
    pub fn commit(&mut self, request: u64, append: u64, flush: u64, count: usize) -> Vec<Effect> {
        self.produce(request, plain(count), Acks::All);
        let end = self.replica.log.accepted.0;
        self.written_and_pushed(append, end);
        self.flushed(flush, end);
        self.acknowledge(2, 1, end, end);
        self.acknowledge(3, 1, end, end)
    }

    /// Followers 2 and 3 subscribe with number 1 at the end of the log and acknowledge all of it.
    pub fn followers_join(&mut self) {
        let end = self.replica.log.written.0;
        let epoch = self.replica.log.epochs.last_record_epoch(Offset(end)).0;
        for node in [2, 3] {
            self.subscribe(node, 1, end, epoch);
            self.acknowledge(node, 1, end, end);
        }
    }
}

fn build(count: usize, producer: ProducerStamp) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions {
        producer,
        ..BatchOptions::default()
    });
    for _ in 0..count {
        builder.append(Timestamp(77), None, Some(b"value"), &[]).unwrap();
    }
    builder.build().unwrap()
}

/// A batch without a producer id.
pub fn plain(count: usize) -> Batch {
    build(count, ProducerStamp::NONE)
}

/// A batch of producer 9.
pub fn sequenced(sequence: i32, count: usize) -> Batch {
    let producer = ProducerStamp {
        producer_id: ProducerId(9),
        producer_epoch: ProducerEpoch(0),
        base_sequence: Sequence(sequence),
    };
    build(count, producer)
}

pub fn completed(request: u64, base: i64, next: i64, epoch: i32) -> Effect {
    Effect::CompleteProduce {
        request: RequestId(request),
        result: Ok(Produced {
            base_offset: Offset(base),
            next_offset: Offset(next),
            leader_epoch: LeaderEpoch(epoch),
            log_append_time: Timestamp::NONE,
            log_start: LogStartOffset(0),
        }),
    }
}

pub fn failed(request: u64, code: ErrorCode, base: i64, log_start: i64) -> Effect {
    Effect::CompleteProduce {
        request: RequestId(request),
        result: Err(ProduceError {
            code,
            base_offset: Offset(base),
            log_start: LogStartOffset(log_start),
        }),
    }
}

pub fn answer(node: i32, number: u64, epoch: i32, answer: SubscribeAnswer) -> Effect {
    Effect::AnswerSubscribe(effect::AnswerSubscribe {
        follower: NodeId(node),
        subscription: SubscriptionNumber(number),
        leader_epoch: LeaderEpoch(epoch),
        answer,
    })
}

pub fn accepted(high_watermark: i64) -> SubscribeAnswer {
    SubscribeAnswer::Accepted {
        recopy_offset: Offset(0),
        high_watermark: HighWatermark(high_watermark),
        log_start: LogStartOffset(0),
        open_transactions: None,
        endorsements: Default::default(),
    }
}

/// A flush that somebody waits for.
pub fn flush(flush: u64, up_to: i64) -> Effect {
    Effect::Flush(effect::Flush {
        flush: FlushId(flush),
        up_to: Offset(up_to),
        lane: Lane::InSync,
    })
}

/// The log was truncated, and no producers are known.
pub fn truncated(local_start: i64, log_end: i64) -> Event {
    Event::Truncated(event::Truncated {
        local_start: klamm_types::LocalStartOffset(local_start),
        log_end: Offset(log_end),
        producers: Box::new(ProducerTable::new(Offset(log_end))),
    })
}

/// A restart of the log without producer state.
pub fn restart(at: i64) -> Effect {
    Effect::RestartLog(RestartLog {
        at: Offset(at),
        log_start: Offset(at).into(),
        producers: ProducerTable::new(Offset(at)),
    })
}

pub fn refused(error: ErrorCode, epoch: i32) -> SubscribeAnswer {
    SubscribeAnswer::Refused {
        error,
        leader_epoch: LeaderEpoch(epoch),
    }
}

/// The subscription in these effects: its number, the next offset, and the last epoch of the log.
pub fn subscribed(effects: &[Effect]) -> (SubscriptionNumber, Offset, LeaderEpoch) {
    let found = effects.iter().find_map(|effect| match effect {
        Effect::SubscribeTo(to) => Some((to.subscription, to.next_offset, to.last_epoch)),
        _ => None,
    });
    found.unwrap_or_else(|| panic!("no subscription in {effects:?}"))
}

/// Broker 2, which leads in epoch 5, answers a subscription.
pub fn answered(subscription: SubscriptionNumber, answer: SubscribeAnswer) -> Event {
    answered_in(5, subscription, answer)
}

/// Broker 2 answers a subscription that names this leader epoch.
pub fn answered_in(epoch: i32, subscription: SubscriptionNumber, answer: SubscribeAnswer) -> Event {
    Event::SubscribeAnswered(event::SubscribeAnswered {
        leader: NodeId(2),
        subscription,
        leader_epoch: LeaderEpoch(epoch),
        answer,
    })
}

/// The producers' answers among effects.
pub fn completions(effects: &[Effect]) -> Vec<Effect> {
    let answers = effects
        .iter()
        .filter(|effect| matches!(effect, Effect::CompleteProduce { .. }));
    answers.cloned().collect()
}
