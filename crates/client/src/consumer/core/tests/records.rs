//! Which records the program gets: of transactions, and if the core handles an event while a batch is being decoded.

use klamm_record::{BatchError, EndTxnMarker, MarkerBatch, ProducerStamp, TxnResult};
use klamm_types::{ProducerEpoch, ProducerId, Sequence};

use super::*;
use crate::consumer::core::buffer::{Aborted, Visibility, admit};
use crate::consumer::reader::{Reader, Room, collect};
use crate::consumer::task::Shared;

const NOW: Moment = Moment(1_000_000);

/// A core with buffered records, all in epoch 5: offsets 0 to 4 of partition 0, and 0 to 2 of partition 1.
fn filled(first: Bytes) -> Shared {
    let mut bench = Bench::new(config(), picture(&[Some((1, 5)), Some((1, 5))]));
    bench.core.assign(from_zero(0..2));
    let order = bench.fetch();
    bench.answer(order.id, vec![part(0, 5, first), part(1, 3, batch(0, 3, 5))]);
    Shared::new(bench.core)
}

/// Takes up to `records_max` records; `meanwhile` runs while a batch of partition 0 is being decoded.
fn take(shared: &Shared, records_max: usize, meanwhile: impl Fn(&mut Core)) -> Result<Vec<(i32, i64)>, String> {
    let bytes_max = MIB;
    let (mut reader, mut taken) = (Reader::new(MIB), Vec::new());
    let collected = collect(
        NOW,
        shared,
        Room { records_max, bytes_max },
        &mut taken,
        |lease, room, records| {
            if lease.partition == tp(0) {
                meanwhile(&mut shared.core());
            }
            reader.read(lease, room, records)
        },
    );
    collected.map_err(|failure| failure.to_string())?;
    Ok(taken
        .iter()
        .map(|record| (record.partition.0, record.offset.0))
        .collect())
}

fn move_leader(core: &mut Core) {
    core.handle(NOW, Event::Cluster(picture(&[Some((2, 6)), Some((1, 5))])));
}

/// Regression test: the batch was withdrawn and the position stayed, but the records were returned anyway, and then
/// again after they had been fetched from the new leader.
#[test]
fn a_batch_that_is_taken_back_for_a_new_leader_is_handed_out_once() {
    let shared = filled(batch(0, 5, 5));
    assert_eq!(take(&shared, 4, |_| ()), Ok(offsets(0, 0..4)));
    assert_eq!(take(&shared, 4, move_leader), Ok(offsets(1, 0..3)));
    assert_eq!(shared.core().position(&tp(0)), Some(Offset(4)));
    let mut effects = Vec::new();
    shared.core().poll(NOW, &mut effects);
    let ids = effects.iter().find_map(|effect| match effect {
        Effect::Validate(order) => Some(order.id),
        _ => None,
    });
    let found = EpochPart {
        partition: tp(0),
        code: ErrorCode::None,
        epoch: LeaderEpoch(5),
        end: Offset(5),
    };
    let (id, outcome) = (ids.unwrap(), Ok(vec![found]));
    shared.core().handle(NOW, Event::Validated { id, outcome });
    effects.clear();
    shared.core().poll(NOW, &mut effects);
    let Some(Effect::Fetch(order)) = effects.first() else {
        panic!("{effects:?}")
    };
    let answer = fetched(order.id, vec![part(0, 5, batch(0, 5, 5))]);
    shared.core().handle(NOW, answer);
    assert_eq!(take(&shared, 4, |_| ()), Ok(offsets(0, 4..5)));
}

fn replace_topic(core: &mut Core) {
    let other = TopicId(klamm_types::Uuid([8; 16]));
    let cluster = picture_of(other, &[Some((2, 0)), Some((2, 0))]);
    core.handle(NOW, Event::Cluster(cluster));
}

#[test]
fn nothing_of_a_topic_that_was_replaced_is_handed_out() {
    let shared = filled(batch(0, 5, 5));
    assert_eq!(take(&shared, 9, replace_topic), Ok(vec![]));
    let failure = take(&shared, 9, |_| ()).unwrap_err();
    assert_eq!(
        failure,
        "reading t-0: the topic was replaced by another of the same name"
    );
}

#[test]
fn damage_in_a_batch_that_was_taken_back_is_nobodys() {
    let mut broken = batch(0, 5, 5).to_vec();
    *broken.last_mut().unwrap() ^= 1;
    let shared = filled(broken.clone().into());
    assert_eq!(take(&shared, 9, replace_topic), Ok(vec![]));
    let shared = filled(broken.into());
    let failure = take(&shared, 9, |_| ()).unwrap_err();
    assert_eq!(failure, "reading t-0: the batch at offset 0 is damaged");
}

/// The new owner of a revoked partition repeats what no transaction includes.
#[test]
fn a_revoked_partition_is_told_if_records_of_it_were_returned() {
    let both = || [tp(0), tp(1)].into();
    let shared = filled(batch(0, 5, 5));
    shared.core().note_revoked(&both());
    assert_eq!(shared.core().take_revoked(), None, "nothing was returned");

    assert_eq!(take(&shared, 2, |_| ()), Ok(offsets(0, 0..2)));
    shared.core().note_revoked(&both());
    assert_eq!(shared.core().take_revoked(), Some(tp(0)));
    assert_eq!(shared.core().take_revoked(), None, "told once");

    shared.core().mark_included([tp(0)].iter());
    shared.core().note_revoked(&both());
    assert_eq!(shared.core().take_revoked(), None, "a transaction includes them");

    assert_eq!(take(&shared, 2, |_| ()), Ok(offsets(0, 2..4)));
    shared.core().seek(&tp(0), Start::Offset(Offset(0)));
    shared.core().note_revoked(&both());
    assert_eq!(shared.core().take_revoked(), None, "the program has gone back");

    let shared = filled(batch(0, 5, 5));
    assert_eq!(take(&shared, 2, |_| ()), Ok(offsets(0, 0..2)));
    shared.core().seek(&tp(0), Start::Offset(Offset(1)));
    shared.core().note_revoked(&both());
    assert_eq!(shared.core().take_revoked(), Some(tp(0)), "record 0 is not repeated");
}

fn of_producer(base: i64, count: i64, producer: i64) -> Bytes {
    let options = BatchOptions {
        base_offset: Offset(base),
        leader_epoch: LeaderEpoch(5),
        producer: ProducerStamp {
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(0),
            base_sequence: Sequence(0),
        },
        transactional: true,
        ..BatchOptions::default()
    };
    build(options, base, count)
}

fn marker(offset: i64, producer: i64, result: TxnResult) -> Bytes {
    let batch = MarkerBatch {
        marker: EndTxnMarker {
            result,
            coordinator_epoch: 0,
        },
        producer_id: ProducerId(producer),
        producer_epoch: ProducerEpoch(0),
        timestamp: Timestamp(1),
        base_offset: Offset(offset),
        leader_epoch: LeaderEpoch(5),
    };
    batch.build().unwrap().into_bytes()
}

fn aborted(producer: i64, first: i64) -> Aborted {
    Aborted {
        first_offset: Offset(first),
        producer_id: ProducerId(producer),
    }
}

/// Producer 1 aborts 0..2 and commits 5..7. Producer 2 aborts 3..4 and has an open transaction at 10. Offsets 4 and 8
/// are not transactional.
fn log() -> Bytes {
    [
        of_producer(0, 2, 1),
        marker(2, 1, TxnResult::Abort),
        of_producer(3, 1, 2),
        batch(4, 1, 5),
        of_producer(5, 2, 1),
        marker(7, 2, TxnResult::Abort),
        batch(8, 1, 5),
        marker(9, 1, TxnResult::Commit),
        of_producer(10, 1, 2),
    ]
    .concat()
    .into()
}

fn shown(isolation: IsolationLevel, from: i64, aborted: &[Aborted]) -> Vec<i64> {
    let admitted = admit(log(), Offset(from), isolation, aborted);
    assert_eq!(admitted.fault, None);
    let shown = admitted
        .batches
        .iter()
        .filter(|(_, visibility)| *visibility == Visibility::Shown);
    shown.map(|(batch, _)| batch.base_offset().0).collect()
}

#[test]
fn uncommitted_reads_see_all_but_the_markers() {
    assert_eq!(shown(IsolationLevel::ReadUncommitted, 0, &[]), [0, 3, 4, 5, 8, 10]);
}

#[test]
fn committed_reads_do_not_see_what_was_aborted() {
    let list = [aborted(2, 3), aborted(1, 0)];
    assert_eq!(shown(IsolationLevel::ReadCommitted, 0, &list), [4, 5, 8, 10]);
    assert_eq!(shown(IsolationLevel::ReadCommitted, 4, &[aborted(2, 3)]), [4, 5, 8, 10]);
}

#[test]
fn a_position_moves_past_what_is_hidden() {
    let (mut bench, order) = Bench::reading(config(), 0);
    bench.answer(
        order.id,
        vec![part(
            0,
            4,
            [batch(0, 2, 5), marker(2, 1, TxnResult::Commit)].concat().into(),
        )],
    );
    bench.fetch();
    assert_eq!(bench.take_all(), offsets(0, 0..2));
    assert_eq!((bench.position(), bench.core.take_moved()), (Some(3), true));
    assert_eq!(bench.core.lag(&tp(0)), Some(1));
}

#[test]
fn batches_that_go_back_are_a_fault() {
    let records = Bytes::from([batch(0, 3, 5), batch(2, 2, 5)].concat());
    let admitted = admit(records, Offset(0), IsolationLevel::ReadUncommitted, &[]);
    let fault = BatchError::BadOffsets {
        base_offset: Offset(2),
        last_offset_delta: 1,
    };
    assert_eq!((admitted.batches.len(), admitted.fault), (1, Some(fault)));
}

#[test]
fn a_marker_that_was_damaged_is_a_fault() {
    let mut broken = marker(0, 1, TxnResult::Abort).to_vec();
    *broken.last_mut().unwrap() ^= 1;
    let admitted = admit(broken.into(), Offset(0), IsolationLevel::ReadCommitted, &[]);
    assert!(matches!(admitted.fault, Some(BatchError::BadCrc { .. })));
}

#[test]
fn unfinished_records_hold_up_commits_until_they_are_done_or_read_again() {
    let shared = filled([batch(0, 2, 5), batch(7, 3, 5)].concat().into());
    shared.core().marking = Marking::Tracked;
    let (mut reader, mut records) = (Reader::new(MIB), Vec::new());
    let room = Room {
        records_max: 100,
        bytes_max: MIB,
    };
    collect(NOW, &shared, room, &mut records, |lease, room, records| {
        reader.read(lease, room, records)
    })
    .unwrap();
    records.retain(|record| record.partition.0 == 0);
    let mut core = shared.core();
    let offsets = |core: &Core| core.processed().values().map(|next| next.offset.0).collect::<Vec<_>>();
    core.mark_processed();
    for (index, expected) in [(1, 0), (3, 0), (0, 7), (0, 7)] {
        core.unfinished.finish(&records[index]);
        assert_eq!(offsets(&core), [expected, 0]);
    }
    let mut truncated = records[2].clone();
    truncated.leader_epoch = LeaderEpoch(4);
    core.unfinished.finish(&truncated);
    let mut of_deleted_topic = records[2].clone();
    of_deleted_topic.timestamp = Timestamp(0);
    core.unfinished.finish(&of_deleted_topic);
    core.seek(&tp(0), Start::Offset(Offset(50)));
    assert_eq!((offsets(&core), core.unfinished.count()), (vec![7, 0], 5));
    let checks = [0, 59, 60].map(|seconds| core.unfinished.take_overdue(NOW + Duration::from_secs(seconds)));
    assert_eq!(checks, [None, None, Some((tp(0), Offset(7)))]);
    core.seek(&tp(0), Start::Offset(Offset(1)));
    assert_eq!((offsets(&core), core.unfinished.count()), (vec![1, 0], 3));
    core.mark_committed(&[(tp(1), crate::CommittedOffset::new(Offset(2)))].into());
    assert_eq!(offsets(&core), [1, 2]);
    core.unassign(&tp(1));
    assert_eq!((core.unfinished.count(), core.unfinished.check_at()), (0, None));
}
