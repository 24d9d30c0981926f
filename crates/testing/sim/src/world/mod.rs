//! Runs one seed: brokers, controllers, network and clients share one queue of events in one thread.
//!
//! What each event does is in `broker`, `metadata`, `clients` and `faults`; the end of a run is in `healing`.

mod events;
mod healing;
mod network;
mod outcome;
mod queue;
mod trace;

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Arguments;

use klamm_invariants::{Broken, Invariant, core_orderings};
use klamm_metadata_records::metadata::Cause;
use klamm_types::{BrokerEpoch, NodeId, Timestamp};

pub use events::{AtProcess, AtReplica, CallAsked, GroupCaller, MemberAnswer, ProduceAsked, SimEvent, Whose};
pub use network::{ConnectionId, Message, Network, Side};
pub use outcome::{Counts, Outcome, Violation};
pub use trace::{Keep, Trace};

use self::queue::Queue;

use crate::broker::{Broker, Files, ReplicaId, index_of};
use crate::checks::{GroupLedger, Ledger, Writer};
use crate::clients::{Member, Producer, Reader, draw_members};
use crate::metadata::{Metadata, Registration, Session};
use crate::mirror::Mirror;
use crate::plan::{Fault, FaultSequence, MS, Options, Plan, Setup, Time};
use crate::rng::Rng;
use crate::shares::Shares;
use crate::tier::Tiers;
use crate::transactions::Transactions;

/// The index of the controllers in the table of links.
pub const CONTROLLER: usize = usize::MAX;

/// Clocks run too fast or too slow by up to this many millionths.
const DRIFT_MAX: u64 = 20_000;

/// The wall clock time at which a seed starts.
pub const WALL_BEGIN: i64 = 1_700_000_000_000;

pub fn wall_at(now: Time) -> Timestamp {
    Timestamp(WALL_BEGIN + (now / 1000) as i64)
}

/// The source of the faults.
#[derive(Debug)]
enum Faults {
    Drawn(FaultSequence),
    Given(VecDeque<Fault>),
}

impl Faults {
    fn of(plan: &Plan) -> Faults {
        match &plan.faults {
            Some(faults) => Faults::Given(faults.iter().copied().collect()),
            None => Faults::Drawn(FaultSequence::new(plan)),
        }
    }
}

pub struct World {
    pub plan: Plan,
    pub rng: Rng,
    /// Times retention, cold reads and moves between disks, so that they shift no other random decisions.
    pub storage_rng: Rng,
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
    pub unnoticed_power_cuts: Vec<(NodeId, BrokerEpoch)>,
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
    pub tiers: Tiers,
    pub attempts: u64,
    /// By partition.
    pub ledgers: Vec<Ledger>,
    pub counts: Counts,
    pub trace: Trace,
    pub violation: Option<Violation>,
    /// When the faults ended and healing began.
    pub healed_at: Option<Time>,
    pub disk_losses: u32,
    /// The only broker that may be removed or lost in this run.
    pub leaver: Option<usize>,
    pub done: bool,
}

/// Runs one seed to its end.
pub fn run(seed: u64, options: Options, keep: Keep) -> Outcome {
    #[cfg(debug_assertions)]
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
        let mut rng = Rng::new(plan.seed ^ plan.noise.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0xc0de);
        let count = plan.setup.brokers;
        let mut random = || (u128::from(rng.number()) << 64) | u128::from(rng.number());
        let broker = |index: usize, random: u128| Broker::new(NodeId(index as i32 + 1), plan.setup.disks, random);
        let mut brokers: Vec<Broker> = (0..count).map(|index| broker(index, random())).collect();
        let first: Vec<Registration> = brokers
            .iter()
            .map(|broker| broker.first_registration(random()))
            .collect();
        let controller = Metadata::new(&plan.setup, &first, random())?;
        for broker in &mut brokers {
            // The topics are created while the brokers' first processes run. Those processes then end and start again
            // like all others.
            let registered = controller.image().broker(broker.node);
            broker.store_epoch(registered.map_or(BrokerEpoch::NONE, |registered| registered.epoch));
            broker.drift = rng.between(0, 2 * DRIFT_MAX) as i64 - DRIFT_MAX as i64;
        }
        let producers = (0..plan.setup.producers)
            .map(|index| Producer::draw(index, &plan.setup, &mut rng))
            .collect();
        let members = draw_members(&plan.setup, &mut rng);
        let readers = (0..plan.setup.readers)
            .map(|index| Reader::new(index, &plan.setup))
            .collect();
        Ok(World {
            faults: Faults::of(&plan),
            next_fault: None,
            happened: Vec::new(),
            storage_rng: Rng::new(plan.seed ^ plan.noise.rotate_left(32) ^ 0xd15c),
            rng,
            now: 0,
            queue: Queue::default(),
            brokers,
            sessions: vec![None; count],
            held_until: vec![0; count],
            heard_at: vec![0; count],
            held_up: vec![(0, 0); count],
            quiet_until: 0,
            unnoticed_power_cuts: Vec::new(),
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
            tiers: Tiers::new(&plan),
            attempts: 0,
            ledgers: ledgers(controller.partitions_count(), &plan.setup),
            controller,
            plan,
            counts: Counts::default(),
            trace: Trace::new(keep),
            violation: None,
            healed_at: None,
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
        self.after(10 * MS, SimEvent::Look);
        for client in 0..self.producers.len() {
            self.after(20 * MS, SimEvent::ProduceNext { client });
        }
        for reader in 0..self.readers.len() {
            self.after(20 * MS, SimEvent::FetchNext { reader, attempt: 0 });
        }
        self.follow_topics();
        self.begin_groups();
        self.begin_share_group();
        if self.plan.setup.mirroring {
            self.tick_mirror();
        } else {
            self.begin_transactions();
        }
        self.await_next_fault();
        while self.violation.is_none() && !self.done {
            let Some((time, event)) = self.queue.pop() else {
                self.hold(Err(Broken {
                    invariant: Invariant::Progress,
                    what: "the queue of events is empty".to_owned(),
                }));
                break;
            };
            self.now = time;
            self.handle(event);
            if self.healed_at.is_none() && self.counts.steps >= self.plan.steps {
                self.heal();
            }
        }
        self.counts.acknowledged = self.ledgers.iter().map(|ledger| ledger.acknowledged).sum();
        self.counts.committed_batches = self.ledgers.iter().map(Ledger::batches_committed).sum();
        self.counts.unclean_elections = self.controller.count_elections(Cause::UncleanElection);
        self.counts.handovers = self.controller.handovers;
        self.counts.forced_elections = self.controller.count_elections(Cause::OperatorElection);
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
            Faults::Drawn(faults) => faults.next(),
            Faults::Given(faults) => faults.pop_front(),
        };
        if let Some(fault) = self.next_fault {
            self.at(fault.at, SimEvent::Fault);
        }
    }

    fn fault(&mut self) {
        let Some(fault) = self.next_fault.filter(|_| self.healed_at.is_none()) else {
            return;
        };
        self.await_next_fault();
        if self.now >= self.quiet_until && self.has_noticed_power_cuts() {
            self.happened.push(fault);
            self.begin_fault(fault);
        }
    }

    pub fn handle(&mut self, event: SimEvent) {
        match event {
            SimEvent::Process { broker, life, .. } if self.brokers[broker].life != life => {}
            SimEvent::Process { broker, ref what, .. } if self.brokers[broker].puts_off(what) => {
                self.put_off(broker, event);
            }
            SimEvent::Process { broker, what, .. } => {
                if self.brokers[broker].process.is_some() {
                    self.counts.steps += u64::from(what.is_step() && self.now >= self.shares.ambush_until);
                    self.at_process(broker, what);
                }
            }
            SimEvent::Register { .. }
            | SimEvent::Alter { .. }
            | SimEvent::Damage { .. }
            | SimEvent::MirrorRequest(_)
            | SimEvent::Request(_)
            | SimEvent::Relieve { .. } => self.hear_request(event),
            SimEvent::Store(call) => self.at_store(call),
            SimEvent::Controller(what) => self.controller(what),
            SimEvent::Look => {
                self.after(5 * MS, SimEvent::Look);
                self.spread_entries();
                self.look_around();
            }
            SimEvent::ProduceNext { .. }
            | SimEvent::Resend { .. }
            | SimEvent::Produced { .. }
            | SimEvent::ProduceTimeout { .. }
            | SimEvent::FetchNext { .. }
            | SimEvent::Fetched { .. } => self.at_client(event),
            SimEvent::MemberWakes { member } => self.member_wakes(member),
            SimEvent::MemberHears {
                member,
                attempt,
                answer,
            } => self.member_hears(member, attempt, answer),
            SimEvent::Transactions(what) => self.at_transactions(what),
            SimEvent::MirrorTick => self.tick_mirror(),
            SimEvent::ShareConsumer(consumer, what) => self.at_share_consumer(consumer, *what),
            SimEvent::Fault => self.fault(),
            SimEvent::Ambush(ambush) => self.ambush(ambush),
            SimEvent::MoveStep { partition, step } => self.take_move_step(partition, step),
            SimEvent::Start { broker, life }
            | SimEvent::Resume { broker, life }
            | SimEvent::WriteEnds { broker, life }
                if self.brokers[broker].life != life => {}
            SimEvent::Start { broker, .. } if self.brokers[broker].process.is_some() => {}
            SimEvent::Start { broker, .. } => self.start(broker),
            SimEvent::Resume { broker, .. } => self.resume(broker),
            SimEvent::WriteEnds { broker, .. } => self.write_ends(broker),
            SimEvent::LinkBack { one, other } => self.link_back(one, other),
            SimEvent::DiskReplaced { broker } => self.replace_disk(broker),
            SimEvent::DiskUsedAgain { broker } => self.use_disk_again(broker),
            SimEvent::DiskFaultPasses { broker } => self.end_disk_fault(broker),
            SimEvent::DriveRepaired { broker } => self.repair_drive(broker),
            SimEvent::MachineDies { broker } => self.machine_dies(broker),
            SimEvent::RoomAgain { broker } => {
                if self.now >= self.brokers[broker].full_until {
                    self.brokers[broker].is_full = false;
                }
            }
            SimEvent::Break { connection } => self.break_connection(connection),
        }
    }

    fn put_off(&mut self, broker: usize, event: SimEvent) {
        let kept = self.keep_for_later(event);
        let broker = &mut self.brokers[broker];
        match &mut broker.hangs {
            Some(hangs) if !broker.paused => hangs.waiting.extend(kept),
            _ => broker.backlog.extend(kept),
        }
    }

    /// Data that have reached the machine of a paused process wait there, even if the connection ends meanwhile.
    fn keep_for_later(&self, mut event: SimEvent) -> Option<SimEvent> {
        if let SimEvent::Process {
            what:
                AtProcess::Message {
                    connection,
                    side,
                    lane,
                    has_arrived,
                    ..
                },
            ..
        } = &mut event
        {
            if !*has_arrived && self.network.is_lost(*connection, *side, *lane, self.now) {
                return None;
            }
            *has_arrived = true;
        }
        Some(event)
    }

    pub fn at(&mut self, time: Time, event: SimEvent) {
        self.queue.put(time.max(self.now), event);
    }

    pub fn after(&mut self, delay: Time, event: SimEvent) {
        self.at(self.now + delay, event);
    }

    /// Schedules something for the process that runs now.
    pub fn tell_process(&mut self, broker: usize, time: Time, what: AtProcess) {
        let life = self.brokers[broker].life;
        self.at(time, SimEvent::Process { broker, life, what });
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
        self.brokers[broker].wall(self.now)
    }

    /// What a wall clock without error shows.
    pub fn true_wall(&self) -> Timestamp {
        wall_at(self.now)
    }

    pub fn broker_index(&self, node: NodeId) -> Option<usize> {
        index_of(&self.brokers, node)
    }

    pub fn random(&mut self) -> u128 {
        (u128::from(self.rng.number()) << 64) | u128::from(self.rng.number())
    }

    pub fn say(&mut self, who: Arguments<'_>, what: Arguments<'_>) {
        self.trace.line(self.now, who, what);
    }

    /// Says what a broker does.
    pub fn say_of(&mut self, broker: usize, what: Arguments<'_>) {
        self.say(format_args!("broker {}", broker + 1), what);
    }
}

/// One for each partition; those after the topic of the producers belong to coordinators.
fn ledgers(count: usize, setup: &Setup) -> Vec<Ledger> {
    let writer = |partition: usize| {
        if partition >= setup.partitions {
            Writer::Coordinator
        } else if setup.mirroring {
            Writer::Mirror
        } else {
            Writer::Producers
        }
    };
    let ledger = |partition| Ledger::new(writer(partition), setup.delete_retention_ms(partition));
    (0..count).map(ledger).collect()
}
