//! Schema registries on the command line: which one to ask, and how keys and values are shown with its schemas.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use klamm_client::ConsumerRecord;
use klamm_client::schemas::{DecodeError, RecordPart, RegistryError, SchemaRegistry};

use super::security;
use crate::Common;
use crate::failure::Failure;
use crate::same_cluster::SameCluster;
use crate::why::Places;

/// How long `auto` waits for a registry, which may not be there.
const AUTO_MAX: Duration = Duration::from_secs(3);
/// Further errors of records are not told.
const TOLD_MAX: u32 = 5;

#[derive(Clone, Debug, Default, clap::Args)]
pub struct RegistryArgs {
    /// One or more schema registry URLs, as http(s)://HOST:PORT [default: the HTTP ports of the cluster's nodes]. TLS
    /// settings and credentials come from --command-config or --profile.
    #[arg(long, value_name = "URL,…")]
    registry: Option<String>,
}

impl RegistryArgs {
    pub async fn client(&self, common: &Common) -> Result<SchemaRegistry, Failure> {
        let (registry, check) = self.unchecked(common)?;
        if let Some(check) = check {
            check.check_registry().await?;
        }
        Ok(registry)
    }

    /// A registry that the user has named may belong to any cluster, and needs no check.
    fn unchecked(&self, common: &Common) -> Result<(SchemaRegistry, Option<SameCluster>), Failure> {
        if let Some(addresses) = &self.registry {
            return Ok((
                SchemaRegistry::new(addresses, &security(common)?).map_err(refused)?,
                None,
            ));
        }
        let places = Places::default();
        let nodes = places.unchecked(common)?;
        let registry = SchemaRegistry::at_nodes(&nodes.join(","), &security(common)?).map_err(refused)?;
        Ok((registry, Some(SameCluster::new(common, places.client(common)?, nodes)?)))
    }
}

/// The failure of a command, with the exit code that fits.
pub fn refused(error: RegistryError) -> Failure {
    let code = match &error {
        RegistryError::BadAddress { .. } | RegistryError::BadProxy { .. } | RegistryError::Tls(_) => Failure::USAGE,
        error if error.is_retriable() => Failure::UNREACHABLE,
        RegistryError::Refused { .. } => Failure::REFUSED,
        _ => Failure::FAILED,
    };
    Failure::new(code, anyhow::Error::new(error))
}

/// How to show a key or a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum PayloadFormat {
    /// Decode with the record's schema if the registry has it; otherwise print as text.
    #[default]
    Auto,
    /// The raw bytes.
    Text,
    /// JSON on one line.
    Json,
    /// Decode to JSON with the record's Avro, Protobuf or JSON schema.
    #[value(alias = "avro", alias = "protobuf", alias = "json-schema")]
    Schema,
    /// Hexadecimal digits.
    Hex,
    /// Base64 text.
    Base64,
    /// A 4-byte integer, as written by Java's IntegerSerializer.
    Int,
    /// An 8-byte integer, as written by Java's LongSerializer.
    Long,
}

/// Replaces keys and values of records by the text to show.
pub struct Decoder {
    key: PayloadFormat,
    value: PayloadFormat,
    registry: Option<SchemaRegistry>,
    /// Runs at the first record that names a schema.
    check: Option<SameCluster>,
    told: u32,
}

/// Why a key or a value is shown as it is.
#[derive(Debug, thiserror::Error)]
enum Undecoded {
    #[error("expected {0}")]
    Other(&'static str),
    #[error(transparent)]
    Schema(#[from] DecodeError),
    #[error("no schema registry responded within {AUTO_MAX:?}")]
    TimedOut,
    #[error("{0}")]
    OtherCluster(String),
}

impl Decoder {
    pub fn new(
        common: &Common,
        registry: &RegistryArgs,
        (key, value): (PayloadFormat, PayloadFormat),
    ) -> Result<Decoder, Failure> {
        let is_asked_for = registry.registry.is_some() || [key, value].contains(&PayloadFormat::Schema);
        let (registry, check) = match registry.unchecked(common) {
            Ok((registry, check)) => (Some(registry), check),
            Err(error) if is_asked_for => return Err(error),
            // Most topics need no registry.
            Err(_) => (None, None),
        };
        Ok(Decoder {
            key,
            value,
            registry,
            check,
            told: 0,
        })
    }

    /// What can't be decoded stays as it is, and standard error says why.
    pub async fn decode(&mut self, record: &mut ConsumerRecord) {
        for (part, format) in [(RecordPart::Key, self.key), (RecordPart::Value, self.value)] {
            let decoded = match self.text(record, part, format).await {
                Ok(Some(decoded)) => decoded,
                Ok(None) => continue,
                Err(error) => {
                    self.tell(record, part, error);
                    continue;
                }
            };
            match part {
                RecordPart::Key => record.key = Some(decoded),
                RecordPart::Value => record.value = Some(decoded),
            }
        }
    }

    /// `None`: as it is.
    async fn text(
        &mut self,
        record: &ConsumerRecord,
        part: RecordPart,
        format: PayloadFormat,
    ) -> Result<Option<Bytes>, Undecoded> {
        let bytes = match part {
            RecordPart::Key => &record.key,
            RecordPart::Value => &record.value,
        };
        let Some(bytes) = bytes else { return Ok(None) };
        match format {
            PayloadFormat::Text => Ok(None),
            PayloadFormat::Auto => self.auto(record, part).await,
            PayloadFormat::Schema => {
                let registry = self.registry.as_ref().ok_or(DecodeError::NoSchema)?;
                let decoded = registry.decode_json(record, part).await;
                self.check_cluster().await?;
                Ok(decoded?.map(Bytes::from))
            }
            PayloadFormat::Json => plain(format, bytes).ok_or(Undecoded::Other("JSON")).map(Some),
            PayloadFormat::Hex | PayloadFormat::Base64 => Ok(plain(format, bytes)),
            PayloadFormat::Int => plain(format, bytes)
                .ok_or(Undecoded::Other("a 4-byte integer"))
                .map(Some),
            PayloadFormat::Long => plain(format, bytes)
                .ok_or(Undecoded::Other("an 8-byte integer"))
                .map(Some),
        }
    }

    async fn auto(&mut self, record: &ConsumerRecord, part: RecordPart) -> Result<Option<Bytes>, Undecoded> {
        let Some(registry) = &self.registry else {
            return Ok(None);
        };
        let decoded = tokio::time::timeout(AUTO_MAX, registry.decode_json(record, part)).await;
        if !matches!(decoded, Err(_) | Ok(Err(DecodeError::NoSchema))) {
            self.check_cluster().await?;
        }
        match decoded {
            Ok(Ok(decoded)) => Ok(decoded.map(Bytes::from)),
            // Bytes that look like a schema's id need not be one.
            Ok(Err(DecodeError::NoSchema)) => Ok(None),
            Ok(Err(DecodeError::Registry(error))) if error.is_not_found() => Ok(None),
            Ok(Err(DecodeError::Registry(error))) => {
                // It won't be asked again.
                self.registry = None;
                Err(DecodeError::Registry(error).into())
            }
            Ok(Err(error)) => Err(error.into()),
            Err(_) => {
                self.registry = None;
                Err(Undecoded::TimedOut)
            }
        }
    }

    async fn check_cluster(&mut self) -> Result<(), Undecoded> {
        let Some(check) = self.check.take() else { return Ok(()) };
        check.check_registry().await.map_err(|failure| {
            self.registry = None;
            Undecoded::OtherCluster(failure.to_string())
        })
    }

    fn tell(&mut self, record: &ConsumerRecord, part: RecordPart, error: Undecoded) {
        self.told += 1;
        if self.told <= TOLD_MAX {
            let part = match part {
                RecordPart::Key => "key",
                RecordPart::Value => "value",
            };
            let (topic, partition, offset) = (&record.topic, record.partition, record.offset);
            let error = anyhow::Error::new(error);
            eprintln!("klamm: the {part} of {topic}-{partition} at offset {offset} is shown undecoded: {error:#}");
        }
        if self.told == TOLD_MAX {
            eprintln!("klamm: further decoding errors are not reported");
        }
    }
}

/// Formats that need no registry. `None` if the bytes have another one.
pub fn plain(format: PayloadFormat, bytes: &[u8]) -> Option<Bytes> {
    let text = match format {
        PayloadFormat::Json => one_line(bytes)?,
        PayloadFormat::Hex => bytes.iter().map(|byte| format!("{byte:02x}")).collect(),
        PayloadFormat::Base64 => STANDARD.encode(bytes),
        PayloadFormat::Int => i32::from_be_bytes(bytes.try_into().ok()?).to_string(),
        PayloadFormat::Long => i64::from_be_bytes(bytes.try_into().ok()?).to_string(),
        PayloadFormat::Auto | PayloadFormat::Text | PayloadFormat::Schema => return None,
    };
    Some(text.into())
}

/// The same JSON without white space between its parts. Its numbers are not touched.
fn one_line(json: &[u8]) -> Option<String> {
    let text = str::from_utf8(json).ok()?;
    serde_json::from_str::<serde::de::IgnoredAny>(text).ok()?;
    let (mut in_text, mut escaped) = (false, false);
    let kept = text.chars().filter(|letter| {
        match letter {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => in_text = !in_text,
            _ => {}
        }
        in_text || !letter.is_ascii_whitespace()
    });
    Some(kept.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_without_a_registry() {
        let text = |format, bytes: &[u8]| plain(format, bytes).map(|text| String::from_utf8(text.to_vec()).unwrap());
        let expected = |text: &str| Some(text.to_owned());
        let json = "{\n  \"a b\": [1.10, \"\\\" x\\\\\", 12345678901234567890]\n}";
        assert_eq!(
            text(PayloadFormat::Json, json.as_bytes()),
            expected(r#"{"a b":[1.10,"\" x\\",12345678901234567890]}"#)
        );
        assert_eq!(text(PayloadFormat::Json, b"{"), None);
        assert_eq!(text(PayloadFormat::Hex, &[0, 0xab]), expected("00ab"));
        assert_eq!(text(PayloadFormat::Base64, &[0, 0xab]), expected("AKs="));
        assert_eq!(text(PayloadFormat::Int, &(-2i32).to_be_bytes()), expected("-2"));
        assert_eq!(
            text(PayloadFormat::Long, &i64::MAX.to_be_bytes()),
            expected("9223372036854775807")
        );
        assert_eq!(text(PayloadFormat::Long, b"1234"), None);
    }
}
