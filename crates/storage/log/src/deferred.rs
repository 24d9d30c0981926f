//! Deferred writes: batches that belong to the open segment, but are not in its file yet.
//!
//! A write call costs about as much for one small batch as for dozens. If only flushed records count, nobody relies on an
//! unflushed batch being in the file: a killed process then loses what a power cut would lose, and the journal restores
//! it. So a busy log collects its batches and writes them in large pieces, at the latest when the file is synced or read.
//!
//! A batch is deferred only if its disk space is reserved. A full disk therefore still fails the append, which can be
//! repeated, and never the flush, which cannot.

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use klamm_record::Batch;
use klamm_types::Timestamp;
use parking_lot::{Mutex, MutexGuard};

use crate::disk::{BLOCK, DiskFile};
use crate::tail::{COPY_MAX, Tail};

/// A log is busy if its appends are less than this far apart, and a busy log defers a batch for at most this long.
const DELAY_MAX_MS: i64 = 1_000;
/// The blocks into which small batches are copied grow to this size.
const BLOCK_BYTES_MAX: usize = 2 * COPY_MAX;
/// From this size on, a batch shares the tail's copy. Smaller ones would make a write's list of buffers too long.
const SHARED_BYTES_MIN: usize = 1 << 10;
/// While a flush is writing, the deferred batches may exceed their limit up to this factor. Then an append waits.
const EXCESS_FACTOR: usize = 4;
/// No append waits below this size, because small batches have a low limit but may follow large ones.
const EXCESS_BYTES_MIN: usize = 8 << 20;
/// A reservation reaches beyond the segment's end by its size divided by this.
const RESERVATION_DIVISOR: u64 = 8;
/// A young segment instead reserves this many appends of the current size, up to [`EXTENT_BYTES`]. Each reservation gets
/// another place on the disk, so small ones would multiply the operations of a sync.
const RESERVED_APPENDS: u64 = 16;
const EXTENT_BYTES: u64 = 256 << 10;
/// A large segment reserves at least this many bytes ahead, so that reservations are much rarer than writes.
const RESERVATION_BYTES_MIN: u64 = 1 << 20;

/// Whether a write should go through the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caching {
    Cached,
    Uncached,
}

/// The limits of one append.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowance {
    /// How many bytes may wait; 0 writes the batches at once.
    pub bytes_max: usize,
    /// No space is reserved beyond this position.
    pub segment_bytes: u64,
    pub now: Timestamp,
}

/// The deferred writes of one segment. The log adds batches, and any thread may write them.
#[derive(Debug, Default)]
pub(crate) struct Deferred {
    /// Held during a write, which keeps the writes in order. Taken before `queue`.
    writing: Mutex<()>,
    /// Never held while the disk is used.
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Option<Box<Waiting>>,
    /// The file has disk space up to this position.
    reserved: u64,
    /// How far a reservation reaches beyond the segment's end.
    step: u64,
    /// The file system cannot reserve space.
    is_unsupported: bool,
    appended_at: Option<Timestamp>,
}

/// Consecutive batches.
#[derive(Debug)]
struct Waiting {
    /// The handle, because the path may belong to another segment by the time of a late write.
    file: Arc<dyn DiskFile>,
    position: u64,
    since: Timestamp,
    chunks: Vec<Bytes>,
    /// The newest small batches, which follow `chunks`.
    block: BytesMut,
    bytes: usize,
}

impl Waiting {
    fn push(&mut self, batch: &Batch, tail: &Tail) {
        let size = batch.size();
        self.bytes += size;
        let shared = match size {
            ..SHARED_BYTES_MIN => None,
            SHARED_BYTES_MIN..=COPY_MAX => tail.bytes_of(batch),
            _ => Some(batch.bytes()),
        };
        if shared.is_some() || self.block.capacity() - self.block.len() < size {
            self.close_block();
        }
        if let Some(shared) = shared {
            return self.chunks.push(shared.clone());
        }
        if self.block.capacity() < size {
            self.block = BytesMut::with_capacity((4 * self.bytes).min(BLOCK_BYTES_MAX));
        }
        self.block.extend_from_slice(batch.bytes());
    }

    fn close_block(&mut self) {
        if !self.block.is_empty() {
            self.chunks.push(self.block.split().freeze());
        }
    }

    fn write(&mut self, caching: Caching) -> io::Result<()> {
        self.close_block();
        let buffers: Vec<IoSlice<'_>> = self.chunks.iter().map(|chunk| IoSlice::new(chunk)).collect();
        match caching {
            Caching::Cached => self.file.write_at(&buffers, self.position),
            Caching::Uncached => self.file.write_uncached(&buffers, self.position),
        }
    }
}

fn is_recent(time: Timestamp, now: Timestamp) -> bool {
    (0..DELAY_MAX_MS).contains(&now.0.saturating_sub(time.0))
}

impl Deferred {
    /// Writes or defers batches at `position`, the end of the segment. After an error, they are not deferred, and any
    /// part of them may be in the file. The batches MUST have been pushed to `tail`.
    pub fn append(
        &self,
        file: &Arc<dyn DiskFile>,
        position: u64,
        batches: &[Batch],
        tail: &Tail,
        allowance: Allowance,
    ) -> io::Result<()> {
        let Allowance { bytes_max, now, .. } = allowance;
        let size: usize = batches.iter().map(Batch::size).sum();
        let mut queue = self.queue.lock();
        let is_busy = queue.appended_at.replace(now).is_some_and(|last| is_recent(last, now));
        let is_due = |waiting: &Waiting| waiting.bytes + size > bytes_max || !is_recent(waiting.since, now);
        let is_due = queue.waiting.as_deref().is_some_and(is_due);
        let waiting_bytes = queue.waiting.as_ref().map_or(0, |waiting| waiting.bytes);
        let must_wait = waiting_bytes + size > (EXCESS_FACTOR * bytes_max).max(EXCESS_BYTES_MIN);
        let may_defer = is_busy && size <= bytes_max && !queue.is_unsupported;
        let end = position + size as u64;
        queue.step = (end / RESERVATION_DIVISOR)
            .max((RESERVED_APPENDS * size as u64).min(EXTENT_BYTES))
            .min((2 * bytes_max as u64).max(RESERVATION_BYTES_MIN))
            .min(allowance.segment_bytes.saturating_sub(end));
        let is_reserved = end <= queue.reserved;
        drop(queue);
        if !(may_defer && (is_reserved || self.reserve(file.as_ref(), position, end))) {
            self.write(Caching::Cached)?;
            return write_batches(file.as_ref(), batches, position);
        }
        // The caller waits for a flush that is writing only if a slow disk would otherwise fill the memory.
        if must_wait {
            self.write(Caching::Cached)?;
        } else if is_due && let Some(writing) = self.writing.try_lock() {
            self.write_locked(&writing, Caching::Cached)?;
        }
        let mut queue = self.queue.lock();
        let waiting = queue.waiting.get_or_insert_with(|| {
            Box::new(Waiting {
                file: Arc::clone(file),
                position,
                since: now,
                chunks: Vec::new(),
                block: BytesMut::new(),
                bytes: 0,
            })
        });
        batches.iter().for_each(|batch| waiting.push(batch, tail));
        Ok(())
    }

    /// Reserves the space from `start` to one step beyond `end`. Returns whether that succeeded.
    fn reserve(&self, file: &dyn DiskFile, start: u64, end: u64) -> bool {
        let to = (end + self.queue.lock().step).next_multiple_of(BLOCK as u64);
        let result = file.reserve(start..to);
        let mut queue = self.queue.lock();
        match &result {
            Ok(()) => queue.reserved = queue.reserved.max(to),
            // The caller writes at once instead, and learns from that write whether the disk is full or has failed.
            Err(error) => queue.is_unsupported = error.kind() == io::ErrorKind::Unsupported,
        }
        result.is_ok()
    }

    /// Writes the deferred batches. When this returns, the file has all batches that were appended before the call.
    /// After an error, the batches stay deferred.
    pub fn write(&self, caching: Caching) -> io::Result<()> {
        self.write_locked(&self.writing.lock(), caching)
    }

    fn write_locked(&self, _writing: &MutexGuard<'_, ()>, caching: Caching) -> io::Result<()> {
        let mut queue = self.queue.lock();
        let Some(mut waiting) = queue.waiting.take() else {
            return Ok(());
        };
        let end = waiting.position + waiting.bytes as u64;
        let runs_low = queue.reserved < end + queue.step / 2;
        drop(queue);
        if caching == Caching::Uncached && runs_low {
            // An append that had to reserve space would wait until the following write has left the device.
            self.reserve(waiting.file.as_ref(), end, end);
        }
        waiting.write(caching).inspect_err(|_| {
            let mut queue = self.queue.lock();
            if let Some(later) = queue.waiting.take() {
                waiting.chunks.extend(later.chunks);
                (waiting.block, waiting.bytes) = (later.block, waiting.bytes + later.bytes);
            }
            queue.waiting = Some(waiting);
        })
    }

    /// Forgets the reservation, and returns whether it reached beyond the last block of a segment of `size` bytes.
    /// Truncating the file frees that space. No batch may be deferred.
    pub fn end_reservation(&self, size: u64) -> bool {
        // A job that is writing may extend the reservation.
        let _writing = self.writing.lock();
        std::mem::take(&mut self.queue.lock().reserved) > size.next_multiple_of(BLOCK as u64)
    }
}

fn write_batches(file: &dyn DiskFile, batches: &[Batch], position: u64) -> io::Result<()> {
    match batches {
        [one] => file.write_at(&[IoSlice::new(one.bytes())], position),
        many => {
            let buffers: Vec<IoSlice<'_>> = many.iter().map(|batch| IoSlice::new(batch.bytes())).collect();
            file.write_at(&buffers, position)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::tests::batch;
    use crate::{Disk as _, OpenMode, SimDisk};

    #[test]
    fn a_batch_of_medium_size_shares_the_tails_copy_if_there_is_one() {
        let batches = Vec::from_iter(
            (0..)
                .zip([100, 2_000, 100, 5_000, 20_000])
                .map(|(at, size)| batch(at, 1, 1, size)),
        );
        let allowance = Allowance {
            bytes_max: 1 << 20,
            segment_bytes: 1 << 30,
            now: Timestamp(0),
        };
        for (tail_bytes, expected) in [(1 << 20, 3), (0, 0)] {
            let file = SimDisk::new().open(Path::new("/segment"), OpenMode::New).unwrap();
            let (deferred, mut tail) = (Deferred::default(), Tail::new(tail_bytes));
            tail.push(&batches, allowance.now);
            let (first, rest) = batches.split_at(1);
            deferred.append(&file, 0, first, &tail, allowance).unwrap();
            deferred
                .append(&file, first[0].size() as u64, rest, &tail, allowance)
                .unwrap();

            let chunks = deferred.queue.lock().waiting.as_ref().unwrap().chunks.clone();
            let is_shared = |kept: &&Bytes| chunks.iter().any(|chunk| chunk.as_ptr() == kept.as_ptr());
            let kept = rest.iter().filter_map(|batch| tail.bytes_of(batch));
            assert_eq!(kept.filter(is_shared).count(), expected);
            assert_eq!(
                chunks.concat(),
                Vec::from_iter(rest.iter().flat_map(|batch| batch.bytes().clone()))
            );
        }
    }

    #[test]
    fn an_append_waits_for_a_flush_that_is_writing_only_beyond_the_excess() {
        let file = SimDisk::new().open(Path::new("/segment"), OpenMode::New).unwrap();
        let (deferred, batches) = (Deferred::default(), [batch(0, 1, 1, 500_000)]);
        let allowance = Allowance {
            bytes_max: 1 << 20,
            segment_bytes: 1 << 30,
            now: Timestamp(0),
        };
        let size = batches[0].size();
        let tail = Tail::default();
        let append = |number: usize| deferred.append(&file, (number * size) as u64, &batches, &tail, allowance);
        let fitting = EXCESS_BYTES_MIN / size;
        append(0).unwrap();
        let writing = deferred.writing.lock();
        (1..=fitting).try_for_each(append).unwrap();
        assert_eq!(file.size().unwrap(), size as u64);
        deferred.queue.lock().step = 0;
        std::thread::scope(|scope| {
            let beyond = scope.spawn(|| append(fitting + 1).map(|()| file.size().unwrap()));
            // An append sets the step when it decides whether to wait.
            while deferred.queue.lock().step == 0 {
                std::thread::yield_now();
            }
            // An append that does not wait gets the time to pass. One that waits is unaffected.
            std::thread::sleep(std::time::Duration::from_millis(20));
            drop(writing);
            assert_eq!(beyond.join().unwrap().unwrap(), ((fitting + 1) * size) as u64);
        });
    }
}
