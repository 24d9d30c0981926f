//! Finds the group's coordinator, and passes each response to the part of the core that waits for it. Any broker can
//! name the coordinator, and is asked again when it has moved or does not answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_types::{ErrorCode, Moment, NodeId};

use super::goodbye::Goodbye;
use super::types::refused;
use super::{Call, Core, Effect, Response, Subscription, TopicSummary};
use crate::consumer::error::{CommitError, GroupError};
use crate::error::RequestError;
use crate::net::backoff::Backoff;

pub(super) type Outcome = Result<Response, Arc<RequestError>>;

#[derive(Debug)]
pub(super) struct Coordinator {
    node: Option<NodeId>,
    asked: Option<u64>,
    retry_at: Moment,
    /// Reset only when the coordinator has served a request, not when it was found.
    backoff: Backoff,
    /// The send times of the unanswered requests.
    sent: BTreeMap<u64, Moment>,
}

impl Coordinator {
    pub fn new(backoff: Backoff) -> Coordinator {
        Coordinator {
            node: None,
            asked: None,
            retry_at: Moment::default(),
            backoff,
            sent: BTreeMap::new(),
        }
    }

    pub fn node(&self) -> Option<NodeId> {
        self.node
    }

    pub fn waits_for(&self, id: u64) -> bool {
        self.asked == Some(id)
    }

    pub fn sent(&mut self, now: Moment, id: u64) {
        self.sent.insert(id, now);
    }

    /// When the oldest unanswered request was sent.
    pub fn silent_since(&self) -> Option<Moment> {
        self.sent.first_key_value().map(|(_, sent)| *sent)
    }

    /// Records a response. It does not count if it came from an earlier coordinator.
    pub fn answered(&mut self, id: u64, outcome: Result<&Response, &Arc<RequestError>>) {
        let asked = self.sent.remove(&id).is_some();
        if asked && outcome.is_ok_and(has_served) {
            self.backoff.reset();
        }
    }
}

/// Whether this response shows that the coordinator works.
fn has_served(answer: &Response) -> bool {
    let code = match answer {
        Response::Joined(answer) => answer.code,
        Response::Synced { code, .. }
        | Response::Heartbeat(code)
        | Response::Left(code)
        | Response::Offsets { code, .. } => *code,
        Response::ConsumerHeartbeat(answer) => answer.code,
        Response::Committed(parts) => return parts.iter().all(|(_, code)| *code == ErrorCode::None),
        Response::Coordinator { .. } | Response::Topics(_) => return false,
    };
    matches!(
        code,
        ErrorCode::None | ErrorCode::MemberIdRequired | ErrorCode::RebalanceInProgress
    )
}

/// Whether this code means that the coordinator has moved or is not available.
pub(super) fn is_elsewhere(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable)
}

impl Core {
    pub(super) fn look_for_coordinator(&mut self, now: Moment) {
        let member = self.subscription.is_some() && !self.idle && self.failure.is_none();
        let needed = member || !self.commits.is_empty() || !self.questions.is_empty() || !self.goodbyes.is_empty();
        if !needed || self.coordinator.node.is_some() || self.coordinator.asked.is_some() {
            return;
        }
        if self.coordinator.retry_at > now {
            return self.wake_at(self.coordinator.retry_at);
        }
        self.coordinator.asked = Some(self.send(now, None, Call::FindCoordinator));
    }

    pub(super) fn found_coordinator(&mut self, now: Moment, code: ErrorCode, node: NodeId, message: &str) {
        self.coordinator.asked = None;
        match code {
            ErrorCode::None => {
                self.coordinator.node = Some(node);
                if !self.cluster.brokers.contains_key(&node) {
                    self.out.push(Effect::Refresh);
                }
            }
            code if code.is_retriable() || code == ErrorCode::UnknownServerError => self.lose_coordinator(now),
            code => self.give_up(refused(code, message)),
        }
    }

    /// Looks for the coordinator again after a pause. Open requests are sent to the next one; responses from the old
    /// one are no longer awaited, because a machine that has lost power never sends any.
    pub(super) fn lose_coordinator(&mut self, now: Moment) {
        self.coordinator.node = None;
        self.coordinator.asked = None;
        self.coordinator.retry_at = now + self.coordinator.backoff.next();
        self.coordinator.sent.clear();
        self.out.push(Effect::Refresh);
        self.commits.abandon();
        self.questions.iter_mut().for_each(|question| question.asked = None);
        self.goodbyes.iter_mut().for_each(Goodbye::abandon);
        self.abandon_classic();
        self.reconciler.abandon();
    }

    /// The coordinator refused the group, so all waiting requests fail.
    pub(super) fn give_up(&mut self, failure: GroupError) {
        self.refuse_commits(&CommitError::Group(failure.clone()));
        self.refuse_questions(&CommitError::Group(failure.clone()));
        if self.subscription.is_some() {
            self.fail(failure);
        }
        self.forget_goodbyes();
    }

    /// Passes a response on, or drops it if nothing waits for it.
    pub(super) fn answered(&mut self, now: Moment, id: u64, outcome: Outcome) {
        self.coordinator.answered(id, outcome.as_ref());
        if self.coordinator.waits_for(id) {
            return match outcome {
                Ok(Response::Coordinator { code, node, message }) => self.found_coordinator(now, code, node, &message),
                Ok(_) => self.lose_coordinator(now),
                Err(cause) if cause.is_retriable() => self.lose_coordinator(now),
                Err(cause) => self.give_up(GroupError::Request(cause)),
            };
        }
        if self.goodbye_answered(now, id, &outcome) {
            return;
        }
        if self.matching.asked == Some(id) {
            return self.matched(now, outcome);
        }
        if self.commits.waits_for(id) {
            return self.commit_answered(now, outcome);
        }
        if let Some(question) = self.questions.iter_mut().find(|question| question.asked == Some(id)) {
            question.asked = None;
            let key = question.key;
            return self.question_answered(now, key, outcome);
        }
        if self.reconciler.waits_for(id) {
            return self.consumer_answered(now, id, outcome);
        }
        self.classic_answered(now, id, outcome);
    }

    fn matched(&mut self, now: Moment, outcome: Outcome) {
        self.matching.asked = None;
        let Ok(Response::Topics(topics)) = outcome else {
            self.matching.due = now + self.backoff.next();
            return;
        };
        let Some(Subscription::Pattern { regex, .. }) = &self.subscription else {
            return;
        };
        let matches = |topic: &&TopicSummary| !topic.internal && regex.matches(&topic.name);
        let matched = topics.iter().filter(matches).map(|topic| Arc::clone(&topic.name));
        let matched: BTreeSet<Arc<str>> = matched.collect();
        self.out.push(Effect::Want(matched.iter().cloned().collect()));
        self.matching.matched = Some(matched);
        self.matching.due = now + self.config.metadata_max_age;
    }

    /// Handles a failed request to the coordinator. If a retry makes sense, looks for the coordinator again and returns
    /// true.
    pub(super) fn unanswered(&mut self, now: Moment, cause: &Arc<RequestError>) -> bool {
        tracing::debug!(error = %cause, "a request to the group coordinator failed");
        if cause.is_retriable() {
            self.lose_coordinator(now);
        }
        cause.is_retriable()
    }
}
