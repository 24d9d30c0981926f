//! Starts the data path: finds the partitions in each data directory, opens their logs, and starts the directory's
//! workers and its housekeeping thread.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use klamm_hosting::{NamedPartition, Roster};
use klamm_log::{DiskError, LogConfig};
use klamm_partition::{DataDir, DirectoryError, LastStop, Opened, Recovery, RecoveryReport};
use klamm_types::{DirectoryId, chain};
use parking_lot::{Mutex, RwLock};

use super::state::command::{Command, HostedLog};
use super::state::config::{DirectoryConfig, PartitionsConfig};
use super::state::directory::{Directory, DirectoryStatus};
use super::state::disk_writes::DiskWrites;
use super::state::health::Health;
use super::state::hosting::Hosting;
use super::state::mailbox::Mailbox;
use super::state::shared::Shared;
use super::state::shares::Sharing;
use super::state::slow_log::SlowLog;
use super::state::threads::{Checks, Threads};
use super::state::workers::Workers;
use super::stop::Housekeeper;
use super::to_controller::ToController;
use super::upkeep::housekeeping::keep_house;
use super::upkeep::{disk_health, isr_log, moves, stalls};
use super::worker::Worker;
use super::write::journals;
use super::{Partitions, recovery_progress};
use crate::clock::Clock;
use crate::metrics::Metrics;
use crate::pace::turns::Turns;
use crate::partitions::scrub::Scrubbers;
use crate::partitions::state::scrubbing::Scrubbing;
use crate::replica_streams::Streams;
use crate::replica_streams::followers::Followers;
use crate::replica_streams::links::Links;
use crate::space::Space;

/// How often the wait for a recovery checks whether the disk has failed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why the data path cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("starting threads")]
    Threads(#[source] std::io::Error),
    #[error("reading or writing the checkpoints")]
    Checkpoints(#[from] DiskError),
    #[error("looking for partitions")]
    Directory(#[from] DirectoryError),
    #[error("measuring the free space on the disk of the data directory")]
    Space(#[source] std::io::Error),
    #[error("recovering the partitions")]
    Journal(#[from] journals::JournalError),
    #[error("recovering the partitions: {reason}")]
    Failed { reason: String },
}

type Recovering = mpsc::Receiver<Result<RecoveryReport, StartError>>;

/// What recovery has found in each working directory.
pub type RecoveryReports = Vec<(DirectoryId, RecoveryReport)>;

impl Partitions {
    /// Opens all partitions and starts the threads. Blocks until recovery is complete. An error in the first directory,
    /// which MUST exist, ends the start; any other directory goes offline instead.
    pub fn start(
        config: PartitionsConfig,
        directories: &[DirectoryConfig],
        offline: Vec<DirectoryStatus>,
    ) -> Result<(Partitions, RecoveryReports), StartError> {
        let shared = Arc::new(make_shared(config, directories, offline)?);
        let mut recoveries = Vec::new();
        for directory in &shared.directories {
            let given = directories.iter().find(|given| given.id == directory.id);
            let last_stop = given.map_or(LastStop::Unclean, |given| given.last_stop);
            recoveries.push(begin_recovery(&shared, directory, last_stop).map_err(StartError::Threads)?);
        }
        let (mut reports, mut housekeepers) = (Vec::new(), Vec::new());
        for (directory, recovery) in shared.directories.iter().zip(recoveries) {
            match await_recovery(directory, &recovery) {
                Ok(report) => {
                    reports.push((directory.id, report));
                    housekeepers.push(run(&shared, directory).map_err(StartError::Threads)?);
                }
                Err(error) if directory.number == 0 => return Err(error),
                Err(error) => directory.health.fail(chain(&error)),
            }
        }
        let runtime = &shared.config.control_runtime;
        runtime.spawn(stalls::watch(Arc::downgrade(&shared)));
        runtime.spawn(moves::watch(Arc::downgrade(&shared)));
        runtime.spawn(isr_log::write(Arc::downgrade(&shared)));
        let running = Arc::new(Mutex::new(Some(housekeepers)));
        Ok((Partitions { shared, running }, reports))
    }
}

fn make_shared(
    config: PartitionsConfig,
    given: &[DirectoryConfig],
    mut unopened: Vec<DirectoryStatus>,
) -> Result<Shared, StartError> {
    let (clock, count) = (Clock::new(config.wall_clock.clone()), given.len() + unopened.len());
    let mut directories: Vec<Arc<Directory>> = Vec::new();
    for given in given {
        match open_directory(&config, given, directories.len(), (clock.clone(), Health::new(count))) {
            Ok(directory) => directories.push(Arc::new(directory)),
            Err(error) if directories.is_empty() => return Err(error),
            Err(error) => unopened.push(DirectoryStatus::offline(
                Some(given.id),
                given.path.clone(),
                chain(&error),
            )),
        }
    }
    for DirectoryStatus { path, failure, .. } in &unopened {
        tracing::error!(path = %path.display(), reason = failure.as_deref(), "a data directory is offline");
    }
    let ids: Vec<DirectoryId> = directories.iter().map(|directory| directory.id).collect();
    let healths = directories.iter().map(|directory| Arc::clone(&directory.health));
    let workers = config.data_threads.count();
    let (roster, healths) = match count {
        1 => (Roster::new(config.node), Vec::new()),
        _ => (Roster::with_directories(config.node, &ids), healths.collect()),
    };
    Ok(Shared {
        clock,
        metrics: Metrics::default(),
        state_memory: crate::memory::StateMemory::new(config.capacity.state),
        directories,
        unopened,
        level: Default::default(),
        moves: Default::default(),
        producers_active_until: 0.into(),
        hosting: Hosting::new(roster),
        workers: Workers::new(&config, healths),
        checks: Checks::start(workers).map_err(StartError::Threads)?,
        validation: Arc::default(),
        slow_log: SlowLog::new(config.slow_request),
        waits: Default::default(),
        streams: Streams {
            identity: RwLock::default(),
            followers: Followers::default(),
            links: Links::new(config.data_threads.clone(), rand::random(), config.dialer.clone()),
        },
        credit_turns: Mutex::new(Turns::new(config.catch_up_bytes_per_second, Instant::now())),
        throttling: Mutex::default(),
        to_controller: ToController::default(),
        unverified: Mailbox::default(),
        compaction_holds: Default::default(),
        sharing: Sharing::default(),
        backups: Default::default(),
        tier: config.tier.clone(),
        config,
    })
}

fn open_directory(
    config: &PartitionsConfig,
    given: &DirectoryConfig,
    number: usize,
    (clock, health): (Clock, Health),
) -> Result<Directory, StartError> {
    let workers = config.data_threads.count();
    let data = Arc::new(DataDir::open(Arc::clone(&given.disk), &given.path)?);
    Ok(Directory {
        id: given.id,
        number,
        file_system: given.file_system,
        workers: number * workers..(number + 1) * workers,
        scrubbing: Scrubbing::new(klamm_partition::ScrubProgress::load(&data, clock.wall().time)),
        data,
        space: Space::open(Arc::clone(&given.disk), &given.path, config.space).map_err(StartError::Space)?,
        writes: DiskWrites::new(config.capacity.sync_threads),
        threads: Threads::start(config).map_err(StartError::Threads)?,
        health: Arc::new(health),
        probe: Default::default(),
        unstored: Default::default(),
        retiring: Mutex::default(),
        unclean: false.into(),
        is_closed: false.into(),
        set_aside_bytes: 0.into(),
        stray_bytes: 0.into(),
        clock,
        timers: config.data_threads.first().clone(),
    })
}

/// Several directories recover side by side, and are watched meanwhile, so that a hung disk cannot hold up the start.
fn begin_recovery(
    shared: &Arc<Shared>,
    directory: &Arc<Directory>,
    last_stop: LastStop,
) -> std::io::Result<Recovering> {
    let (done, recovering) = mpsc::channel();
    let (owner, here) = (Arc::clone(shared), Arc::clone(directory));
    let work = move || drop(done.send(recover(&owner, &here, last_stop)));
    if shared.has_several_directories() {
        disk_health::start(shared, directory)?;
        std::thread::Builder::new()
            .name("klamm-recovery".to_owned())
            .spawn(work)?;
    } else {
        work();
    }
    Ok(recovering)
}

fn await_recovery(directory: &Directory, recovering: &Recovering) -> Result<RecoveryReport, StartError> {
    loop {
        match recovering.recv_timeout(POLL_INTERVAL) {
            Ok(outcome) => return outcome,
            Err(mpsc::RecvTimeoutError::Timeout) => check_working(directory)?,
            Err(mpsc::RecvTimeoutError::Disconnected) => panic!("the recovery of a data directory has panicked"),
        }
    }
}

fn check_working(directory: &Directory) -> Result<(), StartError> {
    let failure = directory.health.failure().map(str::to_owned);
    failure.map_or(Ok(()), |reason| Err(StartError::Failed { reason }))
}

/// Opens the logs and journals of a directory. They wait in the workers' inboxes, or for the first image.
fn recover(
    shared: &Arc<Shared>,
    directory: &Arc<Directory>,
    last_stop: LastStop,
) -> Result<RecoveryReport, StartError> {
    let layout = journals::locate(shared, directory, last_stop)?;
    let recovery = Recovery::begin(Arc::clone(&directory.data), last_stop, layout)?;
    let logs = open_logs(shared, directory, &recovery)?;
    // Before the lock, which the other directories need too.
    directory.data.checkpoints.write()?;
    let mut assigned = shared.hosting.assigned.lock();
    check_working(directory)?;
    let recovered = if shared.has_several_directories() {
        recovery.finish_in(directory.id, &logs, &mut assigned.roster)?
    } else {
        recovery.finish(&logs, &mut assigned.roster)?
    };
    shared
        .workers
        .table
        .assign(logs.iter().map(|(partition, _)| partition.id));
    for (partition, opened) in logs {
        let id = partition.id;
        if shared.has_several_directories() {
            assigned.found.insert((id, directory.id), opened);
        } else {
            let hosted = Command::Hosted(Box::new(HostedLog { partition, opened }));
            shared.workers.send(id, hosted);
        }
    }
    drop(assigned);
    shared
        .metrics
        .journals_damaged
        .add(recovered.has_damaged_journal.into());
    if !recovered.may_stop_cleanly {
        directory.stopped_unclean();
    }
    if let Some(journal) = recovered.journal {
        journals::prepare(shared, directory, journal);
    }
    Ok(recovered.report)
}

/// Starts the workers and the housekeeper of a directory. The workers of a broker's only directory share the data
/// threads with its connections. With several directories, a hung disk must not block those threads.
fn run(shared: &Arc<Shared>, directory: &Arc<Directory>) -> std::io::Result<Housekeeper> {
    for index in directory.workers.clone() {
        let work = run_worker(Worker::new(Arc::clone(shared), Arc::clone(directory), index));
        if shared.has_several_directories() {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let builder = std::thread::Builder::new().name(format!("klamm-worker-{index}"));
            builder.spawn(move || runtime.block_on(work))?;
        } else {
            shared.config.data_threads.of_worker(index).spawn(work);
        }
    }
    let scrubbers = Scrubbers::start(shared, directory)?;
    let (stop, stopped) = mpsc::channel();
    let (shared, here) = (Arc::clone(shared), Arc::clone(directory));
    let builder = std::thread::Builder::new().name("klamm-housekeeper".to_owned());
    Ok(Housekeeper {
        directory: Arc::clone(directory),
        thread: builder.spawn(move || {
            keep_house(&shared, &here, &stopped);
            drop(scrubbers);
        })?,
        stop,
    })
}

/// A panic in a worker means that an invariant is broken. Its partitions must not be touched again, so the process
/// aborts.
async fn run_worker(worker: Worker) {
    let outcome = std::panic::AssertUnwindSafe(worker.run()).catch_unwind().await;
    if outcome.is_err() {
        tracing::error!("a partition worker panicked; aborting the process");
        crate::log_queue::flush();
        std::process::abort();
    }
}

/// Opens the logs of all partitions in a directory, several in parallel.
fn open_logs(
    shared: &Arc<Shared>,
    directory: &Arc<Directory>,
    recovery: &Recovery,
) -> Result<Vec<(NamedPartition, Opened)>, StartError> {
    let scan = recovery.scan()?;
    for path in scan.leftovers {
        directory.remove_leftover(path);
    }
    let (sender, receiver) = mpsc::channel();
    let total = scan.partitions.len();
    for partition in scan.partitions {
        let (sender, recovery) = (sender.clone(), recovery.clone());
        let (shared, here) = (Arc::clone(shared), Arc::clone(directory));
        directory.threads.background.submit_required(move || {
            let opened = open_log(&shared, &here, &recovery, &partition);
            // The clone must be gone before the last sender is: `Recovery::finish` follows.
            drop(recovery);
            let _ = sender.send((partition, opened));
        });
    }
    drop(sender);
    Ok(recovery_progress::collect(&receiver, total, &directory.data.path))
}

fn open_log(shared: &Shared, directory: &Directory, recovery: &Recovery, partition: &NamedPartition) -> Opened {
    let config = LogConfig {
        tail_bytes_max: shared.config.tail_bytes_max,
        // Retention comes from the topic's settings in the metadata. Until they arrive, all records are kept.
        retention_ms: None,
        ..LogConfig::default()
    };
    let make_room = || {
        if let Err(error) = directory.space.ran_out() {
            tracing::error!(error = chain(&error), "releasing the reserved disk space failed");
        }
    };
    let (mut log, mut state) = recovery.open(partition, config, shared.clock.wall().time, &make_room)?;
    if shared.has_several_directories() {
        log.flush()?;
        log.release_files();
        state.flushed = log.flushed_offset();
    }
    Ok((log, state))
}
