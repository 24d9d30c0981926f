//! Compares key order with a model that has one entry per record.

use proptest::prelude::*;

use super::*;

#[derive(Clone, Copy, Debug)]
struct Record {
    key: Option<u16>,
    is_finished: bool,
    is_locked: bool,
}

#[derive(Clone, Debug)]
enum Action {
    Append(Vec<Option<u16>>),
    Fetch(u32),
    /// Ends the delivery of one of the locked records.
    End(usize, i8),
    DropCache,
    DeleteFirst,
    FailOver,
}

fn action() -> impl Strategy<Value = Action> {
    let keys = prop::collection::vec(prop::option::weighted(0.8, 0..4u16), 1..6);
    prop_oneof![
        3 => keys.prop_map(Action::Append),
        6 => (1..5u32).prop_map(Action::Fetch),
        8 => (0..9usize, ACCEPT..=REJECT).prop_map(|(which, kind)| Action::End(which, kind)),
        1 => Just(Action::DropCache),
        1 => Just(Action::DeleteFirst),
        1 => Just(Action::FailOver),
    ]
}

fn is_ready(records: &[Record], at: usize) -> bool {
    let record = records[at];
    let blocks = |earlier: &Record| !earlier.is_finished && record.key.is_some() && earlier.key == record.key;
    !record.is_finished && !record.is_locked && !records[..at].iter().any(blocks)
}

fn perform(leader: &mut Leader, records: &mut Vec<Record>, action: Action) {
    match action {
        Action::Append(keys) => {
            leader.append_keys(keys.clone());
            records.extend(keys.into_iter().map(|key| Record {
                key,
                is_finished: false,
                is_locked: false,
            }));
        }
        Action::Fetch(records_max) => {
            let ready = Vec::from_iter((0..records.len()).filter(|&at| is_ready(records, at)));
            let got = leader.fetch("a", records_max).into_iter();
            let got = Vec::from_iter(got.flat_map(|(offsets, _)| offsets.map(|at| at as usize)));
            assert!(
                ready.starts_with(&got) && got.is_empty() == ready.is_empty(),
                "{got:?} of {ready:?}"
            );
            got.into_iter().for_each(|at| records[at].is_locked = true);
        }
        Action::End(which, kind) => {
            if let Some(at) = (0..records.len())
                .filter(|&at| records[at].is_locked)
                .cycle()
                .nth(which)
            {
                leader.acknowledge("a", at as i64..at as i64 + 1, kind).unwrap();
                (records[at].is_locked, records[at].is_finished) = (false, kind != RELEASE);
            }
        }
        Action::DropCache => leader.core.drop_cache(),
        Action::DeleteFirst => {
            if let Some(at) = records.iter().position(|record| !record.is_finished) {
                (records[at].is_locked, records[at].is_finished) = (false, true);
                leader.log.start = Offset(at as i64 + 1);
                leader.step(Event::Tick);
            }
        }
        Action::FailOver => {
            *leader = leader.successor();
            leader.load();
            records.iter_mut().for_each(|record| record.is_locked = false);
        }
    }
    leader.commit();
}

proptest! {
    #[test]
    fn a_fetch_gets_the_oldest_records_whose_keys_are_free(actions in prop::collection::vec(action(), 1..120)) {
        let settings = Settings { delivery_limit: i16::MAX, ..ORDERED };
        let (mut leader, mut records) = (Leader::new(settings, &[]), Vec::new());
        for action in actions {
            perform(&mut leader, &mut records, action);
        }
    }
}
