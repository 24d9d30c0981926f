//! The housekeeping thread of a data directory: checkpoints, retention, compaction, and free disk space.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use klamm_metadata::config::BrokerOverrides;

use super::set_aside;
use crate::partitions::replicate::throttle;
use crate::partitions::scrub;
use crate::partitions::state::command::{Command, applying_for_thread};
use crate::partitions::state::directory::Directory;
use crate::partitions::state::shared::Shared;
use crate::partitions::write::{deletions, endorsements, journals};
use crate::space::{self, Level, User, Watch};

/// How often logs are checked for compaction. Short, for the sake of topics that keep tombstones only for moments.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(1);
/// How long the housekeeper waits for workers to hand over their checkpoint offsets.
const CHECKPOINTS_WAIT_MAX: Duration = Duration::from_secs(1);
/// How often expired segments are looked for while the disk is full.
const RETENTION_INTERVAL_FULL: Duration = Duration::from_secs(5);

/// When each task is due next.
struct Due {
    checkpoint: Instant,
    retention: Instant,
    compaction: Instant,
    set_aside: Instant,
}

/// Runs until it is told to stop, or the directory has failed.
pub(crate) fn keep_house(shared: &Arc<Shared>, directory: &Arc<Directory>, stopped: &mpsc::Receiver<()>) {
    let now = Instant::now();
    let mut due = Due {
        checkpoint: now + shared.config.checkpoint_interval,
        retention: now + shared.config.retention_interval,
        compaction: now + COMPACTION_INTERVAL,
        set_aside: set_aside::measure(shared, directory),
    };
    let mut watch = Watch::new(User::Broker);
    let pause = shared.config.checkpoint_interval.min(space::INTERVAL);
    loop {
        match stopped.recv_timeout(pause) {
            Err(mpsc::RecvTimeoutError::Timeout) if !directory.health.has_failed() => {}
            _ => return,
        }
        look_at_the_room(shared, directory, &mut watch, &mut due);
        throttle::space_measured(shared, directory);
        scrub::measure(shared);
        endorsements::write(shared, directory);
        if is_due(&mut due.checkpoint, shared.config.checkpoint_interval) {
            journals::checkpoint(shared, directory);
            gather_checkpoints(shared, directory);
            deletions::write(shared, directory);
        }
        if due.set_aside <= Instant::now() {
            due.set_aside = set_aside::measure(shared, directory);
        }
        let overrides = shared.hosting.image.load().broker_overrides(shared.config.node);
        set_paces(shared, directory, &overrides);
        let interval = overrides
            .retention_check_interval
            .unwrap_or(shared.config.retention_interval);
        // A shortened interval applies without waiting for the old one to end.
        due.retention = due.retention.min(Instant::now() + interval);
        let level = directory.space.level();
        let retention = if level >= urgent_level(shared) {
            interval.min(RETENTION_INTERVAL_FULL)
        } else {
            interval
        };
        if is_due(&mut due.retention, retention) {
            shared
                .workers
                .send_to_directory(directory.number, || Command::RetainAll);
        }
        // Compaction writes new files before it deletes old ones.
        if level < Level::ReadOnly && is_due(&mut due.compaction, COMPACTION_INTERVAL) {
            shared.workers.send_to_directory(directory.number, || Command::Compact);
        }
    }
}

/// The level from which retention runs often. With a bucket, a low disk already drops uploaded segments.
fn urgent_level(shared: &Shared) -> Level {
    match shared.tier {
        Some(_) => Level::Low,
        None => Level::Full,
    }
}

/// Applies the rates that can be changed at run time.
fn set_paces(shared: &Shared, directory: &Directory, overrides: &BrokerOverrides) {
    let config = &shared.config;
    let rate = overrides
        .catch_up_bytes_per_second
        .unwrap_or(config.catch_up_bytes_per_second);
    shared.credit_turns.lock().set_rate(rate);
    let percent = overrides.catch_up_disk_percent.unwrap_or(config.catch_up_disk_percent);
    directory.threads.catch_up_flushes.lock().set_percent(percent);
    let rate = overrides
        .compaction_bytes_per_second
        .unwrap_or(config.compaction_bytes_per_second);
    directory.threads.background_pace.lock().set_rate(rate);
}

fn is_due(due: &mut Instant, interval: Duration) -> bool {
    let now = Instant::now();
    let is_due = now >= *due;
    if is_due {
        *due = now + interval;
    }
    is_due
}

fn look_at_the_room(shared: &Shared, directory: &Directory, watch: &mut Watch, due: &mut Due) {
    let Some(room) = watch.look(&directory.space) else {
        return;
    };
    if room.level >= urgent_level(shared) {
        due.retention = Instant::now();
    }
    if room.level == Level::ReadOnly {
        // Leaders need not send batches that would be refused.
        shared.unsubscribe(directory);
    }
}

/// Asks every worker of the directory for the checkpoint offsets of the partitions it has written to, and waits at most
/// `CHECKPOINTS_WAIT_MAX` for them.
fn gather_checkpoints(shared: &Shared, directory: &Directory) {
    let (guard, done) = applying_for_thread();
    shared
        .workers
        .send_to_directory(directory.number, || Command::Checkpoint {
            applying: Arc::clone(&guard),
        });
    drop(guard);
    let _ = done.recv_timeout(CHECKPOINTS_WAIT_MAX);
}
