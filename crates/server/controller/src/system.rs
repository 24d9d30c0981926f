//! What controllers need from the machine: the time of day, random numbers, and small files that are replaced as a
//! whole. Simulated controllers get time and random numbers from the seed.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rand::distr::{Distribution, StandardUniform};

/// For ids and for the metadata core.
pub fn random_number<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    #[cfg(test)]
    if crate::test_simulation::is_running() {
        return crate::test_simulation::number();
    }
    rand::random()
}

pub fn now_millis() -> i64 {
    #[cfg(test)]
    if crate::test_simulation::is_running() {
        return crate::test_simulation::wall_millis();
    }
    klamm_transport::system_time().0
}

/// Replaces `path` by `bytes`. After a crash the file has the old content or the new one, never a mixture.
/// Only its owner may read it: metadata contain the keys of users.
pub fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    #[cfg(test)]
    crate::test_simulation::replacing(path);
    // The suffix is added to the whole name, because two files of one folder may be replaced at the same time.
    let mut beside = path.as_os_str().to_owned();
    beside.push(".new");
    let beside = PathBuf::from(beside);
    // One that a crash has left may be open to others.
    drop(fs::remove_file(&beside));
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(&beside)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    drop(file);
    fs::rename(&beside, path)?;
    match path.parent() {
        // The parent of a bare file name is empty.
        Some(folder) if folder.as_os_str().is_empty() => sync_folder(Path::new(".")),
        Some(folder) => sync_folder(folder),
        None => Ok(()),
    }
}

/// Creates a folder for metadata, unless it exists, and closes it to everybody but its owner.
pub fn private_folder(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    // The folder may belong to somebody else, and not every file system has permissions.
    drop(fs::set_permissions(folder, Permissions::from_mode(0o700)));
    Ok(())
}

/// Makes creations, renames and deletions in `folder` durable.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

/// Runs work that may block, away from the runtime's threads.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    #[cfg(test)]
    if crate::test_simulation::is_running() {
        crate::test_simulation::disk_time().await;
        return work();
    }
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Files whose names differed only in their extension used to be written through the same temporary file.
    #[test]
    fn two_files_are_replaced_at_once() {
        let folder = tempfile::tempdir().unwrap();
        std::thread::scope(|scope| {
            for name in ["quorum.identity", "quorum.ages"] {
                let path = folder.path().join(name);
                scope.spawn(move || {
                    for _ in 0..200 {
                        replace_file(&path, name.as_bytes()).unwrap();
                        assert_eq!(fs::read(&path).unwrap(), name.as_bytes());
                    }
                });
            }
        });
    }

    #[test]
    fn only_the_owner_may_read_metadata() {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("quorum");
        fs::create_dir(&folder).unwrap();
        private_folder(&folder).unwrap();
        let file = folder.join("metadata.snapshot");
        replace_file(&file, b"keys").unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&folder), mode(&file)), (0o700, 0o600));
    }
}
