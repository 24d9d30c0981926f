//! Active groups: how a case creates one, the steps that its scenario consists of, and the requests of classic members,
//! as clients send them.
//!
//! All responses are recorded for comparison, even those to requests that the case is not about.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use bytes::{BufMut, Bytes, BytesMut};
use klamm_wire::join_group_request::JoinGroupRequestProtocol;
use klamm_wire::leave_group_request::MemberIdentity;
use klamm_wire::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use klamm_wire::sync_group_request::SyncGroupRequestAssignment;
use klamm_wire::{
    DescribeGroupsRequest, FindCoordinatorRequest, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    OffsetCommitRequest, SyncGroupRequest, Tree,
};

use super::heartbeat::{beat, full};
use crate::cases::{ALL, Cases};
use crate::cluster::{Topic, list, number, text};
use crate::session::Session;

/// The versions of APIs that a scenario needs but doesn't test.
pub const JOIN: i16 = 9;
/// Version 5 would also compare the protocol.
pub const SYNC: i16 = 4;
pub const HEARTBEAT: i16 = 4;
pub const LEAVE: i16 = 5;
pub const COMMIT: i16 = 9;
pub const DESCRIBE: i16 = 6;

/// A member of a classic group.
#[derive(Clone, Debug)]
pub struct Member {
    pub id: String,
    pub generation: i32,
}

/// A group id that only this case uses in this version. All further requests go to its coordinator.
pub fn group(session: &mut Session<'_>, version: i16) -> Result<String> {
    let group = session.name(format!("group-{version}"));
    to_coordinator(session, &group)?;
    Ok(group)
}

/// A case for each combination of an unknown group and an unknown member.
pub fn unknown(
    cases: &mut Cases,
    ask: impl Fn(&mut Session<'_>, i16, &'static str, &'static str) -> Result<()> + Copy + 'static,
) {
    for (group, member) in [("", ""), ("", "m"), ("no-such-group", ""), ("no-such-group", "m")] {
        cases.add(
            format!("group {group:?}, member {member:?}"),
            ALL,
            move |session, version| {
                to_coordinator(session, group)?;
                ask(session, version, group, member)
            },
        );
    }
}

/// Sends all further requests to the coordinator of a group.
pub fn to_coordinator(session: &mut Session<'_>, group: &str) -> Result<()> {
    let request = FindCoordinatorRequest {
        key: group,
        ..Default::default()
    };
    let tree = session
        .cluster
        .until(1, 1, &request, |tree| number(tree, "error_code") == 0)?;
    let coordinator = number(&tree, "node_id");
    // A new coordinator answers with "loading" or "not coordinator" at first.
    let loaded = |tree: &Tree| {
        let code = list(tree, "groups")
            .first()
            .map_or(-1, |group| number(group, "error_code"));
        ![14, 15, 16].contains(&code)
    };
    session.cluster.until(coordinator, 0, &described(group), loaded)?;
    session.to(coordinator);
    Ok(())
}

/// The topic that groups subscribe to. It has three partitions and is shared by the cases of an API.
pub fn topic(session: &mut Session<'_>) -> Result<Topic> {
    let (topic, fresh) = session.shared("topic", 3)?;
    if fresh {
        known_to_coordinators(session, &topic)?;
    }
    Ok(topic)
}

/// The shared [`topic`], and a [`group`] id of this case.
pub fn topic_and_group(session: &mut Session<'_>, version: i16) -> Result<(Topic, String)> {
    Ok((topic(session)?, group(session, version)?))
}

/// Waits until the coordinators on all brokers know a topic, by creating groups that are assigned its partitions.
fn known_to_coordinators(session: &mut Session<'_>, topic: &Topic) -> Result<()> {
    let mut brokers = BTreeSet::new();
    for number in 0.. {
        let group = format!("probe-{}-{number}", topic.name);
        to_coordinator(session, &group)?;
        if !brokers.insert(session.broker()) {
            continue;
        }
        let given = |tree: &Tree| {
            let assignment = tree.field("assignment");
            assignment.is_some_and(|assignment| !list(assignment, "topic_partitions").is_empty())
        };
        session.wait(1, &full(&group, "probe", &[&topic.name]), given)?;
        session.set_up(1, &beat(&group, &Member::named("probe", -1)))?;
        if brokers.len() == 3 {
            break;
        }
    }
    Ok(())
}

/// Describes an active group. Kafka describes only what is in its log, and a new group appears there after a moment.
pub fn describe(session: &mut Session<'_>, what: &str, group: &str) -> Result<()> {
    let known = |tree: &Tree| {
        list(tree, "groups")
            .first()
            .is_some_and(|group| number(group, "error_code") == 0)
    };
    session.ask_until_as(what, DESCRIBE, &described(group), known)
}

/// Fails if the last response contains an error.
pub fn good(session: &mut Session<'_>) -> Result<()> {
    let code = number(session.answer()?, "error_code");
    ensure!(code == 0, "the case cannot continue after error {code}");
    Ok(())
}

/// Waits until a classic group is in the given state.
pub fn await_state(session: &mut Session<'_>, group: &str, state: &str) -> Result<()> {
    session.wait(0, &described(group), |tree| {
        list(tree, "groups")
            .first()
            .is_some_and(|group| text(group, "group_state") == state)
    })
}

/// A caller that is not a member: a simple consumer or an administrator.
pub static NOBODY: Member = Member {
    id: String::new(),
    generation: -1,
};

impl Member {
    pub fn with(&self, generation: i32) -> Member {
        Member {
            generation,
            ..self.clone()
        }
    }

    pub fn named(id: &str, generation: i32) -> Member {
        Member {
            id: id.to_owned(),
            generation,
        }
    }
}

/// The member id and generation in the last response. The random part of the id is given a name.
pub fn joined(session: &mut Session<'_>, name: &str) -> Result<Member> {
    let answer = session.answer()?;
    let id = text(answer, "member_id");
    let generation = i32::try_from(number(answer, "generation_id")).unwrap_or(-1);
    call(session, &id, name);
    Ok(Member { id, generation })
}

/// Names the random part at the end of an id; the text before it is compared.
pub fn call(session: &mut Session<'_>, id: &str, name: &str) {
    // A UUID in hexadecimal, or in base 64.
    let drawn = match id.len() {
        length if length > 36 && id.as_bytes()[length - 37] == b'-' => length - 36,
        36 | 22 => 0,
        _ => return,
    };
    let base64 = if id.len() == 22 { " in base 64" } else { "" };
    session
        .called
        .insert(id.to_owned(), format!("{}<{name}{base64}>", &id[..drawn]));
}

/// Joins as a dynamic member does, with the member id that the group assigns.
pub fn enter(session: &mut Session<'_>, group: &str, topics: &[&str], name: &str) -> Result<Member> {
    session.ask_as("the group gives an id", JOIN, &join(group, "", topics))?;
    let member = joined(session, name)?;
    session.ask_as("joins", JOIN, &join(group, &member.id, topics))?;
    good(session)?;
    joined(session, name)
}

/// The only member of a classic group that isn't a consumer group. It hasn't synced.
pub fn of_another_kind(session: &mut Session<'_>, group: &str) -> Result<Member> {
    let mut request = join(group, "", &[]);
    request.protocol_type = "connect";
    session.ask_as("gets an id", JOIN, &request)?;
    let member = joined(session, "first")?;
    request.member_id = &member.id;
    session.ask_as("joins", JOIN, &request)?;
    joined(session, "first")
}

/// A stable group with one member.
pub fn alone(session: &mut Session<'_>, group: &str, topics: &[&str]) -> Result<Member> {
    let member = enter(session, group, topics, "first")?;
    session.ask_as("syncs", SYNC, &sync(group, &member, &[&member]))?;
    good(session)?;
    Ok(member)
}

/// Another member that has received its id and waits for the rebalance, on the connection `lane`.
pub fn knock(session: &mut Session<'_>, group: &str, topics: &[&str], lane: &'static str) -> Result<Member> {
    session.ask_as("the group gives an id", JOIN, &join(group, "", topics))?;
    let member = joined(session, lane)?;
    session.begin(lane, JOIN, &join(group, &member.id, topics))?;
    await_state(session, group, "PreparingRebalance")?;
    Ok(member)
}

/// A group with a leader and a second member of the same generation, in the state CompletingRebalance.
pub fn two_joined(session: &mut Session<'_>, group: &str, topics: &[&str]) -> Result<[Member; 2]> {
    let first = alone(session, group, topics)?;
    knock(session, group, topics, "second")?;
    session.ask_as("joins again", JOIN, &join(group, &first.id, topics))?;
    let first = joined(session, "first")?;
    session.end("second")?;
    good(session)?;
    let second = joined(session, "second")?;
    Ok([first, second])
}

/// A new [`group`] that is stable with one member.
pub fn of_one(session: &mut Session<'_>, version: i16) -> Result<(String, Member)> {
    let group = group(session, version)?;
    alone(session, &group, &["t"]).map(|member| (group, member))
}

/// A new [`group`] after [`two_joined`].
pub fn of_two_joined(session: &mut Session<'_>, version: i16) -> Result<(String, [Member; 2])> {
    let group = group(session, version)?;
    two_joined(session, &group, &["t"]).map(|both| (group, both))
}

/// Like [`of_two_joined`], but in the state Stable.
pub fn of_two(session: &mut Session<'_>, version: i16) -> Result<(String, [Member; 2])> {
    let (group, [first, second]) = of_two_joined(session, version)?;
    session.ask_as("the leader syncs", SYNC, &sync(&group, &first, &[&first, &second]))?;
    session.ask_as("the follower syncs", SYNC, &sync(&group, &second, &[]))?;
    good(session)?;
    Ok((group, [first, second]))
}

/// Removes the members from a group, so that no later request has to wait for them.
pub fn close(session: &mut Session<'_>, group: &str, members: &[&Member]) -> Result<()> {
    close_by(session, LEAVE, group, members)
}

/// Like [`close`], with a given version, from 3 on.
pub fn close_by<'m>(session: &mut Session<'_>, version: i16, group: &str, members: &[&'m Member]) -> Result<()> {
    let identity = |member: &&'m Member| MemberIdentity {
        member_id: &member.id,
        ..Default::default()
    };
    let request = LeaveGroupRequest {
        group_id: group,
        members: members.iter().map(identity).collect(),
        ..Default::default()
    };
    session.ask_as("all leave", version, &request)
}

pub fn described(group: &str) -> DescribeGroupsRequest<'_> {
    DescribeGroupsRequest {
        groups: vec![group],
        ..Default::default()
    }
}

/// A consumer's subscription in version 0, encoded as clients do.
pub fn subscription(topics: &[&str]) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(0);
    bytes.put_i32(topics.len() as i32);
    for topic in topics {
        bytes.put_i16(topic.len() as i16);
        bytes.put_slice(topic.as_bytes());
    }
    bytes.put_i32(-1);
    bytes.freeze()
}

pub fn protocol<'a>(name: &'a str, topics: &[&str]) -> JoinGroupRequestProtocol<'a> {
    JoinGroupRequestProtocol {
        name,
        metadata: subscription(topics),
    }
}

/// A consumer's request to join, with one protocol.
pub fn join<'a>(group: &'a str, member: &'a str, topics: &[&str]) -> JoinGroupRequest<'a> {
    JoinGroupRequest {
        group_id: group,
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 30_000,
        member_id: member,
        protocol_type: "consumer",
        protocols: vec![protocol("range", topics)],
        ..Default::default()
    }
}

/// The request that a member sends after joining. If it is the leader, it assigns two bytes to each member.
pub fn sync<'a>(group: &'a str, member: &'a Member, assigned: &[&'a Member]) -> SyncGroupRequest<'a> {
    let assignment = |to: &&'a Member| SyncGroupRequestAssignment {
        member_id: &to.id,
        assignment: Bytes::from_static(b"do"),
    };
    SyncGroupRequest {
        group_id: group,
        generation_id: member.generation,
        member_id: &member.id,
        protocol_type: Some("consumer"),
        protocol_name: Some("range"),
        assignments: assigned.iter().map(assignment).collect(),
        ..Default::default()
    }
}

pub fn heartbeat<'a>(group: &'a str, member: &'a Member) -> HeartbeatRequest<'a> {
    HeartbeatRequest {
        group_id: group,
        generation_id: member.generation,
        member_id: &member.id,
        ..Default::default()
    }
}

/// One offset of the topic's first partition.
pub fn commit<'a>(group: &'a str, member: &'a Member, topic: &'a str, offset: i64) -> OffsetCommitRequest<'a> {
    let partition = OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: offset,
        ..Default::default()
    };
    OffsetCommitRequest {
        group_id: group,
        generation_id_or_member_epoch: member.generation,
        member_id: &member.id,
        topics: vec![OffsetCommitRequestTopic {
            name: topic,
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}
