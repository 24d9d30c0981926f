//! The folder of a development cluster: its nodes' data, their ports and addresses, and `cluster.json`.

use std::io;
use std::net::{Ipv6Addr, TcpListener};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use klamm_transport::reserve_port;
use klamm_types::counted;
use serde::{Deserialize, Serialize};

use crate::addresses::taken;

pub const NODES_MAX: u16 = 9;

/// The addresses of all nodes, as `cluster.json` holds them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    pub bootstrap: String,
    pub nodes: Vec<Node>,
}

/// One node's addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub id: i32,
    pub kafka: String,
    pub grpc: String,
    pub http: String,
    #[serde(default)]
    pub roles: Roles,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Roles {
    #[default]
    #[serde(rename = "broker,controller")]
    Both,
    #[serde(rename = "broker")]
    Broker,
}

impl Cluster {
    fn next_id(&self) -> i32 {
        self.nodes.last().map_or(1, |node| node.id + 1)
    }

    /// This cluster with one more node. The node continues the cluster's sequence of ports if those ports are free.
    pub fn with_node(&self, roles: Roles) -> anyhow::Result<Cluster> {
        let count = u16::try_from(self.nodes.len() + 1)?;
        ensure!(
            count <= NODES_MAX,
            "a development cluster has at most {NODES_MAX} nodes"
        );
        let first = self.nodes.first().context("the cluster has no nodes")?;
        let in_sequence = fixed_addresses(count, port_of(&first.kafka)?).ok();
        let in_sequence = in_sequence.filter(|cluster| cluster.nodes[0] == *first);
        let node = match in_sequence.and_then(|mut cluster| cluster.nodes.pop()) {
            Some(node) if node.ensure_free().is_ok() => node,
            _ => free_addresses(1)?.nodes.remove(0),
        };
        let mut nodes = self.nodes.clone();
        nodes.push(Node {
            id: self.next_id(),
            roles,
            ..node
        });
        Ok(cluster(nodes))
    }
}

/// The folder of one cluster.
#[derive(Clone, Debug)]
pub struct Folder(PathBuf);

impl Folder {
    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn node(&self, id: i32) -> PathBuf {
        self.0.join(format!("node-{id}"))
    }

    pub fn data(&self, id: i32) -> PathBuf {
        self.node(id).join("data")
    }

    pub fn log(&self, id: i32) -> PathBuf {
        self.node(id).join("log")
    }

    pub fn pid_file(&self, id: i32) -> PathBuf {
        self.node(id).join("klamm.pid")
    }

    /// The `KEY=VALUE` lines that apply to one node only, and override all others.
    pub fn settings(&self, id: i32) -> anyhow::Result<Vec<String>> {
        let path = self.node(id).join("settings");
        let text = match klamm_text::read(&path, klamm_text::Encodings::Unicode) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            text => text.with_context(|| format!("reading {}", path.display()))?,
        };
        let lines = text.lines().map(str::trim);
        let settings = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        Ok(settings.map(str::to_owned).collect())
    }

    /// The id of a node's data directory; `None` before the node's first start.
    pub fn directory_id(&self, id: i32) -> Option<String> {
        let identity = std::fs::read(self.data(id).join("identity.json")).ok()?;
        let identity: serde_json::Value = serde_json::from_slice(&identity).ok()?;
        Some(identity["directory_id"].as_str()?.to_owned())
    }

    pub fn read(&self) -> anyhow::Result<Option<Cluster>> {
        let path = self.0.join("cluster.json");
        match std::fs::read(&path) {
            Ok(bytes) => {
                let cluster = serde_json::from_slice(&bytes);
                Ok(Some(cluster.with_context(|| format!("{} is damaged", path.display()))?))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("reading {}", path.display())),
        }
    }

    pub fn write(&self, cluster: &Cluster) -> anyhow::Result<()> {
        std::fs::create_dir_all(&self.0).with_context(|| format!("creating {}", self.0.display()))?;
        let text = serde_json::to_string_pretty(cluster)?;
        let path = self.0.join("cluster.json");
        // Other commands may read the file while a node is being added.
        let temporary = path.with_extension("new");
        std::fs::write(&temporary, text + "\n")
            .and_then(|()| std::fs::rename(&temporary, &path))
            .with_context(|| format!("writing {}", path.display()))
    }
}

/// Chooses the addresses for a cluster in `folder`. With port 0, a cluster that ran before keeps its addresses if they
/// are free. Otherwise they are counted from the first port.
pub fn addresses(folder: &Folder, nodes: u16, port: u16) -> anyhow::Result<Cluster> {
    let previous = folder.read()?;
    if let Some(cluster) = &previous {
        ensure!(
            cluster.nodes.len() == usize::from(nodes),
            "{} holds a cluster of {}, not {nodes}: choose another directory with --in, or remove this one",
            folder.path().display(),
            counted(cluster.nodes.len(), "node")
        );
        let first = cluster.nodes.first().map(|node| port_of(&node.kafka)).transpose()?;
        let free = || cluster.nodes.iter().all(|node| node.ensure_free().is_ok());
        if first == Some(port) || port == 0 && free() {
            return Ok(cluster.clone());
        }
    }
    let mut cluster = if port == 0 {
        free_addresses(nodes)?
    } else {
        fixed_addresses(nodes, port)?
    };
    for (node, previous) in cluster
        .nodes
        .iter_mut()
        .zip(previous.iter().flat_map(|cluster| &cluster.nodes))
    {
        node.roles = previous.roles;
    }
    Ok(cluster)
}

/// Free ports, except that the Kafka ports are counted from `port` unless that is 0.
pub fn temporary_addresses(nodes: u16, port: u16) -> anyhow::Result<Cluster> {
    if port == 0 {
        return free_addresses(nodes);
    }
    let last = port
        .checked_add(nodes - 1)
        .with_context(|| format!("--port {port} is too high for {nodes} nodes"))?;
    // These listeners keep the system from choosing a Kafka port for another purpose.
    let _listeners: Vec<_> = (port..=last).map(|port| TcpListener::bind(local(port))).collect();
    let nodes = free_addresses(nodes)?.nodes.into_iter().zip(port..=last);
    Ok(cluster(
        nodes
            .map(|(node, port)| Node {
                kafka: local(port),
                ..node
            })
            .collect(),
    ))
}

fn fixed_addresses(nodes: u16, port: u16) -> anyhow::Result<Cluster> {
    if port < 2013 || port.checked_add(98 + nodes).is_none() {
        bail!(
            "--port {port} is invalid: use 0 or 2013 to 65000 (the HTTP port is 2012 lower, the gRPC port 98 higher)"
        );
    }
    let node = |index: u16| Node {
        id: i32::from(index) + 1,
        kafka: local(port + index),
        grpc: local(port + 98 + index),
        http: local(port - 2012 + index),
        roles: Roles::Both,
    };
    Ok(cluster((0..nodes).map(node).collect()))
}

/// Finds free ports, and reserves them until the nodes have started.
fn free_addresses(nodes: u16) -> anyhow::Result<Cluster> {
    let ipv6 = has_ipv6();
    let free = || -> anyhow::Result<String> {
        loop {
            let port = reserve_port().context("finding a free port")?;
            // Kafka's port must be free for IPv4 and IPv6.
            if !ipv6 || TcpListener::bind((Ipv6Addr::LOCALHOST, port)).is_ok() {
                return Ok(local(port));
            }
        }
    };
    let mut list = Vec::new();
    for id in 1..=i32::from(nodes) {
        list.push(Node {
            id,
            kafka: free()?,
            grpc: free()?,
            http: free()?,
            roles: Roles::Both,
        });
    }
    Ok(cluster(list))
}

fn cluster(nodes: Vec<Node>) -> Cluster {
    let bootstrap = nodes
        .iter()
        .map(|node| node.kafka.clone())
        .collect::<Vec<_>>()
        .join(",");
    Cluster { bootstrap, nodes }
}

fn local(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Whether programs on this machine may connect to `localhost` over IPv6.
pub fn has_ipv6() -> bool {
    TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}

impl Node {
    /// The addresses at which clients find the node: those that resolve `localhost` may try either one first.
    pub fn kafka_addresses(&self, ipv6: bool) -> anyhow::Result<Vec<String>> {
        let mut addresses = vec![self.kafka.clone()];
        if ipv6 {
            addresses.push(format!("[::1]:{}", port_of(&self.kafka)?));
        }
        Ok(addresses)
    }

    /// Fails if one of the node's addresses is in use.
    pub fn ensure_free(&self) -> anyhow::Result<()> {
        let mut addresses = self.kafka_addresses(has_ipv6())?;
        addresses.extend([self.grpc.clone(), self.http.clone()]);
        for address in &addresses {
            if let Some(reason) = taken(address) {
                bail!(
                    "node {} cannot start: {reason}; choose other ports with --port, or free ones with --port 0",
                    self.id
                );
            }
        }
        Ok(())
    }
}

pub fn port_of(address: &str) -> anyhow::Result<u16> {
    let port = address.rsplit(':').next().and_then(|port| port.parse().ok());
    port.with_context(|| format!("{address} has no port"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_follow_the_first() {
        let cluster = fixed_addresses(3, 9092).unwrap();
        assert_eq!(cluster.bootstrap, "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094");
        let second = &cluster.nodes[1];
        assert_eq!(
            (second.grpc.as_str(), second.http.as_str()),
            ("127.0.0.1:9191", "127.0.0.1:7081")
        );
        assert!(fixed_addresses(3, 80).is_err() && fixed_addresses(3, 65_500).is_err());
    }

    #[test]
    fn a_cluster_keeps_its_addresses() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::new(dir.path());
        let first = addresses(&folder, 3, 0).unwrap();
        folder.write(&first).unwrap();
        assert_eq!(addresses(&folder, 3, 0).unwrap(), first);
        let error = addresses(&folder, 2, 0).unwrap_err().to_string();
        assert!(error.contains("a cluster of 3 nodes, not 2"), "{error}");
        assert_eq!(addresses(&folder, 3, 9092).unwrap().nodes[0].kafka, "127.0.0.1:9092");

        folder.write(&first.with_node(Roles::Broker).unwrap()).unwrap();
        let added = &addresses(&folder, 4, 9092).unwrap().nodes[3];
        assert_eq!((added.id, added.roles), (4, Roles::Broker));
        assert!(
            fixed_addresses(NODES_MAX, 9092)
                .unwrap()
                .with_node(Roles::Both)
                .is_err()
        );
    }
}
