//! The leaders' reports on mirrored partitions. The last seal of a topic promotes it.

use std::collections::BTreeSet;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::requests::{MirrorPartitionReport, ReportMirrorReply, ReportMirrorRequest};
use klamm_metadata_records::uuid;
use klamm_types::{BrokerEpoch, ErrorCode, NodeId, Offset, PartitionId, Timestamp, TopicId, TopicPartition};

use super::{edit_partition, fail_partition, invalid, next_phase, partitions_of, result};
use crate::decide::overlay::{Overlay, Refusal, error_fields};
use crate::feature::SAFEGUARDS_LEVEL;
use crate::mirror::{ABORTED_LISTED_MAX, MirroredPartition, Phase, SOURCE_EPOCHS_MAX, Seal, Skip};

pub(in crate::decide) fn report(overlay: &mut Overlay, request: &ReportMirrorRequest) -> ReportMirrorReply {
    let broker = NodeId(request.broker);
    let sender = overlay.check_broker_epoch(broker, BrokerEpoch(request.broker_epoch));
    let mut partitions = Vec::new();
    if sender.is_ok() {
        let mut topics = BTreeSet::new();
        for report in &request.partitions {
            partitions.push(result(&accept(overlay, broker, report)));
            topics.extend(TopicId::from_slice(&report.topic_id));
        }
        for topic in topics {
            promote_if_sealed(overlay, topic);
        }
    }
    let (error_code, error_message) = error_fields(&sender);
    ReportMirrorReply {
        error_code,
        error_message,
        partitions,
    }
}

fn accept(overlay: &mut Overlay, broker: NodeId, report: &MirrorPartitionReport) -> Result<(), Refusal> {
    let key = TopicPartition {
        topic: TopicId(uuid("topic_id", &report.topic_id)?),
        partition: PartitionId(report.partition),
    };
    let image = overlay.image();
    let (Some(phase), Some(state)) = (image.mirror_phase(key.topic), image.partition(key.topic, key.partition)) else {
        return Err(Refusal::new(
            ErrorCode::UnknownTopicOrPartition,
            "The partition is not mirrored.",
        ));
    };
    if state.leader != Some(broker) || state.leader_epoch.0 != report.leader_epoch {
        return Err(Refusal::new(ErrorCode::FencedLeaderEpoch, ""));
    }
    match (phase, &report.seal) {
        (Phase::Copying | Phase::Promoting, Some(_)) => return Err(invalid("The topic is not being sealed.")),
        (Phase::Copying | Phase::Promoting, None) => {
            if !report
                .source_epochs
                .is_sorted_by(|a, b| a.start_offset < b.start_offset)
            {
                return Err(invalid("The start offsets of the source epochs must increase."));
            }
            let keeps_skips = image.metadata_level() >= SAFEGUARDS_LEVEL;
            edit_partition(overlay, key, |state| {
                note_progress(state, report);
                if keeps_skips && skipped_end(report.skipped) >= skipped_end(state.skipped) {
                    state.skipped = report.skipped;
                }
            });
            if let Some(cause) = &report.failure {
                fail_partition(overlay, key, cause);
            }
        }
        (Phase::Sealing, Some(seal)) => edit_partition(overlay, key, |state| state.seal = Some(bounded(seal))),
        (Phase::Sealing, None) | (Phase::Promoted, _) => {}
    }
    Ok(())
}

/// A report that timed out may arrive after a later one, and must not erase that report's epochs.
fn has_newer_epochs(state: &MirroredPartition, report: &MirrorPartitionReport) -> bool {
    let (Some(stored), Some(reported)) = (state.source_epochs.last(), report.source_epochs.last()) else {
        return true;
    };
    // An epoch is reported before its records are appended. If a skip then drops them, the next epoch begins lower.
    let is_later_epoch = (0..reported.epoch).contains(&stored.epoch);
    let predates_skip = reported.epoch < stored.epoch && skipped_end(report.skipped) < skipped_end(state.skipped);
    is_later_epoch || (reported.start_offset >= stored.start_offset && !predates_skip)
}

fn skipped_end(skipped: Option<Skip>) -> Option<i64> {
    skipped.map(|skipped| skipped.end_offset)
}

fn note_progress(state: &mut MirroredPartition, report: &MirrorPartitionReport) {
    if let Some(first) = report.source_epochs.first()
        && has_newer_epochs(state, report)
    {
        let epochs = &mut state.source_epochs;
        epochs.retain(|known| known.start_offset < first.start_offset);
        epochs.extend_from_slice(&report.source_epochs);
        epochs.drain(..epochs.len().saturating_sub(SOURCE_EPOCHS_MAX));
    }
    // The latest report wins, so that a leader with a wrong clock does no lasting harm.
    state.caught_up_at = report.caught_up_at_ms.map(Timestamp).or(state.caught_up_at);
    state.source_end = report.source_end_offset.map(Offset).or(state.source_end);
    state.source_recopy_offset = report.source_recopy_offset.map(Offset).or(state.source_recopy_offset);
}

fn bounded(seal: &Seal) -> Seal {
    let listed = u32::try_from(seal.aborted.len()).unwrap_or(u32::MAX);
    Seal {
        copied_end_offset: seal.copied_end_offset,
        aborted: seal.aborted.iter().take(ABORTED_LISTED_MAX).copied().collect(),
        aborted_count: seal.aborted_count.max(listed),
    }
}

fn promote_if_sealed(overlay: &mut Overlay, id: TopicId) {
    if let Some(topic) = overlay.image().mirrored_topic(id)
        && topic.phase == Phase::Sealing
        && partitions_of(overlay.image(), id).all(|key| topic.partition(key.partition).seal.is_some())
    {
        let promoted = next_phase(overlay, topic, Phase::Promoted);
        overlay.write(Record::MirrorTopic(promoted));
    }
}
