//! Parses the settings that a node contributes to its cluster: defaults, and initial topics, users and ACLs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::IpAddr;

use klamm_metadata::access::{AccessRule, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};
use klamm_metadata::config::{check_node_default, check_topic_setting, check_topic_settings, is_internal_topic};
use klamm_metadata_records::metadata as schema;
use klamm_security::{Principal, Secret};

use super::value::{HIDDEN, SECRET_LIST, SEMICOLON_LIST, Value};

const ITEMS_MAX: usize = 1000;
const TEXT_BYTES_MAX: usize = 256 << 10;

/// An item of a list that is separated by semicolons.
pub trait Item: Value {
    /// No two items of a list may have the same key.
    fn key(&self) -> &str;
}

/// Items separated by semicolons, because an item may contain commas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Items<T>(pub Vec<T>);

impl<T: Item> Value for Items<T> {
    const TYPE: &'static str = T::TYPE;

    fn parse(text: &str) -> Result<Self, String> {
        let mut parts = split(text, ';');
        parts.retain(|part| !part.trim().is_empty());
        if parts.len() > ITEMS_MAX || text.len() > TEXT_BYTES_MAX {
            return Err(format!("expected at most {ITEMS_MAX} items and {TEXT_BYTES_MAX} bytes"));
        }
        let (mut items, mut keys) = (Vec::new(), BTreeSet::new());
        // Errors give an item's position, because its text may be a password.
        for (number, part) in (1..).zip(parts) {
            let item = T::parse(part).map_err(|reason| format!("item {number}: {reason}"))?;
            if !keys.insert(item.key().to_owned()) {
                return Err(format!("item {number} repeats an earlier item"));
            }
            items.push(item);
        }
        Ok(Items(items))
    }

    fn show(&self) -> String {
        self.0.iter().map(T::show).collect::<Vec<_>>().join(";")
    }
}

/// Splits at each separator that no backslash escapes. The parts keep their backslashes.
fn split(text: &str, separator: char) -> Vec<&str> {
    let mut is_escaped = false;
    let parts = text.split(|character| {
        let splits = character == separator && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        splits
    });
    parts.collect()
}

fn unescape(text: &str) -> Result<String, String> {
    let (mut characters, mut plain) = (text.chars(), String::new());
    while let Some(character) = characters.next() {
        plain.push(match character {
            '\\' => characters.next().ok_or("a backslash at the end must be doubled")?,
            other => other,
        });
    }
    Ok(plain)
}

/// `num.partitions=3`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDefault {
    pub name: String,
    pub value: String,
}

impl Value for ClusterDefault {
    const TYPE: &'static str = SEMICOLON_LIST;

    fn parse(text: &str) -> Result<Self, String> {
        let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
        let name = name.trim().to_owned();
        let value = check_node_default(&name, value).map_err(|error| error.to_string())?;
        Ok(ClusterDefault { name, value })
    }

    fn show(&self) -> String {
        format!("{}={}", self.name, self.value)
    }
}

impl Item for ClusterDefault {
    fn key(&self) -> &str {
        &self.name
    }
}

/// `prices:1:3:cleanup.policy=compact`. A count of -1 stands for the cluster's default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialTopic {
    pub name: String,
    pub partitions: i32,
    pub replicas: i32,
    pub settings: BTreeMap<String, String>,
}

impl Value for InitialTopic {
    const TYPE: &'static str = SEMICOLON_LIST;

    fn parse(text: &str) -> Result<Self, String> {
        let mut fields = text.split(':').map(str::trim);
        let name = fields.next().unwrap_or_default().to_owned();
        klamm_types::validate_topic_name(&name).map_err(|error| error.to_string())?;
        if is_internal_topic(&name) {
            return Err(format!("the cluster creates {name} itself"));
        }
        let mut count = |what: &str, max: i32| match fields.next() {
            None | Some("" | "-1") => Ok(-1),
            Some(field) => {
                let number = field.parse::<i32>().ok().filter(|number| (1..=max).contains(number));
                number.ok_or_else(|| format!("expected 1 to {max} {what}, not {field:?}"))
            }
        };
        let (partitions, replicas) = (count("partitions", 10_000)?, count("replicas", 32_767)?);
        let mut settings = BTreeMap::new();
        for field in fields {
            let pair = field.split_once('=');
            let (key, value) = pair.ok_or_else(|| format!("expected SETTING=VALUE, not {field:?}"))?;
            let value = check_topic_setting(key.trim(), value).map_err(|error| error.to_string())?;
            settings.insert(key.trim().to_owned(), value);
        }
        check_topic_settings(&settings).map_err(|error| error.to_string())?;
        Ok(InitialTopic {
            name,
            partitions,
            replicas,
            settings,
        })
    }

    fn show(&self) -> String {
        let mut fields = vec![
            self.name.clone(),
            self.partitions.to_string(),
            self.replicas.to_string(),
        ];
        fields.extend(self.settings.iter().map(|(key, value)| format!("{key}={value}")));
        fields.join(":")
    }
}

impl Item for InitialTopic {
    fn key(&self) -> &str {
        &self.name
    }
}

/// `alice=password`. Spaces in the password count, but a line break at its end does not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialUser {
    pub name: String,
    pub password: Secret,
}

impl Value for InitialUser {
    const TYPE: &'static str = SECRET_LIST;

    fn parse(text: &str) -> Result<Self, String> {
        let name = split(text, '=').first().copied().unwrap_or_default();
        let password = text.get(name.len() + 1..).unwrap_or_default();
        let (name, password) = (name.trim(), password.trim_end_matches(['\r', '\n']));
        if name.is_empty() || password.is_empty() {
            return Err("expected NAME=PASSWORD; write \\; for a semicolon in a password".to_owned());
        }
        Ok(InitialUser {
            name: unescape(name)?,
            password: Secret::new(unescape(password)?),
        })
    }

    fn show(&self) -> String {
        HIDDEN.to_owned()
    }
}

impl Item for InitialUser {
    fn key(&self) -> &str {
        &self.name
    }
}

/// `allow User:alice read,write topic:orders-* from 10.0.0.7`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialAcl {
    text: String,
    /// One rule for each operation.
    pub rules: Vec<schema::AccessRule>,
}

impl Value for InitialAcl {
    const TYPE: &'static str = SEMICOLON_LIST;

    fn parse(text: &str) -> Result<Self, String> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let (rule, host) = match words.as_slice() {
            [rule @ .., "from", host] => (rule, *host),
            rule => (rule, "*"),
        };
        if host != "*" && host.parse::<IpAddr>().is_err() {
            return Err(format!("expected an IP address, not {host:?}"));
        }
        // The subject of a certificate may contain spaces.
        let [permission, principal @ .., operations, resource] = rule else {
            return Err("expected an ACL such as: allow User:alice read,write topic:orders".to_owned());
        };
        let principal = principal.join(" ");
        principal.parse::<Principal>().map_err(|error| error.to_string())?;
        if principal.ends_with(',') || (principal.contains(' ') && !principal.contains('=')) {
            return Err("expected one principal, then operations separated by commas without spaces".to_owned());
        }
        let (resource_type, pattern_type, resource_name) = pattern(resource)?;
        let permission = variant(Permission::ALL, permission)?;
        let mut rules = Vec::new();
        for word in operations.split(',') {
            let is_one = !word.eq_ignore_ascii_case("all");
            let rule = AccessRule {
                resource_type,
                pattern_type,
                resource_name,
                principal: &principal,
                host,
                operation: is_one.then(|| variant(Operation::ALL, word)).transpose()?,
                permission,
            };
            rules.push(rule.to_message());
        }
        Ok(InitialAcl {
            text: words.join(" "),
            rules,
        })
    }

    fn show(&self) -> String {
        self.text.clone()
    }
}

impl Item for InitialAcl {
    fn key(&self) -> &str {
        &self.text
    }
}

fn pattern(resource: &str) -> Result<(ResourceType, PatternType, &str), String> {
    let (kind, name) = resource.split_once(':').unwrap_or((resource, ""));
    match (variant(ResourceType::ALL, kind)?, name) {
        (ResourceType::Cluster, "" | CLUSTER_NAME) => Ok((ResourceType::Cluster, PatternType::Literal, CLUSTER_NAME)),
        (ResourceType::Cluster, _) => Err("expected cluster without a name".to_owned()),
        (_, "") => Err(format!("expected {kind}:NAME")),
        (kind, name) => Ok(match name.strip_suffix('*') {
            None | Some("") => (kind, PatternType::Literal, name),
            Some(prefix) => (kind, PatternType::Prefixed, prefix),
        }),
    }
}

/// The variant that a word names. `DescribeConfigs`, `describe-configs` and `DESCRIBE_CONFIGS` are the same.
fn variant<T: Copy + Debug>(all: &[T], word: &str) -> Result<T, String> {
    let names: Vec<String> = all.iter().map(|variant| format!("{variant:?}")).collect();
    let letters = word.replace(['-', '_'], "");
    match names.iter().position(|name| name.eq_ignore_ascii_case(&letters)) {
        Some(position) => Ok(all[position]),
        None => Err(format!("expected one of {}, not {word:?}", names.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown<T: Item>(text: &str) -> String {
        Items::<T>::parse(text).map_or_else(|reason| reason, |items| items.show())
    }

    #[test]
    fn topics_and_defaults_are_checked_when_they_are_read() {
        for (text, expected) in [
            (
                "a; b:3:1:cleanup.policy=compact,delete;",
                "a:-1:-1;b:3:1:cleanup.policy=compact,delete",
            ),
            ("a:0", "item 1: expected 1 to 10000 partitions, not \"0\""),
            ("a:1:1:compact", "item 1: expected SETTING=VALUE, not \"compact\""),
            ("a;a:2", "item 2 repeats an earlier item"),
        ] {
            assert_eq!(shown::<InitialTopic>(text), expected);
        }
        assert_eq!(shown::<ClusterDefault>(" num.partitions = 3 ;"), "num.partitions=3");
        assert!(shown::<ClusterDefault>("num.partition=3").ends_with("did you mean num.partitions?"));
    }

    #[test]
    fn passwords_keep_every_character_and_are_never_shown() {
        let users = Items::<InitialUser>::parse(r"alice= a\;b=c\\; b\=b=x").unwrap();
        let read: Vec<_> = users
            .0
            .iter()
            .map(|user| (user.key(), user.password.reveal()))
            .collect();
        assert_eq!(read, [("alice", r" a;b=c\"), ("b=b", "x")]);
        for text in ["alice=marker", "alice=a;marker", r"alice=marker\"] {
            let all = format!("{} {:?}", shown::<InitialUser>(text), Items::<InitialUser>::parse(text));
            assert!(!all.contains("marker"), "{all}");
        }
    }

    #[test]
    fn an_acl_has_a_rule_for_each_operation() {
        let acl = InitialAcl::parse("deny User:CN=A B all,describe-configs topic:a-* from 10.0.0.7").unwrap();
        let rule = |operation| AccessRule {
            resource_type: ResourceType::Topic,
            pattern_type: PatternType::Prefixed,
            resource_name: "a-",
            principal: "User:CN=A B",
            host: "10.0.0.7",
            operation,
            permission: Permission::Deny,
        };
        assert_eq!(
            acl.rules,
            [None, Some(Operation::DescribeConfigs)].map(|one| rule(one).to_message())
        );
        for bad in [
            "allow alice read topic:a",
            "deny User:a read, write topic:a",
            "deny User:a read write topic:a",
            "allow User:a read topic",
            "allow User:a read cluster from here",
        ] {
            assert!(InitialAcl::parse(bad).is_err(), "{bad}");
        }
    }
}
