//! Makes each segment of sled's file durable before sled builds on that segment.
//!
//! On Linux, sled follows each write with `sync_file_range`, and then takes the write for durable. That call flushes
//! neither the disk's cache nor the file system's metadata. Sled nevertheless reuses the space of the replaced data, and
//! states in later segments that recovery need not check the earlier ones. A power loss could then leave a file that is
//! unreadable, or that silently lacks data from long before the last `fdatasync`.
//!
//! Sled has no hook, so this module defines the C function `sync_file_range` for the whole program. A call that waits
//! for its range becomes `fdatasync`; on other systems, sled syncs in that place by itself. Sled makes several writes
//! per commit but relies only on whole segments, so a [`SegmentBarrier`] omits the syncs within a segment.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

static WATCHED: Mutex<Vec<Arc<Writes>>> = Mutex::new(Vec::new());

fn watched() -> MutexGuard<'static, Vec<Arc<Writes>>> {
    WATCHED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The writes to one file.
#[cfg_attr(not(target_os = "linux"), allow(dead_code))]
struct Writes {
    device_and_inode: (u64, u64),
    segment_bytes: u64,
    any_seen: AtomicBool,
    segments_begun: AtomicU64,
    /// The value of `segments_begun` at the start of the last successful commit.
    segments_committed: AtomicU64,
}

impl Writes {
    /// Sled's threads finish their writes in any order. Once a segment has begun, any write may therefore be the one
    /// that completes the previous segment, until a commit has waited for all of them.
    #[cfg(any(target_os = "linux", test))]
    fn needs_sync(&self, offset: u64) -> bool {
        self.any_seen.store(true, SeqCst);
        if offset.is_multiple_of(self.segment_bytes) {
            self.segments_begun.fetch_add(1, SeqCst);
            return true;
        }
        self.segments_begun.load(SeqCst) != self.segments_committed.load(SeqCst)
    }
}

/// While this value exists, sled's writes to a file are synced only around the start of a segment.
pub struct SegmentBarrier(Arc<Writes>);

impl SegmentBarrier {
    pub fn new(file: &File, segment_bytes: u64) -> io::Result<SegmentBarrier> {
        let metadata = file.metadata()?;
        let writes = Arc::new(Writes {
            device_and_inode: (metadata.dev(), metadata.ino()),
            segment_bytes,
            any_seen: AtomicBool::new(false),
            // A segment may have just begun.
            segments_begun: AtomicU64::new(1),
            segments_committed: AtomicU64::new(0),
        });
        watched().push(writes.clone());
        Ok(SegmentBarrier(writes))
    }

    /// Runs `commit`, which MUST write to the database, flush the database and sync the file.
    pub fn commit(&self, commit: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let begun = self.0.segments_begun.load(SeqCst);
        commit()?;
        if cfg!(target_os = "linux") && !self.0.any_seen.load(SeqCst) {
            return Err(io::Error::other(
                "this program was linked with another `sync_file_range`, so a power loss could damage the store",
            ));
        }
        self.0.segments_committed.store(begun, SeqCst);
        Ok(())
    }
}

impl Drop for SegmentBarrier {
    fn drop(&mut self) {
        watched().retain(|writes| !Arc::ptr_eq(writes, &self.0));
    }
}

#[cfg(target_os = "linux")]
pub(crate) const WRITE_AND_WAIT: u32 =
    libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;

/// The real system call, with C's convention for errors.
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "rustix has no `sync_file_range`")]
pub(crate) fn kernel_sync_file_range(descriptor: i32, offset: i64, length: i64, flags: u32) -> i32 {
    // SAFETY: the call takes no memory.
    unsafe { libc::syscall(libc::SYS_sync_file_range, descriptor, offset, length, flags) as i32 }
}

// SAFETY: the signature is the C library's, and only sled's calls on a watched file do less than that library's function.
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "replaces a function of the C library")]
#[unsafe(no_mangle)]
extern "C" fn sync_file_range(descriptor: i32, offset: i64, length: i64, flags: u32) -> i32 {
    if flags != WRITE_AND_WAIT || descriptor < 0 {
        return kernel_sync_file_range(descriptor, offset, length, flags);
    }
    // SAFETY: the caller keeps the descriptor open during the call.
    let file = unsafe { std::os::fd::BorrowedFd::borrow_raw(descriptor) };
    let status = match rustix::fs::fstat(file) {
        Ok(status) => status,
        Err(error) => {
            // Without the file's identity, the start of a segment could go unnoticed.
            // SAFETY: the pointer refers to this thread's `errno`.
            unsafe { *libc::__errno_location() = error.raw_os_error() };
            return -1;
        }
    };
    let is_this_file = |writes: &&Arc<Writes>| writes.device_and_inode == (status.st_dev, status.st_ino);
    // A file on a new mount may have the numbers of an older one, so the newest entry counts.
    let writes = watched().iter().rfind(is_this_file).cloned();
    if writes.is_some_and(|writes| !writes.needs_sync(offset.unsigned_abs())) {
        return 0;
    }
    // SAFETY: the call takes no memory.
    unsafe { libc::fdatasync(descriptor) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_synced_from_the_start_of_a_segment_until_a_later_commit_succeeds() {
        let barrier = SegmentBarrier::new(&File::open("/dev/null").unwrap(), 100).unwrap();
        let commit = |offsets: &[u64]| {
            let mut synced = offsets.to_vec();
            let write = || {
                synced.retain(|&offset| barrier.0.needs_sync(offset));
                Ok(())
            };
            barrier.commit(write).unwrap();
            synced
        };
        assert_eq!(commit(&[10]), [10]);
        assert_eq!(commit(&[30, 20]), []);
        assert_eq!(commit(&[50, 300, 40, 310]), [300, 40, 310]);
        assert!(barrier.commit(|| Err(io::Error::other("the disk fails"))).is_err());
        assert_eq!(commit(&[320]), [320]);
        assert_eq!(commit(&[330]), []);
    }
}
