//! A replica on a simulated disk, which repairs itself from other such replicas.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_hosting::NamedPartition;
use klamm_log::{CompactionRules, Disk, Exchanged, LogConfig, Read, SimDisk};
use klamm_record::{Batch, Batches, EndTxnMarker};
use klamm_replication::{Limits, Now, PartitionView};
use klamm_types::{BrokerEpoch, Moment};

use crate::CheckpointOffsets;
use crate::open::{Opening, open};
use crate::repair::*;
use crate::tests::PARTITION;

pub const NOW: Timestamp = Timestamp(1000);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Clean,
    Crash,
}

pub struct Node {
    pub disk: SimDisk,
    pub log: Log,
    pub replica: Replica,
}

pub fn path(name: &str) -> PathBuf {
    Path::new("/t-0").join(name)
}

impl Node {
    /// All batches are flushed and committed.
    pub fn new(batches: &[Batch], segment_bytes: u64) -> Node {
        let (disk, mut producers) = (SimDisk::new(), ProducerTable::default());
        let mut log = Node::start(&disk, Offset(0), Stop::Crash).log;
        log.set_config(LogConfig {
            segment_bytes,
            ..log.config().clone()
        });
        for batch in batches {
            let aborted = Vec::from_iter(producers.replay(batch, NOW));
            crate::append(&mut log, (std::slice::from_ref(batch), &aborted), NOW, |_| ()).unwrap();
            crate::keep_producers(&mut log, "t-0", &producers);
            log.flush().unwrap();
        }
        Node::start(&disk, log.log_end_offset(), Stop::Crash)
    }

    /// Every node calls itself 1, and its peers 2 and 3.
    pub fn start(disk: &SimDisk, end: Offset, last_stop: Stop) -> Node {
        let opening = Opening {
            disk: Arc::new(disk.clone()),
            config: LogConfig {
                index_interval_bytes: 100,
                retention_ms: None,
                tail_bytes_max: 0,
                ..LogConfig::default()
            },
            checkpoint: Some(CheckpointOffsets {
                recovery_point: end,
                high_watermark: end,
                ..CheckpointOffsets::default()
            }),
            clean_stop: last_stop == Stop::Clean,
            now: NOW,
            journals: Vec::new(),
            make_room: &|| (),
        };
        let (log, opened) = open(
            Path::new("/"),
            &NamedPartition {
                id: PARTITION,
                name: "t-0".into(),
            },
            opening,
        )
        .unwrap();
        let mut replica = Replica::open(NodeId(1), BrokerEpoch(1), Limits::default(), opened);
        let view = PartitionView {
            replicas: [1, 2, 3].map(NodeId).into(),
            ..PartitionView::default()
        };
        replica.step(
            Now {
                moment: Moment(1),
                wall: NOW,
            },
            Event::MetadataChanged(Arc::new(view)),
            &mut Vec::new(),
        );
        Node {
            disk: disk.clone(),
            log,
            replica,
        }
    }

    pub fn restart(self, stop: Stop, meanwhile: impl FnOnce(&SimDisk)) -> Node {
        let end = self.log.log_end_offset();
        if stop == Stop::Clean {
            crate::write::close(self.log, "t-0", self.replica.producers()).unwrap();
        }
        meanwhile(&self.disk);
        Node::start(&self.disk, end, stop)
    }

    pub fn files(&self) -> Vec<String> {
        self.disk
            .list(Path::new("/t-0"))
            .unwrap()
            .into_iter()
            .map(|entry| entry.name)
            .collect()
    }

    /// Zeroes a batch wherever the files have it.
    pub fn destroy(&self, batch: &Batch) {
        for name in self.files().iter().filter(|name| name.ends_with(".log")) {
            let bytes = klamm_log::disk::read_small(&self.disk, &path(name)).unwrap().unwrap();
            if let Some(position) = bytes.windows(batch.size()).position(|window| window == batch.bytes()) {
                return assert!(self.disk.zero(&path(name), position as u64, batch.size()));
            }
        }
        panic!("no file has the batch at {}", batch.base_offset());
    }

    /// Returns whether the log needs a repair.
    pub fn scrub(&mut self) -> bool {
        let mut from = Offset(0);
        while let Some(inspection) = self.log.start_scrub(from) {
            from = inspection.offsets().end;
            self.log.note_finding(inspection.run().unwrap());
        }
        while let Some(inspection) = self.log.start_inspection() {
            self.log.note_finding(inspection.run().unwrap());
        }
        self.log.scrub_small_files().unwrap();
        self.log.needs_repair()
    }

    /// Compacts all closed segments again. Tombstones expire at once if `times` is 2.
    pub fn compact(mut self, times: usize) -> Node {
        for _ in 0..times {
            self = self.restart(Stop::Clean, |disk| drop(disk.remove_file(&path("compacted-offset"))));
            let rules = CompactionRules {
                dirty_ratio_min_permille: 0,
                delete_retention_ms: 0,
                keys_bytes_max: 1 << 20,
                ..CompactionRules::default()
            };
            self.log.set_config(LogConfig {
                segment_bytes: 100,
                compaction: Some(rules),
                ..self.log.config().clone()
            });
            let mut done = self
                .log
                .start_compaction(NOW, self.replica.high_watermark())
                .unwrap()
                .run(&|_| true)
                .unwrap();
            while let Exchanged::Partly(rest) = self.log.exchange_compacted(done).unwrap() {
                done = rest;
            }
        }
        self
    }

    /// `None` stands for a peer that is down. Further peers have empty logs.
    pub fn repair(&mut self, peers: &[Option<&Node>], give_up: Option<GiveUp>) -> Vec<Attempt> {
        repair(&mut Surroundings { node: self, peers }, give_up).unwrap_or_default()
    }

    pub fn batches(&self) -> Result<Vec<Batch>, ReadError> {
        let (mut batches, mut next, end) = (Vec::new(), self.log.log_start_offset(), self.log.log_end_offset());
        while next < end {
            let read = match self.log.read(next, 300, end)? {
                Read::Ready(read) => read,
                Read::Cold(read) => read.run()?,
            };
            assert!(read.next_offset > next);
            next = read.next_offset;
            batches.extend(Batches::new(read.into_bytes()).map(Result::unwrap));
        }
        Ok(batches)
    }

    /// The offsets that a consumer with `read_committed` gets.
    pub fn committed(&self) -> Result<Vec<i64>, ReadError> {
        let mut aborted = self.log.aborted(Offset(0)).run(self.log.log_end_offset())?;
        let (mut skipped, mut offsets) = (BTreeSet::new(), Vec::new());
        for batch in self.batches()? {
            let producer = batch.header().producer_id;
            skipped.extend(
                aborted
                    .extract_if(.., |one| one.first_offset <= batch.last_offset())
                    .map(|one| one.producer_id),
            );
            match EndTxnMarker::from_batch(&batch) {
                Some(marker) if marker.result == TxnResult::Abort => drop(skipped.remove(&producer)),
                None if batch.records_count() > 0 && !skipped.contains(&producer) => {
                    offsets.push(batch.base_offset().0)
                }
                _ => {}
            }
        }
        offsets.retain(|&offset| offset < self.replica.last_stable_offset().0);
        Ok(offsets)
    }
}

struct Surroundings<'a> {
    node: &'a mut Node,
    peers: &'a [Option<&'a Node>],
}

impl Site for Surroundings<'_> {
    fn with_log<T>(&mut self, work: impl FnOnce(&Replica, &mut Log) -> (T, Option<Event>)) -> Option<T> {
        Some(work(&self.node.replica, &mut self.node.log).0)
    }

    fn ask(&mut self, source: Source, request: &CopyRequest) -> Copied {
        let Source::Replica(node) = source else {
            return Copied::Absent;
        };
        match self.peers.get(node.0 as usize - 2) {
            Some(Some(peer)) => start_copy(&peer.replica, &peer.log, request).map_or_else(|reply| reply, CopyJob::run),
            Some(None) => Copied::Unavailable,
            None => Copied::Absent,
        }
    }

    fn has_room(&self, _bytes: u64) -> bool {
        true
    }

    fn is_cancelled(&self) -> bool {
        false
    }

    fn now(&self) -> Timestamp {
        NOW
    }
}
