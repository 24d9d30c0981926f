//! The life of links and mirrored topics. After every request, the image must survive a snapshot.

mod buckets;
mod left_out;
mod rules;

use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::MirrorLink;
use klamm_metadata_records::requests::alter_mirror_request::Change;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::mirror_topic_step::Step;
use klamm_metadata_records::requests::{self as r, MirrorPartitionReport as Report};
use klamm_types::{ErrorCode, NodeId, PartitionId, TopicPartition};

use super::script::World;
use crate::decide::recover_quorum;
use crate::feature::MIRROR_LEVEL;
use crate::image::{Image, Resource};
use crate::mirror::{LINKS_MAX, SOURCE_EPOCHS_MAX, Seal, SourceEpoch, State};

const SEAL: Step = Step::Seal(r::SealMirrorTopic {});
const DELETE: Change = Change::Delete(r::DeleteMirror {});
const PROMOTE: Change = Change::Promote(String::new());
const FAILOVER: Change = Change::Failover(String::new());
const OUTDATED: Result<(), ErrorCode> = Err(ErrorCode::InvalidUpdateVersion);
const REFUSED: Result<(), ErrorCode> = Err(ErrorCode::PolicyViolation);

fn link(id: u64, pattern: &str) -> Change {
    Change::Create(Box::new(MirrorLink {
        id,
        bootstrap_servers: "source:9092".into(),
        topic_pattern: pattern.into(),
        ..MirrorLink::default()
    }))
}

fn source(partitions: i32, setting: &str, value: &str) -> r::SourceTopic {
    r::SourceTopic {
        topic_id: id_bytes(&[7; 16]),
        partitions,
        configs: vec![r::TopicSetting {
            name: setting.into(),
            value: Some(value.into()),
        }],
    }
}

fn alter(name: &str, change: Change) -> Request {
    Request::AlterMirror(r::AlterMirrorRequest {
        name: name.into(),
        change: Some(change),
        ..Default::default()
    })
}

impl World {
    /// The mirror "old" copies the topic "a", which has two partitions.
    fn mirroring() -> World {
        let mut world = World::with_brokers(3);
        world.operate(link(1, "")).unwrap();
        world.discover("a").unwrap();
        world
    }

    /// Returns the first error in the reply.
    fn send(&mut self, request: Request) -> Result<(), ErrorCode> {
        let (code, results) = match self.request(request) {
            Reply::AlterMirror(reply) => (reply.error_code, Vec::new()),
            Reply::UpdateMirror(reply) => (reply.error_code, [reply.new_topics, reply.steps].concat()),
            Reply::ReportMirror(reply) => (reply.error_code, reply.partitions),
            other => panic!("{other:?}"),
        };
        assert_eq!(Image::from_snapshot(&self.image.to_snapshot()).unwrap(), self.image);
        let mut codes = results.iter().map(|result| result.error_code).chain([code]);
        codes
            .find(|&code| code != 0)
            .map_or(Ok(()), |code| Err(ErrorCode::from_code(code as i16).unwrap()))
    }

    fn operate(&mut self, change: Change) -> Result<(), ErrorCode> {
        self.send(alter("old", change))
    }

    fn task(&self) -> r::UpdateMirrorRequest {
        let broker = self.image.mirror_task_broker("old").unwrap();
        r::UpdateMirrorRequest {
            broker: broker.0,
            broker_epoch: self.image.broker(broker).unwrap().epoch.0,
            link: "old".into(),
            link_id: 1,
            ..Default::default()
        }
    }

    fn discover(&mut self, name: &str) -> Result<(), ErrorCode> {
        let mut request = self.task();
        request.new_topics.push(r::NewMirrorTopic {
            name: name.into(),
            source: Some(source(2, "retention.ms", "-1")),
            ..Default::default()
        });
        self.send(Request::UpdateMirror(request))
    }

    fn task_step(&self, topic: &str, step: Step) -> Request {
        let topic = self.image.mirrored_topic_by_name(topic).unwrap();
        let mut request = self.task();
        request.steps.push(r::MirrorTopicStep {
            topic_id: id_bytes(topic.id.as_bytes()),
            revision: topic.revision,
            step: Some(step),
        });
        Request::UpdateMirror(request)
    }

    /// A report from the current leader of a partition of "a".
    fn report(&self, partition: i32, edit: impl FnOnce(&mut Report)) -> Request {
        let state = self.partition(&format!("a-{partition}"));
        let leader = state.leader.unwrap();
        let mut report = Report {
            topic_id: id_bytes(self.topic_id("a").as_bytes()),
            partition,
            leader_epoch: state.leader_epoch.0,
            ..Report::default()
        };
        edit(&mut report);
        Request::ReportMirror(r::ReportMirrorRequest {
            broker: leader.0,
            broker_epoch: self.image.broker(leader).unwrap().epoch.0,
            partitions: vec![report],
        })
    }

    fn seal_report(&self, partition: i32) -> Request {
        self.report(partition, |report| report.seal = Some(Seal::default()))
    }

    fn failure_report(&self) -> Request {
        self.report(0, |report| report.failure = Some("diverged".into()))
    }

    fn mirror_state(&self, topic: &str) -> State {
        self.image.mirror_state(self.topic_id(topic)).unwrap()
    }

    fn key_of_a(&self, partition: i32) -> TopicPartition {
        TopicPartition {
            topic: self.topic_id("a"),
            partition: PartitionId(partition),
        }
    }

    fn refuses(&mut self, line: &str) -> bool {
        self.run(line).concat().contains("POLICY_VIOLATION")
    }
}

#[test]
fn a_topic_becomes_writable_only_after_every_current_leader_has_sealed() {
    let mut world = World::mirroring();
    assert_eq!(world.send(world.task_step("a", SEAL)), OUTDATED);
    world.operate(PROMOTE).unwrap();
    assert_eq!(world.send(world.seal_report(0)), Err(ErrorCode::InvalidRequest));
    let before = world.partition("a-0").clone();
    world.send(world.task_step("a", SEAL)).unwrap();
    let epoch = before.leader_epoch.next();
    assert_eq!(
        (world.partition("a-0").leader, world.partition("a-0").leader_epoch),
        (before.leader, epoch)
    );

    let late = world.seal_report(0);
    world.run(&format!("fence {}", before.leader.unwrap()));
    assert_eq!(world.send(late), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(
        world.image.mirrored_partition(world.key_of_a(0)).unwrap().sealing_epoch,
        Some(epoch)
    );
    world.send(world.seal_report(1)).unwrap();
    assert_eq!(world.operate(DELETE), REFUSED);
    assert!(world.refuses("grow a to=3") && world.refuses("set a retention.ms=5"));
    assert!(!world.refuses("set a min.insync.replicas=1"));

    let sealing = world.image.clone();
    world.send(world.seal_report(0)).unwrap();
    assert_eq!(world.mirror_state("a"), State::Promoted);
    assert_eq!(world.image.changes_since(&sealing).mirror_phases, [world.topic_id("a")]);
    let promoted = world.image.clone();
    for repeated in [world.seal_report(0), alter("old", PROMOTE), alter("old", FAILOVER)] {
        world.send(repeated).unwrap();
    }
    assert!(world.image.changes_since(&promoted).is_empty());
    assert!(!world.refuses("grow a to=3") && !world.refuses("set a retention.ms=5"));
    world.operate(DELETE).unwrap();
    assert_eq!(world.image.mirror_state(world.topic_id("a")), None);
}

#[test]
fn a_late_seal_step_is_refused() {
    let changes: [fn(&mut World); 4] = [
        |world| {
            world
                .send(world.task_step("a", Step::RefusePromotion("busy".into())))
                .unwrap();
            assert_eq!(world.image.mirrored_topic_by_name("a").unwrap().message, "busy");
            world.operate(PROMOTE).unwrap();
        },
        |world| {
            world
                .send(world.task_step("a", Step::Follow(source(3, "retention.ms", "1"))))
                .unwrap()
        },
        |world| world.send(world.failure_report()).unwrap(),
        |world| drop(world.run(&format!("fence {}", world.task().broker))),
    ];
    for change in changes {
        let mut world = World::mirroring();
        world.operate(PROMOTE).unwrap();
        let late = world.task_step("a", SEAL);
        change(&mut world);
        assert_eq!(world.send(late), OUTDATED);
    }
}

#[test]
fn promoting_a_whole_link_includes_late_topics_and_then_closes_it() {
    let mut world = World::mirroring();
    world.operate(Change::Failover("a".into())).unwrap();
    world.discover("b").unwrap();
    assert_eq!(world.mirror_state("b"), State::Copying);
    world.operate(PROMOTE).unwrap();
    world.discover("c").unwrap();
    for topic in ["b", "c"] {
        assert!(world.image.mirror_claiming("d").is_some());
        world.send(world.task_step(topic, SEAL)).unwrap();
    }
    assert!(world.image.mirror_claiming("d").is_none());
    assert_eq!(world.discover("d"), OUTDATED);
}

#[test]
fn a_failed_topic_needs_a_fresh_copy_or_a_failover() {
    let mut world = World::mirroring();
    let recopy = || Change::Recopy("a".into());
    assert_eq!(world.operate(recopy()), REFUSED);
    world.send(world.failure_report()).unwrap();
    assert_eq!(
        [0, 1].map(|number| world.image.is_copying(world.key_of_a(number))),
        [false, true]
    );
    assert_eq!(world.operate(PROMOTE), REFUSED);

    let failed = world.topic_id("a");
    world.operate(recopy()).unwrap();
    world.discover("a").unwrap();
    assert_ne!(world.topic_id("a"), failed);
    assert_eq!(world.mirror_state("a"), State::Copying);

    world.send(world.task_step("a", Step::Fail("deleted".into()))).unwrap();
    assert_eq!(world.mirror_state("a"), State::Failed);
    world.operate(Change::Failover("a".into())).unwrap();
    world.send(world.failure_report()).unwrap();
    assert_eq!(world.mirror_state("a"), State::Sealing);
    assert_eq!(world.operate(recopy()), REFUSED);
}

#[test]
fn a_link_leaves_deleted_local_and_internal_topics_alone() {
    let mut world = World::mirroring();
    world.run("create local");
    assert_eq!(world.discover("local"), Err(ErrorCode::TopicAlreadyExists));
    assert_eq!(world.discover("__consumer_offsets"), OUTDATED);
    world.run("delete a");
    world
        .operate(Change::Alter(r::MirrorSettings {
            rate: Some(5),
            topic_pattern: Some("a".into()),
        }))
        .unwrap();
    assert_eq!(world.image.mirror_link("old").unwrap().rate, 5);
    assert_eq!([world.discover("a"), world.discover("b")], [OUTDATED; 2]);
    world.operate(Change::Recopy("a".into())).unwrap();
    world.discover("a").unwrap();
}

#[test]
fn partitions_and_settings_follow_the_source() {
    let mut world = World::mirroring();
    let mut follow = |source| world.send(world.task_step("a", Step::Follow(source)));
    follow(source(1, "retention.ms", "9")).unwrap();
    assert_eq!(
        follow(source(2, "min.insync.replicas", "1")),
        Err(ErrorCode::InvalidConfig)
    );
    assert_eq!(follow(source(3, "retention.ms", "x")), Err(ErrorCode::InvalidConfig));
    assert_eq!(
        follow(source(i32::MAX, "retention.ms", "1")),
        Err(ErrorCode::InvalidPartitions)
    );
    let mut recreated = source(4, "retention.ms", "1");
    recreated.topic_id = id_bytes(&[8; 16]);
    assert_eq!(follow(recreated), Err(ErrorCode::InconsistentTopicId));
    assert_eq!(world.image.topic_by_name("a").unwrap().partitions.len(), 3);
    assert_eq!(
        world.image.config(&Resource::Topic("a".into()), "retention.ms"),
        Some("9")
    );
}

#[test]
fn reported_epochs_only_advance_and_are_bounded() {
    let mut world = World::mirroring();
    let mut record = |starts: &[i64]| {
        let epochs = starts
            .iter()
            .map(|&start_offset| SourceEpoch { epoch: 1, start_offset });
        world.send(world.report(0, |report| report.source_epochs = epochs.collect()))?;
        let stored = &world.image.mirrored_partition(world.key_of_a(0)).unwrap().source_epochs;
        Ok(Vec::from_iter(stored.iter().map(|epoch| epoch.start_offset)))
    };
    assert_eq!(record(&[0, 10, 20]), Ok(vec![0, 10, 20]));
    assert_eq!(record(&[10]), Ok(vec![0, 10, 20]), "a late report");
    assert_eq!(record(&[20, 25]), Ok(vec![0, 10, 20, 25]));
    assert_eq!(record(&[30, 30]), Err(ErrorCode::InvalidRequest));
    let many: Vec<i64> = (100..).take(SOURCE_EPOCHS_MAX).collect();
    assert_eq!(record(&many), Ok(many));
}

#[test]
fn a_skip_replaces_an_epoch_whose_records_were_never_appended() {
    let mut world = World::mirroring();
    let skip = crate::mirror::Skip {
        start_offset: 8,
        end_offset: 50,
        offsets: 42,
    };
    // The third report is the first one again, and arrives late.
    for (epoch, start_offset, skipped, expected) in [(4, 13, None, 4), (9, 8, Some(skip), 9), (4, 13, None, 9)] {
        let report = world.report(0, |report| {
            (report.source_epochs, report.skipped) = (vec![SourceEpoch { epoch, start_offset }], skipped);
        });
        world.send(report).unwrap();
        let stored = &world.image.mirrored_partition(world.key_of_a(0)).unwrap().source_epochs;
        assert_eq!(Vec::from_iter(stored.iter().map(|epoch| epoch.epoch)), [expected]);
    }
}

#[test]
fn a_quorum_recovery_pauses_links() {
    let mut world = World::mirroring();
    world.operate(PROMOTE).unwrap();
    world.decide(|overlay| recover_quorum(overlay, 100));
    assert_eq!(world.mirror_state("a"), State::Paused);
    assert!(!world.image.is_copying(world.key_of_a(0)));
    assert_eq!(world.operate(PROMOTE), REFUSED);
    world.operate(Change::SetPaused(false)).unwrap();
    assert_eq!(world.image.mirrored_topic_by_name("a").unwrap().message, "");
    assert_eq!(world.mirror_state("a"), State::Copying);
}

#[test]
fn the_task_stays_on_its_broker_when_others_die() {
    let mut world = World::mirroring();
    let broker = world.task().broker;
    for other in (1..=3).filter(|&other| other != broker) {
        world.run(&format!("fence {other}"));
        assert_eq!(world.image.mirror_task_broker("old"), Some(NodeId(broker)));
    }
}

#[test]
fn new_links_are_checked() {
    assert_eq!(
        World::at_level(MIRROR_LEVEL - 1).operate(link(1, "")),
        Err(ErrorCode::UnsupportedVersion)
    );
    let mut world = World::mirroring();
    world.operate(link(1, "")).unwrap();
    for (name, change, expected) in [
        ("old", link(2, ""), ErrorCode::DuplicateResource),
        ("a b", link(2, ""), ErrorCode::InvalidRequest),
        ("new", Change::Create(Box::default()), ErrorCode::InvalidRequest),
        ("new", link(2, "a)|(b"), ErrorCode::InvalidRegularExpression),
        ("new", link(2, "(a{999}){999}"), ErrorCode::InvalidRegularExpression),
        ("new", PROMOTE, ErrorCode::ResourceNotFound),
        ("old", Change::Promote("z".into()), ErrorCode::ResourceNotFound),
    ] {
        assert_eq!(world.send(alter(name, change)), Err(expected));
    }
    for number in 1..LINKS_MAX {
        world.send(alter(&number.to_string(), link(2, ""))).unwrap();
    }
    assert_eq!(world.send(alter("new", link(2, ""))), REFUSED);
}
