//! Producers and readers. `serving` has the broker's side.
//!
//! A producer sends its batches in order, several of them before the first is answered, and resends in order whatever
//! was not acknowledged. Requests from an abandoned connection may still arrive.

mod classic;
mod consumer;
mod groups;
mod member;
mod streams;

use std::collections::VecDeque;

use klamm_record::{Batch, BatchBuilder, BatchOptions, Compression, ProducerStamp};
use klamm_replication::{Acks, ReadFrom};
use klamm_types::{ErrorCode, LeaderEpoch, NodeId, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

use crate::broker::{Fetch, ReplicaId};
pub use groups::draw_members;
pub use member::{Member, OpenCall, group_name};
pub use streams::with_modelled_topic;

use crate::plan::{MS, Setup, Time};
use crate::rng::Rng;
use crate::world::{AtProcess, AtReplica, ProduceAsked, SimEvent, World};

/// The brokers in the rack of a reader that uses the nearest replica.
const NEARBY: &[NodeId] = &[NodeId(2), NodeId(4)];

pub const FIRST_IDEMPOTENT_ID: i64 = 1000;
const NO_ACK: LeaderEpoch = LeaderEpoch(i32::MAX);

/// A batch that is not yet acknowledged.
#[derive(Debug)]
pub struct Flight {
    /// The latest attempt has reached a broker that did not know the topic yet.
    was_unknown: bool,
    batch: Batch,
    attempt: u64,
    /// The number of the batch. None is sent more than `depth` after the oldest unacknowledged one, since brokers
    /// remember only a few batches per producer.
    number: u64,
}

#[derive(Debug)]
pub struct Producer {
    pub partition: usize,
    idempotent: Option<ProducerId>,
    acks: Acks,
    depth: usize,
    /// The broker, and the run of its process, that the connection leads to.
    target: (usize, u32),
    sequence: i32,
    made: u64,
    /// Its records have keys, and some are tombstones.
    keyed: bool,
    deletes_keys: bool,
    /// Most of its records have keys, for a share group with key order.
    has_queue_keys: bool,
    batches: u64,
    pub flights: VecDeque<Flight>,
    /// Nothing that is sent on this connection arrives any more.
    is_cut: bool,
    /// When the last request on this connection arrives.
    last_arrival: Time,
    /// The number of the connection; a resend belongs to one of them.
    round: u64,
    resending: bool,
    /// The lowest leader epoch in which a batch with this producer id was acknowledged.
    oldest_ack: LeaderEpoch,
    compression: Compression,
}

#[derive(Debug)]
pub struct Reader {
    pub partition: usize,
    from: ReadFrom,
    pub position: Offset,
    attempt: u64,
    pub target: usize,
}

impl Producer {
    pub fn draw(index: usize, setup: &Setup, rng: &mut Rng) -> Producer {
        // The first producer always has the safest settings; the others vary.
        let kind = if index == 0 { 0 } else { rng.below(5) };
        let acks = match kind {
            3 => Acks::Leader,
            4 => Acks::None,
            _ => Acks::All,
        };
        let idempotent = (kind < 2).then_some(ProducerId(FIRST_IDEMPOTENT_ID + index as i64));
        Producer {
            partition: index % setup.partitions,
            idempotent,
            acks,
            depth: if idempotent.is_some() {
                rng.between(1, 4) as usize
            } else {
                1
            },
            target: (rng.below(setup.brokers as u64) as usize, 1),
            sequence: 0,
            made: 0,
            keyed: setup.compacts(index % setup.partitions),
            deletes_keys: setup.tombstones,
            has_queue_keys: setup.key_order,
            batches: 0,
            flights: VecDeque::new(),
            is_cut: false,
            last_arrival: 0,
            round: 0,
            resending: false,
            oldest_ack: NO_ACK,
            compression: draw_compression(rng),
        }
    }

    /// An idempotent producer with `acks=all`, for a partition that is not compacted. It has one batch in flight.
    pub fn safest(partition: usize, setup: &Setup, rng: &mut Rng) -> Producer {
        Producer {
            partition,
            keyed: false,
            deletes_keys: false,
            depth: 1,
            ..Producer::draw(0, setup, rng)
        }
    }

    pub fn note_unknown_topic(&mut self, attempt: u64) {
        for flight in &mut self.flights {
            flight.was_unknown |= flight.attempt == attempt;
        }
    }

    /// A real broker's connection refuses the batches that would overtake one whose topic was unknown.
    pub fn follows_unknown_topic(&self, attempt: u64) -> bool {
        let precedes = |flight: &Flight| flight.was_unknown && flight.attempt < attempt;
        let is_current = self.flights.iter().any(|flight| flight.attempt == attempt);
        self.idempotent.is_some() && is_current && self.flights.iter().any(precedes)
    }

    /// The oldest unacknowledged batch of an idempotent producer.
    pub fn oldest_waiting(&self) -> Option<(ProducerId, i32)> {
        let header = *self.flights.front()?.batch.header();
        header
            .has_producer_id()
            .then_some((header.producer_id, header.base_sequence.0))
    }

    fn make(&mut self, now: Timestamp, rng: &mut Rng) -> Option<Batch> {
        let producer = match self.idempotent {
            Some(producer_id) => ProducerStamp {
                producer_id,
                producer_epoch: ProducerEpoch(0),
                base_sequence: Sequence(self.sequence),
            },
            None => ProducerStamp::NONE,
        };
        let mut builder = BatchBuilder::new(BatchOptions {
            producer,
            compression: self.compression,
            ..BatchOptions::default()
        });
        let count = rng.between(1, 3);
        for _ in 0..count {
            self.made += 1;
            let mut value = self.made.to_be_bytes().to_vec();
            value.extend_from_slice(&rng.number().to_be_bytes());
            value.resize(16 + rng.below(200) as usize, b'.');
            let key = self.keyed.then(|| {
                if self.deletes_keys {
                    draw_passing_key(rng, self.made)
                } else {
                    draw_key(rng)
                }
            });
            let key = key.or_else(|| {
                self.has_queue_keys
                    .then(|| crate::shares::draw_queue_key(rng))
                    .flatten()
            });
            let is_tombstone = self.keyed && self.deletes_keys && rng.below(5) == 0;
            let value = (!is_tombstone).then_some(&value[..]);
            builder.append(now, key.as_ref().map(|key| &key[..]), value, &[]).ok()?;
        }
        self.sequence += count as i32;
        builder.build().ok()
    }
}

/// One producer in six compresses its batches.
fn draw_compression(rng: &mut Rng) -> Compression {
    Compression::ALL
        .get(rng.below(24) as usize)
        .copied()
        .unwrap_or_default()
}

/// The key of a record in a compacted partition.
pub fn draw_key(rng: &mut Rng) -> [u8; 1] {
    [rng.below(12) as u8]
}

/// Half of these keys change as the producer goes on, so that their last tombstones can expire.
fn draw_passing_key(rng: &mut Rng, records_made: u64) -> [u8; 1] {
    let generation = (records_made / 40 % 40) as u8;
    draw_key(rng).map(|key| if key < 6 { key } else { key + 6 * generation })
}

impl Reader {
    /// The first readers read from leaders, one for each partition; the others read from the nearest or any replica.
    pub fn new(index: usize, setup: &Setup) -> Reader {
        Reader {
            partition: index % setup.partitions,
            from: if index < setup.partitions {
                ReadFrom::Leader
            } else if setup.nearest_reads {
                ReadFrom::InSyncReplica
            } else {
                ReadFrom::AnyReplica
            },
            position: Offset(0),
            attempt: 0,
            target: 0,
        }
    }
}

impl World {
    /// Adds a producer to a run in progress.
    pub fn start_producer(&mut self, producer: Producer) {
        let client = self.producers.len();
        self.producers.push(producer);
        self.connect(client);
        self.after(10 * MS, SimEvent::ProduceNext { client });
    }

    pub fn at_client(&mut self, event: SimEvent) {
        match event {
            // The producer of a deleted topic stops.
            SimEvent::ProduceNext { client } if self.controller.state(self.producers[client].partition).is_none() => {}
            SimEvent::ProduceNext { client } => {
                self.produce_next(client);
                let delay = self.rng.between(MS, 8 * MS);
                self.after(delay, SimEvent::ProduceNext { client });
            }
            SimEvent::Resend { client, round } => self.resend(client, round),
            SimEvent::Produced {
                client,
                attempt,
                result,
                log_epoch,
            } => self.produced(client, attempt, log_epoch, result),
            SimEvent::ProduceTimeout { client, attempt } => {
                let waits = |flight: &Flight| flight.attempt == attempt;
                let waiting = self.producers[client].flights.iter().any(waits);
                if waiting {
                    self.repeat(client);
                }
            }
            SimEvent::FetchNext { reader, .. } | SimEvent::Fetched { reader, .. } => {
                self.at_reader(reader, event);
            }
            _ => {}
        }
    }

    fn resend(&mut self, client: usize, round: u64) {
        if self.producers[client].round == round {
            self.producers[client].resending = false;
            for position in 0..self.producers[client].flights.len() {
                self.send_batch(client, position);
            }
        }
    }

    fn at_reader(&mut self, reader: usize, event: SimEvent) {
        let current = self.readers[reader].attempt;
        match event {
            SimEvent::FetchNext { attempt, .. } if attempt == current => self.fetch_next(reader),
            SimEvent::Fetched { attempt, next, .. } if attempt == current => {
                match next {
                    Some(next) => self.readers[reader].position = self.seek(self.readers[reader].partition, next),
                    None => self.readers[reader].target = self.guess_target(self.readers[reader].partition),
                }
                let delay = self.rng.between(MS, 6 * MS);
                self.after(delay, SimEvent::FetchNext { reader, attempt });
            }
            _ => {}
        }
    }

    fn produce_next(&mut self, client: usize) {
        let stopping = self.healed_at.is_some_and(|at| self.now > at + 300 * MS)
            || self.controller.is_deleted(self.producers[client].partition);
        let producer = &mut self.producers[client];
        let oldest = producer
            .flights
            .front()
            .map_or(producer.batches, |flight| flight.number);
        let too_many = producer.batches >= oldest + producer.depth as u64;
        if stopping || producer.resending || too_many {
            return;
        }
        let now = Timestamp(1_700_000_000_000 + (self.now / 1000) as i64);
        let Some(batch) = producer.make(now, &mut self.rng) else {
            return;
        };
        producer.flights.push_back(Flight {
            was_unknown: false,
            batch,
            attempt: 0,
            number: producer.batches,
        });
        producer.batches += 1;
        let last = producer.flights.len() - 1;
        self.send_batch(client, last);
        if self.producers[client].acks == Acks::None {
            self.producers[client].flights.clear();
            if self.rng.per_mille(50) {
                self.connect(client);
            }
        }
    }

    /// Opens a new connection, perhaps to another broker.
    fn connect(&mut self, client: usize) {
        let target = self.guess_target(self.producers[client].partition);
        let life = self.brokers[target].life;
        let producer = &mut self.producers[client];
        producer.target = (target, life);
        producer.last_arrival = 0;
        producer.is_cut = false;
    }

    fn send_batch(&mut self, client: usize, position: usize) {
        self.attempts += 1;
        let attempt = self.attempts;
        let delay = self.rng.delay(200, 12 * MS);
        let producer = &mut self.producers[client];
        let Some(flight) = producer.flights.get_mut(position) else {
            return;
        };
        (flight.attempt, flight.was_unknown) = (attempt, false);
        let asked = ProduceAsked {
            client,
            attempt,
            batch: flight.batch.clone(),
            acks: producer.acks,
        };
        let what = AtProcess::Replica(producer.partition, AtReplica::Produce(Box::new(asked)));
        producer.last_arrival = (self.now + delay).max(producer.last_arrival + 1);
        let ((broker, life), at) = (producer.target, producer.last_arrival);
        // If a message is lost, so is everything after it on the same connection.
        let lost = self.is_lost_now();
        let producer = &mut self.producers[client];
        producer.is_cut |= lost;
        if !producer.is_cut {
            self.at(at, SimEvent::Process { broker, life, what });
        }
        let timeout = self.rng.between(60 * MS, 120 * MS);
        self.after(timeout, SimEvent::ProduceTimeout { client, attempt });
    }

    fn produced(&mut self, client: usize, attempt: u64, log_epoch: LeaderEpoch, result: Result<Offset, ErrorCode>) {
        let producer = &mut self.producers[client];
        let Some(position) = producer.flights.iter().position(|flight| flight.attempt == attempt) else {
            return;
        };
        let partition = producer.partition;
        match result {
            Ok(base) => {
                let Some(flight) = producer.flights.remove(position) else {
                    return;
                };
                let acks = producer.acks;
                producer.oldest_ack = producer.oldest_ack.min(log_epoch);
                if acks == Acks::All && self.ledgers[partition].knows(log_epoch) {
                    self.counts.acknowledged_after_loss += u64::from(self.ledgers[partition].has_restarted());
                    let acknowledged = self.ledgers[partition].acknowledged(base, &flight.batch);
                    self.hold(acknowledged);
                }
            }
            Err(ErrorCode::OutOfOrderSequenceNumber)
                if !self.ledgers[partition].knows(self.producers[client].oldest_ack) =>
            {
                self.begin_anew(client);
            }
            Err(ErrorCode::InvalidProducerEpoch | ErrorCode::OutOfOrderSequenceNumber)
                if self.checks().has_lost_seal(partition) =>
            {
                self.begin_anew(client)
            }
            Err(_) => self.repeat(client),
        }
    }

    /// Acknowledged records were lost, so the next sequence number would not fit. Drops the unacknowledged batches and
    /// goes on with a new producer id.
    fn begin_anew(&mut self, client: usize) {
        let producer = &mut self.producers[client];
        producer.flights.clear();
        producer.sequence = 0;
        producer.oldest_ack = NO_ACK;
        producer.idempotent = producer.idempotent.map(|id| ProducerId(id.0 + 1000));
        self.connect(client);
    }

    /// Resends everything after a while, perhaps to another broker.
    fn repeat(&mut self, client: usize) {
        if self.producers[client].resending {
            return;
        }
        self.connect(client);
        let producer = &mut self.producers[client];
        producer.resending = true;
        producer.round += 1;
        let round = producer.round;
        let delay = self.rng.between(2 * MS, 20 * MS);
        self.after(delay, SimEvent::Resend { client, round });
    }

    /// Usually the leader, according to the metadata; sometimes any replica.
    pub fn guess_target(&mut self, partition: usize) -> usize {
        match self.leader_index(partition) {
            Some(leader) if !self.rng.per_mille(100) => leader,
            _ => {
                let replicas = self.controller.state(partition).map(|state| state.replicas.clone());
                let replicas = replicas.unwrap_or_default();
                let chosen = self.rng.below(replicas.len() as u64) as usize;
                replicas
                    .get(chosen)
                    .and_then(|&node| self.broker_index(node))
                    .unwrap_or(0)
            }
        }
    }

    fn fetch_next(&mut self, reader: usize) {
        self.attempts += 1;
        let attempt = self.attempts;
        let known = &mut self.readers[reader];
        known.attempt = attempt;
        let what = AtReplica::Fetch(Fetch {
            reader,
            attempt,
            offset: known.position,
            from: known.from,
            nearby: if known.from == ReadFrom::InSyncReplica {
                NEARBY
            } else {
                &[]
            },
        });
        let replica_id = ReplicaId {
            broker: known.target,
            partition: known.partition,
        };
        let at = self.now + self.rng.delay(200, 12 * MS);
        self.tell_replica(replica_id, at, what);
        if self.rng.per_mille(200) {
            self.tell_replica(replica_id, at, AtReplica::Latest);
        }
        let timeout = self.rng.between(30 * MS, 90 * MS);
        self.after(
            timeout,
            SimEvent::Fetched {
                reader,
                attempt,
                next: None,
            },
        );
    }
}
