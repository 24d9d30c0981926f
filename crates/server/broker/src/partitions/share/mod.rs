//! The share-partitions of one worker: the shell of `klamm-sharing`.
//!
//! The first request of a group loads a share-partition. It is unloaded when its leader epoch ends, when the coordinator
//! refuses it, or when nobody has used it for a while.
//!
//! A fetch follows a *route* through its partitions, worker by worker. It takes the available records of each partition,
//! or joins the partition's queue. Until it has records, it pauses at a partition whose records wait for the disk or for
//! a lease; otherwise a faster partition with a backlog would fill every response. It never pauses for the bucket.

mod loaded;
mod read;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_replication::Role;
use klamm_sharing::Event;
use klamm_types::{ErrorCode, Moment, TopicPartition};

use self::loaded::{Loaded, Step};
use crate::api::PartitionError;
use crate::backend::ShareFetch;
use crate::partitions::state::command::Command;
use crate::partitions::state::context::Context;
use crate::partitions::state::health::HangTolerance;
use crate::partitions::state::hosted::{Slot, Slots};
use crate::partitions::state::share_call::{ShareCall, Stage};
use crate::partitions::state::shared::Shared;
use crate::partitions::state::shares::{ShareCommand, ShareKey};

/// The maximum number of loaded share-partitions per worker.
const LOADED_MAX: usize = 50_000;
/// A share-partition is unloaded after this time without a request.
const UNUSED_MAX: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(crate) struct SharePartitions {
    loaded: BTreeMap<ShareKey, Box<Loaded>>,
    deadlines: BTreeSet<(Moment, ShareKey)>,
    cached_bytes: usize,
}

impl SharePartitions {
    pub fn handle(&mut self, slots: &mut Slots, ctx: &mut Context, command: ShareCommand) {
        match command {
            ShareCommand::Acknowledge {
                call,
                index,
                partition,
                batches,
            } => {
                let key = ShareKey::new(&call.group, partition);
                match self.load(slots, ctx, &key) {
                    Ok(()) => self.step(slots, ctx, &key, |step| step.acknowledge(call, index, batches)),
                    Err(error) => {
                        call.update(|progress| progress.acknowledged(index, Err(error)));
                    }
                }
            }
            ShareCommand::Fetch(call, position) => self.fetch(slots, ctx, &call, position),
            ShareCommand::End(call) => {
                let worker = ctx.index;
                for stop in call.route.iter().filter(|stop| stop.worker == worker) {
                    self.step(slots, ctx, &ShareKey::new(&call.group, stop.partition), |step| {
                        step.cancel(call.id)
                    });
                }
            }
            ShareCommand::Event(key, event) => {
                self.step(slots, ctx, &key, |step| step.feed(event));
            }
            ShareCommand::Finished(id, finished) => {
                if self
                    .loaded
                    .get(&id.key)
                    .is_some_and(|loaded| loaded.incarnation == id.incarnation)
                {
                    self.step(slots, ctx, &id.key, |step| step.resume(finished));
                }
            }
            ShareCommand::Activity(key, reply) => {
                self.step(slots, ctx, &key, |step| step.feed(Event::Tick));
                let activity = self.loaded.get(&key).map(|loaded| loaded.activity());
                let _ = reply.send(activity.unwrap_or_default());
            }
            ShareCommand::Survey(reply) => {
                let started = self.loaded.iter().filter(|(_, loaded)| loaded.core.is_started());
                let _ = reply.send(started.map(|(key, loaded)| (key.clone(), loaded.gauges())).collect());
            }
        }
    }

    /// Lets the share-partitions notice new records, a new log start or the end of their leader epoch.
    pub fn follow_replicas(&mut self, slots: &mut Slots, ctx: &mut Context) {
        while let Some(partition) = ctx.share_news.pop_first() {
            let keys = self.keys_of(partition);
            if keys.is_empty()
                && let Some(Slot::Ready(hosted, _)) = slots.get_mut(&partition)
            {
                hosted.has_share_groups = false;
            }
            for key in keys {
                self.step(slots, ctx, &key, |_| ());
            }
        }
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    pub fn tick(&mut self, slots: &mut Slots, ctx: &mut Context) {
        let due = self.deadlines.iter().take_while(|(at, _)| *at <= ctx.now.moment);
        for entry in due.cloned().collect::<Vec<_>>() {
            self.deadlines.remove(&entry);
            self.step(slots, ctx, &entry.1, |step| {
                step.loaded.deadline = None;
                step.feed(Event::Tick);
            });
        }
    }

    /// Unloads unused share-partitions. A share-partition with unfinished work checks that its group still exists.
    pub fn evict(&mut self, slots: &mut Slots, ctx: &mut Context) {
        let now = ctx.now.moment;
        let unused = self
            .loaded
            .iter()
            .filter(|(_, loaded)| now.since(loaded.used_at) >= UNUSED_MAX);
        for key in unused.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.step(slots, ctx, &key, |step| {
                step.loaded.used_at = now;
                step.feed(if step.loaded.core.is_idle() {
                    Event::Close(ErrorCode::NotLeaderOrFollower)
                } else {
                    Event::SessionOpened
                });
            });
        }
    }

    fn fetch(&mut self, slots: &mut Slots, ctx: &mut Context, call: &Arc<ShareCall>, from: usize) {
        for (position, stop) in call.route.iter().enumerate().skip(from) {
            let Some(room) = call.room() else { return };
            if room.is_used_up() && stop.fetch == ShareFetch::Again {
                call.update(|progress| progress.advance(stop.index, Stage::Done));
                continue;
            }
            if stop.worker != ctx.index {
                return continue_route(&ctx.shared, call, position);
            }
            let key = ShareKey::new(&call.group, stop.partition);
            if let Err(error) = self.load(slots, ctx, &key) {
                call.update(|progress| progress.fail(stop.index, error));
                continue;
            }
            self.step(slots, ctx, &key, |step| step.fetch(call, stop));
            // The partitions of a new session are revalidated in parallel.
            let may_pause = room.budget.is_untouched() && stop.fetch == ShareFetch::Again;
            if may_pause
                && self
                    .loaded
                    .get_mut(&key)
                    .is_some_and(|loaded| loaded.pause_route(call.id, position + 1))
            {
                return;
            }
        }
    }

    /// Makes sure that the share-partition exists for the current leader epoch.
    fn load(&mut self, slots: &mut Slots, ctx: &mut Context, key: &ShareKey) -> Result<(), PartitionError> {
        let Some(Slot::Ready(hosted, _)) = slots.get_mut(&key.partition) else {
            return Err(ctx.shared.hosting.not_hosted(key.partition));
        };
        let leader_epoch = match hosted.replica.role() {
            Role::Leader { leader_epoch } => leader_epoch,
            Role::Stopped => return Err(ErrorCode::KafkaStorageError.into()),
            Role::None | Role::Follower { .. } => return Err(hosted.error(ErrorCode::NotLeaderOrFollower)),
        };
        hosted.fetched_at = Some(ctx.now.moment);
        if let Some(loaded) = self
            .loaded
            .get_mut(key)
            .filter(|loaded| loaded.leader_epoch == leader_epoch)
        {
            loaded.used_at = ctx.now.moment;
            return Ok(());
        }
        self.unload(ctx, key);
        if self.loaded.len() >= LOADED_MAX {
            return Err(PartitionError {
                message: Some(format!(
                    "This broker has reached its limit of {LOADED_MAX} share-partitions per data thread."
                )),
                ..ErrorCode::OffsetNotAvailable.into()
            });
        }
        hosted.has_share_groups = true;
        self.loaded.insert(
            key.clone(),
            Box::new(Loaded::new(ctx, key, leader_epoch, &hosted.replica)),
        );
        Ok(())
    }

    fn unload(&mut self, ctx: &Context, key: &ShareKey) {
        let Some(loaded) = self.loaded.remove(key) else { return };
        self.cached_bytes -= loaded.cached_bytes;
        if let Some(at) = loaded.deadline {
            self.deadlines.remove(&(at, key.clone()));
        }
        loaded.fail_requests(&ctx.shared, &ctx.shared.hosting.not_hosted(key.partition));
    }

    /// Calls `work` and performs the resulting effects, if the share-partition is loaded and its leader epoch lasts.
    fn step(&mut self, slots: &mut Slots, ctx: &mut Context, key: &ShareKey, work: impl FnOnce(&mut Step<'_>)) {
        let Some(loaded) = self.loaded.get_mut(key) else { return };
        let role = Role::Leader {
            leader_epoch: loaded.leader_epoch,
        };
        match slots.get_mut(&key.partition) {
            Some(Slot::Ready(hosted, log)) if hosted.replica.role() == role => Step {
                ctx,
                hosted,
                log,
                key,
                loaded,
            }
            .run(work),
            _ => loaded.is_closed = true,
        }
        if loaded.is_closed {
            return self.unload(ctx, key);
        }
        self.cached_bytes -= loaded.cached_bytes;
        let cached_bytes_max = ctx.shared.config.capacity.share_cache_bytes / ctx.shared.workers.inboxes().len();
        if self.cached_bytes + loaded.core.cached_bytes() > cached_bytes_max {
            loaded.core.drop_cache();
        }
        loaded.cached_bytes = loaded.core.cached_bytes();
        self.cached_bytes += loaded.cached_bytes;
        // A deadline that has become too early stays, and causes one needless tick.
        if let Some(next) = loaded.next_deadline()
            && loaded.deadline.is_none_or(|known| next < known)
        {
            if let Some(known) = loaded.deadline.replace(next) {
                self.deadlines.remove(&(known, key.clone()));
            }
            self.deadlines.insert((next, key.clone()));
        }
    }

    fn keys_of(&self, partition: TopicPartition) -> Vec<ShareKey> {
        let keys = self
            .loaded
            .range(ShareKey::new(&Arc::default(), partition)..)
            .map(|(key, _)| key);
        keys.take_while(|key| key.partition == partition).cloned().collect()
    }
}

/// Sends a fetch to the worker at this position of its route, if the route is that long.
pub(crate) fn continue_route(shared: &Shared, call: &Arc<ShareCall>, from: usize) {
    for (position, stop) in call.route.iter().enumerate().skip(from) {
        let command = Command::share(ShareCommand::Fetch(Arc::clone(call), position));
        let is_stalled = shared.workers.exhausts(stop.worker, HangTolerance::Read);
        if !is_stalled && shared.workers.inboxes()[stop.worker].push(command).is_ok() {
            return;
        }
        call.update(|progress| progress.fail(stop.index, shared.hosting.not_hosted(stop.partition)));
    }
}
