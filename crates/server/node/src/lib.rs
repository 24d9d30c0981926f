//! One node: its controller, its broker and its gRPC port, from opening the data directory to a clean stop.
//!
//! ```text
//!   open directory ─► recover partitions ─► gRPC up ─► controller ─► follow metadata ─► register ─► session ─► serve
//!   hand over leaders ─► (front end stops) ─► close logs ─► goodbye ─► mark clean ─► controller down ─► gRPC down
//! ```
//! This file only puts the parts together and orders their steps.
//!
//! The methods that start and stop a node return boxed futures. The body of an `async fn` is compiled in each crate
//! that awaits it, at that crate's optimisation level.

mod backend;
mod backup;
pub mod binary;
mod clocks;
mod cluster_name;
pub mod config;
mod controller_requests;
mod copy;
mod described;
mod directory_reports;
mod disk_reports;
mod doubts;
mod group_lag;
mod health;
mod images;
mod inside;
mod latencies;
pub mod lifecycle;
pub mod machine;
mod membership;
mod metrics;
pub mod programs;
mod quorum;
mod quorum_port;
mod reachability;
mod recovered;
mod set_aside;
mod setup;
mod share_group_metrics;
mod shared_metrics;
mod start;
mod start_error;
mod state_memory;
mod status;
mod storage_metrics;
mod suspects;
mod validation_gaps;
pub mod violations;
pub mod why;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_broker::backend::Backend;
use klamm_broker::controllers::Controllers;
use klamm_broker::data_threads::DataThreads;
use klamm_broker::grpc::NodeTls;
use klamm_broker::mirror_port::MirrorPort;
use klamm_broker::partitions::{Partitions, Stopped};
use klamm_broker::published_image::PublishedImage;
use klamm_broker::space::Space;
use klamm_bucket::Buckets;
use klamm_controller::Controller;
use klamm_metadata::Image;
use klamm_metadata_records::requests::ControlledShutdownRequest;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_trace::Tracer;
use klamm_types::{BrokerEpoch, DirectoryId, NodeId};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

pub use cluster_name::{BadClusterName, ClusterName};
pub use health::{Clients, REMOVED_REASON};
pub use membership::{MembershipError, Standing};
pub use metrics::definitions as metric_definitions;
pub use shared_metrics::{MetricsText, NoMetrics};
pub use start_error::StartError;
pub use status::{PartitionView, Status};

use crate::lifecycle::directories::DataDirectories;
use crate::lifecycle::directory::DirectoryError;
use copy::MetadataCopy;

/// A listener as it is advertised to clients. An empty host stands for the address at which a client connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdvertisedListener {
    pub name: String,
    pub host: String,
    pub port: u16,
}

/// The runtimes for a node's tasks. Work that keeps the cluster together never waits behind data.
#[derive(Clone, Debug)]
pub struct Runtimes {
    pub control: Handle,
    pub data: DataThreads,
}

/// Why a node did not stop cleanly. The next start treats the run as one that died.
#[derive(Debug, thiserror::Error)]
pub enum StopError {
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error("closing the logs: {0}")]
    Logs(String),
    #[error("the broker was no longer registered")]
    NoMembership,
}

/// A running node.
pub struct Node {
    id: NodeId,
    directory: DirectoryId,
    controllers: Arc<dyn Controllers>,
    controller: Option<Controller>,
    broker: Option<Broker>,
    published: PublishedImage,
    committed: watch::Receiver<u64>,
    failure: watch::Receiver<Option<String>>,
    setup: watch::Receiver<setup::Progress>,
    clients: watch::Sender<Clients>,
    data_threads: DataThreads,
    budgets: machine::Budgets,
    stop_grpc: watch::Sender<bool>,
    /// Set on a sole controller, and on a node without the controller role.
    copy: Option<MetadataCopy>,
    /// Set on a node without the broker role; partitions have their own.
    space: Option<Arc<Space>>,
    buckets: Buckets,
    tracer: Tracer,
    tls: NodeTls,
    inside: inside::Inside,
    clocks: Arc<clocks::Clocks>,
    reachability: Arc<reachability::Reachability>,
    shared_metrics: shared_metrics::MetricsService,
}

/// The additional parts of a node with the broker role.
struct Broker {
    partitions: Partitions,
    backend: Arc<backend::NodeBackend>,
    epoch: watch::Receiver<BrokerEpoch>,
    standing: watch::Receiver<Standing>,
    goodbye: parking_lot::Mutex<Option<oneshot::Sender<oneshot::Sender<DataDirectories>>>>,
}

/// How long moving the leaders may take at a clean stop.
const HAND_OVER_MAX: Duration = Duration::from_secs(10);
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
const HAND_OVER_PAUSE: Duration = Duration::from_millis(100);
const GOODBYE_MAX: Duration = Duration::from_secs(3);

impl Node {
    pub fn budgets(&self) -> &machine::Budgets {
        &self.budgets
    }

    /// The interface for a front end; `None` without the broker role.
    pub fn backend(&self) -> Option<Arc<dyn Backend>> {
        self.broker
            .as_ref()
            .map(|broker| broker.backend.clone() as Arc<dyn Backend>)
    }

    /// The interface for a mirror; `None` without the broker role.
    pub fn mirror_port(&self) -> Option<MirrorPort> {
        let backend = &self.broker.as_ref()?.backend;
        Some(MirrorPort::new(backend.partitions.clone(), backend.clone()))
    }

    /// This node's bucket, and the way to open others.
    pub fn buckets(&self) -> &Buckets {
        &self.buckets
    }

    /// The metadata that this node has published. On a broker it is that of [`Node::backend`].
    pub fn image(&self) -> Arc<Image> {
        self.published.image()
    }

    /// Changes whenever [`Node::image`] does.
    pub fn image_changes(&self) -> tokio::sync::watch::Receiver<u64> {
        self.published.watch()
    }

    /// Records whether the program accepts clients, for readiness. Until the first call, it counts as accepting them.
    pub fn set_clients(&self, clients: Clients) {
        self.clients.send_replace(clients);
    }

    /// Waits until the metadata published here contains this start of the broker, and so everything that was decided
    /// before it: a front end that answered earlier would deny topics that exist. That includes this node's defaults and
    /// initial items. Needs an active controller.
    pub async fn knows_of_this_start(&self) {
        let Some(broker) = &self.broker else { return };
        let mut setup = self.setup.clone();
        if setup
            .wait_for(|progress| *progress == setup::Progress::Done)
            .await
            .is_err()
        {
            // The node has failed, which is reported elsewhere.
            std::future::pending::<()>().await;
        }
        let (mut published, mut standing) = (self.published.watch(), broker.standing.clone());
        loop {
            published.borrow_and_update();
            let epoch = standing.borrow_and_update().epoch;
            if epoch.is_some() && self.published.image().broker(self.id).map(|me| me.epoch) == epoch {
                return;
            }
            let changed = tokio::select! {
                changed = published.changed() => changed,
                changed = standing.changed() => changed,
            };
            if changed.is_err() {
                // The node is ending, which is reported elsewhere.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Resolves with the reason when the node cannot continue.
    pub async fn failed(&self) -> String {
        let mut failure = self.failure.clone();
        match failure.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            Err(_) => std::future::pending().await,
        }
    }

    /// Asks the controller to move this broker's leaderships to other brokers, and waits until the metadata here shows
    /// it. Gives up after a while, so that partitions that no other broker can lead do not hold up a stop.
    pub fn hand_over(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.set_clients(Clients::NoMore);
            let Some(broker) = &self.broker else { return };
            let moved = tokio::time::timeout(HAND_OVER_MAX, self.move_leaders(broker)).await;
            if moved.is_err() {
                tracing::warn!("leaders had not moved after {HAND_OVER_MAX:?}; stopping anyway");
            }
        })
    }

    async fn move_leaders(&self, broker: &Broker) {
        loop {
            let request = ControlledShutdownRequest {
                broker: self.id.0,
                broker_epoch: broker.epoch.borrow().0,
            };
            let outcome = self
                .controllers
                .submit(Request::ControlledShutdown(request), HAND_OVER_TIMEOUT)
                .await;
            match outcome.map(|decided| (decided.reply, decided.applied_index)) {
                Ok((Reply::ControlledShutdown(reply), index)) if reply.error_code == 0 => {
                    self.published.wait_for(index).await;
                    if reply.still_needed == 0 && (reply.still_led.is_empty() || !self.has_possible_successor()) {
                        return;
                    }
                }
                Ok((other, _)) => {
                    tracing::info!(?other, "the controller did not move this broker's leaders");
                    return;
                }
                Err(error) => tracing::info!(%error, "asking the controller to move this broker's leaders failed"),
            }
            tokio::time::sleep(HAND_OVER_PAUSE).await;
        }
    }

    /// Whether a partition that this broker still leads has a live replica that could catch up and take over.
    fn has_possible_successor(&self) -> bool {
        let image = self.published.image();
        let led = image.partitions().filter(|(_, _, state)| state.leader == Some(self.id));
        led.flat_map(|(_, _, state)| &state.replicas)
            .any(|&other| other != self.id && image.may_lead(other))
    }

    /// Closes everything in order. The front end must be stopped first.
    pub fn stop(&self) -> BoxFuture<'_, Result<(), StopError>> {
        Box::pin(async move {
            let closed = match &self.broker {
                Some(broker) => close(broker).await,
                None => Ok(()),
            };
            if let Some(controller) = &self.controller {
                controller.shutdown().await;
            }
            if let Some(copy) = &self.copy {
                copy.write().await;
            }
            self.stop_grpc.send_replace(true);
            closed
        })
    }
}

async fn close(broker: &Broker) -> Result<(), StopError> {
    broker.backend.coordinators.stop();
    let partitions = broker.partitions.clone();
    let stopped = tokio::task::spawn_blocking(move || partitions.stop()).await;
    let logs = match stopped {
        Ok(Stopped::Clean) => Ok(()),
        Ok(Stopped::Unclean) => Err(StopError::Logs("not every log could be closed".to_owned())),
        Err(error) => Err(StopError::Logs(error.to_string())),
    };
    let request = broker.goodbye.lock().take();
    let (answer, answered) = oneshot::channel();
    let asked = request.is_some_and(|request| request.send(answer).is_ok());
    if !asked {
        return Err(StopError::NoMembership);
    }
    let directories = tokio::time::timeout(GOODBYE_MAX, answered).await;
    let mut directories = directories.ok().and_then(Result::ok).ok_or(StopError::NoMembership)?;
    directories.drop_failed(broker.partitions.directories());
    let ids = directories.online().map(|directory| directory.id);
    let clean: Vec<_> = ids.filter(|&id| broker.partitions.is_closed_cleanly(id)).collect();
    let marked = directories.update(move |one| {
        if clean.contains(&one.id) {
            one.mark_clean()
        } else {
            Ok(())
        }
    });
    marked.await?;
    logs
}

#[cfg(test)]
mod test_image;
