//! Reads of a leader whose older records are only in the bucket, compared with a twin that has them all on its disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_log::TimestampOffset;
use klamm_record::{BatchBuilder, BatchOptions};
use klamm_replication::Tier;
use klamm_tiering::read::{Cache, Candidate, Failure};
use klamm_tiering::{Address, Manifest, ObjectBuilder, PartitionPrefix, ProducerState, TopicDescription};
use klamm_types::{EpochStarts, Uuid};

use super::*;

const AT: Moment = Moment(1);

struct Tiered {
    leader: Leader,
    objects: BTreeMap<Arc<str>, Bytes>,
    cache: Cache,
}

impl Tiered {
    /// Uploads the first `count` batches, three to an object. Each batch has its own segment.
    fn new(batches: &[Batch], count: usize) -> Tiered {
        let config = LogConfig {
            segment_bytes: 1,
            local_retention_bytes: Some(0),
            ..LogConfig::default()
        };
        let leader = twin(batches, &config);
        let (mut objects, mut entries) = (BTreeMap::new(), Vec::new());
        for part in batches[..count].chunks(3) {
            let mut builder = ObjectBuilder::new(ALL, 200);
            part.iter().for_each(|batch| builder.push(batch));
            let aborted = leader.log.aborted(part[0].base_offset()).run(builder.end().unwrap());
            let object = builder.finish(aborted.unwrap(), ProducerState::default()).unwrap();
            let address = Address::own(format!("objects/{}.data", object.base));
            objects.insert(Arc::clone(&address.key), object.bytes.clone());
            entries.push(object.entry(address, NOW));
        }
        let mut epochs = EpochStarts::default();
        epochs.assign(LeaderEpoch(1), Offset(0));
        let prefix = PartitionPrefix {
            generation: Uuid::from_u128(1),
            partition: PARTITION,
        };
        let empty = Manifest::empty(PARTITION, TopicDescription::default(), Offset(0));
        let (pointer, written) = empty.inherit((entries, epochs), (prefix, EPOCH), 0).unwrap();
        objects.extend(written);
        let cache = Cache::new(ALL);
        let mut tiered = Tiered { leader, objects, cache };
        tiered.change_tier(|tier| {
            (tier.end, tier.last_epoch) = (pointer.end, pointer.last_epoch);
            (tier.manifest, tier.max_timestamp) = (pointer.manifest.unwrap(), pointer.max_timestamp);
        });
        tiered
    }

    fn change_tier(&mut self, change: impl FnOnce(&mut Tier)) {
        let mut view = self.leader.replica.partition_view().unwrap().clone();
        change(view.tier.get_or_insert_default());
        self.leader.feed(Event::MetadataChanged(Arc::new(view)));
    }

    fn drop_uploaded_segments(mut self) -> Tiered {
        while self.leader.expire().is_some() {}
        let end = self.leader.replica.tier().unwrap().end;
        assert_eq!(self.leader.reader().local_start(), end);
        self
    }

    fn download(&mut self) {
        let downloads = self.cache.downloads(AT);
        assert!(!downloads.is_empty(), "the reader would wait forever");
        for download in downloads {
            let object = self.objects.get(&download.address.key);
            let response = object.cloned().ok_or(Failure::Missing(download.address.clone()));
            self.cache.finish(AT, download.decode_from(response));
        }
    }

    fn fetch(&mut self, offset: i64, consumer: Consumer<'_>, budget: Budget) -> Result<Fetched, ReadFailure> {
        loop {
            let fetched = match self.leader.reader().fetch(&at(offset), consumer, budget)? {
                FetchRead::Tiered(fetch) => {
                    let polled = fetch.read.poll(&mut self.cache, AT);
                    fetch.complete(polled)?
                }
                local => local.wait(budget)?,
            };
            match fetched {
                Fetched::Data(data) if data.tier == TierProgress::Downloading => self.download(),
                fetched => return Ok(fetched),
            }
        }
    }

    fn finish(&mut self, searched: Searched) -> Option<TimestampOffset> {
        let mut search = match searched {
            Searched::Done(found) => return found,
            Searched::Tiered(search) => search,
        };
        loop {
            match search.poll(&mut self.cache, AT).unwrap() {
                Candidate::Downloading => self.download(),
                Candidate::Exhausted => return search.best,
                Candidate::Block(block) => search.scan(&block),
            }
        }
    }
}

fn twin(batches: &[Batch], config: &LogConfig) -> Leader {
    Leader::new(batches, batches[batches.len() - 1].next_offset().0, config)
}

fn data(fetched: Result<Fetched, ReadFailure>) -> FetchedData {
    match fetched {
        Ok(Fetched::Data(data)) => data,
        other => panic!("{other:?}"),
    }
}

fn begin_search(leader: &Leader, target: SearchTarget) -> Search {
    leader.reader().search(PARTITION, target).unwrap()
}

/// Batches of two records. Both the batches and their records have unordered timestamps.
fn unordered(count: i64) -> Vec<Batch> {
    let batch = |number: i64| {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for offset in [2 * number, 2 * number + 1] {
            builder
                .append(Timestamp((offset * 7 + 3) % 17), None, None, &[])
                .unwrap();
        }
        builder.build().unwrap().assigned(Offset(2 * number), LeaderEpoch(1))
    };
    (0..count).map(batch).collect()
}

#[test]
fn both_tiers_answer_like_a_local_log() {
    // The first transaction spans three objects, and its marker is only on the disk.
    let mut batches = vec![plain(0), in_transaction(7, 1), in_transaction(8, 2), abort(8, 3)];
    batches.extend((4..9).map(plain).chain([abort(7, 9), plain(10)]));
    let local = twin(&batches, &LogConfig::default());
    let mut tiered = Tiered::new(&batches, 9).drop_uploaded_segments();
    for (offset, consumer) in (0..11).flat_map(|offset| [(offset, COMMITTED), (offset, UNCOMMITTED)]) {
        let (ours, theirs) = (
            data(tiered.fetch(offset, consumer, Budget::new(1))),
            local.data(at(offset), consumer, Budget::new(1)),
        );
        assert_eq!((ours.records, ours.aborted), (theirs.records, theirs.aborted));
        assert_eq!(ours.log_start_offset, theirs.log_start_offset);
    }
    let size = plain(0).size();
    for (budget, expected) in [(left(0), &[][..]), (left(size - 1), &[]), (left(3 * size), &[4, 5, 6])] {
        assert_eq!(bases(&data(tiered.fetch(4, COMMITTED, budget)).records), expected);
    }

    let query = share_query(true);
    let Ok(ShareRead::Tiered(read)) = tiered.leader.reader().share_fetch(&query, Budget::new(ALL)) else {
        panic!("the first records are only in the bucket");
    };
    let blocks = read.poll(&mut tiered.cache, AT).unwrap().unwrap();
    let shared = read.records(&blocks).0.for_share().unwrap();
    assert_eq!(bases(&shared.batches.chunks), Vec::from_iter(0..9));
    assert_eq!(shared.aborted, local.share(true).aborted);
}

#[test]
fn a_fetch_gets_past_an_object_without_records() {
    let filler = |base, last| Batch::filler(Offset(base), Offset(last), LeaderEpoch(1)).unwrap();
    let batches = [filler(0, 1), filler(2, 3), filler(4, 9), plain(10), plain(11)];
    let mut tiered = Tiered::new(&batches, 4).drop_uploaded_segments();
    let fetched = tiered.fetch(1, UNCOMMITTED, Budget::new(ALL));
    assert!(matches!(fetched, Ok(Fetched::SkipTo(Offset(10)))), "{fetched:?}");
    assert_eq!(
        bases(&data(tiered.fetch(10, UNCOMMITTED, Budget::new(ALL))).records),
        [10]
    );
}

#[test]
fn no_trouble_with_the_tier_stops_the_replica_or_resets_a_consumer() {
    let mut tiered = Tiered::new(&unordered(5), 3).drop_uploaded_segments();
    tiered.objects.remove("objects/0.data").unwrap();
    let failure = tiered.fetch(0, UNCOMMITTED, Budget::new(ALL)).unwrap_err();
    assert_eq!(failure.code(), ErrorCode::KafkaStorageError);
    assert!(failure.report(NAME).is_none());

    tiered.change_tier(|tier| tier.is_stale = true);
    let failure = tiered.fetch(0, UNCOMMITTED, Budget::new(ALL)).unwrap_err();
    assert_eq!(failure.code(), ErrorCode::NotLeaderOrFollower);
    assert_eq!(bases(&data(tiered.fetch(6, UNCOMMITTED, Budget::new(1))).records), [6]);
}

#[test]
fn timestamp_searches_agree_with_an_untiered_twin() {
    let batches = unordered(10);
    let local = twin(&batches, &LogConfig::default());
    let targets = (0..18).map(|time| SearchTarget::AtOrAfter(Timestamp(time)));
    for target in targets.chain([SearchTarget::Largest]) {
        let Ok(Searched::Done(expected)) = begin_search(&local, target).run() else {
            panic!("the twin has no tier");
        };
        for count in [1, 2, 5, 10] {
            let mut tiered = Tiered::new(&batches, count);
            let before_deletion = begin_search(&tiered.leader, target);
            tiered = tiered.drop_uploaded_segments();
            match before_deletion.run() {
                Ok(searched) => assert_eq!(tiered.finish(searched), expected, "{target:?}"),
                Err(failure) => assert_eq!(failure.code(), ErrorCode::NotLeaderOrFollower),
            }
            let searched = begin_search(&tiered.leader, target).run().unwrap();
            assert_eq!(
                tiered.finish(searched),
                expected,
                "{target:?} with {count} tiered batches"
            );
        }
    }
}

#[test]
fn a_search_skips_deleted_records_and_needs_no_store_for_newer_ones() {
    let mut batches = unordered(3);
    batches.push(in_transaction(7, 6));
    let mut tiered = Tiered::new(&batches, 3).drop_uploaded_segments();
    let recent = begin_search(&tiered.leader, SearchTarget::AtOrAfter(NOW)).run();
    assert!(matches!(recent, Ok(Searched::Done(Some(_)))), "{recent:?}");

    tiered.change_tier(|tier| tier.log_start = Offset(3).into());
    let searched = begin_search(&tiered.leader, SearchTarget::AtOrAfter(Timestamp(0))).run();
    assert_eq!(
        tiered.finish(searched.unwrap()).map(|found| found.offset),
        Some(Offset(3))
    );
    let deleted = tiered.fetch(2, UNCOMMITTED, Budget::new(ALL));
    assert_eq!(deleted.unwrap_err().code(), ErrorCode::OffsetOutOfRange);
}

#[test]
fn the_largest_timestamp_is_found_although_the_pointer_names_a_deleted_one() {
    let time = |offset: i64| (offset * 7 + 3) % 17;
    let mut tiered = Tiered::new(&unordered(8), 8).drop_uploaded_segments();
    for start in 0..16 {
        tiered.change_tier(|tier| tier.log_start = Offset(start).into());
        let searched = begin_search(&tiered.leader, SearchTarget::Largest).run().unwrap();
        let found = tiered.finish(searched).map(|found| found.offset.0);
        assert_eq!(found, (start..16).max_by_key(|&offset| time(offset)), "from {start}");
    }
}
