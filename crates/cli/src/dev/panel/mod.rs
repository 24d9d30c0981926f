//! The web console of `klamm dev`: the pages of a node, at an address that lives on when nodes die, and a panel that breaks
//! nodes and shows what becomes of the records.
//!
//! ```text
//!   browser ─┬─ / ─────────────► the pages, served here
//!            ├─ /api/dev ──────► nodes are broken and mended, the load runs
//!   tests ───┼─ /control ──────► the control interface
//!            └─ the rest ──────► a node that lives
//! ```
//! Only this machine reaches it. The panel asks for no token, so a temporary cluster has none.

mod load;
mod passing;

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Context;
use axum::body::{Body, to_bytes};
use axum::extract::{Path, Request, State};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use axum::{Json, Router};
use futures_util::stream;
use klamm_control::{Action, Code, Control, EventKind, SlowNode, Target};
use klamm_http::{is_of_other_site, protect};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::control::{self, Dev, Wait};
use super::layout::Cluster;
use crate::addresses::taken;
use load::{Figures, Load, LoadError};

/// The first port that is tried. Ten ports later come those of the nodes.
const FIRST_PORT: u16 = 7070;
const PORTS: u16 = 10;
/// How often the panel is told how things stand.
const STATE_INTERVAL: Duration = Duration::from_millis(200);
const ACTIONS_MAX: usize = 100;
const SESSION_BYTES_MAX: usize = 64 << 10;
/// A longer list of topics is not sent with the page.
const DATA_BYTES_MAX: usize = 4 << 20;
/// How long the last responses may take when the cluster ends.
const FAREWELL_MAX: Duration = Duration::from_millis(200);

struct Panel {
    dev: Arc<Dev>,
    load: Arc<Load>,
    /// The node that is asked first, as long as it runs.
    favourite: AtomicUsize,
}

#[derive(Clone, Debug, Serialize)]
struct Done {
    /// Milliseconds since 1970.
    at: u64,
    text: String,
}

#[derive(Serialize)]
struct NodeView {
    id: i32,
    state: Value,
    address: String,
}

#[derive(Serialize)]
struct PanelState {
    nodes: Vec<NodeView>,
    load: Figures,
    actions: Vec<Done>,
}

#[derive(Deserialize)]
struct LoadWish {
    running: bool,
}

/// Binds the console's port: this one, or the first free one from 7070 that no node uses.
pub fn bind(port: Option<u16>, cluster: &Cluster) -> anyhow::Result<TcpListener> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    // A node may not have bound its port yet.
    let is_nodes = |port: u16| {
        let mut addresses = cluster
            .nodes
            .iter()
            .flat_map(|node| [&node.kafka, &node.grpc, &node.http]);
        addresses.any(|address| address.ends_with(&format!(":{port}")))
    };
    let bind_any = || -> anyhow::Result<TcpListener> {
        for _ in 0..PORTS {
            let listener = bind(0).context("finding a free port for the console")?;
            if !is_nodes(listener.local_addr()?.port()) {
                return Ok(listener);
            }
        }
        anyhow::bail!("finding a free port for the console: the system offers only the nodes' ports")
    };
    let listener = match port {
        Some(0) => bind_any()?,
        Some(port) => bind(port).map_err(|error| {
            let taken = taken(&format!("127.0.0.1:{port}"));
            anyhow::anyhow!(taken.unwrap_or_else(|| error.to_string())).context("binding --console-port")
        })?,
        None => {
            let ports = (FIRST_PORT..FIRST_PORT + PORTS).filter(|port| !is_nodes(*port));
            let free = ports.filter_map(|port| bind(port).ok()).next();
            free.map_or_else(bind_any, Ok)?
        }
    };
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// The task that serves the console's port.
pub struct Server {
    stop: oneshot::Sender<()>,
    task: JoinHandle<std::io::Result<()>>,
}

impl Server {
    /// Lets the response to `shutdown` reach its client.
    pub async fn stop(self) {
        drop(self.stop);
        let _ = timeout(FAREWELL_MAX, self.task).await;
    }
}

/// Serves the console and the control interface on this runtime.
pub fn serve(listener: TcpListener, dev: Arc<Dev>, runtime: &Handle) -> anyhow::Result<Server> {
    let _entered = runtime.enter();
    let listener = tokio::net::TcpListener::from_std(listener).context("serving the console")?;
    let mut routes = Router::new()
        .route("/", get(page))
        .route(klamm_console::SCRIPT_PATH, get(klamm_console::script))
        .route("/api/session", get(session))
        .route(control::ROUTE, any(control::handle).with_state(dev.clone()));
    if !dev.nodes.setup.is_temporary {
        routes = routes
            .route("/api/dev/state", get(state))
            .route("/api/dev/nodes/{id}/{action}", post(change_node))
            .route("/api/dev/load", post(change_load));
    }
    let cluster = dev.nodes.cluster();
    let panel = Panel {
        dev,
        load: Load::new(&cluster.bootstrap, cluster.nodes.len(), runtime.clone()),
        favourite: AtomicUsize::new(0),
    };
    let routes = routes
        .fallback(others)
        .layer(from_fn(guard))
        .with_state(Arc::new(panel));
    let (stop, stopped) = oneshot::channel();
    let stopped = async move { stopped.await.unwrap_or(()) };
    let task = runtime.spawn(async move { axum::serve(listener, routes).with_graceful_shutdown(stopped).await });
    Ok(Server { stop, task })
}

/// Refuses pages of other sites, also those whose name leads to this machine.
async fn guard(request: Request, next: Next) -> Response {
    let mut response = if is_own(request.headers()) {
        next.run(request).await
    } else {
        problem(
            StatusCode::FORBIDDEN,
            "only http://127.0.0.1 and http://localhost are served here",
        )
    };
    protect(response.headers_mut());
    response
}

fn is_own(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let host = text(HOST);
    let is_local = host
        .and_then(|host| host.parse::<Authority>().ok())
        .is_some_and(|host| {
            let name = host.host().trim_matches(['[', ']']);
            name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.is_loopback())
        });
    is_local && text(ORIGIN).is_none_or(|origin| !is_of_other_site(origin, host))
}

fn problem(status: StatusCode, message: &str) -> Response {
    let code = status.canonical_reason().unwrap_or_default();
    (status, Json(json!({"error": code, "message": message}))).into_response()
}

/// The pages, with the data of their first view if a node gives them to whoever asks.
async fn page(panel: State<Arc<Panel>>, asked: HeaderMap) -> Response {
    let request = |path| {
        let mut request = Request::new(Body::empty());
        (*request.uri_mut(), *request.headers_mut()) = (Uri::from_static(path), asked.clone());
        request
    };
    let session = json_of(session(panel.clone(), request("/api/session")));
    klamm_console::page(&asked, session, json_of(others(panel, request("/api/topics"))))
}

async fn json_of(answer: impl Future<Output = Response>) -> Option<Value> {
    let answer = Some(answer.await).filter(|answer| answer.status() == StatusCode::OK)?;
    serde_json::from_slice(&to_bytes(answer.into_body(), DATA_BYTES_MAX).await.ok()?).ok()
}

/// What only a node can answer.
async fn others(State(panel): State<Arc<Panel>>, request: Request) -> Response {
    let answer = panel.pass_on(request).await;
    answer.unwrap_or_else(|| problem(StatusCode::SERVICE_UNAVAILABLE, "no node is responding"))
}

/// What a node says about the session, and that it can be broken. The page must also open while no node lives.
async fn session(State(panel): State<Arc<Panel>>, request: Request) -> Response {
    let nobody = json!({
        "user": null, "cluster": "", "version": env!("CARGO_PKG_VERSION"), "changes": true, "security": false,
        "schemas": true
    });
    let (mut head, mut session) = match panel.pass_on(request).await {
        Some(answer) if answer.status() == StatusCode::OK => {
            let (head, body) = answer.into_parts();
            let body = to_bytes(body, SESSION_BYTES_MAX).await.unwrap_or_default();
            (head.headers, serde_json::from_slice(&body).unwrap_or(nobody))
        }
        Some(answer) if answer.status() != StatusCode::SERVICE_UNAVAILABLE => return answer,
        _ => (HeaderMap::new(), nobody),
    };
    head.remove(CONTENT_LENGTH);
    session["dev"] = (!panel.dev.nodes.setup.is_temporary).into();
    (head, Json(session)).into_response()
}

/// How things stand, several times a second, as server-sent events.
async fn state(State(panel): State<Arc<Panel>>) -> Response {
    let mut due = interval(STATE_INTERVAL);
    due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let events = stream::unfold((panel, due), |(panel, mut due)| async move {
        due.tick().await;
        let state = serde_json::to_string(&panel.state()).ok()?;
        Some((Ok::<_, Infallible>(format!("data: {state}\n\n")), (panel, due)))
    });
    ([(CONTENT_TYPE, "text/event-stream")], Body::from_stream(events)).into_response()
}

async fn change_node(State(panel): State<Arc<Panel>>, Path((node, action)): Path<(i32, String)>) -> Response {
    let (target, wait) = (Target::Node(node), Wait::new(Control::TIMEOUT));
    let change = async {
        match (Action::named(&action), action.as_str()) {
            (Some(action), _) => panel.dev.act(action, &target, &wait).await,
            (None, "slow") => panel.dev.slow(&target, SlowNode::DELAY_MS, &wait).await,
            (None, "speed-up") => panel.dev.speed_up(&target, &wait).await,
            (None, _) => Err(Code::NotFound.because(
                "a node can be killed, stopped, paused, resumed, started, cut, reconnected, filled, freed, slowed and sped up",
            )),
        }
    };
    match wait.limit(&action, change).await {
        Ok(_) => StatusCode::NO_CONTENT.into_response(),
        Err(failed) => problem(control::status_of(failed.code), &failed.message),
    }
}

async fn change_load(State(panel): State<Arc<Panel>>, Json(wish): Json<LoadWish>) -> Response {
    let changed = if wish.running {
        panel.load.start().await
    } else {
        panel.load.stop()
    };
    match changed {
        Ok(()) => {
            let text = if wish.running {
                "start the load"
            } else {
                "stop the load"
            };
            panel.dev.note(text);
            StatusCode::NO_CONTENT.into_response()
        }
        Err(error @ LoadError::Busy(_)) => problem(StatusCode::CONFLICT, &error.to_string()),
        Err(error) => {
            let text = format!("{:#}", anyhow::Error::new(error));
            problem(StatusCode::SERVICE_UNAVAILABLE, &text)
        }
    }
}

impl Panel {
    fn state(&self) -> PanelState {
        let nodes = self.dev.nodes.all().into_iter().map(|(node, process)| NodeView {
            id: node.id,
            state: match process.state() {
                klamm_control::State::Running if process.sync_delay_ms().is_some() => json!("slow"),
                state => json!(state),
            },
            address: node.kafka,
        });
        let actions = self
            .dev
            .nodes
            .shared
            .events
            .select(|event| event.kind == EventKind::Action);
        let old = actions.len().saturating_sub(ACTIONS_MAX);
        let actions = actions.into_iter().skip(old).map(|event| Done {
            at: event.at_ms,
            text: event.text,
        });
        PanelState {
            nodes: nodes.collect(),
            load: self.load.figures(),
            actions: actions.collect(),
        }
    }

    /// Asks the nodes that run, one after another, and the same one first as long as it runs.
    async fn pass_on(&self, request: Request) -> Option<Response> {
        let (nodes, first) = (self.dev.nodes.all(), self.favourite.load(Ordering::Relaxed));
        let count = nodes.len();
        let in_turn = (0..count).map(|step| (first + step) % count);
        let running = in_turn.filter(|&index| nodes[index].1.state().is_reachable());
        let running: Vec<usize> = running.collect();
        let addresses: Vec<String> = running.iter().map(|&index| nodes[index].0.http.clone()).collect();
        if let Some(&index) = running.first() {
            self.favourite.store(index, Ordering::Relaxed);
        }
        passing::pass_on(&addresses, request).await
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn only_pages_of_this_machine_may_break_nodes() {
        for (host, origin, is_served) in [
            (Some("127.0.0.1:7070"), None, true),
            (Some("localhost:7070"), Some("http://localhost:7070"), true),
            (Some("[::1]:7070"), Some("http://[::1]:7070"), true),
            (Some("localhost:7070"), Some("http://localhost:3000"), false),
            (Some("127.0.0.1:7070"), Some("http://evil.example"), false),
            (Some("127.0.0.1:7070"), Some("null"), false),
            // Somebody else's name that leads here.
            (Some("evil.example:7070"), Some("http://evil.example:7070"), false),
            (Some("evil.example:7070"), None, false),
            (None, None, false),
        ] {
            let mut headers = HeaderMap::new();
            headers.extend(host.map(|host| (HOST, HeaderValue::from_static(host))));
            headers.extend(origin.map(|origin| (ORIGIN, HeaderValue::from_static(origin))));
            assert_eq!(is_own(&headers), is_served, "{host:?} {origin:?}");
        }
    }
}
