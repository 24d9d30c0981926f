//! A file or folder below the mount, and its attributes. Its handle stays valid when it is renamed, and after its last
//! name was removed.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use fuser::{FileAttr, FileType, INodeNo, TimeOrNow};
use rustix::fs::{
    AtFlags, CWD, Gid, Mode, OFlags, Stat, Timespec, Timestamps, UTIME_NOW, UTIME_OMIT, Uid, chmod, chownat, fstat,
    openat, statat, utimensat,
};

/// Held by an `O_PATH` handle: its inode number can't be reused while this value lives.
#[derive(Debug)]
pub struct Node {
    pub inode: u64,
    pub kind: FileType,
    handle: OwnedFd,
}

impl Node {
    /// The file or folder that has this name.
    pub fn at(folder: impl AsFd, name: &OsStr) -> io::Result<Node> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        Node::held(openat(folder, name, flags, Mode::empty())?)
    }

    pub fn held(handle: OwnedFd) -> io::Result<Node> {
        let stat = fstat(&handle)?;
        Ok(Node {
            inode: stat.st_ino,
            kind: kind(&stat),
            handle,
        })
    }

    pub fn is_folder(&self) -> bool {
        self.kind == FileType::Directory
    }

    pub fn stat(&self) -> io::Result<Stat> {
        Ok(fstat(&self.handle)?)
    }

    pub fn size(&self) -> io::Result<u64> {
        Ok(self.stat()?.st_size.cast_unsigned())
    }

    /// Whether it has no name left, not even one that a power loss would bring back.
    pub fn is_gone(&self) -> io::Result<bool> {
        Ok(self.stat()?.st_nlink == 0)
    }

    /// A path that works whatever its name is.
    pub fn proc_path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.handle.as_raw_fd()))
    }

    /// The path of its current name.
    pub fn path(&self) -> io::Result<PathBuf> {
        std::fs::read_link(self.proc_path())
    }

    /// Opens the file itself.
    pub fn open(&self, for_writing: bool) -> io::Result<File> {
        // Opened for reading as well, since the old content is read before it is overwritten.
        File::options().read(true).write(for_writing).open(self.proc_path())
    }
}

impl AsFd for Node {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.handle.as_fd()
    }
}

/// The inode number that a name stands for, if any.
pub fn inode_at(folder: impl AsFd, name: &OsStr) -> io::Result<Option<u64>> {
    match statat(folder, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(stat) => Ok(Some(stat.st_ino)),
        Err(rustix::io::Errno::NOENT) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub fn kind(stat: &Stat) -> FileType {
    use rustix::fs::FileType as Type;
    match Type::from_raw_mode(stat.st_mode) {
        Type::Directory => FileType::Directory,
        Type::Symlink => FileType::Symlink,
        Type::Fifo => FileType::NamedPipe,
        Type::Socket => FileType::Socket,
        Type::CharacterDevice => FileType::CharDevice,
        Type::BlockDevice => FileType::BlockDevice,
        _ => FileType::RegularFile,
    }
}

/// The attributes of a file, as the kernel expects them.
pub fn attributes(stat: &Stat, inode: INodeNo) -> FileAttr {
    let time = |seconds: i64, nanoseconds| {
        let since = Duration::new(u64::try_from(seconds).unwrap_or(0), nanoseconds);
        SystemTime::UNIX_EPOCH + since
    };
    let changed = time(stat.st_ctime, stat.st_ctime_nsec as u32);
    FileAttr {
        ino: inode,
        size: stat.st_size.cast_unsigned(),
        blocks: stat.st_blocks.cast_unsigned(),
        atime: time(stat.st_atime, stat.st_atime_nsec as u32),
        mtime: time(stat.st_mtime, stat.st_mtime_nsec as u32),
        ctime: changed,
        crtime: changed,
        kind: kind(stat),
        perm: (stat.st_mode & 0o7777) as u16,
        nlink: stat.st_nlink as u32,
        uid: stat.st_uid,
        gid: stat.st_gid,
        rdev: stat.st_rdev as u32,
        blksize: stat.st_blksize as u32,
        flags: 0,
    }
}

/// The attributes to change.
pub struct Changes {
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub size: Option<u64>,
    pub accessed: Option<TimeOrNow>,
    pub modified: Option<TimeOrNow>,
}

impl Node {
    /// Changes everything but the size, whose changes have to be recorded.
    pub fn change(&self, changes: &Changes) -> io::Result<()> {
        let path = self.proc_path();
        if let Some(mode) = changes.mode {
            chmod(&path, Mode::from_raw_mode(mode))?;
        }
        if changes.uid.is_some() || changes.gid.is_some() {
            let (uid, gid) = (changes.uid.map(Uid::from_raw), changes.gid.map(Gid::from_raw));
            chownat(CWD, &path, uid, gid, AtFlags::empty())?;
        }
        if changes.accessed.is_some() || changes.modified.is_some() {
            let times = Timestamps {
                last_access: timespec(changes.accessed),
                last_modification: timespec(changes.modified),
            };
            utimensat(CWD, &path, &times, AtFlags::empty())?;
        }
        Ok(())
    }
}

fn timespec(to: Option<TimeOrNow>) -> Timespec {
    let special = |tv_nsec| Timespec { tv_sec: 0, tv_nsec };
    match to {
        None => special(UTIME_OMIT),
        Some(TimeOrNow::Now) => special(UTIME_NOW),
        Some(TimeOrNow::SpecificTime(time)) => {
            let since = time.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
            Timespec {
                tv_sec: since.as_secs().cast_signed(),
                tv_nsec: since.subsec_nanos().into(),
            }
        }
    }
}
