//! Runs one seed: brokers, controllers, network and clients share one queue of happenings in one thread.
//!
//! What each happening does is in `broker`, `metadata`, `clients` and `weather`; the end of a run is in `healing`.

mod compacted;
mod copies;
mod happening;
mod healing;
mod ledger;
mod network;
mod outcome;
mod queue;
mod trace;

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Arguments;

use klamm_invariants::{Broken, Invariant, core_orderings};
use klamm_types::{BrokerEpoch, DirectoryId, Incarnation, NodeId, Timestamp};

pub use compacted::DELETE_RETENTION_MS;
pub use happening::{AtProcess, AtReplica, CallAsked, GroupCaller, Happening, MemberAnswer, ProduceAsked, Whose};
pub use ledger::{Ledger, Writer};
pub use network::{ConnectionId, Message, Network, Side};
pub use outcome::{Counts, Outcome, Violation};
pub use trace::{Keep, Trace};

use self::queue::Queue;

use crate::broker::{Broker, Files, ReplicaId};
use crate::chance::Chance;
use crate::clients::{GroupLedger, Member, Producer, Reader, draw_members};
use crate::metadata::{Metadata, Registration, Session};
use crate::mirror::Mirror;
use crate::plan::{Fault, MS, Options, Plan, Setup, Time, Weather};
use crate::shares::Shares;
use crate::transactions::Transactions;

/// The index of the controllers in the table of links.
pub const CONTROLLER: usize = usize::MAX;

/// Clocks run too fast or too slow by up to this many millionths.
const DRIFT_MAX: u64 = 20_000;

/// The wall clock time at which a seed starts.
pub const WALL_BEGIN: i64 = 1_700_000_000_000;

/// The source of the faults.
#[derive(Debug)]
enum Faults {
    Drawn(Weather),
    Given(VecDeque<Fault>),
}

impl Faults {
    fn of(plan: &Plan) -> Faults {
        match &plan.faults {
            Some(faults) => Faults::Given(faults.iter().copied().collect()),
            None => Faults::Drawn(Weather::new(plan)),
        }
    }
}

pub struct World {
    pub plan: Plan,
    pub chance: Chance,
    pub now: Time,
    queue: Queue,
    faults: Faults,
    next_fault: Option<Fault>,
    /// The faults that have happened.
    pub happened: Vec<Fault>,
    pub brokers: Vec<Broker>,
    pub controller: Metadata,
    /// The controller session of each broker.
    pub sessions: Vec<Option<Session>>,
    /// Until this time, the broker sends no heartbeats and answers no probes, although it runs.
    pub held_until: Vec<Time>,
    /// When each broker last sent a heartbeat that was not lost.
    pub heard_at: Vec<Time>,
    /// For each broker: requests to the controller that are sent between these two times arrive after the second one.
    pub held_up: Vec<(Time, Time)>,
    /// No random fault happens before this time.
    pub quiet_until: Time,
    /// Nor while the controller still counts one of these brokers as alive. They have lost unflushed data in a power
    /// cut.
    pub unmissed: Vec<(NodeId, BrokerEpoch)>,
    /// Until this time, all operations on the broker's disk are slow.
    pub slow_until: Vec<Time>,
    /// Messages from the first to the second are dropped.
    pub cut_links: BTreeSet<(usize, usize)>,
    /// Until this time, every link loses and delays messages.
    pub storm_until: Time,
    pub network: Network,
    pub producers: Vec<Producer>,
    pub readers: Vec<Reader>,
    pub members: Vec<Member>,
    pub groups: Vec<GroupLedger>,
    pub transactions: Transactions,
    pub mirror: Mirror,
    pub shares: Shares,
    pub attempts: u64,
    /// By partition.
    pub ledgers: Vec<Ledger>,
    pub counts: Counts,
    pub trace: Trace,
    pub violation: Option<Violation>,
    /// When the faults ended and healing began.
    pub healed_at: Option<Time>,
    /// Healing needed an operator, so its time limit has started again.
    has_extra_time: bool,
    pub disk_losses: u32,
    /// The only broker that may be removed or lost in this run.
    pub leaver: Option<usize>,
    pub done: bool,
}

/// Runs one seed to its end.
pub fn run(seed: u64, options: Options, keep: Keep) -> Outcome {
    #[cfg(feature = "planted-bugs")]
    klamm_types::planted::plant(options.bug);
    run_plan(Plan::draw(seed, &options), keep)
}

/// Runs a plan to its end.
pub fn run_plan(plan: Plan, keep: Keep) -> Outcome {
    match World::new(plan.clone(), keep) {
        Ok(world) => world.run(),
        Err(broken) => Outcome {
            plan,
            counts: Counts::default(),
            violation: Some(Violation { broken, at: 0, step: 0 }),
            lines: Vec::new(),
            digest: 0,
        },
    }
}

impl World {
    fn new(plan: Plan, keep: Keep) -> Result<World, Broken> {
        let mut chance = Chance::new(plan.seed ^ plan.noise.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0xc0de);
        let count = plan.setup.brokers;
        let mut random = || (u128::from(chance.number()) << 64) | u128::from(chance.number());
        let broker =
            |index: usize, random: u128| Broker::new(NodeId(index as i32 + 1), DirectoryId::from_u128(random | 1));
        let mut brokers: Vec<Broker> = (0..count).map(|index| broker(index, random())).collect();
        let first: Vec<Registration> = brokers
            .iter()
            .map(|broker| first_registration(broker, random()))
            .collect();
        let controller = Metadata::new(&plan.setup, &first, random())?;
        for broker in &mut brokers {
            // The topics are created while the brokers' first processes run. Those processes then end and start again
            // like all others.
            let registered = controller.image().broker(broker.node);
            broker.stored_epoch = registered.map_or(BrokerEpoch::NONE, |registered| registered.epoch);
            broker.drift = chance.between(0, 2 * DRIFT_MAX) as i64 - DRIFT_MAX as i64;
        }
        let producers = (0..plan.setup.producers)
            .map(|index| Producer::draw(index, &plan.setup, &mut chance))
            .collect();
        let members = draw_members(&plan.setup, &mut chance);
        let readers = (0..plan.setup.readers)
            .map(|index| Reader::new(index, &plan.setup))
            .collect();
        Ok(World {
            faults: Faults::of(&plan),
            next_fault: None,
            happened: Vec::new(),
            chance,
            now: 0,
            queue: Queue::default(),
            brokers,
            sessions: vec![None; count],
            held_until: vec![0; count],
            heard_at: vec![0; count],
            held_up: vec![(0, 0); count],
            quiet_until: 0,
            unmissed: Vec::new(),
            slow_until: vec![0; count],
            cut_links: BTreeSet::new(),
            storm_until: 0,
            network: Network::new(plan.setup.slow_connections),
            producers,
            readers,
            members,
            groups: (0..plan.setup.groups).map(|_| GroupLedger::default()).collect(),
            transactions: Transactions::new(&plan.setup),
            mirror: Mirror::new(&plan),
            shares: Shares::new(&plan),
            attempts: 0,
            ledgers: ledgers(controller.partitions_count(), &plan.setup),
            controller,
            plan,
            counts: Counts::default(),
            trace: Trace::new(keep),
            violation: None,
            healed_at: None,
            has_extra_time: false,
            disk_losses: 0,
            leaver: None,
            done: false,
        })
    }

    fn run(mut self) -> Outcome {
        for broker in 0..self.brokers.len() {
            let created = self.create_first_replicas(broker);
            self.hold(created.map_err(core_orderings));
            self.start(broker);
        }
        self.begin_controllers();
        self.after(10 * MS, Happening::Look);
        for client in 0..self.producers.len() {
            self.after(20 * MS, Happening::ProduceNext { client });
        }
        for reader in 0..self.readers.len() {
            self.after(20 * MS, Happening::FetchNext { reader, attempt: 0 });
        }
        self.follow_scratch_topic();
        self.begin_groups();
        self.begin_share_group();
        match self.plan.setup.mirroring {
            true => self.tick_mirror(),
            false => self.begin_transactions(),
        }
        self.await_next_fault();
        while self.violation.is_none() && !self.done {
            let Some((time, happening)) = self.queue.pop() else {
                self.hold(Err(Broken {
                    invariant: Invariant::Progress,
                    what: "the queue of happenings is empty".to_owned(),
                }));
                break;
            };
            self.now = time;
            self.handle(happening);
            if self.healed_at.is_none() && self.counts.steps >= self.plan.steps {
                self.heal();
            }
        }
        self.counts.acknowledged = self.ledgers.iter().map(|ledger| ledger.acknowledged).sum();
        self.counts.committed_batches = self.ledgers.iter().map(Ledger::batches_committed).sum();
        self.counts.unclean_elections = self.controller.unclean_elections();
        self.plan.faults = Some(self.happened);
        Outcome {
            plan: self.plan,
            counts: self.counts,
            violation: self.violation,
            digest: self.trace.digest(),
            lines: self.trace.into_lines(),
        }
    }

    fn await_next_fault(&mut self) {
        self.next_fault = match &mut self.faults {
            Faults::Drawn(weather) => weather.next(),
            Faults::Given(faults) => faults.pop_front(),
        };
        if let Some(fault) = self.next_fault {
            self.at(fault.at, Happening::Fault);
        }
    }

    fn fault(&mut self) {
        let Some(fault) = self.next_fault.filter(|_| self.healed_at.is_none()) else {
            return;
        };
        self.await_next_fault();
        if self.now >= self.quiet_until && self.all_are_missed() {
            self.happened.push(fault);
            self.begin_fault(fault);
        }
    }

    pub fn handle(&mut self, happening: Happening) {
        match happening {
            Happening::Process { broker, life, .. } if self.brokers[broker].life != life => {}
            Happening::Process { broker, ref what, .. } if self.brokers[broker].puts_off(what) => {
                self.put_off(broker, happening);
            }
            Happening::Process { broker, what, .. } => {
                if self.brokers[broker].process.is_some() {
                    self.counts.steps += u64::from(what.is_step() && self.now >= self.shares.ambush_until);
                    self.at_process(broker, what);
                }
            }
            Happening::Register { .. }
            | Happening::Alter { .. }
            | Happening::Damage { .. }
            | Happening::MirrorRequest(_)
            | Happening::Relieve { .. } => self.hear_request(happening),
            Happening::Controller(what) => self.controller(what),
            Happening::Look => {
                self.after(5 * MS, Happening::Look);
                self.spread_entries();
                self.look_around();
            }
            Happening::ProduceNext { .. }
            | Happening::Resend { .. }
            | Happening::Produced { .. }
            | Happening::ProduceTimeout { .. }
            | Happening::FetchNext { .. }
            | Happening::Fetched { .. } => self.at_client(happening),
            Happening::MemberWakes { member } => self.member_wakes(member),
            Happening::MemberHears {
                member,
                attempt,
                answer,
            } => self.member_hears(member, attempt, answer),
            Happening::Transactions(what) => self.at_transactions(what),
            Happening::MirrorTick => self.tick_mirror(),
            Happening::ShareConsumer(consumer, what) => self.at_share_consumer(consumer, *what),
            Happening::Fault => self.fault(),
            Happening::Ambush(ambush) => self.ambush(ambush),
            Happening::MoveStep { partition, step } => self.take_move_step(partition, step),
            Happening::Start { broker, life } => {
                if self.brokers[broker].life == life && self.brokers[broker].process.is_none() {
                    self.start(broker);
                }
            }
            Happening::Resume { broker, life } => {
                if self.brokers[broker].life == life {
                    self.resume(broker);
                }
            }
            Happening::WriteEnds { broker, life } => {
                if self.brokers[broker].life == life {
                    self.write_ends(broker);
                }
            }
            Happening::LinkBack { one, other } => self.link_back(one, other),
            Happening::DiskReplaced { broker } => self.replace_disk(broker),
            Happening::DiskUsedAgain { broker } => self.use_disk_again(broker),
            Happening::MachineDies { broker } => self.machine_dies(broker),
            Happening::RoomAgain { broker } => {
                if self.now >= self.brokers[broker].full_until {
                    self.brokers[broker].is_full = false;
                }
            }
            Happening::Break { connection } => self.break_connection(connection),
        }
    }

    fn put_off(&mut self, broker: usize, happening: Happening) {
        let kept = self.keep_for_later(happening);
        let broker = &mut self.brokers[broker];
        match &mut broker.hangs {
            Some(hangs) if !broker.paused => hangs.waiting.extend(kept),
            _ => broker.backlog.extend(kept),
        }
    }

    /// Data that have reached the machine of a paused process wait there, even if the connection ends meanwhile.
    fn keep_for_later(&self, mut happening: Happening) -> Option<Happening> {
        if let Happening::Process {
            what:
                AtProcess::Message {
                    connection,
                    side,
                    lane,
                    has_arrived,
                    ..
                },
            ..
        } = &mut happening
        {
            if !*has_arrived && self.network.is_lost(*connection, *side, *lane, self.now) {
                return None;
            }
            *has_arrived = true;
        }
        Some(happening)
    }

    pub fn at(&mut self, time: Time, happening: Happening) {
        self.queue.put(time.max(self.now), happening);
    }

    pub fn after(&mut self, delay: Time, happening: Happening) {
        self.at(self.now + delay, happening);
    }

    /// Schedules something for the process that runs now.
    pub fn tell_process(&mut self, broker: usize, time: Time, what: AtProcess) {
        let life = self.brokers[broker].life;
        self.at(time, Happening::Process { broker, life, what });
    }

    /// Schedules something for a replica of the process that runs now.
    pub fn tell_replica(&mut self, replica_id: ReplicaId, time: Time, what: AtReplica) {
        self.tell_process(replica_id.broker, time, AtProcess::Replica(replica_id.partition, what));
    }

    pub fn files(&mut self, replica_id: ReplicaId) -> &mut Files {
        self.brokers[replica_id.broker]
            .files
            .entry(replica_id.partition)
            .or_default()
    }

    /// Whether messages arrive in both directions.
    pub fn is_link_up(&self, one: usize, other: usize) -> bool {
        !self.cut_links.contains(&(one, other)) && !self.cut_links.contains(&(other, one))
    }

    /// Whether messages from `one` reach `other`.
    pub fn reaches(&self, one: usize, other: usize) -> bool {
        !self.cut_links.contains(&(one, other))
    }

    /// The time on a broker's wall clock.
    pub fn wall(&self, broker: usize) -> Timestamp {
        Timestamp(self.true_wall().0 + self.brokers[broker].wall_offset)
    }

    /// What a wall clock without error shows.
    pub fn true_wall(&self) -> Timestamp {
        Timestamp(WALL_BEGIN + (self.now / 1000) as i64)
    }

    pub fn broker_index(&self, node: NodeId) -> Option<usize> {
        self.brokers.iter().position(|broker| broker.node == node)
    }

    pub fn has_lost_by_permission(&self, partition: usize) -> bool {
        self.controller.has_lost(partition)
    }

    pub fn random(&mut self) -> u128 {
        (u128::from(self.chance.number()) << 64) | u128::from(self.chance.number())
    }

    pub fn say(&mut self, who: Arguments<'_>, what: Arguments<'_>) {
        self.trace.line(self.now, who, what);
    }

    /// Says what a broker does.
    pub fn say_of(&mut self, broker: usize, what: Arguments<'_>) {
        self.say(format_args!("broker {}", broker + 1), what);
    }

    /// Records the first violation.
    pub fn hold(&mut self, result: Result<(), Broken>) {
        if let Err(broken) = result
            && self.violation.is_none()
        {
            self.say(format_args!("VIOLATION"), format_args!("{broken}"));
            self.violation = Some(Violation {
                broken,
                at: self.now,
                step: self.counts.steps,
            });
        }
    }
}

/// One for each partition; those after the topic of the producers belong to coordinators.
fn ledgers(count: usize, setup: &Setup) -> Vec<Ledger> {
    let writer = |partition: usize| match partition < setup.partitions {
        true if setup.mirroring => Writer::Mirror,
        true => Writer::Producers,
        false => Writer::Coordinator,
    };
    let ledger = |partition| Ledger::new(writer(partition), setup.compacts(partition));
    (0..count).map(ledger).collect()
}

fn first_registration(broker: &Broker, random: u128) -> Registration {
    Registration {
        node: broker.node,
        incarnation: Incarnation::from_u128(random | 1),
        directory: broker.directory,
        stored_epoch: BrokerEpoch::NONE,
        last_run: klamm_metadata_records::requests::LastRun::Unknown,
        replicas: Vec::new(),
    }
}
