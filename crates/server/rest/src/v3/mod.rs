//! Version 3: each record names its own format and schema, and succeeds or fails alone.

mod backlog;
mod batch;
mod request;
mod stream;

use std::sync::Arc;
use std::time::{Duration, Instant};

use klamm_body::json::{Object, parse};
use klamm_client::{Delivery, PartitionId, ProducerRecord};
use klamm_metadata::config::RecordPart;
use serde::Serialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::encoding::{Encoder, Format};
use crate::error::Error;
use crate::{Call, subjects};
pub use batch::batch;
use request::{Choice, Data, Record};
pub use stream::stream;

/// How long a stream keeps its schema before it looks for a newer version.
const SCHEMA_AGE_MAX: Duration = Duration::from_secs(1);

/// Encodes the records of one request.
pub struct Writer {
    call: Call,
    cluster: Arc<str>,
    topic: Arc<str>,
    /// The latest schema for keys and for values.
    schemas: [Option<(Choice, Encoder, Instant)>; 2],
}

/// The response for a written record.
#[derive(Serialize)]
struct Receipt {
    /// Only in batches.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    /// Only in streams.
    #[serde(skip_serializing_if = "Option::is_none")]
    error_code: Option<u32>,
    cluster_id: String,
    topic_name: String,
    partition_id: i32,
    offset: i64,
    timestamp: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<Encoded>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Encoded>,
}

#[derive(Serialize)]
struct Encoded {
    #[serde(rename = "type")]
    format: Format,
    #[serde(flatten)]
    schema: Option<SchemaVersion>,
    size: usize,
}

#[derive(Serialize)]
struct SchemaVersion {
    subject: String,
    schema_id: u32,
    schema_version: i32,
}

/// How the key and the value were encoded.
type Parts = [Option<Encoded>; 2];

impl Writer {
    pub async fn open(call: Call, cluster: String, topic: &str) -> Result<Writer, Error> {
        call.authorize(topic)?;
        call.partition_count(topic).await?;
        Ok(Writer {
            call,
            cluster: cluster.into(),
            topic: topic.into(),
            schemas: [None, None],
        })
    }

    async fn encode(&mut self, text: &str) -> Result<(ProducerRecord, Parts), Error> {
        let mut asked: Record<'_> = parse(text)?;
        let limits = self.call.proxy.limits;
        let mut record = ProducerRecord {
            partition: asked.partition_id.map(PartitionId),
            timestamp: asked.timestamp()?,
            headers: asked.take_headers(&limits)?,
            ..ProducerRecord::to(Arc::clone(&self.topic))
        };
        let count = self.call.partition_count(&self.topic).await?;
        if let Some(unknown) = asked.partition_id.filter(|index| !(0..count).contains(index)) {
            return Err(Error::unknown_partition(unknown));
        }
        let mut parts = [None, None];
        for (part, data, bytes) in [
            (RecordPart::Key, asked.key, &mut record.key),
            (RecordPart::Value, asked.value, &mut record.value),
        ] {
            let Some(Object(data)) = data else { continue };
            let encoder = self.encoder(part, &data).await.map_err(|error| error.at(part.name()))?;
            *bytes = encoder
                .encode(data.data, &limits)
                .map_err(|error| error.at(part.name()))?;
            if let Some(bytes) = bytes {
                encoder.keep_header_framing(part, bytes, &mut record.headers);
            }
            parts[part as usize] = Some(Encoded {
                format: encoder.format,
                schema: encoder.schema.map(|schema| SchemaVersion {
                    subject: schema.subject.to_string(),
                    schema_id: schema.id,
                    schema_version: schema.version,
                }),
                size: bytes.as_ref().map_or(0, |bytes| bytes.len()),
            });
        }
        Ok((record, parts))
    }

    async fn encoder(&mut self, part: RecordPart, data: &Data<'_>) -> Result<Encoder, Error> {
        let Some(choice) = data.choice()? else {
            return Ok(Encoder::plain(data.format.unwrap_or(Format::Binary)));
        };
        let latest = &mut self.schemas[part as usize];
        if let Some((_, encoder, _)) = latest
            .as_ref()
            .filter(|(known, _, since)| *known == choice && since.elapsed() < SCHEMA_AGE_MAX)
        {
            return Ok(encoder.clone());
        }
        let subject = match &choice.subject {
            Some(subject) => subject.clone(),
            None => subjects::derive(&self.call, &self.topic, part, choice.strategy, &choice.selector).await?,
        };
        let encoder = Encoder::of_subject(&self.call, &subject, &choice.selector, choice.format).await?;
        // An idle stream has no memory reserved for a long schema.
        *latest = choice.is_small().then(|| (choice, encoder.clone(), Instant::now()));
        Ok(encoder)
    }
}

impl Receipt {
    fn new(id: Option<String>, cluster: &str, delivery: &Delivery, [key, value]: Parts) -> Receipt {
        let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(delivery.timestamp.0) * 1_000_000);
        Receipt {
            error_code: id.is_none().then_some(200),
            id,
            cluster_id: cluster.to_owned(),
            topic_name: delivery.topic.to_string(),
            partition_id: delivery.partition.0,
            offset: delivery.offset.0,
            timestamp: time.ok().and_then(|time| time.format(&Rfc3339).ok()),
            key,
            value,
        }
    }
}
