//! Schemas and payloads that were changed at random: nothing may panic or need much memory.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::{Schema, SchemaType};

/// A schema and a payload that fits it.
const CASES: [(SchemaType, &str, &[u8]); 4] = [
    (
        SchemaType::Avro,
        r#"{"type":"record","name":"a.R","fields":[{"name":"x","type":["null","R","string"],"default":null},
            {"name":"y","type":{"type":"array","items":{"type":"map","values":"long"}},"default":[]},
            {"name":"z","type":{"type":"fixed","name":"F","size":3},"aliases":["w"]}]}"#,
        &[2, 0, 0, 1, 2, 3, 2, 2, 2, b'k', 4, 0, 0, 1, 2, 3],
    ),
    (
        SchemaType::Avro,
        r#"{"type":"record","name":"R","fields":[
            {"name":"d","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
            {"name":"e","type":{"type":"enum","name":"E","symbols":["A","B"],"default":"A"},"default":"B"},
            {"name":"t","type":[{"type":"long","logicalType":"timestamp-micros"},"double","boolean"]}]}"#,
        &[4, 1, 2, 2, 0, 0x80, 0x80, 0x80, 0x10],
    ),
    (
        SchemaType::Json,
        r##"{"type":"object","properties":{"a":{"$ref":"#/definitions/n"},"b":{"type":["string","null"],"pattern":"^x"}},
            "required":["a"],"patternProperties":{"^c":{"maximum":1e2}},"additionalProperties":{"multipleOf":0.1},
            "definitions":{"n":{"anyOf":[{"type":"array","items":{"$ref":"#"}},{"enum":[1,"2"]}]}}}"##,
        br#"{"a": 1, "b": null}"#,
    ),
    (
        SchemaType::Json,
        r##"{"$schema":"https://json-schema.org/draft/2020-12/schema","$ref":"#/$defs/a","minProperties":1,
            "$defs":{"a":{"prefixItems":[true,{"not":{"const":1}}],"items":false,"unevaluatedProperties":{"$ref":"#"}}}}"##,
        b"[]",
    ),
];

/// What breaks programs most often.
const PIECES: [&str; 16] = [
    "{",
    "}",
    "[",
    "]",
    "\"",
    ",",
    ":",
    "null",
    "-1",
    "2147483647",
    "1e999",
    "\"R\"",
    "\"type\"",
    "\"union\"",
    "{}",
    "\\",
];

fn mutate(original: &[u8], random: &mut StdRng) -> Vec<u8> {
    let mut bytes = original.to_vec();
    for _ in 0..random.random_range(1..4) {
        let start = random.random_range(0..=bytes.len());
        let end = random.random_range(start..=bytes.len().min(start + 20));
        let piece = match random.random_range(0..4) {
            0 => Vec::new(),
            1 => vec![random.random()],
            2 => bytes[start..end].repeat(random.random_range(2..4)),
            _ => PIECES[random.random_range(0..PIECES.len())].into(),
        };
        bytes.splice(start..end, piece);
    }
    bytes
}

#[test]
fn nothing_panics_and_results_stay_small() {
    let originals: Vec<Schema> = CASES
        .iter()
        .map(|(kind, text, _)| Schema::parse(*kind, text, &[]).expect(text))
        .collect();
    for (schema, (_, text, payload)) in originals.iter().zip(CASES) {
        let json = schema.to_json(payload).expect(text);
        assert_eq!(schema.from_json(&json).as_deref(), Ok(payload), "{json}");
    }
    let mut random = StdRng::seed_from_u64(24);
    let mut parsed = 0;
    for round in 0..2000 {
        let (kind, text, payload) = CASES[round % CASES.len()];
        let text = String::from_utf8_lossy(&mutate(text.as_bytes(), &mut random)).into_owned();
        let schema = Schema::parse(kind, &text, &[]);
        parsed += usize::from(schema.is_ok());
        let original = &originals[round % CASES.len()];
        let schema = schema.unwrap_or_else(|_| original.clone());
        assert!(schema.text().len() + schema.normalized().len() < 10_000, "{text}");
        assert!(
            schema.incompatibilities(original).len() + original.incompatibilities(&schema).len() < 300,
            "{text}"
        );
        let json = schema.to_json(&mutate(payload, &mut random)).unwrap_or_default();
        assert!(json.len() < 8 << 20, "{text}");
        let json = String::from_utf8_lossy(&mutate(&json.as_bytes()[..json.len().min(1000)], &mut random)).into_owned();
        assert!(schema.from_json(&json).unwrap_or_default().len() < 8 << 20, "{text}");
    }
    assert!(parsed > 100, "only {parsed} of the changed schemas are valid");
}
