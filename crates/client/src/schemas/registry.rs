//! The public [`SchemaRegistry`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use klamm_http_client::{Method, Proxies};
use klamm_serdes::prefix::{SchemaId, uuid_text};
use klamm_serdes::{Reference, Schema, SchemaType};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::error::RegistryError;
use super::http::{Http, Servers};
use crate::Security;

/// Schemas that are remembered. A program that reads more of them begins anew.
const SCHEMAS_MAX: usize = 1000;
/// Bytes that look like an id often aren't one, so an unknown id is remembered, too, for this long.
const UNKNOWN_FOR: Duration = Duration::from_secs(30);
/// All schemas that one needs.
const REFERENCES_MAX: usize = 200;
/// In a part of a path.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A client of a schema registry: Klamm's at the HTTP port of each node, or Confluent's. Cheap to clone; clones share
/// what they have looked up.
///
/// ```no_run
/// use klamm_client::schemas::{NewSchema, SchemaRegistry, SchemaType};
/// use klamm_client::{ConsumerRecord, Producer, ProducerRecord, Security};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Order {
///     customer: String,
///     apples: u32,
/// }
///
/// const ORDER: &str = r#"{"type": "record", "name": "Order", "fields": [
///     {"name": "customer", "type": "string"},
///     {"name": "apples", "type": "int"}
/// ]}"#;
///
/// async fn write(producer: &Producer) -> Result<(), Box<dyn std::error::Error>> {
///     let registry = SchemaRegistry::new("http://localhost:7080", &Security::default())?;
///     let orders = registry.register("orders-value", &NewSchema::new(SchemaType::Avro, ORDER)).await?;
///     let order = Order { customer: "Ada".to_owned(), apples: 7 };
///     producer.send(ProducerRecord::to("orders").value(orders.encode(&order)?)).await?.await?;
///     Ok(())
/// }
///
/// async fn read(registry: &SchemaRegistry, record: &ConsumerRecord) -> Result<(), Box<dyn std::error::Error>> {
///     // `None` is a tombstone.
///     if let Some(order) = registry.decode_value::<Order>(record).await? {
///         println!("{} wants {} apples", order.customer, order.apples);
///     }
///     Ok(())
/// }
/// ```
#[derive(Clone)]
pub struct SchemaRegistry {
    inner: Arc<Inner>,
}

impl fmt::Debug for SchemaRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SchemaRegistry").finish_non_exhaustive()
    }
}

struct Inner {
    http: Http,
    known: Mutex<BTreeMap<SchemaId, Known>>,
}

#[derive(Clone)]
enum Known {
    Schema(Schema),
    /// The registry's words, and when it said them.
    Unknown(String, Instant),
}

/// A schema to register or to look up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewSchema {
    kind: SchemaType,
    text: String,
    references: Vec<SubjectVersion>,
}

/// A schema that another one refers to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SubjectVersion {
    name: String,
    subject: String,
    version: i64,
}

impl NewSchema {
    pub fn new(kind: SchemaType, text: impl Into<String>) -> NewSchema {
        NewSchema {
            kind,
            text: text.into(),
            references: Vec::new(),
        }
    }

    /// The schema refers to another one: by its full name (Avro), its `$ref` (JSON Schema) or its path (Protobuf).
    #[must_use]
    pub fn reference(mut self, name: impl Into<String>, subject: impl Into<String>, version: u32) -> NewSchema {
        self.references.push(SubjectVersion {
            name: name.into(),
            subject: subject.into(),
            version: i64::from(version),
        });
        self
    }

    fn to_json(&self) -> String {
        let text = serde_json::json!({
            "schema": self.text,
            "schemaType": self.kind.to_string(),
            "references": self.references,
        });
        text.to_string()
    }
}

/// A schema with the id under which the registry has it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RegisteredSchema {
    pub id: u32,
    pub schema: Schema,
}

/// A schema as a version of a subject.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SchemaVersion {
    pub subject: String,
    pub version: u32,
    pub registered: RegisteredSchema,
}

/// A schema in answers. Avro, the first type, has no name there.
#[derive(Deserialize)]
struct Found {
    #[serde(default)]
    id: Option<u32>,
    #[serde(default)]
    subject: String,
    #[serde(default)]
    version: u32,
    schema: String,
    #[serde(default, rename = "schemaType")]
    kind: Option<String>,
    #[serde(default)]
    references: Option<Vec<SubjectVersion>>,
}

#[derive(Deserialize)]
struct Registered {
    id: u32,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct Compatible {
    is_compatible: bool,
    #[serde(default)]
    messages: Vec<String>,
}

impl SchemaRegistry {
    /// `addresses`: one or more, separated by commas, as `http://HOST:PORT`, `https://HOST:PORT` or `HOST:PORT`. The
    /// TLS files of `security` are used for `https`; its user and password are sent with each request, also without
    /// TLS.
    ///
    /// Requests to a URL follow redirects, and honour `HTTP_PROXY`, `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY` unless the
    /// host is a loopback address. `HOST:PORT` is taken for a Klamm node, as in [`at_nodes`](Self::at_nodes).
    ///
    /// # Errors
    /// An address is malformed, or a file can't be used.
    pub fn new(addresses: &str, security: &Security) -> Result<SchemaRegistry, RegistryError> {
        SchemaRegistry::at(addresses, security, Servers::Any(Proxies::from_env()))
    }

    /// Like [`new`](Self::new), for the HTTP ports of Klamm's nodes: requests never use a proxy and follow no redirects.
    ///
    /// ```
    /// use klamm_client::Security;
    /// use klamm_client::schemas::SchemaRegistry;
    ///
    /// let registry = SchemaRegistry::at_nodes("http://node-1:7080,http://node-2:7080", &Security::default())?;
    /// # Ok::<(), klamm_client::schemas::RegistryError>(())
    /// ```
    ///
    /// # Errors
    /// An address is malformed, or a file can't be used.
    pub fn at_nodes(addresses: &str, security: &Security) -> Result<SchemaRegistry, RegistryError> {
        SchemaRegistry::at(addresses, security, Servers::Nodes)
    }

    fn at(addresses: &str, security: &Security, servers: Servers) -> Result<SchemaRegistry, RegistryError> {
        let inner = Inner {
            http: Http::new(addresses, security, servers)?,
            known: Mutex::default(),
        };
        Ok(SchemaRegistry { inner: Arc::new(inner) })
    }

    /// Registers a schema as the newest version of a subject, such as `orders-value`. One that the subject has already
    /// keeps its id.
    ///
    /// # Errors
    /// The schema is invalid or incompatible with earlier versions, or the registry can't be reached.
    pub async fn register(&self, subject: &str, schema: &NewSchema) -> Result<RegisteredSchema, RegistryError> {
        Ok(self.register_with_warnings(subject, schema).await?.0)
    }

    /// Like [`register`](SchemaRegistry::register). The warnings name the parts of a JSON Schema that Klamm's payload
    /// validation does not enforce.
    ///
    /// # Errors
    /// As for `register`.
    pub async fn register_with_warnings(
        &self,
        subject: &str,
        schema: &NewSchema,
    ) -> Result<(RegisteredSchema, Vec<String>), RegistryError> {
        let parsed = self
            .parsed(subject, schema.kind, &schema.text, &schema.references)
            .await?;
        let path = format!("/subjects/{}/versions", encoded(subject));
        let Registered { id, warnings } = self.ask(&Method::POST, &path, &schema.to_json()).await?;
        Ok((RegisteredSchema { id, schema: parsed }, warnings))
    }

    /// Looks up a schema that the subject must have already. Programs in production often may not register any.
    ///
    /// # Errors
    /// The subject has no such schema, or the registry can't be reached.
    pub async fn look_up(&self, subject: &str, schema: &NewSchema) -> Result<SchemaVersion, RegistryError> {
        let path = format!("/subjects/{}", encoded(subject));
        let found = self.ask(&Method::POST, &path, &schema.to_json()).await?;
        self.version_of(found).await
    }

    /// The newest version of a subject.
    ///
    /// # Errors
    /// There is no such subject, or the registry can't be reached.
    pub async fn latest(&self, subject: &str) -> Result<SchemaVersion, RegistryError> {
        self.at_version(subject, "latest").await
    }

    /// A version of a subject.
    ///
    /// # Errors
    /// There is no such version, or the registry can't be reached.
    pub async fn version(&self, subject: &str, version: u32) -> Result<SchemaVersion, RegistryError> {
        self.at_version(subject, &version.to_string()).await
    }

    /// The numbers of a subject's versions.
    ///
    /// # Errors
    /// There is no such subject, or the registry can't be reached.
    pub async fn versions(&self, subject: &str) -> Result<Vec<u32>, RegistryError> {
        self.ask(&Method::GET, &format!("/subjects/{}/versions", encoded(subject)), "")
            .await
    }

    /// The numbers of a subject's versions, including soft-deleted ones.
    ///
    /// # Errors
    /// As for [`Self::versions`].
    pub async fn versions_with_deleted(&self, subject: &str) -> Result<Vec<u32>, RegistryError> {
        let path = format!("/subjects/{}/versions?deleted=true", encoded(subject));
        self.ask(&Method::GET, &path, "").await
    }

    /// Soft-deletes one version of a subject, or all versions if `version` is `None`, and returns their numbers. The
    /// schemas remain available by id, so existing records stay readable.
    ///
    /// # Errors
    /// The subject or version does not exist, another schema refers to it, or the registry is unreachable.
    pub async fn delete(&self, subject: &str, version: Option<u32>) -> Result<Vec<u32>, RegistryError> {
        self.delete_with(subject, version, "").await
    }

    /// Erases versions that [`Self::delete`] has soft-deleted. Records that use them can no longer be decoded.
    ///
    /// # Errors
    /// As for [`Self::delete`], or the versions have not been soft-deleted.
    pub async fn delete_permanently(&self, subject: &str, version: Option<u32>) -> Result<Vec<u32>, RegistryError> {
        self.delete_with(subject, version, "?permanent=true").await
    }

    async fn delete_with(&self, subject: &str, version: Option<u32>, query: &str) -> Result<Vec<u32>, RegistryError> {
        let path = format!("/subjects/{}", encoded(subject));
        let Some(version) = version else {
            return self.ask(&Method::DELETE, &format!("{path}{query}"), "").await;
        };
        let path = format!("{path}/versions/{version}{query}");
        Ok(vec![self.ask(&Method::DELETE, &path, "").await?])
    }

    async fn at_version(&self, subject: &str, version: &str) -> Result<SchemaVersion, RegistryError> {
        let path = format!("/subjects/{}/versions/{version}", encoded(subject));
        let found = self.ask(&Method::GET, &path, "").await?;
        self.version_of(found).await
    }

    async fn version_of(&self, found: Found) -> Result<SchemaVersion, RegistryError> {
        let schema = self
            .schema_of(&format!("{} of {}", found.version, found.subject), &found)
            .await?;
        Ok(SchemaVersion {
            subject: found.subject,
            version: found.version,
            registered: RegisteredSchema {
                id: found.id.unwrap_or_default(),
                schema,
            },
        })
    }

    /// The names of all subjects.
    ///
    /// # Errors
    /// The registry can't be reached, or refuses.
    pub async fn subjects(&self) -> Result<Vec<String>, RegistryError> {
        self.ask(&Method::GET, "/subjects", "").await
    }

    /// Why this schema could not become the next version of the subject; nothing if it could.
    ///
    /// # Errors
    /// The schema is invalid, or the registry can't be reached.
    pub async fn incompatibilities(&self, subject: &str, schema: &NewSchema) -> Result<Vec<String>, RegistryError> {
        let path = format!("/compatibility/subjects/{}/versions?verbose=true", encoded(subject));
        let answer: Compatible = self.ask(&Method::POST, &path, &schema.to_json()).await?;
        Ok(if answer.is_compatible {
            Vec::new()
        } else if answer.messages.is_empty() {
            vec!["the registry gave no reason".to_owned()]
        } else {
            answer.messages
        })
    }

    /// The schema with this id. Each is asked for once.
    ///
    /// # Errors
    /// There is no such schema, or the registry can't be reached.
    pub async fn schema(&self, id: u32) -> Result<Schema, RegistryError> {
        self.known(SchemaId::Id(id)).await
    }

    pub(super) async fn known(&self, id: SchemaId) -> Result<Schema, RegistryError> {
        match self.inner.known.lock().get(&id) {
            Some(Known::Schema(schema)) => return Ok(schema.clone()),
            Some(Known::Unknown(message, since)) if since.elapsed() < UNKNOWN_FOR => {
                return Err(RegistryError::Refused {
                    status: 404,
                    code: None,
                    message: message.clone(),
                });
            }
            Some(Known::Unknown(..)) | None => {}
        }
        let (name, path) = match &id {
            SchemaId::Id(number) => (number.to_string(), format!("/schemas/ids/{number}")),
            SchemaId::Guid(bytes) => (uuid_text(bytes), format!("/schemas/guids/{}", uuid_text(bytes))),
        };
        let found = match self.ask::<Found>(&Method::GET, &path, "").await {
            Ok(found) => found,
            Err(error) => {
                if let RegistryError::Refused {
                    status: 404, message, ..
                } = &error
                {
                    self.remember(id, Known::Unknown(message.clone(), Instant::now()));
                }
                return Err(error);
            }
        };
        let schema = self.schema_of(&name, &found).await?;
        self.remember(id, Known::Schema(schema.clone()));
        Ok(schema)
    }

    fn remember(&self, id: SchemaId, known: Known) {
        let mut all = self.inner.known.lock();
        if all.len() >= SCHEMAS_MAX {
            all.clear();
        }
        all.insert(id, known);
    }

    async fn schema_of(&self, name: &str, found: &Found) -> Result<Schema, RegistryError> {
        let bad = |cause| RegistryError::BadSchema {
            schema: name.to_owned(),
            cause,
        };
        let kind = found
            .kind
            .as_deref()
            .map_or(Ok(SchemaType::Avro), str::parse)
            .map_err(bad)?;
        let references = found.references.as_deref().unwrap_or_default();
        self.parsed(name, kind, &found.schema, references).await
    }

    /// Reads a schema, and before it all that it needs.
    async fn parsed(
        &self,
        name: &str,
        kind: SchemaType,
        text: &str,
        references: &[SubjectVersion],
    ) -> Result<Schema, RegistryError> {
        let needed = self.needed(name, references).await?;
        // The registry decides whether the rules for new schemas apply.
        Schema::parse_stored(kind, text, &needed).map_err(|cause| RegistryError::BadSchema {
            schema: name.to_owned(),
            cause,
        })
    }

    /// The schemas that these refer to, each behind those that it needs itself.
    async fn needed(&self, name: &str, references: &[SubjectVersion]) -> Result<Vec<Reference>, RegistryError> {
        let (mut needed, mut seen) = (Vec::new(), BTreeSet::new());
        // The last one is looked at next. It is met twice: first to look up what it needs, and then, with its text, to
        // take it in.
        let mut open: Vec<(SubjectVersion, Option<String>)> = references
            .iter()
            .rev()
            .map(|reference| (reference.clone(), None))
            .collect();
        while let Some((reference, text)) = open.pop() {
            if let Some(text) = text {
                needed.push(Reference {
                    name: reference.name,
                    text,
                });
                continue;
            }
            if !seen.insert((reference.subject.clone(), reference.version)) {
                continue;
            }
            if seen.len() > REFERENCES_MAX {
                return Err(RegistryError::TooManyReferences {
                    schema: name.to_owned(),
                });
            }
            let (subject, version) = (encoded(&reference.subject), reference.version);
            // A schema may outlive the version that it refers to.
            let path = format!("/subjects/{subject}/versions/{version}?deleted=true");
            let found: Found = self.ask(&Method::GET, &path, "").await?;
            open.push((reference, Some(found.schema)));
            let own = found.references.unwrap_or_default();
            open.extend(own.into_iter().rev().map(|reference| (reference, None)));
        }
        Ok(needed)
    }

    async fn ask<T: DeserializeOwned>(&self, method: &Method, path: &str, json: &str) -> Result<T, RegistryError> {
        let answer = self.inner.http.ask(method, path, json).await?;
        serde_json::from_slice(&answer).map_err(RegistryError::BadAnswer)
    }
}

fn encoded(part: &str) -> String {
    utf8_percent_encode(part, ENCODED).to_string()
}

#[cfg(test)]
#[path = "registry_test.rs"]
mod tests;
