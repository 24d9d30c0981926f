//! From the decision about a transaction to its end: a marker in each partition, asked for until it is written. Also
//! what time does to transactional ids.

use std::time::Duration;

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, Moment, ProducerEpoch, ProducerId};

use super::draft::{Draft, Entry, Progress};
use super::partitions::contains;
use super::{Effect, MarkerAnswer, MarkersAnswered, Partitions, Settings, State, Transaction, TransactionVersion};
use crate::batch::{Marker, Outcome};
use crate::shard::At;

/// Aborts the open transaction with an epoch that its producer doesn't have. `last_epoch` names the producer that may
/// go on afterwards, if any.
pub fn fence(draft: &mut Draft<'_>, last_epoch: ProducerEpoch) {
    if let Some(transaction) = &mut draft.entry.transaction {
        transaction.producer.epoch.0 = transaction.producer.epoch.0.saturating_add(1);
        transaction.last_epoch = last_epoch;
        // Its marker has a higher epoch than its batches.
        transaction.transaction_version = TransactionVersion::V2;
    }
    prepare(draft, Outcome::Abort);
}

/// Decides the outcome. Markers are written once this is committed.
pub fn prepare(draft: &mut Draft<'_>, outcome: Outcome) {
    let now = draft.ground.at.wall.0;
    let Some(transaction) = &mut draft.entry.transaction else {
        return;
    };
    transaction.state = match outcome {
        Outcome::Commit => State::PrepareCommit,
        Outcome::Abort => State::PrepareAbort,
    };
    transaction.updated_ms = now;
    let partitions = transaction.partitions.clone();
    if partitions.is_empty() {
        return complete(draft);
    }
    draft.entry.progress.left = partitions.clone();
    ask_for_markers(draft, partitions);
}

fn ask_for_markers(draft: &mut Draft<'_>, partitions: Partitions) {
    let Some(transaction) = &draft.entry.transaction else {
        return;
    };
    let effect = Effect::WriteMarkers {
        id: draft.id.to_owned(),
        marker: Marker {
            producer: transaction.producer,
            coordinator_epoch: draft.ground.coordinator_epoch,
            outcome: match transaction.state {
                State::PrepareCommit => Outcome::Commit,
                _ => Outcome::Abort,
            },
        },
        transaction_version: transaction.transaction_version,
        partitions,
        started_ms: transaction.started_ms,
    };
    draft.effect(effect);
}

/// Leaders have answered.
pub fn answered(draft: &mut Draft<'_>, answers: &MarkersAnswered) {
    let expects =
        |transaction: &Transaction| transaction.state.is_prepared() && transaction.producer == answers.producer;
    if !draft.entry.transaction.as_ref().is_some_and(expects) {
        return;
    }
    let retry_at = draft.ground.at.moment + draft.ground.settings.marker_pause;
    let progress = &mut draft.entry.progress;
    for (topic, partition, answer) in &answers.partitions {
        match answer {
            // A leader that knows a later epoch has seen the end of this transaction.
            MarkerAnswer::Written | MarkerAnswer::Deleted | MarkerAnswer::Failed(ErrorCode::InvalidProducerEpoch) => {
                remove(&mut progress.left, topic, *partition);
                remove(&mut progress.again, topic, *partition);
            }
            MarkerAnswer::Failed(_) if is_planted(Bug::LoseMarker) => remove(&mut progress.left, topic, *partition),
            MarkerAnswer::Failed(_) if contains(&progress.left, topic, *partition) => {
                let of_topic = progress.again.entry(topic.clone()).or_default();
                of_topic.insert(*partition);
                progress.again_at.get_or_insert(retry_at);
            }
            MarkerAnswer::Failed(_) => {}
        }
    }
    if progress.left.is_empty() {
        complete(draft);
    }
}

fn remove(partitions: &mut Partitions, topic: &str, partition: i32) {
    if let Some(of_topic) = partitions.get_mut(topic) {
        of_topic.remove(&partition);
        if of_topic.is_empty() {
            partitions.remove(topic);
        }
    }
}

fn complete(draft: &mut Draft<'_>) {
    let now = draft.ground.at.wall.0;
    let Some(transaction) = &mut draft.entry.transaction else {
        return;
    };
    transaction.state = match transaction.state {
        State::PrepareCommit => State::CompleteCommit,
        _ => State::CompleteAbort,
    };
    transaction.partitions.clear();
    transaction.updated_ms = now;
    if transaction.next_id != ProducerId::NONE {
        transaction.previous_id = transaction.producer.id;
        transaction.producer.id = std::mem::replace(&mut transaction.next_id, ProducerId::NONE);
        transaction.producer.epoch = ProducerEpoch(0);
    }
    let parked = std::mem::take(&mut draft.entry.progress.parked);
    draft.entry.progress = Progress {
        parked,
        ..Progress::default()
    };
    draft.resume();
}

/// A loaded transaction whose outcome is decided: nobody knows which markers were written.
pub fn start(transaction: &Transaction, at: At) -> Progress {
    if transaction.state.is_prepared() {
        Progress {
            connection: None,
            left: transaction.partitions.clone(),
            again: transaction.partitions.clone(),
            again_at: Some(at.moment),
            parked: Vec::new(),
        }
    } else {
        Progress::default()
    }
}

pub fn tick(draft: &mut Draft<'_>) {
    let at = draft.ground.at;
    let (late, parked) = std::mem::take(&mut draft.entry.progress.parked)
        .into_iter()
        .partition(|parked| parked.until <= at.moment);
    draft.entry.progress.parked = parked;
    let late: Vec<super::call::Parked> = late;
    for parked in late {
        let reply = parked.what.refusal(ErrorCode::ConcurrentTransactions);
        draft.reply(parked.call, reply);
    }
    let Some(transaction) = &draft.entry.transaction else {
        return;
    };
    let is_over_time = draft.entry.due.is_some_and(|due| due <= at.moment);
    let progress = &mut draft.entry.progress;
    if transaction.state.is_prepared() {
        if progress.left.is_empty() {
            complete(draft);
        } else if progress.again_at.take_if(|due| *due <= at.moment).is_some() {
            let again = std::mem::take(&mut progress.again);
            ask_for_markers(draft, again);
        }
    } else if is_over_time && transaction.state.is_over() {
        draft.entry.transaction = None;
    } else if is_over_time {
        fence(draft, ProducerEpoch::NONE);
    }
}

/// The wall time from which a transaction or an idle id may last so long.
fn limit(transaction: &Transaction, settings: &Settings) -> Option<(i64, Duration)> {
    match transaction.state {
        State::Empty | State::CompleteCommit | State::CompleteAbort => {
            Some((transaction.updated_ms, settings.id_expiration))
        }
        State::Ongoing => Some((transaction.started_ms, millis(i64::from(transaction.timeout_ms)))),
        State::PrepareEpochFence => Some((0, Duration::ZERO)),
        State::PrepareCommit | State::PrepareAbort => None,
    }
}

fn millis(number: i64) -> Duration {
    Duration::from_millis(u64::try_from(number).unwrap_or(0))
}

/// [`Entry::due`] once the id is in this state.
pub fn due(before: &Entry, transaction: Option<&Transaction>, settings: &Settings, at: At) -> Option<Moment> {
    let (since, lasts) = limit(transaction?, settings)?;
    let known = before.transaction.as_ref();
    if known.and_then(|known| limit(known, settings)) == Some((since, lasts)) {
        return before.due;
    }
    if at.pauses_expiry {
        return Some(at.moment + lasts);
    }
    let passed = millis(at.wall.0.saturating_sub(since));
    Some(at.moment + lasts.saturating_sub(passed))
}

/// When the id needs a tick.
pub fn deadline(entry: &Entry, at: At) -> Option<Moment> {
    let progress = &entry.progress;
    let parked = progress.parked.iter().map(|parked| parked.until).min();
    let transaction = entry.transaction.as_ref();
    let is_done = transaction.is_some_and(|transaction| transaction.state.is_prepared()) && progress.left.is_empty();
    let done = is_done.then_some(at.moment);
    [parked, entry.due, progress.again_at, done].into_iter().flatten().min()
}
