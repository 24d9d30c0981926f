//! Decisions over sorted rules, compared with a walk over all rules.

use std::collections::BTreeSet;
use std::net::IpAddr;

use klamm_metadata_records::requests::AccessRuleFilter;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;

const NAMES: &[&str] = &["*", "a", "ab", "abc", "b", "ä", "äb", "é"];
/// The same names, and for each a longer one that only prefixes are about.
const ASKED: &[&str] = &[
    "*", "*z", "a", "az", "ab", "abz", "abc", "abcz", "b", "bz", "ä", "äz", "äb", "äbz", "é", "éz", "z",
];
const HOSTS: &[&str] = &["*", "10.0.0.1", "10.0.0.2", "::1", "0:0:0:0:0:0:0:1"];
const OPERATIONS: &[Operation] = &[
    Operation::Read,
    Operation::Describe,
    Operation::AlterConfigs,
    Operation::DescribeConfigs,
];
const ASKERS: &[(&str, &str)] = &[
    ("User:alice", "10.0.0.1"),
    ("User:alice", "::1"),
    ("User:bob", "::ffff:10.0.0.2"),
];

fn asker((principal, host): (&'static str, &str)) -> Asker<'static> {
    let host = host.parse().unwrap();
    Asker {
        principal,
        alias: None,
        host,
    }
}

fn rule() -> impl Strategy<Value = AccessRule<'static>> {
    let pattern = (
        select(&[ResourceType::Topic, ResourceType::Group][..]),
        select(PatternType::ALL),
        select(NAMES),
    );
    let who = (select(&["User:alice", "User:bob", "User:*"][..]), select(HOSTS));
    let what = (proptest::option::of(select(OPERATIONS)), select(Permission::ALL));
    (pattern, who, what).prop_map(
        |((resource_type, pattern_type, resource_name), (principal, host), what)| AccessRule {
            resource_type,
            pattern_type,
            resource_name,
            principal,
            host,
            operation: what.0,
            permission: what.1,
        },
    )
}

fn is_about(rule: &AccessRule<'_>, name: &str) -> bool {
    match rule.pattern_type {
        PatternType::Literal => rule.resource_name == name || rule.resource_name == "*",
        PatternType::Prefixed => name.starts_with(rule.resource_name),
    }
}

fn concerns(rule: &AccessRule<'_>, asker: Asker<'_>, operation: Operation) -> bool {
    let is_allowed_by = match operation {
        Operation::Describe => vec![Operation::Read, Operation::Write, Operation::Delete, Operation::Alter],
        Operation::DescribeConfigs => vec![Operation::AlterConfigs],
        _ => vec![],
    };
    let implies = |given: Operation| rule.permission == Permission::Allow && is_allowed_by.contains(&given);
    let host = rule.host.parse().map(|host: IpAddr| host == asker.host.to_canonical());
    (rule.principal == asker.principal || rule.principal == "User:*")
        && host.unwrap_or(rule.host == "*")
        && rule.operation.is_none_or(|given| given == operation || implies(given))
}

/// The verdict by Kafka's rules, the slow way.
fn walk(rules: &BTreeSet<AccessRule<'_>>, asker: Asker<'_>, operation: Operation, name: &str) -> Verdict {
    let of_topics = rules.iter().filter(|rule| rule.resource_type == ResourceType::Topic);
    let about: Vec<_> = of_topics.filter(|rule| is_about(rule, name)).collect();
    let concerning = about.iter().filter(|rule| concerns(rule, asker, operation));
    match concerning.map(|rule| rule.permission).min() {
        Some(Permission::Deny) => Verdict::Denied,
        Some(Permission::Allow) => Verdict::Allowed,
        None if about.is_empty() => Verdict::NoRule,
        None => Verdict::Denied,
    }
}

proptest! {
    #[test]
    fn a_decision_is_that_of_a_walk_over_all_rules(changes in proptest::collection::vec((any::<bool>(), rule()), 0..40)) {
        let (mut rules, mut model) = (AccessRules::default(), BTreeSet::new());
        for (keeps, rule) in changes {
            prop_assert_eq!(rules.insert(rule).is_ok(), model.insert(rule));
            if !keeps {
                prop_assert_eq!(rules.remove(rule).is_ok(), model.remove(&rule));
                prop_assert!(rules.remove(rule).is_err());
            }
        }
        prop_assert_eq!(rules.iter().collect::<Vec<_>>(), model.iter().copied().collect::<Vec<_>>());
        prop_assert_eq!((rules.len(), rules.is_empty()), (model.len(), model.is_empty()));
        for (&who, &operation) in ASKERS.iter().flat_map(|who| OPERATIONS.iter().map(move |operation| (who, operation))) {
            let asker = asker(who);
            let walked: Vec<Verdict> = ASKED.iter().map(|name| walk(&model, asker, operation, name)).collect();
            for (name, &verdict) in ASKED.iter().zip(&walked) {
                let decided = rules.decide(asker, operation, ResourceType::Topic, name);
                prop_assert_eq!(decided, verdict, "{:?} {:?} {}", asker, operation, name);
            }
            let any = if walked.contains(&Verdict::Allowed) {
                Verdict::Allowed
            } else {
                walk(&model, asker, operation, "z")
            };
            prop_assert_eq!(rules.decide_any(asker, operation, ResourceType::Topic), any, "{:?} {:?}", asker, operation);
        }
    }
}

/// The patterns that a filter finds.
fn found(rules: &AccessRules, filter: AccessRuleFilter) -> Result<Vec<String>, &'static str> {
    let names = rules.matching(&filter)?.map(|rule| {
        let kind = if rule.pattern_type == PatternType::Prefixed {
            "…"
        } else {
            ""
        };
        format!("{}{kind}", rule.resource_name)
    });
    Ok(names.collect())
}

#[test]
fn filters_find_what_kafka_finds() {
    let mut rules = AccessRules::default();
    for (pattern_type, resource_name) in [
        (PatternType::Literal, "*"),
        (PatternType::Literal, "ab"),
        (PatternType::Prefixed, "a"),
        (PatternType::Prefixed, "b"),
    ] {
        let rule = AccessRule {
            resource_type: ResourceType::Topic,
            pattern_type,
            resource_name,
            principal: "User:alice",
            host: "*",
            operation: None,
            permission: Permission::Allow,
        };
        rules.insert(rule).unwrap();
    }
    let with = |edit: fn(&mut AccessRuleFilter)| {
        let mut filter = AccessRuleFilter {
            resource_type: 1,
            pattern_type: 1,
            operation: 1,
            permission: 1,
            ..Default::default()
        };
        edit(&mut filter);
        filter
    };
    let named = |pattern_type, name: &str| AccessRuleFilter {
        pattern_type,
        resource_name: Some(name.to_owned()),
        ..with(|_| ())
    };
    let all = ["*", "ab", "a…", "b…"];
    let cases: &[(AccessRuleFilter, &[&str])] = &[
        (with(|_| ()), &all),
        (named(1, "a"), &["a…"]),
        (named(1, "ab"), &["ab"]),
        (named(2, "ab"), &["*", "ab", "a…"]),
        (named(3, "ab"), &["ab"]),
        (named(4, "ab"), &[]),
        (named(4, "a"), &["a…"]),
        (with(|filter| filter.pattern_type = 2), &all),
        (with(|filter| filter.pattern_type = 4), &["a…", "b…"]),
        (with(|filter| filter.resource_type = 2), &all),
        (with(|filter| filter.resource_type = 3), &[]),
        (with(|filter| filter.operation = 2), &all),
        (with(|filter| filter.operation = 3), &[]),
        (with(|filter| filter.permission = 2), &[]),
        (with(|filter| filter.permission = 3), &all),
        (with(|filter| filter.principal = Some("User:bob".into())), &[]),
        (with(|filter| filter.host = Some("*".into())), &all),
    ];
    for (filter, expected) in cases {
        assert_eq!(found(&rules, filter.clone()).unwrap(), *expected, "{filter:?}");
    }
    for filter in [
        with(|filter| filter.resource_type = 8),
        with(|filter| filter.pattern_type = 0),
        with(|filter| filter.operation = 16),
        with(|filter| filter.permission = 4),
    ] {
        assert!(found(&rules, filter.clone()).is_err(), "{filter:?}");
    }
}

proptest! {
    #[test]
    fn every_permission_that_a_rename_adds_is_found(
        list in proptest::collection::btree_set(rule(), 0..8),
        names in [select(ASKED), select(ASKED)],
        no_rule in select(&[Verdict::Allowed, Verdict::Denied][..]),
    ) {
        let mut rules = AccessRules::default();
        for rule in list {
            rules.insert(rule).unwrap();
        }
        let gains = |who, operation| {
            let verdicts = names.map(|name| match rules.decide(asker(who), operation, ResourceType::Topic, name) {
                Verdict::NoRule => no_rule,
                verdict => verdict,
            });
            verdicts == [Verdict::Denied, Verdict::Allowed]
        };
        let mut askers = ASKERS.iter().copied().chain([("User:carol", "10.0.0.9")]);
        if askers.any(|who| OPERATIONS.iter().any(|&operation| gains(who, operation))) {
            prop_assert!(rules.gained_by_rename(names, no_rule).is_some());
        }
        prop_assert_eq!(rules.gained_by_rename([names[0]; 2], no_rule), None);
    }
}
