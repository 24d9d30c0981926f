//! Passes libFuzzer's inputs to the parser that the variable `TARGET` names.

#![no_main]

mod bodies;
#[path = "../../../crates/base/record/tests/record/exercise.rs"]
mod record;
mod schemas;
#[path = "../../../crates/base/security/tests/untrusted/exercise.rs"]
mod security;

use std::sync::LazyLock;

use klamm_serdes::SchemaType;

static TARGET: LazyLock<fn(&[u8])> = LazyLock::new(|| match &*std::env::var("TARGET").unwrap_or_default() {
    "messages" => klamm_wire::testing::fuzz_one,
    "batches" => batches,
    "logins" => security::message,
    "certificates" => certificates,
    "avro" => |input| schemas::exercise(SchemaType::Avro, input),
    "protobuf" => |input| schemas::exercise(SchemaType::Protobuf, input),
    "json-schema" => |input| schemas::exercise(SchemaType::Json, input),
    "bodies" => bodies::exercise,
    other => panic!("unknown TARGET {other:?}"),
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| TARGET(input));

/// A client computes its own checksum, which a mutation would hardly ever get right.
fn batches(input: &[u8]) {
    const CHECKSUM: std::ops::Range<usize> = 17..21;
    let mut input = input.to_vec();
    if let Some(covered) = input.get(CHECKSUM.end..) {
        let checksum = klamm_record::crc32c(covered);
        input[CHECKSUM].copy_from_slice(&checksum.to_be_bytes());
    }
    record::exercise(&input.into());
}

fn certificates(input: &[u8]) {
    let path = std::env::temp_dir().join(format!("klamm-fuzz-{}.pem", std::process::id()));
    let _ = security::file(&path, input);
    security::certificate(input);
}
