//! The endorsements of all partitions in a data directory. They share one file, so that one write serves every
//! partition of a failover. The file exists only once a replica has needed an endorsement.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::disk::{read_checked_file, write_atomically};
use klamm_log::{Disk, DiskError, with_checksum, without_checksum};
use klamm_replication::{Endorsement, Endorsements};
use klamm_types::{LeaderEpoch, Offset, PartitionId, TopicPartition};
use parking_lot::Mutex;

const FILE: &str = "endorsement-checkpoint";
const VERSION: &str = "1";

type ByPartition = BTreeMap<TopicPartition, Endorsements>;

#[derive(Debug)]
pub struct EndorsementFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// Workers hold this lock only for a moment.
    known: Mutex<ByPartition>,
    /// The file's content; `None` after a failed write. This lock is held during a write, and is taken first.
    durable: Mutex<Option<ByPartition>>,
}

impl EndorsementFile {
    /// A damaged file counts as empty. The other replicas have the same endorsements, and leaders send them again.
    pub(crate) fn open(disk: Arc<dyn Disk>, data: &Path) -> Result<EndorsementFile, DiskError> {
        let path = data.join(FILE);
        let bytes = read_checked_file(disk.as_ref(), &path).map_err(DiskError::at("reading", &path))?;
        let known = bytes.map_or(Some(ByPartition::new()), |bytes| decode(&bytes));
        if known.is_none() {
            tracing::warn!(path = %path.display(), "ignoring a damaged checkpoint");
        }
        if known.as_ref().is_some_and(|known| !known.is_empty()) {
            // The last process may have died before it had synced the file's new name.
            disk.sync_dir(data).map_err(DiskError::at("syncing", data))?;
        }
        Ok(EndorsementFile {
            disk,
            path,
            known: Mutex::new(known.clone().unwrap_or_default()),
            durable: Mutex::new(known),
        })
    }

    pub(crate) fn get(&self, partition: TopicPartition) -> Endorsements {
        self.known.lock().get(&partition).cloned().unwrap_or_default()
    }

    /// Replaces a partition's endorsements. The next `write` puts them on the disk.
    pub fn set(&self, partition: TopicPartition, endorsements: Endorsements) {
        if endorsements.is_empty() {
            self.known.lock().remove(&partition);
        } else {
            self.known.lock().insert(partition, endorsements);
        }
    }

    /// Drops the endorsements of log ends below `committed`.
    pub(crate) fn expire(&self, partition: TopicPartition, committed: Offset) {
        self.set(partition, self.get(partition).since(committed).collect());
    }

    /// Writes the file if anything has changed. Durable when it returns.
    pub fn write(&self) -> Result<(), DiskError> {
        let mut durable = self.durable.lock();
        let known = self.known.lock().clone();
        if durable.take().as_ref() != Some(&known) {
            let written = write_atomically(self.disk.as_ref(), &self.path, encode(&known).as_bytes());
            written.map_err(DiskError::at("writing", &self.path))?;
        }
        *durable = Some(known);
        Ok(())
    }
}

fn encode(all: &ByPartition) -> String {
    let mut text = format!("{VERSION}\n");
    for (at, endorsements) in all {
        for Endorsement { epoch, last_epoch, end } in endorsements.iter() {
            text.push_str(&format!("{} {} {epoch} {last_epoch} {end}\n", at.topic, at.partition));
        }
    }
    with_checksum(text)
}

fn decode(bytes: &[u8]) -> Option<ByPartition> {
    let mut lines = without_checksum(bytes)?.lines();
    if lines.next()? != VERSION {
        return None;
    }
    let mut all = ByPartition::new();
    for line in lines {
        let mut words = line.split(' ');
        let at = TopicPartition {
            topic: words.next()?.parse().ok()?,
            partition: PartitionId(words.next()?.parse().ok()?),
        };
        let endorsement = Endorsement {
            epoch: LeaderEpoch(words.next()?.parse().ok()?),
            last_epoch: LeaderEpoch(words.next()?.parse().ok()?),
            end: Offset(words.next()?.parse().ok()?),
        };
        let known = all.entry(at).or_default();
        *known = known.iter().chain([endorsement]).collect();
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use klamm_log::RealDisk;
    use klamm_types::TopicId;

    use super::*;

    #[test]
    fn endorsements_last_until_they_expire_or_the_file_is_damaged() {
        let data = tempfile::tempdir().unwrap();
        let open = || EndorsementFile::open(Arc::new(RealDisk), data.path()).unwrap();
        let at = TopicPartition {
            topic: TopicId::from_u128(1),
            partition: PartitionId(3),
        };
        let both = [(7, 5, 20), (10, 8, 30)].map(|(epoch, last_epoch, end)| Endorsement {
            epoch: LeaderEpoch(epoch),
            last_epoch: LeaderEpoch(last_epoch),
            end: Offset(end),
        });
        let file = open();
        file.write().unwrap();
        assert!(!file.path.exists());
        file.set(at, Endorsements::from_iter(both));
        for (committed, kept) in [(20, &both[..]), (21, &both[1..])] {
            file.expire(at, Offset(committed));
            file.write().unwrap();
            assert_eq!(open().get(at), kept.iter().copied().collect());
        }
        let text = std::fs::read_to_string(&file.path).unwrap();
        std::fs::write(&file.path, text.replace(" 10 ", " 11 ")).unwrap();
        assert!(open().get(at).is_empty());
    }
}
