//! SaslHandshake (17) and SaslAuthenticate (36): a client shows who it is.
//!
//! Passwords are stored for SCRAM. PLAIN brings the password itself, which is compared with what is stored, or with the
//! listener's own users. OAUTHBEARER brings a token that an identity provider has signed, and nothing is stored of its users.

use std::time::Duration;

use bytes::Bytes;
use klamm_security::sasl::scram::{ClientFirst, HashFunction};
use klamm_security::sasl::{Mechanism, SaslError, oauthbearer, plain};
use klamm_types::ErrorCode;
use klamm_wire::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse};
use rand::distr::{Alphanumeric, SampleString};

use crate::context::Client;
use crate::net::request::{Answer, Reply, Request, RequestError};
use crate::passwords::{credentials, is_listed};
use crate::session::Step;

/// Random characters that the server adds to a client's.
const NONCE_CHARS: usize = 24;

pub(crate) fn handshake(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: SaslHandshakeRequest<'_> = request.decode(&body)?;
    let enabled = &client.listener.security.mechanisms;
    let answer = |code: ErrorCode| {
        request.answer(&SaslHandshakeResponse {
            error_code: code.code(),
            mechanisms: enabled.iter().map(|mechanism| mechanism.name()).collect(),
        })
    };
    if client.session.may_begin().is_err() {
        return answer(ErrorCode::IllegalSaslState);
    }
    match enabled.iter().find(|mechanism| mechanism.name() == asked.mechanism) {
        Some(&mechanism) => {
            client.session.begin(mechanism, request.version == 0);
            answer(ErrorCode::None)
        }
        None => {
            client.session.refuse();
            answer(ErrorCode::UnsupportedSaslMechanism)
        }
    }
}

pub(crate) async fn authenticate(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: SaslAuthenticateRequest = request.decode(&body)?;
    match step(client, &asked.auth_bytes).await? {
        Ok(Said { message, lifetime }) => request.answer(&SaslAuthenticateResponse {
            auth_bytes: message.into(),
            session_lifetime_ms: lifetime.map_or(0, |lifetime| {
                // 0 would mean that the session never ends.
                i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX).max(1)
            }),
            ..Default::default()
        }),
        Err(Refused { code, text }) => request.answer(&SaslAuthenticateResponse {
            error_code: code.code(),
            error_message: Some(&text),
            ..Default::default()
        }),
    }
}

/// A message of a login without a request around it. A refusal has no form here: the connection just ends.
pub(crate) async fn raw_message(client: &Client, message: &Bytes) -> Answer {
    match step(client, message).await? {
        Ok(Said { message, .. }) => {
            let length = i32::try_from(message.len()).unwrap_or(i32::MAX).to_be_bytes();
            let frame = [&length[..], &message].concat();
            Ok(Reply::Frame(vec![frame.into()], Default::default()))
        }
        Err(_) => Err(RequestError::LoginRefused),
    }
}

/// The server's next message.
struct Said {
    message: Vec<u8>,
    /// How long the session that has begun lasts. `None`: for ever, or the login goes on.
    lifetime: Option<Duration>,
}

impl Said {
    /// The login goes on.
    fn more(message: Vec<u8>) -> Said {
        Said {
            message,
            lifetime: None,
        }
    }
}

struct Refused {
    code: ErrorCode,
    text: String,
}

/// Takes one message of a login. Whoever is refused waits for the answer, and then loses the connection.
async fn step(client: &Client, message: &[u8]) -> Result<Result<Said, Refused>, RequestError> {
    // Clients take a refusal for final, so it is never given for lack of knowledge.
    if client.image().cluster_id().is_none() {
        return Err(RequestError::UsersNotLoaded);
    }
    let (mechanism, user, outcome) = match client.session.take_step() {
        Step::First(Mechanism::OAuthBearer) => return take_token(client, message).await,
        Step::TokenRefused => {
            client.session.refuse();
            return Ok(Err(Refused {
                code: ErrorCode::SaslAuthenticationFailed,
                text: String::from_utf8_lossy(oauthbearer::REFUSAL).into_owned(),
            }));
        }
        Step::None => {
            client.session.refuse();
            let text = "SaslAuthenticate must follow a SaslHandshake".to_owned();
            return Ok(Err(Refused {
                code: ErrorCode::IllegalSaslState,
                text,
            }));
        }
        Step::First(Mechanism::Plain) => {
            let (user, outcome) = check_password(client, message).await;
            (Mechanism::Plain, user, outcome)
        }
        Step::First(Mechanism::Scram(hash)) => match begin_scram(client, hash, message) {
            Ok(message) => return Ok(Ok(Said::more(message))),
            Err(error) => (Mechanism::Scram(hash), String::new(), Err(error)),
        },
        Step::Proof {
            mechanism,
            user,
            challenge,
        } => (mechanism, user, challenge.check(message)),
    };
    let lifetime = client.listener.security.session_max;
    let opened = outcome.and_then(|message| match client.session.open(&user, mechanism, lifetime) {
        Ok(()) => Ok(Said { message, lifetime }),
        Err(_) => Err(SaslError::OtherUser),
    });
    match opened {
        Ok(said) => Ok(Ok(said)),
        Err(error) => Ok(Err(refuse(client, mechanism, &user, error).await)),
    }
}

/// Checks a token. The session ends with it, if not before.
async fn take_token(client: &Client, message: &[u8]) -> Result<Result<Said, Refused>, RequestError> {
    let mechanism = Mechanism::OAuthBearer;
    let first = match oauthbearer::ClientFirst::read(message) {
        Ok(first) => first,
        Err(error) => return Ok(Err(refuse(client, mechanism, "", error).await)),
    };
    let keys = client.listener.token_keys.as_ref().ok_or(RequestError::KeysNotRead)?;
    let checked = keys.check(first.token.reveal()).await;
    let token = match checked.map_err(|_| RequestError::KeysNotRead)? {
        Ok(token) => token,
        Err(error) => {
            report(client, mechanism, "", error.into()).await;
            client.session.go_on(Step::TokenRefused);
            return Ok(Ok(Said::more(oauthbearer::REFUSAL.to_vec())));
        }
    };
    let session_max = client.listener.security.session_max;
    let lifetime = session_max.map_or(token.rest, |max| max.min(token.rest));
    let is_same = first.acting_as.is_empty() || first.acting_as == token.user;
    if is_same && client.session.open(&token.user, mechanism, Some(lifetime)).is_ok() {
        Ok(Ok(Said {
            message: Vec::new(),
            lifetime: Some(lifetime),
        }))
    } else {
        Ok(Err(refuse(client, mechanism, &token.user, SaslError::OtherUser).await))
    }
}

/// Counts and logs a refusal, and keeps the client waiting for it.
async fn report(client: &Client, mechanism: Mechanism, user: &str, error: SaslError) {
    client.shared.metrics.refused_logins.add(1);
    let wait = client.shared.failed_login(client.peer.ip());
    if let Some(missed) = client.shared.login_log.may_log() {
        tracing::info!(listener = client.listener.name, peer = %client.peer, %mechanism, user, %error, missed,
            "login refused");
    }
    tokio::time::sleep(wait).await;
}

async fn refuse(client: &Client, mechanism: Mechanism, user: &str, error: SaslError) -> Refused {
    client.session.refuse();
    report(client, mechanism, user, error).await;
    // Kafka's words, which programs search for. They don't tell whether the user exists.
    let text = match mechanism {
        Mechanism::Plain => "Authentication failed: Invalid username or password".to_owned(),
        Mechanism::Scram(_) | Mechanism::OAuthBearer => format!(
            "Authentication failed during authentication due to invalid credentials with SASL mechanism {mechanism}"
        ),
    };
    Refused {
        code: ErrorCode::SaslAuthenticationFailed,
        text,
    }
}

fn begin_scram(client: &Client, hash: HashFunction, message: &[u8]) -> Result<Vec<u8>, SaslError> {
    let first = ClientFirst::read(message)?;
    let user = first.user.clone();
    let credential = client.shared.passwords.credential(&client.image(), &user, hash);
    let nonce = Alphanumeric.sample_string(&mut rand::rng(), NONCE_CHARS);
    let (challenge, message) = first.challenge(credential, &nonce);
    client.session.go_on(Step::Proof {
        mechanism: Mechanism::Scram(hash),
        user,
        challenge,
    });
    Ok(message)
}

/// Compares a password with the listener's own users if it has any, and otherwise with the stored one.
async fn check_password(client: &Client, message: &[u8]) -> (String, Result<Vec<u8>, SaslError>) {
    let (user, password) = match plain::read(message) {
        Ok(read) => read,
        Err(error) => return (String::new(), Err(error)),
    };
    let is_right = match &client.listener.security.plain_users {
        Some(users) => is_listed(users, &user, &password),
        None => {
            let (passwords, stored) = (&client.shared.passwords, credentials(&client.image(), &user));
            passwords.is_right(client.peer.ip(), &user, stored, password).await
        }
    };
    let outcome = if is_right {
        Ok(Vec::new())
    } else {
        Err(SaslError::Refused)
    };
    (user, outcome)
}
