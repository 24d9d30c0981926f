//! A backup's questions about partitions, in the caller's task. `BackupPort` describes them.

use std::sync::{OnceLock, Weak};
use std::time::Duration;

use klamm_log::Log;
use klamm_partition::worker::CompactionHolds;
use klamm_replication::{Isolation, Replica, Role};
use klamm_types::{EpochStarts, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::Partitions;
use super::state::command::{Command, Visitor};
use super::state::health::HangTolerance;
use crate::backend::Backups;

/// The partitions of a worker that takes longer are left out.
const ANSWER_MAX: Duration = Duration::from_secs(4);

/// A leader's log at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    pub partition: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    pub log_start: Offset,
    /// May lie below the log start.
    pub first_segment: Offset,
    pub last_stable_offset: Offset,
    /// At least the high watermark of every earlier leader.
    pub high_watermark: Offset,
    pub epochs: EpochStarts,
    pub open_transactions: usize,
    /// Below this offset, the log may lack expired tombstones and markers.
    pub recopy_offset: Offset,
    pub log_bytes: u64,
}

impl Partitions {
    pub(crate) async fn positions(&self, partitions: &[TopicPartition]) -> Vec<Position> {
        let (workers, deadline) = (&self.shared.workers, Instant::now() + ANSWER_MAX);
        let mut asked = Vec::with_capacity(partitions.len());
        for &partition in partitions {
            let (reply, answer) = oneshot::channel();
            let visitor: Visitor = Box::new(move |replica, log| drop(reply.send(position(partition, replica, log))));
            asked.push((workers.owner(partition), answer));
            workers.send(partition, Command::Visit(partition, visitor));
        }
        let mut positions = Vec::with_capacity(asked.len());
        for (worker, answer) in asked {
            let answered = timeout_at(deadline, workers.reply(worker, HangTolerance::Read, answer)).await;
            positions.extend(answered.ok().flatten().flatten());
        }
        positions
    }

    /// The producers with an open transaction; `None` if the replica's log is not open.
    pub(crate) async fn open_producers(&self, partition: TopicPartition) -> Option<Vec<(ProducerId, ProducerEpoch)>> {
        let (reply, answer) = oneshot::channel();
        let visitor: Visitor = Box::new(move |replica, _| {
            let open = replica
                .producers()
                .iter()
                .filter(|(_, entry)| entry.transaction_start.is_some());
            drop(reply.send(open.map(|(id, entry)| (id, entry.epoch)).collect()));
        });
        let workers = &self.shared.workers;
        workers.send(partition, Command::Visit(partition, visitor));
        workers
            .reply(workers.owner(partition), HangTolerance::Read, answer)
            .await
    }

    pub(crate) fn backups(&self) -> &OnceLock<Weak<dyn Backups>> {
        &self.shared.backups
    }

    pub(crate) fn compaction_holds(&self) -> &CompactionHolds {
        &self.shared.compaction_holds
    }
}

fn position(partition: TopicPartition, replica: &Replica, log: &Log) -> Option<Position> {
    let latest = replica.latest_offset_answer(Isolation::ReadUncommitted).ok()?;
    matches!(replica.role(), Role::Leader { .. }).then(|| Position {
        partition,
        leader_epoch: latest.leader_epoch,
        log_start: replica.log_start().into(),
        first_segment: log.first_segment_base(),
        last_stable_offset: replica.last_stable_offset(),
        high_watermark: latest.offset,
        epochs: replica.epochs().iter().map(|at| (at.epoch, at.start)).collect(),
        open_transactions: replica.producers().open_below(latest.offset).count(),
        recopy_offset: log.recopy_offset(),
        log_bytes: log.size_bytes(),
    })
}
