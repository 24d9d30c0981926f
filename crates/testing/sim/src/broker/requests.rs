//! Requests from a broker to the controller. They take time, sometimes very long.

use klamm_hosting::view_of;
use klamm_replication::{AlterAttempt, AlterOutcome, AlterPartition, ReplaceReason};
use klamm_types::{BrokerEpoch, LeaderEpoch, NodeId, PartitionEpoch};

use super::hosted::{Here, LOOKS, Process};
use crate::plan::{MS, Time};
use crate::world::{AtProcess, AtReplica, SimEvent, World};

/// The attempt number of requests whose reply is ignored.
pub const UNANSWERED: AlterAttempt = AlterAttempt(u64::MAX);

impl World {
    pub fn report_damage(&mut self, here: &Here<'_>) {
        self.note_indispensable(here.broker, here.partition..here.partition + 1);
        let at = self.request_arrives(here);
        let damage = SimEvent::Damage {
            replica_id: here.replica_id(),
            life: self.brokers[here.broker].life,
            epoch: here.host.broker_epoch,
        };
        self.at(at, damage);
    }

    /// When a request that is sent now reaches the controller.
    fn request_arrives(&mut self, here: &Here<'_>) -> Time {
        let delay = self.rng.delay(600, 60 * MS);
        self.held_up_until(here.broker, self.now + delay)
    }

    pub fn ask_for_isr(&mut self, here: &mut Here<'_>, asked: AlterPartition) {
        let at = self.request_arrives(here);
        here.own.alter = Some(asked.attempt);
        let unknown = AtReplica::AlterAnswer {
            attempt: asked.attempt,
            outcome: AlterOutcome::Unknown,
        };
        let timeout = self.now + self.rng.between(20 * MS, 60 * MS);
        self.tell_replica(here.replica_id(), timeout, unknown);
        // Some requests arrive long after the leader has given up waiting, and are decided anyway.
        let late = self.rng.per_mille(150);
        let at = if late {
            at.max(self.now + self.rng.between(MS, 300 * MS))
        } else {
            at
        };
        self.send_alter(here, asked, at);
    }

    /// The leader proposes an ISR without itself.
    pub fn ask_to_be_replaced(&mut self, here: &Here<'_>, leader_epoch: LeaderEpoch, reason: ReplaceReason) {
        let at = self.request_arrives(here);
        let me = self.brokers[here.broker].node;
        let Some(view) = &here.own.view else {
            return;
        };
        if let Some(isr) = view.successors(me, reason) {
            self.send_alter(here, replacement((leader_epoch, view.partition_epoch), isr), at);
        }
    }

    /// Checks whether a write has hung for too long. The check doesn't use the disk itself.
    pub fn look_at_worker(&mut self, index: usize, process: &mut Process) {
        let at = self.now + LOOKS.interval.as_micros() as Time;
        self.tell_process(index, at, AtProcess::Look);
        let Process { host, hosted } = process;
        let now = host.moment(self.now);
        let since = self.brokers[index].hangs.as_ref().map(|hangs| host.moment(hangs.since));
        if host
            .judge
            .held_up(now, self.plan.setup.lag_time_max, &[since])
            .is_empty()
        {
            return;
        }
        self.say_of(index, format_args!("is held up by its disk"));
        for (&partition, own) in hosted {
            let here = Here {
                broker: index,
                partition,
                host,
                own,
            };
            self.ask_for_a_lead_elsewhere(&here);
        }
    }

    fn ask_for_a_lead_elsewhere(&mut self, here: &Here<'_>) {
        let broker = &self.brokers[here.broker];
        let partition = self.controller.partition(here.partition);
        let state = broker.image.partition(partition.topic, partition.number);
        let view = state
            .zip(here.own.view.as_ref())
            .map(|(state, known)| view_of(&broker.image, state, known.settings));
        let Some(view) = view.filter(|view| view.leader == Some(broker.node)) else {
            return;
        };
        if let Some(isr) = view.isr_without(broker.node) {
            self.counts.stalls += 1;
            let delay = self.rng.delay(600, 60 * MS);
            let at = self.held_up_until(here.broker, self.now + delay);
            self.send_alter(here, replacement((view.leader_epoch, view.partition_epoch), isr), at);
        }
    }

    fn send_alter(&mut self, here: &Here<'_>, asked: AlterPartition, at: Time) {
        let alter = SimEvent::Alter {
            replica_id: here.replica_id(),
            life: self.brokers[here.broker].life,
            epoch: here.host.broker_epoch,
            asked: Box::new(asked),
        };
        self.at(at, alter);
    }
}

fn replacement(
    (leader_epoch, partition_epoch): (LeaderEpoch, PartitionEpoch),
    isr: Vec<(NodeId, BrokerEpoch)>,
) -> AlterPartition {
    AlterPartition {
        attempt: UNANSWERED,
        leader_epoch,
        partition_epoch,
        isr,
        lost_data: Vec::new(),
    }
}
