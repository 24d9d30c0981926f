//! Topics that the source has deleted or the operator has excluded.

use super::*;
use crate::feature::SHARE_LEVEL;

fn exclude(pattern: &str) -> Change {
    Change::Exclude(pattern.into())
}

fn set_deleted(world: &mut World, deleted: bool) -> Result<(), ErrorCode> {
    world.send(world.task_step("a", Step::SetSourceDeleted(deleted)))
}

type Switch = fn(&mut World, bool) -> Result<(), ErrorCode>;

const SWITCHES: [(Switch, State); 2] = [
    (set_deleted, State::SourceDeleted),
    (
        |world, on| world.operate(exclude(if on { "a|z" } else { "" })),
        State::Excluded,
    ),
];

#[test]
fn a_left_out_topic_stops_and_resumes() {
    for (switch, state) in SWITCHES {
        let mut world = World::mirroring();
        let before = world.image.clone();
        switch(&mut world, true).unwrap();
        assert_eq!(world.mirror_state("a"), state);
        assert!(!world.image.is_copying(world.key_of_a(0)));
        assert_eq!(world.image.changes_since(&before).mirror_phases, [world.topic_id("a")]);
        for change in [PROMOTE, FAILOVER, DELETE, Change::Recopy("a".into())] {
            assert_eq!(world.operate(change), REFUSED);
        }
        switch(&mut world, false).unwrap();
        assert!(world.image.is_copying(world.key_of_a(0)));
    }
}

#[test]
fn a_left_out_topic_leaves_a_promotion_without_ending_it() {
    for (switch, state) in SWITCHES {
        let mut world = World::mirroring();
        world.discover("b").unwrap();
        world.operate(PROMOTE).unwrap();
        let late = world.task_step("a", SEAL);
        switch(&mut world, true).unwrap();
        assert_eq!(world.send(late), OUTDATED);
        world.send(world.task_step("b", SEAL)).unwrap();
        assert!(world.image.mirror_link("old").unwrap().closed);
        world.operate(FAILOVER).unwrap();
        assert_eq!(world.mirror_state("a"), state);
        world.operate(Change::Failover("a".into())).unwrap();
        assert_eq!(world.mirror_state("a"), State::Sealing);
        world.run("delete b");
        assert!(world.image.mirror_link("old").unwrap().excluded.contains("b"));
    }
}

#[test]
fn a_failed_topic_keeps_the_link_open_but_holds_up_no_other_topic() {
    let mut world = World::mirroring();
    world.discover("b").unwrap();
    set_deleted(&mut world, true).unwrap();
    world
        .send(world.task_step("a", Step::Fail("recreated".into())))
        .unwrap();
    assert_eq!(world.mirror_state("a"), State::Failed);
    world.operate(Change::PromoteAcceptingOmissions(String::new())).unwrap();
    world.discover("c").unwrap();
    for topic in ["b", "c"] {
        assert!(world.image.mirrored_topic_by_name(topic).unwrap().accepts_omissions);
        world.send(world.task_step(topic, SEAL)).unwrap();
    }
    world.operate(Change::Recopy("a".into())).unwrap();
    world.discover("a").unwrap();
    assert_eq!(world.mirror_state("a"), State::Copying);
}

#[test]
fn a_name_that_both_sides_have_deleted_is_copied_again() {
    let mut world = World::mirroring();
    set_deleted(&mut world, true).unwrap();
    world.run("delete a");
    world.discover("a").unwrap();
}

#[test]
fn excluded_and_vendors_topics_are_not_created() {
    let mut world = World::mirroring();
    world.operate(exclude("(?!a).")).unwrap();
    assert_eq!(
        [world.discover("b"), world.discover("_confluent-metrics")],
        [OUTDATED; 2]
    );
    assert_eq!(world.operate(exclude("(")), Err(ErrorCode::InvalidRegularExpression));
    assert_eq!(world.mirror_state("a"), State::Copying);
}

#[test]
fn a_cluster_with_older_nodes_refuses_what_they_would_ignore() {
    let mut world = World::at_level(SHARE_LEVEL);
    world.operate(link(1, "a|b")).unwrap();
    let excluding = Change::Create(Box::new(MirrorLink {
        bootstrap_servers: "source:9092".into(),
        exclude_pattern: "a".into(),
        ..MirrorLink::default()
    }));
    for (name, change) in [
        ("new", excluding),
        ("new", link(2, "(?!__).*")),
        ("old", exclude("a")),
        ("old", Change::PromoteAcceptingOmissions(String::new())),
    ] {
        assert_eq!(world.send(alter(name, change)), Err(ErrorCode::UnsupportedVersion));
    }
}
