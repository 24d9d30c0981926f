//! The nodes that have closed a connection from their side, and have not answered since.
//!
//! A hang-up is the earliest sign of a killed process, but proves nothing: the node's kept connection checks at once
//! whether the node still answers.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_types::NodeId;
use tokio::sync::watch;
use tokio::time::Instant;

/// The time of each node's first hang-up since its last answer. Clones share the values.
#[derive(Clone, Debug, Default)]
pub struct HangUps(watch::Sender<BTreeMap<NodeId, Instant>>);

impl HangUps {
    /// Further hang-ups belong to the same incident, and keep its time.
    pub fn note(&self, node: NodeId) {
        self.0.send_if_modified(|times| {
            let is_first = !times.contains_key(&node);
            times.entry(node).or_insert_with(Instant::now);
            is_first
        });
    }

    /// Ends the node's incident.
    pub fn clear(&self, node: NodeId) {
        self.0.send_if_modified(|times| times.remove(&node).is_some());
    }

    /// The nodes whose incidents are younger than `age_max`, with the times at which the incidents began.
    pub fn recent(&self, age_max: Duration) -> Vec<(NodeId, Instant)> {
        let times = self.0.borrow();
        let recent = times.iter().filter(|(_, began)| began.elapsed() < age_max);
        recent.map(|(&node, &began)| (node, began)).collect()
    }

    pub async fn until_cleared(&self, node: NodeId) {
        // `self` keeps the sender alive.
        let _ = self.0.subscribe().wait_for(|times| !times.contains_key(&node)).await;
    }

    pub(crate) async fn until_noted(&self, node: NodeId) {
        let _ = self.0.subscribe().wait_for(|times| times.contains_key(&node)).await;
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.0.borrow().contains_key(&node)
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::Incarnation;
    use tokio::net::TcpListener;
    use tonic::transport::Server;
    use tonic::transport::server::TcpIncoming;

    use super::*;
    use crate::{Dialer, IdentityService, NodeIdentity};

    #[tokio::test]
    async fn an_incident_lasts_from_the_first_hang_up_until_the_node_answers() {
        let (dialer, node) = (Dialer::default(), NodeId(2));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        dialer.track(node, &listener.local_addr().unwrap().to_string());
        drop(listener.accept().await.unwrap());
        let hang_ups = dialer.hang_ups();
        hang_ups.until_noted(node).await;
        let first = hang_ups.recent(Duration::MAX);
        hang_ups.note(node);
        assert_eq!(hang_ups.recent(Duration::MAX), first);
        assert_eq!(hang_ups.recent(Duration::ZERO), []);

        let service = IdentityService::server(NodeIdentity::new(node, Incarnation::from_u128(1), None), Vec::new());
        let server = Server::builder().add_service(service);
        tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
        hang_ups.until_cleared(node).await;
    }
}
