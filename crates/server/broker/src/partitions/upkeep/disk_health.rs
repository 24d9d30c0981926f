//! Detects that one of several data directories has failed or hangs, and takes it offline.
//!
//! A thread probes the disk with a synced write. A task that touches no disk times that probe and the directory's
//! workers. The node then reports the failure to the controller.

use std::collections::HashSet;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use klamm_hosting::{Activity, Condition, DiskWatch};
use klamm_log::OpenMode;

use crate::partitions::state::directory::Directory;
use crate::partitions::state::health::HangTolerance;
use crate::partitions::state::shared::Shared;
use crate::partitions::state::workers::BusyTimer;
use crate::partitions::to_controller::requests::Damage;

const PROBE_FILE: &str = "probe";
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the probes and the task that times them.
pub(crate) fn start(shared: &Arc<Shared>, directory: &Arc<Directory>) -> io::Result<()> {
    let weak = Arc::downgrade(directory);
    let builder = std::thread::Builder::new().name("klamm-probe".to_owned());
    let prober = builder.spawn(move || keep_probing(&weak))?;
    let _ = directory.health.prober.set(prober.thread().clone());
    let watching = watch(Arc::downgrade(shared), directory.number);
    shared.config.control_runtime.spawn(watching);
    Ok(())
}

fn keep_probing(directory: &Weak<Directory>) {
    let is_in_use =
        |directory: &Arc<Directory>| !directory.health.has_failed() && !directory.is_closed.load(Ordering::Relaxed);
    // Once the file exists, its absence shows that the disk was unmounted.
    let mut mode = OpenMode::Create;
    while let Some(directory) = directory.upgrade().filter(is_in_use) {
        directory.probe.busy(directory.clock.moment());
        match probe(&directory, &directory.data.path.join(PROBE_FILE), mode) {
            Ok(()) => mode = OpenMode::Write,
            Err(error) => directory.health.fail_for("probing the disk", &error),
        }
        directory.probe.idle();
        drop(directory);
        std::thread::park_timeout(PROBE_INTERVAL);
    }
}

fn probe(directory: &Directory, path: &Path, mode: OpenMode) -> io::Result<()> {
    let bytes = directory.clock.moment().0.to_be_bytes();
    let file = directory.data.disk.open(path, mode)?;
    file.write_at(&[io::IoSlice::new(&bytes)], 0)?;
    file.sync_data()
}

/// Runs until the data path is dropped.
async fn watch(weak: Weak<Shared>, number: usize) {
    let Some(shared) = weak.upgrade() else { return };
    let health = Arc::clone(&shared.directories[number].health);
    let mut disk = DiskWatch::new(shared.clock.moment(), shared.config.directory_hang_timeout);
    let mut level = None;
    drop(shared);
    while !health.has_failed() {
        let Some(shared) = weak.upgrade() else { return };
        let directory = &shared.directories[number];
        look(&shared, directory, &mut disk);
        let current = directory.space.level();
        if level.replace(current) != Some(current) {
            shared.announce_directories();
        }
        drop(shared);
        let _ = tokio::time::timeout(LOOK_INTERVAL, health.exhausted(HangTolerance::Endless)).await;
    }
    if let Some(shared) = weak.upgrade() {
        take_offline(&shared, &shared.directories[number]);
    }
    while let Some(shared) = weak.upgrade() {
        let trusted = shared.hosting.assigned.lock().roster.wrongly_trusted();
        for partition in trusted {
            shared.to_controller.requests.damage(partition, Damage::Disk);
        }
        drop(shared);
        tokio::time::sleep(REPORT_INTERVAL).await;
    }
}

fn look(shared: &Shared, directory: &Directory, disk: &mut DiskWatch) {
    let busy_timers = &shared.workers.busy_timers()[directory.workers.clone()];
    let syncs = [
        directory.writes.journal_write.busy_since(),
        directory.probe.busy_since(),
    ];
    let activity = Activity {
        worker: busy_timers.iter().filter_map(BusyTimer::busy_since).min(),
        sync: syncs.into_iter().flatten().min(),
    };
    // The limit is looked up only for a disk that is busy, which is rare at any one moment.
    let lag = match activity.worker.or(activity.sync) {
        Some(_) => shared.hosting.replica_lag_time_max(),
        None => Duration::MAX,
    };
    match disk.look(shared.clock.moment(), lag, activity) {
        Condition::Failed => {
            let ms = shared.config.directory_hang_timeout.as_millis();
            directory.health.fail(format!("the disk has not responded for {ms} ms"));
        }
        condition => directory.health.set(condition),
    }
}

fn take_offline(shared: &Arc<Shared>, directory: &Arc<Directory>) {
    // Dropping a directory joins its threads and closes its files, which may hang forever.
    std::mem::forget(Arc::clone(directory));
    directory.threads.ending.store(true, Ordering::Relaxed);
    let mut assigned = shared.hosting.assigned.lock();
    let lost: HashSet<_> = assigned.roster.directory_failed(directory.id).into_iter().collect();
    let found: Vec<_> = assigned.found.extract_if(|&(_, id), _| id == directory.id).collect();
    directory.threads.background.submit_required(move || drop(found));
    for &partition in &lost {
        assigned.deferred.remove(&partition);
        shared.workers.route(partition, None);
        shared.hosting.roles.remove(partition);
        shared.throttling.lock().throttles.forget(partition);
        shared.moves.progress.lock().remove(&partition);
    }
    drop(assigned);
    for inbox in shared.workers.of_directory(directory.number) {
        inbox.close();
        // Dropping the commands answers their callers.
        drop(inbox.edit(std::mem::take));
    }
    let links = &shared.streams.links;
    links.unsubscribe_where(shared.as_ref(), |partition| lost.contains(&partition));
    shared.metrics.disk_failures.add(1);
    shared.announce_directories();
    tracing::error!(
        path = %directory.data.path.display(),
        reason = directory.health.failure(),
        replicas = lost.len(),
        "a data directory has failed; it stays offline until the next start"
    );
}
