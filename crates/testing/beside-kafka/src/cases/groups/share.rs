//! Share groups: their members, their offsets, and requests that are meant for other kinds of group.

use anyhow::Result;
use klamm_wire::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use klamm_wire::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use klamm_wire::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use klamm_wire::{
    AlterShareGroupOffsetsRequest, ApiKey, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    FindCoordinatorRequest, ListGroupsRequest, ShareGroupDescribeRequest, ShareGroupHeartbeatRequest,
};

use super::living::{self, Member, topic_and_group};
use super::{administration, commit, heartbeat, offsets};
use crate::batches;
use crate::cases::produce::{part, request as produce};
use crate::cases::{ALL, Cases, from};
use crate::cluster::{list, number};
use crate::session::Session;

pub fn cases(cases: &mut Cases) {
    cases
        .of(ApiKey::ShareGroupHeartbeat)
        .add_all(&[invalid_heartbeats, members]);
    other_kinds(cases.of(ApiKey::ShareGroupDescribe));
    described_offsets(cases.of(ApiKey::DescribeShareGroupOffsets));
    altered_offsets(cases.of(ApiKey::AlterShareGroupOffsets));
    deleted_offsets(cases.of(ApiKey::DeleteShareGroupOffsets));
    cases
        .of(ApiKey::FindCoordinator)
        .add("keys of ShareGroup state", from(6), |session, version| {
            living::group(session, version)?;
            let request = FindCoordinatorRequest {
                key_type: 2,
                coordinator_keys: vec!["a:b:AAAAAAAAAAAAAAAAAAAAAg:0"],
                ..Default::default()
            };
            session.ask_until(version, &request, |tree| {
                list(tree, "coordinators")
                    .iter()
                    .all(|one| number(one, "error_code") != 15)
            })
        });
}

type Spoil = fn(&mut ShareGroupHeartbeatRequest<'_>);

fn invalid_heartbeats(cases: &mut Cases) {
    let faults: [(&str, Spoil); 8] = [
        ("a blank group id", |request| request.group_id = " "),
        ("a blank member id", |request| request.member_id = " "),
        ("an empty rack", |request| request.rack_id = Some("")),
        ("no subscription", |request| request.subscribed_topic_names = None),
        ("no topics", |request| request.subscribed_topic_names = Some(Vec::new())),
        ("epoch -2", |request| request.member_epoch = -2),
        ("epoch -1", |request| request.member_epoch = -1),
        ("epoch 1", |request| request.member_epoch = 1),
    ];
    for (what, spoil) in faults {
        cases.add(format!("a join with {what}"), ALL, move |session, version| {
            let group = living::group(session, version)?;
            let mut request = join(&group, "t");
            spoil(&mut request);
            session.ask(version, &request)
        });
    }
}

fn members(cases: &mut Cases) {
    cases.add("a member's life", ALL, |session, version| {
        let (topic, group) = initialised(session, version)?;
        session.ask_as("joins", version, &join(&group, &topic))?;
        let epoch = heartbeat::epoch(session, "a")?.generation;
        session.ask_as("rests", version, &beat(&group, "a", epoch))?;
        session.ask_as("joins again", version, &join(&group, &topic))?;
        for (member, epoch) in [("a", epoch + 1), ("a", epoch - 1), ("b", epoch), ("b", -1)] {
            session.ask_as(&format!("{member} at {epoch}"), version, &beat(&group, member, epoch))?;
        }
        inspect(session, "with a member", &group)?;
        change(session, &group, &topic)?;
        session.ask_as("deleted too early", 2, &administration::delete(&[&group]))?;
        session.ask_as("leaves", version, &beat(&group, "a", -1))?;
        inspect(session, "empty", &group)?;
        session.ask_as("deleted", 2, &administration::delete(&[&group]))?;
        inspect(session, "gone", &group)
    });
    cases.add("the first member of a new group", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        session.ask(version, &join(&group, &topic.name))
    });
    cases.add("an unknown topic", ALL, |session, version| {
        let group = living::group(session, version)?;
        session.ask(version, &join(&group, "no-such-topic"))?;
        inspect(session, "the group", &group)
    });
    cases.add("another broker", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        let other = session.broker() % 3 + 1;
        session.to(other).ask(version, &join(&group, &topic.name))?;
        inspect(session, "the group", &group)?;
        change(session, &group, &topic.name)
    });
}

fn other_kinds(cases: &mut Cases) {
    cases.add("an empty group id", ALL, |session, version| {
        session.ask(version, &describe(""))?;
        change(session, "", "t")
    });
    cases.add("a group with committed offsets", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        session.set_up(9, &living::commit(&group, &Member::named("", -1), &topic.name, 1))?;
        session.ask(1, &join(&group, &topic.name))?;
        change(session, &group, &topic.name)?;
        inspect(session, "the group", &group)
    });
    cases.add("requests for consumer groups", ALL, |session, version| {
        let (topic, group) = initialised(session, version)?;
        let (member, nobody) = (Member::named("a", 1), Member::named("", -1));
        session.ask_as("join", 9, &living::join(&group, "", &[&topic]))?;
        session.ask_as("sync", living::SYNC, &living::sync(&group, &member, &[]))?;
        session.ask_as("heartbeat", 4, &living::heartbeat(&group, &member))?;
        living::close(session, &group, &[&member])?;
        session.ask_as("consumer heartbeat", 1, &heartbeat::full(&group, "a", &[&topic]))?;
        session.ask_as("describe", 6, &living::described(&group))?;
        heartbeat::describe(session, "consumer describe", 1, &group)?;
        for version in [8, 9] {
            session.ask_as(
                &format!("commit {version}"),
                version,
                &living::commit(&group, &nobody, &topic, 1),
            )?;
        }
        commit::fetched(session, &group)?;
        session.ask_as("delete offsets", 0, &offsets::delete(&group, &[(&topic, &[0])]))
    });
}

fn described_offsets(cases: &mut Cases) {
    cases.add("lag, and an unknown topic", ALL, |session, version| {
        let topic = living::topic(session)?;
        session
            .to(1)
            .set_up(13, &produce(&topic, -1, vec![part(0, batches::plain(5))]))?;
        let (topic, group) = initialised(session, version)?;
        session.ask_as("reset", 0, &alter(&group, &topic, &[(0, 2)]))?;
        session.ask_as("all", version, &offsets_of(&group, None))?;
        for (what, topics) in [("none", &[][..]), ("named", &[&topic, "no-such-topic"])] {
            session.ask_as(what, version, &offsets_of(&group, Some(topics)))?;
        }
        Ok(())
    });
    cases.add("an unknown group", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        session.ask(version, &offsets_of(&group, Some(&[&topic.name])))
    });
}

fn altered_offsets(cases: &mut Cases) {
    cases.add("unknown partitions, and offset -1", ALL, |session, version| {
        let (topic, group) = initialised(session, version)?;
        session.ask_as("a topic", version, &alter(&group, "no-such-topic", &[(0, 0)]))?;
        session.ask_as("a partition", version, &alter(&group, &topic, &[(0, -1), (9, 0)]))?;
        inspect(session, "afterwards", &group)
    });
}

fn deleted_offsets(cases: &mut Cases) {
    cases.add("topics with and without state", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        session.ask_as("no group", version, &delete(&group, &topic.name))?;
        let (topic, group) = initialised(session, version)?;
        for (what, topic) in [("unknown", "no-such-topic"), ("once", &topic), ("twice", &topic)] {
            session.ask_as(what, version, &delete(&group, topic))?;
        }
        inspect(session, "afterwards", &group)
    });
}

/// A topic, and an empty group with state for it. Kafka assigns only partitions whose state exists.
fn initialised(session: &mut Session<'_>, version: i16) -> Result<(String, String)> {
    let (topic, group) = topic_and_group(session, version)?;
    session.wait(0, &alter(&group, &topic.name, &[(0, 0), (1, 0), (2, 0)]), |tree| {
        number(tree, "error_code") == 0
    })?;
    Ok((topic.name, group))
}

fn inspect(session: &mut Session<'_>, what: &str, group: &str) -> Result<()> {
    session.ask_as(what, 1, &describe(group))?;
    session.ask_as(&format!("{what}: offsets"), 1, &offsets_of(group, None))?;
    administration::ask_listed(
        session,
        &format!("{what}: listed"),
        5,
        group,
        &ListGroupsRequest::default(),
    )
}

fn change(session: &mut Session<'_>, group: &str, topic: &str) -> Result<()> {
    session.ask_as("alter offsets", 0, &alter(group, topic, &[(0, 0)]))?;
    session.ask_as("delete offsets", 0, &delete(group, topic))
}

fn beat<'a>(group_id: &'a str, member_id: &'a str, member_epoch: i32) -> ShareGroupHeartbeatRequest<'a> {
    ShareGroupHeartbeatRequest {
        group_id,
        member_id,
        member_epoch,
        ..Default::default()
    }
}

fn join<'a>(group: &'a str, topic: &'a str) -> ShareGroupHeartbeatRequest<'a> {
    ShareGroupHeartbeatRequest {
        rack_id: Some("rack"),
        subscribed_topic_names: Some(vec![topic]),
        ..beat(group, "a", 0)
    }
}

fn describe(group: &str) -> ShareGroupDescribeRequest<'_> {
    ShareGroupDescribeRequest {
        group_ids: vec![group],
        include_authorized_operations: true,
    }
}

fn offsets_of<'a>(group_id: &'a str, topics: Option<&[&'a str]>) -> DescribeShareGroupOffsetsRequest<'a> {
    let topic = |&topic_name: &&'a str| DescribeShareGroupOffsetsRequestTopic {
        topic_name,
        partitions: vec![0, 1],
    };
    let topics = topics.map(|topics| topics.iter().map(topic).collect());
    DescribeShareGroupOffsetsRequest {
        groups: vec![DescribeShareGroupOffsetsRequestGroup { group_id, topics }],
    }
}

fn alter<'a>(group_id: &'a str, topic_name: &'a str, starts: &[(i32, i64)]) -> AlterShareGroupOffsetsRequest<'a> {
    let partition = |&(partition_index, start_offset): &(i32, i64)| AlterShareGroupOffsetsRequestPartition {
        partition_index,
        start_offset,
    };
    let partitions = starts.iter().map(partition).collect();
    AlterShareGroupOffsetsRequest {
        group_id,
        topics: vec![AlterShareGroupOffsetsRequestTopic { topic_name, partitions }],
    }
}

fn delete<'a>(group_id: &'a str, topic_name: &'a str) -> DeleteShareGroupOffsetsRequest<'a> {
    DeleteShareGroupOffsetsRequest {
        group_id,
        topics: vec![DeleteShareGroupOffsetsRequestTopic { topic_name }],
    }
}
