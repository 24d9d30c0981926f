//! Starts a node, part by part.

mod broker;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use klamm_broker::controllers::Controllers;
use klamm_broker::coordinator::Started;
use klamm_broker::grpc::kafka::FrontEnd;
use klamm_broker::grpc::{self, NodeTls};
use klamm_broker::partitions::{Partitions, PartitionsConfig, RecoveryReports};
use klamm_broker::published_image::PublishedImage;
use klamm_broker::services::data_routes;
use klamm_broker::space::{self, Space};
use klamm_broker::tier::Tier;
use klamm_bucket::Buckets;
use klamm_controller::{Controller, ControllerClient, ControllerConfig, Timing};
use klamm_log::RealDisk;
use klamm_metadata::feature::{self, METADATA_LEVEL_MAX};
use klamm_os::hang_up::close_first;
use klamm_replication::Limits;
use klamm_trace::Tracer;
use klamm_transport::{IdentityService, NodeIdentity};
use klamm_types::{BrokerEpoch, Incarnation, NodeId};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tonic::service::Routes;

use super::clocks::Clocks;
use super::copy::MetadataCopy;
use super::images;
use super::inside::Inside;
use super::quorum_port::QuorumPort;
use super::reachability::Reachability;
use super::setup::{Progress, Setup};
use super::shared_metrics::MetricsService;
use super::{AdvertisedListener, Clients, ClusterName, Node, Runtimes, StartError};
use crate::config::{NodeConfig, Role};
use crate::lifecycle::directories::DataDirectories;
use crate::lifecycle::foreign::check_standalone;

/// What a broker is built from.
struct Parts {
    controller: Option<Controller>,
    client: ControllerClient,
    controllers: Arc<dyn Controllers>,
    published: PublishedImage,
    /// Gets the broker's coordinators, for requests of other brokers.
    coordinators: Started,
}

/// What all parts of a starting node need.
struct Starting {
    first_level: u32,
    config: NodeConfig,
    listeners: Vec<AdvertisedListener>,
    runtimes: Runtimes,
    identity: NodeIdentity,
    cluster_name: Option<String>,
    /// Whether a broker was registered in an earlier run, according to the data directory.
    was_registered: bool,
    boot_id: String,
    failure: watch::Sender<Option<String>>,
    tracer: Tracer,
    tls: NodeTls,
    reachability: Arc<Reachability>,
    clocks: Arc<Clocks>,
    buckets: Buckets,
}

impl Node {
    /// Starts a node. Returns when it works, which may be before it has been registered. Call it on the control
    /// runtime.
    ///
    /// Boxed, so that the parts of a node are compiled in this crate, not again in the one that polls this.
    pub fn start(
        config: NodeConfig,
        listeners: Vec<AdvertisedListener>,
        runtimes: Runtimes,
    ) -> BoxFuture<'static, Result<Node, StartError>> {
        Node::start_at(METADATA_LEVEL_MAX, config, listeners, runtimes)
    }

    /// For tests of upgrades: like `start`, but a new quorum is founded at this metadata level.
    pub fn start_at(
        first_level: u32,
        config: NodeConfig,
        listeners: Vec<AdvertisedListener>,
        runtimes: Runtimes,
    ) -> BoxFuture<'static, Result<Node, StartError>> {
        start(first_level, config, listeners, runtimes).boxed()
    }
}

async fn start(
    first_level: u32,
    mut config: NodeConfig,
    listeners: Vec<AdvertisedListener>,
    runtimes: Runtimes,
) -> Result<Node, StartError> {
    let (failure, failed) = watch::channel(None);
    let id = NodeId(config.node_id);
    let boot_id = klamm_os::machine::boot_id();
    let mut directories = config.open_directories(&boot_id).await?;
    if config.standalone {
        check_standalone(&config.data_dir, id).await?;
    }
    if let Ok(cluster) = config.cluster_id.parse::<ClusterName>() {
        directories.join(cluster).await?;
    }
    let directory = &directories.first;
    if let (Some(name), Some(id)) = (&directory.cluster_name, directory.cluster) {
        tracing::info!("the cluster id is {name}; messages between nodes call it {id}");
    }
    let identity = NodeIdentity::new(id, Incarnation::from_u128(rand::random()), directory.cluster);
    let grpc = TcpListener::bind(&config.grpc_bind).await;
    // A killed node is fenced when this port refuses the controller's probe.
    let grpc = grpc.and_then(|listener| TcpListener::from_std(close_first(listener.into_std()?)));
    let grpc = grpc.map_err(|source| StartError::Bind {
        address: config.grpc_bind.clone(),
        source,
    })?;
    let tls = NodeTls::open(config.grpc_tls, config.grpc_tls_files())?;
    let starting = Starting {
        first_level,
        buckets: config.broker_buckets()?,
        tracer: tracer(&config, &runtimes.control)?,
        reachability: Reachability::new(&config, identity.clone(), tls.dialer()),
        clocks: Clocks::new(&config, tls.dialer()),
        tls,
        config,
        listeners,
        runtimes,
        identity,
        cluster_name: directory.cluster_name.clone(),
        was_registered: directories.online().any(|one| one.stored_epoch != BrokerEpoch::NONE),
        boot_id,
        failure,
    };
    let node = starting.assemble(id, directories, grpc, failed).await?;
    tokio::spawn(Arc::clone(&node.reachability).track_peers(node.published.clone(), node.stop_grpc.subscribe()));
    Ok(node)
}

fn tracer(config: &NodeConfig, runtime: &Handle) -> Result<Tracer, klamm_trace::StartError> {
    if config.otlp_endpoint.is_empty() {
        return Ok(Tracer::off());
    }
    let traced = klamm_trace::Config {
        endpoint: config.otlp_endpoint.clone(),
        ratio: config.otlp_sampling_ratio.as_f64(),
        node_id: config.node_id,
        version: env!("CARGO_PKG_VERSION"),
    };
    Tracer::start(&traced, runtime)
}

impl Starting {
    async fn assemble(
        self,
        id: NodeId,
        mut directories: DataDirectories,
        grpc: TcpListener,
        failure: watch::Receiver<Option<String>>,
    ) -> Result<Node, StartError> {
        let directory_id = directories.first.id;
        let opened = if self.config.has_role(Role::Broker) {
            Some(self.open_partitions(&mut directories).await?)
        } else {
            None
        };
        // Before the controller's store is opened: on a full disk, the store may need the space of the reserve.
        let space = opened.is_none().then(|| self.watch_disk()).transpose()?;
        let controller = self.start_controller().await?;
        let (stop_grpc, stopping) = watch::channel(false);
        let (coordinators, front_end) = (Started::default(), FrontEnd::default());
        let partitions = opened.as_ref().map(|(partitions, _)| partitions);
        let shared_metrics = MetricsService::new(id, partitions.cloned());
        let services = grpc::Services {
            open: Routes::new(IdentityService::server(self.identity.clone(), feature::supported())),
            control: self.control_services(controller.as_ref(), &shared_metrics),
            data: partitions.map(|partitions| data_routes(partitions, coordinators.clone())),
            kafka: front_end.clone(),
            pending_connections_max: self.config.budgets().pending_connections,
            data_threads: self.runtimes.data.clone(),
            tls: self.tls.clone(),
        };
        tokio::spawn(grpc::serve(grpc, services, stopping));
        let client = self.controller_client()?;
        let controllers: Arc<dyn Controllers> = Arc::new(QuorumPort(client.clone()));
        let following = images::start(&client, partitions.cloned(), controller.clone());
        self.watch_for_failure(following.ended, controller.as_ref());
        let parts = Parts {
            controller: controller.clone(),
            client: client.clone(),
            controllers: controllers.clone(),
            published: following.published.clone(),
            coordinators,
        };
        tokio::spawn(Arc::clone(&self.clocks).run(client, parts.published.clone(), stop_grpc.subscribe()));
        let (copy, setup) = (self.keep_copy(&following.published), self.set_up(&parts));
        let broker = opened.map(|(partitions, report)| self.start_broker(partitions, &report, directories, parts));
        Ok(Node {
            id,
            directory: directory_id,
            controllers,
            controller,
            broker,
            published: following.published,
            committed: following.committed,
            failure,
            setup,
            clients: watch::Sender::new(Clients::Served),
            data_threads: self.runtimes.data.clone(),
            budgets: self.config.budgets(),
            stop_grpc,
            copy,
            space,
            buckets: self.buckets,
            tracer: self.tracer,
            inside: Inside::new(front_end, self.tls.dialer(), &self.config.roles),
            tls: self.tls,
            reachability: self.reachability,
            clocks: self.clocks,
            shared_metrics,
        })
    }

    async fn start_controller(&self) -> Result<Option<Controller>, StartError> {
        if !self.config.has_role(Role::Controller) {
            return Ok(None);
        }
        Ok(Some(Controller::start(self.controller_config()).await?))
    }

    fn controller_client(&self) -> Result<ControllerClient, StartError> {
        let client = ControllerClient::new(self.controller_addresses(), self.identity.clone(), self.tls.dialer());
        let client = client.map_err(|error| StartError::Address(error.to_string()))?;
        client.store_voters_in(self.quorum_folder());
        Ok(client)
    }

    fn set_up(&self, parts: &Parts) -> watch::Receiver<Progress> {
        let (progress, watched) = watch::channel(Progress::Applying);
        let setup = Setup {
            config: self.config.clone(),
            cluster_name: self.cluster_name.clone(),
            incarnation: self.identity.incarnation(),
            controllers: parts.controllers.clone(),
            published: parts.published.clone(),
            progress,
        };
        let failure = self.failure.clone();
        tokio::spawn(async move {
            if let Err(error) = setup.run().await {
                failure.send_replace(Some(error.to_string()));
            }
        });
        watched
    }

    fn control_services(&self, controller: Option<&Controller>, metrics: &MetricsService) -> Routes {
        let routes = controller.map_or_else(Routes::default, Controller::services);
        let routes = routes.add_service(IdentityService::server(self.identity.clone(), feature::supported()));
        let routes = routes.add_service(self.reachability.server());
        routes.add_service(metrics.server())
    }

    /// Records the start of this run, then recovers every log on a thread that may block.
    async fn open_partitions(
        &self,
        directories: &mut DataDirectories,
    ) -> Result<(Partitions, RecoveryReports), StartError> {
        let boot_id = self.boot_id.clone();
        directories.update(move |one| one.mark_running(&boot_id)).await?;
        let budgets = self.config.budgets();
        let config = PartitionsConfig {
            node: NodeId(self.config.node_id),
            directory_hang_timeout: Duration::from_millis(self.config.data_dir_hang_timeout_ms),
            flush_threads: budgets.flush_threads,
            journal_bytes: self.config.journal_bytes,
            journal_dir: self.config.journal_dir.clone(),
            redirects_consumers: self.config.replica_selector_class.is_some(),
            slow_request: Duration::from_millis(self.config.slow_request_ms),
            catch_up_disk_percent: self.config.catch_up_disk_percent,
            catch_up_bytes_per_second: self.config.catch_up_bytes_per_second_max,
            scrub: klamm_broker::partitions::ScrubConfig {
                bytes_per_second: self.config.scrub_bytes_per_second,
                interval: Duration::from_millis(self.config.scrub_interval_ms),
            },
            compaction_bytes_per_second: self.config.compaction_bytes_per_second_max,
            background_threads: budgets.background_threads,
            inbox_bytes_max: budgets.queue_bytes,
            replica_bytes_max: budgets.replica_bytes,
            tail_bytes_max: self.config.tail_bytes_per_partition,
            tails_bytes_max: budgets.tail_bytes,
            capacity: budgets.partitions,
            checkpoint_interval: Duration::from_millis(self.config.checkpoint_interval_ms),
            retention_interval: Duration::from_millis(self.config.retention_check_interval_ms),
            space: self.config.space_config(),
            limits: Limits::default(),
            control_runtime: self.runtimes.control.clone(),
            data_threads: self.runtimes.data.clone(),
            dialer: self.tls.dialer(),
            wall_clock: self.clocks.wall.clone(),
            tier: Tier::new(
                self.config.tier_config(),
                self.buckets.clone(),
                self.clocks.wall.clone(),
            )
            .map_err(StartError::BucketThreads)?,
        };
        let online = directories.for_partitions(budgets.log_files);
        let offline = directories.offline.clone();
        let started = move || Partitions::start(config, &online, offline);
        let started = tokio::task::spawn_blocking(started).await;
        Ok(started.map_err(StartError::Thread)??)
    }

    /// Watches the disk of a controller without a broker beside it. Otherwise, the broker's partitions do this.
    fn watch_disk(&self) -> Result<Arc<Space>, StartError> {
        let space = Space::open(Arc::new(RealDisk), &self.config.data_dir, self.config.space_config());
        let space = Arc::new(space.map_err(StartError::Space)?);
        space::keep(&space).map_err(StartError::Space)?;
        self.reachability.report_disk(&space);
        Ok(space)
    }

    fn controller_addresses(&self) -> BTreeMap<NodeId, String> {
        self.config
            .controllers
            .iter()
            .map(|address| (address.node, address.authority()))
            .collect()
    }

    fn keep_copy(&self, published: &PublishedImage) -> Option<MetadataCopy> {
        let copy = MetadataCopy::new(&self.config, &self.quorum_folder(), published.clone())?;
        tokio::spawn(copy.clone().keep());
        Some(copy)
    }

    fn quorum_folder(&self) -> PathBuf {
        self.config.data_dir.join("quorum")
    }

    fn controller_config(&self) -> ControllerConfig {
        ControllerConfig {
            identity: self.identity.clone(),
            folder: self.quorum_folder(),
            voters: self.controller_addresses(),
            own_address: self.config.grpc_address(),
            was_registered: self.was_registered,
            wall_clock: self.clocks.wall.clone(),
            timing: Timing::with_leader_timeout(Duration::from_millis(self.config.controller_quorum_fetch_timeout_ms)),
            settings: klamm_metadata::core::Settings {
                first_level: self.first_level,
                ..Default::default()
            },
            tracer: self.tracer.clone(),
            dialer: self.tls.dialer(),
        }
    }

    fn watch_for_failure(&self, ended: oneshot::Receiver<String>, controller: Option<&Controller>) {
        let failure = self.failure.clone();
        tokio::spawn(async move {
            if let Ok(reason) = ended.await {
                failure.send_replace(Some(reason));
            }
        });
        if let Some(controller) = controller {
            let (failure, failed) = (self.failure.clone(), controller.failed());
            tokio::spawn(async move {
                let reason = failed.await;
                failure.send_replace(Some(format!("the controller: {reason}")));
            });
        }
    }
}
