//! Membership in the share group: finds the coordinator, sends heartbeats and leaves. Partitions have no exclusive
//! owner, so the consumer keeps fetching its last assignment while the coordinator is unavailable.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_types::{ErrorCode, Moment, NodeId};

use super::retry::Retry;
use super::{CoreConfig, Effect, FINAL_EPOCH, FIRST_EPOCH, Failure, Key, Membership, Output};
use crate::net::backoff::Backoff;

/// The first heartbeat interval of a member without partitions. Kafka assigns a topic only after it has initialised the
/// topic's state in the background.
const UNASSIGNED_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Member {
    pub assignment: BTreeSet<Key>,
    /// The subscription has changed since the latest request.
    pub is_outdated: bool,
    coordinator: Option<NodeId>,
    epoch: i32,
    in_flight: bool,
    retry: Retry,
    unassigned: Backoff,
}

impl Member {
    pub fn new(config: CoreConfig) -> Member {
        Member {
            assignment: BTreeSet::new(),
            is_outdated: false,
            coordinator: None,
            epoch: FIRST_EPOCH,
            in_flight: false,
            retry: Retry::new(config),
            unassigned: Backoff::new(UNASSIGNED_INTERVAL, Duration::MAX),
        }
    }

    pub fn poll(&mut self, now: Moment, out: &mut Output) {
        if self.in_flight || !(std::mem::take(&mut self.is_outdated) || out.is_due(now, self.retry.at)) {
            return;
        }
        self.in_flight = true;
        let epoch = self.epoch;
        out.effects.push(match self.coordinator {
            Some(node) => Effect::Heartbeat { node, epoch },
            None => Effect::FindCoordinator,
        });
    }

    /// Replaces `poll` once the consumer is closing.
    pub fn leave(&mut self, now: Moment, out: &mut Output) {
        if self.in_flight || self.has_left() {
            return;
        }
        if self.epoch != FINAL_EPOCH {
            self.epoch = FINAL_EPOCH;
            self.retry.reset();
        }
        self.poll(now, out);
    }

    pub fn has_left(&self) -> bool {
        self.epoch == FIRST_EPOCH && !self.in_flight
    }

    pub fn found(&mut self, now: Moment, outcome: Result<NodeId, Failure>, out: &mut Output) {
        self.in_flight = false;
        match outcome {
            Ok(node) => self.coordinator = Some(node),
            Err(failure) => self.retry.failed(now, failure, out),
        }
    }

    pub fn answered(&mut self, now: Moment, outcome: Result<Membership, Failure>, out: &mut Output) {
        self.in_flight = false;
        match outcome {
            Ok(_) if self.epoch == FINAL_EPOCH => self.epoch = FIRST_EPOCH,
            Ok(membership) => {
                self.epoch = membership.epoch;
                if let Some(assignment) = membership.assignment {
                    self.assignment = assignment;
                }
                let mut interval = membership.interval.max(Duration::from_millis(1));
                if self.assignment.is_empty() {
                    interval = interval.min(self.unassigned.next());
                }
                self.retry.reset();
                self.retry.at = now + interval;
            }
            Err(Failure::Code(
                ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::GroupIdNotFound,
                _,
            )) if self.epoch != FIRST_EPOCH => self.epoch = FIRST_EPOCH,
            Err(failure) => {
                self.coordinator = None;
                self.retry.failed(now, failure, out);
            }
        }
    }
}
