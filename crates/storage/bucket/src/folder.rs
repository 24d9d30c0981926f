//! A store in a folder, which all brokers must share. An object is written aside, synced, and then renamed.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::Semaphore;

use crate::Cause;
use crate::store::{Extent, Object, Store, Timeout, total_bytes, total_length};
use crate::url::is_key;

/// Holds the objects that are being written. No key begins with a dot.
const UPLOADS: &str = ".uploads";
/// A file in [`UPLOADS`] that is this old was left by a crash.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);
/// A deletion may remove an empty directory between its creation and the rename into it.
const RENAME_ATTEMPTS: u32 = 8;
const WRITERS_MAX: usize = 8;
const READERS_MAX: usize = 16;

/// What to do about a folder that does not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfMissing {
    /// Creates the folder once. If the folder vanishes later, its disk is probably unmounted.
    Create,
    Fail,
}

pub(crate) struct Folder {
    files: Arc<Files>,
    /// A job keeps its turn beyond its deadline, so a hung file system holds a bounded number of threads and buffers.
    writers: Arc<Semaphore>,
    readers: Arc<Semaphore>,
    timeout: Timeout,
}

struct Files {
    root: PathBuf,
    needs_preparing: AtomicBool,
}

impl Folder {
    pub(crate) fn new(root: &Path, if_missing: IfMissing, timeout: Timeout) -> Folder {
        let files = Arc::new(Files {
            root: root.to_owned(),
            needs_preparing: AtomicBool::new(if_missing == IfMissing::Create),
        });
        Folder {
            files,
            writers: Arc::new(Semaphore::new(WRITERS_MAX)),
            readers: Arc::new(Semaphore::new(READERS_MAX)),
            timeout,
        }
    }

    async fn run<T: Send + 'static>(
        &self,
        turns: &Arc<Semaphore>,
        bytes: u64,
        job: impl FnOnce(&Files) -> Result<T, Cause> + Send + 'static,
    ) -> Result<T, Cause> {
        let (files, turns) = (self.files.clone(), turns.clone());
        let outcome = async {
            let turn = turns.acquire_owned().await;
            let task = tokio::task::spawn_blocking(move || {
                let _turn = turn;
                files.check_root().and_then(|()| job(&files))
            });
            task.await.map_err(|error| Cause::Unavailable(error.to_string()))?
        };
        self.timeout.limit(bytes, outcome).await
    }
}

#[async_trait]
impl Store for Folder {
    async fn put(&self, key: &str, parts: &[Bytes]) -> Result<(), Cause> {
        let (key, parts) = (key.to_owned(), parts.to_vec());
        let bytes = total_bytes(&parts);
        self.run(&self.writers, bytes, move |files| {
            files.put(&key, &parts).map_err(cause)
        })
        .await
    }

    async fn get(&self, key: &str, extent: &Extent) -> Result<Vec<Bytes>, Cause> {
        let (key, extent) = (key.to_owned(), extent.clone());
        let open = move |files: &Files| {
            let file = File::open(files.root.join(key)).map_err(cause_for_object)?;
            let metadata = file.metadata().map_err(cause)?;
            if metadata.is_file() {
                Ok((file, extent.within(metadata.len())?))
            } else {
                Err(Cause::NotFound)
            }
        };
        let (mut file, pieces) = self.run(&self.readers, 0, open).await?;
        let length = total_length(&pieces);
        let read = move |_: &Files| {
            let read_piece = |piece: Range<u64>| {
                let mut bytes = vec![0; (piece.end - piece.start) as usize];
                file.seek(SeekFrom::Start(piece.start)).map_err(cause)?;
                file.read_exact(&mut bytes).map_err(cause)?;
                Ok(Bytes::from(bytes))
            };
            pieces.into_iter().map(read_piece).collect()
        };
        self.run(&self.readers, length, read).await
    }

    async fn list(&self, folder: &str, after: Option<&str>, count: usize) -> Result<Vec<Object>, Cause> {
        let (folder, after) = (folder.to_owned(), after.unwrap_or_default().to_owned());
        let walk = move |files: &Files| {
            let mut objects = Vec::new();
            files.walk(&folder, &after, count, &mut objects).map_err(cause)?;
            Ok(objects)
        };
        self.run(&self.readers, 0, walk).await
    }

    async fn folders(&self, folder: &str) -> Result<Vec<String>, Cause> {
        let folder = folder.to_owned();
        let names = self
            .run(&self.readers, 0, move |files| files.names(&folder).map_err(cause))
            .await?;
        let folders = names.iter().filter_map(|name| name.strip_suffix('/'));
        Ok(folders.map(str::to_owned).collect())
    }

    async fn delete(&self, key: &str) -> Result<(), Cause> {
        let key = key.to_owned();
        self.run(&self.writers, 0, move |files| {
            files.delete(&key).map_err(cause_for_object)
        })
        .await
    }
}

impl Files {
    fn check_root(&self) -> Result<(), Cause> {
        if self.needs_preparing.load(Ordering::Relaxed) {
            self.prepare().map_err(cause)?;
            self.needs_preparing.store(false, Ordering::Relaxed);
        }
        match fs::metadata(&self.root) {
            Ok(metadata) if metadata.is_dir() => Ok(()),
            Err(error) if !is_absent(&error) => Err(cause(error)),
            _ => Err(Cause::NoSuchBucket),
        }
    }

    fn prepare(&self) -> io::Result<()> {
        let new_levels = self.root.ancestors().take_while(|path| !path.exists()).count();
        fs::create_dir_all(&self.root)?;
        for parent in self.root.ancestors().skip(1).take(new_levels) {
            File::open(parent)?.sync_all()?;
        }
        for entry in fs::read_dir(self.root.join(UPLOADS)).into_iter().flatten().flatten() {
            let age = entry.metadata().and_then(|metadata| metadata.modified());
            if age.is_ok_and(|modified| modified.elapsed().is_ok_and(|age| age > ABANDONED_AFTER)) {
                let _ = fs::remove_file(entry.path());
            }
        }
        Ok(())
    }

    fn put(&self, key: &str, parts: &[Bytes]) -> io::Result<()> {
        let uploads = self.root.join(UPLOADS);
        fs::create_dir_all(&uploads)?;
        let aside = uploads.join(format!("{:016x}", RandomState::new().hash_one(key)));
        // Backups hold password verifiers. The group keeps its access, because brokers may run as different users.
        let mut file = File::options().write(true).create_new(true).mode(0o660).open(&aside)?;
        let outcome = parts
            .iter()
            .try_for_each(|part| file.write_all(part))
            .and_then(|()| file.sync_all())
            .and_then(|()| self.publish(&aside, key));
        if outcome.is_err() {
            let _ = fs::remove_file(&aside);
        }
        outcome
    }

    fn publish(&self, aside: &Path, key: &str) -> io::Result<()> {
        let target = self.root.join(key);
        let rename = || {
            fs::create_dir_all(target.parent().unwrap_or(&self.root))?;
            fs::rename(aside, &target)
        };
        let mut outcome = rename();
        for _ in 1..RENAME_ATTEMPTS {
            if outcome.is_err() {
                outcome = rename();
            }
        }
        outcome?;
        // Another broker may have created a directory without syncing its parent yet.
        for directory in Path::new(key).ancestors().skip(1) {
            File::open(self.root.join(directory))?.sync_all()?;
        }
        Ok(())
    }

    fn delete(&self, key: &str) -> io::Result<()> {
        fs::remove_file(self.root.join(key))?;
        for directory in Path::new(key).ancestors().skip(1) {
            let path = self.root.join(directory);
            if directory.as_os_str().is_empty() || fs::remove_dir(&path).is_err() {
                return File::open(path)?.sync_all();
            }
        }
        Ok(())
    }

    /// A directory's name ends with a slash, so that the order is the order of the keys.
    fn names(&self, folder: &str) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(self.root.join(folder)) {
            Err(error) if is_absent(&error) => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            if let Some(name) = entry.file_name().to_str().filter(|name| is_key(name)) {
                let slash = if entry.file_type()?.is_dir() { "/" } else { "" };
                names.push(format!("{name}{slash}"));
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn walk(&self, folder: &str, after: &str, count: usize, objects: &mut Vec<Object>) -> io::Result<()> {
        for name in self.names(folder)? {
            let key = format!("{folder}{name}");
            if objects.len() == count {
                break;
            } else if name.ends_with('/') {
                if key.as_str() > after || after.starts_with(&key) {
                    self.walk(&key, after, count, objects)?;
                }
            } else if key.as_str() > after {
                match fs::metadata(self.root.join(&key)) {
                    Ok(metadata) => objects.push(object(key, &metadata)?),
                    Err(error) if is_absent(&error) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }
}

fn object(key: String, metadata: &fs::Metadata) -> io::Result<Object> {
    let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(Object {
        key,
        size: metadata.len(),
        modified_ms: modified.as_millis() as i64,
    })
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

fn cause_for_object(error: io::Error) -> Cause {
    if is_absent(&error) {
        Cause::NotFound
    } else {
        cause(error)
    }
}

fn cause(error: io::Error) -> Cause {
    match error.kind() {
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Cause::Denied(error.to_string()),
        _ => Cause::Unavailable(error.to_string()),
    }
}
