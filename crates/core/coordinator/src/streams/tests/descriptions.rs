//! Topology descriptions.

use std::sync::Arc;

use super::*;
use crate::memory::Memory;

fn push(bench: &mut Bench, member: &str, topology_epoch: i32, bytes: usize) -> Result<(), ErrorCode> {
    let description = Description {
        member: member.to_owned(),
        topology_epoch,
        encoded: vec![7; bytes].into(),
    };
    let group = GROUP.to_owned();
    let Reply::StoreStreamsDescription(result) = bench.answer(Call::StoreStreamsDescription { group, description })
    else {
        panic!("the response is of another kind");
    };
    result.map_err(|refusal| refusal.error)
}

#[test]
fn a_description_lasts_until_the_application_starts_again() {
    let mut bench = bench(2, 0);
    let mut thread = Thread::cold("a1");
    assert!(thread.beat(&mut bench).needs_description);
    assert!(!thread.beat(&mut bench).needs_description);
    push(&mut bench, "a1", 0, 3).unwrap();
    let records = bench.log.len();
    push(&mut bench, "a1", 0, 3).unwrap();
    assert_eq!(bench.log.len(), records);
    fail_over(&mut bench, [records, records]);
    assert!(!thread.beat(&mut bench).needs_description);
    thread.leave(&mut bench, -1);
    assert_eq!(described(&mut bench).description.unwrap(), vec![7; 3]);
    let group = bench.shard.group(GROUP).and_then(AnyGroup::as_streams).unwrap();
    assert!(group.tombstones(GROUP).contains(&Record::Description(None).of(GROUP)));
    assert!(!Thread::new("a2").beat(&mut bench).needs_description);
    assert_eq!(described(&mut bench).description, None);
}

#[test]
fn a_running_member_is_asked_after_the_clusters_upgrade() {
    let mut old = settings(0);
    old.streams.stores_descriptions = false;
    let (mut bench, mut thread) = (Bench::new(old, word_topics(2)), Thread::cold("a1"));
    assert!(!thread.beat(&mut bench).needs_description);
    bench.shard.set_settings(Arc::new(settings(0)));
    assert!(thread.beat(&mut bench).needs_description);
}

#[test]
fn a_description_needs_a_member_the_epoch_and_room() {
    let mut bench = bench(2, 0);
    assert_eq!(push(&mut bench, "a1", 0, 1), Err(ErrorCode::GroupIdNotFound));
    started(&mut bench, ["a1"]);
    assert_eq!(push(&mut bench, "b1", 0, 1), Err(ErrorCode::UnknownMemberId));
    assert_eq!(push(&mut bench, "a1", 1, 1), Err(ErrorCode::InvalidRequest));
    let failed = Err(ErrorCode::MessageTooLarge);
    assert_eq!(push(&mut bench, "a1", 0, (512 << 10) + 1), failed);
    let before = bench.shard.bytes();
    push(&mut bench, "a1", 0, 100_000).unwrap();
    assert!(bench.shard.bytes() >= before + 100_000);
    bench.shard.set_memory(Memory {
        budget_bytes: 1000,
        used_bytes: 2000,
        loaded_bytes: 0,
    });
    assert_eq!(push(&mut bench, "a1", 0, 100_001), failed);
    assert_eq!(push(&mut bench, "a1", 0, 1), Ok(()));
}
