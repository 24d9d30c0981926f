//! Whether clients and brokers come together, and what is said if they don't.

mod fake;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use klamm_security::sasl::aws::{self, Iam};
use klamm_security::sasl::scram::HashFunction;
use klamm_security::tls::ClientAuth;
use klamm_wire::MetadataRequest;

use self::fake::{Fake, PASSWORD, Settings, TOKEN, USER};
use super::*;
use crate::client::{Client, ClientConfig};
use crate::error::MetadataError;

const SCRAM: Mechanism = Mechanism::Scram(HashFunction::Sha256);

async fn connect(broker: &Fake, security: Security) -> Result<Client, MetadataError> {
    let config = ClientConfig {
        // What is not told at once is not told at all.
        api_timeout: Duration::from_secs(86_400),
        ..ClientConfig::new(broker.address())
    };
    Client::connect_with(config, security).await
}

/// The error and its causes. Empty if there is none.
async fn told(broker: &Fake, security: Security) -> String {
    match connect(broker, security).await {
        Ok(_) => String::new(),
        Err(error) => {
            assert!(!error.is_retriable(), "{error:?}");
            format!("{:#}", anyhow::Error::from(error))
        }
    }
}

fn security(broker: &Fake, protocol: SecurityProtocol) -> Security {
    let plain = Security::default();
    let security = if protocol.has_tls() {
        plain.truststore(broker.file("ca.pem"))
    } else {
        plain
    };
    if protocol.has_login() {
        security.login(SCRAM, USER, Secret::new(PASSWORD))
    } else {
        security
    }
}

#[tokio::test]
async fn the_setting_that_does_not_fit_is_named() {
    use SecurityProtocol::{Plaintext, SaslPlaintext, SaslSsl, Ssl};
    let (tls, no_tls) = ("the port expects TLS", "the port does not speak TLS");
    let (login, no_login) = ("the port expects a login", "the port does not accept logins");
    for (of_broker, of_clients) in [
        (
            Plaintext,
            [
                (Plaintext, ""),
                (Ssl, no_tls),
                (SaslPlaintext, no_login),
                (SaslSsl, no_tls),
            ],
        ),
        (
            Ssl,
            [(Plaintext, tls), (Ssl, ""), (SaslPlaintext, tls), (SaslSsl, no_login)],
        ),
        (
            SaslPlaintext,
            [
                (Plaintext, login),
                (Ssl, no_tls),
                (SaslPlaintext, ""),
                (SaslSsl, no_tls),
            ],
        ),
        (
            SaslSsl,
            [(Plaintext, tls), (Ssl, login), (SaslPlaintext, tls), (SaslSsl, "")],
        ),
    ] {
        let broker = Fake::start(Settings::new(of_broker)).await;
        for (of_client, expected) in of_clients {
            let told = told(&broker, security(&broker, of_client)).await;
            let fits = if expected.is_empty() {
                told.is_empty()
            } else {
                told.contains(expected)
            };
            assert!(fits, "{of_client} to {of_broker}: {told}");
        }
    }
}

#[tokio::test]
async fn a_refused_login_says_what_the_broker_said() {
    let broker = Fake::start(Settings::new(SecurityProtocol::SaslPlaintext)).await;
    for mechanism in [SCRAM, Mechanism::Plain] {
        let login = |password: &str| Security::default().login(mechanism, USER, Secret::new(password));
        assert_eq!(told(&broker, login(PASSWORD)).await, "");
        let refused = told(&broker, login("wrong")).await;
        assert!(
            refused.ends_with("refused the login of alice: no such luck"),
            "{refused}"
        );
    }
    let other = Mechanism::Scram(HashFunction::Sha512);
    let refused = told(&broker, Security::default().login(other, USER, Secret::new(PASSWORD))).await;
    assert!(
        refused.ends_with("the mechanism SCRAM-SHA-512, only PLAIN, SCRAM-SHA-256, OAUTHBEARER, AWS_MSK_IAM"),
        "{refused}"
    );
}

#[tokio::test]
async fn a_refused_token_is_final_unless_there_is_another_one() {
    let broker = Fake::start(Settings::new(SecurityProtocol::SaslPlaintext)).await;
    let source = |renewed_after: usize| {
        let calls = AtomicUsize::new(0);
        let give = move || {
            let is_renewed = calls.fetch_add(1, Ordering::Relaxed) >= renewed_after;
            async move { Ok(Secret::new(if is_renewed { TOKEN } else { "former" })) }
        };
        Security::default().token(TokenSource::function(give))
    };
    assert_eq!(told(&broker, source(1)).await, "");
    let refused = told(&broker, source(usize::MAX)).await;
    assert!(refused.ends_with("no such luck"), "{refused}");
}

/// A machine whose variables hold this AWS access key, if any.
struct AwsKey(Option<&'static str>);

impl klamm_text::providers::Host for AwsKey {
    fn read(&self, _: &str) -> Result<String, String> {
        Err("no such file".to_owned())
    }

    fn variable(&self, name: &str) -> Option<String> {
        match name {
            "AWS_REGION" => Some("eu-west-1".to_owned()),
            "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => self.0.map(str::to_owned),
            _ => None,
        }
    }
}

#[tokio::test]
async fn the_logins_of_hosted_services_reach_the_broker() {
    let broker = Fake::start(Settings::new(SecurityProtocol::SaslPlaintext)).await;
    let iam = |key| Iam::on_host(aws::Options::default(), std::sync::Arc::new(AwsKey(key)));
    let in_cluster = |cluster: &str| Login {
        extensions: vec![("logicalCluster".to_owned(), cluster.to_owned())],
        ..Login::of(Method::Password(Mechanism::OAuthBearer, Secret::new(TOKEN)))
    };
    for (login, expected) in [
        (Login::of(Method::Iam(iam(Some(USER)))), ""),
        (Login::of(Method::IamToken(iam(Some(USER)))), ""),
        (
            Login::of(Method::Iam(iam(Some("bob")))),
            "the AWS identity: no such luck",
        ),
        (Login::of(Method::Iam(iam(None))), "no AWS credentials were found"),
        (in_cluster("ours"), ""),
        (in_cluster("theirs"), "no such luck"),
    ] {
        let login = Some(login);
        let told = told(&broker, Security { tls: None, login }).await;
        assert!(
            told.contains(expected) && told.is_empty() == expected.is_empty(),
            "{told}"
        );
    }
}

#[tokio::test]
async fn certificates_are_checked_on_both_sides() {
    let broker = Fake::start(Settings {
        client_auth: ClientAuth::Required,
        keystore: "other.pem",
        ..Settings::new(SecurityProtocol::Ssl)
    })
    .await;
    let ours = || {
        Security::tls()
            .truststore(broker.file("ca.pem"))
            .keystore(broker.file("client.pem"))
    };
    assert_eq!(told(&broker, ours().accept_any_name()).await, "");
    let pem = |name| {
        std::fs::read_to_string(broker.file(name))
            .unwrap()
            .replace('\n', " \\\n  ")
    };
    let inline = format!(
        "security.protocol=SSL\nssl.endpoint.identification.algorithm=\nssl.truststore.certificates={}\n\
         ssl.keystore.certificate.chain={client}\nssl.keystore.key={client}\n\
         ssl.cipher.suites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
        pem("ca.pem"),
        client = pem("client.pem"),
    );
    assert_eq!(told(&broker, Security::from_properties(&inline).unwrap()).await, "");
    let for_another = told(&broker, ours()).await;
    assert!(for_another.contains("certificate not valid for name"), "{for_another}");
    let nobody = Security::tls().truststore(broker.file("ca.pem")).accept_any_name();
    let without = told(&broker, nobody).await;
    assert!(without.contains("CertificateRequired"), "{without}");
    let unknown = told(&broker, Security::tls().truststore(broker.file("stranger.pem"))).await;
    assert!(unknown.contains("invalid peer certificate"), "{unknown}");
    let missing = told(&broker, Security::tls().truststore("missing.pem")).await;
    assert!(missing.contains("reading missing.pem"), "{missing}");
}

/// Brokers end the connection if another request comes during a login, or after the session.
#[tokio::test]
async fn a_connection_logs_in_again_between_requests() {
    let broker = Fake::start(Settings {
        session_lifetime_ms: 1,
        ..Settings::new(SecurityProtocol::SaslSsl)
    })
    .await;
    let client = connect(&broker, security(&broker, SecurityProtocol::SaslSsl))
        .await
        .unwrap();
    let connection = client.any_connection(None).await.unwrap();
    let logins = broker.logins();
    while broker.logins() < logins + 5 {
        let request = MetadataRequest::default();
        let calls = (0..10).map(|_| connection.call(&request, Duration::from_secs(60)));
        for answer in join_all(calls).await {
            answer.unwrap();
        }
    }
}
