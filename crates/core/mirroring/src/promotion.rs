//! Decides when topics can be promoted without losing a record or a committed offset.
//!
//! A lag of zero proves nothing while producers write. The source's end offsets must stand still for a quiet period,
//! and must still be the same after the last copy of the group offsets. A promotion can't be undone, so one busy
//! partition refuses all topics of the request.
//!
//! Nothing here is stored. A new link task starts the checks again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata::mirror::{Link, MirroredPartition, Phase, SourceEpoch};
use klamm_record::Batch;
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{LeaderEpoch, Moment, Offset, PartitionId, TopicId, counted};

use crate::omission::{Kind, Omission, Weight};

/// The checks for one set of [`Candidates`].
#[derive(Clone, Debug)]
pub struct Promotion {
    waits: Waits,
    /// The first end offset that each source partition showed.
    ends: BTreeMap<(Arc<str>, PartitionId), Offset>,
    quiet_since: Option<Moment>,
    blocked_since: Option<Moment>,
    is_synced: bool,
}

/// Topics that are promoted together, with the revisions for the controller.
pub type Candidates = Vec<(TopicId, u64)>;

#[derive(Clone, Copy, Debug)]
pub struct Waits {
    /// How long the source's end offsets must stand still.
    pub quiet: Duration,
    /// How long the checks may keep failing. Waiting for the copy to catch up has no limit.
    pub blocked_max: Duration,
}

/// One partition on both clusters. The caller has checked the source's cluster id and topic id.
#[derive(Clone, Debug, PartialEq)]
pub struct Observed {
    pub topic: Arc<str>,
    pub partition: PartitionId,
    /// The local high watermark.
    pub copied: Offset,
    /// The source's high watermark.
    pub source_end: Offset,
    /// The source's last stable offset.
    pub source_stable: Offset,
    /// The start of an open transaction in the copy, if the source has deleted all its records. The last stable offset
    /// never lies below the log start, so it hides such a transaction.
    pub hidden_transaction: Option<Offset>,
    /// The source's OffsetForLeaderEpoch response for [`last_copied_epoch`]. `None` if there is no such epoch, or if
    /// the source cannot tell.
    pub epoch_end: Option<(LeaderEpoch, Offset)>,
    /// The partition in the local metadata.
    pub stored: MirroredPartition,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Observe again after a pause.
    Wait,
    /// Copy partition counts, settings and group offsets, then call [`Promotion::synced`] or [`Promotion::blocked`].
    Sync,
    Seal,
    Refuse(String),
}

/// The link's running promotions. The topics of one request entered the phase at the same time.
pub fn candidates(image: &Image, link: &Link) -> Vec<Candidates> {
    let mut requests = BTreeMap::<_, Candidates>::new();
    for topic in image.topics_of_mirror(&link.name) {
        if topic.phase == Phase::Promoting {
            let request = (!link.closing).then_some(topic.changed_at);
            requests.entry(request).or_default().push((topic.id, topic.revision));
        }
    }
    requests.into_values().collect()
}

/// Why a promotion needs the operator's consent. Other topics count only if the whole link is promoted.
pub fn refusal(link: &Link, promoted: &[String], omitted: &[Omission]) -> Option<String> {
    let counts = |item: &&Omission| {
        item.weight == Weight::Missing && (link.closing || item.kind != Kind::Topic || promoted.contains(&item.name))
    };
    let missing = omitted.iter().filter(counts);
    let Omission { kind, name, reason, .. } = missing.clone().min()?;
    // The controller truncates long messages, so the example comes last.
    Some(format!(
        "The mirror has {}, which its status lists and `--accept-omissions` accepts. The first is {} {name}: {reason}",
        counted(missing.count(), "omission"),
        kind.as_str()
    ))
}

/// The offset after the markers and placeholders that follow `offset` without a record in between.
pub fn past_markers(offset: Offset, batches: &[Batch]) -> Offset {
    let following = batches.iter().skip_while(|batch| batch.next_offset() <= offset);
    let markers = following.take_while(|batch| batch.header().attributes.is_control() || batch.records_count() == 0);
    markers.last().map_or(offset, Batch::next_offset)
}

/// The last known source epoch below `copied`. Recorded epochs may start beyond the local log.
pub fn last_copied_epoch(epochs: &[SourceEpoch], copied: Offset) -> Option<LeaderEpoch> {
    expected_epoch_end(epochs, copied).map(|(epoch, _)| epoch)
}

/// The last known epoch, and the offset that it must reach at the source. A gap after that epoch has no epoch.
fn expected_epoch_end(epochs: &[SourceEpoch], copied: Offset) -> Option<(LeaderEpoch, Offset)> {
    let index = epochs
        .iter()
        .rposition(|entry| entry.epoch >= 0 && entry.start_offset < copied.0)?;
    let end = epochs
        .get(index + 1)
        .map_or(copied, |next| Offset(next.start_offset).min(copied));
    Some((LeaderEpoch(epochs[index].epoch), end))
}

impl Observed {
    fn open_transaction(&self) -> Option<Offset> {
        if self.source_stable < self.source_end {
            return Some(self.source_stable);
        }
        // A copy that lags may only lack the marker.
        self.hidden_transaction.filter(|_| self.copied == self.source_end)
    }
}

impl Promotion {
    pub fn new(waits: Waits) -> Promotion {
        Promotion {
            waits,
            ends: BTreeMap::new(),
            quiet_since: None,
            blocked_since: None,
            is_synced: false,
        }
    }

    /// Takes a fresh observation of all partitions.
    pub fn observe(&mut self, now: Moment, partitions: &[Observed]) -> Step {
        if is_planted(Bug::PromoteAtZeroLag) && partitions.iter().all(|seen| seen.copied == seen.source_end) {
            return Step::Seal;
        }
        let was_synced = std::mem::take(&mut self.is_synced);
        for seen in partitions {
            let key = (Arc::clone(&seen.topic), seen.partition);
            let first = *self.ends.entry(key).or_insert(seen.source_end);
            if seen.source_end > first {
                return Step::Refuse(format!(
                    "Producers still write to {}-{} at the source: its end offset moved from {first} to {}. Stop them \
                     and promote again.",
                    seen.topic, seen.partition, seen.source_end
                ));
            }
        }
        if let Some(seen) = partitions.iter().find(|seen| self.may_have_diverged(seen)) {
            self.quiet_since = None;
            let cause = format!("the source's log of {}-{} was truncated", seen.topic, seen.partition);
            return self.blocked(now, &cause);
        }
        if now.since(*self.quiet_since.get_or_insert(now)) < self.waits.quiet {
            return Step::Wait;
        }
        if let Some((seen, start)) = partitions
            .iter()
            .find_map(|seen| Some((seen, seen.open_transaction()?)))
        {
            return Step::Refuse(format!(
                "A transaction is open in {}-{} at the source, from offset {}. Promote again after it has ended or \
                 timed out.",
                seen.topic, seen.partition, start
            ));
        }
        if partitions.iter().any(|seen| seen.copied < seen.source_end) {
            self.blocked_since = None;
            return Step::Wait;
        }
        // An image that lags behind the leader's first report has no epochs to compare.
        let is_unreported = |seen: &&Observed| {
            seen.copied > Offset(0) && seen.stored.source_epochs.is_empty() && seen.stored.caught_up_at.is_none()
        };
        if let Some(seen) = partitions.iter().find(is_unreported) {
            return self.blocked(
                now,
                &format!("the leader of {}-{} has not reported", seen.topic, seen.partition),
            );
        }
        if was_synced { Step::Seal } else { Step::Sync }
    }

    /// [`Step::Sync`] has succeeded. The next observation must start after this call.
    pub fn synced(&mut self) {
        self.is_synced = true;
    }

    /// An observation or a step has failed.
    pub fn blocked(&mut self, now: Moment, cause: &str) -> Step {
        self.is_synced = false;
        if now.since(*self.blocked_since.get_or_insert(now)) < self.waits.blocked_max {
            return Step::Wait;
        }
        Step::Refuse(format!(
            "The mirror could not confirm that nothing is missing (`klamm mirror failover` skips this check): {cause}"
        ))
    }

    /// A new source leader may briefly look like this, too. The partition's copier decides whether the copy has failed.
    fn may_have_diverged(&self, seen: &Observed) -> bool {
        let first = self.ends.get(&(Arc::clone(&seen.topic), seen.partition));
        first.is_some_and(|&first| seen.source_end < first)
            || seen.source_end < seen.copied
            || expected_epoch_end(&seen.stored.source_epochs, seen.copied).is_some_and(|(epoch, end)| {
                seen.epoch_end
                    .is_some_and(|(found, found_end)| found != epoch || found_end < end)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn promotion() -> Promotion {
        Promotion::new(Waits {
            quiet: Duration::from_micros(10),
            blocked_max: Duration::from_micros(100),
        })
    }

    fn seen(copied: i64, end: i64) -> [Observed; 1] {
        [Observed {
            topic: "orders".into(),
            partition: PartitionId(0),
            copied: Offset(copied),
            source_end: Offset(end),
            source_stable: Offset(end),
            hidden_transaction: None,
            epoch_end: Some((LeaderEpoch(4), Offset(end))),
            stored: MirroredPartition {
                source_epochs: vec![SourceEpoch {
                    epoch: 4,
                    start_offset: 0,
                }],
                ..Default::default()
            },
        }]
    }

    fn assert_refused(step: &Step, reason: &str) {
        assert!(matches!(step, Step::Refuse(text) if text.contains(reason)), "{step:?}");
    }

    #[test]
    fn sealing_needs_a_quiet_source_before_and_after_the_last_sync() {
        let mut promotion = promotion();
        assert_eq!(promotion.observe(Moment(0), &seen(7, 7)), Step::Wait);
        assert_eq!(promotion.observe(Moment(9), &seen(7, 7)), Step::Wait);
        assert_eq!(promotion.observe(Moment(10), &seen(7, 7)), Step::Sync);
        promotion.synced();
        assert_refused(&promotion.clone().observe(Moment(11), &seen(8, 8)), "from 7 to 8");
        assert_eq!(promotion.clone().observe(Moment(11), &seen(7, 7)), Step::Seal);
        // The group offsets may be outdated after an interruption.
        assert_eq!(promotion.blocked(Moment(11), "no leader"), Step::Wait);
        assert_eq!(promotion.observe(Moment(50), &seen(7, 7)), Step::Sync);
        assert_refused(&promotion.blocked(Moment(111), "no coordinator"), "no coordinator");
    }

    #[test]
    fn a_lagging_copy_may_take_any_time() {
        let mut promotion = promotion();
        for now in [0, 50, 5000] {
            assert_eq!(promotion.observe(Moment(now), &seen(3, 7)), Step::Wait);
            assert_eq!(promotion.blocked(Moment(now), "no leader"), Step::Wait);
        }
        assert_eq!(promotion.observe(Moment(5001), &seen(7, 7)), Step::Sync);
    }

    #[test]
    fn an_open_transaction_or_a_truncated_source_refuses() {
        let [mut open, mut hidden, mut rewritten, mut older, mut unreported] = std::array::from_fn(|_| seen(7, 7));
        open[0].source_stable = Offset(5);
        hidden[0].hidden_transaction = Some(Offset(3));
        rewritten[0].epoch_end = Some((LeaderEpoch(4), Offset(5)));
        older[0].epoch_end = Some((LeaderEpoch(3), Offset(7)));
        unreported[0].stored.source_epochs.clear();
        for (observed, reason) in [
            (open, "from offset 5"),
            (hidden, "from offset 3"),
            (rewritten, "truncated"),
            (older, "truncated"),
            (unreported, "has not reported"),
            (seen(7, 6), "truncated"),
        ] {
            let mut promotion = promotion();
            assert_eq!(promotion.observe(Moment(0), &observed), Step::Wait);
            assert_ne!(promotion.observe(Moment(10), &observed), Step::Sync);
            assert_refused(&promotion.observe(Moment(110), &observed), reason);
        }
    }

    #[test]
    fn a_source_without_epoch_lookups_is_judged_by_its_end_offsets() {
        let (mut promotion, mut observed) = (promotion(), seen(7, 7));
        observed[0].epoch_end = None;
        assert_eq!(promotion.observe(Moment(0), &observed), Step::Wait);
        assert_eq!(promotion.observe(Moment(10), &observed), Step::Sync);
    }

    #[test]
    fn only_missing_data_refuses_and_other_topics_count_only_for_the_whole_link() {
        let [part, whole] = [false, true].map(|closing| Link {
            closing,
            ..Link::default()
        });
        let mut omitted = vec![
            Kind::Group.warn("offsets", "perhaps hidden"),
            Kind::Setting.omit("segment.bytes", "too small"),
            Kind::Topic.missing("ours", "exists here"),
        ];
        assert_eq!(refusal(&part, &[], &omitted), None);
        assert!(refusal(&part, &["ours".to_owned()], &omitted).is_some());
        omitted.push(Kind::Group.missing("billing", "unreadable"));
        let [part, whole] = [part, whole].map(|link| refusal(&link, &[], &omitted).unwrap());
        assert!(part.contains("1 omission,") && part.ends_with("group billing: unreadable"));
        assert!(whole.contains("2 omissions,") && whole.ends_with("topic ours: exists here"));
    }

    #[test]
    fn epochs_without_copied_batches_do_not_count() {
        let epochs =
            [(-1, 0), (4, 5), (6, 9), (-1, 10)].map(|(epoch, start_offset)| SourceEpoch { epoch, start_offset });
        let last = [0, 5, 9, 10].map(|copied| last_copied_epoch(&epochs, Offset(copied)));
        assert_eq!(last, [None, None, Some(LeaderEpoch(4)), Some(LeaderEpoch(6))]);
        assert_eq!(
            expected_epoch_end(&epochs, Offset(20)),
            Some((LeaderEpoch(6), Offset(10)))
        );
    }
}
