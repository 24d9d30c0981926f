//! The programs of all brokers and controllers, as served by a node's HTTP port: their versions, and the metadata levels
//! that they know. `klamm cluster upgrade` shows them and decides by them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_controller::{MemberDescription, Program};
use klamm_metadata::Image;
use klamm_metadata::feature::METADATA_LEVEL;
use klamm_metadata::image::FeatureRange;
use klamm_types::NodeId;
use serde::{Deserialize, Serialize};

use super::Node;

/// How long the quorum may take to name its members.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Programs {
    /// The finalized metadata level.
    pub level: u32,
    /// In the order of their numbers.
    pub nodes: Vec<NodeProgram>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeProgram {
    pub node: i32,
    pub broker: bool,
    pub controller: bool,
    /// Whether the node has answered.
    pub answers: bool,
    /// Unknown if the node doesn't answer, or is so old that it doesn't tell.
    pub version: Option<String>,
    /// The lowest and highest metadata level that it knows. A broker that doesn't answer knows those that it was
    /// registered with.
    pub levels: Option<(u32, u32)>,
}

/// A node to ask.
#[derive(Default)]
struct Peer {
    address: String,
    registered: Option<Vec<FeatureRange>>,
    controller: bool,
    /// An observer of the quorum that is no broker. It is left out if it doesn't answer: it may be gone for good.
    optional: bool,
}

impl Node {
    /// Asks every broker and controller about its program. `None` while this node knows no cluster, or no controller
    /// answers.
    pub async fn programs(&self) -> Option<Programs> {
        let image = self.published.image();
        let cluster = image.cluster_id()?;
        let peers = peers(&image, &self.members().await?);
        let asked = peers.into_iter().map(|(node, peer)| async move {
            let program = Program::ask(&peer.address, cluster, node).await;
            described(node, peer, program)
        });
        Some(Programs {
            level: image.metadata_level(),
            nodes: join_all(asked).await.into_iter().flatten().collect(),
        })
    }

    async fn members(&self) -> Option<Vec<MemberDescription>> {
        let quorum = match (&self.controller, &self.broker) {
            (Some(controller), _) => controller.describe_quorum().await.ok()?,
            (None, Some(broker)) => broker.backend.client.describe_quorum(QUORUM_TIMEOUT).await.ok()?,
            (None, None) => return None,
        };
        Some(quorum.members)
    }
}

fn peers(image: &Image, members: &[MemberDescription]) -> BTreeMap<NodeId, Peer> {
    let brokers = image.brokers().iter().map(|(id, broker)| {
        let peer = Peer {
            address: broker.grpc_address.clone(),
            registered: Some(broker.features.clone()),
            ..Peer::default()
        };
        (*id, peer)
    });
    let mut peers: BTreeMap<NodeId, Peer> = brokers.collect();
    for member in members {
        let peer = peers.entry(member.node_id).or_insert_with(|| Peer {
            address: member.address.clone(),
            optional: true,
            ..Peer::default()
        });
        peer.controller |= member.is_voter;
        peer.optional &= !member.is_voter;
    }
    peers
}

fn described(node: NodeId, peer: Peer, program: Option<Program>) -> Option<NodeProgram> {
    if program.is_none() && peer.optional {
        return None;
    }
    let answers = program.is_some();
    let (version, told) = program.map(|program| (program.version, program.features)).unzip();
    let features = told.or(peer.registered.clone()).unwrap_or_default();
    let range = features.iter().find(|range| range.name == METADATA_LEVEL);
    Some(NodeProgram {
        node: node.0,
        broker: peer.registered.is_some(),
        controller: peer.controller,
        answers,
        version: version.flatten(),
        levels: range.map(|range| (range.min_level, range.max_level)),
    })
}
