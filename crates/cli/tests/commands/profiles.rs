//! Profiles and `KLAMM_BOOTSTRAP`, for a user with a temporary home directory.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use klamm_control::Launch;
use serde_json::json;
use tempfile::TempDir;

use crate::support::{Done, program};

struct Home(TempDir);

impl Home {
    fn new() -> Home {
        Home(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs a command in the home directory. As in a shell, variables may come first.
    fn run(&self, line: &str) -> Done {
        let variables: Vec<_> = line.split(' ').map_while(|word| word.split_once('=')).collect();
        let mut command = Command::new(program());
        command
            .args(line.split(' ').skip(variables.len()))
            .current_dir(self.0.path());
        command.env_clear().env("HOME", self.0.path()).envs(variables);
        command.output().unwrap().into()
    }

    fn refuses(&self, line: &str, reason: &str) {
        let done = self.run(line);
        assert!(done.code == 2 && done.stderr.contains(reason), "{line}: {done:?}");
    }
}

#[tokio::test]
async fn a_profile_supplies_the_brokers_the_http_port_and_the_login() {
    let cluster = Launch::new()
        .program(program())
        .nodes(1)
        .tls()
        .sasl()
        .start()
        .await
        .unwrap();
    let bootstrap = cluster.bootstrap();
    let security = &cluster.info().security;
    let http = &cluster.info().nodes[0].http;
    let password = security.password.as_ref().unwrap();
    let user = security.username.as_ref().unwrap();
    let home = Home::new();
    fs::copy(
        security.properties_file.as_ref().unwrap(),
        home.path("client.properties"),
    )
    .unwrap();
    fs::copy(security.ca_file.as_ref().unwrap(), home.path("ca.pem")).unwrap();
    fs::write(home.path("password"), password).unwrap();
    let login = format!("--tls --set ssl.truststore.location=ca.pem --user {user} --password-file password");
    for (name, flags) in [("imported", "--command-config client.properties"), ("typed", &login)] {
        home.run(&format!("profile create {name} -b {bootstrap} --http {http} {flags}"))
            .good();
        assert!(!home.run(&format!("profile show {name}")).good().contains(password));
    }
    fs::remove_file(home.path("client.properties")).unwrap();

    home.run("--profile imported topic create orders").good();
    home.run("profile use typed").good();
    let listed = home.run("topic list");
    assert_eq!(listed.stderr, "");
    assert!(listed.good().contains("orders"));
    assert!(home.run("topic why orders").good().contains("no changes"));
    assert_eq!(home.run("schema list -o json").json(), json!([]));
    for line in [
        format!("topic list --timeout 1 -b {bootstrap}"),
        format!("KLAMM_BOOTSTRAP={bootstrap} topic list --timeout 1"),
    ] {
        assert_ne!(home.run(&line).code, 0, "{line} has used the profile's login");
    }
    let deleted = home.run("KLAMM_PROFILE=imported topic delete orders");
    assert!(
        deleted
            .stderr
            .starts_with(&format!("using profile imported ({bootstrap})\n")),
        "{deleted:?}"
    );
    deleted.good();
    assert!(
        home.run("topic describe orders")
            .stderr
            .starts_with("using profile typed")
    );
}

#[test]
fn flags_and_the_directory_outrank_the_variables_and_the_default() {
    let home = Home::new();
    let reaches = |start: &str, expected: &str| {
        let line = format!("{start} profile current -o json");
        assert_eq!(home.run(line.trim()).json()["bootstrap"], expected, "{line}");
    };
    let local = "localhost:9092";
    home.run("profile create a -b a:1").good();
    reaches("", local);
    home.run("profile use a").good();
    reaches("", "a:1");
    reaches("KLAMM_PROFILE= KLAMM_BOOTSTRAP=", "a:1");
    reaches("KLAMM_BOOTSTRAP=b:1", "b:1");
    reaches("KLAMM_BOOTSTRAP=b:1 KLAMM_PROFILE=missing -b c:1", "c:1");
    reaches("KLAMM_BOOTSTRAP=b:1 --command-config /dev/null", local);
    reaches("KLAMM_BOOTSTRAP=b:1 KLAMM_PROFILE=none", local);
    reaches("HOME=", local);
    reaches(&format!("XDG_CONFIG_HOME={}", home.path("other").display()), local);
    home.run("KLAMM_PROFILE=missing KLAMM_BOOTSTRAP=b:1 config example")
        .good();

    fs::create_dir(home.path("klamm-data")).unwrap();
    reaches("KLAMM_BOOTSTRAP=b:1", local);
    assert!(
        home.run("profile current")
            .stderr
            .contains("ignoring the default profile")
    );
    reaches("--profile a", "a:1");
    fs::remove_dir(home.path("klamm-data")).unwrap();

    home.run("profile alter a -b a:2").good();
    home.run("profile alter a -b a:3 --dry-run").good();
    home.run("profile delete a --dry-run").good();
    reaches("", "a:2");
    home.run("profile use none").good();
    reaches("", local);
    home.run("profile use a").good();
    home.run("profile delete a").good();
    home.run("profile create a -b a:4").good();
    reaches("", local);
}

#[test]
fn mistakes_are_refused_and_change_nothing() {
    let home = Home::new();
    home.run("profile create a -b a:1").good();
    for (line, reason) in [
        ("profile create a -b a:2", "already exists"),
        ("KLAMM_BOOTSTRAP=b:1 profile create b", "no broker is set"),
        ("profile create ../b -b b:1", "not a profile name"),
        ("profile create none -b b:1", "reserved"),
        ("profile alter a", "nothing to change"),
        ("profile alter a -b a:port", "HOST:PORT"),
        ("profile alter a --set brokers=b:1", "bootstrap.servers"),
        ("profile alter a --delete klamm.http", "has no setting"),
        ("profile alter a --tls --set ssl.ca.location=missing.pem", "missing.pem"),
        ("profile use b", "does not exist"),
        ("profile delete b", "does not exist"),
        ("profile show", "no profile applies"),
        ("KLAMM_PROFILE=b profile current", "does not exist"),
        ("--profile a profile current -b b:1", "cannot be combined"),
        ("--profile a dev status", "leave out --profile"),
    ] {
        home.refuses(line, reason);
    }
    let expected = json!([{"name": "a", "default": false, "bootstrap": "a:1", "protocol": "PLAINTEXT", "user": null}]);
    assert_eq!(home.run("profile list -o json").json(), expected);

    home.run("profile create forwarded -b localhost:1").good();
    for command in ["schema list", "cluster why", "top --once", "quorum backup --to file"] {
        home.refuses(&format!("--profile forwarded {command}"), "has no HTTP address");
    }

    let file = home.path(".config/klamm/profiles/a.properties");
    let modes =
        [file.as_path(), file.parent().unwrap()].map(|path| path.metadata().unwrap().permissions().mode() & 0o777);
    assert_eq!(modes, [0o600, 0o700]);
    fs::set_permissions(&file, Permissions::from_mode(0o640)).unwrap();
    home.refuses("--profile a profile current", "chmod 600");
    home.run("profile delete a").good();
}
