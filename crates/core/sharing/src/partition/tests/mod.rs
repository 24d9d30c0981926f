//! Runs a share-partition against a list of batch headers and a stored value. Each test decides when a write commits.

mod backoff;
mod delivery;
mod failover;
mod last_attempts;
mod model;
mod order;
mod order_model;
mod stalls;

use std::ops::Range;
use std::time::Duration;

use klamm_record::{AbortedTransaction, Attributes, Batch, BatchBuilder, BatchHeader, BatchOptions};
use klamm_types::{
    EpochStarts, ErrorCode, LeaderEpoch, Moment, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp,
};

use crate::*;

const ACCEPT: i8 = AcknowledgementBatch::ACCEPT;
const RELEASE: i8 = AcknowledgementBatch::RELEASE;
const REJECT: i8 = AcknowledgementBatch::REJECT;
const RENEW: i8 = AcknowledgementBatch::RENEW;
const RETURN: i8 = AcknowledgementBatch::RETURN;

const SETTINGS: Settings = Settings {
    lock_duration: Duration::from_secs(30),
    delivery_limit: 5,
    record_locks_max: 2000,
    read_committed: false,
    renew_enabled: true,
    dead_letters: false,
    backoff: None,
    key_order: false,
    waiting_max: 5000,
};
const ORDERED: Settings = Settings {
    key_order: true,
    ..SETTINGS
};
const ID: RequestId = RequestId(0);

/// Acquired offsets with their delivery counts.
type Got = Vec<(Range<i64>, i16)>;

struct Leader {
    core: SharePartition,
    now: Moment,
    log: LogOffsets,
    batches: Vec<BatchHeader>,
    /// Key order needs more than the headers.
    records: Vec<Batch>,
    /// How often the log was read for key order.
    reads: usize,
    aborted: Vec<AbortedTransaction>,
    mode: AcquireMode,
    stored: Stored,
    /// The effects that nothing has handled yet.
    effects: Vec<Effect>,
}

fn offsets(range: Range<i64>) -> Range<Offset> {
    Offset(range.start)..Offset(range.end)
}

impl Leader {
    /// A leader that has loaded a start offset of 0, and whose predecessor's lease has expired.
    fn new(settings: Settings, batch_sizes: &[i32]) -> Leader {
        let mut leader = Leader::unloaded(settings, Stored::new(1, Some(Offset(0))));
        for &size in batch_sizes {
            leader.append(size);
        }
        leader.load();
        leader
    }

    fn unloaded(settings: Settings, stored: Stored) -> Leader {
        Leader {
            core: SharePartition::new(stored.leader_epoch.next(), EpochStarts::default(), settings),
            now: Moment(0),
            log: LogOffsets::default(),
            batches: Vec::new(),
            records: Vec::new(),
            reads: 0,
            aborted: Vec::new(),
            mode: AcquireMode::BatchOptimized,
            stored,
            effects: Vec::new(),
        }
    }

    fn successor(&self) -> Leader {
        Leader {
            now: self.now,
            log: self.log,
            batches: self.batches.clone(),
            records: self.records.clone(),
            ..Leader::unloaded(*self.core.settings(), self.stored.clone())
        }
    }

    fn load(&mut self) {
        self.step(Event::Tick);
        self.commit();
        self.pass(2 * LEASE);
    }

    fn append(&mut self, size: i32) -> &mut BatchHeader {
        self.batches.push(BatchHeader {
            base_offset: self.log.end,
            batch_length: 100,
            partition_leader_epoch: LeaderEpoch(0),
            magic: 2,
            crc: 0,
            attributes: Attributes(0),
            last_offset_delta: size - 1,
            base_timestamp: Timestamp(0),
            max_timestamp: Timestamp(0),
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch::NONE,
            base_sequence: Sequence::NONE,
            records_count: size,
        });
        self.log.end.0 += i64::from(size);
        (self.log.high_watermark, self.log.last_stable) = (self.log.end, self.log.end);
        self.batches.last_mut().unwrap()
    }

    fn append_keys(&mut self, keys: impl IntoIterator<Item = Option<u16>>) {
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset: self.log.end,
            ..BatchOptions::default()
        });
        for key in keys.into_iter().map(|key| key.map(u16::to_be_bytes)) {
            let key = key.as_ref().map(|key| &key[..]);
            builder.append(Timestamp(0), key, Some(b"value"), &[]).unwrap();
        }
        let batch = builder.build().unwrap();
        self.append(batch.records_count());
        self.records.push(batch);
    }

    fn step(&mut self, event: Event) {
        self.core.step(self.now, self.log, event, &mut self.effects);
        assert_eq!(self.core.validate(), Ok(()));
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
        self.step(Event::Tick);
    }

    fn take(&mut self, is_wanted: fn(&Effect) -> bool) -> Option<Effect> {
        self.effects
            .iter()
            .position(is_wanted)
            .map(|index| self.effects.remove(index))
    }

    fn take_request(&mut self) -> Option<StoreRequest> {
        match self.take(|effect| matches!(effect, Effect::Store(_)))? {
            Effect::Store(request) => Some(request),
            _ => None,
        }
    }

    /// Answers all loads and writes, and returns their number.
    fn commit(&mut self) -> usize {
        std::iter::from_fn(|| self.commit_one()).count()
    }

    fn commit_one(&mut self) -> Option<()> {
        let request = self.take_request()?;
        let result = self.stored.decide(&request).map(|(next, reply)| {
            self.stored = next;
            reply
        });
        self.step(Event::Stored(result));
        Some(())
    }

    fn wait(&mut self, id: RequestId, member: &str) {
        self.wait_for(id, member, Attempts::Ordinary);
    }

    fn wait_for(&mut self, id: RequestId, member: &str, attempts: Attempts) {
        self.step(Event::Fetch {
            attempts,
            id,
            member: member.into(),
        });
    }

    /// Answers reads until a fetch gets records.
    fn read(&mut self, records_max: u32) -> Option<(RequestId, Got)> {
        while let Some(Effect::Read { id, offsets }) = self.take(|effect| matches!(effect, Effect::Read { .. })) {
            let found = if self.core.settings().key_order {
                self.acquire_in_order(id, offsets.start, records_max)
            } else {
                self.acquire(id, offsets.start, records_max)
            };
            assert_eq!(self.core.validate(), Ok(()));
            if let Some(acquired) = found {
                let got = acquired
                    .iter()
                    .map(|it| (it.offsets.start.0..it.offsets.end.0, it.delivery_count));
                return Some((id, got.collect()));
            }
        }
        None
    }

    fn acquire(&mut self, id: RequestId, from: Offset, records_max: u32) -> Option<Vec<Acquired>> {
        let batches = &self.batches[self.batches.partition_point(|batch| batch.next_offset() <= from)..];
        let read = Read {
            id,
            batches,
            aborted: &self.aborted,
            mode: self.mode,
            records_max,
            batch_size: 500,
        };
        let found = self.core.acquire(self.now, self.log, read, &mut self.effects)?;
        let is_needed = |batch: &BatchHeader| {
            found
                .acquired
                .iter()
                .any(|it| it.offsets.start < batch.next_offset() && batch.base_offset < it.offsets.end)
        };
        assert_eq!(
            found.batches,
            Vec::from_iter((0..batches.len()).filter(|&index| is_needed(&batches[index])))
        );
        Some(found.acquired)
    }

    /// Checks that the batches contain exactly the acquired records.
    fn acquire_in_order(&mut self, id: RequestId, from: Offset, records_max: u32) -> Option<Vec<Acquired>> {
        let is_needed = !self.core.has_cached(from);
        self.reads += usize::from(is_needed);
        let batches = self
            .records
            .iter()
            .filter(|batch| is_needed && from < batch.next_offset());
        let read = OrderedRead {
            id,
            opened: Opened::of(batches.take(3).cloned()),
            aborted: &self.aborted,
            records_max,
            bytes_max: 1 << 20,
            is_response_empty: true,
        };
        let found = self
            .core
            .acquire_in_order(self.now, self.log, read, &mut self.effects)?;
        let sent = found.batches.iter().flat_map(|batch| batch.records(0).unwrap());
        let acquired = found
            .acquired
            .iter()
            .flat_map(|it| it.offsets.start.0..it.offsets.end.0);
        assert!(sent.map(|record| record.unwrap().offset.0).eq(acquired));
        Some(found.acquired)
    }

    /// Takes a last attempt if there are no other records.
    fn fetch(&mut self, member: &str, records_max: u32) -> Got {
        let got = self.fetch_only(member, records_max, Attempts::Ordinary);
        if got.is_empty() {
            self.fetch_only(member, records_max, Attempts::Last)
        } else {
            got
        }
    }

    fn fetch_only(&mut self, member: &str, records_max: u32, attempts: Attempts) -> Got {
        self.commit();
        self.wait_for(ID, member, attempts);
        self.commit();
        let mut got = self.read(records_max);
        while got.is_none() && self.commit() > 0 {
            got = self.read(records_max);
        }
        self.step(Event::Cancel(ID));
        self.commit();
        got.map(|(_, got)| got).unwrap_or_default()
    }

    /// Each batch is a first offset, a last offset and types.
    fn send(&mut self, member: &str, batches: &[(i64, i64, &[i8])]) {
        let batches = batches.iter().map(|&(first, last, types)| AcknowledgementBatch {
            first: Offset(first),
            last: Offset(last),
            types: types.to_vec(),
        });
        self.step(Event::Acknowledge {
            id: ID,
            member: member.into(),
            batches: batches.collect(),
        });
    }

    fn answer(&mut self) -> Option<Result<(), ErrorCode>> {
        match self.take(|effect| matches!(effect, Effect::Acknowledged { .. }))? {
            Effect::Acknowledged { result, .. } => Some(result.map_err(|refusal| refusal.code)),
            _ => None,
        }
    }

    fn acknowledge(&mut self, member: &str, offsets: Range<i64>, kind: i8) -> Result<(), ErrorCode> {
        self.send(member, &[(offsets.start, offsets.end - 1, &[kind])]);
        self.commit();
        self.answer().unwrap()
    }

    fn stored_start(&self) -> i64 {
        self.stored.state.as_ref().unwrap().start.0
    }
}
