//! Delays replies about topics, settings, users and ACLs until every live broker has applied the change. Clients
//! may then ask any broker: they expect that a topic created through one can be used through the others, that a deleted
//! topic is gone everywhere, that a topic created again under the same name is the new one, and that a new user can log
//! in.
//!
//! The wait is limited: a slow broker only delays the reply.

use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_types::Moment;

use super::active_controller::decided;
use super::sessions::Sessions;
use super::{Effect, RequestId, Step};

/// A reply to send once its entry is applied.
#[derive(Debug)]
pub(super) struct Answer {
    pub id: RequestId,
    pub reply: Reply,
    /// Until when it may wait for the brokers; `None` if it does not wait for them.
    pub held_until: Option<Moment>,
}

#[derive(Debug, Default)]
pub(super) struct TakeUp {
    parked: Vec<Parked>,
}

#[derive(Debug)]
struct Parked {
    answer: Answer,
    applied_index: u64,
}

impl TakeUp {
    /// Sends the reply, or keeps it until all live brokers have applied the entry with this index.
    pub fn park(&mut self, step: &mut Step<'_>, sessions: &Sessions, answer: Answer, applied_index: u64) {
        let parked = Parked { answer, applied_index };
        // If too many replies wait, this one is sent early, so that the limit holds.
        if parked.is_due(step, sessions) || self.parked.len() >= step.settings.requests_max {
            parked.send(step);
        } else {
            self.parked.push(parked);
        }
    }

    /// Sends every reply whose wait is over.
    pub fn release(&mut self, step: &mut Step<'_>, sessions: &Sessions) {
        let due = self.parked.extract_if(.., |parked| parked.is_due(step, sessions));
        for parked in due.collect::<Vec<_>>() {
            parked.send(step);
        }
    }

    /// Sends all replies: what was decided and applied stays valid when leadership is lost.
    pub fn release_all(&mut self, step: &mut Step<'_>) {
        for parked in self.parked.drain(..) {
            parked.send(step);
        }
    }

    pub fn abandon(&mut self, id: RequestId) {
        self.parked.retain(|parked| parked.answer.id != id);
    }
}

impl Parked {
    /// A broker that has been fenced since is not waited for.
    fn is_due(&self, step: &Step<'_>, sessions: &Sessions) -> bool {
        let Some(held_until) = self.answer.held_until else {
            return true;
        };
        let mut live = step.image.brokers().iter().filter(|(_, broker)| !broker.fenced);
        held_until <= step.now.moment || live.all(|(&id, _)| sessions.has_taken_up(id, self.applied_index))
    }

    fn send(self, step: &mut Step<'_>) {
        let Answer { id, reply, .. } = self.answer;
        let reply = decided(reply, self.applied_index);
        step.effects.push(Effect::Reply { id, reply });
    }
}

/// Whether the request changed something that clients may read back from any broker.
pub(super) fn is_read_back(request: &Request, reply: &Reply) -> bool {
    match (request, reply) {
        (Request::CreateTopics(asked), Reply::CreateTopics(reply)) => {
            !asked.validate_only && reply.topics.iter().any(|topic| topic.error_code == 0)
        }
        (Request::DeleteTopics(_), Reply::DeleteTopics(reply)) => {
            reply.topics.iter().any(|topic| topic.error_code == 0)
        }
        (_, Reply::RestoreTopic(reply)) => reply.error_code == 0,
        (_, Reply::PurgeTopics(reply)) => reply.error_code == 0,
        (Request::CreatePartitions(asked), Reply::CreatePartitions(reply)) => {
            !asked.validate_only && reply.results.iter().any(|topic| topic.error_code == 0)
        }
        (Request::IncrementalAlterConfigs(asked), Reply::IncrementalAlterConfigs(reply)) => {
            !asked.validate_only && reply.resources.iter().any(|resource| resource.error_code == 0)
        }
        (Request::UpdateFeatures(asked), Reply::UpdateFeatures(reply)) => !asked.validate_only && reply.error_code == 0,
        (_, Reply::AlterUserScramCredentials(reply)) => reply.results.iter().any(|user| user.error_code == 0),
        (_, Reply::CreateAccessRules(reply)) => reply.results.iter().any(|rule| rule.error_code == 0),
        (_, Reply::DeleteAccessRules(reply)) => reply.results.iter().any(|deleted| !deleted.rules.is_empty()),
        (Request::AlterClientQuotas(asked), Reply::AlterClientQuotas(reply)) => {
            !asked.validate_only && reply.results.iter().any(|entry| entry.error_code == 0)
        }
        (_, Reply::AlterReassignments(reply)) => reply.partitions.iter().any(|result| result.error_code == 0),
        (_, Reply::UnregisterBroker(reply)) => reply.error_code == 0,
        (_, Reply::SetUp(reply)) => reply.error_code == 0,
        (Request::AlterMirror(asked), Reply::AlterMirror(reply)) => !asked.validate_only && reply.error_code == 0,
        (_, Reply::AlterDirectories(reply)) => reply.partitions.iter().any(|result| result.error_code == 0),
        _ => false,
    }
}
