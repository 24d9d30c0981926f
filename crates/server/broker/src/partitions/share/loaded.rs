//! One loaded share-partition: gives events to its core, and performs the resulting effects.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;
use klamm_log::Log;
use klamm_metadata::Image;
use klamm_partition::Sizes;
use klamm_replication::Replica;
use klamm_sharing::{
    AcknowledgementBatch, Backoff, Counters, DeadLetter, Effect, Event, Gauges, LogOffsets, Refusal, RequestId,
    Settings, SharePartition, Stall,
};
use klamm_types::{EpochStarts, ErrorCode, LeaderEpoch, Moment, Offset};
use parking_lot::Mutex;

use super::continue_route;
use crate::api::PartitionError;
use crate::backend::{ShareActivity, ShareFetch};
use crate::partitions::state::context::Context;
use crate::partitions::state::hosted::Hosted;
use crate::partitions::state::share_call::{ShareCall, Stage, Stop};
use crate::partitions::state::share_holdings::Reported;
use crate::partitions::state::shared::Shared;
use crate::partitions::state::shares::{DeadLetterCall, Finished, ShareKey, ShareStoreCall, ShareStoreId, Totals};

/// The minimum time between two log lines about the discarded records of one group and topic.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Loaded {
    pub core: SharePartition,
    pub reported: Reported,
    pub leader_epoch: LeaderEpoch,
    pub incarnation: u64,
    pub is_closed: bool,
    /// The deadline as the worker has recorded it.
    pub deadline: Option<Moment>,
    pub used_at: Moment,
    /// The size of the core's cache as the worker has recorded it.
    pub cached_bytes: usize,
    redeliveries: u64,
    /// Why the latest write of dead letters failed.
    dead_letter_failure: Option<String>,
    pub offsets: LogOffsets,
    /// The sizes in the latest read, unless that read had nothing to deliver.
    pub sizes: Option<Sizes>,
    /// The latest read had nothing to deliver. Such a range can be long, so other commands go before the next read.
    pub is_skipping: bool,
    pub download: Option<AwaitedDownload>,
    pub effects: Vec<Effect>,
    pub fetches: HashMap<RequestId, Waiter>,
    /// The fetches in [`Stage::Preparing`], in the order of arrival.
    preparing: VecDeque<RequestId>,
    /// Each call, and the partition's place in its request.
    acknowledgements: HashMap<RequestId, (Arc<ShareCall>, usize)>,
    /// The index of the image from which the core has its settings.
    configured_at: u64,
    totals: Arc<Mutex<Totals>>,
}

/// The fetch with the turn needs tiered records. Meanwhile, all fetches wait as if the partition had no records.
pub(super) struct AwaitedDownload {
    pub id: RequestId,
    pub offsets: Range<Offset>,
    /// When to read again, even if nothing happens.
    pub poll_at: Moment,
}

/// A fetch in the queue of a share-partition.
pub(super) struct Waiter {
    pub call: Arc<ShareCall>,
    /// The partition's place in the request.
    pub index: usize,
    /// The next position of the route, if the route pauses here.
    paused_before: Option<usize>,
}

/// A share-partition together with its partition, which this broker leads.
pub(super) struct Step<'a> {
    pub ctx: &'a mut Context,
    pub hosted: &'a mut Hosted,
    pub log: &'a Log,
    pub key: &'a ShareKey,
    pub loaded: &'a mut Loaded,
}

impl Loaded {
    pub fn new(ctx: &mut Context, key: &ShareKey, leader_epoch: LeaderEpoch, replica: &Replica) -> Loaded {
        let mut epochs = EpochStarts::default();
        for entry in replica.epochs() {
            epochs.assign(entry.epoch, entry.start);
        }
        let image = ctx.shared.hosting.image.load();
        Loaded {
            core: SharePartition::new(leader_epoch, epochs, settings(&image, &key.group)),
            reported: Reported::new(ctx.shared.sharing.group(&key.group), key.partition),
            leader_epoch,
            incarnation: ctx.next_request().0,
            is_closed: false,
            deadline: None,
            used_at: ctx.now.moment,
            cached_bytes: 0,
            redeliveries: 0,
            dead_letter_failure: None,
            offsets: LogOffsets::default(),
            sizes: None,
            is_skipping: false,
            download: None,
            effects: Vec::new(),
            fetches: HashMap::default(),
            preparing: VecDeque::new(),
            acknowledgements: HashMap::default(),
            configured_at: image.applied_index(),
            totals: ctx.shared.sharing.totals(key),
        }
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        let poll_at = self.download.as_ref().map(|download| download.poll_at);
        self.core.deadline().into_iter().chain(poll_at).min()
    }

    /// Whether a fetch must be held even beyond its maximum wait.
    fn is_preparing(&self, id: RequestId) -> bool {
        match self.download {
            Some(_) => self.core.awaits_coordinator(id),
            None => self.core.is_preparing(id),
        }
    }

    pub fn gauges(&self) -> Gauges {
        self.core.gauges(self.offsets).unwrap_or_default()
    }

    pub fn activity(&self) -> ShareActivity {
        let gauges = self.gauges();
        let failure = self.dead_letter_failure.clone().filter(|_| gauges.archiving > 0);
        ShareActivity {
            log_start: self.offsets.start,
            end: self.offsets.high_watermark,
            in_flight: gauges.locked,
            redeliveries: self.redeliveries,
            waiting: gauges.waiting,
            blocked: gauges.blocked,
            hot_key: gauges.hot_key,
            stall: self.core.stall().or(failure.map(Stall::DeadLetters)),
        }
    }

    /// Pauses the route of the newest fetch if records are being prepared for it. Returns whether the route is paused.
    pub fn pause_route(&mut self, id: RequestId, next_position: usize) -> bool {
        let pauses = self.core.is_started() && self.preparing.back() == Some(&id);
        let Some(waiter) = self.fetches.get_mut(&id).filter(|_| pauses) else {
            return false;
        };
        waiter.paused_before = Some(next_position);
        true
    }

    pub fn fail_requests(self, shared: &Shared, error: &PartitionError) {
        for (call, index) in self.acknowledgements.into_values() {
            call.update(|progress| progress.acknowledged(index, Err(error.clone())));
        }
        for waiter in self.fetches.into_values() {
            waiter.fail(shared, error.clone());
        }
    }
}

impl Waiter {
    pub fn resume_route(&mut self, shared: &Shared) {
        if let Some(position) = self.paused_before.take() {
            continue_route(shared, &self.call, position);
        }
    }

    pub fn fail(mut self, shared: &Shared, error: PartitionError) {
        self.call.update(|progress| progress.fail(self.index, error));
        self.resume_route(shared);
    }
}

impl Step<'_> {
    pub fn run(mut self, work: impl FnOnce(&mut Self)) {
        self.catch_up();
        self.perform_effects();
        if let Some(AwaitedDownload { id, offsets, .. }) = self.loaded.download.take() {
            self.read(id, offsets);
            self.perform_effects();
        }
        work(&mut self);
        self.perform_effects();
        self.report_waiting();
        debug_assert_eq!(self.loaded.core.validate(), Ok(()));
        let counters = self.loaded.core.take_counters();
        if counters != Counters::default() {
            self.loaded.redeliveries += counters.redelivered;
            self.loaded.totals.lock().add(&counters);
        }
    }

    pub fn feed(&mut self, event: Event) {
        let loaded = &mut *self.loaded;
        loaded
            .core
            .step(self.ctx.now.moment, loaded.offsets, event, &mut loaded.effects);
        loaded.reported.update(self.ctx.now.moment, &loaded.core);
    }

    pub fn acknowledge(&mut self, call: Arc<ShareCall>, index: usize, batches: Vec<AcknowledgementBatch>) {
        let (id, member) = (call.id, Arc::clone(&call.member));
        self.loaded.acknowledgements.insert(id, (call, index));
        self.feed(Event::Acknowledge { id, member, batches });
    }

    pub fn fetch(&mut self, call: &Arc<ShareCall>, stop: &Stop) {
        if stop.fetch == ShareFetch::First {
            self.feed(Event::SessionOpened);
        }
        let waiter = Waiter {
            call: Arc::clone(call),
            index: stop.index,
            paused_before: None,
        };
        self.loaded.fetches.insert(call.id, waiter);
        self.loaded.preparing.push_back(call.id);
        self.feed(Event::Fetch {
            id: call.id,
            member: Arc::clone(&call.member),
            attempts: call.admission.attempts_in(stop.partition),
        });
    }

    pub fn cancel(&mut self, id: RequestId) {
        if self.take_waiter(id).is_some() {
            self.feed(Event::Cancel(id));
        }
    }

    pub fn resume(&mut self, finished: Finished) {
        match finished {
            Finished::Event(event) => self.feed(event),
            Finished::DeadLetters(written) => {
                self.loaded.dead_letter_failure = written.as_ref().err().cloned();
                self.feed(Event::DeadLettersWritten(written.unwrap_or_default()));
            }
            Finished::StartLookup(Ok(start)) => self.feed(Event::StartFound(start)),
            Finished::StartLookup(Err(error)) => self.feed(Event::Close(self.read_failed(&error))),
            Finished::ColdRead(id, result) => self.finish_read(id, result),
            Finished::Opened(id, opened, aborted) => self.acquire_in_order(id, opened, &aborted),
            Finished::Pause(id, offsets) => self.read(id, offsets),
        }
    }

    pub fn take_waiter(&mut self, id: RequestId) -> Option<Waiter> {
        self.loaded.preparing.retain(|preparing| *preparing != id);
        self.loaded.download.take_if(|download| download.id == id);
        self.loaded.fetches.remove(&id)
    }

    pub fn return_address(&self) -> ShareStoreId {
        ShareStoreId {
            key: self.key.clone(),
            incarnation: self.loaded.incarnation,
            sent: self.ctx.now.moment,
        }
    }

    /// Tells the core about changes of the log and of the group's settings.
    fn catch_up(&mut self) {
        let offsets = self.reader().offsets();
        let before = std::mem::replace(&mut self.loaded.offsets, offsets);
        let image = self.ctx.shared.hosting.image.load();
        if self.loaded.configured_at != image.applied_index() {
            self.loaded.configured_at = image.applied_index();
            self.feed(Event::Configured(settings(&image, &self.key.group)));
        } else if before != offsets && self.loaded.core.has_waiters() {
            self.feed(Event::Tick);
        }
    }

    fn perform_effects(&mut self) {
        while !self.loaded.effects.is_empty() {
            for effect in std::mem::take(&mut self.loaded.effects) {
                self.perform(effect);
            }
        }
    }

    fn perform(&mut self, effect: Effect) {
        let (sharing, partition) = (&self.ctx.shared.sharing, self.key.partition);
        match effect {
            Effect::Store(request) => {
                let (id, group) = (self.return_address(), Arc::clone(&self.key.group));
                sharing.store_calls.push(ShareStoreCall {
                    id,
                    group,
                    partition,
                    request,
                });
            }
            Effect::WriteDeadLetters(letters) => {
                let (id, group) = (self.return_address(), Arc::clone(&self.key.group));
                sharing.dead_letter_calls.push(DeadLetterCall {
                    id,
                    group,
                    partition,
                    letters,
                });
            }
            Effect::FindStart => self.find_start(),
            Effect::Read { id, offsets } => self.read(id, offsets),
            Effect::FetchFailed { id, refusal } => {
                if let Some(waiter) = self.take_waiter(id) {
                    waiter.fail(&self.ctx.shared, self.error(refusal));
                }
            }
            Effect::Acknowledged { id, result } => {
                if let Some((call, index)) = self.loaded.acknowledgements.remove(&id) {
                    call.update(|progress| progress.acknowledged(index, result.map_err(|refusal| self.error(refusal))));
                }
            }
            Effect::Discarded(records) => self.log_discarded(&records),
            Effect::Closed(_) => self.loaded.is_closed = true,
        }
    }

    /// Reports the fetches that now wait only for records. No fetch is prepared before the fetches ahead of it.
    fn report_waiting(&mut self) {
        while let Some(&id) = self.loaded.preparing.front()
            && !self.loaded.is_preparing(id)
        {
            self.loaded.preparing.pop_front();
            if let Some(waiter) = self.loaded.fetches.get_mut(&id) {
                waiter
                    .call
                    .update(|progress| progress.advance(waiter.index, Stage::Waiting));
                waiter.resume_route(&self.ctx.shared);
            }
        }
    }

    fn error(&self, refusal: Refusal) -> PartitionError {
        match refusal.code {
            ErrorCode::NotLeaderOrFollower => self.ctx.shared.hosting.not_hosted(self.key.partition),
            code => PartitionError {
                message: Some(refusal.message.to_owned()),
                ..code.into()
            },
        }
    }

    fn log_discarded(&self, records: &DeadLetter) {
        let (mut totals, now) = (self.loaded.totals.lock(), self.ctx.now.moment);
        if now < totals.next_log_line {
            return;
        }
        totals.next_log_line = now + LOG_INTERVAL;
        tracing::warn!(
            group = &*self.key.group,
            partition = &*self.hosted.name,
            first_offset = records.offsets.start.0,
            last_offset = records.offsets.end.0 - 1,
            cause = ?records.cause,
            deliveries = records.delivery_count,
            discarded_earlier = totals.counters.discarded,
            "a share group archived records without writing them to a dead-letter topic"
        );
    }
}

fn settings(image: &Image, group: &str) -> Settings {
    let config = image.share_config(group);
    Settings {
        lock_duration: config.lock_duration,
        delivery_limit: config.delivery_limit,
        record_locks_max: config.record_locks_max,
        read_committed: config.read_committed,
        renew_enabled: config.renew_enabled,
        dead_letters: config.dead_letter_topic.is_some(),
        backoff: config.backoff.map(|backoff| Backoff {
            first: backoff.first,
            max: backoff.max,
        }),
        key_order: config.key_order,
        waiting_max: config.waiting_max,
    }
}
