//! A broker that treats connections as Kafka does: it ends those that don't fit, and answers nothing before a login.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use klamm_security::sasl::scram::{Challenge, ClientFirst, Credential, HashFunction};
use klamm_security::sasl::{oauthbearer, plain};
use klamm_security::tls::{ClientAuth, ServerFiles, server_config};
use klamm_security::{Secret, SecurityProtocol};
use klamm_types::ErrorCode;
use klamm_wire::{
    ApiKey, Decode, Reader, RequestHeader, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::test_broker::{HOST, frame, metadata, next_request, versions};

pub const USER: &str = "alice";
pub const PASSWORD: &str = "a long password";
pub const TOKEN: &str = "a.good.token";
const APIS: [ApiKey; 4] = [
    ApiKey::ApiVersions,
    ApiKey::Metadata,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
];

pub struct Settings {
    pub protocol: SecurityProtocol,
    pub client_auth: ClientAuth,
    pub keystore: &'static str,
    pub session_lifetime_ms: i64,
}

impl Settings {
    pub fn new(protocol: SecurityProtocol) -> Settings {
        Settings {
            protocol,
            client_auth: ClientAuth::None,
            keystore: "node.pem",
            session_lifetime_ms: 0,
        }
    }
}

pub struct Fake {
    folder: TempDir,
    shared: Arc<Shared>,
}

struct Shared {
    settings: Settings,
    port: u16,
    logins: AtomicUsize,
}

impl Fake {
    pub async fn start(settings: Settings) -> Fake {
        let folder = tempfile::tempdir().unwrap();
        write_certificates(&folder);
        let files = ServerFiles {
            keystore: folder.path().join(settings.keystore),
            truststore: Some(folder.path().join("ca.pem")),
            client_auth: settings.client_auth,
            options: Default::default(),
        };
        let tls = settings
            .protocol
            .has_tls()
            .then(|| TlsAcceptor::from(server_config(&files).unwrap()));
        let listener = TcpListener::bind((HOST, 0)).await.unwrap();
        let shared = Arc::new(Shared {
            settings,
            port: listener.local_addr().unwrap().port(),
            logins: AtomicUsize::new(0),
        });
        let serving = Arc::clone(&shared);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (shared, tls) = (Arc::clone(&serving), tls.clone());
                tokio::spawn(async move {
                    match tls {
                        None => shared.serve(stream).await,
                        Some(tls) => {
                            if let Ok(stream) = tls.accept(stream).await {
                                shared.serve(stream).await;
                            }
                        }
                    }
                });
            }
        });
        Fake { folder, shared }
    }

    pub fn address(&self) -> String {
        format!("{HOST}:{}", self.shared.port)
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// How many logins were successful.
    pub fn logins(&self) -> usize {
        self.shared.logins.load(Ordering::Relaxed)
    }
}

/// A CA, certificates for this broker, for another and for a client, and a CA that nobody knows.
fn write_certificates(folder: &TempDir) {
    let authority = || {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    };
    let write = |name: &str, text: String| std::fs::write(folder.path().join(name), text).unwrap();
    let ours = authority();
    write("ca.pem", ours.pem());
    write("stranger.pem", authority().pem());
    for (file, name) in [
        ("node.pem", HOST),
        ("other.pem", "other.example"),
        ("client.pem", "client"),
    ] {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new([name.to_owned()]).unwrap();
        let certificate = params.signed_by(&key, &*ours).unwrap();
        write(file, key.serialize_pem() + &certificate.pem());
    }
}

/// How far the login of a connection has come.
enum Login {
    None,
    Chosen(String),
    Challenged(Challenge),
    Done,
}

impl Shared {
    async fn serve(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) {
        let mut login = if self.settings.protocol.has_login() {
            Login::None
        } else {
            Login::Done
        };
        while let Some(request) = next_request(&mut stream).await {
            let Some(answer) = self.answer(&request, &mut login) else {
                return;
            };
            if stream.write_all(&answer).await.is_err() || stream.flush().await.is_err() {
                return;
            }
        }
    }

    fn answer(&self, request: &Bytes, login: &mut Login) -> Option<Bytes> {
        let mut reader = Reader::new(request);
        let header = RequestHeader::decode(&mut reader).unwrap();
        match (header.api_key, &login) {
            (ApiKey::ApiVersions, _) => Some(frame(&header, &versions(&APIS))),
            (ApiKey::SaslHandshake, Login::None | Login::Done) => {
                let asked = SaslHandshakeRequest::decode(&mut reader, header.api_version).unwrap();
                let mechanisms = vec!["PLAIN", "SCRAM-SHA-256", "OAUTHBEARER", "AWS_MSK_IAM"];
                let code = if !self.settings.protocol.has_login() {
                    ErrorCode::IllegalSaslState
                } else if !mechanisms.contains(&asked.mechanism) {
                    ErrorCode::UnsupportedSaslMechanism
                } else {
                    *login = Login::Chosen(asked.mechanism.to_owned());
                    ErrorCode::None
                };
                let answer = SaslHandshakeResponse {
                    error_code: code.code(),
                    mechanisms,
                };
                Some(frame(&header, &answer))
            }
            (ApiKey::SaslAuthenticate, Login::Chosen(_) | Login::Challenged(_)) => {
                let asked = SaslAuthenticateRequest::decode(&mut reader, header.api_version).unwrap();
                let said = self.take_step(login, &asked.auth_bytes);
                let is_done = matches!(login, Login::Done);
                self.logins.fetch_add(usize::from(is_done), Ordering::Relaxed);
                let refusal = ErrorCode::SaslAuthenticationFailed.code();
                let answer = SaslAuthenticateResponse {
                    error_code: if said.is_none() { refusal } else { 0 },
                    error_message: said.is_none().then_some("no such luck"),
                    auth_bytes: said.unwrap_or_default().into(),
                    session_lifetime_ms: if is_done { self.settings.session_lifetime_ms } else { 0 },
                };
                Some(frame(&header, &answer))
            }
            (ApiKey::Metadata, Login::Done) => Some(frame(&header, &metadata(self.port))),
            _ => None,
        }
    }

    /// The next message. `None` if the login is refused.
    fn take_step(&self, login: &mut Login, message: &[u8]) -> Option<Vec<u8>> {
        let (next, said) = match std::mem::replace(login, Login::None) {
            Login::Chosen(mechanism) if mechanism == "PLAIN" => {
                let (user, password) = plain::read(message).ok()?;
                (user == USER && password.reveal() == PASSWORD).then_some((Login::Done, Vec::new()))?
            }
            Login::Chosen(mechanism) if mechanism == "OAUTHBEARER" => {
                // The client has to say that it has read a refusal, which is no such message.
                let first = oauthbearer::ClientFirst::read(message).ok()?;
                let is_of_other_cluster = first.extensions.iter().any(|(_, cluster)| cluster != "ours");
                // The tokens of Amazon MSK are URLs in Base64.
                let is_good = first.token.reveal() == TOKEN || first.token.reveal().starts_with("aHR0cHM6Ly9rYWZrYS5l");
                if is_good && !is_of_other_cluster {
                    (Login::Done, Vec::new())
                } else {
                    (Login::Chosen(mechanism), oauthbearer::REFUSAL.to_vec())
                }
            }
            Login::Chosen(mechanism) if mechanism == "AWS_MSK_IAM" => {
                let message = std::str::from_utf8(message).ok()?;
                let is_good = message.contains(&format!(r#""host":"{HOST}""#)) && message.contains(&format!("{USER}/"));
                is_good.then(|| (Login::Done, br#"{"version":"2020_10_22","request-id":"1"}"#.to_vec()))?
            }
            Login::Chosen(_) => {
                let secret = Secret::new(PASSWORD);
                let credential = Credential::from_password(HashFunction::Sha256, &secret, vec![7; 16], 4096);
                let (challenge, said) = ClientFirst::read(message).ok()?.challenge(credential, "more");
                (Login::Challenged(challenge), said)
            }
            Login::Challenged(challenge) => (Login::Done, challenge.check(message).ok()?),
            Login::None | Login::Done => return None,
        };
        *login = next;
        Some(said)
    }
}
