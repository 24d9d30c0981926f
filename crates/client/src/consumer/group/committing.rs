//! The consumer's public methods for committed offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::task::{Context, Poll};

use klamm_types::Offset;
use tokio::sync::oneshot;

use super::core::{Event, Settled};
use super::link::log_unobserved;
use super::{CommittedOffset, Group};
use crate::consumer::{CommitError, ConsumeError, Consumer, ConsumerRecord, GroupError, TopicPartition};

/// A commit in progress; await it for the outcome. If this value is dropped, the commit continues, and a failure is logged.
#[derive(Debug)]
pub struct PendingCommit {
    state: Pending,
}

#[derive(Debug)]
enum Pending {
    Refused(Option<CommitError>),
    Asked(oneshot::Receiver<Settled>),
}

impl Future for PendingCommit {
    type Output = Result<(), CommitError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.state {
            Pending::Refused(refusal) => Poll::Ready(Err(refusal.take().unwrap_or(CommitError::Closed))),
            Pending::Asked(asked) => Pin::new(asked).poll(context).map(|settled| match settled {
                Ok(Settled::Committed(outcome)) => outcome,
                Ok(_) | Err(_) => Err(CommitError::Closed),
            }),
        }
    }
}

impl Drop for PendingCommit {
    fn drop(&mut self) {
        let unread = match &mut self.state {
            Pending::Refused(refusal) => refusal.take().map(|refusal| Settled::Committed(Err(refusal))),
            Pending::Asked(asked) => {
                asked.close();
                asked.try_recv().ok()
            }
        };
        unread.into_iter().for_each(log_unobserved);
    }
}

impl Consumer {
    /// Commits the records that an [`OffsetTracker`](crate::OffsetTracker) has marked as done. Without a tracker or
    /// `store_offsets_manually`, everything returned so far counts as processed. Retries until
    /// the offsets are stored or refused, or the client's `api_timeout` is over. If a topic does not exist, its offset
    /// is refused after at most a second; the other offsets are still stored. During a cooperative rebalance, the commit
    /// waits for the new generation. Cancelling the call does not stop the commit.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// # let order = klamm_client::ProducerRecord::to("orders").header("unit", "kg").value("7");
    /// # client.producer_builder().build()?.send(order).await?.await?;
    /// # let builder = client.consumer_builder().group("billing").offset_reset(klamm_client::OffsetReset::Earliest);
    /// # let (mut consumer, tracker) = builder.build_tracked();
    /// # consumer.subscribe(["orders"])?;
    /// use std::time::Duration;
    /// use klamm_client::CommitError;
    ///
    /// for record in consumer.poll(Duration::from_secs(1)).await? {
    ///     println!("{:?}", record.value);
    ///     tracker.mark_done(&record);
    /// }
    /// match consumer.commit().await {
    ///     // The next poll takes part in the rebalance. Commit what this consumer still owns after it.
    ///     Err(failure) if failure.is_retriable() => {}
    ///     outcome => outcome?,
    /// }
    /// # consumer.close().await?;
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// See [`CommitError`].
    pub async fn commit(&self) -> Result<(), CommitError> {
        self.commit_offsets(self.committable()).await
    }

    /// Commits the given offsets. Each is the offset of the *next* record to read. Partitions need not be assigned to
    /// this consumer, so that administrators can commit any offset. However, a member skips the partitions that its group
    /// has taken away from it, because their new owners may have committed later offsets.
    ///
    /// # Errors
    /// See [`CommitError`].
    pub async fn commit_offsets(&self, offsets: BTreeMap<TopicPartition, CommittedOffset>) -> Result<(), CommitError> {
        self.commit_offsets_async(offsets).await
    }

    /// Marks a record and all earlier records of its partition as processed, so that the next commit includes them. Use
    /// this with [`store_offsets_manually`](crate::ConsumerBuilder::store_offsets_manually). A stored offset never moves back.
    ///
    /// Prefer an [`OffsetTracker`](crate::OffsetTracker), which is also safe if records finish out of order.
    ///
    /// # Errors
    /// [`ConsumeError::NotAssigned`] if a rebalance or a seek has taken the record away. The record is then read again,
    /// unless another member has processed it.
    pub fn store_offset(&self, record: &ConsumerRecord) -> Result<(), ConsumeError> {
        let partition = record.topic_partition();
        let next = CommittedOffset {
            leader_epoch: record.leader_epoch,
            ..CommittedOffset::new(Offset(record.offset.0 + 1))
        };
        if self.shared.core().store(&partition, &next) {
            Ok(())
        } else {
            Err(ConsumeError::NotAssigned { partition })
        }
    }

    /// Like [`commit`](Consumer::commit), but does not wait for the outcome. Commits are sent one after another, so an
    /// earlier one never overwrites a later one.
    pub fn commit_async(&self) -> PendingCommit {
        self.commit_offsets_async(self.committable())
    }

    /// Like [`commit_offsets`](Consumer::commit_offsets), but does not wait for the outcome.
    pub fn commit_offsets_async(&self, offsets: BTreeMap<TopicPartition, CommittedOffset>) -> PendingCommit {
        self.shared.core().mark_committed(&offsets);
        match &self.group {
            None => PendingCommit {
                state: Pending::Refused(Some(CommitError::Group(GroupError::NoGroup))),
            },
            Some(group) => group.commit(offsets),
        }
    }

    /// The group's committed offsets of these partitions. Partitions without one are left out.
    ///
    /// # Errors
    /// See [`CommitError`].
    pub async fn committed(
        &self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, CommitError> {
        let partitions: BTreeSet<_> = partitions.into_iter().collect();
        let group = self.group.as_ref().ok_or(CommitError::Group(GroupError::NoGroup))?;
        if partitions.is_empty() {
            return Ok(BTreeMap::new());
        }
        match group
            .link
            .ask(|waiter| Event::AskCommitted { waiter, partitions })
            .await
        {
            Ok(Settled::Offsets(outcome)) => outcome,
            Ok(_) | Err(_) => Err(CommitError::Closed),
        }
    }

    /// Whether the consumer commits offsets without being asked to.
    pub(crate) fn commits_by_itself(&self) -> bool {
        self.shared.core().commits_by_itself
    }

    /// The positions to commit: those of the group's partitions if there is a subscription, else those of all assigned
    /// partitions.
    pub(crate) fn committable(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        let mut consumed = self.shared.core().consumed();
        if let Some(group) = &self.group {
            group.retain_owned(&mut consumed);
        }
        consumed
    }

    /// The positions to commit in a transaction, which then includes all records returned so far.
    pub(crate) fn take_positions(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        let positions = self.committable();
        self.shared.core().mark_included(positions.keys());
        positions
    }

    /// A partition that the group took away after records of it had been returned that no transaction includes. Each such
    /// rebalance is told once.
    pub(crate) fn take_revoked(&self) -> Option<TopicPartition> {
        let lost = |group: &Group| group.link.look(|core| core.lost_partition().cloned());
        let lost = self.group.as_ref().and_then(lost);
        self.shared.core().take_revoked().or(lost)
    }
}

impl Group {
    pub(super) fn commit(&self, offsets: BTreeMap<TopicPartition, CommittedOffset>) -> PendingCommit {
        let state = Pending::Asked(self.link.ask(|waiter| Event::Commit { waiter, offsets }));
        PendingCommit { state }
    }

    /// A subscriber commits only the partitions that its group has assigned to it.
    pub(super) fn retain_owned(&self, offsets: &mut BTreeMap<TopicPartition, CommittedOffset>) {
        self.link.look(|core| {
            if core.is_subscribed() {
                offsets.retain(|key, _| core.owned().contains(key));
            }
        });
    }
}
