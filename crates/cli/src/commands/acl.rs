//! `klamm acl`: who may do what, with the flags of `kafka-acls`.

use std::process::ExitCode;

use klamm_client::admin::{
    AccessRule, AccessRuleFilter, Admin, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType,
};
use klamm_security::Principal;
use klamm_types::counted;
use serde_json::{Value, json};

use super::connect;
use crate::Common;
use crate::confirm::{Preview, note_dry_run};
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::principal::with_bare_names;

#[derive(clap::Subcommand)]
pub enum Command {
    /// List ACLs, optionally filtered by resource and principal.
    #[command(mut_args(with_bare_names))]
    List {
        #[command(flatten)]
        resources: Resources,
        /// How to match resource names: literal, prefixed, any, or match (every ACL that applies to the resource).
        #[arg(long, value_name = "TYPE", default_value = "match", value_parser = pattern_type)]
        resource_pattern_type: PatternType,
        /// Only ACLs for this principal, such as User:alice.
        #[arg(long, value_name = "PRINCIPAL")]
        principal: Vec<Principal>,
    },
    /// Create an ACL for each combination of the given resources, principals, hosts and operations.
    #[command(mut_args(with_bare_names))]
    Create(Rights),
    /// Delete matching ACLs. An omitted principal, host or operation matches any value.
    #[command(mut_args(with_bare_names))]
    Delete {
        #[command(flatten)]
        rights: Rights,
        #[command(flatten)]
        preview: Preview,
    },
}

#[derive(Clone, Debug, Default, clap::Args)]
pub struct Resources {
    /// A topic; * for all.
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A consumer group or share group; * for all.
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// The transactional id of a producer.
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster itself.
    #[arg(long)]
    cluster: bool,
}

#[derive(Clone, Debug, clap::Args)]
pub struct Rights {
    #[command(flatten)]
    pub resources: Resources,
    /// How to match resource names: literal for the exact name, or prefixed for every name that starts with it.
    #[arg(long, value_name = "TYPE", default_value = "literal", value_parser = pattern_type)]
    pub resource_pattern_type: PatternType,
    /// The principal to allow, such as User:alice, or User:* for everyone.
    #[arg(long, value_name = "PRINCIPAL")]
    allow_principal: Vec<Principal>,
    /// The principal to deny. A deny overrides any allow.
    #[arg(long, value_name = "PRINCIPAL")]
    deny_principal: Vec<Principal>,
    /// The client IP address to allow [default: all].
    #[arg(long, value_name = "ADDRESS", requires = "allow_principal")]
    allow_host: Vec<String>,
    /// The client IP address to deny [default: all].
    #[arg(long, value_name = "ADDRESS", requires = "deny_principal")]
    deny_host: Vec<String>,
    /// The operation: read, write, create, delete, alter, describe, describe-configs, … [default: all].
    #[arg(long, value_name = "OPERATION", value_parser = operation)]
    operation: Vec<Operation>,
    /// Shorthand for write, describe and create on topics, and write and describe on transactional ids.
    #[arg(long, conflicts_with = "operation")]
    producer: bool,
    /// Shorthand for read and describe on topics, and read on groups.
    #[arg(long, conflicts_with = "operation")]
    consumer: bool,
}

fn operation(text: &str) -> Result<Operation, String> {
    word(text, Operation::ALL)
}

fn pattern_type(text: &str) -> Result<PatternType, String> {
    word(text, PatternType::ALL)
}

/// Finds a word of Kafka in any of its spellings: `DescribeConfigs`, `DESCRIBE_CONFIGS`, `describe-configs`.
fn word<T: Copy + ToString>(text: &str, known: &[T]) -> Result<T, String> {
    let bare = |text: &str| text.replace(['-', '_'], "").to_lowercase();
    let found = known.iter().find(|word| bare(&word.to_string()) == bare(text));
    found.copied().ok_or_else(|| {
        let known: Vec<String> = known.iter().map(|word| word.to_string().to_lowercase()).collect();
        format!("expected one of {}", known.join(", "))
    })
}

pub async fn run(common: &Common, command: Command) -> Result<ExitCode, Failure> {
    match command {
        Command::List {
            resources,
            resource_pattern_type,
            principal,
        } => {
            let admin = connect(common).await?.admin();
            let rules = matching(&admin, &listed(&resources, resource_pattern_type, &principal)).await?;
            print(common, &rules)?;
        }
        Command::Create(rights) => {
            let rules = rights.filters().and_then(new_rules).map_err(Failure::usage)?;
            connect(common).await?.admin().create_access_rules(&rules).await?;
            output::note(format_args!("created {}", counted(rules.len(), "ACL")));
            print(common, &rules)?;
        }
        Command::Delete { rights, preview } if preview.is_dry_run() => {
            let filters = rights.filters().map_err(Failure::usage)?;
            let found = matching(&connect(common).await?.admin(), &filters).await?;
            output::note(format_args!("would delete {}", counted(found.len(), "ACL")));
            print(common, &found)?;
            note_dry_run();
        }
        Command::Delete { rights, .. } => {
            let filters = rights.filters().map_err(Failure::usage)?;
            let deleted = connect(common).await?.admin().delete_access_rules(&filters).await?;
            output::note(format_args!("deleted {}", counted(deleted.len(), "ACL")));
            print(common, &deleted)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the rules that match any of the filters, sorted.
pub async fn matching(admin: &Admin, filters: &[AccessRuleFilter]) -> Result<Vec<AccessRule>, Failure> {
    let mut rules = Vec::new();
    for filter in filters {
        rules.extend(admin.describe_access_rules(filter).await?);
    }
    rules.sort();
    rules.dedup();
    Ok(rules)
}

impl Resources {
    fn named(&self) -> Vec<(ResourceType, &str)> {
        let lists = [
            (ResourceType::Topic, &self.topic),
            (ResourceType::Group, &self.group),
            (ResourceType::TransactionalId, &self.transactional_id),
        ];
        let names = lists
            .into_iter()
            .flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.as_str())));
        let cluster = self.cluster.then_some((ResourceType::Cluster, CLUSTER_NAME));
        names.chain(cluster).collect()
    }
}

/// One filter for each resource and principal, or one for all.
pub fn listed(resources: &Resources, pattern_type: PatternType, principals: &[Principal]) -> Vec<AccessRuleFilter> {
    let mut filters = vec![AccessRuleFilter::default()];
    let named = resources.named();
    if !named.is_empty() {
        filters = named
            .iter()
            .map(|(kind, name)| about(*kind, name, pattern_type))
            .collect();
    }
    if principals.is_empty() {
        return filters;
    }
    let of_each = |filter: &AccessRuleFilter| {
        let of = |principal: &Principal| AccessRuleFilter {
            principal: Some(principal.to_string()),
            ..filter.clone()
        };
        principals.iter().map(of).collect::<Vec<_>>()
    };
    filters.iter().flat_map(of_each).collect()
}

fn about(kind: ResourceType, name: &str, pattern_type: PatternType) -> AccessRuleFilter {
    AccessRuleFilter {
        resource_type: Some(kind),
        resource_name: Some(name.to_owned()),
        pattern_type,
        ..AccessRuleFilter::default()
    }
}

/// Whose access a rule is about. `None` fits all.
#[derive(Clone, Debug, Default)]
struct Whose {
    permission: Option<Permission>,
    principal: Option<String>,
    host: Option<String>,
}

impl Rights {
    fn whose(&self) -> Vec<Whose> {
        let sides = [
            (Permission::Allow, &self.allow_principal, &self.allow_host),
            (Permission::Deny, &self.deny_principal, &self.deny_host),
        ];
        let mut all = Vec::new();
        for (permission, principals, hosts) in sides {
            for principal in principals {
                let of = |host: Option<&String>| Whose {
                    permission: Some(permission),
                    principal: Some(principal.to_string()),
                    host: host.cloned(),
                };
                all.extend(hosts.iter().map(|host| of(Some(host))));
                all.extend(hosts.is_empty().then(|| of(None)));
            }
        }
        all
    }

    /// The operations that are meant for a resource. `None` fits all.
    fn operations(&self, kind: ResourceType) -> Vec<Option<Operation>> {
        let produces: &[Operation] = match kind {
            ResourceType::Topic => &[Operation::Write, Operation::Describe, Operation::Create],
            ResourceType::TransactionalId => &[Operation::Write, Operation::Describe],
            _ => &[],
        };
        let consumes: &[Operation] = match kind {
            ResourceType::Topic => &[Operation::Read, Operation::Describe],
            ResourceType::Group => &[Operation::Read],
            _ => &[],
        };
        let mut meant = self.operation.clone();
        if self.producer {
            meant.extend(produces);
        }
        if self.consumer {
            meant.extend(consumes);
        }
        meant.sort();
        meant.dedup();
        if self.producer || self.consumer || !meant.is_empty() {
            meant.into_iter().map(Some).collect()
        } else {
            vec![None]
        }
    }

    pub fn filters(&self) -> Result<Vec<AccessRuleFilter>, String> {
        let resources = self.resources.named();
        if resources.is_empty() {
            return Err("specify a resource: --topic, --group, --transactional-id or --cluster".to_owned());
        }
        let mut whose = self.whose();
        if whose.is_empty() {
            whose.push(Whose::default());
        }
        let mut filters = Vec::new();
        for (kind, name) in resources {
            let operations = self.operations(kind);
            if operations.is_empty() {
                return Err(format!("--producer and --consumer do not apply to {kind} {name}"));
            }
            for operation in operations {
                filters.extend(whose.iter().cloned().map(|whose| AccessRuleFilter {
                    permission: whose.permission,
                    principal: whose.principal,
                    host: whose.host,
                    operation,
                    ..about(kind, name, self.resource_pattern_type)
                }));
            }
        }
        Ok(filters)
    }

    /// Drops the resources to which `--producer` or `--consumer` does not apply.
    pub fn without_unused_resources(&self) -> Rights {
        let is_used = |kind| !self.operations(kind).is_empty();
        let mut rights = self.clone();
        rights.resources.group.retain(|_| is_used(ResourceType::Group));
        rights
            .resources
            .transactional_id
            .retain(|_| is_used(ResourceType::TransactionalId));
        rights.resources.cluster &= is_used(ResourceType::Cluster);
        rights
    }
}

/// Turns filters into rules. A missing host or operation means all.
pub fn new_rules(filters: Vec<AccessRuleFilter>) -> Result<Vec<AccessRule>, String> {
    let rule = |filter: AccessRuleFilter| -> Result<AccessRule, String> {
        if !matches!(filter.pattern_type, PatternType::Literal | PatternType::Prefixed) {
            return Err("--resource-pattern-type of a new ACL must be literal or prefixed".to_owned());
        }
        let whom = "specify a principal: --allow-principal User:NAME or --deny-principal User:NAME";
        let principal = filter.principal.ok_or(whom)?;
        Ok(AccessRule {
            pattern_type: filter.pattern_type,
            host: filter.host.unwrap_or_else(|| "*".to_owned()),
            permission: filter.permission.unwrap_or(Permission::Allow),
            ..AccessRule::allow(
                principal,
                filter.operation.unwrap_or(Operation::All),
                filter.resource_type.unwrap_or(ResourceType::Topic),
                filter.resource_name.unwrap_or_default(),
            )
        })
    };
    filters.into_iter().map(rule).collect()
}

fn print(common: &Common, rules: &[AccessRule]) -> Result<(), Failure> {
    let value = |rule: &AccessRule| {
        json!({
            "resource_type": rule.resource_type.to_string(),
            "resource_name": rule.resource_name,
            "pattern_type": rule.pattern_type.to_string(),
            "principal": rule.principal,
            "host": rule.host,
            "operation": rule.operation.to_string(),
            "permission": rule.permission.to_string(),
        })
    };
    let headings = [
        "RESOURCE",
        "NAME",
        "PATTERN",
        "PRINCIPAL",
        "HOST",
        "OPERATION",
        "PERMISSION",
    ];
    let fields = [
        "resource_type",
        "resource_name",
        "pattern_type",
        "principal",
        "host",
        "operation",
        "permission",
    ];
    let values: Vec<Value> = rules.iter().map(value).collect();
    output::print(common.output, &values, |rules| {
        Table::of(rules, &headings, &fields).to_string()
    })
}
