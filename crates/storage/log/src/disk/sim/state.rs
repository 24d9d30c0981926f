//! The state of a simulated disk, and what a power cut leaves of it.
//!
//! Every file and directory has its visible content, its durable content, and the unsynced changes between the two. A
//! power cut keeps none of these changes, all, a prefix with a torn end, or any subset of sectors or pages. Each
//! directory change is either kept as a whole or lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Component, Path};

use super::PageCache;
use super::faults::Fault;
use crate::disk::{DirectoryEntry, EntryKind};

pub(super) type NodeId = u64;
const ROOT: NodeId = 0;

/// The units that a disk and a kernel write as a whole.
const SECTOR: usize = 512;
const PAGE: usize = 4096;

/// The content of a simulated disk and its planned faults, as a value that can be copied and restored.
#[derive(Clone, Debug)]
pub struct SimState {
    pub(super) nodes: BTreeMap<NodeId, Node>,
    next_id: NodeId,
    /// Counts restarts. Handles that were opened before the last one are invalid.
    pub(super) boot: u64,
    pub(super) operations_count: u64,
    pub(super) faults: Vec<Fault>,
    pub(super) capacity: Option<u64>,
    pub(super) used: u64,
    pub(super) powered_off: bool,
    pub(super) page_cache: PageCache,
}

#[derive(Clone, Debug)]
pub(super) enum Node {
    File(FileNode),
    Directory(DirectoryNode),
}

#[derive(Clone, Debug, Default)]
pub(super) struct FileNode {
    /// The visible content.
    pub bytes: Vec<u8>,
    /// The durable content.
    pub durable: Vec<u8>,
    /// The changes since the last sync, in order.
    pub pending: Vec<FileChange>,
    pub handles: u32,
    /// The file has disk space up to this position, even if it is shorter.
    pub reserved: usize,
    /// What was last dropped from the page cache.
    pub dropped: Range<u64>,
    /// The position of a bad sector.
    pub unreadable: Option<usize>,
}

#[derive(Clone, Debug)]
pub(super) enum FileChange {
    Write { position: usize, bytes: Vec<u8> },
    Size(usize),
}

#[derive(Clone, Debug, Default)]
pub(super) struct DirectoryNode {
    pub entries: BTreeMap<String, NodeId>,
    pub durable: BTreeMap<String, NodeId>,
    /// The changes since the last sync, in order. Names set in one change are set together or not at all.
    pub pending: Vec<Vec<(String, Option<NodeId>)>>,
}

impl FileChange {
    pub fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            FileChange::Size(size) => resize(bytes, *size),
            FileChange::Write { position, bytes: new } => {
                let end = position + new.len();
                if bytes.len() < end {
                    resize(bytes, end);
                }
                bytes[*position..end].copy_from_slice(new);
            }
        }
    }
}

impl FileNode {
    /// The disk space that the file takes.
    pub fn space(&self) -> usize {
        self.bytes.len().max(self.reserved)
    }

    /// Changes the visible content and records the change for the next sync.
    pub fn change(&mut self, change: FileChange) {
        if let FileChange::Size(_) = change {
            self.reserved = 0;
        }
        change.apply(&mut self.bytes);
        self.pending.push(change);
    }

    pub fn sync(&mut self) {
        for change in std::mem::take(&mut self.pending) {
            change.apply(&mut self.durable);
        }
    }

    /// Called after a failed sync: the pages keep their content and count as written. A new file length is kept,
    /// because it is in the file system's journal, which is written later all the same.
    pub fn forget_writes(&mut self) {
        self.pending.retain(|change| matches!(change, FileChange::Size(_)));
    }
}

fn set_names(entries: &mut BTreeMap<String, NodeId>, change: &[(String, Option<NodeId>)]) {
    for (name, target) in change {
        match target {
            Some(id) => entries.insert(name.clone(), *id),
            None => entries.remove(name),
        };
    }
}

impl DirectoryNode {
    fn change(&mut self, change: Vec<(String, Option<NodeId>)>) {
        set_names(&mut self.entries, &change);
        self.pending.push(change);
    }
}

impl Node {
    pub fn file() -> Node {
        Node::File(FileNode::default())
    }

    pub fn directory() -> Node {
        Node::Directory(DirectoryNode::default())
    }
}

impl Default for SimState {
    fn default() -> SimState {
        SimState {
            nodes: BTreeMap::from([(ROOT, Node::directory())]),
            next_id: ROOT + 1,
            boot: 0,
            operations_count: 0,
            faults: Vec::new(),
            capacity: None,
            used: 0,
            powered_off: false,
            page_cache: PageCache::default(),
        }
    }
}

impl SimState {
    pub(super) fn file(&self, id: NodeId) -> io::Result<&FileNode> {
        match self.nodes.get(&id) {
            Some(Node::File(file)) => Ok(file),
            Some(Node::Directory(_)) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    pub(super) fn file_mut(&mut self, id: NodeId) -> io::Result<&mut FileNode> {
        match self.nodes.get_mut(&id) {
            Some(Node::File(file)) => Ok(file),
            Some(Node::Directory(_)) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn directory(&self, id: NodeId) -> io::Result<&DirectoryNode> {
        match self.nodes.get(&id) {
            Some(Node::Directory(directory)) => Ok(directory),
            Some(Node::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn directory_mut(&mut self, id: NodeId) -> io::Result<&mut DirectoryNode> {
        match self.nodes.get_mut(&id) {
            Some(Node::Directory(directory)) => Ok(directory),
            Some(Node::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    pub(super) fn resolve(&self, path: &Path) -> io::Result<NodeId> {
        let mut at = ROOT;
        for component in path.components() {
            match component {
                Component::RootDir | Component::CurDir => {}
                Component::Normal(name) => {
                    let name = name.to_str().ok_or(io::ErrorKind::InvalidInput)?;
                    at = *self.directory(at)?.entries.get(name).ok_or(io::ErrorKind::NotFound)?;
                }
                Component::ParentDir | Component::Prefix(_) => return Err(io::ErrorKind::InvalidInput.into()),
            }
        }
        Ok(at)
    }

    /// The parent directory of a path, and the name in it.
    fn split(&self, path: &Path) -> io::Result<(NodeId, String)> {
        let name = path
            .file_name()
            .and_then(|name| name.to_str())
            .ok_or(io::ErrorKind::InvalidInput)?;
        // The limit of ext4, XFS and most other file systems.
        if name.len() > 255 {
            return Err(io::ErrorKind::InvalidFilename.into());
        }
        let parent = self.resolve(path.parent().ok_or(io::ErrorKind::InvalidInput)?)?;
        Ok((parent, name.to_owned()))
    }

    pub(super) fn create(&mut self, path: &Path, node: Node) -> io::Result<NodeId> {
        let (parent, name) = self.split(path)?;
        if self.capacity.is_some_and(|capacity| self.used >= capacity) {
            return Err(super::faults::enospc());
        }
        let id = self.next_id;
        self.directory_mut(parent)?.change(vec![(name, Some(id))]);
        self.next_id += 1;
        self.nodes.insert(id, node);
        Ok(id)
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let (parent, old) = self.split(from)?;
        let (target, new) = self.split(to)?;
        if parent != target {
            return Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "the simulated disk renames within one directory only",
            ));
        }
        let moved = *self
            .directory(parent)?
            .entries
            .get(&old)
            .ok_or(io::ErrorKind::NotFound)?;
        if old == new {
            return Ok(());
        }
        let replaced = self.directory(parent)?.entries.get(&new).copied();
        if let Some(id) = replaced
            && self.file(id).is_err()
        {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        self.directory_mut(parent)?
            .change(vec![(old, None), (new, Some(moved))]);
        self.release(replaced);
        Ok(())
    }

    pub(super) fn remove(&mut self, path: &Path, kind: EntryKind) -> io::Result<()> {
        let id = self.resolve(path)?;
        match (kind, &self.nodes[&id]) {
            (EntryKind::File, Node::File(_)) => {}
            (EntryKind::Directory, Node::Directory(directory)) if directory.entries.is_empty() => {}
            (EntryKind::Directory, Node::Directory(_)) => return Err(io::ErrorKind::DirectoryNotEmpty.into()),
            (EntryKind::File, Node::Directory(_)) => return Err(io::ErrorKind::IsADirectory.into()),
            (EntryKind::Directory, Node::File(_)) => return Err(io::ErrorKind::NotADirectory.into()),
        }
        let (parent, name) = self.split(path)?;
        self.directory_mut(parent)?.change(vec![(name, None)]);
        self.release(Some(id));
        Ok(())
    }

    /// Frees the space of a file without a name, even if it is still open. A real disk waits until it is closed.
    fn release(&mut self, id: Option<NodeId>) {
        if let Some(Node::File(file)) = id.and_then(|id| self.nodes.get(&id)) {
            self.used = self.used.saturating_sub(file.space() as u64);
        }
    }

    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        let directory = self.directory(self.resolve(path)?)?;
        let entry = |(name, id): (&String, &NodeId)| DirectoryEntry {
            name: name.clone(),
            kind: match self.nodes[id] {
                Node::File(_) => EntryKind::File,
                Node::Directory(_) => EntryKind::Directory,
            },
        };
        Ok(directory.entries.iter().map(entry).collect())
    }

    pub(super) fn sync_dir(&mut self, path: &Path) -> io::Result<()> {
        let id = self.resolve(path)?;
        let directory = self.directory_mut(id)?;
        for change in std::mem::take(&mut directory.pending) {
            set_names(&mut directory.durable, &change);
        }
        self.collect();
        Ok(())
    }

    /// Removes files that are not open and have neither a visible nor a durable name.
    pub(super) fn collect(&mut self) {
        let mut named = BTreeSet::from([ROOT]);
        for node in self.nodes.values() {
            if let Node::Directory(directory) = node {
                named.extend(directory.entries.values());
                named.extend(directory.durable.values());
                let pending = directory.pending.iter().flatten();
                named.extend(pending.filter_map(|(_, target)| *target));
            }
        }
        self.nodes.retain(|id, node| match node {
            Node::File(file) => named.contains(id) || file.handles > 0,
            Node::Directory(_) => named.contains(id),
        });
    }

    pub(super) fn crash(&mut self, choose: &mut dyn FnMut(u64) -> u64) {
        for node in self.nodes.values_mut() {
            match node {
                Node::File(file) => crash_file(file, choose),
                Node::Directory(directory) => crash_directory(directory, choose),
            }
        }
        self.faults.clear();
        self.powered_off = false;
        self.close_handles();
        self.used = self.named_bytes();
    }

    fn named_bytes(&self) -> u64 {
        let mut named: BTreeSet<u64> = BTreeSet::new();
        for node in self.nodes.values() {
            if let Node::Directory(directory) = node {
                named.extend(directory.entries.values());
            }
        }
        let files = named.into_iter().filter_map(|id| self.file(id).ok());
        files.map(|file| file.space() as u64).sum()
    }

    pub(super) fn close_handles(&mut self) {
        self.boot += 1;
        for node in self.nodes.values_mut() {
            if let Node::File(file) = node {
                file.handles = 0;
            }
        }
        self.collect();
    }
}

fn crash_file(file: &mut FileNode, choose: &mut dyn FnMut(u64) -> u64) {
    let pending = std::mem::take(&mut file.pending);
    if !pending.is_empty() {
        match choose(4) {
            0 => {}
            1 => pending.iter().for_each(|change| change.apply(&mut file.durable)),
            2 => keep_prefix(&mut file.durable, &pending, choose),
            _ => keep_subset(&mut file.durable, &pending, choose),
        }
    }
    file.bytes.clone_from(&file.durable);
}

fn below(choose: &mut dyn FnMut(u64) -> u64, count: usize) -> usize {
    choose(count as u64) as usize
}

/// The first changes, and the beginning of the one after them up to a sector boundary of the file.
fn keep_prefix(durable: &mut Vec<u8>, pending: &[FileChange], choose: &mut dyn FnMut(u64) -> u64) {
    let whole = below(choose, pending.len());
    pending[..whole].iter().for_each(|change| change.apply(durable));
    if let FileChange::Write { position, bytes } = &pending[whole] {
        let sectors = (position % SECTOR + bytes.len()).div_ceil(SECTOR);
        let kept = below(choose, sectors + 1) * SECTOR;
        let kept = kept.saturating_sub(position % SECTOR).min(bytes.len());
        if kept > 0 {
            let bytes = bytes[..kept].to_vec();
            FileChange::Write {
                position: *position,
                bytes,
            }
            .apply(durable);
        }
    }
}

/// Any subset of the sectors or pages written, at any length that the file had in between.
fn keep_subset(durable: &mut Vec<u8>, pending: &[FileChange], choose: &mut dyn FnMut(u64) -> u64) {
    let mut lengths = vec![durable.len()];
    for change in pending {
        let before = lengths[lengths.len() - 1];
        lengths.push(match change {
            FileChange::Size(size) => *size,
            FileChange::Write { position, bytes } => before.max(position + bytes.len()),
        });
    }
    let length = lengths[below(choose, lengths.len())];
    let grain = [SECTOR, PAGE][below(choose, 2)];
    resize(durable, length);
    for change in pending {
        let FileChange::Write { position, bytes } = change else {
            continue;
        };
        let mut at = *position;
        let end = (position + bytes.len()).min(length);
        while at < end {
            let next = (at - at % grain + grain).min(end);
            if choose(2) == 1 {
                durable[at..next].copy_from_slice(&bytes[at - position..next - position]);
            }
            at = next;
        }
    }
}

fn crash_directory(directory: &mut DirectoryNode, choose: &mut dyn FnMut(u64) -> u64) {
    let pending = std::mem::take(&mut directory.pending);
    if !pending.is_empty() {
        let style = choose(4);
        let prefix = below(choose, pending.len() + 1);
        for (index, change) in pending.iter().enumerate() {
            let kept = match style {
                0 => false,
                1 => true,
                2 => index < prefix,
                _ => choose(2) == 1,
            };
            if kept {
                set_names(&mut directory.durable, change);
            }
        }
    }
    directory.entries.clone_from(&directory.durable);
}

/// In a debug build, `Vec::resize` writes byte by byte.
fn resize(bytes: &mut Vec<u8>, size: usize) {
    bytes.truncate(size);
    bytes.extend_from_slice(&vec![0; size - bytes.len()]);
}
