//! Whose web pages may read this port through somebody's browser: only its own.
//!
//! A browser says which site a page belongs to (Origin), and to which name it has connected (Host). A name that somebody
//! else owns may lead to this node, too, and then the browser takes their pages for the node's own.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use axum::http::uri::Authority;
use klamm_node::config::{ControllerAddress, NodeConfig};
use klamm_security::CachedChain;
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::server::ParsedCertificate;

/// Whether a request comes from a page of another site than the one that it asks. Another port is another site.
pub fn is_of_other_site(origin: &str, host: Option<&str>) -> bool {
    let site = origin.split_once("://").map(|(_, site)| site);
    match (site, host) {
        (Some(site), Some(host)) => !site.eq_ignore_ascii_case(host),
        // Pages without an address, such as files, have the origin "null".
        _ => true,
    }
}

/// The names at which this node is reached.
#[derive(Debug, Default)]
pub(crate) struct Names {
    /// In lower case.
    known: BTreeSet<String>,
    /// The certificate of the port, whose names count, too.
    keystore: Option<Arc<CachedChain>>,
}

impl Names {
    /// `machine`: the machine's name.
    pub fn of(config: &NodeConfig, machine: &str) -> Names {
        let listeners = config.listeners.iter().chain(&config.advertised_listeners);
        let own = |address: &&ControllerAddress| address.node.0 == config.node_id;
        let controllers = config.controllers.iter().filter(own);
        let bound = [&config.http_bind, &config.grpc_bind, &config.grpc_advertised];
        let names = ["localhost", machine]
            .into_iter()
            .chain(listeners.map(|listener| listener.host.as_str()))
            .chain(controllers.map(|address| address.host.as_str()))
            .chain(config.http_names.iter().map(String::as_str))
            .chain(
                bound
                    .into_iter()
                    .filter_map(|address| Some(address.rsplit_once(':')?.0)),
            );
        Names {
            known: names.map(str::to_ascii_lowercase).collect(),
            keystore: config.http_tls_files().map(CachedChain::new).map(Arc::new),
        }
    }

    /// Whether the header Host names this node. Any IP address does: nobody else can make one lead here.
    pub async fn contain(&self, host: &str) -> bool {
        let Ok(authority) = host.parse::<Authority>() else {
            return false;
        };
        let name = authority.host().trim_end_matches('.').to_ascii_lowercase();
        let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        is_address || self.known.contains(&name) || self.is_certified(name).await
    }

    /// The file is checked each time, since it may be replaced.
    async fn is_certified(&self, name: String) -> bool {
        let Some(keystore) = self.keystore.clone() else {
            return false;
        };
        let certified = move || is_certified(&keystore, &name);
        tokio::task::spawn_blocking(certified).await.unwrap_or(false)
    }
}

/// Whether the first certificate in a keystore is for this name.
fn is_certified(keystore: &CachedChain, name: &str) -> bool {
    let chain = keystore.read();
    let (Some(certificate), Ok(name)) = (chain.first(), ServerName::try_from(name)) else {
        return false;
    };
    let parsed = ParsedCertificate::try_from(certificate);
    parsed.is_ok_and(|parsed| verify_server_name(&parsed, &name).is_ok())
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    #[test]
    fn only_pages_of_the_same_address_are_answered() {
        for (origin, host, is_other) in [
            ("http://node-1:7080", Some("node-1:7080"), false),
            ("https://Node-1", Some("node-1"), false),
            ("http://node-1:3000", Some("node-1:7080"), true),
            ("http://evil.example:7080", Some("node-1:7080"), true),
            ("http://node-1:7080", None, true),
            ("null", Some("node-1:7080"), true),
            ("", Some(""), true),
        ] {
            assert_eq!(is_of_other_site(origin, host), is_other, "{origin} {host:?}");
        }
    }

    #[tokio::test]
    async fn a_node_is_known_by_its_names_and_by_all_addresses() {
        let folder = tempfile::tempdir().unwrap();
        let keystore = folder.path().join("http.pem");
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(["status.example".to_owned()])
            .unwrap()
            .self_signed(&key);
        std::fs::write(&keystore, key.serialize_pem() + &certificate.unwrap().pem()).unwrap();
        let settings = [
            ("node_id", "1"),
            ("controllers", "1@klamm-1:9190,2@klamm-2:9190"),
            ("advertised_listeners", "HOST://kafka-1.example:9092"),
            ("http_names", "console.example"),
            ("http_ssl_keystore_location", keystore.to_str().unwrap()),
        ];
        let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let config = klamm_node::config::read(None, &Default::default(), &settings).unwrap();
        let names = Names::of(&config, "Machine");
        for (host, is_known) in [
            ("127.0.0.1:7080", true),
            ("[::1]:7080", true),
            ("192.0.2.7", true),
            ("localhost:7080", true),
            ("machine", true),
            ("KAFKA-1.example.:7080", true),
            ("klamm-1:7080", true),
            ("status.example:7080", true),
            ("console.example", true),
            ("klamm-2:7080", false),
            ("evil.example:7080", false),
            ("kafka-1.example.evil.example", false),
            ("not a name", false),
            ("", false),
        ] {
            assert_eq!(names.contain(host).await, is_known, "{host:?}");
        }
    }
}
