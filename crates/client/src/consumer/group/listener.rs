//! The listener for rebalances. It gets values and may change them, and the consumer acts on them afterwards. So a
//! listener cannot call the consumer in the middle of a rebalance.

use std::collections::BTreeMap;
use std::future::Future;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use klamm_types::{LeaderEpoch, Offset};

use crate::consumer::config::Start;
use crate::consumer::record::TopicPartition;

/// An offset as committed by a group: where reading continues, so the offset *after* the last processed record.
///
/// ```
/// use klamm_client::{CommittedOffset, Offset};
///
/// let done = CommittedOffset { metadata: "batch 7".to_owned(), ..CommittedOffset::new(Offset(41 + 1)) };
/// assert_eq!(done.offset, Offset(42));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    pub offset: Offset,
    /// The leader epoch of the last processed record; -1 if unknown. With it, the consumer detects a truncated log.
    pub leader_epoch: LeaderEpoch,
    /// Any text, at most 4096 bytes by Kafka's default.
    pub metadata: String,
}

impl CommittedOffset {
    /// An offset without leader epoch and metadata.
    pub fn new(offset: Offset) -> CommittedOffset {
        CommittedOffset {
            offset,
            leader_epoch: LeaderEpoch::NONE,
            metadata: String::new(),
        }
    }
}

/// Partitions newly assigned to this consumer. They are read from their committed offsets, unless the listener sets
/// another start.
#[derive(Debug)]
pub struct Assigned {
    partitions: Vec<TopicPartition>,
    starts: BTreeMap<TopicPartition, Start>,
}

impl Assigned {
    pub(crate) fn new(partitions: Vec<TopicPartition>) -> Assigned {
        Assigned {
            partitions,
            starts: BTreeMap::new(),
        }
    }

    /// The new partitions, in order. May be empty.
    pub fn partitions(&self) -> &[TopicPartition] {
        &self.partitions
    }

    /// Starts a partition at this position instead of its committed offset. Ignored if the partition is not among the
    /// new ones.
    pub fn start_at(&mut self, partition: &TopicPartition, start: Start) {
        if self.partitions.contains(partition) {
            self.starts.insert(partition.clone(), start);
        }
    }

    pub(crate) fn into_starts(self) -> BTreeMap<TopicPartition, Start> {
        self.starts
    }
}

/// Partitions that are being revoked from this consumer. It still owns them until the listener returns, so their
/// offsets can be committed.
#[derive(Debug)]
pub struct Revoked {
    positions: BTreeMap<TopicPartition, Option<Offset>>,
    commits: BTreeMap<TopicPartition, CommittedOffset>,
}

impl Revoked {
    pub(crate) fn new(positions: BTreeMap<TopicPartition, Option<Offset>>) -> Revoked {
        Revoked {
            positions,
            commits: BTreeMap::new(),
        }
    }

    /// The revoked partitions, in order.
    pub fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.positions.keys()
    }

    /// The offset after the last record returned.
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.positions.get(partition).copied().flatten()
    }

    /// Commits this offset before the partition is released. With auto commit, it replaces the position that would be
    /// committed.
    pub fn commit(&mut self, partition: &TopicPartition, offset: CommittedOffset) {
        self.commits.insert(partition.clone(), offset);
    }

    pub(crate) fn into_commits(self) -> BTreeMap<TopicPartition, CommittedOffset> {
        self.commits
    }
}

/// Called when partitions are assigned, revoked or lost. `poll`, `recv`, `unsubscribe` and `close` run the listener
/// in a task and wait for it. If such a call is cancelled, the listener keeps running, and the next call waits for the
/// listener before it returns any record.
///
/// ```
/// use klamm_client::{Assigned, OffsetReset, RebalanceListener, Revoked};
///
/// struct Report;
///
/// impl RebalanceListener for Report {
///     async fn assigned(&mut self, assigned: &mut Assigned) {
///         println!("reading {} more partitions", assigned.partitions().len());
///     }
///     async fn revoked(&mut self, revoked: &mut Revoked) {
///         println!("releasing {} partitions", revoked.partitions().count());
///     }
/// }
///
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// # let cluster = klamm_testkit::Cluster::start().await?;
/// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
/// # let order = klamm_client::ProducerRecord::to("orders").header("unit", "kg").value("7");
/// # client.producer_builder().build()?.send(order).await?.await?;
/// let builder = client.consumer_builder().group("billing").offset_reset(OffsetReset::Earliest);
/// let (mut consumer, tracker) = builder.build_tracked();
/// consumer.on_rebalance(Report);
/// consumer.subscribe(["orders"])?;
/// let record = consumer.recv().await?;
/// println!("{:?}", record.value);
/// tracker.mark_done(&record);
/// consumer.close().await?;
/// # cluster.stop().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait RebalanceListener: Send + 'static {
    /// Partitions were assigned to this consumer. Called at the end of each rebalance of a classic group, even if there
    /// are no new ones.
    fn assigned(&mut self, assigned: &mut Assigned) -> impl Future<Output = ()> + Send {
        let _ = assigned;
        async {}
    }

    /// Partitions are about to be revoked. This is the last chance to finish work on their records and to commit.
    fn revoked(&mut self, revoked: &mut Revoked) -> impl Future<Output = ()> + Send {
        let _ = revoked;
        async {}
    }

    /// Partitions are already lost, because the coordinator considered this member dead or because the member left:
    /// after an error, or because the program did not poll within `max_poll_interval`. Other members may be reading
    /// them, so nothing can be committed.
    fn lost(&mut self, partitions: &[TopicPartition]) -> impl Future<Output = ()> + Send {
        let _ = partitions;
        async {}
    }
}

/// A type-erased listener.
pub(crate) trait AnyListener: Send {
    fn assigned<'l>(&'l mut self, assigned: &'l mut Assigned) -> BoxFuture<'l, ()>;
    fn revoked<'l>(&'l mut self, revoked: &'l mut Revoked) -> BoxFuture<'l, ()>;
    fn lost<'l>(&'l mut self, partitions: &'l [TopicPartition]) -> BoxFuture<'l, ()>;
}

impl<L: RebalanceListener> AnyListener for L {
    fn assigned<'l>(&'l mut self, assigned: &'l mut Assigned) -> BoxFuture<'l, ()> {
        RebalanceListener::assigned(self, assigned).boxed()
    }

    fn revoked<'l>(&'l mut self, revoked: &'l mut Revoked) -> BoxFuture<'l, ()> {
        RebalanceListener::revoked(self, revoked).boxed()
    }

    fn lost<'l>(&'l mut self, partitions: &'l [TopicPartition]) -> BoxFuture<'l, ()> {
        RebalanceListener::lost(self, partitions).boxed()
    }
}
