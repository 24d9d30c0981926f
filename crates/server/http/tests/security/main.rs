//! Who may read and do what at the HTTP port of a real node, with and without TLS.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod console;
mod mirror;
mod produce;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use klamm_broker::access::{AccessMode, AccessSettings};
use klamm_broker::data_threads::DataThreads;
use klamm_client::admin::{Admin, NewTopic};
use klamm_client::{Client, ClientConfig, Secret};
use klamm_http::{Security, Served};
use klamm_kafka::{Bound, ListenerSettings, Server, Settings};
use klamm_metadata::access::{CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};
use klamm_metadata_records::metadata::AccessRule;
use klamm_metadata_records::requests::{CreateAccessRulesRequest, controller_request};
use klamm_node::config;
use klamm_security::tls::{ClientFiles, client_config};
use klamm_security::{Principal, SecurityProtocol};
use klamm_testkit::Cluster;
use rcgen::{CertificateParams, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::Handle;

const PASSWORD: &str = "a long: password";

/// Serves the port with these settings. Returns its address.
async fn serve(cluster: Option<&Cluster>, settings: &[(&str, &str)]) -> String {
    let settings = settings
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    let settings: Vec<_> = settings.collect();
    let config = config::read(None, &Default::default(), &settings).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let served = Served {
        security: Arc::new(Security::of(&config, "machine", Arc::default()).unwrap()),
        ..Served::default()
    };
    if let Some(cluster) = cluster {
        served.set_node(cluster.node());
    }
    tokio::spawn(klamm_http::serve(listener, served, Handle::current()));
    address
}

/// The status, and the whole answer.
async fn ask(address: &str, path: &str, headers: &str) -> (u16, String) {
    send(address, &format!("GET {path}"), headers, "").await
}

/// The same for any method, with a body as JSON.
async fn send(address: &str, request: &str, headers: &str, body: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let kind = if request.starts_with("POST /topics/") {
        "vnd.kafka.binary.v2+json"
    } else {
        "json"
    };
    let content = match body {
        "" => String::new(),
        _ => format!("content-type: application/{kind}\r\ncontent-length: {}\r\n", body.len()),
    };
    let head = format!("{request} HTTP/1.1\r\nconnection: close\r\n{content}{headers}\r\n");
    stream.write_all((head + body).as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    let answer = String::from_utf8_lossy(&answer).into_owned();
    let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.unwrap_or_else(|| panic!("{request}: {answer}")), answer)
}

fn login(user: &str, password: &str) -> String {
    let encoded = STANDARD.encode(format!("{user}:{password}"));
    format!("authorization: Basic {encoded}\r\n")
}

/// Permits operations to users.
async fn permit(cluster: &Cluster, rules: &[(&str, Operation, ResourceType, &str)]) {
    let rules = rules.iter().map(|(user, operation, kind, name)| AccessRule {
        resource_type: kind.code().into(),
        pattern_type: PatternType::Literal.code().into(),
        resource_name: (*name).to_owned(),
        principal: format!("User:{user}"),
        host: "*".to_owned(),
        operation: operation.code().into(),
        permission: Permission::Allow.code().into(),
    });
    let request = CreateAccessRulesRequest { rules: rules.collect() };
    let request = controller_request::Request::CreateAccessRules(request);
    let backend = cluster.node().backend().unwrap();
    backend.submit(request, Duration::from_secs(30)).await.unwrap();
}

/// A cluster with the topic `orders` and users: bob may see it, the group `readers` and the cluster, carol may alter the
/// cluster, alice nothing.
async fn with_users() -> (Cluster, Admin) {
    let cluster = Cluster::start().await.unwrap();
    let client = Client::connect(ClientConfig::new(cluster.bootstrap())).await.unwrap();
    let admin = client.admin();
    admin.create_topic(NewTopic::new("orders")).await.unwrap();
    for user in ["alice", "bob", "carol", "root"] {
        admin.set_password(user, &Secret::new(PASSWORD)).await.unwrap();
    }
    let rules = [
        ("bob", Operation::Describe, ResourceType::Cluster, CLUSTER_NAME),
        ("bob", Operation::Describe, ResourceType::Topic, "orders"),
        ("bob", Operation::Describe, ResourceType::Group, "readers"),
        ("carol", Operation::Alter, ResourceType::Cluster, CLUSTER_NAME),
    ];
    permit(&cluster, &rules).await;
    (cluster, admin)
}

const SECURED: [(&str, &str); 3] = [
    ("http_login", "true"),
    ("authorization", "on"),
    ("super_users", "User:root"),
];

#[tokio::test(flavor = "multi_thread")]
async fn each_route_is_answered_to_whom_it_may_be() {
    let (cluster, admin) = with_users().await;
    let address = serve(Some(&cluster), &SECURED).await;
    let callers = ["alice", "bob", "carol", "root"].map(|user| login(user, PASSWORD));
    let callers = [&[String::new()][..], &callers].concat();
    for (path, expected) in [
        // Nobody, alice, bob, carol, root.
        ("/healthz", [200, 200, 200, 200, 200]),
        ("/readyz", [200, 200, 200, 200, 200]),
        ("/available", [200, 200, 200, 200, 200]),
        ("/in-sync", [200, 200, 200, 200, 200]),
        ("/metrics", [200, 200, 200, 200, 200]),
        ("/status", [401, 403, 200, 200, 200]),
        ("/cluster/programs", [401, 403, 200, 200, 200]),
        ("/cluster/metrics/1", [401, 403, 200, 200, 200]),
        ("/cluster/metrics/9", [401, 403, 404, 404, 404]),
        ("/why/cluster", [401, 403, 200, 200, 200]),
        ("/why/topic?topic=orders", [401, 403, 200, 403, 200]),
        ("/why/partition?topic=orders&partition=0", [401, 403, 200, 403, 200]),
        ("/why/topic?topic=absent", [401, 403, 403, 403, 404]),
        ("/why/group?group=readers", [401, 403, 200, 403, 200]),
        ("/why/group?group=others", [401, 403, 403, 403, 200]),
        ("/why/violations?topic=orders", [401, 403, 403, 403, 200]),
        ("/metadata/backup", [401, 403, 403, 200, 200]),
        ("/absent", [401, 403, 404, 404, 404]),
    ] {
        for (caller, expected) in callers.iter().zip(expected) {
            let (status, answer) = ask(&address, path, caller).await;
            assert_eq!(status, expected, "{path} {caller} {answer}");
            let reason = match status {
                401 => "www-authenticate: Basic realm=\"klamm\"",
                403 if path.starts_with("/why/topic") => "DESCRIBE on the topic",
                403 if path == "/metadata/backup" => "ALTER on the cluster",
                _ => "",
            };
            assert!(answer.contains(reason), "{path} {caller} {answer}");
        }
    }
    // Passwords count from the moment in which they are changed.
    let (old, new) = (login("bob", PASSWORD), login("bob", "another"));
    admin.set_password("bob", &Secret::new("another")).await.unwrap();
    for (login, expected) in [(old, 401), (new, 200), (login("absent", PASSWORD), 401)] {
        assert_eq!(ask(&address, "/status", &login).await.0, expected, "{login}");
    }
    let closed = serve(
        Some(&cluster),
        &[&SECURED[..], &[("http_metrics_open", "false")]].concat(),
    )
    .await;
    assert_eq!(ask(&closed, "/metrics", "").await.0, 401);
    assert_eq!(ask(&closed, "/metrics", &callers[1]).await.0, 403);
    assert_eq!(ask(&closed, "/metrics", &callers[4]).await.0, 200);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn web_pages_of_other_sites_are_refused() {
    let cluster = Cluster::start().await.unwrap();
    let open = serve(Some(&cluster), &[]).await;
    let secured = serve(Some(&cluster), &SECURED).await;
    for (headers, without_login, with_login) in [
        ("host: machine:7080\r\n", 200, 200),
        ("host: machine:7080\r\norigin: http://machine:7080\r\n", 200, 200),
        ("host: machine:7080\r\norigin: http://machine:3000\r\n", 403, 403),
        ("host: 127.0.0.1:7080\r\norigin: http://evil.example\r\n", 403, 403),
        // Their name leads to this node.
        (
            "host: evil.example:7080\r\norigin: http://evil.example:7080\r\n",
            403,
            403,
        ),
        ("host: evil.example:7080\r\n", 200, 403),
    ] {
        assert_eq!(ask(&open, "/metrics", headers).await.0, without_login, "{headers}");
        assert_eq!(ask(&secured, "/metrics", headers).await.0, with_login, "{headers}");
        // A backup contains password verifiers, so its Host is always checked.
        assert_eq!(ask(&open, "/metadata/backup", headers).await.0, with_login, "{headers}");
    }
    assert_eq!(ask(&secured, "/healthz", "host: balancer.example\r\n").await.0, 200);
    // The console is for browsers, which other names may have led here. Serialisers may use any name.
    for (path, headers, expected) in [
        ("/", "host: evil.example:7080\r\n", 403),
        ("/", "host: machine:7080\r\n", 200),
        ("/api/session", "host: evil.example:7080\r\n", 403),
        ("/api/session", "host: machine:7080\r\n", 200),
        ("/subjects", "host: registry.example\r\n", 200),
        (
            "/subjects",
            "host: evil.example:7080\r\norigin: http://evil.example:7080\r\n",
            403,
        ),
    ] {
        let (status, answer) = ask(&open, path, headers).await;
        assert_eq!(status, expected, "{path} {headers} {answer}");
        assert!(
            answer.contains("content-security-policy: default-src 'none'"),
            "{answer}"
        );
    }
    cluster.stop().await;
}

/// On a busy machine a page may come without them.
async fn topics_in_page(address: &str, caller: &str) -> String {
    for _ in 0..60 {
        if let Some((_, topics)) = ask(address, "/", caller).await.1.split_once(r#"id="first-topics">"#) {
            return topics.to_owned();
        }
    }
    panic!("no page has brought the topics");
}

/// From now on the ACLs count for clients inside the node, as with `authorization=on`.
async fn obey_rules(cluster: &Cluster) -> Server {
    let listener = ListenerSettings {
        name: "HOST".to_owned(),
        protocol: SecurityProtocol::Plaintext,
        bind_host: "127.0.0.1".to_owned(),
        bind_port: 0,
        advertised_host: None,
        advertised_port: None,
        security: Default::default(),
        limits: Default::default(),
    };
    let access = AccessSettings {
        mode: AccessMode::On,
        super_users: vec![Principal::user("root")],
        everyone_if_no_rule: false,
    };
    let bound = Bound::bind(Settings {
        listeners: vec![listener],
        access,
        ..Settings::default()
    });
    let backend = cluster.node().backend().unwrap();
    let server = bound.await.unwrap().serve(backend, DataThreads::current());
    cluster.node().set_front_end(server.inside());
    server
}

#[tokio::test(flavor = "multi_thread")]
async fn people_do_in_the_console_what_the_access_rules_permit() {
    let (cluster, _) = with_users().await;
    permit(&cluster, &[("bob", Operation::Write, ResourceType::Topic, "orders")]).await;
    let _server = obey_rules(&cluster).await;
    let address = serve(Some(&cluster), &SECURED).await;
    let callers = ["alice", "bob", "carol", "root"].map(|user| login(user, PASSWORD));
    let callers = [&[String::new()][..], &callers].concat();
    let message = r#"{"partition":0,"key":null,"value":"hello","headers":[],"keyFormat":"text","valueFormat":"text"}"#;
    let schema = r#"{"schema":"\"string\""}"#;
    for (request, body, expected) in [
        // Nobody, alice, bob, carol, root.
        ("GET /", "", [401, 200, 200, 200, 200]),
        ("GET /api/topics/orders", "", [401, 404, 200, 404, 200]),
        ("POST /api/topics/orders/messages", message, [401, 404, 200, 404, 200]),
        (
            "POST /subjects/orders-value/versions",
            schema,
            [401, 403, 200, 403, 200],
        ),
        ("GET /subjects", "", [401, 200, 200, 200, 200]),
        ("PUT /config", r#"{"compatibility":"FULL"}"#, [401, 403, 403, 200, 200]),
        ("DELETE /api/topics/orders", "", [401, 403, 403, 403, 200]),
    ] {
        for (caller, expected) in callers.iter().zip(expected) {
            let (status, answer) = send(&address, request, caller, body).await;
            assert_eq!(status, expected, "{request} {caller} {answer}");
        }
        if request == "GET /" {
            assert!(!topics_in_page(&address, &callers[1]).await.contains("orders"));
            assert!(topics_in_page(&address, &callers[2]).await.contains("orders"));
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_gets_past_the_logins_of_the_listeners() {
    let cluster = Cluster::start().await.unwrap();
    let strict = [("listeners", "SASL_PLAINTEXT://0.0.0.0:9092")];
    let address = serve(Some(&cluster), &strict).await;
    for path in ["/", "/console.js", "/api/topics", "/subjects"] {
        let (status, answer) = ask(&address, path, "").await;
        assert!(status == 403 && answer.contains("http_login"), "{path} {answer}");
    }
    assert_eq!(ask(&address, "/status", "").await.0, 200);
    let without = serve(Some(&cluster), &[("http_console", "off")]).await;
    assert_eq!(ask(&without, "/api/topics", "").await.0, 404);
    assert_eq!(ask(&without, "/subjects", "").await.0, 200);
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_that_does_not_know_the_users_refuses_nobody_for_good() {
    let address = serve(None, &SECURED).await;
    for (path, expected) in [
        ("/healthz", 200),
        ("/status", 503),
        ("/why/cluster", 503),
        ("/metadata/backup", 503),
    ] {
        for caller in [String::new(), login("alice", PASSWORD)] {
            assert_eq!(ask(&address, path, &caller).await.0, expected, "{path} {caller}");
        }
    }
}

/// A file with a private key, and a certificate for 127.0.0.1 that is its own CA.
fn keystore(folder: &Path) -> PathBuf {
    let (path, key) = (folder.join("http.pem"), KeyPair::generate().unwrap());
    let certificate = CertificateParams::new(["127.0.0.1".to_owned()])
        .unwrap()
        .self_signed(&key);
    std::fs::write(&path, key.serialize_pem() + &certificate.unwrap().pem()).unwrap();
    path
}

/// A client that trusts this CA, with a certificate of its own or none.
fn client(truststore: &Path, keystore: Option<&Path>) -> klamm_http_client::Client {
    let files = ClientFiles {
        truststore: Some(truststore.to_owned()),
        keystore: keystore.map(Path::to_owned),
        checks_name: true,
        options: Default::default(),
    };
    klamm_http_client::Client::with_tls(client_config(&files).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_find_out_whether_the_port_uses_tls() {
    let (cluster, _) = with_users().await;
    let folder = tempfile::tempdir().unwrap();
    let keystore = keystore(folder.path());
    let tls = [("http_ssl_keystore_location", keystore.to_str().unwrap())];
    let plain = serve(Some(&cluster), &SECURED).await;
    let encrypted = serve(Some(&cluster), &[&SECURED[..], &tls].concat()).await;
    let client = client(&keystore, None).login("root", PASSWORD);
    for address in [
        &encrypted,
        &format!("https://{encrypted}"),
        &plain,
        &format!("http://{plain}"),
    ] {
        let status = client.get(address, "/status").await.unwrap();
        assert!(status.starts_with(b"{\"node_id\":1,"), "{address}");
    }
    let (status, answer) = ask(&encrypted, "/healthz", "").await;
    assert!(status == 400 && answer.contains("https://"), "{answer}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_needs_only_a_certificate() {
    let cluster = Cluster::start().await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let keystore = keystore(folder.path());
    let path = keystore.to_str().unwrap();
    let accepted = [
        ("http_ssl_keystore_location", path),
        ("ssl_truststore_location", path),
        ("ssl_client_auth", "required"),
        ("super_users", "User:CN=rcgen self signed cert"),
    ];
    let address = serve(Some(&cluster), &[&SECURED[..], &accepted].concat()).await;
    let administrator = client(&keystore, Some(&keystore));
    let backup = administrator.get(&address, "/metadata/backup").await.unwrap();
    assert!(!backup.is_empty());
    let metrics = String::from_utf8(administrator.get(&address, "/metrics").await.unwrap()).unwrap();
    // The file is both keystore and truststore. By default, rcgen's certificates expire in the year 4096.
    let expiry = format!("klamm_certificate_expiry_timestamp{{file=\"{path}\"}} 67090118400\n");
    assert_eq!(metrics.matches(&expiry).count(), 1, "{metrics}");
    for (rules, super_users, expected) in [
        ("RULE:CN=(.*) self.*/$1/U", "User:RCGEN", 200),
        ("RULE:CN=(.*) self.*/$1/U", "User:CN=rcgen self signed cert", 200),
        ("RULE:CN=(.*) self.*/$1/U", "User:root", 403),
        ("RULE:CN=other/root/", "User:root", 401),
    ] {
        let mapped = [("ssl_principal_mapping_rules", rules), ("super_users", super_users)];
        let address = serve(Some(&cluster), &[&SECURED[..], &accepted, &mapped].concat()).await;
        let (status, _) = administrator.ask(&address, "/status").await.unwrap();
        assert_eq!(status, expected, "{rules} {super_users}");
    }
    for (client, expected) in [
        (client(&keystore, None), 401),
        // Who gives a name is that user.
        (administrator.login("absent", PASSWORD), 401),
    ] {
        assert_eq!(client.ask(&address, "/status").await.unwrap().0, expected);
        assert_eq!(client.ask(&address, "/healthz").await.unwrap().0, 200);
    }
    cluster.stop().await;
}

#[tokio::test]
async fn strangers_who_say_nothing_hold_nobody_up() {
    let folder = tempfile::tempdir().unwrap();
    let keystore = keystore(folder.path());
    let address = serve(None, &[("http_ssl_keystore_location", keystore.to_str().unwrap())]).await;
    let mut silent = Vec::new();
    for _ in 0..300 {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
        silent.push(socket.connect(address.parse().unwrap()).await.unwrap());
    }
    let unchecked = klamm_http_client::Client::without_checks().unwrap();
    let healthy = unchecked.get(&format!("https://{address}"), "/healthz").await;
    assert_eq!(healthy.unwrap(), b"ok\n");
}

#[tokio::test]
async fn a_connection_is_kept_for_further_requests() {
    let address = serve(None, &[]).await;
    let mut stream = TcpStream::connect(&address).await.unwrap();
    let requests = b"GET /healthz HTTP/1.1\r\n\r\nGET /healthz HTTP/1.1\r\nconnection: close\r\n\r\n";
    stream.write_all(requests).await.unwrap();
    let mut answers = String::new();
    stream.read_to_string(&mut answers).await.unwrap();
    assert_eq!(answers.matches("HTTP/1.1 200 OK").count(), 2, "{answers}");
}
