//! An input has up to three parts: a schema, a value as JSON, and a payload.

use klamm_serdes::{Meter, Schema, SchemaType, prefix};
use klamm_validation::{Contract, Effort};

const SEPARATOR: u8 = b'~';
const ENCODED_BYTES_MAX: usize = 1 << 20;

pub fn exercise(kind: SchemaType, input: &[u8]) {
    let mut parts = input.splitn(3, |&byte| byte == SEPARATOR);
    let [text, json, payload] = std::array::from_fn(|_| parts.next().unwrap_or_default());
    let _ = prefix::split(payload);
    let Ok(schema) = Schema::parse(kind, &String::from_utf8_lossy(text), &[]) else {
        return;
    };
    for served in [
        Some(schema.text().to_owned()),
        Some(schema.normalized()),
        schema.serialized(),
    ]
    .iter()
    .flatten()
    {
        let again = Schema::parse_stored(kind, served, &[]);
        let again = again.unwrap_or_else(|error| panic!("the registry cannot read its own text: {error}\n{served}"));
        let _ = again.incompatibilities(&schema);
    }

    let contract = Contract::new(schema.clone(), &[]);
    let _ = read(&contract, payload);
    let json = String::from_utf8_lossy(json);
    for encoded in [
        schema.from_json(&json),
        schema.from_standard_json(&json, ENCODED_BYTES_MAX),
    ]
    .iter()
    .flatten()
    {
        let verdict = read(&contract, encoded);
        // Only Avro's encoder checks everything that validation does.
        assert!(
            kind != SchemaType::Avro || verdict.is_ok(),
            "an encoded value is refused: {verdict:?}"
        );
        // The mask keeps a damaged payload close to a valid one while the schema mutates.
        let mask = payload.iter().map(|byte| byte ^ b'0').chain(std::iter::repeat(0));
        let damaged: Vec<u8> = encoded.iter().zip(mask).map(|(byte, mask)| byte ^ mask).collect();
        let _ = read(&contract, &damaged);
    }
}

/// Reads a payload as the console and the broker do. Reaching a limit is not an error.
fn read(contract: &Contract, payload: &[u8]) -> Result<(), klamm_serdes::PayloadError> {
    let _ = contract.schema().to_json(payload);
    let (indexes, payload) = contract.schema().split_indexes(payload)?;
    let _ = contract.schema().record_names(indexes);
    let meter = Meter::new(&|| false);
    let verdict = contract.validate(indexes, payload, &meter, Effort::Full);
    meter.stopped().map_or(verdict, |_| Ok(()))
}
