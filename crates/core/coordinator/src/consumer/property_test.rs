//! With any network faults, a partition has one owner, live members are not fenced, and targets are balanced. Once the
//! network works again, every member reaches its target. A large group is stable soon after its last member has joined.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_types::{Moment, TopicId};

use super::test_world::{Client, Dice, heartbeat};
use crate::call::{Call, CallId};
use crate::settings::Settings;
use crate::shard::Event;
use crate::testing::{Bench, topics};
use crate::topics::Topics;

const SESSION: Duration = Duration::from_secs(10);

fn settings() -> Settings {
    Settings {
        consumer_session_timeout: SESSION,
        ..Settings::default()
    }
}

struct Scene {
    world: Bench,
    dice: Dice,
    clients: Vec<Client>,
    born: usize,
    partitions: [usize; 3],
}

impl Scene {
    fn new(seed: u64) -> Scene {
        let partitions = [5, 4, 3];
        Scene {
            world: Bench::new(settings(), cluster(partitions)),
            dice: Dice::new(seed),
            clients: Vec::new(),
            born: 0,
            partitions,
        }
    }

    fn born(&mut self) {
        self.born += 1;
        let id = format!("m{:03}", self.born);
        let client = match self.dice.below(4) {
            0 => Client::new(&id, &["t0"], ""),
            1 => Client::new(&id, &["t0", "t1"], ""),
            2 => Client::new(&id, &[], "t[0-9]"),
            _ => Client::new(&id, &["t1", "t2"], ""),
        };
        self.clients.push(client);
    }

    fn any(&mut self) -> Option<usize> {
        let count = self.clients.len() as u64;
        (count > 0).then(|| usize::try_from(self.dice.below(count)).unwrap())
    }

    /// Sends one heartbeat over the faulty network.
    fn beat(&mut self, index: usize) {
        let request = self.clients[index].request();
        if self.dice.chance(15) {
            self.clients[index].give_up();
            return;
        }
        let reply = self.world.beat(&request);
        while self.dice.chance(15) {
            self.world.beat(&request);
        }
        if self.dice.chance(20) {
            self.clients[index].give_up();
        } else {
            self.clients[index].hear(&request, &reply);
        }
    }

    fn step(&mut self) {
        match self.dice.below(100) {
            0..60 => {
                if let Some(index) = self.any() {
                    self.beat(index);
                }
            }
            60..80 => {
                if let Some(index) = self.any() {
                    self.clients[index].revoke();
                }
            }
            80..85 if self.clients.len() < 7 => self.born(),
            85..88 => {
                if let Some(index) = self.any() {
                    let client = self.clients.remove(index);
                    // The client leaves or crashes.
                    if self.dice.chance(50) {
                        self.world.beat(&heartbeat(&client.id, -1));
                    }
                }
            }
            88..91 => {
                if let Some(index) = self.any() {
                    let names: &[&str] = if self.dice.chance(50) {
                        &["t2"]
                    } else {
                        &["t0", "t1", "t2"]
                    };
                    let client = &mut self.clients[index];
                    client.names = names.iter().map(|name| (*name).to_owned()).collect();
                    client.must_repeat = true;
                }
            }
            91..93 => {
                let topic = usize::try_from(self.dice.below(3)).unwrap();
                self.partitions[topic] = (self.partitions[topic] + 1) % 12;
                self.world.set_topics(cluster(self.partitions));
            }
            93..95 => self.world.reload_compacted(&mut self.dice),
            _ => {
                let time = Duration::from_millis(self.dice.below(1000));
                self.world.pass(time);
            }
        }
        self.check();
    }

    /// Checks that clients only read partitions that they hold, and that none is read twice. `Shard::validate` has
    /// checked that the coordinator does not assign one twice.
    fn check(&self) {
        let mut reading: BTreeSet<(TopicId, i32)> = BTreeSet::new();
        for client in &self.clients {
            // A client that was removed but has not heard of it yet may still read.
            let Some(member) = self.world.group().and_then(|group| group.members.get(&client.id)) else {
                continue;
            };
            let held: BTreeSet<(TopicId, i32)> = member.held().collect();
            for (topic, partitions) in &client.owned {
                for partition in partitions {
                    assert!(
                        held.contains(&(*topic, *partition)),
                        "{} reads what is not its own",
                        client.id
                    );
                    assert!(reading.insert((*topic, *partition)), "{partition} is read twice");
                }
            }
        }
    }

    /// The network works again: after a limited number of heartbeats the group must be stable and correct.
    fn heal(&mut self) {
        const ROUNDS_MAX: usize = 12;
        // First let the sessions of crashed clients end.
        for _ in 0..12 {
            self.world.pass(Duration::from_secs(1));
            self.round();
        }
        let fenced: usize = self.clients.iter().map(|client| client.fenced).sum();
        for _ in 0..ROUNDS_MAX {
            self.round();
        }
        let again: usize = self.clients.iter().map(|client| client.fenced).sum();
        assert_eq!(again, fenced, "a member was fenced on a whole network");
        let Some(group) = self.world.group() else {
            assert!(self.clients.is_empty());
            return;
        };
        assert_eq!(group.members.len(), self.clients.len());
        if self.clients.is_empty() {
            assert_eq!(group.state(), "Empty");
            return;
        }
        assert_eq!(group.state(), "Stable", "{group:#?}");
        let mut wanted = BTreeSet::new();
        let mut owned = BTreeSet::new();
        for client in &self.clients {
            assert_eq!(client.owned, *group.targets[&client.id]);
            for (name, topic) in self.world.topics.iter() {
                if client.names.iter().any(|other| other == name) || !client.regex.is_empty() {
                    wanted.extend(
                        (0..topic.partitions.len()).map(|partition| (topic.id, i32::try_from(partition).unwrap())),
                    );
                }
            }
            for (topic, partitions) in &client.owned {
                owned.extend(partitions.iter().map(|partition| (*topic, *partition)));
            }
        }
        assert_eq!(owned, wanted);
    }

    fn round(&mut self) {
        for index in 0..self.clients.len() {
            let request = self.clients[index].request();
            let reply = self.world.beat(&request);
            self.clients[index].hear(&request, &reply);
            self.check();
            self.clients[index].revoke();
        }
    }
}

fn cluster(partitions: [usize; 3]) -> Topics {
    topics(&[
        ("t0", 1, partitions[0]),
        ("t1", 2, partitions[1]),
        ("t2", 3, partitions[2]),
    ])
}

/// Runs the scenes of 60 seeds, and names the one that failed.
pub(super) fn with_seeds<S>(scene: fn(u64) -> S, run: impl Fn(S)) {
    for seed in 0..60 {
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(scene(seed))));
        assert!(outcome.is_ok(), "seed {seed} failed");
    }
}

#[test]
fn a_partition_has_one_owner_and_all_get_their_targets_at_last() {
    with_seeds(Scene::new, |mut scene| {
        for _ in 0..250 {
            scene.step();
        }
        scene.heal();
    });
}

/// Time stands still, so no session ends, and no member may be fenced however many answers are lost.
#[test]
fn loss_and_repetition_never_fence_a_member() {
    with_seeds(Scene::new, |mut scene| {
        for _ in 0..4 {
            scene.born();
        }
        for _ in 0..300 {
            match scene.dice.below(10) {
                0..6 => {
                    let index = scene.any().unwrap();
                    scene.beat(index);
                }
                6..9 => {
                    let index = scene.any().unwrap();
                    scene.clients[index].revoke();
                }
                _ if scene.clients.len() < 7 => scene.born(),
                _ => scene.world.reload_compacted(&mut scene.dice),
            }
            scene.check();
        }
        assert!(scene.clients.iter().all(|client| client.fenced == 0));
    });
}

/// Old requests that arrive out of order may give the coordinator a wrong idea of what a member holds. They must never
/// make it assign a partition twice, remove a member, or fail.
#[test]
fn requests_out_of_order_break_nothing() {
    with_seeds(Scene::new, |mut scene| {
        let mut old = Vec::new();
        for _ in 0..5 {
            scene.born();
        }
        for _ in 0..200 {
            let index = scene.any().unwrap();
            if scene.dice.chance(30) && !old.is_empty() {
                let which = usize::try_from(scene.dice.below(old.len() as u64)).unwrap();
                let stale = &old[which];
                let members = scene.world.group().map(|group| group.members.len());
                scene.world.beat(stale);
                let after = scene.world.group().map(|group| group.members.len());
                assert!(after >= members);
            } else {
                let request = scene.clients[index].request();
                let reply = scene.world.beat(&request);
                scene.clients[index].hear(&request, &reply);
                old.push(request);
                if scene.dice.chance(50) {
                    scene.clients[index].revoke();
                }
            }
        }
    });
}

const MEMBERS: usize = 200;
const TOPICS: u128 = 10;

/// Members heartbeat at the interval that they are given. The time is simulated; nothing here waits or measures.
#[test]
fn two_hundred_members_share_500_partitions_within_a_second() {
    let names: Vec<String> = (0..TOPICS).map(|number| format!("topic-{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let described: Vec<(&str, u128, usize)> = names.iter().zip(1..).map(|(name, id)| (*name, id, 50)).collect();
    let mut world = Bench::new(Settings::default(), topics(&described));
    let mut clients: BTreeMap<usize, Client> = (0..MEMBERS)
        .map(|number| (number, Client::new(&format!("m{number:03}"), &names, "")))
        .collect();
    let mut due: BTreeSet<(Moment, usize)> = (0..MEMBERS)
        .map(|number| (world.at.moment + Duration::from_millis(5 * number as u64), number))
        .collect();
    let last_join = world.at.moment + Duration::from_millis(5 * (MEMBERS as u64 - 1));
    let mut calls = 0;
    while let Some((now, number)) = due.pop_first() {
        calls += 1;
        world.set_time(now);
        let client = clients.get_mut(&number).unwrap();
        let request = client.request();
        let call = Event::Call(CallId(calls), Call::ConsumerHeartbeat(Box::new(request.clone())));
        let decision = world.shard.decide(world.at, call);
        world.shard.apply(world.at, &decision.changes);
        let crate::Reply::ConsumerHeartbeat(reply) = &decision.replies[0].1 else {
            panic!("{decision:?}");
        };
        client.hear(&request, reply);
        let owned = client.owned.clone();
        client.revoke();
        let mut wait = Duration::from_millis(u64::try_from(reply.heartbeat_interval_ms).unwrap());
        if client.owned != owned {
            wait = Duration::from_millis(5);
        }
        due.insert((now + wait, number));
        if world.group().unwrap().state() == "Stable" && now >= last_join {
            break;
        }
    }
    world.shard.validate().unwrap();
    assert!(
        world.at.moment.since(last_join) < Duration::from_secs(1),
        "{:?}",
        world.at.moment.since(last_join)
    );
    let loads = clients
        .values()
        .map(|client| client.owned.values().map(BTreeSet::len).sum::<usize>());
    let (fewest, most) = (loads.clone().min(), loads.max());
    assert!(fewest >= Some(2) && most <= Some(3), "{fewest:?} {most:?}");
    assert!(calls < 20_000, "{calls} heartbeats");
}
