//! A consumer of the KIP-848 protocol. It has one heartbeat in flight at a time, and reports the partitions that it
//! owns.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_types::{ErrorCode, Moment, TopicId};
use rand::RngExt;
use rand::rngs::StdRng;

use super::member::{Act, Answer, Caller, Claim, Member, process};
use super::{GROUP, TOPIC};
use crate::call::{Call, Client, ConsumerHeartbeat, FetchOffsets, MemberIdChoice, PartitionsByTopic};
use crate::reply::{ConsumerHeartbeatReply, FetchedOffsets, Reply};

const BACKOFF: Duration = Duration::from_millis(300);
/// The longest pause between heartbeats, so that records are processed regularly.
const PACE_MAX: Duration = Duration::from_secs(3);

/// See the module.
#[derive(Debug)]
pub struct Consumer {
    name: String,
    instance: Option<String>,
    topic: TopicId,
    /// The member id of this process.
    member: String,
    runs: u32,
    epoch: i32,
    /// Each partition with the epoch in which it was assigned.
    owned: BTreeMap<i32, i32>,
    positions: BTreeMap<i32, i64>,
    /// Whether a heartbeat is in flight.
    waits: bool,
    /// The epoch in which offsets were requested, until the answer arrives.
    asked: Option<i32>,
    /// Whether the next heartbeat contains all fields.
    says_all: bool,
    stopped: bool,
    wake: Option<Moment>,
}

impl Consumer {
    pub fn new(name: String, instance: Option<String>, topic: TopicId, random: &mut StdRng) -> Consumer {
        let mut consumer = Consumer {
            name,
            instance,
            topic,
            member: String::new(),
            runs: 0,
            epoch: 0,
            owned: BTreeMap::new(),
            positions: BTreeMap::new(),
            waits: false,
            asked: None,
            says_all: true,
            stopped: false,
            wake: None,
        };
        consumer.crash(Moment(random.random_range(0..10_000_000)));
        consumer
    }

    /// Gives up all partitions and joins again with the same member id.
    fn rejoin(&mut self, now: Moment) {
        self.epoch = 0;
        self.owned.clear();
        self.positions.clear();
        self.asked = None;
        self.says_all = true;
        self.wake = Some(now + BACKOFF);
    }

    fn heartbeat(&mut self) -> Call {
        let joins = self.epoch == 0;
        let all = std::mem::take(&mut self.says_all) || joins;
        let owned: BTreeSet<i32> = self.owned.keys().copied().collect();
        let owned: PartitionsByTopic = if owned.is_empty() {
            BTreeMap::new()
        } else {
            [(self.topic, owned)].into()
        };
        Call::ConsumerHeartbeat(Box::new(ConsumerHeartbeat {
            group: GROUP.to_owned(),
            member: self.member.clone(),
            member_id: MemberIdChoice::Client,
            member_epoch: self.epoch,
            instance: self.instance.clone(),
            rack: None,
            client: Client {
                id: self.name.clone(),
                host: "/127.0.0.1".to_owned(),
            },
            rebalance_timeout_ms: if all { 15_000 } else { -1 },
            subscribed_names: all.then(|| vec![TOPIC.to_owned()]),
            subscribed_regex: None,
            server_assignor: None,
            owned: Some(owned),
        }))
    }

    fn fetch(&self) -> Option<Call> {
        let missing: Vec<i32> = self
            .owned
            .keys()
            .copied()
            .filter(|own| !self.positions.contains_key(own))
            .collect();
        if missing.is_empty() || self.asked.is_some() {
            return None;
        }
        Some(self.caller().fetch(missing))
    }

    fn caller(&self) -> Caller<'_> {
        Caller {
            member: &self.member,
            instance: self.instance.as_deref(),
            epoch: self.epoch,
        }
    }

    fn heard(&mut self, now: Moment, reply: &ConsumerHeartbeatReply) {
        match reply.error {
            ErrorCode::None => {
                self.epoch = reply.member_epoch;
                if let Some(assignment) = &reply.assignment {
                    let assigned = assignment.get(&self.topic).cloned().unwrap_or_default();
                    self.owned.retain(|partition, _| assigned.contains(partition));
                    self.positions.retain(|partition, _| assigned.contains(partition));
                    for partition in assigned {
                        self.owned.entry(partition).or_insert(self.epoch);
                    }
                }
                let interval = u64::try_from(reply.heartbeat_interval_ms).expect("an interval is not negative");
                self.wake = Some(now + Duration::from_millis(interval).min(PACE_MAX));
            }
            ErrorCode::FencedInstanceId => {
                self.rejoin(now);
                self.stopped = true;
                self.wake = None;
            }
            _ => self.rejoin(now),
        }
    }

    fn fetched(&mut self, asked: &FetchOffsets, fetched: &FetchedOffsets) {
        for fetched in fetched.topics.iter().flat_map(|topic| &topic.partitions) {
            let given = self.owned.get(&fetched.partition);
            if fetched.error == ErrorCode::None && given.is_some_and(|given| *given <= asked.member_epoch) {
                self.positions.entry(fetched.partition).or_insert(fetched.offset.max(0));
            }
        }
    }
}

impl Member for Consumer {
    fn next_wake(&self) -> Option<Moment> {
        self.wake
    }

    fn wake(&mut self, now: Moment, random: &mut StdRng) -> Act {
        self.wake = None;
        let mut act = Act::default();
        if self.stopped {
            return act;
        }
        act.processed = process(&mut self.positions, random);
        if !self.positions.is_empty() {
            act.calls.push(self.caller().commit(9, &self.positions));
        }
        if let Some(fetch) = self.fetch() {
            self.asked = Some(self.epoch);
            act.calls.push(fetch);
        }
        if self.waits {
            self.wake = Some(now + PACE_MAX);
        } else {
            self.waits = true;
            act.calls.push(self.heartbeat());
        }
        act
    }

    fn hear(&mut self, now: Moment, call: &Call, answer: &Answer) {
        match (call, answer) {
            _ if self.stopped => {}
            (Call::ConsumerHeartbeat(said), answer) if said.member == self.member => {
                self.waits = false;
                match answer {
                    Answer::Reply(Reply::ConsumerHeartbeat(reply)) => self.heard(now, reply),
                    _ => {
                        self.says_all = true;
                        self.wake = Some(now + BACKOFF);
                    }
                }
            }
            (Call::FetchOffsets(asked), answer) if asked.member.as_ref() == Some(&self.member) => {
                self.asked = None;
                if let Answer::Reply(Reply::FetchOffsets(fetched)) = answer {
                    self.fetched(asked, fetched);
                }
            }
            _ => {}
        }
    }

    fn crash(&mut self, now: Moment) {
        self.rejoin(now);
        self.runs += 1;
        self.member = format!("{}-run-{}", self.name, self.runs);
        self.waits = false;
        self.stopped = false;
    }

    fn act_no_more_at_random(&mut self) {}

    fn stop(&mut self) -> Option<Call> {
        self.stopped = true;
        self.wake = None;
        self.epoch = -1;
        self.owned.clear();
        let mut goodbye = self.heartbeat();
        if let Call::ConsumerHeartbeat(heartbeat) = &mut goodbye {
            heartbeat.owned = None;
            heartbeat.subscribed_names = None;
        }
        Some(goodbye)
    }

    fn claim(&self) -> Option<Claim> {
        (!self.stopped && self.epoch > 0).then(|| Claim {
            owner: self.instance.clone().unwrap_or_else(|| self.member.clone()),
            epoch: self.epoch,
            partitions: self.owned.keys().copied().collect(),
        })
    }
}
