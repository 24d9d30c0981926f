//! Share sessions as values: epochs, ends, the order of partitions, and limits.

use klamm_broker::api::topic_partition;
use klamm_types::{TopicId, Uuid};

use super::*;

const FIRST: ConnectionId = ConnectionId(1);
const SECOND: ConnectionId = ConnectionId(2);

fn partition(index: i32) -> TopicPartition {
    topic_partition(TopicId(Uuid::from_u128(7)), index)
}

fn key(member: &str) -> Key {
    Key {
        group: "g".into(),
        member: member.into(),
    }
}

fn update(connection: ConnectionId, epoch: i32, listed: &[i32], forgotten: &[i32]) -> Update {
    Update {
        connection,
        epoch,
        listed: listed.iter().copied().map(partition).collect(),
        forgotten: forgotten.iter().copied().map(partition).collect(),
    }
}

fn ended(member: &str, partitions: &[i32]) -> Ended {
    Ended {
        key: key(member),
        partitions: partitions.iter().copied().map(partition).collect(),
    }
}

/// Room for two sessions and four partitions. Member `a` fetches three partitions.
fn opened() -> (Sessions, Key) {
    let mut sessions = Sessions::new(Counts {
        sessions: 2,
        partitions: 4,
    });
    sessions.fetch(&key("a"), update(FIRST, 0, &[0, 1, 2], &[])).unwrap();
    (sessions, key("a"))
}

#[test]
fn fetches_and_acknowledgements_share_one_sequence_of_epochs() {
    let (mut sessions, a) = opened();
    assert_eq!(sessions.acknowledge(&a, 0), Err(Error::OpenedByAcknowledge));
    assert_eq!(sessions.acknowledge(&a, 1), Ok(()));
    for epoch in [1, 3, -2] {
        let refused = sessions.fetch(&a, update(FIRST, epoch, &[3], &[]));
        assert_eq!(
            (refused, sessions.size(&a)),
            (Err(Error::WrongEpoch { expected: 2 }), 3)
        );
    }
    for epoch in [1, CLOSING_EPOCH] {
        assert_eq!(
            sessions.fetch(&key("b"), update(FIRST, epoch, &[], &[])),
            Err(Error::NotFound)
        );
    }
    sessions.sessions.get_mut(&a).unwrap().next_epoch = i32::MAX;
    assert_eq!([i32::MAX, 1].map(|epoch| sessions.acknowledge(&a, epoch)), [Ok(()); 2]);
}

#[test]
fn a_disconnect_ends_all_sessions_of_the_connection_with_their_forgotten_partitions() {
    let (mut sessions, a) = opened();
    sessions.fetch(&a, update(SECOND, 1, &[1], &[1, 9])).unwrap();
    sessions.fetch(&key("b"), update(FIRST, 0, &[0], &[])).unwrap();
    sessions.disconnect(SECOND);
    assert_eq!(sessions.take_ended(), []);
    sessions.disconnect(FIRST);
    assert_eq!(sessions.take_ended(), [ended("a", &[0, 2, 1]), ended("b", &[0])]);
    assert_eq!(sessions.usage(), Usage::default());
    assert!(sessions.by_connection.is_empty());

    assert_eq!(
        sessions.fetched(&a, &[(partition(2), Outcome::Records)]),
        Err(Error::NotFound)
    );
    assert_eq!(sessions.take_ended(), [ended("a", &[2])]);
}

#[test]
fn reopening_keeps_the_locks_only_on_the_same_connection() {
    let (mut sessions, a) = opened();
    sessions.fetch(&a, update(FIRST, 0, &[2], &[])).unwrap();
    assert_eq!(sessions.take_ended(), []);
    sessions.fetch(&a, update(SECOND, 0, &[2], &[])).unwrap();
    assert_eq!(sessions.take_ended(), [ended("a", &[2, 0, 1])]);
    sessions.disconnect(FIRST);
    assert_eq!((sessions.take_ended(), sessions.acknowledge(&a, 1)), (vec![], Ok(())));
}

#[test]
fn a_partition_with_records_moves_to_the_end_and_a_failed_one_stays_new() {
    let (mut sessions, a) = opened();
    let outcomes = [(0, Outcome::Records), (1, Outcome::Failed), (2, Outcome::Empty)];
    sessions
        .fetched(&a, &outcomes.map(|(index, outcome)| (partition(index), outcome)))
        .unwrap();
    let expected = [(1, true), (2, false), (0, false)].map(|(index, is_new)| Wanted {
        partition: partition(index),
        is_new,
    });
    assert_eq!(sessions.wanted(&a), expected);
}

#[test]
fn limits_refuse_growth_but_not_replacement() {
    let (mut sessions, a) = opened();
    let full = Err(Error::TooManyPartitions(4));
    assert_eq!(sessions.fetch(&key("b"), update(SECOND, 0, &[0, 1], &[])), full);
    assert_eq!(sessions.fetch(&key("b"), update(SECOND, 0, &[0], &[])), Ok(()));
    assert_eq!(
        sessions.fetch(&key("c"), update(SECOND, 0, &[], &[])),
        Err(Error::TooManySessions(2))
    );
    assert_eq!(sessions.fetch(&a, update(FIRST, 1, &[3], &[])), full);
    for epoch in 1..1000 {
        assert_eq!(
            sessions.fetch(&a, update(FIRST, epoch, &[epoch + 2], &[epoch - 1])),
            Ok(())
        );
    }
    assert_eq!(sessions.sessions[&a].forgotten.len(), FORGOTTEN_MAX);
    assert_eq!(sessions.fetch(&a, update(FIRST, 0, &[0, 1, 2], &[])), Ok(()));
    assert_eq!((sessions.usage().entries, sessions.usage().partitions), (2, 4));
}
