//! One run: the cluster of a seed, its faults, and its recovery.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use klamm_types::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use tempfile::TempDir;
use turmoil::Sim;

use super::clients::{Client, History};
use super::environment::Environment;
use super::faults::{ActiveFaults, Links};
use super::judge::Judge;
use super::node::{self, Setup, address, name};
use super::plan::Plan;
use super::report::{Failure, Report, Timeline, Watchdog};
use super::{Loss, Planted, Simulation, network};
use crate::Timing;

const CLIENTS: u32 = 3;
/// The virtual time of one tick.
const TICK_MS: u64 = 2;
/// How long the founding may take, and how long the cluster may take to recover after the faults.
const FOUNDING_MS: u64 = 10_000;
pub const HEALING_MS: u64 = 20_000;
/// Each of these limits grows by the time of this many commits in the run's environment.
const COMMITS_PER_WAIT: u64 = 30;
/// The most connections that all hosts together may attempt in a second: far more than nodes without an answer do.
const DIALS_MAX: u64 = 3_000;
/// Writes that must be acknowledged after the faults.
const WRITES_AFTER: u64 = 5;

/// Runs the cluster of a seed.
pub fn run(seed: u64, planted: Option<Planted>) -> Result<Report, Failure> {
    let _simulation = Simulation::begin(seed, planted);
    let timeline = Timeline::default();
    let plan = Plan::draw();
    let mut world = World::new(seed, &plan, timeline.clone());
    // The ambushes for the planted bugs are timed for a local network.
    world.enter(planted.map_or(Environment::of_seed(seed), |_| Environment::OneRack));
    let result = world.live(&plan);
    result.map_err(|broken| Failure {
        seed,
        broken,
        timeline: timeline.lines(),
    })
}

/// How a leader fails.
#[derive(Clone, Copy, Debug)]
pub enum Ending {
    Killed,
    Silent,
}

#[derive(Debug)]
pub struct Failover {
    /// The time until the successor's first write.
    pub took: Duration,
    /// The other survivor's timeout expired during the election, and its campaign deposed the first winner.
    pub is_repeated: bool,
}

/// Founds a quorum of three, and lets its leader fail.
pub fn run_failover(seed: u64, environment: Environment, ending: Ending) -> Result<Failover, String> {
    let _simulation = Simulation::begin(seed, None);
    let plan = Plan {
        founders: 3,
        joining: 0,
        voters_min: 3,
        ..Plan::draw()
    };
    let mut world = World::new(seed, &plan, Timeline::default());
    world.enter(environment);
    let outcome = world.fail_over(ending);
    outcome.map_err(|problem| format!("{problem}\n{}", world.timeline.lines().join("\n")))
}

pub struct World {
    // Declared before the folders, so that the hosts end while their folders still exist.
    pub sim: Sim<'static>,
    pub nodes: BTreeMap<NodeId, Setup>,
    pub links: Links,
    pub timeline: Timeline,
    pub at_ms: u64,
    pub faults: ActiveFaults,
    pub history: Rc<RefCell<History>>,
    environment: Environment,
    stopping: Rc<Cell<bool>>,
    judge: Judge,
    watchdog: Watchdog,
    _folder: TempDir,
}

impl World {
    fn new(seed: u64, plan: &Plan, timeline: Timeline) -> World {
        let folder = memory_folder();
        let founders: BTreeMap<NodeId, String> = (1..=plan.founders)
            .map(|id| (NodeId(id), address(NodeId(id))))
            .collect();
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .enable_random_order()
            .tick_duration(Duration::from_millis(TICK_MS))
            .simulation_duration(Duration::from_secs(3_600))
            .min_message_latency(Duration::from_millis(0))
            .max_message_latency(Duration::from_millis(4))
            .tcp_capacity(16_384)
            .ephemeral_ports(10_000..=65_535)
            .build();
        let mut nodes = BTreeMap::new();
        for id in (1..=plan.founders + plan.joining).map(NodeId) {
            let timing = Timing {
                snapshot_entries: 8,
                snapshot_interval: Duration::from_secs(1),
                log_entries_kept: 2,
                ..Timing::default()
            };
            let setup = Setup::new(id, folder.path(), &founders, timing);
            let host = setup.clone();
            sim.host(name(id), move || node::run(host.clone()));
            nodes.insert(id, setup);
        }
        let links = Links {
            nodes: nodes.keys().copied().collect(),
            clients: (1..=CLIENTS).map(|number| format!("c{number}")).collect(),
        };
        let history = History {
            timeline: timeline.clone(),
            ..History::default()
        };
        let mut world = World {
            sim,
            nodes,
            links,
            at_ms: 0,
            faults: ActiveFaults::default(),
            history: Rc::new(RefCell::new(history)),
            environment: Environment::OneRack,
            stopping: Rc::default(),
            judge: Judge::new(timeline.clone()),
            watchdog: Watchdog::begin(seed, timeline.clone()),
            timeline,
            _folder: folder,
        };
        for id in (plan.founders + 1..=plan.founders + plan.joining).map(NodeId) {
            world.start_later(id);
        }
        world.add_clients(&founders, plan.voters_min);
        world
    }

    fn enter(&mut self, environment: Environment) {
        self.timeline.say(format!("{environment:?}"));
        environment.apply(&self.sim, &self.links.nodes);
        self.environment = environment;
    }

    /// Kills the leader or cuts it off, and waits for its successor's first write.
    fn fail_over(&mut self, ending: Ending) -> Result<Failover, String> {
        self.until_written(WRITES_AFTER)?;
        let old = self.leader().ok_or("no controller is active")?;
        let began = self.at_ms;
        self.timeline.say(format!("{old} fails: {ending:?}"));
        match ending {
            Ending::Killed => self.crash(old, HEALING_MS, Loss::All),
            Ending::Silent => {
                for other in self.nodes.keys().filter(|other| **other != old) {
                    self.sim.hold(name(old), name(*other));
                }
            }
        }
        self.until(HEALING_MS, "no successor", |world| {
            world.leader().is_some_and(|leader| leader != old)
        })?;
        self.until_written(1)?;
        let took = Duration::from_millis(self.at_ms - began);
        self.until_written(WRITES_AFTER)?;
        let is_repeated = match (self.judge.leaderships(), ending) {
            (2, _) => false,
            // After a kill the survivors take turns, but after silence only random timeouts keep them apart.
            (3, Ending::Silent) => true,
            (count, _) => return Err(format!("{count} leaderships instead of 2")),
        };
        Ok(Failover { took, is_repeated })
    }

    fn until_written(&mut self, writes: u64) -> Result<(), String> {
        let enough = self.history.borrow().writes_acknowledged + writes;
        self.until(HEALING_MS, "no progress", |world| {
            world.history.borrow().writes_acknowledged >= enough
        })
    }

    fn add_clients(&mut self, controllers: &BTreeMap<NodeId, String>, voters_min: usize) {
        for number in 1..=CLIENTS + 1 {
            let client = Client {
                number,
                controllers: controllers.clone(),
                history: self.history.clone(),
                stopping: self.stopping.clone(),
            };
            let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
            if number <= CLIENTS {
                self.sim.host(format!("c{number}"), move || client.clone().run());
            } else {
                self.sim
                    .host("operator", move || client.clone().operate(nodes.clone(), voters_min));
            }
        }
    }

    fn live(&mut self, plan: &Plan) -> Result<Report, String> {
        self.until(FOUNDING_MS, "no quorum was founded", |world| {
            world.history.borrow().writes_acknowledged > 0
        })?;
        let begin = self.at_ms;
        let mut faults = plan.faults.iter().peekable();
        while self.at_ms - begin < plan.turmoil_ms {
            while let Some(planned) = faults.next_if(|planned| planned.at_ms + begin <= self.at_ms) {
                self.begin(planned);
            }
            self.tick()?;
        }
        self.heal();
        let healed = self.at_ms;
        self.until_written(WRITES_AFTER)?;
        self.stopping.set(true);
        self.until(HEALING_MS, "the controllers do not come to agree", World::is_whole)?;
        let healed_in_ms = self.at_ms - healed;
        self.run_outages()?;
        self.judge.finish(&self.history.borrow())?;
        Ok(self.report(healed_in_ms))
    }

    fn report(&self, healed_in_ms: u64) -> Report {
        let history = self.history.borrow();
        let faults = &self.faults;
        let truncations = super::truncations();
        Report {
            leaderships: self.judge.leaderships(),
            snapshots_installed: self.judge.snapshots_installed,
            voter_changes: history.voter_changes,
            unsafe_changes: history.unsafe_changes,
            changes_interrupted: faults.changes_interrupted,
            crashes: faults.crashes,
            crashes_with_loss: faults.crashes_with_loss,
            truncations: truncations.count,
            truncated_max: truncations.entries_max,
            stores_lost: faults.stores_lost,
            copies_restored: faults.copies_restored,
            writes: history.writes_acknowledged,
            unknown: history.unknown(),
            healed_in_ms,
        }
    }

    pub fn until(&mut self, limit_ms: u64, or: &str, reached: impl Fn(&World) -> bool) -> Result<(), String> {
        let limit_ms = limit_ms + COMMITS_PER_WAIT * self.environment.commit_time().as_millis() as u64;
        let until = self.at_ms + limit_ms;
        while !reached(self) {
            if self.at_ms > until {
                return Err(format!("{or} within {limit_ms} ms: {}", self.describe()));
            }
            self.tick()?;
        }
        Ok(())
    }

    /// Performs one tick and checks the result.
    fn tick(&mut self) -> Result<(), String> {
        self.watchdog.check()?;
        self.sim.step().map_err(|error| format!("turmoil: {error}"))?;
        self.at_ms += TICK_MS;
        self.timeline.set_now(self.at_ms);
        for (id, setup) in &self.nodes {
            let observed = setup.observed.borrow();
            if let Some(failure) = &observed.failure {
                return Err(format!("{id} stopped: {failure}"));
            }
            let refused = observed
                .controller
                .as_ref()
                .is_some_and(|controller| controller.node.stored().replaces_lost);
            if refused && !self.faults.replaced.contains(id) {
                return Err(format!("{id} refuses a store that only crashed"));
            }
            self.judge.look(*id, &observed)?;
        }
        if let Some(broken) = self.history.borrow_mut().broken.take() {
            return Err(broken);
        }
        if self.at_ms.is_multiple_of(1_000) {
            let dials = network::dials();
            if dials > DIALS_MAX {
                return Err(format!("{dials} connections were dialled in a second: somebody spins"));
            }
        }
        self.advance_faults();
        Ok(())
    }

    /// Whether every node is a member, has applied everything that was answered, and knows the same members: each node
    /// once, and no change half done.
    pub fn is_whole(&self) -> bool {
        let heard = self.history.borrow().heard;
        let mut known = Vec::new();
        for (id, setup) in &self.nodes {
            let observed = setup.observed.borrow();
            let running = observed
                .controller
                .as_ref()
                .and_then(|controller| controller.node.running());
            let Some(running) = running else { return false };
            let membership = running.raft.server_metrics().borrow_watched().membership_config.clone();
            known.push((membership.log_id().map(|id| id.index), membership, running.raft_id, *id));
        }
        let Some((newest, members, ..)) = known.iter().max_by_key(|(index, ..)| *index) else {
            return false;
        };
        let nodes: BTreeSet<NodeId> = members.nodes().map(|(_, member)| member.node_id).collect();
        if members.get_joint_config().len() > 1 || members.nodes().count() > nodes.len() {
            return false;
        }
        known.iter().all(|(index, _, raft_id, id)| {
            let leads_without_vote = self.leader() == Some(*id) && members.voter_ids().all(|voter| voter != *raft_id);
            members.get_node(raft_id).is_some()
                && !leads_without_vote
                && index == newest
                && self.judge.applied(*id) >= heard
        })
    }

    fn describe(&self) -> String {
        let heard = self.history.borrow().heard;
        let nodes = self.nodes.iter().map(|(id, setup)| {
            let observed = setup.observed.borrow();
            let running = observed
                .controller
                .as_ref()
                .and_then(|controller| controller.node.running());
            let metrics = running.map(|running| running.raft.server_metrics().borrow_watched().clone());
            let members = metrics.map(|metrics| {
                let members = metrics
                    .membership_config
                    .nodes()
                    .map(|(id, member)| (*id, member.node_id.0));
                let voters = metrics.membership_config.get_joint_config();
                format!(
                    "{:?} {} members {:?} voters {voters:?} at {:?}",
                    metrics.state,
                    metrics.vote,
                    members.collect::<Vec<_>>(),
                    metrics.membership_config.log_id(),
                )
            });
            let acts = observed.controller.as_ref().is_some_and(crate::Controller::is_active);
            format!(
                "\n  {id}: applied {}, acts: {acts}, {members:?}",
                self.judge.applied(*id)
            )
        });
        format!("answered up to {heard}{}", nodes.collect::<String>())
    }
}

/// A folder in memory: nothing in it needs to survive.
pub fn memory_folder() -> TempDir {
    tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .expect("a folder for the run")
}
