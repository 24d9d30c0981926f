//! Avoids failures for lack of file descriptors, and prepares a failed log for its recovery in the running process.

use std::io::IoSlice;

use klamm_types::Offset;

use crate::disk::{BLOCK, OpenMode, is_shortage};
use crate::error::{DiskError, Failure};
use crate::files::{Part, disk_error};
use crate::log::Log;

impl Log {
    /// Opens the file for the next append. Returns false after a shortage, so that the caller can refuse the batches
    /// before they get offsets. The append itself reports any other error.
    pub fn open_for_append(&self) -> bool {
        let opened = self.active().files.open(Part::Log).map_err(|error| error.source);
        !opened
            .and_then(|file| file.ensure_open())
            .is_err_and(|error| is_shortage(&error))
    }

    /// Precedes a change that fails the log if it stops halfway.
    ///
    /// # Errors
    /// No file can be opened at the moment.
    pub fn check_descriptors(&self) -> Result<(), DiskError> {
        let files = &self.active().files;
        let opened = self.disk.open(&files.path(Part::Log), OpenMode::Read);
        match opened.map_err(disk_error("opening", files, Part::Log)) {
            Err(error) if error.is_shortage() => Err(error),
            _ => Ok(()),
        }
    }

    /// Gives the files up, so that [`Log::open`] can recover them. Returns the offset that the recovered log must
    /// reach. May be repeated.
    ///
    /// # Errors
    /// The disk still fails.
    pub fn prepare_reopening(&self) -> Result<Offset, DiskError> {
        let _guard = self.shared.lock_syncs();
        self.shared.fail(Failure::Write);
        // Apart from the journal, this may be the only copy of acknowledged batches.
        self.write_deferred()?;
        self.probe()?;
        self.shared.fail(Failure::Flush);
        self.shared.next_revision();
        Ok(self
            .shared
            .failed_truncation
            .get()
            .copied()
            .unwrap_or(self.log_end_offset()))
    }

    /// Tests whether the open segment can grow. If the zeros stay, recovery removes them like a torn write.
    fn probe(&self) -> Result<(), DiskError> {
        let files = &self.active().files;
        let Some(file) = files.open_if_present(Part::Log)? else {
            return Ok(());
        };
        let size = file.size().map_err(disk_error("measuring", files, Part::Log))?;
        let written = file.write_at(&[IoSlice::new(&[0; BLOCK])], size);
        let synced = written.and_then(|()| file.sync_data().inspect_err(|_| self.shared.fail(Failure::Flush)));
        synced
            .and(file.set_size(size))
            .map_err(disk_error("probing", files, Part::Log))
    }
}
