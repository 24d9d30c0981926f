//! Writes a message from its texts.

use axum::extract::{Path, State};
use axum::{Extension, Json};
use klamm_client::{Client, Header, PartitionId, Producer, ProducerConfig, ProducerRecord};
use klamm_registry::Registry;
use klamm_serdes::prefix::{self, KEY_HEADER, SchemaId, VALUE_HEADER};
use klamm_serdes::{Schema, SchemaType};
use serde::Deserialize;
use serde_json::{Value, json};

use super::row::time;
use super::value::{self, Format};
use crate::Shared;
use crate::input::{Long, Posted};
use crate::refusal::{Refusal, needs};
use crate::topics::must_exist;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NewMessage {
    partition: Option<i32>,
    key: Option<String>,
    value: Option<String>,
    #[serde(default)]
    headers: Vec<NewHeader>,
    key_format: Option<String>,
    value_format: Option<String>,
    /// Subjects of the registry. The default is the topic's subject, and a schema header takes precedence.
    key_schema: Option<String>,
    value_schema: Option<String>,
}

#[derive(Deserialize)]
struct NewHeader {
    name: String,
    value: Option<String>,
    /// As for a value, so that a header that is not text survives when its message is sent again.
    format: Option<String>,
}

pub async fn write(
    State(shared): State<Shared>,
    Extension(client): Extension<Client>,
    Path(topic): Path<String>,
    Posted(new): Posted<NewMessage>,
) -> Result<Json<Value>, Refusal> {
    // A producer might create it.
    must_exist(&client, &topic).await?;
    let key = Text {
        what: "key",
        schema_header: KEY_HEADER,
        text: new.key,
        format: new.key_format,
        subject: new.key_schema,
    };
    let value = Text {
        what: "value",
        schema_header: VALUE_HEADER,
        text: new.value,
        format: new.value_format,
        subject: new.value_schema,
    };
    let mut headers = new
        .headers
        .into_iter()
        .map(NewHeader::read)
        .collect::<Result<Vec<_>, _>>()?;
    let record = ProducerRecord {
        partition: new.partition.map(PartitionId),
        key: key.read(&shared.registry, &topic, &mut headers).await?.map(Into::into),
        value: value
            .read(&shared.registry, &topic, &mut headers)
            .await?
            .map(Into::into),
        headers,
        ..ProducerRecord::to(topic.as_str())
    };
    let written = producer(&client)?.send(record).await?.await.map_err(needs("Write"))?;
    Ok(Json(json!({
        "partition": written.partition.0,
        "offset": Long(written.offset.0),
        "timestamp": time(written.timestamp.0),
    })))
}

/// Whatever fits into the topic may be written; the broker says what does not.
pub fn producer(client: &Client) -> Result<Producer, Refusal> {
    const REQUEST_BYTES_MAX: usize = 32 << 20;
    let producer = client.producer(ProducerConfig {
        request_size_max: REQUEST_BYTES_MAX,
        ..ProducerConfig::default()
    });
    producer.map_err(|error| Refusal::bad(error.to_string()))
}

/// A key or a value that somebody wrote.
struct Text {
    what: &'static str,
    schema_header: &'static str,
    text: Option<String>,
    format: Option<String>,
    subject: Option<String>,
}

impl Text {
    async fn read(self, registry: &Registry, topic: &str, headers: &mut [Header]) -> Result<Option<Vec<u8>>, Refusal> {
        let Some(text) = self.text else { return Ok(None) };
        let bad = |error: String| Refusal::bad(format!("The {}: {error}", self.what));
        let format = format(self.format.as_deref()).map_err(bad)?;
        let header = headers
            .iter_mut()
            .rfind(|header| header.key == self.schema_header.as_bytes());
        if let (Format::Schema(kind), Some(header)) = (format, header) {
            let advice = |error| {
                bad(format!(
                    "{error}. To use the subject's latest schema, remove the header {}",
                    self.schema_header
                ))
            };
            return encode_for_header(registry, &text, kind, header)
                .await
                .map(Some)
                .map_err(advice);
        }
        let schema = match format {
            Format::Schema(_) => {
                let usual = || format!("{topic}-{}", self.what);
                Some(latest(registry, &self.subject.unwrap_or_else(usual)).await?)
            }
            _ => None,
        };
        value::read(&text, format, schema.as_ref()).map(Some).map_err(bad)
    }
}

/// Readers take the schema from the header, and would read a prefix as part of the payload.
async fn encode_for_header(
    registry: &Registry,
    json: &str,
    kind: SchemaType,
    header: &mut Header,
) -> Result<Vec<u8>, String> {
    let named = header.value.clone().unwrap_or_default();
    let (id, old_indexes) = prefix::split(&named).ok_or("The schema header has no schema id")?;
    let schema = match id {
        SchemaId::Id(id) => registry.schema(id).await,
        SchemaId::Guid(guid) => registry.schema_by_guid(guid).await,
    };
    let schema = schema.map_err(|error| error.to_string())?;
    let encoded = value::encode(json, kind, &schema)?;
    let (indexes, payload) = schema.split_indexes(&encoded).map_err(|error| error.to_string())?;
    if schema
        .record_name(indexes)
        .is_some_and(|name| !schema.record_names(old_indexes).contains(&name))
    {
        header.value = Some([&named[..named.len() - old_indexes.len()], indexes].concat().into());
    }
    Ok(payload.to_vec())
}

async fn latest(registry: &Registry, subject: &str) -> Result<(u32, Schema), Refusal> {
    match registry.latest(subject).await {
        Ok(Some(found)) => Ok(found),
        Ok(None) => Err(Refusal::bad(format!("The registry has no subject {subject}"))),
        Err(error) => Err(Refusal::too_late(error.to_string())),
    }
}

fn format(name: Option<&str>) -> Result<Format, String> {
    name.map_or(Ok(Format::Text), str::parse)
}

impl NewHeader {
    fn read(self) -> Result<Header, Refusal> {
        let bad = |error: String| Refusal::bad(format!("The header {}: {error}", self.name));
        let Some(text) = &self.value else {
            return Ok(Header::null(self.name));
        };
        let format = format(self.format.as_deref()).map_err(bad)?;
        let bytes = value::read(text, format, None).map_err(bad)?;
        Ok(Header::new(self.name, bytes))
    }
}
