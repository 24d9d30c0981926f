//! A shard of transactions with a log, a clock and leaders that write markers when they are told to.

use std::sync::Arc;
use std::time::Duration;

use klamm_types::{ErrorCode, Moment, ProducerEpoch, ProducerId, Timestamp};

use super::{
    AddPartitions, Call, Change, Effect, End, Event, Init, MarkerAnswer, MarkersAnswered, Partitions, Record, Reply,
    Settings, Shard, State, TransactionVersion, partitions,
};
use crate::batch::{BatchKind, Outcome, Producer};
use crate::call::CallId;
use crate::serving::Coordinator;
use crate::shard::At;

pub const WALL: i64 = 1_700_000_000_000;
pub const COORDINATOR_EPOCH: i32 = 4;

/// See the module.
pub struct Bench {
    pub shard: Shard,
    pub at: At,
    /// As they are in the log.
    pub log: Vec<Record>,
    pub inbox: Vec<(CallId, Reply)>,
    pub effects: Vec<Effect>,
    settings: Arc<Settings>,
    calls: u64,
    producer_ids: i64,
}

impl Bench {
    pub fn new() -> Bench {
        let settings = Arc::new(Settings::default());
        let mut bench = Bench {
            shard: Shard::new(settings.clone(), COORDINATOR_EPOCH),
            at: At {
                wall: Timestamp(WALL),
                pauses_expiry: false,
                ..At::default()
            },
            log: Vec::new(),
            inbox: Vec::new(),
            effects: Vec::new(),
            settings,
            calls: 0,
            producer_ids: 100,
        };
        bench.provide();
        bench
    }

    fn provide(&mut self) {
        while self.shard.needs_producer_ids() {
            self.producer_ids += 1;
            self.step(Event::ProducerIds(vec![ProducerId(self.producer_ids)]));
        }
    }

    pub fn step(&mut self, event: Event) {
        let is_tick = event == Event::Tick;
        let decided = self.shard.decide(self.at, event);
        self.shard.apply(self.at, &decided.changes);
        if is_tick {
            self.shard.ticked(self.at);
        }
        for change in decided.changes {
            if let Change::Record(record) = change {
                let (key, value) = record.to_bytes().unwrap();
                self.log.push(Record::from_bytes(Some(&key), value.as_ref()).unwrap());
            }
        }
        self.inbox.extend(decided.replies);
        self.effects.extend(decided.effects);
        if let Err(broken) = self.shard.validate() {
            panic!("{broken}: {:#?}", self.shard);
        }
    }

    pub fn call(&mut self, call: Call) -> CallId {
        self.calls += 1;
        let id = CallId(self.calls);
        self.step(Event::Call(id, call));
        self.provide();
        id
    }

    /// The answer to a call, if there is one by now.
    pub fn answer_to(&mut self, id: CallId) -> Option<Reply> {
        let place = self.inbox.iter().position(|(call, _)| *call == id)?;
        Some(self.inbox.remove(place).1)
    }

    /// Makes a call that is answered at once.
    pub fn answer(&mut self, call: Call) -> Reply {
        let id = self.call(call);
        self.answer_to(id).expect("the call is answered at once")
    }

    /// All leaders that have been asked answer. Returns the markers as text.
    pub fn write_markers(&mut self, answer: MarkerAnswer) -> Vec<String> {
        let mut told = Vec::new();
        for effect in std::mem::take(&mut self.effects) {
            let Effect::WriteMarkers {
                id, marker, partitions, ..
            } = effect;
            assert_eq!(marker.coordinator_epoch, COORDINATOR_EPOCH);
            let (producer, outcome) = (marker.producer, marker.outcome);
            for (topic, partition) in partitions::each(&partitions) {
                told.push(format!(
                    "{topic}-{partition} {outcome:?} {}/{}",
                    producer.id, producer.epoch
                ));
            }
            let answers = partitions::each(&partitions).map(|(topic, partition)| (topic.to_owned(), partition, answer));
            self.step(Event::MarkersAnswered(MarkersAnswered {
                id,
                producer,
                partitions: answers.collect(),
            }));
        }
        told
    }

    /// Lets time pass, with ticks when they are due.
    pub fn pass(&mut self, duration: Duration) {
        let end = self.at.moment + duration;
        while let Some(due) = self.shard.next_deadline().filter(|due| *due <= end) {
            self.set_time(due.max(self.at.moment));
            self.step(Event::Tick);
        }
        self.set_time(end);
    }

    fn set_time(&mut self, moment: Moment) {
        let passed = moment.since(self.at.moment).as_millis();
        self.at.wall.0 += i64::try_from(passed).unwrap();
        self.at.moment = moment;
    }

    /// Another coordinator loads the log.
    pub fn reload(&mut self) {
        let mut shard = Shard::new(self.settings.clone(), COORDINATOR_EPOCH);
        for record in &self.log {
            let (key, value) = record.to_bytes().unwrap();
            shard
                .replay(self.at, BatchKind::Plain, Some(&key), value.as_ref())
                .unwrap();
        }
        shard.start(self.at);
        self.shard = shard;
        self.effects.clear();
        self.inbox.clear();
        self.provide();
    }

    pub fn state(&self) -> State {
        self.shard.transaction("t").expect("the id is known").state
    }

    pub fn init(&mut self, current: Producer) -> (ErrorCode, Producer) {
        match self.answer(init(current)) {
            Reply::Init(error, producer) => (error, producer),
            other => panic!("{other:?}"),
        }
    }

    pub fn add(&mut self, producer: Producer) -> ErrorCode {
        match self.answer(add(producer, &[0])) {
            Reply::AddPartitions(error) => error,
            other => panic!("{other:?}"),
        }
    }

    pub fn end(&mut self, producer: Producer, outcome: Outcome, version: i16) -> (ErrorCode, Producer) {
        match self.answer(end(producer, outcome, version)) {
            Reply::End(error, producer) => (error, producer),
            other => panic!("{other:?}"),
        }
    }
}

pub fn producer(id: i64, epoch: i16) -> Producer {
    Producer {
        id: ProducerId(id),
        epoch: ProducerEpoch(epoch),
    }
}

pub fn init(current: Producer) -> Call {
    Call::Init(Init {
        id: "t".into(),
        timeout_ms: 60_000,
        current,
        version: 5,
    })
}

pub fn topic(partitions: &[i32]) -> Partitions {
    Partitions::from([("orders".to_owned(), partitions.iter().copied().collect())])
}

pub fn add(producer: Producer, partitions: &[i32]) -> Call {
    Call::AddPartitions(AddPartitions {
        id: "t".into(),
        producer,
        partitions: topic(partitions),
        transaction_version: TransactionVersion::V1,
        version: 3,
        connection: None,
    })
}

pub fn end(producer: Producer, outcome: Outcome, version: i16) -> Call {
    Call::End(End {
        id: "t".into(),
        producer,
        outcome,
        version,
        connection: None,
    })
}
