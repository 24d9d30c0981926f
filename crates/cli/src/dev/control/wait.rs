//! The time limit of one operation. It remembers what the operation waits for, so that a timeout can name it.

use std::time::Duration;

use klamm_control::{Code, Problem};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::dev::nodes::look_again;

pub struct Wait {
    pub timeout: Duration,
    since: Instant,
    missing: Mutex<String>,
}

impl Wait {
    pub fn new(timeout: Duration) -> Wait {
        Wait {
            timeout,
            since: Instant::now(),
            missing: Mutex::new("the cluster did not respond".to_owned()),
        }
    }

    pub async fn limit<T>(
        &self,
        name: &str,
        operation: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        tokio::time::timeout(self.timeout, operation).await.unwrap_or_else(|_| {
            let missing = self.missing.lock();
            Err(Code::Timeout.because(format!("{name} timed out after {:?}: {missing}", self.timeout)))
        })
    }

    /// `missing` describes the state in which the operation waits from now on.
    pub fn note(&self, missing: impl Into<String>) {
        *self.missing.lock() = missing.into();
    }

    /// Like [`Wait::note`], and returns when it is time for another look.
    pub async fn pause(&self, missing: impl Into<String>) {
        self.note(missing);
        look_again(self.since).await;
    }
}
