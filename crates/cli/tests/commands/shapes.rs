//! Clusters of real processes other than three combined nodes: separate roles, racks, five nodes, a quorum whose
//! members change, and a quorum that is lost and built again.

use std::time::{Duration, Instant};

use klamm_faults::{Fleet, Member, Roles};
use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Done, fleet, klamm_with};

/// How long a cluster may take to reach the expected state.
pub const TIMEOUT: Duration = Duration::from_secs(40);

/// Commands against one cluster.
pub struct Cli {
    bootstrap: String,
}

impl Cli {
    fn with(&self, input: &str, arguments: &[&str]) -> Done {
        let common = ["--bootstrap", &self.bootstrap, "--timeout", "30", "--output", "json"];
        klamm_with(input, &[&common[..], arguments].concat())
    }

    fn run(&self, arguments: &[&str]) -> Done {
        self.with("", arguments)
    }

    pub fn create_orders(&self, partitions: u8, replicas: u8) {
        let (partitions, replicas) = (partitions.to_string(), replicas.to_string());
        let shape = ["--partitions", &partitions, "--replication-factor", &replicas];
        self.run(&[&["topic", "create", "orders"], &shape[..]].concat()).good();
    }

    pub fn produce(&self, topic: &str, lines: &[String]) {
        self.with(&(lines.join("\n") + "\n"), &["produce", topic]).good();
    }

    /// The values in a topic, sorted, because its partitions are read concurrently.
    pub fn read(&self, topic: &str) -> Vec<String> {
        let records = self
            .run(&["consume", topic, "--from", "beginning", "--stop-at-end"])
            .good();
        let value = |line: &str| {
            serde_json::from_str::<Value>(line).unwrap()["value"]
                .as_str()
                .unwrap()
                .to_owned()
        };
        let mut values: Vec<_> = records.lines().map(value).collect();
        values.sort();
        values
    }

    fn partitions(&self, topic: &str) -> Vec<Value> {
        self.run(&["topic", "describe", topic]).json()[0]["partitions"]
            .as_array()
            .unwrap()
            .clone()
    }

    pub fn quorum(&self) -> Quorum {
        let described = self.run(&["quorum", "describe"]).json();
        let nodes = |key: &str| {
            let replicas = described[key].as_array().unwrap();
            let mut nodes: Vec<_> = replicas.iter().map(|one| one["node"].as_i64().unwrap()).collect();
            nodes.sort_unstable();
            nodes
        };
        Quorum {
            leader: described["leader"].as_i64(),
            voters: nodes("voters"),
            observers: nodes("observers"),
        }
    }

    /// Repeats a command until its result is as expected. Each attempt starts a process, so no pause is needed.
    fn until<T: std::fmt::Debug>(&self, look: impl Fn(&Cli) -> T, good: impl Fn(&T) -> bool) -> T {
        let begin = Instant::now();
        loop {
            let seen = look(self);
            if good(&seen) {
                return seen;
            }
            assert!(begin.elapsed() < TIMEOUT, "after {TIMEOUT:?} it is still {seen:?}");
        }
    }

    pub fn until_in_sync(&self, topic: &str, replicas: usize) {
        let whole = |one: &Value| one["isr"].as_array().unwrap().len() == replicas && !one["leader"].is_null();
        self.until(|cli| cli.partitions(topic), |all| all.iter().all(whole));
    }
}

#[derive(Debug, PartialEq, Eq)]
pub struct Quorum {
    pub leader: Option<i64>,
    voters: Vec<i64>,
    observers: Vec<i64>,
}

/// A running cluster with these members, and the folder of their data.
pub async fn started(members: Vec<Member>) -> (Fleet, Cli, TempDir) {
    let (mut nodes, folder) = fleet(members);
    nodes.start_all().await.unwrap();
    let cli = Cli {
        bootstrap: nodes.bootstrap(),
    };
    (nodes, cli, folder)
}

/// Lines that are already sorted.
pub fn lines(what: &str) -> Vec<String> {
    (0..200).map(|number| format!("{what} {number:03}")).collect()
}

#[tokio::test]
async fn brokers_in_racks_apart_from_controllers_that_all_change() {
    let controllers = (1..=3).map(|id| Member::new(id, Roles::Controller));
    let racks = [(11, "north"), (12, "north"), (13, "south")];
    let brokers = racks.map(|(id, rack)| Member::new(id, Roles::Broker).set("rack", rack));
    let (mut nodes, cli, _folder) = started(controllers.chain(brokers).collect()).await;
    let described = cli.run(&["cluster", "describe"]).json();
    let ids: Vec<_> = described["brokers"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| &one["id"])
        .collect();
    assert_eq!(ids, [11, 12, 13]);
    assert_eq!(cli.quorum().voters, [1, 2, 3]);

    // With two replicas in two racks, the only broker of a rack holds a replica of every partition.
    cli.create_orders(6, 2);
    for partition in cli.partitions("orders") {
        let mut racks: Vec<_> = partition["racks"]
            .as_array()
            .unwrap()
            .iter()
            .map(|rack| rack.as_str().unwrap())
            .collect();
        racks.sort_unstable();
        assert_eq!(racks, ["north", "south"], "{partition}");
    }
    cli.produce("orders", &lines("first"));

    // A new controller joins and all old ones leave, including the leader. The brokers' settings don't contain the new
    // one.
    nodes.join(vec![Member::new(4, Roles::Controller)]).unwrap();
    nodes.start(&[4]).await.unwrap();
    cli.until(Cli::quorum, |quorum| quorum.observers == [4]);
    cli.run(&["quorum", "add", "4", &nodes.grpc(4).unwrap()]).good();
    assert_eq!(cli.quorum().voters, [1, 2, 3, 4]);
    for gone in 1..=3 {
        cli.run(&["quorum", "remove", &gone.to_string()]).good();
        cli.until(Cli::quorum, |quorum| {
            quorum.leader.is_some() && !quorum.voters.contains(&i64::from(gone))
        });
    }
    cli.until(Cli::quorum, |quorum| quorum.leader == Some(4) && quorum.voters == [4]);
    nodes.kill(&[1, 2, 3]).await.unwrap();
    cli.run(&["topic", "create", "later"]).good();
    cli.produce("later", &lines("later"));
    // After a restart, only the stored voter list leads the brokers to the quorum.
    nodes.kill(&[11, 12, 13]).await.unwrap();
    nodes.start(&[11, 12, 13]).await.unwrap();
    assert_eq!(cli.read("later"), lines("later"));
    assert_eq!(cli.read("orders"), lines("first"));
}

#[tokio::test]
async fn five_combined_nodes_go_on_without_two() {
    let (mut nodes, cli, _folder) = started((1..=5).map(|id| Member::new(id, Roles::Both)).collect()).await;
    cli.create_orders(5, 5);
    cli.produce("orders", &lines("before"));
    let leader = i32::try_from(cli.quorum().leader.unwrap()).unwrap();
    let other = leader % 5 + 1;
    nodes.kill(&[leader, other]).await.unwrap();
    cli.produce("orders", &lines("without"));
    nodes.start(&[leader, other]).await.unwrap();
    cli.until_in_sync("orders", 5);
    assert_eq!(cli.read("orders"), [lines("before"), lines("without")].concat());
}

#[tokio::test]
async fn a_broker_alone_can_bring_the_quorum_back() {
    let brokers = [11, 12].map(|id| Member::new(id, Roles::Broker));
    let members = [Member::new(1, Roles::Controller)].into_iter().chain(brokers);
    let (mut nodes, cli, _folder) = started(members.collect()).await;
    cli.create_orders(1, 2);
    cli.produce("orders", &lines("before"));
    nodes.stop(&[11]).await.unwrap();
    nodes.stop(&[12]).await.unwrap();
    nodes.kill(&[1]).await.unwrap();
    // The only controller and its disk are lost. The broker that stopped last has the newest metadata.
    std::fs::remove_dir_all(nodes.data(1)).unwrap();
    let (data, address) = (nodes.data(12), nodes.grpc(12).unwrap());
    let recover = ["quorum", "recover", "--node", "12", "--address", &address, "--data-dir"];
    cli.run(&[&recover[..], &[data.to_str().unwrap()]].concat()).good();
    for (id, roles) in [(11, Roles::Broker), (12, Roles::Both)] {
        let member = Member::new(id, roles).set("controllers", format!("12@{address}"));
        nodes.change(member).unwrap();
    }
    nodes.start(&[11, 12]).await.unwrap();
    cli.until_in_sync("orders", 2);
    cli.produce("orders", &lines("without"));
    assert_eq!(cli.read("orders"), [lines("before"), lines("without")].concat());
}

#[tokio::test]
async fn a_lost_quorum_is_built_anew_and_nothing_acknowledged_is_lost() {
    let (mut nodes, cli, _folder) = started((1..=3).map(|id| Member::new(id, Roles::Both)).collect()).await;
    cli.create_orders(3, 3);
    cli.produce("orders", &lines("before"));
    cli.until_in_sync("orders", 3);
    let (data, address) = (nodes.data(1), nodes.grpc(1).unwrap());
    let data = data.to_str().unwrap();
    let recover = [
        "quorum",
        "recover",
        "--node",
        "1",
        "--data-dir",
        data,
        "--address",
        &address,
    ];
    let refused = cli.run(&recover);
    assert!(
        refused.code == 1 && refused.stderr.contains("in use by another process"),
        "{refused:?}"
    );
    nodes.kill(&[1, 2, 3]).await.unwrap();
    // Two nodes have lost their metadata stores, but not their partition logs.
    for lost in [2, 3] {
        std::fs::remove_dir_all(nodes.data(lost).join("quorum")).unwrap();
    }
    let plan = cli.run(&[&recover[..], &["--dry-run"]].concat()).good();
    assert!(plan.contains("3 brokers, 1 topic\n"), "{plan}");
    assert_eq!(cli.run(&recover).good(), plan);

    nodes.start(&[1, 2, 3]).await.unwrap();
    let joined = Quorum {
        leader: Some(1),
        voters: vec![1],
        observers: vec![2, 3],
    };
    cli.until(Cli::quorum, |quorum| *quorum == joined);
    for node in [2, 3] {
        cli.run(&["quorum", "add", &node.to_string(), &nodes.grpc(node).unwrap()])
            .good();
    }
    assert_eq!(cli.quorum().voters, [1, 2, 3]);
    cli.until_in_sync("orders", 3);
    // The new quorum must survive the loss of the node that it was built on.
    nodes.kill(&[1]).await.unwrap();
    cli.produce("orders", &lines("without"));
    assert_eq!(cli.read("orders"), [lines("before"), lines("without")].concat());
}
