//! Whether and when to resend a batch that the collector refused. Follows OTLP's rules for gRPC, with limits. Pure.

use std::time::Duration;

use klamm_proto::otlp::{ErrorStatus, RetryInfo};
use prost::Message;
use tonic::{Code, Status};

/// Pauses are extended at random by up to this share, so that nodes that lose their collector together don't reconnect
/// at the same time.
const JITTER: f64 = 0.5;
/// The longest pause that a collector can ask for.
const ASKED_MAX: Duration = Duration::from_secs(300);

/// Limits for retries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryPolicy {
    /// The pause after a failed call. It doubles after each further one.
    pub pause_min: Duration,
    pub pause_max: Duration,
    /// How often a batch is sent at most.
    pub calls_max: u32,
    /// A batch is not sent again when this much time has passed since the first call.
    pub age_max: Duration,
}

impl RetryPolicy {
    pub const DEFAULT: RetryPolicy = RetryPolicy {
        pause_min: Duration::from_secs(1),
        pause_max: Duration::from_secs(30),
        calls_max: 5,
        age_max: Duration::from_secs(60),
    };

    /// Whether a batch may be sent again after this many calls, if it will then have this age.
    pub fn allows(&self, calls: u32, age: Duration) -> bool {
        calls < self.calls_max && age <= self.age_max
    }
}

/// Whether an error allows a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    /// The same spans would fail again.
    Never,
    /// A retry may help, but not before the time that the collector asks for.
    After(Duration),
}

/// Follows the table of codes in the OTLP specification.
pub(super) fn retry(status: &Status) -> Retry {
    let asked = asked_pause(status.details());
    let passes = match status.code() {
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => true,
        // A collector that expects to recover says when to retry.
        Code::ResourceExhausted => asked.is_some(),
        // With a source, the error does not come from the collector: the connection was closed before it answered.
        Code::Unknown => std::error::Error::source(status).is_some(),
        _ => false,
    };
    if passes {
        Retry::After(asked.unwrap_or_default())
    } else {
        Retry::Never
    }
}

/// The pause given in an error's details.
fn asked_pause(details: &[u8]) -> Option<Duration> {
    let status = ErrorStatus::decode(details).ok()?;
    let is_retry_info = |url: &str| url.rsplit('/').next() == Some("google.rpc.RetryInfo");
    let detail = status.details.iter().find(|detail| is_retry_info(&detail.type_url))?;
    let delay = RetryInfo::decode(&*detail.value).ok()?.retry_delay.unwrap_or_default();
    let seconds = u64::try_from(delay.seconds).unwrap_or(0);
    let nanos = u32::try_from(delay.nanos).unwrap_or(0).min(999_999_999);
    Some(Duration::new(seconds, nanos))
}

/// The pauses between calls to a collector.
#[derive(Debug)]
pub(super) struct Pauses {
    retry_policy: RetryPolicy,
    next: Duration,
}

impl Pauses {
    pub fn new(retry_policy: RetryPolicy) -> Pauses {
        Pauses {
            retry_policy,
            next: retry_policy.pause_min,
        }
    }

    /// How long to pause after a failed call. `random` is between 0 and 1.
    pub fn after_failure(&mut self, retry: Retry, random: f64) -> Duration {
        let asked = match retry {
            Retry::Never => Duration::ZERO,
            Retry::After(asked) => asked.min(ASKED_MAX),
        };
        let pause = self.next.max(asked);
        self.next = (2 * pause).min(self.retry_policy.pause_max);
        pause.mul_f64(1.0 + JITTER * random)
    }

    pub fn after_success(&mut self) {
        self.next = self.retry_policy.pause_min;
    }
}

#[cfg(test)]
pub(super) mod tests {
    use klamm_proto::otlp::{ErrorDetail, RetryDelay};

    use super::*;

    /// An error whose details ask for a pause.
    pub fn asking(code: Code, (seconds, nanos): (i64, i32)) -> Status {
        let info = RetryInfo {
            retry_delay: Some(RetryDelay { seconds, nanos }),
        };
        let detail = |name: &str, value: Vec<u8>| ErrorDetail {
            type_url: format!("type.googleapis.com/google.rpc.{name}"),
            value: value.into(),
        };
        let details = ErrorStatus {
            details: vec![detail("DebugInfo", vec![1]), detail("RetryInfo", info.encode_to_vec())],
        };
        Status::with_details(code, "later", details.encode_to_vec().into())
    }

    #[test]
    fn codes_are_retried_by_the_table() {
        let retried: Vec<Code> = (0..17)
            .map(Code::from_i32)
            .filter(|code| retry(&Status::new(*code, "")) != Retry::Never)
            .collect();
        let expected = [
            Code::Cancelled,
            Code::DeadlineExceeded,
            Code::Aborted,
            Code::OutOfRange,
            Code::Unavailable,
            Code::DataLoss,
        ];
        assert_eq!(retried, expected);
    }

    #[test]
    fn a_collector_may_say_when() {
        let after = |milliseconds| Retry::After(Duration::from_millis(milliseconds));
        assert_eq!(retry(&asking(Code::Unavailable, (2, 500_000_000))), after(2_500));
        assert_eq!(retry(&asking(Code::ResourceExhausted, (5, 0))), after(5_000));
        assert_eq!(retry(&asking(Code::ResourceExhausted, (-5, -1))), after(0));
        assert_eq!(retry(&asking(Code::InvalidArgument, (5, 0))), Retry::Never);
        let nonsense = Status::with_details(Code::ResourceExhausted, "", vec![255, 255].into());
        assert_eq!(retry(&nonsense), Retry::Never);
    }

    #[test]
    fn pauses_grow_and_obey() {
        let mut pauses = Pauses::new(RetryPolicy::DEFAULT);
        let mut seconds = |asked, random| {
            let retry = Retry::After(Duration::from_secs(asked));
            pauses.after_failure(retry, random).as_secs_f64()
        };
        let growing: Vec<f64> = (0..7).map(|_| seconds(0, 0.0)).collect();
        assert_eq!(growing, [1.0, 2.0, 4.0, 8.0, 16.0, 30.0, 30.0]);
        assert_eq!(seconds(0, 1.0), 45.0);
        assert_eq!((seconds(60, 0.0), seconds(0, 0.0)), (60.0, 30.0));
        assert_eq!(seconds(86_400, 0.0), 300.0);
        pauses.after_success();
        assert_eq!(pauses.after_failure(Retry::Never, 0.0).as_secs(), 1);
    }
}
