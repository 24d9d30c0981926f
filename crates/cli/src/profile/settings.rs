//! The contents of a profile: Kafka's client properties for the brokers, TLS and the login, and the HTTP addresses.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, ensure};
use klamm_client::Security;
use klamm_http_client::Address;

use super::Profile;
use super::store::Name;
use crate::command_config;
use crate::failure::Failure;
use crate::kafka_commands::Properties;

pub const BOOTSTRAP: &str = "bootstrap.servers";
pub const HTTP: &str = "klamm.http";
const PROTOCOL: &str = "security.protocol";

/// The last words of the settings that may be shown. Any other setting may hold a secret.
const PUBLIC: &str = "algorithm class http id location mechanism mechanisms method protocol protocols providers scope \
                      servers suites type username";

#[derive(Default)]
pub struct Settings {
    properties: Properties,
}

impl Settings {
    pub fn load(path: &Path) -> anyhow::Result<Settings> {
        Properties::load(Some(path), &[]).map(|properties| Settings { properties })
    }

    pub fn to_text(&self) -> String {
        self.properties.to_text()
    }

    fn get(&self, key: &str) -> Option<&str> {
        let value = self.properties.0.get(key)?.trim();
        (!value.is_empty()).then_some(value)
    }

    /// Makes a path absolute, because a profile is used from any directory.
    pub fn set(&mut self, key: &str, value: &str) -> anyhow::Result<()> {
        let path = value.trim();
        // `probe` is librdkafka's word for the system's CAs, and `${` starts a reference to a config provider.
        if key.ends_with(".location") && !["", "probe"].contains(&path) && !path.starts_with("${") {
            let path = std::path::absolute(path).with_context(|| format!("resolving {key}"))?;
            self.properties.set(key, Some(&path.to_string_lossy()));
        } else {
            self.properties.set(key, Some(value));
        }
        Ok(())
    }

    /// Returns whether the setting existed.
    pub fn delete(&mut self, key: &str) -> bool {
        self.properties.0.remove(key).is_some()
    }

    /// Replaces TLS and the login as a whole, and the addresses that `file` has.
    pub fn import(&mut self, file: &Settings) -> anyhow::Result<()> {
        self.properties
            .0
            .retain(|key, _| !command_config::is_about_security(key));
        for (key, value) in &file.properties.0 {
            if key == HTTP || command_config::is_about_security(key) {
                self.set(key, value)?;
            }
        }
        self.properties
            .set(BOOTSTRAP, command_config::bootstrap(&file.to_text()).as_deref());
        Ok(())
    }

    fn protocol_has(&self, part: &str) -> bool {
        self.get(PROTOCOL)
            .is_some_and(|name| name.to_ascii_uppercase().contains(part))
    }

    pub fn enable_tls(&mut self) {
        let protocol = if self.protocol_has("SASL") { "SASL_SSL" } else { "SSL" };
        self.properties.set(PROTOCOL, Some(protocol));
    }

    /// Replaces the login. The mechanism stays if it takes a password.
    pub fn set_login(&mut self, user: &str, password: &str) {
        let protocol = if self.protocol_has("SSL") {
            "SASL_SSL"
        } else {
            "SASL_PLAINTEXT"
        };
        let mechanism = self.get("sasl.mechanism").or(self.get("sasl.mechanisms"));
        let mechanism = mechanism.filter(|name| *name == "PLAIN" || name.starts_with("SCRAM-"));
        let mechanism = mechanism.unwrap_or("SCRAM-SHA-256").to_owned();
        self.properties.0.retain(|key, _| !key.starts_with("sasl."));
        self.properties.set(PROTOCOL, Some(protocol));
        self.properties.set("sasl.mechanism", Some(&mechanism));
        self.properties.set("sasl.username", Some(user));
        self.properties.set("sasl.password", Some(password));
    }

    pub fn without_secrets(&self) -> BTreeMap<&str, &str> {
        let is_public = |key: &str| PUBLIC.split(' ').any(|word| key.rsplit('.').next() == Some(word));
        let pairs = self.properties.0.iter();
        pairs
            .map(|(key, value)| (key.as_str(), if is_public(key) { value.as_str() } else { "(hidden)" }))
            .collect()
    }

    /// Unlike `--command-config`, a profile takes nothing from Java's options, which may belong to another cluster.
    pub fn resolve(&self, name: &Name) -> Result<Profile, Failure> {
        let resolve = || {
            let text = self.to_text();
            let bootstrap = command_config::bootstrap(&text).context("no broker is set: use --bootstrap HOST:PORT")?;
            for address in bootstrap.split(',') {
                ensure!(
                    is_address(address),
                    "the broker \"{address:.100}\" is not of the form HOST:PORT"
                );
            }
            let http = self.get(HTTP);
            ensure!(
                http.is_none_or(|list| list.split(',').all(is_address)),
                "an HTTP address is not of the form HOST:PORT or http(s)://HOST:PORT"
            );
            command_config::print_warnings();
            let security = Security::from_properties(&text)?;
            Ok(Profile {
                name: name.clone(),
                bootstrap,
                http: http.map(str::to_owned),
                security,
            })
        };
        resolve().map_err(|error: anyhow::Error| Failure::new(Failure::USAGE, error.context(format!("profile {name}"))))
    }
}

/// Parses `--set`.
pub fn setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = crate::commands::key_value(text)?;
    let is_plain = key
        .chars()
        .all(|one| one.is_ascii_alphanumeric() || "._-".contains(one));
    if !is_plain || !([BOOTSTRAP, HTTP].contains(&key.as_str()) || command_config::is_about_security(&key)) {
        return Err(format!(
            "a profile has only {BOOTSTRAP}, {HTTP}, and client properties for TLS and SASL"
        ));
    }
    Ok((key, value))
}

/// The scheme and the port are optional.
fn is_address(text: &str) -> bool {
    text.trim()
        .parse::<Address>()
        .is_ok_and(|address| address.path.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Settings {
        Settings {
            properties: Properties(klamm_text::properties::parse(text)),
        }
    }

    #[test]
    fn an_import_replaces_the_login_and_keeps_the_addresses() {
        let mut settings = parsed("bootstrap.servers=a:1\nklamm.http=a:2\nsasl.jaas.config=old");
        let file = parsed("security.protocol=SSL\nssl.ca.location=ca.pem\nssl.key.pem=secret\nacks=1");
        settings.import(&file).unwrap();
        let ca = std::env::current_dir().unwrap().join("ca.pem");
        let expected = [
            (BOOTSTRAP, "a:1"),
            (HTTP, "a:2"),
            (PROTOCOL, "SSL"),
            ("ssl.ca.location", ca.to_str().unwrap()),
            ("ssl.key.pem", "(hidden)"),
        ];
        assert_eq!(settings.without_secrets(), BTreeMap::from(expected));
    }

    #[test]
    fn a_new_login_keeps_tls_and_survives_the_file_format() {
        let password = r#"a\u0041 "b"=#ü\"#;
        let mut settings = parsed("bootstrap.servers=a:1\nsasl.mechanism=OAUTHBEARER\nsasl.jaas.config=old");
        settings.enable_tls();
        settings.set_login("alice", password);
        let profile = parsed(&settings.to_text()).resolve(&"a".parse().unwrap()).unwrap();
        let expected = Security::tls().login(
            "SCRAM-SHA-256".parse().unwrap(),
            "alice",
            klamm_client::Secret::new(password),
        );
        assert_eq!(profile.security, expected);
    }

    #[test]
    fn addresses_are_checked() {
        for good in ["a", "a.example:1", "[::1]", "[::1]:7080", "https://a:1/"] {
            assert!(is_address(good), "{good}");
        }
        for bad in [
            "",
            ":1",
            "a:65536",
            "a:1 b:2",
            "::1",
            "ftp://a",
            "http://user:password@a:1",
        ] {
            assert!(!is_address(bad), "{bad}");
        }
    }
}
