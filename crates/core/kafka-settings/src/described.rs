//! Kafka's settings that DescribeConfigs lists for a broker besides Klamm's own, because tools look them up by name.

use std::sync::LazyLock;

use klamm_metadata::config::{CLEANER_RATE, Kind, TUNING_SETTINGS};

use crate::table::{Class, class_of};

/// The setting by which tools tell whether a broker has tiered storage.
pub const TIERED_STORAGE: &str = "remote.log.storage.system.enable";

/// One of Kafka's broker settings. None of them is a secret.
pub struct Described {
    pub name: &'static str,
    /// Kafka's type in lower case, such as `int`.
    pub kind: &'static str,
    pub default: Option<&'static str>,
    /// The node setting that holds the value. Without one, the value is shown as it was given.
    pub node_key: Option<&'static str>,
    /// Empty if the metadata's tables or the node's table describe the setting.
    pub doc: String,
}

/// The read-only settings, then those that can be changed at run time.
pub static DESCRIBED: LazyLock<Vec<Described>> = LazyLock::new(|| {
    let read_only = include_str!("described.txt").lines().skip(1).filter_map(read_only);
    let dynamic = |name, kind, default, node_key| Described {
        name,
        kind,
        default,
        node_key,
        doc: String::new(),
    };
    let tuning = TUNING_SETTINGS.iter();
    let tuning = tuning.map(|setting| dynamic(setting.name, kind_name(setting.kind), setting.default, None));
    let cleaner_rate = dynamic(CLEANER_RATE, "double", None, Some("compaction_bytes_per_second_max"));
    read_only.chain(tuning).chain([cleaner_rate]).collect()
});

fn read_only(line: &'static str) -> Option<Described> {
    let mut words = line.split(' ');
    let (name, kind, default) = (words.next()?, words.next()?, words.next());
    let class = class_of(name)?;
    let node_key = match (name, class) {
        ("broker.id", _) => Some("node_id"),
        ("process.roles", _) => Some("roles"),
        ("controller.quorum.voters", _) => Some("controllers"),
        (_, Class::Renamed(key)) => Some(key),
        _ => None,
    };
    let doc = match (node_key, class) {
        (Some(key), _) => format!("Kafka's name for {key}."),
        (_, Class::NoEffect(reason) | Class::Warned(reason, _)) => {
            format!("Accepted without effect, because {reason}.")
        }
        (_, Class::ClusterAlias(targets, _)) => {
            format!(
                "The node's default for {}, which shows the effective value.",
                targets[0]
            )
        }
        (_, Class::Derived(_)) if name == TIERED_STORAGE => "Whether this node has a bucket_url.".to_owned(),
        (_, Class::Node) => String::new(),
        _ => "The value in the Kafka settings that this node was started with.".to_owned(),
    };
    Some(Described {
        name,
        kind,
        default,
        node_key,
        doc,
    })
}

fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Boolean => "boolean",
        Kind::String => "string",
        Kind::Int => "int",
        Kind::Long => "long",
        Kind::Double => "double",
        Kind::List => "list",
    }
}
