//! The worker's part in the life of a log: opening, truncating, releasing, and closing it cleanly.
//!
//! Work that may wait for the disk runs on background threads. Meanwhile the partition's commands are queued here.

use std::sync::Arc;
use std::time::Duration;

use klamm_hosting::NamedPartition;
use klamm_log::{Log, LogConfig};
use klamm_partition::set_aside::Protection;
use klamm_partition::worker::LogJob;
use klamm_partition::{Truncation, TruncationError};
use klamm_replication::{OpenedLog, Replica};
use klamm_types::{TopicPartition, chain};

use super::{Worker, retiring};
use crate::partitions::state::command::{Applying, Command, Host, HostedLog, LogReturned, Release};
use crate::partitions::state::directory::{DirectoryJob, Retiring};
use crate::partitions::state::hosted::{Hosted, Slot, Waiting};

/// How often a truncation is tried while the disk has no space for the records that it must set aside.
const TRUNCATION_RETRY_INTERVAL: Duration = Duration::from_secs(5);

impl Worker {
    /// Starts hosting a new partition. A background thread creates its log.
    pub(super) fn host(&mut self, host: Host) {
        let Host { partition, view } = host;
        // An order from `host_again` may have crossed a release and a new assignment.
        if self.stopping || self.slots.contains_key(&partition.id) {
            return;
        }
        let config = view.log_config.clone();
        let waiting = Waiting::from([Command::View(view)]);
        self.slots.insert(partition.id, Slot::Opening(waiting));
        let (data, inbox) = (Arc::clone(&self.ctx.directory.data), self.ctx.inbox());
        let now = self.ctx.now.wall;
        self.ctx.directory.threads.creations.submit_required(move || {
            let opened = data.create(&partition, config, now);
            let _ = inbox.push(Command::Hosted(Box::new(HostedLog { partition, opened })));
        });
    }

    /// Starts the partition if its log could be opened, and reports it as broken if not.
    pub(super) fn hosted(&mut self, opened: HostedLog) {
        let HostedLog { partition, opened } = opened;
        // A recovered log has no slot yet.
        let slot = self.slots.remove(&partition.id);
        match opened {
            Ok((log, state)) => {
                if self.broken.remove(&partition.id).is_some() {
                    self.ctx.shared.metrics.replicas_recovered.add(1);
                    self.ctx
                        .shared
                        .hosting
                        .roles
                        .set(partition.id, klamm_replication::Role::None);
                }
                self.begin(partition, log, state);
            }
            Err(error) => self.not_opened(&partition, &error),
        }
        if let Some(Slot::Opening(waiting)) = slot {
            self.resume(waiting);
        }
    }

    fn begin(&mut self, named: NamedPartition, log: Log, state: OpenedLog) {
        let partition = named.id;
        let ctx = &mut self.ctx;
        let config = &ctx.shared.config;
        let replica = Replica::open(config.node, ctx.broker_epoch, config.limits, state).with_ids_from(ctx.now.moment);
        let mut hosted = Box::new(Hosted::new(named, replica, log.config().clone()));
        if log.needs_repair() {
            ctx.shared.hosting.roles.set(partition, hosted.replica.role());
            ctx.directory.scrubbing.repair(partition);
        }
        hosted.touched = false;
        ctx.touch(&mut hosted);
        let slot = Slot::Ready(hosted, Box::new(log));
        self.slots.insert(partition, slot);
        if self.stopping {
            self.close(partition);
        }
    }

    /// Carries out the truncation or the recovery that the last step asked for, if any.
    pub(super) fn start_truncation(&mut self, partition: TopicPartition) {
        let Some(Slot::Ready(hosted, _)) = self.slots.get_mut(&partition) else {
            return;
        };
        let order = match hosted.truncations.start() {
            None => return,
            Some(LogJob::Reopen) => return self.reopen(partition),
            Some(LogJob::Truncation(order)) => order,
        };
        let (offset, restarts) = (order.offset().0, !matches!(order, Truncation::To(_)));
        tracing::info!(partition = &*hosted.name, offset, restarts, "truncating the log");
        self.ctx.shared.metrics.truncations.add(1);
        self.try_truncation(partition);
    }

    /// Hands the log to a background thread if a started truncation is not complete.
    pub(super) fn try_truncation(&mut self, partition: TopicPartition) {
        let Some(Slot::Ready(hosted, _)) = self.slots.get(&partition) else {
            return;
        };
        let Some(order) = hosted.truncations.unfinished().cloned() else {
            return;
        };
        let Some(Slot::Ready(hosted, log)) = self.slots.remove(&partition) else {
            return;
        };
        let shared = &self.ctx.shared;
        let clean_since = shared.hosting.image.load().clean_since(partition);
        let thresholds = self.ctx.directory.space.room().thresholds;
        let protection = Protection::of(&hosted.replica, clean_since, thresholds.read_only);
        let (data, inbox, named) = (Arc::clone(&self.ctx.directory.data), self.ctx.inbox(), hosted.named());
        self.slots
            .insert(partition, Slot::Truncating(hosted, Waiting::default()));
        let now = self.ctx.now.wall;
        self.ctx.directory.threads.background.submit_required(move || {
            let mut log = *log;
            let outcome = data.truncate(&named, &mut log, order, protection, now);
            let _ = inbox.push(Command::LogReturned(Box::new(LogReturned {
                partition,
                log,
                outcome,
            })));
        });
    }

    pub(super) fn log_returned(&mut self, returned: LogReturned) {
        let LogReturned {
            partition,
            log,
            outcome,
        } = returned;
        let Some(Slot::Truncating(mut hosted, mut waiting)) = self.slots.remove(&partition) else {
            return;
        };
        if log.needs_repair() {
            self.ctx.directory.scrubbing.repair(partition);
        }
        let command = |event| Command::event(partition, event);
        if let Err(error) = hosted.truncations.finish(&hosted.name, outcome, &mut waiting, command) {
            self.postpone_truncation(&hosted, &error);
        }
        self.ctx.touch(&mut hosted);
        self.slots.insert(partition, Slot::Ready(hosted, Box::new(log)));
        self.resume(waiting);
        if self.stopping {
            self.close(partition);
        }
    }

    fn postpone_truncation(&self, hosted: &Hosted, error: &TruncationError) {
        tracing::warn!(
            partition = &*hosted.name,
            error = chain(error),
            "the replica stays out of sync until it can set its diverged records aside"
        );
        self.ctx.shared.metrics.truncations_postponed.add(1);
        let (inbox, partition) = (self.ctx.inbox(), hosted.id);
        self.ctx.shared.config.control_runtime.spawn(async move {
            tokio::time::sleep(TRUNCATION_RETRY_INTERVAL).await;
            let _ = inbox.push(Command::RetryTruncation(partition));
        });
    }

    /// Handles the commands that arrived while the log was away.
    pub(super) fn resume(&mut self, waiting: Waiting) {
        for command in waiting {
            self.handle(command);
        }
    }

    /// Has a background thread rename the directory. The replica keeps running meanwhile.
    pub(super) fn rename(&mut self, partition: NamedPartition) {
        match self.slots.get_mut(&partition.id) {
            _ if self.stopping => return,
            Some(Slot::Opening(waiting) | Slot::Truncating(_, waiting)) => {
                return waiting.push_back(Command::Rename(Box::new(partition)));
            }
            Some(Slot::Ready(hosted, _)) => hosted.name = Arc::clone(&partition.name),
            None => {}
        }
        retiring::add(&self.ctx.shared, &self.ctx.directory, DirectoryJob::Rename(partition));
    }

    /// Stops hosting a partition. Callers that still wait for it get an error, because their reply channels are
    /// dropped.
    pub(super) fn release(&mut self, release: Box<Release>) {
        let id = release.partition.id;
        if let Some(mut moving) = self.abandon_move(id) {
            moving.discard();
        }
        match self.slots.get_mut(&id) {
            Some(Slot::Opening(waiting) | Slot::Truncating(_, waiting)) => {
                return waiting.push_back(Command::Release(release));
            }
            // Another thread may be closing the log. The next start finds the directory.
            None if self.stopping => return,
            Some(Slot::Ready(..)) | None => {}
        }
        // A partition whose log could not be opened has no slot, but its directory and its name must be released too.
        let mut slot = self.slots.remove(&id);
        // A log that was released at startup has never seen its topic's settings. A deleted topic has none left.
        let settings = self.ctx.shared.hosting.topic_settings(id.topic);
        let mut delay_ms = settings.map(|settings| settings.log.file_delete_delay_ms);
        if let Some(Slot::Ready(hosted, _)) = &mut slot {
            delay_ms.get_or_insert(hosted.log_config.file_delete_delay_ms);
            self.ctx.forget_deadline(hosted);
            self.ctx.notify_share_groups(hosted);
            self.ctx.fetches.wake_all(&mut hosted.replica);
        }
        self.ctx.flusher.forget(self.ctx.now.moment, id);
        // The partition's next replica may already run in another data directory.
        let directory = self.ctx.shared.workers.directory_of(id);
        if directory.is_none_or(|number| number == self.ctx.directory.number) {
            self.ctx.shared.hosting.roles.remove(id);
            self.ctx.shared.throttling.lock().throttles.forget(id);
        }
        // The partition may move back, and its next replica must not inherit these states.
        self.broken.remove(&id);
        self.ctx.directory.unstored.forget(id);
        let log = match slot {
            Some(Slot::Ready(hosted, log)) => Some((log, hosted.mark_gate)),
            _ => None,
        };
        let delete_delay = Duration::from_millis(delay_ms.unwrap_or(LogConfig::default().file_delete_delay_ms));
        let retiring = Retiring {
            release,
            log,
            delete_delay,
        };
        retiring::add(&self.ctx.shared, &self.ctx.directory, DirectoryJob::Retire(retiring));
    }

    /// Retires a recovered log that no replica uses.
    pub(super) fn discard(&self, release: Box<Release>) {
        let retiring = Retiring {
            release,
            log: None,
            delete_delay: Duration::ZERO,
        };
        if !self.stopping {
            retiring::add(&self.ctx.shared, &self.ctx.directory, DirectoryJob::Retire(retiring));
        }
    }

    /// Closes every log cleanly. Logs that a background thread is working on are closed when they come back.
    pub(super) fn stop(&mut self, stopped: Applying) {
        self.ctx.directory.writes.journal.close();
        self.stopping = true;
        self.stopped = Some(stopped);
        let partitions: Vec<TopicPartition> = self.slots.keys().copied().collect();
        for partition in partitions {
            self.abandon_move(partition);
            self.close(partition);
        }
    }

    pub(super) fn close(&mut self, partition: TopicPartition) {
        if !matches!(self.slots.get(&partition), Some(Slot::Ready(..))) {
            return;
        }
        let Some(Slot::Ready(mut hosted, log)) = self.slots.remove(&partition) else {
            return;
        };
        self.ctx.forget_deadline(&mut hosted);
        self.ctx.notify_share_groups(&hosted);
        let (directory, stopped) = (Arc::clone(&self.ctx.directory), self.stopped.clone());
        // Thousands of logs may close at once, and no other flushes are running, so both thread pools help.
        let pools = [
            &self.ctx.directory.threads.background,
            &self.ctx.directory.threads.flushes,
        ];
        let pool = pools
            .into_iter()
            .min_by_key(|pool| pool.open())
            .expect("there are two pools");
        pool.submit_required(move || {
            if let Err(error) = directory.data.close(&hosted.named(), &hosted.replica, *log) {
                tracing::error!(partition = &*hosted.name, error = chain(&error), "closing a log failed");
                directory.stopped_unclean();
            }
            drop(stopped);
        });
    }
}
