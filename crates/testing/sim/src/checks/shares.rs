//! Compares the share group's deliveries and stored states with the committed log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use klamm_invariants::{
    ArchiveRules, BackoffKept, Broken, Delivery, Holder, Invariant, KeyOrder, ShareDeliveries, Verdict,
};
use klamm_record::{Batch, DECOMPRESSED_SIZE_MAX, EndTxnMarker, TxnResult};
use klamm_sharing::{
    AcknowledgementBatch, Acquired, Backoff, RecordState, StoreError, StoreReply, StoreRequest, Stored,
};
use klamm_types::{ErrorCode, Moment, Offset, ProducerId};

use super::Checks;
use crate::broker::Here;
use crate::plan::{MS, Time};

/// The observer's view of one partition.
#[derive(Debug, Default)]
pub struct Watch {
    pub deliveries: ShareDeliveries,
    /// Knows no keys unless the group has key order.
    order: KeyOrder,
    backoff: Option<BackoffKept>,
    /// The committed records that the group must get, now or when their transaction commits.
    records: BTreeSet<Offset>,
    /// Markers and placeholders; with `read_committed`, also aborted and undecided batches. By first offset.
    hidden: BTreeMap<Offset, Offset>,
    /// The batches of each open transaction.
    open: BTreeMap<ProducerId, Vec<Range<Offset>>>,
    /// The start offset in the latest successful load or write.
    stored_start: Offset,
    delivered_at: Option<Time>,
    /// A permitted loss may have replaced the records below this offset, or their delivery states.
    doubted_below: Offset,
}

/// What the confirmation of an acknowledgement promises.
#[derive(Clone, Copy, Debug)]
pub enum Promise {
    NeverReturns(Offset),
    WaitsUntil(Offset, Moment),
}

impl Watch {
    pub fn new(backoff: Option<Backoff>) -> Watch {
        // A leader's clock may be 2 % fast.
        let shortest = |wait: Duration| wait * 97 / 100;
        Watch {
            backoff: backoff.map(|it| BackoffKept::new(shortest(it.first), shortest(it.max))),
            ..Watch::default()
        }
    }

    pub fn doubt_below(&mut self, end: Offset) {
        self.doubted_below = end;
        self.order.finished(&(Offset(0)..end));
        self.deliveries.forget_start();
    }

    pub fn confirmed(&mut self, promise: Promise, now: Moment) {
        match (promise, &mut self.backoff) {
            (Promise::NeverReturns(offset), _) => self.deliveries.confirmed(offset, now),
            (Promise::WaitsUntil(offset, end), Some(backoff)) => backoff.confirmed(offset, end, now),
            (Promise::WaitsUntil(..), None) => {}
        }
    }

    pub fn left(&mut self, holder: Holder, now: Moment) {
        self.deliveries.left(holder);
        if let Some(backoff) = &mut self.backoff {
            backoff.left(holder, now);
        }
    }

    fn delivered(&mut self, delivery: Delivery) -> Result<(), Broken> {
        self.deliveries.delivered(delivery)?;
        self.order.delivered(delivery)?;
        self.backoff.as_mut().map_or(Ok(()), |it| it.delivered(delivery))
    }
}

pub fn each(offsets: &Range<Offset>) -> impl Iterator<Item = Offset> + use<> {
    (offsets.start.0..offsets.end.0).map(Offset)
}

impl Checks<'_> {
    /// A batch is committed for the first time.
    pub fn watch_shared_batch(&mut self, partition: usize, batch: &Batch) {
        let Some(watch) = self.shares.watches.get_mut(partition) else {
            return;
        };
        let (header, offsets) = (batch.header(), batch.base_offset()..batch.next_offset());
        if let Some(marker) = EndTxnMarker::from_batch(batch) {
            for ended in watch.open.remove(&header.producer_id).unwrap_or_default() {
                if marker.result == TxnResult::Commit {
                    watch.hidden.remove(&ended.start);
                } else {
                    watch.records.retain(|offset| !ended.contains(offset));
                    watch.order.finished(&ended);
                }
            }
        }
        if header.attributes.is_control() || header.records_count == 0 {
            watch.hidden.insert(offsets.start, offsets.end);
            return;
        }
        for record in batch.records(DECOMPRESSED_SIZE_MAX).into_iter().flatten().flatten() {
            watch.records.insert(record.offset);
            if let Some(key) = record
                .key
                .filter(|_| self.shares.settings.key_order && record.offset >= watch.doubted_below)
            {
                watch.order.committed(record.offset, &key);
            }
        }
        if self.shares.settings.read_committed && header.attributes.is_transactional() {
            watch.hidden.insert(offsets.start, offsets.end);
            watch.open.entry(header.producer_id).or_default().push(offsets);
        }
    }

    /// Whether the partition has just delivered records, and could go on after the loss of any broker.
    pub fn is_share_group_served(&self, partition: usize) -> bool {
        let is_in_sync = |partition| {
            self.controller
                .state(partition)
                .is_some_and(|state| state.isr.len() == state.replicas.len())
        };
        let delivered_at = self.shares.watches.get(partition).and_then(|watch| watch.delivered_at);
        delivered_at.is_some_and(|at| self.now < at + 20 * MS)
            && is_in_sync(partition)
            && is_in_sync(self.controller.offsets_partition())
    }

    pub fn last_share_delivery(&self) -> Time {
        self.shares
            .watches
            .iter()
            .filter_map(|watch| watch.delivered_at)
            .max()
            .unwrap_or(0)
    }

    /// After healing, the stored start offset must reach the end of the readable records.
    pub fn what_the_share_group_lacks(&self) -> Option<String> {
        self.shares.watches.iter().enumerate().find_map(|(partition, watch)| {
            let leader = self.brokers[self.leader_index(partition)?]
                .process
                .as_ref()?
                .replica(partition)?;
            let (start, end) = (watch.stored_start, leader.fetch_bound(self.shares.isolation()));
            (start < end || start > leader.log_end())
                .then(|| format!("the share group is at {start} of {end} in partition {partition}"))
        })
    }

    pub fn watch_deliveries(&mut self, here: &Here<'_>, holder: Holder, sent_at: Time, acquired: &[Acquired]) {
        if !self.is_current(here) {
            self.doubt_recent_writes(here.partition);
        }
        for (offset, count) in acquired
            .iter()
            .flat_map(|range| each(&range.offsets).map(|offset| (offset, range.delivery_count)))
        {
            self.counts.share_deliveries += 1;
            self.counts.share_redeliveries += u64::from(count > 1);
            self.counts.ordered_deliveries += u64::from(self.shares.settings.key_order);
            self.counts.delayed_deliveries += u64::from(count > 1 && self.shares.settings.backoff.is_some());
            let delivery = Delivery {
                offset,
                count,
                holder,
                fetch_sent_at: Moment(sent_at),
                locked_at: Moment(self.now),
                locked_until: self.lock_end(here),
            };
            let watch = &mut self.shares.watches[here.partition];
            watch.delivered_at = Some(self.now);
            let result = match watch.hidden.range(..=offset).next_back() {
                _ if offset < watch.doubted_below => Ok(()),
                Some((_, end)) if offset < *end => Err(Broken {
                    invariant: Invariant::ReadConsistency,
                    what: format!("offset {offset} is acquired, but has no record that the group may read"),
                }),
                _ => watch.delivered(delivery),
            };
            let limit = self.shares.settings.delivery_limit;
            let alone = here
                .host
                .last_attempts
                .lock()
                .delivered(here.partition, delivery, limit);
            self.hold_share(here.partition, result.and(alone));
        }
    }

    pub fn watch_acknowledgements(&mut self, here: &Here<'_>, holder: Holder, taken: &[(Offset, i8)]) -> Vec<Promise> {
        let (now, until, mut promises) = (Moment(self.now), self.lock_end(here), Vec::new());
        let Watch {
            deliveries, backoff, ..
        } = &mut self.shares.watches[here.partition];
        let mut last_attempts = here.host.last_attempts.lock();
        for &(offset, kind) in taken {
            let verdict = match kind {
                AcknowledgementBatch::RENEW => {
                    deliveries.renewed(holder, offset, until);
                    last_attempts.renewed(here.partition, offset, until);
                    continue;
                }
                AcknowledgementBatch::RELEASE => Verdict::Release,
                AcknowledgementBatch::REJECT => Verdict::Reject,
                _ => Verdict::Accept,
            };
            deliveries.acknowledged(holder, offset, verdict);
            last_attempts.ended(here.partition, |held| held.offset == offset);
            if verdict != Verdict::Release {
                promises.push(Promise::NeverReturns(offset));
            } else if let Some(end) = backoff.as_mut().and_then(|it| it.released(holder, offset, now)) {
                promises.push(Promise::WaitsUntil(offset, end));
            }
        }
        promises
    }

    /// Checks every record that a committed state lists as finished.
    pub fn watch_store(&mut self, partition: usize, request: &StoreRequest, result: &Result<StoreReply, StoreError>) {
        self.counts.fenced_share_leaders +=
            u64::from(*result == Err(StoreError::Refused(ErrorCode::NotLeaderOrFollower)));
        let ((StoreRequest::Write { state, .. }, Ok(_))
        | (_, Ok(StoreReply::Loaded(Stored { state: Some(state), .. })))) = (request, result)
        else {
            return;
        };
        let (settings, ledger, now) = (self.shares.settings, &self.ledgers[partition], self.true_wall());
        let rules = ArchiveRules {
            delivery_limit: settings.delivery_limit,
            needs_dead_letter: settings.dead_letters,
        };
        let watch = &mut self.shares.watches[partition];
        let passed = std::mem::replace(&mut watch.stored_start, state.start).min(state.start)..state.start;
        let finished = state.ranges.iter().filter(|range| range.state == RecordState::Finished);
        let result = std::iter::once(passed)
            .chain(finished.map(|range| range.offsets.clone()))
            .inspect(|offsets| watch.order.finished(offsets))
            .flat_map(|offsets| watch.records.range(offsets))
            .filter(|&&offset| offset >= watch.doubted_below && !ledger.may_lack(offset, now))
            .try_for_each(|&offset| watch.deliveries.finished(offset, rules));
        self.hold_share(partition, result);
    }

    /// When a lock that begins now expires on the leader's drifting clock, less a margin for rounding.
    fn lock_end(&self, here: &Here<'_>) -> Moment {
        Moment(
            here.host
                .time_of(here.host.moment(self.now) + self.shares.settings.lock_duration)
                - 5,
        )
    }

    fn hold_share(&mut self, partition: usize, result: Result<(), Broken>) {
        self.hold(result.map_err(|broken| broken.at(format!("the share group in partition {partition}"))));
    }
}
