//! Shows each promise kept and broken once.

use klamm_types::{HighWatermark, LeaderEpoch, Moment, NodeId, Offset, ProducerEpoch, ProducerId};

use super::*;

fn placed(base: i64, next: i64, epoch: i32, crc: u32) -> Placed {
    Placed {
        base: Offset(base),
        next: Offset(next),
        epoch: LeaderEpoch(epoch),
        crc,
    }
}

fn stamp(first: i32, last: i32) -> Stamp {
    stamp_in(0, first, last)
}

fn stamp_in(epoch: i16, first: i32, last: i32) -> Stamp {
    Stamp {
        producer: ProducerId(7),
        epoch: ProducerEpoch(epoch),
        first,
        last,
    }
}

fn which<T: std::fmt::Debug>(result: Result<T, Broken>) -> Invariant {
    result.expect_err("the promise is broken").invariant
}

#[test]
fn names_and_numbers_are_each_used_once() {
    let numbers: Vec<u8> = Invariant::ALL.iter().map(|one| one.number()).collect();
    let expected: Vec<u8> = (1..=Invariant::ALL.len() as u8).collect();
    assert_eq!(numbers, expected);
    let names: std::collections::BTreeSet<&str> = Invariant::ALL.iter().map(|one| one.name()).collect();
    assert_eq!(names.len(), Invariant::ALL.len());
    assert_eq!(Invariant::Order.to_string(), "I8 order");
}

#[test]
fn logs_agree_below_the_high_watermark() {
    let mut log = LogMatching::default();
    assert_eq!(log.covered(placed(0, 2, 1, 10)), Ok(Seen::FirstNow));
    assert_eq!(log.covered(placed(0, 2, 1, 10)), Ok(Seen::Before));
    assert_eq!(which(log.covered(placed(0, 2, 2, 10))), Invariant::LogMatching);
    assert_eq!(which(log.covered(placed(3, 4, 1, 11))), Invariant::LogMatching);
    assert_eq!(no_acknowledged_loss(&log, Offset(0), 10), Ok(()));
    assert_eq!(
        which(no_acknowledged_loss(&log, Offset(2), 11)),
        Invariant::NoAcknowledgedLoss
    );
    assert_eq!(read_consistency(&log, Offset(0), 10), Ok(()));
    assert_eq!(which(read_consistency(&log, Offset(0), 11)), Invariant::ReadConsistency);
}

#[test]
fn leaders_hold_what_older_epochs_committed() {
    let mut leaders = LeaderCompleteness::default();
    leaders.committed(LeaderEpoch(3), Offset(10));
    assert_eq!(leaders.leads(LeaderEpoch(3), Offset(5)), Ok(()));
    assert_eq!(leaders.leads(LeaderEpoch(4), Offset(10)), Ok(()));
    assert_eq!(
        which(leaders.leads(LeaderEpoch(4), Offset(9))),
        Invariant::LeaderCompleteness
    );
    let mut single = SingleLeaderPerEpoch::default();
    assert_eq!(single.leads(LeaderEpoch(1), NodeId(1), 1), Ok(()));
    assert_eq!(single.leads(LeaderEpoch(1), NodeId(1), 1), Ok(()));
    assert_eq!(
        which(single.leads(LeaderEpoch(1), NodeId(2), 1)),
        Invariant::SingleLeaderPerEpoch
    );
    assert_eq!(
        which(single.leads(LeaderEpoch(1), NodeId(1), 2)),
        Invariant::SingleLeaderPerEpoch
    );
}

#[test]
fn the_high_watermark_does_not_go_back() {
    let mut marks = HighWatermarkMonotonic::default();
    assert_eq!(marks.told(LeaderEpoch(2), Offset(8)), Ok(()));
    assert_eq!(marks.told(LeaderEpoch(1), Offset(4)), Ok(()));
    assert_eq!(
        which(marks.told(LeaderEpoch(3), Offset(7))),
        Invariant::HighWatermarkMonotonic
    );
    assert_eq!(marks.leads(LeaderEpoch(2), HighWatermark(8)), Ok(()));
    assert_eq!(
        which(marks.leads(LeaderEpoch(2), HighWatermark(7))),
        Invariant::HighWatermarkMonotonic
    );
}

#[test]
fn the_isr_holds_what_is_committed() {
    let held = |node, is_in_sync, up_to| Held {
        node: NodeId(node),
        is_in_sync,
        up_to: Some(Offset(up_to)),
    };
    let both = [held(1, true, 5), held(2, true, 5), held(3, false, 0)];
    assert_eq!(isr_superset(HighWatermark(5), &both, 2), Ok(()));
    assert_eq!(which(isr_superset(HighWatermark(6), &both, 2)), Invariant::IsrSuperset);
    assert_eq!(which(isr_superset(HighWatermark(5), &both, 3)), Invariant::IsrSuperset);
}

#[test]
fn producers_batches_come_once_and_in_order() {
    let (mut once, mut order) = (NoDuplicate::default(), Order::default());
    assert_eq!(once.committed(stamp(0, 1), Offset(0)), Ok(()));
    assert_eq!(which(once.committed(stamp(0, 1), Offset(2))), Invariant::NoDuplicate);
    assert_eq!(order.committed(stamp(0, 1), Offset(0)), Ok(()));
    assert_eq!(which(order.committed(stamp(3, 3), Offset(2))), Invariant::Order);

    // Each transaction of KIP-890 has an epoch and sequences of its own.
    let (again, base) = (stamp_in(1, 0, 1), Offset(4));
    assert_eq!(once.committed(again, base), Ok(()));
    assert_eq!(which(once.committed(again, Offset(6))), Invariant::NoDuplicate);
    assert_eq!(order.committed(again, base), Ok(()));
    assert_eq!(which(order.committed(stamp(2, 2), Offset(6))), Invariant::Order);
    let mut places = OneBatchPerPlace::default();
    assert_eq!(places.given(placed(0, 2, 1, 10)), Ok(()));
    assert_eq!(which(places.given(placed(0, 2, 1, 11))), Invariant::OneBatchPerPlace);
    let mut front = FrontKept::default();
    front.may_delete(Offset(3));
    assert_eq!(front.begins(Offset(3)), Ok(()));
    assert_eq!(which(front.begins(Offset(4))), Invariant::FrontKept);
    front.deleted(Offset(3), [NodeId(1)]);
    assert_eq!(front.serves(NodeId(1), Offset(3)), Ok(()));
    assert_eq!(which(front.serves(NodeId(1), Offset(2))), Invariant::FrontKept);
    assert_eq!(front.serves(NodeId(2), Offset(2)), Ok(()), "it was dead");
}

#[test]
fn groups_skip_nothing_and_forget_nothing() {
    let mut owners = GroupOwnership::default();
    assert_eq!(owners.claimed(1, 0, "a"), Ok(()));
    assert_eq!(owners.claimed(2, 0, "b"), Ok(()));
    assert_eq!(which(owners.claimed(2, 0, "a")), Invariant::GroupOwnership);
    let mut reading = OffsetsNeverSkipped::default();
    assert_eq!(reading.read(0, Offset(0), Offset(4), Offset(0)), Ok(()));
    assert_eq!(reading.read(0, Offset(6), Offset(7), Offset(6)), Ok(()));
    assert_eq!(
        which(reading.read(0, Offset(8), Offset(9), Offset(6))),
        Invariant::OffsetsNeverSkipped
    );
    let mut offsets = CommittedOffsetsKept::default();
    let by = |member, epoch| Committer { member, epoch };
    offsets.owned(0, by("a", 1));
    offsets.tried(0, Offset(5), by("a", 1));
    offsets.acknowledged(0, Offset(4));
    assert_eq!(offsets.fetched(0, Offset(5), offsets.due(0)), Ok(()));
    assert_eq!(
        which(offsets.fetched(0, Offset(3), offsets.due(0))),
        Invariant::CommittedOffsetsKept
    );
    assert_eq!(
        which(offsets.fetched(0, Offset(6), offsets.due(0))),
        Invariant::CommittedOffsetsKept
    );
    // The owner of the partition may commit a smaller offset; a former owner may not.
    offsets.tried(0, Offset(3), by("a", 1));
    assert_eq!(offsets.fetched(0, Offset(3), offsets.due(0)), Ok(()));
    offsets.owned(0, by("b", 2));
    offsets.tried(0, Offset(1), by("a", 1));
    offsets.tried(0, Offset(9), by("a", 1));
    for refused in [1, 9] {
        assert_eq!(
            which(offsets.fetched(0, Offset(refused), offsets.due(0))),
            Invariant::CommittedOffsetsKept
        );
    }
    // The owner may also commit with an older epoch of its own.
    offsets.owned(0, by("b", 4));
    offsets.tried(0, Offset(2), by("b", 3));
    assert_eq!(offsets.fetched(0, Offset(2), offsets.due(0)), Ok(()));
}

#[test]
fn a_transaction_counts_everywhere_or_nowhere() {
    let mut whole = TransactionWhole::default();
    let due = std::collections::BTreeMap::from([(0, 2), (1, 1)]);
    for transaction in 1..=3 {
        whole.begins(transaction, due.clone(), Ending::Committed);
    }
    assert_eq!(whole.ended(1, 0, 2, Ending::Committed), Ok(()));
    assert_eq!(
        which(whole.ended(1, 1, 1, Ending::Aborted)),
        Invariant::TransactionWhole
    );
    assert_eq!(
        which(whole.ended(2, 0, 1, Ending::Committed)),
        Invariant::TransactionWhole
    );
    // Its producer was fenced, so it may end otherwise than wanted. But then nobody is told that it was committed.
    assert_eq!(whole.ended(3, 0, 1, Ending::Aborted), Ok(()));
    assert_eq!(which(whole.told(3)), Invariant::TransactionWhole);
}

#[test]
fn open_transactions_hold_back_the_last_stable_offset_and_markers_fence() {
    let mut open = OpenTransactions::default();
    let (producer, before, after) = (ProducerId(1), ProducerEpoch(0), ProducerEpoch(1));
    assert_eq!(open.wrote((producer, before), 1, Offset(5)), Ok(()));
    assert_eq!(open.stable(Offset(5), Offset(0)), Ok(()));
    assert_eq!(which(open.stable(Offset(6), Offset(0))), Invariant::StableOffset);
    assert_eq!(open.marked(producer, after), [(1, 1)].into());
    assert_eq!(open.stable(Offset(7), Offset(0)), Ok(()));
    let late = open.wrote((producer, before), 1, Offset(7));
    assert_eq!(which(late), Invariant::FencedStayOut);
}

#[test]
fn offsets_count_with_their_transaction() {
    let mut offsets = OffsetsWithTransaction::default();
    assert_eq!(offsets.fetched(Offset(0), offsets.due()), Ok(()));
    let early = offsets.fetched(Offset(4), offsets.due());
    assert_eq!(which(early), Invariant::OffsetsWithTransaction);
    offsets.asked(Offset(4));
    offsets.told(Offset(4));
    assert_eq!(offsets.fetched(Offset(4), offsets.due()), Ok(()));
    let forgotten = offsets.fetched(Offset(0), offsets.due());
    assert_eq!(which(forgotten), Invariant::OffsetsWithTransaction);
}

#[test]
fn a_removal_leaves_enough_complete_copies() {
    let remaining = [(NodeId(1), Offset(9)), (NodeId(2), Offset(8))];
    assert_eq!(copies_kept(Offset(8), &remaining, 0, 2), Ok(()));
    assert_eq!(which(copies_kept(Offset(9), &remaining, 0, 2)), Invariant::CopiesKept);
    assert_eq!(copies_kept(Offset(9), &remaining, 1, 2), Ok(()));
    assert_eq!(which(copies_kept(Offset(1), &[], 0, 1)), Invariant::CopiesKept);
    assert_eq!(copies_kept(Offset(0), &[], 0, 1), Ok(()));
}

/// A source with four records, whose digests equal their offsets.
fn mirror_source() -> SameOffsets {
    let mut source = SameOffsets::default();
    (0..4).for_each(|offset| source.written(Offset(offset), offset as u64));
    source
}

fn copy(mirror: &mut SameOffsets, offset: i64, digest: u64) -> Result<(), Broken> {
    mirror.copied(&[(Offset(offset), digest)], Offset(offset + 1))
}

#[test]
fn a_mirror_lacks_only_compacted_records_a_deleted_prefix_and_reported_skips() {
    assert_eq!(which(copy(&mut mirror_source(), 0, 9)), Invariant::SameOffsets);
    assert_eq!(which(copy(&mut mirror_source(), 1, 1)), Invariant::SameOffsets);
    let mut mirror = mirror_source();
    mirror.deleted(Offset(1));
    assert_eq!(copy(&mut mirror, 1, 1), Ok(()));
    assert_eq!(which(mirror.promoted()), Invariant::PromotionComplete);
    let mut overtaken = mirror.clone();
    overtaken.deleted(Offset(3));
    assert_eq!(which(copy(&mut overtaken.clone(), 3, 3)), Invariant::SameOffsets);
    overtaken.skipped(Offset(3), 1);
    assert_eq!(copy(&mut overtaken, 3, 3), Ok(()));
    let mut hasty = mirror.clone();
    hasty.skipped(Offset(3), 1);
    assert_eq!(
        which(copy(&mut hasty, 3, 3)),
        Invariant::SameOffsets,
        "the source has the record"
    );
    mirror.compacted(Offset(2));
    assert_eq!(copy(&mut mirror, 3, 3), Ok(()));
    assert_eq!(mirror.promoted(), Ok(()));
}

#[test]
fn a_promotion_leaves_only_orphan_markers_behind() {
    let mut mirror = mirror_source();
    mirror.deleted(Offset(4));
    mirror.written(Offset(4), 4);
    mirror.orphaned(Offset(4));
    assert_eq!(which(mirror.promoted()), Invariant::PromotionComplete);
    assert_eq!(mirror.copied(&[], Offset(4)), Ok(()));
    assert_eq!(mirror.promoted(), Ok(()));
    mirror.written(Offset(5), 5);
    assert_eq!(which(mirror.promoted()), Invariant::PromotionComplete);
}

#[test]
fn a_mirror_follows_one_history_of_its_source() {
    let mut mirror = mirror_source();
    mirror.truncated(Offset(0));
    mirror.written(Offset(0), 10);
    assert_eq!(copy(&mut mirror, 0, 0), Ok(()));
    assert_eq!(which(mirror.promoted()), Invariant::PromotionComplete);
    mirror.written(Offset(1), 11);
    assert_eq!(which(copy(&mut mirror, 1, 11)), Invariant::SameOffsets);
}

#[test]
fn the_seal_separates_source_batches_from_local_batches() {
    use Author::{Abort, Local, Seal, Source};
    let check = |authors: &[Author]| {
        let mut seal = SealSeparates::default();
        authors.iter().try_for_each(|author| seal.committed(*author, Offset(0)))
    };
    assert_eq!(check(&[Source, Abort, Seal, Seal, Local]), Ok(()));
    for wrong in [&[Source, Local][..], &[Seal, Source], &[Seal, Local, Seal]] {
        assert_eq!(which(check(wrong)), Invariant::SealSeparates);
    }
}

fn delivery(offset: i64, count: i16, at: u64) -> Delivery {
    Delivery {
        offset: Offset(offset),
        count,
        holder: Holder {
            member: 1,
            leader_epoch: LeaderEpoch(0),
        },
        fetch_sent_at: Moment(at),
        locked_at: Moment(at),
        locked_until: Moment(at + 1000),
    }
}

#[test]
fn a_key_neither_runs_ahead_nor_goes_back() {
    let mut order = KeyOrder::default();
    for (offset, key) in (0..).zip([b"a", b"b", b"a"]) {
        order.committed(Offset(offset), key);
    }
    assert_eq!(order.delivered(delivery(1, 1, 0)), Ok(()));
    assert!(order.delivered(delivery(2, 1, 0)).is_err());
    order.finished(&(Offset(0)..Offset(1)));
    assert_eq!(order.delivered(delivery(2, 1, 1)), Ok(()));
    assert!(order.delivered(delivery(0, 1, 2)).is_err());
}

#[test]
fn a_wait_follows_an_expiry_and_a_confirmed_release() {
    let mut backoff = BackoffKept::new(Duration::from_micros(100), Duration::from_micros(150));
    let keeps = |backoff: &BackoffKept, count, at| backoff.clone().delivered(delivery(0, count, at)).is_ok();
    backoff.delivered(delivery(0, 1, 0)).unwrap();
    assert!(!keeps(&backoff, 2, 1099));
    backoff.delivered(delivery(0, 2, 1100)).unwrap();
    let end = backoff
        .released(delivery(0, 2, 0).holder, Offset(0), Moment(1200))
        .unwrap();
    assert!(!keeps(&backoff, 3, 1349) && keeps(&backoff, 3, 1350));
    assert!(keeps(&backoff, 2, 1300), "the release may be lost");
    backoff.confirmed(Offset(0), end, Moment(1210));
    assert!(!keeps(&backoff, 2, 1300));
}
