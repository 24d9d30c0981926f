//! DescribeLogDirs (35) and AlterReplicaLogDirs (34) on a broker with two data directories.

use anyhow::{Context, Result};
use klamm_wire::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use klamm_wire::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use klamm_wire::describe_log_dirs_request::DescribableLogDirTopic;
use klamm_wire::{AlterReplicaLogDirsRequest, ApiKey, DescribeLogDirsRequest, Tree};

use crate::batches;
use crate::cases::produce::{part, request as produce};
use crate::cases::{ALL, Cases, fetch};
use crate::cluster::{Topic, list, text};
use crate::session::Session;

/// A topic with records, and the paths of broker 1. Each system chooses a directory for the replica.
struct Placed {
    topic: Topic,
    own: String,
    other: String,
}

pub fn cases(cases: &mut Cases) {
    cases.of(ApiKey::DescribeLogDirs);
    cases.add("known and unknown partitions", ALL, |session, version| {
        let Placed { topic, .. } = placed(session, version)?;
        let unknown = session.name("unknown");
        session.ask_as("a replica", version, &description(&topic.name, &[0]))?;
        session.ask_as("twice", version, &description(&topic.name, &[0, 0]))?;
        session.ask_as("unknown partitions", version, &description(&topic.name, &[9, -1]))?;
        session.ask_as("no partition", version, &description(&topic.name, &[]))?;
        session.ask_as("an unknown topic", version, &description(&unknown, &[0]))?;
        let topics = Some(Vec::new());
        session.ask_as(
            "no topic",
            version,
            &DescribeLogDirsRequest {
                topics,
                ..Default::default()
            },
        )
    });
    cases.of(ApiKey::AlterReplicaLogDirs).add_all(&[moves, wrong_moves]);
}

fn moves(cases: &mut Cases) {
    cases.add("there and back", ALL, |session, version| {
        let Placed { topic, own, other } = placed(session, version)?;
        let described = description(&topic.name, &[0]);
        for target in [&own, &other, &own] {
            session.ask_as("move", version, &alteration(target, &topic.name, &[0]))?;
            session.ask_until_as("afterwards", 4, &described, |tree| holders(tree) == [target.as_str()])?;
        }
        let records = fetch::request(vec![fetch::of(&topic, vec![fetch::at(0, 0)])]);
        session.ask_as("the records", 12, &records)
    });
}

fn wrong_moves(cases: &mut Cases) {
    cases.add("wrong paths", ALL, |session, version| {
        let Placed { topic, own, .. } = placed(session, version)?;
        for (what, path) in [
            ("unknown", "/no/such/directory"),
            ("relative", "data"),
            ("empty", ""),
            ("inside a directory", &format!("{own}/inside")),
        ] {
            session.ask_as(what, version, &alteration(path, &topic.name, &[0]))?;
        }
        Ok(())
    });
    cases.add("wrong replicas", ALL, |session, version| {
        let Placed { topic, other, .. } = placed(session, version)?;
        let (unknown, elsewhere) = (session.name("unknown"), session.name("elsewhere"));
        let on_broker_2 = CreatableTopic {
            name: &elsewhere,
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![CreatableReplicaAssignment {
                partition_index: 0,
                broker_ids: vec![2],
            }],
            ..Default::default()
        };
        session.cluster.create(on_broker_2, 1)?;
        session.ask_as("on another broker", version, &alteration(&other, &elsewhere, &[0]))?;
        session.ask_as("an unknown partition", version, &alteration(&other, &topic.name, &[9]))?;
        session.ask_as("an unknown topic", version, &alteration(&other, &unknown, &[0]))?;
        session.ask_as("no partition", version, &alteration(&other, &topic.name, &[]))?;
        session.ask_as("nothing", version, &AlterReplicaLogDirsRequest::default())
    });
}

fn placed(session: &mut Session<'_>, version: i16) -> Result<Placed> {
    let topic = session.topic_with(version, &[])?;
    session.set_up(13, &produce(&topic, -1, vec![part(0, batches::plain(3))]))?;
    let described = session.set_up(4, &description(&topic.name, &[0]))?;
    let own = holders(&described).pop().context("no directory has the replica")?;
    let mut paths = list(&described, "results").iter().map(|result| text(result, "log_dir"));
    let other = paths.find(|path| *path != own).context("broker 1 has one directory")?;
    session.called.insert(own.clone(), "the first directory".to_owned());
    session.called.insert(other.clone(), "the other directory".to_owned());
    Ok(Placed { topic, own, other })
}

/// The directories with a copy of the described partition. A copy in progress counts too.
fn holders(described: &Tree) -> Vec<String> {
    let has_copy = |result: &&Tree| {
        let mut topics = list(result, "topics").iter();
        topics.any(|topic| !list(topic, "partitions").is_empty())
    };
    let results = list(described, "results").iter().filter(has_copy);
    results.map(|result| text(result, "log_dir")).collect()
}

fn description<'a>(topic: &'a str, partitions: &[i32]) -> DescribeLogDirsRequest<'a> {
    let partitions = partitions.to_vec();
    DescribeLogDirsRequest {
        topics: Some(vec![DescribableLogDirTopic { topic, partitions }]),
        ..Default::default()
    }
}

fn alteration<'a>(path: &'a str, name: &'a str, partitions: &[i32]) -> AlterReplicaLogDirsRequest<'a> {
    let partitions = partitions.to_vec();
    let topics = vec![AlterReplicaLogDirTopic { name, partitions }];
    AlterReplicaLogDirsRequest {
        dirs: vec![AlterReplicaLogDir { path, topics }],
    }
}
