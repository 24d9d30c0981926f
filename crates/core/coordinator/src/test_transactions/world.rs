//! The simulated world of a history: time, the network, both coordinators, leaders and producers.

mod coordinators;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{ErrorCode, Moment, ProducerId, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::leader::Leader;
use super::producer::{Client, PARTITIONS, Request, Step, Then};
use crate::batch::{Marker, Outcome, Producer};
use crate::call::{Call, CallId};
use crate::logged::Logged;
use crate::reply::Reply;
use crate::serving::Told;
use crate::settings::Settings;
use crate::shard::{At, Event, Shard};
use crate::testing::topics;
use crate::transactions::{self, Effect, MarkerAnswer, MarkersAnswered, TransactionVersion};

/// How long a producer waits for an answer. By then the call was carried out or is lost.
const TIMEOUT: Duration = Duration::from_secs(8);
const IDS: [&str; 2] = ["a", "b"];

/// What happens at some time.
#[derive(Clone, Debug)]
enum Happening {
    /// A request of a producer arrives.
    Request {
        client: usize,
        ticket: u64,
        request: Request,
    },
    Answer {
        client: usize,
        ticket: u64,
        error: ErrorCode,
        next: Option<Producer>,
    },
    /// The producer sends its request, unless it has had the answer to this ticket.
    Send {
        client: usize,
        ticket: u64,
    },
    Marker {
        run: i32,
        id: String,
        marker: (Marker, TransactionVersion),
        topic: String,
        partition: i32,
    },
    MarkerAnswered {
        run: i32,
        answer: MarkersAnswered,
    },
    TransactionsCommit {
        run: i32,
    },
    GroupsCommit {
        run: i32,
    },
    Mishap,
}

/// Who waits for an answer of the group coordinator.
#[derive(Clone, Debug)]
enum Caller {
    Client(usize, u64),
    Transactions { run: i32, id: String, producer: Producer },
}

/// What has happened, so that no history passes because nothing did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    committed: u64,
    aborted: u64,
    fenced: u64,
    loaded: u64,
}

impl Counts {
    pub fn add(&mut self, other: Counts) {
        self.committed += other.committed;
        self.aborted += other.aborted;
        self.fenced += other.fenced;
        self.loaded += other.loaded;
    }

    pub fn is_varied(&self) -> bool {
        self.committed.min(self.aborted).min(self.fenced).min(self.loaded) > 100
    }
}

/// See the module.
pub struct World {
    random: StdRng,
    at: At,
    happenings: BTreeMap<(Moment, u64), Happening>,
    number: u64,
    is_calm: bool,
    transactions: Logged<transactions::Shard>,
    /// Counts the loads, and is the coordinator's epoch.
    transactions_run: i32,
    groups: Logged<Shard>,
    groups_run: i32,
    asked: BTreeMap<CallId, (usize, u64)>,
    asked_groups: BTreeMap<CallId, Caller>,
    leaders: [Leader; PARTITIONS.len()],
    clients: Vec<Client>,
    /// By transaction: its id, and the outcome once a marker has told it.
    outcomes: BTreeMap<u64, (String, Option<Outcome>)>,
    /// The transactions whose producers were told the outcome.
    promised: BTreeMap<u64, Outcome>,
    visible: [i64; IDS.len()],
    pub counts: Counts,
}

fn transactions_shard(epoch: i32) -> transactions::Shard {
    transactions::Shard::new(Arc::default(), epoch)
}

fn groups_shard() -> Shard {
    Shard::new(Arc::new(Settings::default()), Arc::new(topics(&[("orders", 1, 1)])))
}

impl World {
    pub fn new(seed: u64) -> World {
        let at = At {
            wall: Timestamp(crate::testing::WALL),
            pauses_expiry: false,
            ..At::default()
        };
        let mut world = World {
            random: StdRng::seed_from_u64(seed),
            at,
            happenings: BTreeMap::new(),
            number: 0,
            is_calm: false,
            transactions: Logged::load(at, transactions_shard(1), Vec::new()),
            transactions_run: 1,
            groups: Logged::load(at, groups_shard(), Vec::new()),
            groups_run: 1,
            asked: BTreeMap::new(),
            asked_groups: BTreeMap::new(),
            leaders: Default::default(),
            clients: Vec::new(),
            outcomes: BTreeMap::new(),
            promised: BTreeMap::new(),
            visible: [-1; IDS.len()],
            counts: Counts::default(),
        };
        for id in IDS.into_iter().cycle().take(2 * IDS.len()) {
            let transaction_version = if world.random.random_bool(0.5) {
                TransactionVersion::V1
            } else {
                TransactionVersion::V2
            };
            world.clients.push(Client {
                id: id.to_owned(),
                transaction_version,
                step: Step::Init,
                own: Producer::NONE,
                transaction: 0,
                outcome: Outcome::Commit,
                ticket: 0,
                is_stopping: false,
            });
            world.send_after(world.clients.len() - 1, 5_000);
        }
        world.after(3_000, Happening::Mishap);
        world
    }

    /// The network works, nothing dies, and each producer stops after its transaction.
    pub fn heal(&mut self) {
        self.is_calm = true;
        for client in &mut self.clients {
            client.is_stopping = true;
        }
    }

    pub fn run(&mut self, time: Duration) {
        let end = self.at.moment + time;
        loop {
            let happening = self.happenings.keys().next().map(|(moment, _)| *moment);
            let transactions = crate::Coordinator::next_deadline(self.transactions.serving.shard());
            let groups = self.groups.serving.shard().next_deadline();
            let next = [happening, transactions, groups].into_iter().flatten().min();
            let Some(next) = next.filter(|next| *next <= end) else {
                return self.set_time(end);
            };
            self.set_time(next.max(self.at.moment));
            if happening == Some(next) {
                if let Some((_, happening)) = self.happenings.pop_first() {
                    self.happen(happening);
                }
            } else if transactions == Some(next) {
                let told = self.transactions.tick(self.at);
                self.transactions_told(told);
            } else {
                let told = self.groups.tick(self.at);
                self.groups_told(told);
            }
            self.look();
        }
    }

    fn set_time(&mut self, moment: Moment) {
        self.at.moment = moment;
        let passed = moment.since(Moment(0)).as_millis();
        self.at.wall.0 = crate::testing::WALL + i64::try_from(passed).expect("histories are short");
    }

    fn after(&mut self, ms_max: u64, happening: Happening) {
        let delay = Duration::from_millis(self.random.random_range(1..=ms_max));
        self.number += 1;
        self.happenings.insert((self.at.moment + delay, self.number), happening);
    }

    fn is_lost(&mut self) -> bool {
        !self.is_calm && self.random.random_ratio(1, 20)
    }

    fn latency(&self) -> u64 {
        if self.is_calm { 20 } else { 300 }
    }

    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Request {
                client,
                ticket,
                request,
            } => self.requested(client, ticket, request),
            Happening::Answer {
                client,
                ticket,
                error,
                next,
            } => self.answered(client, ticket, error, next),
            Happening::Send { client, ticket } => self.send(client, ticket),
            Happening::Marker {
                run,
                id,
                marker,
                topic,
                partition,
            } => {
                self.marker_arrives(run, id, marker, (topic, partition));
            }
            Happening::MarkerAnswered { run, answer } if run == self.transactions_run => {
                let told = self
                    .transactions
                    .handle(self.at, transactions::Event::MarkersAnswered(answer));
                self.transactions_told(told);
            }
            Happening::TransactionsCommit { run } if run == self.transactions_run => {
                let told = self.transactions.commit();
                self.transactions_told(told);
            }
            Happening::GroupsCommit { run } if run == self.groups_run => {
                let told = self.groups.commit();
                self.groups_told(told);
            }
            Happening::Mishap if !self.is_calm => self.mishap(),
            _ => {}
        }
    }

    /// The producer starts again and knows nothing.
    fn begin_anew(&mut self, client: usize) {
        let own = &mut self.clients[client];
        own.step = if own.is_stopping { Step::Stopped } else { Step::Init };
        self.send_after(client, 6_000);
    }

    fn send_after(&mut self, client: usize, ms_max: u64) {
        self.number += 1;
        let ticket = self.number;
        self.clients[client].ticket = ticket;
        self.after(ms_max, Happening::Send { client, ticket });
    }

    fn send(&mut self, client: usize, ticket: u64) {
        if self.clients[client].ticket != ticket {
            return;
        }
        let Some(request) = self.clients[client].request() else {
            return;
        };
        // Requests of transaction version 2 can come twice, and late. In version 1 they carry nothing that tells.
        let may_double = self.clients[client].transaction_version == TransactionVersion::V2;
        let arrives = |request| Happening::Request {
            client,
            ticket,
            request,
        };
        if may_double && !self.is_calm && self.random.random_ratio(1, 10) {
            self.after(4_000, arrives(request.clone()));
        }
        if !self.is_lost() {
            self.after(self.latency(), arrives(request));
        }
        self.number += 1;
        let again = Happening::Send { client, ticket };
        self.happenings.insert((self.at.moment + TIMEOUT, self.number), again);
    }

    fn requested(&mut self, client: usize, ticket: u64, request: Request) {
        let is_first = self.clients[client].transaction_version == TransactionVersion::V1;
        match request {
            Request::ToTransactions(call) => {
                while self.transactions.serving.shard().needs_producer_ids() {
                    self.number += 1;
                    let id = ProducerId(i64::try_from(self.number).expect("histories are short"));
                    let event = transactions::Event::ProducerIds(vec![id]);
                    let told = self.transactions.handle(self.at, event);
                    self.transactions_told(told);
                }
                self.number += 1;
                let id = CallId(self.number);
                self.asked.insert(id, (client, ticket));
                let told = self.transactions.handle(self.at, transactions::Event::Call(id, call));
                self.transactions_told(told);
            }
            Request::ToGroups(producer, _) | Request::Write { producer, .. }
                if is_first && !self.is_open(client, producer) =>
            {
                self.answer(client, ticket, ErrorCode::InvalidTxnState, None);
            }
            Request::ToGroups(_, call) => self.ask_groups(Caller::Client(client, ticket), call),
            Request::Write {
                partition,
                producer,
                transaction,
            } => {
                let leader = &mut self.leaders[usize::try_from(partition).expect("it is an index")];
                let error = leader.write(producer, transaction);
                self.answer(client, ticket, error, None);
            }
        }
    }

    /// In transaction version 1, leaders ask the coordinator whether the producer's transaction is open.
    fn is_open(&self, client: usize, producer: Producer) -> bool {
        let transaction = self.transactions.serving.shard().transaction(&self.clients[client].id);
        transaction.is_some_and(|found| found.producer == producer && found.state == transactions::State::Ongoing)
    }

    fn answer(&mut self, client: usize, ticket: u64, error: ErrorCode, next: Option<Producer>) {
        if !self.is_lost() {
            self.after(
                self.latency(),
                Happening::Answer {
                    client,
                    ticket,
                    error,
                    next,
                },
            );
        }
    }

    fn answered(&mut self, client: usize, ticket: u64, error: ErrorCode, next: Option<Producer>) {
        if self.clients[client].ticket != ticket {
            return;
        }
        let before = self.clients[client].step;
        let then = self.clients[client].hear(error, next);
        match then {
            Then::GoOn | Then::Ended(_) => {}
            Then::Repeat => return self.send_after(client, 200),
            Then::Fenced => {
                self.counts.fenced += 1;
                return self.begin_anew(client);
            }
        }
        if let Then::Ended(outcome) = then {
            self.promised.insert(self.clients[client].transaction, outcome);
        }
        if before == Step::Init || before == Step::End {
            self.begin_transaction(client);
        }
        self.send_after(client, 50);
    }

    fn begin_transaction(&mut self, client: usize) {
        self.number += 1;
        let own = &mut self.clients[client];
        if own.is_stopping {
            own.step = Step::Stopped;
        }
        own.transaction = self.number;
        own.outcome = if self.random.random_ratio(1, 4) {
            Outcome::Abort
        } else {
            Outcome::Commit
        };
        self.outcomes.insert(self.number, (own.id.clone(), None));
    }

    /// A marker has ended the transaction in one partition.
    fn ended(&mut self, transaction: u64, outcome: Outcome) {
        let (_, known) = self.outcomes.get_mut(&transaction).expect("it has begun");
        match known.replace(outcome) {
            None if outcome == Outcome::Commit => self.counts.committed += 1,
            None => self.counts.aborted += 1,
            Some(before) => assert_eq!(before, outcome, "transaction {transaction} has two outcomes"),
        }
    }

    /// Offsets that are visible belong to no aborted transaction.
    fn look(&mut self) {
        for (id, visible) in IDS.into_iter().zip(&mut self.visible) {
            let committed = self.groups.serving.shard().offsets().get(id, "orders", 0);
            let Some(offset) = committed.map(|committed| committed.offset) else {
                continue;
            };
            let transaction = u64::try_from(offset).expect("it is a number of a transaction");
            let outcome = self.outcomes[&transaction].1;
            assert_ne!(
                outcome,
                Some(Outcome::Abort),
                "the offset of transaction {transaction} is visible"
            );
            *visible = offset;
        }
    }

    pub fn check_the_end(&self) {
        for (id, transaction) in self.transactions.serving.shard().transactions() {
            assert!(transaction.state.is_over(), "{id}: {transaction:?}");
        }
        for leader in &self.leaders {
            assert!(leader.open.is_empty(), "{leader:?}");
        }
        assert_eq!(self.groups.serving.shard().offsets().staged().groups().count(), 0);
        for (transaction, promised) in &self.promised {
            assert_eq!(
                self.outcomes[transaction].1,
                Some(*promised),
                "transaction {transaction}"
            );
        }
        for (id, visible) in IDS.into_iter().zip(self.visible) {
            let is_committed =
                |(of, outcome): &(String, Option<Outcome>)| of == id && *outcome == Some(Outcome::Commit);
            let last = self.outcomes.iter().rfind(|(_, known)| is_committed(known));
            let last = last.map_or(-1, |(transaction, _)| i64::try_from(*transaction).expect("it was one"));
            assert_eq!(visible, last, "the offset of {id}");
        }
    }
}
