//! Reads a Produce request that exceeds `socket_request_bytes_max`, and discards its records as they arrive.
//!
//! The remainder is a small request with the same partitions, so the producer can get MESSAGE_TOO_LARGE. After a closed
//! connection, it would send the same request again until its delivery timeout.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use klamm_wire::{ApiKey, DecodeError, Reader, RequestHeader};

use crate::api::produce::BY_ID_FROM;

/// A larger request is not read.
pub(super) const BYTES_MAX: usize = 1 << 30;
/// The largest remainder. It has room for hundreds of partitions, and needs no memory from the budget.
const KEPT_BYTES_MAX: usize = 4096;

/// The request is no Produce request, is malformed, or names too many partitions.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Unanswerable;

pub(super) struct Oversize {
    /// The announced size of the request.
    pub bytes: usize,
    unread_bytes: usize,
    kept: BytesMut,
    place: Place,
}

/// The position in the request.
#[derive(Clone, Copy, Default)]
struct Place {
    next: Part,
    /// Bytes to discard before the next part.
    skip_bytes: usize,
    version: i16,
    topics_left: usize,
    partitions_left: usize,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Part {
    #[default]
    Head,
    Topic,
    Partition,
    PartitionTags,
    End,
}

impl Oversize {
    pub fn new(bytes: usize) -> Oversize {
        Oversize {
            bytes,
            unread_bytes: bytes,
            kept: BytesMut::new(),
            place: Place::default(),
        }
    }

    /// Consumes the request's bytes from `buffer`. After the last byte, returns the request without its records.
    pub fn consume(&mut self, buffer: &mut BytesMut) -> Result<Option<Bytes>, Unanswerable> {
        let key = buffer.first_chunk().map(|key| i16::from_be_bytes(*key));
        if self.place.next == Part::Head && key.is_some_and(|key| key != ApiKey::Produce.code()) {
            return Err(Unanswerable);
        }
        loop {
            let skipped = self.place.skip_bytes.min(buffer.len());
            buffer.advance(skipped);
            self.place.skip_bytes -= skipped;
            self.unread_bytes -= skipped;
            if self.place.skip_bytes > 0 {
                return Ok(None);
            }
            if self.place.next == Part::End {
                return Ok(Some(self.kept.split().freeze()));
            }
            let room = KEPT_BYTES_MAX.saturating_sub(self.kept.len()).min(self.unread_bytes);
            let window = Bytes::copy_from_slice(&buffer[..room.min(buffer.len())]);
            let mut reader = Reader::new(&window);
            let place = match self.place.after_next(&mut reader) {
                Ok(place) => place,
                Err(_) if window.len() < room => return Ok(None),
                Err(_) => return Err(Unanswerable),
            };
            let part = &window[..window.len() - reader.remaining()];
            buffer.advance(part.len());
            self.keep(part, place)?;
        }
    }

    fn keep(&mut self, part: &[u8], place: Place) -> Result<(), Unanswerable> {
        self.unread_bytes -= part.len();
        self.place = place;
        if place.next == Part::PartitionTags {
            // The partition's index, and null in place of its records.
            let null: &[u8] = if place.is_flexible() { &[0] } else { &[0xff; 4] };
            self.kept.put_slice(&part[..size_of::<i32>()]);
            self.kept.put_slice(null);
        } else {
            self.kept.put_slice(part);
        }
        if place.next == Part::End {
            self.place.skip_bytes = self.unread_bytes;
        }
        if self.place.skip_bytes > self.unread_bytes {
            Err(Unanswerable)
        } else {
            Ok(())
        }
    }
}

impl Place {
    /// Reads the next part.
    fn after_next(mut self, reader: &mut Reader<'_>) -> Result<Place, DecodeError> {
        self.next = match self.next {
            Part::Head => {
                self.version = RequestHeader::decode(reader)?.api_version;
                let _transactional_id = reader.nullable_string(self.is_flexible())?;
                let _acks = reader.i16()?;
                let _timeout_ms = reader.i32()?;
                self.topics_left = self.length(reader)?;
                Part::Topic
            }
            Part::Topic if self.topics_left > 0 => {
                if self.version >= BY_ID_FROM {
                    reader.uuid()?;
                } else {
                    reader.string(self.is_flexible())?;
                }
                self.topics_left -= 1;
                self.partitions_left = self.length(reader)?;
                Part::Partition
            }
            Part::Partition if self.partitions_left > 0 => {
                let _index = reader.i32()?;
                self.partitions_left -= 1;
                self.skip_bytes = self.length(reader)?;
                Part::PartitionTags
            }
            Part::PartitionTags => self.tags(reader).map(|()| Part::Partition)?,
            Part::Partition => self.tags(reader).map(|()| Part::Topic)?,
            Part::Topic | Part::End => self.tags(reader).map(|()| Part::End)?,
        };
        Ok(self)
    }

    fn is_flexible(self) -> bool {
        ApiKey::Produce.is_flexible(self.version)
    }

    /// The length of an array or of records; 0 for null.
    fn length(self, reader: &mut Reader<'_>) -> Result<usize, DecodeError> {
        Ok(if self.is_flexible() {
            reader.uvarint()?.saturating_sub(1) as usize
        } else {
            usize::try_from(reader.i32()?).unwrap_or(0)
        })
    }

    fn tags(self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        if self.is_flexible() { reader.skip_tags() } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::Uuid;
    use klamm_wire::produce_request::{PartitionProduceData, TopicProduceData};
    use klamm_wire::{ProduceRequest, encode_request};

    use super::*;

    /// A request for two topics, without the frame's length.
    fn request(version: i16, partitions: i32, records: Option<&Bytes>) -> Bytes {
        let partition = |index| PartitionProduceData {
            index,
            records: records.cloned(),
        };
        let topic = |name| TopicProduceData {
            name,
            topic_id: Uuid::ZERO,
            partition_data: (0..partitions).map(partition).collect(),
        };
        let request = ProduceRequest {
            transactional_id: Some("billing"),
            topic_data: vec![topic("a"), topic("b")],
            ..Default::default()
        };
        encode_request(&request, version, 7, Some("client"))
            .unwrap()
            .into_bytes()
            .slice(4..)
    }

    #[test]
    fn only_the_records_are_discarded_whatever_the_pieces() {
        let records = Bytes::from(vec![9; 5000]);
        for version in [3, 8, 9, 13] {
            for piece_bytes in [1, 100, 100_000] {
                let whole = request(version, 2, Some(&records));
                let (mut oversize, mut buffer) = (Oversize::new(whole.len()), BytesMut::new());
                let stream = [&whole[..], b"next"].concat();
                let mut pieces = stream.chunks(piece_bytes);
                let kept = pieces.find_map(|piece| {
                    buffer.put_slice(piece);
                    oversize.consume(&mut buffer).unwrap()
                });
                assert_eq!(kept, Some(request(version, 2, None)), "{version} {piece_bytes}");
                buffer.extend(pieces.flatten());
                assert_eq!(&buffer[..], b"next");
            }
        }
    }

    #[test]
    fn other_requests_get_no_answer() {
        let consume = |bytes: &[u8], announced| Oversize::new(announced).consume(&mut BytesMut::from(bytes));
        assert_eq!(consume(&[0, 1], 9000), Err(Unanswerable));
        let many = request(9, 1000, None);
        assert_eq!(consume(&many, many.len()), Err(Unanswerable));
        let whole = request(9, 1, Some(&Bytes::from(vec![9; 100])));
        for announced in 0..whole.len() {
            assert_eq!(consume(&whole, announced), Err(Unanswerable), "{announced}");
        }
    }
}
