//! How a broker serves clients: produce requests, and the reads that take no time.

use std::time::Duration;

use bytes::Bytes;
use klamm_invariants::{core_orderings, no_false_alarm};
use klamm_log::ReadError;
use klamm_partition::{Budget, Consumer, FetchPartition, FetchRead, Fetched, ReadFailure};
use klamm_record::{Batch, Batches};
use klamm_replication::{Event, Isolation, Origin, Produce, ReadFrom};
use klamm_tiering::read::Failure;
use klamm_types::{ErrorCode, LeaderEpoch, Offset, chain};

use super::hosted::{Asked, Here, Hosted};
use crate::plan::{MS, Time};
use crate::world::{ProduceAsked, SimEvent, World};

/// The size of a response: a few batches.
pub const FETCH_BYTES: usize = 2_000;

/// Splits the pieces of a response. A batch that cannot be parsed ends the list, so its reader makes no progress.
pub fn batches_of(pieces: &[Bytes]) -> Vec<Batch> {
    pieces
        .iter()
        .cloned()
        .flat_map(Batches::new)
        .map_while(Result::ok)
        .collect()
}

impl Hosted {
    pub(super) fn wanted(&self, offset: Offset, max_bytes: usize) -> FetchPartition {
        FetchPartition {
            partition: self.named.id,
            fetch_offset: offset,
            current_leader_epoch: LeaderEpoch::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
            max_bytes,
        }
    }

    /// The bucket has only stable records, so both levels return the same batches from there.
    pub(super) fn isolation_at(&self, offset: Offset) -> Isolation {
        if self.replica.tier().is_some() && offset < self.reader().local_start() {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        }
    }

    fn fetch(&self, offset: Offset, max_bytes: usize) -> Result<FetchRead, ReadFailure> {
        let consumer = Consumer {
            isolation: self.isolation_at(offset),
            from: ReadFrom::Leader,
            nearby: &[],
        };
        self.reader()
            .fetch(&self.wanted(offset, max_bytes), consumer, Budget::new(max_bytes))
    }

    /// A fetch from the leader that takes no time, even if it needs the disk.
    pub fn fetch_at_once(&self, offset: Offset, max_bytes: usize) -> Result<Fetched, ReadFailure> {
        self.fetch(offset, max_bytes)?.wait(Budget::new(max_bytes))
    }
}

impl World {
    pub fn produce(&mut self, here: &mut Here<'_>, asked: ProduceAsked) {
        let ProduceAsked {
            client,
            attempt,
            batch,
            acks,
        } = asked;
        let request = here.own.new_request(Asked::Produce { client, attempt });
        let timeout = Duration::from_micros(self.rng.between(20 * MS, 80 * MS));
        let produce = Produce {
            request,
            batch,
            acks,
            timeout,
            origin: Origin::Client,
            disk_full: self.brokers[here.broker].is_full,
            refusal: None,
        };
        self.feed(here, Event::Produce(Box::new(produce)));
    }

    /// As [`Hosted::fetch_at_once`], but also below the local start.
    pub fn fetch_from_leader(&mut self, here: &Here<'_>, offset: Offset) -> Result<Fetched, ReadFailure> {
        match here.own.fetch(offset, FETCH_BYTES)? {
            FetchRead::Tiered(read) => self.fetch_from_tier_at_once(read),
            read => read.wait(Budget::new(FETCH_BYTES)),
        }
    }

    /// How long a read waits for the disk. Retention, compaction and truncations go on meanwhile.
    pub fn cold_read_delay(&mut self) -> Time {
        self.counts.cold_reads += 1;
        self.storage_rng.delay(2 * MS, 30 * MS)
    }

    /// Reports damage to the replica. Only a damaged file, a failing disk or store, or an outdated pointer may
    /// make a read fail.
    pub fn read_failed(&mut self, here: &mut Here<'_>, failure: &ReadFailure) {
        let is_retriable = matches!(
            failure,
            ReadFailure::Tier(Failure::Unavailable(_) | Failure::Missing(_))
                | ReadFailure::Refused(ErrorCode::NotLeaderOrFollower)
        );
        if is_retriable && here.own.replica.tier().is_some() {
            return;
        }
        let what = || format!("a read failed without a fault: {}", chain(failure));
        if let ReadFailure::Log(ReadError::Disk(error)) = failure
            && self.brokers[here.broker].explains(error)
        {
            if let Some(event) = failure.report(&here.own.named.name) {
                self.feed(here, event);
            }
            return;
        }
        match failure.report(&here.own.named.name) {
            Some(event @ Event::ReadDamaged { .. }) if self.files(here.replica_id()).was_damaged => {
                self.feed(here, event)
            }
            Some(_) => self.hold(Err(no_false_alarm(what()).at(here.replica_id()))),
            None => self.hold(Err(core_orderings(what()).at(here.replica_id()))),
        }
    }

    /// A read that has waited for the disk may also find that the log has changed.
    pub fn cold_read_failed(&mut self, here: &mut Here<'_>, failure: &ReadFailure) {
        match failure {
            ReadFailure::Log(ReadError::Changed) => self.counts.outdated_reads += 1,
            _ => self.read_failed(here, failure),
        }
    }

    /// A replica answers a produce request.
    pub fn produce_answered(
        &mut self,
        here: &Here<'_>,
        (client, attempt): (usize, u64),
        result: Result<Offset, ErrorCode>,
    ) {
        if self.is_lost_now() {
            return;
        }
        let delay = self.rng.delay(200, 10 * MS);
        let answer = SimEvent::Produced {
            log_epoch: here.own.log_epoch,
            client,
            attempt,
            result,
        };
        self.after(delay, answer);
    }
}
