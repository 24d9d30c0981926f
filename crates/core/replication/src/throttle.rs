//! The throttle of one subscription, on the leader or on the follower.
//!
//! All throttled subscriptions of a broker share its rates. Each subscription requests bytes from the shell before it
//! uses them. Batches are never split, so a subscription may overdraw its grant, and is then charged for the excess.

use klamm_types::NodeId;

use crate::effect::Effect;
use crate::event::SubscriptionNumber;

/// How a broker throttles replication to a follower that is not in the ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Throttle {
    pub rate: Rate,
    /// This broker is the target of a reassignment, so the copy pauses while its disk space is low.
    pub is_incoming_move: bool,
}

/// One of a broker's rates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rate {
    /// `leader.replication.throttled.rate`.
    Leader,
    /// `follower.replication.throttled.rate`.
    Follower,
    /// The rate of the controller's plan, for the bytes that this broker sends.
    PlanOut,
    /// The rate of the controller's plan, for the bytes that this broker receives.
    PlanIn,
    Unlimited,
}

/// A message from a subscription to the broker's throttles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ThrottleUse {
    /// Requests more bytes, and replaces an earlier request for this follower. A [`ThrottleGrant`] answers it.
    Request {
        follower: NodeId,
        subscription: SubscriptionNumber,
    },
    /// Reports transferred bytes, of which `excess` had not been granted.
    Transferred { bytes: u64, excess: u64 },
    /// Returns granted bytes that will not be used.
    Refund { bytes: u64 },
}

/// Permission to transfer more bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ThrottleGrant {
    pub follower: NodeId,
    pub subscription: SubscriptionNumber,
    pub throttle: Throttle,
    pub bytes: u64,
}

/// The bytes that one throttled subscription may still transfer.
#[derive(Debug)]
pub(crate) struct Allowance {
    pub throttle: Throttle,
    pub bytes: u64,
    /// More bytes are requested at this level, so that a fast transfer does not wait for each grant.
    refill_at: u64,
    /// The excess since the last grant.
    excess: u64,
    is_requested: bool,
}

impl Allowance {
    pub fn new(throttle: Throttle) -> Allowance {
        Allowance {
            throttle,
            bytes: 0,
            refill_at: 0,
            excess: 0,
            is_requested: false,
        }
    }

    /// Requests more bytes if few are left.
    pub fn refill(&mut self, follower: NodeId, subscription: SubscriptionNumber, effects: &mut Vec<Effect>) {
        if !self.is_requested && self.bytes <= self.refill_at {
            self.is_requested = true;
            effects.push(Effect::Throttle(
                self.throttle,
                ThrottleUse::Request { follower, subscription },
            ));
        }
    }

    /// Adds a grant, unless it is for another throttle. Returns the credit that lets a leader send the granted bytes.
    pub fn accept(&mut self, grant: ThrottleGrant) -> Option<u64> {
        if grant.throttle != self.throttle {
            return None;
        }
        self.is_requested = false;
        self.bytes += grant.bytes;
        self.refill_at = grant.bytes / 2;
        Some(grant.bytes + std::mem::take(&mut self.excess))
    }

    pub fn spend(&mut self, bytes: u64, effects: &mut Vec<Effect>) {
        let excess = bytes.saturating_sub(self.bytes);
        self.bytes -= bytes - excess;
        self.excess += excess;
        effects.push(Effect::Throttle(
            self.throttle,
            ThrottleUse::Transferred { bytes, excess },
        ));
    }

    /// Replaces the allowance in `slot` with an empty one for `throttle`, and refunds the unused bytes.
    pub fn reset(slot: &mut Option<Allowance>, throttle: Option<Throttle>, effects: &mut Vec<Effect>) {
        let ended = std::mem::replace(slot, throttle.map(Allowance::new));
        if let Some(Allowance {
            throttle,
            bytes: bytes @ 1..,
            ..
        }) = ended
        {
            effects.push(Effect::Throttle(throttle, ThrottleUse::Refund { bytes }));
        }
    }
}
