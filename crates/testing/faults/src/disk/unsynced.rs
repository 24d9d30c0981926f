//! What a disk has instead of the unsynced changes: enough to restore the state of a file, and of the names in folders,
//! after a power loss.
//!
//! The file itself holds everything that was written. Its record holds the old content of each page changed since the
//! last sync. A failed sync behaves as on Linux: its pages count as clean although the disk has their old content, and
//! later syncs don't write them unless they are changed again.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

use rand::RngExt;
use rand::rngs::StdRng;

/// The unit in which a disk writes.
pub const PAGE: u64 = 4096;

/// The difference between a file and its state on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsynced {
    synced_size: u64,
    pages: BTreeMap<u64, Page>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Page {
    /// The content on the disk; shorter than a page at the end of the file, empty beyond it.
    on_disk: Vec<u8>,
    /// A sync failed to write it, and it has not been changed since.
    forgotten: bool,
}

/// The changes that turn a file into its state on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore {
    pub size: u64,
    /// By offset; no page extends beyond the size.
    pub pages: Vec<(u64, Vec<u8>)>,
}

impl Unsynced {
    /// A file of this size that is completely on the disk.
    pub fn new(size: u64) -> Unsynced {
        Unsynced {
            synced_size: size,
            pages: BTreeMap::new(),
        }
    }

    /// Call before these bytes are overwritten or cut off. `read` returns the current content at an offset.
    pub fn touch<E>(
        &mut self,
        offset: u64,
        length: u64,
        mut read: impl FnMut(u64, usize) -> Result<Vec<u8>, E>,
    ) -> Result<(), E> {
        if length == 0 {
            return Ok(());
        }
        for number in offset / PAGE..=(offset + length - 1) / PAGE {
            if let Some(page) = self.pages.get_mut(&number) {
                page.forgotten = false;
                continue;
            }
            let start = number * PAGE;
            let on_disk = match self.synced_size.saturating_sub(start).min(PAGE) {
                0 => Vec::new(),
                bytes => read(start, bytes as usize)?,
            };
            let forgotten = false;
            self.pages.insert(number, Page { on_disk, forgotten });
        }
        Ok(())
    }

    /// The file, which now has this size, was synced. Returns whether the disk has all of it.
    pub fn synced(&mut self, size: u64) -> bool {
        self.synced_size = size;
        self.pages.retain(|number, page| page.forgotten && number * PAGE < size);
        for (number, page) in &mut self.pages {
            page.on_disk.truncate((size - number * PAGE).min(PAGE) as usize);
        }
        self.pages.is_empty()
    }

    /// A sync failed.
    pub fn sync_failed(&mut self) {
        for page in self.pages.values_mut() {
            page.forgotten = true;
        }
    }

    /// The state after a power loss of a file that now has this size. With a random source, each changed page may have
    /// reached the disk, and so may the new size.
    pub fn restore(&self, size_now: u64, mut chance: Option<&mut StdRng>) -> Restore {
        let mut survives = || chance.as_mut().is_some_and(|chance| chance.random());
        let size = if survives() { size_now } else { self.synced_size };
        let mut pages = Vec::new();
        for (number, page) in &self.pages {
            let start = number * PAGE;
            if start >= size {
                break;
            }
            // If a truncation didn't survive, the whole page is restored.
            let is_cut = size_now < size && start + PAGE > size_now;
            if !page.forgotten && !is_cut && survives() {
                continue;
            }
            let mut content = page.on_disk.clone();
            content.resize((size - start).min(PAGE) as usize, 0);
            pages.push((start, content));
        }
        Restore { size, pages }
    }
}

/// For each folder, the names changed since its last sync and what they referred to then. Files and folders are given
/// by inode number.
#[derive(Debug, Default)]
pub struct Names {
    folders: BTreeMap<u64, BTreeMap<OsString, Option<u64>>>,
    /// How many of these names refer to an inode. As long as there are any, the inode must be kept.
    needed: BTreeMap<u64, usize>,
}

/// What a name refers to on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub folder: u64,
    pub name: OsString,
    pub on_disk: Option<u64>,
}

impl Names {
    /// Call before a name that refers to `now` is changed or removed.
    pub fn change(&mut self, folder: u64, name: &OsStr, now: Option<u64>) {
        let changed = self.folders.entry(folder).or_default();
        if changed.contains_key(name) {
            return;
        }
        changed.insert(name.to_owned(), now);
        if let Some(inode) = now {
            *self.needed.entry(inode).or_default() += 1;
        }
    }

    /// Whether a power loss would bring back a name of this file or folder.
    pub fn needs(&self, inode: u64) -> bool {
        self.needed.contains_key(&inode)
    }

    /// A folder was synced. Returns the inodes that no longer need to be kept.
    pub fn synced(&mut self, folder: u64) -> Vec<u64> {
        let changed = self.folders.remove(&folder).unwrap_or_default();
        let mut free = Vec::new();
        for inode in changed.into_values().flatten() {
            let count = self.needed.get_mut(&inode).expect("each changed name was counted");
            *count -= 1;
            if *count == 0 {
                self.needed.remove(&inode);
                free.push(inode);
            }
        }
        free
    }

    /// Folders with changed names.
    pub fn folders(&self) -> Vec<u64> {
        self.folders.keys().copied().collect()
    }

    /// All changed names.
    pub fn entries(&self) -> Vec<Entry> {
        let of = |(folder, changed): (&u64, &BTreeMap<OsString, Option<u64>>)| {
            let folder = *folder;
            let entry = |(name, on_disk): (&OsString, &Option<u64>)| Entry {
                folder,
                name: name.clone(),
                on_disk: *on_disk,
            };
            changed.iter().map(entry).collect::<Vec<_>>()
        };
        self.folders.iter().flat_map(of).collect()
    }
}

#[cfg(test)]
mod unsynced_test;

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(folder: u64, name: &str, on_disk: Option<u64>) -> Entry {
        Entry {
            folder,
            name: name.into(),
            on_disk,
        }
    }

    #[test]
    fn the_first_change_since_a_sync_says_what_the_disk_has() {
        let mut names = Names::default();
        names.change(1, "a".as_ref(), Some(10));
        names.change(1, "a".as_ref(), None);
        names.change(1, "a".as_ref(), Some(11));
        names.change(1, "b".as_ref(), None);
        names.change(2, "c".as_ref(), Some(12));
        assert_eq!(
            names.entries(),
            [entry(1, "a", Some(10)), entry(1, "b", None), entry(2, "c", Some(12))]
        );
        assert!(names.needs(10) && !names.needs(11) && names.needs(12));
        assert_eq!(names.synced(1), [10]);
        assert_eq!(names.entries(), [entry(2, "c", Some(12))]);
        names.change(1, "a".as_ref(), Some(11));
        assert!(names.needs(11));
    }

    #[test]
    fn what_two_folders_need_goes_with_the_second() {
        let mut names = Names::default();
        names.change(1, "a".as_ref(), Some(10));
        names.change(2, "a".as_ref(), Some(10));
        assert_eq!(names.synced(1), Vec::<u64>::new());
        assert!(names.needs(10));
        assert_eq!(names.synced(2), [10]);
        assert!(!names.needs(10));
        assert_eq!(names.folders(), Vec::<u64>::new());
    }
}
