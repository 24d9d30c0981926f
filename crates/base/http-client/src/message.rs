//! Requests that can be sent again, and responses whose body is read within limits.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue, USER_AGENT};
use hyper::{HeaderMap, Method, StatusCode, Uri};
use tokio::time::timeout;

use crate::Error;

/// A request with its whole body in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub method: Method,
    pub url: Uri,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// A response whose body has not been read. Dropping the response closes its connection.
#[derive(Debug)]
pub struct Response {
    pub(crate) server: String,
    pub(crate) inner: hyper::Response<Incoming>,
    /// The request was sent without its password, because the connection is not private.
    pub(crate) login_withheld: bool,
}

impl Request {
    pub fn new(method: Method, url: Uri) -> Request {
        let request = Request {
            method,
            url,
            headers: HeaderMap::new(),
            body: Bytes::new(),
        };
        request.header(USER_AGENT, "klamm")
    }

    #[must_use]
    pub fn header(mut self, name: HeaderName, value: &'static str) -> Request {
        self.headers.insert(name, HeaderValue::from_static(value));
        self
    }

    #[must_use]
    pub fn body(self, body: String) -> Request {
        Request {
            body: body.into(),
            ..self
        }
    }

    /// Uses Basic authentication for this request.
    #[must_use]
    pub fn login(mut self, user: &str, password: &str) -> Request {
        self.headers.insert(AUTHORIZATION, basic_login(user, password));
        self
    }

    pub(crate) fn into_hyper(self) -> hyper::Request<Full<Bytes>> {
        let mut request = hyper::Request::new(Full::new(self.body));
        *request.method_mut() = self.method;
        *request.uri_mut() = self.url;
        *request.headers_mut() = self.headers;
        request
    }
}

impl Response {
    pub fn status(&self) -> StatusCode {
        self.inner.status()
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// The body is incomplete or longer than `bytes_max`, or nothing arrives for `pause_max`.
    pub async fn read(mut self, bytes_max: usize, pause_max: Duration) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        loop {
            let data = match timeout(pause_max, self.inner.body_mut().frame()).await {
                // The only other frames are trailers.
                Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
                Ok(None) => return Ok(bytes),
                Ok(Some(Err(cause))) => return Err(Error::Body(self.server, cause)),
                Err(_) => return Err(Error::Stalled(self.server, pause_max)),
            };
            if data.len() > bytes_max - bytes.len() {
                return Err(Error::TooLong(self.server, bytes_max));
            }
            bytes.extend_from_slice(&data);
        }
    }

    /// The response with its headers and a streaming body.
    pub fn into_hyper(self) -> hyper::Response<Incoming> {
        self.inner
    }
}

pub(crate) fn basic_login(user: &str, password: &str) -> HeaderValue {
    let encoded = STANDARD.encode(format!("{user}:{password}"));
    let mut login = HeaderValue::try_from(format!("Basic {encoded}")).expect("Base64 is valid in a header");
    login.set_sensitive(true);
    login
}
