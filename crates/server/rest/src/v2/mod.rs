//! Version 2: the records of a request share a format and their schemas, and none is sent unless all can be encoded.
//!
//! A log shipper's request has tens of thousands of records. Only the first window of them is kept after that check, and
//! the others are encoded again when their turn comes.

mod outcomes;

use std::sync::Arc;

use axum::extract::Request;
use axum::http::header::USER_AGENT;
use axum::response::Response;
use klamm_body::json::{Array, parse};
use klamm_body::v2::{Produce, Record};
use klamm_client::{PartitionId, ProducerRecord};
use klamm_metadata::config::RecordPart;
use klamm_registry::Selector;
use serde_json::value::RawValue;

use crate::encoding::{Encoder, Format, Pacer, Tally, inline_schema};
use crate::error::{Error, INVALID, NO_KEY_SCHEMA, NO_VALUE_SCHEMA};
use crate::limits::{Limits, Size};
use crate::memory::Reservation;
use crate::pipeline::{Pipeline, detached};
use crate::{Call, body, media, subjects};
use outcomes::Outcomes;

/// What the path and the headers say.
struct Target {
    topic: Arc<str>,
    partition: Option<i32>,
    format: Format,
    is_fluent_bit: bool,
}

/// What the records need, before any schema is looked up or registered.
#[derive(Default)]
struct Survey {
    count: usize,
    /// Whether any key, and any value, is not null.
    has_data: [bool; 2],
    /// Compared without its sign, so a negative partition is the highest.
    highest_partition: Option<u32>,
}

struct Writer {
    target: Target,
    key: Encoder,
    value: Encoder,
    limits: Limits,
}

pub async fn produce(call: Call, topic: &str, partition: Option<i32>, request: Request) -> Result<Response, Error> {
    let target = Target {
        topic: topic.into(),
        partition,
        format: media::format(request.headers())?,
        is_fluent_bit: request
            .headers()
            .get(USER_AGENT)
            .is_some_and(|agent| agent == "Fluent-Bit"),
    };
    let limits = call.proxy.limits;
    call.authorize(topic)?;
    let (text, memory) = body::read(&call, request, limits.request_bytes, |bytes| limits.v2_cost_max(bytes)).await?;
    detached(async move { write(&call, target, klamm_body::text(&text)?, memory).await }).await
}

async fn write(call: &Call, target: Target, text: &str, mut memory: Reservation) -> Result<Response, Error> {
    let limits = call.proxy.limits;
    let asked: Produce<'_> = parse(text)?;
    let survey = Survey::of(asked.records.clone(), &target, &limits).await?;
    let writer = Writer::prepare(call, target, &asked, &survey).await?;

    let mut tally = Tally::new(Size {
        bytes: limits.request_bytes,
        items: limits.records,
    });
    let mut records = asked.records.enumerate();
    let mut after_first_window = records.clone();
    let mut first_window = Vec::new();
    let mut largest_bytes = 0;
    while let Some((index, record)) = records.next() {
        let record = writer.encode(index, record)?;
        tally.add(&record).await?;
        tally.check_time()?;
        largest_bytes = largest_bytes.max(Size::of(&record).bytes);
        if tally.total.cost() <= limits.window_bytes {
            memory.grow_to(text.len() + tally.total.bytes).await?;
            first_window.push(record);
            after_first_window = records.clone();
        }
    }
    memory
        .resize(limits.v2_cost(text.len(), tally.total, largest_bytes))
        .await?;

    let schema_ids = [&writer.key, &writer.value].map(|encoder| Some(encoder.schema.as_ref()?.id));
    let mut outcomes = Outcomes::new(survey.count, schema_ids);
    let mut pipeline = Pipeline::new(call, |result| outcomes.push(result));
    for record in first_window {
        pipeline.push(Ok(record)).await;
    }
    let mut pacer = Pacer::start();
    for (index, record) in after_first_window {
        pipeline.push(writer.encode(index, record)).await;
        pacer.step().await;
    }
    pipeline.finish().await;
    Ok(outcomes.respond(call.proxy.settings, writer.target.is_fluent_bit, memory))
}

impl Survey {
    async fn of(records: Array<'_>, target: &Target, limits: &Limits) -> Result<Survey, Error> {
        let mut survey = Survey::default();
        let mut pacer = Pacer::start();
        for (index, text) in records.enumerate() {
            let at = |error: Error| error.at(format_args!("records[{index}]"));
            if index == limits.records {
                return Err(Error::too_large("the request", limits.records, "records"));
            } else if text.len() > limits.record_bytes {
                return Err(at(Error::too_large("the record", limits.record_bytes, "bytes")));
            }
            let record: Record<'_> = parse(text).map_err(|error| at(error.into()))?;
            for (has_data, data) in survey.has_data.iter_mut().zip([record.key, record.value]) {
                *has_data |= data.map(RawValue::get).is_some_and(|data| data != "null");
            }
            let partition = target.partition.or(record.partition);
            survey.highest_partition = survey.highest_partition.max(partition.map(i32::cast_unsigned));
            survey.count += 1;
            pacer.step().await;
        }
        if survey.count == 0 {
            return Err(Error::new(INVALID, "records must not be empty"));
        }
        Ok(survey)
    }
}

impl Writer {
    async fn prepare(call: &Call, target: Target, asked: &Produce<'_>, survey: &Survey) -> Result<Writer, Error> {
        let key = selector(target.format, RecordPart::Key, asked, survey)?;
        let value = selector(target.format, RecordPart::Value, asked, survey)?;
        let count = call.partition_count(&target.topic).await?;
        if let Some(unknown) = survey.highest_partition.filter(|&index| index >= count.cast_unsigned()) {
            return Err(Error::unknown_partition(unknown.cast_signed()));
        }
        Ok(Writer {
            key: encoder(call, &target, RecordPart::Key, key).await?,
            value: encoder(call, &target, RecordPart::Value, value).await?,
            target,
            limits: call.proxy.limits,
        })
    }

    fn encode(&self, index: usize, text: &str) -> Result<ProducerRecord, Error> {
        let at = |part| move |error: Error| error.at(format_args!("records[{index}].{part}"));
        let record: Record<'_> = parse(text)?;
        Ok(ProducerRecord {
            partition: self.target.partition.or(record.partition).map(PartitionId),
            key: self.key.encode(record.key, &self.limits).map_err(at("key"))?,
            value: self.value.encode(record.value, &self.limits).map_err(at("value"))?,
            ..ProducerRecord::to(Arc::clone(&self.target.topic))
        })
    }
}

/// `None` if the format has no schemas, or if the part is null in every record.
fn selector(format: Format, part: RecordPart, asked: &Produce<'_>, survey: &Survey) -> Result<Option<Selector>, Error> {
    let (id, text, missing) = match part {
        RecordPart::Key => (asked.key_schema_id, asked.key_schema.as_deref(), NO_KEY_SCHEMA),
        RecordPart::Value => (asked.value_schema_id, asked.value_schema.as_deref(), NO_VALUE_SCHEMA),
    };
    let name = part.name();
    match (format.schema_type(), id, text) {
        (Some(_), Some(id), _) => Ok(Some(Selector::Id(id))),
        (Some(kind), None, Some(text)) => inline_schema(kind, text).map(Some),
        _ if !survey.has_data[part as usize] => Ok(None),
        // Some libraries send an unset field as its zero value.
        (None, None | Some(0), None | Some("")) => Ok(None),
        (None, ..) => Err(Error::new(
            INVALID,
            format!("the request has a {name} schema, so its Content-Type must name avro, jsonschema or protobuf"),
        )),
        (Some(_), None, None) => Err(Error::new(
            missing,
            format!("the request has {name}s, but neither {name}_schema nor {name}_schema_id"),
        )),
    }
}

async fn encoder(call: &Call, target: &Target, part: RecordPart, selector: Option<Selector>) -> Result<Encoder, Error> {
    let Some(selector) = selector else {
        return Ok(Encoder::plain(target.format));
    };
    let subject = subjects::derive(call, &target.topic, part, None, &selector).await?;
    Encoder::of_subject(call, &subject, &selector, Some(target.format)).await
}
