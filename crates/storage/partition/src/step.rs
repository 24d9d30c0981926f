//! One step of a replica: gives its core an event, and has the resulting effects performed in order.

use std::collections::VecDeque;

use klamm_log::Log;
use klamm_replication::{Effect, Event};

/// What surrounds a replica's core.
pub trait Shell {
    /// Gives an event to the core, which appends the new effects to the queued effects.
    fn decide(&mut self, event: Event, effects: &mut Vec<Effect>);

    /// Performs an effect. Returns the event that answers it, if there is one at once; other answers arrive as events
    /// of their own.
    fn perform(&mut self, effect: Effect) -> Option<Event>;
}

/// Gives an event to the core, and performs all resulting effects. `effects` is empty before and after; it is kept to
/// save allocations.
pub fn step(shell: &mut impl Shell, event: Event, effects: &mut Vec<Effect>) {
    shell.decide(event, effects);
    let mut pending = VecDeque::from(std::mem::take(effects));
    while let Some(effect) = pending.pop_front() {
        if let Some(answer) = shell.perform(effect) {
            // Both conversions keep the allocation.
            let mut queued = Vec::from(pending);
            shell.decide(answer, &mut queued);
            pending = queued.into();
        }
    }
    *effects = pending.into();
}

/// Replaces batches from a leader when the disk is too full for them: they count as a lost stream, so the leader
/// continues without this replica, which subscribes again when there is free space.
pub fn without_room(event: Event) -> Event {
    match event {
        Event::ReplicaBatches(message) if !message.batches.is_empty() => Event::StreamLost {
            leader: message.leader,
            subscription: message.subscription,
        },
        event => event,
    }
}

/// Has the core refuse an event's batches, as on a full disk, if the log cannot open its file. Their sender retries.
/// Returns the event, and whether it was changed.
pub fn admit(log: &Log, mut event: Event) -> (Event, bool) {
    let appends = match &event {
        Event::Produce(_) | Event::Mirror(_) => true,
        Event::ReplicaBatches(message) => !message.batches.is_empty(),
        _ => false,
    };
    if !appends || log.open_for_append() {
        return (event, false);
    }
    match &mut event {
        Event::Produce(produce) => produce.disk_full = true,
        Event::Mirror(write) => write.disk_full = true,
        _ => {}
    }
    (without_room(event), true)
}
