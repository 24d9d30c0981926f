//! A single key, value or header, whole: the bytes, or with `format` the text.
//!
//! A value can be very large, so these responses count towards the limit on open streams.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::Path;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use klamm_client::{Client, ConsumeError, ConsumerConfig, ConsumerRecord, IsolationLevel, Offset, TopicPartition};
use klamm_serdes::prefix::{KEY_HEADER, VALUE_HEADER};

use super::look::Looker;
use super::row::Output;
use super::value::Format;
use super::{Asker, attachment};
use crate::input::Asked;
use crate::refusal::{Refusal, needs};
use crate::streams::{OpenStream, Out, Stop, respond};
use crate::topics::must_exist;

pub async fn part(
    asker: Asker,
    Path((topic, partition, offset, part)): Path<(String, i32, i64, String)>,
    asked: Asked,
) -> Result<Response, Refusal> {
    let open = asker.open()?;
    let record = find(&asker.client, &topic, partition, offset).await?;
    let (payload, header) = match part.as_str() {
        "key" => (&record.key, KEY_HEADER),
        "value" => (&record.value, VALUE_HEADER),
        _ => {
            return Err(Refusal::not_found(format!(
                "A message has a key and a value, but no {part}"
            )));
        }
    };
    let Some(payload) = payload else {
        return Err(Refusal::not_found(format!("The {part} is null")));
    };
    let Some(format) = asked.read::<Format>("format")? else {
        let headers = download(&format!("{topic}-{partition}-{offset}.{part}"));
        return Ok(send(headers, open, payload.clone()).await);
    };
    let mut looker = Looker::new(asker.shared.registry, format, format, None, Output::Json);
    let shown = looker
        .show(Some(payload), &record.headers, header, format, usize::MAX)
        .await;
    let text = shown.map(|shown| shown.text).unwrap_or_default();
    let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"))]);
    Ok(send(headers, open, text.into()).await)
}

pub async fn header(
    asker: Asker,
    Path((topic, partition, offset, index)): Path<(String, i32, i64, usize)>,
) -> Result<Response, Refusal> {
    let open = asker.open()?;
    let record = find(&asker.client, &topic, partition, offset).await?;
    let value = record.headers.get(index).and_then(|header| header.value.clone());
    let value = value.ok_or_else(|| Refusal::not_found(format!("The message has no header {index}, or it is null")))?;
    let headers = download(&format!("{topic}-{partition}-{offset}.header-{index}"));
    Ok(send(headers, open, value).await)
}

fn download(name: &str) -> HeaderMap {
    HeaderMap::from_iter([
        (CONTENT_TYPE, HeaderValue::from_static("application/octet-stream")),
        (CONTENT_DISPOSITION, attachment(name)),
    ])
}

async fn send(headers: HeaderMap, open: OpenStream, payload: Bytes) -> Response {
    let write = async move |mut out: Out| -> Result<Out, Stop> {
        out.write(&payload).await?;
        Ok(out)
    };
    respond(headers, open, write).await
}

async fn find(client: &Client, topic: &str, partition: i32, offset: i64) -> Result<ConsumerRecord, Refusal> {
    let known = must_exist(client, topic).await?;
    if !known.partitions.iter().any(|known| known.partition == partition) {
        return Err(Refusal::not_found(format!("{topic} has no partition {partition}")));
    }
    read_one(client, topic, partition, offset, IsolationLevel::ReadUncommitted).await
}

/// The record with this offset. The partition must exist.
pub async fn read_one(
    client: &Client,
    topic: &str,
    partition: i32,
    offset: i64,
    isolation: IsolationLevel,
) -> Result<ConsumerRecord, Refusal> {
    let key = TopicPartition::new(topic, partition);
    let one = ConsumerConfig {
        isolation,
        partition_fetch_bytes_max: 1,
        poll_records_max: 1,
        fetch_wait_max: Duration::ZERO,
        ..ConsumerConfig::default()
    };
    let missing = || Refusal::not_found(format!("{key} has no message with offset {offset}"));
    let mut fetched = client.fetch(&[(key.clone(), Offset(offset))].into(), &one).await?;
    let found = match fetched.remove(&key) {
        Some(Err(ConsumeError::OffsetOutOfRange { .. })) | None => return Err(missing()),
        Some(found) => found.map_err(needs("Read"))?.records.into_iter().next(),
    };
    found.filter(|record| record.offset.0 == offset).ok_or_else(missing)
}
