//! How often a record is tried, and how a program says that it failed. Pure.

use std::any::Any;
use std::error::Error;
use std::time::Duration;

use klamm_types::Moment;

/// How a [`RetryingConsumer`](crate::RetryingConsumer) retries, and where it writes the records that fail for good.
///
/// ```
/// use std::time::Duration;
/// use klamm_client::RetryConfig;
///
/// // Tries after 0, 1, 3, 7, 15, 31, … seconds: for up to ten minutes.
/// let patient = RetryConfig { tries_max: 15, ..RetryConfig::default() };
/// assert_eq!(patient.pause_max, Duration::from_secs(60));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetryConfig {
    /// How often a record is tried before it becomes a dead letter. Default 5, which takes 15 seconds. While a record
    /// is tried again, its partition waits; the others don't.
    pub tries_max: u32,
    /// The pause before the second try. Default 1 s. It doubles with each try.
    pub pause_first: Duration,
    /// The longest pause. Default 1 min.
    pub pause_max: Duration,
    /// The topic for dead letters. Default `None`: the name of the record's topic followed by `-dlt`, as Spring has it.
    pub dead_letter_topic: Option<String>,
}

impl Default for RetryConfig {
    fn default() -> RetryConfig {
        RetryConfig {
            tries_max: 5,
            pause_first: Duration::from_secs(1),
            pause_max: Duration::from_secs(60),
            dead_letter_topic: None,
        }
    }
}

impl RetryConfig {
    /// The dead-letter topic for records of `topic`.
    pub fn dead_letter_topic_of(&self, topic: &str) -> String {
        let chosen = self.dead_letter_topic.clone();
        chosen.unwrap_or_else(|| format!("{topic}-dlt"))
    }

    /// When to try again after this many failures.
    pub(super) fn next_try(&self, now: Moment, failures: u32) -> Moment {
        let doublings = failures.saturating_sub(1).min(20);
        now + self.pause_first.saturating_mul(1 << doublings).min(self.pause_max)
    }
}

/// Why a record could not be processed. `?` makes one of any error, of a text, and of an `anyhow::Error`.
///
/// ```
/// use klamm_client::{ConsumerRecord, Failure};
///
/// async fn process(record: ConsumerRecord) -> Result<(), Failure> {
///     // The same bytes will never be a number, so there is no point in trying again.
///     let text = str::from_utf8(record.value.as_deref().unwrap_or_default()).map_err(Failure::permanent)?;
///     let amount: u64 = text.parse().map_err(Failure::permanent)?;
///     // The disk may have room a minute later.
///     tokio::fs::write("amount", amount.to_string()).await?;
///     Ok(())
/// }
/// ```
#[derive(Debug)]
pub struct Failure {
    pub(super) error: &'static str,
    pub(super) cause: Box<dyn Error + Send + Sync>,
    pub(super) permanent: bool,
}

impl Failure {
    /// A failure that another try can't mend: the record becomes a dead letter at once.
    pub fn permanent<E: Into<Box<dyn Error + Send + Sync>>>(error: E) -> Failure {
        Failure {
            permanent: true,
            ..Failure::from(error)
        }
    }

    pub(super) fn of_panic(payload: &(dyn Any + Send)) -> Failure {
        let text = payload
            .downcast_ref::<String>()
            .map(String::as_str)
            .or(payload.downcast_ref::<&str>().copied());
        Failure {
            error: "panic",
            ..Failure::from(text.unwrap_or("the function panicked"))
        }
    }

    /// The error and its causes, as one text.
    pub(super) fn message(&self) -> String {
        klamm_types::chain(&*self.cause)
    }
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure {
            error: std::any::type_name::<E>(),
            cause: error.into(),
            permanent: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit() {
        let config = RetryConfig::default();
        let now = Moment(7);
        let pauses = (1..=8).map(|failures| config.next_try(now, failures).since(now).as_secs());
        assert_eq!(pauses.collect::<Vec<_>>(), [1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!(config.next_try(now, u32::MAX).since(now), config.pause_max);
        assert_eq!(config.dead_letter_topic_of("orders"), "orders-dlt");
    }

    #[test]
    fn a_failure_tells_all_causes() {
        #[derive(Debug, thiserror::Error)]
        #[error("charging the customer")]
        struct Charge(#[source] std::io::Error);

        let failure = Failure::from(Charge(std::io::Error::other("no money")));
        assert!(failure.error.ends_with("Charge"), "{}", failure.error);
        assert_eq!(failure.message(), "charging the customer: no money");
        assert!(!failure.permanent && Failure::permanent("bad text").permanent);
    }
}
