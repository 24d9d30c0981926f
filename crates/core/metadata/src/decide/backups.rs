//! The state of backups. One broker takes restore points in numbered rounds, and only the latest round may commit one.

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{BackupState, BackupVerification, BrokenPoints, NoOp};
use klamm_metadata_records::requests::update_backup_request::Update;
use klamm_metadata_records::requests::{UpdateBackupReply, UpdateBackupRequest};
use klamm_types::ErrorCode;

use super::overlay::{Overlay, Refusal, error_fields, truncated};
use super::tiers::{KEY_BYTES_MAX, begin_on_empty_bucket};
use super::writers;
use crate::config::BACKUP_MAX_LOSS;
use crate::feature::VERIFIED_BACKUPS_LEVEL;

const PROBLEM_BYTES_MAX: usize = 1000;
/// A verification names only so many damaged objects.
pub const DAMAGE_LINES_MAX: usize = 20;

pub(super) fn update_backup(overlay: &mut Overlay, request: &UpdateBackupRequest) -> UpdateBackupReply {
    let outcome = match &request.update {
        Some(Update::Findings(found)) => writers::inspect(overlay, found),
        Some(Update::Reclaim(reclaim)) => {
            writers::reclaim(overlay, reclaim);
            Ok(())
        }
        _ => update(overlay, request),
    };
    let (error_code, error_message) = error_fields(&outcome);
    UpdateBackupReply {
        writers: overlay.image().backup().writers.clone(),
        error_code,
        error_message,
        requests: match request.update {
            Some(Update::RequestVerification(_)) => overlay.image().backup().verification_requests,
            _ => overlay.image().backup().requests,
        },
    }
}

fn update(overlay: &mut Overlay, request: &UpdateBackupRequest) -> Result<(), Refusal> {
    if let Some(
        Update::OldestRound(_) | Update::Verification(_) | Update::RequestVerification(_) | Update::ResetGeneration(_),
    ) = request.update
        && let Some(text) = overlay
            .image()
            .lacks_level(VERIFIED_BACKUPS_LEVEL, "verifications and resets")
    {
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, text));
    }
    if let Some(Update::ResetGeneration(lost)) = &request.update {
        // A repeated request must not give up the new generation too.
        if overlay.image().generation().is_some_and(|own| own.id.0[..] == lost[..]) {
            begin_on_empty_bucket(overlay);
            forget_after_recovery(overlay);
        }
        return Ok(());
    }
    if overlay.image().backup_config().is_none() {
        let text = format!("Backups are off. Set the cluster setting {BACKUP_MAX_LOSS} to turn them on.");
        return Err(Refusal::new(ErrorCode::PolicyViolation, text));
    }
    note_backups(overlay);
    let mut state = overlay.image().backup().clone();
    let is_current = |round| (round, request.broker) == (state.round, state.broker);
    match &request.update {
        // The sender relies on a committed entry, which proves that this controller still leads.
        Some(Update::BeginRound(round)) if is_current(*round) => overlay.write(Record::NoOp(NoOp {})),
        Some(Update::BeginRound(round)) if state.round.checked_add(1) == Some(*round) => {
            (state.round, state.broker) = (*round, request.broker);
        }
        Some(Update::Commit(point)) if !(1..=KEY_BYTES_MAX).contains(&point.key.len()) => {
            let text = "the restore point's key is empty or too long";
            return Err(Refusal::new(ErrorCode::InvalidRequest, text));
        }
        Some(Update::Commit(point)) if overlay.image().last_restore_point() == Some(point) => {}
        Some(Update::Commit(point)) if is_current(point.round) && point.is_partial => {
            (state.partial, state.bytes_uploaded, state.bytes_left) = (Some(point.clone()), 0, 0);
        }
        Some(Update::Commit(point)) if is_current(point.round) => {
            (state.newest, state.partial) = (Some(point.clone()), None);
            (state.problem, state.bytes_uploaded, state.bytes_left) = (String::new(), 0, 0);
        }
        Some(Update::BeginRound(_) | Update::Commit(_)) => {
            let text = format!("broker {} has begun round {}", state.broker, state.round);
            return Err(Refusal::new(ErrorCode::InvalidUpdateVersion, text));
        }
        Some(Update::Report(progress)) => {
            state.problem = truncated(&progress.problem, PROBLEM_BYTES_MAX);
            (state.bytes_uploaded, state.bytes_left) = (progress.bytes_uploaded, progress.bytes_left);
        }
        Some(Update::RequestPoint(_)) => state.requests = state.requests.saturating_add(1),
        Some(Update::OldestRound(round)) => state.oldest_round = state.oldest_round.max(state.round.min(*round)),
        Some(Update::Verification(verification)) => state.verification = Some(bounded(verification.clone())),
        Some(Update::RequestVerification(_)) => {
            state.verification_requests = state.verification_requests.saturating_add(1);
        }
        Some(Update::Audit(audit)) => state.broken = bounded_runs(&audit.broken),
        Some(Update::ResetGeneration(_) | Update::Findings(_) | Update::Reclaim(_)) | None => {
            return Err(Refusal::new(ErrorCode::InvalidRequest, "the update is unknown"));
        }
    }
    store(overlay, state);
    Ok(())
}

fn bounded_runs(runs: &[BrokenPoints]) -> Vec<BrokenPoints> {
    let bounded = runs.iter().take(DAMAGE_LINES_MAX).map(|run| BrokenPoints {
        problem: truncated(&run.problem, PROBLEM_BYTES_MAX),
        ..run.clone()
    });
    bounded.collect()
}

fn bounded(mut verification: BackupVerification) -> BackupVerification {
    let of_pass = verification.pass.as_mut().map(|pass| &mut pass.damage);
    for lines in of_pass.into_iter().chain([&mut verification.damage]) {
        lines.truncate(DAMAGE_LINES_MAX);
        lines
            .iter_mut()
            .for_each(|line| *line = truncated(line, PROBLEM_BYTES_MAX));
    }
    verification
}

/// Records when backups were turned on, so that the possible loss grows even if no broker ever begins a round.
pub fn note_backups(overlay: &mut Overlay) {
    let (is_on, state) = (overlay.image().backup_config().is_some(), overlay.image().backup());
    if is_on != (state.enabled_at_ms != 0) {
        let enabled_at_ms = if is_on { overlay.now().0 } else { 0 };
        let state = BackupState {
            enabled_at_ms,
            problem: String::new(),
            bytes_uploaded: 0,
            bytes_left: 0,
            ..state.clone()
        };
        store(overlay, state);
    }
}

/// The new generation has no restore point yet. Skipping a round fences the round that was in progress.
pub(super) fn forget_after_recovery(overlay: &mut Overlay) {
    let old = overlay.image().backup();
    if *old != BackupState::default() {
        let state = BackupState {
            round: old.round.saturating_add(1),
            broker: -1,
            requests: old.requests,
            broken: old.broken.clone(),
            verification_requests: old.verification_requests,
            ..BackupState::default()
        };
        store(overlay, state);
        note_backups(overlay);
    }
}

pub(super) fn store(overlay: &mut Overlay, state: BackupState) {
    if *overlay.image().backup() != state {
        overlay.write(Record::BackupState(state));
    }
}
