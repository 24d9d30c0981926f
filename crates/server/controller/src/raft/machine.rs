//! openraft's state machine: applies committed entries to the metadata image, publishes them to the feed, and creates
//! and installs snapshots. It makes no decisions: an entry has the results of a decision.
//!
//! The state is in memory. At startup it is rebuilt from the snapshot file and the log. An entry that cannot be applied
//! stops the node: it comes from a newer version of Klamm, or from a bug.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use tokio::time::Instant;

use super::feed::{Feed, FeedEntry};
use super::snapshot::{SnapshotFile, State};
use super::{Entry, LeaderId, LogId, Outcome, Snapshot, SnapshotMeta, StoredMembership, Types};
use crate::peers::Transfers;
use crate::system::blocking;
use crate::workload::Workload;

/// How long new snapshots are postponed while one is being sent. The log grows meanwhile.
const PUT_OFF_MAX: Duration = Duration::from_secs(600);

pub struct StateMachine {
    state: State,
    feed: Arc<Feed>,
    snapshots: SnapshotFile,
    transfers: Transfers,
    /// Since when snapshots have been postponed.
    put_off: Option<Instant>,
}

impl StateMachine {
    pub fn new(feed: Arc<Feed>, folder: PathBuf) -> StateMachine {
        StateMachine {
            state: State::default(),
            feed,
            snapshots: SnapshotFile::new(folder),
            transfers: Transfers::default(),
            put_off: None,
        }
    }

    /// Postpones new snapshots while one of these transfers is under way.
    pub fn with_transfers(self, transfers: Transfers) -> StateMachine {
        StateMachine { transfers, ..self }
    }

    fn apply_one(&mut self, entry: &Entry) -> io::Result<Outcome> {
        let (outcome, records) = self.state.apply(entry).map_err(|error| {
            tracing::error!(%error, "a committed entry cannot be applied; stopping this node");
            io::Error::other(error)
        })?;
        let (index, term) = (entry.log_id.index, leader_term(&entry.log_id.leader_id));
        if index == 0 {
            // The founding membership entry: there is no metadata to publish.
            return Ok(outcome);
        }
        self.feed.publish(
            FeedEntry {
                index,
                term,
                batch: records,
            },
            self.state.image.clone(),
        );
        Ok(outcome)
    }
}

/// A leader's term and Raft id in one number that keeps their order: openraft allows several leaders in one term.
pub fn leader_term(leader: &LeaderId) -> u64 {
    leader
        .term
        .saturating_mul(super::snapshot::RAFT_ID_LIMIT)
        .saturating_add(leader.node_id)
}

/// The state as of one entry, from which a snapshot is created.
pub struct SnapshotBuilder {
    state: State,
    snapshots: SnapshotFile,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let (state, snapshots) = (self.state.clone(), self.snapshots.clone());
        let meta = state.meta();
        let work = move || {
            let encoded = state.encode();
            snapshots.write(state.applied, &encoded).map(|()| encoded)
        };
        let snapshot = blocking(work).await?;
        Ok(Snapshot { meta, snapshot })
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.state.applied, self.state.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let outcome = Workload::of(&self.state.image).run(|| self.apply_one(&entry))?;
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    /// After a new snapshot, the log before it is purged. A member that has just received the previous snapshot needs
    /// that log. Without it, the member would need the new snapshot too, and so on forever on a slow link.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        if !force && self.transfers.are_under_way() {
            let since = *self.put_off.get_or_insert_with(Instant::now);
            if since.elapsed() < PUT_OFF_MAX {
                return None;
            }
        }
        self.put_off = None;
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            state: self.state.clone(),
            snapshots: self.snapshots.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Bytes) -> Result<(), io::Error> {
        let (snapshots, applied) = (self.snapshots.clone(), meta.last_log_id);
        let work = move || -> io::Result<State> {
            let state = State::decode(snapshot.clone()).map_err(io::Error::other)?;
            snapshots.write(applied, &snapshot)?;
            Ok(state)
        };
        let mut state = blocking(work).await?;
        state.applied = meta.last_log_id;
        state.membership = meta.last_membership.clone();
        #[cfg(test)]
        if crate::test_simulation::is_planted(crate::test_simulation::Planted::SnapshotWithoutMembers) {
            state.membership = self.state.membership.clone();
        }
        self.feed.replace(state.image.clone());
        self.state = state;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let snapshots = self.snapshots.clone();
        let work = move || snapshots.read().map_err(io::Error::other);
        let found = blocking(work).await?;
        Ok(found.map(|(state, snapshot)| Snapshot {
            meta: state.meta(),
            snapshot,
        }))
    }
}
