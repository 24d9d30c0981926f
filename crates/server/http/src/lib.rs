//! A node's HTTP interface: health, status and metrics, which are read-only, and the web console, the schema registry and
//! the REST Proxy routes. `security` authenticates and authorizes requests.
//!
//! It answers as soon as the process starts: a node that recovers its logs for an hour is alive, but not ready.

mod body;
mod clients;
mod connections;
mod limits;
pub mod metrics;
mod names;
mod permits;
mod produce;
mod recent;
mod refusal;
mod routes;
mod schemas;
mod security;
mod why;

use axum::extract::{FromRequestParts, Path, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router, middleware};
use futures_util::future::BoxFuture;
use klamm_node::config::NodeConfig;
use klamm_node::machine::Budgets;
use klamm_node::{NoMetrics, Node, Status};
use klamm_security::Certificates;
use klamm_types::NodeId;
use std::sync::{Arc, OnceLock};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

use clients::{Clients, Usage};
use connections::Port;
pub use klamm_rest::STACK_BYTES as PRODUCE_STACK_BYTES;
use limits::{blocking, limited};
pub use names::is_of_other_site;
use produce::Producing;
pub use routes::protect;
pub use security::Security;

const STARTING: &str = "the node is starting: it is opening its data directory and checking its logs\n";

/// The shared state of all requests.
#[derive(Clone, Default)]
pub struct Served {
    /// Set once the node has started.
    pub node: Arc<OnceLock<Arc<Node>>>,
    /// `None` without the broker role.
    pub front_end: Option<Arc<klamm_kafka::Metrics>>,
    pub mirrors: klamm_mirror::Progress,
    /// The certificates of the Kafka listeners, for the expiry metric.
    pub listener_certificates: Vec<Arc<Certificates>>,
    pub security: Arc<Security>,
    /// The thread of the console and the registry, which may be busy for seconds. `None`: the threads that answer everything
    /// else.
    pub console_thread: Option<Handle>,
    /// The same for the REST Proxy routes. Its threads need [`PRODUCE_STACK_BYTES`].
    pub produce_thread: Option<Handle>,
    pub produce_metrics: Arc<klamm_rest::metrics::Metrics>,
    /// `None`: the budgets of a node with default settings.
    pub budgets: Option<Budgets>,
}

impl Served {
    fn budgets(&self) -> Budgets {
        self.budgets.unwrap_or_else(|| NodeConfig::default().budgets())
    }

    /// The node has started: requests about it are answered from now on, and other nodes get its metrics.
    pub fn set_node(&self, node: &Arc<Node>) {
        let _ = self.node.set(Arc::clone(node));
        // The node must not keep itself alive.
        let weak = Arc::downgrade(node);
        let served = Served {
            node: Arc::default(),
            ..self.clone()
        };
        node.share_metrics(Box::new(move || {
            let (node, served) = (weak.upgrade(), served.clone());
            Box::pin(async move { metrics_text(&*node?, &served).await.ok() })
        }));
    }
}

/// Extracts the node for handlers that need it. Until it has started, requests get 503.
struct Started(Arc<Node>);

impl FromRequestParts<Served> for Started {
    type Rejection = (StatusCode, &'static str);

    async fn from_request_parts(_: &mut Parts, served: &Served) -> Result<Started, Self::Rejection> {
        let node = served.node.get().cloned();
        node.map(Started).ok_or((StatusCode::SERVICE_UNAVAILABLE, STARTING))
    }
}

/// Answers requests; does not return. `answering`: the threads that do so, while connections and TLS are the work of the
/// runtime that polls this.
pub fn serve(listener: TcpListener, served: Served, answering: Handle) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let security = Arc::clone(&served.security);
        let budgets = served.budgets();
        let limited = |route| limited(route, budgets.http_response_bytes);
        let console_thread = served.console_thread.as_ref().unwrap_or(&answering);
        let clients = Clients::new(Arc::clone(&served.node), console_thread, Usage::console());
        let registry = schemas::registry(&served, &clients);
        let _supplying =
            AbortOnDropHandle::new(console_thread.spawn(schemas::supply_broker(served.clone(), Arc::clone(&registry))));
        let producing = Producing::new(
            &served,
            Arc::clone(&registry),
            served.produce_thread.as_ref().unwrap_or(&answering),
        );
        let console_and_registry = routes::router(&served, console_thread, &clients, registry);
        let routes = Router::new()
            .route("/healthz", get(healthz))
            .route("/readyz", get(readyz))
            .route("/available", get(available))
            .route("/in-sync", get(in_sync))
            .route("/status", limited(get(status)))
            .route("/metrics", limited(get(scrape)))
            .route("/metadata/backup", limited(get(backup)))
            .route("/cluster/programs", limited(get(programs)))
            .route("/cluster/metrics/{node}", limited(get(scrape_other)))
            .route("/why/topic", limited(get(why::topic)))
            .route("/why/partition", limited(get(why::partition)))
            .route("/why/cluster", limited(get(why::cluster)))
            .route("/why/group", limited(get(why::group)))
            .route("/why/violations", limited(get(why::violations)))
            .layer(middleware::from_fn_with_state(served.clone(), security::guard))
            .with_state(served);
        // In this order, paths that don't exist are those of the node.
        let routes = console_and_registry.merge(routes);
        Port::new(routes, answering, producing, &security, &budgets)
            .serve(listener)
            .await;
    })
}

/// Whether the process works; if not, a restart may help.
async fn healthz(State(served): State<Served>) -> (StatusCode, String) {
    match served.node.get() {
        Some(node) => answer(node.unhealthy().await),
        // The node is still starting, and this response shows that the process works.
        None => answer(None),
    }
}

/// Whether the node serves clients, with or without an active controller.
async fn readyz(Started(node): Started) -> (StatusCode, String) {
    answer(node.unready().await)
}

/// Whether it serves clients and none of its replicas is known to be behind, so that a rollout may continue.
async fn available(Started(node): Started) -> (StatusCode, String) {
    answer(node.unavailable().await)
}

/// Whether it serves clients and an active controller has all its replicas in sync, so that another node may be
/// stopped.
async fn in_sync(Started(node): Started) -> (StatusCode, String) {
    answer(node.out_of_sync().await)
}

fn answer(reason: Option<String>) -> (StatusCode, String) {
    match reason {
        None => (StatusCode::OK, "ok\n".to_owned()),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

async fn status(Started(node): Started) -> Json<Status> {
    Json(node.status().await)
}

/// The programs of all nodes, and the metadata levels that they know.
async fn programs(Started(node): Started) -> Response {
    match node.programs().await {
        Some(programs) => Json(programs).into_response(),
        None => (
            StatusCode::SERVICE_UNAVAILABLE,
            "no controller has reported the quorum's members\n",
        )
            .into_response(),
    }
}

/// The metrics for Prometheus.
async fn scrape(State(served): State<Served>, Started(node): Started) -> Response {
    match metrics_text(&node, &served).await {
        Ok(text) => ([(CONTENT_TYPE, metrics::CONTENT_TYPE)], text).into_response(),
        Err(failed) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{failed}\n")).into_response(),
    }
}

/// Those of any broker, for the console.
async fn scrape_other(Started(node): Started, Path(other): Path<i32>) -> Response {
    match node.metrics_of(NodeId(other)).await {
        Ok(text) => ([(CONTENT_TYPE, metrics::CONTENT_TYPE)], text).into_response(),
        Err(error @ NoMetrics::Unknown(_)) => (StatusCode::NOT_FOUND, format!("{error}\n")).into_response(),
        Err(error) => (StatusCode::BAD_GATEWAY, format!("{error}\n")).into_response(),
    }
}

async fn metrics_text(node: &Node, served: &Served) -> Result<String, JoinError> {
    // Limits the memory of samples that wait to be rendered.
    static SCRAPES: Semaphore = Semaphore::const_new(4);
    let _permit = SCRAPES.acquire().await;
    let mut families = node.metrics().await;
    families.extend(served.front_end.iter().flat_map(|front_end| front_end.families()));
    families.extend(klamm_mirror::metrics::families(node, &served.mirrors));
    families.extend(served.produce_metrics.families());
    let mut expiries = node.certificate_expiries();
    for certificates in served.listener_certificates.iter().chain(&served.security.certificates) {
        expiries.extend(certificates.expiries());
    }
    families.extend(metrics::certificate_expiry(expiries));
    // With thousands of partitions, rendering takes long enough to delay Raft's heartbeats on these threads.
    blocking(move || metrics::render(&families)).await
}

/// All metadata as one file. It is read-only, but it reveals all topics, and what is stored of passwords.
async fn backup(Started(node): Started) -> Response {
    let taken = blocking(move || node.backup()).await;
    match taken {
        Ok(Some(bytes)) => ([(CONTENT_TYPE, "application/octet-stream")], bytes).into_response(),
        Ok(None) => (StatusCode::SERVICE_UNAVAILABLE, "this node has no metadata yet\n").into_response(),
        Err(failed) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{failed}\n")).into_response(),
    }
}
