//! The transaction coordinator: passes calls, answers and the time to the shard, and sends its markers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_coordinator::transactions::{
    Call, Effect, Event, MarkerAnswer, MarkersAnswered, Reply, Settings, Shard, TransactionVersion,
};
use klamm_coordinator::{At, BatchKind, CallId, Coordinator, Marker, Producer};
use klamm_invariants::core_orderings;
use klamm_replication::Event as AtLeader;
use klamm_replication::event::TransactionVerified;
use klamm_types::{ErrorCode, Moment, ProducerId, Timestamp};

use super::{Answer, AtTransactions, Caller, Marked, TIMEOUT, batch_of, hears};
use crate::metadata::OFFSETS_TOPIC;
use crate::plan::{MS, Time};
use crate::world::{AtProcess, AtReplica, CallAsked, GroupCaller, SimEvent, World};

pub const FIRST_PRODUCER_ID: i64 = 1_000_000;

/// See the module.
#[derive(Debug)]
pub struct TransactionCoordinator {
    shard: Shard,
    epoch: i32,
    /// The newest record of each key.
    log: BTreeMap<Bytes, Option<Bytes>>,
    open: BTreeMap<CallId, Caller>,
    calls: u64,
    producer_ids: i64,
    /// Markers that no leader has answered yet: transactional id, producer and partition.
    markers: BTreeMap<u64, (String, Producer, String, i32)>,
    tick_at: Option<Time>,
}

impl Default for TransactionCoordinator {
    fn default() -> TransactionCoordinator {
        TransactionCoordinator {
            shard: Shard::new(settings(), 0),
            epoch: 0,
            log: BTreeMap::new(),
            open: BTreeMap::new(),
            calls: 0,
            producer_ids: FIRST_PRODUCER_ID,
            markers: BTreeMap::new(),
            tick_at: None,
        }
    }
}

impl TransactionCoordinator {
    pub fn what_is_open(&self) -> Option<String> {
        let mut open = self.shard.transactions();
        let (id, transaction) = open.find(|(_, transaction)| !transaction.state.is_over())?;
        Some(format!("the transaction of {id} is {}", transaction.state.name()))
    }
}

fn settings() -> Arc<Settings> {
    Arc::new(Settings {
        wait_max: Duration::from_millis(60),
        marker_pause: Duration::from_millis(5),
        ..Settings::default()
    })
}

impl World {
    fn transaction_time(&mut self) -> At {
        At {
            moment: Moment(self.now),
            wall: Timestamp(1_700_000_000_000 + (self.now / 1000) as i64),
            pauses_expiry: false,
            draw: self.random(),
        }
    }

    pub(super) fn transaction_called(&mut self, caller: Caller, call: Call) {
        let own = &mut self.transactions.coordinator;
        own.calls += 1;
        let id = CallId(own.calls);
        own.open.insert(id, caller);
        self.decide_transaction(Event::Call(id, call));
    }

    pub(super) fn transaction_tick(&mut self) {
        let now = self.now;
        let own = &mut self.transactions.coordinator;
        if own.tick_at.take_if(|due| *due <= now).is_some() {
            self.decide_transaction(Event::Tick);
        }
    }

    pub(super) fn marker_answered(&mut self, attempt: u64, answer: MarkerAnswer) {
        let Some((id, producer, topic, partition)) = self.transactions.coordinator.markers.remove(&attempt) else {
            return;
        };
        let partitions = vec![(topic, partition, answer)];
        self.decide_transaction(Event::MarkersAnswered(MarkersAnswered {
            id,
            producer,
            partitions,
        }));
    }

    pub(super) fn restart_transaction_coordinator(&mut self) {
        if self.healed_at.is_some() {
            return;
        }
        let again = self.rng.between(50 * MS, 600 * MS);
        self.after(again, SimEvent::Transactions(AtTransactions::Restart));
        let at = self.transaction_time();
        let own = &mut self.transactions.coordinator;
        own.epoch += 1;
        own.open.clear();
        own.markers.clear();
        own.shard = Shard::new(settings(), own.epoch);
        let mut result = Ok(());
        for (key, value) in &own.log {
            result = result.and(own.shard.replay(at, BatchKind::Plain, Some(key), value.as_ref()));
        }
        own.shard.start(at);
        self.hold(result.map_err(|problem| core_orderings(format!("a record of a transaction: {problem}"))));
        self.say(format_args!("transactions"), format_args!("another coordinator"));
        self.set_transaction_tick();
    }

    fn decide_transaction(&mut self, event: Event) {
        let at = self.transaction_time();
        let told = self.trace.is_on().then(|| format!("{event:?}"));
        self.say(
            format_args!("transactions"),
            format_args!("<- {}", told.unwrap_or_default()),
        );
        let own = &mut self.transactions.coordinator;
        while own.shard.needs_producer_ids() {
            own.producer_ids += 1;
            let given = own
                .shard
                .decide(at, Event::ProducerIds(vec![ProducerId(own.producer_ids)]));
            own.shard.apply(at, &given.changes);
        }
        let is_tick = event == Event::Tick;
        let decided = own.shard.decide(at, event);
        own.shard.apply(at, &decided.changes);
        if is_tick {
            own.shard.ticked(at);
        }
        let mut valid = own.shard.validate();
        for change in &decided.changes {
            match Shard::written(change) {
                Ok(Some(written)) => own.log.extend(written.record),
                Ok(None) => {}
                Err(problem) => valid = Err(problem.to_string()),
            }
        }
        self.hold(valid.map_err(core_orderings));
        for (call, reply) in decided.replies {
            self.answer_transaction(call, reply);
        }
        for Effect::WriteMarkers {
            id,
            marker,
            transaction_version,
            partitions,
            ..
        } in decided.effects
        {
            for (topic, numbers) in partitions {
                for partition in numbers {
                    self.send_marker(&id, (marker, transaction_version), (topic.clone(), partition));
                }
            }
        }
        self.set_transaction_tick();
    }

    fn set_transaction_tick(&mut self) {
        let soonest = self.now + 100;
        let own = &mut self.transactions.coordinator;
        let due = own.shard.next_deadline().map(|moment| moment.0.max(soonest));
        if let Some(due) = due.filter(|due| own.tick_at.is_none_or(|set| *due < set)) {
            own.tick_at = Some(due);
            self.at(due, SimEvent::Transactions(AtTransactions::Tick));
        }
    }

    fn answer_transaction(&mut self, call: CallId, reply: Reply) {
        let caller = self.transactions.coordinator.open.remove(&call);
        let Some(caller) = caller.filter(|_| !self.is_lost_now()) else {
            return;
        };
        let at = self.now + self.rng.delay(300, 12 * MS);
        match caller {
            Caller::Producer { producer, attempt } => {
                self.at(at, hears(producer, attempt, Answer::Coordinator(reply)));
            }
            Caller::Leader {
                replica_id,
                life,
                attempt,
            } => {
                let error = match &reply {
                    Reply::Verify(answers) => answers.first().map_or(ErrorCode::None, |(_, _, error)| *error),
                    Reply::AddPartitions(error) => *error,
                    _ => ErrorCode::UnknownServerError,
                };
                let result = if error.is_error() { Err(error) } else { Ok(()) };
                let event = AtLeader::TransactionVerified(TransactionVerified { attempt, result });
                let what = AtProcess::Replica(replica_id.partition, AtReplica::Event(Box::new(event)));
                let broker = replica_id.broker;
                self.at(at, SimEvent::Process { broker, life, what });
            }
        }
    }

    fn send_marker(
        &mut self,
        id: &str,
        (marker, transaction_version): (Marker, TransactionVersion),
        (topic, partition): (String, i32),
    ) {
        self.attempts += 1;
        let attempt = self.attempts;
        let own = &mut self.transactions.coordinator;
        let of_groups = topic == OFFSETS_TOPIC;
        let waits = (id.to_owned(), marker.producer, topic, partition);
        own.markers.insert(attempt, waits);
        let late = AtTransactions::MarkerAnswered {
            attempt,
            answer: MarkerAnswer::Failed(ErrorCode::RequestTimedOut),
        };
        self.after(TIMEOUT, SimEvent::Transactions(late));
        let wall = Timestamp(1_700_000_000_000 + (self.now / 1000) as i64);
        let batch = match batch_of(BatchKind::Marker(marker), &[], wall) {
            Ok(batch) => batch,
            Err(problem) => return self.hold(Err(core_orderings(problem))),
        };
        let marked = Marked {
            attempt,
            batch,
            transaction_version,
        };
        let (partition, what) = if of_groups {
            let caller = GroupCaller::Marker { attempt };
            let call = klamm_coordinator::Call::EndTransaction(marker, transaction_version);
            let called = AtReplica::Called(Box::new(CallAsked { caller, call }));
            (self.controller.offsets_partition(), called)
        } else {
            (partition as usize, AtReplica::Marked(Box::new(marked)))
        };
        let broker = self.guess_target(partition);
        let life = self.brokers[broker].life;
        let at = self.now + self.rng.delay(300, 12 * MS);
        if !self.is_lost_now() {
            let what = AtProcess::Replica(partition, what);
            self.at(at, SimEvent::Process { broker, life, what });
        }
    }
}
