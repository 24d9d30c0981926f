//! Logs in by SASL over an open connection: SaslHandshake names the mechanism, SaslAuthenticate carries its messages.
//! A single attempt.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_security::Secret;
use klamm_security::sasl::aws::{self, AwsError, Iam};
use klamm_security::sasl::oauthbearer::{ClientFirst, REFUSAL_READ};
use klamm_security::sasl::scram::{self, HashFunction};
use klamm_security::sasl::{Mechanism, SaslError, plain};
use klamm_types::ErrorCode;
use klamm_wire::{ApiKey, SaslAuthenticateRequest, SaslHandshakeRequest};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::connection::Connection;
use crate::error::{RequestError, SecurityError, code_from_wire};
use crate::runtime;
use crate::security::{NoToken, TokenSource};

/// As whom to log in, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Login {
    pub user: String,
    pub method: Method,
    /// Names and values that accompany a token.
    pub extensions: Vec<(String, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    /// With OAUTHBEARER, the password is the token.
    Password(Mechanism, Secret),
    Token(TokenSource),
    /// Amazon MSK's own mechanism.
    Iam(Iam),
    /// Amazon MSK's login by OAUTHBEARER.
    IamToken(Iam),
}

impl Login {
    pub fn of_user(mechanism: Mechanism, user: String, password: Secret) -> Login {
        Login {
            user,
            ..Login::of(Method::Password(mechanism, password))
        }
    }

    /// A login whose user only the broker knows.
    pub fn of(method: Method) -> Login {
        let user = match method {
            Method::Password(..) | Method::Token(_) => "the token's owner",
            Method::Iam(_) | Method::IamToken(_) => "the AWS identity",
        };
        Login {
            user: user.to_owned(),
            method,
            extensions: Vec::new(),
        }
    }

    fn mechanism(&self) -> &'static str {
        match self.method {
            Method::Password(mechanism, _) => mechanism.name(),
            Method::Token(_) | Method::IamToken(_) => Mechanism::OAuthBearer.name(),
            Method::Iam(_) => aws::MECHANISM,
        }
    }
}

/// Why a login failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoginError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Security(#[from] SecurityError),
    /// A later attempt may have one.
    #[error(transparent)]
    NoToken(NoToken),
}

impl From<NoToken> for LoginError {
    fn from(error: NoToken) -> LoginError {
        if error.may_pass {
            LoginError::NoToken(error)
        } else {
            SecurityError::Token(error.cause).into()
        }
    }
}

impl From<AwsError> for LoginError {
    fn from(error: AwsError) -> LoginError {
        let (may_pass, cause) = (error.may_pass(), error.into());
        NoToken { cause, may_pass }.into()
    }
}

/// Logs in. Returns how long the session lasts, if the broker ends it after some time.
pub(super) async fn log_in(
    connection: &Connection,
    login: &Login,
    timeout: Duration,
) -> Result<Option<Duration>, LoginError> {
    choose_mechanism(connection, login, timeout).await?;
    let exchange = Exchange {
        connection,
        login,
        timeout,
    };
    let (began, broker) = (Instant::now(), connection.address().host.trim_end_matches('.'));
    match &login.method {
        Method::Password(Mechanism::Plain, password) => {
            Ok(exchange.say(plain::message(&login.user, password)).await?.lifetime)
        }
        Method::Password(Mechanism::Scram(hash), password) => exchange.prove(*hash, password).await,
        Method::Password(Mechanism::OAuthBearer, token) => exchange.show_token(token.clone(), began).await,
        Method::Token(source) => exchange.show_token(source.token().await?, began).await,
        Method::IamToken(iam) => exchange.show_token(Box::pin(iam.token(broker)).await?, began).await,
        Method::Iam(iam) => {
            let said = exchange.say(Box::pin(iam.message(broker)).await?).await?;
            aws::check_answer(&said.message).map_err(|cause| exchange.failed(cause))?;
            Ok(said.lifetime)
        }
    }
}

async fn choose_mechanism(connection: &Connection, login: &Login, timeout: Duration) -> Result<(), LoginError> {
    let mechanism = login.mechanism();
    let reply = connection.call(&SaslHandshakeRequest { mechanism }, timeout).await?;
    let answer = reply.read::<SaslHandshakeRequest<'_>>()?;
    match code_from_wire(answer.error_code) {
        ErrorCode::None => Ok(()),
        ErrorCode::IllegalSaslState => Err(SecurityError::NoLogins.into()),
        ErrorCode::UnsupportedSaslMechanism => Err(SecurityError::Mechanism {
            asked: mechanism.to_owned(),
            offered: answer.mechanisms.iter().map(|&name| name.to_owned()).collect(),
        }
        .into()),
        code => Err(refused(login, code, None).into()),
    }
}

fn refused(login: &Login, code: ErrorCode, message: Option<&str>) -> SecurityError {
    SecurityError::LoginRefused {
        user: login.user.clone(),
        code,
        message: message.unwrap_or_else(|| code.sentence()).to_owned(),
    }
}

/// The broker's answer to a message.
struct Said {
    message: Bytes,
    lifetime: Option<Duration>,
}

struct Exchange<'a> {
    connection: &'a Connection,
    login: &'a Login,
    timeout: Duration,
}

impl Exchange<'_> {
    async fn say(&self, message: Vec<u8>) -> Result<Said, LoginError> {
        let request = SaslAuthenticateRequest {
            auth_bytes: message.into(),
        };
        let reply = self.connection.call(&request, self.timeout).await?;
        let answer = reply.read::<SaslAuthenticateRequest>()?;
        let code = code_from_wire(answer.error_code);
        if code.is_error() {
            let message = answer.error_message.filter(|text| !text.is_empty());
            return Err(refused(self.login, code, message).into());
        }
        let lifetime = u64::try_from(answer.session_lifetime_ms).ok().filter(|&ms| ms > 0);
        Ok(Said {
            message: answer.auth_bytes.clone(),
            lifetime: lifetime.map(Duration::from_millis),
        })
    }

    fn failed(&self, cause: SaslError) -> SecurityError {
        let user = self.login.user.clone();
        SecurityError::Login { user, cause }
    }

    async fn show_token(&self, token: Secret, began: Instant) -> Result<Option<Duration>, LoginError> {
        let first = ClientFirst {
            extensions: self.login.extensions.clone(),
            ..ClientFirst::of(token.clone())
        };
        let message = first.message().map_err(|cause| self.failed(cause))?;
        let said = self.say(message).await?;
        if said.message.is_empty() {
            return Ok(said.lifetime);
        }
        // The broker says the rest, and ends the login, once it knows that this has been read.
        let refusal = match self.say(REFUSAL_READ.to_vec()).await {
            Ok(_) => self.failed(SaslError::Refused).into(),
            Err(refusal) => refusal,
        };
        match &self.login.method {
            Method::Token(source) if source.has_replaced(&token, began).await => Err(NoToken::outdated().into()),
            _ => Err(refusal),
        }
    }

    /// Shows by SCRAM that this side knows the password, and checks that the broker does.
    async fn prove(&self, hash: HashFunction, password: &Secret) -> Result<Option<Duration>, LoginError> {
        let failed = |cause| self.failed(cause);
        let nonce = format!("{:032x}", rand::random::<u128>());
        let scram = scram::Login::new(hash, &self.login.user, password.clone(), &nonce);
        let challenge = self.say(scram.first_message()).await?.message;
        // The broker chooses how long this computes.
        let answered = runtime::spawn_blocking(move || scram.answer(&challenge)).await;
        // It is cancelled only if the program ends.
        let answered = answered.map_err(|_| self.connection.not_sent(ApiKey::SaslAuthenticate))?;
        let (message, proof) = answered.map_err(failed)?;
        let last = self.say(message).await?;
        proof.check(&last.message).map_err(failed)?;
        Ok(last.lifetime)
    }
}

/// A session that the broker ends after some time.
#[derive(Debug)]
pub(super) struct Session {
    login: Arc<Login>,
    /// When to log in again. `None` if the session no longer ends.
    renew_at: Mutex<Option<Instant>>,
}

impl Session {
    pub fn new(login: Arc<Login>, lifetime: Duration) -> Session {
        Session {
            login,
            renew_at: Mutex::new(renew_at(Some(lifetime))),
        }
    }

    pub fn is_due(&self) -> bool {
        self.renew_at.lock().is_some_and(|at| at <= Instant::now())
    }

    /// Logs in again. Closes the connection if that fails.
    pub async fn renew(&self, connection: &Connection) {
        // No limit of its own: earlier requests may take long, and those that wait for the login have theirs.
        match log_in(connection, &self.login, Duration::MAX).await {
            Ok(lifetime) => *self.renew_at.lock() = renew_at(lifetime),
            Err(error) => {
                let error: &(dyn std::error::Error + 'static) = &error;
                tracing::warn!(
                    address = %connection.address(), error, "reauthentication failed; the session will expire"
                );
                connection.close();
            }
        }
    }
}

/// Leaves time for the requests that are under way, as Kafka's clients do.
fn renew_at(lifetime: Option<Duration>) -> Option<Instant> {
    Instant::now().checked_add(lifetime?.mul_f64(0.85))
}
