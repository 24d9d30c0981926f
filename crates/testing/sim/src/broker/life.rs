//! Starting, ending and pausing a broker's process.

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;

use klamm_hosting::{Roster, Throttles};
use klamm_invariants::core_orderings;
use klamm_metadata_records::requests::LastRun;
use klamm_partition::LastStop;
use klamm_partition::worker::Turns;
use klamm_replication::Judge;
use klamm_tiering::read::Cache;
use klamm_types::{BrokerEpoch, Incarnation, Moment};

use super::hosted::{Host, LOOKS, Process};
use super::worker::BACKLOG_LIMITS;
use super::{DiskState, Files, Hangs};
use crate::plan::{MS, Time};
use crate::world::{AtProcess, ConnectionId, Side, SimEvent, World};

/// How often a process writes its checkpoints.
pub const CHECKPOINT_INTERVAL: Time = 25 * MS;

/// The sizes of the brokers' caches of the bucket. Only the largest holds a whole tier.
const CACHE_BYTES: [usize; 3] = [8 << 10, 24 << 10, 1 << 20];

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Immediately. Everything it has written stays in the page cache.
    Killed,
    /// Together with its machine. Unflushed data may be lost.
    PowerCut,
    /// By a clean stop.
    InOrder,
}

impl World {
    pub fn start(&mut self, index: usize) {
        let broker = &mut self.brokers[index];
        if broker.is_gone {
            return;
        }
        broker.life += 1;
        broker.paused = false;
        broker.backlog.clear();
        broker.hangs = None;
        broker.entry_coming = false;
        match self.open_process(index) {
            Ok(process) => {
                self.brokers[index].process = Some(Box::new(process));
                self.register(index);
                let at = self.now + CHECKPOINT_INTERVAL;
                self.tell_process(index, at, AtProcess::Checkpoint);
                let first = self.now + self.rng.between(MS, 10 * MS);
                self.tell_process(index, first, AtProcess::Beat);
                self.tell_process(index, first, AtProcess::Look);
            }
            // It stays down until the disk is replaced.
            Err(_) if self.brokers[index].disk_state == DiskState::Broken => {}
            // The flush that fails was one of the start. The process ends, and is started again.
            Err(error) if self.brokers[index].explains(&*error) => {
                self.crash_for_a_while(index, End::Killed, 20 * MS);
            }
            Err(error) => self.hold(Err(core_orderings(klamm_types::chain(&*error)))),
        }
    }

    fn open_process(&mut self, index: usize) -> Result<Process, Box<dyn Error>> {
        let last_stop = if std::mem::take(&mut self.brokers[index].clean_stop) {
            LastStop::Clean
        } else {
            LastStop::Unclean
        };
        let random = self.random();
        let broker = &self.brokers[index];
        let threads = self.threads_of(index, broker.life);
        if last_stop == LastStop::Unclean && broker.life > 1 {
            let before = self.threads_of(index, broker.life - 1);
            self.counts.journal_changes += u64::from(before.journal() != threads.journal());
        }
        let mut directories = BTreeMap::new();
        for (number, drive) in broker.drives.iter().enumerate().filter(|(_, drive)| !drive.has_failed) {
            directories.insert(number, drive.open(threads.count)?);
        }
        let working: Vec<_> = broker.working_drives().map(|drive| drive.directory).collect();
        let host = Host {
            incarnation: Incarnation::from_u128(random | 1),
            is_registered: false,
            has_new_snapshot: false,
            share_holdings: Default::default(),
            last_attempts: Default::default(),
            broker_epoch: BrokerEpoch::NONE,
            following: BTreeMap::new(),
            serving: BTreeMap::new(),
            clock_offset: self.rng.below(1_000_000_000),
            drift: broker.drift,
            // The judge starts at time 0, so its first check comes late; it measures from there.
            judge: Judge::new(LOOKS, Moment::default(), 1),
            threads,
            directories,
            recovered: Vec::new(),
            short_logs: BTreeMap::new(),
            found: BTreeMap::new(),
            routes: BTreeMap::new(),
            unopened: Default::default(),
            may_stop_cleanly: true,
            retiring: 0,
            roster: match broker.drives.len() {
                1 => Roster::new(broker.node),
                _ => Roster::with_directories(broker.node, &working),
            },
            cache: Cache::new(CACHE_BYTES[index % CACHE_BYTES.len()]),
            throttles: Throttles::default(),
            grant_at: None,
            renaming: BTreeMap::new(),
            waiting: BTreeMap::new(),
            turns: Turns::new(BACKLOG_LIMITS),
            fetches: Default::default(),
            holds: Default::default(),
            iteration_at: None,
        };
        let mut process = Process {
            host,
            hosted: BTreeMap::new(),
        };
        for drive in 0..self.plan.setup.disks {
            self.recover((index, drive), &mut process, last_stop)?;
        }
        Ok(process)
    }

    pub fn register(&mut self, index: usize) {
        let life = self.brokers[index].life;
        let Some(registration) = self.brokers[index].registration() else {
            return;
        };
        let delay = self.rng.delay(500, 20 * MS);
        self.after(
            delay,
            SimEvent::Register {
                broker: index,
                life,
                registration: Box::new(registration),
            },
        );
        let again = self.now + 60 * MS;
        self.tell_process(index, again, AtProcess::RegisterAgain);
    }

    /// Ends the process. After [`End::InOrder`] its logs are already closed.
    pub fn end_process(&mut self, index: usize, end: End) {
        self.counts.crashes += u64::from(end != End::InOrder);
        let broker = &mut self.brokers[index];
        // The next registration reports how the last run ended. A run that never registered leaves the report of the
        // one before.
        let registered = broker
            .process
            .as_ref()
            .is_some_and(|process| process.host.is_registered);
        let mut lost = false;
        if let Some(process) = broker.process.take() {
            let logs = process.hosted.values().map(|own| &own.log);
            lost = logs.into_iter().any(|log| log.flushed_offset() < log.log_end_offset());
        }
        broker.paused = false;
        broker.backlog.clear();
        broker.hangs = None;
        broker.entry_coming = false;
        broker.life += 1;
        match end {
            // After a clean stop, nothing is unflushed that a dying machine could lose.
            End::PowerCut if broker.clean_stop => {}
            End::PowerCut => {
                broker.last_run = LastRun::DiedOtherBoot;
                if self.plan.setup.judges_power_cuts() {
                    broker.files.values_mut().for_each(Files::note_loss);
                }
                self.counts.lossy_crashes += u64::from(lost);
                let rng = &mut self.rng;
                for drive in &broker.drives {
                    drive.disk.crash(&mut |bound| rng.below(bound));
                }
            }
            End::Killed if registered => broker.last_run = LastRun::DiedSameBoot,
            End::Killed => {}
            End::InOrder => broker.last_run = LastRun::Clean,
        }
        if end != End::PowerCut {
            broker.drives.iter().for_each(|drive| drive.disk.kill());
        }
        self.say_of(index, format_args!("ends: {end:?}, unflushed records: {lost}"));
        self.break_connections(index, None);
        self.end_session(index, end);
    }

    pub fn pause(&mut self, index: usize, duration: Time) {
        let broker = &mut self.brokers[index];
        if broker.process.is_none() || broker.paused {
            return;
        }
        broker.paused = true;
        let life = broker.life;
        self.say_of(index, format_args!("is stopped for {} ms", duration / MS));
        self.after(duration, SimEvent::Resume { broker: index, life });
    }

    pub fn resume(&mut self, index: usize) {
        let broker = &mut self.brokers[index];
        if !broker.paused {
            return;
        }
        broker.paused = false;
        let backlog = std::mem::take(&mut broker.backlog);
        let has_its_disk = broker.hangs.as_ref().is_some_and(|hangs| hangs.is_over);
        self.say_of(index, format_args!("goes on"));
        if has_its_disk {
            self.write_ends(index);
        }
        self.take_up(backlog);
    }

    /// Everything that has waited is handled before anything else happens.
    fn take_up(&mut self, waiting: VecDeque<SimEvent>) {
        for event in waiting {
            if self.violation.is_none() {
                self.handle(event);
            }
        }
    }

    /// From now on a write hangs, and the worker waits for it.
    pub fn hang(&mut self, index: usize, duration: Time) {
        let broker = &mut self.brokers[index];
        let process = broker.process.as_ref();
        if !broker.acts() || !process.is_some_and(|process| process.host.is_registered) {
            return;
        }
        self.counts.disk_faults += 1;
        broker.hangs = Some(Hangs {
            since: self.now,
            waiting: VecDeque::new(),
            shard_waits: false,
            is_over: false,
        });
        let life = broker.life;
        self.say_of(index, format_args!("waits for its disk for {} ms", duration / MS));
        self.after(duration, SimEvent::WriteEnds { broker: index, life });
    }

    /// The write has ended: the worker handles what has happened meanwhile.
    pub fn write_ends(&mut self, index: usize) {
        let broker = &mut self.brokers[index];
        if let Some(hangs) = broker.hangs.as_mut().filter(|_| broker.paused) {
            hangs.is_over = true;
            return;
        }
        let Some(hangs) = broker.hangs.take() else {
            return;
        };
        // Requests to continue without this broker may be in progress, so it doesn't count as available for a while.
        self.held_until[index] = self.held_until[index].max(self.now);
        self.say_of(index, format_args!("no longer waits for its disk"));
        if let Some(mut process) = self.brokers[index].process.take() {
            self.apply_image(index, &mut process);
            self.brokers[index].process = Some(process);
        }
        self.take_up(hangs.waiting);
    }

    /// Breaks all connections of a broker, or those between two brokers.
    pub fn break_connections(&mut self, one: usize, other: Option<usize>) {
        for connection in self.network.between(one, other) {
            self.break_connection(connection);
        }
    }

    pub fn break_connection(&mut self, id: ConnectionId) {
        let Some(last) = self.network.break_now(id, self.now, &mut self.rng) else {
            return;
        };
        let Some(connection) = self.network.get(id) else {
            return;
        };
        let ends = [(connection.follower, Side::Follower), (connection.leader, Side::Leader)];
        for (((broker, life), side), last) in ends.into_iter().zip(last) {
            let at = last + self.rng.delay(2 * MS, 100 * MS);
            let what = AtProcess::Ended { connection: id, side };
            self.at(at, SimEvent::Process { broker, life, what });
        }
    }
}
