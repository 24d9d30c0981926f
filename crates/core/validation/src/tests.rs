//! Verdicts on batches, against a fixed set of schemas.

use std::sync::Arc;

use klamm_metadata::config::{SubjectStrategy, ValidationConfig};
use klamm_record::{BatchBuilder, BatchOptions, CheckRules, Header, RecordBlock};
use klamm_serdes::prefix::{self, SchemaId, VALUE_HEADER};
use klamm_serdes::{Schema, SchemaType};
use klamm_types::Timestamp;

use super::*;

/// The position of a schema is its id.
const SCHEMAS: [(&str, SchemaType, &str); 5] = [
    (
        "t-value",
        SchemaType::Avro,
        r#"{"type":"record","name":"R","fields":[{"name":"tags","type":{"type":"array","items":"string"}},
        {"name":"next","type":["null","R"]}]}"#,
    ),
    ("t-value", SchemaType::Avro, r#"{"type":"array","items":"null"}"#),
    (
        "A",
        SchemaType::Protobuf,
        r#"syntax = "proto3"; message A { string secret = 1; } message B {}"#,
    ),
    ("t-value", SchemaType::Json, r#"{"items":{"required":["id"]}}"#),
    ("t-value", SchemaType::Avro, r#""bytes""#),
];

struct Fixed;

impl Snapshot for Fixed {
    fn has_subject(&self, _: &str) -> bool {
        true
    }

    fn has_live_subject(&self, _: &str) -> bool {
        true
    }

    fn membership(&self, subject: &str, id: SchemaId) -> Option<Membership> {
        (find(id)?.0 == subject).then_some(Membership::Direct)
    }

    fn contract(&self, _: Option<&str>, id: SchemaId, _: Effort) -> Result<Result<Arc<Contract>, String>, Undecided> {
        let (_, kind, text) = find(id).ok_or(Undecided::UnknownSchema)?;
        Ok(Ok(Arc::new(Contract::new(
            Schema::parse(kind, text, &[]).unwrap(),
            &[],
        ))))
    }
}

fn find(id: SchemaId) -> Option<(&'static str, SchemaType, &'static str)> {
    (0..)
        .zip(SCHEMAS)
        .find_map(|(number, schema)| (id == SchemaId::Id(number)).then_some(schema))
}

fn judge(strategy: SubjectStrategy) -> Judge<'static> {
    Judge {
        topic: "t",
        config: ValidationConfig {
            value: Some(strategy),
            checks_payload: true,
            ..ValidationConfig::default()
        },
        snapshot: &Fixed,
        is_current: true,
        reads_all_schemas: true,
        effort: Effort::Full,
        listed_max: 100,
        detailed_max: 100,
    }
}

/// A value, and the values of its schema id headers.
type Record = (Option<Vec<u8>>, Vec<Vec<u8>>);

fn framed(id: u32, payload: &[u8]) -> Record {
    (Some(prefix::write(id, payload)), Vec::new())
}

fn block(records: impl IntoIterator<Item = Record>) -> RecordBlock {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for (value, headers) in records {
        let headers = Vec::from_iter(headers.into_iter().map(|id| Header::new(VALUE_HEADER, id)));
        builder.append(Timestamp(0), None, value.as_deref(), &headers).unwrap();
    }
    builder
        .build()
        .unwrap()
        .check_and_keep(&CheckRules::produced(), usize::MAX)
        .unwrap()
        .1
}

/// Judges the records as one batch. Each comes with the end of its message, which is empty for a valid record.
fn expect(judge: &Judge<'_>, cases: &[(Record, &str)]) {
    let verdict = judge
        .judge(&block(cases.iter().map(|case| case.0.clone())), &|| false)
        .unwrap();
    for (index, (_, expected)) in (0..).zip(cases) {
        let found = verdict.violations.iter().find(|violation| violation.index == index);
        let found = found.map_or("", |violation| violation.detail.as_deref().unwrap());
        assert!(
            found.ends_with(expected) && found.is_empty() == expected.is_empty(),
            "record {index}: {found}"
        );
        assert!(found.len() < 500);
    }
}

#[test]
fn every_bad_record_is_named_with_its_field_and_cause() {
    let id = |id| prefix::write(id, &[]);
    let cases = [
        ((None, vec![id(9)]), ""),
        (
            (Some(vec![]), vec![]),
            "the value has no schema id; use a schema registry serialiser",
        ),
        (framed(0, b"\x02\x02a\0\0"), ""),
        (
            framed(0, b"\0\x02\x02\x02\xff\0\0"),
            "schema 0: next.tags[0]: the string is not valid UTF-8",
        ),
        (framed(0, b"\x01\x04\x02a\0\0"), ""),
        (
            framed(0, b"\x01\x06\x02a\0\0"),
            "tags: a block declares 3 bytes and has 2",
        ),
        (framed(2, b"\0"), "schema 2 is not registered under the subject t-value"),
        (framed(3, br#"[{"id":1},{}]"#), r#"/1: "id" is a required property"#),
        (framed(4, b"no length"), ""),
        ((Some(vec![0, 0]), vec![id(9), id(0)]), ""),
        (
            (framed(0, b"\0\0").0, vec![id(9)]),
            "schema 9 is not registered under the subject t-value",
        ),
        (
            (Some(vec![0, 0]), vec![id(0), id(9)]),
            "schema 9 is not registered under the subject t-value",
        ),
        ((Some(vec![0, 0]), vec![vec![7]]), "does not contain a schema id"),
    ];
    expect(&judge(SubjectStrategy::TopicName), &cases);
}

#[test]
fn message_indexes_select_the_record_name() {
    let cases = [
        ((Some(vec![]), vec![prefix::write(2, &[])]), ""),
        (framed(2, b"\x02\x02"), "the subject that RecordNameStrategy requires"),
        (framed(2, b"\0\x0a\x01a\x10\x01"), ""),
        (framed(2, b"\x02\x02"), "the subject that RecordNameStrategy requires"),
        ((Some(vec![]), vec![prefix::write(2, &[0])]), ""),
        (
            framed(2, b"\0\x08\x01"),
            "secret: the wire type does not match the field's type",
        ),
    ];
    let mut judge = judge(SubjectStrategy::RecordName);
    expect(&judge, &cases);
    judge.reads_all_schemas = false;
    expect(
        &judge,
        &[(framed(2, b"\0\x08\x01"), "the value does not match schema 2")],
    );
}

#[test]
fn work_is_limited_for_each_record_alone() {
    let cases = [
        (framed(1, b"\xfe\xff\xff\xff\xff\x7f\0"), "to be validated"),
        // As JSON, these 65,536 nulls would exceed the output limit of the decoder.
        (framed(1, b"\x80\x80\x08\0"), ""),
        (framed(0, &b"\0\x02".repeat(100_000)), "to be validated"),
    ];
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    std::thread::scope(|scope| {
        drop(
            thread
                .spawn_scoped(scope, || expect(&judge(SubjectStrategy::TopicName), &cases))
                .unwrap(),
        )
    });
}

#[test]
fn neither_a_stale_snapshot_nor_a_timeout_gives_a_verdict() {
    let judge = Judge {
        is_current: false,
        ..judge(SubjectStrategy::TopicName)
    };
    assert_eq!(
        judge.judge(&block([framed(9, b"")]), &|| false),
        Err(Undecided::UnknownSchema)
    );
    let json = format!("[{}0]", "0,".repeat(3000));
    for record in [framed(1, b"\x80\x80\x08\0"), framed(3, json.as_bytes())] {
        let polls = std::cell::Cell::new(0);
        let after_first_poll = || polls.replace(1) > 0;
        assert_eq!(
            judge.judge(&block([record]), &after_first_poll),
            Err(Undecided::NeedsEffort)
        );
    }
}

#[test]
fn a_long_list_of_violations_is_cut_but_counted() {
    let judge = Judge {
        listed_max: 3,
        detailed_max: 1,
        ..judge(SubjectStrategy::TopicName)
    };
    let verdict = judge.judge(&block(vec![framed(9, b""); 10]), &|| false).unwrap();
    let detailed = Vec::from_iter(verdict.violations.iter().map(|violation| violation.detail.is_some()));
    assert_eq!(detailed, [true, false, false]);
    assert!(verdict.summary().unwrap().contains("record 0 of the batch and 9 more"));
}
