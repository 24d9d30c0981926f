//! The first byte of an input is the size of the chunks in which the rest arrives.

use klamm_body::json::{Array, parse};
use klamm_body::v2::{Produce, Record};
use klamm_body::{Decoder, Error, Splitter};
use klamm_serdes::json_text;
use serde_json::Value;
use serde_json::value::RawValue;

pub fn exercise(input: &[u8]) {
    let Some((&size, body)) = input.split_first() else {
        return;
    };
    for encoding in ["", "gzip"] {
        let whole = decode(encoding, body, usize::MAX).ok();
        let chunked = decode(encoding, body, usize::from(size).max(1)).ok();
        assert_eq!(whole, chunked, "the text depends on the chunks");
        if let Some(Ok(text)) = whole.as_deref().map(klamm_body::text) {
            read(text.trim_ascii());
        }
    }
}

fn decode(encoding: &str, body: &[u8], chunk_bytes: usize) -> Result<Vec<u8>, Error> {
    let mut decoder = Decoder::new(encoding)?;
    let mut text = Vec::new();
    for mut chunk in body.chunks(chunk_bytes) {
        while !chunk.is_empty() {
            text.extend(decoder.decode(&mut chunk)?);
        }
    }
    text.extend(decoder.finish()?);
    Ok(text)
}

/// Compares our scanners with serde_json.
fn read(text: &str) {
    let end = Splitter::default().feed(text.as_bytes());
    let _ = (
        json_text::depth(text.as_bytes()),
        json_text::has_more_values(text.as_bytes(), 100),
    );
    if let Ok(value) = serde_json::from_str::<Value>(text) {
        assert_eq!(json_text::without_lone_surrogates(text.as_bytes()), text.as_bytes());
        assert_eq!(end.ok(), value.is_object().then_some(Some(text.len())));
        assert_eq!(serde_json::from_slice(&json_text::compact(text)).ok(), Some(value));
    }
    if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(text) {
        let array: Array<'_> = serde_json::from_str(text).expect("an array");
        assert!(array.eq(items.iter().map(|item| item.get())));
    }
    for record in parse::<Produce<'_>>(text)
        .into_iter()
        .flat_map(|request| request.records)
    {
        assert!(parse::<Record<'_>>(record).is_err() || record.starts_with('{'));
    }
}
