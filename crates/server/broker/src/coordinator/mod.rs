//! The coordinator runtime: which groups and transactions this broker coordinates, and the shards that coordinate them.
//!
//! ```text
//!  front end ──call──► Coordinators ──► shard task (one per led partition of __consumer_offsets, __transaction_state)
//!                                         │ decide, apply (pure: klamm-coordinator)
//!                                         ├──► append, if this broker still leads in the shard's leader epoch
//!                                         └──► replies, when everything appended before them is committed
//! ```
//!
//! A partition's leader coordinates its groups or transactions. A shard belongs to one leader epoch and is dropped with it, so only one
//! coordinator can append. The core makes all decisions, not this code.
//!
//! * `shards`, `shard`, `load`: the same for groups and transactions; `kind`: what differs, in `groups`, `transactions`;
//! * `dead_letters`: writes the records that share groups have given up on to their dead-letter topics;
//! * `markers`, `verification`: what leaders of partitions and coordinators of transactions ask each other, within this
//!   broker or by `peers` and `service`;
//! * `share_store`, `share_activity`, `share_messages`: the same for the coordinators of share groups;
//! * `commit_gate`, `backups`: hold commits for a moment, and carry the steps of a restore point.

mod backups;
mod commit_gate;
mod dead_letters;
mod groups;
mod historian;
mod internal_topics;
mod kind;
mod load;
mod markers;
mod metrics;
mod offsets;
mod peers;
mod service;
mod shard;
mod shards;
mod share_activity;
mod share_messages;
mod share_store;
mod supervisor;
mod topics;
mod transactions;
mod verification;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod transaction_tests;

use std::sync::Arc;
use std::time::Duration;

use klamm_coordinator::call::ListGroups;
use klamm_coordinator::reply::{CommittedTopic, ListedGroup};
use klamm_coordinator::transactions as txn;
use klamm_coordinator::{Call, Marker, Outcome, Reply, history};
use klamm_metadata::Image;
use klamm_types::{ErrorCode, NodeId, TopicPartition};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, mpsc, watch};

use crate::backend::{ShareActivities, TransactionalOffsets};
use crate::controllers::Controllers;
use crate::partitions::Partitions;
use crate::producer_ids::ProducerIds;
use crate::published_image::PublishedImage;
use dead_letters::DeadLetterWriter;
use groups::Groups;
use internal_topics::InternalTopics;
use peers::Peers;
use shards::{Shards, leader_of, shard_number};
use supervisor::led_partitions;
use transactions::Transactions;

pub use commit_gate::{CommitGate, ShardCommits};
pub use klamm_metadata::config::{HISTORY_TOPIC, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
pub use metrics::Metrics;
pub(crate) use service::PeerService;
pub use service::Started;

/// The configuration of the runtime.
#[derive(Clone, Debug)]
pub struct CoordinatorConfig {
    /// This node's part of the settings; the cluster's part comes from the metadata.
    pub groups: klamm_coordinator::Settings,
    /// `offsets.topic.num.partitions`
    pub offsets_partitions: i32,
    /// `offsets.topic.replication.factor`
    pub offsets_replication_factor: i32,
    pub transactions: txn::Settings,
    /// `transaction.state.log.num.partitions`
    pub transactions_partitions: i32,
    /// `transaction.state.log.replication.factor`
    pub transactions_replication_factor: i32,
    /// `offsets.commit.timeout.ms`: a caller that waits longer gets COORDINATOR_NOT_AVAILABLE: the outcome is unknown.
    pub commit_timeout: Duration,
    /// The most entries that a group's history keeps.
    pub history_entries: u32,
    /// How long an entry is kept.
    pub history_retention: Duration,
    /// How long a partition with committed offsets may have no owner before a warning is logged.
    pub unowned_warning_delay: Duration,
    /// How many brokers a new cluster will have, according to this node's configuration.
    pub brokers_expected: usize,
}

/// What the runtime needs.
pub struct Parts {
    pub node: NodeId,
    pub config: CoordinatorConfig,
    pub partitions: Partitions,
    pub published: PublishedImage,
    pub controllers: Arc<dyn Controllers>,
    pub producer_ids: ProducerIds,
    pub data_runtime: Handle,
}

/// The coordinators of one broker. Clones share them.
#[derive(Clone)]
pub struct Coordinators(Arc<Inner>);

pub(crate) struct Inner {
    node: NodeId,
    config: CoordinatorConfig,
    partitions: Partitions,
    published: PublishedImage,
    internal_topics: InternalTopics,
    groups: Shards<Groups>,
    transactions: Shards<Transactions>,
    producer_ids: ProducerIds,
    peers: Peers,
    dead_letters: DeadLetterWriter,
    commit_gate: CommitGate,
    stopping: watch::Sender<bool>,
    history: mpsc::Sender<history::Entry>,
    /// Held while somebody's question about a group is answered.
    history_read: Mutex<()>,
    metrics: Metrics,
}

impl Coordinators {
    /// Starts the runtime. It ends when the node stops.
    pub fn start(parts: Parts) -> Coordinators {
        let internal_topics = InternalTopics::new(&parts);
        let (history, entries) = mpsc::channel(historian::QUEUE_MAX);
        let inner = Arc::new(Inner {
            node: parts.node,
            config: parts.config,
            peers: Peers::new(parts.published.clone(), parts.partitions.dialer().clone()),
            partitions: parts.partitions,
            published: parts.published,
            internal_topics,
            dead_letters: DeadLetterWriter::new(parts.controllers),
            commit_gate: CommitGate::default(),
            groups: Shards::default(),
            transactions: Shards::default(),
            producer_ids: parts.producer_ids,
            stopping: watch::Sender::new(false),
            history,
            history_read: Mutex::default(),
            metrics: Metrics::default(),
        });
        parts.data_runtime.spawn(supervisor::run(Arc::downgrade(&inner)));
        parts.data_runtime.spawn(verification::run(Arc::downgrade(&inner)));
        parts.data_runtime.spawn(share_store::run(Arc::downgrade(&inner)));
        parts.data_runtime.spawn(dead_letters::run(Arc::downgrade(&inner)));
        let historian = historian::Historian::new(&inner);
        parts.data_runtime.spawn(historian.run(entries));
        Coordinators(inner)
    }

    /// The broker that coordinates a group; COORDINATOR_NOT_AVAILABLE while there is none. If the internal topic is
    /// missing, starts to create it.
    pub fn locate(&self, group: &str) -> Result<NodeId, ErrorCode> {
        let image = self.0.published.image();
        if image.topic_by_name(OFFSETS_TOPIC).is_none() {
            self.0.internal_topics.create_offsets_topic(&image);
        }
        leader_of(&image, OFFSETS_TOPIC, group)
    }

    /// Sends a call to the group's shard, and returns the reply. NOT_COORDINATOR if another broker coordinates the
    /// group, COORDINATOR_LOAD_IN_PROGRESS while the shard loads, COORDINATOR_NOT_AVAILABLE if it is unknown whether
    /// the call had an effect.
    pub async fn call(&self, call: Call) -> Result<Reply, ErrorCode> {
        let group = call.group().unwrap_or_default().to_owned();
        self.0.groups.call(&self.0, &group, call).await
    }

    /// Every group that this broker coordinates. COORDINATOR_LOAD_IN_PROGRESS while one of its shards loads.
    pub async fn list(&self, filter: ListGroups) -> Result<Vec<ListedGroup>, ErrorCode> {
        let mut groups = Vec::new();
        for reply in self.0.groups.call_each(|| Call::ListGroups(filter.clone())).await? {
            match reply {
                Reply::ListGroups(listed) => groups.extend(listed),
                _ => return Err(ErrorCode::UnknownServerError),
            }
        }
        groups.sort_by(|one, other| one.group.cmp(&other.group));
        Ok(groups)
    }

    /// Asks the leaders of these partitions about a share group.
    pub async fn share_activity(&self, group: &str, partitions: &[TopicPartition]) -> ShareActivities {
        share_activity::collect(&self.0, group, partitions).await
    }

    /// What happened in a group, oldest first. NOT_LEADER_OR_FOLLOWER if another broker coordinates the group,
    /// REQUEST_TIMED_OUT if too many ask.
    pub async fn history(&self, group: &str) -> Result<Vec<history::Entry>, ErrorCode> {
        historian::read(&self.0, group).await
    }

    /// The broker that coordinates a transactional id, like [`Coordinators::locate`].
    pub fn locate_transaction(&self, id: &str) -> Result<NodeId, ErrorCode> {
        let image = self.0.published.image();
        if !image.has_transactions() {
            // Any broker can tell the client that there are no transactions.
            return Ok(self.0.node);
        }
        if image.topic_by_name(TRANSACTIONS_TOPIC).is_none() {
            self.0.internal_topics.create_transactions_topic(&image);
        }
        leader_of(&image, TRANSACTIONS_TOPIC, id)
    }

    /// Sends a call to the shard of its transactional id, like [`Coordinators::call`].
    pub async fn call_transaction(&self, call: txn::Call) -> Result<txn::Reply, ErrorCode> {
        let id = call.id().unwrap_or_default().to_owned();
        let _passing = match &call {
            txn::Call::End(end) if end.outcome == Outcome::Commit => Some(self.0.commit_gate.pass().await),
            _ => None,
        };
        self.0.transactions.call_awaiting_ids(&self.0, &id, call).await
    }

    /// The transactions that this broker coordinates, sorted by transactional id.
    pub async fn list_transactions(&self, filter: txn::TransactionFilter) -> Result<txn::Listed, ErrorCode> {
        let call = || txn::Call::List(filter.clone());
        let mut all = txn::Listed {
            error: ErrorCode::None,
            unknown_states: Vec::new(),
            transactions: Vec::new(),
        };
        for reply in self.0.transactions.call_each(call).await? {
            let txn::Reply::List(listed) = reply else {
                return Err(ErrorCode::UnknownServerError);
            };
            (all.error, all.unknown_states) = (listed.error, listed.unknown_states);
            all.transactions.extend(listed.transactions);
        }
        all.transactions.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(all)
    }

    /// Commits offsets of a group in a transaction, like [`Coordinators::call`].
    pub async fn commit_in_transaction(&self, asked: TransactionalOffsets) -> Result<Vec<CommittedTopic>, ErrorCode> {
        offsets::commit(&self.0, asked).await
    }

    /// Writes a marker to partitions that this broker leads.
    pub async fn write_markers(
        &self,
        marker: Marker,
        transaction_version: txn::TransactionVersion,
        partitions: &[TopicPartition],
    ) -> Vec<ErrorCode> {
        markers::write(&self.0, marker, transaction_version, partitions).await
    }

    /// Ends every shard. Open calls get NOT_COORDINATOR. Afterwards the partitions may be closed.
    pub fn stop(&self) {
        self.0.stopping.send_replace(true);
        self.0.groups.clear();
        self.0.transactions.clear();
    }

    pub fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }
}

impl Inner {
    /// Passes entries to the historian. Those for which its queue has no room are lost, and counted.
    fn write_history(&self, entries: Vec<history::Entry>) {
        for entry in entries {
            if self.history.try_send(entry).is_err() {
                self.metrics.history_lost.add(1);
            }
        }
    }

    /// The number of shards: one for each partition of `__consumer_offsets`.
    fn shard_count(&self, image: &Image) -> i32 {
        let topic = image.topic_by_name(OFFSETS_TOPIC);
        topic.map_or(0, |topic| i32::try_from(topic.partitions.len()).unwrap_or(0))
    }
}
