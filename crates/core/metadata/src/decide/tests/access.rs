//! Users and ACLs: Kafka's errors, repeated requests, and what the limits leave out.

use klamm_metadata_records::Bytes;
use klamm_metadata_records::metadata::{AccessRule, RemoveUserScramCredential, UserScramCredential};
use klamm_metadata_records::requests as r;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;

use super::script::{World, error_name};
use crate::access::{FILTERS_MAX, ScramMechanism};
use crate::feature::{METADATA_LEVEL, SECURITY_LEVEL};

/// Makes a good message bad.
type Edit<M> = fn(&mut M);

fn credential(name: &str, mechanism: i32) -> UserScramCredential {
    let key = Bytes::from(vec![7; if mechanism == 2 { 64 } else { 32 }]);
    UserScramCredential {
        name: name.into(),
        mechanism,
        salt: Bytes::from_static(b"salt"),
        stored_key: key.clone(),
        server_key: key,
        iterations: 4096,
    }
}

fn deletion(name: &str, mechanism: i32) -> RemoveUserScramCredential {
    let name = name.into();
    RemoveUserScramCredential { name, mechanism }
}

/// Users and errors, in the reply's order.
fn alter(world: &mut World, request: r::AlterUserScramCredentialsRequest) -> Vec<(String, &'static str)> {
    match world.request(Request::AlterUserScramCredentials(request)) {
        Reply::AlterUserScramCredentials(reply) => {
            let results = reply.results.into_iter();
            results
                .map(|result| (result.user, error_name(result.error_code)))
                .collect()
        }
        other => panic!("{other:?}"),
    }
}

fn set(world: &mut World, credential: UserScramCredential) -> &'static str {
    let request = r::AlterUserScramCredentialsRequest {
        upsertions: vec![credential],
        ..Default::default()
    };
    alter(world, request)[0].1
}

fn delete(world: &mut World, deletion: RemoveUserScramCredential, again: bool) -> &'static str {
    let request = r::AlterUserScramCredentialsRequest {
        deletions: vec![deletion],
        again,
        ..Default::default()
    };
    alter(world, request)[0].1
}

#[test]
fn passwords_are_set_and_deleted() {
    let mut world = World::new();
    let users = |world: &World| -> Vec<(String, ScramMechanism)> {
        let users = world.image.users();
        users
            .map(|(name, stored)| (name.to_owned(), stored.mechanism))
            .collect()
    };
    for (name, mechanism) in [("bob", 1), ("alice", 2), ("alice", 1), ("alice", 1)] {
        assert_eq!(set(&mut world, credential(name, mechanism)), "NONE");
    }
    let (alice, bob) = ("alice".to_owned(), "bob".to_owned());
    let expected = [
        (alice.clone(), ScramMechanism::Sha256),
        (alice.clone(), ScramMechanism::Sha512),
        (bob.clone(), ScramMechanism::Sha256),
    ];
    assert_eq!(users(&world), expected);
    let stored = world.image.scram_credential("bob", ScramMechanism::Sha256).unwrap();
    assert_eq!((&stored.salt[..], &stored.stored_key[..]), (&b"salt"[..], &[7; 32][..]));

    assert_eq!(delete(&mut world, deletion("alice", 2), false), "NONE");
    assert_eq!(delete(&mut world, deletion("alice", 2), false), "RESOURCE_NOT_FOUND");
    assert_eq!(delete(&mut world, deletion("alice", 2), true), "NONE");
    assert_eq!(
        users(&world),
        [(alice, ScramMechanism::Sha256), (bob, ScramMechanism::Sha256)]
    );
}

#[test]
fn bad_passwords_get_kafkas_errors() {
    let mut world = World::new();
    let cases: &[(&str, Edit<UserScramCredential>)] = &[
        ("UNACCEPTABLE_CREDENTIAL", |asked| asked.name.clear()),
        ("UNSUPPORTED_SASL_MECHANISM", |asked| asked.mechanism = 3),
        ("UNACCEPTABLE_CREDENTIAL", |asked| asked.iterations = 4095),
        ("UNACCEPTABLE_CREDENTIAL", |asked| asked.iterations = 16_385),
        ("UNACCEPTABLE_CREDENTIAL", |asked| asked.name = "u".repeat(1001)),
        ("UNACCEPTABLE_CREDENTIAL", |asked| asked.stored_key.clear()),
        ("UNACCEPTABLE_CREDENTIAL", |asked| asked.mechanism = 2),
        ("NONE", |asked| asked.iterations = 16_384),
    ];
    for (number, (expected, edit)) in cases.iter().enumerate() {
        let mut asked = credential("alice", 1);
        edit(&mut asked);
        assert_eq!(set(&mut world, asked), *expected, "case {number}");
    }
    for (expected, asked) in [
        ("UNACCEPTABLE_CREDENTIAL", deletion("", 1)),
        ("UNSUPPORTED_SASL_MECHANISM", deletion("alice", 0)),
    ] {
        assert_eq!(delete(&mut world, asked, false), expected);
    }
}

#[test]
fn a_user_is_changed_once_in_a_request() {
    let mut world = World::new();
    set(&mut world, credential("twice", 1));
    let request = r::AlterUserScramCredentialsRequest {
        deletions: vec![deletion("twice", 1), deletion("missing", 1)],
        upsertions: vec![
            credential("twice", 1),
            credential("new", 1),
            credential("missing", 1),
            credential("both", 1),
            credential("both", 2),
        ],
        again: false,
    };
    let expected = [
        ("both", "DUPLICATE_RESOURCE"),
        ("missing", "RESOURCE_NOT_FOUND"),
        ("new", "NONE"),
        ("twice", "DUPLICATE_RESOURCE"),
    ];
    assert_eq!(
        alter(&mut world, request),
        expected.map(|(user, code)| (user.to_owned(), code))
    );
    let names: Vec<&str> = world.image.users().map(|(name, _)| name).collect();
    assert_eq!(names, ["new", "twice"]);
}

/// Alice may do everything with the topic.
fn rule(topic: &str) -> AccessRule {
    AccessRule {
        resource_type: 2,
        pattern_type: 3,
        resource_name: topic.into(),
        principal: "User:alice".into(),
        host: "*".into(),
        operation: 2,
        permission: 3,
    }
}

fn create(world: &mut World, rules: Vec<AccessRule>) -> Vec<(&'static str, String)> {
    match world.request(Request::CreateAccessRules(r::CreateAccessRulesRequest { rules })) {
        Reply::CreateAccessRules(reply) => {
            let results = reply.results.into_iter();
            results
                .map(|result| (error_name(result.error_code), result.error_message))
                .collect()
        }
        other => panic!("{other:?}"),
    }
}

fn delete_rules(world: &mut World, filters: Vec<r::AccessRuleFilter>) -> Vec<r::DeletedAccessRules> {
    match world.request(Request::DeleteAccessRules(r::DeleteAccessRulesRequest { filters })) {
        Reply::DeleteAccessRules(reply) => reply.results,
        other => panic!("{other:?}"),
    }
}

/// Finds the rules about a topic, or all rules.
fn filter(topic: Option<&str>) -> r::AccessRuleFilter {
    r::AccessRuleFilter {
        resource_type: 1,
        pattern_type: 1,
        resource_name: topic.map(str::to_owned),
        operation: 1,
        permission: 1,
        ..Default::default()
    }
}

#[test]
fn invalid_rules_get_kafkas_errors() {
    let mut world = World::new();
    let cases: &[(&str, Edit<AccessRule>)] = &[
        ("Invalid resourceType ANY", |rule| rule.resource_type = 1),
        ("Invalid resourceType UNKNOWN", |rule| rule.resource_type = 8),
        ("Invalid patternType MATCH", |rule| rule.pattern_type = 2),
        ("Invalid operation ANY", |rule| rule.operation = 1),
        ("Invalid permissionType ANY", |rule| rule.permission = 1),
        ("Invalid empty resource name", |rule| rule.resource_name.clear()),
        (
            "The only valid name for the CLUSTER resource is kafka-cluster",
            |rule| {
                rule.resource_type = 4;
            },
        ),
        ("Could not parse principal from `alice`", |rule| {
            rule.principal = "alice".into()
        }),
        ("a name has more than 1000 bytes", |rule| rule.host = "h".repeat(1001)),
    ];
    for (expected, edit) in cases {
        let mut asked = rule("t");
        edit(&mut asked);
        let results = create(&mut world, vec![asked, rule("good")]);
        let (code, text) = &results[0];
        assert!(
            *code == "INVALID_REQUEST" && text.starts_with(expected),
            "{code} {text}"
        );
        assert_eq!(results[1].0, "NONE", "a rule that exists is no error");
    }
    assert_eq!(world.image.access().len(), 1);
}

#[test]
fn a_deleted_rule_is_told_once() {
    let mut world = World::new();
    create(&mut world, vec![rule("a"), rule("b"), rule("a"), rule("c")]);
    let mut unknown = filter(None);
    unknown.operation = 99;
    let results = delete_rules(&mut world, vec![filter(Some("b")), unknown, filter(None), filter(None)]);
    let told: Vec<_> = results
        .iter()
        .map(|result| (error_name(result.error_code), &result.rules[..]))
        .collect();
    let expected: [(&str, &[AccessRule]); 4] = [
        ("NONE", &[rule("b")]),
        ("INVALID_REQUEST", &[]),
        ("NONE", &[rule("a"), rule("c")]),
        ("NONE", &[]),
    ];
    assert_eq!(told, expected);
    assert!(world.image.access().is_empty());
    let too_many = delete_rules(&mut world, vec![filter(None); FILTERS_MAX + 1]);
    let codes: Vec<_> = too_many.iter().map(|result| error_name(result.error_code)).collect();
    assert!(codes[..FILTERS_MAX].iter().all(|code| *code == "NONE"));
    assert_eq!(codes[FILTERS_MAX], "INVALID_REQUEST");
}

/// The quorum takes entries of up to 2 MiB.
#[test]
fn neither_rules_nor_entries_grow_without_limit() {
    let mut world = World::new();
    let long = |number: usize| rule(&format!("{number:0>900}"));
    let results = create(&mut world, (0..3000).map(long).collect());
    let created = results.iter().take_while(|(code, _)| *code == "NONE").count();
    assert!(results[created..].iter().all(|(code, _)| *code == "POLICY_VIOLATION"));
    assert_eq!(world.image.access().len(), created);
    let size = klamm_metadata_records::Message::encoded_len(world.log.last().unwrap());
    assert!((1_500_000..2_000_000).contains(&size), "{size}");

    // They can be deleted again, if not all at once.
    create(&mut world, (created..created + 100).map(long).collect());
    let results = delete_rules(&mut world, vec![filter(None), filter(Some(&long(0).resource_name))]);
    let told: Vec<_> = results
        .iter()
        .map(|result| (error_name(result.error_code), result.rules.len()))
        .collect();
    assert_eq!(told, [("POLICY_VIOLATION", 0), ("NONE", 1)]);

    let mut world = World::new();
    let short = |number: usize| rule(&number.to_string());
    let results = create(&mut world, (0..10_001).map(short).collect());
    let created = results.iter().take_while(|(code, _)| *code == "NONE").count();
    assert_eq!((created, results[10_000].0), (10_000, "POLICY_VIOLATION"));
    assert_eq!(delete_rules(&mut world, vec![filter(None)])[0].rules.len(), 10_000);
}

#[test]
fn users_and_rules_need_their_metadata_level() {
    let mut world = World::at_level(SECURITY_LEVEL - 1);
    assert_eq!(set(&mut world, credential("alice", 1)), "UNSUPPORTED_VERSION");
    assert_eq!(delete(&mut world, deletion("alice", 1), false), "UNSUPPORTED_VERSION");
    let (code, text) = create(&mut world, vec![rule("t")]).remove(0);
    assert!(
        code == "UNSUPPORTED_VERSION" && text.contains("`klamm cluster upgrade`"),
        "{code} {text}"
    );
    let results = delete_rules(&mut world, vec![filter(None)]);
    assert_eq!(error_name(results[0].error_code), "UNSUPPORTED_VERSION");

    let update = r::FeatureUpdate {
        name: METADATA_LEVEL.into(),
        max_level: SECURITY_LEVEL,
        upgrade_type: r::UpgradeType::Upgrade.into(),
    };
    world.request(Request::UpdateFeatures(r::UpdateFeaturesRequest {
        updates: vec![update],
        ..Default::default()
    }));
    assert_eq!(set(&mut world, credential("alice", 1)), "NONE");
    assert_eq!(create(&mut world, vec![rule("t")])[0].0, "NONE");
}
