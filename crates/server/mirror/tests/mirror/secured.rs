//! A source with TLS, SASL and a user who may only read and describe.

use std::path::Path;

use klamm_broker::access::{AccessMode, AccessSettings};
use klamm_broker::data_threads::DataThreads;
use klamm_client::admin::{AccessRule, AccessRuleFilter, DeleteBefore, NewMirror, NewTopic, Operation, ResourceType};
use klamm_client::{
    Client, ClientConfig, HashFunction, Mechanism, Offset, PartitionId, Secret, Security, SecurityProtocol,
};
use klamm_kafka::{Bound, ListenerSettings, Server, Settings};
use klamm_security::Principal;
use klamm_security::tls::{ClientAuth, ServerFiles};
use rcgen::{CertificateParams, KeyPair};

use crate::support::{LINK, Side};

const PASSWORD: &str = "a long password";

/// Adds a SASL_SSL listener that enforces ACLs. Its certificate is its own CA.
async fn serve(source: &Side, keystore: &Path) -> Server {
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(["127.0.0.1".to_owned()])
        .unwrap()
        .self_signed(&key);
    std::fs::write(keystore, key.serialize_pem() + &certificate.unwrap().pem()).unwrap();
    let bound = Bound::bind(Settings {
        listeners: vec![ListenerSettings {
            name: "HOST".to_owned(),
            protocol: SecurityProtocol::SaslSsl,
            bind_host: "127.0.0.1".to_owned(),
            bind_port: 0,
            advertised_host: None,
            advertised_port: None,
        }],
        tls: Some(ServerFiles {
            keystore: keystore.to_owned(),
            truststore: None,
            client_auth: ClientAuth::None,
            options: Default::default(),
        }),
        mechanisms: vec![Mechanism::Scram(HashFunction::Sha256)],
        access: AccessSettings {
            mode: AccessMode::On,
            super_users: vec![Principal::user("root")],
            everyone_if_no_rule: false,
        },
        ..Settings::default()
    });
    bound
        .await
        .unwrap()
        .serve(source.cluster.node().backend().unwrap(), DataThreads::current())
}

fn properties(truststore: &Path, user: &str) -> String {
    format!(
        "security.protocol=SASL_SSL\nssl.truststore.location={}\nsasl.mechanism=SCRAM-SHA-256\n\
         sasl.jaas.config=ScramLoginModule required username=\"{user}\" password=\"{PASSWORD}\";",
        truststore.display()
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_user_is_enough() {
    let (source, copy) = tokio::join!(Side::start(1), Side::start(1));
    let folder = tempfile::tempdir().unwrap();
    let (keystore, file) = (
        folder.path().join("source.pem"),
        folder.path().join("client.properties"),
    );
    let server = serve(&source, &keystore).await;
    let address = server.listeners()[0].address.to_string();
    for user in ["root", "reader"] {
        source.admin.set_password(user, &Secret::new(PASSWORD)).await.unwrap();
    }
    let security = Security::from_properties(&properties(&keystore, "root")).unwrap();
    let root = Client::connect_with(ClientConfig::new(&address), security)
        .await
        .unwrap()
        .admin();
    let rules = [Operation::Read, Operation::DescribeConfigs]
        .map(|operation| AccessRule::allow("User:reader", operation, ResourceType::Topic, "orders"));
    root.create_access_rules(&rules).await.unwrap();
    source.create(NewTopic::new("orders")).await;
    source.write("orders", 5).await;
    source
        .admin
        .delete_records("orders", PartitionId(0), DeleteBefore::Offset(Offset(2)))
        .await
        .unwrap();

    let mut link = NewMirror::new(LINK, address);
    link.config_path = Some(file.display().to_string());
    std::fs::write(&file, properties(&keystore, "stranger")).unwrap();
    let refusal = format!("{:?}", copy.admin.create_mirror(&link).await.unwrap_err());
    assert!(
        refusal.contains("refused the login") && !refusal.contains("stranger"),
        "{refusal}"
    );
    std::fs::write(&file, properties(&keystore, "reader")).unwrap();
    copy.admin.create_mirror(&link).await.unwrap();
    copy.equals(&source, "orders").await;

    root.delete_access_rules(&[AccessRuleFilter::default()]).await.unwrap();
    copy.stalled("orders", "TOPIC_AUTHORIZATION_FAILED").await;
    source.write("orders", 5).await;
    root.create_access_rules(&rules).await.unwrap();
    copy.equals(&source, "orders").await;
}
