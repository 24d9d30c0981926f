//! The journal: makes small batches of many partitions durable with one write.
//!
//! Syncing a segment costs the device the same for a kilobyte as for a megabyte. So a disk's workers collect what their
//! partitions have written to their segments and not flushed, and write it once more, as one *group commit*, to a file
//! whose space and place on the disk never change. What is in the journal counts as flushed. The segments are synced
//! later, before the journal needs the space again.
//!
//! ```text
//!   │ half 0: group commits, in order   │ half 1 │      when a half is full, the other one is used:
//!                                     ▲                 by then the segments hold all that it held
//!                             next group commit
//! ```
//! After a crash, [`JournalContent`] gives back what the segments have lost. After a clean stop the journal is void.
//!
//! [`Journal`] decides where a group commit goes and when the space is free. It writes nothing itself: a
//! [`JournalWrite`] is given to a [`JournalRing`], or runs on any thread, one at a time.

mod format;
mod log;
mod recovery;
#[cfg_attr(not(target_os = "linux"), path = "no_ring.rs")]
mod ring;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{LeaderEpoch, Offset, TopicPartition};

use self::format::{BLOCK, FileHeader, GROUP_COMMIT_HEADER, PART_HEADER, SECTOR, first_of, part_header, seal};
use crate::disk::buffer::{self, Buffer};
use crate::disk::{Disk, DiskFile, OpenMode, remove_if_present};
use crate::error::DiskError;
use crate::log::Log;

pub use self::recovery::JournalContent;
pub use self::ring::JournalRing;

/// A group commit takes no further batches once it has so many bytes.
pub const GROUP_COMMIT_BYTES_MAX: usize = 4 << 20;
/// A large buffer is released after this many small group commits.
const LARGE_BUFFER_GROUP_COMMITS: u64 = 256;
const ZEROS_BYTES: u64 = 1 << 20;

/// The batches that one write makes durable.
#[derive(Debug, Default)]
pub struct GroupCommit {
    parts: Vec<Part>,
    chunks: Vec<Bytes>,
    bytes: usize,
}

#[derive(Debug)]
struct Part {
    partition: TopicPartition,
    chunks: usize,
    bytes: usize,
    /// The leader epoch of the batch before these.
    before: LeaderEpoch,
    /// The log end after these batches.
    next: Offset,
}

/// Up to where a log is durable once the group commit is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Journalled {
    pub offset: Offset,
    /// The leader epoch of the last batch that was durable before.
    pub(crate) before: LeaderEpoch,
    pub(crate) revision: u64,
}

impl GroupCommit {
    /// Adds the batches of a log that are not durable yet. `None` if only a sync of the segments can make them durable.
    pub fn add(&mut self, partition: TopicPartition, log: &Log) -> Option<Journalled> {
        let first = self.chunks.len();
        self.chunks.extend(log.for_journal()?.cloned());
        let bytes = self.chunks[first..].iter().map(Bytes::len).sum();
        let done = log.after_journal();
        self.bytes += bytes;
        self.parts.push(Part {
            partition,
            chunks: self.chunks.len() - first,
            bytes,
            before: done.before,
            next: done.offset,
        });
        Some(done)
    }

    pub fn encoded_size(&self) -> usize {
        GROUP_COMMIT_HEADER + self.parts.len() * PART_HEADER + self.bytes
    }

    /// Adds another worker's batches.
    pub fn append(&mut self, other: GroupCommit) {
        self.parts.extend(other.parts);
        self.chunks.extend(other.chunks);
        self.bytes += other.bytes;
    }
}

/// Tells a journal from other journals, and from its own older copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalStamp {
    /// Drawn anew whenever the journal is created.
    pub salt: u32,
    /// Rises with each start and each durable group commit.
    pub number: u64,
}

/// The journal of a data directory.
#[derive(Debug)]
pub struct Journal {
    file: Arc<dyn DiskFile>,
    half_bytes: u64,
    half: usize,
    /// Where the next group commit begins in its half.
    position: u64,
    number: u64,
    salt: u32,
    /// By half: the partitions in it, and up to where their segments must be synced before it is overwritten.
    held: [HashMap<TopicPartition, Offset>; 2],
    spare: Buffer,
    /// The number of the group commit from which a large buffer is no longer kept.
    large_buffer_until: u64,
}

impl Journal {
    /// Creates the file, or makes an existing one void. Writes all of it, which takes a while; `rest` is called after
    /// each megabyte. `salt` is random.
    ///
    /// # Errors
    /// The disk failed or has no room. What is there of the file is void.
    pub fn create(
        disk: &dyn Disk,
        path: &Path,
        (bytes, salt): (u64, u32),
        rest: &mut dyn FnMut(),
    ) -> Result<Journal, DiskError> {
        let half_bytes = (bytes / 2).next_multiple_of(BLOCK as u64).max(BLOCK as u64);
        let mut write = || {
            drop(disk.open(path, OpenMode::Create)?);
            let file = disk.open_direct(path)?;
            let known = FileHeader::read(disk, path)?.filter(|header| header.half_bytes == half_bytes);
            let life = known.map_or(1, |header| header.life.saturating_add(1));
            let header = FileHeader {
                half_bytes,
                life,
                void_below: life,
                salt,
            };
            if known.is_none() {
                fill(disk, path, half_bytes * 2 + BLOCK as u64, rest).inspect_err(|_| {
                    // A part of a journal only takes room.
                    let _ = remove_if_present(disk, path);
                })?;
            }
            header.write(disk, path)?;
            Ok((file, header))
        };
        let (file, header) = write().map_err(DiskError::at("creating", path))?;
        Ok(Journal::begin(file, header))
    }

    /// Makes what the file holds void, durably. It keeps its room for [`Journal::create`], unless it is unreadable.
    ///
    /// # Errors
    /// The disk failed. The next start may still find batches in it.
    pub fn void(disk: &dyn Disk, path: &Path) -> Result<(), DiskError> {
        let write = || {
            let _locked = disk.open_direct(path)?;
            let Ok(Some(mut header)) = FileHeader::read(disk, path) else {
                disk.remove_file(path)?;
                return path.parent().map_or(Ok(()), |parent| disk.sync_dir(parent));
            };
            header.life = header.life.saturating_add(1);
            header.void_below = header.life;
            header.write(disk, path)
        };
        write().map_err(DiskError::at("emptying", path))
    }

    fn begin(file: Arc<dyn DiskFile>, header: FileHeader) -> Journal {
        Journal {
            file,
            half_bytes: header.half_bytes,
            half: 0,
            position: 0,
            number: first_of(header.life),
            salt: header.salt,
            held: Default::default(),
            spare: Buffer::default(),
            large_buffer_until: 0,
        }
    }

    pub fn stamp(&self) -> JournalStamp {
        JournalStamp {
            salt: self.salt,
            number: self.number,
        }
    }

    /// The free bytes of the half that is being written.
    pub fn room_in_half(&self) -> u64 {
        self.half_bytes - self.position
    }

    /// The encoded size of the largest group commit that has room now.
    pub fn write_bytes_max(&self) -> usize {
        let is_other_free = self.held[1 - self.half].is_empty() || is_planted(Bug::OverwriteJournal);
        (if is_other_free {
            self.half_bytes
        } else {
            self.room_in_half()
        }) as usize
    }

    /// Gives the group commit a place; `None` if it has no room. [`Journal::written`] MUST have ended the write before.
    pub fn place(&mut self, group_commit: GroupCommit) -> Option<JournalWrite> {
        let padded = group_commit.encoded_size().next_multiple_of(BLOCK);
        if padded > self.write_bytes_max() {
            return None;
        }
        if padded as u64 > self.room_in_half() {
            (self.half, self.position) = (1 - self.half, 0);
            self.held[self.half].clear();
        }
        if padded > buffer::SMALL_BYTES_MAX {
            self.large_buffer_until = self.number + LARGE_BUFFER_GROUP_COMMITS;
        }
        for part in &group_commit.parts {
            let held = self.held[self.half].entry(part.partition).or_insert(part.next);
            *held = part.next.max(*held);
        }
        let write = JournalWrite {
            file: Arc::clone(&self.file),
            buffer: std::mem::take(&mut self.spare),
            content: Some(Box::new((group_commit, self.stamp()))),
            size: padded,
            begins_half: self.position == 0,
            position: BLOCK as u64 + self.half as u64 * self.half_bytes + self.position,
        };
        self.position += padded as u64;
        Some(write)
    }

    /// Ends a successful write, and takes back its buffer.
    pub fn written(&mut self, left: Spare) {
        self.number += 1;
        if left.0.is_small() || self.number < self.large_buffer_until {
            self.spare = left.0;
        }
    }

    /// The partitions whose segments must be synced before the half that is not written to can be used again.
    pub fn awaiting_sync(&self) -> impl ExactSizeIterator<Item = TopicPartition> {
        self.held[1 - self.half].keys().copied()
    }

    /// The partitions whose segments must be synced before the whole journal can be made void. Some may appear twice.
    pub fn holding(&self) -> impl Iterator<Item = TopicPartition> {
        self.held.iter().flat_map(HashMap::keys).copied()
    }

    /// Whether [`Journal::awaiting_sync`] lists this partition.
    pub fn awaits(&self, partition: TopicPartition) -> bool {
        self.held[1 - self.half].contains_key(&partition)
    }

    /// Some or all segments of a partition have been synced.
    pub fn segments_synced(&mut self, partition: TopicPartition, log: &Log) {
        if log.flushed_offset() >= log.log_end_offset() {
            self.forget(partition);
        } else {
            self.synced(partition, log.flushed_offset());
        }
    }

    /// The segments of a partition are synced up to `offset`.
    fn synced(&mut self, partition: TopicPartition, offset: Offset) {
        for held in &mut self.held {
            if held.get(&partition).is_some_and(|next| *next <= offset) {
                held.remove(&partition);
            }
        }
    }

    /// The partition is no longer here, or its segments are synced as a whole.
    pub fn forget(&mut self, partition: TopicPartition) {
        self.synced(partition, Offset(i64::MAX));
    }
}

fn encode(group_commit: &GroupCommit, stamp: (u64, u32), bytes: &mut [u8]) {
    let mut at = GROUP_COMMIT_HEADER;
    let mut put = |piece: &[u8]| {
        bytes[at..at + piece.len()].copy_from_slice(piece);
        at += piece.len();
    };
    let mut chunks = group_commit.chunks.iter();
    for part in &group_commit.parts {
        put(&part_header(part.partition, part.bytes, part.before));
        chunks.by_ref().take(part.chunks).for_each(|chunk| put(chunk));
    }
    seal(bytes, stamp, group_commit.parts.len());
}

/// One group commit on its way to the disk.
#[derive(Debug)]
pub struct JournalWrite {
    file: Arc<dyn DiskFile>,
    buffer: Buffer,
    /// Moves into the buffer when the write starts, so that the copy needs no lock on the journal.
    content: Option<Box<(GroupCommit, JournalStamp)>>,
    size: usize,
    begins_half: bool,
    position: u64,
}

/// Memory for the next group commit.
#[derive(Debug)]
pub struct Spare(Buffer);

/// The outcome of a write that was submitted to a [`JournalRing`].
#[derive(Debug)]
pub enum Finished {
    Durable(Spare),
    /// The write may be partial. [`JournalWrite::run`] repeats the whole write, and reports the error.
    Unclear(JournalWrite),
}

impl JournalWrite {
    /// Writes the group commit. It is durable when this returns.
    ///
    /// # Errors
    /// Nothing of the group commit counts, and the journal takes no further one: after an incomplete group commit,
    /// recovery would not find those behind it.
    pub fn run(mut self) -> std::io::Result<Spare> {
        self.fill_buffer();
        let bytes = self.bytes();
        if self.begins_half {
            // The first write changes only one sector, so it cannot tear. If the power fails during the second write,
            // recovery sees from the new group commit number that the older group commits behind it are void.
            let mut first = Buffer::default();
            let block = first.take(BLOCK);
            self.file.read_at(block, self.position)?;
            block[..SECTOR].copy_from_slice(&bytes[..SECTOR]);
            self.file.write_durably(block, self.position)?;
        }
        self.file.write_durably(bytes, self.position)?;
        Ok(Spare(self.buffer))
    }

    fn fill_buffer(&mut self) {
        if let Some((group_commit, stamp)) = self.content.take().as_deref() {
            let bytes = &mut self.buffer.take(self.size)[..group_commit.encoded_size()];
            encode(group_commit, (stamp.number, stamp.salt), bytes);
        }
    }

    fn bytes(&self) -> &[u8] {
        &self.buffer.bytes()[..self.size]
    }
}

/// Writes zeros to the whole file, so that later writes change no metadata of the file system.
fn fill(disk: &dyn Disk, path: &Path, size: u64, rest: &mut dyn FnMut()) -> std::io::Result<()> {
    let file = disk.open(path, OpenMode::Create)?;
    file.set_size(0)?;
    let zeros = vec![0; ZEROS_BYTES as usize];
    for position in (0..size).step_by(ZEROS_BYTES as usize) {
        let count = (size - position).min(ZEROS_BYTES) as usize;
        file.write_at(&[IoSlice::new(&zeros[..count])], position)?;
        file.sync_data()?;
        file.drop_cached(position..position + count as u64);
        rest();
    }
    match path.parent() {
        Some(parent) => disk.sync_dir(parent),
        None => Ok(()),
    }
}

impl FileHeader {
    /// `None` if there is no file, or none of this kind.
    fn read(disk: &dyn Disk, path: &Path) -> std::io::Result<Option<FileHeader>> {
        let file = match disk.open(path, OpenMode::Read) {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut bytes = vec![0; BLOCK];
        let count = file.read_at(&mut bytes, 0)?;
        let header = FileHeader::decode(&bytes[..count]);
        let whole = |header: &FileHeader| Ok::<_, std::io::Error>(file.size()? >= header.half_bytes * 2 + BLOCK as u64);
        match header {
            Some(header) if whole(&header)? => Ok(Some(header)),
            _ => Ok(None),
        }
    }

    fn write(&self, disk: &dyn Disk, path: &Path) -> std::io::Result<()> {
        let file = disk.open(path, OpenMode::Write)?;
        file.write_at(&[IoSlice::new(&self.encode())], 0)?;
        file.sync_data()
    }
}
