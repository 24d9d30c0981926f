//! The shell around a leader's share-partition. Reads take time, responses may stay unsent, requests to the coordinator
//! may be lost or overtaken, and an idle share-partition may be evicted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use klamm_coordinator::{Call, share};
use klamm_invariants::{Holder, core_orderings};
use klamm_partition::{Budget, ColdRead, Fitting, Records, ShareBatches, ShareQuery, ShareRead, Sizes};
use klamm_replication::ReadFrom;
use klamm_sharing::{
    AcknowledgementBatch, AcquireMode, Acquired, Attempts, DeadLetter, Effect, Event, LogOffsets, Member, Opened, Read,
    Readiness, RequestId, SharePartition, StoreError, StoreReply, StoreRequest,
};
use klamm_types::{ErrorCode, LeaderEpoch, Moment, Offset, PartitionId, TopicPartition};

use super::reported::Reported;
use super::{AtConsumer, GROUP, ShareCaller};
use crate::broker::{FETCH_BYTES, Here, batches_of};
use crate::checks::{Promise, each};
use crate::plan::{MS, Time};
use crate::world::World;

const STORE_TIMEOUT: Time = 70 * MS;
/// How long a fetch may wait for the coordinator.
const PREPARATION_MAX: Time = 70 * MS;

/// One share-partition, until it is evicted or its leader epoch ends.
#[derive(Debug)]
pub struct Leading {
    core: SharePartition,
    reported: Reported,
    leader_epoch: LeaderEpoch,
    /// The offsets that the core saw last.
    log: LogOffsets,
    /// The sizes in the latest read.
    sizes: Option<Sizes>,
    members: BTreeSet<u64>,
    fetches: BTreeMap<RequestId, Fetch>,
    unconfirmed: BTreeMap<RequestId, Vec<Promise>>,
    /// The attempts in flight.
    store: Option<(u64, StoreRequest)>,
    dead_letters: Option<u64>,
    tick_at: Option<Time>,
    is_closed: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Fetch {
    pub consumer: usize,
    pub member: u64,
    pub attempt: u64,
    pub sent_at: Time,
    pub wait: Time,
    pub mode: AcquireMode,
    pub records_max: u32,
    /// The leader decides this when the fetch arrives.
    pub attempts: Attempts,
}

/// An event for a leader's shell.
#[derive(Debug)]
pub enum AtLeader {
    /// With the acknowledgement type of each offset.
    Fetch(Fetch, Vec<(Offset, i8)>),
    /// The session of this member has ended.
    Disconnected(u64),
    Read(RequestId, Range<Offset>),
    /// With the offset at which the read begins.
    ColdRead(RequestId, Offset, ColdRead),
    WaitEnds(RequestId),
    /// These two results begin with the id of their attempt.
    Stored(u64, Result<StoreReply, StoreError>),
    DeadLettersWritten(u64, Vec<Range<Offset>>),
    Tick,
}

impl Leading {
    fn holder(&self, member: u64) -> Holder {
        Holder {
            member,
            leader_epoch: self.leader_epoch,
        }
    }

    /// `None` if the fetch keeps its place.
    fn acquire(
        &mut self,
        now: Moment,
        fetch: Fetch,
        found: &ShareBatches,
        effects: &mut Vec<Effect>,
    ) -> Option<Vec<Acquired>> {
        let (id, budget) = (RequestId(fetch.attempt), Budget::new(FETCH_BYTES));
        if self.core.settings().key_order {
            self.sizes = found.sizes().or(self.sizes);
            let read = budget.offer(id, Opened::of(found.batches()), &found.aborted, fetch.records_max);
            return Some(self.core.acquire_in_order(now, self.log, read, effects)?.acquired);
        }
        let fitting = Fitting::of(found, budget);
        self.sizes = fitting.sizes();
        let read = Read {
            id,
            batches: fitting.headers(),
            aborted: &found.aborted,
            mode: fetch.mode,
            records_max: fetch.records_max,
            batch_size: 4,
        };
        Some(self.core.acquire(now, self.log, read, effects)?.acquired)
    }
}

fn member_id(member: u64) -> Member {
    member.to_string().into()
}

/// The leader epoch, if this replica serves consumers.
fn served_epoch(here: &Here<'_>) -> Option<LeaderEpoch> {
    let replica = &here.own.replica;
    replica
        .check_read(LeaderEpoch::NONE, ReadFrom::Leader)
        .ok()
        .map(|_| replica.leader_epoch())
}

impl World {
    /// Tells the share-partition if a step of the replica has changed the log or the role.
    pub fn wake_share_partition(&mut self, here: &Here<'_>) {
        if let Some(own) = &here.own.sharing
            && (served_epoch(here) != Some(own.leader_epoch)
                || (own.core.has_waiters() && own.log != here.own.reader().offsets()))
        {
            self.tell_share_leader(here.replica_id(), 0, AtLeader::Tick);
        }
    }

    pub fn at_share_leader(&mut self, here: &mut Here<'_>, what: AtLeader) {
        let epoch = served_epoch(here);
        if let Some(mut deposed) = here.own.sharing.take_if(|own| Some(own.leader_epoch) != epoch) {
            self.step_share(here, &mut deposed, Event::Close(ErrorCode::NotLeaderOrFollower));
        }
        let mut own = match (here.own.sharing.take(), &what, epoch) {
            (Some(own), ..) => own,
            (None, AtLeader::Fetch(..), Some(epoch)) => self.open_share_partition(here, epoch),
            (None, AtLeader::Fetch(fetch, _), None) => return self.answer_share_fetch(*fetch, None),
            (None, ..) => return,
        };
        self.handle_share(here, &mut own, what);
        // Frequent evictions before the first delivery test whether the start offset is decided only once.
        let evictions = if self.counts.share_deliveries == 0 { 400 } else { 20 };
        if own.is_closed || (own.core.is_idle() && self.share_fault(evictions)) {
            return;
        }
        let due = own.core.deadline().map(|due| here.host.time_of(due).max(self.now + 50));
        if let Some(at) = due.filter(|at| own.tick_at.is_none_or(|set| *at < set)) {
            own.tick_at = Some(at);
            self.tell_share_leader(here.replica_id(), at - self.now, AtLeader::Tick);
        }
        here.own.sharing = Some(own);
    }

    fn open_share_partition(&self, here: &Here<'_>, leader_epoch: LeaderEpoch) -> Box<Leading> {
        let epochs = here.own.replica.epochs().iter();
        let epochs = epochs.map(|entry| (entry.epoch, entry.start)).collect();
        Box::new(Leading {
            core: SharePartition::new(leader_epoch, epochs, self.shares.settings),
            reported: Reported::new(here),
            leader_epoch,
            log: here.own.reader().offsets(),
            sizes: None,
            members: BTreeSet::new(),
            fetches: BTreeMap::new(),
            unconfirmed: BTreeMap::new(),
            store: None,
            dead_letters: None,
            tick_at: None,
            is_closed: false,
        })
    }

    fn handle_share(&mut self, here: &mut Here<'_>, own: &mut Leading, what: AtLeader) {
        match what {
            AtLeader::Fetch(fetch, acknowledgements) => {
                let (id, member) = (RequestId(fetch.attempt), member_id(fetch.member));
                if own.members.insert(fetch.member) {
                    self.step_share(here, own, Event::SessionOpened);
                }
                if !acknowledgements.is_empty() {
                    self.acknowledge_share(here, own, fetch, &acknowledgements);
                }
                let attempts = self.admit_share(here, fetch);
                own.fetches.insert(id, Fetch { attempts, ..fetch });
                self.step_share(here, own, Event::Fetch { id, member, attempts });
                let wait = if attempts == Attempts::Ordinary { fetch.wait } else { 0 };
                self.tell_share_leader(here.replica_id(), wait, AtLeader::WaitEnds(id));
            }
            AtLeader::Disconnected(member) => {
                own.members.remove(&member);
                own.reported.end_locks(|held| held.holder.member == member);
                here.host.share_holdings.lock().left(&member_id(member));
                self.shares.watches[here.partition].left(own.holder(member), Moment(self.now));
                self.step_share(here, own, Event::SessionClosed(member_id(member)));
            }
            AtLeader::Read(id, offsets) => self.read_share(here, own, id, offsets),
            AtLeader::ColdRead(id, from, read) => {
                let read = read.run().and_then(Records::for_share);
                let read = read.inspect_err(|failure| self.cold_read_failed(here, failure)).ok();
                self.acquire_share(here, own, (id, from), read);
            }
            AtLeader::WaitEnds(id) => self.end_share_wait(here, own, id),
            AtLeader::Stored(attempt, result) => {
                if let Some((_, request)) = own.store.take_if(|(id, _)| *id == attempt) {
                    self.checks().watch_store(here.partition, &request, &result);
                    // A load may reveal that the state was lost, which ends all locks.
                    own.reported.end_locks(|_| matches!(result, Ok(StoreReply::Loaded(_))));
                    self.step_share(here, own, Event::Stored(result));
                }
            }
            AtLeader::DeadLettersWritten(attempt, written) => {
                for offset in written.iter().flat_map(each) {
                    self.counts.dead_letters += 1;
                    self.shares.watches[here.partition].deliveries.dead_lettered(offset);
                }
                if own.dead_letters.take_if(|id| *id == attempt).is_some() {
                    self.step_share(here, own, Event::DeadLettersWritten(written));
                }
            }
            AtLeader::Tick => {
                own.tick_at.take_if(|at| *at <= self.now);
                self.step_share(here, own, Event::Tick);
            }
        }
    }

    fn admit_share(&self, here: &Here<'_>, fetch: Fetch) -> Attempts {
        let id = here.own.named.id;
        let partitions = self.shares.consumers[fetch.consumer].partitions_at(here.broker);
        let partitions = partitions.map(|partition| TopicPartition {
            partition: PartitionId(partition as i32),
            ..id
        });
        let (now, member) = (here.host.moment(self.now), member_id(fetch.member));
        let mut holdings = here.host.share_holdings.lock();
        holdings
            .admit(now, &member, Readiness::Unknown, partitions)
            .attempts_in(id)
    }

    fn acknowledge_share(&mut self, here: &Here<'_>, own: &mut Leading, fetch: Fetch, sent: &[(Offset, i8)]) {
        let (id, member) = (RequestId(fetch.attempt), member_id(fetch.member));
        let batches = sent
            .chunk_by(|lower, upper| lower.0.0 + 1 == upper.0.0)
            .map(|run| AcknowledgementBatch {
                first: run[0].0,
                last: run[run.len() - 1].0,
                types: run.iter().map(|(_, kind)| *kind).collect(),
            });
        let effects = self.decide_share(
            here,
            own,
            Event::Acknowledge {
                id,
                member,
                batches: batches.collect(),
            },
        );
        let is_refusal =
            |effect: &Effect| matches!(effect, Effect::Acknowledged { id: of, result: Err(_) } if *of == id);
        if !effects.iter().any(is_refusal) {
            let promises = self
                .checks()
                .watch_acknowledgements(here, own.holder(fetch.member), sent);
            own.unconfirmed.insert(id, promises);
        }
        self.perform_share(here, own, effects);
    }

    fn end_share_wait(&mut self, here: &Here<'_>, own: &mut Leading, id: RequestId) {
        let Some(&fetch) = own.fetches.get(&id) else { return };
        if own.core.is_preparing(id) && self.now < fetch.sent_at + PREPARATION_MAX {
            return self.tell_share_leader(here.replica_id(), 4 * MS, AtLeader::WaitEnds(id));
        }
        if own.core.is_started() {
            let committed = self.ledgers[here.partition].committed_end();
            self.shares.watches[here.partition].deliveries.started_by(committed);
        }
        own.fetches.remove(&id);
        self.answer_share_fetch(fetch, own.core.is_started().then(Vec::new));
        self.step_share(here, own, Event::Cancel(id));
    }

    fn read_share(&mut self, here: &mut Here<'_>, own: &mut Leading, id: RequestId, offsets: Range<Offset>) {
        let Some(&fetch) = own.fetches.get(&id) else { return };
        let from = offsets.start.max(here.own.log_start());
        if own.core.has_cached(offsets.start) {
            return self.acquire_share(here, own, (id, from), Some(ShareBatches::default()));
        }
        let query = ShareQuery {
            partition: here.own.named.id,
            offsets,
            read_committed: self.shares.settings.read_committed,
            key_order: self.shares.settings.key_order,
            records_max: fetch.records_max,
            sizes: own.sizes,
        };
        let read = match here.own.reader().share_fetch(&query, Budget::new(FETCH_BYTES)) {
            Ok(ShareRead::Local(klamm_partition::Read::Cold(read))) => {
                let delay = self.cold_read_delay();
                return self.tell_share_leader(here.replica_id(), delay, AtLeader::ColdRead(id, from, read));
            }
            Ok(ShareRead::Local(klamm_partition::Read::Ready(records))) => records.for_share(),
            Ok(ShareRead::Tiered(read)) => match self.read_from_tier(here, &read) {
                Some(records) => records.and_then(Records::for_share),
                None => return self.tell_share_leader(here.replica_id(), 2 * MS, AtLeader::Read(id, query.offsets)),
            },
            Err(failure) => Err(failure),
        };
        let read = read.inspect_err(|failure| self.read_failed(here, failure)).ok();
        self.acquire_share(here, own, (id, from), read);
    }

    /// Offers the batches of a read to the core. Without them, the fetch fails.
    fn acquire_share(
        &mut self,
        here: &Here<'_>,
        own: &mut Leading,
        (id, from): (RequestId, Offset),
        read: Option<ShareBatches>,
    ) {
        let Some(&fetch) = own.fetches.get(&id) else { return };
        let Some(found) = read else {
            own.fetches.remove(&id);
            self.answer_share_fetch(fetch, None);
            return self.step_share(here, own, Event::Cancel(id));
        };
        self.checks().check_read(
            (here.partition, here.own.log_epoch),
            from,
            &batches_of(&found.batches.chunks),
        );
        let mut effects = Vec::new();
        own.log = here.own.reader().offsets();
        let is_allowed = here
            .host
            .share_holdings
            .lock()
            .allows(&member_id(fetch.member), fetch.attempts);
        let records_max = if is_allowed { fetch.records_max } else { 0 };
        let acquisition = own.acquire(
            here.host.moment(self.now),
            Fetch { records_max, ..fetch },
            &found,
            &mut effects,
        );
        if self.shares.settings.key_order && self.share_fault(200) {
            own.core.drop_cache();
        }
        self.say(
            format_args!("{}", here.replica_id()),
            format_args!("share: {id:?} acquires {acquisition:?}"),
        );
        self.perform_share(here, own, effects);
        let Some(mut acquired) = acquisition else {
            return;
        };
        own.fetches.remove(&id);
        if self.share_fault(50) {
            let (member, acquired) = (member_id(fetch.member), std::mem::take(&mut acquired));
            self.step_share(here, own, Event::Unsent { member, acquired });
        }
        self.checks()
            .watch_deliveries(here, own.holder(fetch.member), fetch.sent_at, &acquired);
        self.answer_share_fetch(
            fetch,
            Some(acquired.iter().flat_map(|range| each(&range.offsets)).collect()),
        );
    }

    fn step_share(&mut self, here: &Here<'_>, own: &mut Leading, event: Event) {
        let effects = self.decide_share(here, own, event);
        self.perform_share(here, own, effects);
    }

    fn decide_share(&mut self, here: &Here<'_>, own: &mut Leading, event: Event) -> Vec<Effect> {
        self.say(
            format_args!("{}", here.replica_id()),
            format_args!("share <- {event:?}"),
        );
        let mut effects = Vec::new();
        own.log = here.own.reader().offsets();
        own.core.step(here.host.moment(self.now), own.log, event, &mut effects);
        effects
    }

    fn perform_share(&mut self, here: &Here<'_>, own: &mut Leading, effects: Vec<Effect>) {
        self.hold(own.core.validate().map_err(core_orderings));
        own.reported.update(here.host.moment(self.now), &own.core);
        own.reported.end_locks(|held| held.offset < own.log.start);
        let replica_id = here.replica_id();
        for effect in effects {
            self.say(format_args!("{replica_id}"), format_args!("share    -> {effect:?}"));
            match effect {
                Effect::Store(request) => {
                    let attempt = self.next_share_attempt();
                    own.store = Some((attempt, request.clone()));
                    let store = share::Store {
                        group: GROUP.to_owned(),
                        partition: here.own.named.id,
                        request,
                    };
                    self.call_share_coordinator(
                        ShareCaller::Leader { replica_id, attempt },
                        Call::ShareStore(Box::new(store)),
                    );
                    self.tell_share_leader(
                        replica_id,
                        STORE_TIMEOUT,
                        AtLeader::Stored(attempt, Err(StoreError::Unavailable)),
                    );
                }
                Effect::FindStart => {
                    let start = if self.shares.starts_at_latest {
                        own.log.high_watermark
                    } else {
                        own.log.start
                    };
                    self.step_share(here, own, Event::StartFound(start));
                }
                Effect::Read { id, offsets } => {
                    let delay = self.shares.rng.delay(100, 20 * MS);
                    self.tell_share_leader(replica_id, delay, AtLeader::Read(id, offsets));
                }
                Effect::FetchFailed { id, .. } => {
                    if let Some(fetch) = own.fetches.remove(&id) {
                        self.answer_share_fetch(fetch, None);
                    }
                }
                Effect::Acknowledged { id, result } => {
                    for promise in own
                        .unconfirmed
                        .remove(&id)
                        .filter(|_| result.is_ok())
                        .unwrap_or_default()
                    {
                        self.counts.share_confirmations += u64::from(matches!(promise, Promise::NeverReturns(_)));
                        self.shares.watches[here.partition].confirmed(promise, Moment(self.now));
                    }
                }
                Effect::WriteDeadLetters(letters) => own.dead_letters = Some(self.write_dead_letters(here, letters)),
                Effect::Discarded(_) => {}
                Effect::Closed(_) => own.is_closed = true,
            }
        }
    }

    /// Returns the id of the attempt, which may fail in part or completely.
    fn write_dead_letters(&mut self, here: &Here<'_>, letters: Vec<DeadLetter>) -> u64 {
        let (attempt, delay) = (self.next_share_attempt(), self.share_delay());
        let written = letters
            .into_iter()
            .filter(|_| !self.share_fault(50))
            .map(|letter| letter.offsets)
            .collect();
        self.tell_share_leader(here.replica_id(), delay, AtLeader::DeadLettersWritten(attempt, written));
        attempt
    }

    fn answer_share_fetch(&mut self, fetch: Fetch, acquired: Option<Vec<Offset>>) {
        if !self.is_lost_now() {
            let delay = self.share_delay();
            self.tell_consumer(fetch.consumer, delay, AtConsumer::Fetched(fetch.attempt, acquired));
        }
    }
}
