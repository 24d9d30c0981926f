//! Once the faults have ended, the operator takes the remaining steps of the runbooks.

use klamm_metadata::config::RECOVERY_HOLD;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{
    OperatorElectRequest, OperatorElection, RestoreTopicRequest, UnregisterBrokerRequest,
};
use klamm_types::Offset;

use crate::metadata::{TOPIC, set_cluster};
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

    /// Any other partition must find its leader without an operator.
    fn may_need_forced_election(&self, partition: usize) -> bool {
        let may_have_no_log =
            self.controller.recovered_image().is_some() && self.ledgers[partition].committed_end() == Offset(0);
        may_have_no_log || self.has_lost_by_permission(partition)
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
