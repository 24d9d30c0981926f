//! Compares the ranges with a model that has one entry per offset.

use proptest::prelude::*;

use super::*;

const MEMBERS: [&str; 3] = ["a", "b", "c"];
const LIMIT: i16 = 4;
const WINDOW: usize = 12;

#[derive(Clone, Copy, Debug, Default)]
struct Record {
    is_finished: bool,
    deliveries: i16,
    lock: Option<(usize, Moment)>,
}

#[derive(Clone, Debug)]
enum Action {
    Append(i32),
    Fetch {
        member: usize,
        records_max: u32,
        mode: AcquireMode,
    },
    /// The sender is the holder of the first offset, which is `skip` offsets after the start offset.
    Acknowledge {
        skip: usize,
        types: Vec<i8>,
    },
    Leave(usize),
    Pass(u64),
    Delete(usize),
    FailOver,
}

fn action() -> impl Strategy<Value = Action> {
    let mode = prop_oneof![Just(AcquireMode::BatchOptimized), Just(AcquireMode::RecordLimit)];
    let kind = prop_oneof![5 => 0..=RENEW, 1 => Just(RETURN)];
    prop_oneof![
        3 => (1..8).prop_map(Action::Append),
        8 => (0..3usize, 1..9u32, mode).prop_map(|(member, records_max, mode)| Action::Fetch { member, records_max, mode }),
        8 => (0..WINDOW, prop::collection::vec(kind, 1..5)).prop_map(|(skip, types)| Action::Acknowledge { skip, types }),
        2 => (0..3usize).prop_map(Action::Leave),
        2 => (1..30u64).prop_map(Action::Pass),
        1 => (0..4usize).prop_map(Action::Delete),
        1 => Just(Action::FailOver),
    ]
}

fn start_of(records: &[Record]) -> usize {
    records.iter().take_while(|record| record.is_finished).count()
}

fn release_where(records: &mut [Record], matches: impl Fn((usize, Moment)) -> bool) {
    for record in records.iter_mut().filter(|record| record.lock.is_some_and(&matches)) {
        (record.lock, record.is_finished) = (None, record.deliveries == LIMIT);
    }
}

fn fetch(leader: &mut Leader, records: &mut [Record], member: usize, records_max: u32) {
    let attempts = if member == 0 {
        Attempts::Last
    } else {
        Attempts::Ordinary
    };
    let is_available = |record: Record| {
        !record.is_finished && record.lock.is_none() && (record.deliveries + 1 == LIMIT) == (attempts == Attempts::Last)
    };
    let available = Vec::from_iter((0..records.len()).filter(|&at| is_available(records[at])));
    let got = leader.fetch_only(MEMBERS[member], records_max, attempts);
    let got = Vec::from_iter(
        got.into_iter()
            .flat_map(|(range, count)| range.map(move |at| (at as usize, count))),
    );
    assert!(!got.is_empty() || available.first().is_none_or(|at| *at >= start_of(records) + WINDOW));
    assert!(leader.mode == AcquireMode::BatchOptimized || got.len() <= records_max as usize);
    for (index, &(at, count)) in got.iter().enumerate() {
        assert_eq!((at, count), (available[index], records[at].deliveries + 1));
        assert!(count < LIMIT || got.len() == 1);
        (records[at].deliveries, records[at].lock) = (count, Some((member, leader.now + SETTINGS.lock_duration)));
    }
}

fn acknowledge(leader: &mut Leader, records: &mut [Record], first: usize, types: &[i8]) {
    let holder = |at: usize| Some(records.get(at)?.lock?.0);
    let (member, end) = (holder(first).unwrap_or(0), first + types.len());
    let is_valid = (first..end).all(|at| holder(at) == Some(member));
    leader.send(MEMBERS[member], &[(first as i64, end as i64 - 1, types)]);
    leader.commit();
    assert_eq!(leader.answer().unwrap().is_ok(), is_valid);
    for (record, &kind) in records.iter_mut().skip(first).zip(types).filter(|_| is_valid) {
        record.lock = (kind == RENEW).then_some((member, leader.now + SETTINGS.lock_duration));
        record.is_finished = !matches!(kind, RENEW | RETURN) && (kind != RELEASE || record.deliveries == LIMIT);
        record.deliveries -= i16::from(kind == RETURN);
    }
}

fn perform(leader: &mut Leader, records: &mut Vec<Record>, action: Action) {
    let start = start_of(records);
    match action {
        Action::Append(size) => records.resize(leader.append(size).next_offset().0 as usize, Record::default()),
        Action::Fetch {
            member,
            records_max,
            mode,
        } => {
            leader.mode = mode;
            fetch(leader, records, member, records_max);
        }
        Action::Acknowledge { skip, types } => acknowledge(leader, records, start + skip, &types),
        Action::Leave(member) => {
            leader.step(Event::SessionClosed(MEMBERS[member].into()));
            release_where(records, |(holder, _)| holder == member);
        }
        Action::Pass(seconds) => {
            leader.pass(Duration::from_secs(seconds));
            release_where(records, |(_, until)| until <= leader.now);
        }
        Action::Delete(count) => {
            let end = records.len().min(start + count);
            records[..end].fill(Record {
                is_finished: true,
                ..Record::default()
            });
            leader.log.start = Offset(end as i64);
            leader.step(Event::Tick);
        }
        Action::FailOver => {
            *leader = leader.successor();
            leader.load();
            for record in records {
                record.deliveries -= i16::from(record.lock.take().is_some());
            }
        }
    }
    leader.commit();
}

proptest! {
    #[test]
    fn ranges_behave_like_single_records(actions in prop::collection::vec(action(), 1..150)) {
        let settings = Settings { delivery_limit: LIMIT, record_locks_max: WINDOW as u32, ..SETTINGS };
        let (mut leader, mut records) = (Leader::new(settings, &[]), Vec::new());
        for action in actions {
            perform(&mut leader, &mut records, action);
            let gauges = leader.core.gauges(leader.log).unwrap();
            assert_eq!(leader.stored_start(), start_of(&records) as i64);
            assert_eq!(gauges.lag, records.iter().filter(|record| !record.is_finished).count() as u64);
            assert_eq!(gauges.locked, records.iter().filter(|record| record.lock.is_some()).count() as u64);
        }
    }
}
