//! Translates the settings that do not depend on listeners or on the quorum.

use std::collections::btree_map::{BTreeMap, Entry};

use klamm_metadata::config::{check_cluster_default, compaction_rate};

use crate::limits::{NEVER_MS, capped};
use crate::properties::Property;
use crate::table::{Class, entries};
use crate::{Context, DESCRIBED, Error, Translation, data_dir};

const AUTHORIZERS: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// The only value of `replica.selector.class` that Klamm implements.
pub const RACK_AWARE_SELECTOR: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

pub(crate) fn translate(context: &Context<'_>, out: &mut Translation) -> Result<(), Error> {
    data_dir::translate(context, out)?;
    if let Some(class) = context.properties.get("authorizer.class.name") {
        if !AUTHORIZERS.contains(&class.value.as_str()) && !context.is_native("authorization") {
            return Err(class.unsupported("Klamm cannot load Java classes; use Kafka's StandardAuthorizer and ACLs"));
        }
        out.set("authorization", "on", &class.name);
    }
    if let Some(topics) = context.properties.get("create.topics") {
        // The separator may be white space, which properties lose.
        let separator = context
            .input
            .variables
            .get("KAFKA_CREATE_TOPICS_SEPARATOR")
            .filter(|text| !text.is_empty());
        out.set(
            "initial_topics",
            initial_topics(topics, separator.map_or(",", String::as_str))?,
            &topics.name,
        );
    }
    check_cleaner(context)?;
    keep_described(context, out);
    apply_table(context, out)
}

fn apply_table(context: &Context<'_>, out: &mut Translation) -> Result<(), Error> {
    let entries: Vec<_> = entries().collect();
    let mut defaults = BTreeMap::new();
    for (key, class) in &entries {
        let Some(property) = context.properties.get(key) else {
            continue;
        };
        match *class {
            Class::Node => node_setting(&key.replace('.', "_"), property, out)?,
            Class::Renamed(target) => node_setting(target, property, out)?,
            Class::Cluster => {
                defaults.insert(key.as_str(), cluster_default(key, &property.value, property, out)?);
            }
            Class::ClusterAlias(targets, factor) => {
                let value = property.integer()?.saturating_mul(factor).max(-1).to_string();
                for &target in targets {
                    if let Entry::Vacant(entry) = defaults.entry(target) {
                        entry.insert(cluster_default(target, &value, property, out)?);
                    }
                }
            }
            Class::Derived(_) | Class::NoEffect(_) | Class::Warned(..) | Class::Refused(..) => {}
        }
    }
    out.add_cluster_defaults(&defaults);
    Ok(())
}

fn node_setting(key: &str, property: &Property, out: &mut Translation) -> Result<(), Error> {
    let Property { name, value } = property;
    match key {
        "request_memory_bytes_max" if property.integer()? <= 0 => out.without_effect.push(name.clone()),
        "replica_selector_class" if value != RACK_AWARE_SELECTOR => out.without_effect.push(name.clone()),
        "connections_idle_ms_max" if !(0..NEVER_MS).contains(&property.integer()?) => {
            out.set(key, NEVER_MS.to_string(), name)
        }
        "compaction_bytes_per_second_max" => match compaction_rate(value) {
            Some(rate) => out.set(key, rate.to_string(), name),
            None => return Err(property.invalid("expected a number above 0")),
        },
        "tier_copy_bytes_per_second_max" | "tier_fetch_bytes_per_second_max" => match property.integer()? {
            i64::MAX => out.set(key, "0", name),
            1.. => out.set(key, value, name),
            _ => return Err(property.invalid("expected a number above 0")),
        },
        "allow_everyone_if_no_acl_found" => {
            let is_allowed = value.eq_ignore_ascii_case("true");
            if !is_allowed && !value.eq_ignore_ascii_case("false") {
                out.warnings.push(format!("{name} is not true, so it counts as false"));
            }
            out.set(key, is_allowed.to_string(), name);
        }
        "group_consumer_migration_policy" => out.set(key, value.to_ascii_lowercase(), name),
        "super_users" => {
            let principals = value.split(';').map(str::trim).filter(|item| !item.is_empty());
            let is_user = |item: &&str| item.strip_prefix("User:").is_some_and(|user| !user.is_empty());
            let (users, others): (Vec<_>, Vec<_>) = principals.partition(is_user);
            if !others.is_empty() {
                let warning = format!("{name} has entries that are not User:NAME, which match nobody");
                out.warnings.push(warning);
            }
            out.set(key, users.join(";"), name);
        }
        _ => out.set(key, value, name),
    }
    Ok(())
}

fn cluster_default(name: &str, value: &str, origin: &Property, out: &mut Translation) -> Result<String, Error> {
    let value = capped(name, value, &origin.name, &mut out.warnings);
    check_cluster_default(name, &value).map_err(|error| origin.invalid(error.to_string()))
}

/// Keeps the values that DescribeConfigs shows. Tools parse them, so a value of the wrong type is left out.
fn keep_described(context: &Context<'_>, out: &mut Translation) {
    for setting in DESCRIBED.iter() {
        let Some(Property { value, .. }) = context.properties.get(setting.name) else {
            continue;
        };
        let value = match setting.kind {
            "boolean" => value
                .to_ascii_lowercase()
                .parse::<bool>()
                .ok()
                .map(|value| value.to_string()),
            "short" | "int" | "long" => value.parse::<i64>().ok().map(|value| value.to_string()),
            "double" => value.parse::<f64>().is_ok().then(|| value.clone()),
            _ => Some(value.clone()),
        };
        out.described
            .extend(value.map(|value| (setting.name.to_owned(), value)));
    }
}

/// With its cleaner off, Kafka keeps every record of a compacted topic.
fn check_cleaner(context: &Context<'_>) -> Result<(), Error> {
    let policy = context.properties.get("log.cleanup.policy");
    let compacts_all = policy.is_some_and(|policy| policy.items().any(|item| item == "compact"));
    match context.properties.get("log.cleaner.enable") {
        Some(cleaner) if compacts_all && cleaner.value.eq_ignore_ascii_case("false") => Err(cleaner.unsupported(
            "compaction is always on, so all topics would be compacted; remove compact from log.cleanup.policy",
        )),
        _ => Ok(()),
    }
}

fn initial_topics(property: &Property, separator: &str) -> Result<String, Error> {
    // Compose files write a newline in the shell's notation, and keep the quotes in `- NAME="VALUE"`.
    let separator = if separator.starts_with("$'") { "\n" } else { separator };
    let items = property
        .value
        .trim_matches('"')
        .split(separator)
        .map(str::trim)
        .filter(|item| !item.is_empty());
    let topic = |item: &str| match item.split(':').collect::<Vec<_>>()[..] {
        [_, _, _] => Ok(item.to_owned()),
        [name, partitions, replicas, policy] => Ok(format!("{name}:{partitions}:{replicas}:cleanup.policy={policy}")),
        _ => Err(property.invalid(format!(
            "expected NAME:PARTITIONS:REPLICAS[:CLEANUP_POLICY], not {item:?}"
        ))),
    };
    Ok(items.map(topic).collect::<Result<Vec<_>, _>>()?.join(";"))
}
