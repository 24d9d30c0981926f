//! A running broker registers again after a quorum recovery, or after an operator has unregistered it.

use klamm_metadata_records::requests::LastRun;
use klamm_partition::RecoveredReplica;

use super::hosted::Process;
use crate::world::{AtProcess, World};

impl World {
    /// The controller has refused a session. Like a real broker, this one reports its logs only once its roles have ended.
    pub(super) fn register_again(&mut self, index: usize, process: &mut Process) {
        let (broker, host) = (&mut self.brokers[index], &mut process.host);
        let registered = broker.image.broker(broker.node).map(|registered| registered.epoch);
        if !host.is_registered || registered == Some(host.broker_epoch) {
            return;
        }
        host.is_registered = false;
        host.short_logs.clear();
        broker.last_run = LastRun::DiedSameBoot;
        let mut earlier = std::mem::take(&mut host.recovered);
        for own in process.hosted.values() {
            let is_own =
                |(drive, replica): &(usize, RecoveredReplica)| (*drive, replica.partition) == (own.drive, own.named.id);
            let position = earlier.iter().position(is_own);
            let before = position.map(|position| earlier.swap_remove(position).1);
            let claimed = own.replica.claimed_log();
            let of_segments = own.log.last_epoch().filter(|_| own.log.log_end_offset() == claimed.end);
            let last_epoch = of_segments.unwrap_or(claimed.last_epoch);
            let highest = before.as_ref().map_or(last_epoch, |before| before.highest_leader_epoch);
            let replica = RecoveredReplica {
                partition: own.named.id,
                damage: None,
                is_unopened: false,
                highest_leader_epoch: highest.max(last_epoch),
                last_epoch,
                endorsed_epoch: claimed.endorsed_epoch,
                log_end_offset: claimed.end,
                unflushed: before.is_some_and(|before| before.unflushed),
            };
            host.recovered.push((own.drive, replica));
        }
        earlier.retain(|(drive, replica)| {
            replica.damage.is_some() || host.found.contains_key(&(*drive, replica.partition))
        });
        host.recovered.extend(earlier);
        self.break_connections(index, None);
        self.tell_process(index, self.now, AtProcess::RegisterAgain);
    }
}
