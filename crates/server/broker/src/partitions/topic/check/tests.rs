//! The checks of a produced batch against its topic's rules.

use klamm_record::{BatchBuilder, BatchOptions};

use super::*;

const NOW: Timestamp = Timestamp(1_700_000_000_000);

fn rules() -> ProduceRules {
    ProduceRules {
        message_bytes_max: 1000,
        decompressed_message_bytes_max: usize::MAX,
        segment_bytes: 10_000,
        timestamp_type: TimestampType::CreateTime,
        timestamp_before_ms_max: i64::MAX,
        timestamp_after_ms_max: 3_600_000,
        compression: TopicCompression::Producer,
        keys: TopicKeys::Optional,
    }
}

fn batch_of(timestamp: Timestamp, value: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(timestamp, None, Some(value), &[]).unwrap();
    builder.build().unwrap().into_bytes()
}

fn code(records: Bytes, rules: &ProduceRules) -> ErrorCode {
    accept(records, rules, NOW).map_or_else(|error| error.code, |_| ErrorCode::None)
}

/// A batch whose header claims `claimed` as the largest timestamp.
fn claiming(codec: Compression, timestamps: &[i64], claimed: i64) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions {
        compression: codec,
        ..BatchOptions::default()
    });
    for timestamp in timestamps {
        builder
            .append(Timestamp(*timestamp), None, Some(b"value"), &[])
            .unwrap();
    }
    let batch = builder.build().unwrap();
    batch.with_create_time(Timestamp(claimed)).into_bytes()
}

#[test]
fn a_wrong_largest_timestamp_is_corrected() {
    let times = [NOW.0, NOW.0 + 5000, NOW.0 + 1000];
    for codec in Compression::ALL {
        let right = claiming(codec, &times, NOW.0 + 5000);
        for claimed in [-1, NOW.0, NOW.0 + 9000, NOW.0 + 7_200_000] {
            let accepted = accept(claiming(codec, &times, claimed), &rules(), NOW).unwrap();
            assert_eq!(accepted.batch.bytes(), &right, "{codec} {claimed}");
        }
        // The bounds hold for each record, whatever the header says.
        let late = claiming(codec, &[NOW.0, NOW.0 + 3_600_001, NOW.0], NOW.0);
        let refused = accept(late, &rules(), NOW).unwrap_err();
        assert_eq!(
            (refused.code, refused.record_errors[0].index),
            (ErrorCode::InvalidTimestamp, 1),
            "{codec}"
        );
    }
}

#[test]
fn a_refusal_names_every_bad_record() {
    let (key, late) = (Some(&b"key"[..]), Timestamp(NOW.0 + 3_600_001));
    let expected = [
        (1, RecordFault::KeyMissing),
        (3, RecordFault::Timestamp),
        (4, RecordFault::KeyMissing),
    ];
    let expected = expected.map(|(index, fault)| BadRecord { index, fault });
    let to_lz4 = TopicCompression::Codec(Compression::Lz4, CompressionLevel::default());
    for codec in Compression::ALL {
        let mut builder = BatchBuilder::new(BatchOptions {
            compression: codec,
            ..BatchOptions::default()
        });
        for (timestamp, key) in [
            (NOW, key),
            (NOW, None),
            (NOW, key),
            (late, key),
            (late, None),
            (NOW, key),
        ] {
            builder.append(timestamp, key, Some(b"value"), &[]).unwrap();
        }
        let records = builder.build().unwrap().into_bytes();
        for compression in [TopicCompression::Producer, to_lz4] {
            let rules = ProduceRules {
                compression,
                keys: TopicKeys::Required,
                ..rules()
            };
            let refusal = accept(records.clone(), &rules, NOW).unwrap_err();
            assert_eq!(refusal.code, ErrorCode::InvalidTimestamp, "{codec}");
            assert_eq!(
                refusal.record_errors,
                expected.map(crate::api::RecordError::from),
                "{codec}"
            );
        }
    }
}

#[test]
fn the_list_of_bad_records_is_limited() {
    let rules = ProduceRules {
        message_bytes_max: usize::MAX,
        segment_bytes: usize::MAX,
        keys: TopicKeys::Required,
        ..rules()
    };
    for (codec, count) in [(Compression::Zstd, 10_000), (Compression::None, RECORD_ERRORS_MAX + 1)] {
        let refusal = accept(claiming(codec, &vec![NOW.0; count], NOW.0), &rules, NOW).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::InvalidRecord);
        assert_eq!(refusal.record_errors.len(), count.min(RECORD_ERRORS_MAX));
    }
}

#[test]
fn garbage_under_a_codec_is_refused_with_the_cause() {
    let mut garbage = claiming(Compression::Gzip, &[NOW.0], NOW.0).to_vec();
    garbage.truncate(HEADER_SIZE + 10);
    let length = (garbage.len() - LOG_OVERHEAD) as i32;
    garbage[8..12].copy_from_slice(&length.to_be_bytes());
    let crc = klamm_record::crc32c(&garbage[21..]);
    garbage[17..21].copy_from_slice(&crc.to_be_bytes());
    let to_lz4 = ProduceRules {
        compression: TopicCompression::Codec(Compression::Lz4, CompressionLevel::default()),
        ..rules()
    };
    for rules in [rules(), to_lz4] {
        let refused = accept(garbage.clone().into(), &rules, NOW).unwrap_err();
        let text = refused.message.unwrap_or_default();
        assert_eq!(refused.code, ErrorCode::InvalidRecord);
        assert!(text.contains("the gzip data is corrupt: "), "{text}");
    }
}

#[test]
fn takes_exactly_one_batch() {
    let one = batch_of(NOW, b"value");
    assert_eq!(accept(one.clone(), &rules(), NOW).unwrap().batch.bytes(), &one);
    assert_eq!(code(Bytes::new(), &rules()), ErrorCode::InvalidRecord);
    assert_eq!(code(one.slice(..70), &rules()), ErrorCode::InvalidRecord);
    assert_eq!(
        code([&one[..], &one[..]].concat().into(), &rules()),
        ErrorCode::InvalidRecord
    );
    assert_eq!(code([&one[..], &[0; 5]].concat().into(), &rules()), ErrorCode::None);
    assert_eq!(
        code([&one[..], &[0; 20]].concat().into(), &rules()),
        ErrorCode::CorruptMessage
    );
}

#[test]
fn one_batch_is_one_whatever_is_wrong_in_it() {
    let one = batch_of(NOW, b"value");
    let mut changed = one.to_vec();
    changed[0] = 0xff; // a negative base offset
    let begins = [&one[..], &[0; 20]].concat();
    for (records, expected) in [
        (one.clone(), true),
        (changed.into(), true),
        (Bytes::new(), false),
        (one.slice(..70), false),
        (begins.into(), false),
    ] {
        assert_eq!(is_one_batch(records.clone()), expected, "{records:?}");
    }
}

#[test]
fn codes_of_refusals() {
    assert_eq!(code(batch_of(NOW, &[7; 2000]), &rules()), ErrorCode::MessageTooLarge);
    let small = ProduceRules {
        segment_bytes: 90,
        ..rules()
    };
    assert_eq!(code(batch_of(NOW, &[7; 200]), &small), ErrorCode::RecordListTooLarge);
    let late = accept(batch_of(Timestamp(NOW.0 + 3_600_001), b""), &rules(), NOW).unwrap_err();
    assert_eq!((late.code, late.record_errors.len()), (ErrorCode::InvalidTimestamp, 1));
    let mut broken = batch_of(NOW, b"value").to_vec();
    broken[65] ^= 1;
    assert_eq!(code(broken.into(), &rules()), ErrorCode::CorruptMessage);
    let compacted = ProduceRules {
        keys: TopicKeys::Required,
        ..rules()
    };
    assert_eq!(code(batch_of(NOW, b"no key"), &compacted), ErrorCode::InvalidRecord);
}

#[test]
fn every_path_limits_each_compressed_record() {
    let to_zstd = TopicCompression::Codec(Compression::Zstd, CompressionLevel::Default);
    // A record with a value of 100 bytes has 107 bytes after its length field.
    for (compression, limit, fits) in [
        (Compression::Lz4, 107, true),
        (Compression::Lz4, 106, false),
        (Compression::None, 106, true),
    ] {
        let mut builder = BatchBuilder::new(BatchOptions {
            compression,
            ..BatchOptions::default()
        });
        for size in [99, 100] {
            builder.append(NOW, None, Some(&vec![7; size]), &[]).unwrap();
        }
        let batch = builder.build().unwrap().into_bytes();
        let mut rules = ProduceRules {
            decompressed_message_bytes_max: limit,
            ..rules()
        };
        assert_eq!(accept_within(batch.clone(), &rules, NOW, 1000).is_some(), fits);
        assert_eq!(accept_and_keep(batch.clone(), &rules, NOW, 1000).is_some(), fits);
        let text = "a decompressed record exceeds max.decompressed.message.bytes, which is 106";
        let refusal = (!fits).then(|| refused(ErrorCode::InvalidRecord, text));
        assert_eq!(accept(batch.clone(), &rules, NOW).err(), refusal);
        rules.compression = to_zstd;
        assert_eq!(accept(batch, &rules, NOW).err(), refusal);
    }
}

#[test]
fn stamps_and_recompresses() {
    let stamping = ProduceRules {
        timestamp_type: TimestampType::LogAppendTime,
        ..rules()
    };
    let accepted = accept(batch_of(Timestamp(5), b"value"), &stamping, NOW).unwrap();
    assert_eq!(
        (accepted.log_append_time, accepted.batch.header().max_timestamp),
        (NOW, NOW)
    );
    assert_eq!(
        code(accepted.batch.into_bytes(), &stamping),
        ErrorCode::InvalidTimestamp
    );

    let codec = TopicCompression::Codec(Compression::Lz4, CompressionLevel::default());
    let accepted = accept(
        batch_of(NOW, &[7; 800]),
        &ProduceRules {
            compression: codec,
            ..rules()
        },
        NOW,
    )
    .unwrap();
    assert_eq!(accepted.batch.header().attributes.compression(), Ok(Compression::Lz4));
    assert!(accepted.batch.size() < 200 && accepted.batch.check(&CheckRules::produced()).is_ok());
}
