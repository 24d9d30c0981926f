//! Sends the steps of one attempt to the brokers: first those of the cut, then the uploads.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use klamm_broker::backup_port::BackupPort;
use klamm_proto::peer::v1::backup_request::Step as Message;
use klamm_proto::peer::v1::{BackupPartitions, BackupProgress, BackupReply, BackupUploads};
use klamm_restore_points::cut::{Commits, Cutter, Layout, Reading, Reads, Step};
use klamm_types::{NodeId, PartitionId, TopicPartition};
use tokio::time::Instant;

use crate::failure::Failure;
use crate::messages::{commits_of, partition_message, reading_of};

pub(super) struct Steps<'a> {
    port: &'a BackupPort,
    attempt: u64,
    /// The leaders of partitions or shards.
    brokers: BTreeSet<NodeId>,
    /// When commits were held.
    held_at: Option<Instant>,
}

/// The uploads of all brokers. An error means that the broker has dropped out.
pub(super) type Uploads = BTreeMap<NodeId, Result<BackupProgress, Failure>>;

impl<'a> Steps<'a> {
    pub fn new(port: &'a BackupPort, layout: &Layout) -> Steps<'a> {
        let leaders = layout.partitions().map(|(_, _, leadership)| leadership);
        let all = leaders.chain(layout.shards.iter().copied());
        Steps {
            port,
            attempt: rand::random(),
            brokers: all.map(|leadership| leadership.leader).collect(),
            held_at: None,
        }
    }

    /// Runs all steps of the cutter.
    pub async fn cut(&mut self, cutter: &mut Cutter, hold: Duration) -> Result<(), Failure> {
        let hold_ms = u32::try_from(hold.as_millis()).unwrap_or(u32::MAX);
        while let Some(step) = cutter.step() {
            match step {
                Step::Begin(reads) => {
                    let readings = self.read(reads, Message::Begin).await?;
                    cutter.read(&readings)?;
                }
                Step::Hold(brokers) => {
                    self.held_at = Some(Instant::now());
                    let commits = self.commits(brokers, Message::HoldMs(hold_ms)).await?;
                    cutter.held(&commits)?;
                }
                Step::Read(reads) => {
                    let readings = self.read(reads, Message::Read).await?;
                    cutter.read(&readings)?;
                }
                Step::Release(brokers) => {
                    let commits = self.commits(brokers, Message::Release(true)).await?;
                    cutter.released(&commits)?;
                }
            }
        }
        Ok(())
    }

    /// The time since the hold began; zero without one.
    pub fn held(&self) -> Duration {
        self.held_at.map_or(Duration::ZERO, |at| at.elapsed())
    }

    /// Lets commits and compaction go on after a failed cut. A broker that misses this has timers for both.
    pub async fn abandon(&self) {
        let asked = self.brokers.iter().map(|&node| self.ask(node, Message::Abandon(true)));
        join_all(asked).await;
    }

    pub async fn start_uploads(&self, orders: BTreeMap<NodeId, BackupUploads>) -> Uploads {
        let nodes: Vec<NodeId> = orders.keys().copied().collect();
        let asked = orders
            .into_iter()
            .map(|(node, uploads)| self.ask(node, Message::Upload(uploads)));
        let started = join_all(asked).await.into_iter();
        let started = started.map(|reply| reply.map(|_| BackupProgress::default()));
        nodes.into_iter().zip(started).collect()
    }

    /// Updates the uploads that are running. Returns whether any still is.
    pub async fn poll(&self, uploads: &mut Uploads) -> bool {
        let is_running = |state: &Result<BackupProgress, Failure>| state.as_ref().is_ok_and(|state| !state.has_ended);
        let running = uploads.iter().filter(|(_, state)| is_running(state));
        let nodes: Vec<NodeId> = running.map(|(&node, _)| node).collect();
        let replies = join_all(nodes.iter().map(|&node| self.ask(node, Message::Poll(true)))).await;
        for (node, reply) in nodes.into_iter().zip(replies) {
            let silent = || Failure::Refused(node, "its reply is empty".to_owned());
            uploads.insert(node, reply.and_then(|reply| reply.progress.ok_or_else(silent)));
        }
        uploads.values().any(is_running)
    }

    async fn read(
        &self,
        reads: &Reads,
        message: fn(BackupPartitions) -> Message,
    ) -> Result<BTreeMap<TopicPartition, Reading>, Failure> {
        let asked = reads.iter().map(|(&node, partitions)| {
            let partitions = partitions.iter().copied().map(partition_message).collect();
            self.ask(node, message(BackupPartitions { partitions }))
        });
        let mut readings = BTreeMap::new();
        for reply in join_all(asked).await {
            readings.extend(reply?.readings.iter().filter_map(reading_of));
        }
        Ok(readings)
    }

    async fn commits(
        &self,
        brokers: &BTreeSet<NodeId>,
        message: Message,
    ) -> Result<BTreeMap<(NodeId, PartitionId), Commits>, Failure> {
        let replies = join_all(brokers.iter().map(|&node| self.ask(node, message.clone()))).await;
        let mut commits = BTreeMap::new();
        for (&node, reply) in brokers.iter().zip(replies) {
            for shard in &reply?.shards {
                commits.insert((node, PartitionId(shard.partition)), commits_of(shard));
            }
        }
        Ok(commits)
    }

    async fn ask(&self, node: NodeId, step: Message) -> Result<BackupReply, Failure> {
        crate::ask(self.port, node, self.attempt, step).await
    }
}
