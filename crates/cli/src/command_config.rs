//! The file given with `--command-config`: Kafka's client properties, with the brokers, TLS and the login.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use anyhow::Context;
use klamm_client::{PropertiesError, Security};
use klamm_text::providers::{Providers, System};
use klamm_text::{Encodings, properties};

use crate::output;

/// Kafka's name for the list of brokers, and librdkafka's alias.
const BOOTSTRAP_KEYS: [&str; 2] = ["bootstrap.servers", "metadata.broker.list"];

#[derive(Clone, Debug)]
pub struct CommandConfig {
    path: PathBuf,
    /// The file is read only once, because it may be a pipe: a second read would find no settings and turn off TLS.
    settings: OnceLock<Result<Settings, Arc<io::Error>>>,
}

#[derive(Clone, Debug)]
struct Settings {
    bootstrap: Option<String>,
    security: Result<Security, PropertiesError>,
}

impl From<OsString> for CommandConfig {
    fn from(path: OsString) -> Self {
        Self {
            path: path.into(),
            settings: OnceLock::new(),
        }
    }
}

impl CommandConfig {
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The brokers that the file lists. An unreadable file lists none, and [`Self::security`] reports the error before
    /// any connection is made.
    pub fn bootstrap(&self) -> Option<&str> {
        self.settings().ok()?.bootstrap.as_deref()
    }

    pub fn security(&self) -> anyhow::Result<Security> {
        let doing = || format!("reading {}", self.path.display());
        self.settings()
            .with_context(doing)?
            .security
            .clone()
            .with_context(doing)
    }

    fn settings(&self) -> Result<&Settings, Arc<io::Error>> {
        let read = || {
            let text = klamm_text::read(&self.path, Encodings::UnicodeOrLatin1)?;
            Ok(Settings {
                bootstrap: bootstrap(&text),
                security: security(&text),
            })
        };
        self.settings.get_or_init(read).as_ref().map_err(Arc::clone)
    }
}

/// Reads the security settings as Kafka's tools do, which also take a login and a truststore from Java's options.
pub fn security(text: &str) -> Result<Security, PropertiesError> {
    print_warnings();
    let java_options = ["JAVA_TOOL_OPTIONS", "KAFKA_OPTS"].map(|name| std::env::var(name).unwrap_or_default());
    Security::from_properties_and_java_options(text, &java_options.join(" "))
}

/// Sends the warnings about security settings to standard error.
pub fn print_warnings() {
    klamm_security::print_warnings_with(|warning| output::note(format_args!("warning: {warning}")));
}

/// Whether a client property belongs to TLS or the login.
pub fn is_about_security(key: &str) -> bool {
    let prefixes = [
        "security.",
        "ssl.",
        "sasl.",
        "config.providers",
        "enable.ssl.",
        "https.ca.",
    ];
    prefixes.iter().any(|prefix| key.starts_with(prefix))
}

/// Returns the brokers in the form of `--bootstrap`. Kafka's clients also accept a prefix such as `SASL_SSL://`.
pub fn bootstrap(text: &str) -> Option<String> {
    let properties = properties::parse(text);
    let mut lists = BOOTSTRAP_KEYS.iter().filter_map(|key| properties.get(*key));
    let list = lists.find(|list| !list.trim().is_empty())?;
    let providers = Providers::new(&|key| properties.get(key).cloned());
    let list = providers.resolve(list, &System).unwrap_or_else(|error| {
        output::note(format_args!("warning: resolving bootstrap.servers: {error}"));
        list.clone()
    });
    let entries = list.split(',').map(str::trim);
    let addresses = entries.map(|entry| entry.split_once("://").map_or(entry, |(_, address)| address));
    Some(addresses.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Arguments;

    #[test]
    fn the_file_is_read_once_and_the_flag_overrides_its_brokers() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = b"# Z\xfcrich\nbootstrap.servers=SSL://a:1, b:2 \nsecurity.protocol=SSL";
        std::fs::write(file.path(), text).unwrap();
        let words = [
            "klamm",
            "topic",
            "list",
            "--command-config",
            file.path().to_str().unwrap(),
        ];
        let common = Arguments::parse_from(words).common;
        assert_eq!(common.bootstrap(), "a:1,b:2");
        let overridden = Arguments::parse_from([&words[..], &["--bootstrap", "c:3"]].concat()).common;
        assert_eq!(overridden.bootstrap(), "c:3");
        file.close().unwrap();
        assert_eq!(crate::commands::security(&common).unwrap(), Security::tls());
    }
}
