//! Schema validation of a produced batch. As in `checking`, a batch starts on the cheapest suitable thread. A batch that
//! exceeds one thread's limits moves to the next pool.
//!
//! A schema id counts as unknown only after a read of the registry that began after the batch arrived. A refused batch
//! still goes to its partition, which recognises duplicates and keeps later batches from overtaking it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_metadata::config::ValidationConfig;
use klamm_record::{Batch, CheckRules, DECOMPRESSED_SIZE_MAX, RecordBlock};
use klamm_types::{ErrorCode, Timestamp, TopicId};
use klamm_validation::{Cause, Effort, Judge, Snapshot, Undecided, Verdict, shortened};
use tokio::time::Instant;

use super::checking::{self, INLINE_BYTES_MAX, ORDINARY_BYTES_MAX, YIELD_AFTER, run};
use crate::api::{PartitionError, RecordError, Sender};
use crate::partitions::Shared;
use crate::partitions::state::replies::Outcome;
use crate::partitions::topic::check::{self, Accepted, ProduceRules};
use crate::validation::{Finding, Validation};

const INLINE_TIME_MAX: Duration = Duration::from_millis(1);
const BRIEF_TIME_MAX: Duration = Duration::from_millis(100);
const FULL_TIME_MAX: Duration = Duration::from_secs(5);
/// Details are limited in number, and in proportion to the batch's size.
const DETAILED_MAX: usize = 100;
const BATCH_BYTES_PER_DETAIL: usize = 16;
/// Every client retries this error, and knows that the batch was not stored.
const RETRIABLE: ErrorCode = ErrorCode::NotEnoughReplicas;

/// The circumstances of one batch.
#[derive(Clone)]
pub(super) struct Case {
    pub topic_id: TopicId,
    pub topic: Arc<str>,
    pub config: ValidationConfig,
    pub rules: ProduceRules,
    pub sender: Arc<Sender>,
    pub now: Timestamp,
    /// The batches of a request share this time, and so one read of the registry and one timeout.
    pub arrival: Instant,
}

/// Violations whose batch is on its way to the partition.
pub(super) struct PendingViolation {
    validation: Arc<Validation>,
    finding: Finding,
    /// `None` in reporting mode.
    pub refusal: Option<PartitionError>,
}

impl PendingViolation {
    /// The partition may have another answer: the batch is a duplicate or out of order, or the leader has changed. Then
    /// the violations do not count.
    pub fn settle(self, outcome: &mut Outcome) {
        match (self.refusal, outcome) {
            (Some(refusal), Err(failure)) if failure.error.code == refusal.code => failure.error = refusal,
            (None, Ok(_)) => {}
            _ => return,
        }
        self.validation.violations.record(self.finding);
    }
}

/// A snapshot of the registry, and whether it was read after the batch arrived.
type View = (Arc<dyn Snapshot>, bool);

/// A well-formed batch with its verdict.
type Judged = (Accepted, Result<Verdict, Undecided>);

impl Case {
    /// Fails if the batch is malformed.
    pub async fn accept(
        self,
        shared: &Shared,
        records: &Bytes,
    ) -> Result<(Accepted, Option<PendingViolation>), PartitionError> {
        let schemas = &shared.validation.schemas;
        let view = schemas.latest().map(|snapshot| (snapshot, false));
        let (accepted, mut verdict) = match self.first_attempt(shared, records, view.clone()).await? {
            Some(judged) => judged,
            None => (
                checking::accept(&shared.checks, records, self.rules, self.now).await?,
                Err(Undecided::NeedsEffort),
            ),
        };
        let batch = &accepted.batch;
        if verdict == Err(Undecided::NeedsEffort) {
            verdict = self.on_threads(shared, batch, view).await?;
        }
        let mut outage = None;
        if verdict == Err(Undecided::UnknownSchema) {
            match schemas.as_of(self.arrival).await {
                Ok(snapshot) => verdict = self.on_threads(shared, batch, Some((snapshot, true))).await?,
                Err(reason) => outage = Some(format!("the schema registry is unavailable: {reason}")),
            }
        }
        let timed_out = || format!("schema validation took longer than {FULL_TIME_MAX:?}; send smaller batches");
        let pending_violation = self.pending_violation(
            shared,
            batch,
            verdict.map_err(|_| shortened(outage.unwrap_or_else(timed_out))),
        );
        Ok((accepted, pending_violation))
    }

    /// Checks and validates an ordinary batch with one decompression. `None` for other batches.
    async fn first_attempt(
        &self,
        shared: &Shared,
        records: &Bytes,
        view: Option<View>,
    ) -> Result<Option<Judged>, PartitionError> {
        let attempt = move |case: &Case, records, effort, bytes_max| {
            let (accepted, block) = check::accept_and_keep(records, &case.rules, case.now, bytes_max)?;
            let verdict = case.judge(&accepted.batch, &block, view.as_ref(), effort);
            Some((accepted, verdict))
        };
        let records = records.clone();
        if self.config.checks_payload {
            let case = self.clone();
            return run(&shared.checks.ordinary, move || {
                attempt(&case, records, Effort::Brief, ORDINARY_BYTES_MAX)
            })
            .await;
        }
        let start = Instant::now();
        let judged = attempt(self, records, Effort::Inline, INLINE_BYTES_MAX);
        if start.elapsed() > YIELD_AFTER {
            tokio::task::yield_now().await;
        }
        Ok(judged)
    }

    /// Each attempt decompresses the batch again, so that waiting batches take no more memory than their requests.
    async fn on_threads(
        &self,
        shared: &Shared,
        batch: &Batch,
        view: Option<View>,
    ) -> Result<Result<Verdict, Undecided>, PartitionError> {
        let attempt = |effort, bytes_max| {
            let (case, batch, view) = (self.clone(), batch.clone(), view.clone());
            move || match batch.check_and_keep(&CheckRules::stored(), bytes_max) {
                Ok((_, block)) => case.judge(&batch, &block, view.as_ref(), effort),
                Err(_) => Err(Undecided::NeedsEffort),
            }
        };
        match run(&shared.checks.ordinary, attempt(Effort::Brief, ORDINARY_BYTES_MAX)).await? {
            Err(Undecided::NeedsEffort) => {
                run(&shared.checks.large, attempt(Effort::Full, DECOMPRESSED_SIZE_MAX)).await
            }
            verdict => Ok(verdict),
        }
    }

    fn judge(
        &self,
        batch: &Batch,
        block: &RecordBlock,
        view: Option<&View>,
        effort: Effort,
    ) -> Result<Verdict, Undecided> {
        let (snapshot, is_current) = view.ok_or(Undecided::UnknownSchema)?;
        let judge = Judge {
            topic: &self.topic,
            config: self.config,
            snapshot: &**snapshot,
            is_current: *is_current,
            reads_all_schemas: self.sender.reads_all_schemas,
            effort,
            listed_max: check::record_errors_max(batch),
            detailed_max: (batch.size() / BATCH_BYTES_PER_DETAIL).min(DETAILED_MAX),
        };
        let deadline = Instant::now()
            + match effort {
                Effort::Inline => INLINE_TIME_MAX,
                Effort::Brief => BRIEF_TIME_MAX,
                Effort::Full => FULL_TIME_MAX,
            };
        judge.judge(block, &|| Instant::now() > deadline)
    }

    /// `None` if the batch is valid. An error tells why there is no verdict.
    fn pending_violation(
        self,
        shared: &Shared,
        batch: &Batch,
        verdict: Result<Verdict, String>,
    ) -> Option<PendingViolation> {
        let (refusal, counts, first) = match verdict {
            Ok(verdict) => {
                let mut refusal = check::refused(ErrorCode::InvalidRecord, &verdict.summary()?);
                let first = verdict.violations.first()?.clone();
                refusal
                    .record_errors
                    .extend(verdict.violations.into_iter().map(|violation| RecordError {
                        index: violation.index,
                        message: violation.detail.map_or(violation.cause.message().into(), Into::into),
                    }));
                (refusal, verdict.counts, (first.cause, first.detail.unwrap_or_default()))
            }
            Err(reason) => {
                let counts = [(Cause::Unchecked, batch.records_count() as u64)].into();
                (check::refused(RETRIABLE, &reason), counts, (Cause::Unchecked, reason))
            }
        };
        let is_refused = !self.config.only_reports;
        Some(PendingViolation {
            validation: Arc::clone(&shared.validation),
            finding: Finding {
                topic: self.topic_id,
                sender: self.sender,
                at: self.now,
                counts,
                first,
                is_refused,
            },
            refusal: is_refused.then_some(refusal),
        })
    }
}
