//! Opens a node's store or creates one. A store that is proven to be damaged is not repaired. It is moved aside, and
//! the node goes on with a fresh one under a new store id, as if its replica had been lost. A store that only cannot be
//! opened at the moment stays as it is, and the node does not start.

use std::path::{Path, PathBuf};
use std::{fs, io};

use klamm_types::{ClusterId, NodeId};
use prost::Message;

use super::database::Batch;
use super::failure::{Failure, Refusal, remedy};
use super::guard::{self, Expected, STORE_ID};
use super::identity::Identity;
use super::log_store::{COMMITTED, LogStore, PURGED, Recovered, VOTE};
use super::{codec, rows};
use crate::raft::snapshot::{self, SNAPSHOT_FILE};
use crate::raft::{Entry, LogId, StoreId, convert};
use crate::system::{private_folder, sync_folder};

const DATABASE: &str = "raft";
/// How many damaged stores are kept for inspection. Further ones replace the last.
const KEPT_MAX: u32 = 8;

/// Why a store cannot be opened or created.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("the store in {} cannot be opened and was left unchanged; {}", path.display(), remedy(&source.source))]
    Refused {
        path: PathBuf,
        #[source]
        source: Refusal,
    },
    #[error("{doing} {}; {}", path.display(), remedy(source))]
    Io {
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the store in {} is in use by another process", path.display())]
    InUse { path: PathBuf },
    #[error("the store in {} belongs to node {found}, but this is node {own}", path.display())]
    OtherNode { path: PathBuf, found: NodeId, own: NodeId },
    #[error("the store in {} belongs to cluster {found}, but this node belongs to {own}", path.display())]
    OtherCluster {
        path: PathBuf,
        found: ClusterId,
        own: ClusterId,
    },
}

/// The owner of the store that is opened, and the id for a fresh one.
pub struct Owner {
    pub node_id: NodeId,
    pub cluster_id: Option<ClusterId>,
    /// Chosen at random by the caller.
    pub fresh_store_id: StoreId,
}

/// A store that is open.
pub struct Opened {
    pub log: LogStore,
    pub identity: Identity,
    /// Why the store that was found could not be used.
    pub damage: Option<String>,
}

/// Opens the node's store in `folder`, or creates a fresh one. Blocking.
pub fn open(folder: &Path, owner: &Owner) -> Result<Opened, StoreError> {
    let path = folder.join(DATABASE);
    private_folder(folder).map_err(io_error("creating the directory of", &path))?;
    let identity = match Identity::read(folder) {
        Ok(Some(identity)) => identity,
        Ok(None) => {
            let is_there = path.try_exists().map_err(io_error("looking for", &path))?;
            let damage = is_there.then(|| "the file with the store's identity is missing".to_owned());
            return fresh(folder, owner, None, damage);
        }
        // The cluster id is lost with the file, but the quorum has it too. The store can no longer be trusted.
        Err(error) => {
            let damage = proven_damage(error.into(), &path)?;
            return fresh(folder, owner, None, Some(damage));
        }
    };
    check_owner(folder, owner, &identity)?;
    // Read first, because opening the database changes it. If the snapshot cannot be read now, nothing has been
    // changed.
    let in_snapshot = match applied_in_snapshot(folder) {
        Err(Failure::Refused(source)) => return Err(StoreError::Refused { path, source }),
        read => read,
    };
    let opened = guard::open(&path, Expected::Existing(identity.store_id)).and_then(|(disk, recovered)| {
        if identity.outdated {
            return Err(Failure::Damaged("it is an outdated copy".into()));
        }
        let in_snapshot = match in_snapshot {
            Err(Failure::Damaged(damage)) if recovered.purged.is_none() && recovered.last.is_some() => {
                set_snapshot_aside(folder, &damage)?;
                None
            }
            read => read?,
        };
        if in_snapshot < recovered.purged {
            let damage = "the log was purged, but no snapshot has the purged entries";
            return Err(Failure::Damaged(damage.into()));
        }
        Ok((disk, recovered))
    });
    match opened {
        Ok((disk, recovered)) => {
            let log = LogStore::start(disk, recovered).map_err(io_error("starting the writer of", &path))?;
            Ok(Opened {
                log,
                identity,
                damage: None,
            })
        }
        Err(failure) => {
            let damage = proven_damage(failure, &path)?;
            let mut opened = fresh(folder, owner, Some(&identity), Some(damage))?;
            if opened.identity.cluster_id.is_none() {
                opened.identity.cluster_id = identity.cluster_id;
                let written = opened.identity.write(folder);
                written.map_err(io_error("recording the owner of", &path))?;
            }
            Ok(opened)
        }
    }
}

/// Raft cannot start with a damaged snapshot. Nothing is lost without it while the log still has its first entry.
fn set_snapshot_aside(folder: &Path, damage: &str) -> Result<(), Failure> {
    let file = folder.join(snapshot::SNAPSHOT_FILE);
    let aside = file.with_extension("damaged");
    tracing::warn!(
        aside = %aside.display(), damage, "the metadata snapshot is damaged; using the complete log instead"
    );
    fs::rename(&file, &aside).map_err(|error| Failure::of("setting the damaged snapshot aside", error))
}

fn io_error(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    let path = path.to_owned();
    move |source| StoreError::Io { doing, path, source }
}

/// What is wrong with the store at `path`, if it is proven to be damaged. Otherwise an error, and the store stays as it
/// is.
fn proven_damage(failure: Failure, path: &Path) -> Result<String, StoreError> {
    let path = path.to_owned();
    match failure {
        Failure::Damaged(damage) => Ok(damage),
        Failure::InUse => Err(StoreError::InUse { path }),
        Failure::Refused(source) => Err(StoreError::Refused { path, source }),
    }
}

/// The log in a store that no process has open.
#[derive(Debug)]
pub enum KeptLog {
    /// There is no store, or it is empty.
    Empty,
    /// All its entries, without a gap.
    Entries(Vec<Entry>),
    /// Its content is inconsistent, for this reason.
    Damaged(String),
}

/// Reads the log in `folder`, to rebuild a quorum from it. It is an error if the store is in use or cannot be read now.
/// Blocking.
pub fn read_log(folder: &Path) -> Result<KeptLog, StoreError> {
    let path = folder.join(DATABASE);
    read_entries(folder, &path).or_else(|failure| Ok(KeptLog::Damaged(proven_damage(failure, &path)?)))
}

fn read_entries(folder: &Path, path: &Path) -> Result<KeptLog, Failure> {
    let Some(identity) = Identity::read(folder)? else {
        return Ok(KeptLog::Empty);
    };
    let is_there = path
        .try_exists()
        .map_err(|error| Failure::of("looking for the store", error))?;
    if !is_there {
        return Ok(KeptLog::Empty);
    }
    let (disk, recovered) = guard::open(path, Expected::Existing(identity.store_id))?;
    let entries = recovered.first_index..recovered.next_index();
    if entries.is_empty() {
        return Ok(KeptLog::Empty);
    }
    let (entries, _) = rows::read(&disk.db, entries, usize::MAX)?;
    Ok(KeptLog::Entries(entries))
}

/// Creates a store that contains exactly `recovered`. There must be none yet. Blocking.
pub fn write_fresh(folder: &Path, identity: &Identity, recovered: &Recovered) -> Result<(), StoreError> {
    let path = folder.join(DATABASE);
    private_folder(folder).map_err(io_error("creating", &path))?;
    let opened = guard::open(&path, Expected::New(identity.store_id));
    let (disk, _) = opened.map_err(|failure| not_made(failure, &path))?;
    let mut batch = Batch::default();
    batch.insert(codec::state_key(STORE_ID), codec::seal(&identity.store_id.0));
    if let Some(vote) = &recovered.vote {
        batch.insert(
            codec::state_key(VOTE),
            codec::seal(&convert::vote_to_wire(vote).encode_to_vec()),
        );
    }
    for (name, id) in [(PURGED, &recovered.purged), (COMMITTED, &recovered.committed)] {
        if let Some(id) = id {
            batch.insert(codec::state_key(name), rows::seal_log_id(id));
        }
    }
    let written = disk.db.apply(batch).and_then(|()| disk.sync());
    written.map_err(io_error("creating", &path))?;
    identity.write(folder).map_err(io_error("creating", &path))
}

/// A new store cannot be damaged, so damage is reported as an error.
fn not_made(failure: Failure, path: &Path) -> StoreError {
    match proven_damage(failure, path) {
        Err(error) => error,
        Ok(damage) => io_error("opening the new store in", path)(io::Error::other(damage)),
    }
}

fn check_owner(folder: &Path, owner: &Owner, identity: &Identity) -> Result<(), StoreError> {
    let path = || folder.to_owned();
    if identity.node_id != owner.node_id {
        return Err(StoreError::OtherNode {
            path: path(),
            found: identity.node_id,
            own: owner.node_id,
        });
    }
    match (identity.cluster_id, owner.cluster_id) {
        (Some(found), Some(own)) if found != own => Err(StoreError::OtherCluster {
            path: path(),
            found,
            own,
        }),
        _ => Ok(()),
    }
}

/// Creates an empty store under a new id. A store that was there, with the identity `before`, is moved aside.
fn fresh(
    folder: &Path,
    owner: &Owner,
    before: Option<&Identity>,
    damage: Option<String>,
) -> Result<Opened, StoreError> {
    let path = folder.join(DATABASE);
    set_aside(folder)?;
    let mut identity = Identity::fresh(owner.node_id, owner.fresh_store_id, owner.cluster_id);
    // A store that never joined a quorum has lost nothing. Its creation may have been interrupted, for example by a
    // full disk.
    let was_member = before.is_none_or(|before| before.replaces_lost || before.raft_id.is_some());
    identity.replaces_lost = damage.is_some() && was_member;
    identity
        .write(folder)
        .map_err(io_error("recording the owner of", &path))?;
    write_fresh(folder, &identity, &Recovered::default())?;
    sync_folder(folder).map_err(io_error("syncing the directory of", &path))?;
    let opened = guard::open(&path, Expected::Existing(identity.store_id));
    let (disk, recovered) = opened.map_err(|failure| not_made(failure, &path))?;
    let log = LogStore::start(disk, recovered).map_err(io_error("starting the writer of", &path))?;
    Ok(Opened { log, identity, damage })
}

/// The last entry in the snapshot. The snapshot must cover what was purged from the log.
fn applied_in_snapshot(folder: &Path) -> Result<Option<LogId>, Failure> {
    Ok(snapshot::read(folder)?.and_then(|(state, _)| state.applied))
}

/// Moves a store and its snapshot out of the way, if there are any. Blocking.
pub fn set_aside(folder: &Path) -> Result<(), StoreError> {
    let path = folder.join(DATABASE);
    let is_there = |path: &Path| path.try_exists().map_err(io_error("looking for", path));
    if is_there(&path)? {
        let mut aside = folder.join(format!("{DATABASE}.damaged-1"));
        for number in 2..=KEPT_MAX {
            if !is_there(&aside)? {
                break;
            }
            aside = folder.join(format!("{DATABASE}.damaged-{number}"));
        }
        if is_there(&aside)? {
            fs::remove_dir_all(&aside).map_err(io_error("removing an older damaged copy of", &path))?;
        }
        fs::rename(&path, &aside).map_err(io_error("moving aside", &path))?;
        #[cfg(test)]
        crate::test_simulation::moved_aside(&path);
    }
    let old_snapshot = folder.join(SNAPSHOT_FILE);
    if is_there(&old_snapshot)? {
        // The snapshot belongs to the lost store. It is kept because a quorum that is lost as a whole can be rebuilt
        // from it. A damaged one does not replace an earlier one.
        let name = match snapshot::read(folder) {
            Err(error) if error.is_damage() => "damaged",
            _ => "old",
        };
        let renamed = fs::rename(&old_snapshot, old_snapshot.with_extension(name));
        renamed.map_err(io_error("moving aside the snapshot of", &path))?;
    }
    Ok(())
}
