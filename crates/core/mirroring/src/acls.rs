//! Selects the source's ACLs that a link adds. A link never removes an ACL.
//!
//! ACLs on the cluster are never copied. Local administrators therefore keep their permission to change ACLs, and the
//! source's administrators do not gain that permission.

use std::collections::BTreeSet;

use klamm_metadata::access::{AccessRule, Operation, PatternType, Permission, ResourceType};

use crate::omission::{Kind, Omission};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection<'a> {
    /// DENY rules come first, so that an interrupted copy allows no more than the source does.
    pub missing: Vec<AccessRule<'a>>,
    pub omitted: Vec<Omission>,
}

/// `topics` are the names of the link's topics.
pub fn select<'a>(
    source: &[AccessRule<'a>],
    local: &BTreeSet<AccessRule<'_>>,
    topics: &BTreeSet<&str>,
) -> Selection<'a> {
    let administrators = local.iter().filter(|rule| makes_administrator(rule));
    let administrators: BTreeSet<&str> = administrators.map(|rule| rule.principal).collect();
    let mut selection = Selection::default();
    for rule in source.iter().filter(|rule| !local.contains(rule)) {
        let mut omit = |reason| selection.omitted.push(Kind::Acl.omit(describe(rule), reason));
        match (rule.resource_type, rule.permission) {
            (ResourceType::Cluster | ResourceType::DelegationToken | ResourceType::User, _) => {
                omit("only ACLs on topics, groups and transactional ids are copied");
            }
            (_, Permission::Deny) if administrators.contains(rule.principal) => {
                omit("the principal is an administrator of this cluster");
            }
            (ResourceType::Topic, Permission::Allow) if !covers_any(rule, topics) => {
                omit("the ACL covers no topic that is being mirrored");
            }
            _ => selection.missing.push(*rule),
        }
    }
    selection
        .missing
        .sort_by_key(|rule| rule.permission == Permission::Allow);
    selection
}

fn makes_administrator(rule: &AccessRule<'_>) -> bool {
    (rule.resource_type, rule.permission) == (ResourceType::Cluster, Permission::Allow)
        && matches!(rule.operation, None | Some(Operation::Alter))
}

fn covers_any(rule: &AccessRule<'_>, topics: &BTreeSet<&str>) -> bool {
    let name = rule.resource_name;
    match rule.pattern_type {
        PatternType::Literal => name == "*" || topics.contains(name),
        PatternType::Prefixed => topics.range(name..).next().is_some_and(|topic| topic.starts_with(name)),
    }
}

fn describe(rule: &AccessRule<'_>) -> String {
    let operation = rule
        .operation
        .map_or("All".to_owned(), |operation| format!("{operation:?}"));
    let suffix = if rule.pattern_type == PatternType::Prefixed {
        "*"
    } else {
        ""
    };
    format!(
        "{:?} {} {operation} on {:?} {}{suffix}",
        rule.permission, rule.principal, rule.resource_type, rule.resource_name
    )
}

#[cfg(test)]
mod tests {
    use klamm_metadata::access::CLUSTER_NAME;
    use klamm_metadata::access::Permission::{Allow, Deny};
    use klamm_metadata::access::ResourceType::{Cluster, Group, Topic};

    use super::*;

    #[test]
    fn copied_acls_neither_add_nor_lock_out_administrators() {
        let rule = |permission, principal, resource_type, resource_name| AccessRule {
            resource_type,
            pattern_type: PatternType::Literal,
            resource_name,
            principal,
            host: "*",
            operation: None,
            permission,
        };
        let mut source = [
            rule(Allow, "User:app", Topic, "ord"),
            rule(Allow, "User:app", Group, "billing"),
            rule(Deny, "User:app", Topic, "salaries"),
            rule(Allow, "User:app", Topic, "orders"),
            rule(Allow, "User:app", Topic, "ord"),
            rule(Deny, "User:ops", Topic, "*"),
            rule(Deny, "User:*", Cluster, CLUSTER_NAME),
            rule(Allow, "User:root", Cluster, CLUSTER_NAME),
        ];
        source[0].pattern_type = PatternType::Prefixed;
        let local = [rule(Allow, "User:ops", Cluster, CLUSTER_NAME), source[3]];
        let selection = select(&source, &local.into(), &["orders"].into());
        assert_eq!(selection.missing, [source[2], source[0], source[1]]);
        let omitted = [
            "Allow User:app All on Topic ord",
            "Deny User:ops All on Topic *",
            "Deny User:* All on Cluster kafka-cluster",
            "Allow User:root All on Cluster kafka-cluster",
        ];
        assert_eq!(Vec::from_iter(selection.omitted.iter().map(|one| &one.name)), omitted);
    }
}
