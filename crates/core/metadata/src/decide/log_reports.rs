//! A replica stops after an I/O error, or reports where its log ends.
//!
//! ```text
//!   ISR or ELR ── stops ──► last known ELR, as stopped ── recovery finds the log whole ──► ELR
//! ```
//! The high watermark stands still while a partition has a last known ELR, so the replica misses no committed record.

use klamm_metadata_records::metadata::Cause;
use klamm_metadata_records::requests::LogReport;
use klamm_types::{LeaderEpoch, NodeId};

use super::leadership::{Draft, read_partition};
use super::objections;
use super::overlay::{Overlay, Refusal, Why};
use crate::image::{LogEnd, LogRequest, PartitionState};

/// What the last known ELR keeps of a replica that has stopped. A log that did not count before never starts to count.
pub(super) fn claim_of_stopped(state: &PartitionState, broker: NodeId) -> Option<LogEnd> {
    if state.is_complete(broker) {
        return Some(LogEnd::STOPPED);
    }
    let end = state.last_known_end(broker)?;
    Some(if end.is_missing() { end } else { LogEnd::OFFLINE })
}

pub(super) fn note_log(overlay: &mut Overlay, broker: NodeId, report: &LogReport) -> Result<(), Refusal> {
    let key = read_partition(&report.topic_id, report.partition)?;
    let image = overlay.image();
    let Some((topic, state)) = image.topic(key.topic).zip(image.partition(key.topic, key.partition)) else {
        return Ok(());
    };
    if state.leader_epoch != LeaderEpoch(report.leader_epoch) || report.log_end_offset < 0 {
        return Ok(());
    }
    let end = LogEnd::new(report.last_epoch, report.log_end_offset, report.endorsed_epoch);
    if report.objects {
        objections::hear(overlay, key, broker, end);
        return Ok(());
    }
    let Some(request) = image.log_request(topic, state, broker) else {
        return Ok(());
    };
    let mut draft = Draft::new(state);
    match request {
        LogRequest::Recovery if state.is_stopped(broker) => draft.recalled.push(broker),
        LogRequest::Recovery => {
            draft.disqualified.insert(broker, Some(end));
        }
        LogRequest::Confirmation(_) if report.contains_eligible_log => draft.contenders.push(broker),
        LogRequest::Confirmation(_) => draft.reported = Some((broker, Some(end))),
        LogRequest::Takeover if !report.overdue => return Ok(()),
        LogRequest::Election | LogRequest::Takeover => {
            draft.reported = (state.reported_end(broker) != Some(end)).then_some((broker, Some(end)));
            draft.reports_overdue = report.overdue && image.allows_unclean_election(&topic.name);
        }
    }
    overlay.write_draft(key, &draft, Why::new(Cause::LogReported, "").about(broker));
    Ok(())
}
