//! Reads for a share-partition, from memory, the disk or the bucket, and puts the acquired records into the response.

use std::ops::Range;

use bytes::Bytes;
use klamm_log::TimestampOffset;
use klamm_metadata::config::OffsetReset;
use klamm_partition::{
    Fitting, ReadFailure, Reader, Records, Search, SearchTarget, Searched, ShareBatches, ShareQuery, ShareRead,
    TieredRead,
};
use klamm_record::{AbortedTransaction, Batch};
use klamm_sharing::{Acquired, Event, Opened, Read, RequestId};
use klamm_tiering::read::Cache;
use klamm_types::{ErrorCode, Offset, Timestamp};

use super::loaded::{AwaitedDownload, Step, Waiter};
use crate::backend::SharedRecords;
use crate::partitions::read::tier::{no_bucket, poll};
use crate::partitions::state::command::Command;
use crate::partitions::state::share_call::Progress;
use crate::partitions::state::shared::Shared;
use crate::partitions::state::shares::{Finished, ShareCommand};

/// With key order, the size of a delivery is known only once its records are locked.
const ORDERED_BYTES_EXPECTED: usize = 256 << 10;

impl Step<'_> {
    pub fn reader(&self) -> Reader<'_> {
        Reader::new(&self.hosted.replica, self.log)
    }

    /// Applies `share.auto.offset.reset`.
    pub fn find_start(&mut self) {
        let offsets = self.loaded.offsets;
        // A new leader's high watermark may still be behind its predecessor's.
        let own_epoch = self
            .log
            .epochs()
            .last()
            .filter(|last| last.epoch == self.loaded.leader_epoch);
        let latest = own_epoch
            .map_or(offsets.end, |epoch| epoch.start)
            .max(offsets.high_watermark);
        let config = self.ctx.shared.hosting.image.load().share_config(&self.key.group);
        match config.auto_offset_reset {
            OffsetReset::Earliest => self.feed(Event::StartFound(offsets.start)),
            OffsetReset::Latest => self.feed(Event::StartFound(latest)),
            OffsetReset::ByDuration(age) => {
                let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
                let target = Timestamp(self.ctx.now.wall.0.saturating_sub(age_ms).max(0));
                match self
                    .reader()
                    .search(self.key.partition, SearchTarget::AtOrAfter(target))
                {
                    Ok(search) => self.search_start(search, latest),
                    Err(failure) => self.feed(Event::Close(failure.code())),
                }
            }
        }
    }

    fn search_start(&mut self, search: Search, latest: Offset) {
        let (finish, tier) = (self.finisher(), self.ctx.shared.tier.clone());
        let finish = move |found: Result<Option<TimestampOffset>, ReadFailure>| {
            let start = found.map(|found| found.map_or(latest, |found| found.offset.min(latest)));
            finish(Finished::StartLookup(start));
        };
        let job = move || match (search.run(), tier) {
            (Ok(Searched::Tiered(search)), Some(tier)) => {
                tier.clone().spawn(async move { finish(tier.search(search).await) });
            }
            (Ok(Searched::Tiered(_)), None) => finish(Err(no_bucket())),
            (Ok(Searched::Done(found)), _) => finish(Ok(found)),
            (Err(failure), _) => finish(Err(failure)),
        };
        if self.ctx.directory.threads.reads.submit(job).is_err() {
            self.feed(Event::Close(ErrorCode::OffsetNotAvailable));
        }
    }

    /// Reads for the fetch that has the turn.
    pub fn read(&mut self, id: RequestId, wanted: Range<Offset>) {
        let Some(waiter) = self.loaded.fetches.get(&id) else {
            return;
        };
        let Some(room) = waiter.call.room().filter(|room| !room.is_used_up()) else {
            self.acquire_any(id, &ShareBatches::default());
            return;
        };
        if std::mem::take(&mut self.loaded.is_skipping) {
            let command = ShareCommand::Finished(self.return_address(), Finished::Pause(id, wanted));
            let _ = self.ctx.inbox().push(Command::share(command));
            return;
        }
        self.ctx.touch(self.hosted);
        if self.loaded.core.has_cached(wanted.start) {
            return self.acquire_in_order(id, Opened::default(), &[]);
        }
        let settings = self.loaded.core.settings();
        let query = ShareQuery {
            partition: self.key.partition,
            offsets: wanted,
            read_committed: settings.read_committed,
            key_order: settings.key_order,
            records_max: room.records,
            sizes: self.loaded.sizes,
        };
        match self.reader().share_fetch(&query, room.budget) {
            Ok(ShareRead::Local(klamm_partition::Read::Ready(records))) => self.finish_read(id, records.for_share()),
            Ok(ShareRead::Local(klamm_partition::Read::Cold(read))) => {
                self.ctx.shared.metrics.cold_reads.add(1);
                let finish = self.finisher();
                let job = move || finish(Finished::ColdRead(id, read.run().and_then(Records::for_share)));
                if self.ctx.directory.threads.reads.submit(job).is_err() {
                    self.fail_fetch(id, ErrorCode::OffsetNotAvailable);
                }
            }
            Ok(ShareRead::Tiered(read)) => {
                if let Err(failure) = self.read_tiered(id, query.offsets, &read) {
                    self.finish_read(id, Err(failure));
                }
                if let Some(tier) = &self.ctx.shared.tier {
                    tier.start_downloads();
                }
            }
            Err(error) => self.finish_read(id, Err(error)),
        }
    }

    fn read_tiered(&mut self, id: RequestId, offsets: Range<Offset>, read: &TieredRead) -> Result<(), ReadFailure> {
        let Some(blocks) = poll(self.ctx.shared.tier.as_ref(), read)? else {
            let poll_at = self.ctx.now.moment + Cache::POLL_INTERVAL;
            self.loaded.download = Some(AwaitedDownload { id, offsets, poll_at });
            return Ok(());
        };
        let (records, mut receipt) = read.records(&blocks);
        let end = self.acquire(id, records.for_share()?);
        receipt.offsets.end = end.unwrap_or(receipt.offsets.end);
        if let Some(tier) = &self.ctx.shared.tier {
            tier.delivered(&receipt);
        }
        Ok(())
    }

    pub fn finish_read(&mut self, id: RequestId, result: Result<ShareBatches, ReadFailure>) {
        match result {
            Ok(read) => {
                self.acquire(id, read);
            }
            Err(error) => self.fail_fetch(id, self.read_failed(&error)),
        }
    }

    /// Reports damage to the replica, and returns the code for the consumer.
    pub fn read_failed(&self, failure: &ReadFailure) -> ErrorCode {
        if let Some(event) = failure.report(&self.hosted.name) {
            let _ = self.ctx.inbox().push(Command::event(self.key.partition, event));
        }
        failure.code()
    }

    /// Returns the offset below which the read has been used, if that is known.
    fn acquire(&mut self, id: RequestId, read: ShareBatches) -> Option<Offset> {
        if !self.loaded.core.settings().key_order {
            return self.acquire_any(id, &read);
        }
        if let Some(opened) = Opened::if_small(read.batches()) {
            let end = opened.end();
            self.loaded.sizes = read.sizes().or(self.loaded.sizes);
            self.acquire_in_order(id, opened, &read.aborted);
            return end;
        }
        let finish = self.finisher();
        let job = move || {
            let opened = Opened::of(read.batches());
            finish(Finished::Opened(id, opened, read.aborted));
        };
        if self.ctx.directory.threads.reads.submit(job).is_err() {
            self.fail_fetch(id, ErrorCode::OffsetNotAvailable);
        }
        None
    }

    pub fn acquire_in_order(&mut self, id: RequestId, opened: Opened, aborted: &[AbortedTransaction]) {
        let loaded = &mut *self.loaded;
        let Some(waiter) = loaded.fetches.get(&id) else { return };
        let has_left_queue = waiter.call.update(|progress| {
            progress.shrink_room();
            if !progress.room.is_used_up() {
                progress.check_memory(ORDERED_BYTES_EXPECTED);
            }
            let (room, now) = (progress.room, self.ctx.now.moment);
            let records_max = waiter.call.records_max(room, self.key.partition);
            let offer = room.budget.offer(id, opened, aborted, records_max);
            let found = loaded
                .core
                .acquire_in_order(now, loaded.offsets, offer, &mut loaded.effects);
            loaded.reported.update(now, &loaded.core);
            let Some(found) = found else {
                return false;
            };
            let records = found.batches.into_iter().map(Batch::into_bytes).collect();
            waiter.deliver(&self.ctx.shared, progress, records, (found.acquired, found.records));
            true
        });
        self.end_turn(id, has_left_queue);
    }

    /// Returns the offset after the acquired records, if there are any.
    fn acquire_any(&mut self, id: RequestId, read: &ShareBatches) -> Option<Offset> {
        let loaded = &mut *self.loaded;
        let (waiter, mut end) = (loaded.fetches.get(&id)?, None);
        let has_left_queue = waiter.call.update(|progress| {
            progress.shrink_room();
            let mut fitting = Fitting::of(read, progress.room.budget);
            if !progress.check_memory(fitting.bytes()) {
                fitting = Fitting::default();
            }
            let offer = Read {
                id,
                batches: fitting.headers(),
                aborted: &read.aborted,
                mode: waiter.call.limits.mode,
                records_max: waiter.call.records_max(progress.room, self.key.partition),
                batch_size: waiter.call.limits.batch_size,
            };
            let now = self.ctx.now.moment;
            let found = loaded.core.acquire(now, loaded.offsets, offer, &mut loaded.effects);
            loaded.reported.update(now, &loaded.core);
            let Some(found) = found else {
                return false;
            };
            loaded.sizes = fitting.sizes().or(loaded.sizes);
            end = found.acquired.last().map(|last| last.offsets.end);
            let records = fitting.select(read, &found.batches);
            waiter.deliver(&self.ctx.shared, progress, records, (found.acquired, found.records));
            true
        });
        if has_left_queue == Some(false) {
            loaded.sizes = None;
        }
        self.end_turn(id, has_left_queue);
        end
    }

    /// `has_left_queue` is `None` if the call has ended.
    fn end_turn(&mut self, id: RequestId, has_left_queue: Option<bool>) {
        match has_left_queue {
            None => self.cancel(id),
            Some(false) => self.loaded.is_skipping = true,
            Some(true) => {
                if let Some(mut waiter) = self.take_waiter(id) {
                    waiter.resume_route(&self.ctx.shared);
                }
            }
        }
    }

    fn fail_fetch(&mut self, id: RequestId, code: ErrorCode) {
        if let Some(waiter) = self.take_waiter(id) {
            waiter.fail(&self.ctx.shared, self.hosted.error(code));
            self.feed(Event::Cancel(id));
        }
    }

    /// Returns a function with which another thread hands its result to this share-partition.
    fn finisher(&self) -> impl FnOnce(Finished) + Send + use<> {
        let (address, inbox) = (self.return_address(), self.ctx.inbox());
        move |finished| {
            let _ = inbox.push(Command::share(ShareCommand::Finished(address, finished)));
        }
    }
}

impl Waiter {
    fn deliver(&self, shared: &Shared, progress: &mut Progress, records: Vec<Bytes>, found: (Vec<Acquired>, u32)) {
        let (acquired, count) = found;
        let bytes = records.iter().map(|piece| piece.len() as u64).sum();
        shared.metrics.fetched_bytes.add(bytes);
        let records = SharedRecords {
            records,
            acquired,
            last_attempt_waits: false,
        };
        progress.deliver(self.index, records, count);
    }
}
