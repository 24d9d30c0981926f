//! The folder behind the mount. `tree` is what programs see; `kept` holds files and folders that have lost their name
//! but would have one again after a power loss. This module changes names and records those changes.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fuser::{FileAttr, FileType, INodeNo};
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{AtFlags, CWD, Dir, Mode, RenameFlags, linkat, mkdirat, renameat_with, symlinkat, unlinkat};
use rustix::io::Errno;

use super::files::Files;
use super::node::{Changes, Node, attributes, inode_at};
use super::unsynced::Names;

/// When a new name is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NamesLast {
    /// After a sync of its folder: the minimum that POSIX guarantees.
    WithTheirFolder,
    /// After any later sync of any file or folder, as in file systems with a single journal (ext4, xfs).
    WithAnySync,
}

/// All files and folders, and the changes that are not yet durable.
#[derive(Debug)]
pub struct Tree {
    pub root: Arc<Node>,
    root_path: PathBuf,
    pub kept: Node,
    last: NamesLast,
    /// Inodes that the kernel knows, with the number of its lookups.
    known: Mutex<HashMap<u64, (Arc<Node>, u64)>>,
    names: Mutex<NameRecord>,
    folders: Mutex<OpenFolders>,
    pub files: Files,
}

/// The record of name changes, with an open handle of each folder in it.
#[derive(Debug, Default)]
pub struct NameRecord {
    pub names: Names,
    pub folders: HashMap<u64, Arc<Node>>,
}

impl Tree {
    /// Opens the folder behind a mount. Deletes what an earlier mount kept: it ended without a power loss.
    pub fn open(backing: &Path, last: NamesLast) -> io::Result<Tree> {
        let (tree, kept) = (backing.join("tree"), backing.join("kept"));
        std::fs::create_dir_all(&tree)?;
        if kept.exists() {
            std::fs::remove_dir_all(&kept)?;
        }
        std::fs::create_dir(&kept)?;
        Ok(Tree {
            root: Arc::new(Node::at(CWD, tree.as_os_str())?),
            root_path: tree.canonicalize()?,
            kept: Node::at(CWD, kept.as_os_str())?,
            last,
            known: Mutex::default(),
            names: Mutex::default(),
            folders: Mutex::default(),
            files: Files::default(),
        })
    }

    pub fn node(&self, inode: INodeNo) -> io::Result<Arc<Node>> {
        if inode == INodeNo::ROOT {
            return Ok(self.root.clone());
        }
        let known = self.known.lock();
        let (node, _) = known.get(&inode.0).ok_or(Errno::STALE)?;
        Ok(node.clone())
    }

    /// The path below the mount; with a name, the path of that name in the folder.
    pub fn path(&self, inode: INodeNo, name: Option<&OsStr>) -> String {
        let node = self.node(inode);
        node.map(|node| self.path_of(&node, name)).unwrap_or_default()
    }

    pub fn path_of(&self, node: &Node, name: Option<&OsStr>) -> String {
        let path = node.path().unwrap_or_default();
        let path = path.strip_prefix(&self.root_path).unwrap_or(&path);
        let path = name.map_or(path.to_owned(), |name| path.join(name));
        path.to_string_lossy().into_owned()
    }

    /// Looks up a name for the kernel, which refers to the inode from then on.
    pub fn look_up(&self, folder: INodeNo, name: &OsStr) -> io::Result<FileAttr> {
        let node = Node::at(&*self.node(folder)?, name)?;
        let attributes = self.attributes(&node)?;
        let mut known = self.known.lock();
        let (_, count) = known.entry(node.inode).or_insert_with(|| (Arc::new(node), 0));
        *count += 1;
        Ok(attributes)
    }

    pub fn forget(&self, inode: INodeNo, times: u64) {
        let mut known = self.known.lock();
        let Some((node, count)) = known.get_mut(&inode.0) else {
            return;
        };
        *count = count.saturating_sub(times);
        if *count == 0 {
            if node.is_gone().unwrap_or(true) {
                self.files.drop_record(node.inode);
            }
            known.remove(&inode.0);
        }
    }

    pub fn attributes(&self, node: &Node) -> io::Result<FileAttr> {
        let inode = if node.inode == self.root.inode {
            INodeNo::ROOT
        } else {
            INodeNo(node.inode)
        };
        let mut attributes = attributes(&node.stat()?, inode);
        // Programs don't know the link in `kept`, so it is not counted.
        if !node.is_folder() && self.names().names.needs(node.inode) {
            attributes.nlink = attributes.nlink.saturating_sub(1);
        }
        Ok(attributes)
    }

    pub fn change(&self, inode: INodeNo, changes: &Changes) -> io::Result<FileAttr> {
        let node = self.node(inode)?;
        if let Some(size) = changes.size {
            self.files.resize(&node, size)?;
        }
        node.change(changes)?;
        self.attributes(&node)
    }

    pub fn open_folder(&self, folder: INodeNo) -> io::Result<u64> {
        let node = self.node(folder)?;
        Ok(self.folders.lock().open(node))
    }

    /// The entries of an open folder from `place` on. They are read once, at the first call, so that positions stay
    /// valid.
    pub fn list(&self, handle: u64, place: u64) -> io::Result<Vec<Listed>> {
        self.folders.lock().list(handle, place)
    }

    pub fn close_folder(&self, handle: u64) {
        self.folders.lock().close(handle);
    }

    /// Creates a name by calling `make`, which must fail if the name exists.
    pub fn create(
        &self,
        folder: INodeNo,
        name: &OsStr,
        make: impl FnOnce(&Node) -> Result<(), Errno>,
    ) -> io::Result<FileAttr> {
        let node = self.node(folder)?;
        {
            let mut record = self.names();
            make(&node)?;
            record.change(&node, name, None);
        }
        self.look_up(folder, name)
    }

    pub fn make_folder(&self, folder: INodeNo, name: &OsStr, mode: u32) -> io::Result<FileAttr> {
        self.create(folder, name, |at| mkdirat(at, name, Mode::from_raw_mode(mode)))
    }

    pub fn make_symlink(&self, folder: INodeNo, name: &OsStr, target: &Path) -> io::Result<FileAttr> {
        self.create(folder, name, |at| symlinkat(target, at, name))
    }

    pub fn link(&self, inode: INodeNo, folder: INodeNo, name: &OsStr) -> io::Result<FileAttr> {
        let node = self.node(inode)?;
        self.create(folder, name, |at| {
            linkat(CWD, node.proc_path(), at, name, AtFlags::SYMLINK_FOLLOW)
        })
    }

    /// Removes a file's name.
    pub fn unlink(&self, folder: INodeNo, name: &OsStr) -> io::Result<()> {
        let at = self.node(folder)?;
        let file = Node::at(&*at, name)?;
        if file.is_folder() {
            return Err(Errno::ISDIR.into());
        }
        let mut record = self.names();
        self.about_to_lose(&mut record, &at, name, &file)?;
        unlinkat(&*at, name, AtFlags::empty())?;
        drop(record);
        if file.is_gone()? {
            self.files.drop_record(file.inode);
        }
        Ok(())
    }

    /// Removes an empty folder.
    pub fn remove_folder(&self, folder: INodeNo, name: &OsStr) -> io::Result<()> {
        let at = self.node(folder)?;
        let gone = Node::at(&*at, name)?;
        let mut record = self.names();
        self.about_to_lose(&mut record, &at, name, &gone)?;
        self.take_folder_away(&mut record, &at, name, &gone)
    }

    pub fn rename(&self, from: (INodeNo, &OsStr), to: (INodeNo, &OsStr), flags: RenameFlags) -> io::Result<()> {
        if flags.intersects(RenameFlags::EXCHANGE | RenameFlags::WHITEOUT) {
            return Err(Errno::INVAL.into());
        }
        let (old, new) = (self.node(from.0)?, self.node(to.0)?);
        let moved = Node::at(&*old, from.1)?;
        let mut record = self.names();
        let replaced = inode_at(&*new, to.1)?;
        if replaced == Some(moved.inode) && flags.is_empty() {
            // POSIX: renaming one link of a file to another link of the same file does nothing.
            return Ok(());
        }
        if replaced.is_some() && flags.contains(RenameFlags::NOREPLACE) {
            return Err(Errno::EXIST.into());
        }
        self.about_to_lose(&mut record, &old, from.1, &moved)?;
        if replaced.is_some() {
            let replaced = Node::at(&*new, to.1)?;
            self.about_to_lose(&mut record, &new, to.1, &replaced)?;
            if replaced.is_folder() && moved.is_folder() {
                self.take_folder_away(&mut record, &new, to.1, &replaced)?;
            }
        } else {
            record.change(&new, to.1, None);
        }
        renameat_with(&*old, from.1, &*new, to.1, RenameFlags::empty())?;
        Ok(())
    }

    /// Call before a name is changed or removed: the file is kept in `kept` if the disk still has it under that name.
    fn about_to_lose(&self, record: &mut NameRecord, at: &Arc<Node>, name: &OsStr, now: &Node) -> io::Result<()> {
        record.change(at, name, Some(now.inode));
        if now.is_folder() || !record.names.needs(now.inode) {
            return Ok(());
        }
        match linkat(&**at, name, &self.kept, kept_name(now.inode), AtFlags::empty()) {
            Ok(()) | Err(Errno::EXIST) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Removes a folder. Folders can't have two links, so it is moved to `kept` if it may come back.
    fn take_folder_away(&self, record: &mut NameRecord, at: &Node, name: &OsStr, gone: &Node) -> io::Result<()> {
        if record.names.needs(gone.inode) {
            if std::fs::read_dir(gone.proc_path())?.next().is_some() {
                return Err(Errno::NOTEMPTY.into());
            }
            renameat_with(at, name, &self.kept, kept_name(gone.inode), RenameFlags::empty())?;
            return Ok(());
        }
        unlinkat(at, name, AtFlags::REMOVEDIR)?;
        // Its own record concerns names that are no longer reachable.
        self.forget_synced(record, gone.inode);
        Ok(())
    }

    /// Call after a folder was synced.
    pub fn folder_synced(&self, folder: INodeNo) -> io::Result<()> {
        let node = self.node(folder)?;
        let mut record = self.names();
        self.forget_synced(&mut record, node.inode);
        self.anything_synced(&mut record);
        Ok(())
    }

    /// Call after a file was synced.
    pub fn file_synced(&self) {
        self.anything_synced(&mut self.names());
    }

    fn anything_synced(&self, record: &mut NameRecord) {
        if self.last == NamesLast::WithAnySync {
            for folder in record.names.folders() {
                self.forget_synced(record, folder);
            }
        }
    }

    /// The names of a folder are now durable: deletes what was kept for it.
    fn forget_synced(&self, record: &mut NameRecord, folder: u64) {
        let mut settled = vec![folder];
        while let Some(folder) = settled.pop() {
            record.folders.remove(&folder);
            for inode in record.names.synced(folder) {
                // It is in `kept` only if it was unlinked or replaced.
                let name = kept_name(inode);
                if unlinkat(&self.kept, &name, AtFlags::empty()).is_err()
                    && unlinkat(&self.kept, &name, AtFlags::REMOVEDIR).is_ok()
                {
                    settled.push(inode);
                }
            }
        }
    }

    pub fn names(&self) -> MutexGuard<'_, NameRecord> {
        self.names.lock()
    }
}

impl NameRecord {
    pub fn change(&mut self, folder: &Arc<Node>, name: &OsStr, now: Option<u64>) {
        self.names.change(folder.inode, name, now);
        self.folders.entry(folder.inode).or_insert_with(|| folder.clone());
    }
}

/// The name of an inode in `kept`.
pub fn kept_name(inode: u64) -> OsString {
    inode.to_string().into()
}

/// An entry of a folder, as returned by `readdir`.
pub type Listed = (INodeNo, FileType, OsString);

#[derive(Debug, Default)]
struct OpenFolders {
    all: HashMap<u64, (Arc<Node>, Vec<Listed>)>,
    last: u64,
}

impl OpenFolders {
    pub fn open(&mut self, folder: Arc<Node>) -> u64 {
        self.last += 1;
        self.all.insert(self.last, (folder, Vec::new()));
        self.last
    }

    /// The entries from `place` on. They are read again whenever `place` is 0.
    pub fn list(&mut self, handle: u64, place: u64) -> io::Result<Vec<Listed>> {
        let (folder, listed) = self.all.get_mut(&handle).ok_or(Errno::BADF)?;
        if place == 0 {
            *listed = entries_of(folder)?;
        }
        Ok(listed.iter().skip(place as usize).cloned().collect())
    }

    pub fn close(&mut self, handle: u64) {
        self.all.remove(&handle);
    }
}

fn entries_of(folder: &Node) -> io::Result<Vec<Listed>> {
    let mut listed = Vec::new();
    for entry in Dir::new(folder.open(false)?)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes()).to_owned();
        let kind = match entry.file_type() {
            rustix::fs::FileType::Directory => FileType::Directory,
            rustix::fs::FileType::Symlink => FileType::Symlink,
            _ => FileType::RegularFile,
        };
        listed.push((INodeNo(entry.ino()), kind, name));
    }
    Ok(listed)
}
