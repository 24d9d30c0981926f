//! Reads and retention of a leader whose log is on a simulated disk.

mod tiered;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use klamm_hosting::NamedPartition;
use klamm_log::disk::sim::PageCache;
use klamm_log::{LogConfig, Pressure, SimDisk};
use klamm_record::{Batch, Batches};
use klamm_replication::{
    Access, BrokerState, BrokerView, Event, Lane, Limits, Now, OpenedLog, PartitionView, PushFailure, ReadFrom,
    SubscriptionNumber,
};
use klamm_types::{BrokerEpoch, ErrorCode, LeaderEpoch, Moment, NodeId, ProducerId, Timestamp};

use super::*;
use crate::open::{Opening, open};
use crate::producer_tests::{NAME, NOW, abort, in_transaction};
use crate::tests::{PARTITION, plain};
use crate::{CheckpointOffsets, delete_expired, log_config_for};

const EPOCH: LeaderEpoch = LeaderEpoch(2);
const ALL: usize = 1 << 20;
const UNCOMMITTED: Consumer<'static> = Consumer {
    isolation: Isolation::ReadUncommitted,
    from: ReadFrom::Leader,
    nearby: &[],
};
const COMMITTED: Consumer<'static> = Consumer {
    isolation: Isolation::ReadCommitted,
    ..UNCOMMITTED
};

struct Leader {
    disk: SimDisk,
    log: Log,
    replica: Replica,
}

fn start(disk: &SimDisk, config: &LogConfig, checkpoint: Option<CheckpointOffsets>) -> (Log, OpenedLog) {
    let opening = Opening {
        disk: Arc::new(disk.clone()),
        config: config.clone(),
        checkpoint,
        clean_stop: false,
        now: NOW,
        journals: Vec::new(),
        make_room: &|| (),
    };
    let partition = NamedPartition {
        id: PARTITION,
        name: NAME.into(),
    };
    open(Path::new("/"), &partition, opening).unwrap()
}

/// Each batch gets a segment, which expires after 100 ms.
fn small_segments() -> LogConfig {
    LogConfig {
        segment_bytes: plain(0).size() as u64,
        retention_ms: Some(100),
        ..LogConfig::default()
    }
}

impl Leader {
    /// Restarts with these batches, so none is in the log's tail. No follower acknowledges anything, so the high
    /// watermark stays where it is.
    fn new(batches: &[Batch], high_watermark: i64, config: &LogConfig) -> Leader {
        let disk = SimDisk::new();
        let (mut log, mut empty) = start(&disk, config, None);
        let aborted = batches.iter().filter_map(|batch| empty.producers.replay(batch, NOW));
        crate::append(&mut log, (batches, &aborted.collect::<Vec<_>>()), NOW, |_| ()).unwrap();
        log.flush().unwrap();
        let (log, opened) = start(
            &disk,
            config,
            Some(CheckpointOffsets {
                recovery_point: log.log_end_offset(),
                high_watermark: Offset(high_watermark),
                ..CheckpointOffsets::default()
            }),
        );
        let replica = Replica::open(NodeId(1), BrokerEpoch(1), Limits::default(), opened);
        let mut leader = Leader { disk, log, replica };
        let nodes = [NodeId(1), NodeId(2)];
        let broker = BrokerView {
            epoch: BrokerEpoch(1),
            state: BrokerState::Active,
        };
        leader.feed(Event::MetadataChanged(Arc::new(PartitionView {
            replicas: nodes.to_vec(),
            replication_factor: nodes.len(),
            isr: nodes.into(),
            leader: Some(NodeId(1)),
            leader_epoch: EPOCH,
            brokers: nodes.map(|node| (node, broker)).into(),
            ..PartitionView::default()
        })));
        leader
    }

    /// Batches of one record each, in one segment.
    fn plain(count: i64, high_watermark: i64) -> Leader {
        let batches: Vec<_> = (0..count).map(plain).collect();
        Leader::new(&batches, high_watermark, &LogConfig::default())
    }

    /// Batches of one record each, in a segment each.
    fn segmented(count: i64, high_watermark: i64) -> Leader {
        Leader::new(
            &(0..count).map(plain).collect::<Vec<_>>(),
            high_watermark,
            &small_segments(),
        )
    }

    fn feed(&mut self, event: Event) {
        let now = Now {
            moment: Moment(1),
            wall: NOW,
        };
        self.replica.step(now, event, &mut Vec::new());
    }

    fn reader(&self) -> Reader<'_> {
        Reader::new(&self.replica, &self.log)
    }

    fn fetch(&self, wanted: FetchPartition, consumer: Consumer<'_>, budget: Budget) -> Result<Fetched, ReadFailure> {
        self.reader().fetch(&wanted, consumer, budget)?.wait(budget)
    }

    fn data(&self, wanted: FetchPartition, consumer: Consumer<'_>, budget: Budget) -> FetchedData {
        match self.fetch(wanted, consumer, budget) {
            Ok(Fetched::Data(data)) => data,
            other => panic!("{other:?}"),
        }
    }

    fn cold_fetch(&self, wanted: FetchPartition) -> ColdFetch {
        self.disk.set_page_cache(PageCache::Cold);
        match self.reader().fetch(&wanted, UNCOMMITTED, Budget::new(ALL)) {
            Ok(FetchRead::Cold(fetch)) => fetch,
            other => panic!("{other:?}"),
        }
    }

    fn share(&self, read_committed: bool) -> ShareBatches {
        match self
            .reader()
            .share_fetch(&share_query(read_committed), Budget::new(ALL))
        {
            Ok(ShareRead::Local(read)) => read.wait().and_then(Records::for_share).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    fn push(&self, from: i64) -> Result<Records, ReadFailure> {
        let push = Push {
            follower: NodeId(2),
            subscription: SubscriptionNumber(1),
            leader_epoch: EPOCH,
            lane: Lane::InSync,
            from: Offset(from),
            up_to: self.replica.log_end(),
            bytes_max: ALL as u64,
            high_watermark: self.replica.high_watermark(),
            log_start: self.replica.log_start(),
        };
        self.reader().push(&push)?.wait()
    }

    /// Runs retention an hour later. Returns the number of deleted segments, and whether more may follow.
    fn expire(&mut self) -> Option<(usize, bool)> {
        let later = Timestamp(NOW.0 + 3_600_000);
        let expired = delete_expired(&mut self.log, NAME, &self.replica, later, Pressure::None, None)?;
        self.feed(expired.event);
        expired.remove?.run(&mut || ()).unwrap();
        Some((expired.segments, expired.has_more))
    }
}

fn at(offset: i64) -> FetchPartition {
    FetchPartition {
        partition: PARTITION,
        fetch_offset: Offset(offset),
        current_leader_epoch: LeaderEpoch::NONE,
        last_fetched_epoch: LeaderEpoch::NONE,
        max_bytes: ALL,
    }
}

fn share_query(read_committed: bool) -> ShareQuery {
    ShareQuery {
        partition: PARTITION,
        offsets: Offset(0)..Offset(100),
        read_committed,
        key_order: false,
        records_max: 100,
        sizes: None,
    }
}

fn bases(chunks: &[Bytes]) -> Vec<i64> {
    let batches = chunks.iter().cloned().flat_map(Batches::new);
    batches.map(|batch| batch.unwrap().base_offset().0).collect()
}

/// The budget of a response that already has records.
fn left(bytes: usize) -> Budget {
    let mut budget = Budget::new(bytes + 1);
    budget.spend(1);
    budget
}

#[test]
fn each_reader_stops_at_its_own_bound() {
    let batches = [in_transaction(7, 0), abort(7, 1), in_transaction(8, 2), plain(3)];
    let leader = Leader::new(&batches, 3, &LogConfig::default());
    for page_cache in [PageCache::Warm, PageCache::Cold] {
        leader.disk.set_page_cache(page_cache);
        for (consumer, expected, aborted) in [(COMMITTED, &[0, 1][..], 1), (UNCOMMITTED, &[0, 1, 2][..], 0)] {
            let fetched = leader.data(at(0), consumer, Budget::new(ALL));
            assert_eq!(bases(&fetched.records), expected);
            assert_eq!(fetched.aborted.len(), aborted);
            let shared = leader.share(consumer.isolation == Isolation::ReadCommitted);
            assert_eq!(bases(&shared.batches.chunks), expected);
            assert_eq!(shared.aborted, fetched.aborted);
        }
        assert_eq!(bases(&leader.push(0).unwrap().batches.chunks), [0, 1, 2, 3]);
    }
}

#[test]
fn only_the_first_batch_of_a_response_may_exceed_its_limits() {
    let (leader, size) = (Leader::plain(4, 4), plain(0).size());
    let shared = leader.share(false);
    for (budget, expected) in [
        (Budget::new(0), &[0][..]),
        (Budget::new(3 * size - 1), &[0, 1]),
        (left(0), &[]),
        (left(size - 1), &[]),
        (left(2 * size), &[0, 1]),
    ] {
        assert_eq!(bases(&leader.data(at(0), UNCOMMITTED, budget).records), expected);
        let fitting = Fitting::of(&shared, budget);
        let all: Vec<_> = (0..fitting.headers().len()).collect();
        assert_eq!(bases(&fitting.select(&shared, &all)), expected);
    }
    let small = FetchPartition {
        max_bytes: size,
        ..at(1)
    };
    assert_eq!(bases(&leader.data(small, UNCOMMITTED, left(ALL)).records), [1]);
    let mut budget = Budget::new(3 * size);
    leader.cold_fetch(small).reserve(&mut budget);
    assert_eq!(budget, left(2 * size));
}

#[test]
fn a_fetch_is_checked_against_the_replica() {
    let leader = Leader::plain(3, 2);
    let code = |wanted| leader.fetch(wanted, UNCOMMITTED, Budget::new(ALL)).unwrap_err().code();
    let stale = FetchPartition {
        current_leader_epoch: LeaderEpoch(1),
        ..at(0)
    };
    assert_eq!(code(stale), ErrorCode::FencedLeaderEpoch);
    assert_eq!(code(at(4)), ErrorCode::OffsetOutOfRange);
    assert!(leader.data(at(3), UNCOMMITTED, Budget::new(ALL)).records.is_empty());
    let diverged = FetchPartition {
        last_fetched_epoch: LeaderEpoch(1),
        ..at(4)
    };
    let data = leader.data(diverged, UNCOMMITTED, Budget::new(ALL));
    assert_eq!(data.diverging, Some((LeaderEpoch(1), Offset(3))));
}

#[test]
fn a_fetch_gets_a_placeholder_only_to_reach_its_bound() {
    let filler = |base, last| Batch::filler(Offset(base), Offset(last), LeaderEpoch(1)).unwrap();
    let leader = Leader::new(&[filler(0, 4), plain(5), filler(6, 9)], 10, &LogConfig::default());
    let first_batch = leader.fetch(at(0), UNCOMMITTED, Budget::new(1));
    assert!(matches!(first_batch, Ok(Fetched::SkipTo(Offset(5)))), "{first_batch:?}");
    assert_eq!(bases(&leader.data(at(0), UNCOMMITTED, Budget::new(ALL)).records), [5]);
    assert_eq!(bases(&leader.data(at(6), UNCOMMITTED, Budget::new(ALL)).records), [6]);
    assert_eq!(bases(&leader.push(0).unwrap().batches.chunks), [0, 5, 6]);
}

#[test]
fn damage_is_reported_to_the_replica() {
    // A record, and the header's last offset delta, which makes the batch seem to extend beyond every bound.
    for position in [65, 24] {
        let leader = Leader::plain(3, 3);
        let file = format!("/{NAME}/00000000000000000000.log");
        assert!(leader.disk.flip_bit(Path::new(&file), position, 3));
        let failure = leader.fetch(at(0), UNCOMMITTED, Budget::new(ALL)).unwrap_err();
        assert_eq!(failure.code(), ErrorCode::KafkaStorageError);
        assert!(matches!(
            failure.report(NAME),
            Some(Event::ReadDamaged { from: Offset(0) })
        ));
        let failure = leader.push(0).unwrap_err().for_push(NAME);
        assert_eq!(failure, PushFailure::Damaged { from: Offset(0) });
    }
}

#[test]
fn retention_deletes_committed_segments_a_few_at_a_time() {
    let mut leader = Leader::segmented(8, 6);
    assert_eq!(leader.expire(), Some((4, true)));
    assert_eq!(leader.expire(), Some((2, false)));
    assert_eq!(leader.expire(), None);
    assert_eq!(leader.reader().offsets().start, Offset(6));
}

#[test]
fn readers_that_retention_overtakes_raise_no_alarm() {
    let mut leader = Leader::segmented(6, 6);
    let overtaken = leader.cold_fetch(at(0));
    leader.expire().unwrap();
    let failure = overtaken.run(Budget::new(ALL)).unwrap_err();
    assert_eq!(failure.code(), ErrorCode::NotLeaderOrFollower);
    assert!(failure.report(NAME).is_none());
    let again = leader.fetch(at(0), UNCOMMITTED, Budget::new(ALL));
    assert_eq!(again.unwrap_err().code(), ErrorCode::OffsetOutOfRange);
    assert_eq!(leader.push(0).unwrap_err().for_push(NAME), PushFailure::OutOfRange);
    assert_eq!(bases(&leader.share(false).batches.chunks), [4]);
}

#[test]
fn the_producers_of_expired_records_survive_a_power_cut() {
    let mut leader = Leader::new(&[in_transaction(7, 0), plain(1)], 1, &small_segments());
    assert_eq!(leader.expire(), Some((1, false)));
    // Newer snapshots do not displace the one at the log start.
    for offset in 2..8 {
        crate::append(&mut leader.log, (&[plain(offset)], &[]), NOW, |_| ()).unwrap();
        leader.log.flush().unwrap();
        leader.log.write_producer_snapshot(Offset(offset + 1), &[]).unwrap();
    }
    leader.disk.crash(&mut |_| 0);
    let (_, opened) = start(&leader.disk, &small_segments(), None);
    let producer = opened.producers.get(ProducerId(7)).unwrap();
    assert_eq!(
        (producer.transaction_start, producer.batches.len()),
        (Some(Offset(0)), 1)
    );
}

#[test]
fn a_mirror_has_no_retention_of_its_own() {
    let mut leader = Leader::segmented(2, 2);
    let topic = leader.log.config().clone();
    assert_eq!(log_config_for(topic.clone(), Access::Writable), topic);
    assert_eq!(log_config_for(topic.clone(), Access::LeftOut), topic);
    leader.log.set_config(log_config_for(topic, Access::Mirrored));
    assert_eq!(leader.expire(), None);
    let end = leader.log.log_end_offset();
    leader.log.advance_log_start(end).unwrap();
    assert!(leader.expire().is_some());
    assert_eq!(leader.log.size_bytes(), 0, "the open segment is deleted too");
}
