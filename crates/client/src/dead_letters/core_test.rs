//! Records that succeed, fail and are given up, in partitions that come and go.

use std::time::Duration;

use klamm_record::TimestampType;
use klamm_types::{LeaderEpoch, PartitionId, Timestamp};

use super::*;

fn key(partition: i32) -> TopicPartition {
    TopicPartition::new("t", partition)
}

fn record(partition: i32, offset: i64) -> ConsumerRecord {
    ConsumerRecord {
        topic: "t".into(),
        partition: PartitionId(partition),
        offset: Offset(offset),
        timestamp: Timestamp(1000),
        timestamp_type: TimestampType::CreateTime,
        key: None,
        value: None,
        headers: Vec::new(),
        leader_epoch: LeaderEpoch(2),
    }
}

fn seconds(count: u64) -> Moment {
    Moment::default() + Duration::from_secs(count)
}

/// What actions do, as text: `process t-0 5`.
fn shown<'a>(actions: impl IntoIterator<Item = &'a Action>) -> Vec<String> {
    let show = |action: &Action| match action {
        Action::Process(ticket, record) => format!("process {} {}", ticket.partition, record.offset),
        Action::Bury(ticket, record, letter) => {
            let (tries, message) = (letter.tries.unwrap_or(0), letter.message.as_deref().unwrap_or(""));
            format!("bury {} {}: {message} ({tries} tries)", ticket.partition, record.offset)
        }
    };
    actions.into_iter().map(show).collect()
}

fn ticket(action: &Action) -> Ticket {
    action.ticket().clone()
}

/// Two partitions, with these positions of the consumer.
struct World {
    core: Core,
    positions: [i64; 2],
}

impl World {
    fn new(tries_max: u32) -> World {
        let config = RetryConfig {
            tries_max,
            ..RetryConfig::default()
        };
        let mut core = Core::new(config, "billing".to_owned(), usize::MAX);
        core.assign(&[key(0), key(1)]);
        core.take_pauses();
        World {
            core,
            positions: [0, 0],
        }
    }

    fn read(&mut self, partition: i32, count: i64) -> Vec<Action> {
        let next = &mut self.positions[partition as usize];
        let records = (*next..*next + count).map(|offset| record(partition, offset));
        *next += count;
        self.core.take_in(records.collect())
    }

    /// The partitions and offsets of the records that are newly done.
    fn done(&mut self) -> Vec<(i32, i64)> {
        self.core
            .take_done()
            .map(|record| (record.partition.0, record.offset.0))
            .collect()
    }
}

#[test]
fn a_failing_record_holds_up_only_its_partition() {
    let mut world = World::new(3);
    let slow = world.read(0, 2);
    let quick = world.read(1, 2);
    assert_eq!(shown(slow.iter().chain(&quick)), ["process t-0 0", "process t-1 0"]);
    assert_eq!(
        world.core.processed(seconds(0), &ticket(&slow[0]), Err("busy".into())),
        None
    );
    let next = world.core.processed(seconds(0), &ticket(&quick[0]), Ok(())).unwrap();
    assert_eq!(shown([&next]), ["process t-1 1"]);
    assert_eq!(world.core.processed(seconds(0), &ticket(&next), Ok(())), None);
    assert_eq!(world.done(), [(1, 0), (1, 1)]);

    assert_eq!(world.core.wake_at(), Some(seconds(1)));
    assert_eq!(world.core.wake(seconds(0)), []);
    let again = world.core.wake(seconds(1));
    assert_eq!(shown(&again), ["process t-0 0"]);
    assert_eq!(
        world.core.processed(seconds(1), &ticket(&slow[0]), Ok(())),
        None,
        "an old try"
    );
    assert_eq!(
        world.core.processed(seconds(1), &ticket(&again[0]), Err("busy".into())),
        None
    );
    let again = world.core.wake(seconds(3));
    let next = world.core.processed(seconds(3), &ticket(&again[0]), Ok(())).unwrap();
    assert_eq!(shown([&next]), ["process t-0 1"]);
    assert_eq!(world.done(), [(0, 0)]);
}

#[test]
fn a_record_is_done_once_the_dead_letter_is_written() {
    let mut world = World::new(2);
    let first = world.read(0, 3);
    world
        .core
        .processed(seconds(0), &ticket(&first[0]), Err("no money".into()));
    let second = world.core.wake(seconds(1));
    let failure = Err("no money".into());
    let mut letter = world.core.processed(seconds(1), &ticket(&second[0]), failure).unwrap();
    assert_eq!(shown([&letter]), ["bury t-0 0: no money (2 tries)"]);
    // The topic can't be written: the partition waits, for longer and longer.
    let mut now = 1;
    for pause in [1, 2, 4] {
        assert_eq!(world.core.buried(seconds(now), &ticket(&letter), false), None);
        assert_eq!(world.done(), []);
        assert_eq!(world.core.wake(seconds(now + pause - 1)), []);
        now += pause;
        let again = world.core.wake(seconds(now));
        assert_eq!(shown(&again), ["bury t-0 0: no money (2 tries)"]);
        assert_eq!(
            world.core.buried(seconds(now), &ticket(&letter), true),
            None,
            "an old attempt"
        );
        letter = again[0].clone();
    }
    let next = world.core.buried(seconds(now), &ticket(&letter), true).unwrap();
    assert_eq!(shown([&next]), ["process t-0 1"]);
    assert_eq!(world.done(), [(0, 0)]);
    // Another try would not help.
    let failure = Err(Failure::permanent("not a number"));
    let letter = world.core.processed(seconds(now), &ticket(&next), failure).unwrap();
    assert_eq!(shown([&letter]), ["bury t-0 1: not a number (1 tries)"]);
}

#[test]
fn a_partition_that_leaves_begins_nothing() {
    let mut world = World::new(2);
    let (failing, working) = (world.read(0, 5), world.read(1, 5));
    world
        .core
        .processed(seconds(0), &ticket(&failing[0]), Err("busy".into()));
    world.core.leave(&[key(0), key(1)]);
    assert!(!world.core.is_acting(&[key(0)]) && world.core.is_acting(&[key(1)]));
    assert_eq!(world.core.wake(seconds(9)), []);
    assert_eq!(world.core.processed(seconds(9), &ticket(&working[0]), Ok(())), None);
    assert!(!world.core.is_acting_anywhere());
    assert_eq!(world.done(), [(1, 0)]);
    world.core.release(&[key(0), key(1)]);
    assert!(world.core.is_idle());
    // It comes back, and is read from the committed offset.
    world.core.assign(&[key(1)]);
    assert_eq!(world.core.take_pauses(), [(key(1), false)]);
    world.positions[1] = 1;
    let again = world.read(1, 1);
    assert_eq!(shown(&again), ["process t-1 1"]);
    assert_eq!(world.core.processed(seconds(9), &ticket(&working[0]), Ok(())), None);
    assert!(!world.core.is_idle());
    world.core.leave_all();
    world.core.assign(&[key(0)]);
    assert_eq!(world.read(0, 1), [], "a stopping consumer begins nothing");
}

#[test]
fn a_partition_with_much_waiting_is_paused() {
    let mut world = World::new(2);
    let mut current = world.read(0, WAITING_MAX as i64)[0].clone();
    assert_eq!(world.core.take_pauses(), []);
    world.read(0, 1);
    assert_eq!(world.core.take_pauses(), [(key(0), true)]);
    for _ in 0..WAITING_MAX - 1 {
        current = world.core.processed(seconds(0), &ticket(&current), Ok(())).unwrap();
    }
    assert_eq!(world.core.take_pauses(), []);
    let last = world.core.processed(seconds(0), &ticket(&current), Ok(())).unwrap();
    assert_eq!(world.core.take_pauses(), [(key(0), false)]);
    assert_eq!(shown([&last]), [format!("process t-0 {WAITING_MAX}")]);
}

#[test]
fn the_waiting_records_of_all_partitions_share_one_limit() {
    let mut core = Core::new(RetryConfig::default(), "billing".to_owned(), 8 * size(&record(0, 0)));
    core.take_in((0..9).map(|offset| record(0, offset)).collect());
    assert_eq!(core.take_rewinds(), [], "one is processed, and eight wait");
    core.take_in((0..3).map(|offset| record(1, offset)).collect());
    assert_eq!(core.take_rewinds(), [(key(0), Offset(5))]);
    assert_eq!(core.take_pauses(), [(key(0), true)]);
}
