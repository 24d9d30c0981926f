//! This node's identity, which all its parts share, and the gRPC service that reports it.
//!
//! Every node answers `Identify`, even without the controller role. The answer shows whether a process is alive, dead
//! or restarted, and what its program supports.

use std::sync::Arc;

use bytes::Bytes;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::FeatureRange;
use klamm_proto::quorum::v1 as wire;
use klamm_proto::quorum::v1::identity_server::{Identity, IdentityServer};
use klamm_types::{ClusterId, Incarnation, NodeId};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

/// The node's identity. Clones share the cluster id, which may become known only later.
#[derive(Clone, Debug)]
pub struct NodeIdentity {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    node_id: NodeId,
    incarnation: Incarnation,
    cluster_id: watch::Sender<Option<ClusterId>>,
}

/// The node met a cluster other than its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node belongs to cluster {own}, but its peer belongs to cluster {other}")]
pub struct OtherCluster {
    pub own: ClusterId,
    pub other: ClusterId,
}

impl NodeIdentity {
    /// `cluster_id`: the id from the node's directories or its operator, if there is one.
    pub fn new(node_id: NodeId, incarnation: Incarnation, cluster_id: Option<ClusterId>) -> NodeIdentity {
        let cluster_id = watch::Sender::new(cluster_id);
        NodeIdentity {
            inner: Arc::new(Inner {
                node_id,
                incarnation,
                cluster_id,
            }),
        }
    }

    pub fn node_id(&self) -> NodeId {
        self.inner.node_id
    }

    pub fn incarnation(&self) -> Incarnation {
        self.inner.incarnation
    }

    /// `None` until the cluster is known.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        *self.inner.cluster_id.borrow()
    }

    /// Adopts the first cluster id that the node meets, and refuses any other from then on.
    pub fn agree(&self, other: ClusterId) -> Result<(), OtherCluster> {
        let mut result = Ok(());
        self.inner.cluster_id.send_if_modified(|known| match *known {
            None => {
                *known = Some(other);
                true
            }
            Some(own) => {
                if own != other {
                    result = Err(OtherCluster { own, other });
                }
                false
            }
        });
        result
    }

    /// The cluster id as it is sent in messages: empty while unknown.
    pub fn cluster_bytes(&self) -> Bytes {
        self.cluster_id().map(|id| id_bytes(id.as_bytes())).unwrap_or_default()
    }

    /// [`NodeIdentity::agree`] for the cluster id in a message. An empty one is ignored.
    pub fn agree_bytes(&self, bytes: &[u8]) -> Result<(), OtherCluster> {
        match ClusterId::from_slice(bytes) {
            Some(other) => self.agree(other),
            None => Ok(()),
        }
    }
}

/// Anybody may ask, and the request is empty. Later versions may add a little.
const REQUEST_BYTES_MAX: usize = 1024;

/// Answers `Identify`. The gRPC server of every node needs it.
pub struct IdentityService {
    identity: NodeIdentity,
    features: Vec<FeatureRange>,
}

impl IdentityService {
    /// `features`: the feature levels that this program supports.
    pub fn new(identity: NodeIdentity, features: Vec<FeatureRange>) -> IdentityService {
        IdentityService { identity, features }
    }

    pub fn server(identity: NodeIdentity, features: Vec<FeatureRange>) -> IdentityServer<IdentityService> {
        IdentityServer::new(IdentityService::new(identity, features)).max_decoding_message_size(REQUEST_BYTES_MAX)
    }
}

#[tonic::async_trait]
impl Identity for IdentityService {
    async fn identify(&self, _: Request<wire::IdentifyRequest>) -> Result<Response<wire::IdentifyReply>, Status> {
        Ok(Response::new(wire::IdentifyReply {
            cluster_id: self.identity.cluster_bytes(),
            node_id: self.identity.node_id().0,
            incarnation: id_bytes(self.identity.incarnation().as_bytes()),
            features: self.features.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_cluster_stays() {
        let identity = NodeIdentity::new(NodeId(1), Incarnation::from_u128(5), None);
        let (one, two) = (ClusterId::from_u128(1), ClusterId::from_u128(2));
        assert_eq!(identity.agree(one), Ok(()));
        assert_eq!(identity.agree(one), Ok(()));
        assert_eq!(identity.agree(two), Err(OtherCluster { own: one, other: two }));
        assert_eq!(identity.cluster_id(), Some(one));
    }
}
