//! Keeps temporary credentials usable when their service misbehaves.
//!
//! The library renews credentials five minutes before they expire, fails every request if that renewal fails, and never
//! renews credentials that the store has rejected.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AwsCredential, AwsCredentialProvider};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

/// The service is asked again after this time at the earliest.
const PAUSE: Duration = Duration::from_secs(5);

pub(super) struct Renewal {
    /// Makes a provider with an empty cache.
    builder: AmazonS3Builder,
    timeout: Duration,
    state: Mutex<State>,
}

struct State {
    provider: AwsCredentialProvider,
    /// The last credentials, until the store rejects them.
    last: Option<Arc<AwsCredential>>,
    failed_at: Option<Instant>,
    rejected_at: Option<Instant>,
}

/// Why there are no credentials.
#[derive(Debug, thiserror::Error)]
#[error("the credential service has not answered within {0:.1?}")]
pub(super) struct Silence(Duration);

impl Renewal {
    /// `timeout` must be shorter than a request's, so that the store does not get the blame.
    pub fn new(builder: AmazonS3Builder, timeout: Duration) -> object_store::Result<Renewal> {
        let provider = builder.clone().build()?.credentials().clone();
        let state = State {
            provider,
            last: None,
            failed_at: None,
            rejected_at: None,
        };
        Ok(Renewal {
            builder,
            timeout,
            state: state.into(),
        })
    }

    /// The store has called the credentials expired. Returns whether the next request gets new ones.
    pub fn reject(&self) -> bool {
        let mut state = self.state.lock();
        if state.rejected_at.is_some_and(|at| at.elapsed() < PAUSE) {
            return false;
        }
        let Ok(client) = self.builder.clone().build() else {
            return false;
        };
        state.provider = client.credentials().clone();
        state.last = None;
        state.rejected_at = Some(Instant::now());
        true
    }
}

impl std::fmt::Debug for Renewal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Renewal")
    }
}

#[async_trait]
impl CredentialProvider for Renewal {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let provider = {
            let state = self.state.lock();
            if let Some(last) = state
                .last
                .clone()
                .filter(|_| state.failed_at.is_some_and(|at| at.elapsed() < PAUSE))
            {
                return Ok(last);
            }
            Arc::clone(&state.provider)
        };
        let outcome = timeout(self.timeout, provider.get_credential())
            .await
            .unwrap_or_else(|_| {
                let source = Box::new(Silence(self.timeout));
                Err(object_store::Error::Generic { store: "S3", source })
            });
        let mut state = self.state.lock();
        state.failed_at = outcome.is_err().then(Instant::now);
        match outcome {
            Ok(credentials) => Ok(Arc::clone(state.last.insert(credentials))),
            Err(error) => state.last.clone().ok_or(error),
        }
    }
}
