//! Delivers the records of each key one after another.
//!
//! The leader *scans* the log ahead of the deliveries, and marks a record as *blocked* if an earlier record with its key
//! is not durably finished. The other available records are *ready*. Each fetch gets a fair share of them, oldest first.

use std::collections::BTreeSet;
use std::ops::Range;

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{Moment, Offset};

use super::SharePartition;
use super::acquire::Selection;
use crate::cache::{Cache, Entry};
use crate::keys::Keys;
use crate::window::{Change, Span, State, length, plus};
use crate::{AcquireMode, Acquisition, Attempts, Effect, LogOffsets, OrderedAcquisition, OrderedRead, Read, Settings};

/// Up to this many records may be blocked by a scan that only makes deliveries larger.
const LOOKAHEAD: u64 = 1000;

#[derive(Debug)]
pub(super) struct Order {
    pub keys: Keys,
    cache: Cache,
    /// Since when there has been something to deliver or to scan.
    pub due_since: Option<Moment>,
}

/// Decides how far one turn scans. Blocked records enlarge the stored state, so the scan stops as early as it can.
struct Demand {
    records_max: u64,
    members: u64,
    locked: u64,
    ready: u64,
    /// The ready records that this turn has found, less the blocked ones.
    gain: i64,
}

impl Demand {
    /// One member must not hold the keys on which the others could work.
    fn share(&self) -> u64 {
        ((self.locked + self.ready) / self.members).max(1).min(self.records_max)
    }

    fn wants_more(&self, held_back: u64) -> bool {
        let is_met = self.share() == self.records_max && self.ready >= self.records_max;
        !is_met && (self.ready < self.share() || held_back < LOOKAHEAD || self.gain >= 0)
    }
}

impl SharePartition {
    /// Like [`SharePartition::acquire`], for a group with key order.
    pub fn acquire_in_order(
        &mut self,
        now: Moment,
        log: LogOffsets,
        read: OrderedRead<'_>,
        effects: &mut Vec<Effect>,
    ) -> Option<OrderedAcquisition> {
        let mut batches = Vec::new();
        let acquisition = self.take_turn((now, log), read.id, effects, |core, offsets| {
            let mut order = core.order.take()?;
            let found = core.serve(&mut order, read, offsets.start).map(|(found, entries)| {
                batches.extend(entries.iter().filter_map(|entry| entry.excerpt(&found.acquired)));
                found
            });
            core.order = Some(order);
            found
        })?;
        Some(OrderedAcquisition {
            acquired: acquisition.acquired,
            batches,
            records: acquisition.records,
        })
    }

    /// Whether an [`Effect::Read`] from this offset can be answered without any batches.
    pub fn has_cached(&self, offset: Offset) -> bool {
        self.order.as_ref().is_some_and(|it| it.cache.get(offset).is_some())
    }

    pub fn cached_bytes(&self) -> usize {
        self.order.as_ref().map_or(0, |order| order.cache.bytes)
    }

    pub fn drop_cache(&mut self) {
        if let Some(order) = &mut self.order {
            order.cache = Cache::default();
        }
    }

    /// Forgets all keys. Records that are in flight stay with their holders.
    pub(super) fn restart_order(&mut self) {
        self.window.spans.iter_mut().for_each(|span| span.is_blocked = false);
        self.store.finished.clear();
        self.order = self.settings.key_order.then(|| Order {
            keys: Keys::new(self.store.latest),
            cache: Cache::default(),
            due_since: None,
        });
    }

    /// Unblocks the successors of durably finished records.
    pub(super) fn settle_keys(&mut self) {
        let Some(Order { keys, cache, .. }) = &mut self.order else {
            return self.store.finished.clear();
        };
        for (offsets, change) in self.store.finished.drain(..) {
            keys.finish(offsets, change);
        }
        let is_unfinished = |offsets: &Range<Offset>| self.window.first_unfinished(offsets.start) < offsets.end;
        keys.keyless.retain(is_unfinished);
        let mut first_records = keys.settle(if is_planted(Bug::UnblockBeforeStored) {
            Change(u64::MAX)
        } else {
            self.store.committed
        });
        if is_planted(Bug::UnblockBeforeDeadLetter) {
            let spans = self.window.spans.iter();
            let archiving = spans.filter(|span| matches!(span.state, State::Archiving { .. }));
            first_records.extend(archiving.flat_map(|span| keys.remove(span.offsets.clone())));
        }
        for offset in first_records {
            for span in self.window.select(&(offset..plus(offset, 1u32))) {
                span.is_blocked = false;
            }
        }
        keys.scanned = self.window.first_unfinished(keys.scanned);
        cache.drop_below(self.window.start);
    }

    /// What the next turn needs from the log: the oldest ready record, or else the next records to scan.
    pub(super) fn next_in_order(&self, Order { keys, cache, .. }: &Order) -> Option<Range<Offset>> {
        let ready = self.candidate_from(self.window.start, Attempts::Ordinary).offsets;
        let ready = Some(ready.start..ready.end.min(keys.limit())).filter(|offsets| !offsets.is_empty());
        // In a loaded window, long runs of finished records can follow.
        let rest = keys.scanned..Offset(i64::MAX);
        let loaded = self.window.overlapping(&rest).next();
        let end = loaded.map_or(self.window_limit(), |span| span.offsets.end);
        let unscanned = Some(rest.start..end.min(self.visible_end())).filter(|it| !it.is_empty() && !keys.is_fenced());
        match ready {
            Some(ready) if cache.get(ready.start).is_none() => Some(ready),
            ready => unscanned.or(ready),
        }
    }

    /// Returns the chosen records and their batches. The result has no records if the response has no room.
    fn serve<'a>(
        &mut self,
        order: &'a mut Order,
        mut read: OrderedRead<'_>,
        from: Offset,
    ) -> Option<(Acquisition, Vec<&'a Entry>)> {
        let Order { keys, cache, .. } = order;
        let opened = std::mem::take(&mut read.opened);
        cache.insert(from, opened, |batch| self.is_hidden(batch, read.aborted));
        let cache: &'a Cache = cache;
        if read.records_max == 0 || cache.get(from).is_none() {
            return Some(Default::default());
        }
        let mut demand = self.demand(keys, read.records_max.min(self.free_locks()));
        self.scan(keys, cache, &mut demand);
        for (offsets, change) in self.store.finished.drain(..) {
            keys.finish(offsets, change);
        }
        self.count_records();
        read.records_max = demand.share() as u32;
        self.select_ready(cache, &read, keys.limit())
    }

    fn demand(&self, keys: &Keys, records_max: u32) -> Demand {
        let holders = self.window.spans.iter().filter_map(|span| match &span.state {
            State::Locked { member, .. } => Some(member),
            _ => None,
        });
        let members: BTreeSet<_> = holders.chain(self.waiters.iter().map(|it| &it.member)).collect();
        let spans = self.window.spans.iter();
        let available = spans.filter(|span| is_ready(span, self.store.committed, &self.settings));
        let ready = available.map(|span| length(&(span.offsets.start..span.offsets.end.min(keys.scanned))));
        Demand {
            records_max: records_max.into(),
            members: members.len().max(1) as u64,
            locked: self.tally.locked,
            ready: ready.sum(),
            gain: 0,
        }
    }

    fn scan(&mut self, keys: &mut Keys, cache: &Cache, demand: &mut Demand) {
        loop {
            keys.scanned = self.window.first_unfinished(keys.scanned);
            let Some(entry) = cache.get(keys.scanned).filter(|_| keys.scanned < self.visible_end()) else {
                return;
            };
            let end = entry.offsets.end.min(self.visible_end());
            for (offset, key) in entry.keys(keys.scanned..end) {
                self.scan_gap(keys, offset);
                let has_room = offset < self.window.end() || self.tally.room(&self.settings) > 0;
                if !has_room || !demand.wants_more(self.tally.held_back) {
                    return;
                }
                self.admit(keys, (offset, key), demand);
                keys.scanned = plus(offset, 1u32);
            }
            self.scan_gap(keys, end);
        }
    }

    /// Passes the offsets below `end`, which have no records.
    fn scan_gap(&mut self, keys: &mut Keys, end: Offset) {
        let gap = std::mem::replace(&mut keys.scanned, end)..end;
        if gap.is_empty() {
            return;
        }
        self.skip(gap.clone());
        let spans = self.window.overlapping(&gap);
        for span in
            spans.filter(|span| matches!(span.state, State::Archiving { .. }) && !is_planted(Bug::ForgetKeylessRecords))
        {
            keys.keyless
                .push(span.offsets.start.max(gap.start)..span.offsets.end.min(end));
        }
    }

    /// Notes the key of a record, and adds the record to the window if it is new.
    fn admit(&mut self, keys: &mut Keys, (offset, key): (Offset, Option<&[u8]>), demand: &mut Demand) {
        if self.window.first_unfinished(offset) != offset {
            return;
        }
        let offsets = offset..plus(offset, 1u32);
        self.tally.unfinished += u64::from(offset >= self.window.end());
        self.window.extend_to(offsets.end);
        for span in self.window.select(&offsets) {
            span.is_blocked = keys.add(offset, key);
            if is_ready(span, self.store.committed, &self.settings) {
                demand.ready += 1;
                demand.gain += 1;
            } else if span.is_blocked && matches!(span.state, State::Available { .. }) {
                self.tally.held_back += 1;
                demand.gain -= 1;
            }
        }
    }

    fn select_ready<'a>(
        &mut self,
        cache: &'a Cache,
        read: &OrderedRead<'_>,
        limit: Offset,
    ) -> Option<(Acquisition, Vec<&'a Entry>)> {
        let limits = Read {
            id: read.id,
            batches: &[],
            aborted: &[],
            mode: AcquireMode::RecordLimit,
            records_max: read.records_max,
            batch_size: read.records_max,
        };
        let (mut selection, mut entries, mut bytes) = (Selection::default(), Vec::new(), 0);
        let mut first = self
            .candidate_from(self.window.start, self.turn_attempts())
            .offsets
            .start;
        while let Some(entry) = cache.get(first).filter(|_| first < limit) {
            if bytes + entry.size() > read.bytes_max && !(read.is_response_empty && entries.is_empty()) {
                return Some((selection.acquisition, entries));
            }
            let within = first..entry.offsets.end.min(limit);
            self.skip_compacted(entry, within.clone());
            let flow = self.select_in_batch(&limits, entries.len(), within.clone(), &mut selection);
            if selection.acquisition.batches.len() > entries.len() {
                bytes += entry.size();
                entries.push(entry);
            }
            if flow.is_break() {
                break;
            }
            first = self.candidate_from(within.end, self.turn_attempts()).offsets.start;
        }
        (!entries.is_empty()).then_some((selection.acquisition, entries))
    }

    /// Finishes the records that compaction has removed since they were scanned.
    fn skip_compacted(&mut self, entry: &Entry, mut rest: Range<Offset>) {
        if entry.is_dense() {
            return;
        }
        for (offset, _) in entry.keys(rest.clone()) {
            self.skip(rest.start..offset);
            rest.start = plus(offset, 1u32);
        }
        self.skip(rest);
    }
}

/// A last attempt does not count, because it cannot fill an ordinary fetch.
fn is_ready(span: &Span, committed: Change, settings: &Settings) -> bool {
    span.is_available(committed) && span.next_attempt(settings) == Attempts::Ordinary
}
