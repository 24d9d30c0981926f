//! Settings for one listener. As in Kafka, `listener_name_NAME_KEY` replaces the node's `KEY` on that listener.

use std::collections::BTreeMap;

use klamm_broker::backend::{NodeSetting, SettingKind};
use klamm_security::tls::ClientAuth;
use klamm_security::{Secret, SecurityProtocol};

use super::address::Listener;
use super::declared::{NodeConfig, SETTINGS};
use super::value::Value;

const PREFIX: &str = "listener_name_";

/// A listener can have its own value for these keys, and for all that start with `ssl_` or `sasl_`.
const OTHER_KEYS: [&str; 3] = [
    "connections_max",
    "connections_max_reauth_ms",
    "max_connection_creation_rate",
];

/// The checked text of each value, by the listener's [`stem`] and the key. Any of the texts may be a password.
pub(super) type ListenerOverrides = BTreeMap<(String, &'static str), Secret>;

/// The connection limit of one address or host name: `10.0.0.7:200`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostLimit {
    pub host: String,
    pub connections_max: usize,
}

impl Value for HostLimit {
    const TYPE: &'static str = "HOST:COUNT";

    fn parse(text: &str) -> Result<Self, String> {
        let parsed = text.rsplit_once(':').and_then(|(host, count)| {
            let host = host.trim().trim_start_matches('[').trim_end_matches(']');
            let limit = HostLimit {
                host: host.to_owned(),
                connections_max: count.trim().parse().ok()?,
            };
            (!host.is_empty()).then_some(limit)
        });
        parsed.ok_or_else(|| "expected HOST:COUNT".to_owned())
    }

    fn show(&self) -> String {
        format!("{}:{}", self.host, self.connections_max)
    }
}

impl NodeConfig {
    /// The settings that apply on a listener. The two connection limits are the listener's own, which apply in addition
    /// to the node's.
    pub fn of_listener(&self, listener: &Listener) -> NodeConfig {
        let stem = stem(&listener.name);
        let overrides = || self.listener_overrides.iter().filter(|((name, _), _)| *name == stem);
        let mut own = NodeConfig {
            connections_max: usize::MAX,
            max_connection_creation_rate: u32::MAX,
            ..self.clone()
        };
        // SASL_SSL takes only the listener's own value (KIP-684).
        if listener.protocol != SecurityProtocol::Ssl {
            own.ssl_client_auth = ClientAuth::None;
        }
        // A listener's store replaces the node's, whether each is a file or PEM text.
        for ((_, key), _) in overrides() {
            match *key {
                "ssl_keystore_location" => {
                    (own.ssl_keystore_certificate_chain, own.ssl_keystore_key) = (None, None);
                    own.ssl_key_location = None;
                }
                "ssl_keystore_certificate_chain" => (own.ssl_keystore_location, own.ssl_key_location) = (None, None),
                "ssl_key_location" => own.ssl_keystore_key = None,
                "ssl_truststore_location" => own.ssl_truststore_certificates = None,
                "ssl_truststore_certificates" => own.ssl_truststore_location = None,
                _ => {}
            }
        }
        for ((_, key), text) in overrides() {
            let applied = own.apply_override(key, text.reveal());
            applied.expect("the value was checked when it was set");
        }
        if !listener.protocol.has_tls() {
            own.ssl_client_auth = ClientAuth::None;
        }
        own
    }

    /// The key from which a listener gets its value of `key`.
    pub(super) fn key_for(&self, listener: &Listener, key: &'static str) -> String {
        let stem = stem(&listener.name);
        if self.listener_overrides.contains_key(&(stem.clone(), key)) {
            format!("{PREFIX}{stem}_{key}")
        } else {
            key.to_owned()
        }
    }

    /// Sets a key with a listener's prefix. Returns `Ok(false)` if there is no such key.
    pub(super) fn set_for_listener(&mut self, key: &str, text: &str) -> Result<bool, String> {
        let Some((name, key)) = split_key(key) else {
            return Ok(false);
        };
        NodeConfig::default().apply_override(key, text)?;
        self.listener_overrides.insert((stem(name), key), Secret::new(text));
        Ok(true)
    }

    fn apply_override(&mut self, key: &str, text: &str) -> Result<(), String> {
        match (key, text) {
            // Unlike a node, one listener may be left without a mechanism.
            ("sasl_enabled_mechanisms", "") => self.sasl_enabled_mechanisms.clear(),
            _ => drop(self.set(key, text)?),
        }
        Ok(())
    }

    /// Checks that each listener name in the settings means exactly one listener. A misspelled name could otherwise
    /// leave a listener unprotected.
    pub(super) fn check_listener_names(&self) -> Result<(), String> {
        let prefixed = self.listener_overrides.keys();
        let prefixed = prefixed.map(|(name, key)| (name.clone(), format!("{PREFIX}{name}_{key}")));
        let of_http = self.http_login_listeners.iter();
        let of_http = of_http.map(|name| (stem(name), "http_login_listeners".to_owned()));
        for (name, key) in prefixed.chain(of_http) {
            let problem = match self.listeners.iter().filter(|one| stem(&one.name) == name).count() {
                0 => "is not in listeners",
                1 => continue,
                _ => "fits several listeners",
            };
            return Err(format!("{key} names {}, which {problem}", name.to_ascii_uppercase()));
        }
        Ok(())
    }

    /// The settings of single listeners under Kafka's names, for DescribeConfigs. Secrets have no value.
    pub(crate) fn listener_entries(&self) -> Vec<NodeSetting> {
        let entry = |((name, key), text): (&(String, &str), &Secret)| {
            let listener = self.listeners.iter().find(|listener| stem(&listener.name) == *name)?;
            let setting = SETTINGS.iter().find(|setting| setting.key == *key)?;
            let dotted = match *key {
                "connections_max" => "max.connections".to_owned(),
                _ => key.replace('_', "."),
            };
            Some(NodeSetting {
                name: format!("listener.name.{}.{dotted}", listener.name.to_ascii_lowercase()),
                value: (!setting.is_secret()).then(|| text.reveal().to_owned()),
                // A value that differs from its default is reported as configured.
                default: setting.is_secret().then(String::new),
                kind: if setting.is_secret() {
                    SettingKind::Password
                } else {
                    SettingKind::String
                },
                documentation: format!("The value of {key} on the listener {}.", listener.name),
            })
        };
        self.listener_overrides.iter().filter_map(entry).collect()
    }
}

/// Splits `listener_name_NAME_KEY` into the listener's name and the key.
pub(super) fn split_key(text: &str) -> Option<(&str, &'static str)> {
    let rest = text.strip_prefix(PREFIX)?;
    let keys = SETTINGS.iter().map(|setting| setting.key);
    let keys = keys.filter(|key| key.starts_with("ssl_") || key.starts_with("sasl_") || OTHER_KEYS.contains(key));
    let splits = keys.filter_map(|key| Some((rest.strip_suffix(key)?.strip_suffix('_')?, key)));
    // One key may be the end of another.
    splits.max_by_key(|(_, key)| key.len())
}

/// A listener's name as part of a key. The name of a variable cannot contain a hyphen.
fn stem(name: &str) -> String {
    name.to_ascii_lowercase().replace('-', "_")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::{ConfigError, load};
    use super::*;

    const LISTENERS: &str = r#"
        controllers = ["0@a:1"]
        listeners = ["IN-1://a:2", "OUT://a:3", "BOTH://a:4"]
        listener_security_protocol_map = ["IN-1:SSL", "OUT:SASL_SSL", "BOTH:SASL_SSL"]
        ssl_keystore_location = "node.crt"
        ssl_key_location = "node.key"
        ssl_truststore_location = "ca.pem"
        ssl_client_auth = "required"
        [listener.name.both]
        ssl_client_auth = "required"
        ssl_truststore_certificates = "hunter2"
        ssl_keystore_location = "both.p12"
        sasl_plain_users = ["a=hunter2,3", "b=hunter2"]
    "#;

    fn load_with(variables: &[(&str, &str)]) -> Result<NodeConfig, ConfigError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, LISTENERS).unwrap();
        let variable = |(name, value): &(&str, &str)| (format!("KLAMM_LISTENER_NAME_{name}"), (*value).to_owned());
        load(Some(file.path()), &variables.iter().map(variable).collect(), &[])
    }

    #[test]
    fn a_listener_has_its_own_values_and_inherits_the_others() {
        let config = load_with(&[("IN_1_CONNECTIONS_MAX", "7")]).unwrap();
        let listeners: [Listener; 3] = config.resolved_listeners().try_into().unwrap();
        let files = listeners
            .each_ref()
            .map(|one| config.listener_tls_files(one).unwrap().unwrap());
        let modes = files.each_ref().map(|files| files.client_auth);
        assert_eq!(modes, [ClientAuth::Required, ClientAuth::None, ClientAuth::Required]);
        let [inside, _, both] = files;
        assert_eq!(inside.truststore.unwrap(), Path::new("ca.pem"));
        assert_eq!((inside.options.truststore_pem, both.options.key_file), (None, None));
        let inline = Path::new("listener_name_both_ssl_truststore_certificates");
        assert_eq!(both.truststore.unwrap(), inline);
        let own = listeners.each_ref().map(|one| config.of_listener(one));
        assert_eq!(
            own.each_ref().map(|own| own.connections_max),
            [7, usize::MAX, usize::MAX]
        );
        assert_eq!(
            own.map(|own| own.plain_users().map(|users| users.len())),
            [None, None, Some(2)]
        );
        assert!(config.http_plain_users().is_empty());
        let entries = config.listener_entries();
        assert!(
            entries
                .iter()
                .any(|entry| entry.name == "listener.name.in-1.max.connections")
        );
        assert!(!format!("{config:?} {entries:?}").contains("hunter2"));
    }

    #[test]
    fn mistakes_are_named_without_secrets() {
        for (name, value, expected) in [
            (
                "BOHT_SSL_CLIENT_AUTH",
                "required",
                "names BOHT, which is not in listeners",
            ),
            ("OUT_SSL_CLIENT_AUTH", "yes", "expected none, requested or required"),
            ("OUT_SSL_KEY_PASWORD", "hunter2", "does not exist"),
            ("OUT_RACK", "a", "does not exist"),
            ("OUT_SASL_PLAIN_USERS", "hunter2", "expected NAME=PASSWORD"),
            (
                "OUT_SASL_ENABLED_MECHANISMS",
                "OAUTHBEARER",
                "OUT uses SASL_SSL, but sasl_oauthbearer_jwks",
            ),
            ("IN_1_SSL_ENABLED_PROTOCOLS", "TLSv1.1", "IN-1 uses SSL, but"),
            (
                "BOTH_SSL_KEYSTORE_CERTIFICATE_CHAIN",
                "hunter2",
                "both ssl_keystore_location and",
            ),
        ] {
            let text = load_with(&[(name, value)]).unwrap_err().to_string();
            assert!(text.contains(expected) && !text.contains("hunter2"), "{name}: {text}");
        }
        let longest = split_key("listener_name_a_sasl_oauthbearer_ssl_truststore_location");
        assert_eq!(longest, Some(("a", "sasl_oauthbearer_ssl_truststore_location")));
    }

    #[test]
    fn a_host_limit_takes_names_and_both_kinds_of_address() {
        let limits = Vec::<HostLimit>::parse("app : 100, 10.0.0.7:0,[::1]:2,::2:70000").unwrap();
        assert_eq!(limits.show(), "app:100,10.0.0.7:0,::1:2,::2:70000");
        assert!(
            ["app", ":1", "app:-1"]
                .iter()
                .all(|text| HostLimit::parse(text).is_err())
        );
    }
}
