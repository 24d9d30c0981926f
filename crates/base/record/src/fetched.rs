//! Splits the records of another cluster's fetch response into batches that can be stored unchanged.

use bytes::Bytes;
use klamm_types::Offset;

use crate::batch::{Batch, split_first};
use crate::check::CheckRules;
use crate::error::BatchError;

/// A fetched batch that is corrupt, or has a format from before Kafka 0.11.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("reading the batch at offset {offset}")]
pub struct UnreadableBatch {
    pub offset: Offset,
    #[source]
    pub cause: BatchError,
}

/// Returns the batches up to the first incomplete or invalid one. Kafka cuts a response off at its size limit, so an
/// incomplete last batch is normal.
///
/// # Errors
/// The first batch is invalid. A later invalid batch is reported when the next fetch starts with it.
pub fn split_fetched(mut bytes: Bytes) -> Result<Vec<Batch>, UnreadableBatch> {
    let mut batches = Vec::new();
    // All formats begin with the offset.
    while let Some(offset) = bytes.first_chunk().map(|field| Offset(i64::from_be_bytes(*field))) {
        match split_checked(&mut bytes) {
            Ok(batch) => batches.extend(batch),
            Err(BatchError::Truncated { .. }) => break,
            Err(cause) if batches.is_empty() => return Err(UnreadableBatch { offset, cause }),
            Err(_) => break,
        }
    }
    Ok(batches)
}

fn split_checked(bytes: &mut Bytes) -> Result<Option<Batch>, BatchError> {
    let batch = split_first(bytes)?;
    if let Some(batch) = &batch {
        batch.check(&CheckRules::stored())?;
    }
    Ok(batch)
}

#[cfg(test)]
mod tests {
    use klamm_types::{LeaderEpoch, Timestamp};

    use super::*;
    use crate::header::AT_MAGIC;

    fn batch(offset: i64) -> Batch {
        Batch::producer_reset(Offset(offset), LeaderEpoch(40), Timestamp(1))
    }

    #[test]
    fn an_incomplete_last_batch_is_dropped() {
        let (first, second) = (batch(7), batch(8));
        for length in 0..second.size() {
            let bytes = [first.bytes(), &second.bytes()[..length]].concat();
            assert_eq!(split_fetched(bytes.into()), Ok(vec![first.clone()]), "{length}");
        }
    }

    #[test]
    fn an_invalid_batch_is_reported_with_its_offset_once_it_comes_first() {
        let mut old = batch(8).bytes()[..34].to_vec();
        old[AT_MAGIC] = 1;
        let both = [&batch(7).bytes()[..], &old].concat();
        assert_eq!(split_fetched(both.into()), Ok(vec![batch(7)]));
        let (offset, cause) = (Offset(8), BatchError::UnsupportedMagic { magic: 1 });
        assert_eq!(split_fetched(old.into()), Err(UnreadableBatch { offset, cause }));

        let mut corrupt = batch(8).bytes().to_vec();
        corrupt[70] ^= 1;
        let error = split_fetched(corrupt.into()).unwrap_err();
        assert!(matches!(error.cause, BatchError::BadCrc { .. }), "{error:?}");
    }
}
