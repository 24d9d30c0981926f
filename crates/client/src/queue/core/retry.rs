//! Decides when to repeat a failed request, and when to report the failure to the program.

use klamm_types::{ErrorCode, Moment};

use super::{CoreConfig, Failure, Output};
use crate::consumer::Obstacle;
use crate::net::backoff::{Backoff, REFUSED_REST};
use crate::queue::error::QueueError;

#[derive(Debug)]
pub(super) struct Retry {
    /// The earliest time for the next attempt.
    pub at: Moment,
    config: CoreConfig,
    backoff: Backoff,
    failing_since: Option<Moment>,
}

impl Retry {
    pub fn new(config: CoreConfig) -> Retry {
        Retry {
            at: Moment::default(),
            config,
            backoff: Backoff::new(config.retry_backoff, REFUSED_REST),
            failing_since: None,
        }
    }

    pub fn reset(&mut self) {
        *self = Retry::new(self.config);
    }

    pub fn is_failing(&self) -> bool {
        self.failing_since.is_some()
    }

    pub fn failed(&mut self, now: Moment, failure: Failure, out: &mut Output) {
        let error = match failure {
            Failure::Request(cause) if cause.is_retriable() => {
                return self.hindered(now, Obstacle::Request(cause), out);
            }
            Failure::Code(code, _) if is_transient(code) => return self.hindered(now, Obstacle::Refused(code), out),
            Failure::Request(cause) => QueueError::Request(cause),
            Failure::Code(code, message) => QueueError::Refused {
                code,
                message: message.unwrap_or_else(|| code.sentence().to_owned()),
            },
        };
        out.failure = Some(error);
        self.at = now + REFUSED_REST;
    }

    /// Handles a failure that time or fresh metadata may fix.
    pub fn hindered(&mut self, now: Moment, cause: Obstacle, out: &mut Output) {
        tracing::debug!(?cause, "the queue consumer will retry");
        self.at = now + self.backoff.next();
        out.refresh();
        let waited = now.since(*self.failing_since.get_or_insert(now));
        if waited >= self.config.unavailable_after {
            self.failing_since = Some(now);
            out.failure = Some(QueueError::Unavailable { waited, cause });
        }
    }
}

fn is_transient(code: ErrorCode) -> bool {
    code.is_retriable()
        || matches!(
            code,
            ErrorCode::UnknownServerError
                | ErrorCode::FencedStateEpoch
                | ErrorCode::FencedMemberEpoch
                | ErrorCode::UnknownMemberId
        )
}
