//! Uploads from a modelled log, with compaction and expiring tombstones, and compares the backup with the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_tiering::{Address, TopicDescription};
use klamm_types::{LeaderEpoch, PartitionId, Timestamp, TopicId, TopicPartition};

use super::*;

const RECORD_BYTES: u64 = 1000;
const OBJECT_RECORDS: usize = 100;
const OBJECT_BYTES: u64 = OBJECT_RECORDS as u64 * RECORD_BYTES;

/// A key, and whether the record is a tombstone. `None` once compaction has removed the record.
type Slot = Option<(u64, bool)>;

#[derive(Default)]
struct Model {
    log: Vec<Slot>,
    start: usize,
    recopy_offset: usize,
    epochs: EpochStarts,
    /// By key.
    objects: BTreeMap<Arc<str>, Vec<Slot>>,
    index: Index,
    /// The ranges of the objects that the last round has stored.
    copies: Vec<Range<i64>>,
}

fn offset(number: usize) -> Offset {
    Offset(number as i64)
}

fn bytes(slots: &[Slot]) -> u64 {
    slots.iter().flatten().count() as u64 * RECORD_BYTES + 1
}

fn entry(key: String, range: Range<Offset>, bytes: u64) -> ObjectEntry {
    ObjectEntry {
        address: Address::own(key),
        base: range.start,
        end: range.end,
        bytes,
        footer_position: bytes + 1,
        size: bytes + 2,
        max_timestamp: Timestamp::NONE,
        written_at: Timestamp(1),
        records: 0,
    }
}

/// The offset of each key's value.
fn values(slots: impl Iterator<Item = (usize, Slot)>) -> BTreeMap<u64, usize> {
    let mut values = BTreeMap::new();
    for (at, slot) in slots {
        match slot {
            Some((key, true)) => values.remove(&key),
            Some((key, false)) => values.insert(key, at),
            None => None,
        };
    }
    values
}

impl Model {
    fn with(records: u64) -> Model {
        let mut model = Model::default();
        model.epochs.assign(LeaderEpoch(1), Offset(0));
        model.write(0..records);
        model
    }

    fn write(&mut self, keys: impl Iterator<Item = u64>) {
        self.log.extend(keys.map(|key| Some((key, false))));
    }

    /// Removes the replaced records below `end`, and the tombstones below `expired`.
    fn compact(&mut self, end: usize, expired: usize) {
        let mut seen = std::collections::BTreeSet::new();
        for at in (0..end).rev() {
            let Some((key, is_tombstone)) = self.log[at] else {
                continue;
            };
            if !seen.insert(key) {
                self.log[at] = None;
            } else if is_tombstone && at < expired {
                (self.log[at], self.recopy_offset) = (None, self.recopy_offset.max(at + 1));
            }
        }
    }

    fn local(&self) -> LocalLog {
        LocalLog {
            start: offset(self.start),
            recopy_offset: offset(self.recopy_offset),
            bytes: bytes(&self.log[self.start..]),
        }
    }

    fn bounds(&self) -> Bounds {
        let end = offset(self.log.len());
        Bounds {
            log_start: offset(self.start),
            stable_end: end,
            end,
            last_epoch: self.epochs.before(end),
            open_transactions: 0,
        }
    }

    fn round(&mut self) -> Result<(), Overtaken> {
        self.round_to(self.bounds(), None, |_| true)
    }

    /// `during` runs between the read of each object and its PUT, and returns whether the round goes on.
    fn round_to(
        &mut self,
        bounds: Bounds,
        manifest: Option<&Manifest>,
        mut during: impl FnMut(&mut Model) -> bool,
    ) -> Result<(), Overtaken> {
        self.copies.clear();
        let mut upload = Upload::new(self.index.clone(), (bounds, &self.epochs), manifest, OBJECT_BYTES);
        while let Some(range) = upload.next(&self.local()) {
            let goes_on = during(self);
            let (from, up_to) = (range.start.0 as usize, range.end.0 as usize);
            let mut full = (from..up_to).filter(|&at| self.log[at].is_some());
            let end = full.nth(OBJECT_RECORDS).unwrap_or(up_to);
            let slots = self.log[from..end].to_vec();
            let object = entry(
                format!("{}", self.objects.len()),
                range.start..offset(end),
                bytes(&slots),
            );
            self.objects.insert(Arc::clone(&object.address.key), slots);
            self.copies.push(object.base.0..object.end.0);
            upload.copied(object, &self.local());
            if !goes_on {
                break;
            }
        }
        self.index = Index::decode(&upload.index().encode()).unwrap();
        assert_eq!(self.index, *upload.index());
        upload.outcome()
    }

    fn restored(&self) -> BTreeMap<u64, usize> {
        let objects = self.index.chain.objects.iter();
        values(objects.flat_map(|object| (object.base.0 as usize..).zip(self.objects[&object.address.key].clone())))
    }

    fn copied(&self) -> Vec<(i64, i64)> {
        self.copies.iter().map(|range| (range.start, range.end)).collect()
    }
}

#[test]
fn a_round_copies_only_new_records() {
    let mut model = Model::with(250);
    assert_eq!(
        (model.round(), model.copied()),
        (Ok(()), vec![(0, 100), (100, 200), (200, 250)])
    );
    model.write(0..30);
    model.start = 120;
    assert_eq!((model.round(), model.copied()), (Ok(()), vec![(250, 280)]));
    assert_eq!(model.index.chain.range(), Some(Offset(100)..Offset(280)));
}

#[test]
fn an_unchanged_partition_keeps_its_entry() {
    let bounds = Model::with(10).bounds();
    let reading = |bounds| Reading {
        leader_epoch: LeaderEpoch(7),
        bounds,
        log_bytes: 40_000,
    };
    let parent = |bytes| Entry {
        bounds,
        index: Some("index".into()),
        bytes,
        ..Entry::default()
    };
    let old = parent(70_000);
    assert_eq!(unchanged(Some(&old), &reading(bounds), None), Some(old.clone()));
    assert_eq!(unchanged(Some(&old), &reading(bounds), Some("manifest")), None);
    assert_eq!(unchanged(Some(&parent(90_000)), &reading(bounds), None), None);
    let last_epoch = LeaderEpoch(2);
    assert_eq!(
        unchanged(Some(&old), &reading(Bounds { last_epoch, ..bounds }), None),
        None
    );
    let log_start = bounds.end;
    let emptied = unchanged(Some(&old), &reading(Bounds { log_start, ..bounds }), None);
    assert_eq!(emptied.map(|entry| entry.index), Some(None));
}

#[test]
fn a_trickle_needs_few_objects_and_few_copies() {
    let (mut model, mut copied) = (Model::with(0), 0);
    for key in 0..1000 {
        model.write(key..key + 1);
        assert_eq!((model.round(), model.copies.len()), (Ok(()), 1));
        copied += model.copies[0].end - model.copies[0].start;
    }
    let objects = model.index.chain.objects.len();
    assert!(
        objects <= 40 && copied <= 6000,
        "{objects} objects, {copied} records copied"
    );
    assert_eq!(model.restored().len(), 1000);
}

#[test]
fn an_unclean_election_starts_the_chain_again() {
    let mut model = Model::with(50);
    model.round().unwrap();
    model.log.truncate(40);
    model.epochs.assign(LeaderEpoch(2), Offset(40));
    model.write(100..120);
    assert_eq!((model.round(), model.copied()), (Ok(()), vec![(0, 60)]));
}

#[test]
fn records_deleted_after_the_cut_fail_the_round_but_not_the_next_one() {
    let mut model = Model::with(50);
    model.round().unwrap();
    model.write(50..90);
    let bounds = model.bounds();
    model.start = 70;
    assert_eq!(model.round_to(bounds, None, |_| true), Err(Overtaken));
    assert_eq!(model.copied(), [(70, 90)]);
    assert_eq!((model.round(), model.copied()), (Ok(()), vec![]));
}

#[test]
fn tiered_records_are_not_copied() {
    let mut model = Model::with(300);
    model.round().unwrap();
    let partition = TopicPartition {
        topic: TopicId::from_u128(1),
        partition: PartitionId(0),
    };
    let mut manifest = Manifest::empty(partition, TopicDescription::default(), Offset(0));
    let tier = |range: Range<i64>| {
        entry(
            format!("tier{}", range.start),
            Offset(range.start)..Offset(range.end),
            1,
        )
    };
    manifest.listing.objects = vec![tier(0..150), tier(150..230)];
    model.write(0..10);
    let bounds = model.bounds();
    model.start = 230;
    assert_eq!(model.round_to(bounds, Some(&manifest), |_| true), Ok(()));
    assert_eq!(model.copied(), [(300, 310)]);
    assert_eq!(model.index.chain.range(), Some(Offset(200)..Offset(310)));

    manifest.listing.objects.extend([tier(230..320), tier(320..400)]);
    assert_eq!(model.round_to(bounds, Some(&manifest), |_| true), Ok(()));
    assert_eq!(
        (model.index.tiered_end(), model.index.chain.range()),
        (Some(Offset(320)), None)
    );

    manifest.kept_from = Offset(150);
    assert_eq!(model.round_to(bounds, Some(&manifest), |_| true), Err(Overtaken));
}

#[test]
fn only_a_lost_object_is_copied_again_unless_tombstones_have_expired_since() {
    let object = |id: i64| entry(format!("a/1-{id:x}.data"), Offset(id * 10)..Offset(id * 10 + 10), 100);
    let bounds = Bounds {
        end: Offset(40),
        ..Bounds::default()
    };
    for (recopy_offset, expected) in [(10, 10..20), (11, 0..40)] {
        let mut base = Index::default();
        base.chain.objects = (0..4).map(object).collect();
        let log = LocalLog {
            start: Offset(0),
            recopy_offset: Offset(recopy_offset),
            bytes: 400,
        };
        let mut upload = Upload::new(base, (bounds, &EpochStarts::default()), None, OBJECT_BYTES);
        upload.discard(&[ObjectId(1)].into(), &log);
        let range = upload.next(&log).unwrap();
        assert_eq!(range.start.0..range.end.0, expected);
        upload.copied(entry("new".to_owned(), range, 100), &log);
        assert_eq!((upload.next(&log), upload.outcome()), (None, Ok(())));
    }
}

#[test]
fn a_tier_is_continued_only_by_records_with_all_later_tombstones() {
    let mut model = Model::with(80);
    model.log.push(Some((3, true)));
    let complete = model.log.clone();
    model.compact(81, 81);
    let partition = TopicPartition {
        topic: TopicId::from_u128(1),
        partition: PartitionId(0),
    };
    let mut manifest = Manifest::empty(partition, TopicDescription::default(), Offset(0));
    manifest.end = Offset(50);
    manifest.listing.objects = vec![entry("tier".to_owned(), Offset(0)..manifest.end, 1)];
    assert!(!can_use_tier(&manifest, &model.local()));
    model.round().unwrap();

    // The next leader has not compacted its log.
    (model.log, model.recopy_offset) = (complete, 0);
    assert!(can_use_tier(&manifest, &model.local()));
    assert_eq!(model.round_to(model.bounds(), Some(&manifest), |_| true), Ok(()));
    assert_eq!(model.copied(), [(50, 81)]);
}

#[test]
fn a_snapshot_replaces_a_bloated_chain_over_several_rounds() {
    let mut model = Model::with(250);
    model.write((0..250).chain(0..250));
    model.round().unwrap();
    model.compact(750, 0);
    for expected in [(0, 600), (600, 700), (700, 750)] {
        assert_eq!((model.round(), model.copied()), (Ok(()), vec![expected]));
        assert_eq!(model.restored(), values(model.log.iter().copied().enumerate()));
    }
    assert_eq!(
        (model.index.chain.objects.len(), &model.index.snapshot),
        (3, &Chain::default())
    );
    assert_eq!((model.round(), model.copied()), (Ok(()), vec![]));
}

#[test]
fn no_deleted_key_returns_and_no_value_is_lost() {
    for seed in 0..60u64 {
        let mut random = seed;
        let mut below = |bound: usize| {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (random >> 33) as usize % bound
        };
        let mut model = Model::with(1);
        for _ in 0..25 {
            for _ in 0..below(120) {
                model.log.push(Some((below(300) as u64, below(4) == 0)));
            }
            let end = model.log.len();
            if below(3) == 0 {
                model.compact(end, below(end));
            }
            let (expected, mut is_complete) = (values(model.log.iter().copied().enumerate()), true);
            // A run from before the cut may finish during the upload, and a leader may die.
            let outcome = model.round_to(model.bounds(), None, |model| {
                if below(5) == 0 {
                    model.compact(end, below(end));
                }
                is_complete = below(8) > 0;
                is_complete
            });
            assert!(outcome.is_ok() || !is_complete, "seed {seed}");
            assert!(outcome.is_err() || model.restored() == expected, "seed {seed}");
        }
    }
}
