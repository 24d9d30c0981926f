//! Decides everything that one partition's leader does with the bucket, for one leader epoch.
//!
//! An upload has three steps: data objects, a manifest, and the commit of a pointer to that manifest. Only the commit
//! counts. The controller accepts it only from the current leader epoch and on top of the expected revision, so a
//! deposed leader can create nothing but garbage. A writer deletes only what one of its own *committed* manifests has
//! dropped or does not list.
//!
//! A new log start is committed without the store, so retention and DeleteRecords work during an outage.

mod collect;
mod event;
mod fork;
mod inherited;
mod lane;
mod load;
mod publish;
mod replace;
mod retention;
#[cfg(test)]
mod tests;
mod uploads;
mod waiting;

use std::sync::Arc;

use klamm_types::{LeaderEpoch, Moment, Offset};

use crate::format::{KeyName, Manifest, PartitionPrefix, Pointer};
use collect::Collector;
pub use event::{
    BackupHold, BuildOrder, Commit, CommitOutcome, CopyRules, Effect, Event, Limits, LogView, Policy, ProducerSource,
    RequestId, Retention, Setup, Span, Status, StoreError, StoreReply, StoreRequest, Time,
};
use inherited::Copier;
use load::Loader;
use publish::Publisher;
use replace::Replacement;
use uploads::Uploads;

/// The shell creates a writer when the metadata name this broker as the leader of a tiered partition. It drops the
/// writer when the leader epoch or the generation changes, and replaces it when it [has ended](Writer::has_ended).
#[derive(Debug)]
pub struct Writer {
    prefix: PartitionPrefix,
    epoch: LeaderEpoch,
    limits: Limits,
    random: u64,
    policy: Arc<Policy>,
    log: Option<LogView>,
    /// The committed pointer.
    pointer: Pointer,
    revision: u64,
    /// The manifest that the pointer names, or that is being adopted. `None` until it is loaded.
    manifest: Option<Arc<Manifest>>,
    /// The log start to commit next.
    wanted_start: Offset,
    /// A log start that retention has moved waits until then for an upload's manifest, which saves a PUT.
    start_waits_until: Moment,
    loader: Loader,
    uploads: Uploads,
    replacement: Replacement,
    publisher: Publisher,
    collector: Collector,
    copier: Copier,
    has_ended: bool,
    has_lost_list: bool,
    now: Time,
    requests: u64,
    effects: Vec<Effect>,
}

impl Writer {
    /// Does nothing until the first [`Event::Tick`].
    pub fn new(setup: Setup) -> Writer {
        let Setup {
            limits, mut pointer, ..
        } = setup;
        pointer.end = pointer.end.max(pointer.log_start);
        Writer {
            prefix: setup.prefix,
            epoch: setup.epoch,
            limits,
            random: setup.random,
            policy: Arc::default(),
            log: None,
            revision: setup.revision,
            manifest: None,
            wanted_start: pointer.log_start,
            start_waits_until: Moment(0),
            loader: Loader::new(setup.adopt_from, setup.falls_back_on_pointer, limits.retry_pause),
            uploads: Uploads::new(pointer.end, limits.retry_pause),
            replacement: Replacement::default(),
            publisher: Publisher::new(limits.retry_pause),
            collector: Collector::new(limits.retry_pause),
            copier: Copier::new(limits.retry_pause),
            pointer,
            has_ended: false,
            has_lost_list: false,
            now: Time::default(),
            requests: 0,
            effects: Vec::new(),
        }
    }

    pub fn step(&mut self, now: Time, event: Event, effects: &mut Vec<Effect>) {
        if self.has_ended {
            return;
        }
        self.now = now;
        match event {
            Event::Tick { policy, log } => self.on_tick(policy, log),
            Event::Built { id, result } => self.on_built(id, result),
            Event::Stored { id, result } => self.on_stored(id, result),
            Event::Answered(outcome) => self.on_answered(outcome),
        }
        if !self.has_ended {
            self.check_continuation();
            self.load();
            self.copy_inherited();
            self.publish();
            self.upload();
            self.collect();
        }
        effects.append(&mut self.effects);
    }

    /// The end of the committed objects that this writer builds on, or the committed log start if that is higher.
    pub fn tiered_end(&self) -> Offset {
        if self.replacement.is_pending {
            self.pointer.log_start
        } else {
            self.pointer.end
        }
    }

    /// The committed manifest, once it is loaded.
    pub fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_deref()
    }

    /// Whether a manifest or a page has been found missing or damaged since the last call.
    pub fn take_doubt(&mut self) -> bool {
        std::mem::take(&mut self.has_lost_list)
    }

    /// Whether somebody else has changed the pointer or the leader.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    pub fn status(&self) -> Status {
        let (waiting_bytes, waiting_since) = self.copy_lag();
        let lanes = [
            &self.loader.lane,
            &self.publisher.lane,
            &self.uploads.lane,
            &self.publisher.commit_lane,
            &self.loader.page_lane,
            &self.collector.delete_lane,
            &self.collector.sweep_lane,
            &self.copier.lane,
        ];
        let expired = |manifest: &Manifest| {
            let listed = manifest.totals(manifest.kept_from, self.first_page(manifest, manifest.kept_from));
            listed.0.saturating_sub(self.pointer.bytes)
        };
        Status {
            waiting_bytes,
            waiting_since,
            expired_bytes: self.manifest.as_deref().map_or(0, expired),
            problem: self
                .hole()
                .or_else(|| lanes.iter().find_map(|lane| lane.problem.clone())),
        }
    }

    fn on_tick(&mut self, policy: Arc<Policy>, log: Option<LogView>) {
        // An earlier writer's commit has arrived late, or this writer began with a stale pointer.
        self.has_ended = policy.revision > self.revision + u64::from(self.publisher.is_committing());
        if policy.taken_over != self.policy.taken_over {
            self.collector.sweep_soon(self.now.moment);
        }
        self.policy = policy;
        self.log = log.filter(|log| log.tiered_end == self.tiered_end());
        self.note_waiting();
        self.retain();
    }

    fn on_stored(&mut self, id: RequestId, result: Result<StoreReply, StoreError>) {
        if self.loader.lane.accepts(id) {
            self.on_loaded(result);
        } else if self.loader.page_lane.accepts(id) {
            self.on_page(result);
        } else if self.publisher.lane.accepts(id) {
            self.on_part_stored(result);
        } else if self.uploads.lane.accepts(id) {
            self.on_producers(result);
        } else if self.collector.delete_lane.accepts(id) {
            self.on_deleted(result);
        } else if self.collector.sweep_lane.accepts(id) {
            self.on_swept(result);
        } else if self.copier.lane.accepts(id) {
            self.on_copied(result);
        } else {
            self.on_object_stored(id, result);
        }
    }

    fn next_request(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests)
    }

    fn ask(&mut self, request: StoreRequest) -> RequestId {
        let id = self.next_request();
        self.effects.push(Effect::Store { id, request });
        id
    }

    /// SplitMix64, whose results do not repeat within one sequence.
    fn draw(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn new_key(&mut self, name: KeyName) -> Arc<str> {
        let random = self.draw();
        self.prefix.key(name, random)
    }
}
