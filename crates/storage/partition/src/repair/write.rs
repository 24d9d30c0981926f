//! Carries out a plan: writes the new segments with their transaction indexes, and has the log install them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use klamm_log::{AbortedLookup, ChangeError, DamagedSegment, Log, Rebuild, Replay};
use klamm_record::{Batch, EndTxnMarker, MarkerBatch, TxnResult};
use klamm_replication::repair::{KnownOutcomes, LostMarker, Outcomes};
use klamm_replication::{ProducerTable, Replica};
use klamm_types::{Offset, Timestamp};

use super::copy::{compaction_of, knows_producers};
use super::plan::{Origin, Plan, Situation};
use super::{Copied, GiveUp, Obstacle, Site, change, look};

type Markers = BTreeMap<Offset, LostMarker>;

/// The parts of the log that the writing needs, all from one moment.
struct Started {
    rebuild: Rebuild,
    aborted: AbortedLookup,
    /// The old transaction indexes wait for the next recovery anyway.
    is_unindexed: bool,
    /// The table at the log end, if it is known.
    producers: Option<ProducerTable>,
    /// The batches after the segments.
    later: Replay,
}

enum Part {
    Batch(Batch),
    Lost {
        offsets: Range<Offset>,
        may_hold_markers: bool,
    },
}

pub(super) fn carry_out(
    site: &mut impl Site,
    situation: &Situation,
    plan: &Plan,
    give_up: GiveUp,
) -> Result<(), Obstacle> {
    let (offsets, planned) = (plan.offsets.clone(), situation.compaction);
    let started = change(site, move |replica, log| {
        (compaction_of(log) == planned)
            .then(|| start(replica, log, offsets))
            .transpose()
    });
    let mut started = started?.ok_or(Obstacle::Changed)?;
    if !site.has_room(started.rebuild.size_bytes()) {
        return Err(Obstacle::NoRoom(started.rebuild.size_bytes()));
    }
    // The transactions in a segment are only known once the earlier segments can be read.
    let is_earlier = |other: &DamagedSegment| other.offsets.start < plan.offsets.start;
    if give_up.is_preview && situation.damaged.iter().any(is_earlier) {
        return Ok(());
    }
    let mut keeps_index = !started.rebuild.has_wrong_aborts();
    let mut markers = Markers::new();
    if plan
        .pieces
        .iter()
        .any(|(_, origin)| *origin == Origin::Lost { may_hold_markers: true })
    {
        let known = started.known_outcomes();
        keeps_index &= known.is_some();
        let producers = producers_at(site, plan.offsets.start)?;
        markers = started.lost_markers(site, situation, plan, Outcomes::new(&producers, known, give_up.assumed))?;
    }
    if give_up.is_preview {
        return Ok(());
    }
    let must_derive = !keeps_index && !started.is_unindexed;
    let mut producers = must_derive
        .then(|| producers_at(site, plan.offsets.start))
        .transpose()?;
    let (mut aborted, mut abort_markers, now) = (Vec::new(), BTreeSet::new(), site.now());
    walk(site, situation, plan, &mut started.rebuild, |rebuild, part| {
        for batch in batches_for(part, rebuild, &markers)? {
            aborted.extend(producers.as_mut().and_then(|table| table.replay(&batch, now)));
            if EndTxnMarker::from_batch(&batch).is_some_and(|marker| marker.result == TxnResult::Abort) {
                abort_markers.insert(batch.base_offset());
            }
            rebuild.push(&batch)?;
        }
        Ok(())
    })?;
    if keeps_index && !started.is_unindexed {
        aborted = started.aborted.ended_below(started.rebuild.offsets().end)?;
        // The source may have let a marker expire.
        aborted.retain(|entry| abort_markers.contains(&entry.last_offset));
    }
    let mut rebuilt = started.rebuild.finish((!started.is_unindexed).then_some(&aborted))?;
    rebuilt.compacted_to = plan.compaction.compacted_to;
    rebuilt.recopy_offset = plan.compaction.recopy_offset;
    change(site, |_, log| log.install(rebuilt))?
        .then_some(())
        .ok_or(Obstacle::Changed)
}

fn start(replica: &Replica, log: &mut Log, offsets: Range<Offset>) -> Result<Started, ChangeError> {
    let rebuild = log.start_rebuild(offsets)?;
    let Range { start, end } = rebuild.offsets();
    Ok(Started {
        rebuild,
        aborted: log.aborted(start),
        is_unindexed: log.aborted_from().is_some_and(|from| from < end),
        producers: knows_producers(replica, log).then(|| replica.producers().clone()),
        later: log.replay(end),
    })
}

impl Started {
    fn known_outcomes(&self) -> Option<KnownOutcomes> {
        let producers = self.producers.as_ref().filter(|_| !self.rebuild.has_wrong_aborts())?;
        Some(KnownOutcomes::new(
            &self.aborted.ended_below(producers.end()).ok()?,
            producers,
        ))
    }

    fn lost_markers(
        &mut self,
        site: &mut impl Site,
        situation: &Situation,
        plan: &Plan,
        mut outcomes: Outcomes,
    ) -> Result<Markers, Obstacle> {
        walk(site, situation, plan, &mut self.rebuild, |_, part| {
            match part {
                Part::Batch(batch) => outcomes.batch(&batch),
                Part::Lost {
                    offsets,
                    may_hold_markers: true,
                } => outcomes.lose(offsets),
                Part::Lost { .. } => {}
            }
            Ok(())
        })?;
        // If later damage hides a commit marker, an additional one does no harm.
        while !outcomes.is_settled()
            && let Some(Ok(batch)) = self.later.next()
        {
            outcomes.batch(&batch);
        }
        Ok(outcomes.finish()?)
    }
}

/// The producer state at the start of a segment. Without a snapshot, this reads all earlier segments.
fn producers_at(site: &mut impl Site, offset: Offset) -> Result<ProducerTable, Obstacle> {
    let (snapshot, mut replay) = look(site, move |_, log| log.producer_state_at(offset))??;
    let mut table = match snapshot.map(|snapshot| ProducerTable::decode(&snapshot.bytes)) {
        Some(Ok(table)) => table,
        Some(Err(_)) => {
            replay = look(site, |_, log| log.replay_all())?;
            ProducerTable::new(replay.begins_at())
        }
        None => ProducerTable::new(replay.begins_at()),
    };
    let now = site.now();
    while replay.begins_at() < offset {
        let batch = replay
            .next()
            .filter(|_| !site.is_cancelled())
            .ok_or(Obstacle::Changed)??;
        table.replay(&batch, now);
    }
    Ok(table)
}

/// Visits the content of the new segments in order.
fn walk(
    site: &mut impl Site,
    situation: &Situation,
    plan: &Plan,
    rebuild: &mut Rebuild,
    mut visit: impl FnMut(&mut Rebuild, Part) -> Result<(), Obstacle>,
) -> Result<(), Obstacle> {
    let Range { start: mut next, end } = rebuild.offsets();
    while next < end {
        let piece = plan
            .pieces
            .get(plan.pieces.partition_point(|(offsets, _)| offsets.end <= next));
        let batches = match piece.filter(|(offsets, _)| offsets.start <= next) {
            _ if site.is_cancelled() => return Err(Obstacle::Changed),
            None => vec![rebuild.read_old(next)?],
            Some(&(ref offsets, Origin::Lost { may_hold_markers })) => {
                visit(
                    rebuild,
                    Part::Lost {
                        offsets: offsets.clone(),
                        may_hold_markers,
                    },
                )?;
                next = offsets.end;
                continue;
            }
            Some(&(ref offsets, Origin::Copy(source, planned, wanted))) => {
                match situation.fetch(
                    site,
                    source,
                    next..offsets.end.min(rebuild.boundary_after(next)),
                    wanted,
                ) {
                    Copied::Batches(batches, state) if state == planned => batches,
                    Copied::Batches(..) => return Err(Obstacle::Changed),
                    _ => return Err(Obstacle::Unavailable(source)),
                }
            }
        };
        for batch in batches {
            next = batch.next_offset();
            visit(rebuild, Part::Batch(batch))?;
        }
    }
    Ok(())
}

/// Lost offsets become placeholders, as after a compaction, and markers.
fn batches_for(part: Part, rebuild: &Rebuild, markers: &Markers) -> Result<Vec<Batch>, Obstacle> {
    let mut rest = match part {
        Part::Batch(batch) => return Ok(vec![batch]),
        Part::Lost { offsets, .. } => offsets,
    };
    let mut batches = Vec::new();
    while !rest.is_empty() {
        let leader_epoch = rebuild.epoch_at(rest.start);
        let batch = match markers.range(rest.clone()).next() {
            Some((&base_offset, lost)) if base_offset == rest.start => {
                let marker = MarkerBatch {
                    marker: EndTxnMarker {
                        result: lost.result,
                        coordinator_epoch: 0,
                    },
                    producer_id: lost.producer,
                    producer_epoch: lost.epoch,
                    // A later time would mislead searches by time, and postpone retention.
                    timestamp: rebuild.latest_timestamp().max(Timestamp(0)),
                    base_offset,
                    leader_epoch,
                };
                marker.build().ok()
            }
            marker => {
                let end = marker
                    .map_or(rest.end, |(&offset, _)| offset)
                    .min(rebuild.boundary_after(rest.start));
                Batch::filler(
                    rest.start,
                    Offset((end.0 - 1).min(rest.start.0 + i64::from(i32::MAX))),
                    leader_epoch,
                )
            }
        };
        let batch = batch.ok_or(Obstacle::Changed)?;
        rest.start = batch.next_offset();
        batches.push(batch);
    }
    Ok(batches)
}
