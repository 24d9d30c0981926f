//! `poll`: expires batches, sends requests, connects, refreshes the metadata, and computes the next wake-up.

use std::collections::BTreeMap;

use klamm_types::{ErrorCode, Moment, NodeId};

use super::queue::{FlightState, Queue, Sealed};
use super::{Core, Effect, IdentityState, InFlight, Link, Part, Request, RequestId};
use crate::producer::config::Acks;
use crate::producer::error::{self, ProduceError};

/// Estimated bytes per partition in a request, besides the batch.
const PART_OVERHEAD: usize = 64;

impl<T: Clone> Core<T> {
    /// Adds what to do now to `effects`. Returns when to call again if no event comes first.
    pub fn poll(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) -> Option<Moment> {
        self.expire(now, effects);
        match self.transaction {
            None => self.mend(),
            Some(_) => self.watch_transaction(effects),
        }
        let queues = &self.queues;
        self.active.retain(|&slot| !queues[slot].is_empty());
        self.abandon(now, effects);
        self.dispatch(now, effects);
        // A batch that can't be built fails only there.
        self.watch_transaction(effects);
        self.doubt(now, effects);
        self.next_wake(now)
    }

    /// Fails batches older than the delivery timeout.
    fn expire(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        let waited = self.config.delivery_timeout;
        for &slot in &self.active {
            let queue = &mut self.queues[slot];
            let earliest = queue.throttled_until;
            let expired = |created: Moment| now.since(created.max(earliest)) >= waited;
            if !queue.oldest().is_some_and(expired) {
                continue;
            }
            while let Some(index) = queue.flights.iter().position(|flight| expired(flight.meta.created)) {
                let Some(flight) = queue.give_up(index) else { break };
                let failure = ProduceError::TimedOut {
                    waited,
                    effect: flight.effect(),
                    last: flight.last,
                };
                effects.push(flight.meta.complete(Err(failure)));
            }
            if queue.open.as_ref().is_some_and(|open| expired(open.meta.created)) {
                queue.seal();
            }
            while queue.sealed.front().is_some_and(|sealed| expired(sealed.created())) {
                let Some(sealed) = queue.sealed.pop_front() else { break };
                let failure = ProduceError::TimedOut {
                    waited,
                    effect: error::Effect::None,
                    last: None,
                };
                effects.push(sealed.meta.complete(Err(failure)));
            }
        }
    }

    fn mend(&mut self) {
        for &slot in &self.active {
            let Some(used_up) = self.queues[slot].mend() else {
                continue;
            };
            if matches!(self.identity, IdentityState::Known(known) if known.producer_id == used_up) {
                self.identity = IdentityState::Missing { retry_at: Moment(0) };
            }
        }
    }

    /// Closes connections to former leaders that still owe answers. Only for idempotent producers, which can send the
    /// batches again without duplicates.
    fn abandon(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        if !self.is_idempotent() {
            return;
        }
        for request in self.requests.values() {
            let left_behind = |&slot: &usize| {
                let queue = &self.queues[slot];
                queue.leader.is_some_and(|leader| leader != request.node)
                    && now.since(queue.moved_at) >= self.config.abandon_after
            };
            let effect = Effect::Disconnect(request.node);
            if request.slots.iter().any(left_behind) && !effects.iter().any(|done| is_disconnect(done, request.node)) {
                effects.push(effect);
            }
        }
    }

    fn dispatch(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        let mut ready: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        let mut leaderless = false;
        let mut identity_missing = false;
        let mut unadded = Vec::new();
        let (before, after): (Vec<usize>, Vec<usize>) = self.active.iter().partition(|&&slot| slot < self.cursor);
        for slot in after.into_iter().chain(before) {
            let queue = &self.queues[slot];
            if !self.is_ready(queue, now) {
                continue;
            }
            if self.needs_identity(queue) {
                identity_missing = true;
                continue;
            }
            if !self.is_added(slot) {
                unadded.push(slot);
                continue;
            }
            match queue.leader {
                Some(leader) => ready.entry(leader).or_default().push(slot),
                None => leaderless = true,
            }
        }
        self.add_partitions(unadded, effects);
        if identity_missing {
            self.ask_identity(now, effects);
        }
        if leaderless {
            self.refresh(now, effects);
        }
        for (id, slots) in ready {
            let node = *self.node(id);
            match node.link {
                Link::Down { retry_at } if retry_at <= now => {
                    let doubt_at = now + self.config.retry_backoff;
                    self.node(id).link = Link::Dialing { doubt_at };
                    effects.push(Effect::Dial(id));
                }
                // A dead broker's address may be silent, so a new leader is looked for meanwhile.
                Link::Dialing { doubt_at } if doubt_at <= now => {
                    let doubt_at = now + self.config.retry_backoff;
                    self.node(id).link = Link::Dialing { doubt_at };
                    self.refresh(now, effects);
                }
                Link::Up if node.resume_at <= now => self.send_to(id, &slots, now, effects),
                Link::Down { .. } | Link::Dialing { .. } | Link::Up => {}
            }
        }
    }

    fn needs_identity(&self, queue: &Queue<T>) -> bool {
        self.is_idempotent() && queue.identity.is_none() && !matches!(self.identity, IdentityState::Known(_))
    }

    fn ask_identity(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        if matches!(self.identity, IdentityState::Missing { retry_at } if retry_at <= now) {
            self.identity = IdentityState::Asked;
            effects.push(Effect::AskIdentity);
        }
    }

    /// The next batch asks again. A user who may write nowhere is told so at once, not after the delivery timeout.
    pub(super) fn identity_failed(&mut self, now: Moment, code: Option<ErrorCode>, effects: &mut Vec<Effect<T>>) {
        let retry_at = now + self.config.retry_backoff;
        self.identity = IdentityState::Missing { retry_at };
        let Some(code @ ErrorCode::ClusterAuthorizationFailed) = code else {
            return;
        };
        let refusal = ProduceError::Refused {
            code,
            message: Some("an idempotent producer needs permission to write to a topic".to_owned()),
            effect: error::Effect::None,
        };
        for queue in self.queues.iter_mut().filter(|queue| queue.identity.is_none()) {
            queue.seal();
            let refused = queue.sealed.drain(..);
            effects.extend(refused.map(|sealed| sealed.meta.complete(Err(refusal.clone()))));
        }
    }

    /// Whether the queue has a batch to send now.
    fn is_ready(&self, queue: &Queue<T>, now: Moment) -> bool {
        if queue.retry_at > now {
            return false;
        }
        let flights_max = self.flights_max(queue, now);
        if queue.due(flights_max).is_some() {
            return true;
        }
        !queue.broken && queue.window() < flights_max && self.has_waiting(queue, now)
    }

    fn has_waiting(&self, queue: &Queue<T>, now: Moment) -> bool {
        let lingered = |created: Moment| self.hurry || now.since(created) >= self.config.linger;
        !queue.sealed.is_empty() || queue.open.as_ref().is_some_and(|open| lingered(open.meta.created))
    }

    /// Sends requests to a broker until its in-flight limit is reached or no batch is left.
    fn send_to(&mut self, node: NodeId, slots: &[usize], now: Moment, effects: &mut Vec<Effect<T>>) {
        while self.node(node).in_flight < self.config.in_flight_max {
            let id = self.next_request;
            let (mut size, mut parts, mut taken) = (0, Vec::new(), Vec::new());
            for &slot in slots {
                if !self.is_ready(&self.queues[slot], now) {
                    continue;
                }
                let room = if parts.is_empty() {
                    usize::MAX
                } else {
                    self.config.request_size_max.saturating_sub(size)
                };
                if let Some(part) = self.next_batch(slot, id, room, effects) {
                    size += part.batch.len() + PART_OVERHEAD;
                    parts.push(part);
                    taken.push(slot);
                }
            }
            let Some(&last) = taken.last() else { return };
            self.cursor = last + 1;
            self.next_request += 1;
            self.requests_sent += 1;
            self.node(node).in_flight += 1;
            let doubt_at = now + self.config.slow_after;
            self.requests.insert(
                id,
                InFlight {
                    node,
                    slots: taken,
                    doubt_at,
                },
            );
            self.mark_begun();
            let transaction_version = self
                .transaction
                .as_ref()
                .map(|transaction| transaction.transaction_version);
            effects.push(Effect::Send(Request {
                id,
                node,
                parts,
                transaction_version,
            }));
        }
    }

    /// Takes the next batch of a queue for request `id`, unless it is larger than `room`.
    fn next_batch(&mut self, slot: usize, id: RequestId, room: usize, effects: &mut Vec<Effect<T>>) -> Option<Part> {
        let queue = &mut self.queues[slot];
        let due = |queue: &Queue<T>| queue.flights.iter().position(|flight| flight.state == FlightState::Due);
        if due(queue).is_none() {
            if queue.identity.is_none()
                && let IdentityState::Known(identity) = self.identity
            {
                queue.identity = Some(identity);
            }
            if queue.sealed.is_empty() {
                queue.seal();
            }
            let sealed: Sealed<T> = queue.sealed.pop_front()?;
            if let Err((meta, error)) = queue.launch(sealed) {
                effects.push(meta.complete(Err(ProduceError::Build(error))));
                return None;
            }
        }
        let index = due(queue)?;
        // A batch that doesn't fit stays due and goes with the next request.
        if queue.flights[index].batch.size() > room {
            return None;
        }
        self.batches_retried += u64::from(queue.flights[index].last.is_some());
        queue.flights[index].state = FlightState::Sent { id, first: index == 0 };
        Some(Part {
            topic: queue.topic.clone(),
            topic_id: queue.topic_id,
            partition: queue.partition,
            batch: queue.flights[index].batch.bytes().clone(),
        })
    }

    /// Refreshes the metadata when a request is unanswered for too long, in case the partition has a new leader.
    fn doubt(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        let (mut doubtful, again) = (false, now + self.config.slow_after);
        for request in self.requests.values_mut() {
            if request.doubt_at <= now {
                request.doubt_at = again;
                doubtful = true;
            }
        }
        if doubtful && self.config.acks != Acks::NoneUnsafe {
            self.refresh(now, effects);
        }
    }

    /// Requests a metadata refresh, at most once per `retry_backoff`.
    pub(super) fn refresh(&mut self, now: Moment, effects: &mut Vec<Effect<T>>) {
        if self.next_refresh <= now {
            self.next_refresh = now + self.config.retry_backoff;
            effects.push(Effect::Refresh);
        }
    }

    /// When to call `poll` again if no event comes first.
    fn next_wake(&self, now: Moment) -> Option<Moment> {
        let mut wake = Wake { now, at: None };
        for &slot in &self.active {
            let queue = &self.queues[slot];
            wake.consider(
                queue
                    .oldest()
                    .map(|created| created.max(queue.throttled_until) + self.config.delivery_timeout),
            );
            wake.consider(Some(queue.retry_at));
            wake.consider(queue.open.as_ref().map(|open| open.meta.created + self.config.linger));
            if queue.leader.is_none() {
                wake.consider(Some(self.next_refresh));
            }
            if !queue.flights.is_empty() {
                wake.consider(Some(queue.moved_at + self.config.abandon_after));
            }
        }
        for node in self.nodes.values() {
            match node.link {
                Link::Down { retry_at: at } | Link::Dialing { doubt_at: at } => wake.consider(Some(at)),
                Link::Up => {}
            }
            wake.consider(Some(node.resume_at));
        }
        if let IdentityState::Missing { retry_at } = self.identity {
            wake.consider(Some(retry_at));
        }
        for request in self.requests.values() {
            wake.consider(Some(request.doubt_at));
        }
        wake.at
    }
}

fn is_disconnect<T>(effect: &Effect<T>, node: NodeId) -> bool {
    matches!(effect, Effect::Disconnect(other) if *other == node)
}

/// The earliest of several future times.
struct Wake {
    now: Moment,
    at: Option<Moment>,
}

impl Wake {
    fn consider(&mut self, at: Option<Moment>) {
        if let Some(at) = at
            && at > self.now
        {
            self.at = Some(self.at.map_or(at, |known| known.min(at)));
        }
    }
}
