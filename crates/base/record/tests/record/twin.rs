//! A second encoder and decoder of record batches, slow and simple on purpose, written only from the description of the
//! format, and a comparison of the crate with it over arbitrary batches. They share no code, so a bug is unlikely to be
//! in both.

use bytes::Bytes;
use klamm_record::*;
use klamm_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};
use proptest::prelude::*;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TwinRecord {
    pub timestamp: i64,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TwinBatch {
    pub base_offset: i64,
    pub leader_epoch: i32,
    pub attributes: i16,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    pub records: Vec<TwinRecord>,
}

/// CRC-32C one bit at a time.
pub fn crc(bytes: &[u8]) -> u32 {
    let mut crc = !0u32;
    for byte in bytes {
        crc ^= u32::from(*byte);
        for _ in 0..8 {
            crc = if crc & 1 == 1 {
                (crc >> 1) ^ 0x82F6_3B78
            } else {
                crc >> 1
            };
        }
    }
    !crc
}

fn varint(value: i128) -> Vec<u8> {
    let mut number = if value >= 0 { value * 2 } else { -value * 2 - 1 };
    let mut out = Vec::new();
    loop {
        let digit = (number % 128) as u8;
        number /= 128;
        if number == 0 {
            out.push(digit);
            return out;
        }
        out.push(digit + 128);
    }
}

fn field(value: &Option<Vec<u8>>) -> Vec<u8> {
    match value {
        None => varint(-1),
        Some(bytes) => [varint(bytes.len() as i128), bytes.clone()].concat(),
    }
}

/// The uncompressed records.
pub fn encode_records(batch: &TwinBatch) -> Vec<u8> {
    let base = batch.records[0].timestamp;
    let mut block = Vec::new();
    for (index, record) in batch.records.iter().enumerate() {
        let mut body = vec![0u8];
        body.extend(varint(i128::from(record.timestamp) - i128::from(base)));
        body.extend(varint(index as i128));
        body.extend(field(&record.key));
        body.extend(field(&record.value));
        body.extend(varint(record.headers.len() as i128));
        for (key, value) in &record.headers {
            body.extend(field(&Some(key.clone())));
            body.extend(field(value));
        }
        block.extend(varint(body.len() as i128));
        block.extend(body);
    }
    block
}

/// The complete batch with the given records, compressed or not.
pub fn encode(batch: &TwinBatch, block: &[u8]) -> Vec<u8> {
    let count = batch.records.len() as i32;
    let max = batch.records.iter().map(|record| record.timestamp).max().unwrap_or(-1);
    let mut tail = Vec::new();
    tail.extend(batch.attributes.to_be_bytes());
    tail.extend((count - 1).to_be_bytes());
    tail.extend(batch.records[0].timestamp.to_be_bytes());
    tail.extend(max.to_be_bytes());
    tail.extend(batch.producer_id.to_be_bytes());
    tail.extend(batch.producer_epoch.to_be_bytes());
    tail.extend(batch.base_sequence.to_be_bytes());
    tail.extend(count.to_be_bytes());
    tail.extend(block);
    let mut out = Vec::new();
    out.extend(batch.base_offset.to_be_bytes());
    out.extend((tail.len() as i32 + 9).to_be_bytes());
    out.extend(batch.leader_epoch.to_be_bytes());
    out.push(2);
    out.extend(crc(&tail).to_be_bytes());
    out.extend(tail);
    out
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn take(&mut self, count: usize) -> Vec<u8> {
        let (taken, rest) = self.0.split_at(count);
        self.0 = rest;
        taken.to_vec()
    }

    fn big_endian(&mut self, count: usize) -> i64 {
        let bytes = self.take(count);
        let mut value = if bytes[0] >= 128 { -1i64 } else { 0 };
        for byte in bytes {
            value = value * 256 + i64::from(byte);
        }
        value
    }

    fn varint(&mut self) -> i64 {
        let (mut number, mut weight) = (0i128, 1i128);
        loop {
            let byte = self.take(1)[0];
            number += i128::from(byte % 128) * weight;
            weight *= 128;
            if byte < 128 {
                return (if number % 2 == 0 { number / 2 } else { -(number + 1) / 2 }) as i64;
            }
        }
    }

    fn field(&mut self) -> Option<Vec<u8>> {
        match self.varint() {
            -1 => None,
            length => Some(self.take(length as usize)),
        }
    }
}

/// Decodes a valid, uncompressed batch. Panics on anything else.
pub fn decode(bytes: &[u8]) -> TwinBatch {
    let mut reader = Reader(bytes);
    let base_offset = reader.big_endian(8);
    assert_eq!(reader.big_endian(4) as usize, bytes.len() - 12);
    let leader_epoch = reader.big_endian(4) as i32;
    assert_eq!(reader.big_endian(1), 2);
    assert_eq!(reader.big_endian(4) as u32, crc(&bytes[21..]));
    let attributes = reader.big_endian(2) as i16;
    let last_offset_delta = reader.big_endian(4);
    let base_timestamp = reader.big_endian(8);
    let max_timestamp = reader.big_endian(8);
    let producer_id = reader.big_endian(8);
    let producer_epoch = reader.big_endian(2) as i16;
    let base_sequence = reader.big_endian(4) as i32;
    let count = reader.big_endian(4);
    assert_eq!(count, last_offset_delta + 1);
    let mut records = Vec::new();
    for index in 0..count {
        let length = reader.varint() as usize;
        let body = reader.take(length);
        let mut body = Reader(&body);
        assert_eq!(body.take(1), [0]);
        let timestamp = base_timestamp + body.varint();
        assert_eq!(body.varint(), index);
        let (key, value) = (body.field(), body.field());
        let headers_count = body.varint();
        let headers = (0..headers_count)
            .map(|_| (body.field().expect("header key"), body.field()))
            .collect();
        assert!(body.0.is_empty());
        records.push(TwinRecord {
            timestamp,
            key,
            value,
            headers,
        });
    }
    assert!(reader.0.is_empty());
    assert_eq!(Some(max_timestamp), records.iter().map(|record| record.timestamp).max());
    TwinBatch {
        base_offset,
        leader_epoch,
        attributes,
        producer_id,
        producer_epoch,
        base_sequence,
        records,
    }
}

/// Converts hexadecimal text to bytes. All other characters are skipped.
pub fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text
        .chars()
        .filter_map(|c| c.to_digit(16))
        .map(|digit| digit as u8)
        .collect();
    digits.chunks(2).map(|pair| pair[0] * 16 + pair[1]).collect()
}

fn bytes_field() -> impl Strategy<Value = Option<Vec<u8>>> {
    prop_oneof![
        1 => Just(None),
        6 => prop::collection::vec(any::<u8>(), 0..40).prop_map(Some),
        1 => (any::<u8>(), 100..3000usize).prop_map(|(byte, count)| Some(vec![byte; count])),
    ]
}

fn twin_record() -> impl Strategy<Value = TwinRecord> {
    let header = (prop::collection::vec(any::<u8>(), 0..4), bytes_field());
    let timestamp = prop_oneof![4 => 0..4_000_000_000_000i64, 1 => Just(-1i64), 1 => 0..i64::MAX / 4];
    (
        timestamp,
        bytes_field(),
        bytes_field(),
        prop::collection::vec(header, 0..4),
    )
        .prop_map(|(timestamp, key, value, headers)| TwinRecord {
            timestamp,
            key,
            value,
            headers,
        })
}

fn twin_batch() -> impl Strategy<Value = TwinBatch> {
    let producer = prop_oneof![Just((-1i64, -1i16, -1i32)), (0..i64::MAX, 0..i16::MAX, 0..i32::MAX)];
    (
        0..i64::MAX / 2,
        -1..i32::MAX,
        any::<bool>(),
        producer,
        prop::collection::vec(twin_record(), 1..30),
    )
        .prop_map(
            |(base_offset, leader_epoch, transactional, producer, records)| TwinBatch {
                base_offset,
                leader_epoch,
                attributes: if transactional { 16 } else { 0 },
                producer_id: producer.0,
                producer_epoch: producer.1,
                base_sequence: producer.2,
                records,
            },
        )
}

fn headers_of(record: &TwinRecord) -> Vec<Header> {
    let header = |(key, value): &(Vec<u8>, Option<Vec<u8>>)| Header {
        key: Bytes::from(key.clone()),
        value: value.clone().map(Bytes::from),
    };
    record.headers.iter().map(header).collect()
}

fn build(twin: &TwinBatch, compression: Compression) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions {
        compression,
        base_offset: Offset(twin.base_offset),
        leader_epoch: LeaderEpoch(twin.leader_epoch),
        producer: ProducerStamp {
            producer_id: ProducerId(twin.producer_id),
            producer_epoch: ProducerEpoch(twin.producer_epoch),
            base_sequence: Sequence(twin.base_sequence),
        },
        transactional: twin.attributes & 16 != 0,
        ..BatchOptions::default()
    });
    for record in &twin.records {
        let headers = headers_of(record);
        let before = builder.uncompressed_size();
        builder
            .append(
                Timestamp(record.timestamp),
                record.key.as_deref(),
                record.value.as_deref(),
                &headers,
            )
            .expect("the record fits");
        let bound = record_size(record.key.as_deref(), record.value.as_deref(), &headers);
        assert!(builder.uncompressed_size() - before <= bound);
    }
    builder.build().expect("the batch is not empty")
}

fn records_of(twin: &TwinBatch) -> Vec<Record> {
    let mut records = Vec::new();
    for (index, record) in twin.records.iter().enumerate() {
        records.push(Record {
            offset: Offset(twin.base_offset + index as i64),
            timestamp: Timestamp(record.timestamp),
            key: record.key.clone().map(Bytes::from),
            value: record.value.clone().map(Bytes::from),
            headers: headers_of(record),
        });
    }
    records
}

fn read(batch: &Batch) -> Vec<Record> {
    let records = batch.records(DECOMPRESSED_SIZE_MAX).expect("the codec data is good");
    records.collect::<Result<_, _>>().expect("the records are good")
}

fn stored_open() -> CheckRules {
    CheckRules {
        depth: RecordDepth::Records {
            decompressed_size_max: DECOMPRESSED_SIZE_MAX,
        },
        ..CheckRules::stored()
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn what_we_build_is_what_the_twin_builds(twin in twin_batch()) {
        let ours = build(&twin, Compression::None);
        let theirs = encode(&twin, &encode_records(&twin));
        prop_assert_eq!(&ours.bytes()[..], &theirs[..]);
        prop_assert_eq!(decode(ours.bytes()), twin.clone());
        let parsed = Batch::parse(Bytes::from(theirs)).unwrap();
        prop_assert_eq!(&parsed, &ours);
        prop_assert_eq!(parsed.check(&stored_open()).unwrap().max_timestamp,
            twin.records.iter().map(|record| Timestamp(record.timestamp)).max());
        prop_assert_eq!(read(&parsed), records_of(&twin));
    }

    #[test]
    fn codecs_change_the_bytes_and_nothing_else(twin in twin_batch(), from in 0..5usize, to in 0..5usize) {
        let (from, to) = (Compression::ALL[from], Compression::ALL[to]);
        let batch = Batch::parse(build(&twin, from).into_bytes()).unwrap();
        prop_assert_eq!(batch.check(&stored_open()).is_ok(), true);
        prop_assert_eq!(read(&batch), records_of(&twin));
        let again = recompress(batch, to, CompressionLevel::Default, DECOMPRESSED_SIZE_MAX).unwrap();
        prop_assert_eq!(again.header().attributes.compression().unwrap(), to);
        let again = Batch::parse(again.into_bytes()).unwrap();
        prop_assert_eq!(again.check(&stored_open()).is_ok(), true);
        prop_assert_eq!(read(&again), records_of(&twin));
        // Checking and recompressing in one step gives the same result.
        let (checked_too, checked) = check_and_recompress(
            again.clone(), &stored_open(), from, CompressionLevel::Default).unwrap();
        prop_assert_eq!(checked.max_timestamp, twin.records.iter().map(|record| Timestamp(record.timestamp)).max());
        prop_assert_eq!(checked_too, build(&twin, from));
        let plain = recompress(again, Compression::None, CompressionLevel::Default, DECOMPRESSED_SIZE_MAX).unwrap();
        prop_assert_eq!(plain, build(&twin, Compression::None));
    }

    #[test]
    fn stamping_equals_building_so(twin in twin_batch(), shared in any::<bool>()) {
        let wanted = build(&twin, Compression::Lz4);
        let fresh = TwinBatch { base_offset: 0, leader_epoch: -1, producer_id: -1, producer_epoch: -1,
            base_sequence: -1, ..twin.clone() };
        let batch = build(&fresh, Compression::Lz4);
        let other_owner = shared.then(|| batch.clone());
        let stamped = batch.with_producer(ProducerStamp {
            producer_id: ProducerId(twin.producer_id),
            producer_epoch: ProducerEpoch(twin.producer_epoch),
            base_sequence: Sequence(twin.base_sequence),
        }).assigned(Offset(twin.base_offset), LeaderEpoch(twin.leader_epoch));
        prop_assert_eq!(stamped, wanted);
        if let Some(other) = other_owner {
            prop_assert_eq!(other, build(&fresh, Compression::Lz4), "the other owner's bytes stay");
        }
    }
}
