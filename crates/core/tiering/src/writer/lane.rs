//! One kind of work with at most one request in flight. Each lane pauses after its own failures, so that a store that
//! refuses deletions, for example, does not delay uploads.

use std::time::Duration;

use bytes::Bytes;
use klamm_types::Moment;

use super::event::{RequestId, StoreError, StoreReply};
use crate::format::FormatError;

const DOUBLINGS_MAX: u32 = 4;

#[derive(Debug)]
pub(super) struct Lane {
    pub request: Option<RequestId>,
    pub problem: Option<String>,
    pause: Duration,
    failures: u32,
    resumes_at: Moment,
}

impl Lane {
    pub fn new(pause: Duration) -> Lane {
        Lane {
            request: None,
            problem: None,
            pause,
            failures: 0,
            resumes_at: Moment(0),
        }
    }

    pub fn is_free(&self, now: Moment) -> bool {
        self.request.is_none() && now >= self.resumes_at
    }

    /// Whether this is the answer that the lane waits for.
    pub fn accepts(&mut self, id: RequestId) -> bool {
        self.request.take_if(|request| *request == id).is_some()
    }

    pub fn succeed(&mut self) {
        (self.failures, self.problem) = (0, None);
    }

    pub fn fail(&mut self, now: Moment, problem: impl ToString) {
        self.resumes_at = now + self.pause.saturating_mul(1 << self.failures.min(DOUBLINGS_MAX));
        self.failures = self.failures.saturating_add(1);
        self.problem = Some(problem.to_string());
    }
}

/// Decodes the answer to a GET of `key`.
pub(super) fn decode<T>(
    key: &str,
    result: Result<StoreReply, StoreError>,
    decode: impl FnOnce(&[u8]) -> Result<T, FormatError>,
) -> Result<T, StoreError> {
    let bytes = match result? {
        StoreReply::Bytes(bytes) => bytes,
        StoreReply::Done | StoreReply::Keys(_) => Bytes::new(),
    };
    decode(&bytes).map_err(StoreError::format(key))
}

/// The answer to a LIST.
pub(super) fn keys(reply: StoreReply) -> Vec<String> {
    match reply {
        StoreReply::Keys(keys) => keys,
        StoreReply::Done | StoreReply::Bytes(_) => Vec::new(),
    }
}
