//! What requests have in common: path, query, permissions, body and answer.

use std::collections::HashMap;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::rejection::{BytesRejection, PathRejection};
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::header::{ACCEPT, CONTENT_TYPE, HeaderValue, USER_AGENT};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use klamm_body::json::Object;
use klamm_serdes::SchemaType;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::content::{Metadata, Reference, RuleSet, count_values};
use crate::error::RegistryError;
use crate::permits::Permits;
use crate::registry::Registry;
use crate::state::decide::Which;
use crate::state::{Filter, Found, State};
use crate::subject::{self, DEFAULT_CONTEXT};

const CONTENT: HeaderValue = HeaderValue::from_static("application/vnd.schemaregistry.v1+json");
const JSON: HeaderValue = HeaderValue::from_static("application/json");
/// A value of three bytes can take hundreds once it is parsed. The schema is a single string, so it counts once.
const BODY_VALUES_MAX: usize = 20_000;

pub type Answer = Result<Response, RegistryError>;

/// A request without its body.
pub struct Call {
    pub registry: Arc<Registry>,
    pub permits: Arc<dyn Permits>,
    path: HashMap<String, String>,
    query: Vec<(String, String)>,
    may_be_old_java: bool,
}

impl FromRequestParts<Arc<Registry>> for Call {
    type Rejection = RegistryError;

    async fn from_request_parts(parts: &mut Parts, registry: &Arc<Registry>) -> Result<Call, RegistryError> {
        let permits = parts.extensions.get::<Arc<dyn Permits>>().cloned();
        let permits = permits.ok_or_else(|| RegistryError::Forbidden {
            what: "use the schema registry".to_owned(),
        })?;
        let bad = |reason| RegistryError::BadRequest { reason };
        let path = match Path::<HashMap<String, String>>::from_request_parts(parts, registry).await {
            Ok(Path(path)) => path,
            Err(PathRejection::MissingPathParams(_)) => HashMap::new(),
            Err(error) => return Err(bad(error.body_text())),
        };
        let query = Query::<Vec<(String, String)>>::try_from_uri(&parts.uri);
        let Query(query) = query.map_err(|error| bad(error.body_text()))?;
        Ok(Call {
            registry: Arc::clone(registry),
            permits,
            may_be_old_java: may_be_old_java(parts, &query),
            path,
            query,
        })
    }
}

/// Confluent's Java clients up to 6.1.1 fail on unknown fields. No Java client states its version, but newer ones reveal
/// themselves by a header, or by parameters and paths that the old ones lack.
fn may_be_old_java(parts: &Parts, query: &[(String, String)]) -> bool {
    let agent = parts.headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok());
    agent.is_some_and(|agent| agent.contains("Java/"))
        && !parts.headers.contains_key("confluent-accept-unknown-properties")
        && !query
            .iter()
            .any(|(name, _)| matches!(name.as_str(), "normalize" | "subject" | "format"))
        && !parts.uri.path().contains("/schemas/guids/")
}

impl Call {
    pub fn part(&self, name: &str) -> &str {
        self.path.get(name).map_or("", String::as_str)
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let named = self.query.iter().filter(move |(given, _)| given == name);
        named.map(|(_, value)| value.as_str())
    }

    pub fn parameter(&self, name: &str) -> Option<&str> {
        let named = self.query.iter().find(|(given, _)| given == name);
        named.map(|(_, value)| value.as_str())
    }

    /// Python programs write `True` and `False`.
    pub fn flag(&self, name: &str) -> bool {
        self.parameter(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub fn filter(&self) -> Filter {
        match (self.flag("deletedOnly"), self.flag("deleted")) {
            (true, _) => Filter::OnlyDeleted,
            (false, true) => Filter::WithDeleted,
            (false, false) => Filter::Present,
        }
    }

    /// The part of a list that `offset` and `limit` ask for.
    pub fn page<T>(&self, all: impl IntoIterator<Item = T>) -> Vec<T> {
        let number = |name| self.parameter(name).and_then(|value| value.parse::<usize>().ok());
        let limit = number("limit").filter(|limit| *limit > 0);
        let all = all.into_iter().skip(number("offset").unwrap_or(0));
        all.take(limit.unwrap_or(usize::MAX)).collect()
    }

    /// The context that stands in the path before everything else.
    pub fn context(&self) -> Result<String, RegistryError> {
        let Some(named) = self.path.get("context") else {
            return Ok(DEFAULT_CONTEXT.to_owned());
        };
        subject::context(named).ok_or_else(|| RegistryError::BadRequest {
            reason: format!("{named:?} is not a context"),
        })
    }

    /// A subject that the request names, in the context of the path unless it has one itself.
    pub fn in_context(&self, name: &str) -> Result<String, RegistryError> {
        Ok(subject::beside(&subject::join(&self.context()?, ""), name))
    }

    /// The subject in the path, or the one that it is an alias of.
    pub fn subject(&self, state: &State) -> Result<String, RegistryError> {
        Ok(state.aliased(&self.in_context(self.part("subject"))?))
    }

    pub fn version(&self) -> Result<Which, RegistryError> {
        Which::parse(self.part("version"))
    }

    pub fn check_read(&self, subject: &str) -> Result<(), RegistryError> {
        if self.permits.may_read(subject) {
            Ok(())
        } else {
            Err(RegistryError::Forbidden {
                what: format!("read the subject '{subject}'"),
            })
        }
    }

    pub fn check_write(&self, subject: &str) -> Result<(), RegistryError> {
        if self.permits.may_write(subject) {
            Ok(())
        } else {
            Err(RegistryError::Forbidden {
                what: format!("change the subject '{subject}'"),
            })
        }
    }

    pub fn check_manage(&self, state: &State, subject: &str) -> Result<(), RegistryError> {
        let checked = self.permits.check_manage(subject, &state.aliases_of(subject));
        checked.map_err(|needed| RegistryError::Forbidden {
            what: format!("change the subject '{subject}': this requires {needed}"),
        })
    }

    /// The version as an answer shows it, with its text in the format that the request wants.
    pub async fn describe(&self, state: &Arc<State>, found: &Found) -> Result<VersionResponse, RegistryError> {
        let mut content = found.version.content.clone();
        if self.parameter("format") == Some("serialized") {
            let schema = self.registry.parsed(Arc::clone(state), found.clone()).await?;
            content.schema = schema.serialized().unwrap_or(content.schema);
        }
        let is_full = !self.needs_short_answer(found);
        Ok(VersionResponse {
            subject: Some(found.subject.to_string()),
            version: Some(found.number),
            id: Some(found.version.id),
            guid: is_full.then(|| found.version.guid.to_string()),
            schema_type: (is_full || content.schema_type != SchemaType::Avro).then(|| content.schema_type.to_string()),
            schema: content.schema,
            references: content.references,
            metadata: content.metadata,
            rule_set: content.rule_set,
            deleted: is_full && found.version.deleted,
            max_id: None,
            warnings: Vec::new(),
        })
    }

    /// Metadata and rules are never withheld: a newer client would silently skip rules such as encryption.
    pub fn needs_short_answer(&self, found: &Found) -> bool {
        let content = &found.version.content;
        self.may_be_old_java && content.metadata.is_none() && content.rule_set.is_none()
    }
}

/// A version in an answer.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct VersionResponse {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_type: Option<String>,
    pub schema: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<RuleSet>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_id: Option<u32>,
    /// Only after a registration.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A body in JSON, under any of the names that clients have for it.
pub struct Json<T>(pub T);

impl<T: DeserializeOwned> FromRequest<Arc<Registry>> for Json<T> {
    type Rejection = Response;

    async fn from_request(request: Request, registry: &Arc<Registry>) -> Result<Json<T>, Response> {
        if !is_accepted(request.headers()) {
            let text = "the body must be JSON, with Content-Type: application/vnd.schemaregistry.v1+json";
            return Err(refusal(StatusCode::UNSUPPORTED_MEDIA_TYPE, 415, text));
        }
        let bytes = Bytes::from_request(request, registry).await;
        let bytes = bytes.map_err(|error: BytesRejection| {
            refusal(error.status(), u32::from(error.status().as_u16()), &error.body_text())
        })?;
        if count_values(&bytes) > BODY_VALUES_MAX {
            let text = format!("the body has more than {BODY_VALUES_MAX} JSON values");
            return Err(refusal(StatusCode::PAYLOAD_TOO_LARGE, 413, &text));
        }
        let read = serde_json::from_slice(&bytes).map(|Object(body)| Json(body));
        read.map_err(|error| {
            let reason = format!("reading the body: {error}");
            RegistryError::BadRequest { reason }.into_response()
        })
    }
}

/// Browsers can't send these types to another site without asking it first. Whoever names none is no browser.
fn is_accepted(headers: &HeaderMap) -> bool {
    let Some(given) = headers.get(CONTENT_TYPE) else {
        return true;
    };
    let given = given
        .to_str()
        .unwrap_or_default()
        .split(';')
        .next()
        .unwrap_or_default()
        .trim();
    let known = [
        "application/vnd.schemaregistry.v1+json",
        "application/vnd.schemaregistry+json",
        "application/json",
        "application/octet-stream",
    ];
    known.iter().any(|known| known.eq_ignore_ascii_case(given))
}

impl IntoResponse for RegistryError {
    fn into_response(self) -> Response {
        if matches!(self, RegistryError::Unavailable { .. } | RegistryError::Unusable { .. }) {
            tracing::warn!(error = %self, "a request to the schema registry failed");
        }
        let status = StatusCode::from_u16(self.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        refusal(status, self.code(), &self.to_string())
    }
}

/// Older Java clients accept no other fields than these.
fn refusal(status: StatusCode, code: u32, message: &str) -> Response {
    (status, axum::Json(json!({"error_code": code, "message": message}))).into_response()
}

pub async fn not_found() -> Response {
    refusal(StatusCode::NOT_FOUND, 404, "HTTP 404 Not Found")
}

pub async fn method_not_allowed() -> Response {
    refusal(StatusCode::METHOD_NOT_ALLOWED, 405, "HTTP 405 Method Not Allowed")
}

pub fn answer(value: impl Serialize) -> Answer {
    Ok(axum::Json(value).into_response())
}

/// A body that is already encoded, such as the text of a schema.
pub fn raw(body: impl Into<Body>) -> Answer {
    let body: Body = body.into();
    Ok(([(CONTENT_TYPE, JSON)], body).into_response())
}

/// Gives JSON the name that the client prefers.
pub async fn name_content(request: Request, next: Next) -> Response {
    let accepted = request
        .headers()
        .get(ACCEPT)
        .and_then(|accepted| accepted.to_str().ok());
    let plain =
        accepted.is_some_and(|accepted| accepted.contains("application/json") && !accepted.contains("schemaregistry"));
    let mut response = next.run(request).await;
    if !plain && response.headers().get(CONTENT_TYPE) == Some(&JSON) {
        response.headers_mut().insert(CONTENT_TYPE, CONTENT);
    }
    response
}
