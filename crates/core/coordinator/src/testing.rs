//! A shard with a log and a clock, for tests: events go in, decisions come out, and every step is validated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{ErrorCode, Moment, Timestamp, TopicId};

use crate::call::{Call, CallId, Client};
use crate::draft::Decision;
use crate::group::Change;
use crate::history::Happened;
use crate::memory::Memory;
use crate::record::Record;
use crate::reply::{Joined, Reply};
use crate::settings::Settings;
use crate::shard::{At, Event, Shard, TopicsAge};
use crate::topics::{Topic, Topics};

/// The wall clock time at moment 0.
pub const WALL: i64 = 1_700_000_000_000;

/// See the module.
pub struct Bench {
    pub shard: Shard,
    pub at: At,
    pub topics: Arc<Topics>,
    /// All records ever decided.
    pub log: Vec<Record>,
    pub history: Vec<Happened>,
    /// All answers that [`Bench::answer`] has not returned.
    pub inbox: Vec<(CallId, Reply)>,
    settings: Arc<Settings>,
    calls: u64,
}

impl Bench {
    pub fn new(settings: Settings, topics: Topics) -> Bench {
        let (settings, topics) = (Arc::new(settings), Arc::new(topics));
        let mut shard = Shard::new(settings.clone(), topics.clone());
        let at = At {
            wall: Timestamp(WALL),
            pauses_expiry: false,
            ..At::default()
        };
        shard.start(at);
        Bench {
            shard,
            at,
            topics,
            log: Vec::new(),
            history: Vec::new(),
            inbox: Vec::new(),
            settings,
            calls: 0,
        }
    }

    /// Makes a call now. Its id is its number, which also serves as the random bits.
    pub fn call(&mut self, call: Call) -> (CallId, Decision) {
        self.calls += 1;
        self.at.draw = u128::from(self.calls);
        let id = CallId(self.calls);
        (id, self.step(Event::Call(id, call)))
    }

    /// Makes a call that is answered at once, and returns the answer.
    pub fn answer(&mut self, call: Call) -> Reply {
        let (id, _) = self.call(call);
        let place = self.inbox.iter().rposition(|(call, _)| *call == id);
        self.inbox.remove(place.expect("the call is answered at once")).1
    }

    pub fn set_topics(&mut self, topics: Topics) -> Decision {
        self.topics = Arc::new(topics);
        self.shard.set_topics(self.topics.clone(), TopicsAge::Current);
        self.step(Event::TopicsChanged)
    }

    /// Decides an event and applies the decision.
    pub fn step(&mut self, event: Event) -> Decision {
        let ticks = event == Event::Tick;
        let decision = self.shard.decide(self.at, event);
        self.shard.apply(self.at, &decision.changes);
        if ticks {
            self.shard.ticked(self.at);
        }
        self.log.extend(records(&decision));
        let happened = decision.history.iter().map(|entry| entry.happened.clone());
        self.history.extend(happened);
        self.inbox.extend(decision.replies.iter().cloned());
        self.validate();
        decision
    }

    /// Lets time pass, with ticks when they are due. Returns the decisions of the ticks.
    pub fn pass(&mut self, duration: Duration) -> Vec<(Moment, Decision)> {
        let end = self.at.moment + duration;
        let mut decisions = Vec::new();
        while let Some(deadline) = self.shard.next_deadline().filter(|deadline| *deadline <= end) {
            self.set_time(deadline.max(self.at.moment));
            let decision = self.step(Event::Tick);
            decisions.push((self.at.moment, decision));
            let now = self.at.moment;
            let here = decisions.iter().rev().take_while(|(moment, _)| *moment == now);
            assert!(here.count() < 100, "it does not come to rest");
        }
        self.set_time(end);
        decisions
    }

    /// The coordinator is suspended and notices it.
    pub fn sleep(&mut self, duration: Duration) {
        self.set_time(self.at.moment + duration);
        self.shard.restart_waits(self.at);
        self.validate();
    }

    /// The coordinator moves: another one loads the log.
    pub fn reload(&mut self) {
        let mut shard = Shard::new(self.settings.clone(), self.topics.clone());
        shard.set_memory(self.shard.memory());
        for record in &self.log {
            shard.replay(self.at, record.clone());
        }
        shard.start(self.at);
        self.shard = shard;
        self.validate();
    }

    /// Changes the settings and reloads.
    pub fn reload_with(&mut self, settings: Settings) {
        self.settings = Arc::new(settings);
        self.reload();
    }

    /// The node has a budget of 100 bytes, holds `used_bytes`, and has loaded nothing.
    pub fn fill_memory(&mut self, used_bytes: usize) {
        self.shard.set_memory(memory(used_bytes));
    }

    pub fn set_time(&mut self, moment: Moment) {
        self.at.moment = moment;
        self.at.wall = Timestamp(WALL + i64::try_from(moment.0 / 1000).expect("tests are short"));
    }

    fn validate(&self) {
        if let Err(broken) = self.shard.validate() {
            panic!("{broken}: {:#?}", self.shard);
        }
    }
}

/// See [`Bench::fill_memory`].
pub fn memory(used_bytes: usize) -> Memory {
    Memory {
        budget_bytes: 100,
        used_bytes,
        loaded_bytes: 0,
    }
}

/// The records of a decision.
pub fn records(decision: &Decision) -> Vec<Record> {
    let record = |change: &Change| match change {
        Change::Record(record) => Some(record.clone()),
        Change::InTransaction { .. } | Change::EndTransaction(_) | Change::Transient { .. } => None,
    };
    decision.changes.iter().filter_map(record).collect()
}

/// The answer to the JoinGroup of a follower.
pub fn joined(member: &str, generation: i32) -> Joined {
    Joined {
        error: ErrorCode::None,
        generation,
        protocol_type: Some("consumer".to_owned()),
        protocol: Some("range".to_owned()),
        leader: String::new(),
        skip_assignment: false,
        member: member.to_owned(),
        members: Vec::new(),
    }
}

/// The answer to a refused JoinGroup.
pub fn turned_away(member: &str, error: ErrorCode) -> Joined {
    Joined {
        error,
        generation: -1,
        protocol_type: None,
        protocol: None,
        ..joined(member, -1)
    }
}

/// A client on this machine.
pub fn client(id: &str) -> Client {
    Client {
        id: id.to_owned(),
        host: "/127.0.0.1".to_owned(),
    }
}

/// Topics by name, id and number of partitions, without racks.
pub fn topics(described: &[(&str, u128, usize)]) -> Topics {
    let mut topics = Topics::default();
    for (name, id, partitions) in described {
        let topic = Topic {
            id: TopicId::from_u128(*id),
            partitions: vec![BTreeSet::new(); *partitions],
        };
        topics.insert((*name).to_owned(), topic);
    }
    topics
}
