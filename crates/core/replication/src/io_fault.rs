//! The kind of I/O error that a replica has met. The shell logs the operation and the path.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IoFault {
    /// A file could not be opened for lack of descriptors or memory. The disk is healthy.
    Shortage,
    /// The operating system has returned this error number.
    Os(i32),
    /// Damage hides a part of the log that the replica needs, until the log is repaired.
    Damage,
    Unknown,
}

impl fmt::Display for IoFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IoFault::Shortage => f.write_str("the broker ran out of file descriptors or memory"),
            IoFault::Os(number) => write!(f, "disk error: {}", std::io::Error::from_raw_os_error(*number)),
            IoFault::Damage => f.write_str("its damaged log waits for a repair; see `klamm scrub status`"),
            IoFault::Unknown => f.write_str("disk error"),
        }
    }
}
