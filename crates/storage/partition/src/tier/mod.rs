//! Connects a leader's replica with the [writer](klamm_tiering::writer) of its tier: describes the log, builds data
//! objects from it, and turns the state that an object records back into the replica's terms.

mod build;
#[cfg(test)]
mod tests;

use klamm_log::{Bookmark, Log};
use klamm_replication::{ProducerTable, Replica, Role, TierState};
use klamm_tiering::writer::{LogView, Span};
use klamm_tiering::{Manifest, ProducerState};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{LeaderEpoch, Offset};

pub use build::{BuildJob, start_build};

/// The log above `tiered_end`. `None` unless the replica leads in this epoch.
pub fn log_view(
    (replica, log): (&Replica, &Log),
    epoch: LeaderEpoch,
    tiered_end: Offset,
    bookmark: &mut Bookmark,
) -> Option<LogView> {
    if !leads(replica, epoch) {
        return None;
    }
    let spans = log.segment_parts(tiered_end, bookmark).into_iter().map(|part| Span {
        base: part.offsets.start,
        end: part.offsets.end,
        bytes: part.bytes,
        newest_time: part.newest_time,
    });
    let mut segments: Vec<Span> = spans.collect();
    if is_planted(Bug::CountBytesTwice) {
        let counted: u64 = segments.iter().map(|span| span.bytes).sum();
        if let Some(last) = segments.last_mut() {
            last.bytes += log.size_bytes().saturating_sub(counted);
        }
    }
    let is_stale = replica.tier().is_some_and(|tier| tier.is_stale);
    let epochs = replica
        .epochs()
        .iter()
        .take_while(|entry| is_stale && entry.start < replica.log_end());
    Some(LogView {
        log_start: replica.log_start().into(),
        local_start: log.log_start_offset(),
        last_stable_offset: replica.last_stable_offset(),
        high_watermark: replica.high_watermark().into(),
        recopy_offset: replica.recopy_offset(),
        open_segment: log.open_segment_base(),
        tiered_end,
        segments,
        epochs: epochs.map(|entry| (entry.epoch, entry.start)).collect(),
    })
}

/// The state at the manifest's end. `producers` comes from [`Manifest::last_object`]; without it, every producer is
/// forgotten, as after its expiration.
pub fn tier_state(manifest: &Manifest, producers: Option<&ProducerState>) -> TierState {
    let table = producers.and_then(|state| ProducerTable::decode(&state.snapshot).ok());
    let open = producers.iter().flat_map(|state| &state.open);
    TierState {
        end: manifest.end,
        epochs: manifest.epochs.clone(),
        producers: table.unwrap_or_else(|| ProducerTable::new(manifest.end)),
        outcomes: open.map(|open| (open.producer_id, open.result)).collect(),
    }
}

fn leads(replica: &Replica, epoch: LeaderEpoch) -> bool {
    matches!(replica.role(), Role::Leader { leader_epoch } if leader_epoch == epoch)
}
