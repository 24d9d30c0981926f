//! The keys of the identity provider whose tokens clients show. They are read when the listeners start, from time to time,
//! and whenever a token names one that is not known. If they can't be read, the former ones stay in use.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwapOption;
use klamm_security::sasl::keys::{KeySet, KeySetError};
use klamm_security::sasl::provider::{FetchError, fetch};
use klamm_security::sasl::token::{self, Accepted, TokenError};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::settings::TokenSettings;

/// Between two attempts, however many tokens name an unknown key. Their logins wait for it.
const PAUSE: Duration = Duration::from_secs(3);
/// When to try again after a failure.
const RETRY: Duration = Duration::from_secs(10);

/// Whether a token is good can't be told now.
#[derive(Debug)]
pub(crate) struct KeysUnknown;

/// Why no keys were read.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Keys(#[from] KeySetError),
}

pub(crate) struct TokenKeys {
    settings: TokenSettings,
    /// The time between two attempts.
    pause: Duration,
    /// `None` until they have been read once.
    keys: ArcSwapOption<KeySet>,
    last: Mutex<Option<Attempt>>,
}

/// An attempt to read the keys.
#[derive(Clone, Copy)]
struct Attempt {
    began: Instant,
    is_good: bool,
}

impl TokenKeys {
    pub fn new(settings: TokenSettings) -> TokenKeys {
        TokenKeys {
            settings,
            pause: PAUSE,
            keys: ArcSwapOption::empty(),
            last: Mutex::new(None),
        }
    }

    /// Checks a token. Before one is refused for its key, the keys are read again.
    pub async fn check(&self, token: &str) -> Result<Result<Accepted, TokenError>, KeysUnknown> {
        match self.check_now(token) {
            None | Some(Err(TokenError::UnknownKey)) => {}
            Some(checked) => return Ok(checked),
        }
        let are_current = self.refresh().await;
        match self.check_now(token) {
            None => Err(KeysUnknown),
            Some(Err(TokenError::UnknownKey)) if !are_current => Err(KeysUnknown),
            Some(checked) => Ok(checked),
        }
    }

    fn check_now(&self, token: &str) -> Option<Result<Accepted, TokenError>> {
        let keys = self.keys.load_full()?;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Some(token::check(token, &keys, now, &self.settings.expected))
    }

    /// Reads the keys now and from time to time.
    pub async fn watch(self: Arc<Self>) {
        let interval = self.settings.refresh_interval;
        loop {
            let wait = if self.refresh().await {
                interval
            } else {
                interval.min(RETRY)
            };
            tokio::time::sleep(wait).await;
        }
    }

    /// Returns whether the keys were read after this was called, by this task or by another one.
    async fn refresh(&self) -> bool {
        let called = Instant::now();
        let mut last = self.last.lock().await;
        if let Some(attempt) = *last {
            if attempt.began >= called {
                return attempt.is_good;
            }
            tokio::time::sleep_until(attempt.began + self.pause).await;
        }
        let began = Instant::now();
        let attempt = |is_good| Some(Attempt { began, is_good });
        // Counts even if the client goes away meanwhile.
        *last = attempt(false);
        let is_good = self.read().await;
        *last = attempt(is_good);
        is_good
    }

    async fn read(&self) -> bool {
        let read = async {
            let TokenSettings { keys, truststore, .. } = &self.settings;
            let text = fetch(keys, truststore.as_deref(), None).await?;
            Ok::<_, ReadError>(KeySet::read(&text)?)
        };
        let (former, read) = (self.keys.load_full(), read.await);
        match read {
            Ok(keys) => {
                if former.as_deref() != Some(&keys) {
                    tracing::info!(keys = keys.count(), "loaded the token verification keys");
                    self.keys.store(Some(Arc::new(keys)));
                }
                true
            }
            Err(error) => {
                let cause = std::error::Error::source(&error).map(ToString::to_string);
                match former {
                    Some(_) => {
                        tracing::warn!(
                            %error, cause, "cannot load the token verification keys; keeping the previous keys"
                        );
                    }
                    None => {
                        tracing::error!(
                            %error, cause, "cannot load the token verification keys; OAUTHBEARER logins will wait"
                        );
                    }
                }
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_security::sasl::provider::Location;
    use klamm_security::sasl::token::Expected;

    use super::*;

    /// A key of the curve P-256. Its numbers don't matter here.
    fn key_set(id: &str) -> String {
        let number = "A".repeat(43);
        format!(r#"{{"keys":[{{"kty":"EC","crv":"P-256","kid":"{id}","x":"{number}","y":"{number}"}}]}}"#)
    }

    /// `{"alg":"ES256","kid":"new"}`, no claims, and a signature that no key has made.
    const TOKEN: &str = "eyJhbGciOiJFUzI1NiIsImtpZCI6Im5ldyJ9.e30.AAAA";

    #[tokio::test]
    async fn a_token_is_refused_only_if_the_keys_are_known() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("keys.json");
        let location = Location::File(file.clone());
        let mut keys = TokenKeys::new(TokenSettings::new(location, Expected::new("klamm")));
        keys.pause = Duration::ZERO;
        assert!(matches!(keys.check(TOKEN).await, Err(KeysUnknown)), "there is no file");
        std::fs::write(&file, key_set("old")).unwrap();
        assert_eq!(keys.check(TOKEN).await.unwrap(), Err(TokenError::UnknownKey));
        std::fs::write(&file, "half a fi").unwrap();
        assert!(
            matches!(keys.check(TOKEN).await, Err(KeysUnknown)),
            "the file is broken"
        );
        std::fs::write(&file, key_set("new")).unwrap();
        assert_eq!(keys.check(TOKEN).await.unwrap(), Err(TokenError::Signature));
        std::fs::remove_file(&file).unwrap();
        assert_eq!(keys.check(TOKEN).await.unwrap(), Err(TokenError::Signature));
    }
}
