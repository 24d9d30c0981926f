//! One controller: starts its tasks, offers its services and shuts down. It makes no decisions.
//!
//! Functions that call into Raft return boxed futures. The body of an async function is compiled in the crate that
//! polls it, so without the box each crate above would compile Raft again.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use klamm_metadata::image::Image;
use klamm_transport::OtherCluster;
use klamm_types::{ClusterId, ErrorCode, NodeId, Uuid};
use openraft::async_runtime::watch::WatchReceiver;
use tonic::service::Routes;

use crate::config::ControllerConfig;
use crate::node::{CALLS_MAX, Node, Queues, first};
use crate::quorum::describe::{DescribeError, QuorumDescription, describe};
use crate::quorum::handover::hand_over;
use crate::quorum::voters::VoterChange;
use crate::quorum::{bootstrap, election, fork, maintenance, recall, timers};
use crate::service::{controller_server, members_change, quorum_server};
use crate::shell::Shell;
use crate::store::identity::Ages;
use crate::store::{self, Owner, StoreError};
use crate::system::blocking;

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a shutdown waits for calls into Raft that have begun. Other members call often, and openraft reports a call
/// that it can't answer as an error.
const CALLS_TIMEOUT: Duration = Duration::from_secs(1);

/// A running controller. Clones are handles on the same one.
#[derive(Clone)]
pub struct Controller {
    pub(crate) node: Arc<Node>,
}

/// Why a controller does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("opening the quorum's store")]
    Store(#[from] StoreError),
    #[error("the quorum's store and this node belong to different clusters")]
    OtherCluster(#[from] OtherCluster),
    #[error("opening the quorum's store: the worker thread exited")]
    Thread(#[source] std::io::Error),
}

impl Controller {
    /// Opens the store, then founds, joins or rejoins the quorum in the background. Add [`Controller::services`] to the
    /// node's gRPC server at once, because the other controllers call this node.
    ///
    /// All tasks run on the runtime that this is called on; give the controller a runtime of its own.
    pub fn start(config: ControllerConfig) -> BoxFuture<'static, Result<Controller, StartError>> {
        start(config).boxed()
    }

    /// The services to add to the node's gRPC server. Every node also needs [`klamm_transport::IdentityService`].
    pub fn services(&self) -> Routes {
        Routes::new(controller_server(self.node.clone())).add_service(quorum_server(self.node.clone()))
    }

    /// The quorum as its leader sees it, or as this node sees it if no leader answers.
    pub fn describe_quorum(&self) -> BoxFuture<'_, Result<QuorumDescription, DescribeError>> {
        describe(&self.node).boxed()
    }

    /// Adds or removes a voter, through the leader.
    pub fn change_voters(&self, change: VoterChange) -> BoxFuture<'_, Result<(), VoterChangeError>> {
        members_change(&self.node, change).boxed()
    }

    /// The metadata up to the last entry that this node has applied.
    pub fn image(&self) -> Image {
        self.node.feed.image()
    }

    /// The metadata up to a committed entry, if this node has applied exactly that much. Waits up to `wait_max` if only
    /// that entry is missing.
    pub async fn image_at(&self, index: u64, term: u64, wait_max: Duration) -> Option<Image> {
        if !wait_max.is_zero() {
            let mut applied = self.node.feed.watch();
            let _ = tokio::time::timeout(wait_max, applied.wait_for(|applied| applied + 1 != index)).await;
        }
        self.node.feed.image_at(index, term)
    }

    /// Whether this node acts as the active controller.
    pub fn is_active(&self) -> bool {
        self.node.acting.borrow().is_some()
    }

    /// Whether this node has yet to join the quorum, or to take back the vote of a store that it has lost.
    pub fn is_joining(&self) -> bool {
        let Some(running) = self.node.running() else {
            return true;
        };
        let membership = running.raft.server_metrics().borrow_watched().membership_config.clone();
        let is_own = |id| {
            membership
                .get_node(&id)
                .is_some_and(|member| member.node_id == self.node.node_id())
        };
        membership.voter_ids().next().is_none() || membership.voter_ids().any(|id| id != running.raft_id && is_own(id))
    }

    /// Whether this node has started with an old copy of its store. Waits for the first answer of another controller.
    pub fn had_outdated_store(&self) -> impl Future<Output = bool> + Send + use<> {
        first(self.node.was_outdated.subscribe())
    }

    /// Waits while the quorum seems to have lost an entry that this node's store knows to be committed. If that is
    /// confirmed, the controller fails, and the wait never ends.
    pub async fn wait_while_forked(&self) {
        // The node holds the sender.
        drop(self.node.may_have_forked.subscribe().wait_for(|forked| !forked).await);
    }

    /// The state of plans and self-healing; `None` unless this node is the active controller.
    pub fn plan_gauges(&self) -> Option<klamm_planner::Gauges> {
        self.is_active().then(|| *self.node.plans.gauges.lock())
    }

    /// The active controller, as far as this node knows.
    pub fn active(&self) -> Option<NodeId> {
        self.node.running()?.leader().map(|(_, member)| member.node_id)
    }

    /// Waits until this node is in a quorum that has a leader.
    pub async fn wait_for_leader(&self) -> (ClusterId, NodeId) {
        let running = self.node.wait_running().await;
        let mut metrics = running.raft.server_metrics();
        loop {
            if let Some((_, member)) = running.leader() {
                return (running.cluster_id, member.node_id);
            }
            if metrics.changed().await.is_err() {
                // Raft has stopped; the node's failure has the reason.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Completes when the controller has failed permanently, and returns the reason. The process should then exit.
    pub fn failed(&self) -> impl Future<Output = String> + Send + use<> {
        first(self.node.failure.subscribe())
    }

    /// Shuts down in order: hands over the leadership, sends a goodbye to the controllers that watch this one, stops
    /// Raft.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        shutdown(&self.node).boxed()
    }
}

/// Why the voters were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("changing the voters of the quorum: {code}, {message}")]
pub struct VoterChangeError {
    pub code: ErrorCode,
    pub message: String,
}

async fn start(config: ControllerConfig) -> Result<Controller, StartError> {
    let owner = Owner {
        node_id: config.identity.node_id(),
        cluster_id: config.identity.cluster_id(),
        fresh_store_id: Uuid::from_u128(crate::system::random_number()),
    };
    let folder = config.folder.clone();
    let work = move || -> Result<_, StoreError> { Ok((store::open(&folder, &owner)?, Ages::read(&folder)?)) };
    let opened = blocking(move || Ok(work())).await;
    let (opened, ages) = opened.map_err(StartError::Thread)??;
    if let Some(damage) = &opened.damage {
        tracing::error!(
            damage,
            "the quorum's store was lost; this node will rejoin with an empty store"
        );
    }
    if let Some(cluster_id) = opened.identity.cluster_id {
        config.identity.agree(cluster_id)?;
    }
    let (node, queues) = Node::new(config, opened, ages);
    tokio::spawn(run(node.clone(), queues));
    Ok(Controller { node })
}

async fn shutdown(node: &Node) {
    let running = node.running();
    if let Some(running) = &running
        && running.leadership().is_some()
    {
        hand_over(running, &node.feed.image()).await;
    }
    node.stopping.send_replace(true);
    let Some(running) = running else { return };
    let _all_calls = tokio::time::timeout(CALLS_TIMEOUT, running.calls.acquire_many(CALLS_MAX)).await;
    running.calls.close();
    let ended = tokio::time::timeout(SHUTDOWN_TIMEOUT, running.raft.shutdown()).await;
    if ended.is_err() {
        tracing::warn!("Raft did not stop in time");
    }
}

async fn run(node: Arc<Node>, queues: Queues) {
    bootstrap::run(node.clone()).await;
    let running = tokio::select! {
        running = node.wait_running() => running,
        () = node.stopped() => return,
    };
    tokio::spawn(election::run(node.clone(), running.clone(), queues.hints));
    tokio::spawn(timers::run(node.clone(), running.clone()));
    tokio::spawn(crate::plans::run(node.clone(), running.clone()));
    tokio::spawn(recall::run(node.clone(), running.clone()));
    tokio::spawn(fork::sync_commits(node.clone()));
    tokio::spawn(maintenance::run(node.clone(), running.clone()));
    if let Err(error) = Shell::new(node.clone(), running).run(queues.inputs).await {
        let cause = std::error::Error::source(&error)
            .map(|cause| format!(": {cause}"))
            .unwrap_or_default();
        node.fail(format!("{error}{cause}"));
    }
}
