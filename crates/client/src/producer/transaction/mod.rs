//! Transactions: records in any number of partitions, and offsets of groups, that become valid together or not at all.
//!
//! `judge` says what answers mean, the producer's core which partitions belong to the transaction and whether it can still
//! be committed, `coordinator` and `requests` talk to the cluster. Here are the public types.

mod config;
mod coordinator;
mod error;
mod judge;
mod requests;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

pub(super) use self::coordinator::Coordinator;
use futures_util::future::BoxFuture;

use self::requests::GroupOffsets;
use super::Producer;
use super::core::{Identity, TransactionVersion};
use super::error::SendError;
use super::record::{DeliveryFuture, ProducerRecord};
use super::task::Shared;
use crate::client::Client;
use crate::consumer::{CommittedOffset, Consumer, GroupMembership, TopicPartition};

pub use self::config::TransactionalProducerConfig;
pub use self::error::{Recovery, TransactionError};

/// How a transaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionOutcome {
    Committed,
    Aborted,
}

/// What has happened to the last transaction.
#[derive(Clone, Debug)]
enum Stage {
    Ended,
    Open,
    /// The cluster was asked to end it, but has not confirmed that.
    Ending(TransactionOutcome),
    /// The producer can't go on.
    Stopped(TransactionError),
}

/// Writes records in transactions: consumers with [`IsolationLevel::ReadCommitted`](crate::IsolationLevel) see all records
/// of a transaction or none. Created by [`build_transactional`](crate::ProducerBuilder::build_transactional).
///
/// Records can only be sent in a [`Transaction`], which [`begin`](TransactionalProducer::begin) returns. There is one at a
/// time.
///
/// ```
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use klamm_client::{Client, ProducerRecord};
///
/// let client = Client::builder("localhost:9092").connect().await?;
/// let mut producer = client.producer_builder().build_transactional("transfers-1").await?;
///
/// let transaction = producer.begin().await?;
/// // Their deliveries need not be awaited: a commit fails if a record was not delivered.
/// drop(transaction.send(ProducerRecord::to("accounts").key("ada").value("-10")).await?);
/// drop(transaction.send(ProducerRecord::to("accounts").key("bob").value("+10")).await?);
/// transaction.commit().await?;
/// # Ok(())
/// # }
/// ```
pub struct TransactionalProducer {
    producer: Producer,
    coordinator: Arc<Coordinator>,
    identity: Identity,
    transaction_version: TransactionVersion,
    stage: Stage,
    /// The next transaction needs a new epoch.
    renew: bool,
}

impl fmt::Debug for TransactionalProducer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransactionalProducer")
            .field("transactional_id", &self.coordinator.id())
            .finish_non_exhaustive()
    }
}

impl TransactionalProducer {
    pub(crate) async fn start(
        client: Client,
        config: TransactionalProducerConfig,
    ) -> Result<TransactionalProducer, TransactionError> {
        config.validate()?;
        let coordinator = Coordinator::new(client.clone(), config.transactional_id, config.transaction_timeout);
        let coordinator = Arc::new(coordinator);
        let (identity, transaction_version) = coordinator.init(None).await?;
        let producer = Producer::start_with(client, config.producer, Some(Arc::clone(&coordinator)));
        Ok(TransactionalProducer {
            producer: producer.map_err(TransactionError::Config)?,
            coordinator,
            identity,
            transaction_version,
            stage: Stage::Ended,
            renew: false,
        })
    }

    pub(super) fn set_options(&mut self, options: super::Options) {
        self.producer.set_options(options);
    }

    /// Counters since the producer was created. Aborted transactions count too.
    pub fn statistics(&self) -> crate::ProducerStatistics {
        self.producer.statistics()
    }

    /// Begins a transaction. If the one before was dropped or has failed, it is aborted first; if its commit was not
    /// answered, that is asked for again. See [`finish`](TransactionalProducer::finish).
    ///
    /// # Errors
    /// The transaction before could not be ended, or the producer can't go on.
    pub async fn begin(&mut self) -> Result<Transaction<'_>, TransactionError> {
        self.finish().await?;
        if self.renew {
            let renewed = self.coordinator.init(Some(self.identity)).await;
            (self.identity, self.transaction_version) = renewed.inspect_err(|failure| self.stop_if_needed(failure))?;
            self.renew = false;
        }
        self.producer
            .shared
            .core()
            .begin(self.identity, self.transaction_version);
        self.stage = Stage::Open;
        Ok(Transaction { producer: self })
    }

    /// Ends the transaction that was left open, and tells how: a commit that was asked for is repeated, anything else is
    /// aborted. `None` if nothing was open.
    ///
    /// Call it after a commit that failed with [`Recovery::Retry`], to learn whether the transaction was committed.
    ///
    /// # Errors
    /// As for [`Transaction::commit`].
    pub async fn finish(&mut self) -> Result<Option<TransactionOutcome>, TransactionError> {
        let outcome = match &self.stage {
            Stage::Ended => return Ok(None),
            Stage::Open => TransactionOutcome::Aborted,
            Stage::Ending(outcome) => *outcome,
            Stage::Stopped(failure) => return Err(failure.clone()),
        };
        self.end(outcome).await?;
        Ok(Some(outcome))
    }

    /// Aborts the open transaction, if there is one, and stops the producer.
    ///
    /// # Errors
    /// The transaction could not be ended. The coordinator aborts it after `transaction_timeout`.
    pub async fn close(mut self) -> Result<(), TransactionError> {
        let finished = match self.stage {
            Stage::Stopped(_) => Ok(None),
            _ => self.finish().await,
        };
        self.producer.close().await;
        finished.map(|_| ())
    }

    #[inline(never)]
    fn end(&mut self, outcome: TransactionOutcome) -> BoxFuture<'_, Result<(), TransactionError>> {
        Box::pin(async move {
            let committed = outcome == TransactionOutcome::Committed;
            if !committed {
                self.producer.shared.core().abandon_transaction();
            }
            self.producer.flush().await;
            let (failure, begun) = {
                let core = self.producer.shared.core();
                (core.transaction_failure(), core.has_begun())
            };
            if let Some(failure) = failure.filter(|_| committed) {
                self.stop_if_needed(&failure);
                return Err(failure);
            }
            if begun {
                let asked_before = matches!(self.stage, Stage::Ending(_));
                self.stage = Stage::Ending(outcome);
                match self
                    .coordinator
                    .end(self.identity, self.transaction_version, committed)
                    .await
                {
                    Ok(identity) => {
                        // A new identity begins with new sequence numbers anyway.
                        self.renew = identity == self.identity && self.producer.shared.core().needs_new_epoch();
                        self.identity = identity;
                    }
                    Err(failed) => {
                        let failure = if committed {
                            failed.of_commit(asked_before)
                        } else {
                            failed.error
                        };
                        if failure.recovery() == Recovery::Abort {
                            self.stage = Stage::Open;
                        }
                        self.stop_if_needed(&failure);
                        return Err(failure);
                    }
                }
            }
            self.stage = Stage::Ended;
            Ok(())
        })
    }

    fn stop_if_needed(&mut self, failure: &TransactionError) {
        if failure.recovery() == Recovery::Stop {
            self.stage = Stage::Stopped(failure.clone());
        }
    }
}

/// An open transaction. End it with [`commit`](Transaction::commit) or [`abort`](Transaction::abort).
///
/// If it is dropped instead, the next [`begin`](TransactionalProducer::begin), `finish` or `close` of its producer aborts
/// it. Until then, or until `transaction_timeout`, consumers with
/// [`IsolationLevel::ReadCommitted`](crate::IsolationLevel) wait at its first record.
#[derive(Debug)]
#[must_use = "dropping a transaction aborts it"]
pub struct Transaction<'a> {
    producer: &'a mut TransactionalProducer,
}

impl Transaction<'_> {
    /// Adds a record. Works like [`Producer::send`](crate::Producer::send), and the delivery need not be awaited: a commit
    /// waits for all records, and fails if one was not delivered.
    ///
    /// # Errors
    /// The record was not accepted. The transaction can still be committed without it.
    pub async fn send(&self, record: ProducerRecord) -> Result<DeliveryFuture, SendError> {
        self.producer.producer.send(record).await
    }

    /// Commits the positions of a consumer's partitions with the transaction: everything it returned so far counts as
    /// processed if the transaction is committed, and only then. The consumer must have been assigned its partitions by
    /// its group, and `auto_commit_interval` must be `None`.
    ///
    /// # Errors
    /// See [`send_offsets`](Transaction::send_offsets); also [`TransactionError::BadConsumer`], and
    /// [`TransactionError::Revoked`] if partitions were revoked after the consumer had returned records of them that no
    /// earlier call has included. If the transaction contains the results of such records, it must not be committed, since
    /// another member processes them again.
    pub fn send_positions(&self, consumer: &Consumer) -> impl Future<Output = Result<(), TransactionError>> {
        let bad = |reason| Err(TransactionError::BadConsumer { reason });
        self.add_offsets(match (consumer.group_membership(), consumer.take_revoked()) {
            _ if consumer.commits_by_itself() => bad("it commits them itself; set auto_commit_interval to None"),
            (_, Some(partition)) => Err(TransactionError::Revoked { partition }),
            (None, None) => bad("it is not a member of a group"),
            (Some(group), None) => Ok(GroupOffsets {
                group,
                offsets: consumer.take_positions(),
            }),
        })
    }

    /// Commits offsets of a group with the transaction. Each is the offset of the *next* record to read. They are refused
    /// if the member has lost its place in the group in the meantime.
    ///
    /// # Errors
    /// After any error the transaction can only be aborted, also if the returned future was dropped before its end.
    /// [`TransactionError::MustAbort`] comes after a rebalance: other members process the same records again.
    pub fn send_offsets(
        &self,
        group: GroupMembership,
        offsets: BTreeMap<TopicPartition, CommittedOffset>,
    ) -> impl Future<Output = Result<(), TransactionError>> {
        self.add_offsets(Ok(GroupOffsets { group, offsets }))
    }

    /// Not an `async fn`, so that a future that is dropped before its first poll counts as well.
    fn add_offsets(
        &self,
        commit: Result<GroupOffsets, TransactionError>,
    ) -> impl Future<Output = Result<(), TransactionError>> {
        let TransactionalProducer {
            producer,
            coordinator,
            identity,
            transaction_version,
            ..
        } = &*self.producer;
        let mut addition = Addition {
            shared: &producer.shared,
            outcome: Err(TransactionError::Cancelled),
        };
        async move {
            addition.outcome = match commit {
                Ok(commit) if commit.offsets.is_empty() => Ok(()),
                Ok(commit) => {
                    producer.shared.core().mark_begun();
                    coordinator
                        .commit_offsets(*identity, *transaction_version, &commit)
                        .await
                }
                Err(failure) => Err(failure),
            };
            addition.outcome.clone()
        }
    }

    /// Delivers all records and commits the transaction. The call is not cancel-safe: after a cancellation, the
    /// transaction may or may not commit, and [`finish`](TransactionalProducer::finish) ends it and returns its outcome.
    ///
    /// # Errors
    /// [`TransactionError::recovery`] says what to do. After [`Recovery::Retry`] the transaction may have been committed;
    /// [`finish`](TransactionalProducer::finish) tells.
    pub async fn commit(self) -> Result<(), TransactionError> {
        self.producer.end(TransactionOutcome::Committed).await
    }

    /// Aborts the transaction: its records and offsets never become valid. Records that are not under way are not sent.
    ///
    /// # Errors
    /// The coordinator could not be reached, or the producer was fenced.
    pub async fn abort(self) -> Result<(), TransactionError> {
        self.producer.end(TransactionOutcome::Aborted).await
    }
}

/// Offsets that are being added to a transaction. Unless that succeeds, the transaction must not be committed, even if the
/// program ignores the error or cancels the call.
struct Addition<'a> {
    shared: &'a Shared,
    outcome: Result<(), TransactionError>,
}

impl Drop for Addition<'_> {
    fn drop(&mut self) {
        if let Err(failure) = &self.outcome {
            self.shared.core().fail_transaction(failure.clone());
        }
    }
}
