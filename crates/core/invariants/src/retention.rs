//! I14 for retention: a log loses only the records that its topic's policy lets go.

use klamm_types::{Offset, Timestamp};

use crate::{Broken, Invariant, broken};

/// `retention.ms` and `retention.bytes`; `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionPolicy {
    pub ms: Option<u64>,
    pub bytes: Option<u64>,
}

/// A committed batch that retention has deleted.
#[derive(Clone, Copy, Debug)]
pub struct Deleted {
    pub base: Offset,
    pub bytes: u64,
    /// The batch's largest timestamp; `None` if it had no records.
    pub newest: Option<Timestamp>,
}

impl RetentionPolicy {
    /// Checks the batches that were deleted from the front of a log, oldest first. `now` is the time on the broker's
    /// clock. The check knows nothing about segments.
    ///
    /// # Errors
    /// A batch was neither older than `retention.ms` nor followed by at least `retention.bytes`.
    pub fn permits(self, deleted: &[Deleted], remaining_bytes: u64, now: Timestamp) -> Result<(), Broken> {
        let mut bytes_after = remaining_bytes;
        for batch in deleted.iter().rev() {
            if let Some(newest) = batch.newest {
                let age = u64::try_from(now.0.saturating_sub(newest.0)).unwrap_or(0);
                if self.ms.is_none_or(|ms| age <= ms) && self.bytes.is_none_or(|bytes| bytes_after < bytes) {
                    let what = format!(
                        "retention deleted offset {}, which is {age} ms old and followed by {bytes_after} bytes, \
                         under {self:?}",
                        batch.base
                    );
                    return broken(Invariant::FrontKept, what);
                }
            }
            bytes_after += batch.bytes;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_goes_by_age_or_by_the_bytes_after_it() {
        let batch = |base, newest| Deleted {
            base: Offset(base),
            bytes: 10,
            newest: Some(Timestamp(newest)),
        };
        let deleted = [batch(0, 95), batch(1, 80)];
        let permits = |ms, bytes| {
            RetentionPolicy { ms, bytes }
                .permits(&deleted, 30, Timestamp(100))
                .is_ok()
        };
        assert!(!permits(None, None));
        assert!(permits(Some(4), None) && !permits(Some(5), None));
        assert!(permits(None, Some(30)) && !permits(None, Some(31)));
        assert!(permits(Some(19), Some(40)) && !permits(Some(19), Some(41)));
    }
}
