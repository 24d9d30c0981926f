//! The ordered map below the store: sled, or in tests a model of it.
//!
//! The store relies only on this: a batch is applied completely or not at all, batches survive in their order, and all
//! of them survive after a flush (and, for sled, a sync of its file).

use std::io::{self, ErrorKind};
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};

#[cfg(test)]
use super::test_model::Model;

/// A row's key and value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// Converts sled's error: `InvalidData` means damage that sled has found, `Unsupported` a file of another version.
pub fn from_sled(error: sled::Error) -> io::Error {
    match error {
        sled::Error::Io(error) => error,
        sled::Error::Unsupported(_) => io::Error::new(ErrorKind::Unsupported, error),
        // One of sled's threads has panicked, which says nothing about the file.
        sled::Error::ReportableBug(ref text) if text.contains("IO thread") => io::Error::other(error),
        sled::Error::ReportableBug(_) | sled::Error::Corruption { .. } | sled::Error::CollectionNotFound(_) => {
            io::Error::new(ErrorKind::InvalidData, error)
        }
    }
}

/// The file with the rows, in the database's folder. Sled locks it.
pub const FILE: &str = "db";
/// The unit in which sled allocates and reuses that file. An existing database refuses another value.
pub const SEGMENT_BYTES: usize = 512 * 1024;
const SETTINGS: &str = "conf";
const SNAPSHOT_PREFIX: &str = "snap.";

/// The files of the database in `folder`. Other files there are ignored.
pub fn files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let entries = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(files),
        entries => entries?,
    };
    for entry in entries {
        let (entry, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
        let name = name.to_string_lossy();
        if name == FILE || name == SETTINGS || name.starts_with(SNAPSHOT_PREFIX) {
            files.push(entry);
        }
    }
    Ok(files)
}

/// Whether the small file in which sled stores its version and settings is damaged. It ends with a checksum, which sled
/// does not enforce.
pub fn has_torn_settings(folder: &Path) -> bool {
    let bytes = std::fs::read(folder.join(SETTINGS)).unwrap_or_default();
    let Some((text, stored)) = bytes.split_last_chunk::<4>() else {
        return false;
    };
    let checksum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, text) as u32;
    u32::from_le_bytes(*stored) != checksum
}

/// Rows that are written and removed together.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    pub rows: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Batch {
    pub fn insert(&mut self, key: impl Into<Vec<u8>>, value: Vec<u8>) {
        self.rows.push((key.into(), Some(value)));
    }

    /// The bytes of its values.
    pub fn size(&self) -> usize {
        let values = self.rows.iter().filter_map(|(_, value)| value.as_ref());
        values.map(Vec::len).sum()
    }

    pub fn remove(&mut self, key: impl Into<Vec<u8>>) {
        self.rows.push((key.into(), None));
    }
}

#[derive(Clone)]
pub enum Database {
    Sled(sled::Db),
    #[cfg(test)]
    Model(Model),
}

impl Database {
    pub fn get(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        match self {
            Database::Sled(db) => {
                let found = db.get(key).map_err(from_sled)?;
                Ok(found.map(|value| value.to_vec()))
            }
            #[cfg(test)]
            Database::Model(model) => Ok(model.get(key)),
        }
    }

    /// The rows whose keys lie in `keys`, in order.
    pub fn range(&self, keys: impl RangeBounds<[u8; 13]>) -> Box<dyn Iterator<Item = io::Result<Pair>>> {
        match self {
            Database::Sled(db) => Box::new(db.range(keys).map(|row| {
                let (key, value) = row.map_err(from_sled)?;
                Ok((key.to_vec(), value.to_vec()))
            })),
            #[cfg(test)]
            Database::Model(model) => Box::new(model.range(keys).into_iter().map(Ok)),
        }
    }

    pub fn apply(&self, batch: Batch) -> io::Result<()> {
        match self {
            Database::Sled(db) => {
                let mut rows = sled::Batch::default();
                for (key, value) in batch.rows {
                    match value {
                        Some(value) => rows.insert(key, value),
                        None => rows.remove(key),
                    }
                }
                db.apply_batch(rows).map_err(from_sled)
            }
            #[cfg(test)]
            Database::Model(model) => model.apply(batch),
        }
    }

    /// Hands all applied batches to the file system. In the model, this makes them durable.
    pub fn flush(&self) -> io::Result<()> {
        match self {
            Database::Sled(db) => db.flush().map(drop).map_err(from_sled),
            #[cfg(test)]
            Database::Model(model) => model.flush(),
        }
    }
}
