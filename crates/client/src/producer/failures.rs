//! Keeps failed records from going unnoticed: counts them for `try_flush`, and logs them if the program awaits no delivery.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use klamm_types::LogLimit;

use super::error::{FlushError, ProduceError};

/// The failed records of a producer and its clones. A *mark* is the value of `records` at an earlier time.
#[derive(Debug, Default)]
pub(super) struct Failures {
    pub records: u64,
    /// The highest mark that any clone has reported. A new clone starts there.
    pub reported: u64,
    /// The mark after the last record that may have been written.
    uncertain: u64,
    /// The topic and the error of the last failure.
    last: Option<(Arc<str>, ProduceError)>,
}

impl Failures {
    pub fn add(&mut self, topic: &Arc<str>, records: u64, error: &ProduceError) {
        self.records += records;
        if error.may_have_had_effect() {
            self.uncertain = self.records;
        }
        // The earlier batch's error names the real cause.
        if self.last.is_none() || !matches!(error, ProduceError::EarlierBatchFailed) {
            self.last = Some((Arc::clone(topic), error.clone()));
        }
    }

    /// Reports the failures after `mark`.
    pub fn report(&mut self, mark: u64) -> Result<(), FlushError> {
        self.reported = self.records;
        match self.last.clone().filter(|_| self.records > mark) {
            None => Ok(()),
            Some((topic, cause)) => Err(FlushError {
                records: self.records - mark,
                topic,
                cause,
                is_uncertain: self.uncertain > mark,
            }),
        }
    }
}

/// Logs the failed records whose deliveries the program has not awaited.
#[derive(Debug, Default)]
pub(super) struct FailureLog {
    limit: LogLimit,
    unlogged_records: AtomicU64,
}

impl Drop for FailureLog {
    fn drop(&mut self) {
        let records = *self.unlogged_records.get_mut();
        if records > 0 {
            tracing::warn!(
                records,
                "more records have failed without the program awaiting their delivery"
            );
        }
    }
}

/// The error of a batch, which its records' delivery futures share. It is dropped with the last of them.
pub(super) struct FailedBatch {
    pub error: ProduceError,
    pub topic: Arc<str>,
    pub unobserved_records: AtomicU64,
    pub log: Option<Arc<FailureLog>>,
}

impl FailedBatch {
    /// Gives the error of one record to the program.
    pub fn observe(&self) -> ProduceError {
        self.unobserved_records.fetch_sub(1, Ordering::Relaxed);
        self.error.clone()
    }
}

impl Drop for FailedBatch {
    fn drop(&mut self) {
        let unobserved = *self.unobserved_records.get_mut();
        let Some(log) = self.log.as_ref().filter(|_| unobserved > 0) else {
            return;
        };
        log.unlogged_records.fetch_add(unobserved, Ordering::Relaxed);
        if log.limit.may_log().is_some() {
            let (records, error) = (
                log.unlogged_records.swap(0, Ordering::Relaxed),
                klamm_types::chain(&self.error),
            );
            tracing::warn!(records, topic = %self.topic, error, "records have failed without the program awaiting their delivery");
        }
    }
}
