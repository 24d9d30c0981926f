//! Carries the library's requests, and reduces each refusal to its status and code.
//!
//! The body of a refusal can repeat the access key or the session token, and the library would quote it in its errors.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use http_body_util::{BodyExt, Limited};
use hyper::{Method, StatusCode};
use klamm_http_client::{Pool, Proxies};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};

use super::Variables;
use super::deadline::Watched;
use super::renewal::Silence;
use crate::buckets::read_text;
use crate::{Cause, OpenError, Settings};

/// The limit for a response other than an object, such as a page of a listing.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
const REFUSAL_BYTES_MAX: usize = 64 << 10;

/// The real network. Tests use a fake [`HttpService`] instead.
pub(crate) struct Network {
    store: Pool,
    /// For the services that hand out credentials on a link-local address, which no proxy can reach.
    link_local: Pool,
}

impl Network {
    pub(crate) fn new(settings: &Settings, variable: &Variables<'_>) -> Result<Network, OpenError> {
        let authorities = settings.ssl_ca_location.as_deref().map(read_text).transpose()?;
        let pool = |proxies| {
            Pool::new(proxies, authorities.as_deref().map(str::as_bytes))
                .map_err(|error| OpenError::bad("bucket_ssl_ca_location", format!("is unusable: {error}")))
        };
        Ok(Network {
            store: pool(Proxies::from_variables(variable))?,
            link_local: pool(Proxies::default())?,
        })
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Network")
    }
}

#[async_trait]
impl HttpService for Network {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let host = request.uri().host().unwrap_or_default();
        let is_link_local = host.starts_with("169.254.") || host.starts_with("[fd00:ec2:");
        let pool = if is_link_local { &self.link_local } else { &self.store };
        let is_object = request.method() == Method::GET && request.uri().query().is_none() && !is_link_local;
        let limit = if is_object { usize::MAX } else { RESPONSE_BYTES_MAX };
        let request = request.map(|body| Watched::new(body).map_err(Into::into).boxed_unsync());
        let response = pool.send(request).await;
        let response = response.map_err(|error| HttpError::new(HttpErrorKind::Request, error))?;
        let interrupted = |error| HttpError::new_boxed(HttpErrorKind::Interrupted, error);
        Ok(response.map(|body| HttpResponseBody::new(Limited::new(body, limit).map_err(interrupted))))
    }
}

/// Turns every response other than a success into a [`Refusal`].
#[derive(Clone, Debug)]
pub(super) struct Transport(pub(super) Arc<dyn HttpService>);

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let server = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type="));
        let response = self.0.call(request).await?;
        if response.status().is_success() && is_listing {
            let (head, body) = response.into_parts();
            let objects = without_odd_keys(&String::from_utf8_lossy(&body.bytes().await?), "Contents", "Key");
            let listing = without_odd_keys(&objects, "CommonPrefixes", "Prefix");
            return Ok(HttpResponse::from_parts(head, listing.into()));
        }
        if response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = Limited::new(body, REFUSAL_BYTES_MAX).collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        let text = String::from_utf8_lossy(&body);
        let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<'));
        let region = head
            .headers
            .get("x-amz-bucket-region")
            .and_then(|value| value.to_str().ok());
        let refusal = Refusal {
            server,
            status: head.status,
            code: code.and_then(|(code, _)| word(code)).unwrap_or_default(),
            region: region.and_then(word),
        };
        Err(HttpError::new(HttpErrorKind::Unknown, refusal))
    }
}

/// Removes the elements that the library would reject together with their whole listing, such as the key `prefix//x`.
fn without_odd_keys(listing: &str, element: &str, field: &str) -> String {
    let [open, close, field] = [format!("<{element}>"), format!("</{element}>"), format!("<{field}>")];
    let mut parts = listing.split(&open);
    let mut kept = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let key = part.split_once(&field).and_then(|(_, rest)| rest.split('<').next());
        let is_odd = |key: &str| key.contains("&#") || object_store::path::Path::parse(key).is_err();
        match part.split_once(&close).filter(|_| key.is_some_and(is_odd)) {
            Some((_, rest)) => kept.push_str(rest),
            None => kept.extend([open.as_str(), part]),
        }
    }
    kept
}

fn word(text: &str) -> Option<String> {
    let is_plain = text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
    (is_plain && text.len() <= 64).then(|| text.to_owned())
}

#[derive(Debug)]
struct Refusal {
    server: String,
    status: StatusCode,
    code: String,
    region: Option<String>,
}

impl Refusal {
    fn cause(&self) -> Cause {
        let text = self.to_string();
        // A bare 404 may come from a proxy or the wrong server, and does not prove that an object is missing.
        match (self.status.as_u16(), self.code.as_str()) {
            (404, "NoSuchKey") => Cause::NotFound,
            (404, "NoSuchBucket") => Cause::NoSuchBucket,
            (416, _) => Cause::Short,
            (401 | 403 | 407, _) | (400, "ExpiredToken" | "InvalidToken" | "InvalidIdentityToken") => {
                Cause::Denied(text)
            }
            (501, _) => Cause::Refused(text),
            (408 | 429 | 500.., _) | (_, "RequestTimeout" | "OperationAborted" | "BadDigest") => {
                Cause::Unavailable(text)
            }
            _ => Cause::Refused(text),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} answered {}", self.server, self.status)?;
        if !self.code.is_empty() {
            write!(f, " ({})", self.code)?;
        }
        let is_misdirected = self.status.is_redirection() || self.code == "AuthorizationHeaderMalformed";
        match &self.region {
            Some(region) if is_misdirected => write!(f, "; set bucket_region to {region}"),
            _ => Ok(()),
        }
    }
}

impl Error for Refusal {}

pub(super) fn has_expired_token(error: &object_store::Error) -> bool {
    let first: &(dyn Error + 'static) = error;
    let refusal =
        std::iter::successors(Some(first), |&error| error.source()).find_map(|error| error.downcast_ref::<Refusal>());
    refusal.is_some_and(|refusal| matches!(&*refusal.code, "ExpiredToken" | "TokenRefreshRequired"))
}

/// The cause behind an error of the library.
pub(super) fn cause(error: object_store::Error) -> Cause {
    let first: &(dyn Error + 'static) = &error;
    let chain = || std::iter::successors(Some(first), |&error| error.source());
    if let Some(refusal) = chain().find_map(|error| error.downcast_ref::<Refusal>()) {
        return refusal.cause();
    }
    if let Some(silence) = chain().find_map(|error| error.downcast_ref::<Silence>()) {
        return Cause::Denied(silence.to_string());
    }
    let innermost = chain().last().unwrap_or(first);
    let step = chain().filter_map(|error| error.downcast_ref::<klamm_http_client::Error>());
    match step.last() {
        Some(step) if step.source().is_some() => Cause::Unavailable(format!("{step}: {innermost}")),
        _ => Cause::Unavailable(innermost.to_string()),
    }
}
