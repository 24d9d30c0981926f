//! Settings that say who may connect, and what they may do.

use klamm_broker::access::AccessMode;
use klamm_broker::grpc::GrpcTls;
use klamm_security::sasl::Mechanism;
use klamm_security::tls::ClientAuth;
use klamm_security::{Principal, PrincipalMapping, SecurityProtocol};

use super::declared::NodeConfig;
use super::value::{Value, words};

/// How the connections of a listener are protected: `CLIENTS:SASL_SSL`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerProtocol {
    pub listener: String,
    pub protocol: SecurityProtocol,
}

impl Value for ListenerProtocol {
    const TYPE: &'static str = "NAME:PROTOCOL";

    fn parse(text: &str) -> Result<Self, String> {
        let (listener, protocol) = text.split_once(':').ok_or("expected NAME:PROTOCOL")?;
        Ok(Self {
            listener: listener.trim().to_ascii_uppercase(),
            protocol: protocol.trim().parse().map_err(expected)?,
        })
    }

    fn show(&self) -> String {
        format!("{}:{}", self.listener, self.protocol)
    }
}

words!(ClientAuth, "text": None = "none", Requested = "requested", Required = "required");

impl Value for PrincipalMapping {
    const TYPE: &'static str = "text";

    fn parse(text: &str) -> Result<Self, String> {
        text.parse().map_err(expected)
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

impl Value for Mechanism {
    const TYPE: &'static str = "text";

    fn parse(text: &str) -> Result<Self, String> {
        text.parse().map_err(expected)
    }

    fn show(&self) -> String {
        self.name().to_owned()
    }
}

words!(AccessMode, "text": Off = "off", Report = "report", On = "on");

words!(GrpcTls, "text": Off = "off", Accepted = "accepted", Used = "used", Required = "required");

/// Whether the HTTP port has the web console.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HttpConsole {
    #[default]
    On,
    /// Nobody can change anything in it.
    ReadOnly,
    Off,
}

words!(HttpConsole, "text": On = "on", ReadOnly = "read-only", Off = "off");

/// Whether the HTTP port accepts records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HttpProduce {
    /// Only if the console can write records too.
    #[default]
    Auto,
    On,
    Off,
}

words!(HttpProduce, "text": Auto = "auto", On = "on", Off = "off");

/// Principals. Their names may contain commas, so semicolons stand between them, as in Kafka.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Principals(pub Vec<Principal>);

impl Value for Principals {
    const TYPE: &'static str = "User:NAME;…";

    fn parse(text: &str) -> Result<Self, String> {
        // The items of a TOML list arrive with commas between them.
        let items = text.replace(",User:", ";User:");
        let items = items.split(';').map(str::trim).filter(|item| !item.is_empty());
        let principals: Result<Vec<Principal>, String> = items.map(|item| item.parse().map_err(expected)).collect();
        principals.map(Principals)
    }

    fn show(&self) -> String {
        let names: Vec<String> = self.0.iter().map(Principal::to_string).collect();
        names.join(";")
    }
}

/// Whether the settings of listeners, certificates and logins fit together; otherwise what is wrong.
pub(super) fn check_security(config: &NodeConfig) -> Result<(), String> {
    for entry in &config.listener_security_protocol_map {
        if !config.listeners.iter().any(|listener| listener.name == entry.listener) {
            let name = &entry.listener;
            return Err(format!(
                "listener_security_protocol_map names {name}, which is not in listeners"
            ));
        }
    }
    for listener in &config.listeners {
        let name = listener.name.as_str();
        let has_protocol = name.parse::<SecurityProtocol>().is_ok()
            || config
                .listener_security_protocol_map
                .iter()
                .any(|entry| entry.listener == name);
        // Otherwise a slip of the pen would open it to everybody.
        if !has_protocol && (name.starts_with("SSL") || name.starts_with("SASL")) {
            return Err(format!(
                "the listener {name} needs an entry in listener_security_protocol_map"
            ));
        }
    }
    config.check_listener_names()?;
    for listener in config.resolved_listeners() {
        let (own, name, protocol) = (config.of_listener(&listener), &listener.name, listener.protocol);
        let checked = protocol.has_tls().then(|| check_tls(&own)).transpose();
        let checked = checked.and(protocol.has_login().then(|| check_tokens(&own)).transpose());
        checked.map_err(|reason| format!("the listener {name} uses {protocol}, but {reason}"))?;
    }
    if config.http_ssl_keystore_location.is_some() {
        let ciphers = config.ciphers();
        ciphers.map_err(|error| format!("the HTTP port uses TLS, but {error}"))?;
    }
    // Kafka refuses this too.
    if config.max_connections_per_ip == 0 && config.max_connections_per_ip_overrides.is_empty() {
        return Err("max_connections_per_ip is 0, but max_connections_per_ip_overrides admits no address".into());
    }
    if config.grpc_tls != GrpcTls::Off
        && (config.grpc_ssl_keystore_location.is_none() || config.grpc_ssl_truststore_location.is_none())
    {
        return Err(format!(
            "grpc_tls is {}, but grpc_ssl_keystore_location or grpc_ssl_truststore_location is not set",
            config.grpc_tls.show()
        ));
    }
    // Otherwise the HTTP port would silently stay unencrypted.
    if config.http_ssl_key_location.is_some() && config.http_ssl_keystore_location.is_none() {
        return Err(
            "http_ssl_key_location is set, but http_ssl_keystore_location does not name its certificate".into(),
        );
    }
    Ok(())
}

fn check_tls(config: &NodeConfig) -> Result<(), String> {
    let has_truststore = match (&config.ssl_truststore_location, &config.ssl_truststore_certificates) {
        (Some(_), Some(_)) => return Err("both ssl_truststore_location and ssl_truststore_certificates are set".into()),
        (file, text) => file.is_some() || text.is_some(),
    };
    match (&config.ssl_keystore_location, &config.ssl_keystore_certificate_chain) {
        (None, None) => return Err("ssl_keystore_location is not set, nor is ssl_keystore_certificate_chain".into()),
        (Some(_), Some(_)) => {
            return Err("both ssl_keystore_location and ssl_keystore_certificate_chain are set".into());
        }
        (Some(_), None) | (None, Some(_)) => {}
    }
    if config.ssl_client_auth != ClientAuth::None && !has_truststore {
        return Err("ssl_truststore_location is not set, although ssl_client_auth asks for certificates".into());
    }
    config.ciphers().map(drop).map_err(expected)
}

fn check_tokens(config: &NodeConfig) -> Result<(), String> {
    if !config.sasl_enabled_mechanisms.contains(&Mechanism::OAuthBearer) {
        return Ok(());
    }
    if config.sasl_oauthbearer_jwks_endpoint_url.starts_with("http://")
        && !config.sasl_oauthbearer_jwks_allow_insecure_http
    {
        return Err(
            "sasl_oauthbearer_jwks_endpoint_url has no TLS, so the keys could be replaced in transit. Use \
                    https://, or set sasl_oauthbearer_jwks_allow_insecure_http=true"
                .into(),
        );
    }
    if config.sasl_oauthbearer_jwks_endpoint_url.is_empty() {
        return Err("sasl_oauthbearer_jwks_endpoint_url is not set, although OAUTHBEARER is enabled".into());
    }
    // Otherwise a token that was made for another program would open the cluster.
    if config.sasl_oauthbearer_expected_audience.is_empty() {
        return Err("sasl_oauthbearer_expected_audience is not set, although OAUTHBEARER is enabled".into());
    }
    Ok(())
}

/// Whether an issuer's keys can be read from this kind of URL.
pub(super) fn is_key_url(text: &str) -> bool {
    text.is_empty() || text.starts_with("https://") || text.starts_with("http://") || text.starts_with("file:///")
}

fn expected(error: impl std::error::Error) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principals_with_commas_stay_whole() {
        let parsed = Principals::parse("User:CN=alice,O=Example;User:bob").unwrap();
        let names: Vec<&str> = parsed.0.iter().map(Principal::name).collect();
        assert_eq!(names, ["CN=alice,O=Example", "bob"]);
        assert_eq!(Principals::parse(&parsed.show()).unwrap(), parsed);
        let of_a_list = Principals::parse("User:CN=alice,O=Example,User:bob").unwrap();
        assert_eq!(of_a_list, parsed);
        assert!(Principals::parse("alice").is_err());
    }

    #[test]
    fn keys_come_by_plain_http_only_on_request() {
        let mut config = NodeConfig::default();
        for (key, value) in [
            ("sasl_enabled_mechanisms", "OAUTHBEARER"),
            ("sasl_oauthbearer_expected_audience", "klamm"),
            ("sasl_oauthbearer_jwks_endpoint_url", "http://login.example/keys"),
        ] {
            config.set(key, value).unwrap();
        }
        assert!(check_tokens(&config).unwrap_err().contains("allow_insecure_http"));
        config.sasl_oauthbearer_jwks_allow_insecure_http = true;
        assert_eq!(check_tokens(&config), Ok(()));
    }
}
