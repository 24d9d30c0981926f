//! Where the tokens of OAUTHBEARER come from: a function, a file, or an identity provider.

use std::error::Error;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_security::Secret;
use klamm_security::sasl::oauthbearer::is_token;
use klamm_security::sasl::provider::{BadLocation, ClientCredentials, FetchError, Granted, Location, fetch};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::runtime::{sleep, timeout};

type Cause = Box<dyn Error + Send + Sync>;

/// How long the program that renews the token in a file may be late, or take to write it.
const RENEWAL_MAX: Duration = Duration::from_secs(2);
/// Between two looks at such a file.
const FILE_PAUSE: Duration = Duration::from_millis(50);
/// How long a provider may take while the former token is still good, and when it is asked again after a failure.
const REPLACING_MAX: Duration = Duration::from_secs(2);

/// Where a client gets the token with which it logs in. See [`Security::token`](crate::Security::token).
///
/// Getting one is part of connecting: it must take less than [`connect_timeout`](crate::ClientConfig::connect_timeout).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenSource(Source);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    Function(Function),
    File(PathBuf),
    Endpoint(Endpoint),
}

/// An identity provider that gives tokens to programs, by the client credentials grant of OAuth 2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenEndpoint {
    /// `https://…`, or `http://…`, which sends the secret and the token unencrypted.
    pub url: String,
    /// The name by which the provider knows this program.
    pub client_id: String,
    pub client_secret: Secret,
    /// What the token is to be good for, in the provider's words. Many providers need none.
    pub scope: Option<String>,
    /// A PEM file with the CAs that sign the provider's certificate. `None`: those that the system trusts.
    pub truststore: Option<PathBuf>,
}

/// Why there is no token.
#[derive(Debug, thiserror::Error)]
#[error("getting a token")]
pub(crate) struct NoToken {
    #[source]
    pub cause: Cause,
    /// Whether the same may work later.
    pub may_pass: bool,
}

impl TokenSource {
    /// Calls a function for each login: when a connection is opened, and before the session of an open one ends. The function
    /// should remember its token as long as that is good.
    ///
    /// ```
    /// use klamm_client::{Secret, Security, TokenSource};
    ///
    /// let source = TokenSource::function(|| async { Ok(Secret::new("eyJ…")) });
    /// let security = Security::tls().token(source);
    /// ```
    pub fn function<F, T>(give: F) -> TokenSource
    where
        F: Fn() -> T + Send + Sync + 'static,
        T: Future<Output = Result<Secret, Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        let give = move || -> BoxFuture<'static, _> { Box::pin(give()) };
        TokenSource(Source::Function(Function(Arc::new(give))))
    }

    /// Reads a file for each login, so that another program may renew the token. That program may be two seconds late.
    pub fn file(path: impl Into<PathBuf>) -> TokenSource {
        TokenSource(Source::File(path.into()))
    }

    /// Asks an identity provider. A token is used for several logins, and replaced before it ends.
    ///
    /// # Errors
    /// The URL does not begin with `https://` or `http://`.
    pub fn endpoint(endpoint: TokenEndpoint) -> Result<TokenSource, BadLocation> {
        let location: Location = endpoint.url.parse()?;
        match location {
            Location::File(_) => Err(BadLocation(endpoint.url)),
            Location::Http(_) => Ok(TokenSource(Source::Endpoint(Endpoint {
                location,
                credentials: ClientCredentials {
                    id: endpoint.client_id,
                    secret: endpoint.client_secret,
                    scope: endpoint.scope,
                },
                truststore: endpoint.truststore,
                held: Arc::default(),
            }))),
        }
    }

    pub(crate) async fn token(&self) -> Result<Secret, NoToken> {
        match &self.0 {
            Source::Function(Function(give)) => {
                checked(give().await.map_err(|cause| NoToken { cause, may_pass: true })?)
            }
            Source::File(path) => read(path, None, Instant::now() + RENEWAL_MAX).await,
            Source::Endpoint(endpoint) => endpoint.token().await,
        }
    }

    /// The broker has refused a token. Returns whether the next login may succeed, because it will have another one.
    /// `began`: when the refused login did.
    pub(crate) async fn has_replaced(&self, refused: &Secret, began: Instant) -> bool {
        match &self.0 {
            Source::Function(Function(give)) => {
                // Some functions make a new token for each call. That would be refused, too.
                let (next, again) = (give().await, give().await);
                matches!((next, again), (Ok(next), Ok(again)) if next == again && next != *refused)
            }
            Source::File(path) => {
                let next = read(path, Some(refused), began + RENEWAL_MAX).await;
                next.is_ok_and(|next| next != *refused)
            }
            Source::Endpoint(endpoint) => endpoint.replaces(refused, began).await,
        }
    }
}

/// Reads the token in a file. While there is none, or only the refused one, another program may be about to write it: the
/// file is then read again, up to the moment `until`.
async fn read(path: &Path, refused: Option<&Secret>, until: Instant) -> Result<Secret, NoToken> {
    let location = Location::File(path.to_owned());
    loop {
        let text = fetch(&location, None, None).await;
        let token = text
            .map_err(NoToken::from)
            .and_then(|text| checked(Secret::new(String::from_utf8_lossy(&text).trim())));
        let is_wanted = token.as_ref().is_ok_and(|token| Some(token) != refused);
        if is_wanted || Instant::now() >= until {
            return token;
        }
        sleep(FILE_PAUSE).await;
    }
}

fn checked(token: Secret) -> Result<Secret, NoToken> {
    if is_token(token.reveal()) {
        Ok(token)
    } else {
        Err(NoToken::of("the token is empty or contains invalid characters"))
    }
}

impl NoToken {
    /// The broker has refused a token that has been replaced meanwhile.
    pub(crate) fn outdated() -> NoToken {
        NoToken {
            cause: "the broker refused the previous token, and a new token is available".into(),
            may_pass: true,
        }
    }

    fn of(cause: &str) -> NoToken {
        NoToken {
            cause: cause.into(),
            may_pass: false,
        }
    }
}

impl From<FetchError> for NoToken {
    fn from(error: FetchError) -> NoToken {
        NoToken {
            may_pass: error.may_pass(),
            cause: error.into(),
        }
    }
}

#[derive(Clone)]
struct Function(Arc<dyn Fn() -> BoxFuture<'static, Result<Secret, Cause>> + Send + Sync>);

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Function")
    }
}

impl PartialEq for Function {
    fn eq(&self, other: &Function) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Function {}

#[derive(Clone, Debug)]
struct Endpoint {
    location: Location,
    credentials: ClientCredentials,
    truststore: Option<PathBuf>,
    /// The last token. Whoever needs one while it is being replaced waits for the same answer.
    held: Arc<Mutex<Option<Held>>>,
}

impl PartialEq for Endpoint {
    fn eq(&self, other: &Endpoint) -> bool {
        (&self.location, &self.credentials, &self.truststore)
            == (&other.location, &other.credentials, &other.truststore)
    }
}

impl Eq for Endpoint {}

#[derive(Clone, Debug)]
struct Held {
    token: Secret,
    since: Instant,
    renew_at: Instant,
    ends_at: Instant,
}

impl Endpoint {
    async fn token(&self) -> Result<Secret, NoToken> {
        let (mut held, now) = (self.held.lock().await, Instant::now());
        if let Some(held) = held.as_ref().filter(|held| now < held.renew_at) {
            return Ok(held.token.clone());
        }
        let is_good = held.as_ref().is_some_and(|held| now < held.ends_at);
        // Otherwise logins would fail for a provider that hangs, although there is a good token.
        let asked = if is_good {
            let late = |_| Err(NoToken::of("the identity provider timed out"));
            timeout(REPLACING_MAX, self.ask()).await.unwrap_or_else(late)
        } else {
            self.ask().await
        };
        match asked {
            Ok(granted) => {
                *held = granted
                    .lifetime
                    .and_then(|lifetime| Held::new(&granted.token, now, lifetime));
                Ok(granted.token)
            }
            Err(error) => match held.as_mut().filter(|_| is_good) {
                Some(held) => {
                    let cause: &(dyn Error + 'static) = &error;
                    tracing::warn!(cause, "refreshing the token failed; the current token is still valid");
                    held.renew_at = Instant::now() + REPLACING_MAX;
                    Ok(held.token.clone())
                }
                None => Err(error),
            },
        }
    }

    /// Forgets a refused token. Returns whether another one may do: not if this one was new.
    async fn replaces(&self, refused: &Secret, began: Instant) -> bool {
        let (mut held, now) = (self.held.lock().await, Instant::now());
        match held.as_mut() {
            Some(held) if held.token == *refused => {
                (held.renew_at, held.ends_at) = (now, now);
                held.since < began
            }
            // Somebody else's login has replaced it.
            other => other.is_some(),
        }
    }

    async fn ask(&self) -> Result<Granted, NoToken> {
        let answer = fetch(&self.location, self.truststore.as_deref(), Some(&self.credentials)).await?;
        Granted::read(&answer).ok_or_else(|| NoToken::of("the identity provider's response has no access_token"))
    }
}

impl Held {
    /// `None` if the clock can't tell when the token ends.
    fn new(token: &Secret, now: Instant, lifetime: Duration) -> Option<Held> {
        Some(Held {
            token: token.clone(),
            since: now,
            // As Kafka's clients do.
            renew_at: now.checked_add(lifetime.mul_f64(0.8))?,
            ends_at: now.checked_add(lifetime)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    #[tokio::test]
    async fn a_good_token_is_used_while_there_is_no_other() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mute = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                drop(stream);
            }
        });
        let source = TokenSource::endpoint(TokenEndpoint {
            url: format!("https://{mute}/token"),
            client_id: "billing".to_owned(),
            client_secret: Secret::new("secret"),
            scope: None,
            truststore: None,
        });
        let source = source.unwrap();
        let Source::Endpoint(endpoint) = &source.0 else {
            panic!("{source:?}");
        };
        assert!(source.token().await.is_err());
        let (token, hour) = (Secret::new("former"), Duration::from_secs(3600));
        let held = Held::new(&token, Instant::now(), hour).unwrap();
        let due = Held {
            renew_at: Instant::now(),
            ..held.clone()
        };
        for held in [held, due.clone()] {
            *endpoint.held.lock().await = Some(held);
            assert_eq!(source.token().await.unwrap(), token);
        }
        // One that was good for a while may be replaced. If a new one is refused, so is the next.
        let before = Instant::now();
        for (began, expected) in [(before, false), (Instant::now() + hour, true)] {
            *endpoint.held.lock().await = Held::new(&token, Instant::now(), hour);
            assert_eq!(source.has_replaced(&token, began).await, expected);
            assert!(source.token().await.is_err(), "the refused one is not used again");
        }
        let over = Held {
            ends_at: Instant::now(),
            ..due
        };
        *endpoint.held.lock().await = Some(over);
        assert!(source.token().await.is_err());
    }

    #[tokio::test]
    async fn files_and_functions_are_asked_each_time() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let source = TokenSource::file(file.path());
        for token in ["first", "second"] {
            std::fs::write(file.path(), format!("{token}\n")).unwrap();
            assert_eq!(source.token().await.unwrap().reveal(), token);
        }
        std::fs::write(file.path(), "two words").unwrap();
        let error = read(file.path(), None, Instant::now()).await.unwrap_err();
        assert!(!error.may_pass && !format!("{error:?}").contains("two words"));
        let source = TokenSource::function(|| async { Err("not now".into()) });
        assert!(source.token().await.unwrap_err().may_pass);
    }

    #[tokio::test]
    async fn a_token_may_be_renewed_a_moment_too_late() {
        let (file, refused) = (tempfile::NamedTempFile::new().unwrap(), Secret::new("former"));
        for text in ["", "two words", "former"] {
            std::fs::write(file.path(), text).unwrap();
            let later = Instant::now() + Duration::from_secs(3600);
            let mut reading = pin!(read(file.path(), Some(&refused), later));
            assert!(
                timeout(FILE_PAUSE, &mut reading).await.is_err(),
                "{text:?} is no new token"
            );
            std::fs::write(file.path(), "next").unwrap();
            assert_eq!(reading.await.unwrap().reveal(), "next");
        }
        let now = Instant::now();
        assert!(TokenSource::file(file.path()).has_replaced(&refused, now).await);
        let same = TokenSource::function(|| async { Ok(Secret::new("former")) });
        let next = TokenSource::function(|| async { Ok(Secret::new("next")) });
        let always_new = TokenSource::function(|| async { Ok(Secret::new(rand::random::<u64>().to_string())) });
        for (source, expected) in [(same, false), (next, true), (always_new, false)] {
            assert_eq!(source.has_replaced(&refused, now).await, expected);
        }
    }
}
