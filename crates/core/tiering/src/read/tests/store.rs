//! A store whose requests all take the same time, and a cache in front of it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_record::{AbortedTransaction, Batch, BatchBuilder, BatchOptions};
use klamm_types::{EpochStarts, LeaderEpoch, Moment, Offset, PartitionId, Timestamp, TopicId, TopicPartition, Uuid};

use crate::read::{Cache, Download, Excerpt, Failure, Query, Source};
use crate::{Address, Manifest, ObjectBuilder, ObjectEntry, PartitionPrefix, ProducerState, TopicDescription};

pub const EPOCH: LeaderEpoch = LeaderEpoch(1);

pub struct World {
    pub cache: Cache,
    pub now: Moment,
    pub latency: Duration,
    pub objects: BTreeMap<Arc<str>, Bytes>,
    pub is_down: bool,
    /// The key and the size of every finished GET.
    pub requests: Vec<(Arc<str>, usize)>,
    running: VecDeque<(Moment, Download)>,
    uploads: u64,
}

/// A batch with one record.
pub fn batch(offset: i64, timestamp: i64, value_bytes: usize) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    let value = vec![offset as u8; value_bytes];
    builder.append(Timestamp(timestamp), None, Some(&value), &[]).unwrap();
    builder.build().unwrap().assigned(Offset(offset), EPOCH)
}

impl World {
    pub fn new(cache_bytes: usize) -> World {
        World {
            cache: Cache::new(cache_bytes),
            now: Moment(1_000_000),
            latency: Duration::from_millis(30),
            objects: BTreeMap::new(),
            is_down: false,
            requests: Vec::new(),
            running: VecDeque::new(),
            uploads: 0,
        }
    }

    pub fn upload(&mut self, batches: &[Batch], block_bytes: usize, aborted: &[AbortedTransaction]) -> ObjectEntry {
        let mut builder = ObjectBuilder::new(usize::MAX, block_bytes);
        batches.iter().for_each(|batch| builder.push(batch));
        let object = builder.finish(aborted.to_vec(), ProducerState::default()).unwrap();
        self.uploads += 1;
        let address = Address::own(format!("objects/{}.data", self.uploads));
        self.objects.insert(Arc::clone(&address.key), object.bytes.clone());
        object.entry(address, Timestamp(0))
    }

    /// Stores a new manifest with these objects.
    pub fn commit(&mut self, number: i32, objects: &[ObjectEntry]) -> Source {
        let partition = TopicPartition {
            topic: TopicId(Uuid::from_u128(7)),
            partition: PartitionId(number),
        };
        let prefix = PartitionPrefix {
            generation: Uuid::from_u128(9),
            partition,
        };
        let mut epochs = EpochStarts::default();
        epochs.assign(EPOCH, Offset(0));
        self.uploads += 1;
        let empty = Manifest::empty(partition, TopicDescription::default(), objects[0].base);
        let inherited = empty.inherit((objects.to_vec(), epochs), (prefix, EPOCH), self.uploads);
        let (pointer, written) = inherited.unwrap();
        self.objects.extend(written);
        Source {
            partition,
            leader_epoch: EPOCH,
            offsets: pointer.log_start..pointer.end,
            max_timestamp: pointer.max_timestamp,
            manifest: pointer.manifest.unwrap(),
        }
    }

    /// Starts the downloads that are due, and lets time pass.
    pub fn wait(&mut self, duration: Duration) {
        let end = self.now + duration;
        loop {
            let due = self.now + self.latency;
            let started = self.cache.downloads(self.now).into_iter();
            self.running.extend(started.map(|download| (due, download)));
            let Some((at, download)) = self.running.pop_front_if(|(at, _)| *at <= end) else {
                break;
            };
            self.now = at;
            let response = self.get(&download.address, download.pieces());
            self.cache.finish(self.now, download.decode_from(response));
        }
        self.now = end;
    }

    fn get(&mut self, address: &Address, pieces: Option<Vec<Range<u64>>>) -> Result<Bytes, Failure> {
        if self.is_down {
            return Err(Failure::Unavailable("the store is down".into()));
        }
        let object = self.objects.get(&address.key);
        let object = object.ok_or_else(|| Failure::Missing(address.clone()))?;
        let length = |piece: &Range<u64>| (piece.end - piece.start) as usize;
        let bytes = pieces.map_or(object.len(), |pieces| pieces.iter().map(length).sum());
        self.requests.push((Arc::clone(&address.key), bytes));
        Ok(object.clone())
    }

    /// One attempt to read, whose records count as delivered.
    pub fn poll(&mut self, source: &Source, offset: Offset, bytes_max: usize) -> Result<Option<Excerpt>, Failure> {
        let offsets = offset..source.offsets.end;
        let query = Query {
            offsets: offsets.clone(),
            bytes_max,
        };
        let blocks = self.cache.read(self.now, source, &query)?;
        let excerpt = blocks.map(|blocks| blocks.excerpt(offsets, bytes_max));
        if let Some(excerpt) = &excerpt {
            self.cache.delivered(self.now, &excerpt.receipt);
        }
        Ok(excerpt)
    }

    /// Polls until the read ends.
    pub fn read(&mut self, source: &Source, offset: i64, bytes_max: usize) -> Result<Excerpt, Failure> {
        for _ in 0..1000 {
            match self.poll(source, Offset(offset), bytes_max)? {
                Some(excerpt) => return Ok(excerpt),
                None => self.wait(Duration::from_millis(10)),
            }
        }
        panic!("the read at {offset} does not end");
    }

    /// The batches of the whole tier, as one consumer gets them.
    pub fn read_all(&mut self, source: &Source, bytes_max: usize) -> Vec<u8> {
        let (mut offset, mut bytes) = (source.offsets.start, Vec::new());
        while offset < source.offsets.end {
            let excerpt = self.read(source, offset.0, bytes_max).unwrap();
            offset = excerpt.receipt.offsets.end;
            excerpt.chunks.iter().for_each(|chunk| bytes.extend_from_slice(chunk));
            self.wait(Duration::from_millis(1));
        }
        bytes
    }

    pub fn downloaded_bytes(&self) -> usize {
        self.requests.iter().map(|(_, bytes)| bytes).sum()
    }

    pub fn requests_for(&self, suffix: &str) -> usize {
        self.requests.iter().filter(|(key, _)| key.ends_with(suffix)).count()
    }
}
