//! The brokers that a client can reach through the listener that it uses, their addresses, and which of them lead.

use std::collections::BTreeMap;
use std::net::IpAddr;

use klamm_broker::api::{LeaderHint, PartitionError};
use klamm_broker::grpc::kafka;
use klamm_metadata::Image;
use klamm_metadata::image::{BrokerState, PartitionState};
use klamm_types::{NodeId, TopicPartition};

use crate::context::Client;

/// A broker with the address for the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint<'a> {
    pub node: NodeId,
    pub host: String,
    pub port: i32,
    pub rack: Option<&'a str>,
    pub fenced: bool,
}

/// All live brokers that have the client's listener.
pub(crate) fn live<'a>(client: &Client, image: &'a Image) -> Vec<Endpoint<'a>> {
    all(client, image)
        .into_iter()
        .filter(|endpoint| !endpoint.fenced)
        .collect()
}

/// All registered brokers that have the client's listener, including fenced ones.
pub(crate) fn all<'a>(client: &Client, image: &'a Image) -> Vec<Endpoint<'a>> {
    image
        .brokers()
        .iter()
        .filter_map(|(&node, broker)| endpoint(client, node, broker))
        .collect()
}

/// All registered brokers with the addresses that people know. For clients that run inside nodes, which connect in another
/// way, those are the addresses of the first listeners.
pub(crate) fn described<'a>(client: &Client, image: &'a Image) -> Vec<Endpoint<'a>> {
    let mut brokers = all(client, image);
    for broker in brokers.iter_mut().filter(|_| client.listener.is_inside) {
        if let Some(first) = image.broker(broker.node).and_then(|known| known.listeners.first()) {
            // Brokers register without a host only if all of them run on the same machine.
            let host = if is_unset(&first.host) {
                "localhost"
            } else {
                &first.host
            };
            (broker.host, broker.port) = (host.to_owned(), i32::from(first.port));
        }
    }
    brokers
}

/// One live broker.
pub(crate) fn find<'a>(client: &Client, image: &'a Image, node: NodeId) -> Option<Endpoint<'a>> {
    image
        .broker(node)
        .filter(|broker| !broker.fenced)
        .and_then(|broker| endpoint(client, node, broker))
}

/// One registered broker, which may be fenced.
pub(crate) fn find_registered<'a>(client: &Client, image: &'a Image, node: NodeId) -> Option<Endpoint<'a>> {
    endpoint(client, node, image.broker(node)?)
}

/// Whether a live broker can be reached through the client's listener.
pub(crate) fn is_reachable(client: &Client, image: &Image, node: NodeId) -> bool {
    image
        .broker(node)
        .is_some_and(|broker| !broker.fenced && has_listener(client, broker))
}

/// The brokers in `rack` to which a consumer can be redirected. Older versions keep serving consumers after they fall
/// out of sync, so there are no redirects until the cluster is upgraded.
pub(crate) fn in_rack(client: &Client, rack: &str) -> Vec<NodeId> {
    if rack.is_empty() {
        return Vec::new();
    }
    let image = client.image();
    if !image.has_operations() {
        return Vec::new();
    }
    let nearby = image
        .brokers()
        .iter()
        .filter(|(_, broker)| broker.rack.as_deref() == Some(rack));
    nearby
        .map(|(&node, _)| node)
        .filter(|&node| is_reachable(client, &image, node))
        .collect()
}

/// Every broker serves clients that run inside nodes.
fn has_listener(client: &Client, broker: &BrokerState) -> bool {
    client.listener.is_inside || broker.listener(&client.listener.name).is_some()
}

/// The broker to name as the controller. Every broker forwards requests to the controller, so it is this one if it is
/// live.
pub(crate) fn controller(client: &Client, live: &[Endpoint<'_>]) -> i32 {
    let own = client.local_node().node_id();
    let chosen = live
        .iter()
        .find(|endpoint| endpoint.node == own)
        .or_else(|| live.first());
    chosen.map_or(-1, |endpoint| endpoint.node.0)
}

fn endpoint<'a>(client: &Client, node: NodeId, broker: &'a BrokerState) -> Option<Endpoint<'a>> {
    if client.listener.is_inside {
        return Some(Endpoint {
            node,
            host: kafka::host(node),
            port: i32::from(kafka::PORT),
            rack: broker.rack.as_deref(),
            fenced: broker.fenced,
        });
    }
    let registered = broker.listener(&client.listener.name)?;
    let (host, port) = if node == client.local_node().node_id() {
        let own = &client.listener;
        (own.advertised_host.as_deref().unwrap_or(""), own.advertised_port)
    } else {
        (registered.host.as_str(), registered.port)
    };
    // A broker without an advertised address gets the address at which this connection arrived. Other brokers register
    // without one only if all of them run on the same machine, so the address is right for them too.
    let host = if is_unset(host) {
        client.local.ip().to_canonical().to_string()
    } else {
        host.to_owned()
    };
    let rack = broker.rack.as_deref();
    Some(Endpoint {
        node,
        host,
        port: i32::from(port),
        rack,
        fenced: broker.fenced,
    })
}

/// Whether the address is missing or is a wildcard address, to which clients cannot connect.
fn is_unset(host: &str) -> bool {
    host.is_empty() || host.parse().is_ok_and(|address: IpAddr| address.is_unspecified())
}

/// Whether a client can reach the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaderState {
    Reachable(NodeId),
    /// The leader is alive but does not have the listener that the client uses.
    WithoutListener,
    None,
}

pub(crate) fn leader(client: &Client, image: &Image, state: &PartitionState) -> LeaderState {
    match state.leader {
        Some(leader) if is_reachable(client, image, leader) => LeaderState::Reachable(leader),
        Some(leader) if image.is_alive(leader) => LeaderState::WithoutListener,
        Some(_) | None => LeaderState::None,
    }
}

impl LeaderState {
    /// The leader's id as sent in responses.
    pub fn id(self) -> i32 {
        match self {
            LeaderState::Reachable(leader) => leader.0,
            LeaderState::WithoutListener | LeaderState::None => -1,
        }
    }
}

/// Replicas that clients of this listener cannot reach, and those in offline directories.
pub(crate) fn offline(client: &Client, image: &Image, state: &PartitionState) -> Vec<i32> {
    let offline = state
        .replicas
        .iter()
        .filter(|&&replica| !is_reachable(client, image, replica) || image.is_replica_offline(state, replica));
    offline.map(|replica| replica.0).collect()
}

pub(crate) fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}

/// The leaders that a response names (KIP-951): with the error that this broker is not the leader, a client gets the
/// current leader and its address, and need not request the metadata first.
pub(crate) struct Hints<'a> {
    client: &'a Client,
    image: &'a Image,
    nodes: BTreeMap<NodeId, Endpoint<'a>>,
}

/// The leader's id and epoch as sent in the response; -1 if unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    pub id: i32,
    pub epoch: i32,
}

impl<'a> Hints<'a> {
    pub fn new(client: &'a Client, image: &'a Image) -> Self {
        Self {
            client,
            image,
            nodes: BTreeMap::new(),
        }
    }

    /// The leader to return with an error: the one that the partition reports, unless the metadata have a newer one.
    pub fn leader(&mut self, partition: TopicPartition, error: &PartitionError) -> Option<Leader> {
        let hints = [self.known(partition), error.leader].into_iter().flatten();
        let hint = hints.max_by_key(|hint| hint.leader_epoch)?;
        let endpoint = hint.leader.and_then(|node| find(self.client, self.image, node));
        // Without an address, the client has to request the metadata anyway.
        let endpoint = endpoint?;
        let leader = Leader {
            id: endpoint.node.0,
            epoch: hint.leader_epoch.0,
        };
        self.nodes.insert(endpoint.node, endpoint);
        Some(leader)
    }

    pub fn own_node(&self) -> NodeId {
        self.client.local_node().node_id()
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Endpoint<'a>> {
        self.nodes.values()
    }

    fn known(&self, partition: TopicPartition) -> Option<LeaderHint> {
        let state = self.image.partition(partition.topic, partition.partition)?;
        Some(LeaderHint {
            leader: state.leader,
            leader_epoch: state.leader_epoch,
        })
    }
}
