//! Recovers the logs of stopped replicas in a running process, and tries again to open logs that could not be opened.

use klamm_partition::Shortfall;
use klamm_replication::{Event, IoFault, LogReport};
use klamm_types::BrokerEpoch;

use super::{Here, Process, ReplicaId};
use crate::metadata::{report_log, report_stop};
use crate::plan::MS;
use crate::world::{AtProcess, World};

impl World {
    pub(super) fn reopen(&mut self, here: &mut Here<'_>) -> Event {
        let own = &mut *here.own;
        let event = own.data.reopen(
            &own.named,
            &mut own.log,
            Shortfall::of(&own.replica),
            self.wall(here.broker),
        );
        if matches!(event, Event::Reopened(Some(_))) {
            self.counts.reopened_logs += 1;
            own.checked = own.log.log_start_offset();
            own.stores_log_start = false;
            let end = own.log.log_end_offset();
            let files = self.files(here.replica_id());
            (files.written, files.flushed) = (end, files.flushed.max(end));
        }
        event
    }

    pub(super) fn report_stop(&mut self, replica_id: ReplicaId, epoch: BrokerEpoch, fault: IoFault) {
        let id = self.controller.partition(replica_id.partition).id();
        let request = report_stop(self.brokers[replica_id.broker].node, epoch, id, fault);
        let delay = self.rng.delay(600, 60 * MS);
        self.tell_controller(replica_id.broker, delay, request);
    }

    pub(super) fn report_log(&mut self, here: &Here<'_>, report: LogReport) {
        let request = report_log(
            self.brokers[here.broker].node,
            here.host.broker_epoch,
            here.own.named.id,
            report,
        );
        let delay = self.rng.delay(600, 60 * MS);
        self.tell_controller(here.broker, delay, request);
    }

    pub(super) fn host_later(&mut self, replica_id: ReplicaId, fault: IoFault) {
        let retry = AtProcess::HostAgain(replica_id.partition, fault);
        self.tell_process(replica_id.broker, self.now + 60 * MS, retry);
    }

    pub(super) fn host_again(&mut self, replica_id: ReplicaId, process: &mut Process, fault: IoFault) {
        let ReplicaId { broker, partition } = replica_id;
        if !process.host.unopened.contains(&partition) {
            return;
        }
        let orders = process
            .host
            .roster
            .host_again(self.controller.partition(partition).id());
        match orders.filter(|_| {
            !process.host.waiting.contains_key(&partition) && !process.host.renaming.contains_key(&partition)
        }) {
            Some(orders) => {
                self.report_stop(replica_id, process.host.broker_epoch, fault);
                self.carry_out_all(broker, process, orders);
            }
            None => self.host_later(replica_id, fault),
        }
    }
}
