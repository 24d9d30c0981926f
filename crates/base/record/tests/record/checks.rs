//! Tests that each check refuses what it should, with the right error.

use crate::twin::{TwinBatch, TwinRecord, crc, encode, encode_records};
use bytes::Bytes;
use klamm_record::*;
use klamm_types::{Offset, Timestamp};

fn record(timestamp: i64, key: Option<&[u8]>) -> TwinRecord {
    TwinRecord {
        timestamp,
        key: key.map(<[u8]>::to_vec),
        value: Some(b"value".to_vec()),
        headers: vec![],
    }
}

fn twin() -> TwinBatch {
    TwinBatch {
        base_offset: 0,
        leader_epoch: -1,
        attributes: 0,
        producer_id: 9,
        producer_epoch: 0,
        base_sequence: 0,
        records: vec![record(100, Some(b"a")), record(90, None), record(120, Some(b"c"))],
    }
}

fn bytes() -> Vec<u8> {
    encode(&twin(), &encode_records(&twin()))
}

fn renew_checksum(bytes: &mut [u8]) {
    let crc = crc(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
}

/// The batch with `field` written at `at` and a matching checksum.
fn patched(at: usize, field: &[u8]) -> Vec<u8> {
    let mut bytes = bytes();
    bytes[at..at + field.len()].copy_from_slice(field);
    renew_checksum(&mut bytes);
    bytes
}

fn check(bytes: Vec<u8>, rules: &CheckRules) -> Result<Checked, BatchError> {
    Batch::parse(Bytes::from(bytes))?.check(rules)
}

fn produced(bytes: Vec<u8>) -> BatchError {
    check(bytes, &CheckRules::produced()).expect_err("the batch is bad")
}

#[test]
fn lengths_and_magic() {
    assert_eq!(
        check(bytes(), &CheckRules::produced()),
        Ok(Checked {
            max_timestamp: Some(Timestamp(120))
        })
    );
    assert_eq!(
        produced(vec![]),
        BatchError::Truncated {
            needed: 61,
            available: 0
        }
    );
    let whole = bytes().len();
    assert_eq!(
        produced(bytes()[..whole - 1].to_vec()),
        BatchError::Truncated {
            needed: whole,
            available: whole - 1
        }
    );
    assert_eq!(
        produced([bytes(), vec![0; 3]].concat()),
        BatchError::TrailingBytes { count: 3 }
    );
    assert_eq!(
        produced(patched(8, &48i32.to_be_bytes())),
        BatchError::BadLength { batch_length: 48 }
    );
    assert_eq!(
        produced(patched(8, &(-1i32).to_be_bytes())),
        BatchError::BadLength { batch_length: -1 }
    );
    assert_eq!(produced(patched(16, &[1])), BatchError::UnsupportedMagic { magic: 1 });
    // A short message in an old format must be reported as such, not as truncated.
    assert_eq!(
        produced(patched(16, &[0])[..30].to_vec()),
        BatchError::UnsupportedMagic { magic: 0 }
    );
}

#[test]
fn headers() {
    let mut flipped = bytes();
    flipped[30] ^= 1;
    assert!(matches!(produced(flipped), BatchError::BadCrc { .. }));
    assert_eq!(
        produced(patched(0, &5i64.to_be_bytes())),
        BatchError::BaseOffsetNotZero { base_offset: Offset(5) }
    );
    let overflow = BatchError::BadOffsets {
        base_offset: Offset(i64::MAX - 2),
        last_offset_delta: 2,
    };
    assert_eq!(produced(patched(0, &(i64::MAX - 2).to_be_bytes())), overflow);
    assert_eq!(
        produced(patched(57, &4i32.to_be_bytes())),
        BatchError::BadCount {
            records_count: 4,
            last_offset_delta: 2
        }
    );
    assert_eq!(
        produced(patched(57, &0i32.to_be_bytes())),
        BatchError::BadCount {
            records_count: 0,
            last_offset_delta: 2
        }
    );
    let negative = check(patched(57, &(-1i32).to_be_bytes()), &CheckRules::stored());
    assert_eq!(
        negative,
        Err(BatchError::BadCount {
            records_count: -1,
            last_offset_delta: 2
        })
    );
    assert_eq!(
        check(patched(57, &0i32.to_be_bytes()), &CheckRules::stored()),
        Ok(Checked::default())
    );
    let sequence = BatchError::BadProducer {
        producer_id: 9,
        producer_epoch: 0,
        base_sequence: -1,
    };
    assert_eq!(produced(patched(53, &(-1i32).to_be_bytes())), sequence);
    assert_eq!(produced(patched(21, &[0, 0x20])), BatchError::ControlNotAllowed);
    assert_eq!(
        produced(patched(21, &[0, 7])),
        BatchError::UnknownCompression { codec: 7 }
    );
}

#[test]
fn records() {
    let compacted = check(bytes(), &CheckRules::produced_compacted());
    assert_eq!(compacted, Err(BatchError::KeyMissing { index: 1 }));
    let bounds = TimestampBounds {
        min: Timestamp(95),
        max: Timestamp(200),
    };
    let late = check(bytes(), &CheckRules::produced().within(bounds));
    assert_eq!(
        late,
        Err(BatchError::TimestampOutOfBounds {
            index: 1,
            timestamp: Timestamp(90)
        })
    );
    // The first record's length plus one, zigzag-encoded.
    let length = bytes()[61] + 2;
    assert!(matches!(
        produced(patched(61, &[length])),
        BatchError::BadRecord { index: 0, .. }
    ));
    assert!(matches!(
        produced(patched(61, &[1])),
        BatchError::BadRecord { index: 0, .. }
    ));
    // The first record's offset delta.
    assert_eq!(
        produced(patched(64, &[2])),
        BatchError::BadOffsetDelta { index: 0, found: 1 }
    );
    let mut longer = encode_records(&twin());
    longer.push(0);
    assert_eq!(
        produced(encode(&twin(), &longer)),
        BatchError::RecordsLeftOver { count: 1 }
    );
}

#[test]
fn bombs_are_bounded() {
    let zeros = vec![0u8; 8 << 20];
    let mut large = twin();
    large.records[1].value = Some(zeros.clone());
    let records = encode_records(&large);
    for codec in Compression::ALL.into_iter().skip(1) {
        let bomb = compress(codec, CompressionLevel::Default, &zeros).unwrap();
        assert!(bomb.len() < zeros.len() / 20, "{codec}: {}", bomb.len());
        let refused = DecompressError::TooLarge {
            codec,
            size_max: 1 << 20,
        };
        assert_eq!(decompress(codec, &bomb, 1 << 20), Err(refused.clone()), "{codec}");
        assert_eq!(decompress(codec, &bomb, 8 << 20).unwrap(), zeros, "{codec}");
        let within = |decompressed_size_max| CheckRules {
            depth: RecordDepth::Records { decompressed_size_max },
            ..CheckRules::produced()
        };
        let bytes = compressed(&large, codec, &records);
        assert_eq!(
            check(bytes.clone(), &within(1 << 20)),
            Err(BatchError::Decompress(refused)),
            "{codec}"
        );
        // The limit is exact.
        assert!(check(bytes.clone(), &within(records.len() - 1)).is_err(), "{codec}");
        let checked = check(bytes, &within(records.len())).unwrap();
        assert_eq!(checked.max_timestamp, Some(Timestamp(120)), "{codec}");
    }
    // A raw snappy block can claim a size of 4 GiB in five bytes.
    let announced = [0xff, 0xff, 0xff, 0xff, 0x0f, 0x00];
    assert!(decompress(Compression::Snappy, &announced, usize::MAX).is_err());
    let batch = twin_under(&twin(), Compression::Snappy);
    let checked = check(encode(&batch, &announced), &CheckRules::produced());
    assert!(
        matches!(checked, Err(BatchError::Decompress(DecompressError::TooLarge { .. }))),
        "{checked:?}"
    );
}

fn twin_under(twin: &TwinBatch, codec: Compression) -> TwinBatch {
    TwinBatch {
        attributes: i16::from(codec.id()),
        ..twin.clone()
    }
}

/// The batch with `records` compressed by `codec`.
fn compressed(twin: &TwinBatch, codec: Compression, records: &[u8]) -> Vec<u8> {
    let data = compress(codec, CompressionLevel::Default, records).unwrap();
    encode(&twin_under(twin, codec), &data)
}

#[test]
fn the_largest_timestamp_is_that_of_the_records() {
    // The largest timestamp in the header, and a shift of the base timestamp that leaves the records' times unchanged.
    for (claimed, shift) in [(-1_i64, 0_i64), (100, 0), (5000, 0), (-1, 100), (120, -7)] {
        let mut twin = twin();
        // A record larger than one decompressed piece, and many very small ones.
        twin.records[0].value = Some((0..100_000_u32).flat_map(u32::to_be_bytes).collect());
        twin.records.extend((0..5000).map(|number| record(number % 90, None)));
        let records = encode_records(&twin);
        for codec in Compression::ALL {
            let mut bytes = compressed(&twin, codec, &records);
            bytes[27..35].copy_from_slice(&(100 - shift).to_be_bytes());
            bytes[35..43].copy_from_slice(&claimed.to_be_bytes());
            renew_checksum(&mut bytes);
            let batch = Batch::parse(Bytes::from(bytes.clone())).unwrap();
            let checked = batch.check(&CheckRules::produced()).unwrap();
            assert_eq!(checked.max_timestamp, Some(Timestamp(120 - shift)), "{codec} {claimed}");

            // The correction changes only the largest timestamp and the checksum.
            let corrected = batch.with_create_time(Timestamp(120 - shift));
            bytes[35..43].copy_from_slice(&(120 - shift).to_be_bytes());
            renew_checksum(&mut bytes);
            assert_eq!(corrected.bytes()[..], bytes[..], "{codec} {claimed}");
        }
    }
}

#[test]
fn compressed_records_are_checked_as_others_are() {
    let plain = encode_records(&twin());
    let mut longer = plain.clone();
    longer.push(0);
    let mut deltas = plain.clone();
    deltas[3] = 2;
    let mut malformed = plain.clone();
    malformed[0] = 1;
    let bounds = TimestampBounds {
        min: Timestamp(95),
        max: Timestamp(200),
    };
    let late = BatchError::TimestampOutOfBounds {
        index: 1,
        timestamp: Timestamp(90),
    };
    let cause = RecordError::BadLength(-1);
    for codec in Compression::ALL {
        let check = |records: &[u8], rules: CheckRules| check(compressed(&twin(), codec, records), &rules);
        let produced = |records: &[u8]| check(records, CheckRules::produced()).unwrap_err();
        assert_eq!(produced(&longer), BatchError::RecordsLeftOver { count: 1 }, "{codec}");
        assert_eq!(
            produced(&deltas),
            BatchError::BadOffsetDelta { index: 0, found: 1 },
            "{codec}"
        );
        assert_eq!(
            produced(&malformed),
            BatchError::BadRecord { index: 0, cause },
            "{codec}"
        );
        let cut = produced(&plain[..plain.len() - 1]);
        assert!(
            matches!(cut, BatchError::BadRecord { index: 2, .. }),
            "{codec}: {cut:?}"
        );
        assert_eq!(
            check(&plain, CheckRules::produced().within(bounds)),
            Err(late.clone()),
            "{codec}"
        );
        let compacted = check(&plain, CheckRules::produced_compacted());
        assert_eq!(compacted, Err(BatchError::KeyMissing { index: 1 }), "{codec}");
    }
}

#[test]
fn garbage_under_a_codec_is_refused() {
    let plain = encode_records(&twin());
    for codec in Compression::ALL.into_iter().skip(1) {
        let batch = twin_under(&twin(), codec);
        let data = compress(codec, CompressionLevel::Default, &plain).unwrap();
        for garbage in [&b""[..], b"no data of any codec", &plain, &data[..data.len() / 2]] {
            let checked = check(encode(&batch, garbage), &CheckRules::produced());
            assert!(checked.is_err(), "{codec}: {garbage:?}");
        }
    }
    // Gzip's own checksum.
    let mut data = compress(Compression::Gzip, CompressionLevel::Default, &plain).unwrap();
    let at = data.len() - 6;
    data[at] ^= 1;
    let checked = check(
        encode(&twin_under(&twin(), Compression::Gzip), &data),
        &CheckRules::produced(),
    );
    assert!(
        matches!(checked, Err(BatchError::Decompress(DecompressError::Corrupt { .. }))),
        "{checked:?}"
    );
}

#[test]
fn snappy_in_both_dresses() {
    let text = b"a text that repeats, a text that repeats, a text that repeats".repeat(2000);
    let framed = compress(Compression::Snappy, CompressionLevel::Default, &text).unwrap();
    assert_eq!(
        framed[..16],
        [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0, 0, 0, 0, 1, 0, 0, 0, 1]
    );
    assert_eq!(decompress(Compression::Snappy, &framed, text.len()).unwrap(), text);
    let raw = snap::raw::Encoder::new().compress_vec(&text).unwrap();
    assert_eq!(decompress(Compression::Snappy, &raw, text.len()).unwrap(), text);
    assert!(decompress(Compression::Snappy, &framed[..framed.len() - 1], text.len()).is_err());
    assert!(decompress(Compression::Snappy, &framed[..10], text.len()).is_err());
}

#[test]
fn names_and_levels() {
    assert_eq!(Compression::from_name("zstd"), Some(Compression::Zstd));
    assert_eq!(Compression::from_name("uncompressed"), Some(Compression::None));
    assert_eq!(
        (Compression::from_name("brotli"), Compression::from_id(5)),
        (None, None)
    );
    for codec in Compression::ALL {
        for level in [
            CompressionLevel::Level(-5),
            CompressionLevel::Level(1),
            CompressionLevel::Level(99),
        ] {
            let data = compress(codec, level, b"some bytes").unwrap();
            assert_eq!(decompress(codec, &data, 10).unwrap(), b"some bytes");
        }
    }
}
