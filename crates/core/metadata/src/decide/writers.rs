//! Decides whether another cluster writes under this cluster's generation, as a clone or a rolled-back node does.
//!
//! A broker lists the bucket first and reports afterwards, so the metadata include every healthy upload that the broker
//! has seen. A conflict counts only once it is committed, so a deposed controller cannot raise a false alarm.
//!
//! A copy repeats the original's epochs and rounds. The quorum therefore also issues *stamps*: rising numbers, each for
//! one *writer*, which is the random id of a broker's process.

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{BucketConflict, BucketWriters, WriterStamp};
use klamm_metadata_records::requests::{BucketFindings, FoundTierObject, ReclaimBucket};
use klamm_types::ErrorCode;
use klamm_types::planted::{Bug, is_planted};

use super::leadership::read_partition;
use super::overlay::{Overlay, Refusal};
use super::{backups, tiers};
use crate::Image;
use crate::feature::INTEGRITY_LEVEL;

/// The metadata remember this many writers. Every stamp follows a listing, so older stamps have been checked.
const WRITERS_MAX: usize = 32;

impl Image {
    /// Set while the bucket has a second writer. The cluster then deletes nothing there.
    pub fn bucket_conflict(&self) -> Option<&BucketConflict> {
        self.backup().writers.as_ref()?.conflict.as_ref()
    }

    pub fn issues_stamps(&self) -> bool {
        self.lacks_level(INTEGRITY_LEVEL, "stamps").is_none()
    }

    /// The conflict that these findings begin or worsen. Only the active controller's answer is reliable.
    pub fn new_bucket_conflict(&self, found: &BucketFindings) -> Option<BucketConflict> {
        let known = self.bucket_conflict();
        if known.is_some_and(|known| known.is_stale) || is_planted(Bug::IgnoreSecondWriter) {
            return None;
        }
        let writers = self.backup().writers.clone().unwrap_or_default();
        let foreign = Vec::from_iter(found.stamps.iter().filter(|stamp| !is_issued(&writers, stamp)));
        let is_ours = |stamp: &&WriterStamp| writers.latest.iter().any(|own| own.writer == stamp.writer);
        let (evidence, is_stale) = if found.is_reclaimed {
            ("another copy of this cluster has reclaimed the bucket".to_owned(), true)
        } else if foreign.iter().any(is_ours) {
            (
                "a broker kept writing after this cluster's disks were copied".to_owned(),
                true,
            )
        } else if known.is_some() {
            return None;
        } else if !foreign.is_empty() || found.has_rival {
            // A process that was writing first may well be the original, whose disks must not fill up.
            (
                "a writer that this quorum never admitted has used the bucket".to_owned(),
                !found.has_written,
            )
        } else {
            (self.unissued_number(found)?, !found.has_written)
        };
        // Two running sides may both have taken the latest round.
        let round = self.backup().round.saturating_sub(u64::from(found.has_written));
        Some(BucketConflict {
            is_stale,
            evidence,
            common_round: known.map_or(round, |known| known.common_round),
        })
    }

    fn unissued_number(&self, found: &BucketFindings) -> Option<String> {
        let granted = self.backup().round;
        if found.round > granted {
            return Some(format!(
                "the bucket has restore point {}, but this quorum's last round is {granted}",
                found.round
            ));
        }
        let object = found.objects.iter().find(|object| self.is_unissued(object))?;
        let key = super::overlay::truncated(&object.key, tiers::KEY_BYTES_MAX);
        Some(format!(
            "this quorum never issued the leader epoch or the revision of {key}"
        ))
    }

    /// Whether no leader of this cluster can have written the object, as far as this image knows.
    pub fn is_unissued(&self, object: &FoundTierObject) -> bool {
        let Ok(key) = read_partition(&object.topic_id, object.partition) else {
            return false;
        };
        // A manifest precedes its pointer by one revision. The revisions of a disabled tier, whose keys sort before the
        // current manifest, were counted separately.
        let folder = object.key.trim_end_matches(|letter| letter != '/');
        let skips_revision = self.tier_pointer(key).is_some_and(|pointer| {
            let is_later = pointer.manifest.starts_with(folder) && *object.key > *pointer.manifest;
            is_later && object.revision > pointer.revision.saturating_add(1)
        });
        let state = self.partition(key.topic, key.partition);
        skips_revision || state.is_some_and(|state| object.leader_epoch > state.leader_epoch.0)
    }
}

/// Whether this quorum has issued the stamp.
pub fn is_issued(writers: &BucketWriters, stamp: &WriterStamp) -> bool {
    let covers = |own: &WriterStamp| own.writer == stamp.writer && stamp.number <= own.number;
    stamp.number <= writers.forgotten || writers.latest.iter().any(covers)
}

/// Tells an operator what has happened, and how to go on.
pub fn explain_conflict(conflict: &BucketConflict) -> String {
    let consequence = if conflict.is_stale {
        "This cluster runs on a clone or an old snapshot of its disks, so it neither writes to the bucket nor deletes there"
    } else {
        "This cluster keeps writing to the bucket, but deletes nothing there"
    };
    format!(
        "the bucket has a second writer: {}. {consequence}. Stop all copies of the cluster but one, and run `klamm bucket \
         reclaim` if that one reports this problem",
        conflict.evidence
    )
}

/// Records a conflict, and issues a stamp unless this cluster is stale.
pub(super) fn inspect(overlay: &mut Overlay, found: &BucketFindings) -> Result<(), Refusal> {
    let image = overlay.image();
    if image
        .generation()
        .is_none_or(|own| own.id.0[..] != found.generation[..])
    {
        let text = "the request does not name the cluster's current generation";
        return Err(Refusal::new(ErrorCode::InconsistentClusterId, text));
    }
    let mut state = image.backup().clone();
    if let Some(conflict) = image.new_bucket_conflict(found) {
        state.writers.get_or_insert_default().conflict = Some(conflict);
    }
    if let Some(writer) = found.stamp_for.filter(|_| image.issues_stamps()) {
        issue(state.writers.get_or_insert_default(), writer);
    }
    backups::store(overlay, state);
    Ok(())
}

fn issue(writers: &mut BucketWriters, writer: u64) {
    if writers.conflict.as_ref().is_some_and(|conflict| conflict.is_stale) {
        return;
    }
    let number = writers.latest.last().map_or(1, |last| last.number.saturating_add(1));
    writers.latest.retain(|stamp| stamp.writer != writer);
    writers.latest.push(WriterStamp { writer, number });
    if writers.latest.len() > WRITERS_MAX {
        writers.forgotten = writers.latest.remove(0).number;
    }
}

/// Continues this cluster's own history in a new generation. A repeated request changes nothing.
pub(super) fn reclaim(overlay: &mut Overlay, request: &ReclaimBucket) {
    let image = overlay.image();
    if image.bucket_conflict().is_none()
        || image
            .generation()
            .is_none_or(|own| own.id.0[..] != request.generation[..])
    {
        return;
    }
    // The number of a restore point must not name one of the other history.
    let mut state = image.backup().clone();
    state.round = state.round.max(request.round);
    overlay.write(Record::BackupState(state));
    tiers::begin_after_conflict(overlay);
    backups::forget_after_recovery(overlay);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_issued_stamp_stays_known_and_no_later_one_is() {
        let mut writers = BucketWriters::default();
        let stamps = Vec::from_iter((1..=200).map(|number| WriterStamp {
            writer: number % 2 * number,
            number,
        }));
        for (count, stamp) in stamps.iter().enumerate() {
            let known = Vec::from_iter(stamps.iter().copied().filter(|stamp| is_issued(&writers, stamp)));
            assert_eq!(known, stamps[..count]);
            issue(&mut writers, stamp.writer);
        }
        assert_eq!(writers.latest.len(), WRITERS_MAX);
        assert!(!is_issued(&writers, &WriterStamp { writer: 2, number: 199 }));
    }
}
