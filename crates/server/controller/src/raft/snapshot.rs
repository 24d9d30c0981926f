//! The state that the log's entries build up, and snapshots of it. The file and the bytes sent to other members contain
//! the same message.
//!
//! The file is a plain one and is fsynced, so that a new quorum can be built from it when the old one is lost.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use klamm_metadata::image::{ApplyError, Image, SnapshotError as ImageError};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::MetadataBatch;
use klamm_proto::quorum::v1 as wire;
use klamm_types::NodeId;
use parking_lot::Mutex;
use prost::Message;

use super::convert::{
    Malformed, log_id_from_wire, log_id_to_wire, stored_membership_from_wire, stored_membership_to_wire,
};
use super::machine::leader_term;
use super::{Command, Entry, LogId, Membership, Outcome, Payload, RaftId, SnapshotMeta, StoreId, StoredMembership};
use crate::store::codec::{self, CodecError};
use crate::system::replace_file;

/// The snapshot of the metadata in the quorum's folder, named with Kafka's term.
pub const SNAPSHOT_FILE: &str = "metadata.snapshot";
/// The largest snapshot that is accepted from the network.
pub const SNAPSHOT_BYTES_MAX: usize = 1 << 30;

/// The whole state as of one entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    pub applied: Option<LogId>,
    pub membership: StoredMembership,
    pub allocations: Allocations,
    pub image: Image,
}

/// Why a snapshot cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("reading the snapshot {}", path.display())]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("checking the snapshot's frame")]
    Frame(#[from] CodecError),
    #[error("decoding the snapshot")]
    Decode(#[from] prost::DecodeError),
    #[error("reading the snapshot's members")]
    Members(#[from] Malformed),
    #[error("reading the snapshot's image")]
    Image(#[from] ImageError),
}

impl SnapshotError {
    /// Whether the snapshot is proven to be damaged. Otherwise it may only be unreadable now, or for this version.
    pub fn is_damage(&self) -> bool {
        matches!(self, SnapshotError::Frame(error) if error.is_damage())
    }
}

/// Why an entry cannot be applied. It comes from a newer version of Klamm, or from a bug.
#[derive(Debug, thiserror::Error)]
pub enum EntryError {
    #[error("decoding the records of entry {index}")]
    Decode {
        index: u64,
        #[source]
        cause: prost::DecodeError,
    },
    #[error("applying entry {index}")]
    Apply {
        index: u64,
        #[source]
        cause: ApplyError,
    },
}

impl State {
    /// Applies the next entry of the log. Returns the outcome and the encoded records of the entry.
    pub fn apply(&mut self, entry: &Entry) -> Result<(Outcome, Bytes), EntryError> {
        let mut records = Bytes::new();
        let mut outcome = Outcome::Applied;
        match &entry.payload {
            Payload::Blank => {}
            Payload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                self.allocations.note(membership);
            }
            Payload::Normal(Command::Records(bytes)) => records = bytes.clone(),
            Payload::Normal(Command::AllocateRaftId { node_id, store_id }) => {
                outcome = Outcome::Allocated(self.allocations.allocate(*node_id, *store_id));
            }
        }
        self.applied = Some(entry.log_id);
        let (index, term) = (entry.log_id.index, leader_term(&entry.log_id.leader_id));
        // Entry 0 is the founding membership; the image's entries begin at 1.
        if index > 0 {
            let batch = MetadataBatch::decode(records.clone());
            let batch = batch.map_err(|cause| EntryError::Decode { index, cause })?;
            let applied = self.image.apply_batch(index, term, &batch);
            applied.map_err(|cause| EntryError::Apply { index, cause })?;
        }
        Ok((outcome, records))
    }

    pub fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
        }
    }

    pub fn encode(&self) -> Bytes {
        self.to_wire().encode_to_vec().into()
    }

    pub fn decode(bytes: Bytes) -> Result<State, SnapshotError> {
        State::from_wire(&wire::Snapshot::decode(bytes)?)
    }

    pub fn to_wire(&self) -> wire::Snapshot {
        wire::Snapshot {
            last_log_id: self.applied.as_ref().map(log_id_to_wire),
            membership: Some(stored_membership_to_wire(&self.membership)),
            allocations: self.allocations.to_wire(),
            parts: self.image.to_snapshot(),
            taken_at_ms: 0,
        }
    }

    pub fn from_wire(snapshot: &wire::Snapshot) -> Result<State, SnapshotError> {
        Ok(State {
            applied: snapshot.last_log_id.as_ref().map(log_id_from_wire),
            membership: stored_membership_from_wire(snapshot.membership.as_ref())?,
            allocations: Allocations::from_wire(&snapshot.allocations)?,
            image: Image::from_snapshot(&snapshot.parts)?,
        })
    }
}

/// The snapshot file of a running controller. A newer snapshot may arrive from the leader while an older one is being
/// built. The older one must not replace it, because the log that it needs is gone by then.
#[derive(Clone)]
pub struct SnapshotFile {
    folder: PathBuf,
    /// The last entry that is contained in the newest snapshot of this process.
    newest: Arc<Mutex<Option<u64>>>,
}

impl SnapshotFile {
    pub fn new(folder: PathBuf) -> SnapshotFile {
        SnapshotFile {
            folder,
            newest: Arc::default(),
        }
    }

    /// Writes a snapshot that contains all entries up to `applied`, unless there is a newer one. Blocking.
    pub fn write(&self, applied: Option<LogId>, encoded: &[u8]) -> io::Result<()> {
        let applied = applied.map(|id| id.index);
        let mut newest = self.newest.lock();
        if applied >= *newest {
            write(&self.folder, encoded)?;
            *newest = applied;
        }
        Ok(())
    }

    /// Blocking.
    pub fn read(&self) -> Result<Option<(State, Bytes)>, SnapshotError> {
        read(&self.folder)
    }
}

/// Replaces the snapshot file in `folder`. Blocking.
pub fn write(folder: &Path, encoded: &[u8]) -> io::Result<()> {
    replace_file(&folder.join(SNAPSHOT_FILE), &codec::seal(encoded))
}

/// The snapshot in `folder`, if there is one. Blocking.
pub fn read(folder: &Path) -> Result<Option<(State, Bytes)>, SnapshotError> {
    read_file(&folder.join(SNAPSHOT_FILE))
}

/// The snapshot in the file at `path`, if there is one. Blocking.
pub fn read_file(path: &Path) -> Result<Option<(State, Bytes)>, SnapshotError> {
    let sealed = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => {
            return Err(SnapshotError::Io {
                path: path.to_owned(),
                source,
            });
        }
    };
    let body = Bytes::copy_from_slice(codec::unseal(&sealed)?);
    Ok(Some((State::decode(body.clone())?, body)))
}

/// Raft ids stay below this, so that a term and a Raft id fit into one number.
pub const RAFT_ID_LIMIT: RaftId = 1 << 20;
/// How many ids a lost quorum may have assigned after its last snapshot.
const RECOVERY_MARGIN: RaftId = 100;

/// Which Raft id belongs to which store. Every member assigns the same ids in the same order, and none is ever assigned
/// twice, even if its store was removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Allocations {
    given: BTreeMap<RaftId, (NodeId, StoreId)>,
}

impl Allocations {
    /// Returns the id of this store. If it has none, assigns the next one.
    pub fn allocate(&mut self, node_id: NodeId, store_id: StoreId) -> RaftId {
        let owner = (node_id, store_id);
        if let Some((id, _)) = self.given.iter().find(|(_, given)| **given == owner) {
            return *id;
        }
        let next = self.given.last_key_value().map_or(1, |(id, _)| id + 1);
        self.given.insert(next, owner);
        next
    }

    /// Assigns an id to a new store, above all assigned ones and above `floor`.
    pub fn allocate_above(&mut self, node_id: NodeId, store_id: StoreId, floor: RaftId) -> RaftId {
        let next = self.given.last_key_value().map_or(0, |(id, _)| *id).max(floor) + RECOVERY_MARGIN;
        self.given.insert(next, (node_id, store_id));
        next
    }

    /// Records the ids of members as assigned: the founders' ids come from the first membership entry.
    pub fn note(&mut self, membership: &Membership) {
        for (id, member) in membership.nodes() {
            self.given.insert(*id, (member.node_id, member.store_id));
        }
    }

    pub fn to_wire(&self) -> Vec<wire::Allocation> {
        let given = self.given.iter();
        given
            .map(|(id, (node_id, store_id))| wire::Allocation {
                raft_id: *id,
                node_id: node_id.0,
                store_id: id_bytes(&store_id.0),
            })
            .collect()
    }

    pub fn from_wire(given: &[wire::Allocation]) -> Result<Allocations, Malformed> {
        let mut allocations = Allocations::default();
        for one in given {
            let store_id = StoreId::from_slice(&one.store_id).ok_or(Malformed("store id"))?;
            allocations.given.insert(one.raft_id, (NodeId(one.node_id), store_id));
        }
        Ok(allocations)
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::Uuid;
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::raft::{LeaderId, Member};

    #[test]
    fn an_older_snapshot_does_not_replace_a_newer_one() {
        let folder = tempfile::tempdir().unwrap();
        let file = SnapshotFile::new(folder.path().to_owned());
        for (index, expected) in [(7, 7), (5, 7), (7, 7), (9, 9)] {
            let leader_id = LeaderId::new(1, 1);
            let state = State {
                applied: Some(LogId { leader_id, index }),
                ..State::default()
            };
            file.write(state.applied, &state.encode()).unwrap();
            let (found, _) = file.read().unwrap().unwrap();
            assert_eq!(found.applied.map(|id| id.index), Some(expected));
        }
    }

    #[test]
    fn ids_are_given_once() {
        let mut allocations = Allocations::default();
        let store = Uuid::from_u128;
        let member = Member {
            node_id: NodeId(7),
            store_id: store(70),
            address: String::new(),
        };
        allocations.note(&Membership::from(BTreeMap::from([(3, member)])));
        assert_eq!(allocations.allocate(NodeId(7), store(70)), 3);
        assert_eq!(allocations.allocate(NodeId(7), store(71)), 4);
        assert_eq!(allocations.allocate(NodeId(8), store(71)), 5);
        assert_eq!(allocations.allocate(NodeId(7), store(71)), 4);
        assert_eq!(Allocations::from_wire(&allocations.to_wire()), Ok(allocations));
    }
}
