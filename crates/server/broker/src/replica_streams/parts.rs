//! Batches too large for one message. A leader sends them in parts, so that other partitions' batches can pass between,
//! and the follower joins them. Partitions with such batches take turns.
//!
//! Joining copies the records, so a link that has just proved to be fast carries batches of the usual sizes whole.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use klamm_proto::replica::v1::{Batches, BatchesPart, PartitionBatches, Receiving, ReceivingPartition, leader_message};
use klamm_types::TopicPartition;

use super::convert::{MessageError, partition_of};
use super::dial::MESSAGE_BYTES_MAX;
use super::outbox::{HEARTBEAT_INTERVAL, MESSAGE_BYTES};
use crate::grpc::REPLICA_FRAME_BYTES_MAX;

/// Bytes of records in one part. On a link of 1 Mbit/s, a part takes a second.
const PART_BYTES: usize = 128 << 10;

/// Records in the first part of a batch. It is small, so that the follower soon knows of every batch that is on its way
/// and can say so. Otherwise the leader would consider the follower late while a batch waits for its turn.
const FIRST_PART_BYTES: usize = 1 << 10;

/// The follower's buffer grows by at most this many times what has arrived. Each step copies it; so a batch of a megabyte
/// gets its whole size with the second part.
const GROWTH: u64 = 16;

/// A link that carries `FAST_BYTES` within `FAST_PERIOD` counts as fast for another period. No socket buffers that much.
const FAST_BYTES: usize = 16 << 20;
const FAST_PERIOD: Duration = Duration::from_secs(1);

/// The size of the records in a message, in bytes.
pub fn size(batches: &PartitionBatches) -> usize {
    batches.records.iter().map(Bytes::len).sum()
}

pub fn size_in(message: &leader_message::Message) -> usize {
    match message {
        leader_message::Message::Batches(batches) => batches.partitions.iter().map(size).sum(),
        leader_message::Message::Part(part) => part.batches.as_ref().map_or(0, size),
        _ => 0,
    }
}

/// The leader's side: partitions with batches that are too large, in the order of their turns.
#[derive(Debug, Default)]
pub struct Splitter {
    turns: VecDeque<Turn>,
    /// The start of the current measurement, and the bytes sent since.
    sample: Option<(Instant, usize)>,
    fast_until: Option<Instant>,
}

#[derive(Debug)]
struct Turn {
    partition: TopicPartition,
    /// In order. The beginning of the first one may have been sent already.
    batches: VecDeque<PartitionBatches>,
    is_begun: bool,
}

impl Splitter {
    /// Whether `batches` must be sent from here: they are too large, or follow others of the same partition that are.
    pub fn wants(&self, partition: TopicPartition, batches: &PartitionBatches) -> bool {
        size(batches) > MESSAGE_BYTES || self.turns.iter().any(|turn| turn.partition == partition)
    }

    pub fn push(&mut self, partition: TopicPartition, batches: PartitionBatches) {
        match self.turns.iter_mut().find(|turn| turn.partition == partition) {
            Some(turn) => turn.batches.push_back(batches),
            None => self.turns.push_front(Turn {
                partition,
                batches: [batches].into(),
                is_begun: false,
            }),
        }
    }

    /// The next message, from the partition whose turn it is.
    pub fn next(&mut self, now: Instant) -> Option<leader_message::Message> {
        let mut turn = self.turns.pop_front()?;
        let message = turn.next(if self.fast_until.is_some_and(|until| now < until) {
            REPLICA_FRAME_BYTES_MAX as usize
        } else {
            MESSAGE_BYTES
        });
        self.measure(now, message.as_ref().map_or(0, size_in));
        if !turn.batches.is_empty() {
            self.turns.push_back(turn);
        }
        message
    }

    fn measure(&mut self, now: Instant, sent: usize) {
        self.sample.take_if(|(start, _)| now > *start + FAST_PERIOD);
        let (_, bytes) = self.sample.get_or_insert((now, 0));
        *bytes += sent;
        if *bytes >= FAST_BYTES {
            (self.sample, self.fast_until) = (None, Some(now + FAST_PERIOD));
        }
    }
}

impl Turn {
    fn next(&mut self, whole_bytes_max: usize) -> Option<leader_message::Message> {
        let mut batches = self.batches.pop_front()?;
        let bytes = size(&batches);
        if !self.is_begun && bytes <= whole_bytes_max {
            let partitions = vec![batches];
            return Some(leader_message::Message::Batches(Batches { partitions }));
        }
        let part_bytes = if self.is_begun { PART_BYTES } else { FIRST_PART_BYTES };
        let records = cut(&mut batches.records, part_bytes);
        let part = PartitionBatches {
            records,
            ..head(&batches)
        };
        let bytes_left = bytes.saturating_sub(part_bytes);
        self.is_begun = bytes_left > 0;
        if self.is_begun {
            self.batches.push_front(batches);
        }
        Some(leader_message::Message::Part(BatchesPart {
            batches: Some(part),
            bytes_left: bytes_left as u64,
        }))
    }
}

/// Takes the first `bytes` bytes out of `records`.
fn cut(records: &mut Vec<Bytes>, mut bytes: usize) -> Vec<Bytes> {
    let whole = records
        .iter()
        .take_while(|piece| {
            let fits = piece.len() <= bytes;
            bytes -= if fits { piece.len() } else { 0 };
            fits
        })
        .count();
    let mut taken: Vec<Bytes> = records.drain(..whole).collect();
    if let Some(next) = records.first_mut().filter(|_| bytes > 0) {
        taken.push(next.split_to(bytes));
    }
    taken
}

/// Copies everything but the records.
pub(super) fn head(batches: &PartitionBatches) -> PartitionBatches {
    PartitionBatches {
        topic_id: batches.topic_id.clone(),
        records: Vec::new(),
        ..*batches
    }
}

/// The follower's side: batches of which some parts have arrived.
#[derive(Debug, Default)]
pub struct Joiner {
    begun: HashMap<TopicPartition, Begun>,
    /// When to tell the leader again which partitions are receiving parts.
    tell_at: Option<Instant>,
}

#[derive(Debug)]
struct Begun {
    /// The fields that all parts have in common, without records.
    head: PartitionBatches,
    records: BytesMut,
    bytes_left: u64,
}

impl Joiner {
    /// Adds a part. Returns the whole once it is complete.
    pub fn add(&mut self, part: BatchesPart, now: Instant) -> Result<Option<PartitionBatches>, MessageError> {
        let batches = part.batches.ok_or(MessageError::Empty)?;
        let partition = partition_of(&batches.topic_id, batches.partition)?;
        let bytes = size(&batches) as u64;
        let expected = bytes.saturating_add(part.bytes_left);
        let begun = self.begun.entry(partition).or_insert_with(|| Begun {
            head: head(&batches),
            records: BytesMut::new(),
            bytes_left: expected,
        });
        let continues = begun.head.number == batches.number && begun.bytes_left == expected;
        let in_all = expected.saturating_add(begun.records.len() as u64);
        if bytes == 0 || !continues || in_all > MESSAGE_BYTES_MAX as u64 {
            return Err(MessageError::Part { partition });
        }
        // The announced size alone allocates nothing: the buffer grows as parts arrive.
        let received = begun.records.len() as u64 + bytes;
        if received > begun.records.capacity() as u64 {
            begun.records.reserve(expected.min(received * GROWTH) as usize);
        }
        for piece in &batches.records {
            begun.records.extend_from_slice(piece);
        }
        begun.bytes_left = part.bytes_left;
        if part.bytes_left > 0 {
            self.tell_at.get_or_insert(now + HEARTBEAT_INTERVAL);
            return Ok(None);
        }
        let whole = self.begun.remove(&partition).map(|begun| PartitionBatches {
            records: vec![begun.records.freeze()],
            ..begun.head
        });
        if self.begun.is_empty() {
            self.tell_at = None;
        }
        Ok(whole)
    }

    /// The partitions that are receiving parts, if it is time to tell the leader.
    pub fn tell(&mut self, now: Instant) -> Option<Receiving> {
        self.tell_at.take_if(|at| *at <= now)?;
        self.tell_at = Some(now + HEARTBEAT_INTERVAL);
        let heads = self.begun.values().map(|begun| &begun.head);
        let partitions = heads.map(|head| ReceivingPartition {
            topic_id: head.topic_id.clone(),
            partition: head.partition,
            number: head.number,
            leader_epoch: head.leader_epoch,
        });
        Some(Receiving {
            partitions: partitions.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::{PartitionId, TopicId};
    use leader_message::Message;

    use super::*;

    fn at(number: i32) -> TopicPartition {
        TopicPartition {
            topic: TopicId::from_u128(1),
            partition: PartitionId(number),
        }
    }

    /// Records in pieces of these sizes, no two bytes in a row alike.
    fn batches(partition: i32, from_offset: i64, pieces: &[usize]) -> PartitionBatches {
        let piece =
            |(turn, &bytes): (usize, &usize)| (0..bytes).map(|byte| (byte + turn) as u8).collect::<Vec<_>>().into();
        PartitionBatches {
            topic_id: Bytes::copy_from_slice(at(partition).topic.as_bytes()),
            partition,
            number: 7,
            from_offset,
            records: pieces.iter().enumerate().map(piece).collect(),
            ..PartitionBatches::default()
        }
    }

    fn joined(whole: &PartitionBatches) -> (i32, i64, Vec<u8>) {
        (whole.partition, whole.from_offset, whole.records.concat())
    }

    #[test]
    fn parts_of_several_partitions_go_in_turn_and_are_joined_to_what_they_were() {
        let sent = [
            batches(0, 10, &[100, MESSAGE_BYTES, 3 * PART_BYTES]),
            batches(1, 20, &[PART_BYTES, PART_BYTES, 1]),
            batches(0, 30, &[5]),
        ];
        let mut splitter = Splitter::default();
        assert!(!splitter.wants(at(0), &sent[2]) && splitter.wants(at(0), &sent[0]));
        sent.iter()
            .for_each(|one| splitter.push(at(one.partition), one.clone()));
        assert!(
            splitter.wants(at(0), &sent[2]),
            "behind something large of the same partition"
        );

        let (mut joiner, mut turns, mut came) = (Joiner::default(), Vec::new(), Vec::new());
        while let Some(message) = splitter.next(Instant::now()) {
            match message {
                Message::Part(part) => {
                    let batches = part.batches.as_ref().unwrap();
                    assert!(size(batches) <= PART_BYTES);
                    turns.push(batches.partition);
                    came.extend(joiner.add(part, Instant::now()).unwrap());
                }
                Message::Batches(whole) => came.extend(whole.partitions),
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(turns, [1, 0, 1, 0, 1, 0, 0, 0, 0]);
        came.sort_by_key(|whole| whole.from_offset);
        let came: Vec<_> = came.iter().map(joined).collect();
        assert_eq!(came, [&sent[0], &sent[1], &sent[2]].map(joined));
    }

    #[test]
    fn batches_stay_whole_only_while_the_link_is_fast() {
        let (mut splitter, mut now) = (Splitter::default(), Instant::now());
        let batch = batches(0, 0, &[1 << 20]);
        let mut whole_batches = |count, interval_ms| {
            let is_whole = |_: &_| {
                now += Duration::from_millis(interval_ms);
                splitter.push(at(0), batch.clone());
                std::iter::from_fn(|| splitter.next(now)).count() == 1
            };
            (0..count).filter(is_whole).count()
        };
        assert_eq!(whole_batches(50, 10), 50 - 16);
        assert_eq!(whole_batches(1, 1_000), 0);
        assert_eq!(whole_batches(50, 100), 0);
    }

    #[test]
    fn the_leader_is_told_now_and_then_whose_parts_are_coming() {
        let now = Instant::now();
        let part = |batches, bytes_left| BatchesPart {
            batches: Some(batches),
            bytes_left,
        };
        let mut joiner = Joiner::default();
        assert_eq!(joiner.tell(now), None);
        assert_eq!(joiner.add(part(batches(3, 0, &[10]), 20), now).unwrap(), None);
        assert_eq!(joiner.tell(now), None, "most batches are whole by then");
        let later = now + HEARTBEAT_INTERVAL;
        let told = joiner.tell(later).unwrap().partitions;
        assert_eq!((told.len(), told[0].partition, told[0].number), (1, 3, 7));
        assert_eq!(joiner.tell(later), None);
        assert!(joiner.add(part(batches(3, 0, &[20]), 0), later).unwrap().is_some());
        assert_eq!(joiner.tell(later + HEARTBEAT_INTERVAL), None);
    }

    #[test]
    fn what_does_not_continue_is_refused() {
        let part = |batches, bytes_left| BatchesPart {
            batches: Some(batches),
            bytes_left,
        };
        let refused = |first: BatchesPart, second: BatchesPart| {
            let mut joiner = Joiner::default();
            let first = joiner.add(first, Instant::now());
            first.is_err() || joiner.add(second, Instant::now()).is_err()
        };
        let small = || batches(0, 0, &[10]);
        assert!(!refused(part(small(), 10), part(small(), 0)));
        assert!(refused(part(small(), 10), part(small(), 5)), "bytes are missing");
        assert!(refused(
            part(small(), 10),
            part(PartitionBatches { number: 8, ..small() }, 0)
        ));
        assert!(
            refused(part(batches(0, 0, &[]), 10), part(small(), 0)),
            "it would never end"
        );
        assert!(
            refused(part(small(), u64::MAX), part(small(), 0)),
            "more than any batch"
        );
        assert!(refused(BatchesPart::default(), part(small(), 0)));
    }
}
