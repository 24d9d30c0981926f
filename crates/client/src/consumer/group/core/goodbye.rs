//! Leave requests in progress: of members that leave, that have failed or whose program is stuck. They let other
//! members get the partitions at once. If the coordinator is lost, has moved or is still loading the group, the request
//! is sent to the next one: a rebalance there would wait for this member until its session ends.
//!
//! Nothing depends on them, because the coordinator notices a missing member by itself, only later.

use std::time::Duration;

use klamm_types::{ErrorCode, Moment};

use super::coordinator::{Outcome, is_elsewhere};
use super::{Call, Core, Response, Settled};
use crate::consumer::config::GroupProtocol;

/// A leave request is abandoned after this time. A coordinator takes less to move, and a program that ends while the whole
/// cluster is gone should not wait for long.
const GOODBYE_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Goodbye {
    call: Call,
    asked: Option<u64>,
    /// The waiter to notify when it is done.
    waiter: Option<u64>,
    until: Option<Moment>,
}

impl Goodbye {
    /// Forgets the request in flight, so that it is sent to the next coordinator.
    pub fn abandon(&mut self) {
        self.asked = None;
    }
}

/// Whether the node that answered with this code cannot remove the member now.
fn is_not_serving(code: ErrorCode) -> bool {
    is_elsewhere(code) || code == ErrorCode::CoordinatorLoadInProgress
}

impl Core {
    /// Whether a leave request is still open.
    pub fn is_leaving(&self) -> bool {
        !self.goodbyes.is_empty()
    }

    /// Queues a leave request for the current member. If there is no coordinator at the moment, it goes to the next one.
    pub(super) fn say_goodbye(&mut self, reason: String) {
        let call = match self.config.group.group_protocol {
            GroupProtocol::Classic => self.classic_goodbye(reason),
            GroupProtocol::Consumer => self.consumer_goodbye(),
        };
        self.goodbyes.extend(call.map(|call| Goodbye {
            call,
            asked: None,
            waiter: None,
            until: None,
        }));
    }

    /// Notifies this waiter when the last leave request is done, which may be an earlier one.
    pub(super) fn await_goodbye(&mut self, waiter: u64) {
        match self.goodbyes.last_mut() {
            Some(last) if last.waiter.is_none() => last.waiter = Some(waiter),
            _ => self.complete(waiter, Settled::Left),
        }
    }

    pub(super) fn drive_goodbyes(&mut self, now: Moment) {
        let mut index = 0;
        while let Some(goodbye) = self.goodbyes.get_mut(index) {
            let until = *goodbye.until.get_or_insert(now + GOODBYE_MAX);
            if until <= now {
                tracing::info!("the group coordinator did not answer the leave request");
                self.end_goodbye(index);
                continue;
            }
            if goodbye.asked.is_none()
                && let Some(node) = self.coordinator.node()
            {
                let call = goodbye.call.clone();
                let id = self.send(now, Some(node), call);
                self.goodbyes[index].asked = Some(id);
            }
            self.wake_at(until);
            index += 1;
        }
    }

    /// Whether this response belongs to a leave request. The request is done unless another coordinator has to get it.
    pub(super) fn goodbye_answered(&mut self, now: Moment, id: u64, outcome: &Outcome) -> bool {
        let Some(index) = self.goodbyes.iter().position(|goodbye| goodbye.asked == Some(id)) else {
            return false;
        };
        let again = match outcome {
            Ok(Response::Left(code)) => is_not_serving(*code),
            Ok(Response::ConsumerHeartbeat(answer)) => is_not_serving(answer.code),
            Ok(_) => false,
            Err(cause) => cause.is_retriable(),
        };
        if again {
            self.lose_coordinator(now);
        } else {
            self.end_goodbye(index);
        }
        true
    }

    /// Abandons all leave requests.
    pub(super) fn forget_goodbyes(&mut self) {
        while !self.goodbyes.is_empty() {
            self.end_goodbye(0);
        }
    }

    fn end_goodbye(&mut self, index: usize) {
        if let Some(waiter) = self.goodbyes.remove(index).waiter {
            self.complete(waiter, Settled::Left);
        }
    }
}
