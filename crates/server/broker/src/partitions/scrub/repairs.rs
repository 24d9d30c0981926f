//! The repair thread of a data directory: takes one damaged replica at a time, and tries again until the replica is whole.

use std::time::{Duration, Instant};

use klamm_partition::repair::{Attempt, GiveUp, Obstacle, Source, repair};
use klamm_types::TopicPartition;

use super::Place;
use super::sources::Sources;
use crate::partitions::state::scrubbing::GiveUpOrder;

const DELAY_MIN: Duration = Duration::from_millis(50);
const DELAY_MAX: Duration = Duration::from_secs(5);
/// Attempts that keep failing take about one part in this many of the time, because each may copy much.
const TIME_PARTS: u32 = 10;

pub(super) fn run(place: &Place) {
    let scrubbing = &place.directory.scrubbing;
    loop {
        let mut state = scrubbing.state.lock();
        if scrubbing.is_ending() {
            return;
        }
        if let Some(GiveUpOrder {
            partition,
            order,
            reply,
        }) = state.orders.pop_front()
        {
            drop(state);
            // The operator may have stopped waiting.
            let _ = reply.send(give_up(place, partition, order));
            continue;
        }
        match state.repairs.iter().map(|(&partition, due)| (due.at, partition)).min() {
            Some((at, partition)) if at <= Instant::now() => {
                drop(state);
                // The status keeps the outcome.
                let _ = attempt(place, partition, None);
            }
            Some((at, _)) => drop(scrubbing.changed.wait_until(&mut state, at)),
            None => scrubbing.changed.wait(&mut state),
        }
    }
}

/// Repeats the order while the log or a source is changing, as they do right after another replica has given up.
fn give_up(place: &Place, partition: TopicPartition, order: GiveUp) -> Result<Vec<Attempt>, Obstacle> {
    let (deadline, mut done) = (Instant::now() + DELAY_MAX, Vec::new());
    loop {
        let outcome = attempt(place, partition, Some(order));
        let is_changing = match &outcome {
            Ok(attempts) => attempts.iter().any(|one| {
                matches!(
                    one.outcome,
                    Err(Obstacle::Changed | Obstacle::Unavailable(Source::Replica(_)))
                )
            }),
            Err(obstacle) => *obstacle == Obstacle::Changed,
        };
        if !is_changing || Instant::now() >= deadline || place.directory.scrubbing.is_ending() {
            return outcome.map(|last| [done, last].concat());
        }
        done.extend(
            outcome
                .into_iter()
                .flatten()
                .filter(|one| one.outcome.is_ok() && !order.is_preview),
        );
        std::thread::sleep(DELAY_MIN);
    }
}

fn attempt(place: &Place, partition: TopicPartition, order: Option<GiveUp>) -> Result<Vec<Attempt>, Obstacle> {
    let (scrubbing, began) = (&place.directory.scrubbing, Instant::now());
    if order.is_some_and(|order| order.is_preview) {
        return repair(&mut Sources::new(place, partition), order);
    }
    let mut state = scrubbing.state.lock();
    let due = state.repair_of(partition);
    (due.is_repairing, due.has_news) = (true, false);
    let mut remaining = due.attempts.clone();
    drop(state);
    let outcome = repair(&mut Sources::new(place, partition), order);
    if let Ok(attempts) = &outcome {
        attempts
            .iter()
            .for_each(|attempt| report(place, partition, attempt, &remaining));
        remaining = attempts
            .iter()
            .filter(|attempt| attempt.outcome.is_err())
            .cloned()
            .collect();
    }
    let is_intact = outcome.as_ref().is_ok_and(Vec::is_empty);
    let is_gone = outcome.is_err() && !place.hosts(partition);
    let mut state = scrubbing.state.lock();
    let due = state.repair_of(partition);
    if is_gone || (is_intact && !due.has_news) {
        state.repairs.remove(&partition);
        return outcome;
    }
    // After a success, one more attempt shows whether the repair has met further damage.
    due.is_repairing = outcome.is_ok() && remaining.is_empty();
    due.delay = match due.delay * 2 {
        _ if due.is_repairing => DELAY_MIN,
        doubled if doubled < DELAY_MAX => doubled.max(DELAY_MIN),
        _ => DELAY_MAX.max(began.elapsed() * TIME_PARTS),
    };
    due.at = Instant::now() + due.delay;
    due.attempts = remaining;
    outcome
}

/// Counts and logs what has changed since the previous attempts.
fn report(place: &Place, partition: TopicPartition, attempt: &Attempt, previous: &[Attempt]) {
    let before = previous.iter().find(|before| before.segment == attempt.segment);
    let (partition, segment) = (place.name(partition), attempt.segment.0);
    let is_done = attempt.outcome.is_ok();
    let lost: u64 = attempt.lost.iter().map(|lost| lost.end.0.abs_diff(lost.start.0)).sum();
    let damaged: Vec<_> = attempt
        .damaged
        .iter()
        .take(10)
        .map(|one| one.start.0..one.end.0)
        .collect();
    match &attempt.outcome {
        Ok(()) if lost == 0 => tracing::warn!(
            partition,
            segment,
            ?damaged,
            "repaired a damaged segment; check the disk"
        ),
        Ok(()) => tracing::warn!(
            partition,
            segment,
            ?damaged,
            lost,
            "gave up damaged offsets, as an operator has ordered"
        ),
        Err(_) if before.is_some_and(|before| before.outcome == attempt.outcome) => {}
        Err(obstacle @ (Obstacle::Changed | Obstacle::LostEnd | Obstacle::Unavailable(_))) => {
            tracing::warn!(partition, segment, ?damaged, %obstacle, "a damaged segment waits for its repair");
        }
        Err(obstacle) => {
            tracing::error!(partition, segment, ?damaged, %obstacle, "a damaged segment cannot be repaired")
        }
    }
    let (metrics, progress) = (
        &place.shared.metrics,
        &mut place.directory.scrubbing.state.lock().progress,
    );
    for (counter, total, count) in [
        (
            &metrics.damaged_segments_found,
            &mut progress.segments_found,
            u64::from(before.is_none()),
        ),
        (
            &metrics.segments_repaired,
            &mut progress.segments_repaired,
            u64::from(is_done && lost == 0),
        ),
        (
            &metrics.offsets_given_up,
            &mut progress.offsets_given_up,
            if is_done { lost } else { 0 },
        ),
    ] {
        counter.add(count);
        *total += count;
    }
}
