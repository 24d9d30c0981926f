//! The names of the files in a partition directory. They are Kafka's names, so that its tools find the files.

use std::path::{Path, PathBuf};

use klamm_types::Offset;

use crate::disk::TEMPORARY_SUFFIX;
use crate::{restart, segment_list};

pub(crate) const LOG: &str = ".log";
pub(crate) const INDEX: &str = ".index";
pub(crate) const TIME_INDEX: &str = ".timeindex";
pub(crate) const TXN_INDEX: &str = ".txnindex";
pub(crate) const SNAPSHOT: &str = ".snapshot";
/// A snapshot that counts only once its offset is the base of the first segment.
pub(crate) const STAGED_SNAPSHOT: &str = ".snapshot.staged";
pub(crate) const DELETED: &str = ".deleted";
/// The second name of a file of batches that compaction replaces.
pub(crate) const REPLACED_LOG: &str = ".log.replaced.deleted";
/// The files of a segment. The batches come first, because a segment exists as long as that file does.
pub(crate) const SEGMENT_FILES: [&str; 4] = [LOG, INDEX, TIME_INDEX, TXN_INDEX];

/// The temporary file that will replace a segment's file; see [`TEMPORARY_SUFFIX`].
pub(crate) fn replacement(dir: &Path, base: Offset, suffix: &str) -> PathBuf {
    path(dir, base, &format!("{suffix}{TEMPORARY_SUFFIX}"))
}

/// The same for a repair, which may run beside a compaction.
pub(crate) fn repaired(dir: &Path, base: Offset, suffix: &str) -> PathBuf {
    replacement(dir, base, &format!("{suffix}.repair"))
}

/// The kind of a file, by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    Log(Offset),
    /// An index of the segment with this base offset.
    Index(Offset),
    Snapshot(Offset),
    StagedSnapshot(Offset),
    /// Left over from an unfinished operation; can be removed.
    Leftover,
    /// Not created by Klamm, or not part of a segment.
    Foreign,
}

pub(crate) fn path(dir: &Path, base: Offset, suffix: &str) -> PathBuf {
    dir.join(format!("{:020}{suffix}", base.0))
}

pub(crate) fn kind(name: &str) -> FileKind {
    if name.ends_with(DELETED)
        || (name.ends_with(TEMPORARY_SUFFIX) && ![segment_list::FILE, restart::FILE].contains(&name))
    {
        return FileKind::Leftover;
    }
    let Some((digits, _)) = name.split_once('.') else {
        return FileKind::Foreign;
    };
    let suffix = &name[digits.len()..];
    if digits.len() != 20 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return FileKind::Foreign;
    }
    let Ok(base) = digits.parse().map(Offset) else {
        return FileKind::Foreign;
    };
    match suffix {
        LOG => FileKind::Log(base),
        INDEX | TIME_INDEX | TXN_INDEX => FileKind::Index(base),
        SNAPSHOT => FileKind::Snapshot(base),
        STAGED_SNAPSHOT => FileKind::StagedSnapshot(base),
        _ => FileKind::Foreign,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_say_what_a_file_is() {
        assert_eq!(
            path(Path::new("/d"), Offset(42), LOG),
            Path::new("/d/00000000000000000042.log")
        );
        for (name, expected) in [
            ("00000000000000000042.log", FileKind::Log(Offset(42))),
            ("00000000000000000042.index", FileKind::Index(Offset(42))),
            ("00000000000000000042.timeindex", FileKind::Index(Offset(42))),
            ("00000000000000000042.snapshot", FileKind::Snapshot(Offset(42))),
            ("00000000000000000042.log.deleted", FileKind::Leftover),
            ("00000000000000000042.log.replaced.deleted", FileKind::Leftover),
            ("leader-epoch-checkpoint.tmp", FileKind::Leftover),
            ("leader-epoch-checkpoint", FileKind::Foreign),
            ("partition.metadata", FileKind::Foreign),
            ("42.log", FileKind::Foreign),
            ("99999999999999999999.log", FileKind::Foreign),
            ("0000000000000000004ü.log", FileKind::Foreign),
        ] {
            assert_eq!(kind(name), expected, "{name}");
        }
    }
}
