//! Links to buckets: restore points, restores and takeovers.

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{self as schema, BucketOrigin, MirrorBucket, ResourceType};
use klamm_types::Uuid;

use super::*;
use crate::record;

const URL: &str = "s3://logs/old";
const GENERATION: [u8; 16] = [5; 16];

fn bucket_link(restores: bool) -> Change {
    Change::Create(Box::new(MirrorLink {
        id: 1,
        bootstrap_servers: URL.into(),
        bucket: Some(MirrorBucket {
            generation: id_bytes(&GENERATION),
            point: "first".into(),
            point_time_ms: 10,
            pinned: restores,
            restores,
            ..MirrorBucket::default()
        }),
        ..MirrorLink::default()
    }))
}

fn setting(name: &str, value: &str) -> schema::MetadataRecord {
    record(Record::Config(schema::Config {
        resource_type: ResourceType::Broker.into(),
        resource_name: String::new(),
        name: name.into(),
        value: Some(value.into()),
    }))
}

fn to_point(point: &str, point_time_ms: i64) -> r::BucketStep {
    r::BucketStep {
        point: point.into(),
        point_time_ms,
        ..Default::default()
    }
}

impl World {
    /// Returns for each restored record whether it is accepted.
    fn bucket_step(&mut self, step: r::BucketStep) -> Result<Vec<bool>, ErrorCode> {
        let mut request = self.task();
        request.bucket_step = Some(step);
        let Reply::UpdateMirror(reply) = self.request(Request::UpdateMirror(request)) else {
            unreachable!()
        };
        assert_eq!(Image::from_snapshot(&self.image.to_snapshot()).unwrap(), self.image);
        match ErrorCode::from_code(reply.error_code as i16).unwrap() {
            ErrorCode::None => Ok(reply.restored.iter().map(|result| result.error_code == 0).collect()),
            code => Err(code),
        }
    }

    fn seal_both_partitions(&mut self) {
        self.send(self.task_step("a", SEAL)).unwrap();
        for partition in 0..2 {
            let report = self.report(partition, |report| report.seal = Some(Seal::default()));
            self.send(report).unwrap();
        }
    }
}

#[test]
fn a_later_restore_point_fences_the_seal_of_the_former() {
    let mut world = World::with_brokers(3);
    world.operate(bucket_link(false)).unwrap();
    world.discover("a").unwrap();
    world.operate(PROMOTE).unwrap();
    let seal = world.task_step("a", SEAL);
    assert_eq!(world.bucket_step(to_point("earlier", 9)).map(drop), OUTDATED);
    world.bucket_step(to_point("second", 20)).unwrap();
    assert_eq!(world.send(seal), OUTDATED);
    let restored = r::BucketStep {
        restored: vec![setting("num.partitions", "4")],
        ..Default::default()
    };
    assert_eq!(world.bucket_step(restored), Err(ErrorCode::InvalidRequest));
}

#[test]
fn a_restore_needs_an_empty_cluster_and_ends_only_when_it_is_complete() {
    assert_eq!(World::mirroring().send(alter("restore", bucket_link(true))), REFUSED);
    let mut world = World::with_brokers(3);
    world.operate(bucket_link(true)).unwrap();
    world.discover("a").unwrap();
    for change in [PROMOTE, FAILOVER, DELETE, Change::Exclude("a".into())] {
        assert_eq!(world.operate(change), REFUSED);
    }
    assert_eq!(world.bucket_step(to_point("second", 20)).map(drop), OUTDATED);
    let finish = || r::BucketStep {
        restored: vec![
            setting("num.partitions", "4"),
            setting("num.partitions", "5"),
            setting("unknown", ""),
        ],
        finish: true,
        ..Default::default()
    };
    assert_eq!(world.bucket_step(finish()).map(drop), OUTDATED);
    world.seal_both_partitions();
    let state = |image: &Image| {
        (
            image.is_restoring(),
            image
                .config(&Resource::ClusterDefaults, "num.partitions")
                .map(str::to_owned),
        )
    };
    assert_eq!(world.bucket_step(finish()), Ok(vec![true, true, false]));
    assert_eq!(state(&world.image), (true, None));
    let accept = |kind: &str| {
        Change::AcceptOmissions(r::AcceptOmissions {
            kinds: vec![kind.to_owned()],
        })
    };
    assert_eq!(world.operate(accept("everything")), Err(ErrorCode::InvalidRequest));
    world.operate(accept("replicas")).unwrap();
    world.bucket_step(finish()).unwrap();
    assert_eq!(state(&world.image), (true, None));
    world.operate(accept("acl")).unwrap();
    world.bucket_step(finish()).unwrap();
    assert_eq!(state(&world.image), (false, Some("4".to_owned())));
}

#[test]
fn inherited_objects_are_taken_over_only_after_the_promotion() {
    let generation = id_bytes(&GENERATION);
    let take_over = alter(
        "",
        Change::TakeOver(r::TakeOverOrigins {
            relocated: Vec::new(),
            generations: vec![generation.clone()],
        }),
    );
    let mut world = World::with_brokers(3);
    world.operate(bucket_link(false)).unwrap();
    assert_eq!(world.send(take_over.clone()), Err(ErrorCode::ResourceNotFound));
    let origin = BucketOrigin {
        generation,
        url: URL.into(),
        ..BucketOrigin::default()
    };
    let step = r::BucketStep {
        origins: vec![origin],
        ..Default::default()
    };
    world.bucket_step(step).unwrap();
    world.discover("a").unwrap();
    assert_eq!(world.send(take_over.clone()), REFUSED);
    world.operate(PROMOTE).unwrap();
    world.seal_both_partitions();
    world.operate(DELETE).unwrap();
    world.send(take_over).unwrap();
    assert!(world.image.bucket_origin(Uuid(GENERATION)).unwrap().taken_over);
}

#[test]
fn a_refused_pointer_leaves_no_topic_behind() {
    let mut world = World::with_brokers(3);
    world.operate(bucket_link(false)).unwrap();
    let mut request = world.task();
    request.new_topics.push(r::NewMirrorTopic {
        name: "a".into(),
        source: Some(source(1, "retention.ms", "-1")),
        topic_id: id_bytes(&[3; 16]),
        replication_factor: 1,
        inherited: vec![r::InheritedTier {
            partition: 0,
            leader_epoch: 8,
            pointer: Some(schema::TierPointer::default()),
        }],
    });
    assert_eq!(
        world.send(Request::UpdateMirror(request)),
        Err(ErrorCode::InvalidRequest)
    );
    assert!(world.image.topic_by_name("a").is_none());
}
