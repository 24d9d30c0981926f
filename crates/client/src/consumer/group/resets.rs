//! Commits the positions that `offset_reset` has moved to the end, before the consumer returns any record.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::Sleep;

use super::PendingCommit;
use crate::consumer::{CommitError, Consumer, TopicPartition};
use crate::runtime::sleep;

const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// A consumer whose commits are always refused, for example for lack of a permission, must still get its records.
const REFUSALS_MAX: u32 = 10;

#[derive(Default)]
pub(super) struct ResetCommit {
    pending: Option<(PendingCommit, Vec<TopicPartition>)>,
    pause: Option<Pin<Box<Sleep>>>,
    refusals: u32,
}

impl Consumer {
    /// Is ready when records may be returned.
    pub(in crate::consumer) fn poll_reset_commit(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while let Some(group) = &mut self.group {
            let reset = &mut group.reset_commit;
            if let Some((commit, partitions)) = &mut reset.pending {
                let outcome = ready!(commit.poll_unpin(context));
                let partitions = std::mem::take(partitions);
                if outcome.is_err_and(|error| reset.should_retry(&error)) {
                    self.shared.core().restore_resets(partitions);
                    reset.pending = None;
                    reset.pause = Some(Box::pin(sleep(RETRY_PAUSE)));
                } else {
                    *reset = ResetCommit::default();
                }
            }
            if let Some(pause) = &mut reset.pause {
                ready!(pause.poll_unpin(context));
                reset.pause = None;
            }
            let mut offsets = self.shared.core().take_resets();
            if offsets.is_empty() {
                break;
            }
            group.retain_owned(&mut offsets);
            self.shared.core().mark_committed(&offsets);
            let partitions = offsets.keys().cloned().collect();
            group.reset_commit.pending = Some((group.commit(offsets), partitions));
        }
        Poll::Ready(())
    }
}

impl ResetCommit {
    fn should_retry(&mut self, failure: &CommitError) -> bool {
        let error = klamm_types::chain(failure);
        match failure {
            CommitError::RebalanceInProgress | CommitError::NotMember => {}
            CommitError::Unavailable { .. } => {
                tracing::warn!(error, "records wait for the commit of their starting offsets")
            }
            CommitError::Refused { .. } | CommitError::Group(_) | CommitError::Closed => self.refusals += 1,
        }
        if self.refusals >= REFUSALS_MAX {
            tracing::warn!(
                error,
                "the starting offsets were refused, so a restart may skip records"
            );
        }
        self.refusals < REFUSALS_MAX
    }
}
