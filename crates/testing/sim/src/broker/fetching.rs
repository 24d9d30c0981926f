//! Runs the readers' fetches through `klamm_partition::worker`, and checks the responses.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use klamm_log::Log;
use klamm_partition::worker::{
    self, AfterColdRead, Caller, ColdPart, FetchHost, FetchPart, FetchTerms, ResponseMemory, WaitingFetches,
};
use klamm_partition::{FetchedData, ReadFailure, TieredRead};
use klamm_replication::{Event, Isolation, ReadFrom, Replica, RequestId};
use klamm_tiering::read::Blocks;
use klamm_types::{ErrorCode, LeaderEpoch, Moment, NodeId, Offset, TopicPartition};

use super::hosted::{Here, Process, ReplicaId};
use super::serving::{FETCH_BYTES, batches_of};
use crate::plan::MS;
use crate::world::{AtProcess, SimEvent, World};

/// A reader's request.
#[derive(Clone, Copy, Debug)]
pub struct Fetch {
    pub reader: usize,
    pub attempt: u64,
    pub offset: Offset,
    pub from: ReadFrom,
    /// The brokers in the reader's rack.
    pub nearby: &'static [NodeId],
}

/// A request inside a worker.
#[derive(Debug)]
pub struct Fetcher {
    request: Fetch,
    /// [`super::Hosted::log_epoch`] when the request arrived.
    log_epoch: LeaderEpoch,
}

pub type RunningFetch = worker::Fetch<Fetcher>;

impl Caller for Fetcher {
    type Error = ErrorCode;
    type Memory = Memory;

    fn is_gone(&self) -> bool {
        false
    }
}

/// The free bytes for a response.
#[derive(Debug)]
pub struct Memory(usize);

impl ResponseMemory for Memory {
    fn allowance(&self) -> usize {
        self.0
    }

    fn take(&self, bytes: usize) -> bool {
        bytes <= self.0
    }

    fn give_back(&self, _: usize) {}

    fn must_not_wait(&self) -> bool {
        self.0 < FETCH_BYTES
    }
}

impl World {
    pub(super) fn fetch(&mut self, here: &mut Here<'_>, request: Fetch) {
        let rng = &mut self.storage_rng;
        let terms = FetchTerms {
            id: RequestId(request.attempt),
            isolation: here.own.isolation_at(request.offset),
            from: request.from,
            nearby: request.nearby.to_vec(),
            min_bytes: if rng.per_mille(200) { FETCH_BYTES / 2 } else { 1 },
            max_bytes: FETCH_BYTES,
            memory: Memory(if rng.per_mille(50) { FETCH_BYTES / 5 } else { usize::MAX }),
            deadline: here.host.moment(self.now) + Duration::from_micros(rng.below(40 * MS)),
            found_bytes: AtomicUsize::new(0),
            is_over: AtomicBool::new(false),
        };
        let parts = vec![FetchPart::new(0, here.own.wanted(request.offset, FETCH_BYTES))];
        let log_epoch = here.own.log_epoch;
        here.host.fetches.enqueue(RunningFetch::new(
            Arc::new(terms),
            parts,
            Fetcher { request, log_epoch },
        ));
    }

    pub(super) fn continue_fetches(&mut self, broker: usize, process: &mut Process) {
        let mut worker = Worker {
            world: self,
            broker,
            process,
        };
        let now = worker.now();
        worker.fetches().expire(now);
        while let Some(fetch) = worker.fetches().next_ready() {
            worker::continue_fetch(&mut worker, fetch);
        }
    }

    pub(super) fn read_cold(
        &mut self,
        broker: usize,
        process: &mut Process,
        mut fetch: Box<RunningFetch>,
        cold: Vec<ColdPart>,
        opened_at: Option<Moment>,
    ) {
        let mut worker = Worker {
            world: self,
            broker,
            process,
        };
        let now = worker.now();
        let report = |partition, _: &str, failure: &ReadFailure| {
            if let Some((world, mut here)) = worker
                .here(partition)
                .filter(|(_, here)| Some(here.own.opened_at) == opened_at)
            {
                world.cold_read_failed(&mut here, failure);
            }
        };
        match worker::read_cold(&mut fetch, cold, || now, report) {
            AfterColdRead::Reply => worker.reply(*fetch),
            AfterColdRead::Continue => worker.fetches().enqueue(fetch),
        }
    }

    /// Returns the reader's next position.
    fn take_response(&mut self, here: &mut Here<'_>, fetch: &RunningFetch, data: &FetchedData) -> Offset {
        let Fetcher { request, log_epoch } = fetch.caller;
        if let Some(follower) = data.preferred_replica.and_then(|node| self.broker_index(node)) {
            self.counts.redirected_fetches += 1;
            self.readers[request.reader].target = follower;
        }
        self.deliver_from_tier(here, data);
        let batches = batches_of(&data.records);
        if fetch.terms.isolation == Isolation::ReadCommitted && self.ledgers[here.partition].knows(log_epoch) {
            let aborted = self.checks().check_aborted(here.partition, &batches, &data.aborted);
            self.hold(aborted.map_err(|broken| broken.at(here.replica_id())));
        }
        self.checks()
            .check_read((here.partition, log_epoch), request.offset, &batches)
    }
}

struct Worker<'a> {
    world: &'a mut World,
    broker: usize,
    process: &'a mut Process,
}

impl Worker<'_> {
    fn here(&mut self, id: TopicPartition) -> Option<(&mut World, Here<'_>)> {
        let (broker, partition) = (self.broker, self.world.controller.number_of(id));
        Some((self.world, self.process.here(ReplicaId { broker, partition })?))
    }
}

impl FetchHost for Worker<'_> {
    type Caller = Fetcher;

    fn now(&self) -> Moment {
        self.process.host.moment(self.world.now)
    }

    fn random_below(&mut self, bound: usize) -> usize {
        self.world.storage_rng.below(bound as u64) as usize
    }

    fn fetches(&mut self) -> &mut WaitingFetches<Fetcher> {
        &mut self.process.host.fetches
    }

    fn replica(&mut self, partition: TopicPartition) -> Option<(&mut Replica, Option<&Log>)> {
        let (_, here) = self.here(partition)?;
        let has_log = here.has_log();
        Some((&mut here.own.replica, has_log.then_some(&here.own.log)))
    }

    fn begin_read(&mut self, partition: TopicPartition) -> Result<(&Replica, &Log, &Arc<str>), ErrorCode> {
        let ready = self.here(partition).filter(|(_, here)| here.has_log());
        let own = ready.ok_or(ErrorCode::NotLeaderOrFollower)?.1.own;
        Ok((&own.replica, &own.log, &own.named.name))
    }

    fn read_failed(&mut self, partition: TopicPartition, failure: &ReadFailure) -> ErrorCode {
        if let Some((world, mut here)) = self
            .here(partition)
            .filter(|_| !matches!(failure, ReadFailure::Refused(_)))
        {
            world.read_failed(&mut here, failure);
        }
        failure.code()
    }

    fn poll_tier(&mut self, read: &TieredRead) -> Result<Option<Blocks>, ReadFailure> {
        self.world.poll_tier(&mut self.process.host, read)
    }

    fn start_downloads(&mut self) {
        self.world.start_downloads(self.broker, &mut self.process.host);
    }

    fn notify(&mut self, partition: TopicPartition, event: Event) {
        if let Some((world, mut here)) = self.here(partition) {
            world.feed(&mut here, event);
        }
    }

    fn note_wait(&mut self, _: &mut Fetcher) {
        self.world.counts.parked_fetches += 1;
    }

    fn read_in_background(&mut self, fetch: Box<RunningFetch>, cold: Vec<ColdPart>) {
        let opened_at = self
            .here(fetch.parts[0].wanted.partition)
            .map(|(_, here)| here.own.opened_at);
        let at = self.world.now + self.world.cold_read_delay();
        self.world
            .tell_process(self.broker, at, AtProcess::ColdFetch(fetch, cold, opened_at));
    }

    fn continue_later(&mut self, fetch: Box<RunningFetch>) {
        self.fetches().enqueue(fetch);
    }

    fn reply(&mut self, fetch: RunningFetch) {
        let (part, request) = (&fetch.parts[0], fetch.caller.request);
        let next = self
            .here(part.wanted.partition)
            .and_then(|(world, mut here)| match part.result.as_ref()? {
                Ok(data) => Some(world.take_response(&mut here, &fetch, data)),
                Err(ErrorCode::OffsetOutOfRange) => world.checks().check_out_of_range(&here, request),
                Err(_) => None,
            });
        let (reader, attempt, delay) = (request.reader, request.attempt, self.world.rng.delay(200, 10 * MS));
        self.world.after(delay, SimEvent::Fetched { reader, attempt, next });
    }
}
