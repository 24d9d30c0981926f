//! Builds a new quorum with one voter after the old quorum is lost for good. The metadata comes from the newest
//! snapshot and the log that follows it in the node's own store, or from a backup.
//!
//! All entries of the log are used, as if this node had been elected: a majority may have acknowledged the last ones,
//! and even those that were not acknowledged had been decided by a controller. Later decisions are lost. So every
//! number that must never be used twice is raised by a wide margin: leader epochs, broker epochs, producer ids, and the
//! log's index and term.
//!
//! The other controllers start with empty folders and join. Members of the old quorum cannot take part in the new one,
//! because its Raft ids are new.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fmt, io};

use klamm_metadata::config::RECOVERY_HOLD;
use klamm_metadata::decide::{Overlay, recover_quorum};
use klamm_metadata::feature::RECORD_VERSION;
use klamm_metadata::image::{ApplyError, Image};
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{BrokerEpochFloor, MetadataBatch, MetadataRecord, ProducerIds};
use klamm_types::{ClusterId, NodeId, Timestamp, Uuid, counted};
use openraft::vote::RaftLeaderId;

use super::backup::{Backup, BackupError};
use crate::raft::machine::leader_term;
use crate::raft::snapshot::{self, EntryError, RAFT_ID_LIMIT, SnapshotError, State};
use crate::raft::{Entry, LeaderId, LogId, Member, Membership, RaftId, StoredMembership, Vote};
use crate::store::{self, Identity, KeptLog, StoreError, codec};
use crate::system::{now_millis, private_folder, replace_file};

/// How much leader epochs are raised: far more than a leader changes within one snapshot interval.
const LEADER_EPOCH_MARGIN: u16 = 1_000;
// These margins are wider: a backup may be months old, and these numbers have the room.
const BROKER_EPOCH_MARGIN: i64 = 1_000_000_000;
const PRODUCER_ID_MARGIN: i64 = 1_000_000_000;
const PRODUCER_IDS_PER_MS: i64 = 1_000;
const INDEX_MARGIN: u64 = 1_000_000_000;
const TERM_MARGIN: u64 = 1_000;

/// The copy of the metadata on a node without the controller role.
pub const BROKER_COPY_FILE: &str = snapshot::SNAPSHOT_FILE;
/// The copy of the metadata beside a sole controller's store.
pub const SPARE_FILE: &str = "metadata.spare";

/// What would be built. Nothing has been written yet.
#[derive(Clone, Debug)]
pub struct Plan {
    pub cluster_id: ClusterId,
    pub source: Source,
    /// The Raft id of the one voter.
    pub raft_id: RaftId,
    folder: PathBuf,
    node_id: NodeId,
    store_id: Uuid,
    state: State,
    applied: LogId,
}

/// Where the metadata of the new quorum comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The snapshot and the index of its last entry, if there is a snapshot.
    pub snapshot: Option<(PathBuf, u64)>,
    pub log: LogSource,
    /// The index of the last entry that is used.
    pub last_index: u64,
}

/// What is used of the log in the node's store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogSource {
    Entries(u64),
    /// The log does not follow the snapshot without a gap, so it is not used.
    Apart,
    /// The log is ignored, because a backup was given.
    Unasked,
    Unreadable(String),
}

/// Why no quorum can be built.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error("{} has no snapshot of the metadata, and no log that begins with the first entry", folder.display())]
    NoSnapshot { folder: PathBuf },
    #[error("applying the log")]
    Replay(#[from] EntryError),
    #[error("no snapshot of the metadata can be read")]
    Unreadable(#[source] SnapshotError),
    #[error("reading the backup {}", path.display())]
    NoBackup {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{} is not a metadata backup", path.display())]
    BadBackup {
        path: PathBuf,
        #[source]
        source: BackupError,
    },
    #[error("the metadata has no cluster id")]
    NoCluster,
    #[error("raising the epochs of the snapshot")]
    Raise(#[from] ApplyError),
    #[error("writing the snapshot of the new quorum")]
    Write(#[source] io::Error),
    #[error("opening the old store or creating the new one")]
    Store(#[from] StoreError),
}

/// Finds the newest snapshot in a node's quorum folder and the log in its store, and returns what would be built from
/// them. Snapshots of other nodes are considered if they were copied into the folder with names that end in
/// `.snapshot`. The node must not be running. Blocking.
pub fn plan(folder: &Path, node_id: NodeId, address: &str) -> Result<Plan, RecoverError> {
    let (source, old) = newest(folder)?;
    build(folder, node_id, address, (source, old))
}

/// Like [`plan`], but from a backup alone. The contents of the folder are ignored. Blocking.
pub fn plan_from(backup: &Path, folder: &Path, node_id: NodeId, address: &str) -> Result<Plan, RecoverError> {
    let path = || backup.to_owned();
    let bytes = std::fs::read(backup).map_err(|source| RecoverError::NoBackup { path: path(), source })?;
    let read = Backup::decode(&bytes).map_err(|source| RecoverError::BadBackup { path: path(), source })?;
    let (_, last_index) = read.last_entry();
    let source = Source {
        snapshot: Some((path(), last_index)),
        log: LogSource::Unasked,
        last_index,
    };
    build(folder, node_id, address, (source, read.into_state()))
}

/// The controllers and brokers in the metadata that a quorum folder holds; none if the folder has no metadata. The node
/// must not be running. Blocking.
pub fn stored_nodes(folder: &Path) -> Result<BTreeSet<NodeId>, RecoverError> {
    let state = match newest(folder) {
        Ok((_, state)) => state,
        Err(RecoverError::NoSnapshot { .. }) => return Ok(BTreeSet::new()),
        Err(error) => return Err(error),
    };
    let controllers = state.membership.nodes().map(|(_, member)| member.node_id);
    Ok(controllers.chain(state.image.brokers().keys().copied()).collect())
}

fn build(folder: &Path, node_id: NodeId, address: &str, (source, old): (Source, State)) -> Result<Plan, RecoverError> {
    let cluster_id = old.image.cluster_id().ok_or(RecoverError::NoCluster)?;
    let store_id = Uuid::from_u128(rand::random());
    let member = Member {
        node_id,
        store_id,
        address: address.to_owned(),
    };
    let (applied, state) = raise(old, member)?;
    let raft_id = applied.leader_id.node_id;
    let folder = folder.to_owned();
    Ok(Plan {
        cluster_id,
        source,
        raft_id,
        folder,
        node_id,
        store_id,
        state,
        applied,
    })
}

impl Plan {
    /// The cluster id as operators see it.
    pub fn cluster_id_text(&self) -> String {
        self.state.image.cluster_id_text().unwrap_or_default()
    }

    /// Moves the node's old store aside and writes the new one. The node must not be running. Blocking.
    pub fn perform(&self) -> Result<(), RecoverError> {
        private_folder(&self.folder).map_err(RecoverError::Write)?;
        store::set_aside(&self.folder)?;
        snapshot::write(&self.folder, &self.state.encode()).map_err(RecoverError::Write)?;
        let recovered = store::Recovered {
            vote: Some(Vote {
                leader_id: self.applied.leader_id,
                committed: false,
            }),
            committed: Some(self.applied),
            purged: Some(self.applied),
            last: Some(self.applied),
            first_index: self.applied.index + 1,
        };
        let mut identity = Identity::fresh(self.node_id, self.store_id, Some(self.cluster_id));
        identity.raft_id = Some(self.raft_id);
        Ok(store::write_fresh(&self.folder, &identity, &recovered)?)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let image = &self.state.image;
        writeln!(f, "cluster {}", self.cluster_id_text())?;
        if let Some((path, index)) = &self.source.snapshot {
            writeln!(f, "snapshot {}: up to entry {index}", path.display())?;
        }
        match &self.source.log {
            LogSource::Entries(count) => writeln!(
                f,
                "log: {count} {}, up to entry {}",
                if *count == 1 { "entry" } else { "entries" },
                self.source.last_index
            )?,
            LogSource::Apart => writeln!(f, "log: does not follow the snapshot and is not used")?,
            LogSource::Unreadable(reason) => writeln!(f, "log: cannot be read: {reason}")?,
            LogSource::Unasked => {}
        }
        let (brokers, topics) = (image.brokers().len(), image.topics().len());
        writeln!(f, "{}, {}", counted(brokers, "broker"), counted(topics, "topic"))?;
        writeln!(f, "one voter: node {}; its old store is moved aside", self.node_id)?;
        writeln!(
            f,
            "leader epochs increase by {LEADER_EPOCH_MARGIN}; metadata changes after entry {} are lost",
            self.source.last_index
        )?;
        let awaited: Vec<String> = image.unreported_brokers().iter().map(NodeId::to_string).collect();
        writeln!(
            f,
            "partitions stay offline until each of these brokers has started, or is given up with `klamm cluster \
             unregister ID`: {}",
            awaited.join(", ")
        )?;
        writeln!(
            f,
            "retention and compaction are suspended until you run `klamm config alter --cluster {RECOVERY_HOLD}=false`"
        )?;
        write!(
            f,
            "clear the quorum directories of all other controllers before they start, then add them as voters"
        )
    }
}

/// The newest metadata in the folder. The spare copy lacks the quorum's members, so it counts only if it is newer than
/// the remains of the store.
pub(super) fn newest(folder: &Path) -> Result<(Source, State), RecoverError> {
    let stored = newest_in_store(folder);
    let reached = match &stored {
        Ok((_, state)) => order(state),
        Err(RecoverError::NoSnapshot { .. }) => (0, 0),
        Err(RecoverError::Unreadable(error)) if error.is_damage() => (0, 0),
        Err(_) => return stored,
    };
    let path = folder.join(SPARE_FILE);
    match snapshot::read_file(&path) {
        Ok(Some((state, _))) if order(&state) > reached => {
            let last_index = state.image.applied_index();
            let source = Source {
                snapshot: Some((path, last_index)),
                log: LogSource::Apart,
                last_index,
            };
            Ok((source, state))
        }
        Ok(_) => stored,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "the spare copy of the metadata cannot be read");
            stored
        }
    }
}

/// The state of the newest snapshot after the log entries that follow it.
fn newest_in_store(folder: &Path) -> Result<(Source, State), RecoverError> {
    let log = store::read_log(folder)?;
    let (snapshot, mut state) = match newest_snapshot(folder) {
        Ok((path, state)) => (Some((path, state.image.applied_index())), state),
        // A young quorum has not written a snapshot yet; its log holds everything.
        Err(RecoverError::NoSnapshot { .. }) if starts_at_first(&log) => (None, State::default()),
        // A damaged snapshot costs nothing either while the log is complete.
        Err(RecoverError::Unreadable(error)) if error.is_damage() && starts_at_first(&log) => (None, State::default()),
        Err(error) => return Err(error),
    };
    let log = match log {
        KeptLog::Entries(entries) => replay(&mut state, &entries, snapshot.is_none())?,
        KeptLog::Empty => LogSource::Entries(0),
        KeptLog::Damaged(reason) => LogSource::Unreadable(reason),
    };
    let last_index = state.image.applied_index();
    Ok((
        Source {
            snapshot,
            log,
            last_index,
        },
        state,
    ))
}

fn starts_at_first(log: &KeptLog) -> bool {
    matches!(log, KeptLog::Entries(entries) if entries.first().is_some_and(|entry| entry.log_id.index == 0))
}

/// Applies the entries that follow the state. The log belongs to the same history if it contains the state's last entry
/// under the same leader, or begins right after it. `whole`: the state is empty and the log begins with the first
/// entry.
fn replay(state: &mut State, entries: &[Entry], whole: bool) -> Result<LogSource, RecoverError> {
    let (term, index) = order(state);
    let is_last = |entry: &Entry| entry.log_id.index == index && leader_term(&entry.log_id.leader_id) == term;
    let begins_after = entries
        .first()
        .is_some_and(|entry| entry.log_id.index == index + 1 && leader_term(&entry.log_id.leader_id) >= term);
    if !whole && !begins_after && !entries.iter().any(is_last) {
        let ends_before = entries.last().is_some_and(|entry| entry.log_id.index < index);
        return Ok(if ends_before {
            LogSource::Entries(0)
        } else {
            LogSource::Apart
        });
    }
    let mut count = 0;
    for entry in entries.iter().filter(|entry| whole || entry.log_id.index > index) {
        state.apply(entry)?;
        count += 1;
    }
    Ok(LogSource::Entries(count))
}

/// The newest snapshot that can be read.
fn newest_snapshot(folder: &Path) -> Result<(PathBuf, State), RecoverError> {
    let own = folder.join(snapshot::SNAPSHOT_FILE);
    let mut paths = vec![own.with_extension("old")];
    // A folder that cannot be listed counts as one without snapshots.
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry
            .path()
            .extension()
            .is_some_and(|extension| extension == "snapshot")
        {
            paths.push(entry.path());
        }
    }
    let mut best: Option<(PathBuf, State)> = None;
    let mut failure = None;
    for path in paths {
        match snapshot::read_file(&path) {
            Ok(Some((state, _))) => {
                if best.as_ref().is_none_or(|(_, best)| order(&state) > order(best)) {
                    best = Some((path, state));
                }
            }
            Ok(None) => {}
            // This snapshot may be undamaged, and the newest one.
            Err(error @ SnapshotError::Io { .. }) => return Err(RecoverError::Unreadable(error)),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "a snapshot cannot be read");
                // One that is not damaged counts more: the version that wrote it can read it.
                if failure.as_ref().is_none_or(SnapshotError::is_damage) {
                    failure = Some(error);
                }
            }
        }
    }
    let none = || {
        failure.map_or(
            RecoverError::NoSnapshot {
                folder: folder.to_owned(),
            },
            RecoverError::Unreadable,
        )
    };
    best.ok_or_else(none)
}

pub(super) fn order(state: &State) -> (u64, u64) {
    (state.image.applied_term(), state.image.applied_index())
}

/// The state of the new quorum: the old state with one new member and all numbers raised.
fn raise(old: State, member: Member) -> Result<(LogId, State), RecoverError> {
    let mut allocations = old.allocations;
    // A broker's copy has no allocations, and the old quorum may have assigned more ids after the snapshot.
    let raft_id = allocations.allocate_above(
        member.node_id,
        member.store_id,
        old.image.applied_term() % RAFT_ID_LIMIT,
    );
    let old_term = old
        .applied
        .map_or(0, |id| id.leader_id.term)
        .max(old.image.applied_term() / RAFT_ID_LIMIT);
    let leader_id = LeaderId::new(old_term + TERM_MARGIN, raft_id);
    let applied = LogId {
        leader_id,
        index: old.image.applied_index() + INDEX_MARGIN,
    };
    let image = raise_image(old.image, applied)?;
    let membership = Membership::from(BTreeMap::from([(raft_id, member)]));
    let membership = StoredMembership::new(Some(applied), membership);
    Ok((
        applied,
        State {
            applied: Some(applied),
            membership,
            allocations,
            image,
        },
    ))
}

fn raise_image(mut image: Image, applied: LogId) -> Result<Image, ApplyError> {
    let broker_epoch = image.highest_broker_epoch().0.saturating_add(BROKER_EPOCH_MARGIN);
    let next_producer_id = image.next_producer_id().0.saturating_add(PRODUCER_ID_MARGIN);
    // A second recovery from the same metadata must not reuse the ids that were assigned after the first recovery.
    let next_producer_id = next_producer_id.max(now_millis().saturating_mul(PRODUCER_IDS_PER_MS));
    let raised = [
        Record::BrokerEpochFloor(BrokerEpochFloor { broker_epoch }),
        Record::ProducerIds(ProducerIds {
            broker: -1,
            broker_epoch: -1,
            next_producer_id,
        }),
    ];
    let record = |record| MetadataRecord {
        version: RECORD_VERSION,
        record: Some(record),
    };
    let numbers = MetadataBatch {
        records: raised.map(record).into(),
        decided_at_ms: now_millis(),
    };
    // The numbers come first: the next decisions must not use one that the lost quorum has assigned.
    let term = leader_term(&applied.leader_id);
    image.apply_batch(applied.index - 1, term, &numbers)?;
    let mut overlay = Overlay::new(&image, Timestamp(now_millis()), rand::random());
    recover_quorum(&mut overlay, LEADER_EPOCH_MARGIN);
    image.apply_batch(applied.index, term, &overlay.into_batch()?)?;
    Ok(image)
}

/// Replaces the copy of the metadata that a node keeps at `path`, in case the quorum is lost. Blocking.
pub fn write_snapshot(path: &Path, image: &Image) -> io::Result<()> {
    let state = State {
        image: image.clone(),
        ..State::default()
    };
    replace_file(path, &codec::seal(&state.encode()))
}

/// The copy of the metadata at `path`, if there is one. Blocking.
pub fn read_snapshot(path: &Path) -> Result<Option<Image>, SnapshotError> {
    Ok(snapshot::read_file(path)?.map(|(state, _)| state.image))
}
