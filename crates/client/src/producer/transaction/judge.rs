//! What the coordinators' answers mean, as in Kafka's Java client. Pure.

use std::sync::Arc;

use klamm_types::ErrorCode;

use super::error::TransactionError;

/// A request of a transactional producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Init,
    AddPartitions,
    AddOffsets,
    CommitOffsets,
    Commit,
    Abort,
}

impl Step {
    pub fn doing(self) -> &'static str {
        match self {
            Step::Init => "registering the transactional id",
            Step::AddPartitions => "adding partitions to the transaction",
            Step::AddOffsets => "adding a group to the transaction",
            Step::CommitOffsets => "sending offsets in the transaction",
            Step::Commit => "committing the transaction",
            Step::Abort => "aborting the transaction",
        }
    }

    /// Whether the request adds something to the open transaction, which can't be committed without it.
    pub fn adds(self) -> bool {
        matches!(self, Step::AddPartitions | Step::AddOffsets | Step::CommitOffsets)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Done,
    /// The same coordinator may accept it later.
    Retry,
    /// The coordinator has moved, so it is looked up again.
    Move,
    /// The transaction can only be aborted. The producer can begin another one.
    Abort,
    /// Another producer has taken over the transactional id.
    Fenced,
    /// The producer can't go on.
    Refused,
}

pub(super) fn judge(step: Step, code: ErrorCode) -> Verdict {
    use ErrorCode::*;
    match code {
        None => Verdict::Done,
        NotCoordinator | CoordinatorNotAvailable => Verdict::Move,
        // A commit of offsets that timed out may have been stored. Storing it again changes nothing.
        RequestTimedOut => Verdict::Move,
        // Either another producer has taken over, or the transaction took too long. The answer to the abort tells which.
        ProducerFenced | InvalidProducerEpoch if step.adds() => Verdict::Abort,
        ProducerFenced | InvalidProducerEpoch => Verdict::Fenced,
        // There is no open transaction, so nothing is left to abort.
        InvalidTxnState if step == Step::Abort => Verdict::Done,
        // The coordinator has aborted the transaction, because it took too long.
        InvalidTxnState if step == Step::Commit => Verdict::Abort,
        TransactionAbortable if step != Step::Abort => Verdict::Abort,
        UnknownProducerId | InvalidProducerIdMapping if !matches!(step, Step::Init | Step::Abort) => Verdict::Abort,
        TopicAuthorizationFailed | OperationNotAttempted if step == Step::AddPartitions => Verdict::Abort,
        GroupAuthorizationFailed if matches!(step, Step::AddOffsets | Step::CommitOffsets) => Verdict::Abort,
        // The consumer has lost its partitions, so others read and process the same records.
        UnknownMemberId | IllegalGeneration | FencedInstanceId | StaleMemberEpoch | RebalanceInProgress
            if step == Step::CommitOffsets =>
        {
            Verdict::Abort
        }
        // Among them CONCURRENT_TRANSACTIONS: the transaction before is still being completed.
        code if code.is_retriable() => Verdict::Retry,
        _ => Verdict::Refused,
    }
}

/// Whether a request may have been carried out although it was answered with this error.
pub(super) fn is_inconclusive(code: ErrorCode) -> bool {
    use ErrorCode::*;
    matches!(
        code,
        NotCoordinator | CoordinatorNotAvailable | RequestTimedOut | UnknownServerError
    )
}

/// Why a call failed.
pub(super) struct Failure {
    pub error: TransactionError,
    /// Whether an attempt may have been carried out.
    pub in_doubt: bool,
}

impl From<Failure> for TransactionError {
    fn from(failure: Failure) -> TransactionError {
        failure.error
    }
}

impl Failure {
    /// The error of a commit. `asked_before`: an earlier call has asked for it as well, and got no answer.
    pub fn of_commit(self, asked_before: bool) -> TransactionError {
        let uncertain = match &self.error {
            // The coordinator knows how the transaction ended: it was not committed.
            TransactionError::MustAbort { code, .. } if *code == ErrorCode::InvalidTxnState => false,
            // The producer will ask again.
            TransactionError::Unavailable { .. } => true,
            _ => self.in_doubt || asked_before,
        };
        if uncertain {
            TransactionError::MaybeCommitted {
                cause: Arc::new(self.error),
            }
        } else {
            self.error
        }
    }
}

/// The code that decides among those of several partitions: the first error that forbids a retry, else any error.
pub(super) fn decisive(step: Step, codes: impl IntoIterator<Item = ErrorCode>) -> ErrorCode {
    let rank = |code: &ErrorCode| match judge(step, *code) {
        Verdict::Done => 0,
        Verdict::Retry => 1,
        Verdict::Move => 2,
        // Kafka answers this for the partitions beside the refused one.
        Verdict::Abort if *code == ErrorCode::OperationNotAttempted => 3,
        Verdict::Abort => 4,
        Verdict::Refused => 5,
        Verdict::Fenced => 6,
    };
    codes.into_iter().max_by_key(rank).unwrap_or(ErrorCode::None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ErrorCode::*;

    #[test]
    fn the_same_code_means_different_things_to_different_requests() {
        let cases = [
            (Step::Init, ConcurrentTransactions, Verdict::Retry),
            (Step::Init, CoordinatorLoadInProgress, Verdict::Retry),
            (Step::Init, InvalidTransactionTimeout, Verdict::Refused),
            (Step::Init, TransactionalIdAuthorizationFailed, Verdict::Refused),
            (Step::AddPartitions, ConcurrentTransactions, Verdict::Retry),
            (Step::AddPartitions, UnknownTopicOrPartition, Verdict::Retry),
            (Step::AddPartitions, TopicAuthorizationFailed, Verdict::Abort),
            (Step::AddPartitions, InvalidTxnState, Verdict::Refused),
            (Step::AddOffsets, NotCoordinator, Verdict::Move),
            (Step::CommitOffsets, IllegalGeneration, Verdict::Abort),
            (Step::CommitOffsets, TransactionAbortable, Verdict::Abort),
            (Step::CommitOffsets, InvalidProducerEpoch, Verdict::Abort),
            (Step::Commit, ConcurrentTransactions, Verdict::Retry),
            (Step::Commit, InvalidTxnState, Verdict::Abort),
            (Step::Commit, ProducerFenced, Verdict::Fenced),
            (Step::Abort, InvalidTxnState, Verdict::Done),
            (Step::Abort, InvalidProducerEpoch, Verdict::Fenced),
        ];
        for (step, code, expected) in cases {
            assert_eq!(judge(step, code), expected, "{step:?} {code:?}");
        }
    }

    #[test]
    fn one_partition_decides_for_all() {
        let decide = |codes: &[ErrorCode]| decisive(Step::AddPartitions, codes.iter().copied());
        assert_eq!(decide(&[]), None);
        assert_eq!(decide(&[None, ConcurrentTransactions, None]), ConcurrentTransactions);
        assert_eq!(
            decide(&[OperationNotAttempted, TopicAuthorizationFailed, OperationNotAttempted]),
            TopicAuthorizationFailed
        );
        assert_eq!(decide(&[ConcurrentTransactions, ProducerFenced]), ProducerFenced);
    }
}
