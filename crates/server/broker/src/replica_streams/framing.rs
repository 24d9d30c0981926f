//! gRPC's framing of a leader's messages, without copying large batches.
//!
//! tonic copies every message into one buffer on each side. Here a large piece of records travels as an HTTP/2 frame of
//! its own, and is decoded in place. The stream is ordinary gRPC, so either peer may use tonic instead.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use klamm_proto::replica::v1::{LeaderMessage, PartitionBatches, leader_message};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint, uint64};
use tonic::Status;

use super::dial::MESSAGE_BYTES_MAX;
use super::parts;

pub(super) const PATH: &str = "/klamm.replica.v1.Replica/Follow";
pub(super) const PARALLEL_PATH: &str = "/klamm.replica.v1.Replica/FollowInParallel";
/// A compression flag and a length precede each message.
const PREFIX_BYTES: usize = 5;
/// Below this size, a copy is cheaper than the system call for another frame.
const SHARED_BYTES_MIN: usize = 64 << 10;

/// Field numbers from `replica.proto`.
mod field {
    pub const MESSAGE_BATCHES: u32 = 3;
    pub const MESSAGE_PART: u32 = 6;
    pub const BATCHES_PARTITIONS: u32 = 1;
    pub const PART_BATCHES: u32 = 1;
    pub const PART_BYTES_LEFT: u32 = 2;
    pub const PARTITION_RECORDS: u32 = 7;
}

/// The chunks of the response body that carry a message.
pub(super) fn encode(message: &LeaderMessage) -> Vec<Bytes> {
    use leader_message::Message;
    let partitions = match &message.message {
        Some(Message::Batches(batches)) => &batches.partitions[..],
        Some(Message::Part(part)) => part.batches.as_slice(),
        _ => &[],
    };
    let sizes = partitions.iter().flat_map(|one| &one.records).map(Bytes::len);
    let shared: usize = sizes.filter(|&size| size >= SHARED_BYTES_MIN).sum();
    let length = message.encoded_len();
    let mut out = Encoder {
        chunks: Vec::new(),
        copied: BytesMut::with_capacity(PREFIX_BYTES + length - shared),
    };
    out.copied.put_u8(0);
    out.copied.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    match &message.message {
        Some(Message::Batches(batches)) if shared > 0 => {
            out.begin_field(field::MESSAGE_BATCHES, batches.encoded_len());
            out.partitions(field::BATCHES_PARTITIONS, partitions);
        }
        Some(Message::Part(part)) if shared > 0 => {
            out.begin_field(field::MESSAGE_PART, part.encoded_len());
            if part.bytes_left > 0 {
                uint64::encode(field::PART_BYTES_LEFT, &part.bytes_left, &mut out.copied);
            }
            out.partitions(field::PART_BATCHES, partitions);
        }
        _ => message.encode_raw(&mut out.copied),
    }
    if !out.copied.is_empty() {
        out.chunks.push(out.copied.freeze());
    }
    out.chunks
}

struct Encoder {
    chunks: Vec<Bytes>,
    copied: BytesMut,
}

impl Encoder {
    fn begin_field(&mut self, number: u32, length: usize) {
        encode_key(number, WireType::LengthDelimited, &mut self.copied);
        encode_varint(length as u64, &mut self.copied);
    }

    /// Protobuf allows fields in any order, so the records come last.
    fn partitions(&mut self, number: u32, partitions: &[PartitionBatches]) {
        for partition in partitions {
            self.begin_field(number, partition.encoded_len());
            parts::head(partition).encode_raw(&mut self.copied);
            for records in &partition.records {
                self.begin_field(field::PARTITION_RECORDS, records.len());
                if records.len() >= SHARED_BYTES_MIN {
                    self.chunks.extend([self.copied.split().freeze(), records.clone()]);
                } else {
                    self.copied.extend_from_slice(records);
                }
            }
        }
    }
}

/// Collects the chunks of a response body, and decodes its messages.
#[derive(Default)]
pub(super) struct Decoder {
    received: Chunks,
    /// The length of the message whose prefix has been consumed.
    length: Option<usize>,
}

impl Decoder {
    pub fn push(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            self.received.bytes += chunk.len();
            self.received.chunks.push_back(chunk);
        }
    }

    /// The next message, if all of it has arrived.
    pub fn next(&mut self) -> Result<Option<LeaderMessage>, Status> {
        if self.length.is_none() && self.received.bytes >= PREFIX_BYTES {
            let (compression, length) = (self.received.get_u8(), self.received.get_u32() as usize);
            if compression != 0 {
                return Err(Status::unimplemented("replica streams do not support compression"));
            }
            if length > MESSAGE_BYTES_MAX {
                let text = format!("a message of {length} bytes exceeds the limit of {MESSAGE_BYTES_MAX}");
                return Err(Status::out_of_range(text));
            }
            self.length = Some(length);
        }
        let Some(length) = self.length.take_if(|length| *length <= self.received.bytes) else {
            return Ok(None);
        };
        let message = if self.received.chunk().len() >= length {
            LeaderMessage::decode(self.received.copy_to_bytes(length))
        } else {
            LeaderMessage::decode((&mut self.received).take(length))
        };
        message.map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}

/// Non-empty chunks that read as one buffer.
#[derive(Default)]
struct Chunks {
    chunks: VecDeque<Bytes>,
    bytes: usize,
}

impl Buf for Chunks {
    fn remaining(&self) -> usize {
        self.bytes
    }

    fn chunk(&self) -> &[u8] {
        self.chunks.front().map_or(&[], |first| first)
    }

    fn advance(&mut self, mut count: usize) {
        self.bytes -= count;
        while let Some(consumed) = self.chunks.pop_front_if(|first| first.len() <= count) {
            count -= consumed.len();
        }
        if let Some(first) = self.chunks.front_mut() {
            first.advance(count);
        }
    }

    /// Copies only bytes that span several chunks.
    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        if let Some(first) = self.chunks.front().filter(|first| first.len() >= length) {
            let shared = first.slice(..length);
            self.advance(length);
            return shared;
        }
        let mut joined = BytesMut::with_capacity(length);
        joined.put(self.take(length));
        joined.freeze()
    }
}

#[cfg(test)]
mod tests {
    use klamm_proto::replica::v1::{Batches, BatchesPart, Heartbeat};
    use leader_message::Message;
    use tonic::Code;

    use super::*;

    fn partition(sizes: &[usize]) -> PartitionBatches {
        PartitionBatches {
            topic_id: Bytes::from_static(&[7; 16]),
            partition: 1,
            number: 2,
            leader_epoch: 3,
            high_watermark: 4,
            log_start_offset: 5,
            from_offset: 6,
            records: sizes
                .iter()
                .map(|&size| (0..size).map(|at| (at % 251) as u8).collect())
                .collect(),
        }
    }

    fn part(sizes: &[usize], bytes_left: u64) -> Message {
        Message::Part(BatchesPart {
            batches: Some(partition(sizes)),
            bytes_left,
        })
    }

    fn decode(chunks: impl IntoIterator<Item = Bytes>) -> Result<Vec<LeaderMessage>, Status> {
        let (mut decoder, mut messages) = (Decoder::default(), Vec::new());
        for chunk in chunks {
            decoder.push(chunk);
            while let Some(message) = decoder.next()? {
                messages.push(message);
            }
        }
        Ok(messages)
    }

    #[test]
    fn messages_are_ordinary_protobuf_and_survive_any_chunking() {
        let partitions = vec![partition(&[9, 70_000, 80_000]), partition(&[]), partition(&[0, 300])];
        let messages = [
            Message::Heartbeat(Heartbeat {}),
            Message::Batches(Batches { partitions }),
            part(&[70_000], 0),
            part(&[70_000, 5], 900),
            part(&[5], 1),
        ]
        .map(|message| LeaderMessage { message: Some(message) });
        let encoded = messages.each_ref().map(|message| encode(message).concat());
        for (bytes, message) in encoded.iter().zip(&messages) {
            assert_eq!(&LeaderMessage::decode(&bytes[PREFIX_BYTES..]).unwrap(), message);
        }
        let stream = encoded.concat();
        for size in [3, 1_000, stream.len()] {
            assert_eq!(
                decode(stream.chunks(size).map(Bytes::copy_from_slice)).unwrap(),
                messages
            );
        }
    }

    #[test]
    fn large_records_are_never_copied() {
        let address = |message: &LeaderMessage| match &message.message {
            Some(Message::Part(part)) => part.batches.as_ref().unwrap().records[0].as_ptr(),
            other => panic!("{other:?}"),
        };
        let sent = LeaderMessage {
            message: Some(part(&[SHARED_BYTES_MIN], 1)),
        };
        assert_eq!(address(&decode(encode(&sent)).unwrap()[0]), address(&sent));
    }

    #[test]
    fn invalid_messages_are_refused() {
        let code = |bytes| decode([Bytes::from_static(bytes)]).unwrap_err().code();
        assert_eq!(code(&[1, 0, 0, 0, 0]), Code::Unimplemented);
        assert_eq!(code(&[0, 255, 0, 0, 0]), Code::OutOfRange);
        assert_eq!(code(&[0, 0, 0, 0, 2, 26, 100]), Code::Internal);
    }
}
