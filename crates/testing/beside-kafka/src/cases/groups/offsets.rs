//! OffsetFetch and OffsetDelete: for groups that are active, empty or don't exist.

use anyhow::Result;
use bytes::Bytes;
use klamm_wire::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use klamm_wire::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use klamm_wire::{ApiKey, OffsetDeleteRequest, OffsetFetchRequest};

use super::commit::{asked, fetched, of};
use super::living::{
    self, COMMIT, JOIN, Member, NOBODY, SYNC, alone, close, enter, join, joined, knock, sync, topic, topic_and_group,
};
use crate::cases::{ALL, Cases, from};
use crate::cluster::Topic;
use crate::session::Session;

pub fn cases(cases: &mut Cases) {
    cases
        .of(ApiKey::OffsetFetch)
        .add_all(&[partitions, living_groups, several]);
    cases
        .of(ApiKey::OffsetDelete)
        .add_all(&[delete_from_empty_groups, delete_from_living_groups]);
}

pub type Wanted<'w, 'a> = Option<&'w [(&'a Topic, &'w [i32])]>;

/// A request for some partitions of a group, in the format of the version; `None` asks for all.
pub fn fetch<'a>(version: i16, group: &'a str, wanted: Wanted<'_, 'a>) -> OffsetFetchRequest<'a> {
    if version <= 7 {
        let topics = wanted.map(|wanted| {
            let one = |(topic, partitions): &(&'a Topic, &[i32])| asked(&topic.name, partitions);
            wanted.iter().map(one).collect()
        });
        return OffsetFetchRequest {
            group_id: group,
            topics,
            ..Default::default()
        };
    }
    OffsetFetchRequest {
        groups: vec![of_group(version, group, wanted)],
        ..Default::default()
    }
}

fn of_group<'a>(version: i16, group: &'a str, wanted: Wanted<'_, 'a>) -> OffsetFetchRequestGroup<'a> {
    let one = |(topic, partitions): &(&'a Topic, &[i32])| OffsetFetchRequestTopics {
        name: &topic.name,
        topic_id: if version >= 10 {
            topic.id
        } else {
            klamm_types::Uuid::ZERO
        },
        partition_indexes: partitions.to_vec(),
    };
    OffsetFetchRequestGroup {
        group_id: group,
        topics: wanted.map(|wanted| wanted.iter().map(one).collect()),
        ..Default::default()
    }
}

/// A group without members that has one committed offset.
fn simple(session: &mut Session<'_>, version: i16) -> Result<(String, Topic)> {
    let (topic, group) = topic_and_group(session, version)?;
    session.ask_as("a commit", COMMIT, &of(COMMIT, &group, &NOBODY, &topic))?;
    Ok((group, topic))
}

fn unknown() -> Topic {
    Topic {
        name: "no-such-topic".into(),
        id: crate::cases::unknown_id(),
    }
}

fn partitions(cases: &mut Cases) {
    cases.add("a group that does not exist", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        session.ask_as(
            "one partition",
            version,
            &fetch(version, &group, Some(&[(&topic, &[0])])),
        )?;
        if version >= 2 {
            session.ask_as("all", version, &fetch(version, &group, None))?;
        }
        Ok(())
    });
    cases.add("an empty group id", ALL, |session, version| {
        let topic = topic(session)?;
        living::to_coordinator(session, "")?;
        session.ask(version, &fetch(version, "", Some(&[(&topic, &[0])])))
    });
    cases.add("partitions with and without offsets", ALL, |session, version| {
        let (group, topic) = simple(session, version)?;
        let unknown = unknown();
        for (what, wanted) in [
            ("all of the topic", vec![(&topic, &[0, 1, 2][..])]),
            ("the topic has no such partition", vec![(&topic, &[3, -1][..])]),
            ("an unknown topic", vec![(&topic, &[0][..]), (&unknown, &[0, 1][..])]),
            ("no partitions", vec![(&topic, &[][..])]),
            ("no topics", vec![]),
        ] {
            session.ask_as(what, version, &fetch(version, &group, Some(&wanted)))?;
        }
        if version >= 2 {
            session.ask_as("all", version, &fetch(version, &group, None))?;
        }
        Ok(())
    });
    cases.add("require_stable", from(7), |session, version| {
        let (group, topic) = simple(session, version)?;
        let wanted = [(&topic, &[0, 1][..])];
        let mut request = fetch(version, &group, Some(&wanted));
        request.require_stable = true;
        session.ask_as("two partitions", version, &request)?;
        let mut request = fetch(version, &group, None);
        request.require_stable = true;
        session.ask_as("all", version, &request)
    });
}

fn living_groups(cases: &mut Cases) {
    cases.add("of a living group", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        let member = alone(session, &group, &[&topic.name])?;
        session.ask_as("a commit", COMMIT, &of(COMMIT, &group, &member, &topic))?;
        session.ask_as(
            "two partitions",
            version,
            &fetch(version, &group, Some(&[(&topic, &[0, 1])])),
        )?;
        close(session, &group, &[&member])?;
        session.ask_as(
            "when it is empty",
            version,
            &fetch(version, &group, Some(&[(&topic, &[0, 1])])),
        )
    });
    cases.add(
        "a classic group with member ids and epochs",
        from(9),
        |session, version| {
            let (topic, group) = topic_and_group(session, version)?;
            let member = alone(session, &group, &[&topic.name])?;
            session.ask_as("a commit", COMMIT, &of(COMMIT, &group, &member, &topic))?;
            for (what, caller) in callers(&member) {
                let mut request = fetch(version, &group, Some(&[(&topic, &[0])]));
                request.groups[0].member_id = caller.0;
                request.groups[0].member_epoch = caller.1;
                session.ask_as(what, version, &request)?;
            }
            close(session, &group, &[&member])
        },
    );
}

type Caller<'a> = (Option<&'a str>, i32);

/// Callers that request the offsets of a group with a member.
pub fn callers(member: &Member) -> Vec<(&'static str, Caller<'_>)> {
    let epoch = member.generation;
    vec![
        ("the member", (Some(&member.id), epoch)),
        ("nobody", (None, -1)),
        ("nobody with an epoch", (None, epoch)),
        ("an empty id", (Some(""), -1)),
        ("an empty id with an epoch", (Some(""), epoch)),
        ("the member without its epoch", (Some(&member.id), -1)),
        ("an older epoch", (Some(&member.id), epoch - 1)),
        ("a later epoch", (Some(&member.id), epoch + 1)),
        ("an unknown member", (Some("nobody"), epoch)),
    ]
}

fn several(cases: &mut Cases) {
    cases.add("repeated entries", ALL, |session, version| {
        let (group, topic) = simple(session, version)?;
        for (what, wanted) in [
            ("a partition twice", vec![(&topic, &[0, 0][..])]),
            ("the topic twice", vec![(&topic, &[0][..]), (&topic, &[1][..])]),
        ] {
            session.ask_as(what, version, &fetch(version, &group, Some(&wanted)))?;
        }
        Ok(())
    });
    cases.add("several groups", from(8), |session, version| {
        let (group, topic) = simple(session, version)?;
        let wanted = [(&topic, &[0, 1][..])];
        let mut request = fetch(version, &group, Some(&wanted));
        request.groups.push(of_group(version, &group, None));
        request.groups.push(of_group(version, &group, Some(&[])));
        session.ask_as("one group three times", version, &request)?;
        request.groups.clear();
        session.ask_as("none", version, &request)
    });
}

pub fn delete<'a>(group: &'a str, topics: &[(&'a str, &[i32])]) -> OffsetDeleteRequest<'a> {
    let partition = |index: &i32| OffsetDeleteRequestPartition {
        partition_index: *index,
    };
    let topic = |(name, partitions): &(&'a str, &[i32])| OffsetDeleteRequestTopic {
        name,
        partitions: partitions.iter().map(partition).collect(),
    };
    OffsetDeleteRequest {
        group_id: group,
        topics: topics.iter().map(topic).collect(),
    }
}

fn delete_from_empty_groups(cases: &mut Cases) {
    cases.add("groups that do not exist", ALL, |session, version| {
        let topic = topic(session)?.name;
        let group = living::group(session, version)?;
        session.ask_as("with partitions", version, &delete(&group, &[(&topic, &[0])]))?;
        session.ask_as("without topics", version, &delete(&group, &[]))?;
        living::to_coordinator(session, "")?;
        session.ask_as("without group id", version, &delete("", &[(&topic, &[0])]))
    });
    cases.add("a simple consumer's group", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        session.ask_as("commits", COMMIT, &of(COMMIT, &group, &NOBODY, &topic))?;
        let name = topic.name.as_str();
        let several = [(name, &[1, 3, -1][..]), ("no-such-topic", &[0, 1][..])];
        session.ask_as("without offsets, or unknown", version, &delete(&group, &several))?;
        session.ask_as(
            "the topic twice",
            version,
            &delete(&group, &[(name, &[1]), (name, &[2])]),
        )?;
        session.ask_as("no topics", version, &delete(&group, &[]))?;
        session.ask_as("no partitions", version, &delete(&group, &[(name, &[])]))?;
        session.ask_as("twice in one request", version, &delete(&group, &[(name, &[0, 0])]))?;
        fetched(session, &group)
    });
    cases.add("a group that has lost its last offset", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        session.ask_as("commits", COMMIT, &of(COMMIT, &group, &NOBODY, &topic))?;
        for what in ["once", "once more"] {
            session.ask_as(what, version, &delete(&group, &[(&topic.name, &[0])]))?;
        }
        Ok(())
    });
    cases.add("a group that has become empty", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        let member = alone(session, &group, &[&topic.name])?;
        session.ask_as("commits", COMMIT, &of(COMMIT, &group, &member, &topic))?;
        close(session, &group, &[&member])?;
        session.ask(version, &delete(&group, &[(&topic.name, &[0, 1])]))?;
        fetched(session, &group)
    });
}

fn delete_from_living_groups(cases: &mut Cases) {
    cases.add(
        "topics that members subscribe to, and others",
        ALL,
        |session, version| {
            let topic = topic(session)?;
            let other = session.topic_with("other", &[])?;
            let group = living::group(session, version)?;
            let member = alone(session, &group, &[&topic.name])?;
            for topic in [&topic, &other] {
                session.ask_as("commits", COMMIT, &of(COMMIT, &group, &member, topic))?;
            }
            let both = [(topic.name.as_str(), &[0, 1, 7][..]), (other.name.as_str(), &[0][..])];
            session.ask_as("stable", version, &delete(&group, &both))?;
            fetched(session, &group)?;
            let second = knock(session, &group, &[&other.name], "second")?;
            session.ask_as("while it rebalances", version, &delete(&group, &both))?;
            session.ask_as("joins", JOIN, &join(&group, &member.id, &[&topic.name]))?;
            let member = joined(session, "first")?;
            session.end("second")?;
            session.ask_as("before the leader syncs", version, &delete(&group, &both))?;
            session.ask_as("syncs", SYNC, &sync(&group, &member, &[&member]))?;
            session.ask_as("two subscriptions", version, &delete(&group, &both))?;
            fetched(session, &group)?;
            close(session, &group, &[&member, &second])
        },
    );
    cases.add("a group whose subscriptions cannot be read", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        let member = enter(session, &group, &[&topic.name], "first")?;
        let mut request = join(&group, &member.id, &[]);
        request.protocols[0].metadata = Bytes::from_static(b"no subscription");
        session.ask_as("joins", JOIN, &request)?;
        let member = joined(session, "first")?;
        session.ask_as("syncs", SYNC, &sync(&group, &member, &[&member]))?;
        session.ask(version, &delete(&group, &[(&topic.name, &[0])]))?;
        close(session, &group, &[&member])
    });
    cases.add("a living group of another protocol type", ALL, |session, version| {
        let (topic, group) = topic_and_group(session, version)?;
        let member = living::of_another_kind(session, &group)?;
        session.ask(
            version,
            &delete(&group, &[(&topic.name, &[0]), ("no-such-topic", &[0])]),
        )?;
        close(session, &group, &[&member])
    });
}
