//! The rules of the classic protocol, with exact replies and records.

mod commits;
mod joining;
mod rebalancing;
mod returning;
mod stories;

use std::time::Duration;

use bytes::Bytes;
use klamm_types::ErrorCode;

use crate::call::{Call, CallId, Heartbeat, Join, Leave, LeavingMember, MemberIdRule, SkipAssignment, Sync};
use crate::classic::Group;
use crate::draft::Decision;
use crate::group::Group as AnyGroup;
use crate::history::Happened;
use crate::record::{ClassicGroup, ClassicMember, Record};
use crate::reply::{Joined, JoinedMember, Left, LeftMember, Reply, Synced};
use crate::settings::Settings;
use crate::testing::{self, Bench, WALL, client, records, turned_away};
use crate::topics::Topics;

const SECOND: Duration = Duration::from_secs(1);

/// The member id that the call with this number creates.
fn id(prefix: &str, call: u64) -> String {
    format!("{prefix}-00000000-0000-4000-8000-{call:012x}")
}

fn bench() -> Bench {
    Bench::new(Settings::default(), Topics::default())
}

fn protocols(list: &[(&str, &'static str)]) -> Vec<(String, Bytes)> {
    let protocol =
        |(name, metadata): &(&str, &'static str)| ((*name).to_owned(), Bytes::from_static(metadata.as_bytes()));
    list.iter().map(protocol).collect()
}

/// A JoinGroup of the newest version, of a client that offers `range`.
fn join(client: &str, member: &str) -> Join {
    Join {
        group: "g".to_owned(),
        member: member.to_owned(),
        instance: None,
        client: testing::client(client),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".to_owned(),
        protocols: protocols(&[("range", "m")]),
        reason: None,
        member_id_rule: MemberIdRule::Required,
        skip_assignment: SkipAssignment::Supported,
    }
}

/// The same, with other metadata, which starts a rebalance.
fn changed_join(client: &str, member: &str) -> Join {
    Join {
        protocols: protocols(&[("range", "n")]),
        ..join(client, member)
    }
}

fn old_join(client: &str) -> Join {
    Join {
        member_id_rule: MemberIdRule::Given,
        skip_assignment: SkipAssignment::Unsupported,
        ..join(client, "")
    }
}

fn static_join(instance: &str) -> Join {
    Join {
        instance: Some(instance.to_owned()),
        ..join("client", "")
    }
}

fn call_join(bench: &mut Bench, join: Join) -> (CallId, Decision) {
    bench.call(Call::Join(Box::new(join)))
}

fn sync(member: &str, generation: i32, assignments: &[(&str, &'static str)]) -> Call {
    Call::Sync(Box::new(Sync {
        group: "g".to_owned(),
        generation,
        member: member.to_owned(),
        instance: None,
        protocol: None,
        assignments: protocols(assignments),
    }))
}

fn heartbeat(member: &str, generation: i32) -> Call {
    Call::Heartbeat(Heartbeat {
        group: "g".to_owned(),
        generation,
        member: member.to_owned(),
        instance: None,
    })
}

fn leave(members: &[(&str, Option<&str>)]) -> Call {
    let member = |(member, instance): &(&str, Option<&str>)| LeavingMember {
        member: (*member).to_owned(),
        instance: instance.map(str::to_owned),
        reason: None,
    };
    Call::Leave(Leave {
        group: "g".to_owned(),
        members: members.iter().map(member).collect(),
    })
}

/// Makes the call and returns the one error code that answers it.
fn code(bench: &mut Bench, call: Call) -> ErrorCode {
    let (id, decision) = bench.call(call);
    let [(answered, reply)] = decision.replies.as_slice() else {
        panic!("one answer, not {:?}", decision.replies);
    };
    assert_eq!(*answered, id);
    match reply {
        Reply::Join(joined) => joined.error,
        Reply::Sync(synced) => synced.error,
        Reply::Heartbeat(error) => *error,
        Reply::Leave(left) => left.error,
        other => panic!("an answer of another kind: {other:?}"),
    }
}

fn refused(error: ErrorCode, member: &str) -> Reply {
    Reply::Join(Box::new(turned_away(member, error)))
}

/// The answer for a follower or, with `members`, for the leader.
fn joined(member: &str, generation: i32, leader: &str, members: Vec<JoinedMember>) -> Reply {
    Reply::Join(Box::new(Joined {
        leader: leader.to_owned(),
        members,
        ..testing::joined(member, generation)
    }))
}

fn joined_member(member: &str, metadata: &'static str) -> JoinedMember {
    JoinedMember {
        member: member.to_owned(),
        instance: None,
        metadata: Bytes::from_static(metadata.as_bytes()),
    }
}

fn synced(assignment: &'static str) -> Reply {
    Reply::Sync(Synced {
        error: ErrorCode::None,
        protocol_type: Some("consumer".to_owned()),
        protocol: Some("range".to_owned()),
        assignment: Bytes::from_static(assignment.as_bytes()),
    })
}

fn sync_refused(error: ErrorCode) -> Reply {
    Reply::Sync(Synced {
        error,
        protocol_type: None,
        protocol: None,
        assignment: Bytes::new(),
    })
}

/// The record of a generation with the members of `old_join`, which began `seconds` after the start.
fn stable_record(seconds: i64, generation: i32, members: &[(&str, &'static str)]) -> Record {
    let member = |(member, assignment): &(&str, &'static str)| ClassicMember {
        member: (*member).to_owned(),
        instance: None,
        client: client(member.split('-').next().unwrap_or_default()),
        rebalance_timeout_ms: 60_000,
        session_timeout_ms: 10_000,
        subscription: Bytes::from_static(b"m"),
        assignment: Bytes::from_static(assignment.as_bytes()),
    };
    Record::ClassicGroup {
        group: "g".to_owned(),
        value: Some(ClassicGroup {
            protocol_type: "consumer".to_owned(),
            generation,
            protocol: Some("range".to_owned()),
            leader: members.first().map(|(member, _)| (*member).to_owned()),
            state_timestamp: WALL + seconds * 1000,
            members: members.iter().map(member).collect(),
        }),
    }
}

fn empty_record(seconds: i64, generation: i32, protocol_type: &str) -> Record {
    Record::ClassicGroup {
        group: "g".to_owned(),
        value: Some(ClassicGroup {
            protocol_type: protocol_type.to_owned(),
            generation,
            protocol: None,
            leader: None,
            state_timestamp: WALL + seconds * 1000,
            members: vec![],
        }),
    }
}

fn group(bench: &Bench) -> &Group {
    match bench.shard.group("g") {
        Some(AnyGroup::Classic(group)) => group,
        other => panic!("a classic group, not {other:?}"),
    }
}

fn state(bench: &Bench) -> (&'static str, i32) {
    (group(bench).state_name(), group(bench).generation())
}

/// The first (leader) and the second client have begun generation 1.
fn joined_by(join: impl Fn(&str) -> Join, clients: [&str; 2]) -> (Bench, String, String) {
    let mut bench = bench();
    for client in clients {
        call_join(&mut bench, join(client));
    }
    // The initial delay, and its extension because the second joined after the first.
    bench.pass(6 * SECOND);
    assert_eq!(state(&bench), ("CompletingRebalance", 1));
    (bench, id(clients[0], 1), id(clients[1], 2))
}

/// The same group, after both members got their assignments, `P0` and `P1`.
fn stable_with(join: impl Fn(&str) -> Join, clients: [&str; 2]) -> (Bench, String, String) {
    let (mut bench, first, second) = joined_by(join, clients);
    bench.call(sync(&first, 1, &[(&first, "P0"), (&second, "P1")]));
    bench.call(sync(&second, 1, &[]));
    assert_eq!(state(&bench), ("Stable", 1));
    (bench, first, second)
}

fn two_joined() -> (Bench, String, String) {
    joined_by(old_join, ["a", "b"])
}

fn two_stable() -> (Bench, String, String) {
    stable_with(old_join, ["a", "b"])
}

fn replies(decision: &Decision) -> Vec<Reply> {
    decision.replies.iter().map(|(_, reply)| reply.clone()).collect()
}

fn all_replies(decisions: Vec<(klamm_types::Moment, Decision)>) -> Vec<(CallId, Reply)> {
    decisions
        .into_iter()
        .flat_map(|(_, decision)| decision.replies)
        .collect()
}

fn happened(decision: &Decision) -> Vec<Happened> {
    decision.history.iter().map(|entry| entry.happened.clone()).collect()
}

fn left(members: &[(&str, Option<&str>, ErrorCode)]) -> Reply {
    let member = |(member, instance, error): &(&str, Option<&str>, ErrorCode)| LeftMember {
        member: (*member).to_owned(),
        instance: instance.map(str::to_owned),
        error: *error,
    };
    Reply::Leave(Left {
        error: ErrorCode::None,
        members: members.iter().map(member).collect(),
    })
}
