//! Clusters for tests.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use klamm_metadata::feature::METADATA_LEVEL_MAX;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request as Asked;
use klamm_metadata_records::requests::{
    ControllerReply, DirectoryReport, RegisterBrokerRequest, SessionHeartbeat, SessionOpen,
};
use klamm_proto::quorum::v1::identity_server::{Identity, IdentityServer};
use klamm_proto::quorum::v1::{IdentifyReply, IdentifyRequest};
use klamm_transport::{Dialer, IdentityService, NodeIdentity};
use klamm_types::{ClusterId, ErrorCode, Incarnation, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use crate::node::Running;
use crate::quorum::voters::matched;
use crate::remote::{MetadataEvent, Session};
use crate::{Controller, ControllerClient, ControllerConfig, Timing};

/// A wait that takes longer is a failure.
pub const LIMIT: Duration = Duration::from_secs(20);

/// One node. Its folder remains when the node dies.
pub struct TestNode {
    pub id: NodeId,
    pub folder: TempDir,
    pub address: String,
    alive: Option<Alive>,
}

struct Alive {
    runtime: Runtime,
    controller: Controller,
}

pub struct Cluster {
    pub nodes: BTreeMap<NodeId, TestNode>,
    /// The addresses in every node's configuration.
    pub addresses: BTreeMap<NodeId, String>,
    /// Wrong addresses: the first node has this one for the second.
    pub wrong: BTreeMap<(NodeId, NodeId), String>,
    /// The metadata level at which the quorum is founded.
    pub first_level: u32,
    /// Nodes that say of their programs that they know the metadata levels up to this one.
    pub old: BTreeMap<NodeId, u32>,
    pub runtime: Runtime,
}

pub fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap()
}

/// A port that is free now; nodes keep theirs over restarts.
pub fn free_address() -> String {
    // Each node has a host address of its own. Connections come from 127.0.0.1, so they never take the port of a node
    // that is down.
    let [second, third]: [u8; 2] = rand::random();
    let host = std::net::Ipv4Addr::new(127, second.max(1), third, 1);
    let listener = std::net::TcpListener::bind((host, 0)).unwrap();
    listener.local_addr().unwrap().to_string()
}

/// Answers `Identify` as the node does, or as one with an old program would.
struct Introduced {
    identity: NodeIdentity,
    max_level: Option<u32>,
}

#[tonic::async_trait]
impl Identity for Introduced {
    async fn identify(&self, request: Request<IdentifyRequest>) -> Result<Response<IdentifyReply>, Status> {
        let mut answer = IdentityService::new(self.identity.clone(), klamm_metadata::feature::supported())
            .identify(request)
            .await?;
        if let Some(max_level) = self.max_level {
            answer.get_mut().features[0].max_level = max_level;
        }
        Ok(answer)
    }
}

impl Cluster {
    /// Nodes 1 to `count`, not started.
    pub fn new(count: i32) -> Cluster {
        let mut cluster = Cluster {
            nodes: BTreeMap::new(),
            addresses: BTreeMap::new(),
            wrong: BTreeMap::new(),
            first_level: METADATA_LEVEL_MAX,
            old: BTreeMap::new(),
            runtime: runtime(),
        };
        for id in 1..=count {
            let address = cluster.add_node(NodeId(id));
            cluster.addresses.insert(NodeId(id), address);
        }
        cluster
    }

    /// A node that is not among the founders.
    pub fn add_node(&mut self, id: NodeId) -> String {
        let node = TestNode {
            id,
            folder: tempfile::tempdir().unwrap(),
            address: free_address(),
            alive: None,
        };
        let address = node.address.clone();
        self.nodes.insert(id, node);
        address
    }

    /// `count` nodes, started, with a leader.
    pub fn started(count: i32) -> Cluster {
        let mut cluster = Cluster::new(count);
        cluster.start_all();
        cluster.wait_for_leader();
        cluster
    }

    /// Three controllers, their leader, and the index of an entry.
    pub fn with_entry() -> (Cluster, NodeId, u64) {
        let cluster = Cluster::started(3);
        let leader = cluster.wait_for_leader();
        let index = cluster.write(10);
        (cluster, leader, index)
    }

    pub fn start_all(&mut self) {
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.start(id, None);
        }
    }

    pub fn start(&mut self, id: NodeId, cluster_id: Option<ClusterId>) {
        let mut voters = self.addresses.clone();
        for ((believer, about), address) in &self.wrong {
            if *believer == id {
                voters.insert(*about, address.clone());
            }
        }
        let node = self.nodes.get_mut(&id).unwrap();
        let identity = NodeIdentity::new(id, Incarnation::from_u128(rand::random()), cluster_id);
        let config = ControllerConfig {
            wall_clock: klamm_transport::WallClock::unchecked(),
            identity: identity.clone(),
            folder: node.folder.path().to_owned(),
            voters,
            own_address: node.address.clone(),
            was_registered: false,
            timing: Timing::default(),
            settings: klamm_metadata::core::Settings {
                first_level: self.first_level,
                ..Default::default()
            },
            tracer: klamm_trace::Tracer::off(),
            dialer: Dialer::default(),
        };
        let runtime = runtime();
        let address: SocketAddr = node.address.parse().unwrap();
        let identity = Introduced {
            identity,
            max_level: self.old.get(&id).copied(),
        };
        let controller = runtime.block_on(async move {
            let controller = Controller::start(config).await.unwrap();
            let incoming = TcpIncoming::from(TcpListener::bind(address).await.unwrap()).with_nodelay(Some(true));
            let server = Server::builder()
                .add_routes(controller.services())
                .add_service(IdentityServer::new(identity))
                .serve_with_incoming(incoming);
            tokio::spawn(server);
            controller
        });
        node.alive = Some(Alive { runtime, controller });
    }

    /// Kills the node's process: its sockets close without a goodbye.
    pub fn kill(&mut self, id: NodeId) {
        if let Some(alive) = self.nodes.get_mut(&id).unwrap().alive.take() {
            drop(alive.controller);
            // No thread may outlive its process and go on writing beside the next one.
            alive.runtime.shutdown_timeout(LIMIT);
        }
    }

    /// Stops the node in order.
    pub fn stop(&mut self, id: NodeId) {
        let alive = self.nodes.get_mut(&id).unwrap().alive.take().unwrap();
        alive.runtime.block_on(alive.controller.shutdown());
        alive.runtime.shutdown_timeout(LIMIT);
    }

    pub fn wipe(&mut self, id: NodeId) {
        self.nodes.get_mut(&id).unwrap().folder = tempfile::tempdir().unwrap();
    }

    /// A copy of a dead node's folder.
    pub fn keep(&self, id: NodeId) -> TempDir {
        let node = &self.nodes[&id];
        assert!(node.alive.is_none(), "node {id} runs");
        // Waits until the node's last thread has closed the store.
        crate::store::read_log(node.folder.path()).unwrap();
        let kept = tempfile::tempdir().unwrap();
        copy(node.folder.path(), kept.path());
        kept
    }

    /// Starts a controller with a copy of its store.
    pub fn start_from(&mut self, id: NodeId, kept: TempDir) {
        self.restore(id, kept);
        self.start(id, None);
    }

    /// Replaces the dead node's disk by the old copy.
    pub fn restore(&mut self, id: NodeId, kept: TempDir) {
        self.nodes.get_mut(&id).unwrap().folder = kept;
    }

    pub fn controller(&self, id: NodeId) -> &Controller {
        &self.nodes[&id].alive.as_ref().unwrap().controller
    }

    /// Waits for `work` in the node's own runtime.
    pub fn on<T>(&self, id: NodeId, work: impl Future<Output = T>) -> T {
        let alive = self.nodes[&id].alive.as_ref().unwrap();
        alive.runtime.block_on(async {
            tokio::time::timeout(LIMIT, work)
                .await
                .expect("the wait came to an end")
        })
    }

    pub fn alive(&self) -> Vec<NodeId> {
        self.nodes
            .values()
            .filter(|node| node.alive.is_some())
            .map(|node| node.id)
            .collect()
    }

    /// A live node that is none of these.
    pub fn other_than(&self, these: &[NodeId]) -> NodeId {
        self.alive().into_iter().find(|id| !these.contains(id)).unwrap()
    }

    /// Waits until some node acts as the controller.
    pub fn wait_for_leader(&self) -> NodeId {
        let until = Instant::now() + LIMIT;
        loop {
            for id in self.alive() {
                // If this short wait ends without a leader, the next node is checked.
                let acting = self.controller(id).node.acting.subscribe();
                let leads = self.on(id, async move {
                    let mut acting = acting;
                    let change = tokio::time::timeout(Duration::from_millis(2), acting.wait_for(Option::is_some));
                    change.await.is_ok_and(|acting| acting.is_ok())
                });
                if leads {
                    return id;
                }
            }
            assert!(Instant::now() < until, "no node came to lead");
        }
    }

    /// Transfers the leadership to `id`, and waits until all nodes agree. On a busy machine another node may win the
    /// election; then the transfer is repeated.
    pub fn make_leader(&self, id: NodeId) {
        let (target, until) = (self.running(id).raft_id, Instant::now() + LIMIT);
        let agrees = |node| {
            let mut acting = self.controller(node).node.acting.subscribe();
            self.on(node, async move {
                let change = acting.wait_for(|acting| acting.is_some() == (node == id));
                matches!(tokio::time::timeout(LIMIT / 10, change).await, Ok(Ok(_)))
            })
        };
        loop {
            let leader = self.wait_for_leader();
            if leader != id {
                self.wait_for_metrics(leader, "the next leader has the log", |metrics| {
                    !metrics.state.is_leader() || matched(metrics, target).map(|id| id.index) >= metrics.last_log_index
                });
                let raft = self.running(leader).raft;
                self.on(leader, raft.trigger().transfer_leader(target)).unwrap();
            }
            if self.alive().into_iter().all(agrees) {
                return;
            }
            println!("node {leader} led, and node {id} does not lead alone yet");
            assert!(Instant::now() < until, "node {id} did not come to lead");
        }
    }

    pub fn running(&self, id: NodeId) -> Running {
        let controller = self.controller(id).clone();
        self.on(id, async move { controller.node.wait_running().await })
    }

    /// Waits until the node's Raft metrics fit.
    pub fn wait_for_metrics(&self, id: NodeId, what: &str, fits: impl Fn(&crate::raft::Metrics) -> bool) {
        let mut metrics = self.running(id).raft.metrics();
        self.on(id, async move {
            while !fits(&metrics.borrow_watched()) {
                metrics.changed().await.expect(what);
            }
        });
    }

    /// Waits until the node has applied entry `index`.
    pub fn wait_for_applied(&self, id: NodeId, index: u64) {
        let mut applied = self.controller(id).node.feed.watch();
        self.on(id, async move {
            applied.wait_for(|applied| *applied >= index).await.unwrap();
        });
    }

    pub fn client(&self) -> ControllerClient {
        let _runtime = self.runtime.enter();
        ControllerClient::new(self.addresses.clone(), client_identity(100), Dialer::default()).unwrap()
    }

    pub fn submit(&self, request: Asked) -> ControllerReply {
        let client = self.client();
        self.runtime.block_on(client.submit(request, LIMIT)).unwrap()
    }

    /// A write that every controller accepts: registers a broker that does not exist. Returns the entry's index.
    pub fn write(&self, broker: i32) -> u64 {
        let (incarnation, until) = (rand::random(), Instant::now() + LIMIT);
        let reply = loop {
            let reply = self.submit(registration(broker, incarnation, "127.0.0.1:1"));
            // The leader has changed meanwhile. A broker would ask again, too.
            if reply.error_code != i32::from(ErrorCode::RequestTimedOut.code()) || Instant::now() > until {
                break reply;
            }
        };
        assert_eq!(reply.error_code, 0, "{}", reply.error_message);
        reply.applied_index
    }
}

fn copy(from: &Path, to: &Path) {
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            std::fs::create_dir(&target).unwrap();
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for id in self.alive() {
            self.kill(id);
        }
    }
}

pub fn client_identity(node: i32) -> NodeIdentity {
    NodeIdentity::new(NodeId(node), Incarnation::from_u128(rand::random()), None)
}

pub fn registration(broker: i32, incarnation: u128, address: &str) -> Asked {
    Asked::RegisterBroker(RegisterBrokerRequest {
        broker,
        incarnation: incarnation.to_be_bytes().to_vec().into(),
        grpc_address: address.to_owned(),
        directories: vec![DirectoryReport {
            directory_id: (1000 + broker as u128).to_be_bytes().to_vec().into(),
            stored_broker_epoch: -1,
            ..Default::default()
        }],
        features: klamm_metadata::feature::supported(),
        ..RegisterBrokerRequest::default()
    })
}

/// A broker as the controllers see it: registered, with a session, and answering `Identify`.
pub struct TestBroker {
    pub id: i32,

    runtime: Option<Runtime>,
}

impl TestBroker {
    /// Registers and keeps a session until dropped.
    pub fn start(cluster: &Cluster, id: i32) -> TestBroker {
        let runtime = runtime();
        let addresses = cluster.addresses.clone();
        runtime.block_on(async move {
            let identity = client_identity(id);
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let server = Server::builder().add_service(IdentityService::server(
                identity.clone(),
                klamm_metadata::feature::supported(),
            ));
            tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
            let client = ControllerClient::new(addresses, identity.clone(), Dialer::default()).unwrap();
            let request = registration(id, identity.incarnation().0.to_u128(), &address);
            let reply = client.submit(request, LIMIT).await.unwrap();
            let Some(Reply::RegisterBroker(reply)) = reply.reply else {
                panic!("not registered: {reply:?}")
            };
            assert_eq!(reply.error_code, 0, "{}", reply.error_message);
            tokio::spawn(live(client, id, reply.broker_epoch));
        });
        TestBroker {
            id,
            runtime: Some(runtime),
        }
    }

    pub fn kill(mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Holds one session after another, and follows the metadata.
async fn live(client: ControllerClient, id: i32, epoch: i64) {
    let mut follower = client.follow_metadata(0);
    let mut applied = 0;
    loop {
        let open = SessionOpen {
            cluster_id: client.identity().cluster_bytes(),
            broker: id,
            broker_epoch: epoch,
            incarnation: id_bytes(client.identity().incarnation().as_bytes()),
            applied_index: applied,
        };
        let Ok(mut session) = client.open_session(open, LIMIT).await else {
            return;
        };
        let mut beat = tokio::time::interval(Duration::from_millis(100));
        loop {
            tokio::select! {
                _ = beat.tick() => {}
                event = follower.next() => match event {
                    Some(MetadataEvent::Snapshot(image)) => applied = image.applied_index(),
                    Some(MetadataEvent::Batch { index, .. }) => applied = index,
                    Some(MetadataEvent::Committed { .. }) => continue,
                    None => return,
                },
                reply = session.next() => match reply {
                    Ok(_) => continue,
                    Err(_) => break,
                },
            }
            if beat_once(&session, applied).await.is_err() {
                break;
            }
        }
    }
}

async fn beat_once(session: &Session, applied: u64) -> Result<(), crate::SessionEnd> {
    session
        .heartbeat(SessionHeartbeat {
            report: None,
            applied_index: applied,
            ready: true,
        })
        .await
}

impl Drop for TestBroker {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
