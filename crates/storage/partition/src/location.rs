//! Lets a partition's directory be renamed while its log is open.
//!
//! A log and its background jobs keep the paths that they started with. This disk redirects those paths to the
//! directory's current name. Each operation holds a read lock, so none overlaps a rename.

use std::borrow::Cow;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::disk::{DirectoryEntry, Disk, DiskFile, OpenMode, Space};
use klamm_types::Timestamp;
use parking_lot::RwLock;

#[derive(Debug)]
pub(crate) struct Location {
    disk: Arc<dyn Disk>,
    /// The directory as the log knows it.
    original: PathBuf,
    current: RwLock<PathBuf>,
}

impl Location {
    pub fn new(disk: Arc<dyn Disk>, original: PathBuf) -> Location {
        let current = RwLock::new(original.clone());
        Location {
            disk,
            original,
            current,
        }
    }

    /// The directory's current name.
    pub fn name(&self) -> Arc<str> {
        self.current
            .read()
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into()
    }

    /// Renames the directory, unless the new path exists. After an error the directory has its old name.
    pub fn move_to(&self, to: PathBuf) -> io::Result<()> {
        if self.disk.has_dir(&to) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let mut current = self.current.write();
        // A rename may take effect although it reports an error.
        if let Err(error) = self.disk.rename(&current, &to)
            && !self.disk.has_dir(&to)
        {
            return Err(error);
        }
        *current = to;
        Ok(())
    }

    fn resolve<'a>(&self, current: &Path, path: &'a Path) -> Cow<'a, Path> {
        if current.as_os_str() == self.original.as_os_str() {
            return Cow::Borrowed(path);
        }
        match path.strip_prefix(&self.original) {
            Ok(rest) => Cow::Owned(current.iter().chain(rest).collect()),
            Err(_) => Cow::Borrowed(path),
        }
    }
}

impl Disk for Location {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(&self.resolve(&self.current.read(), path), mode)
    }

    fn open_direct(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open_direct(&self.resolve(&self.current.read(), path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let current = self.current.read();
        self.disk
            .rename(&self.resolve(&current, from), &self.resolve(&current, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(&self.resolve(&self.current.read(), path))
    }

    fn is_sole_name(&self, path: &Path) -> io::Result<bool> {
        self.disk.is_sole_name(&self.resolve(&self.current.read(), path))
    }

    fn link(&self, path: &Path, other: &Path) -> io::Result<()> {
        let current = self.current.read();
        self.disk
            .link(&self.resolve(&current, path), &self.resolve(&current, other))
    }

    fn modified(&self, path: &Path) -> io::Result<Timestamp> {
        self.disk.modified(&self.resolve(&self.current.read(), path))
    }

    fn set_modified(&self, path: &Path, time: Timestamp) -> io::Result<()> {
        self.disk.set_modified(&self.resolve(&self.current.read(), path), time)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir(&self.resolve(&self.current.read(), path))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir(&self.resolve(&self.current.read(), path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        self.disk.list(&self.resolve(&self.current.read(), path))
    }

    fn has_dir(&self, path: &Path) -> bool {
        self.disk.has_dir(&self.resolve(&self.current.read(), path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(&self.resolve(&self.current.read(), path))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.disk.space(&self.resolve(&self.current.read(), path))
    }
}

#[cfg(test)]
mod tests {
    use klamm_hosting::{NamedPartition, RenameOutcome};
    use klamm_log::{GroupCommit, Journal, LogConfig, SimDisk};
    use klamm_types::{Offset, TopicId, TopicPartition};

    use super::*;
    use crate::tests::{PARTITION, plain};
    use crate::{DataDir, JournalLayout, LastStop, Recovery, append};

    const NOW: Timestamp = Timestamp(1);

    fn named(topic: u128, name: &str) -> NamedPartition {
        let topic = TopicId::from_u128(topic);
        NamedPartition {
            id: TopicPartition { topic, ..PARTITION },
            name: name.into(),
        }
    }

    #[test]
    fn a_renamed_log_keeps_its_files_and_its_journaled_batches() {
        let disk = SimDisk::new();
        let data_dir = || Arc::new(DataDir::open(Arc::new(disk.clone()), Path::new("/")).unwrap());
        let (data, renamed, successor) = (data_dir(), named(1, "old-0"), named(2, "t-0"));
        let (mut log, _) = data.create(&named(1, "t-0"), LogConfig::default(), NOW).unwrap();
        append(&mut log, (&[plain(0)], &[]), NOW, |_| ()).unwrap();
        log.flush().unwrap();
        log.release_files();
        assert_eq!(data.rename_all([&renamed]), [RenameOutcome::Renamed]);
        data.create(&successor, LogConfig::default(), NOW).unwrap();
        assert_eq!(data.rename_all([&named(2, "old-0")]), [RenameOutcome::Failed]);

        append(&mut log, (&[plain(1)], &[]), NOW, |_| ()).unwrap();
        assert_eq!(
            disk.file_size(Path::new("/old-0/00000000000000000000.log")),
            Some(log.size_bytes())
        );
        let mut journal = Journal::create(&disk, Path::new("/journal.0"), (64 << 10, 5), &mut || ()).unwrap();
        let mut group_commit = GroupCommit::default();
        assert!(group_commit.add(renamed.id, &log).is_some());
        journal.place(group_commit).unwrap().run().unwrap();
        disk.crash(&mut |_| 0);

        let layout = JournalLayout::default();
        let recovery = Recovery::begin(data_dir(), LastStop::Unclean, layout).unwrap();
        let found = recovery.scan().unwrap().partitions;
        assert_eq!(found, [renamed, successor]);
        let end = |partition| {
            recovery
                .open(partition, LogConfig::default(), NOW, &|| ())
                .unwrap()
                .1
                .log_end
        };
        assert_eq!([end(&found[0]), end(&found[1])], [Offset(2), Offset(0)]);
    }
}
