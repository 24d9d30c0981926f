//! `kafka-acls`. Most of its flags are shared with `klamm acl`.

use std::io::IsTerminal;
use std::process::ExitCode;

use anyhow::Context;
use klamm_client::admin::{AccessRule, AccessRuleFilter, Admin, CLUSTER_NAME, Operation, PatternType, ResourceType};
use klamm_security::Principal;
use klamm_types::counted;

use super::Outcome;
use super::connection::Connection;
use super::text::{constant, join, outln};
use crate::commands::acl::{self, Rights};
use crate::failure::Failure;

/// List, add and remove ACLs.
#[derive(clap::Parser)]
#[command(group = clap::ArgGroup::new("action").required(true))]
pub struct Args {
    #[command(flatten)]
    connection: Connection,
    /// List ACLs.
    #[arg(long, group = "action", conflicts_with_all = ["allow_principal", "deny_principal"])]
    list: bool,
    /// Add ACLs.
    #[arg(long, group = "action")]
    add: bool,
    /// Remove the specified ACLs, or all ACLs of the resources if no principal is given.
    #[arg(long, group = "action")]
    remove: bool,
    /// List only the ACLs of this principal.
    #[arg(long, conflicts_with_all = ["add", "remove"])]
    principal: Vec<Principal>,
    #[command(flatten)]
    rights: Rights,
    /// With --producer, include IdempotentWrite on the cluster.
    #[arg(long, requires = "producer")]
    idempotent: bool,
    /// Remove ACLs without asking for confirmation.
    #[arg(long)]
    force: bool,
}

impl Args {
    /// The ACLs to add or remove. In contrast to `klamm acl delete`, a missing host or operation is not a wildcard once
    /// a principal is given.
    fn filters(&self) -> Result<Vec<AccessRuleFilter>, Failure> {
        let mut filters = Vec::new();
        for mut filter in self
            .rights
            .without_unused_resources()
            .filters()
            .map_err(Failure::usage)?
        {
            if filter.principal.is_some() {
                filter.host.get_or_insert_with(|| "*".to_owned());
                filter.operation.get_or_insert(Operation::All);
            }
            if filter.resource_type == Some(ResourceType::Cluster) {
                filter.pattern_type = PatternType::Literal;
            }
            if self.idempotent && filter.operation == Some(Operation::Write) {
                filters.push(AccessRuleFilter {
                    resource_type: Some(ResourceType::Cluster),
                    resource_name: Some(CLUSTER_NAME.to_owned()),
                    pattern_type: PatternType::Literal,
                    operation: Some(Operation::IdempotentWrite),
                    ..filter.clone()
                });
            }
            filters.push(filter);
        }
        Ok(filters)
    }
}

pub async fn run(args: Args) -> Outcome {
    let admin = args.connection.admin().await?;
    if args.add {
        add(&admin, args.filters()?).await?;
    } else if args.remove {
        let filters = args.filters()?;
        if args.force || confirm(&acl::matching(&admin, &filters).await?)? {
            admin.delete_access_rules(&filters).await?;
        }
    } else {
        let filters = |principals| acl::listed(&args.rights.resources, args.rights.resource_pattern_type, principals);
        if args.principal.is_empty() {
            print(&acl::matching(&admin, &filters(&[])).await?)?;
        }
        for principal in &args.principal {
            outln!("ACLs for principal `{principal}`")?;
            print(&acl::matching(&admin, &filters(std::slice::from_ref(principal))).await?)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn add(admin: &Admin, filters: Vec<AccessRuleFilter>) -> Result<(), Failure> {
    let mut rules = acl::new_rules(filters.clone()).map_err(Failure::usage)?;
    rules.sort();
    rules.dedup();
    for existing in acl::matching(admin, &filters).await? {
        outln!(
            "Acl (pattern={}, entry={}) already exists.",
            resource(&existing),
            entry(&existing)
        )?;
        rules.retain(|rule| *rule != existing);
    }
    for rules in by_resource(&rules) {
        outln!(
            "Adding ACLs for resource `{}`: \n {}\n",
            resource(&rules[0]),
            entries(rules)
        )?;
        admin.create_access_rules(rules).await?;
    }
    Ok(())
}

fn confirm(rules: &[AccessRule]) -> Result<bool, Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::usage(
            "--remove needs --force when standard input is not a terminal",
        ));
    }
    print(rules)?;
    outln!("Remove {}? (y/n)", counted(rules.len(), "ACL"))?;
    let answer = klamm_text::first_line(&mut std::io::stdin()).context("reading the answer")?;
    Ok(answer.trim().eq_ignore_ascii_case("y"))
}

fn print(rules: &[AccessRule]) -> anyhow::Result<()> {
    by_resource(rules).try_for_each(|rules| {
        outln!(
            "Current ACLs for resource `{}`:\n{}\n",
            resource(&rules[0]),
            entries(rules)
        )
    })
}

fn by_resource(sorted: &[AccessRule]) -> impl Iterator<Item = &[AccessRule]> {
    sorted.chunk_by(|one, next| resource(one) == resource(next))
}

fn resource(rule: &AccessRule) -> String {
    let (kind, pattern) = (constant(rule.resource_type), constant(rule.pattern_type));
    format!(
        "ResourcePattern(resourceType={kind}, name={}, patternType={pattern})",
        rule.resource_name
    )
}

fn entries(rules: &[AccessRule]) -> String {
    join(rules.iter().map(|rule| format!("\t{}", entry(rule))), "\n")
}

fn entry(rule: &AccessRule) -> String {
    let (operation, permission) = (constant(rule.operation), constant(rule.permission));
    format!(
        "(principal={}, host={}, operation={operation}, permissionType={permission})",
        rule.principal, rule.host
    )
}
