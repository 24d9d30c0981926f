//! Credit for catching up, granted to one partition after another within the broker's rate limit.

use std::sync::Arc;
use std::time::Instant;

use klamm_replication::Event;

use crate::pace::turns::{Due, Turns};
use crate::partitions::state::shared::{Grantee, Shared};

/// Queues a partition for credit. When its turn comes, its core gets `CreditPaced`.
pub(crate) fn wait_for_turn(shared: &Arc<Shared>, grantee: Grantee, bytes: u64) {
    take_turns(shared, |turns, now| turns.add(grantee, bytes, now));
}

fn take_turns(shared: &Arc<Shared>, change: impl FnOnce(&mut Turns<Grantee>, Instant) -> Due<Grantee>) {
    let due = change(&mut shared.credit_turns.lock(), Instant::now());
    let events = due.now.into_iter().map(|((partition, subscription), bytes)| {
        shared.metrics.catch_up_bytes.add(bytes);
        (partition, Event::CreditPaced { subscription, bytes })
    });
    shared.workers.send_events(events, None, None);
    if let Some(pause) = due.come_back_in {
        shared.after(pause, |shared| take_turns(shared, Turns::come_back));
    }
}
