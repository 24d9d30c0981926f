//! Two small files beside the database: the identity of the store, and the age at which this node last saw each other
//! node's store.
//!
//! The store id is random, is created with the store, and is also in the database. If the two differ, the store is not
//! the one that the quorum knows, and it is treated as lost.
//!
//! The file with the ages outlives the stores that it describes, and is synced before a caller gets its answer. If an
//! old copy of a store comes back, its age is lower than the one in this file.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use klamm_metadata_records::id_bytes;
use klamm_proto::quorum::v1 as wire;
use klamm_types::{ClusterId, Incarnation, NodeId};
use prost::Message;

use super::codec::{self, CodecError};
use super::open::StoreError;
use crate::raft::convert::Malformed;
use crate::raft::{RaftId, StoreId};
use crate::system::replace_file;

const FILE: &str = "quorum.identity";

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub node_id: NodeId,
    pub store_id: StoreId,
    /// Unknown until the node has joined a quorum, unless it was known before.
    pub cluster_id: Option<ClusterId>,
    /// Assigned by the quorum. `None` until this store has joined.
    pub raft_id: Option<RaftId>,
    /// This store replaces a lost one, so there has been a quorum.
    pub replaces_lost: bool,
    /// Grows with each start of this store, and at intervals while it runs. An old copy has a lower age.
    pub age: u64,
    /// The store is an old copy. The next opening sets it aside.
    pub outdated: bool,
}

/// Why the file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("reading {}", path.display())]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{} is damaged", path.display())]
    Damaged {
        path: PathBuf,
        #[source]
        source: CodecError,
    },
}

#[derive(Clone, PartialEq, Message)]
struct Stored {
    #[prost(int32, tag = "1")]
    node_id: i32,
    #[prost(bytes = "vec", tag = "2")]
    store_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    cluster_id: Vec<u8>,
    #[prost(uint64, optional, tag = "4")]
    raft_id: Option<u64>,
    #[prost(bool, tag = "5")]
    replaces_lost: bool,
    #[prost(uint64, tag = "6")]
    age: u64,
    #[prost(bool, tag = "7")]
    outdated: bool,
}

impl Identity {
    pub fn fresh(node_id: NodeId, store_id: StoreId, cluster_id: Option<ClusterId>) -> Identity {
        Identity {
            node_id,
            store_id,
            cluster_id,
            raft_id: None,
            replaces_lost: false,
            age: 0,
            outdated: false,
        }
    }

    pub fn read(folder: &Path) -> Result<Option<Identity>, IdentityError> {
        let path = folder.join(FILE);
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(IdentityError::Io { path, source }),
        };
        codec::unseal(&bytes)
            .and_then(|body| Stored::decode(body).map_err(|_| CodecError::Content))
            .and_then(Identity::from_stored)
            .map(Some)
            .map_err(|source| IdentityError::Damaged { path, source })
    }

    /// Writes the file durably.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        let stored = Stored {
            node_id: self.node_id.0,
            store_id: self.store_id.0.to_vec(),
            cluster_id: self.cluster_id.map(|id| id.as_bytes().to_vec()).unwrap_or_default(),
            raft_id: self.raft_id,
            replaces_lost: self.replaces_lost,
            age: self.age,
            outdated: self.outdated,
        };
        replace_file(&folder.join(FILE), &codec::seal(&stored.encode_to_vec()))
    }

    fn from_stored(stored: Stored) -> Result<Identity, CodecError> {
        let cluster_id = match stored.cluster_id.as_slice() {
            [] => None,
            bytes => Some(ClusterId::from_slice(bytes).ok_or(CodecError::Content)?),
        };
        Ok(Identity {
            node_id: NodeId(stored.node_id),
            store_id: StoreId::from_slice(&stored.store_id).ok_or(CodecError::Content)?,
            cluster_id,
            raft_id: stored.raft_id,
            replaces_lost: stored.replaces_lost,
            age: stored.age,
            outdated: stored.outdated,
        })
    }
}

const AGES_FILE: &str = "quorum.ages";
/// More nodes than any quorum has. This limits the size of the file.
const NODES_MAX: usize = 1_000;

/// How far one store has come. A newer store of a node has a larger Raft id. The age grows with each start, and at
/// intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreAge {
    pub raft_id: RaftId,
    pub age: u64,
    /// The run of the process that reached this age.
    pub incarnation: Incarnation,
}

impl StoreAge {
    pub fn to_wire(self) -> wire::StoreAge {
        wire::StoreAge {
            raft_id: self.raft_id,
            age: self.age,
            incarnation: id_bytes(self.incarnation.as_bytes()),
        }
    }

    pub fn from_wire(message: &wire::StoreAge) -> Result<StoreAge, Malformed> {
        Ok(StoreAge {
            raft_id: message.raft_id,
            age: message.age,
            incarnation: Incarnation::from_slice(&message.incarnation).ok_or(Malformed("incarnation"))?,
        })
    }
}

/// The highest age that was seen of each node's store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ages {
    path: PathBuf,
    known: BTreeMap<NodeId, StoreAge>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredAges {
    #[prost(message, repeated, tag = "1")]
    nodes: Vec<StoredAge>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredAge {
    #[prost(int32, tag = "1")]
    node_id: i32,
    #[prost(message, optional, tag = "2")]
    store: Option<wire::StoreAge>,
}

impl Ages {
    /// Reads the file in `folder`. If it is missing or damaged, this node remembers nothing of the others. If it cannot
    /// be read now, that is an error, because the next write would replace it. Blocking.
    pub fn read(folder: &Path) -> Result<Ages, StoreError> {
        let path = folder.join(AGES_FILE);
        let known = match std::fs::read(&path) {
            Ok(bytes) => decode(&bytes).unwrap_or_else(|error| {
                tracing::warn!(
                    %error, path = %path.display(), "discarding the recorded store ages, which cannot be read"
                );
                BTreeMap::new()
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(source) => {
                let doing = "reading the other controllers' store ages from";
                return Err(StoreError::Io { doing, path, source });
            }
        };
        Ok(Ages { path, known })
    }

    pub fn get(&self, node: NodeId) -> Option<StoreAge> {
        self.known.get(&node).copied()
    }

    /// These ages with `seen` included, or `None` if that changes nothing.
    pub fn with(&self, node: NodeId, seen: StoreAge) -> Option<Ages> {
        let older = match self.known.get(&node) {
            Some(known) => (seen.raft_id, seen.age) > (known.raft_id, known.age),
            None => self.known.len() < NODES_MAX,
        };
        older.then(|| {
            let mut ages = self.clone();
            ages.known.insert(node, seen);
            ages
        })
    }

    /// Writes the file durably. Blocking.
    pub fn write(&self) -> io::Result<()> {
        let nodes = self.known.iter().map(|(node, age)| StoredAge {
            node_id: node.0,
            store: Some(age.to_wire()),
        });
        let stored = StoredAges { nodes: nodes.collect() };
        replace_file(&self.path, &codec::seal(&stored.encode_to_vec()))
    }
}

fn decode(bytes: &[u8]) -> Result<BTreeMap<NodeId, StoreAge>, CodecError> {
    let stored = StoredAges::decode(codec::unseal(bytes)?).map_err(|_| CodecError::Content)?;
    let one = |stored: StoredAge| {
        let store = stored.store.ok_or(CodecError::Content)?;
        let age = StoreAge::from_wire(&store).map_err(|_| CodecError::Content)?;
        Ok((NodeId(stored.node_id), age))
    };
    stored.nodes.into_iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use klamm_types::Uuid;

    use super::*;

    #[test]
    fn an_identity_is_read_as_it_was_written() {
        let folder = tempfile::tempdir().unwrap();
        assert!(Identity::read(folder.path()).unwrap().is_none());
        let mut identity = Identity::fresh(NodeId(3), Uuid::from_u128(7), Some(ClusterId::from_u128(9)));
        identity.raft_id = Some(4);
        identity.replaces_lost = true;
        identity.age = 12;
        identity.outdated = true;
        identity.write(folder.path()).unwrap();
        assert_eq!(Identity::read(folder.path()).unwrap(), Some(identity));
        std::fs::write(folder.path().join(FILE), b"nonsense").unwrap();
        assert!(matches!(
            Identity::read(folder.path()),
            Err(IdentityError::Damaged { .. })
        ));
    }

    fn age(raft_id: RaftId, age: u64) -> StoreAge {
        StoreAge {
            raft_id,
            age,
            incarnation: Incarnation::from_u128(7),
        }
    }

    #[test]
    fn the_oldest_is_kept_and_read_again() {
        let folder = tempfile::tempdir().unwrap();
        let ages = Ages::read(folder.path()).unwrap();
        assert_eq!(ages.get(NodeId(1)), None);
        let ages = ages.with(NodeId(1), age(3, 5)).unwrap();
        assert_eq!(ages.with(NodeId(1), age(3, 5)), None);
        assert_eq!(ages.with(NodeId(1), age(2, 9)), None);
        let ages = ages.with(NodeId(1), age(4, 1)).unwrap();
        ages.write().unwrap();
        assert_eq!(Ages::read(folder.path()).unwrap(), ages);
        assert_eq!(ages.get(NodeId(1)), Some(age(4, 1)));
        std::fs::write(folder.path().join(AGES_FILE), b"nonsense").unwrap();
        assert_eq!(Ages::read(folder.path()).unwrap().get(NodeId(1)), None);
        std::fs::remove_file(folder.path().join(AGES_FILE)).unwrap();
        std::fs::create_dir(folder.path().join(AGES_FILE)).unwrap();
        assert!(matches!(Ages::read(folder.path()), Err(StoreError::Io { .. })));
    }
}
