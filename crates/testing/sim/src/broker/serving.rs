//! How a broker serves clients: produce, fetch and latest offset. Each response is checked against the invariants.

use std::time::Duration;

use bytes::Bytes;
use klamm_invariants::{Broken, Invariant, core_orderings, no_false_alarm};
use klamm_log::ReadError;
use klamm_partition::{Budget, ColdFetch, Consumer, FetchPartition, FetchRead, Fetched, ReadFailure, chain};
use klamm_record::{Batch, Batches, CheckRules};
use klamm_replication::{Event, Isolation, Origin, Produce, ReadFrom, Role, event};
use klamm_tiering::read::Failure;
use klamm_types::{ErrorCode, LeaderEpoch, NodeId, Offset};

use super::hosted::{Asked, Here, Hosted};
use crate::plan::{MS, Time};
use crate::world::{AtReplica, ProduceAsked, SimEvent, World};

/// The size of a response: a few batches.
pub const FETCH_BYTES: usize = 2_000;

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
    fn fetch(
        &self,
        offset: Offset,
        from: ReadFrom,
        nearby: &[NodeId],
        max_bytes: usize,
    ) -> Result<FetchRead, ReadFailure> {
        let wanted = FetchPartition {
            partition: self.named.id,
            fetch_offset: offset,
            current_leader_epoch: LeaderEpoch::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
            max_bytes,
        };
        let consumer = Consumer {
            // The bucket has only stable records, so both levels return the same batches from there.
            isolation: match self.replica.tier().is_some() && offset < self.reader().local_start() {
                true => Isolation::ReadCommitted,
                false => Isolation::ReadUncommitted,
            },
            from,
            nearby,
        };
        self.reader().fetch(&wanted, consumer, Budget::new(max_bytes))
    }

    /// A fetch from the leader that takes no time, even if it needs the disk.
    pub fn fetch_at_once(&self, offset: Offset, max_bytes: usize) -> Result<Fetched, ReadFailure> {
        self.fetch(offset, ReadFrom::Leader, &[], max_bytes)?
            .wait(Budget::new(max_bytes))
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
        };
        self.feed(here, Event::Produce(Box::new(produce)));
    }

    /// As [`Hosted::fetch_at_once`], but also below the local start.
    pub fn fetch_from_leader(&mut self, here: &Here<'_>, offset: Offset) -> Result<Fetched, ReadFailure> {
        match here.own.fetch(offset, ReadFrom::Leader, &[], FETCH_BYTES)? {
            FetchRead::Tiered(read) => self.fetch_from_tier_at_once(read),
            read => read.wait(Budget::new(FETCH_BYTES)),
        }
    }

    pub fn fetch(&mut self, here: &mut Here<'_>, fetch: Fetch) {
        match here.own.fetch(fetch.offset, fetch.from, fetch.nearby, FETCH_BYTES) {
            Ok(FetchRead::Ready(fetched)) => self.answer_fetch(here, fetch, fetched),
            Ok(FetchRead::Cold(read)) => {
                let at = self.now + self.cold_read_delay();
                let done = AtReplica::ColdFetch(here.own.opened_at, Box::new((fetch, read)));
                self.tell_replica(here.replica_id(), at, done);
            }
            Ok(FetchRead::Tiered(read)) => {
                let fetched = self.fetch_from_tier(here, read);
                self.finish_fetch(here, fetch, fetched);
            }
            Err(ReadFailure::Refused(ErrorCode::OffsetOutOfRange)) => self.fetch_out_of_range(here, fetch),
            Err(ReadFailure::Refused(_)) => self.fetched(fetch, None),
            Err(failure) => {
                self.read_failed(here, &failure);
                self.fetched(fetch, None);
            }
        }
    }

    /// How long a read waits for the disk. Retention, compaction and cuts go on meanwhile.
    pub fn cold_read_delay(&mut self) -> Time {
        self.counts.cold_reads += 1;
        self.storage_rng.delay(2 * MS, 30 * MS)
    }

    pub(super) fn finish_cold_fetch(&mut self, here: &mut Here<'_>, fetch: Fetch, read: ColdFetch) {
        self.finish_fetch(here, fetch, read.run(Budget::new(FETCH_BYTES)));
    }

    fn finish_fetch(&mut self, here: &mut Here<'_>, fetch: Fetch, fetched: Result<Fetched, ReadFailure>) {
        let fetched = fetched.inspect_err(|failure| self.cold_read_failed(here, failure)).ok();
        let next = fetched.map(|fetched| self.check_fetched(here.partition, fetch.offset, &fetched));
        self.fetched(fetch, next);
    }

    fn answer_fetch(&mut self, here: &mut Here<'_>, fetch: Fetch, fetched: Fetched) {
        if let Fetched::Data(data) = &fetched
            && let Some(follower) = data.preferred_replica.and_then(|node| self.broker_index(node))
        {
            self.counts.redirected_fetches += 1;
            self.readers[fetch.reader].target = follower;
            return self.fetched(fetch, Some(fetch.offset));
        }
        if fetch.offset < here.own.replica.fetch_bound(Isolation::ReadUncommitted) {
            let next = self.check_fetched(here.partition, fetch.offset, &fetched);
            return self.fetched(fetch, Some(next));
        }
        let request = here.own.new_request(Asked::Fetch(fetch));
        let park = Event::ParkFetch(event::ParkFetch {
            request,
            beyond: fetch.offset,
            isolation: Isolation::ReadUncommitted,
        });
        self.feed(here, park);
    }

    fn fetch_out_of_range(&mut self, here: &Here<'_>, fetch: Fetch) {
        let replica = &here.own.replica;
        let start = Offset::from(replica.log_start());
        if fetch.offset < start {
            self.counts.overtaken_consumers += 1;
            return self.fetched(fetch, Some(start));
        }
        let newest = self.controller.state(here.partition).map(|state| state.leader_epoch);
        let Role::Leader { leader_epoch } = replica.role() else {
            if fetch.from != ReadFrom::AnyReplica {
                self.hold(Err(Broken {
                    invariant: Invariant::ReadConsistency,
                    what: format!("a follower tells a reader that offset {} is out of range", fetch.offset),
                }));
            }
            return self.fetched(fetch, None);
        };
        if Some(leader_epoch) != newest {
            return self.fetched(fetch, None);
        }
        if self.has_lost_by_permission(here.partition) {
            let end = replica.high_watermark().into();
            return self.fetched(fetch, Some(end));
        }
        self.hold(Err(Broken {
            invariant: Invariant::ReadConsistency,
            what: format!("the leader tells a reader that offset {} is out of range", fetch.offset),
        }));
    }

    /// Checks the result of a fetch at `offset`, and returns the consumer's next position.
    pub fn check_fetched(&mut self, partition: usize, offset: Offset, fetched: &Fetched) -> Offset {
        match fetched {
            Fetched::Data(data) => self.check_read(partition, offset, &batches_of(&data.records)),
            Fetched::SkipTo(next) => {
                if !self.has_lost_by_permission(partition) {
                    self.hold(self.ledgers[partition].skipped(offset..*next, self.true_wall()));
                }
                *next
            }
        }
    }

    /// Checks that a client gets the committed records from `from` on, and misses none. Returns the offset after them.
    pub fn check_read(&mut self, partition: usize, from: Offset, batches: &[Batch]) -> Offset {
        let (mut next, now) = (from, self.true_wall());
        for batch in batches {
            self.hold(batch.check(&CheckRules::stored()).map(drop).map_err(|cause| Broken {
                invariant: Invariant::ReadConsistency,
                what: format!("a client gets a damaged batch at {next}: {cause}"),
            }));
            if !self.has_lost_by_permission(partition) {
                let ledger = &self.ledgers[partition];
                let read = ledger.read(batch, now);
                self.hold(read.and_then(|()| ledger.skipped(next..batch.base_offset(), now)));
            }
            next = batch.next_offset();
        }
        next
    }

    /// Reports damage to the replica. Only a flipped bit, a failing disk or store, or an outdated pointer may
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
            Some(event @ Event::DamageFound { .. }) if self.files(here.replica_id()).bits_flipped => {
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

    fn fetched(&mut self, fetch: Fetch, next: Option<Offset>) {
        let delay = self.rng.delay(200, 10 * MS);
        let (reader, attempt) = (fetch.reader, fetch.attempt);
        self.after(delay, SimEvent::Fetched { reader, attempt, next });
    }

    pub fn latest(&mut self, here: &Here<'_>) {
        let replica = &here.own.replica;
        if !self.has_lost_by_permission(here.partition)
            && replica.check_read(LeaderEpoch::NONE, ReadFrom::Leader).is_ok()
            && let Ok(latest) = replica.latest_offset_answer(Isolation::ReadUncommitted)
        {
            let told = self.ledgers[here.partition]
                .marks
                .told(latest.leader_epoch, latest.offset);
            self.hold(told);
        }
    }

    /// A replica answers a produce request.
    pub fn produce_answered(&mut self, (client, attempt): (usize, u64), result: Result<Offset, ErrorCode>) {
        if self.is_lost_now() {
            return;
        }
        let delay = self.rng.delay(200, 10 * MS);
        let answer = SimEvent::Produced {
            client,
            attempt,
            result,
        };
        self.after(delay, answer);
    }
}
