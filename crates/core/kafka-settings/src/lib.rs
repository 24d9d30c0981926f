//! Translates Apache Kafka's broker settings, and the variables of its container images, into a Klamm node's settings.
//!
//! [`TABLE`] classifies every name. The result is text, which the node parses and validates like its own settings. This
//! crate does no I/O: it sees referenced files through [`Files`]. Errors and warnings never contain a password, and
//! types that hold one have no `Debug`.

mod bucket;
mod data_dir;
mod described;
mod direct;
mod jaas;
mod limits;
#[cfg(test)]
mod listener_tests;
mod listeners;
mod per_listener;
mod ports;
mod properties;
mod providers;
mod quorum;
#[cfg(test)]
mod reading_tests;
mod sasl;
mod single_broker;
mod table;
#[cfg(test)]
mod tests;
mod tls;
mod translation;

use std::collections::BTreeMap;

pub use described::{DESCRIBED, Described, TIERED_STORAGE};
pub use direct::RACK_AWARE_SELECTOR;
pub use limits::LIMITS;
pub use properties::{broker_variables, kafka_name};
pub use table::{Class, TABLE, reference, similar_name};
pub use translation::{Setting, Translation};

use listeners::Listeners;
use properties::Properties;

/// The sources of a translation. Variables take precedence over the file, and overrides over both.
#[derive(Clone, Default)]
pub struct Input {
    /// The entries of `server.properties`.
    pub file: BTreeMap<String, String>,
    /// The variables that may hold settings.
    pub variables: BTreeMap<String, String>,
    /// All environment variables, for config providers.
    pub environment: BTreeMap<String, String>,
    pub overrides: Vec<(String, String)>,
    /// Klamm's own settings, by key. The translation fits itself around them and never replaces them.
    pub native: BTreeMap<String, String>,
    pub host_name: String,
    /// The data directory of a node whose settings name none.
    pub default_data_dir: String,
}

/// The files that settings refer to, such as password files.
pub trait Files {
    /// Returns the file's text, or the reason why it can't be read. The reason MUST NOT quote the content.
    fn read(&self, path: &str) -> Result<String, String>;
    fn exists(&self, path: &str) -> bool;
}

/// Why Kafka's settings can't be translated. `name` is a setting as the user spelled it. Errors and warnings start with
/// that name, so that the caller can add the file and the line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{name} is not supported: {advice}")]
    Unsupported { name: String, advice: &'static str },
    #[error("{name} is invalid: {reason}")]
    Invalid { name: String, reason: String },
    #[error("{name} refers to {path}, which cannot be read: {reason}")]
    Unreadable { name: String, path: String, reason: String },
    #[error(
        "this node seems to be one of several ({evidence}), but without a voter list each would form its own cluster; \
         Klamm does not use ZooKeeper or discover voters. Give all nodes the same controller.quorum.voters \
         (KAFKA_CONTROLLER_QUORUM_VOTERS), such as 1@kafka1:{port},2@kafka2:{port},3@kafka3:{port}. \
         If this is the only node, set it to {id}@localhost:{port}"
    )]
    VotersNeeded { evidence: String, id: i32, port: u16 },
    #[error(
        "{name} protects traffic between nodes with {protocol}, but Klamm's nodes use gRPC with their own certificates: \
         create them with `klamm security init`, and set KLAMM_GRPC_TLS=required, KLAMM_GRPC_SSL_KEYSTORE_LOCATION and \
         KLAMM_GRPC_SSL_TRUSTSTORE_LOCATION. On a trusted network, KLAMM_GRPC_TLS=off accepts unprotected traffic"
    )]
    UnprotectedPeers { name: String, protocol: &'static str },
}

/// Translates the input. Empty input yields a single node at `localhost:9092`.
pub fn translate(input: &Input, files: &dyn Files) -> Result<Translation, Error> {
    let mut out = Translation::around(&input.native);
    let mut properties = Properties::collect(input, &mut out)?;
    providers::resolve(&mut properties, input, files, &mut out)?;
    let resolved = out.resolved.clone();
    translate_resolved(properties, input, files, out).map_err(|error| providers::hide_values(error, &resolved))
}

fn translate_resolved(
    mut properties: Properties,
    input: &Input,
    files: &dyn Files,
    mut out: Translation,
) -> Result<Translation, Error> {
    let listeners = Listeners::read(&properties, input)?;
    properties.classify(&listeners.client_names(), &mut out)?;
    let context = Context {
        input,
        files,
        properties: &properties,
        listeners: &listeners,
    };
    let quorum = quorum::translate(&context, &mut out)?;
    listeners.translate(&input.host_name, &mut out);
    direct::translate(&context, &mut out)?;
    bucket::translate(&context, &mut out)?;
    tls::translate(&context, &mut out)?;
    sasl::translate(&context, &mut out)?;
    per_listener::limits(&context, &mut out)?;
    ports::translate(&context, &quorum, &mut out)?;
    limits::cap_settings(&mut out);
    Ok(out)
}

/// The parsed input that all steps share.
struct Context<'a> {
    input: &'a Input,
    files: &'a dyn Files,
    properties: &'a Properties,
    listeners: &'a Listeners,
}

impl Context<'_> {
    fn is_native(&self, key: &str) -> bool {
        self.input.native.contains_key(key)
    }

    /// Warns about the first of `keys` that is set although no listener uses `feature`.
    fn warn_unused(&self, keys: &[&str], feature: &str, out: &mut Translation) {
        if let Some(property) = keys.iter().find_map(|key| self.properties.get(key)) {
            out.warnings.push(format!(
                "{} is set, but no client listener uses {feature}",
                property.name
            ));
        }
    }

    /// Whether the variables were written for Bitnami's image, which has its own defaults.
    fn is_bitnami(&self) -> bool {
        let is_marker = |name: &String| {
            name.starts_with("KAFKA_CFG_")
                || ["ALLOW_PLAINTEXT_LISTENER", "KAFKA_ENABLE_KRAFT", "KAFKA_CLIENT_USERS"].contains(&name.as_str())
        };
        self.input.variables.keys().any(is_marker)
    }
}
