//! Version 2: the records of a request share a format and their schemas, and all are encoded before any is sent.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use klamm_client::{Delivery, PartitionId, ProducerRecord};
use klamm_metadata::config::RecordPart;
use klamm_registry::Selector;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::body::{self, List, number, present};
use crate::encoding::{Encoder, Format, Tally, inline_schema};
use crate::error::{Error, INVALID, NO_KEY_SCHEMA, NO_VALUE_SCHEMA, NOT_AUTHORIZED, RETRIABLE};
use crate::{Call, media, subjects};

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with records")]
struct Produce<'a> {
    #[serde(borrow)]
    records: List<Record<'a>>,
    key_schema: Option<String>,
    #[serde(default, deserialize_with = "number")]
    key_schema_id: Option<u32>,
    value_schema: Option<String>,
    #[serde(default, deserialize_with = "number")]
    value_schema_id: Option<u32>,
}

/// A misspelled `value` must not become a tombstone.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with a key or a value")]
struct Record<'a> {
    #[serde(borrow, default, deserialize_with = "present")]
    key: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    #[serde(default, deserialize_with = "number")]
    partition: Option<i32>,
}

#[derive(Serialize)]
struct Produced<'a> {
    offsets: Vec<Outcome<'a>>,
    key_schema_id: Option<u32>,
    value_schema_id: Option<u32>,
}

#[derive(Serialize)]
struct Outcome<'a> {
    partition: Option<i32>,
    offset: Option<i64>,
    error_code: Option<u32>,
    error: Option<&'a str>,
}

pub async fn produce(call: Call, topic: &str, partition: Option<i32>, request: Request) -> Result<Response, Error> {
    let (format, limits) = (media::format(request.headers())?, call.proxy.limits);
    call.authorize(topic)?;
    let (text, mut memory) = body::read(&call, request.into_body()).await?;
    let asked: Produce<'_> = serde_json::from_slice(&text)?;
    let records = asked.records.at_most(limits.items, "records")?;
    if records.is_empty() {
        return Err(Error::new(INVALID, "records must not be empty"));
    }
    let key = selector(
        format,
        RecordPart::Key,
        (asked.key_schema_id, asked.key_schema),
        records.iter().map(|record| record.key),
    )?;
    let value = selector(
        format,
        RecordPart::Value,
        (asked.value_schema_id, asked.value_schema),
        records.iter().map(|record| record.value),
    )?;
    let count = call.partition_count(topic).await?;
    let mut partitions = records.iter().filter_map(|record| partition.or(record.partition));
    if let Some(unknown) = partitions.find(|index| !(0..count).contains(index)) {
        return Err(Error::unknown_partition(unknown));
    }
    let key = encoder(&call, topic, RecordPart::Key, format, key).await?;
    let value = encoder(&call, topic, RecordPart::Value, format, value).await?;
    let (topic, mut tally, mut encoded) = (
        Arc::<str>::from(topic),
        Tally::new(limits),
        Vec::with_capacity(records.len()),
    );
    for (index, record) in records.into_iter().enumerate() {
        let at = |part| move |error: Error| error.at(format_args!("records[{index}].{part}"));
        let record = ProducerRecord {
            partition: partition.or(record.partition).map(PartitionId),
            key: key.encode(record.key, &limits).map_err(at("key"))?,
            value: value.encode(record.value, &limits).map_err(at("value"))?,
            ..ProducerRecord::to(Arc::clone(&topic))
        };
        tally.add(&record, &mut memory).await?;
        encoded.push(record);
    }
    drop(text);
    memory.shrink_to(tally.cost());
    let (outcomes, memory) = call.write(encoded, memory).await?;
    let produced = Produced {
        offsets: outcomes.iter().map(outcome).collect(),
        key_schema_id: key.schema.map(|schema| schema.id),
        value_schema_id: value.schema.map(|schema| schema.id),
    };
    Ok(media::respond(status(&produced.offsets), &produced, Some(memory)))
}

/// `None` if the format has no schemas, or if the part is null in every record.
fn selector<'a>(
    format: Format,
    part: RecordPart,
    given: (Option<u32>, Option<String>),
    data: impl Iterator<Item = Option<&'a RawValue>>,
) -> Result<Option<Selector>, Error> {
    let Some(kind) = format.schema_type() else {
        return Ok(None);
    };
    match given {
        (Some(id), _) => Ok(Some(Selector::Id(id))),
        (None, Some(text)) => inline_schema(kind, &text).map(Some),
        (None, None) if data.flatten().all(|data| data.get() == "null") => Ok(None),
        (None, None) => Err(Error::new(
            if part == RecordPart::Key {
                NO_KEY_SCHEMA
            } else {
                NO_VALUE_SCHEMA
            },
            format!(
                "the request has {0}s, but neither {0}_schema nor {0}_schema_id",
                part.name()
            ),
        )),
    }
}

async fn encoder(
    call: &Call,
    topic: &str,
    part: RecordPart,
    format: Format,
    selector: Option<Selector>,
) -> Result<Encoder, Error> {
    let Some(selector) = selector else {
        return Ok(Encoder::plain(format));
    };
    let subject = subjects::derive(call, topic, part, None, &selector).await?;
    Encoder::of_subject(call, &subject, &selector, Some(format)).await
}

fn outcome(result: &Result<Delivery, Error>) -> Outcome<'_> {
    let (delivery, error) = (result.as_ref().ok(), result.as_ref().err());
    Outcome {
        partition: delivery.map(|delivery| delivery.partition.0),
        offset: delivery.map(|delivery| delivery.offset.0),
        error_code: error.map(|error| error.code),
        error: error.map(|error| &*error.message),
    }
}

/// Some clients read only the status. REST Proxy answers 200 even if every record failed, and those clients lose the records.
fn status(outcomes: &[Outcome<'_>]) -> StatusCode {
    let has = |code| outcomes.iter().any(|outcome| outcome.error_code == code);
    if has(Some(NOT_AUTHORIZED)) {
        StatusCode::FORBIDDEN
    } else if has(Some(RETRIABLE)) && !has(None) {
        StatusCode::SERVICE_UNAVAILABLE
    } else {
        StatusCode::OK
    }
}
