//! Decides from an error whether a store is damaged, or only cannot be used now. No I/O.
//!
//! Damage is proven by bytes that were read and are inconsistent. An error of the operating system proves nothing about
//! them: a full disk, a missing permission or a limit can be resolved, and even an unreadable sector may be the fault
//! of the cable, the controller or the network to the disk. People have to find out. Data with a correct checksum was
//! written that way: if it cannot be decoded, another version of Klamm wrote it.

use std::any::Any;
use std::error::Error;
use std::io::{self, ErrorKind};

use klamm_types::chain;
use rustix::io::Errno;

use super::codec::CodecError;
use super::identity::IdentityError;
use super::rows::ScanError;
use super::writer::MarkError;
use crate::raft::snapshot::SnapshotError;

/// Why a store does not open.
#[derive(Debug)]
pub enum Failure {
    /// Another process has it open.
    InUse,
    /// Its content is inconsistent, for this reason.
    Damaged(String),
    /// There is no sign that its content is damaged.
    Refused(Refusal),
}

/// What could not be done, and the cause.
#[derive(Debug, thiserror::Error)]
#[error("{doing}")]
pub struct Refusal {
    pub doing: String,
    #[source]
    pub source: io::Error,
}

impl Failure {
    /// From an I/O error, which may also be the database's report about its file.
    pub fn of(doing: impl Into<String>, source: io::Error) -> Failure {
        let doing = doing.into();
        match source.kind() {
            // The operating system has no such errors. Code that reads a file uses them for what it found there.
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof => {
                Failure::Damaged(format!("{doing}: {}", chain(&source)))
            }
            _ => Failure::Refused(Refusal { doing, source }),
        }
    }

    /// Sled panics on files that it does not understand, but also after errors of the operating system.
    pub fn of_panic(payload: &(dyn Any + Send)) -> Failure {
        let text = payload.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("");
        match error_named_in(text) {
            Some(source) => Failure::of("opening the database", source),
            None => Failure::Damaged(format!("the database panicked when it was opened: {text}")),
        }
    }

    fn of_content(error: &dyn Error, codec: &CodecError) -> Failure {
        if codec.is_damage() {
            Failure::Damaged(chain(error))
        } else {
            Failure::of_later_version(error)
        }
    }

    fn of_later_version(error: &dyn Error) -> Failure {
        Failure::Refused(Refusal {
            doing: "reading data written by another version of Klamm".to_owned(),
            source: io::Error::new(ErrorKind::Unsupported, chain(error)),
        })
    }
}

impl From<IdentityError> for Failure {
    fn from(error: IdentityError) -> Failure {
        match error {
            IdentityError::Io { path, source } => Failure::of(format!("reading {}", path.display()), source),
            IdentityError::Damaged { ref source, .. } => Failure::of_content(&error, source),
        }
    }
}

impl From<ScanError> for Failure {
    fn from(error: ScanError) -> Failure {
        match error {
            ScanError::Read(source) => Failure::of("reading the store's rows", source),
            ScanError::Row { ref source, .. } => Failure::of_content(&error, source),
            ScanError::Hole { .. } | ScanError::NoVote => Failure::Damaged(chain(&error)),
        }
    }
}

impl From<MarkError> for Failure {
    fn from(error: MarkError) -> Failure {
        match error {
            MarkError::Io(source) => Failure::of("checking what was acknowledged", source),
            MarkError::Damaged(ref source) => Failure::of_content(&error, source),
            MarkError::Missing | MarkError::OtherStore | MarkError::Lost { .. } => Failure::Damaged(chain(&error)),
        }
    }
}

impl From<SnapshotError> for Failure {
    fn from(error: SnapshotError) -> Failure {
        match error {
            SnapshotError::Io { path, source } => Failure::of(format!("reading {}", path.display()), source),
            SnapshotError::Frame(ref source) => Failure::of_content(&error, source),
            SnapshotError::Decode(_) | SnapshotError::Members(_) | SnapshotError::Image(_) => {
                Failure::of_later_version(&error)
            }
        }
    }
}

/// The operating system's error that a text mentions, such as the message of a panic that was caused by one.
fn error_named_in(text: &str) -> Option<io::Error> {
    let (_, rest) = text.split_once("Os { code: ")?;
    let digits = rest.split(|letter: char| !letter.is_ascii_digit()).next()?;
    digits.parse().ok().map(io::Error::from_raw_os_error)
}

/// What an operator can do about an I/O error.
pub fn remedy(error: &io::Error) -> &'static str {
    let is = |errno: Errno| error.raw_os_error() == Some(errno.raw_os_error());
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "free some space on its disk, then start the node again",
        ErrorKind::PermissionDenied => "give the node's user read and write access to it, then start the node again",
        ErrorKind::ReadOnlyFilesystem => "mount its file system read-write, then start the node again",
        ErrorKind::OutOfMemory => "give the node more memory, then start it again",
        ErrorKind::WouldBlock => "raise the node's thread limit (ulimit -u, pids.max), then start it again",
        ErrorKind::Unsupported => "start the version of klamm that wrote it, or a later one",
        _ if is(Errno::MFILE) || is(Errno::NFILE) => {
            "raise the node's limit on open files (ulimit -n, fs.file-max), then start it again"
        }
        _ => {
            "check the disk and its file system, then start the node again; if the error persists, move the directory \
             away, and the node will rejoin the quorum with an empty store"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_damage(failure: &Failure) -> bool {
        matches!(failure, Failure::Damaged(_))
    }

    /// Every error code that the operating system can return.
    fn system_errors() -> impl Iterator<Item = io::Error> {
        (1..134).map(io::Error::from_raw_os_error)
    }

    #[test]
    fn nothing_that_the_system_refuses_is_damage() {
        for error in system_errors() {
            let text = format!("called `Result::unwrap()` on an `Err` value: Io({error:?})");
            let code = error.raw_os_error();
            assert!(!is_damage(&Failure::of_panic(&text)), "{text}");
            assert!(!is_damage(&ScanError::Read(error).into()), "{code:?}");
        }
    }

    #[test]
    fn what_was_read_and_does_not_fit_is_damage() {
        let torn = || io::Error::new(ErrorKind::UnexpectedEof, "failed to fill buffer");
        for (failure, proven) in [
            (Failure::of("opening the database", torn()), true),
            (Failure::of_panic(&"assertion failed: lsn"), true),
            (
                Failure::from(MarkError::Lost {
                    held: 1,
                    acknowledged: 2,
                }),
                true,
            ),
            (Failure::from(MarkError::Io(torn())), true),
            (Failure::from(ScanError::Hole { due: 1, found: 2 }), true),
            (Failure::from(MarkError::Damaged(CodecError::Checksum)), true),
            (Failure::from(SnapshotError::Frame(CodecError::Short)), true),
            // Another version wrote these.
            (Failure::from(SnapshotError::Frame(CodecError::Version(2))), false),
            (Failure::from(MarkError::Damaged(CodecError::Content)), false),
        ] {
            assert_eq!(is_damage(&failure), proven, "{failure:?}");
        }
    }

    #[test]
    fn a_remedy_fits_its_cause() {
        let remedy = |errno: Errno| super::remedy(&errno.into());
        for (errno, word) in [
            (Errno::NOSPC, "free some space"),
            (Errno::DQUOT, "free some space"),
            (Errno::ACCESS, "read and write access"),
            (Errno::PERM, "read and write access"),
            (Errno::ROFS, "read-write"),
            (Errno::MFILE, "open files"),
            (Errno::NFILE, "open files"),
            (Errno::AGAIN, "thread limit"),
            (Errno::NOMEM, "more memory"),
            (Errno::IO, "check the disk"),
        ] {
            assert!(remedy(errno).contains(word), "{errno:?}: {}", remedy(errno));
        }
    }
}
