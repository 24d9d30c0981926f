//! The promises of tiered storage: no record falls between the disks and the bucket.

use std::ops::Range;

use klamm_types::Offset;

use crate::{Broken, Invariant, broken};

/// An object that a manifest names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedObject {
    pub offsets: Range<Offset>,
    /// Whether the store has the object.
    pub exists: bool,
}

/// I31: every offset from the log start on is in the bucket or on enough replicas.
///
/// I5 and I23 count the replicas up to their log ends. This checks that a replica lacks nothing below `local_start`
/// either: those records are deleted with permission, or lie in the committed range `tiered`.
///
/// # Errors
/// The replica lacks an offset that the bucket lacks too.
pub fn tiers_complete(local_start: Offset, deletable: Offset, tiered: Range<Offset>) -> Result<(), Broken> {
    if local_start <= deletable || (tiered.start <= deletable && local_start <= tiered.end) {
        return Ok(());
    }
    let what = format!(
        "a disk begins at {local_start}, but the bucket holds {tiered:?}, and the records from {deletable} on must be kept"
    );
    broken(Invariant::TiersComplete, what)
}

/// I32: a committed manifest names only existing objects, without gaps or overlaps.
///
/// `tiered` is the range that the pointer promises. Objects below that range have expired, and may be gone.
///
/// # Errors
/// An offset of the range is in no existing object, or in two objects.
pub fn manifest_whole(tiered: Range<Offset>, objects: &[ListedObject]) -> Result<(), Broken> {
    let mut end = None;
    for ListedObject { offsets, exists } in objects.iter().filter(|object| object.offsets.end > tiered.start) {
        let expected = end.unwrap_or(offsets.start.min(tiered.start));
        if offsets.start != expected {
            let what = format!("the object with {offsets:?} should begin at {expected}");
            return broken(Invariant::ManifestWhole, what);
        }
        if !exists {
            return broken(Invariant::ManifestWhole, format!("the object with {offsets:?} is gone"));
        }
        end = Some(offsets.end);
    }
    match end.unwrap_or(tiered.start) {
        end if end == tiered.end.max(tiered.start) => Ok(()),
        end => broken(
            Invariant::ManifestWhole,
            format!("the objects end at {end}, but the pointer promises {tiered:?}"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_may_lack_only_what_is_deleted_or_tiered() {
        let holds = |start, deletable| tiers_complete(Offset(start), Offset(deletable), Offset(10)..Offset(50)).is_ok();
        assert_eq!([holds(50, 10), holds(70, 70), holds(5, 5)], [true; 3]);
        assert_eq!([holds(51, 10), holds(50, 9)], [false; 2]);
    }

    #[test]
    fn a_manifest_covers_its_range_once() {
        let holds = |objects: &[(i64, i64, bool)]| {
            let object = |&(base, end, exists)| ListedObject {
                offsets: Offset(base)..Offset(end),
                exists,
            };
            manifest_whole(Offset(10)..Offset(30), &objects.iter().map(object).collect::<Vec<_>>()).is_ok()
        };
        assert!(holds(&[(0, 5, false), (5, 20, true), (20, 30, true)]));
        assert!(!holds(&[(5, 20, false), (20, 30, true)]), "missing");
        assert!(!holds(&[(11, 30, true)]), "begins late");
        assert!(!holds(&[(5, 20, true), (21, 30, true)]), "a gap");
        assert!(!holds(&[(5, 20, true), (19, 30, true)]), "an overlap");
        assert!(!holds(&[(5, 20, true)]), "ends early");
    }
}
