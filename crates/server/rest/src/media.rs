//! REST Proxy's media types, and responses in them.

use axum::http::header::{ACCEPT, CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;

use crate::encoding::Format;
use crate::error::{Error, NOT_ACCEPTABLE, WRONG_MEDIA_TYPE};
use crate::memory::Reservation;

pub const JSON: &str = "application/json";
const V2: &str = "application/vnd.kafka.v2+json";

/// The format of the keys and values in a v2 request. `application/json` names none, and `"test"` is valid base64.
pub fn format(headers: &HeaderMap) -> Result<Format, Error> {
    let given = content_type(headers);
    embedded_format(&given).ok_or_else(|| {
        unsupported(
            &given,
            "application/vnd.kafka.FORMAT.v2+json, with json, binary, avro, jsonschema or protobuf as the FORMAT",
        )
    })
}

/// A web form cannot send this type, which also protects old browsers that omit `Origin`.
pub fn require_json(headers: &HeaderMap) -> Result<(), Error> {
    match content_type(headers).as_str() {
        JSON => Ok(()),
        given => Err(unsupported(given, JSON)),
    }
}

fn unsupported(given: &str, expected: &str) -> Error {
    Error::new(
        WRONG_MEDIA_TYPE,
        format!("the Content-Type {given:?} is not supported; use {expected}"),
    )
}

fn content_type(headers: &HeaderMap) -> String {
    essence(
        headers
            .get(CONTENT_TYPE)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default(),
    )
}

/// A media type without its parameters.
fn essence(text: &str) -> String {
    text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// Version 1 has the same requests, and the version is optional.
fn embedded_format(media_type: &str) -> Option<Format> {
    let name = media_type
        .strip_prefix("application/vnd.kafka")?
        .strip_suffix("+json")?;
    match name.strip_suffix(".v2").or(name.strip_suffix(".v1")).unwrap_or(name) {
        "" | ".binary" => Some(Format::Binary),
        ".json" => Some(Format::Json),
        ".avro" => Some(Format::Avro),
        ".jsonschema" => Some(Format::JsonSchema),
        ".protobuf" => Some(Format::Protobuf),
        _ => None,
    }
}

/// The media type of a v2 response.
pub fn accepted(headers: &HeaderMap) -> Result<&'static str, Error> {
    let lists = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let mut offers = lists.flat_map(|list| list.split(',')).map(essence);
    let chosen = offers.find_map(|offer| match offer.as_str() {
        JSON | "*/json" => Some(JSON),
        "" | "*/*" | "application/*" => Some(V2),
        other => embedded_format(other).map(|_| V2),
    });
    let chosen = chosen.or((!headers.contains_key(ACCEPT)).then_some(V2));
    chosen.ok_or_else(|| Error::new(NOT_ACCEPTABLE, format!("the Accept header must allow {V2} or {JSON}")))
}

/// The memory stays reserved until the client has read the response.
pub fn respond(status: StatusCode, body: &impl Serialize, mut memory: Option<Reservation>) -> Response {
    struct Held(
        Vec<u8>,
        #[expect(dead_code, reason = "released with the bytes")] Option<Reservation>,
    );

    impl AsRef<[u8]> for Held {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    let bytes = to_json(body);
    if let Some(memory) = &mut memory {
        memory.shrink_to(bytes.capacity());
    }
    with_status(status, Bytes::from_owner(Held(bytes, memory)))
}

pub fn with_status(status: StatusCode, body: impl IntoResponse) -> Response {
    let mut response = (status, body).into_response();
    if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
        response
            .headers_mut()
            .insert(RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

pub fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("responses have only string keys")
}
