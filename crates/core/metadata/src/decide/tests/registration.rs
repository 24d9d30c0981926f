//! Registration: refusals and repeated requests. Scripts cover which replicas still count afterwards.

use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{DirectoryReport, RegisterBrokerReply, RegisterBrokerRequest, ReplicaLog};
use klamm_types::{ClusterId, ErrorCode, Incarnation, NodeId, TopicId};

use super::script::{Arguments, World, directory_id, error_name};
use crate::decide::{Claim, decide};

fn register(world: &World, request: &RegisterBrokerRequest, claim: Claim) -> (RegisterBrokerReply, usize) {
    let mut overlay = world.overlay();
    match decide(&mut overlay, &Request::RegisterBroker(request.clone()), claim) {
        Reply::RegisterBroker(reply) => (reply, overlay.records().len()),
        other => panic!("{other:?}"),
    }
}

/// A registration of broker 2 whose disk has seen this epoch.
fn with_stored_epoch(world: &mut World, epoch: i64) -> RegisterBrokerRequest {
    let mut request = world.registration(2, &Arguments::parse("register"));
    request.directories[0].stored_broker_epoch = epoch;
    request
}

#[test]
fn who_is_refused() {
    let mut world = World::with_brokers(2);
    let good = world.registration(3, &Arguments::parse("register"));
    let stranger = id_bytes(ClusterId::from_u128(99).as_bytes());
    let foreign = DirectoryReport {
        directory_id: id_bytes(directory_id(1, 0).as_bytes()),
        stored_broker_epoch: 1,
        ..DirectoryReport::default()
    };
    let log = ReplicaLog {
        topic_id: id_bytes(TopicId::from_u128(5).as_bytes()),
        highest_leader_epoch: i32::MAX,
        ..ReplicaLog::default()
    };
    type Change<'a> = &'a dyn Fn(&mut RegisterBrokerRequest);
    let cases: [(&str, Change<'_>); 11] = [
        ("INCONSISTENT_CLUSTER_ID", &|r| r.cluster_id = stranger.clone()),
        ("UNSUPPORTED_VERSION", &|r| r.features.clear()),
        ("INVALID_REGISTRATION", &|r| r.incarnation = id_bytes(&[0; 16])),
        ("INVALID_REGISTRATION", &|r| {
            r.incarnation = id_bytes(&[0; 16]).slice(..3)
        }),
        ("INVALID_REGISTRATION", &|r| r.broker = -1),
        ("INVALID_REGISTRATION", &|r| r.listeners[0].port = 70_000),
        ("INVALID_REGISTRATION", &|r| r.listeners.push(r.listeners[0].clone())),
        ("INVALID_REGISTRATION", &|r| r.directories.clear()),
        ("INVALID_REGISTRATION", &|r| r.directories.push(foreign.clone())),
        ("INVALID_REGISTRATION", &|r| {
            r.directories[0].stored_broker_epoch = i64::MAX
        }),
        ("INVALID_REGISTRATION", &|r| r.replica_logs.push(log.clone())),
    ];
    for (number, (expected, change)) in cases.into_iter().enumerate() {
        let mut request = good.clone();
        change(&mut request);
        let (reply, records) = register(&world, &request, Claim::Free);
        assert_eq!(error_name(reply.error_code), expected, "case {number}");
        assert_eq!(
            (reply.broker_epoch, records),
            (-1, 0),
            "case {number} leaves no records"
        );
    }
}

#[test]
fn a_held_id_is_not_given_away() {
    let mut world = World::with_brokers(2);
    let other = with_stored_epoch(&mut world, 2);
    let (reply, records) = register(&world, &other, Claim::Held);
    assert_eq!(
        reply.error_code,
        i32::from(ErrorCode::DuplicateBrokerRegistration.code())
    );
    assert_eq!((reply.broker_epoch, records), (-1, 0));
    let (reply, _) = register(&world, &other, Claim::Free);
    assert_eq!((reply.error_code, reply.broker_epoch), (0, 3));
}

#[test]
fn a_repeat_by_the_same_process_answers_the_same_epoch() {
    let mut world = World::with_brokers(1);
    let request = world.registration(2, &Arguments::parse("register"));
    let first = world.request(Request::RegisterBroker(request.clone()));
    let (again, records) = register(&world, &request, Claim::Held);
    assert_eq!((Reply::RegisterBroker(again), records), (first, 0));
    let broker = world.image.broker(NodeId(2)).unwrap();
    assert!(broker.fenced);
    assert_eq!(broker.incarnation.as_bytes()[..], request.incarnation[..]);
    assert_ne!(broker.incarnation, Incarnation::ZERO);
}

#[test]
fn epochs_lie_above_what_any_disk_has_seen() {
    let mut world = World::with_brokers(1);
    let request = with_stored_epoch(&mut world, 40);
    let (reply, _) = register(&world, &request, Claim::Free);
    assert_eq!(
        reply.broker_epoch, 41,
        "a quorum built anew from an old snapshot may know less than the disks"
    );
}
