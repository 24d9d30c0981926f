//! The control interface, as `docs/reference/control.md` describes it. This file reads requests and picks the operation.

mod consumers;
mod faults;
mod groups;
mod kafka;
mod nodes;
mod topics;
mod wait;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::to_bytes;
use axum::extract::{Path, Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use klamm_control::{Access, Action, Code, Control, Events, EventsAfter, Info, Problem, SlowNode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use subtle::ConstantTimeEq;
use tokio::sync::Notify;

use super::nodes::Nodes;
use super::trace::Tracer;
use crate::failure::Failure;
pub use groups::{Positions, positions};
pub use wait::Wait;

/// Where the interface is served. Schema registries have paths of their own under `/v1`.
pub const ROUTE: &str = "/control/{version}/{operation}";
const VERSION: &str = "v1";
const REQUEST_BYTES_MAX: usize = 64 << 20;

/// A running cluster, with the operations on it.
pub struct Dev {
    pub nodes: Arc<Nodes>,
    pub access: Access,
    pub shutdown: Notify,
    /// The URL of the port that serves this interface, the console and the registry.
    url: String,
}

/// A request or response without fields.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Nothing {}

#[derive(Deserialize)]
struct SlowRequest {
    delay_ms: Option<u64>,
    /// The other fields. They are parsed separately, because a flattened type cannot refuse unknown fields.
    #[serde(flatten)]
    target: Map<String, Value>,
}

impl Dev {
    pub fn new(nodes: Arc<Nodes>, address: SocketAddr) -> Arc<Dev> {
        let url = format!("http://{address}");
        let access = Access {
            control: format!("{url}/control/{VERSION}"),
            token: format!("{:032x}", rand::random::<u128>()),
        };
        Arc::new(Dev {
            nodes,
            access,
            shutdown: Notify::new(),
            url,
        })
    }

    pub fn info(&self) -> Info {
        let (folder, nodes) = (self.nodes.folder.path(), self.nodes.all());
        Info {
            access: self.access.clone(),
            folder: std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned()),
            bootstrap: self.nodes.cluster().bootstrap,
            registry: self.url.clone(),
            console: self.url.clone(),
            security: self.nodes.setup.security.clone(),
            nodes: nodes.iter().map(|(node, process)| self.view(node, process)).collect(),
        }
    }

    pub fn note(&self, action: &str) {
        self.nodes.shared.events.action(action);
    }

    fn admits(&self, headers: &HeaderMap) -> bool {
        let given = headers
            .get(AUTHORIZATION)
            .and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        given.is_some_and(|given| given.ct_eq(self.access.token.as_bytes()).into())
    }

    async fn respond(&self, version: &str, operation: &str, request: Request) -> Result<String, Problem> {
        if !self.admits(request.headers()) {
            return Err(Code::Unauthorized.because("send the cluster's token as `Authorization: Bearer TOKEN`"));
        }
        if version != VERSION {
            return Err(Code::NotFound.because(format!("this control interface has only version {VERSION}")));
        }
        if request.method() != Method::POST {
            return Err(Code::Invalid.because("operations are sent with POST"));
        }
        let body = to_bytes(request.into_body(), REQUEST_BYTES_MAX).await;
        let body = body.map_err(|_| Code::Invalid.because("the request is incomplete or larger than 64 MiB"))?;
        let mut fields: Map<String, Value> = if body.is_empty() {
            Map::new()
        } else {
            serde_json::from_slice(&body).map_err(malformed)?
        };
        let wait = Wait::new(timeout(fields.remove("timeout_ms"))?);
        wait.limit(operation, self.perform(operation, fields.into(), &wait))
            .await
    }

    async fn perform(&self, operation: &str, request: Value, wait: &Wait) -> Result<String, Problem> {
        if let Some(action) = Action::named(operation) {
            return reply(self.act(action, &parse(request)?, wait).await?);
        }
        match operation {
            "find" => reply(self.find(&parse(request)?, wait).await?),
            "slow" => {
                let SlowRequest { delay_ms, target } = parse(request)?;
                let delay_ms = delay_ms.unwrap_or(SlowNode::DELAY_MS);
                reply(self.slow(&parse(target.into())?, delay_ms, wait).await?)
            }
            "speed-up" => reply(self.speed_up(&parse(request)?, wait).await?),
            "slow-nodes" => parse(request).and_then(|Nothing {}| reply(self.slow_nodes())),
            "add-node" => reply(self.add_node(parse(request)?, wait).await?),
            "create-topic" => reply(self.create_topic(parse(request)?, wait).await?),
            "delete-topic" => reply(self.delete_topic(parse(request)?, wait).await.map(|()| Nothing {})?),
            "empty-topic" => reply(self.empty_topic(parse(request)?, wait).await.map(|()| Nothing {})?),
            "wait-for-consumers" => reply(self.wait_for_consumers(&parse(request)?, wait).await?),
            "write" => reply(self.write(parse(request)?, wait).await?),
            "read" => reply(self.read(&parse(request)?, wait).await?),
            "wait-for-group" => reply(self.wait_for_group(&parse(request)?, wait).await.map(|()| Nothing {})?),
            "rebalance" => reply(self.rebalance(&parse(request)?, wait).await?),
            "evict" => reply(self.evict(&parse(request)?, wait).await?),
            "inject" => reply(self.inject(parse(request)?, wait).await?),
            "wait-for-fault" => reply(self.wait_for_fault(parse(request)?, wait).await?),
            "clear-faults" => reply(self.clear_faults(parse(request)?)?),
            "read-trace" => reply(self.read_trace(parse(request)?, wait).await?),
            "start-trace" | "stop-trace" => {
                let nothing: Nothing = parse(request)?;
                let tracer = (operation == "start-trace").then(Tracer::default);
                self.replace_tracer(tracer, wait).await;
                reply(nothing)
            }
            "events" => {
                let EventsAfter { after } = parse(request)?;
                let events = self.nodes.shared.events.select(|event| event.id > after);
                reply(Events { events })
            }
            "status" => parse(request).and_then(|Nothing {}| reply(self.info())),
            "faults" => parse(request).and_then(|Nothing {}| reply(self.faults())),
            "abort-transactions" => {
                let Nothing {} = parse(request)?;
                reply(self.abort_transactions(wait).await?)
            }
            "heal" => {
                let nothing: Nothing = parse(request)?;
                self.heal(wait).await?;
                reply(nothing)
            }
            "shutdown" => {
                let nothing: Nothing = parse(request)?;
                self.shutdown.notify_one();
                reply(nothing)
            }
            _ => Err(Code::NotFound.because(format!("there is no operation {operation}"))),
        }
    }
}

pub async fn handle(
    State(dev): State<Arc<Dev>>,
    Path((version, operation)): Path<(String, String)>,
    request: Request,
) -> Response {
    match dev.respond(&version, &operation, request).await {
        Ok(json) => ([(CONTENT_TYPE, "application/json")], json).into_response(),
        Err(problem) => (status_of(problem.code), Json(problem)).into_response(),
    }
}

pub fn status_of(code: Code) -> StatusCode {
    match code {
        Code::Invalid => StatusCode::BAD_REQUEST,
        Code::Unauthorized => StatusCode::UNAUTHORIZED,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::Refused => StatusCode::CONFLICT,
        Code::Timeout => StatusCode::GATEWAY_TIMEOUT,
    }
}

fn timeout(field: Option<Value>) -> Result<Duration, Problem> {
    let Some(field) = field.filter(|field| !field.is_null()) else {
        return Ok(Control::TIMEOUT);
    };
    let given = field
        .as_f64()
        .and_then(|ms| Duration::try_from_secs_f64(ms / 1000.0).ok());
    let invalid = || Code::Invalid.because(format!("timeout_ms must be 0 to {}", Control::TIMEOUT_MAX.as_millis()));
    given.filter(|given| *given <= Control::TIMEOUT_MAX).ok_or_else(invalid)
}

fn parse<T: DeserializeOwned>(request: Value) -> Result<T, Problem> {
    serde_json::from_value(request).map_err(malformed)
}

fn malformed(error: serde_json::Error) -> Problem {
    Code::Invalid.because(format!("the request is malformed: {error}"))
}

fn reply(response: impl Serialize) -> Result<String, Problem> {
    serde_json::to_string(&response).map_err(refused)
}

/// An error and its causes as one sentence.
fn explained(error: impl Into<anyhow::Error>) -> String {
    Failure::from(error.into()).to_string()
}

fn refused(error: impl Into<anyhow::Error>) -> Problem {
    Code::Refused.because(explained(error))
}
