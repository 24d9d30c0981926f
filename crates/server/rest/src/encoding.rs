//! Turns the JSON of a key or value into its bytes.

use std::borrow::Cow;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use klamm_client::{Header, ProducerRecord};
use klamm_metadata::config::RecordPart;
use klamm_registry::{Selector, WriterSchema};
use klamm_serdes::json_text::{compact, has_more_values};
use klamm_serdes::{Meter, SchemaType, Stop, prefix};
use klamm_validation::{Effort, header_of};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::Call;
use crate::error::{BAD_REQUEST, BAD_SCHEMA, DATA_MISMATCH, Error, RETRIABLE};
use crate::limits::{ENCODING_TIMEOUT, Limits, Size, VALIDATION_TIMEOUT};

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);
/// After this much encoding, other requests get their turn.
const YIELD_AFTER: Duration = Duration::from_millis(1);
/// The registry stores a schema in one record.
const SCHEMA_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    Binary,
    String,
    Json,
    Avro,
    JsonSchema,
    Protobuf,
}

impl Format {
    pub fn schema_type(self) -> Option<SchemaType> {
        match self {
            Format::Binary | Format::String | Format::Json => None,
            Format::Avro => Some(SchemaType::Avro),
            Format::JsonSchema => Some(SchemaType::Json),
            Format::Protobuf => Some(SchemaType::Protobuf),
        }
    }
}

#[derive(Clone)]
pub struct Encoder {
    pub format: Format,
    pub schema: Option<WriterSchema>,
}

impl Encoder {
    pub fn plain(format: Format) -> Encoder {
        Encoder { format, schema: None }
    }

    /// Finds or registers a schema, which must have the `expected` format.
    pub async fn of_subject(
        call: &Call,
        subject: &str,
        selector: &Selector,
        expected: Option<Format>,
    ) -> Result<Encoder, Error> {
        let select = || async {
            Ok(call
                .proxy
                .registry
                .writer_schema(subject, selector, &*call.caller)
                .await?)
        };
        let schema = call.retrying(select).await?;
        let kind = schema.contract.schema().kind();
        let format = match kind {
            SchemaType::Avro => Format::Avro,
            SchemaType::Json => Format::JsonSchema,
            SchemaType::Protobuf => Format::Protobuf,
        };
        if expected.is_some_and(|expected| expected != format) {
            return Err(Error::new(
                BAD_SCHEMA,
                format!(
                    "schema {} has the type {kind}, and the request names another format",
                    schema.id
                ),
            ));
        }
        Ok(Encoder {
            format,
            schema: Some(schema),
        })
    }

    /// Absent data become a null. So does `null`, unless there is a schema to encode it.
    pub fn encode(&self, data: Option<&RawValue>, limits: &Limits) -> Result<Option<Bytes>, Error> {
        let Some(text) = data.map(RawValue::get) else {
            return Ok(None);
        };
        let bytes = match (&self.schema, self.format) {
            (Some(schema), _) => with_schema(schema, text, limits)?,
            (None, _) if text == "null" => return Ok(None),
            (None, Format::Binary) => BASE64
                .decode(&*string(text, "binary data must be a base64 string")?)
                .map_err(|error| Error::new(BAD_REQUEST, format!("invalid base64: {error}")))?,
            (None, Format::String) => string(text, "the type STRING needs a JSON string")?
                .into_owned()
                .into_bytes(),
            (None, _) => compact(text),
        };
        Ok(Some(bytes.into()))
    }

    /// Moves the prefix of an encoded part into the record's schema headers, if it has any. Readers prefer such a header,
    /// and would take the prefix for a part of the payload.
    pub fn keep_header_framing(&self, part: RecordPart, encoded: &mut Bytes, headers: &mut [Header]) {
        let payload_length = self.schema.as_ref().and_then(|writer| {
            let (_, payload) = writer.contract.schema().split_indexes(prefix::read(encoded)?.1).ok()?;
            Some(payload.len())
        });
        let Some(payload_length) = payload_length else { return };
        let mut prefix = None;
        for header in headers
            .iter_mut()
            .filter(|header| header.key == header_of(part).as_bytes())
        {
            header.value = Some(
                prefix
                    .get_or_insert_with(|| encoded.split_to(encoded.len() - payload_length))
                    .clone(),
            );
        }
    }
}

pub fn inline_schema(kind: SchemaType, text: &str) -> Result<Selector, Error> {
    match text.trim().len() {
        0 => Err(Error::new(BAD_SCHEMA, "the schema is empty")),
        1..=SCHEMA_BYTES_MAX => Ok(Selector::Text(kind, text.to_owned())),
        _ => Err(Error::too_large("the schema", SCHEMA_BYTES_MAX, "bytes")),
    }
}

fn string<'a>(json: &'a str, otherwise: &str) -> Result<Cow<'a, str>, Error> {
    let text = serde_json::from_str(json)
        .map(Cow::Borrowed)
        .or_else(|_| serde_json::from_str(json).map(Cow::Owned));
    text.map_err(|_| Error::new(BAD_REQUEST, otherwise))
}

fn with_schema(writer: &WriterSchema, json: &str, limits: &Limits) -> Result<Vec<u8>, Error> {
    if has_more_values(json.as_bytes(), limits.values) {
        return Err(Error::too_large("the JSON", limits.values, "values"));
    }
    let hint = if json == "null" {
        "; omit the field to write a null"
    } else {
        ""
    };
    let mismatch = |error| {
        Error::new(
            DATA_MISMATCH,
            format!("the JSON does not match schema {}: {error}{hint}", writer.id),
        )
    };
    let schema = writer.contract.schema();
    let payload = schema.from_standard_json(json, limits.record_bytes).map_err(mismatch)?;
    if schema.kind() == SchemaType::Json {
        let deadline = Instant::now() + VALIDATION_TIMEOUT;
        let is_late = || Instant::now() > deadline;
        let meter = Meter::new(&is_late);
        writer
            .contract
            .validate(&[], &payload, &meter, Effort::Full)
            .map_err(|error| match meter.stopped() {
                Some(Stop::Interrupted) => too_slow(VALIDATION_TIMEOUT),
                _ => mismatch(error),
            })?;
    }
    Ok(prefix::write(writer.id, &payload))
}

fn too_slow(limit: Duration) -> Error {
    Error::new(RETRIABLE, format!("encoding took longer than {limit:?}"))
}

/// Accounts for the records of one request while they are encoded. A schema's defaults can make them larger than the body.
pub struct Tally {
    pub total: Size,
    limit: Size,
    pacer: Pacer,
    begun: Instant,
}

impl Tally {
    pub fn new(limit: Size) -> Tally {
        Tally {
            total: Size::default(),
            limit,
            pacer: Pacer::start(),
            begun: Instant::now(),
        }
    }

    pub fn for_v3(limits: Limits) -> Tally {
        Tally::new(Size {
            bytes: limits.record_bytes,
            items: limits.items,
        })
    }

    pub async fn add(&mut self, record: &ProducerRecord) -> Result<(), Error> {
        let size = Size::of(record);
        self.total.bytes += size.bytes;
        self.total.items += size.items;
        if self.total.bytes > self.limit.bytes {
            return Err(Error::too_large("the encoded request", self.limit.bytes, "bytes"));
        }
        if self.total.items > self.limit.items {
            return Err(Error::too_large("the request", self.limit.items, "records and headers"));
        }
        self.pacer.step().await;
        Ok(())
    }

    pub fn check_time(&self) -> Result<(), Error> {
        if self.pacer.yielded - self.begun > ENCODING_TIMEOUT {
            return Err(too_slow(ENCODING_TIMEOUT));
        }
        Ok(())
    }
}

/// Lets other requests run during a long loop.
pub struct Pacer {
    yielded: Instant,
}

impl Pacer {
    pub fn start() -> Pacer {
        Pacer {
            yielded: Instant::now(),
        }
    }

    pub async fn step(&mut self) {
        if self.yielded.elapsed() > YIELD_AFTER {
            tokio::task::yield_now().await;
            self.yielded = Instant::now();
        }
    }
}
