//! Which levels the programs of other nodes know. The members of the quorum are asked before a level is raised, because
//! controllers that are no brokers are registered nowhere, and would stop at the first record of a level that they
//! don't know.

use std::time::Duration;

use futures_util::future::join_all;
use klamm_metadata::feature::levels_of_controller;
use klamm_metadata::image::FeatureRange;
use klamm_metadata_records::requests::{ControllerFeatures, UpdateFeaturesRequest};
use klamm_proto::quorum::v1 as wire;
use klamm_proto::quorum::v1::identity_client::IdentityClient;
use klamm_transport::Dialer;
use klamm_transport::probe::Expected;
use klamm_types::{ClusterId, NodeId};
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use super::voters::{self, VotersError};
use crate::node::Running;

/// How long a node may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The program of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Program {
    /// `None`: it is so old that it doesn't tell.
    pub version: Option<String>,
    pub features: Vec<FeatureRange>,
}

impl Program {
    /// Asks the node at this address about its program. `None` if it doesn't answer, or if another node does.
    pub async fn ask(address: &str, cluster: ClusterId, node: NodeId) -> Option<Program> {
        let reply = identify(&Dialer::default(), address, Expected { cluster, node }).await?;
        Some(Program {
            features: levels_of_controller(&reply.features),
            version: Some(reply.version).filter(|version| !version.is_empty()),
        })
    }
}

async fn identify(dialer: &Dialer, address: &str, expected: Expected) -> Option<wire::IdentifyReply> {
    let mut client = IdentityClient::new(dialer.lazy_plain(expected.node, address).ok()?);
    let limit = ANSWER_TIMEOUT + dialer.round_trips().allowance(expected.node);
    let answer = timeout(limit, client.identify(wire::IdentifyRequest {})).await;
    let reply = answer.ok()?.ok()?.into_inner();
    let meant = reply.node_id == expected.node.0 && reply.cluster_id.as_ref() == expected.cluster.as_bytes();
    meant.then_some(reply)
}

/// Asks every member of the quorum which levels it knows, and writes the answers into the request. No member may come or
/// go until the returned guard is dropped, which must be after the decision.
pub async fn ask_controllers(
    running: &Running,
    request: &mut UpdateFeaturesRequest,
) -> Result<OwnedMutexGuard<()>, VotersError> {
    let (turn, membership) = voters::turn(running).await?;
    let asked = membership.nodes().map(|(id, member)| {
        let votes = membership.voter_ids().any(|voter| voter == *id);
        async move {
            let expected = Expected {
                cluster: running.cluster_id,
                node: member.node_id,
            };
            let reply = identify(&running.peers.dialer, running.peers.address(member), expected).await;
            let silent = reply.is_none();
            let controller = ControllerFeatures {
                node: member.node_id.0,
                features: reply.map(|reply| reply.features).unwrap_or_default(),
                silent,
            };
            // An observer that is gone may never come back, and can't be removed.
            (votes || !silent).then_some(controller)
        }
    });
    request.controllers = join_all(asked).await.into_iter().flatten().collect();
    Ok(turn)
}
