//! Queries that do not change a replica: the bounds and answers of Fetch, ListOffsets and OffsetForLeaderEpoch, and
//! figures for metrics.

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{BrokerEpoch, ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, Moment, NodeId, Offset};

use super::{Replica, RoleState};
use crate::effect::Role;
use crate::endorsements::Endorsements;
use crate::epochs::EpochEnd;
use crate::event::{FlushId, Isolation};
use crate::producers::ProducerTable;
use crate::view::PartitionView;

/// The answer to ListOffsets *latest*.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LatestOffset {
    pub offset: Offset,
    pub leader_epoch: LeaderEpoch,
}

impl Replica {
    /// Adds the progress of the in-sync replicas to `totals`, and learns which of their brokers are congested. Call this
    /// after every step and before a tick.
    pub fn share_progress(&mut self, now: Moment, totals: &mut crate::Throughputs) {
        if let RoleState::Leader(leader) = &mut self.role {
            leader.share_progress(now, totals);
        }
    }

    /// Whether [`Replica::share_latencies`] has anything to add. It can become true in any step.
    pub fn has_latencies(&self) -> bool {
        matches!(&self.role, RoleState::Leader(leader) if leader.has_latencies())
    }

    /// Adds the replicas' waits since the last call to `totals`. Call this several times per second while
    /// [`Replica::has_latencies`].
    pub fn share_latencies(&mut self, now: Moment, totals: &mut crate::Latencies) {
        if let RoleState::Leader(leader) = &mut self.role {
            leader.share_latencies(now, totals);
        }
    }

    /// False while a leader is too far ahead of its in-sync replicas. The shell then holds producers' batches back.
    pub fn has_room(&self) -> bool {
        match &self.role {
            RoleState::Leader(leader) => leader.has_room(),
            RoleState::Follower(_) | RoleState::None | RoleState::Stopped => true,
        }
    }

    /// Whether the shell may report an append as written while its batches are only in memory. Unflushed records count
    /// only after [`crate::Effect::SetUnflushedMark`], so the shell MUST write such batches before it sets the mark.
    pub fn may_defer_writes(&self) -> bool {
        self.log.has_no_mark()
    }

    pub fn node(&self) -> NodeId {
        self.me
    }

    pub fn role(&self) -> Role {
        match &self.role {
            RoleState::None => Role::None,
            RoleState::Leader(leader) => leader.role(),
            RoleState::Follower(follower) => follower.role(),
            RoleState::Stopped => Role::Stopped,
        }
    }

    /// The newest metadata image of the partition.
    pub fn partition_view(&self) -> Option<&PartitionView> {
        self.view.as_deref()
    }

    /// The leader that the newest image names, for hints to clients.
    pub fn leader(&self) -> Option<NodeId> {
        self.view.as_ref().and_then(|view| view.leader)
    }

    /// The leader epoch of the newest image; `NONE` before the first one.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.view.as_ref().map_or(LeaderEpoch::NONE, |view| view.leader_epoch)
    }

    /// The leader epoch of the last record; `NONE` in an empty log.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.log.last_epoch()
    }

    pub fn endorsements(&self) -> &Endorsements {
        &self.log.endorsements
    }

    /// The later leader epoch that began with exactly this log, if the replica holds its endorsement.
    pub fn endorsed_epoch(&self) -> Option<LeaderEpoch> {
        self.log.endorsed_epoch(self.log.written)
    }

    /// Whether the leader may lack the records that the pending truncation removes.
    pub fn has_diverged(&self) -> bool {
        self.log.has_diverged
    }

    /// Whether the log has damage that no truncation has removed yet.
    pub fn is_damaged(&self) -> bool {
        self.damaged_from.is_some()
    }

    pub fn high_watermark(&self) -> HighWatermark {
        self.log.high_watermark
    }

    /// The last stable offset: the first offset of the oldest transaction whose end is not committed, at most the high
    /// watermark.
    pub fn last_stable_offset(&self) -> Offset {
        let stable = if self.awaits_repair() {
            Offset(0)
        } else {
            self.log.last_stable_offset()
        };
        // Which transactions are open behind damage is not known.
        stable
            .min(self.damaged_from.unwrap_or(stable))
            .max(self.log.log_start.into())
    }

    /// Every transaction below this offset has ended. Unlike the last stable offset, it may lie below the log start.
    pub fn decided_end(&self) -> Offset {
        self.last_stable_offset().min(self.log.decided_end())
    }

    pub fn log_start(&self) -> LogStartOffset {
        self.log.log_start
    }

    /// The end of the written records (exclusive).
    pub fn log_end(&self) -> Offset {
        self.log.written
    }

    /// Whether accepted batches are still being written; they lie beyond [`Replica::log_end`].
    pub fn is_appending(&self) -> bool {
        self.log.oldest_pending().is_some()
    }

    /// The flush whose result the replica awaits.
    pub fn pending_flush(&self) -> Option<FlushId> {
        self.log.flushing
    }

    /// The end of the flushed records (exclusive).
    pub fn flushed(&self) -> Offset {
        self.log.flushed
    }

    /// The written offset that each follower has acknowledged to this leader; `None` before its first acknowledgement.
    pub fn followers(&self) -> Vec<(NodeId, Option<Offset>)> {
        match &self.role {
            RoleState::Leader(leader) => leader.followers().collect(),
            _ => Vec::new(),
        }
    }

    /// How many produce requests wait for an answer.
    pub fn waiting_produces(&self) -> usize {
        match &self.role {
            RoleState::Leader(leader) => leader.waiting_count(),
            _ => 0,
        }
    }

    /// The end of the records that may be read (exclusive).
    pub fn fetch_bound(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::ReadUncommitted if is_planted(Bug::ServeUncommitted) => self.log.written,
            Isolation::ReadUncommitted => self.log.high_watermark.into(),
            Isolation::ReadCommitted => self.last_stable_offset(),
        }
    }

    /// Checks whether this replica may serve a client that knows the leader epoch `current`.
    ///
    /// # Errors
    /// The error code to return.
    pub fn check_read(&self, current: LeaderEpoch, from: ReadFrom) -> Result<(), ErrorCode> {
        let newest = match &self.role {
            RoleState::Stopped => return Err(ErrorCode::KafkaStorageError),
            RoleState::None => return Err(ErrorCode::NotLeaderOrFollower),
            RoleState::Leader(leader) => leader.epoch,
            RoleState::Follower(follower) => follower.epoch,
        };
        if current != LeaderEpoch::NONE && current < newest {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        if current > newest {
            return Err(ErrorCode::UnknownLeaderEpoch);
        }
        let is_leader = matches!(self.role, RoleState::Leader(_));
        let may_serve = match from {
            ReadFrom::Leader => is_leader,
            ReadFrom::InSyncReplica => is_leader || self.is_in_sync_follower(),
            ReadFrom::AnyReplica => true,
        };
        may_serve.then_some(()).ok_or(ErrorCode::NotLeaderOrFollower)
    }

    /// The ISR alone is not enough: a follower that is cut off never learns that it has left the ISR.
    pub(super) fn is_in_sync_follower(&self) -> bool {
        matches!(&self.role, RoleState::Follower(follower) if follower.is_streaming())
            && self.view.as_ref().is_some_and(|view| view.isr.contains(&self.me))
    }

    /// Whether this follower must send a consumer back to the leader because it lacks `offset`. Only the leader may
    /// report OFFSET_OUT_OF_RANGE, since consumers respond by resetting their position.
    pub fn defers_to_leader(&self, offset: Offset, from: ReadFrom) -> bool {
        let is_tiered = || self.tier().is_some_and(|tier| tier.holds(offset) && !tier.is_stale);
        from == ReadFrom::InSyncReplica
            && !matches!(self.role, RoleState::Leader(_))
            && (self.check_fetch_offset(offset).is_err() || (offset < self.log.local_start.into() && !is_tiered()))
    }

    /// The follower to which this leader redirects a fetch at `offset` (KIP-392). `nearby` lists the brokers in the
    /// consumer's rack. The replica order breaks ties, which spreads the partitions across those brokers.
    pub fn preferred_read_replica(&self, nearby: &[NodeId], offset: Offset) -> Option<NodeId> {
        let RoleState::Leader(leader) = &self.role else {
            return None;
        };
        if nearby.is_empty() || nearby.contains(&self.me) {
            return None;
        }
        let mut replicas = self.view.as_ref()?.replicas.iter().copied();
        replicas.find(|node| nearby.contains(node) && leader.can_serve(*node, offset))
    }

    /// Checks whether a fetch may begin at `offset`. Between [`Replica::fetch_bound`] and the log end, it finds no
    /// records.
    ///
    /// # Errors
    /// OFFSET_OUT_OF_RANGE.
    pub fn check_fetch_offset(&self, offset: Offset) -> Result<(), ErrorCode> {
        if offset < self.log.log_start.into() || offset > self.log.written {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        Ok(())
    }

    /// ListOffsets *latest*. A new leader knows the true high watermark only once its own reaches the start of its
    /// epoch.
    ///
    /// # Errors
    /// OFFSET_NOT_AVAILABLE, which old request versions must get as LEADER_NOT_AVAILABLE, or the code of a replica that
    /// does not serve reads.
    pub fn latest_offset_answer(&self, isolation: Isolation) -> Result<LatestOffset, ErrorCode> {
        let leader_epoch = match &self.role {
            RoleState::Leader(leader) => {
                let knows = self.log.high_watermark >= leader.epoch_start.into();
                if !knows && !is_planted(Bug::AnswerLatestEarly) {
                    return Err(ErrorCode::OffsetNotAvailable);
                }
                leader.epoch
            }
            RoleState::Follower(follower) => follower.epoch,
            RoleState::None => return Err(ErrorCode::NotLeaderOrFollower),
            RoleState::Stopped => return Err(ErrorCode::KafkaStorageError),
        };
        Ok(LatestOffset {
            offset: self.fetch_bound(isolation),
            leader_epoch,
        })
    }

    /// OffsetForLeaderEpoch: the largest epoch not above `asked`, and its end. `None` if it is newer than this log.
    pub fn end_of_epoch(&self, asked: LeaderEpoch) -> Option<EpochEnd> {
        let latest = self.log.epochs.latest()?;
        if asked > latest || asked == LeaderEpoch::NONE {
            return None;
        }
        match self.log.epochs.end_of(asked, self.log.written) {
            Some(end) => Some(end),
            // `asked` is older than all epochs here, so it ended where the first known epoch begins.
            None => self.log.epochs.entries().first().map(|first| EpochEnd {
                epoch: asked,
                end_offset: first.start,
            }),
        }
    }

    /// The leader epoch of the record at `offset`, which clients get together with the offset.
    pub fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        self.log.epochs.last_record_epoch(Offset(offset.0.saturating_add(1)))
    }

    /// The producer state up to [`ProducerTable::end`], which is the accepted log end. A snapshot of it may be kept
    /// once everything below that offset is written.
    pub fn producers(&self) -> &ProducerTable {
        &self.log.producers
    }

    /// This broker's registration, as the replica knows it.
    pub fn broker_epoch(&self) -> BrokerEpoch {
        self.broker_epoch
    }

    /// When the next [`crate::Event::Tick`] is due; `None` if no timeout is pending. Call this after every step.
    pub fn next_deadline(&self) -> Option<Moment> {
        let of_role = match &self.role {
            RoleState::Leader(leader) => leader.next_deadline(&self.log),
            RoleState::Follower(follower) => follower.next_deadline(),
            RoleState::None | RoleState::Stopped => self.report_at,
        };
        let log_report = self.reporting.as_ref().map(|reporting| reporting.next_at);
        [of_role, self.log.flush_at, self.retries.at, log_report]
            .into_iter()
            .flatten()
            .min()
    }

    /// Checks the orderings that must hold between steps.
    ///
    /// # Errors
    /// The first ordering that is violated, with the state in which it was found.
    pub fn validate(&self) -> Result<(), String> {
        self.log.validate()?;
        match &self.role {
            RoleState::Leader(leader) => leader.validate(self.me, &self.log),
            RoleState::Follower(follower) => follower.validate(&self.log),
            RoleState::None | RoleState::Stopped => Ok(()),
        }
    }
}

/// Which replicas may serve a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFrom {
    Leader,
    /// The leader, or a follower that is in the ISR and connected to the leader.
    InSyncReplica,
    AnyReplica,
}
