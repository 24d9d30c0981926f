//! The bytes of a journal file. Numbers are big-endian.
//!
//! ```text
//!   file:   header block │ half 0: group commits │ half 1: group commits
//!   header: "KLAMMJNL" version:u32 half_bytes:u64 life:u32 void_below:u32 salt:u32 crc:u32
//!   commit: "KJR2" crc:u32 number:u64 size:u32 parts:u32, then each part
//!   part:   topic:16 partition:i32 size:u32 before:i32 batches
//! ```
//! `before` is the leader epoch of the batch that the log had before these. Two logs with the same epoch at the same offset
//! are the same up to there, so it tells whether batches belong to what a log still has. Group commits of earlier
//! versions
//! ("KJRN") lack it.
//!
//! Everything begins at a multiple of [`BLOCK`]. A checksum covers what follows it in a group commit, up to `size`. It
//! is mixed with the file's salt, so that bytes of a producer never pass for a group commit.

use klamm_record::crc32c;
use klamm_types::{LeaderEpoch, PartitionId, TopicId, TopicPartition};

pub(super) use crate::disk::BLOCK;

/// The largest write that every device performs atomically.
pub(super) const SECTOR: usize = 512;
pub(super) const GROUP_COMMIT_HEADER: usize = 24;
pub(super) const PART_HEADER: usize = 28;

const FILE_MAGIC: &[u8; 8] = b"KLAMMJNL";
const GROUP_COMMIT_MAGIC: &[u8; 4] = b"KJR2";
const FIRST_GROUP_COMMIT_MAGIC: &[u8; 4] = b"KJRN";
const FIRST_PART_HEADER: usize = 24;
const VERSION: u32 = 1;
const FILE_HEADER: usize = 36;
/// Each life has this many bits for the numbers of its group commits: more than a process can write.
const LIFE_SHIFT: u32 = 40;

/// The first block of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileHeader {
    pub half_bytes: u64,
    /// Counts the processes that have written to the file.
    pub life: u32,
    /// Group commits of earlier lives are of no use any more.
    pub void_below: u32,
    pub salt: u32,
}

/// The number of the first group commit of a life.
pub(super) fn first_of(life: u32) -> u64 {
    u64::from(life) << LIFE_SHIFT
}

/// The life in which a group commit was written.
pub(super) fn life_of(number: u64) -> u64 {
    number >> LIFE_SHIFT
}

impl FileHeader {
    /// Stands for a header that is damaged.
    pub const UNREADABLE: FileHeader = FileHeader {
        half_bytes: 0,
        life: 0,
        void_below: 0,
        salt: 0,
    };

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(BLOCK);
        bytes.extend_from_slice(FILE_MAGIC);
        bytes.extend_from_slice(&VERSION.to_be_bytes());
        bytes.extend_from_slice(&self.half_bytes.to_be_bytes());
        bytes.extend_from_slice(&self.life.to_be_bytes());
        bytes.extend_from_slice(&self.void_below.to_be_bytes());
        bytes.extend_from_slice(&self.salt.to_be_bytes());
        bytes.extend_from_slice(&crc32c(&bytes).to_be_bytes());
        bytes.resize(BLOCK, 0);
        bytes
    }

    /// `None` if these are not the bytes of a header.
    pub fn decode(bytes: &[u8]) -> Option<FileHeader> {
        let body = bytes.get(..FILE_HEADER - 4)?;
        let known = body.starts_with(FILE_MAGIC) && u32_at(body, 8)? == VERSION;
        let header = FileHeader {
            half_bytes: u64_at(body, 12)?,
            life: u32_at(body, 20)?,
            void_below: u32_at(body, 24)?,
            salt: u32_at(body, 28)?,
        };
        let whole = u32_at(bytes, FILE_HEADER - 4)? == crc32c(body);
        let sensible = header.half_bytes > 0 && header.half_bytes.is_multiple_of(BLOCK as u64);
        (known && whole && sensible).then_some(header)
    }
}

/// The beginning of a group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GroupCommitHeader {
    crc: u32,
    /// Rises with every group commit.
    pub number: u64,
    /// Bytes of the group commit with its header, without padding.
    pub size: usize,
    parts: u32,
    /// Whether the parts tell the leader epoch before them.
    has_before: bool,
}

impl GroupCommitHeader {
    /// `None` if no group commit begins with these bytes.
    pub fn decode(bytes: &[u8]) -> Option<GroupCommitHeader> {
        let header = GroupCommitHeader {
            crc: u32_at(bytes, 4)?,
            number: u64_at(bytes, 8)?,
            size: u32_at(bytes, 16)? as usize,
            parts: u32_at(bytes, 20)?,
            has_before: bytes.starts_with(GROUP_COMMIT_MAGIC),
        };
        let known = header.has_before || bytes.starts_with(FIRST_GROUP_COMMIT_MAGIC);
        (known && header.size >= GROUP_COMMIT_HEADER).then_some(header)
    }

    /// Whether the group commit that begins `bytes` is as it was written.
    pub fn fits(&self, bytes: &[u8], salt: u32) -> bool {
        bytes
            .get(8..self.size)
            .is_some_and(|body| crc32c(body) ^ salt == self.crc)
    }
}

/// Writes the header of a group commit whose parts are in `group_commit` already.
pub(super) fn seal(group_commit: &mut [u8], (number, salt): (u64, u32), parts: usize) {
    let size = group_commit.len() as u32;
    group_commit[..4].copy_from_slice(GROUP_COMMIT_MAGIC);
    group_commit[8..16].copy_from_slice(&number.to_be_bytes());
    group_commit[16..20].copy_from_slice(&size.to_be_bytes());
    group_commit[20..24].copy_from_slice(&(parts as u32).to_be_bytes());
    let crc = crc32c(&group_commit[8..]) ^ salt;
    group_commit[4..8].copy_from_slice(&crc.to_be_bytes());
}

pub(super) fn part_header(partition: TopicPartition, size: usize, before: LeaderEpoch) -> [u8; PART_HEADER] {
    let mut header = [0; PART_HEADER];
    header[..16].copy_from_slice(partition.topic.as_bytes());
    header[16..20].copy_from_slice(&partition.partition.0.to_be_bytes());
    header[20..24].copy_from_slice(&(size as u32).to_be_bytes());
    header[24..].copy_from_slice(&before.0.to_be_bytes());
    header
}

/// The batches of one partition in a group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PartAt {
    pub partition: TopicPartition,
    /// Where the batches begin in the group commit.
    pub begin: usize,
    pub size: usize,
    /// The leader epoch of the batch before them; `NONE` if that is not known.
    pub before: LeaderEpoch,
}

/// The parts of a group commit that fits its checksum.
pub(super) fn parts(header: GroupCommitHeader, group_commit: &[u8]) -> impl Iterator<Item = PartAt> {
    let mut at = GROUP_COMMIT_HEADER;
    (0..header.parts).map_while(move |_| {
        let partition = TopicPartition {
            topic: TopicId::from_slice(group_commit.get(at..at + 16)?)?,
            partition: PartitionId(u32_at(group_commit, at + 16)?.cast_signed()),
        };
        let size = u32_at(group_commit, at + 20)? as usize;
        let (header_size, before) = if header.has_before {
            (PART_HEADER, LeaderEpoch(u32_at(group_commit, at + 24)?.cast_signed()))
        } else {
            (FIRST_PART_HEADER, LeaderEpoch::NONE)
        };
        let begin = at + header_size;
        at = begin + size;
        let part = PartAt {
            partition,
            begin,
            size,
            before,
        };
        (at <= header.size).then_some(part)
    })
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_be_bytes(*bytes.get(at..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_come_back_and_changed_bytes_are_noticed() {
        let header = FileHeader {
            half_bytes: 1 << 20,
            life: 7,
            void_below: 3,
            salt: 99,
        };
        let bytes = header.encode();
        assert_eq!((bytes.len(), FileHeader::decode(&bytes)), (BLOCK, Some(header)));
        for at in 0..FILE_HEADER {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!(FileHeader::decode(&changed), None, "byte {at}");
        }
        assert_eq!(FileHeader::decode(&bytes[..20]), None);
    }

    #[test]
    fn a_group_commit_comes_back_in_parts() {
        let at = |partition| TopicPartition {
            topic: TopicId::from_u128(9),
            partition: PartitionId(partition),
        };
        let mut group_commit = vec![0; GROUP_COMMIT_HEADER];
        let written = [(0, 3, &b"first"[..]), (-1, -1, b""), (5, 0, b"third")];
        for (partition, before, batches) in written {
            group_commit.extend_from_slice(&part_header(at(partition), batches.len(), LeaderEpoch(before)));
            group_commit.extend_from_slice(batches);
        }
        seal(&mut group_commit, (1 << 40, 7), 3);
        let header = GroupCommitHeader::decode(&group_commit).unwrap();
        assert_eq!((header.number, header.size), (1 << 40, group_commit.len()));
        assert!(
            header.fits(&group_commit, 7)
                && !header.fits(&group_commit[..group_commit.len() - 1], 7)
                && !header.fits(&group_commit, 8)
        );
        let found: Vec<_> = parts(header, &group_commit)
            .map(|part| {
                let batches = &group_commit[part.begin..part.begin + part.size];
                (part.partition.partition.0, part.before.0, batches)
            })
            .collect();
        assert_eq!(found, written);
        for byte in 0..group_commit.len() {
            let mut changed = group_commit.clone();
            changed[byte] ^= 0x10;
            assert!(
                GroupCommitHeader::decode(&changed).is_none_or(|header| !header.fits(&changed, 7)),
                "byte {byte}"
            );
        }
    }

    #[test]
    fn group_commits_of_the_first_version_are_read() {
        let partition = TopicPartition {
            topic: TopicId::from_u128(9),
            partition: PartitionId(4),
        };
        let mut group_commit = vec![0; GROUP_COMMIT_HEADER];
        group_commit.extend_from_slice(&part_header(partition, 5, LeaderEpoch::NONE)[..FIRST_PART_HEADER]);
        group_commit.extend_from_slice(b"batch");
        seal(&mut group_commit, (1, 7), 1);
        group_commit[..4].copy_from_slice(FIRST_GROUP_COMMIT_MAGIC);
        let header = GroupCommitHeader::decode(&group_commit).unwrap();
        assert!(header.fits(&group_commit, 7));
        let part = parts(header, &group_commit).next().unwrap();
        assert_eq!((part.partition, part.before), (partition, LeaderEpoch::NONE));
        assert_eq!(&group_commit[part.begin..], b"batch");
    }
}
