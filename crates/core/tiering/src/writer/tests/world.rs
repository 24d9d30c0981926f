//! A bucket, a controller and a log for the writers of one partition. The bucket is checked after every request.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_record::{Batch, BatchBuilder, BatchOptions};
use klamm_types::{LeaderEpoch, Moment, Offset, PartitionId, Timestamp, TopicId, TopicPartition, Uuid};

use crate::writer::*;
use crate::{Manifest, ObjectBuilder, ObjectEntry, Page, PartitionPrefix, Pointer, ProducerState};

pub const PARTITION: TopicPartition = TopicPartition {
    topic: TopicId(Uuid([7; 16])),
    partition: PartitionId(3),
};
/// The records of a segment. Each record is one batch.
pub const SEGMENT: i64 = 10;
pub const DELAY_SECONDS: u64 = 20;

pub struct World {
    pub store: BTreeMap<String, Bytes>,
    /// Requests by their kind, or for a PUT or GET by its kind and the key's extension.
    pub requests: BTreeMap<String, usize>,
    /// The requests whose name in `requests` begins with this text fail. A failed PUT still takes effect.
    pub failing: Option<&'static str>,
    pub loses_replies: bool,
    pub generation: Uuid,
    pub epoch: LeaderEpoch,
    pub revision: u64,
    pub pointer: Pointer,
    pub awaits_adoption: bool,
    pub falls_back_on_pointer: bool,
    pub policy: Policy,
    pub limits: Limits,
    pub batches: Vec<Batch>,
    pub log_start: Offset,
    pub local_start: Offset,
    pub recopy_offset: Offset,
    pub open_transaction: Option<Offset>,
    pub seconds: u64,
    writers: u64,
}

pub struct Leader {
    pub writer: Writer,
    pub effects: VecDeque<Effect>,
    epoch: LeaderEpoch,
    /// A deposed leader does not know it, and keeps its last view of the metadata.
    policy: Arc<Policy>,
}

pub fn batch_bytes() -> u64 {
    record(0, LeaderEpoch(0), Timestamp(0)).size() as u64
}

fn record(offset: i64, epoch: LeaderEpoch, timestamp: Timestamp) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(timestamp, None, Some(b"value"), &[]).unwrap();
    builder.build().unwrap().assigned(Offset(offset), epoch)
}

impl World {
    pub fn new() -> World {
        World {
            store: BTreeMap::new(),
            requests: BTreeMap::new(),
            failing: None,
            loses_replies: false,
            generation: Uuid([1; 16]),
            epoch: LeaderEpoch(0),
            revision: 0,
            pointer: Pointer::default(),
            awaits_adoption: false,
            falls_back_on_pointer: false,
            policy: Policy {
                copy: Some(CopyRules::default()),
                ..Policy::default()
            },
            limits: Limits {
                page_entries: 3,
                upload_interval: Duration::from_secs(100),
                delete_delay: Duration::from_secs(DELAY_SECONDS),
                ..Limits::default()
            },
            batches: Vec::new(),
            log_start: Offset(0),
            local_start: Offset(0),
            recopy_offset: Offset(0),
            open_transaction: None,
            seconds: 0,
            writers: 0,
        }
    }

    pub fn prefix(&self) -> PartitionPrefix {
        PartitionPrefix {
            generation: self.generation,
            partition: PARTITION,
        }
    }

    pub fn now(&self) -> Time {
        Time {
            moment: Moment(self.seconds * 1_000_000),
            wall: Timestamp(1_000_000 + self.seconds as i64 * 1000),
        }
    }

    pub fn append(&mut self, count: i64) {
        for _ in 0..count {
            self.batches
                .push(record(self.batches.len() as i64, self.epoch, self.now().wall));
        }
    }

    pub fn elect(&mut self) -> Leader {
        self.epoch = self.epoch.next();
        self.writer()
    }

    pub fn writer(&mut self) -> Leader {
        self.writers += 1;
        let ancestors = self.policy.ancestors.iter().rev().copied();
        let setup = Setup {
            prefix: self.prefix(),
            epoch: self.epoch,
            limits: self.limits,
            random: self.writers << 32,
            pointer: self.pointer.clone(),
            revision: self.revision,
            adopt_from: ancestors.filter(|_| self.awaits_adoption).collect(),
            falls_back_on_pointer: self.falls_back_on_pointer,
        };
        Leader {
            writer: Writer::new(setup),
            effects: VecDeque::new(),
            epoch: self.epoch,
            policy: Arc::default(),
        }
    }

    /// Each second has a tick, and then all requests are answered.
    pub fn run(&mut self, leader: &mut Leader, seconds: u64) {
        for _ in 0..seconds {
            self.tick(leader);
            while self.serve(leader, 0) {}
        }
    }

    pub fn tick(&mut self, leader: &mut Leader) {
        self.seconds += 1;
        if leader.epoch == self.epoch {
            let (revision, policy) = (self.revision, self.policy.clone());
            leader.policy = Arc::new(Policy { revision, ..policy });
        }
        let (policy, log) = (Arc::clone(&leader.policy), Some(self.view(leader.writer.tiered_end())));
        self.step(leader, Event::Tick { policy, log });
    }

    /// Carries out one of the leader's effects. Returns false if there is none.
    pub fn serve(&mut self, leader: &mut Leader, choice: usize) -> bool {
        let Some(effect) = leader.effects.remove(choice % leader.effects.len().max(1)) else {
            return false;
        };
        let event = match effect {
            Effect::Build { id, order } => Event::Built {
                id,
                result: self.build(&order),
            },
            Effect::Store { id, request } => Event::Stored {
                id,
                result: self.answer(request),
            },
            Effect::Commit(commit) => Event::Answered(self.commit(leader.epoch, commit)),
        };
        if !self.awaits_adoption {
            self.objects();
        }
        self.step(leader, event);
        true
    }

    pub fn step(&self, leader: &mut Leader, event: Event) {
        let mut effects = Vec::new();
        leader.writer.step(self.now(), event, &mut effects);
        leader.effects.extend(effects);
    }

    fn view(&self, tiered_end: Offset) -> LogView {
        let (end, log_start) = (self.batches.len() as i64, self.log_start.max(self.pointer.log_start));
        let from = tiered_end.max(self.local_start).0;
        let bases = (from..end).filter(|offset| *offset == from || offset % SEGMENT == 0);
        let size = batch_bytes();
        let segments = bases.map(|base| {
            let end = end.min((base / SEGMENT + 1) * SEGMENT);
            Span {
                base: Offset(base),
                end: Offset(end),
                bytes: (end - base) as u64 * size,
                newest_time: self.batches[end as usize - 1].header().max_timestamp,
            }
        });
        LogView {
            log_start,
            local_start: self.local_start.max(log_start),
            last_stable_offset: self.open_transaction.unwrap_or(Offset(end)),
            high_watermark: Offset(end),
            recopy_offset: self.recopy_offset,
            open_segment: Offset(end / SEGMENT * SEGMENT),
            tiered_end,
            segments: segments.collect(),
            epochs: self
                .batches
                .iter()
                .map(|batch| (batch.header().partition_leader_epoch, batch.base_offset()))
                .collect(),
        }
    }

    fn build(&self, order: &BuildOrder) -> Result<Box<crate::BuiltObject>, String> {
        let Range { start, end } = order.offsets;
        if start < self.local_start.max(self.pointer.log_start) {
            return Err("out of range".to_owned());
        }
        // The snapshot stands for the state at an offset, so that a broken chain shows.
        let state_at = |offset: Offset| ProducerState {
            snapshot: offset.to_string().into(),
            open: Vec::new(),
        };
        match &order.producers {
            ProducerSource::Previous(state) => assert_eq!(*state, state_at(start)),
            source => assert!(start <= self.pointer.log_start, "{source:?} at {start}"),
        }
        let mut builder = ObjectBuilder::new(order.bytes_max, order.block_bytes);
        for batch in &self.batches[start.0 as usize..end.0 as usize] {
            if builder.has_room(batch) {
                builder.push(batch);
            }
        }
        let state = state_at(builder.end().unwrap());
        Ok(Box::new(builder.finish(Vec::new(), state).unwrap()))
    }

    fn answer(&mut self, request: StoreRequest) -> Result<StoreReply, StoreError> {
        let extension = |key: &str| key.rsplit('.').next().unwrap().to_owned();
        let name = match &request {
            StoreRequest::Put { key, .. } => format!("put {}", extension(key)),
            StoreRequest::Get { key, .. } => format!("get {}", extension(key)),
            StoreRequest::GetRange { .. } => "get data".to_owned(),
            StoreRequest::Copy { .. } => "copy".to_owned(),
            StoreRequest::List { .. } => "list".to_owned(),
            StoreRequest::Delete { .. } => "delete".to_owned(),
        };
        let fails = self.failing.is_some_and(|failing| name.starts_with(failing));
        *self.requests.entry(name).or_default() += 1;
        let get = |key: &str| {
            self.store
                .get(key)
                .cloned()
                .ok_or(StoreError::Lost(format!("{key} is missing")))
        };
        let reply = match request {
            StoreRequest::Put { key, bytes } => {
                let replaced = self.store.insert(key.to_string(), bytes.clone());
                assert!(replaced.is_none_or(|old| old == bytes), "{key} has changed");
                Ok(StoreReply::Done)
            }
            _ if fails => Ok(StoreReply::Done),
            StoreRequest::Get { key, .. } => get(&key).map(StoreReply::Bytes),
            StoreRequest::GetRange { address, range } => {
                get(&address.key).map(|bytes| StoreReply::Bytes(bytes.slice(range.start as usize..range.end as usize)))
            }
            StoreRequest::Copy { object, key } => get(&object.address.key).and_then(|bytes| {
                object.verify(&bytes).map_err(StoreError::format(&object.address.key))?;
                self.store.insert(key.to_string(), bytes);
                Ok(StoreReply::Done)
            }),
            StoreRequest::List { folder } => {
                let keys = self.store.keys().filter(|key| key.starts_with(&*folder.key));
                Ok(StoreReply::Keys(keys.cloned().collect()))
            }
            StoreRequest::Delete { keys, .. } => {
                keys.iter().for_each(|key| drop(self.store.remove(&**key)));
                Ok(StoreReply::Done)
            }
        };
        if fails {
            Err(StoreError::Failed("503".to_owned()))
        } else {
            reply
        }
    }

    fn commit(&mut self, epoch: LeaderEpoch, commit: Commit) -> CommitOutcome {
        *self.requests.entry("commit".to_owned()).or_default() += 1;
        let is_repeated = commit.predecessor + 1 == self.revision && commit.pointer == self.pointer;
        if !is_repeated {
            if epoch != self.epoch || commit.predecessor != self.revision {
                return CommitOutcome::Refused;
            }
            let (old, new) = (&self.pointer, &commit.pointer);
            assert!(self.awaits_adoption || (old.log_start <= new.log_start && old.end <= new.end));
            assert_eq!(commit.foreign_epoch.is_some(), self.awaits_adoption);
            (self.pointer, self.revision, self.awaits_adoption) = (commit.pointer, self.revision + 1, false);
        }
        if self.loses_replies {
            CommitOutcome::Unknown
        } else {
            CommitOutcome::Committed
        }
    }

    pub fn manifest(&self) -> Option<Manifest> {
        let bytes = self.store.get(&**self.pointer.manifest.as_ref()?);
        Some(Manifest::decode(bytes.expect("the committed manifest exists")).unwrap())
    }

    /// The objects that the committed manifest names. Checks that they exist, and that they hold the log from its start
    /// to the tiered end.
    pub fn objects(&self) -> Vec<ObjectEntry> {
        let Pointer { log_start, end, .. } = self.pointer;
        let Some(manifest) = self.manifest() else {
            assert_eq!(log_start, end);
            return Vec::new();
        };
        let mut objects = Vec::new();
        for entry in &manifest.listing.pages {
            let page = Page::decode(&self.store[&*entry.key], entry).unwrap();
            objects.extend_from_slice(page.objects_from(manifest.kept_from));
        }
        objects.extend_from_slice(&manifest.listing.objects);
        let (mut next, mut bytes) = (log_start, 0);
        for object in &objects {
            assert!(self.store.contains_key(&*object.address.key), "{object:?} is missing");
            if object.end > log_start {
                assert!(
                    object.base == next || (next == log_start && object.base < next),
                    "{object:?}"
                );
                (next, bytes) = (object.end, bytes + object.bytes);
            }
        }
        assert_eq!(next, end);
        assert!(self.pointer.bytes >= bytes);
        for offset in (log_start.0..end.0).step_by(7) {
            let epoch = self.batches[offset as usize].leader_epoch();
            assert_eq!(manifest.epochs.before(Offset(offset + 1)), epoch, "at {offset}");
        }
        objects
    }

    /// The keys in the bucket that the committed manifest does not need.
    pub fn garbage(&self) -> Vec<&str> {
        let mut needed: BTreeSet<Arc<str>> = self.pointer.manifest.iter().cloned().collect();
        needed.extend(self.objects().into_iter().map(|object| object.address.key));
        let pages = self.manifest().into_iter().flat_map(|manifest| manifest.listing.pages);
        needed.extend(pages.map(|page| page.key));
        let keys = self.store.keys().map(String::as_str);
        keys.filter(|key| !needed.contains(*key)).collect()
    }

    pub fn tier(&self) -> Range<i64> {
        self.pointer.log_start.0..self.pointer.end.0
    }

    pub fn count(&self, name: &str) -> usize {
        self.requests.get(name).copied().unwrap_or(0)
    }

    /// The first offset that any data object in the bucket holds.
    pub fn oldest_stored(&self) -> Option<i64> {
        let bases = self.store.keys().filter_map(|key| match crate::KeyName::parse(key)? {
            crate::KeyName::Data { base, .. } => Some(base.0),
            _ => None,
        });
        bases.min()
    }
}
