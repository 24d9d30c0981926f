//! Reads for a share-partition, on the worker or in the background, and puts the acquired records into the response.

use std::ops::Range;

use klamm_metadata::config::OffsetReset;
use klamm_partition::{Fitting, ReadFailure, Reader, Records, ShareBatches, ShareQuery};
use klamm_sharing::{Event, Read, RequestId};
use klamm_types::{ErrorCode, Offset, Timestamp};

use super::loaded::Step;
use crate::backend::SharedRecords;
use crate::partitions::state::command::Command;
use crate::partitions::state::shares::{Finished, ShareCommand};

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
                let lookup = self
                    .reader()
                    .offset_for_timestamp(Timestamp(self.ctx.now.wall.0.saturating_sub(age_ms).max(0)));
                let start = move || Ok(lookup.run()?.map_or(latest, |found| found.offset.min(latest)));
                if !self.in_background(move || Finished::StartLookup(start())) {
                    self.feed(Event::Close(ErrorCode::OffsetNotAvailable));
                }
            }
        }
    }

    /// Reads for the fetch that has the turn.
    pub fn read(&mut self, id: RequestId, wanted: Range<Offset>) {
        let Some(waiter) = self.loaded.fetches.get(&id) else {
            return;
        };
        let Some(room) = waiter.call.room().filter(|room| !room.is_used_up()) else {
            return self.acquire(id, &ShareBatches::default());
        };
        if std::mem::take(&mut self.loaded.is_skipping) {
            let command = ShareCommand::Finished(self.return_address(), Finished::Pause(id, wanted));
            let _ = self.ctx.inbox().push(Command::share(command));
            return;
        }
        self.ctx.touch(self.hosted);
        let query = ShareQuery {
            offsets: wanted,
            read_committed: self.loaded.core.settings().read_committed,
            records_max: room.records,
            sizes: self.loaded.sizes,
        };
        match self.reader().share_fetch(&query, room.budget) {
            Ok(klamm_partition::Read::Ready(records)) => self.finish_read(id, records.for_share()),
            Ok(klamm_partition::Read::Cold(read)) => {
                self.ctx.shared.metrics.cold_reads.add(1);
                if !self.in_background(move || Finished::ColdRead(id, read.run().and_then(Records::for_share))) {
                    self.fail_fetch(id, ErrorCode::OffsetNotAvailable);
                }
            }
            Err(error) => self.finish_read(id, Err(error)),
        }
    }

    pub fn finish_read(&mut self, id: RequestId, result: Result<ShareBatches, ReadFailure>) {
        match result {
            Ok(read) => self.acquire(id, &read),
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

    fn acquire(&mut self, id: RequestId, read: &ShareBatches) {
        let loaded = &mut *self.loaded;
        let Some(waiter) = loaded.fetches.get(&id) else { return };
        let has_left_queue = waiter.call.update(|progress| {
            let fitting = Fitting::of(read, progress.room.budget);
            let offer = Read {
                id,
                batches: fitting.headers(),
                aborted: &read.aborted,
                mode: waiter.call.limits.mode,
                records_max: progress.room.records,
                batch_size: waiter.call.limits.batch_size,
            };
            let Some(found) = loaded
                .core
                .acquire(self.ctx.now.moment, loaded.offsets, offer, &mut loaded.effects)
            else {
                return false;
            };
            loaded.sizes = fitting.sizes().or(loaded.sizes);
            let records = fitting.select(read, &found.batches);
            self.ctx
                .shared
                .metrics
                .fetched_bytes
                .add(records.iter().map(|piece| piece.len() as u64).sum());
            progress.deliver(
                waiter.index,
                SharedRecords {
                    records,
                    acquired: found.acquired,
                },
                found.records,
            );
            true
        });
        match has_left_queue {
            None => self.cancel(id),
            Some(false) => (loaded.is_skipping, loaded.sizes) = (true, None),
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

    /// Returns false if the background threads are overloaded.
    fn in_background(&self, job: impl FnOnce() -> Finished + Send + 'static) -> bool {
        let (address, inbox) = (self.return_address(), self.ctx.inbox());
        let submitted = self.ctx.shared.threads.background.submit(move || {
            let _ = inbox.push(Command::share(ShareCommand::Finished(address, job())));
        });
        submitted.is_ok()
    }
}
