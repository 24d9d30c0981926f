//! The records of the topic `_schemas`, in the format of Confluent's registry: key and value are JSON. The keys are the
//! same byte for byte, so that a topic can be compacted in which both have written.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::content::{Content, or_default};

/// A change of the registry.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "nearly all records are schemas")]
pub enum Record {
    /// A version of a subject; `None` once it is deleted for good.
    Schema {
        subject: Arc<str>,
        version: i32,
        value: Option<Registered>,
    },
    /// All versions up to this one are deleted, but can still be read.
    DeleteSubject {
        subject: Arc<str>,
        through: i32,
    },
    /// Level, alias and so on. `None` as the subject: of all that have no settings of their own.
    Settings {
        subject: Option<String>,
        value: Option<Settings>,
    },
    Mode {
        subject: Option<String>,
        value: Option<Mode>,
    },
    Context {
        context: String,
        exists: bool,
    },
    /// Changes nothing. Fences writers that have not read up to it.
    ///
    /// Confluent's registry writes these too and ignores what they contain. Here it is the highest id that was ever given in
    /// each context: it must not be given again when its schema is deleted for good.
    Fence {
        /// Part of the key. Compaction keeps one record for each subject, and one without a subject.
        subject: Option<String>,
        highest_ids: BTreeMap<String, u32>,
    },
}

/// A registered schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registered {
    pub id: u32,
    pub content: Content,
    pub deleted: bool,
    /// The text has the [`klamm_serdes::MapStyle`] in which the schema was registered. Klamm up to 0.1.4 shortened every
    /// map, so a version without this mark stands for both styles.
    pub keeps_map_style: bool,
}

/// The settings of a subject with their names in JSON, also those that mean nothing here.
pub type Settings = Map<String, Value>;

/// What may be done with schemas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Mode {
    ReadWrite,
    ReadOnly,
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    /// Schemas are registered with given ids and versions, and not compared with others.
    Import,
    /// Of Confluent's registry, when it passes writes on to another one.
    Forward,
}

impl Mode {
    pub fn is_read_only(self) -> bool {
        matches!(self, Mode::ReadOnly | Mode::ReadOnlyOverride)
    }

    pub fn is_import(self) -> bool {
        matches!(self, Mode::Import | Mode::Forward)
    }
}

/// The order of the fields is that of Confluent's registry.
#[derive(Debug, Serialize, Deserialize)]
struct Key {
    keytype: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    version: Option<i32>,
    #[serde(default)]
    magic: i32,
}

#[derive(Serialize, Deserialize)]
struct SchemaValue {
    subject: String,
    version: i32,
    id: u32,
    #[serde(flatten)]
    content: Content,
    #[serde(default, deserialize_with = "or_default")]
    deleted: bool,
    #[serde(default, rename = "klammKeepsMapStyle", skip_serializing_if = "std::ops::Not::not")]
    keeps_map_style: bool,
}

#[derive(Serialize, Deserialize)]
struct DeletedSubject {
    subject: String,
    version: i32,
}

#[derive(Serialize, Deserialize)]
struct ModeValue {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    mode: Mode,
}

#[derive(Serialize)]
struct ContextValue<'a> {
    tenant: &'a str,
    context: &'a str,
}

#[derive(Default, Serialize, Deserialize)]
struct FenceValue {
    #[serde(default, rename = "highestIds")]
    highest_ids: BTreeMap<String, u32>,
}

/// Confluent's name for the only tenant of a registry.
const TENANT: &str = "default";

impl Key {
    fn new(keytype: &str, subject: Option<&str>) -> Key {
        Key {
            keytype: keytype.to_owned(),
            tenant: None,
            context: None,
            subject: subject.map(str::to_owned),
            version: None,
            magic: 0,
        }
    }
}

impl Record {
    /// Key and value for the topic.
    ///
    /// # Errors
    /// None of these values has parts that JSON can't express.
    pub fn to_bytes(&self) -> Result<(Vec<u8>, Option<Vec<u8>>), serde_json::Error> {
        let (key, value) = match self {
            Record::Schema {
                subject,
                version,
                value,
            } => {
                let key = Key {
                    version: Some(*version),
                    magic: 1,
                    ..Key::new("SCHEMA", Some(subject))
                };
                let value = value.as_ref().map(|registered| SchemaValue {
                    subject: subject.to_string(),
                    version: *version,
                    id: registered.id,
                    content: registered.content.clone(),
                    deleted: registered.deleted,
                    keeps_map_style: registered.keeps_map_style,
                });
                (key, value.map(|value| serde_json::to_vec(&value)))
            }
            Record::DeleteSubject { subject, through } => {
                let value = DeletedSubject {
                    subject: subject.to_string(),
                    version: *through,
                };
                let key = Key::new("DELETE_SUBJECT", Some(subject));
                (key, Some(serde_json::to_vec(&value)))
            }
            Record::Settings { subject, value } => {
                let key = Key::new("CONFIG", subject.as_deref());
                let value = value.clone().map(|mut value| {
                    value.extend(subject.clone().map(|subject| ("subject".to_owned(), subject.into())));
                    serde_json::to_vec(&value)
                });
                (key, value)
            }
            Record::Mode { subject, value } => {
                let subject = subject.clone();
                let key = Key::new("MODE", subject.as_deref());
                (key, value.map(|mode| serde_json::to_vec(&ModeValue { subject, mode })))
            }
            Record::Context { context, exists } => {
                let key = Key {
                    tenant: Some(TENANT.to_owned()),
                    context: Some(context.clone()),
                    ..Key::new("CONTEXT", None)
                };
                let value = ContextValue {
                    tenant: TENANT,
                    context,
                };
                (key, exists.then(|| serde_json::to_vec(&value)))
            }
            Record::Fence { subject, highest_ids } => {
                let highest_ids = highest_ids.clone();
                let value = serde_json::to_vec(&FenceValue { highest_ids });
                (Key::new("NOOP", subject.as_deref()), Some(value))
            }
        };
        Ok((serde_json::to_vec(&key)?, value.transpose()?))
    }

    /// Reads a record of the topic. `None` if it means nothing here, such as an association of a topic and a subject.
    ///
    /// # Errors
    /// Key or value is not in the format.
    pub fn read(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, serde_json::Error> {
        let key: Key = serde_json::from_slice(key)?;
        let subject = key.subject;
        Ok(Some(match (key.keytype.as_str(), subject, value) {
            ("SCHEMA", Some(subject), value) => Record::Schema {
                subject: subject.into(),
                version: key.version.unwrap_or_default(),
                value: value.map(read_schema).transpose()?,
            },
            ("DELETE_SUBJECT", Some(subject), Some(value)) => Record::DeleteSubject {
                subject: subject.into(),
                through: serde_json::from_slice::<DeletedSubject>(value)?.version,
            },
            ("CONFIG", subject, value) => Record::Settings {
                subject,
                value: value.map(read_settings).transpose()?,
            },
            ("MODE", subject, value) => Record::Mode {
                subject,
                value: value.map(read_mode).transpose()?,
            },
            ("CONTEXT", _, value) => Record::Context {
                context: key.context.unwrap_or_default(),
                exists: value.is_some(),
            },
            // Those of Confluent's registry have no value.
            ("NOOP", subject, _) => Record::Fence {
                subject,
                highest_ids: value
                    .and_then(|value| serde_json::from_slice::<FenceValue>(value).ok())
                    .unwrap_or_default()
                    .highest_ids,
            },
            _ => return Ok(None),
        }))
    }

    /// What still counts of a record that can't be read, such as a schema of an unknown type: its id is taken, since
    /// messages may name it.
    pub fn remains(key: &[u8], value: &[u8]) -> Option<Record> {
        let key: Key = serde_json::from_slice(key).ok()?;
        let subject = key.subject.filter(|_| key.keytype == "SCHEMA")?;
        let id = serde_json::from_slice::<Value>(value).ok()?.get("id")?.as_u64()?;
        // Ids are Java's integers. A larger one is in no message, and would leave none for other schemas.
        let id = i32::try_from(id).ok()?.cast_unsigned();
        let highest_ids = [(crate::subject::split(&subject).0.to_owned(), id)].into();
        Some(Record::Fence {
            subject: None,
            highest_ids,
        })
    }
}

fn read_schema(value: &[u8]) -> Result<Registered, serde_json::Error> {
    let value: SchemaValue = serde_json::from_slice(value)?;
    Ok(Registered {
        id: value.id,
        content: value.content,
        deleted: value.deleted,
        keeps_map_style: value.keeps_map_style,
    })
}

fn read_settings(value: &[u8]) -> Result<Settings, serde_json::Error> {
    let mut settings: Settings = serde_json::from_slice(value)?;
    settings.remove("subject");
    settings.retain(|_, value| !value.is_null());
    Ok(settings)
}

fn read_mode(value: &[u8]) -> Result<Mode, serde_json::Error> {
    Ok(serde_json::from_slice::<ModeValue>(value)?.mode)
}

#[cfg(test)]
mod tests {
    use klamm_serdes::SchemaType;

    use super::*;

    fn text(record: &Record) -> (String, Option<String>) {
        let (key, value) = record.to_bytes().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (text(key), value.map(text))
    }

    /// Keys as Confluent's registry writes them.
    #[test]
    fn keys_are_the_same_byte_for_byte() {
        let subject: Arc<str> = "orders-value".into();
        let schema = Record::Schema {
            subject: subject.clone(),
            version: 3,
            value: None,
        };
        let expected = r#"{"keytype":"SCHEMA","subject":"orders-value","version":3,"magic":1}"#;
        assert_eq!(text(&schema), (expected.to_owned(), None));
        let key = |record: Record| text(&record).0;
        let deleted = Record::DeleteSubject { subject, through: 3 };
        assert_eq!(
            key(deleted),
            r#"{"keytype":"DELETE_SUBJECT","subject":"orders-value","magic":0}"#
        );
        let settings = |subject: Option<&str>| Record::Settings {
            subject: subject.map(str::to_owned),
            value: None,
        };
        assert_eq!(
            key(settings(Some("s"))),
            r#"{"keytype":"CONFIG","subject":"s","magic":0}"#
        );
        assert_eq!(key(settings(None)), r#"{"keytype":"CONFIG","magic":0}"#);
        let context = Record::Context {
            context: ".test".to_owned(),
            exists: true,
        };
        assert_eq!(
            key(context),
            r#"{"keytype":"CONTEXT","tenant":"default","context":".test","magic":0}"#
        );
        let fence = Record::Fence {
            subject: None,
            highest_ids: BTreeMap::new(),
        };
        assert_eq!(key(fence), r#"{"keytype":"NOOP","magic":0}"#);
    }

    #[test]
    fn a_record_is_read_as_it_was_written() {
        let subject: Arc<str> = "orders-value".into();
        let registered = Registered {
            id: 7,
            keeps_map_style: false,
            content: Content {
                schema_type: SchemaType::Json,
                schema: r#"{"type":"string"}"#.to_owned(),
                references: Vec::new(),
                metadata: None,
                rule_set: None,
            },
            deleted: true,
        };
        let records = [
            Record::Schema {
                subject: subject.clone(),
                version: 3,
                value: Some(registered),
            },
            Record::DeleteSubject { subject, through: 3 },
            Record::Settings {
                subject: None,
                value: Some(Settings::from_iter([("compatibilityLevel".to_owned(), "FULL".into())])),
            },
            Record::Mode {
                subject: Some("s".to_owned()),
                value: Some(Mode::ReadOnlyOverride),
            },
            Record::Context {
                context: ".test".to_owned(),
                exists: false,
            },
            Record::Fence {
                subject: Some(":.:".to_owned()),
                highest_ids: [(".".to_owned(), 7)].into(),
            },
        ];
        for record in records {
            let (key, value) = record.to_bytes().unwrap();
            assert_eq!(Record::read(&key, value.as_deref()).unwrap(), Some(record));
        }
    }

    /// A value of Confluent's registry 5.4, which knew only Avro, and the record by which it finds the end of the topic.
    #[test]
    fn records_of_older_registries_are_read() {
        let key = br#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#;
        let value = br#"{"subject":"s","version":1,"id":1,"schema":"\"string\"","deleted":false}"#;
        let read = Record::read(key, Some(value)).unwrap();
        let Some(Record::Schema { value: Some(value), .. }) = read else {
            panic!("{read:?}");
        };
        assert_eq!((value.content.schema_type, value.id), (SchemaType::Avro, 1));
        let end = Record::read(br#"{"magic":0,"keytype":"NOOP"}"#, None).unwrap();
        assert!(matches!(end, Some(Record::Fence { .. })), "{end:?}");
        assert_eq!(Record::read(br#"{"keytype":"ASSOC","magic":0}"#, None).unwrap(), None);
    }
}
