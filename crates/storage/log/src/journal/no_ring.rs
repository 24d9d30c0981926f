//! Replaces `ring.rs` on systems without io_uring, where a thread writes the journal.

use std::io;
use std::os::fd::OwnedFd;

use super::{Finished, JournalWrite};

/// No value of this type exists.
pub enum JournalRing {}

impl JournalRing {
    pub fn new() -> io::Result<JournalRing> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub fn signal(&self) -> io::Result<OwnedFd> {
        match *self {}
    }

    pub fn start(&mut self, _: JournalWrite) -> Result<(), JournalWrite> {
        match *self {}
    }

    pub fn finished(&mut self) -> Option<Finished> {
        match *self {}
    }
}
