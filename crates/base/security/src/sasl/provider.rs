//! Asks an identity provider for the keys that check tokens, or for a token. Both can stand in a file instead.

use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use klamm_http_client::header::{ACCEPT, CONTENT_TYPE};
use klamm_http_client::{self as http, Method, Proxies, Request, StatusCode, Uri, without_credentials};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::Value;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use super::oauthbearer::is_token;
use crate::Secret;
use crate::tls::{ClientFiles, TlsError, client_config};

/// For everything from the host name to the end of the answer, redirects included.
const TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// Of a provider's own words, which go into a log.
const REASON_CHARS_MAX: usize = 200;

/// Where keys or a token are: `https://…`, `http://…` or `file:///…`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    File(PathBuf),
    /// With or without TLS.
    Http(Uri),
}

/// The text is not the URL of a file or of a web server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a URL of the form https://HOST/PATH, http://HOST/PATH or file:///PATH")]
pub struct BadLocation(pub String);

impl FromStr for Location {
    type Err = BadLocation;

    fn from_str(text: &str) -> Result<Location, BadLocation> {
        let bad = || BadLocation(without_credentials(text));
        if let Some(path) = text.strip_prefix("file://") {
            let path = percent_decode_str(path).decode_utf8().map_err(|_| bad())?;
            return if path.starts_with('/') {
                Ok(Location::File(PathBuf::from(path.into_owned())))
            } else {
                Err(bad())
            };
        }
        let url: Uri = text.parse().map_err(|_| bad())?;
        let has_host = url.host().is_some_and(|host| !host.is_empty());
        if matches!(url.scheme_str(), Some("https" | "http")) && has_host {
            Ok(Location::Http(url))
        } else {
            Err(bad())
        }
    }
}

/// How a program shows an identity provider who it is, to be given a token (RFC 6749, section 4.4).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCredentials {
    pub id: String,
    pub secret: Secret,
    /// What the token is to be good for, in the provider's words.
    pub scope: Option<String>,
}

/// Why there is no answer. None of these texts contains a secret or a token.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("reading {0}")]
    File(PathBuf, #[source] io::Error),
    #[error("preparing TLS")]
    Tls(#[from] TlsError),
    #[error("sending a request to {0}")]
    Connection(String, #[source] io::Error),
    /// A proxy variable is malformed, or a redirect can't be followed.
    #[error("sending a request to {0}")]
    Route(String, #[source] http::Error),
    #[error("{host} answered {status}{reason}")]
    Refused {
        host: String,
        status: StatusCode,
        /// Empty, or the provider's words after a colon.
        reason: String,
    },
    #[error("{0} did not answer within {TIMEOUT:?}")]
    TimedOut(String),
    #[error("{0} has more than {ANSWER_BYTES_MAX} bytes")]
    TooLong(String),
}

impl FetchError {
    /// Whether the same may work later, without anybody changing a setting or a file.
    pub fn may_pass(&self) -> bool {
        match self {
            FetchError::Connection(..) | FetchError::TimedOut(_) => true,
            FetchError::Refused { status, .. } => status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS,
            FetchError::File(..) | FetchError::Tls(_) | FetchError::Route(..) | FetchError::TooLong(_) => false,
        }
    }
}

/// Reads the file, or asks the server. With credentials it is asked for a token. `truststore` has the CAs of the server's
/// certificate; without it, those of the system count. The request honours the proxy variables and follows redirects.
///
/// # Errors
/// There is no answer, or it is a refusal, or it is too long.
pub async fn fetch(
    location: &Location,
    truststore: Option<&Path>,
    credentials: Option<&ClientCredentials>,
) -> Result<Vec<u8>, FetchError> {
    match location {
        Location::File(path) => {
            let read = timeout(TIMEOUT, read(path)).await;
            read.unwrap_or_else(|_| Err(FetchError::TimedOut(path.display().to_string())))
        }
        Location::Http(url) => send(request(url, credentials), truststore, &Proxies::from_env()).await,
    }
}

/// Sends a request, and returns the body of a successful response.
pub(super) async fn send(
    request: Request,
    truststore: Option<&Path>,
    proxies: &Proxies,
) -> Result<Vec<u8>, FetchError> {
    let host = request.url.host().unwrap_or_default().to_owned();
    let answer = timeout(TIMEOUT, Box::pin(ask(request, &host, truststore, proxies))).await;
    answer.unwrap_or(Err(FetchError::TimedOut(host)))
}

async fn read(path: &Path) -> Result<Vec<u8>, FetchError> {
    let failed = |error| FetchError::File(path.to_owned(), error);
    let mut bytes = Vec::new();
    let file = tokio::fs::File::open(path).await.map_err(failed)?;
    let mut file = file.take(ANSWER_BYTES_MAX as u64 + 1);
    file.read_to_end(&mut bytes).await.map_err(failed)?;
    if bytes.len() > ANSWER_BYTES_MAX {
        Err(FetchError::TooLong(path.display().to_string()))
    } else {
        klamm_text::transcode(&bytes).map_err(|error| failed(error.into()))
    }
}

async fn ask(
    request: Request,
    host: &str,
    truststore: Option<&Path>,
    proxies: &Proxies,
) -> Result<Vec<u8>, FetchError> {
    let failed = |error: io::Error| FetchError::Connection(host.to_owned(), error);
    let files = ClientFiles {
        truststore: truststore.map(Path::to_owned),
        keystore: None,
        checks_name: true,
        options: Default::default(),
    };
    let client = if request.url.scheme_str() == Some("http") && truststore.is_none() {
        // Plain HTTP must also work on a system without CA certificates.
        http::Client::default()
    } else {
        // Building the configuration reads files.
        let config = tokio::task::spawn_blocking(move || client_config(&files)).await;
        http::Client::with_tls(config.map_err(|error| failed(io::Error::other(error)))??)
    };
    let unanswered = |error| match error {
        http::Error::TooLong(..) => FetchError::TooLong(format!("the response from {host}")),
        http::Error::BadProxy(_) | http::Error::Redirect(..) => FetchError::Route(host.to_owned(), error),
        _ => failed(error.into()),
    };
    let response = client.send(request, proxies).await.map_err(unanswered)?;
    let status = response.status();
    let body = response.read(ANSWER_BYTES_MAX, TIMEOUT).await.map_err(unanswered)?;
    match status {
        StatusCode::OK => Ok(body),
        _ => Err(FetchError::Refused {
            host: host.to_owned(),
            status,
            reason: reason(&body),
        }),
    }
}

fn request(url: &Uri, credentials: Option<&ClientCredentials>) -> Request {
    let request = |method| Request::new(method, url.clone()).header(ACCEPT, "application/json");
    let Some(ClientCredentials { id, secret, scope }) = credentials else {
        return request(Method::GET);
    };
    let mut form = "grant_type=client_credentials".to_owned();
    if let Some(scope) = scope {
        form.push_str("&scope=");
        form.push_str(&url_encoded(scope));
    }
    request(Method::POST)
        .login(id, secret.reveal())
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
        .body(form)
}

/// Text as it stands in a form. Some providers want the id and the secret in this form, too.
pub fn url_encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// What the provider says of a refusal (RFC 6749, section 5.2), or the error code of AWS.
fn reason(answer: &[u8]) -> String {
    // AWS's message may repeat the request with its session token.
    if let Some(code) = xml_text(&String::from_utf8_lossy(answer), "Code") {
        return format!(": {code:.REASON_CHARS_MAX$}");
    }
    let answer: Value = serde_json::from_slice(answer).unwrap_or_default();
    let parts = ["error", "error_description"].map(|name| answer.get(name).and_then(Value::as_str));
    let told = parts.iter().flatten().map(|part| format!(": {part}"));
    told.collect::<String>().chars().take(REASON_CHARS_MAX).collect()
}

/// The text of the first element with this name. Entities are not decoded.
pub(super) fn xml_text<'a>(document: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = document.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0.trim())
}

/// A token that a provider has given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Granted {
    pub token: Secret,
    /// `None`: the provider doesn't say.
    pub lifetime: Option<Duration>,
}

impl Granted {
    /// Reads the answer to credentials (RFC 6749, section 5.1). `None` if it has no token.
    pub fn read(answer: &[u8]) -> Option<Granted> {
        let answer: Value = serde_json::from_slice(answer).ok()?;
        let token = answer.get("access_token")?.as_str().filter(|token| is_token(token))?;
        let lifetime = answer.get("expires_in").and_then(|seconds| match seconds {
            Value::String(seconds) => seconds.parse().ok(),
            seconds => seconds.as_u64(),
        });
        Some(Granted {
            token: Secret::new(token),
            lifetime: lifetime.map(Duration::from_secs),
        })
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::tls::{ClientAuth, ServerFiles, server_config};

    #[tokio::test]
    async fn a_provider_is_asked_by_https() {
        let folder = tempfile::tempdir().unwrap();
        let keystore = folder.path().join("provider.pem");
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        let certificate = certificate.self_signed(&key).unwrap();
        std::fs::write(&keystore, key.serialize_pem() + &certificate.pem()).unwrap();
        let files = ServerFiles {
            keystore: keystore.clone(),
            truststore: None,
            client_auth: ClientAuth::None,
            options: Default::default(),
        };
        let tls = TlsAcceptor::from(server_config(&files).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let location = format!("https://localhost:{}/keys", listener.local_addr().unwrap().port());
        let location: Location = location.parse().unwrap();
        let long = "x".repeat(ANSWER_BYTES_MAX + 1);
        for (answer, expected) in [
            ("200 OK\r\ncontent-length: 2\r\n\r\n{}", "{}"),
            ("200 OK\r\n\r\nuntil the end", "until the end"),
            (
                "401 No\r\ncontent-length: 15\r\n\r\n{\"error\":\"bad\"}",
                "localhost answered 401 Unauthorized: bad",
            ),
            ("302 Elsewhere\r\nlocation: /keys\r\n\r\n|200 OK\r\n\r\nmoved", "moved"),
            (
                "302 Nowhere\r\ncontent-length: 0\r\n\r\n",
                "localhost answered 302 Found",
            ),
            (
                &*format!("200 OK\r\n\r\n{long}"),
                "the response from localhost has more than 1048576 bytes",
            ),
        ] {
            let serve = async {
                // A bar separates the answers to successive requests.
                for answer in answer.split('|') {
                    let (stream, _) = listener.accept().await.unwrap();
                    let mut stream = tls.accept(stream).await.unwrap();
                    let mut request = [0; 1000];
                    let length = stream.read(&mut request).await.unwrap();
                    assert!(request[..length].starts_with(b"GET /keys HTTP/1.1\r\nhost: localhost:"));
                    // Fails if the client has read enough.
                    let _ = stream.write_all(format!("HTTP/1.1 {answer}").as_bytes()).await;
                    let _ = stream.shutdown().await;
                }
            };
            let (told, ()) = tokio::join!(fetch(&location, Some(&keystore), None), serve);
            let told = told.map_or_else(|error| error.to_string(), |body| String::from_utf8(body).unwrap());
            assert_eq!(told, expected);
        }
    }

    #[tokio::test]
    async fn a_provider_is_asked_by_plain_http() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let location: Location = format!("http://{}/keys", listener.local_addr().unwrap())
            .parse()
            .unwrap();
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 1000]).await.unwrap() > 0);
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n{}").await.unwrap();
        };
        let (body, ()) = tokio::join!(fetch(&location, None, None), serve);
        assert_eq!(body.unwrap(), b"{}");
    }

    #[test]
    fn files_and_https_urls_are_locations() {
        let file = |path: &str| Ok(Location::File(PathBuf::from(path)));
        assert_eq!(
            "file:///etc/my%20keys.json".parse::<Location>(),
            file("/etc/my keys.json")
        );
        let Ok(Location::Http(url)) = "https://issuer.example:8443/keys?of=us".parse() else {
            panic!("this is a URL");
        };
        assert_eq!((url.host(), url.port_u16()), (Some("issuer.example"), Some(8443)));
        for bad in [
            "",
            "/etc/keys.json",
            "file://keys.json",
            "file:///%ff",
            "ftp://issuer.example/keys",
            "https://",
            "https:///keys",
            "issuer.example",
        ] {
            assert_eq!(bad.parse::<Location>(), Err(BadLocation(bad.to_owned())));
        }
    }

    #[test]
    fn a_program_asks_for_a_token_with_its_secret() {
        let url: Uri = "https://issuer.example/token?v=1".parse().unwrap();
        let credentials = ClientCredentials {
            id: "program".to_owned(),
            secret: Secret::new("a secret"),
            scope: Some("kafka read&write".to_owned()),
        };
        let asked = request(&url, Some(&credentials));
        assert_eq!((&asked.method, &asked.url), (&Method::POST, &url));
        assert_eq!(asked.headers["authorization"], "Basic cHJvZ3JhbTphIHNlY3JldA==");
        assert_eq!(asked.body, "grant_type=client_credentials&scope=kafka%20read%26write");
        assert!(!format!("{credentials:?}").contains("a secret"));
        let keys = request(&url, None);
        assert_eq!((keys.method, keys.body.len()), (Method::GET, 0));
    }

    #[test]
    fn answers_are_read() {
        let granted = |lifetime: Option<u64>| {
            Some(Granted {
                token: Secret::new("a.b.c"),
                lifetime: lifetime.map(Duration::from_secs),
            })
        };
        for (answer, expected) in [
            (r#"{"access_token":"a.b.c","expires_in":300}"#, granted(Some(300))),
            (r#"{"access_token":"a.b.c","expires_in":"300"}"#, granted(Some(300))),
            (r#"{"access_token":"a.b.c"}"#, granted(None)),
            (r#"{"access_token":"a b"}"#, None),
            (r#"{"id_token":"a.b.c"}"#, None),
            ("<html>", None),
        ] {
            assert_eq!(Granted::read(answer.as_bytes()), expected, "{answer}");
        }
        let refusal = br#"{"error":"invalid_client","error_description":"no such program"}"#;
        assert_eq!(reason(refusal), ": invalid_client: no such program");
        assert_eq!(reason(b"<html>"), "");
    }
}
