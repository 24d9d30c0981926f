//! A file that reserves disk space for the moment when there is no other left.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use klamm_log::disk::remove_if_present;
use klamm_log::{Disk, OpenMode};

/// The file's name in the data directory.
pub const NAME: &str = "reserve";

#[derive(Debug)]
pub struct Reserve {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    bytes: u64,
    held: bool,
}

impl Reserve {
    /// The reserve of a data directory. Nothing is allocated yet.
    pub fn new(disk: Arc<dyn Disk>, data_dir: &std::path::Path, bytes: u64) -> Reserve {
        Reserve {
            disk,
            path: data_dir.join(NAME),
            bytes,
            held: false,
        }
    }

    /// Bytes that should be reserved but are not.
    pub fn missing(&self) -> u64 {
        if self.held { 0 } else { self.bytes }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Allocates the reserve, unless it is allocated already.
    pub fn allocate(&mut self) -> io::Result<()> {
        if self.held || self.bytes == 0 {
            return Ok(());
        }
        let file = self.disk.open(&self.path, OpenMode::Create)?;
        if file.size()? != self.bytes {
            file.set_size(0)?;
            let allocated = file.allocate(self.bytes);
            if allocated.is_err() {
                // A part of it would only take up space.
                drop(file);
                let _ = remove_if_present(self.disk.as_ref(), &self.path);
            }
            allocated?;
        }
        self.held = true;
        Ok(())
    }

    /// Frees the reserved space.
    pub fn release(&mut self) -> io::Result<()> {
        self.held = false;
        // Also removes the file that an earlier run has left.
        remove_if_present(self.disk.as_ref(), &self.path)
    }
}
