//! Settings: the table is valid, and values are checked, resolved and described according to it.

use std::collections::BTreeMap;

use super::*;
use crate::decide::tests::script::World;

#[test]
fn the_table_is_sound() {
    let names: Vec<&str> = TOPIC_SETTINGS.iter().map(|setting| setting.name).collect();
    let mut sorted = names.clone();
    sorted.sort_unstable();
    sorted.dedup();
    assert_eq!(names, sorted, "names are in order, for they are searched");
    for setting in TOPIC_SETTINGS {
        assert_eq!(topic_setting(setting.name), Some(setting));
        let stored = check_topic_setting(setting.name, setting.default);
        assert_eq!(
            stored.as_deref(),
            Ok(setting.default),
            "{}: the default is accepted",
            setting.name
        );
        assert!(setting.doc.ends_with('.'), "{} has a sentence", setting.name);
        if let Some(name) = setting.cluster_name {
            assert_eq!(
                check_cluster_default(name, setting.default).as_deref(),
                Ok(setting.default),
                "{name}"
            );
        }
    }
    for setting in CLUSTER_SETTINGS {
        assert_eq!(
            check_cluster_default(setting.name, setting.default).as_deref(),
            Ok(setting.default)
        );
        assert!(setting.doc.ends_with('.'), "{} has a sentence", setting.name);
    }
    assert_eq!(
        cluster_setting("min.insync.replicas").map(|setting| setting.default),
        Some("2")
    );
    assert_eq!(cluster_setting("retention.ms"), None);
}

#[test]
fn values_are_checked_and_refusals_say_why() {
    let refusal = |name: &str, value: &str| check_topic_setting(name, value).unwrap_err().to_string();
    assert_eq!(refusal("x", "1"), "there is no setting x");
    assert_eq!(
        refusal("retention.ms", "-2"),
        "retention.ms must be a number of at least -1, not \"-2\""
    );
    assert_eq!(
        refusal("segment.bytes", "1024"),
        "segment.bytes must be a number from 1048576 to 2147483647, not \"1024\""
    );
    assert_eq!(
        refusal("compression.gzip.level", "0"),
        "compression.gzip.level must be -1 or a number from 1 to 9, not \"0\""
    );
    assert_eq!(
        refusal("compression.type", "brotli"),
        "compression.type must be one of uncompressed, zstd, lz4, snappy, gzip, producer, not \"brotli\""
    );
    assert_eq!(
        refusal("cleanup.policy", "x"),
        "cleanup.policy must be a list of compact, delete, not \"x\""
    );
    assert_eq!(
        refusal("max.message.bytes", "3000000000").split(',').next(),
        Some("max.message.bytes must be a number from 0 to 2147483647")
    );
    for list in ["none", "*,0:1", "0:", "0:1:2", "-1:2"] {
        assert_eq!(
            refusal("leader.replication.throttled.replicas", list),
            format!("leader.replication.throttled.replicas must be * or a list of PARTITION:BROKER, not \"{list}\"")
        );
    }
    let stored = |name: &str, value: &str| check_topic_setting(name, value).unwrap();
    assert_eq!(stored("cleanup.policy", " compact , delete,compact "), "compact,delete");
    assert_eq!(stored("min.cleanable.dirty.ratio", "0.25"), "0.25");
    assert_eq!(stored("unclean.leader.election.enable", "TRUE"), "true");
    assert_eq!(stored("retention.ms", " 007 "), "7");
}

/// Kafka's topic settings, each with a value that Kafka accepts and that is not the default.
const TAKEN_BY_KAFKA: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("compression.gzip.level", "9"),
    ("compression.lz4.level", "17"),
    ("compression.type", "zstd"),
    ("compression.zstd.level", "22"),
    ("delete.retention.ms", "0"),
    ("errors.deadletterqueue.group.enable", "true"),
    ("file.delete.delay.ms", "0"),
    ("flush.messages", "10000"),
    ("flush.ms", "0"),
    ("follower.replication.throttled.replicas", "*"),
    ("index.interval.bytes", "0"),
    ("leader.replication.throttled.replicas", "0:1,1:2"),
    ("local.retention.bytes", "5"),
    ("local.retention.ms", "-1"),
    ("max.compaction.lag.ms", "1"),
    ("max.decompressed.message.bytes", "1"),
    ("max.message.bytes", "0"),
    ("message.timestamp.after.max.ms", "0"),
    ("message.timestamp.before.max.ms", "0"),
    ("message.timestamp.type", "LogAppendTime"),
    ("min.cleanable.dirty.ratio", "1"),
    ("min.compaction.lag.ms", "1"),
    ("min.insync.replicas", "1"),
    ("preallocate", "true"),
    ("remote.copy.lag.bytes", "1048576"),
    ("remote.copy.lag.ms", "-1"),
    ("remote.log.copy.disable", "true"),
    ("remote.log.delete.on.disable", "true"),
    ("remote.storage.enable", "false"),
    ("retention.bytes", "0"),
    ("retention.ms", "-1"),
    ("segment.bytes", "1048576"),
    ("segment.index.bytes", "4"),
    ("segment.jitter.ms", "1"),
    ("segment.ms", "1"),
    ("unclean.leader.election.enable", "true"),
];

#[test]
fn what_kafka_takes_is_taken() {
    let names: Vec<&str> = TAKEN_BY_KAFKA.iter().map(|(name, _)| *name).collect();
    let ours = TOPIC_SETTINGS.iter().map(|setting| setting.name);
    assert_eq!(
        names,
        ours.filter(|name| !name.starts_with("klamm.") && !super::is_validation_setting(name))
            .collect::<Vec<_>>()
    );
    for (name, value) in TAKEN_BY_KAFKA {
        assert_eq!(check_topic_setting(name, value).as_deref(), Ok(*value), "{name}");
    }
}

#[test]
fn unknown_names_lead_to_the_nearest() {
    let meant = |outcome: Result<String, SettingError>| match outcome {
        Err(SettingError::Unknown { nearest, .. }) => nearest,
        other => panic!("{other:?}"),
    };
    let topic = |name| meant(check_topic_setting(name, "1"));
    let cluster = |name| meant(check_cluster_default(name, "1"));
    assert_eq!(topic("retension.ms"), Some("retention.ms"));
    assert_eq!(topic("Retention_Ms"), Some("retention.ms"));
    assert_eq!(topic("durability"), Some("klamm.durability"));
    assert_eq!(topic("log.retention.ms"), Some("retention.ms"));
    assert_eq!(cluster("retention.ms"), Some("log.retention.ms"));
    assert_eq!(cluster("num_partitions"), Some("num.partitions"));
    assert_eq!(topic("no.such.key"), None);
    let text = check_topic_setting("segment.byte", "1").unwrap_err().to_string();
    assert_eq!(text, "there is no setting segment.byte; did you mean segment.bytes?");
    assert_eq!(
        meant(check_group_setting("session.timeout.ms", "1")),
        Some("share.session.timeout.ms")
    );
}

#[test]
fn only_klamm_durability_and_one_record_per_flush_decide_about_durability() {
    let mut world = World::with_brokers(1);
    world.run("create t partitions=1 rf=1 flush.messages=1");
    for setting in ["flush.messages=2", "flush.messages=9223372036854775807", "flush.ms=0"] {
        world.run(&format!("set t {setting}"));
        assert_eq!(world.image.durability("t"), Durability::Fsync, "{setting}");
    }
    world.run("set cluster klamm.durability=replicated");
    assert_eq!(world.image.durability("t"), Durability::Replicated);
    world.run("set t flush.messages=1");
    assert_eq!(world.image.durability("t"), Durability::Fsync);
}

#[test]
fn values_in_effect() {
    let mut world = World::with_brokers(1);
    world.run("create t partitions=1 rf=1 retention.ms=5 compression.type=lz4");
    let config = world.image.effective_config("t");
    assert_eq!((config.retention_ms, config.compression), (5, Compression::Lz4));
    assert_eq!((config.min_insync_replicas, config.durability), (2, Durability::Fsync));
    assert_eq!(config.segment_bytes, 1_073_741_824);
    world.run("set cluster log.retention.ms=9 klamm.durability=replicated min.insync.replicas=1 num.partitions=6");
    let config = world.image.effective_config("t");
    assert_eq!(
        (config.retention_ms, config.min_insync_replicas),
        (5, 1),
        "the topic's own word counts first"
    );
    assert_eq!(config.durability, Durability::Replicated);
    assert_eq!(world.image.effective_config("other").retention_ms, 9);
    assert_eq!(world.image.cluster_config().num_partitions, 6);
    world.run("set t flush.messages=1");
    assert_eq!(
        world.image.durability("t"),
        Durability::Fsync,
        "flush.messages=1 means fsync"
    );
    world.run("set t cleanup.policy=");
    let config = world.image.effective_config("t");
    assert_eq!(
        (config.cleanup_delete, config.retention_ms, config.retention_bytes),
        (false, -1, -1)
    );
    world.run("set t cleanup.policy=compact");
    let config = world.image.effective_config("t");
    assert_eq!((config.cleanup_compact, config.retention_ms), (true, -1));
    world.run("set t cleanup.policy=delete,compact");
    let config = world.image.effective_config("t");
    assert_eq!((config.cleanup_compact, config.retention_ms), (true, 5));
}

#[test]
fn what_describe_configs_shows() {
    let mut world = World::with_brokers(1);
    world.run("create t partitions=1 rf=1 max.message.bytes=5 retention.ms=6");
    world.run("set cluster message.max.bytes=7 log.segment.bytes=2000000");
    let entries = world.image.describe_topic("t");
    let shown = |name: &str| {
        let entry = entries.iter().find(|entry| entry.name == name).unwrap();
        let synonyms = entry.synonyms.iter();
        let synonyms =
            synonyms.map(|synonym| format!("{}={}:{}", synonym.name, synonym.value, synonym.source.number()));
        format!(
            "{}:{} {}",
            entry.value,
            entry.source.number(),
            synonyms.collect::<Vec<_>>().join(" ")
        )
    };
    assert_eq!(
        shown("max.message.bytes"),
        "5:1 max.message.bytes=5:1 message.max.bytes=7:3 message.max.bytes=1048588:5"
    );
    assert_eq!(
        shown("segment.bytes"),
        "2000000:3 log.segment.bytes=2000000:3 log.segment.bytes=1073741824:5"
    );
    assert_eq!(shown("min.insync.replicas"), "2:5 min.insync.replicas=2:5");
    assert_eq!(shown("retention.ms"), "6:1 retention.ms=6:1");
    assert_eq!(shown("segment.ms"), "604800000:5 ");
    assert_eq!(shown("remote.storage.enable"), "false:5 ");
    let names: Vec<&str> = world
        .image
        .describe_cluster_defaults()
        .iter()
        .map(|entry| entry.name)
        .collect();
    assert_eq!(names, ["log.segment.bytes", "message.max.bytes"]);
    assert!(world.image.describe_cluster().len() > 30);
}

#[test]
fn contradictions_are_refused() {
    let settings = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
        pairs
            .iter()
            .map(|(name, value)| ((*name).to_string(), (*value).to_string()))
            .collect()
    };
    let both = settings(&[("flush.messages", "1"), ("klamm.durability", "replicated")]);
    let told = |settings| check_topic_settings(settings).unwrap_err().to_string();
    assert_eq!(
        told(&both),
        "flush.messages=1 contradicts klamm.durability=replicated: it means klamm.durability=fsync"
    );
    let lags = settings(&[("min.compaction.lag.ms", "10"), ("max.compaction.lag.ms", "5")]);
    assert_eq!(
        told(&lags),
        "min.compaction.lag.ms=10 contradicts max.compaction.lag.ms=5"
    );
    let agree = settings(&[("flush.messages", "1"), ("klamm.durability", "fsync")]);
    assert_eq!(check_topic_settings(&agree), Ok(()));
}

#[test]
fn streams_settings_follow_the_level_and_the_limits() {
    let old = World::at_level(crate::feature::WARMUP_LEVEL - 1).image;
    let config = old.streams_config(None);
    assert_eq!((config.warmup_replicas, config.stores_descriptions), (0, false));
    assert!(old.lacks_setting("streams.num.warmup.replicas").is_some());
    assert!(old.lacks_setting("group.streams.rack.aware.assignment.tags").is_some());
    assert!(old.lacks_setting("streams.num.standby.replicas").is_none());
    let mut world = World::with_brokers(1);
    assert_eq!(world.image.streams_config(None), StreamsConfig::default());
    world.run("set cluster group.streams.max.warmup.replicas=1 group.streams.num.standby.replicas=5");
    let config = world.image.streams_config(Some("app"));
    assert_eq!((config.warmup_replicas, config.standby_replicas), (1, 2));
    for name in ["streams.num.warmup.replicas", "streams.task.offset.interval.ms"] {
        assert!(world.image.check_streams_limits(name, "2").is_err(), "{name}");
    }
    let tags = |value| check_group_setting("streams.rack.aware.assignment.tags", value).ok();
    assert_eq!(tags("zone, cell").as_deref(), Some("zone,cell"));
    assert_eq!(["a,a", "a,,b", "a,b,c,d,e,f"].map(tags), [None, None, None]);
}
