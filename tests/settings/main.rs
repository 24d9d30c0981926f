//! Damaged settings of security, of nodes and of clients: they are refused or read, and never cause a panic.

use std::collections::BTreeMap;

use klamm_client::Security;
use klamm_node::config::{NodeConfig, load};
use klamm_tests::damage::{begin, mix, mutate};
use rand::RngExt;
use rand::rngs::StdRng;

/// Unless `KLAMM_ROUNDS` is set.
const ROUNDS: u64 = 20_000;

const OF_NODE: &[(&str, &str)] = &[
    ("controllers", "1@kafka-1.example:9190,2@[::1]:9190"),
    ("listeners", "INSIDE://10.0.0.1:9092,CLIENTS://0.0.0.0:9093"),
    ("advertised_listeners", "CLIENTS://kafka-1.example:9093"),
    ("listener_security_protocol_map", "INSIDE:PLAINTEXT,CLIENTS:SASL_SSL"),
    ("ssl_keystore_location", "/etc/klamm/node.pem"),
    ("ssl_truststore_location", "/etc/klamm/ca.pem"),
    ("ssl_client_auth", "requested"),
    ("sasl_enabled_mechanisms", "PLAIN,SCRAM-SHA-256,OAUTHBEARER"),
    ("sasl_oauthbearer_jwks_endpoint_url", "https://login.example/keys"),
    ("sasl_oauthbearer_expected_audience", "kafka,klamm"),
    ("connections_max_reauth_ms", "3600000"),
    ("authorization", "report"),
    ("super_users", "User:CN=admin,O=Example;User:root"),
    ("grpc_tls", "required"),
    ("grpc_ssl_keystore_location", "/etc/klamm/grpc.pem"),
    ("grpc_ssl_truststore_location", "/etc/klamm/ca.pem"),
    ("http_ssl_keystore_location", "/etc/klamm/node.pem"),
    ("http_login", "true"),
];

const OF_CLIENT: &str = r#"
# A comment
security.protocol=SASL_SSL
ssl.truststore.type = PEM
ssl.truststore.location: C\:\\keys\\ca.pem
ssl.keystore.location=\u00e4.pem
ssl.endpoint.identification.algorithm=https
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
  username="alice" password='a \"long\" \101 password';
"#;

/// Damages a text, which stays valid Unicode.
fn damaged(random: &mut StdRng, text: &str, others: &str) -> String {
    let mut bytes = text.as_bytes().to_vec();
    if random.random_bool(0.7) {
        mutate(random, &mut bytes);
    } else {
        mix(random, &mut bytes, others.as_bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn node(settings: &[(String, String)]) -> Result<NodeConfig, String> {
    load(None, &BTreeMap::new(), settings).map_err(|error| error.to_string())
}

#[test]
fn mutated_settings_of_a_node_are_refused_or_read() {
    let (mut random, rounds) = begin(ROUNDS);
    let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    let good: Vec<(String, String)> = OF_NODE.iter().map(owned).collect();
    assert_eq!(node(&good).err(), None);
    for _ in 0..rounds {
        let mut settings = good.clone();
        let (at, other) = (random.random_range(0..good.len()), random.random_range(0..good.len()));
        settings[at].1 = damaged(&mut random, &good[at].1, &good[other].1);
        match node(&settings) {
            // It is shown as it is read.
            Ok(config) => {
                let shown = config.values().into_iter().map(|(key, value)| (key.to_owned(), value));
                assert_eq!(node(&shown.collect::<Vec<_>>()), Ok(config), "{:?}", settings[at]);
            }
            Err(reason) => assert!(!reason.is_empty()),
        }
    }
}

#[test]
fn mutated_settings_of_a_client_are_refused_or_read() {
    let (mut random, rounds) = begin(ROUNDS);
    Security::from_properties(OF_CLIENT).expect("good settings");
    for _ in 0..rounds {
        let _ = Security::from_properties(&damaged(&mut random, OF_CLIENT, OF_CLIENT));
    }
}
