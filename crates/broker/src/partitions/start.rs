//! Starts the data path: finds partitions on the disk, opens their logs, and starts the workers and the
//! housekeeping thread.

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Instant;

use futures_util::FutureExt as _;
use klamm_log::{Disk, DiskError, Log, LogConfig};
use klamm_partition::{Opening, chain};
use klamm_replication::OpenedLog;
use klamm_types::{LeaderEpoch, Offset, TopicId, TopicPartition};
use parking_lot::{Mutex, RwLock};

use super::metadata::image::Taken;
use super::state::command::{Command, Host, HostOrigin};
use super::state::hosting::Hosting;
use super::state::shared::{LastStop, PartitionsConfig, Shared};
use super::state::threads::Threads;
use super::state::unverified::UnverifiedQueue;
use super::state::workers::Workers;
use super::storage::HostError;
use super::storage::checkpoint::Checkpoints;
use super::storage::directory::{self, DirectoryError, Found, Nameless};
use super::storage::log_starts::LogStarts;
use super::to_controller::ToController;
use super::upkeep::housekeeping::keep_house;
use super::upkeep::{isr_log, stalls};
use super::worker::Worker;
use super::write::journals;
use super::{Partitions, Running};
use crate::clock::{Clock, wall};
use crate::metrics::Metrics;
use crate::pace::turns::Turns;
use crate::replica::Streams;
use crate::replica::followers::Followers;
use crate::replica::links::Links;
use crate::space::Space;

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
}

/// What recovery found, for the broker's registration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    pub replicas: Vec<RecoveredReplica>,
}

/// One replica as recovery found it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredReplica {
    pub partition: TopicPartition,
    /// Why the replica must not be used, if it is damaged.
    pub damage: Option<String>,
    /// The highest leader epoch known to the log; `NONE` in an empty one.
    pub highest_leader_epoch: LeaderEpoch,
    /// Leader epoch of the last record; `NONE` in an empty log.
    pub last_epoch: LeaderEpoch,
    pub log_end_offset: Offset,
    /// The log may hold records that were acknowledged before they were flushed.
    pub unflushed: bool,
}

impl Partitions {
    /// Opens all partitions under the data directory and starts the threads. Blocks until recovery is complete.
    pub fn start(
        config: PartitionsConfig,
        disk: Arc<dyn Disk>,
        last_stop: LastStop,
    ) -> Result<(Partitions, RecoveryReport), StartError> {
        let checkpoints = Checkpoints::open(Arc::clone(&disk), &config.data_dir)?;
        let shared = Arc::new(make_shared(config, disk, checkpoints)?);
        let found = journals::find(&shared, last_stop)?;
        let recovered = recover(&shared, last_stop, &found)?;
        // Checkpoints above the recovered log end must be lowered on disk before anything new is appended.
        shared.checkpoints.write()?;
        let journal_is_damaged = found.is_damaged();
        let mut broken = Vec::new();
        let mut report = RecoveryReport::default();
        let mut taken = Taken::default();
        let mut threads = Vec::new();
        for index in 0..shared.workers.inboxes().len() {
            let worker = Worker::new(Arc::clone(&shared), index);
            shared.config.data_threads.of_worker(index).spawn(run_worker(worker));
        }
        for one in recovered {
            report.replicas.push(describe(&one, journal_is_damaged));
            match one.opened {
                Ok(opened) => {
                    taken.recovered(one.partition, Arc::clone(&one.name));
                    if opened.1.damaged_from.is_some() {
                        taken.damaged(one.partition);
                    }
                    let log_config = opened.0.config().clone();
                    let host = Host {
                        partition: one.partition,
                        name: one.name,
                        origin: HostOrigin::Recovered(Box::new(opened)),
                        view: None,
                        log_config,
                        applying: None,
                    };
                    if let Some(host) = shared.hosting.names.claim(Box::new(host)) {
                        shared.workers.send(one.partition, Command::Host(host));
                    }
                }
                Err(_) => {
                    // Only a journal may have some of its records, and a clean stop would make that void.
                    if last_stop == LastStop::Unclean {
                        shared.stopped_unclean();
                    }
                    broken.push(one.partition);
                    taken.broken(one.partition);
                }
            }
        }
        journals::start(&shared, found, &broken);
        let (stop, stopped) = mpsc::channel();
        let housekeeper = Arc::clone(&shared);
        let builder = std::thread::Builder::new().name("klamm-housekeeper".to_owned());
        let keeper = builder
            .spawn(move || keep_house(&housekeeper, &stopped))
            .map_err(StartError::Threads)?;
        threads.push(keeper);
        let runtime = &shared.config.control_runtime;
        runtime.spawn(stalls::watch(Arc::downgrade(&shared)));
        runtime.spawn(isr_log::write(Arc::downgrade(&shared)));
        let running = Mutex::new(Some(Running { threads, stop }));
        let partitions = Partitions {
            shared,
            taken: Arc::new(Mutex::new(taken)),
            running: Arc::new(running),
        };
        Ok((partitions, report))
    }
}

fn make_shared(config: PartitionsConfig, disk: Arc<dyn Disk>, checkpoints: Checkpoints) -> Result<Shared, StartError> {
    let workers = config.data_threads.count();
    Ok(Shared {
        clock: Clock::new(),
        metrics: Metrics::default(),
        space: Space::open(Arc::clone(&disk), &config.data_dir, config.space).map_err(StartError::Space)?,
        disk,
        checkpoints,
        log_starts: LogStarts::default(),
        unclean: AtomicBool::new(false),
        hosting: Hosting::default(),
        workers: Workers::new(workers, config.inbox_bytes_max),
        threads: Threads::start(&config, workers).map_err(StartError::Threads)?,
        streams: Streams {
            identity: RwLock::default(),
            followers: Followers::default(),
            links: Links::new(config.data_threads.clone(), rand::random(), config.dialer.clone()),
        },
        credit_turns: Mutex::new(Turns::new(config.catch_up_bytes_per_second, Instant::now())),
        to_controller: ToController::default(),
        unverified: UnverifiedQueue::default(),
        config,
    })
}

/// A panic in a worker means that an invariant is broken. Its partitions must not be touched again, so the process
/// aborts.
async fn run_worker(worker: Worker) {
    let outcome = std::panic::AssertUnwindSafe(worker.run()).catch_unwind().await;
    if outcome.is_err() {
        tracing::error!("a partition worker panicked; aborting the process");
        std::process::abort();
    }
}

struct Recovered {
    partition: TopicPartition,
    name: Arc<str>,
    opened: Result<(Log, OpenedLog), HostError>,
}

/// Opens the logs of all partitions, several in parallel.
fn recover(
    shared: &Arc<Shared>,
    last_stop: LastStop,
    found_journals: &journals::Found,
) -> Result<Vec<Recovered>, StartError> {
    let data = shared.config.data_dir.as_path();
    let mut found = Vec::new();
    for one in directory::list(shared.disk.as_ref(), data)? {
        match one {
            Found::Partition { name, partition } => found.push((name, partition)),
            Found::Deleted { name } => shared.remove_leftover(&name),
            Found::Nameless { name } => put_aside(shared.disk.as_ref(), data, &name)?,
        }
    }
    let (sender, receiver) = mpsc::channel();
    for (name, partition) in found {
        let (sender, shared_here, journals) = (sender.clone(), Arc::clone(shared), found_journals.clone());
        shared.threads.background.submit_owed(move || {
            let opened = open_found(&shared_here, (&name, partition), last_stop, journals);
            // The receiver lives until every sender is gone.
            let _ = sender.send(Recovered {
                partition,
                name: name.into(),
                opened,
            });
        });
    }
    drop(sender);
    let recovered: HashMap<TopicPartition, Recovered> = receiver.iter().map(|one| (one.partition, one)).collect();
    Ok(recovered.into_values().collect())
}

fn open_found(
    shared: &Arc<Shared>,
    (name, partition): (&str, TopicPartition),
    last_stop: LastStop,
    found: journals::Found,
) -> Result<(Log, OpenedLog), HostError> {
    let config = LogConfig {
        tail_bytes_max: shared.config.tail_bytes_max,
        // Retention comes from the topic's settings in the metadata. Until they arrive, all records are kept.
        retention_ms: None,
        ..LogConfig::default()
    };
    let opening = Opening {
        disk: Arc::clone(&shared.disk),
        config,
        marks: shared.checkpoints.get(partition),
        clean_stop: last_stop == LastStop::Clean,
        now: wall(),
        journals: found.contents(),
        make_room: Box::new({
            let shared = Arc::clone(shared);
            move || {
                if let Err(error) = shared.space.ran_out() {
                    tracing::error!(error = chain(&error), "releasing the reserved disk space failed");
                }
            }
        }),
    };
    let opened = klamm_partition::open(&shared.config.data_dir, (name, partition), opening).map_err(HostError::from);
    let opened = opened.and_then(|(mut log, opened)| {
        journals::sync_if_needed(shared, partition, &found, &mut log)?;
        Ok((log, opened))
    });
    match &opened {
        Ok((log, _)) => shared.checkpoints.found_end(partition, log.log_end_offset()),
        Err(error) => tracing::error!(
            partition = name,
            error = chain(error),
            "a partition cannot be recovered"
        ),
    }
    opened
}

/// Handles a directory without a readable topic id: removes what an interrupted creation left, renames a log so that an
/// operator can inspect it, and leaves anything else alone.
fn put_aside(disk: &dyn Disk, data: &Path, name: &str) -> Result<(), DirectoryError> {
    let path = data.join(name);
    match directory::judge_nameless(disk, &path)? {
        Nameless::Unfinished => directory::remove(disk, &path, &mut || ()),
        Nameless::Log => {
            let path = directory::mark_stray(disk, data, name, TopicId::ZERO)?;
            tracing::warn!(path = %path.display(), "renamed and kept a partition directory without partition.metadata");
            Ok(())
        }
        Nameless::Foreign => {
            tracing::warn!(path = %path.display(), "this directory only has the name of a partition; it is left alone");
            Ok(())
        }
    }
}

fn describe(recovered: &Recovered, journal_is_damaged: bool) -> RecoveredReplica {
    let partition = recovered.partition;
    match &recovered.opened {
        Ok((log, opened)) => RecoveredReplica {
            partition,
            damage: opened
                .damaged_from
                .map(|from| format!("the log is damaged from offset {from} on")),
            highest_leader_epoch: log.epochs().last().map_or(LeaderEpoch::NONE, |last| last.epoch),
            last_epoch: log.last_epoch().unwrap_or(LeaderEpoch::NONE),
            log_end_offset: log.log_end_offset(),
            unflushed: opened.unflushed_mark || journal_is_damaged,
        },
        Err(error) => RecoveredReplica {
            partition,
            damage: Some(chain(error)),
            highest_leader_epoch: LeaderEpoch::NONE,
            last_epoch: LeaderEpoch::NONE,
            log_end_offset: Offset(0),
            unflushed: true,
        },
    }
}

pub(super) fn join(threads: Vec<JoinHandle<()>>) {
    for thread in threads {
        let _ = thread.join();
    }
}
