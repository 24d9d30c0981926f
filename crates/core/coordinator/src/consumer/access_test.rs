//! What patterns find while there are ACLs.

use std::sync::Arc;

use klamm_metadata::Image;
use klamm_metadata::access::{AccessRules, Operation, PatternType, Permission, ResourceType};
use klamm_metadata::feature::{METADATA_LEVEL, RECORD_VERSION, SECURITY_LEVEL};
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{AccessRule, FeatureLevel, MetadataRecord};

use super::test_world::{heartbeat, join, settings};
use crate::call::{Call, ConsumerHeartbeat, Reader};
use crate::testing::{Bench, topics};
use crate::topics::Topics;

/// Rules that allow users to see topics.
fn rules(allowed: &[(&str, &str)]) -> AccessRules {
    let mut image = Image::default();
    let mut apply = |record| {
        let record = MetadataRecord {
            version: RECORD_VERSION,
            record: Some(record),
        };
        image.apply(&record).unwrap();
    };
    apply(Record::FeatureLevel(FeatureLevel {
        name: METADATA_LEVEL.to_owned(),
        level: SECURITY_LEVEL,
    }));
    for (principal, topic) in allowed {
        apply(Record::AccessRule(AccessRule {
            resource_type: ResourceType::Topic.code().into(),
            pattern_type: PatternType::Literal.code().into(),
            resource_name: (*topic).to_owned(),
            principal: (*principal).to_owned(),
            host: "*".to_owned(),
            operation: Operation::Describe.code().into(),
            permission: Permission::Allow.code().into(),
        }));
    }
    image.access().clone()
}

fn cluster(names: &[&str], allowed: &[(&str, &str)]) -> Topics {
    let described: Vec<(&str, u128, usize)> = names.iter().zip(1..).map(|(name, id)| (*name, id, 1)).collect();
    let mut topics = topics(&described);
    topics.set_access(Arc::new(rules(allowed)));
    topics
}

fn by_pattern(member: &str) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        subscribed_regex: Some(".*".to_owned()),
        subscribed_names: None,
        ..join(member, &[])
    }
}

fn beat(world: &mut Bench, principal: &str, heartbeat: ConsumerHeartbeat) {
    let reader = Reader {
        principal: principal.to_owned(),
        alias: None,
        host: [127, 0, 0, 1].into(),
        everyone_if_no_rule: false,
    };
    world.answer(Call::ConsumerHeartbeatOf(reader, Box::new(heartbeat)));
}

fn found(world: &Bench) -> Vec<&str> {
    world.group().unwrap().subscribed_topics().collect()
}

#[test]
fn a_pattern_finds_what_all_its_users_may_see() {
    let (orders, payments) = (("User:alice", "orders"), ("User:alice", "payments"));
    let mut world = Bench::new(settings(), cluster(&["audit", "orders"], &[orders, payments]));
    beat(&mut world, "User:alice", by_pattern("a"));
    assert_eq!(found(&world), ["orders"]);
    let all = ["audit", "orders", "payments", "secrets"];
    world.set_topics(cluster(&all, &[orders, payments]));
    assert_eq!(found(&world), ["orders", "payments"], "topics that came later");
    world.beat(&by_pattern("super"));
    assert_eq!(found(&world), ["orders", "payments"], "with one who may see everything");
    world.set_topics(cluster(&all, &[orders, payments, ("User:bob", "orders")]));
    beat(&mut world, "User:bob", by_pattern("b"));
    assert_eq!(found(&world), ["orders"], "with another user");
    world.set_topics(cluster(&all, &[payments, ("User:bob", "orders")]));
    assert!(found(&world).is_empty(), "a permission was withdrawn");
}

/// The log doesn't say whose members they are.
#[test]
fn after_a_failover_a_pattern_finds_nothing_new_until_a_member_is_heard() {
    let allowed = [("User:alice", "orders"), ("User:alice", "payments")];
    let mut world = Bench::new(settings(), cluster(&["orders"], &allowed));
    beat(&mut world, "User:alice", by_pattern("a"));
    let all = ["orders", "payments", "secrets"];
    world.topics = Arc::new(cluster(&all, &allowed));
    world.reload();
    world.set_topics(cluster(&all, &allowed));
    assert_eq!(found(&world), ["orders"]);
    let epoch = world.group().unwrap().members["a"].epoch;
    beat(&mut world, "User:alice", heartbeat("a", epoch));
    assert_eq!(found(&world), ["orders", "payments"]);
}
