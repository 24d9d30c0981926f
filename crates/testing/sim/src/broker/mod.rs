//! A simulated broker, with the state that survives a crash. The state of its process is in `hosted`; `life` starts,
//! pauses and ends the process, `process` delivers events to it, and `shell` and `outbound` perform the effects of its
//! replicas. `worker`, `fetching`, `compaction`, `hosting`, `moving` and `flushes` drive the broker's own code in
//! `klamm-hosting` and `klamm-partition`.

mod compaction;
mod coordinating;
mod describe;
mod disks;
mod drives;
mod fetching;
mod flushes;
mod hosted;
mod hosting;
mod life;
mod membership;
mod moving;
mod outbound;
mod process;
mod reopening;
mod repairs;
mod requests;
mod retention;
mod serving;
mod shell;
mod shutdown;
mod streams;
mod throttling;
mod worker;

use std::collections::{BTreeMap, VecDeque};

use klamm_metadata::Image;
use klamm_metadata_records::requests::LastRun;
use klamm_types::{BrokerEpoch, Incarnation, NodeId, Offset, Timestamp};

pub use disks::{ReadProblem, read_batches};
pub use drives::{Drive, VolumeSnapshot};
pub use fetching::{Fetch, RunningFetch};
pub use flushes::{JournalStep, WorkerId};
pub use hosted::{Asked, Here, Host, Hosted, Process, ReplicaId};
pub use hosting::Retiring;
pub use life::End;
pub use moving::MoveJob;
pub use repairs::check_intact;
pub use requests::UNANSWERED;
pub use retention::retention_of;
pub use serving::{FETCH_BYTES, batches_of};

use crate::metadata::{Metadata, Registration, ReportedDrive};
use crate::plan::Time;
use crate::world::{AtProcess, SimEvent, Whose, wall_at};

/// The state of a broker that doesn't depend on whether its process runs.
#[derive(Debug)]
pub struct Broker {
    pub node: NodeId,
    pub drives: Vec<Drive>,
    /// The disks that were replaced. Only the check of set-aside records reads them.
    pub former_drives: Vec<Drive>,
    /// By partition, for each replica that these disks have had.
    pub files: BTreeMap<usize, Files>,
    /// The image as of the last applied entry; stored in a file across restarts.
    pub image: Image,
    /// The number of process starts. Events for an earlier run are dropped.
    pub life: u32,
    pub process: Option<Box<Process>>,
    pub last_run: LastRun,
    /// The marker of a clean stop: written last on stopping, and deleted first on starting.
    pub clean_stop: bool,
    pub disk_state: DiskState,
    /// Writes or syncs have failed for a while. A replica may notice that much later.
    pub had_write_errors: bool,
    /// Until this time, followers cannot connect to the broker.
    pub unreachable_until: Time,
    /// The disk has no free space, so nothing is accepted.
    pub is_full: bool,
    /// A disk that is filled on purpose stays full until this time.
    pub full_until: Time,
    /// The error of the machine's wall clock, in milliseconds.
    pub wall_offset: i64,
    /// The rate error of its monotonic clock, in millionths.
    pub drift: i64,
    /// Paused with SIGSTOP: all events for it wait in `backlog`.
    pub paused: bool,
    pub backlog: VecDeque<SimEvent>,
    /// A write hangs, so everything that the worker has to do waits. The rest of the process goes on: it follows the
    /// metadata and sends heartbeats.
    pub hangs: Option<Hangs>,
    /// A metadata entry is on its way.
    pub entry_coming: bool,
    /// The machine is lost, or was switched off after its removal from the cluster. It never starts again.
    pub is_gone: bool,
    /// The broker has not registered since its broken disk was replaced.
    pub has_new_disk: bool,
    /// A fault strikes when the broker next commits a move between its disks.
    pub awaits_interruption: bool,
    pub snapshot: Option<VolumeSnapshot>,
    /// Some or all files were replaced by older versions, or a partition's folder was lost.
    pub was_rolled_back: bool,
}

/// A worker that waits for a write.
#[derive(Debug)]
pub struct Hangs {
    pub since: Time,
    pub waiting: VecDeque<SimEvent>,
    /// The coordinator, which doesn't run on the worker, waits for the worker to append its records.
    pub shard_waits: bool,
    /// The write ended while the process was paused.
    pub is_over: bool,
}

/// What is wrong with a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskState {
    Whole,
    /// One flush fails or has failed; the process will be restarted on the same disk.
    FailsOnce,
    /// It will be replaced.
    Broken,
}

/// What is known of a replica's disk beside its log.
#[derive(Debug, Default)]
pub struct Files {
    /// What is really on the disk. A starting process may know less.
    pub flushed: Offset,
    /// A fault has damaged one of the log's files at some time.
    pub was_damaged: bool,
    /// No scrub has found the log whole since.
    pub awaits_scrub: bool,
    /// Earlier contents of the log's files, by name.
    pub older_versions: BTreeMap<String, Vec<u8>>,
    /// The last log end offset, which outlives the process.
    pub written: Offset,
    /// The highest log end offset before a fault that may destroy acknowledged records.
    pub end_before_loss: Offset,
    /// The highest log end offset of the replicas that have moved away.
    pub end_before_release: Offset,
    /// Retention has durably deleted the records below this offset.
    pub expired_below: Offset,
    /// An injected fault has kept an old replica's directory from being renamed, so the directory may remain.
    pub rename_failed: bool,
}

impl Files {
    pub fn note_release(&mut self) {
        self.end_before_release = self.end_before_release.max(self.written);
    }

    pub fn note_loss(&mut self) {
        self.end_before_loss = self.end_before_loss.max(self.written);
    }
}

pub fn index_of(brokers: &[Broker], node: NodeId) -> Option<usize> {
    brokers.iter().position(|broker| broker.node == node)
}

impl Broker {
    pub fn wall(&self, now: Time) -> Timestamp {
        Timestamp(wall_at(now).0 + self.wall_offset)
    }

    pub fn new(node: NodeId, disks: usize, random: u128) -> Broker {
        Broker {
            node,
            drives: (0..disks as u128)
                .map(|number| Drive::new(random ^ (number << 1)))
                .collect(),
            former_drives: Vec::new(),
            files: BTreeMap::new(),
            image: Image::new(),
            life: 0,
            process: None,
            last_run: LastRun::Clean,
            clean_stop: false,
            disk_state: DiskState::Whole,
            had_write_errors: false,
            unreachable_until: 0,
            is_full: false,
            full_until: 0,
            wall_offset: 0,
            drift: 0,
            paused: false,
            backlog: VecDeque::new(),
            hangs: None,
            entry_coming: false,
            is_gone: false,
            has_new_disk: false,
            awaits_interruption: false,
            snapshot: None,
            was_rolled_back: false,
        }
    }

    /// The disk that the newest metadata name for a replica.
    pub fn assigned_drive(&self, metadata: &Metadata, partition: usize) -> Option<usize> {
        self.drive_of(metadata.state(partition)?.directory_of(self.node)?)
    }

    /// Whether it handles events: its process is not paused, and its worker doesn't wait for the disk.
    pub fn acts(&self) -> bool {
        !self.paused && self.hangs.is_none()
    }

    /// Whether an event has to wait.
    pub fn puts_off(&self, what: &AtProcess) -> bool {
        let worker_waits = |hangs: &Hangs| match what.is_for() {
            Whose::Worker => true,
            Whose::Shard => hangs.shard_waits,
            Whose::Others => false,
        };
        self.paused || self.hangs.as_ref().is_some_and(worker_waits)
    }

    /// Replaces all disks by empty ones.
    pub fn replace_disks(&mut self, random: u128) {
        let emptied = |(&partition, files): (&usize, &Files)| {
            let end_before_loss = files.end_before_loss.max(files.written);
            (
                partition,
                Files {
                    end_before_loss,
                    end_before_release: files.end_before_release,
                    ..Files::default()
                },
            )
        };
        let disks = self.drives.len();
        *self = Broker {
            former_drives: self.former_drives.drain(..).chain(self.drives.drain(..)).collect(),
            files: self.files.iter().map(emptied).collect(),
            is_gone: self.is_gone,
            life: self.life,
            wall_offset: self.wall_offset,
            drift: self.drift,
            image: std::mem::take(&mut self.image),
            entry_coming: self.entry_coming,
            ..Broker::new(self.node, disks, random)
        };
    }

    /// How much of a partition is really on the disk.
    pub fn flushed(&self, partition: usize) -> Offset {
        self.files.get(&partition).map_or(Offset(0), |files| files.flushed)
    }

    pub fn store_epoch(&mut self, epoch: BrokerEpoch) {
        for drive in self.drives.iter_mut().filter(|drive| !drive.has_failed) {
            drive.stored_epoch = epoch;
        }
    }

    /// The registration with which the cluster is set up.
    pub fn first_registration(&self, random: u128) -> Registration {
        let report = |drive: &Drive| ReportedDrive {
            directory: drive.directory,
            stored_epoch: drive.stored_epoch,
            is_online: true,
            replicas: Vec::new(),
            short_logs: Vec::new(),
        };
        Registration {
            node: self.node,
            incarnation: Incarnation::from_u128(random | 1),
            last_run: LastRun::Unknown,
            drives: self.drives.iter().map(report).collect(),
        }
    }

    /// The process's registration request.
    pub fn registration(&self) -> Option<Registration> {
        let host = &self.process.as_ref()?.host;
        let mut registration = Registration {
            incarnation: host.incarnation,
            last_run: self.last_run,
            ..self.first_registration(0)
        };
        for (number, drive) in registration.drives.iter_mut().enumerate() {
            drive.is_online = host.directories.contains_key(&number);
            drive.short_logs = host.short_logs.get(&number).cloned().unwrap_or_default();
        }
        for (drive, replica) in &host.recovered {
            registration.drives[*drive].replicas.push(replica.clone());
        }
        Some(registration)
    }
}
