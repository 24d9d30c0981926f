//! The unresolved batches of one partition: open, sealed, and in flight.

use std::collections::VecDeque;
use std::sync::Arc;

use klamm_record::{Batch, BatchBuilder, BuildError, ProducerStamp};
use klamm_types::{ErrorCode, LeaderEpoch, Moment, NodeId, PartitionId, ProducerEpoch, ProducerId, Sequence, TopicId};

use super::{Completed, Effect, Identity, RequestId, Share, Written};
use crate::metadata::Cluster;
use crate::producer::error::{self, ProduceError};

/// What belongs to a batch in each of its states.
#[derive(Clone, Debug)]
pub(super) struct Meta<T> {
    pub ticket: T,
    /// When its first record was appended. The delivery timeout starts here.
    pub created: Moment,
    /// Bytes of buffer memory that it occupies.
    pub reserved: usize,
    pub share: Share,
}

impl<T> Meta<T> {
    pub fn complete(self, outcome: Result<Written, ProduceError>) -> Effect<T> {
        Effect::Complete(Completed {
            ticket: self.ticket,
            share: self.share,
            reserved: self.reserved,
            outcome,
        })
    }
}

/// A batch that still takes records.
pub(super) struct Open<T> {
    pub builder: BatchBuilder,
    pub meta: Meta<T>,
}

/// A full batch without a sequence number.
pub(super) struct Sealed<T> {
    pub content: Content,
    pub meta: Meta<T>,
}

pub(super) enum Content {
    Records(BatchBuilder),
    /// It had a sequence number under an earlier producer epoch and was certainly not written.
    Batch(Batch),
}

/// An unresolved batch with a sequence number.
pub(super) struct Flight<T> {
    /// How many batches the queue launched before this one.
    pub number: usize,
    pub batch: Batch,
    pub meta: Meta<T>,
    pub state: FlightState,
    /// An earlier attempt may have been written, but its answer was lost or left it open.
    pub unknown: bool,
    /// The error code of the last attempt.
    pub last: Option<ErrorCode>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FlightState {
    /// To be sent, for the first time or again.
    Due,
    /// Sent. `first`: no earlier batch was unresolved at that time.
    Sent { id: RequestId, first: bool },
    /// Certainly not written. It waits for the batches before it, and then for the next producer epoch.
    PutBack,
}

pub(super) struct Queue<T> {
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    pub partition: PartitionId,
    pub leader: Option<NodeId>,
    pub leader_epoch: LeaderEpoch,
    pub flights: VecDeque<Flight<T>>,
    /// The number of batches launched so far; it may wrap around.
    pub launched: usize,
    pub sealed: VecDeque<Sealed<T>>,
    pub open: Option<Open<T>>,
    pub identity: Option<Identity>,
    pub next_sequence: Sequence,
    /// When a batch was last written under this identity.
    pub written_at: Option<Moment>,
    /// A sequence number is missing; see the documentation of `core`.
    pub broken: bool,
    /// A broker does not accept the producer id, so a new one is needed.
    pub identity_lost: bool,
    /// Nothing is sent before this time.
    pub retry_at: Moment,
    /// No delivery timeout starts before this time.
    pub throttled_until: Moment,
    /// When the leader last changed.
    pub moved_at: Moment,
    /// Recent ratio of compressed to uncompressed size.
    pub compression_ratio: f32,
    /// Half the size of the smallest batch that was split.
    pub batch_size_max: usize,
}

impl<T> Queue<T> {
    pub fn new(topic: Arc<str>, partition: PartitionId) -> Queue<T> {
        Queue {
            topic,
            topic_id: TopicId::ZERO,
            partition,
            leader: None,
            leader_epoch: LeaderEpoch::NONE,
            flights: VecDeque::new(),
            launched: 0,
            sealed: VecDeque::new(),
            open: None,
            identity: None,
            next_sequence: Sequence(0),
            written_at: None,
            broken: false,
            identity_lost: false,
            retry_at: Moment(0),
            throttled_until: Moment(0),
            moved_at: Moment(0),
            compression_ratio: 1.0,
            batch_size_max: usize::MAX,
        }
    }

    /// Takes leader and topic id from the cluster metadata.
    pub fn learn(&mut self, cluster: &Cluster) {
        let found = cluster
            .topic(&self.topic)
            .and_then(|topic| Some((topic, topic.partition(self.partition)?)));
        let Some((topic, partition)) = found else {
            self.leader = None;
            return;
        };
        self.topic_id = topic.id;
        self.leader = partition.leader.filter(|leader| cluster.brokers.contains_key(leader));
        self.leader_epoch = partition.leader_epoch;
    }

    pub fn is_empty(&self) -> bool {
        self.flights.is_empty() && self.sealed.is_empty() && self.open.is_none()
    }

    /// The number of batches from the oldest unresolved one to the newest, including resolved batches. A broker
    /// recognises a retry only among a producer's last five batches, so this span is what must stay limited.
    pub fn window(&self) -> usize {
        self.flights
            .front()
            .map_or(0, |oldest| self.launched.wrapping_sub(oldest.number))
    }

    /// The next batch to send among those with a sequence number. A split may have made more of them than the `window`
    /// allows, and these wait for the earlier ones.
    pub fn due(&self, flights_max: usize) -> Option<usize> {
        let index = self
            .flights
            .iter()
            .position(|flight| flight.state == FlightState::Due)?;
        let oldest = self
            .flights
            .iter()
            .find(|flight| flight.state != FlightState::PutBack)?;
        (self.flights[index].number.wrapping_sub(oldest.number) < flights_max).then_some(index)
    }

    pub fn seal(&mut self) {
        if let Some(open) = self.open.take() {
            self.sealed.push_back(Sealed {
                content: Content::Records(open.builder),
                meta: open.meta,
            });
        }
    }

    pub fn tickets(&self) -> impl Iterator<Item = &T> {
        let flights = self.flights.iter().map(|flight| &flight.meta.ticket);
        flights
            .chain(self.sealed.iter().map(|sealed| &sealed.meta.ticket))
            .chain(self.open.iter().map(|o| &o.meta.ticket))
    }

    /// When the oldest batch was created. Flights and sealed batches are each sorted by age.
    pub fn oldest(&self) -> Option<Moment> {
        let flight = self.flights.front().map(|flight| flight.meta.created);
        let sealed = self.sealed.front().map(|sealed| sealed.meta.created);
        let open = self.open.as_ref().map(|open| open.meta.created);
        [flight, sealed, open].into_iter().flatten().min()
    }

    pub fn abort(&mut self, effects: &mut Vec<Effect<T>>) {
        for flight in std::mem::take(&mut self.flights) {
            let effect = flight.effect();
            effects.push(flight.meta.complete(Err(ProduceError::Closed { effect })));
        }
        self.abort_sealed(effects);
    }

    /// Fails the open batch and the sealed ones.
    pub fn abort_sealed(&mut self, effects: &mut Vec<Effect<T>>) {
        self.seal();
        for sealed in std::mem::take(&mut self.sealed) {
            effects.push(sealed.meta.complete(Err(ProduceError::Closed {
                effect: error::Effect::None,
            })));
        }
    }

    /// Removes a batch that won't be sent again. Its sequence number is reused if the batch was the last one in flight
    /// and was certainly not written. Otherwise the partition is broken.
    pub fn give_up(&mut self, index: usize) -> Option<Flight<T>> {
        let flight = self.flights.remove(index)?;
        let certain = flight.effect() == error::Effect::None;
        if self.identity.is_none() {
            return Some(flight);
        }
        if certain && index == self.flights.len() && !self.broken {
            self.next_sequence = flight.batch.header().base_sequence;
        } else {
            self.broken = true;
        }
        Some(flight)
    }

    /// Repairs a broken partition once every batch in flight is resolved or put back. It continues under the next
    /// producer epoch, so brokers refuse requests of the old one that are still on their way. Returns the producer id
    /// if a new one is needed.
    pub fn mend(&mut self) -> Option<ProducerId> {
        if !self.broken || self.flights.iter().any(|flight| flight.state != FlightState::PutBack) {
            return None;
        }
        while let Some(flight) = self.flights.pop_back() {
            self.sealed.push_front(Sealed {
                content: Content::Batch(flight.batch),
                meta: flight.meta,
            });
        }
        self.broken = false;
        self.next_sequence = Sequence(0);
        self.written_at = None;
        let identity = self.identity.take()?;
        if self.identity_lost || identity.producer_epoch.0 == i16::MAX {
            self.identity_lost = false;
            return Some(identity.producer_id);
        }
        let producer_epoch = ProducerEpoch(identity.producer_epoch.0 + 1);
        self.identity = Some(Identity {
            producer_epoch,
            ..identity
        });
        None
    }

    /// Gives a sealed batch its sequence number and adds it to `flights`.
    pub fn launch(&mut self, sealed: Sealed<T>) -> Result<(), (Meta<T>, BuildError)> {
        let stamp = match self.identity {
            None => ProducerStamp::NONE,
            Some(identity) => ProducerStamp {
                producer_id: identity.producer_id,
                producer_epoch: identity.producer_epoch,
                base_sequence: self.next_sequence,
            },
        };
        let batch = match sealed.content {
            Content::Batch(batch) => batch.with_producer(stamp),
            Content::Records(mut builder) => {
                builder.set_producer(stamp);
                let uncompressed = builder.uncompressed_size();
                match builder.build() {
                    Ok(batch) => {
                        self.learn_ratio(batch.size(), uncompressed);
                        batch
                    }
                    Err(error) => return Err((sealed.meta, error)),
                }
            }
        };
        if self.identity.is_some() {
            self.next_sequence = self.next_sequence.plus(batch.records_count());
        }
        let flight = Flight {
            number: self.launched,
            batch,
            meta: sealed.meta,
            state: FlightState::Due,
            unknown: false,
            last: None,
        };
        self.launched = self.launched.wrapping_add(1);
        self.flights.push_back(flight);
        Ok(())
    }

    /// Updates the expected compression ratio, quickly upwards and slowly downwards, because a batch that turns out too
    /// large is worse than one with space left.
    fn learn_ratio(&mut self, size: usize, uncompressed: usize) {
        let seen = (size as f32 / uncompressed as f32).clamp(0.01, 1.5);
        let known = self.compression_ratio;
        self.compression_ratio = if seen > known { seen } else { known * 0.9 + seen * 0.1 };
    }
}

impl<T> Flight<T> {
    /// Whether the batch may be in the log.
    pub fn effect(&self) -> error::Effect {
        match (self.unknown, self.state) {
            (false, FlightState::Due | FlightState::PutBack) => error::Effect::None,
            _ => error::Effect::Possible,
        }
    }
}
