//! A mock that is both origin server and proxy. It opens no connections: it answers forwarded and tunnelled requests
//! itself.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use klamm_http_client::{Client, Method, Proxies, Request, Scheme};
use parking_lot::Mutex;
use rcgen::{CertifiedKey, KeyPair};
use tokio::io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};

/// The certificate of every mock and of the client.
pub static IDENTITY: LazyLock<CertifiedKey<KeyPair>> =
    LazyLock::new(|| rcgen::generate_simple_self_signed(["127.0.0.1", "registry.test"].map(str::to_owned)).unwrap());

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

#[derive(Clone)]
pub struct Mock {
    pub address: String,
    log: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    /// Answers successive requests with these status lines and headers, and later requests with 200.
    pub async fn start(scheme: Scheme, heads: &[&str]) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mock = Mock {
            address: listener.local_addr().unwrap().to_string(),
            log: Arc::default(),
        };
        let mut heads = heads.iter().rev().map(ToString::to_string).collect();
        let server = mock.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // The client may reject the certificate.
                let _ = server.serve(Box::new(stream), scheme, &mut heads).await;
            }
        });
        mock
    }

    /// The client certificates, request lines, logins and bodies that have arrived since the last call.
    pub fn received(&self) -> Vec<String> {
        std::mem::take(&mut self.log.lock())
    }

    async fn serve(&self, mut stream: Box<dyn Stream>, mut scheme: Scheme, heads: &mut Vec<String>) -> io::Result<()> {
        loop {
            if scheme == Scheme::Https {
                let encrypted = acceptor().accept(stream).await?;
                if encrypted.get_ref().1.peer_certificates().is_some() {
                    self.log.lock().push("certificate".to_owned());
                }
                stream = Box::new(encrypted);
            }
            let request = read_request(&mut stream).await?;
            let is_tunnel = request[0].starts_with("CONNECT");
            self.log.lock().extend(request);
            let head = heads.pop().unwrap_or_else(|| "200 OK".to_owned());
            stream.write_all(format!("HTTP/1.1 {head}\r\n\r\n").as_bytes()).await?;
            if !is_tunnel {
                stream.write_all(b"done").await?;
                return stream.shutdown().await;
            }
            scheme = Scheme::Https;
        }
    }
}

async fn read_request(stream: &mut Box<dyn Stream>) -> io::Result<Vec<String>> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await?.into());
    }
    let mut parts = vec![head.split_once(" HTTP/1.1").unwrap().0.to_owned()];
    let mut body = Vec::new();
    for (name, value) in head.lines().filter_map(|line| line.split_once(": ")) {
        match (name.to_lowercase().as_str(), value) {
            ("authorization", "Basic YWRhOnNlY3JldA==") => parts.push("login".to_owned()),
            ("proxy-authorization", "Basic Ym9iOnBAc3M=") => parts.push("proxy login".to_owned()),
            ("content-length", _) => body.resize(value.parse().unwrap(), 0),
            _ => {}
        }
    }
    if stream.read_exact(&mut body).await? > 0 {
        parts.push(String::from_utf8(body).unwrap());
    }
    Ok(parts)
}

#[expect(deprecated, reason = "the client uses this provider, too")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

fn roots() -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add(IDENTITY.cert.der().clone()).unwrap();
    Arc::new(roots)
}

fn key() -> PrivateKeyDer<'static> {
    IDENTITY.signing_key.serialize_der().try_into().unwrap()
}

fn acceptor() -> TlsAcceptor {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(), provider())
        .allow_unauthenticated()
        .build();
    let config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.unwrap());
    let config = config.with_single_cert(vec![IDENTITY.cert.der().clone()], key());
    Arc::new(config.unwrap()).into()
}

/// A client with a certificate and a login.
pub fn client() -> Client {
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots());
    let config = config.with_client_auth_cert(vec![IDENTITY.cert.der().clone()], key());
    Client::with_tls(Arc::new(config.unwrap())).login("ada", "secret")
}

/// Posts `{}`, and returns the response's body or the error with its causes.
pub async fn post(client: &Client, url: &str, proxies: &Proxies) -> String {
    let request = Request::new(Method::POST, url.parse().unwrap()).body("{}".to_owned());
    match client.send(request, proxies).await {
        Ok(response) => String::from_utf8(response.read(4, Duration::from_secs(60)).await.unwrap()).unwrap(),
        Err(error) => format!("{:#}", anyhow::Error::new(error)),
    }
}
