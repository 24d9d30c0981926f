//! Runs the broker's own replication throttles, and delivers their grants.

use klamm_hosting::Throttles;
use klamm_replication::{Event, Throttle, ThrottleUse};
use klamm_types::Moment;

use super::hosted::{Here, Host, ReplicaId};
use crate::plan::MS;
use crate::world::{AtProcess, AtReplica, World};

impl World {
    pub(super) fn use_throttle(&mut self, here: &mut Here<'_>, throttle: Throttle, message: ThrottleUse) {
        let id = here.own.named.id;
        self.update_throttles(here.broker, here.host, |throttles, now| {
            throttles.handle(now, id, throttle, message)
        });
    }

    /// Applies `change`, sends the grants that are due, and sets the timer for the next grant.
    pub(super) fn update_throttles(
        &mut self,
        broker: usize,
        host: &mut Host,
        change: impl FnOnce(&mut Throttles, Moment),
    ) {
        let now = host.moment(self.now);
        change(&mut host.throttles, now);
        if host.throttles.waiting() == 0 {
            return;
        }
        host.throttles
            .set_space(0, if self.brokers[broker].is_full { 0 } else { u64::MAX });
        // Some grants are smaller than a batch.
        let bytes_max = if self.rng.per_mille(200) { 1 } else { 6_000 };
        for (id, grant) in host.throttles.grant(now, bytes_max) {
            let partition = self.controller.number_of(id);
            let at = self.now + self.rng.delay(100, 10 * MS);
            let granted = AtReplica::Event(Box::new(Event::ThrottleGranted(grant)));
            self.tell_replica(ReplicaId { broker, partition }, at, granted);
        }
        host.grant_at.take_if(|at| *at <= self.now);
        let due = host
            .throttles
            .next_deadline()
            .map(|due| host.time_of(due).max(self.now + 50));
        if let Some(due) = due.filter(|&due| host.grant_at.is_none_or(|at| due < at)) {
            self.counts.throttle_waits += 1;
            host.grant_at = Some(due);
            self.tell_process(broker, due, AtProcess::Grant);
        }
    }
}
