//! A cluster with certificates, users and ACLs, set up as the commands advise.

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use klamm_faults::{Fleet, Member, Roles};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{Done, fleet, klamm, klamm_with};

const PASSWORD: &str = "a \"long\" password";
/// How long the history of a group may take to be written.
const WRITTEN_WITHIN: Duration = Duration::from_secs(30);

/// A client with settings of its own.
struct Cli {
    bootstrap: String,
    config: String,
}

impl Cli {
    fn new(folder: &Path, name: &str, bootstrap: &str, properties: &str) -> Cli {
        let config = folder.join(format!("{name}.properties"));
        // A byte order mark must not hide the first line, which turns on TLS.
        std::fs::write(&config, format!("\u{feff}{properties}")).unwrap();
        Cli {
            bootstrap: bootstrap.to_owned(),
            config: config.display().to_string(),
        }
    }

    fn with(&self, input: &str, arguments: &[&str]) -> Done {
        let common = [
            "--bootstrap",
            &self.bootstrap,
            "--command-config",
            &self.config,
            "--output",
            "json",
        ];
        klamm_with(input, &[&common[..], arguments].concat())
    }

    fn run(&self, arguments: &[&str]) -> Done {
        self.with("", arguments)
    }
}

fn refused(done: &Done, code: i32, reason: &str) {
    assert_eq!(done.code, code, "{done:?}");
    assert!(done.stderr.contains(reason), "{done:?}");
}

/// The paragraph of the advice that begins with this.
fn paragraph<'a>(advice: &'a str, begin: &str) -> &'a str {
    let paragraph = advice.split("\n\n").find(|paragraph| paragraph.starts_with(begin));
    paragraph.unwrap_or_else(|| panic!("{begin} is not in {advice}"))
}

/// A running node with a listener for certificates and one for passwords, set up as the commands advise.
struct Secured {
    nodes: Fleet,
    folder: TempDir,
    /// Has the only certificate.
    admin: Cli,
    ca: String,
    for_users: String,
    http: String,
}

async fn secured() -> Secured {
    let (mut nodes, folder) = fleet(vec![Member::new(1, Roles::Both)]);
    let for_certificates = nodes.bootstrap();
    let certificates = folder.path().join("certificates").display().to_string();
    let init = [
        "security",
        "init",
        &certificates,
        "--node",
        "127.0.0.1",
        "--client",
        "admin",
    ];
    let advice = klamm(&init).good();
    // Released at once: the node needs it.
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mut member = Member::new(1, Roles::Both)
        .set("listeners", format!("CLIENTS://{for_certificates},USERS://{free}"))
        .set("listener_security_protocol_map", "CLIENTS:SSL,USERS:SASL_SSL")
        .set("http_login", true);
    for line in paragraph(&advice, "listeners = ").lines() {
        let (key, value) = line.split_once(" = ").unwrap();
        if !key.contains("listener") {
            member = member.set(key, value.trim_matches(['[', ']', '"']));
        }
    }
    nodes.change(member).unwrap();
    nodes.start_all().await.unwrap();
    let properties = paragraph(&advice, "security.protocol");
    Secured {
        http: nodes.http(1).unwrap(),
        nodes,
        admin: Cli::new(folder.path(), "admin", &for_certificates, properties),
        folder,
        ca: format!("{certificates}/ca.pem"),
        for_users: free.to_string(),
    }
}

impl Secured {
    /// Alice, with this password.
    fn alice(&self, password: &str) -> Cli {
        let (ca, quoted) = (&self.ca, password.replace('"', "\\\\\""));
        let login = format!("ScramLoginModule required username=\"alice\" password=\"{quoted}\";");
        let properties = format!(
            "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={ca}\n\
             sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={login}"
        );
        Cli::new(self.folder.path(), "alice", &self.for_users, &properties)
    }
}

const ALLOW_ALICE: [&str; 6] = [
    "acl",
    "create",
    "--allow-principal",
    "User:alice",
    "--producer",
    "--consumer",
];
const PREFIXED: [&str; 4] = ["--topic", "ord", "--resource-pattern-type", "prefixed"];

#[tokio::test]
async fn a_certificate_is_enough_to_make_users_and_rules() {
    let secured = secured().await;
    let admin = &secured.admin;
    admin
        .with(&format!("{PASSWORD}\n"), &["user", "create", "alice"])
        .good();
    refused(
        &admin.with("other", &["user", "create", "alice"]),
        4,
        "alice already exists",
    );
    refused(
        &admin.with("other", &["user", "password", "bob"]),
        4,
        "user bob does not exist",
    );
    refused(
        &admin.with("\n", &["user", "password", "alice"]),
        2,
        "the password is empty",
    );
    let credential = |mechanism: &str| json!({"mechanism": mechanism, "iterations": 8192});
    let credentials = [credential("SCRAM-SHA-256"), credential("SCRAM-SHA-512")];
    let listed = admin.run(&["user", "list"]).json();
    assert_eq!(listed, json!([{"user": "alice", "credentials": credentials}]));

    let count = |done: Done| done.json().as_array().unwrap().len();
    assert_eq!(
        count(admin.run(&[&ALLOW_ALICE[..], &PREFIXED, &["--group", "ord"]].concat())),
        5
    );
    assert_eq!(count(admin.run(&["acl", "list", "--topic", "orders"])), 4);
    refused(
        &admin.run(&["acl", "create", "--topic", "orders"]),
        2,
        "specify a principal",
    );
    assert_eq!(count(admin.run(&[&["acl", "delete"][..], &PREFIXED].concat())), 4);
    assert_eq!(count(admin.run(&["acl", "list"])), 1);

    admin.run(&["user", "delete", "alice"]).good();
    assert_eq!(admin.run(&["user", "list"]).json(), json!([]));
    refused(&admin.run(&["user", "delete", "alice"]), 4, "RESOURCE_NOT_FOUND");

    let log = std::fs::read_to_string(secured.nodes.log(1)).unwrap();
    let audited: Vec<&str> = log
        .lines()
        .filter(|line| line.contains("administrative action"))
        .collect();
    let count = |action: &str| {
        let action = format!("action=\"{action}\"");
        audited.iter().filter(|line| line.contains(&action)).count()
    };
    let counts = ["set password", "delete password", "create rule", "delete rule"].map(count);
    assert_eq!(counts, [2, 2, 5, 4], "{audited:?}");
    let is_admin = |line: &&str| line.contains("principal=\"User:CN=admin\" host=127.0.0.1");
    assert!(audited.iter().all(is_admin), "{audited:?}");
    assert!(!log.contains(PASSWORD));
}

#[tokio::test]
async fn a_user_does_what_the_rules_allow() {
    let secured = secured().await;
    let admin = &secured.admin;
    admin.run(&["topic", "create", "orders"]).good();
    admin.run(&["topic", "create", "secrets"]).good();
    admin.with(PASSWORD, &["user", "create", "alice"]).good();
    admin.run(&[&ALLOW_ALICE[..], &PREFIXED].concat()).good();

    let alice = secured.alice(PASSWORD);
    alice.with("one apple\n", &["produce", "orders"]).good();
    let read = ["consume", "orders", "--from", "beginning", "--stop-at-end"];
    let record: Value = serde_json::from_str(&alice.run(&read).good()).unwrap();
    assert_eq!(record["value"], "one apple");
    let topics = alice.run(&["topic", "list"]).json();
    let names: Vec<&Value> = topics.as_array().unwrap().iter().map(|topic| &topic["topic"]).collect();
    assert_eq!(names, ["orders"]);
    refused(&alice.run(&["user", "list"]), 4, "CLUSTER_AUTHORIZATION_FAILED");

    refused(
        &secured.alice("guessed").run(&["topic", "list"]),
        4,
        "refused the login of alice",
    );
    let plain = klamm(&["--bootstrap", &secured.for_users, "topic", "list"]);
    refused(&plain, 2, "the port expects TLS");
}

#[tokio::test]
async fn a_user_sees_the_history_of_its_group_and_of_no_other() {
    let secured = secured().await;
    let admin = &secured.admin;
    admin.run(&["topic", "create", "orders"]).good();
    admin.with(PASSWORD, &["user", "create", "alice"]).good();
    let create = ["acl", "create", "--allow-principal", "User:alice", "--consumer"];
    admin
        .run(&[&create[..], &PREFIXED, &["--group", "ord"]].concat())
        .good();

    let alice = secured.alice(PASSWORD);
    let read = ["consume", "orders", "--group", "ord", "--stop-at-end"];
    alice.run(&read).good();
    let why = |cli: &Cli, group: &str| cli.run(&["group", "why", group, "--http", &secured.http]);
    // It is written a moment later.
    let deadline = Instant::now() + WRITTEN_WITHIN;
    let told = loop {
        let done = why(&alice, "ord");
        if done.code == 0 {
            break done.json();
        }
        let is_missing = done.stderr.contains("there is no history for group ord");
        assert!(is_missing && Instant::now() < deadline, "{done:?}");
    };
    assert_eq!(told[0]["happened"]["what"], "member_joined", "{told}");
    refused(&why(&alice, "others"), 4, "DESCRIBE on the group \"others\"");
    let backup = secured.folder.path().join("backup").display().to_string();
    let back_up = ["quorum", "backup", "--to", &backup, "--http", &secured.http];
    refused(&alice.run(&back_up), 4, "ALTER on the cluster");
    let guessed = secured.alice("guessed");
    refused(&guessed.run(&back_up), 4, "the user name or password is wrong");
}
