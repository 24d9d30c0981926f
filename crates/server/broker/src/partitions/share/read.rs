//! Reads the log for a share-partition. Records are locked only after the read, and only if they fit into the response.

use std::ops::Range;

use bytes::Bytes;
use klamm_log::{BatchBytes, ReadError};
use klamm_metadata::config::OffsetReset;
use klamm_partition::chain;
use klamm_record::BatchHeader;
use klamm_sharing::{Event, Read, RequestId};
use klamm_types::{ErrorCode, Offset, Timestamp};

use super::loaded::Step;
use crate::backend::SharedRecords;
use crate::partitions::read::records::judge;
use crate::partitions::state::command::Command;
use crate::partitions::state::share_call::Room;
use crate::partitions::state::shares::{Finished, ReadBatches, ShareCommand};

const READ_BYTES_MIN: usize = 8 << 10;
/// The size of a read while the size of the records is unknown.
const READ_BYTES_DEFAULT: usize = 1 << 20;
const READ_BYTES_MAX: usize = 8 << 20;

/// Average sizes in bytes. Consumers ask for a number of records, but the log reads a number of bytes.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    record: usize,
    batch: usize,
}

/// The batches of a read that fit into a response.
#[derive(Default)]
struct Fitting {
    headers: Vec<BatchHeader>,
    /// The chunk of each batch, and the batch's bytes in that chunk.
    places: Vec<(usize, Range<usize>)>,
    bytes: usize,
}

impl Step<'_> {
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
                    .log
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
            return self.acquire(id, &ReadBatches::default());
        };
        if std::mem::take(&mut self.loaded.is_skipping) {
            let command = ShareCommand::Finished(self.return_address(), Finished::Pause(id, wanted));
            let _ = self.ctx.inbox().push(Command::share(command));
            return;
        }
        self.ctx.touch(self.hosted);
        let offsets = self.loaded.offsets;
        let from = wanted.start.max(offsets.start);
        let records = wanted.end.0.abs_diff(wanted.start.0).min(room.records.into()) as usize;
        let bytes = self
            .loaded
            .sizes
            .map_or(READ_BYTES_DEFAULT, |sizes| sizes.of_read(records));
        let (bound, lookup) = match self.loaded.core.settings().read_committed {
            true => (offsets.last_stable, Some(self.log.aborted(from))),
            false => (offsets.high_watermark, None),
        };
        let with_aborted = move |batches: BatchBytes| {
            let aborted = lookup.map(|lookup| lookup.run(batches.next_offset)).transpose()?;
            Ok(ReadBatches {
                batches,
                aborted: aborted.unwrap_or_default(),
            })
        };
        match self.log.read(from, bytes.min(room.bytes), bound) {
            Ok(klamm_log::Read::Ready(batches)) => self.finish_read(id, with_aborted(batches)),
            Ok(klamm_log::Read::Cold(read)) => {
                self.ctx.shared.metrics.cold_reads.add(1);
                if !self.in_background(move || Finished::ColdRead(id, read.run().and_then(with_aborted))) {
                    self.fail_fetch(id, ErrorCode::OffsetNotAvailable);
                }
            }
            Err(error) => self.finish_read(id, Err(error)),
        }
    }

    pub fn finish_read(&mut self, id: RequestId, result: Result<ReadBatches, ReadError>) {
        match result {
            Ok(read) => self.acquire(id, &read),
            Err(error) => self.fail_fetch(id, self.read_failed(&error)),
        }
    }

    /// Reports damage to the replica, and returns the code for the consumer.
    pub fn read_failed(&self, error: &ReadError) -> ErrorCode {
        let (code, event) = judge(error);
        if let Some(event) = event {
            tracing::error!(
                partition = &*self.hosted.name,
                error = chain(error),
                "reading for a client failed"
            );
            let _ = self.ctx.inbox().push(Command::event(self.key.partition, event));
        }
        code
    }

    fn acquire(&mut self, id: RequestId, read: &ReadBatches) {
        let loaded = &mut *self.loaded;
        let Some(waiter) = loaded.fetches.get(&id) else { return };
        let has_left_queue = waiter.call.update(|progress| {
            let fitting = Fitting::of(&read.batches.chunks, progress.room);
            let offer = Read {
                id,
                batches: &fitting.headers,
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
            let records = fitting.select(&read.batches.chunks, &found.batches);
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

impl Sizes {
    /// The records can begin and end inside a batch, so the read includes two more batches.
    fn of_read(self, records: usize) -> usize {
        (records * self.record + 2 * self.batch).clamp(READ_BYTES_MIN, READ_BYTES_MAX)
    }
}

impl Fitting {
    fn of(chunks: &[Bytes], room: Room) -> Fitting {
        let mut fitting = Fitting::default();
        for (index, chunk) in chunks.iter().enumerate() {
            let mut at = 0;
            while let Ok(header) = BatchHeader::parse(&chunk[at..]) {
                let place = at..(at + header.size()).min(chunk.len());
                let is_first = room.is_untouched && fitting.bytes == 0;
                if !is_first && fitting.bytes + place.len() > room.bytes {
                    return fitting;
                }
                at = place.end;
                fitting.bytes += place.len();
                fitting.headers.push(header);
                fitting.places.push((index, place));
            }
        }
        fitting
    }

    fn sizes(&self) -> Option<Sizes> {
        let records: usize = self
            .headers
            .iter()
            .map(|header| header.records_count.max(0) as usize)
            .sum();
        (records > 0).then(|| Sizes {
            record: self.bytes.div_ceil(records),
            batch: self.bytes / self.headers.len(),
        })
    }

    /// The bytes of the chosen batches, without a copy. Adjacent batches share a piece.
    fn select(&self, chunks: &[Bytes], chosen: &[usize]) -> Vec<Bytes> {
        let runs = chosen.chunk_by(|&a, &b| a + 1 == b && self.places[a].0 == self.places[b].0);
        let pieces = runs.map(|run| {
            let ((chunk, first), (_, last)) = (&self.places[run[0]], &self.places[run[run.len() - 1]]);
            chunks[*chunk].slice(first.start..last.end)
        });
        pieces.collect()
    }
}
