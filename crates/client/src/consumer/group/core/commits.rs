//! Offset commits in progress. They are sent one after another, so that an older commit never overwrites a newer one.
//! Each is retried until it is stored, refused or timed out. If some of its partitions are refused, the others are
//! still committed.
//!
//! A commit belongs to the generation in which it was requested. In a later generation it is sent only if this member
//! still owns all of its partitions, so that it does not overwrite offsets of other members.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{ErrorCode, Moment};

use super::coordinator::is_elsewhere;
use super::types::refused;
use super::{Call, Core, Effect, Identity, Response, Settled};
use crate::consumer::config::GroupProtocol;
use crate::consumer::error::{CommitError, GroupError};
use crate::consumer::group::listener::CommittedOffset;
use crate::consumer::record::TopicPartition;
use crate::error::RequestError;
use crate::net::backoff::Backoff;

/// Limit for waiting commits; further ones are refused. A program that waits for each commit never has more than one.
const WAITING_MAX: usize = 1000;
/// Pause before an auto commit that was not possible is tried again, in multiples of `retry_backoff`.
const AUTO_RETRY_BACKOFFS: u32 = 5;
/// How long the coordinator may take to learn of a new topic. A topic that is still unknown after this has been
/// deleted.
const UNKNOWN_TOPIC_MAX: Duration = Duration::from_secs(1);
/// Pause between attempts while the coordinator does not know a topic.
const UNKNOWN_TOPIC_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
struct Commit {
    /// `None`: an auto commit.
    waiter: Option<u64>,
    offsets: BTreeMap<TopicPartition, CommittedOffset>,
    asked_at: Moment,
    generation: i32,
    cause: Option<Arc<RequestError>>,
    /// The time since which the coordinator does not know one of the topics.
    unknown_since: Option<Moment>,
    /// The error of a refused partition, reported once the other partitions are done.
    refused: Option<CommitError>,
}

#[derive(Debug)]
pub(super) struct Commits {
    queue: VecDeque<Commit>,
    /// The id of the request in flight, for the first commit in the queue, and the identity that it was sent with.
    asked: Option<(u64, Identity)>,
    retry_at: Moment,
    backoff: Backoff,
}

impl Commits {
    pub fn new(backoff: Backoff) -> Commits {
        Commits {
            queue: VecDeque::new(),
            asked: None,
            retry_at: Moment::default(),
            backoff,
        }
    }

    /// Forgets the request in flight, so that the commit is sent again.
    pub fn abandon(&mut self) {
        self.asked = None;
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub fn waits_for(&self, id: u64) -> bool {
        self.asked.as_ref().is_some_and(|(asked, _)| *asked == id)
    }
}

/// What to do with a commit after a response.
enum Verdict {
    /// All partitions are stored or refused.
    Done,
    Again,
    Refused(CommitError),
}

impl Core {
    /// The identity for committing and reading offsets; that of a non-member if there is no subscription.
    pub(super) fn identity(&self) -> Result<Identity, CommitError> {
        if let Some(failure) = &self.failure {
            return Err(CommitError::Group(failure.clone()));
        }
        match self.config.group.group_protocol {
            _ if self.subscription.is_none() => Ok(Identity {
                generation: -1,
                ..Identity::default()
            }),
            GroupProtocol::Classic => self.committing_classic(),
            GroupProtocol::Consumer => self.committing_consumer(),
        }
    }

    pub(super) fn commit(
        &mut self,
        now: Moment,
        waiter: Option<u64>,
        mut offsets: BTreeMap<TopicPartition, CommittedOffset>,
    ) {
        if self.identity().is_ok() || self.awaits_generation() {
            for (partition, _) in offsets.extract_if(.., |key, _| self.former.contains(key)) {
                tracing::info!(%partition, "a commit skips the offset of a partition that the group has taken away");
            }
        }
        if offsets.is_empty() && self.commits.is_empty() {
            return self.committed(waiter, Ok(()));
        }
        let identity = match self.identity() {
            // An empty commit completes once all earlier commits are done.
            _ if offsets.is_empty() => Identity::default(),
            Err(_) if self.awaits_generation() => self.classic_identity(),
            Err(refusal) => return self.committed(waiter, Err(refusal)),
            Ok(identity) => identity,
        };
        if self.commits.queue.len() >= WAITING_MAX {
            let (waited, cause) = (Duration::ZERO, None);
            return self.committed(waiter, Err(CommitError::Unavailable { waited, cause }));
        }
        self.commits.queue.push_back(Commit {
            waiter,
            offsets,
            asked_at: now,
            generation: identity.generation,
            cause: None,
            unknown_since: None,
            refused: None,
        });
    }

    pub(super) fn auto_commit(&mut self, now: Moment, mut offsets: BTreeMap<TopicPartition, CommittedOffset>) {
        if self.subscription.is_some() {
            offsets.retain(|key, _| self.owned.contains(key));
        }
        if !offsets.is_empty() {
            self.commit(now, None, offsets);
        }
    }

    /// Triggers an auto commit when it is due.
    pub(super) fn drive_auto_commit(&mut self, now: Moment) {
        let Some(interval) = self.config.group.auto_commit_interval.filter(|_| !self.idle) else {
            return;
        };
        if self.auto_commit_at > now {
            return self.wake_at(self.auto_commit_at);
        }
        let possible = self.identity().is_ok() && self.commits.queue.iter().all(|commit| commit.waiter.is_some());
        let pause = if possible {
            interval
        } else {
            self.config.retry_backoff * AUTO_RETRY_BACKOFFS
        };
        self.auto_commit_at = now + pause.max(self.config.retry_backoff);
        self.wake_at(self.auto_commit_at);
        if possible {
            self.out.push(Effect::CommitProcessed);
        }
    }

    pub(super) fn drive_commits(&mut self, now: Moment) {
        self.drop_late_commits(now);
        while self.commits.asked.is_none() {
            let Some(first) = self.commits.queue.front() else {
                return;
            };
            if first.offsets.is_empty() {
                self.commit_done(Ok(()));
                continue;
            }
            let identity = match self.identity() {
                Ok(identity) if self.may_still_commit(first, &identity) => identity,
                Ok(_) => {
                    self.commit_done(Err(CommitError::RebalanceInProgress));
                    continue;
                }
                Err(_) if self.awaits_generation() => return,
                Err(refusal) => {
                    self.commit_done(Err(refusal));
                    continue;
                }
            };
            let Some(node) = self.coordinator.node() else { return };
            if self.commits.retry_at > now {
                return self.wake_at(self.commits.retry_at);
            }
            let call = Call::Commit {
                identity: identity.clone(),
                offsets: first.offsets.clone(),
            };
            let id = self.send(now, Some(node), call);
            self.commits.asked = Some((id, identity));
        }
    }

    fn may_still_commit(&self, commit: &Commit, identity: &Identity) -> bool {
        commit.generation == identity.generation || commit.offsets.keys().all(|key| self.owned.contains(key))
    }

    fn drop_late_commits(&mut self, now: Moment) {
        let allowed = self.config.api_timeout;
        while let Some(first) = self.commits.queue.front() {
            let due = first.asked_at + allowed;
            if due > now {
                return self.wake_at(due);
            }
            let cause = first.cause.clone();
            self.commits.asked = None;
            self.commit_done(Err(if self.awaits_generation() && cause.is_none() {
                CommitError::RebalanceInProgress
            } else {
                CommitError::Unavailable { waited: allowed, cause }
            }));
        }
    }

    pub(super) fn commit_answered(&mut self, now: Moment, outcome: Result<Response, Arc<RequestError>>) {
        let Some((_, identity)) = self.commits.asked.take() else {
            return;
        };
        let verdict = match outcome {
            Ok(Response::Committed(parts)) => self.judge_commit(now, &identity, &parts),
            Ok(_) => Verdict::Again,
            Err(cause) if self.unanswered(now, &cause) => {
                if let Some(first) = self.commits.queue.front_mut() {
                    first.cause = Some(cause);
                }
                Verdict::Again
            }
            Err(cause) => Verdict::Refused(CommitError::Group(GroupError::Request(cause))),
        };
        match verdict {
            Verdict::Done => {
                self.commits.backoff.reset();
                let refused = self.commits.queue.front_mut().and_then(|first| first.refused.take());
                self.commit_done(refused.map_or(Ok(()), Err));
            }
            Verdict::Again => {
                let mut pause = self.commits.backoff.next();
                let first = self.commits.queue.front();
                if first.is_some_and(|first| first.unknown_since.is_some()) {
                    pause = pause.max(UNKNOWN_TOPIC_PAUSE);
                }
                self.commits.retry_at = now + pause;
            }
            Verdict::Refused(refusal) => self.commit_done(Err(refusal)),
        }
    }

    /// Each error code has the same effect as in Kafka's own consumer. An error that concerns the member ends the
    /// commit; otherwise only the partitions with retriable errors are sent again.
    fn judge_commit(&mut self, now: Moment, identity: &Identity, parts: &[(TopicPartition, ErrorCode)]) -> Verdict {
        let mut again = BTreeSet::new();
        let current = self.identity().is_ok_and(|current| current == *identity);
        for (key, code) in parts {
            match *code {
                ErrorCode::None => {}
                code if is_elsewhere(code) || code == ErrorCode::RequestTimedOut => {
                    self.lose_coordinator(now);
                    return Verdict::Again;
                }
                ErrorCode::StaleMemberEpoch if self.owned.contains(key) => {
                    self.reconciler.beat_soon();
                    again.insert(key);
                }
                ErrorCode::StaleMemberEpoch => return Verdict::Refused(CommitError::NotMember),
                ErrorCode::RebalanceInProgress => {
                    if current {
                        self.rejoin_soon("offsets were committed while the group rebalances");
                    }
                    return self.during_rebalance();
                }
                ErrorCode::FencedInstanceId if identity.generation >= 0 && current => {
                    self.refuse(ErrorCode::FencedInstanceId);
                    return Verdict::Refused(CommitError::NotMember);
                }
                ErrorCode::UnknownMemberId
                | ErrorCode::IllegalGeneration
                | ErrorCode::FencedMemberEpoch
                | ErrorCode::FencedInstanceId
                | ErrorCode::GroupIdNotFound
                    if identity.generation >= 0 =>
                {
                    return if current {
                        Verdict::Refused(self.fallen_out(now, *code))
                    } else {
                        // The member has a newer identity by now, so nothing is lost.
                        self.during_rebalance()
                    };
                }
                ErrorCode::GroupAuthorizationFailed => {
                    return Verdict::Refused(CommitError::Group(refused(*code, "")));
                }
                code @ ErrorCode::UnknownTopicOrPartition if self.stays_unknown(now, key) => {
                    self.refuse_part(key, code);
                }
                code if code.is_retriable() => {
                    again.insert(key);
                }
                code => self.refuse_part(key, code),
            }
        }
        let Some(first) = self.commits.queue.front_mut() else {
            return Verdict::Done;
        };
        first.offsets.retain(|key, _| again.contains(key));
        if first.offsets.is_empty() {
            Verdict::Done
        } else {
            Verdict::Again
        }
    }

    /// Whether to stop waiting for the coordinator to learn of the topic: the metadata says that the topic does not
    /// exist, or the time for it is over.
    fn stays_unknown(&mut self, now: Moment, key: &TopicPartition) -> bool {
        let topic = self.cluster.topics.get(&key.topic);
        if topic.is_some_and(|topic| topic.error == Some(ErrorCode::UnknownTopicOrPartition)) {
            return true;
        }
        let Some(first) = self.commits.queue.front_mut() else {
            return true;
        };
        if first.unknown_since.is_none() {
            self.out.push(Effect::Refresh);
        }
        now >= *first.unknown_since.get_or_insert(now) + UNKNOWN_TOPIC_MAX
    }

    /// Records a refused partition. The first error is reported, but any other error replaces that of a deleted topic.
    fn refuse_part(&mut self, partition: &TopicPartition, code: ErrorCode) {
        let Some(first) = self.commits.queue.front_mut() else {
            return;
        };
        if first.waiter.is_none() {
            tracing::warn!(%partition, %code, "the coordinator refused an offset of an auto commit");
        }
        if first.refused.as_ref().is_none_or(CommitError::is_of_unknown_topic) {
            let partition = partition.clone();
            first.refused = Some(CommitError::Refused { partition, code });
        }
    }

    fn during_rebalance(&self) -> Verdict {
        if self.keeps_partitions() {
            Verdict::Again
        } else {
            Verdict::Refused(CommitError::RebalanceInProgress)
        }
    }

    /// The coordinator does not know the identity that committed.
    fn fallen_out(&mut self, now: Moment, code: ErrorCode) -> CommitError {
        match self.config.group.group_protocol {
            GroupProtocol::Classic => self.start_over(now, code),
            // The next heartbeat gets the same error and handles it.
            GroupProtocol::Consumer => self.reconciler.beat_soon(),
        }
        CommitError::NotMember
    }

    fn commit_done(&mut self, outcome: Result<(), CommitError>) {
        if let Some(first) = self.commits.queue.pop_front() {
            self.committed(first.waiter, outcome);
        }
    }

    fn committed(&mut self, waiter: Option<u64>, outcome: Result<(), CommitError>) {
        match (waiter, outcome) {
            (Some(waiter), outcome) => self.complete(waiter, Settled::Committed(outcome)),
            // Refused offsets were logged already.
            (None, Ok(()) | Err(CommitError::Refused { .. })) => {}
            (None, Err(CommitError::RebalanceInProgress)) => tracing::info!("a rebalance has postponed an auto commit"),
            (None, Err(failure)) => tracing::warn!(error = klamm_types::chain(&failure), "an auto commit failed"),
        }
    }

    pub(super) fn refuse_commits(&mut self, refusal: &CommitError) {
        self.commits.asked = None;
        while !self.commits.is_empty() {
            self.commit_done(Err(refusal.clone()));
        }
    }
}
