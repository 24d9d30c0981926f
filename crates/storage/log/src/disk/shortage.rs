//! Tells a file that could not be opened for lack of resources from a disk failure.
//!
//! The error number alone is not enough: a write or a sync can return `ENOMEM` too, and must not be repeated.

use std::io;

use rustix::io::Errno;

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Shortage(io::Error);

/// Whether an open has failed for lack of descriptors or memory. A later attempt may succeed.
pub fn is_shortage(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Shortage>())
}

/// Marks the error of an open if it shows a shortage.
pub(super) fn of_open(error: io::Error) -> io::Error {
    match Errno::from_io_error(&error) {
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::NOBUFS | Errno::AGAIN) => {
            io::Error::new(error.kind(), Shortage(error))
        }
        _ => error,
    }
}
