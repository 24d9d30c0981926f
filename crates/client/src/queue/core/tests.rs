//! Scripted exchanges between the core and up to two brokers. Broker 1 is the coordinator.

use klamm_types::{ErrorCode, LeaderEpoch, PartitionId, TopicId};

use super::*;
use crate::metadata::{Broker, Partition, Topic};
use crate::queue::records::tests::{batch, range, unpack};

const WAIT: Duration = Duration::from_millis(100);
const LOCK: Duration = Duration::from_secs(30);
const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const KEY: Key = (TopicId::ZERO, PartitionId(0));

struct Scene {
    core: Core,
    now: Moment,
}

impl Scene {
    fn joined(leaders: &[NodeId], deliveries_max: u64) -> Scene {
        let core = Core::new(CoreConfig {
            prefetch_records_max: 10,
            deliveries_max,
            fetch_wait_max: WAIT,
            retry_backoff: SHORT_WAIT,
            unavailable_after: LOCK,
        });
        let mut scene = Scene { core, now: Moment(0) };
        assert_eq!(scene.step(led_by(leaders)), [Effect::FindCoordinator]);
        assert_eq!(scene.step(Event::Coordinator(Ok(ONE))), [heartbeat(0)]);
        scene.core.handle(scene.now, assigned(leaders.len() as i32));
        scene
    }

    /// The program holds offsets 0 to 2 from broker 1. No request is in flight, and the next epoch is 1.
    fn holding() -> (Scene, [Ticket; 3]) {
        let mut scene = Scene::joined(&[ONE], u64::MAX);
        assert_eq!(scene.poll(), [send(ONE, 0, &[], fetch(&[KEY], 10, WAIT))]);
        assert_eq!(scene.step(response(ONE, 3, ErrorCode::None)), []);
        let tickets = [(); 3].map(|()| scene.core.take(scene.now).unwrap().ticket);
        (scene, tickets)
    }

    fn poll(&mut self) -> Vec<Effect> {
        self.core.poll(self.now).0
    }

    fn after(&mut self, time: Duration) -> Vec<Effect> {
        self.now = self.now + time;
        self.poll()
    }

    fn step(&mut self, event: Event) -> Vec<Effect> {
        self.core.handle(self.now, event);
        self.poll()
    }

    /// Uses the offset as the waiter's id.
    fn acknowledge(&mut self, ticket: Ticket, kind: Kind) -> Outcome {
        self.core.acknowledge(self.now, ticket, kind, ticket.offset.0 as u64)
    }
}

fn led_by(leaders: &[NodeId]) -> Event {
    let partitions = (0..).zip(leaders).map(|(id, leader)| Partition {
        id: PartitionId(id),
        leader: Some(*leader),
        leader_epoch: LeaderEpoch(0),
        replicas: Vec::new(),
        isr: Vec::new(),
        offline_replicas: Vec::new(),
        error: None,
    });
    let topic = Topic {
        name: "jobs".into(),
        id: KEY.0,
        internal: false,
        error: None,
        partitions: partitions.collect(),
    };
    Event::Cluster(Arc::new(Cluster {
        brokers: [ONE, TWO]
            .map(|id| (id, Broker::read(id.0, "host", 1, None).unwrap()))
            .into(),
        topics: [(topic.name.clone(), Arc::new(topic))].into(),
        ..Cluster::default()
    }))
}

fn assigned(partitions: i32) -> Event {
    let assignment = Some((0..partitions).map(|id| (KEY.0, PartitionId(id))).collect());
    Event::Heartbeat(Ok(Membership {
        epoch: 7,
        interval: LOCK * 10,
        assignment,
    }))
}

fn response(node: NodeId, records: i64, acknowledged: ErrorCode) -> Event {
    acquiring(node, &[(0, records - 1, 1)], acknowledged)
}

/// The third attempt is the last.
fn acquiring(node: NodeId, ranges: &[(i64, i64, i16)], acknowledged: ErrorCode) -> Event {
    let fetched = vec![(KEY, Ok(unpack(batch(0, 9), ranges)))];
    Event::Answered(
        node,
        Ok(Response {
            lock_duration: LOCK,
            acknowledged: [(KEY, acknowledged)].into(),
            fetched,
            last_attempt_from: Some(3),
            last_attempt_waits: false,
        }),
    )
}

fn heartbeat(epoch: i32) -> Effect {
    Effect::Heartbeat { node: ONE, epoch }
}

fn fetch(added: &[Key], records_max: usize, wait_max: Duration) -> Option<Fetch> {
    Some(Fetch {
        added: added.to_vec(),
        forgotten: Vec::new(),
        records_max,
        wait_max,
        readiness: Readiness::Busy,
    })
}

fn saying(readiness: Readiness, fetch: Option<Fetch>) -> Option<Fetch> {
    fetch.map(|fetch| Fetch { readiness, ..fetch })
}

fn probe() -> Option<Fetch> {
    fetch(&[], 10, Duration::ZERO)
}

fn send(node: NodeId, epoch: i32, ranges: &[Range], fetch: Option<Fetch>) -> Effect {
    let acknowledgements = ranges.first().map(|_| (KEY, ranges.to_vec())).into_iter().collect();
    Effect::Send(
        node,
        Request {
            epoch,
            acknowledgements,
            fetch,
        },
    )
}

fn settle(waiter: u64, outcome: Outcome) -> Effect {
    Effect::Settle { waiter, outcome }
}

#[test]
fn a_fetch_waits_at_the_broker_only_when_no_acknowledgement_can_follow() {
    let (mut scene, [a, b, c]) = Scene::holding();
    assert_eq!(scene.poll(), [send(ONE, 1, &[], probe())]);
    assert_eq!(scene.step(response(ONE, 0, ErrorCode::None)), []);
    assert_eq!(scene.core.poll(scene.now).1, Some(scene.now + SHORT_WAIT));
    for (ticket, kind) in [(c, Kind::Reject), (b, Kind::Accept), (a, Kind::Accept)] {
        scene.acknowledge(ticket, kind).unwrap();
    }
    let ranges = [range(0, 1, Kind::Accept), range(2, 2, Kind::Reject)];
    assert_eq!(scene.poll(), [send(ONE, 2, &ranges, probe())]);
    assert_eq!(
        scene.step(response(ONE, 0, ErrorCode::None)),
        [
            settle(0, Ok(())),
            settle(1, Ok(())),
            settle(2, Ok(())),
            send(ONE, 3, &[], fetch(&[], 10, WAIT))
        ]
    );
}

#[test]
fn a_confirmed_acceptance_is_followed_by_one_immediate_fetch() {
    let (mut scene, [a, ..]) = Scene::holding();
    scene.acknowledge(a, Kind::Accept).unwrap();
    scene.poll();
    assert_eq!(
        scene.step(response(ONE, 0, ErrorCode::None)),
        [settle(0, Ok(())), send(ONE, 2, &[], probe())]
    );
    assert_eq!(scene.step(response(ONE, 0, ErrorCode::None)), []);
}

#[test]
fn an_error_is_a_refusal_only_if_nothing_can_have_been_stored() {
    let deposed = ErrorCode::NotLeaderOrFollower;
    for (code, error) in [
        (ErrorCode::InvalidRecordState, AcknowledgeError::LOCK_LOST),
        (deposed, AcknowledgeError::Unknown(deposed)),
    ] {
        let (mut scene, [a, ..]) = Scene::holding();
        scene.acknowledge(a, Kind::Accept).unwrap();
        scene.poll();
        assert_eq!(scene.step(response(ONE, 0, code)), [settle(0, Err(error))]);
    }
}

#[test]
fn a_renewal_extends_one_lock_and_expired_locks_are_refused_locally() {
    let (mut scene, [a, b, _]) = Scene::holding();
    scene.acknowledge(a, Kind::Renew).unwrap();
    assert_eq!(scene.after(LOCK / 2), [send(ONE, 1, &[range(0, 0, Kind::Renew)], None)]);
    scene.step(response(ONE, 0, ErrorCode::None));
    scene.after(LOCK / 2);
    assert_eq!(scene.acknowledge(a, Kind::Accept), Ok(()));
    assert_eq!(scene.acknowledge(b, Kind::Accept), Err(AcknowledgeError::LOCK_LOST));
}

#[test]
fn an_earlier_delivery_cannot_acknowledge_a_later_one() {
    let (mut scene, [a, b, _]) = Scene::holding();
    scene.poll();
    scene.acknowledge(a, Kind::Release).unwrap();
    assert_eq!(
        scene.step(response(ONE, 2, ErrorCode::None)),
        [settle(0, Err(AcknowledgeError::LOCK_LOST))]
    );
    assert_eq!(scene.acknowledge(b, Kind::Release), Err(AcknowledgeError::LOCK_LOST));
}

#[test]
fn an_inactive_consumer_does_not_use_up_delivery_attempts() {
    let mut scene = Scene::joined(&[ONE], u64::MAX);
    scene.poll();
    scene.step(response(ONE, 1, ErrorCode::None));
    assert_eq!(scene.after(LOCK * 2), []);
    assert!(scene.core.take(scene.now).is_none());
    assert_eq!(scene.poll(), [send(ONE, 1, &[], saying(Readiness::Idle, probe()))]);
}

#[test]
fn buffered_locks_are_renewed_until_the_program_is_stuck() {
    let mut scene = Scene::joined(&[ONE], u64::MAX);
    scene.poll();
    scene.step(response(ONE, 3, ErrorCode::None));
    let renewal = |epoch, first, last| [send(ONE, epoch, &[range(first, last, Kind::Renew)], None)];
    for epoch in 1..=4 {
        assert_eq!(scene.after(LOCK / 3), renewal(epoch, 0, 2));
        scene.step(response(ONE, 0, ErrorCode::None));
    }
    scene.after(LOCK / 5);
    let first = scene.core.take(scene.now).unwrap();
    assert_eq!((first.delivery_count, scene.poll()), (1, renewal(5, 0, 0).into()));
    scene.step(response(ONE, 0, ErrorCode::None));
    assert_eq!(scene.core.lock_expiry(scene.now, first.ticket), Some(scene.now + LOCK));
    let stuck_at = scene.now + session::IDLE_MAX;
    while scene
        .after(LOCK / 3)
        .iter()
        .any(|effect| matches!(effect, Effect::Send(..)))
    {
        scene.step(response(ONE, 0, ErrorCode::None));
    }
    assert_eq!(scene.now, stuck_at);
}

#[test]
fn brokers_take_turns_when_the_limit_is_too_small_to_share() {
    let mut scene = Scene::joined(&[ONE, TWO], 1);
    assert_eq!(scene.poll(), [send(ONE, 0, &[], fetch(&[KEY], 1, SHORT_WAIT))]);
    let second = fetch(&[(KEY.0, PartitionId(1))], 1, SHORT_WAIT);
    assert_eq!(
        scene.step(response(ONE, 0, ErrorCode::None)),
        [send(TWO, 0, &[], second)]
    );
    assert_eq!(
        scene.step(response(TWO, 0, ErrorCode::None)),
        [send(ONE, 1, &[], fetch(&[], 1, SHORT_WAIT))]
    );
    assert_eq!(scene.step(response(ONE, 1, ErrorCode::None)), []);
    assert!(scene.core.take(scene.now).is_some());
    assert_eq!(scene.poll(), []);
    assert!(matches!(scene.core.take_failure(), Some(QueueError::LimitReached)));
}

#[test]
fn a_frozen_leader_is_abandoned_as_soon_as_its_successor_is_known() {
    let (mut scene, [a, b, c]) = Scene::holding();
    scene.acknowledge(a, Kind::Accept).unwrap();
    scene.poll();
    scene.acknowledge(b, Kind::Accept).unwrap();
    assert_eq!(scene.after(WAIT * 2), [Effect::Refresh]);
    assert_eq!(
        scene.step(led_by(&[TWO])),
        [
            settle(0, Err(AcknowledgeError::UNANSWERED)),
            settle(1, Err(AcknowledgeError::LOCK_LOST)),
            Effect::Disconnect(ONE),
            send(TWO, 0, &[], fetch(&[KEY], 10, WAIT)),
        ]
    );
    assert_eq!(scene.acknowledge(c, Kind::Accept), Err(AcknowledgeError::LOCK_LOST));
}

#[test]
fn a_lost_session_is_reopened_and_reported_only_if_the_failure_lasts() {
    let (mut scene, _) = Scene::holding();
    let lost = || Event::Answered(ONE, Err(Failure::Code(ErrorCode::ShareSessionNotFound, None)));
    scene.poll();
    assert_eq!(scene.step(lost()), [Effect::Disconnect(ONE), Effect::Refresh]);
    assert!(!scene.core.has_news(scene.now));
    assert_eq!(
        scene.after(LOCK),
        [send(ONE, 0, &[], fetch(&[KEY], 10, SHORT_WAIT)), Effect::Refresh]
    );
    scene.step(lost());
    assert!(matches!(
        scene.core.take_failure(),
        Some(QueueError::Unavailable { waited: LOCK, .. })
    ));
}

#[test]
fn locks_outlive_the_assignment_and_a_fenced_member_rejoins() {
    let (mut scene, [a, ..]) = Scene::holding();
    assert_eq!(scene.step(assigned(0)), []);
    assert_eq!(scene.after(WAIT), [heartbeat(7)]);
    let fenced = Event::Heartbeat(Err(Failure::Code(ErrorCode::UnknownMemberId, None)));
    assert_eq!(scene.step(fenced), [heartbeat(0)]);
    scene.acknowledge(a, Kind::Accept).unwrap();
    assert_eq!(scene.poll(), [send(ONE, 1, &[range(0, 0, Kind::Accept)], None)]);
}

#[test]
fn closing_returns_the_records_that_the_program_never_saw() {
    let mut scene = Scene::joined(&[ONE], u64::MAX);
    scene.poll();
    scene.step(response(ONE, 4, ErrorCode::None));
    let [accepted, _held] = [(); 2].map(|()| scene.core.take(scene.now).unwrap().ticket);
    scene.acknowledge(accepted, Kind::Accept).unwrap();
    scene.core.close();
    assert_eq!(scene.poll(), [send(ONE, 1, &[range(0, 0, Kind::Accept)], None)]);
    let returned = send(ONE, 2, &[range(2, 3, Kind::Return)], None);
    assert_eq!(
        scene.step(response(ONE, 0, ErrorCode::None)),
        [settle(0, Ok(())), returned]
    );
    let released = send(ONE, -1, &[range(1, 1, Kind::Release)], None);
    assert_eq!(scene.step(response(ONE, 0, ErrorCode::InvalidRequest)), [released]);
}

#[test]
fn closing_acknowledges_and_releases_before_it_leaves() {
    for (code, outcome) in [
        (ErrorCode::None, Ok(())),
        (ErrorCode::InvalidRecordState, Err(AcknowledgeError::LOCK_LOST)),
    ] {
        let (mut scene, [a, ..]) = Scene::holding();
        scene.acknowledge(a, Kind::Accept).unwrap();
        scene.core.close();
        assert_eq!(
            scene.poll(),
            [send(
                ONE,
                -1,
                &[range(0, 0, Kind::Accept), range(1, 2, Kind::Release)],
                None
            )]
        );
        assert_eq!(
            scene.step(response(ONE, 0, code)),
            [settle(0, outcome), Effect::Disconnect(ONE), heartbeat(-1)]
        );
        assert_eq!(scene.core.closed(), None);
        assert_eq!(scene.step(assigned(0)), []);
        assert_eq!(scene.core.closed(), Some(outcome));
    }
}

#[test]
fn a_last_attempt_is_fetched_only_when_the_program_has_finished_and_asks_again() {
    let mut scene = Scene::joined(&[ONE, TWO], u64::MAX);
    scene.poll();
    scene.step(response(ONE, 1, ErrorCode::None));
    let summons = Response {
        last_attempt_waits: true,
        ..Response::default()
    };
    assert_eq!(scene.step(Event::Answered(TWO, Ok(summons))), []);
    let held = scene.core.take(scene.now).unwrap().ticket;
    assert!(scene.core.take(scene.now).is_none());
    scene.acknowledge(held, Kind::Accept).unwrap();
    assert_eq!(scene.poll(), [send(ONE, 1, &[range(0, 0, Kind::Accept)], None)]);
    assert!(scene.core.awaits_request(scene.now));
    assert!(scene.core.take(scene.now).is_none());
    let ready = saying(Readiness::Ready, fetch(&[], 5, Duration::ZERO));
    assert_eq!(scene.poll(), [send(TWO, 1, &[], ready)]);
    assert_eq!(scene.step(response(ONE, 0, ErrorCode::None)), [settle(0, Ok(()))]);
}

#[test]
fn unasked_last_attempts_run_first_and_alone_until_they_are_confirmed() {
    let mut scene = Scene::joined(&[ONE], u64::MAX);
    scene.poll();
    scene.step(acquiring(ONE, &[(0, 0, 1), (1, 2, 3)], ErrorCode::None));
    for offset in [1, 2, 0] {
        let ticket = scene.core.take(scene.now).unwrap().ticket;
        assert_eq!(ticket.offset.0, offset);
        assert!(scene.core.take(scene.now).is_none());
        scene.acknowledge(ticket, Kind::Accept).unwrap();
        scene.poll();
        assert!(!scene.core.has_news(scene.now));
        scene.step(response(ONE, 0, ErrorCode::None));
    }
}
