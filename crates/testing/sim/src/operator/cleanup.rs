//! Once the faults have ended, the operator takes the remaining steps of the runbooks.

use klamm_metadata::config::RECOVERY_HOLD;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{
    OperatorElectRequest, OperatorElection, RestoreTopicRequest, UnregisterBrokerRequest,
};
use klamm_types::Offset;

use crate::metadata::{TOPIC, set_cluster};
use crate::plan::MS;
use crate::world::World;

impl World {
    pub fn clean_up_after_operator(&mut self) {
        let image = self.controller.image().clone();
        let remaining = self.remaining_nodes();
        if self.has_operator_requests() || !remaining.iter().all(|&node| image.is_alive(node)) {
            return;
        }
        if let Some(lost) = image.unreported_brokers().first() {
            self.send_request(Request::UnregisterBroker(UnregisterBrokerRequest { broker: lost.0 }));
        } else if self.has_forgotten_tier() {
            return self.set_tiering(true);
        } else if image.has_recovery_hold() {
            return self.send_request(set_cluster(RECOVERY_HOLD, "false"));
        }
        if self.controller.is_deleted(0) {
            self.send_request(Request::RestoreTopic(RestoreTopicRequest {
                topic_id: id_bytes(self.controller.partition(0).topic.as_bytes()),
                name: TOPIC.to_owned(),
                force: true,
            }));
        }
        for partition in 0..self.ledgers.len() {
            let Some(state) = self.controller.state(partition).cloned() else {
                continue;
            };
            if state.target().iter().any(|&node| image.broker(node).is_none()) {
                self.ask_to_reassign(partition, Some(&remaining[..state.target().len()]));
            } else if state.leader.is_none() && self.may_need_forced_election(partition) {
                self.force_election(partition);
            }
        }
    }

    /// Once all brokers are back, the operator accepts a loss where the last electable replica is gone.
    pub fn elect_in_stranded_partitions(&mut self) {
        let is_due = self.healed_at.is_some_and(|at| self.now > at + 1_000 * MS) && !self.has_operator_requests();
        if let Some(gone) = self.leaver.filter(|&leaver| is_due && self.brokers[leaver].is_gone) {
            self.note_indispensable(gone, 0..self.ledgers.len());
        }
        for partition in self.controller.stranded.clone().into_keys().filter(|_| is_due) {
            if self
                .controller
                .state(partition)
                .is_some_and(|state| state.leader.is_none())
            {
                let end = self.checks().surviving_end(partition);
                self.controller.surviving_ends.insert(partition, end);
                self.force_election(partition);
            }
        }
    }

    /// Any other partition must find its leader without an operator.
    fn may_need_forced_election(&mut self, partition: usize) -> bool {
        let may_have_no_log =
            self.controller.recovered_image().is_some() && self.ledgers[partition].committed_end() == Offset(0);
        may_have_no_log || self.checks().is_loss_pending(partition)
    }

    fn force_election(&mut self, partition: usize) {
        let known = self.controller.partition(partition);
        let elections = vec![OperatorElection {
            topic_id: id_bytes(known.topic.as_bytes()),
            partition: known.number.0,
            leader: -1,
        }];
        self.send_request(Request::OperatorElect(OperatorElectRequest { elections }));
    }
}
