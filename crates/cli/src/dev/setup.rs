//! The settings with which the nodes of a development cluster start, and how clients log in to them.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use klamm_control::Security;
use klamm_metadata::config::check_cluster_default;
use klamm_node::config::{self, ConfigError};
use klamm_verify::threads::drawn_settings;
use tokio::process::Command;

use super::layout::{self, Cluster, Folder, Node, Roles};
use super::storage::Storage;
use crate::failure::Failure;
use crate::{security, units};

pub const REBALANCE_DELAY: &str = "group.initial.rebalance.delay.ms";

const DEFAULTS: [&str; 2] = ["log_level=info", "group_streams_initial_rebalance_delay_ms=0"];
/// A temporary cluster starts quickly and needs little disk space. Its events include elections and the changes of groups.
const TEMPORARY_DEFAULTS: [&str; 5] = [
    "log_level=info,klamm_elections=debug,klamm_groups=debug",
    "disk_reserve_bytes=0",
    "journal_bytes=0",
    "offsets_topic_num_partitions=3",
    "transaction_state_log_num_partitions=3",
];
const USER: &str = "dev";
const MECHANISM: &str = "SCRAM-SHA-512";
/// Clients get the addresses of the listener they connected to, so IPv4 and IPv6 have a listener each.
const LISTENERS: [&str; 2] = ["HOST", "HOST6"];

/// Which of TLS and SASL the Kafka listeners use.
#[derive(Clone, Copy)]
pub struct Protection {
    pub tls: bool,
    pub sasl: bool,
}

pub struct Setup {
    pub is_temporary: bool,
    pub security: Security,
    pub thread_seed: Option<u64>,
    /// `KEY=VALUE`, for every node. Later ones win.
    settings: Vec<String>,
    /// Kafka's settings that each node translates, as `KEY=VALUE`.
    overrides: Vec<String>,
    /// The items of the list settings to which both the user and this module add.
    cluster_defaults: Vec<String>,
    super_users: Vec<String>,
    initial_users: Vec<String>,
}

impl Default for Setup {
    fn default() -> Setup {
        Setup {
            is_temporary: false,
            security: Security {
                protocol: "PLAINTEXT".to_owned(),
                ca_file: None,
                mechanism: None,
                username: None,
                password: None,
                properties_file: None,
            },
            thread_seed: None,
            settings: DEFAULTS.map(str::to_owned).to_vec(),
            overrides: Vec::new(),
            cluster_defaults: Vec::new(),
            super_users: Vec::new(),
            initial_users: Vec::new(),
        }
    }
}

impl Setup {
    /// The setup of a cluster that keeps its directory, with the values of `--set`.
    pub fn new(given: &[String]) -> Result<Setup, Failure> {
        let mut setup = Setup::default();
        given.iter().try_for_each(|setting| setup.add(setting))?;
        Ok(setup)
    }

    /// The setup of a temporary cluster. Writes its certificates and client properties into `folder`.
    pub fn temporary(given: &[String], protection: Protection, folder: &Path) -> Result<Setup, Failure> {
        let mut setup = Setup::new(&TEMPORARY_DEFAULTS.map(str::to_owned))?;
        setup.is_temporary = true;
        setup.protect(protection, folder)?;
        given.iter().try_for_each(|setting| setup.add(setting))?;
        if !setup.has_default(REBALANCE_DELAY) {
            setup.cluster_defaults.push(format!("{REBALANCE_DELAY}=0"));
        }
        Ok(setup)
    }

    pub fn has_default(&self, name: &str) -> bool {
        let items = self.cluster_defaults.iter().flat_map(|items| items.split(';'));
        items
            .chain(self.overrides.iter().map(String::as_str))
            .filter_map(|item| item.split_once('='))
            .any(|(key, _)| key.trim() == name)
    }

    /// A node reports the settings that are wrong.
    fn add(&mut self, setting: &str) -> Result<(), Failure> {
        let Some((key, value)) = setting.split_once('=') else {
            self.settings.push(setting.to_owned());
            return Ok(());
        };
        let invalid = |reason| Failure::usage(format!("--set {key}: {reason}"));
        let of_kafka = config::kafka_name(key);
        let key = of_kafka.as_deref().unwrap_or(key);
        let value = &joined(value, config::separator(key)).map_err(invalid)?;
        match key.replace(['.', '-'], "_").trim_start_matches("klamm_") {
            "cluster_defaults" => self.cluster_defaults.push(value.to_owned()),
            "super_users" => self.super_users.push(value.to_owned()),
            "initial_users" => self.initial_users.push(value.to_owned()),
            _ => {
                let value = units::setting_value(key, value).map_err(invalid)?;
                match config::read(None, &BTreeMap::new(), &[(key.to_owned(), value.clone())]) {
                    Err(ConfigError::ClusterSetting { name, .. })
                        if of_kafka.is_none() || check_cluster_default(name, &value).is_ok() =>
                    {
                        let prefix = format!("{name}=");
                        self.cluster_defaults
                            .retain(|item| !item.starts_with(&prefix) || item.contains(';'));
                        self.cluster_defaults
                            .push(prefix + &units::setting_value(name, &value).map_err(invalid)?);
                    }
                    // The translation also accepts values outside Klamm's limits.
                    Err(_) if of_kafka.is_some() => {
                        // An earlier value would take precedence over the translated one.
                        self.settings
                            .retain(|item| !item.replace('_', ".").starts_with(&format!("{key}=")));
                        self.overrides.push(format!("{key}={value}"));
                    }
                    _ => self.settings.push(format!("{key}={value}")),
                }
            }
        }
        Ok(())
    }

    fn protect(&mut self, protection: Protection, folder: &Path) -> Result<(), Failure> {
        let protocol = match (protection.sasl, protection.tls) {
            (false, false) => return Ok(()),
            (false, true) => "SSL",
            (true, false) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        };
        protocol.clone_into(&mut self.security.protocol);
        let listeners = LISTENERS.iter().take(if layout::has_ipv6() { 2 } else { 1 });
        let protocols: Vec<String> = listeners.map(|name| format!("{name}:{protocol}")).collect();
        self.settings
            .push(format!("listener_security_protocol_map={}", protocols.join(",")));
        let mut properties = format!("security.protocol={protocol}\n");
        if protection.tls {
            let (ca, keystore) = security::for_this_machine(folder)?;
            self.settings
                .push(format!("ssl_keystore_location={}", keystore.display()));
            properties += &format!("ssl.truststore.type=PEM\nssl.truststore.location={}\n", ca.display());
            self.security.ca_file = Some(ca);
        }
        if protection.sasl {
            let password = format!("{:032x}", rand::random::<u128>());
            self.settings
                .push("sasl_enabled_mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN".to_owned());
            self.settings.push("http_login=true".to_owned());
            self.super_users.push(format!("User:{USER}"));
            self.initial_users.push(format!("{USER}={password}"));
            properties += &format!(
                "sasl.mechanism={MECHANISM}\nsasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule \
                 required username=\"{USER}\" password=\"{password}\";\n"
            );
            self.security.mechanism = Some(MECHANISM.to_owned());
            (self.security.username, self.security.password) = (Some(USER.to_owned()), Some(password));
        }
        let path = folder.join("client.properties");
        std::fs::write(&path, properties).with_context(|| format!("writing {}", path.display()))?;
        self.security.properties_file = Some(path);
        Ok(())
    }

    /// The command that runs a node for the `start`th time. Creates the node's directories.
    pub fn command(&self, folder: &Folder, cluster: &Cluster, node: &Node, start: u32) -> anyhow::Result<Command> {
        let data = folder.data(node.id);
        std::fs::create_dir_all(&data).with_context(|| format!("creating {}", data.display()))?;
        let mut settings = own_settings(&std::fs::canonicalize(&data)?, cluster, node)?;
        settings.extend(Storage::read(folder)?.settings(folder, node.id)?);
        if let Some(seed) = self.thread_seed {
            settings.extend(drawn_settings(seed, node.id, start, &self.settings));
        }
        settings.extend_from_slice(&self.settings);
        for (key, items) in [
            ("cluster_defaults", &self.cluster_defaults),
            ("super_users", &self.super_users),
        ] {
            settings.extend((!items.is_empty()).then(|| format!("{key}={}", items.join(";"))));
        }
        settings.extend(folder.settings(node.id)?);
        let mut command = Command::new(std::env::current_exe().context("finding the path of this program")?);
        command.args(["server", "--end-with-parent", "--dev-faults"]);
        command.args(settings.iter().flat_map(|setting| ["--set", setting]));
        command.args(self.overrides.iter().flat_map(|setting| ["--override", setting]));
        if self.is_temporary {
            // In a test, such variables are meant for the application.
            let is_setting =
                |name: &str| name.starts_with("KLAMM_") || name.starts_with("KAFKA_") || name == "CLUSTER_ID";
            for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_setting)) {
                command.env_remove(name);
            }
        }
        // Other users can read a command line, but not the environment.
        if !self.initial_users.is_empty() {
            command.env("KLAMM_INITIAL_USERS", self.initial_users.join(";"));
        }
        Ok(command)
    }
}

/// Turns a JSON array of strings, which is how the packages send a list, into a setting's value. Other text stays as it is.
pub fn joined(value: &str, separator: &str) -> Result<String, String> {
    match serde_json::from_str::<Vec<String>>(value) {
        Ok(items) if items.iter().any(|item| item.contains(separator)) => {
            Err(format!("an item of this list must not contain {separator:?}"))
        }
        Ok(items) => Ok(items.join(separator)),
        Err(_) => Ok(value.to_owned()),
    }
}

fn own_settings(data: &Path, cluster: &Cluster, node: &Node) -> anyhow::Result<Vec<String>> {
    let voters = cluster.nodes.iter().filter(|node| node.roles == Roles::Both);
    let voters = voters.map(|node| format!("{}@{}", node.id, node.grpc));
    let listeners = node.kafka_addresses(layout::has_ipv6())?;
    let listeners = LISTENERS.iter().zip(&listeners);
    let listeners = listeners.map(|(name, address)| format!("{name}://{address}"));
    let mut settings = vec![
        format!("node_id={}", node.id),
        format!("data_dir={}", data.display()),
        format!("controllers={}", voters.collect::<Vec<_>>().join(",")),
        format!("listeners={}", listeners.collect::<Vec<_>>().join(",")),
        format!("grpc_bind={}", node.grpc),
        format!("http_bind={}", node.http),
    ];
    if node.roles == Roles::Broker {
        settings.push("roles=broker".to_owned());
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_of_the_cluster_become_its_defaults() {
        let given = [
            "num.partitions=2",
            "KAFKA_LOG_ROLL_HOURS=1",
            r#"initial_users=["a=1","b=2"]"#,
            "retention.ms=1h",
            "rack=a",
            "num.partitions=4",
            "cluster-defaults=a=1;b=2",
        ];
        let setup = Setup::new(&given.map(str::to_owned)).unwrap();
        assert_eq!(
            setup.cluster_defaults,
            ["log.retention.ms=3600000", "num.partitions=4", "a=1;b=2"]
        );
        assert_eq!(setup.settings[DEFAULTS.len()..], ["rack=a"]);
        assert_eq!(setup.overrides, ["log.roll.hours=1"]);
        assert_eq!(setup.initial_users, ["a=1;b=2"]);
        assert!(joined(r#"["a;b"]"#, ";").is_err());
        assert!(setup.has_default("b") && !setup.has_default(REBALANCE_DELAY));
    }
}
