//! Data directories, tiers and backups. The scripts tell the stories; these tests check what scripts cannot show.

use klamm_metadata_records::metadata::RestorePoint;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::update_backup_request::Update;
use klamm_metadata_records::{id_bytes, requests as r};
use klamm_types::{LeaderEpoch, NodeId, PartitionId, Timestamp};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::script::{Arguments, World, check_scripts, directory_id, outcome};
use super::{check_step, run_with_seeds};
use crate::config::TierConfig;
use crate::feature::{METADATA_LEVEL, STORAGE_LEVEL};
use crate::image::Image;

fn after(commands: &[&str]) -> World {
    let mut world = World::new();
    for command in commands {
        world.run(command);
    }
    world
}

fn send(world: &mut World, request: Request) -> String {
    outcome(&world.request(request)).concat()
}

fn assert_survives_a_snapshot(image: &Image) {
    assert_eq!(Image::from_snapshot(&image.to_snapshot()).unwrap(), *image);
}

#[test]
fn disks_and_tiers() {
    check_scripts(include_str!("disks.txt"), World::trusting, World::run);
    check_scripts(include_str!("tiers.txt"), World::trusting, World::run);
}

#[test]
fn random_histories_with_several_disks_keep_the_invariants() {
    run_with_seeds(10, |seed| {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut world = after(&["boot 1 disks=a,b,c", "boot 2 disks=a,b,c", "boot 3 disks=a,b,c"]);
        world.run("create t replicas=1,2,3/2,3,1");
        world.run("create u replicas=1/2 unclean.leader.election.enable=true");
        world.run("create __consumer_offsets replicas=1,2/2,3");
        world.run("create __klamm_group_history replicas=1,2/2,3");
        for step in 0..300 {
            let (command, before) = (disk_command(random, &world), world.image.clone());
            let lines = world.run(&command);
            let story = format!("seed {seed} step {step}: {command} -> {lines:?}");
            check_step(&before, &world.image, &story);
            for (key, broker, target) in world.image.directory_targets() {
                let state = world.image.partition(key.topic, key.partition).unwrap();
                let directory = world.image.broker(broker).unwrap().directory(target.directory);
                assert!(directory.is_some_and(|directory| !directory.offline), "{story}");
                assert!(!world.image.is_replica_offline(state, broker), "{story}");
                assert_ne!(state.directory_of(broker), Some(target.directory), "{story}");
            }
        }
        assert_survives_a_snapshot(&world.image);
    });
}

fn disk_command(random: &mut StdRng, world: &World) -> String {
    let mut pick = |words: &[&'static str]| *words.choose(random).unwrap();
    let (broker, disk) = (pick(&["1", "2", "3"]), pick(&["a", "b", "c"]));
    let place = pick(&[
        "t-0",
        "t-1",
        "u-0",
        "u-1",
        "__consumer_offsets-0",
        "__klamm_group_history-0",
    ]);
    let disks = pick(&["a,b,c", "a,b,c", "a,b offline=c", "a,c", "a,B,c", "a"]);
    let target = pick(&["1,2", "2,3", "3", "3,1,2", "cancel"]);
    match random.random_range(0..14) {
        0 | 1 => format!("boot {broker} disks={disks} crashed={disk} found={place}@{disk}:0:5"),
        2 => format!("fence {broker}"),
        3 => format!("break {broker} {disk}"),
        4 => format!("fill {broker} disks={disk}"),
        5 | 6 => format!("target {broker} {place} {disk}"),
        7 | 8 => format!("commit {broker} {place} {disk}"),
        9 => format!("move {place}={target}"),
        10 => format!("operator {place} leader={broker}"),
        _ => super::alter(random, &world.image, place, world.partition(place)),
    }
}

#[test]
fn a_late_commit_cannot_finish_a_later_move() {
    let mut world = after(&[
        "boot 1 disks=a,b",
        "set broker:1 cordoned.log.dirs=/b",
        "create t replicas=1",
    ]);
    world.run("set broker:1 cordoned.log.dirs=");
    world.run("target 1 t-0 b");
    let late = r::CommitDirectoriesRequest {
        broker: 1,
        broker_epoch: 1,
        moves: vec![world.directory_move(1, "t-0", "b")],
    };
    let before = world.image.clone();
    world.run("target 1 t-0 a");
    world.run("target 1 t-0 b");
    let delta = world.image.changes_since(&before);
    assert_eq!(delta.directory_targets, [(world.key("t-0"), NodeId(1))]);
    assert_eq!(
        send(&mut world, Request::CommitDirectories(late)),
        "INVALID_UPDATE_VERSION"
    );
    assert_eq!(world.run("where t"), ["1a>b"]);
}

#[test]
fn the_cordon_of_a_removed_directory_does_not_pass_to_the_last_one() {
    let mut world = after(&[
        "boot 1 disks=a,b",
        "set broker:1 cordoned.log.dirs=/b",
        "boot 1 disks=a",
    ]);
    assert!(!world.image.is_cordoned(NodeId(1)));
    assert!(world.image.broker(NodeId(1)).unwrap().directory_states.is_empty());
    world.run("set broker:1 cordoned.log.dirs=/anything");
    assert!(world.image.is_cordoned(NodeId(1)));
}

#[test]
fn a_registration_from_before_the_upgrade_is_completed() {
    let mut world = World::at_level(STORAGE_LEVEL - 1);
    assert!(world.run("boot 1 disks=a,b bucket").is_empty());
    let broker = |world: &World| world.image.broker(NodeId(1)).unwrap().clone();
    assert_eq!(
        (broker(&world).directory_states.len(), broker(&world).bucket_url),
        (0, None)
    );
    let directories = [(0, "/a"), (1, "/b")].map(|(number, path)| r::DirectoryPath {
        directory_id: id_bytes(directory_id(1, number).as_bytes()),
        path: path.to_owned(),
    });
    let report = Request::ReportStorage(r::ReportStorageRequest {
        broker: 1,
        broker_epoch: 1,
        directories: directories.into(),
        bucket_url: Some("s3://logs/a".to_owned()),
    });
    assert_eq!(send(&mut world, report.clone()), "UNSUPPORTED_VERSION");
    assert_eq!(world.run("create t remote.storage.enable=true"), ["INVALID_CONFIG"]);
    world.request(Request::UpdateFeatures(r::UpdateFeaturesRequest {
        updates: vec![r::FeatureUpdate {
            name: METADATA_LEVEL.to_owned(),
            max_level: STORAGE_LEVEL,
            upgrade_type: r::UpgradeType::Upgrade.into(),
        }],
        ..Default::default()
    }));
    assert_eq!(send(&mut world, report), "");
    assert_eq!(broker(&world).directory_at("/b").unwrap().id, directory_id(1, 1));
    assert!(world.image.lacks_bucket().is_none() && world.image.generation().is_some());
}

#[test]
fn local_limits_and_lags_are_checked_against_the_total() {
    let mut world = after(&["boot 1 disks=a bucket", "set cluster log.retention.ms=1000"]);
    let cases = [
        ("local.retention.ms=1000", true),
        ("local.retention.ms=1001", false),
        ("local.retention.ms=-1", false),
        ("local.retention.ms=-1 retention.ms=-1", true),
        ("local.retention.bytes=5", true),
        ("local.retention.bytes=5 retention.bytes=4", false),
        ("local.retention.bytes=-1 retention.bytes=4", false),
        ("remote.copy.lag.ms=1000", true),
        ("remote.copy.lag.ms=1000 local.retention.ms=999", false),
        ("remote.copy.lag.bytes=6 local.retention.bytes=5", false),
        ("remote.log.copy.disable=true local.retention.ms=1000", true),
        ("remote.log.copy.disable=true local.retention.ms=999", false),
        ("cleanup.policy=", true),
    ];
    for (number, (settings, is_valid)) in cases.into_iter().enumerate() {
        let lines = world.run(&format!(
            "create t{number} replicas=1 remote.storage.enable=true {settings}"
        ));
        assert_eq!(lines != ["INVALID_CONFIG"], is_valid, "{settings}");
        assert_ne!(
            world.run(&format!("create u{number} replicas=1 {settings}")),
            ["INVALID_CONFIG"]
        );
    }
    let expected = TierConfig {
        copy_enabled: true,
        local_retention_ms: 1000,
        local_retention_bytes: 5,
        copy_lag_ms: 0,
        copy_lag_bytes: 5,
    };
    assert_eq!(world.image.effective_config("t4").tier, Some(expected));
    assert_eq!(world.image.tier_config("t10").unwrap().local_retention_ms, -1);
    assert_eq!(world.image.tier_config("u4"), None);
}

#[test]
fn a_pointer_changes_no_partition_and_needs_the_current_generation() {
    let mut world = after(&[
        "boot 1 disks=a bucket",
        "create t replicas=1 remote.storage.enable=true",
    ]);
    let before = world.image.clone();
    world.run("upload 1 t-0 end=100");
    let delta = world.image.changes_since(&before);
    assert_eq!((delta.pointers, delta.partitions), (vec![world.key("t-0")], vec![]));
    for key in ["first", "second"] {
        let reply = world.request(Request::ClaimBucket(r::ClaimBucketRequest { key: key.to_owned() }));
        assert!(matches!(reply, Reply::ClaimBucket(reply) if reply.key == "first"));
    }
    let old = before.generation().unwrap().id;
    world.run("recover");
    world.run("boot 1 disks=a bucket found=t-0@a:0:500");
    let new = world.image.generation().unwrap();
    assert_eq!((new.id == old, new.parent(), &*new.claim), (false, Some(old), "first"));
    let mut request = world.upload(1, "t-0", &Arguments::parse("end=200"));
    request.generation = id_bytes(&old.0);
    assert_eq!(
        send(&mut world, Request::CommitTierPointers(request)),
        "INCONSISTENT_CLUSTER_ID"
    );
    assert_survives_a_snapshot(&world.image);
}

#[test]
fn a_purge_outlives_its_topic_until_the_latest_one_is_finished() {
    let mut world = after(&[
        "boot 1 disks=a bucket",
        "create t replicas=1 remote.storage.enable=true",
    ]);
    let topic = world.topic_id("t");
    let covers = |world: &World, epoch| {
        let purge = world.image.tier_purge(topic);
        purge.is_some_and(|purge| purge.covers(PartitionId(0), LeaderEpoch(epoch)))
    };
    let finish = |world: &World| {
        Request::FinishTierPurge(r::FinishTierPurgeRequest {
            broker: 1,
            broker_epoch: 1,
            topic_id: id_bytes(topic.as_bytes()),
            id: world.image.tier_purge(topic).unwrap().id,
        })
    };
    world.run("set t remote.storage.enable=false remote.log.delete.on.disable=true");
    let outdated = finish(&world);
    world.run("set cluster klamm.deleted.topic.retention.ms=60000");
    world.run("set t remote.storage.enable=true");
    world.run("upload 1 t-0 end=100");
    world.run("delete t");
    assert!(
        covers(&world, 0) && !covers(&world, 1),
        "the topic can still be restored"
    );
    world.now = Timestamp(61_000);
    world.decide(crate::decide::purge_expired);
    world.request(outdated);
    assert!(covers(&world, 1) && world.image.topic(topic).is_none());
    assert_eq!(world.image.tier_purge(topic).unwrap().name, "t");
    assert_eq!(world.image.purge_broker(topic), Some(NodeId(1)));
    assert_survives_a_snapshot(&world.image);
    world.request(finish(&world));
    assert_eq!(world.image.tier_purges().len(), 0);
}

#[test]
fn only_a_purge_after_the_recovery_rules_out_a_missed_tier() {
    for recovered_at in [Timestamp(2_000), Timestamp(90_000)] {
        let mut world = after(&[
            "boot 1 disks=a bucket",
            "create t replicas=1 remote.storage.enable=true",
        ]);
        let topic = world.topic_id("t");
        let disable = "set t remote.storage.enable=false remote.log.delete.on.disable=true";
        world.now = Timestamp(60_000);
        world.run(disable);
        world.now = recovered_at;
        world.run("recover");
        assert!(world.image.may_have_missed_tier(topic), "{recovered_at:?}");
        world.now = Timestamp(100_000);
        world.run("set t remote.storage.enable=true");
        world.run(disable);
        assert!(!world.image.may_have_missed_tier(topic), "{recovered_at:?}");
    }
}

#[test]
fn a_partition_that_is_added_during_the_recovery_hold_adopts_its_former_tier() {
    let world = after(&[
        "boot 1 disks=a bucket",
        "create t replicas=1 remote.storage.enable=true",
        "recover",
        "boot 1 disks=a bucket",
        "grow t to=2",
        "set cluster klamm.recovery.hold=false",
        "grow t to=3",
    ]);
    let keys = world.overlay().partitions_where(|_, _| true);
    let adopts = Vec::from_iter(keys.iter().map(|&key| world.image.awaits_adoption(key)));
    assert_eq!(adopts, [true, true, false]);
    let [old, again, new] = ["t-0", "t-1", "t-2"].map(|name| world.partition(name).leader_epoch.0);
    assert!(again >= old && old > 0 && new == 0, "{old}, {again}, {new}");
}

#[test]
fn only_the_latest_round_commits_a_restore_point() {
    let mut world = after(&["boot 1 disks=a bucket"]);
    let update = |world: &mut World, broker, update| {
        let update = Some(update);
        send(world, Request::UpdateBackup(r::UpdateBackupRequest { broker, update }))
    };
    let point = |round, time_ms| {
        Update::Commit(RestorePoint {
            round,
            time_ms,
            key: format!("point-{round}"),
            ..RestorePoint::default()
        })
    };
    let loss = |world: &World| world.image.backup_loss_ms(Timestamp(10_000));
    assert_eq!(update(&mut world, 1, Update::BeginRound(1)), "POLICY_VIOLATION");
    assert_eq!(loss(&world), None);
    world.run("set cluster klamm.backup.max.loss.ms=5000");
    world.run("set cluster replace num.partitions=2");
    assert_eq!(loss(&world), Some(9_000), "the loss grows before any round");
    for _ in 0..2 {
        assert_eq!(update(&mut world, 1, Update::BeginRound(1)), "");
        assert!(!world.log.last().unwrap().records.is_empty(), "a round is a barrier");
    }
    assert_eq!(update(&mut world, 2, Update::BeginRound(1)), "INVALID_UPDATE_VERSION");
    assert_eq!(update(&mut world, 2, Update::BeginRound(2)), "");
    assert_eq!(update(&mut world, 1, point(1, 7_000)), "INVALID_UPDATE_VERSION");
    assert_eq!(update(&mut world, 2, point(2, 8_000)), "");
    assert_eq!(loss(&world), Some(2_000));
    let partial = RestorePoint {
        round: 3,
        time_ms: 9_000,
        key: "partial".to_owned(),
        is_partial: true,
        ..RestorePoint::default()
    };
    assert_eq!(update(&mut world, 2, Update::BeginRound(3)), "");
    assert_eq!(update(&mut world, 2, Update::Commit(partial.clone())), "");
    assert_eq!(world.image.last_restore_point(), Some(&partial));
    assert_eq!(loss(&world), Some(2_000), "only a complete point limits the loss");
    assert_survives_a_snapshot(&world.image);
    world.run("recover");
    assert_eq!(update(&mut world, 2, point(2, 8_000)), "INVALID_UPDATE_VERSION");
    assert_eq!(loss(&world), Some(9_000), "the new generation has no point");
}
