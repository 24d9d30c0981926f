//! Writes group commits through io_uring: the system says when a group commit is durable, and no thread waits for it.
//!
//! The system reads the group commit's memory until then, so the ring owns it, and waits for the write when it is
//! dropped. If the process is killed, a write may end after it. Each journal is locked while it is open, and a write
//! keeps the lock.

use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd};

use io_uring::{IoUring, opcode, types};
use rustix::io::ReadWriteFlags;

use super::{Finished, JournalWrite, Spare};

/// Writes one group commit at a time.
pub struct JournalRing {
    ring: IoUring,
    writing: Option<JournalWrite>,
    /// The system has refused something, so the ring takes no further write.
    is_broken: bool,
}

impl JournalRing {
    /// # Errors
    /// The system has no io_uring, or does not permit it, as in many containers.
    pub fn new() -> io::Result<JournalRing> {
        Ok(JournalRing {
            ring: IoUring::new(2)?,
            writing: None,
            is_broken: false,
        })
    }

    /// A descriptor that becomes readable whenever a write is finished.
    ///
    /// # Errors
    /// There are too many open files.
    pub fn signal(&self) -> io::Result<OwnedFd> {
        self.ring.as_fd().try_clone_to_owned()
    }

    /// Starts a write, or gives it back if a thread must do it.
    ///
    /// # Errors
    /// The write, which has not begun.
    pub fn start(&mut self, mut write: JournalWrite) -> Result<(), JournalWrite> {
        write.fill_buffer();
        let Some(file) = write.file.direct() else {
            return Err(write);
        };
        // The first group commit of a half takes two writes. A simulated slow disk can delay only a thread.
        if self.is_broken || self.writing.is_some() || write.begins_half || klamm_os::slow_disk::is_simulated() {
            return Err(write);
        }
        let entry = entry(file, &write);
        // SAFETY: the file and the buffer belong to `write`, which stays here until the system is done with it.
        #[allow(unsafe_code)]
        let pushed = unsafe { self.ring.submission().push(&entry) };
        if pushed.is_err() || !matches!(self.ring.submit(), Ok(1)) {
            // Its entry is never submitted: that would need another write.
            self.give_up("io_uring rejected a write");
            return Err(write);
        }
        self.writing = Some(write);
        Ok(())
    }

    /// The write that has been finished since the last call.
    pub fn finished(&mut self) -> Option<Finished> {
        let result = self.ring.completion().next()?.result();
        let write = self.writing.take()?;
        if usize::try_from(result) == Ok(write.size) {
            return Some(Finished::Durable(Spare(write.buffer)));
        }
        match result {
            ..0 => self.give_up(io::Error::from_raw_os_error(-result)),
            _ => self.give_up(format!("{result} of {} bytes were written", write.size)),
        }
        Some(Finished::Unclear(write))
    }

    fn give_up(&mut self, reason: impl std::fmt::Display) {
        self.is_broken = true;
        tracing::warn!(%reason, "switching from io_uring to a thread for journal writes");
    }
}

fn entry(file: BorrowedFd<'_>, write: &JournalWrite) -> io_uring::squeue::Entry {
    let bytes = write.bytes();
    let flags = ReadWriteFlags::DSYNC.bits().cast_signed();
    // A group commit's size fits: it is little more than `GROUP_COMMIT_BYTES_MAX`.
    opcode::Write::new(types::Fd(file.as_raw_fd()), bytes.as_ptr(), bytes.len() as u32)
        .offset(write.position)
        .rw_flags(flags)
        .build()
}

impl Drop for JournalRing {
    fn drop(&mut self) {
        while self.writing.is_some() {
            let waited = self.ring.submit_and_wait(1);
            let is_interrupted = |error: &io::Error| error.kind() == io::ErrorKind::Interrupted;
            if waited.is_err_and(|error| !is_interrupted(&error)) {
                // The system may still read the buffer.
                std::mem::forget(self.writing.take());
            }
            drop(self.finished());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustix::event::{PollFd, PollFlags, poll};

    use super::*;
    use crate::disk::{Disk, DiskFile, OpenMode, RealDisk, SimDisk};
    use crate::journal::Buffer;
    use crate::journal::format::BLOCK;

    fn write(file: Arc<dyn DiskFile>, content: u8, position: u64) -> JournalWrite {
        let mut buffer = Buffer::default();
        buffer.take(BLOCK).fill(content);
        JournalWrite {
            file,
            buffer,
            content: None,
            size: BLOCK,
            begins_half: false,
            position,
        }
    }

    #[test]
    fn a_group_commit_is_written_without_a_thread() {
        let Ok(mut ring) = JournalRing::new() else {
            return klamm_tests::skip("io_uring is not permitted here");
        };
        if klamm_os::IS_PORTABLE {
            return klamm_tests::skip("a portable build gives io_uring no files");
        }
        let signal = ring.signal().unwrap();
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("journal");
        let file = RealDisk.open(&path, OpenMode::New).unwrap();
        file.allocate(4 * BLOCK as u64).unwrap();
        let direct = RealDisk.open_direct(&path).unwrap();
        for group_commit in 0..3_u8 {
            let position = u64::from(group_commit) * BLOCK as u64;
            ring.start(write(Arc::clone(&direct), group_commit + 1, position))
                .unwrap();
            let finished = loop {
                if let Some(finished) = ring.finished() {
                    break finished;
                }
                poll(&mut [PollFd::new(&signal, PollFlags::IN)], None).unwrap();
            };
            assert!(matches!(finished, Finished::Durable(_)), "{finished:?}");
        }
        ring.start(write(direct, 4, 3 * BLOCK as u64)).unwrap();
        let other = std::fs::File::open(&path).unwrap();
        assert!(other.try_lock().is_err(), "the next process waits");
        drop(ring);
        other.lock().unwrap();
        let mut content = vec![0; 4 * BLOCK];
        assert_eq!(file.read_at(&mut content, 0).unwrap(), content.len());
        let expected: Vec<u8> = (1..=4).flat_map(|byte| [byte; BLOCK]).collect();
        assert!(content == expected, "the last write is waited for");
    }

    #[test]
    fn what_the_system_cannot_write_is_given_back() {
        let Ok(mut ring) = JournalRing::new() else {
            return klamm_tests::skip("io_uring is not permitted here");
        };
        let path = std::path::Path::new("/journal");
        let simulated = SimDisk::new().open(path, OpenMode::New).unwrap();
        assert!(ring.start(write(simulated, 1, 0)).is_err());
        // A file that is open for reading only refuses the write itself.
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("journal");
        RealDisk.open(&path, OpenMode::New).unwrap();
        let read_only = RealDisk.open(&path, OpenMode::Read).unwrap();
        if let Ok(()) = ring.start(write(Arc::clone(&read_only), 1, 0)) {
            ring.ring.submit_and_wait(1).unwrap();
            assert!(matches!(ring.finished(), Some(Finished::Unclear(_))));
        }
        assert!(ring.start(write(read_only, 1, 0)).is_err(), "it takes no further write");
    }
}
