//! Reads the settings from their sources, in order, and reports exactly which value is wrong and why.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use klamm_metadata::config::{cluster_names, cluster_setting, suggest, topic_setting};

use super::declared::{NodeConfig, SETTINGS};
use super::listener::split_key;
use super::security::check_security;
use super::setting::Setting;
use super::storage::may_hold_keys;
use super::value::HIDDEN;
use super::{BOOTSTRAP_VARIABLE, PROFILE_VARIABLE};

/// Where a value came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    File(PathBuf),
    Environment,
    Flag,
    /// The Kafka setting that was translated.
    Kafka(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::File(path) => write!(f, "the file {}", path.display()),
            Source::Environment => f.write_str("the environment"),
            Source::Flag => f.write_str("the command line"),
            Source::Kafka(origin) => f.write_str(origin),
        }
    }
}

/// Why a node does not start with its settings.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read the settings file {path}")]
    Unreadable {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("the settings file {path} is not valid TOML: {reason}")]
    NotToml { path: PathBuf, reason: String },
    #[error("{given} names the setting {key:?}, which does not exist{}", suggest::did_you_mean(*.nearest))]
    UnknownKey {
        key: String,
        nearest: Option<&'static str>,
        given: Source,
    },
    #[error(
        "{given} sets {key:?}, which is a cluster setting: set it with `klamm config alter --cluster {name}=VALUE`"
    )]
    ClusterSetting {
        key: String,
        name: &'static str,
        given: Source,
    },
    #[error("{given} gives {key} the value {value:?}: {reason}")]
    BadValue {
        key: String,
        value: String,
        reason: String,
        given: Source,
    },
    #[error("the settings conflict: {reason}")]
    Inconsistent { reason: String },
    #[error(transparent)]
    Kafka(#[from] klamm_kafka_settings::Error),
    #[error("{name} belongs to Klamm's own settings, which need --config, --set or a KLAMM_* variable")]
    NotKafka { name: String },
    #[error("{name} is a property, not a variable; write it as in KAFKA_LOG_DIRS, or use a .properties file")]
    NotVariable { name: String },
    /// An error about a setting from Kafka's file. `place` names the file and the line.
    #[error("{place}: {error}")]
    InFile { place: String, error: Box<ConfigError> },
}

impl ConfigError {
    /// Whether further settings could resolve the error.
    pub fn may_be_incomplete(&self) -> bool {
        match self {
            ConfigError::InFile { error, .. } => error.may_be_incomplete(),
            other => matches!(other, ConfigError::Kafka(_) | ConfigError::Inconsistent { .. }),
        }
    }
}

/// Settings that have another name in Kafka's `server.properties`. Kafka's names are not accepted, because their values
/// may have another form here; the error message suggests ours.
const NAMES_OF_KAFKA: &[(&str, &str)] = &[
    ("authorizer_class_name", "authorization"),
    ("broker_id", "node_id"),
    ("broker_rack", "rack"),
    ("connections_max_idle_ms", "connections_idle_ms_max"),
    ("controller_quorum_voters", "controllers"),
    ("log_dir", "data_dir"),
    ("log_dirs", "data_dir"),
    ("log_flush_offset_checkpoint_interval_ms", "checkpoint_interval_ms"),
    ("log_retention_check_interval_ms", "retention_check_interval_ms"),
    ("log_retention_hours", "log.retention.ms"),
    ("log_retention_minutes", "log.retention.ms"),
    ("log_roll_hours", "log.roll.ms"),
    ("max_connections", "connections_max"),
    ("process_roles", "roles"),
    ("queued_max_request_bytes", "request_memory_bytes_max"),
    ("socket_request_max_bytes", "socket_request_bytes_max"),
];

/// An image's data directory. Unlike `KLAMM_DATA_DIR`, it yields to Kafka's `log.dirs`.
const DEFAULT_DATA_DIR: &str = "KLAMM_DEFAULT_DATA_DIR";

/// Reads the file, the environment and the flags over the defaults, and checks that the settings fit together.
pub fn load(
    file: Option<&Path>,
    environment: &BTreeMap<String, String>,
    flags: &[(String, String)],
) -> Result<NodeConfig, ConfigError> {
    let config = read(file, environment, flags)?;
    check_together(&config)?;
    Ok(config)
}

/// Reads the settings without checking that they fit together, for callers that need only some of them. `environment`
/// holds all variables; those named `KLAMM_<KEY>` count. Keys may be written with dots, dashes or underscores, and with
/// `klamm.` in front.
pub fn read(
    file: Option<&Path>,
    environment: &BTreeMap<String, String>,
    flags: &[(String, String)],
) -> Result<NodeConfig, ConfigError> {
    Ok(read_given(file, environment, flags)?.0)
}

/// Like [`read`], but also returns the text of each key that was set.
pub(super) fn read_given(
    file: Option<&Path>,
    environment: &BTreeMap<String, String>,
    flags: &[(String, String)],
) -> Result<(NodeConfig, BTreeMap<String, String>), ConfigError> {
    let (mut config, mut given) = (NodeConfig::default(), BTreeMap::new());
    if let Some(directory) = environment.get(DEFAULT_DATA_DIR) {
        set(&mut config, "data_dir", directory, Source::Environment)?;
    }
    let mut apply = |key: &str, value: &str, source| {
        given.insert(canonical(key), value.to_owned());
        set(&mut config, key, value, source)
    };
    if let Some(path) = file {
        for (key, value) in read_file(path)? {
            apply(&key, &value, Source::File(path.to_owned()))?;
        }
    }
    for (name, value) in environment {
        let is_setting = ![DEFAULT_DATA_DIR, BOOTSTRAP_VARIABLE, PROFILE_VARIABLE].contains(&name.as_str());
        if let Some(key) = name.strip_prefix("KLAMM_").filter(|_| is_setting) {
            apply(&key.to_ascii_lowercase(), value, Source::Environment)?;
        }
    }
    for (key, value) in flags {
        apply(key, value, Source::Flag)?;
    }
    Ok((config, given))
}

fn read_file(path: &Path) -> Result<Vec<(String, String)>, ConfigError> {
    let text = klamm_text::read(path, klamm_text::Encodings::Utf8).map_err(|source| ConfigError::Unreadable {
        path: path.to_owned(),
        source,
    })?;
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| {
        // The error's own text quotes the line, which may hold a password.
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        let line = before.filter(|&byte| byte == b'\n').count() + 1;
        ConfigError::NotToml {
            path: path.to_owned(),
            reason: format!("line {line}: {}", error.message()),
        }
    })?;
    let mut pairs = Vec::new();
    for (key, value) in &table {
        flatten(key, value, &mut pairs);
    }
    Ok(pairs)
}

/// Turns `[log] level = "info"` into `log_level`.
fn flatten(key: &str, value: &toml::Value, pairs: &mut Vec<(String, String)>) {
    match value {
        toml::Value::Table(table) => {
            for (inner, value) in table {
                flatten(&format!("{key}_{inner}"), value, pairs);
            }
        }
        other => pairs.push((key.to_owned(), text_of(other, separator(key)))),
    }
}

/// The text between the items of a setting that is a list.
pub fn separator(key: &str) -> &'static str {
    declared(key).map_or(",", Setting::separator)
}

fn text_of(value: &toml::Value, separator: &str) -> String {
    match value {
        toml::Value::String(text) => text.clone(),
        toml::Value::Array(items) => items
            .iter()
            .map(|item| text_of(item, separator))
            .collect::<Vec<_>>()
            .join(separator),
        other => other.to_string(),
    }
}

fn canonical(key: &str) -> String {
    let name = key.replace(['.', '-'], "_");
    match name.strip_prefix("klamm_").unwrap_or(&name) {
        name if name.starts_with("listener_name_") => name.to_ascii_lowercase(),
        name => name.to_owned(),
    }
}

/// The setting that a key names, in any spelling.
pub(super) fn declared(key: &str) -> Option<&'static Setting> {
    let name = canonical(key);
    let name = split_key(&name).map_or(name.as_str(), |(_, key)| key);
    SETTINGS.iter().find(|setting| setting.key == name)
}

pub(super) fn set(config: &mut NodeConfig, key: &str, value: &str, given: Source) -> Result<(), ConfigError> {
    let name = &canonical(key);
    let is_secret = declared(key).is_some_and(Setting::is_secret);
    match config.set(name, value) {
        Ok(true) => Ok(()),
        Ok(false) => Err(not_of_a_node(key, name, given)),
        Err(reason) => Err(ConfigError::BadValue {
            key: name.to_owned(),
            value: if is_secret || may_hold_keys(name, value) {
                HIDDEN
            } else {
                value
            }
            .to_owned(),
            reason,
            given,
        }),
    }
}

/// The error for a key that is not a node's setting. Settings on which all brokers must agree belong to the cluster, so
/// no node may have its own.
fn not_of_a_node(key: &str, name: &str, given: Source) -> ConfigError {
    let key = key.to_owned();
    let dotted = name.replace('_', ".");
    let of_cluster = [dotted.clone(), format!("klamm.{dotted}")].iter().find_map(|name| {
        let default = topic_setting(name).and_then(|setting| setting.cluster_name);
        default.or_else(|| cluster_setting(name).map(|setting| setting.name))
    });
    if let Some(name) = of_cluster {
        return ConfigError::ClusterSetting { key, name, given };
    }
    let of_kafka = NAMES_OF_KAFKA.iter().find(|(kafka, _)| *kafka == name);
    let known = SETTINGS.iter().map(|setting| setting.key).chain(cluster_names());
    ConfigError::UnknownKey {
        key,
        nearest: of_kafka
            .map(|(_, ours)| *ours)
            .or_else(|| suggest::nearest(name, known)),
        given,
    }
}

pub(super) fn check_together(config: &NodeConfig) -> Result<(), ConfigError> {
    let inconsistent = |reason: String| Err(ConfigError::Inconsistent { reason });
    if config.controllers.is_empty() {
        return inconsistent(
            "controllers is not set: name the voters, as in controllers = [\"1@10.0.0.1:9190\"]".into(),
        );
    }
    let thresholds = [
        config.disk_low_bytes,
        config.disk_full_bytes,
        config.disk_read_only_bytes,
    ];
    if !thresholds.is_sorted_by(|more, less| more >= less) {
        return inconsistent(
            "disk_low_bytes must be at least disk_full_bytes, which must be at least disk_read_only_bytes".into(),
        );
    }
    for advertised in &config.advertised_listeners {
        if !config.listeners.iter().any(|listener| listener.name == advertised.name) {
            return inconsistent(format!(
                "advertised_listeners names {}, which is not in listeners",
                advertised.name
            ));
        }
    }
    if let Err(error) = config.bucket_settings().check() {
        return inconsistent(error.to_string());
    }
    check_security(config).map_err(|reason| ConfigError::Inconsistent { reason })
}

/// The example file: every setting with its default, commented out.
pub fn example_file() -> String {
    let mut text = String::from("# A node's settings. Every line shows the default; remove the # to change it.\n");
    for setting in SETTINGS {
        let unit = if setting.unit.is_empty() {
            String::new()
        } else {
            format!(", in {}", setting.unit)
        };
        let default = (setting.default)();
        let kind = (setting.kind)();
        let shown = if matches!(kind, "integer" | "number") {
            default
        } else {
            format!("{default:?}")
        };
        text += &format!(
            "\n#{}\n# {}{unit}; {}\n#{} = {shown}\n",
            setting.text, kind, setting.bounds, setting.key
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        let voters = ("controllers".to_owned(), "1@127.0.0.1:9190".to_owned());
        let given = pairs
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        std::iter::once(voters).chain(given).collect()
    }

    fn load_flags(pairs: &[(&str, &str)]) -> Result<NodeConfig, ConfigError> {
        load(None, &BTreeMap::new(), &flags(pairs))
    }

    #[test]
    fn later_sources_win() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("node.toml");
        std::fs::write(
            &file,
            "node_id = 4\nrack = \"a\"\n[log]\nlevel = \"warn\"\nformat = \"json\"\n",
        )
        .unwrap();
        let environment = BTreeMap::from([
            ("KLAMM_LOG_LEVEL".to_owned(), "debug".to_owned()),
            ("KLAMM_BOOTSTRAP".to_owned(), "a:1".to_owned()),
            ("KLAMM_PROFILE".to_owned(), "production".to_owned()),
            ("PATH".to_owned(), "/bin".to_owned()),
        ]);
        let config = load(Some(&file), &environment, &flags(&[("node.id", "5")])).unwrap();
        assert_eq!(
            (
                config.node_id,
                config.rack.as_deref(),
                config.log_level.as_str(),
                config.log_format.as_str()
            ),
            (5, Some("a"), "debug", "json")
        );
    }

    #[test]
    fn what_others_tell_of_a_listener_leads_here() {
        let registered = |settings: &[(&str, &str)], bound: &str| {
            let config = load_flags(settings).unwrap();
            config.registered_host(bound.parse().unwrap(), "box")
        };
        let compose = [("node_id", "2"), ("controllers", "1@klamm-1:9190,2@klamm-2:9190")];
        assert_eq!(registered(&compose, "0.0.0.0"), "klamm-2");
        assert_eq!(registered(&compose, "::"), "klamm-2");
        assert_eq!(registered(&compose, "10.1.2.3"), "10.1.2.3");
        let apart = [("node_id", "7"), ("grpc_advertised", "10.0.0.7:9190")];
        assert_eq!(registered(&apart, "0.0.0.0"), "10.0.0.7");
        assert_eq!(
            registered(&[("node_id", "7")], "0.0.0.0"),
            "box",
            "gRPC is bound to all addresses"
        );
        for shared in ["127.0.0.1", "localhost", "[::1]"] {
            let grpc = format!("{shared}:9190");
            assert_eq!(registered(&[("grpc_advertised", &grpc)], "0.0.0.0"), "", "{shared}");
        }
    }

    #[test]
    fn what_is_wrong_is_named() {
        let text = |result: Result<NodeConfig, ConfigError>| result.unwrap_err().to_string();
        assert!(text(load_flags(&[("nod_id", "1")])).contains("does not exist; did you mean node_id?"));
        assert!(text(load_flags(&[("no_such_thing", "1")])).ends_with("does not exist"));
        assert!(text(load_flags(&[("node_id", "-1")])).contains("expected 0 or more"));
        assert!(text(load_flags(&[("roles", "janitor")])).contains("expected broker or controller"));
        assert!(text(load_flags(&[("advertised_listeners", "X://a:1")])).contains("which is not in listeners"));
        let protocols = "listener_security_protocol_map";
        assert!(text(load_flags(&[(protocols, "X:SSL")])).contains("names X, which is not in listeners"));
        assert!(
            text(load_flags(&[(protocols, "HOST:TLS")]))
                .contains("expected PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")
        );
        assert!(
            text(load_flags(&[(protocols, "HOST:SSL")]))
                .contains("HOST uses SSL, but ssl_keystore_location is not set")
        );
        assert!(text(load_flags(&[("listeners", "SASL_SSL://a:1")])).contains("uses SASL_SSL, but"));
        assert!(text(load_flags(&[("listeners", "SASL_SLL://a:1")])).contains("SASL_SLL needs an entry"));
        let asks = [
            (protocols, "HOST:SSL"),
            ("ssl_keystore_location", "a"),
            ("ssl_client_auth", "required"),
        ];
        assert!(text(load_flags(&asks)).contains("ssl_truststore_location is not set"));
        assert!(text(load(None, &BTreeMap::new(), &[])).contains("controllers is not set"));
    }

    #[test]
    fn a_setting_has_one_name_in_every_source() {
        let interval = |config: NodeConfig| config.group_consumer_resting_interval_ms;
        for name in [
            "klamm.group.consumer.resting.interval.ms",
            "group.consumer.resting.interval.ms",
            "group_consumer_resting_interval_ms",
            "group-consumer-resting-interval-ms",
        ] {
            assert_eq!(interval(load_flags(&[(name, "7")]).unwrap()), 7, "--set {name}");
            let dir = tempfile::tempdir().unwrap();
            let file = dir.path().join("node.toml");
            std::fs::write(&file, format!("{name} = 7\n")).unwrap();
            let config = load(Some(&file), &BTreeMap::new(), &flags(&[])).unwrap();
            assert_eq!(interval(config), 7, "{name} in a file");
            let variable = format!("KLAMM_{}", name.replace(['.', '-'], "_").to_ascii_uppercase());
            let environment = BTreeMap::from([(variable, "7".to_owned())]);
            assert_eq!(interval(load(None, &environment, &flags(&[])).unwrap()), 7, "{name}");
        }
    }

    #[test]
    fn settings_of_the_cluster_and_names_of_kafka_lead_on() {
        let text = |name: &str| load_flags(&[(name, "1")]).unwrap_err().to_string();
        for (name, shown) in [
            ("min.insync.replicas", "min.insync.replicas"),
            ("min_insync_replicas", "min.insync.replicas"),
            ("durability", "klamm.durability"),
            ("retention.ms", "log.retention.ms"),
            ("log_retention_ms", "log.retention.ms"),
            ("replica.lag.time.max.ms", "replica.lag.time.max.ms"),
        ] {
            let expected = format!("`klamm config alter --cluster {shown}=VALUE`");
            assert!(text(name).ends_with(&expected), "{}", text(name));
        }
        assert!(text("log.dirs").ends_with("did you mean data_dir?"));
        for (_, ours) in NAMES_OF_KAFKA {
            let is_known = SETTINGS.iter().any(|setting| setting.key == *ours) || cluster_setting(ours).is_some();
            assert!(is_known, "{ours}");
        }
        for setting in SETTINGS {
            let dotted = setting.key.replace('_', ".");
            assert_eq!(
                cluster_setting(&dotted),
                None,
                "{dotted} would be the cluster's and the node's"
            );
        }
    }

    #[test]
    fn the_example_holds_every_setting_and_loads() {
        let example = example_file();
        let uncommented: String = example
            .lines()
            .filter_map(|line| {
                line.strip_prefix('#')
                    .filter(|rest| rest.contains(" = ") && !rest.starts_with(' '))
            })
            .filter(|line| !line.starts_with("controllers") && !line.ends_with("\"\""))
            .map(|line| format!("{line}\n"))
            .collect();
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("node.toml");
        std::fs::write(&file, uncommented).unwrap();
        let config = load(Some(&file), &BTreeMap::new(), &flags(&[])).unwrap();
        let expected = load_flags(&[]).unwrap();
        assert_eq!(config, expected);
        assert!(SETTINGS.iter().all(|setting| example.contains(setting.key)));
    }
}
