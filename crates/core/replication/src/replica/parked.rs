//! What waits at a replica: fetches for new records, and subscriptions for newer metadata.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::{ErrorCode, Offset};

use super::{Context, Replica, RoleState, context};
use crate::effect::Effect;
use crate::event::{Isolation, Now, ParkFetch, RequestId, Subscribe, SubscribeAnswer};
use crate::leader::{Subscribed, answer_subscribe};

/// Fetches that wait for new records. Only offsets are checked here. The shell checks how many bytes a reader wants
/// when it retries the fetch.
#[derive(Debug, Default)]
pub(super) struct ParkedFetches {
    parked: BTreeMap<RequestId, (Isolation, Offset)>,
    by_offset: BTreeSet<(Isolation, Offset, RequestId)>,
}

impl ParkedFetches {
    pub fn len(&self) -> usize {
        self.parked.len()
    }

    pub fn park(&mut self, fetch: ParkFetch) {
        let ParkFetch {
            request,
            beyond,
            isolation,
        } = fetch;
        self.cancel(request);
        self.parked.insert(request, (isolation, beyond));
        self.by_offset.insert((isolation, beyond, request));
    }

    pub fn cancel(&mut self, request: RequestId) {
        if let Some((isolation, beyond)) = self.parked.remove(&request) {
            self.by_offset.remove(&(isolation, beyond, request));
        }
    }

    /// Wakes the fetches of this isolation level that wait for records below `bound`.
    pub fn wake_below(&mut self, isolation: Isolation, bound: Offset, effects: &mut Vec<Effect>) {
        let from = (isolation, Offset(i64::MIN), RequestId(0));
        let to = (isolation, bound, RequestId(0));
        while let Some(&(_, _, request)) = self.by_offset.range(from..to).next() {
            self.cancel(request);
            effects.push(Effect::WakeFetch { request });
        }
    }

    pub fn wake_all(&mut self, effects: &mut Vec<Effect>) {
        self.by_offset.clear();
        for request in std::mem::take(&mut self.parked).into_keys() {
            effects.push(Effect::WakeFetch { request });
        }
    }
}

impl Replica {
    /// Whether another fetch may be parked. A fetch beyond the limit would be woken at once.
    pub fn can_park_fetch(&self) -> bool {
        self.fetches.len() < self.limits.parked_fetches_max
    }

    /// Forgets a fetch that no longer waits.
    pub fn unpark_fetch(&mut self, request: RequestId) {
        self.fetches.cancel(request);
    }

    pub fn parked_fetches(&self) -> impl Iterator<Item = RequestId> {
        self.fetches.parked.keys().copied()
    }

    pub(super) fn park_fetch(&mut self, fetch: ParkFetch, effects: &mut Vec<Effect>) {
        let serves_reads = matches!(self.role, RoleState::Leader(_) | RoleState::Follower(_));
        if fetch.beyond < self.fetch_bound(fetch.isolation) || !self.can_park_fetch() || !serves_reads {
            let request = fetch.request;
            effects.push(Effect::WakeFetch { request });
        } else {
            self.fetches.park(fetch);
        }
    }

    /// Passes a subscription to the leader. Outdated ones are refused, and ones newer than the metadata are parked.
    pub(super) fn subscribe(&mut self, now: Now, subscribe: Subscribe, effects: &mut Vec<Effect>) {
        self.heard_from_follower(subscribe.leader_epoch);
        self.end_stale_role(now, effects);
        if subscribe.leader_epoch < self.newest_epoch || self.fault.is_some() {
            let answer = SubscribeAnswer::Refused {
                error: if self.fault.is_some() {
                    ErrorCode::KafkaStorageError
                } else {
                    ErrorCode::FencedLeaderEpoch
                },
                leader_epoch: self.newest_epoch,
            };
            answer_subscribe(&mut context!(self, now, effects), &subscribe, answer);
            return;
        }
        let known = self
            .view
            .as_ref()
            .filter(|view| view.leader_epoch == subscribe.leader_epoch);
        if known.is_some_and(|view| view.leader != Some(self.me)) {
            let answer = SubscribeAnswer::Refused {
                error: ErrorCode::NotLeaderOrFollower,
                leader_epoch: self.newest_epoch,
            };
            answer_subscribe(&mut context!(self, now, effects), &subscribe, answer);
            return;
        }
        if let RoleState::Leader(leader) = &mut self.role
            && leader.epoch == subscribe.leader_epoch
            && leader.subscribe(&mut context!(self, now, effects), subscribe) == Subscribed::Answered
        {
            return;
        }
        self.park(now, subscribe, effects);
    }

    /// Parks a subscription that is newer than this broker's metadata: one per follower, up to a limit.
    fn park(&mut self, now: Now, subscribe: Subscribe, effects: &mut Vec<Effect>) {
        let number = |subscribe: &Subscribe| (subscribe.broker_epoch, subscribe.subscription);
        if let Some(parked) = self
            .parked_subscriptions
            .iter_mut()
            .find(|parked| parked.follower == subscribe.follower)
        {
            if number(parked) < number(&subscribe) {
                *parked = subscribe;
            }
            return;
        }
        if self.parked_subscriptions.len() >= self.limits.parked_subscriptions_max {
            let answer = SubscribeAnswer::Refused {
                error: ErrorCode::ThrottlingQuotaExceeded,
                leader_epoch: self.newest_epoch,
            };
            answer_subscribe(&mut context!(self, now, effects), &subscribe, answer);
            return;
        }
        self.parked_subscriptions.push(subscribe);
    }

    /// Answers the parked subscriptions that the current metadata and role allow.
    pub(super) fn answer_parked(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.parked_subscriptions.is_empty() {
            return;
        }
        let newest_epoch = self.newest_epoch;
        let (stale, rest) = std::mem::take(&mut self.parked_subscriptions)
            .into_iter()
            .partition::<Vec<_>, _>(|parked| parked.leader_epoch < newest_epoch || self.fault.is_some());
        self.parked_subscriptions = rest;
        for parked in stale {
            let answer = SubscribeAnswer::Refused {
                error: ErrorCode::FencedLeaderEpoch,
                leader_epoch: newest_epoch,
            };
            answer_subscribe(&mut context!(self, now, effects), &parked, answer);
        }
        if let RoleState::Leader(leader) = &mut self.role {
            let mut ctx = context!(self, now, effects);
            self.parked_subscriptions.retain(|parked| {
                parked.leader_epoch > leader.epoch || leader.subscribe(&mut ctx, *parked) == Subscribed::Park
            });
        }
    }
}
