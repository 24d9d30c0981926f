//! Streams groups: their members, topologies and offsets, and requests that are meant for other kinds of group.
//!
//! The order of epochs and assignments depends on when the internal topics appear, so most topologies have none.

use anyhow::Result;
use klamm_wire::streams_group_heartbeat_request::{
    CopartitionGroup, Endpoint, KeyValue, Subtopology, TaskIds, TaskOffset, TopicInfo, Topology,
};
use klamm_wire::{ApiKey, ListGroupsRequest, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, Tree};

use super::living::{self, Member, topic_and_group};
use super::{administration, commit, heartbeat, offsets};
use crate::cases::{ALL, Cases};
use crate::cluster::{list, text};
use crate::session::Session;

type Heartbeat<'a> = StreamsGroupHeartbeatRequest<'a>;
type Spoil = fn(&mut Heartbeat<'_>);

pub fn cases(cases: &mut Cases) {
    cases
        .of(ApiKey::StreamsGroupHeartbeat)
        .add_all(&[invalid_members, invalid_topologies, members, topologies]);
    other_kinds(cases.of(ApiKey::StreamsGroupDescribe));
}

fn invalid_members(cases: &mut Cases) {
    let faults: [(&str, Spoil); 13] = [
        ("a blank group id", |request| request.group_id = " "),
        ("a blank member id", |request| request.member_id = " "),
        ("an empty rack", |request| request.rack_id = Some("")),
        ("an empty instance id", |request| request.instance_id = Some("")),
        ("an instance id", |request| request.instance_id = Some("i")),
        ("no rebalance timeout", |request| request.rebalance_timeout_ms = -1),
        ("no topology", |request| request.topology = None),
        ("no list of tasks", |request| request.standby_tasks = None),
        ("tasks", |request| request.active_tasks = Some(tasks(&[0]))),
        ("task offsets", |request| {
            request.task_offsets = Some(vec![TaskOffset::default()]);
        }),
        ("epoch -3", |request| request.member_epoch = -3),
        ("epoch -2", |request| request.member_epoch = -2),
        ("epoch 1", |request| request.member_epoch = 1),
    ];
    spoilt_joins(cases, &faults);
}

fn invalid_topologies(cases: &mut Cases) {
    let faults: [(&str, Spoil); 5] = [
        ("a pattern", |request| first(request).source_topic_regex = vec!["t.*"]),
        ("an invalid topic", |request| first(request).source_topics = vec!["a b"]),
        ("the cluster's topic", |request| {
            first(request).source_topics = vec!["__consumer_offsets"];
        }),
        ("a changelog's partition count", |request| {
            first(request).state_changelog_topics = vec![internal("c", 3)];
        }),
        ("a repartition topic that nothing writes", |request| {
            first(request).repartition_source_topics = vec![internal("r", 0)];
        }),
    ];
    spoilt_joins(cases, &faults);
}

fn spoilt_joins(cases: &mut Cases, faults: &[(&str, Spoil)]) {
    for &(what, spoil) in faults {
        cases.add(format!("a join with {what}"), ALL, move |session, version| {
            let (topic, group) = topic_and_group(session, version)?;
            let mut request = join(&group, "a", &topic.name);
            spoil(&mut request);
            session.ask(version, &request)
        });
    }
}

fn members(cases: &mut Cases) {
    cases.add("a member's life", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        session.ask_as("joins", version, &join(&group, "a", &topic.name))?;
        let member = heartbeat::epoch(session, "a")?;
        let epoch = member.generation;
        session.ask_as("confirms", version, &owning(&group, "a", epoch, &[0, 1, 2]))?;
        session.ask_as("rests", version, &beat(&group, "a", epoch))?;
        session.ask_as("is unknown", version, &beat(&group, "b", epoch))?;
        session.ask_as("is ahead", version, &beat(&group, "a", epoch + 1))?;
        for (what, member) in [("commits", member), ("a tool commits", Member::named("", -1))] {
            session.ask_as(what, living::COMMIT, &living::commit(&group, &member, &topic.name, 1))?;
        }
        inspect(session, "with a member", &group)?;
        let deletion = offsets::delete(&group, &[(&topic.name, &[0])]);
        session.ask_as("offsets deleted too early", 0, &deletion)?;
        session.ask_as("deleted too early", 2, &administration::delete(&[&group]))?;
        session.ask_as("leaves", version, &beat(&group, "a", -1))?;
        inspect(session, "empty", &group)?;
        commit::fetched(session, &group)?;
        session.ask_as("offsets deleted", 0, &deletion)?;
        session.ask_as("deleted", 2, &administration::delete(&[&group]))?;
        inspect(session, "gone", &group)
    });
    cases.add("a request to shut down", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        session.set_up(version, &join(&group, "a", &topic.name))?;
        session.ask_as("joins", version, &join(&group, "b", &topic.name))?;
        let epoch = heartbeat::epoch(session, "b")?.generation;
        let mut failing = beat(&group, "a", -1);
        failing.shutdown_application = true;
        session.ask_as("leaves", version, &failing)?;
        session.ask_as("is told", version, &owning(&group, "b", epoch, &[]))
    });
    cases.add("an endpoint", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        let mut request = join(&group, "a", &topic.name);
        request.user_endpoint = Some(Endpoint { host: "h", port: 80 });
        request.client_tags = Some(vec![KeyValue { key: "k", value: "v" }]);
        session.ask(version, &request)?;
        inspect(session, "the group", &group)
    });
    cases.add("another broker", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        let other = session.broker() % 3 + 1;
        session.to(other).ask(version, &join(&group, "a", &topic.name))?;
        session.ask(version, &describe(&group))
    });
}

fn topologies(cases: &mut Cases) {
    cases.add("a missing source topic", ALL, |session, version| {
        let group = living::group(session, version)?;
        session.ask(version, &join(&group, "a", "no-such-topic"))?;
        inspect(session, "the group", &group)
    });
    cases.add("sources that are not copartitioned", ALL, |session, version| {
        let small = session.topic_with("small", &[])?;
        let (topic, group) = topic_and_group(session, version)?;
        let mut request = join(&group, "a", &topic.name);
        first(&mut request).source_topics.push(&small.name);
        first(&mut request).copartition_groups = vec![CopartitionGroup {
            source_topics: vec![0, 1],
            ..Default::default()
        }];
        let is_misfit = |status: &Tree| status.field("status_code") == Some(&Tree::Number(2));
        session.ask_until(version, &request, |tree| list(tree, "status").iter().any(is_misfit))?;
        // The coordinator may not have known the new topic at the first joins, which then raised the epoch.
        session.keep_fields(&["error_code", "status", "active_tasks"]);
        Ok(())
    });
    cases.add("a changelog", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        let changelog = session.name("changelog");
        let mut request = join(&group, "a", &topic.name);
        first(&mut request).state_changelog_topics = vec![internal(&changelog, 0)];
        session.ask_as("joins", version, &request)?;
        session.ask_until(version, &request, |tree| !list(tree, "active_tasks").is_empty())?;
        inspect(session, "the group", &group)
    });
    cases.add("another topology", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        session.set_up(version, &join(&group, "a", &topic.name))?;
        let mut changed = join(&group, "b", &topic.name);
        first(&mut changed).subtopology_id = "1";
        session.ask_as("in an occupied group", version, &changed)?;
        session.set_up(version, &beat(&group, "a", -1))?;
        session.ask_as("in an empty group", version, &changed)?;
        session.keep_fields(&["error_code"]);
        Ok(())
    });
}

fn other_kinds(cases: &mut Cases) {
    cases.add("an empty group id", ALL, |session, version| {
        session.ask(version, &describe(""))
    });
    cases.add("a group with committed offsets", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        session.set_up(9, &living::commit(&group, &Member::named("", -1), &topic.name, 1))?;
        session.ask_as("before", version, &describe(&group))?;
        session.ask_as("joins", 0, &join(&group, "a", &topic.name))?;
        commit::fetched(session, &group)
    });
    cases.add("a KIP-848 group", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        session.set_up(1, &heartbeat::full(&group, "a", &[&topic.name]))?;
        session.ask_as("describe", version, &describe(&group))?;
        session.ask_as("join", 0, &join(&group, "b", &topic.name))
    });
    cases.add("requests for consumer groups", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        session.set_up(0, &join(&group, "a", &topic.name))?;
        session.ask_as("join", 9, &living::join(&group, "", &[&topic.name]))?;
        session.ask_as("heartbeat", 4, &living::heartbeat(&group, &Member::named("a", 1)))?;
        session.ask_as("consumer heartbeat", 1, &heartbeat::full(&group, "b", &[&topic.name]))?;
        session.ask_as("describe", 6, &living::described(&group))?;
        heartbeat::describe(session, "consumer describe", 1, &group)?;
        session.set_up(0, &beat(&group, "a", -1))?;
        // The first join of a classic member only gets its id, and replaces the empty group.
        let joined = session.set_up(9, &living::join(&group, "", &[&topic.name]))?;
        anyhow::ensure!(!text(&joined, "member_id").is_empty(), "the classic join failed");
        session.ask_as("replaced", version, &describe(&group))
    });
}

fn inspect(session: &mut Session<'_>, what: &str, group: &str) -> Result<()> {
    session.ask_as(what, 0, &describe(group))?;
    let (what, all) = (format!("{what}: listed"), ListGroupsRequest::default());
    administration::ask_listed(session, &what, 5, group, &all)
}

fn describe(group: &str) -> StreamsGroupDescribeRequest<'_> {
    StreamsGroupDescribeRequest {
        group_ids: vec![group],
        include_authorized_operations: true,
        ..Default::default()
    }
}

fn beat<'a>(group_id: &'a str, member_id: &'a str, member_epoch: i32) -> Heartbeat<'a> {
    Heartbeat {
        group_id,
        member_id,
        member_epoch,
        endpoint_information_epoch: -1,
        ..Default::default()
    }
}

fn owning<'a>(group: &'a str, member: &'a str, epoch: i32, active: &[i32]) -> Heartbeat<'a> {
    Heartbeat {
        active_tasks: Some(tasks(active)),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..beat(group, member, epoch)
    }
}

fn join<'a>(group: &'a str, member: &'a str, source: &'a str) -> Heartbeat<'a> {
    let subtopologies = vec![Subtopology {
        subtopology_id: "0",
        source_topics: vec![source],
        ..Default::default()
    }];
    Heartbeat {
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology {
            epoch: 0,
            subtopologies,
        }),
        process_id: Some(member),
        ..owning(group, member, 0, &[])
    }
}

fn first<'r, 'a>(request: &'r mut Heartbeat<'a>) -> &'r mut Subtopology<'a> {
    let topology = request.topology.as_mut().expect("a join has a topology");
    &mut topology.subtopologies[0]
}

fn tasks(partitions: &[i32]) -> Vec<TaskIds<'static>> {
    let list = TaskIds {
        subtopology_id: "0",
        partitions: partitions.to_vec(),
    };
    Vec::from_iter((!partitions.is_empty()).then_some(list))
}

fn internal(name: &str, partitions: i32) -> TopicInfo<'_> {
    TopicInfo {
        name,
        partitions,
        replication_factor: -1,
        topic_configs: vec![KeyValue {
            key: "cleanup.policy",
            value: "compact",
        }],
    }
}
