//! Transactions across partitions and a compacted table, with the history that a restore point must match.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use klamm_record::{Batch, BatchBuilder, BatchOptions, EndTxnMarker, MarkerBatch, ProducerStamp, Record, TxnResult};
use klamm_restore_points::Point;
use klamm_restore_points::cut::{Commits, Layout};
use klamm_types::{LeaderEpoch, NodeId, Offset, PartitionId, ProducerEpoch, ProducerId, Sequence, TopicPartition};

use super::Surroundings;
use super::checks::read_batches;
use super::cluster::Cluster;

pub const TABLE: &str = "table";
const KEYS: u64 = 6;

#[derive(Clone, Default)]
pub struct Workload {
    /// Every batch that the clients have written. A copy of a cluster continues a copy of this history.
    history: BTreeMap<TopicPartition, Vec<Batch>>,
    /// The running transaction. Each one has a new producer, and its partitions are those with an open offset.
    producer: i64,
    decision: Option<TxnResult>,
    commits: u64,
}

fn commits_in(batches: &[Batch]) -> BTreeSet<ProducerId> {
    let is_commit =
        |batch: &&Batch| EndTxnMarker::from_batch(batch).is_some_and(|marker| marker.result == TxnResult::Commit);
    batches
        .iter()
        .filter(is_commit)
        .map(|batch| batch.header().producer_id)
        .collect()
}

/// What a `read_committed` consumer gets once the open transactions are aborted.
fn committed(batches: &[Batch]) -> Vec<Record> {
    let commits = commits_in(batches);
    let visible = batches.iter().filter(|batch| {
        let header = batch.header();
        !header.attributes.is_control() && (!header.has_producer_id() || commits.contains(&header.producer_id))
    });
    visible
        .flat_map(|batch| batch.records(1 << 20).expect("the batch is intact"))
        .flatten()
        .collect()
}

fn table_of(records: Vec<Record>) -> BTreeMap<Option<Bytes>, Record> {
    let mut table = BTreeMap::new();
    for record in records {
        table.insert(record.key.clone(), record);
    }
    table.retain(|_, record| record.value.is_some());
    table
}

impl Cluster {
    /// Takes one step of the clients or of their coordinator, which never honours a hold.
    pub fn transact(&mut self, around: &mut Surroundings) {
        let Some(mut load) = self.workload.take() else { return };
        let layout = Layout::of(&self.image).unwrap_or_default();
        let led = Vec::from_iter(layout.partitions().map(|(key, ..)| key));
        let open = Vec::from_iter(self.logs.iter().filter_map(|(&key, log)| log.open.map(|_| key)));
        match load.decision {
            Some(_) if open.is_empty() => {
                load.decision = None;
                load.producer += 1;
            }
            Some(result) => {
                if let Some(key) = around.pick(&open).filter(|key| led.contains(key)) {
                    let marker = MarkerBatch {
                        marker: EndTxnMarker {
                            result,
                            coordinator_epoch: 0,
                        },
                        producer_id: ProducerId(load.producer),
                        producer_epoch: ProducerEpoch(0),
                        timestamp: self.now,
                        base_offset: Offset(0),
                        leader_epoch: LeaderEpoch(0),
                    };
                    self.write(&mut load, key, marker.build().expect("a marker is small"));
                }
            }
            None if open.len() > 1 && around.rng.per_mille(200) => {
                let commits = around.rng.per_mille(700);
                load.decision = Some(if commits { TxnResult::Commit } else { TxnResult::Abort });
                load.commits += u64::from(commits);
                around.say(self, if commits { "commits" } else { "aborts" }, load.producer);
            }
            None => {
                if let Some(key) = around.pick(&led) {
                    let batch = self.record(load.producer, around);
                    self.write(&mut load, key, batch);
                }
            }
        }
        self.workload = Some(load);
    }

    fn record(&self, producer: i64, around: &mut Surroundings) -> Batch {
        let mut options = BatchOptions::default();
        if around.rng.per_mille(600) {
            options.transactional = true;
            options.producer = ProducerStamp {
                producer_id: ProducerId(producer),
                producer_epoch: ProducerEpoch(0),
                base_sequence: Sequence(0),
            };
        }
        let key = around.rng.below(KEYS).to_be_bytes();
        let value = around.rng.number().to_be_bytes();
        let mut batch = BatchBuilder::new(options);
        let value = around.rng.per_mille(800).then_some(&value[..]);
        batch
            .append(self.now, Some(&key), value, &[])
            .expect("the record is small");
        batch.build().expect("the batch has a record")
    }

    fn write(&mut self, load: &mut Workload, key: TopicPartition, batch: Batch) {
        let epoch = self.leader_epoch(key);
        let log = self.logs.get_mut(&key).expect("the partition exists");
        if batch.header().attributes.is_control() {
            log.open = None;
        } else if batch.header().has_producer_id() {
            log.open.get_or_insert(log.end);
        }
        log.append(batch, epoch);
        load.history.entry(key).or_default().extend(log.batches.last().cloned());
    }

    /// The coordinator's answer to a hold or a release.
    pub fn commits(&self, layout: &Layout) -> BTreeMap<(NodeId, PartitionId), Commits> {
        let answer = self.workload.as_ref().zip(layout.shards.first()).map(|(load, shard)| {
            let commits = Commits {
                leader_epoch: shard.epoch,
                load: 0,
                decided: load.commits,
                unfinished: u32::from(load.decision == Some(TxnResult::Commit)),
            };
            ((shard.leader, PartitionId(0)), commits)
        });
        answer.into_iter().collect()
    }

    /// Replaces the table's overwritten and aborted records, and its tombstones, with placeholders.
    pub fn compact(&mut self, around: &mut Surroundings) {
        let topic = self.image.topic_ids()[TABLE];
        let log = self
            .logs
            .get_mut(&TopicPartition {
                topic,
                partition: PartitionId(0),
            })
            .expect("the table exists");
        if log.open.is_some() || self.process.backups.holds_logs() {
            return;
        }
        let records = committed(&log.batches);
        if let Some(tombstone) = records.iter().rfind(|record| record.value.is_none()) {
            log.recopy_offset = log.recopy_offset.max(Offset(tombstone.offset.0 + 1));
        }
        let kept = BTreeSet::from_iter(table_of(records).into_values().map(|record| record.offset));
        for batch in &mut log.batches {
            if batch.records_count() > 0
                && !batch.header().attributes.is_control()
                && !kept.contains(&batch.base_offset())
            {
                *batch = Batch::filler(batch.base_offset(), batch.last_offset(), batch.leader_epoch())
                    .expect("the gap is small");
            }
        }
        around.say(self, "compacts", "");
    }

    /// Checks that a complete point has this cluster's committed records, and splits no transaction.
    pub fn check_point(&self, point: &Point, around: &Surroundings) -> Result<(), String> {
        let load = self.workload.as_ref().expect("the cluster has a workload");
        let (mut inside, mut outside) = (BTreeSet::new(), BTreeSet::new());
        for (key, entry) in point.entries() {
            let history = load.history.get(&key).map_or(&[][..], Vec::as_slice);
            let (below, above) =
                history.split_at(history.partition_point(|batch| batch.next_offset() <= entry.bounds.end));
            let commits = commits_in(below);
            let writers = below.iter().chain(above).map(|batch| batch.header().producer_id);
            outside.extend(writers.filter(|producer| !commits.contains(producer)));
            inside.extend(commits);
            let mut expected = committed(below);
            expected.retain(|record| record.offset >= entry.bounds.log_start);
            let read = read_batches(&around.store.faultless(), point, key).map_err(|error| error.to_string())?;
            let is_equal = if point.topics[&key.topic].name == TABLE {
                table_of(committed(&read)) == table_of(expected)
            } else {
                committed(&read) == expected
            };
            if !is_equal {
                return Err(format!("{key} differs from the cluster's history"));
            }
        }
        inside
            .intersection(&outside)
            .next()
            .map_or(Ok(()), |split| Err(format!("transaction {} is split", split.0)))
    }
}
