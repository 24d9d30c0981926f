//! Settings of a transactional producer.

use std::time::Duration;

use super::error::TransactionError;
use crate::producer::config::{Guarantee, ProducerConfig};

/// Settings of a [`TransactionalProducer`](crate::TransactionalProducer).
/// Set them with a [`ProducerBuilder`](crate::ProducerBuilder).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionalProducerConfig {
    /// Names the producer in the cluster. After a restart use the same one: it ends what the earlier process left open,
    /// and fences that process if it is still alive. Two producers at the same time need two names.
    pub transactional_id: String,
    /// After this time the coordinator aborts an open transaction, and a commit fails. The producer can begin another one,
    /// but not in clusters whose feature `transaction.version` is below 2: they fence it. Until then, consumers with
    /// [`IsolationLevel::ReadCommitted`](crate::IsolationLevel) wait at the transaction's first record. Default 60 s; the
    /// cluster allows at most `transaction.max.timeout.ms`.
    pub transaction_timeout: Duration,
    /// Batches, buffers and time limits. The guarantee and the acknowledgements must be the default ones.
    pub producer: ProducerConfig,
}

impl TransactionalProducerConfig {
    /// The default settings, with this transactional id.
    pub fn new(transactional_id: impl Into<String>) -> TransactionalProducerConfig {
        TransactionalProducerConfig {
            transactional_id: transactional_id.into(),
            transaction_timeout: Duration::from_secs(60),
            producer: ProducerConfig::default(),
        }
    }

    pub(in crate::producer) fn validate(&self) -> Result<(), TransactionError> {
        let bad = |reason| Err(TransactionError::BadSetting { reason });
        if self.transactional_id.is_empty() {
            return bad("the transactional id is empty");
        }
        if self.transaction_timeout < Duration::from_millis(1) {
            return bad("transaction_timeout must be at least 1 ms");
        }
        if self.producer.guarantee != Guarantee::Idempotent {
            return bad("transactions require Guarantee::Idempotent");
        }
        self.producer.validate().map_err(TransactionError::Config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producer::config::{Acks, ProducerConfigError};

    #[test]
    fn wrong_settings_are_named() {
        let good = TransactionalProducerConfig::new("t");
        assert!(good.validate().is_ok());
        let reason = |config: TransactionalProducerConfig| match config.validate() {
            Err(TransactionError::BadSetting { reason }) => reason,
            other => panic!("{other:?}"),
        };
        assert_eq!(
            reason(TransactionalProducerConfig::new("")),
            "the transactional id is empty"
        );
        let mut weak = good.clone();
        weak.producer.guarantee = Guarantee::AtLeastOnce;
        assert_eq!(reason(weak), "transactions require Guarantee::Idempotent");
        let mut hasty = good;
        hasty.producer.acks = Acks::Leader;
        let refused = hasty.validate();
        assert!(
            matches!(
                refused,
                Err(TransactionError::Config(ProducerConfigError::IdempotenceNeedsAllAcks))
            ),
            "{refused:?}"
        );
    }
}
