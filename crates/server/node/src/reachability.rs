//! Whether the nodes find each other under their advertised names.
//!
//! A restarted node can catch up over outgoing connections alone, while its peers still resolve its name to an old
//! address. The node could not take over from any of them, so it is not available until they have called it back. The
//! check passes once per process: later trouble of one peer must not make all other nodes unavailable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use klamm_broker::published_image::PublishedImage;
use klamm_broker::space::{Level, Space};
use klamm_metadata::Image;
use klamm_metadata_records::id_bytes;
use klamm_proto::reachability::v1::reachability_client::ReachabilityClient;
use klamm_proto::reachability::v1::reachability_server::{self, ReachabilityServer};
use klamm_proto::reachability::v1::{CallBackReply, CallBackRequest, ReadClockReply, ReadClockRequest};
use klamm_transport::probe::{Expected, LOCATE_TIMEOUT, is_located, locate};
use klamm_transport::{Dialer, NodeIdentity, names, system_time};
use klamm_types::{Incarnation, NodeId};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, interval, timeout};
use tonic::{Code, Request, Response, Status};

use crate::config::NodeConfig;
use crate::health::{self, CallBack};

const ANSWER_MAX: Duration = LOCATE_TIMEOUT.saturating_add(Duration::from_millis(250));
/// A peer that seems alive but stays silent for this long is ignored: the fault is probably the peer's.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const REQUEST_BYTES_MAX: usize = 1024;
/// The interval between attempts to locate a broker, and between the lookups that keep the peers' names fresh.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Reachability {
    identity: NodeIdentity,
    address: String,
    controllers: BTreeMap<NodeId, String>,
    dialer: Dialer,
    progress: Mutex<Progress>,
    /// The disk of a dedicated controller.
    space: OnceLock<Weak<Space>>,
}

#[derive(Default)]
struct Progress {
    confirmed: BTreeSet<NodeId>,
    silent_since: BTreeMap<NodeId, Instant>,
    has_passed: bool,
}

impl Reachability {
    pub fn new(config: &NodeConfig, identity: NodeIdentity, dialer: Dialer) -> Arc<Reachability> {
        let controllers = config.controllers.iter();
        let controllers: BTreeMap<_, _> = controllers.map(|voter| (voter.node, voter.authority())).collect();
        controllers.values().for_each(|address| names::prefetch(address));
        Arc::new(Reachability {
            identity,
            address: config.grpc_address(),
            controllers,
            dialer,
            progress: Mutex::default(),
            space: OnceLock::new(),
        })
    }

    /// Tells the peers from now on whether this disk is full.
    pub fn report_disk(&self, space: &Arc<Space>) {
        self.space.get_or_init(|| Arc::downgrade(space));
    }

    pub fn server(self: &Arc<Self>) -> ReachabilityServer<Reachability> {
        ReachabilityServer::from_arc(Arc::clone(self)).max_decoding_message_size(REQUEST_BYTES_MAX)
    }

    /// Resolves the peers' names and locates each new broker process ahead of time, so that a failover needs no lookup.
    /// Also keeps the round trips to the peers measured.
    pub async fn track_peers(self: Arc<Self>, published: PublishedImage, mut stop: watch::Receiver<bool>) {
        let (mut images, mut ticks) = (published.watch(), interval(REFRESH_INTERVAL));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut attempted, mut turn) = (BTreeSet::new(), 0);
        loop {
            tokio::select! {
                _ = stop.changed() => return,
                Ok(()) = images.changed() => {}
                _ = ticks.tick() => {
                    attempted.clear();
                    let peers = self.peers(&published.image());
                    turn = (turn + 1) % peers.len().max(1);
                    if let Some(address) = peers.values().nth(turn) {
                        names::prefetch(address);
                    }
                }
            }
            let image = published.image();
            for (node, address) in self.peers(&image) {
                self.dialer.track(node, &address);
            }
            let Some(cluster) = image.cluster_id() else { continue };
            for (&node, broker) in image.brokers().iter().filter(|(_, broker)| !broker.fenced) {
                let incarnation = broker.incarnation;
                if attempted.insert((node, broker.epoch))
                    && !is_located(&self.dialer, &broker.grpc_address, incarnation)
                {
                    let (dialer, address) = (self.dialer.clone(), broker.grpc_address.clone());
                    tokio::spawn(
                        async move { locate(&dialer, &address, Expected { cluster, node }, incarnation).await },
                    );
                }
            }
        }
    }

    /// Asks the peers that have not called back yet. Returns why this node is not available, if it is not.
    pub async fn check(&self, image: &Image) -> Option<String> {
        let mut peers = self.peers(image);
        {
            let progress = self.progress.lock();
            if progress.has_passed {
                return None;
            }
            peers.retain(|peer, _| !progress.confirmed.contains(peer));
        }
        let asked = peers.into_iter().map(|(peer, address)| async move {
            let may_be_up = image.is_alive(peer) || names::is_pending(&address);
            let reached = self.ask(peer, &address).await;
            let mut progress = self.progress.lock();
            let answer = match progress.record(peer, reached, Instant::now()) {
                CallBack::Awaited if !may_be_up => CallBack::PeerDown,
                answer => answer,
            };
            (peer, answer)
        });
        let reason = health::not_reached(&self.address, &join_all(asked).await);
        self.progress.lock().has_passed |= reason.is_none();
        reason
    }

    fn check_addressee(&self, node: i32) -> Result<(), Status> {
        let own = self.identity.node_id();
        if node != own.0 {
            return Err(Status::failed_precondition(format!("this is node {own}")));
        }
        Ok(())
    }

    /// The other live brokers and configured controllers.
    fn peers(&self, image: &Image) -> BTreeMap<NodeId, String> {
        let mut peers = self.controllers.clone();
        let live = image.brokers().iter().filter(|(_, broker)| !broker.fenced);
        peers.extend(live.map(|(&node, broker)| (node, broker.grpc_address.clone())));
        peers.remove(&self.identity.node_id());
        peers
    }

    /// Whether the peer reaches this node; `None` if the peer does not answer.
    async fn ask(&self, peer: NodeId, address: &str) -> Option<bool> {
        let mut client = ReachabilityClient::new(self.dialer.kept(peer, address).ok()?);
        let request = CallBackRequest {
            peer_id: peer.0,
            node_id: self.identity.node_id().0,
            incarnation: id_bytes(self.identity.incarnation().as_bytes()),
            address: self.address.clone(),
        };
        let limit = ANSWER_MAX + self.dialer.round_trips().allowance(peer) * 2;
        match timeout(limit, client.call_back(request)).await.ok()? {
            Ok(reply) => Some(reply.get_ref().reached),
            // An older version cannot call back, and must not block its own upgrade.
            Err(status) => (status.code() == Code::Unimplemented).then_some(true),
        }
    }
}

impl Progress {
    fn record(&mut self, peer: NodeId, reached: Option<bool>, now: Instant) -> CallBack {
        match reached {
            Some(true) => {
                self.confirmed.insert(peer);
                CallBack::Succeeded
            }
            Some(false) => {
                self.silent_since.remove(&peer);
                CallBack::Failed
            }
            None => {
                if now - *self.silent_since.entry(peer).or_insert(now) < SILENCE_MAX {
                    CallBack::Awaited
                } else {
                    CallBack::PeerDown
                }
            }
        }
    }
}

#[tonic::async_trait]
impl reachability_server::Reachability for Reachability {
    async fn call_back(&self, request: Request<CallBackRequest>) -> Result<Response<CallBackReply>, Status> {
        let request = request.into_inner();
        self.check_addressee(request.peer_id)?;
        let Some(incarnation) = Incarnation::from_slice(&request.incarnation) else {
            return Err(Status::invalid_argument("the incarnation must have 16 bytes"));
        };
        let Some(cluster) = self.identity.cluster_id() else {
            return Err(Status::unavailable("this node has not joined a cluster yet"));
        };
        let node = NodeId(request.node_id);
        let reached = locate(&self.dialer, &request.address, Expected { cluster, node }, incarnation).await;
        Ok(Response::new(CallBackReply { reached }))
    }

    async fn read_clock(&self, request: Request<ReadClockRequest>) -> Result<Response<ReadClockReply>, Status> {
        self.check_addressee(request.get_ref().peer_id)?;
        let space = self.space.get().and_then(Weak::upgrade);
        Ok(Response::new(ReadClockReply {
            time_ms: system_time().0,
            lacks_space: space.is_some_and(|space| space.level() >= Level::Full),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unbroken_silence_makes_a_peer_count_as_down() {
        let (mut progress, start) = (Progress::default(), Instant::now());
        for (seconds, reached, expected) in [
            (0, None, CallBack::Awaited),
            (30, Some(false), CallBack::Failed),
            (31, None, CallBack::Awaited),
            (41, None, CallBack::PeerDown),
            (42, Some(true), CallBack::Succeeded),
        ] {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(progress.record(NodeId(2), reached, now), expected, "after {seconds} s");
        }
    }
}
