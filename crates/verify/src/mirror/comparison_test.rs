//! Plants differences between two logs, and checks that only legitimate cleanup goes unreported.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use klamm_record::{Compression, Header, Record, TimestampType, TxnResult};
use klamm_types::{ProducerEpoch, ProducerId};

use super::comparison::Unread;
use super::entry::{Entry, Role};
use super::*;

/// Every record is written at time 0.
const NOW: Timestamp = Timestamp(1000);
const COMPACT: &str = "cleanup.policy=compact delete.retention.ms=1000";

/// Each word is one offset: `a1` sets key a, `a-` deletes it, `.` is a gap, and `_` lies below the log start offset.
/// The suffixes `c`, `x` and `?` mark committed, aborted and undecided records; `C` and `X` are markers.
fn log(text: &str) -> VecDeque<Entry> {
    let entry = |(offset, word): (i64, &str)| {
        let role = match word.chars().last()? {
            '.' | '_' => return None,
            'c' => Role::Committed,
            'x' => Role::Aborted,
            '?' => Role::Undecided,
            'C' => Role::Marker(TxnResult::Commit),
            'X' => Role::Marker(TxnResult::Abort),
            _ => Role::Plain,
        };
        let part = |at: usize| {
            word.get(at..=at)
                .filter(|part| *part != "-")
                .map(|part| Bytes::from(part.to_owned()))
        };
        Some(Entry {
            record: Record {
                offset: Offset(offset),
                timestamp: Timestamp(0),
                key: part(0),
                value: part(1),
                headers: Vec::new(),
            },
            codec: Compression::None,
            timestamp_type: TimestampType::CreateTime,
            producer: (ProducerId(7), ProducerEpoch(0)),
            role,
        })
    };
    (0..).zip(text.split(' ')).filter_map(entry).collect()
}

struct Case {
    cleanup: Cleanup,
    logs: [VecDeque<Entry>; 2],
    starts: [Offset; 2],
    end: Offset,
    promoted_at: Option<Offset>,
}

impl Case {
    /// The compared range ends with the shorter log.
    fn new(settings: &str, texts: [&str; 2]) -> Case {
        let settings: BTreeMap<_, _> = settings.split(' ').filter_map(|pair| pair.split_once('=')).collect();
        Case {
            cleanup: Cleanup::from_settings(|name| settings.get(name).copied()),
            logs: texts.map(log),
            starts: texts.map(|text| Offset(text.matches('_').count() as i64)),
            end: Offset(texts.iter().map(|text| text.split(' ').count()).min().unwrap() as i64),
            promoted_at: None,
        }
    }

    /// Each of the mirror's entries takes one byte.
    fn pass(&self, keys: Keys) -> (Tally, Keys) {
        let mut comparison = Comparison::new(self.cleanup, self.promoted_at, keys);
        let mut logs = self.logs.clone();
        loop {
            let [source, mirror] = &mut logs;
            let unread = [(source, self.starts[0]), (mirror, self.starts[1])];
            if comparison
                .step(
                    NOW,
                    unread.map(|(entries, log_start)| Unread { entries, log_start }),
                    self.end,
                )
                .is_none()
            {
                break;
            }
        }
        for (side, tail) in Side::BOTH.into_iter().zip(logs) {
            if comparison.needs_tail(side) {
                tail.iter().for_each(|entry| comparison.tail(side, entry));
            }
        }
        comparison.finish(self.starts[0], self.logs[1].len() as u64)
    }

    fn tally(&self) -> Tally {
        let [single_pass, pass_per_key] = [100, 1].map(|count_max| {
            let (mut tally, mut keys) = self.pass(Keys::new(count_max));
            while let Some(remaining) = keys.finish(&mut tally) {
                (_, keys) = self.pass(remaining);
            }
            tally
        });
        assert_eq!(single_pass, pass_per_key);
        single_pass
    }

    fn findings(&self) -> String {
        let found = self
            .tally()
            .examples
            .into_iter()
            .map(|one| format!("{:?}@{}", one.kind, one.offset));
        found.collect::<Vec<_>>().join(" ")
    }
}

fn check(settings: &str, cases: &[[&str; 3]]) {
    for &[source, mirror, expected] in cases {
        assert_eq!(
            Case::new(settings, [source, mirror]).findings(),
            expected,
            "{source} | {mirror} | {settings}"
        );
    }
}

#[test]
fn every_field_is_compared() {
    let planted = |plant: fn(&mut Entry)| {
        let mut case = Case::new(COMPACT, ["a1 a- a3"; 2]);
        plant(&mut case.logs[1][1]);
        case.findings()
    };
    assert_eq!(planted(|_| ()), "");
    assert_eq!(planted(|entry| entry.record.key = None), "Key@1");
    assert_eq!(planted(|entry| entry.record.value = Some(Bytes::new())), "Value@1");
    assert_eq!(
        planted(|entry| entry.record.headers.push(Header::null("h"))),
        "Headers@1"
    );
    assert_eq!(planted(|entry| entry.record.timestamp.0 += 1), "Timestamp@1");
    assert_eq!(
        planted(|entry| entry.timestamp_type = TimestampType::LogAppendTime),
        "Timestamp@1"
    );
    assert_eq!(planted(|entry| entry.codec = Compression::Zstd), "Codec@1");
    assert_eq!(planted(|entry| entry.producer.1.0 += 1), "Producer@1");
    assert_eq!(planted(|entry| entry.role = Role::Committed), "Transaction@1");
}

#[test]
fn without_compaction_every_gap_is_a_difference() {
    check(
        "cleanup.policy=delete retention.ms=1",
        &[
            ["a1 . a3", "a1 . a3", ""],
            ["a1 a2 a3", "a1 . a3", "Missing@1"],
            ["a1 a2", "a1 .", "Missing@1"],
            ["a1 . a3", "a1 a3 .", "Extra@1 Missing@2"],
            ["a1x X", ". .", "Missing@0 Missing@1"],
        ],
    );
}

#[test]
fn transactions_must_have_the_same_outcome() {
    check(
        COMPACT,
        &[
            ["a1c C", "a1x X", "Transaction@0 Transaction@1"],
            ["a1x X", "a1c X", "Transaction@0"],
            ["a1? C", "a1? X", "Transaction@1"],
            ["a1c C", "a1?", ""],
            ["a1c C", "a1? .", "Missing@1"],
            ["a1x X b1c C", ". . b1c C", ""],
            ["a1c C a2", ". . a2", ""],
            // The mirror missed an abort marker, so the next commit covers the aborted record.
            [". . b1c C", "a1c . b1c C", "Extra@0"],
            ["a1 a2x X", ". a2x X", "Missing@0"],
            ["a1 a2?", ". a2?", "Missing@0"],
        ],
    );
    for (mirror, expected) in [("a1x X", ""), ("a1?", "Transaction@0")] {
        let promoted = Case {
            promoted_at: Some(Offset(1)),
            ..Case::new("", ["a1?", mirror])
        };
        assert_eq!(promoted.findings(), expected);
    }
}

#[test]
fn compaction_explains_only_superseded_records() {
    check(
        COMPACT,
        &[
            ["a1 . a2 b2", ". b1 a2 b2", ""],
            ["a1 b1 a2", "a1 b1 .", "Missing@2"],
            ["a1 a- b1", ". . b1", ""],
            [". . b1", "a1 a- b1", ""],
            ["a1 a- b1", "a1 . b1", "Missing@1"],
            [". . b1", "a1 . b1", "Extra@0"],
            // The newer record lies after the compared range: the mirror lags, or has been promoted.
            [". b1 a2", "a1 b1", ""],
            ["a1 b1", ". b1 a2", ""],
            ["a1 b1", ". b1 a2x X", "Missing@0"],
            ["a1 b1 a2", ". b1", "Missing@0"],
        ],
    );
    check(
        "cleanup.policy=compact delete.retention.ms=1001",
        &[["a1 a-", ". .", "Missing@0"]],
    );
    check(
        "cleanup.policy=compact min.compaction.lag.ms=1001",
        &[["a1 a2", ". a2", "Missing@0"]],
    );
}

#[test]
fn only_retention_after_promotion_explains_a_later_log_start() {
    for (settings, expected) in [
        ("cleanup.policy=delete retention.ms=1000", ""),
        ("cleanup.policy=delete retention.ms=1001", "Missing@0"),
        ("cleanup.policy=delete retention.ms=-1 retention.bytes=-1", "Missing@0"),
        ("cleanup.policy=delete retention.bytes=2", ""),
        ("cleanup.policy=delete retention.bytes=3", "Missing@0"),
        ("cleanup.policy=compact retention.ms=1", "Missing@0"),
    ] {
        let (whole, trimmed) = ("a1 b1 d1", "_ b1 d1");
        check(settings, &[[whole, trimmed, "Missing@0"], [trimmed, whole, ""]]);
        let promoted = Case {
            promoted_at: Some(Offset(3)),
            ..Case::new(settings, [whole, trimmed])
        };
        assert_eq!(promoted.findings(), expected, "{settings}");
    }
}

#[test]
fn every_record_is_counted_once() {
    let tally = Case::new(COMPACT, ["_ a1 a2c C b1 b2", "d1 . a2c C . ."]).tally();
    assert_eq!(
        [tally.expired, tally.compacted, tally.records, tally.differences],
        [1, 1, 1, 2]
    );
}

/// Tries every log of four records over two keys, with every set of records removed from each side.
#[test]
fn logs_that_restore_different_tables_are_never_equal() {
    let table = |log: &VecDeque<Entry>| {
        let mut table: BTreeMap<_, _> = log
            .iter()
            .map(|one| (one.record.key.clone(), one.record.clone()))
            .collect();
        table.retain(|_, record| record.value.is_some());
        table
    };
    for bits in 0..1_usize << 16 {
        let [source, mirror] = [bits >> 8, bits >> 12].map(|removed| {
            let word = |at: usize| match (removed >> at) & 1 {
                0 => ["a1", "a-", "b1", "b-"][(bits >> (2 * at)) & 3],
                _ => ".",
            };
            [0, 1, 2, 3].map(word).join(" ")
        });
        let case = Case::new(COMPACT, [&source, &mirror]);
        assert_eq!(
            case.tally().is_equal(),
            table(&case.logs[0]) == table(&case.logs[1]),
            "{source} | {mirror}"
        );
    }
}
