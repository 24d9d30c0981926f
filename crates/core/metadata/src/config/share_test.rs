//! Share group settings are checked, and dead-letter topics have to opt in.

use super::*;
use crate::config::{GROUP_SETTINGS, check_group_setting};
use crate::decide::tests::script::World;

#[test]
fn defaults_are_valid_and_agree_with_the_cluster_table() {
    for setting in GROUP_SETTINGS {
        assert_eq!(
            check_group_setting(setting.name, setting.default).as_deref(),
            Ok(setting.default)
        );
        let fallback = setting.fallback.and_then(cluster_setting);
        assert!(
            fallback.is_none_or(|fallback| fallback.default == setting.default),
            "{}",
            setting.name
        );
    }
}

#[test]
fn durations_are_in_iso_8601() {
    for (text, ms) in [("P1DT2H3M4.5S", 93_784_500), ("pt5m", 300_000), ("P0D", 0)] {
        assert_eq!(iso_duration(text), Some(Duration::from_millis(ms)), "{text}");
    }
    for text in [
        "",
        "P",
        "PT",
        "P1M",
        "PT-1S",
        "PT1S1M",
        "PT1.5H",
        "PT1E3S",
        "PT1Sx",
        "P999999999999D",
    ] {
        assert_eq!(iso_duration(text), None, "{text}");
    }
}

#[test]
fn a_dead_letter_topic_needs_the_prefix_and_its_own_consent() {
    for name in ["__consumer_offsets", "dlq. x"] {
        assert!(check_group_setting("errors.deadletterqueue.topic.name", name).is_err());
    }
    let mut world = World::with_brokers(1);
    for (command, expected) in [
        (
            "create other partitions=1 rf=1",
            Err(DeadLetterTopicError::Prefix("dlq.".into())),
        ),
        (
            "set cluster errors.deadletterqueue.topic.name.prefix=",
            Err(DeadLetterTopicError::Missing),
        ),
        ("create t partitions=1 rf=1", Err(DeadLetterTopicError::NotEnabled)),
        ("set t errors.deadletterqueue.group.enable=true", Ok(())),
    ] {
        world.run(command);
        assert_eq!(world.image.check_dead_letter_topic("t"), expected);
    }
}

#[test]
fn a_backoff_stays_within_the_maximums_of_its_group_and_its_cluster() {
    let mut world = World::with_brokers(1);
    for (command, expected) in [
        ("set group:g share.release.backoff.ms=3000", None),
        ("set group:g share.release.backoff.mode=fixed", Some((3, 3))),
        ("set group:g share.release.backoff.mode=exponential", Some((3, 60))),
        ("set group:g share.release.backoff.max.ms=9000", Some((3, 9))),
        ("set cluster group.share.max.release.backoff.ms=2000", Some((2, 2))),
    ] {
        world.run(command);
        let backoff = world.image.share_config("g").backoff;
        assert_eq!(backoff.map(|it| (it.first.as_secs(), it.max.as_secs())), expected);
    }
    assert!(
        world
            .image
            .check_share_limits("share.release.backoff.ms", "2001")
            .is_err()
    );
}
