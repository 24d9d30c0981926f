//! Reads a journal after a crash, and gives back to the logs what their segments have lost.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use klamm_record::{Batch, Batches, CheckRules};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{LeaderEpoch, Offset, Timestamp, TopicPartition};

use super::format::{BLOCK, FileHeader, GROUP_COMMIT_HEADER, GroupCommitHeader, PartAt, first_of, life_of, parts};
use super::{GROUP_COMMIT_BYTES_MAX, Journal, JournalStamp};
use crate::disk::{Disk, DiskFile, OpenMode, is_shortage};
use crate::error::{AppendError, DiskError, FlushError};
use crate::log::Log;

/// The valid group commits of a journal that was not closed cleanly.
#[derive(Debug)]
pub struct JournalContent {
    file: Arc<dyn DiskFile>,
    header: FileHeader,
    pieces: HashMap<TopicPartition, Vec<Piece>>,
    last: Option<Last>,
    held: [HashMap<TopicPartition, Offset>; 2],
    is_damaged: bool,
}

/// The newest group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Last {
    number: u64,
    half: usize,
    /// Where the next group commit begins.
    position: u64,
}

/// Batches of one partition in one group commit.
#[derive(Clone, Copy, Debug)]
struct Piece {
    group_commit: u64,
    position: u64,
    size: usize,
    base: Offset,
    /// Batches that reach past this offset were replaced later.
    end: Offset,
    /// The leader epoch of the batch before these; `NONE` if that is not known.
    before: LeaderEpoch,
}

impl JournalContent {
    /// Reads the journal at `path`; `None` if there is none.
    ///
    /// # Errors
    /// The disk failed.
    pub fn read(disk: &dyn Disk, path: &Path) -> Result<Option<JournalContent>, DiskError> {
        let read = || {
            // A process that was killed may have left a write behind.
            match disk.open_direct(path) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
                opened => drop(opened?),
            }
            let header = FileHeader::read(disk, path).and_then(|header| match header {
                None if !is_blank(disk, path)? => Ok(Some(FileHeader::UNREADABLE)),
                header => Ok(header),
            });
            let header = match header {
                Ok(Some(header)) => header,
                Ok(None) => return Ok(None),
                Err(error) if is_shortage(&error) => return Err(error),
                Err(_) => FileHeader::UNREADABLE,
            };
            let file = disk.open(path, OpenMode::Read)?;
            let mut content = JournalContent {
                file,
                header,
                pieces: HashMap::new(),
                last: None,
                held: Default::default(),
                is_damaged: header == FileHeader::UNREADABLE,
            };
            content.read_halves()?;
            Ok(Some(content))
        };
        read().map_err(DiskError::at("reading", path))
    }

    /// An acknowledged group commit is unreadable: any partition may have lost records.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged
    }

    /// `None` if the header is damaged.
    pub fn stamp(&self) -> Option<JournalStamp> {
        (self.header != FileHeader::UNREADABLE).then(|| JournalStamp {
            salt: self.header.salt,
            number: first_of(self.header.life).max(self.last.map_or(0, |last| last.number + 1)),
        })
    }

    /// Whether a later start than the one of this stamp has written batches.
    pub fn has_later_life_than(&self, stamp: JournalStamp) -> bool {
        self.last
            .is_some_and(|last| life_of(last.number) > life_of(stamp.number))
    }

    pub fn has(&self, partition: TopicPartition) -> bool {
        self.pieces.contains_key(&partition)
    }

    /// The partitions of which it has batches.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.pieces.keys().copied()
    }

    fn read_halves(&mut self) -> std::io::Result<()> {
        for half in 0..2 {
            let begin = BLOCK as u64 + half as u64 * self.header.half_bytes;
            let mut walk = Walk::new(Arc::clone(&self.file), begin, &self.header);
            let mut number = first_of(self.header.void_below);
            loop {
                while let Some(group_commit) = walk.next_from(number) {
                    self.note(half, begin + walk.position, &group_commit, &walk.buffer)?;
                    walk.position += group_commit.size.next_multiple_of(BLOCK) as u64;
                    number = group_commit.number + 1;
                    self.last = self.last.max(Some(Last {
                        number: group_commit.number,
                        half,
                        position: walk.position,
                    }));
                }
                if !walk.skip_damage(number) {
                    break;
                }
                self.is_damaged = true;
            }
            if let Some(error) = walk.shortage {
                return Err(error);
            }
            self.is_damaged |= walk.is_unreadable;
        }
        for pieces in self.pieces.values_mut() {
            settle(pieces);
        }
        Ok(())
    }

    fn note(
        &mut self,
        half: usize,
        position: u64,
        group_commit: &GroupCommitHeader,
        bytes: &[u8],
    ) -> std::io::Result<()> {
        for part in parts(*group_commit, bytes) {
            let PartAt {
                partition, begin, size, ..
            } = part;
            let batches = Batches::new(Bytes::copy_from_slice(&bytes[begin..begin + size]));
            let batches: Vec<Batch> = batches.collect::<Result<_, _>>().map_err(std::io::Error::other)?;
            let (Some(first), Some(last)) = (batches.first(), batches.last()) else {
                continue;
            };
            let next = last.next_offset();
            self.pieces.entry(partition).or_default().push(Piece {
                group_commit: group_commit.number,
                position: position + begin as u64,
                size,
                base: first.base_offset(),
                end: next,
                before: part.before,
            });
            let held = self.held[half].entry(partition).or_insert(next);
            *held = next.max(*held);
        }
        Ok(())
    }

    /// Appends to a log what the journal has and the log lacks, and returns the number of batches. They need not be
    /// flushed, since they stay in the journal. If the disk is full, `make_room` is called once for each write.
    ///
    /// # Errors
    /// The disk failed, or is full.
    pub fn restore(
        &self,
        partition: TopicPartition,
        log: &mut Log,
        now: Timestamp,
        make_room: &dyn Fn(),
    ) -> Result<usize, AppendError> {
        let mut restored = 0;
        if is_planted(Bug::IgnoreJournal) || log.failure().is_some() || !self.has(partition) {
            return Ok(restored);
        }
        for piece in self.pieces.get(&partition).into_iter().flatten() {
            if piece.end <= log.log_end_offset() {
                continue;
            }
            let batches = self.read_piece(piece).map_err(AppendError::Prepare)?;
            let lacks = |batch: &Batch| batch.next_offset() <= piece.end && batch.base_offset() >= log.log_end_offset();
            let (missing, held): (Vec<Batch>, Vec<Batch>) = batches.into_iter().partition(lacks);
            let Some(first) = missing.first() else { continue };
            // The log was cut after these batches: it ends before them, or has gone on with others, which retention may
            // have deleted since.
            let before = held.iter().rfind(|batch| batch.next_offset() <= first.base_offset());
            let before = before.map_or(piece.before, Batch::leader_epoch);
            let last = log.last_epoch().unwrap_or(LeaderEpoch::NONE);
            let has_others = before != last && before != LeaderEpoch::NONE;
            let is_cut_off = first.base_offset() > log.log_end_offset() || first.leader_epoch() < last || has_others;
            if !is_cut_off {
                log.append_with_room(&missing, now, |_| make_room())?;
                restored += missing.len();
            }
        }
        if !log.is_first_batch_flushed() {
            log.flush().map_err(|error| match error {
                FlushError::Disk(cause) => AppendError::Write(cause),
                FlushError::Failed(failure) => AppendError::Failed(failure),
            })?;
        }
        Ok(restored)
    }

    fn read_piece(&self, piece: &Piece) -> Result<Vec<Batch>, DiskError> {
        let read = || {
            let mut bytes = vec![0; piece.size];
            let count = self.file.read_at(&mut bytes, piece.position)?;
            bytes.truncate(count);
            let checked = Batches::new(bytes.into()).map(|batch| {
                let batch = batch?;
                batch.check(&CheckRules::stored())?;
                Ok(batch)
            });
            checked
                .collect::<Result<Vec<_>, klamm_record::BatchError>>()
                .map_err(std::io::Error::other)
        };
        read().map_err(DiskError::at("reading", Path::new("journal")))
    }

    /// Goes on with the journal. What it holds stays until the segments are synced.
    ///
    /// # Errors
    /// The disk failed.
    pub fn resume(self, disk: &dyn Disk, path: &Path) -> Result<Journal, DiskError> {
        let header = FileHeader {
            life: self.header.life.saturating_add(1),
            ..self.header
        };
        let open = || {
            let file = disk.open_direct(path)?;
            header.write(disk, path)?;
            Ok(file)
        };
        let mut journal = Journal::begin(open().map_err(DiskError::at("opening", path))?, header);
        journal.held = self.held;
        if let Some(last) = self.last {
            (journal.half, journal.position) = (last.half, last.position);
        }
        Ok(journal)
    }
}

/// Whether the file was still being created: it has neither a header nor a first group commit.
fn is_blank(disk: &dyn Disk, path: &Path) -> std::io::Result<bool> {
    let mut first = vec![0; 2 * BLOCK];
    let count = disk.open(path, OpenMode::Read)?.read_at(&mut first, 0)?;
    Ok(first[..count].iter().all(|byte| *byte == 0))
}

/// Orders the pieces as they were written, and lets later ones replace earlier ones.
fn settle(pieces: &mut Vec<Piece>) {
    pieces.sort_by_key(|piece| piece.group_commit);
    let mut settled: Vec<Piece> = Vec::with_capacity(pieces.len());
    for piece in pieces.drain(..) {
        while settled.last().is_some_and(|before| before.base >= piece.base) {
            settled.pop();
        }
        if let Some(before) = settled.last_mut() {
            before.end = before.end.min(piece.base);
        }
        settled.push(piece);
    }
    *pieces = settled;
}

/// Walks over the group commits of one half.
struct Walk {
    file: Arc<dyn DiskFile>,
    begin: u64,
    half_bytes: u64,
    salt: u32,
    position: u64,
    buffer: Vec<u8>,
    /// The disk has refused to read a part.
    is_unreadable: bool,
    /// The file could not be opened again for a read, which says nothing about its content.
    shortage: Option<std::io::Error>,
}

impl Walk {
    fn new(file: Arc<dyn DiskFile>, begin: u64, header: &FileHeader) -> Walk {
        Walk {
            file,
            begin,
            half_bytes: header.half_bytes,
            salt: header.salt,
            position: 0,
            buffer: Vec::new(),
            is_unreadable: false,
            shortage: None,
        }
    }

    /// The group commit at the current position, if it is whole and its number is at least `number`. Its bytes are in
    /// `buffer`.
    fn next_from(&mut self, number: u64) -> Option<GroupCommitHeader> {
        let left = self.half_bytes - self.position;
        if left == 0 {
            return None;
        }
        self.fill(BLOCK);
        let header = GroupCommitHeader::decode(&self.buffer)?;
        if header.number < number || header.size as u64 > left || header.size > GROUP_COMMIT_BYTES_MAX * 2 {
            return None;
        }
        self.fill(header.size);
        header.fits(&self.buffer, self.salt).then_some(header)
    }

    fn fill(&mut self, size: usize) {
        self.buffer.resize(size, 0);
        let read = self.file.read_at(&mut self.buffer, self.begin + self.position);
        self.is_unreadable |= read.is_err();
        self.buffer.truncate(*read.as_ref().unwrap_or(&0));
        self.shortage = self.shortage.take().or(read.err().filter(is_shortage));
    }

    /// Goes to the next newer group commit behind the place where the walk has ended; false if there is none. If there
    /// is one, the group commit here was not torn by the crash, but damaged afterwards: group commits are written one
    /// after another.
    fn skip_damage(&mut self, number: u64) -> bool {
        // Behind a torn first group commit stand those of the last time that the half was used.
        self.fill(GROUP_COMMIT_HEADER);
        let torn = GroupCommitHeader::decode(&self.buffer).filter(|_| self.position == 0);
        let number = torn.map_or(number, |torn| torn.number.max(number));
        let end = self.half_bytes.min(self.position + 2 * GROUP_COMMIT_BYTES_MAX as u64);
        while self.position + (BLOCK as u64) < end {
            self.position += BLOCK as u64;
            self.fill(GROUP_COMMIT_HEADER);
            let is_newer = GroupCommitHeader::decode(&self.buffer).is_some_and(|header| header.number > number);
            if is_newer && self.next_from(number).is_some() {
                return true;
            }
        }
        false
    }
}
