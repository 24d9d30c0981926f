//! The web console: the routes that its pages use, and the pages themselves.
//!
//! Every request needs an `axum::Extension<klamm_client::Client>`: a client that acts with the rights of whoever asks.
//! The brokers decide what it may do, so the console has no rules of its own. Who may connect at all, with which `Host`
//! and `Origin`, how long requests may be, and the headers that protect pages are the business of the HTTP port.
//!
//! In JSON all numbers of 64 bits are strings, because browsers would round them.
//!
//! Live views, searches and downloads stop as soon as their user is deleted or gets a new password.
//!
//! A node serves 64 API requests at once; further requests wait, and time out after 20 s. A search request ends with a
//! cursor after 500 results, 100,000 scanned records, or 15 s plus one record per partition.

#![recursion_limit = "256"]

mod access;
mod cluster;
mod dead_letters;
mod deleted_topics;
mod first_view;
mod group_offsets;
mod group_resets;
mod groups;
mod input;
mod liveness;
mod messages;
mod mirrors;
mod offsets;
mod pages;
mod plans;
mod problems;
mod quotas;
mod reassignments;
mod refusal;
mod scrub;
mod settings;
mod share_groups;
mod storage;
mod streams;
mod streams_groups;
mod topics;
mod transactions;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use klamm_client::Client;
use klamm_registry::Registry;
use serde_json::{Value, json};
use tokio::sync::Semaphore;

pub use liveness::silent_voters;
pub use pages::{PAGE_POLICY, SCRIPT_PATH, page, script};
use refusal::Refusal;
use streams::Streams;

/// How long the cluster may take for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(20);
/// Further requests wait, because each one may hold a list of all topics, groups or transactions.
const REQUESTS_MAX: usize = 64;

/// Whether the console may change anything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Changes {
    #[default]
    Allowed,
    /// Every request that would change something is refused. Reading works.
    Refused,
}

/// Who asks. The HTTP port may put it into a request as an `axum::Extension`; without it nobody has logged in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Session {
    /// The name under which somebody logged in.
    pub user: Option<String>,
    /// Whether the cluster has logins or ACLs.
    pub security: bool,
    /// Whether this port also serves the schema registry, which the pages about schemas ask.
    pub has_registry: bool,
}

/// What the console needs besides the client of each request.
#[derive(Clone)]
pub struct Console {
    /// Knows the schemas in which keys and values are written.
    pub registry: Arc<Registry>,
    pub changes: Changes,
}

/// What all requests share.
#[derive(Clone)]
struct Shared {
    registry: Arc<Registry>,
    changes: Changes,
    streams: Streams,
    requests: Arc<Semaphore>,
}

/// `/`, its script, and `/api/…`.
pub fn routes(console: Console) -> Router {
    let shared = Shared {
        registry: console.registry,
        changes: console.changes,
        streams: Streams::default(),
        requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
    };
    let api = Router::new()
        .route("/api/session", get(session))
        .merge(topics::routes())
        .merge(deleted_topics::routes())
        .merge(settings::routes())
        .merge(messages::routes())
        .merge(groups::routes())
        .merge(group_offsets::routes())
        .merge(group_resets::routes())
        .merge(cluster::routes())
        .merge(storage::routes())
        .merge(scrub::routes())
        .merge(problems::routes())
        .merge(plans::routes())
        .merge(reassignments::routes())
        .merge(mirrors::routes())
        .merge(quotas::routes())
        .merge(transactions::routes())
        .merge(access::routes())
        .merge(dead_letters::routes())
        .layer(from_fn_with_state(shared.clone(), guard));
    api.merge(pages::routes()).with_state(shared)
}

/// Refuses changes where the console only reads, and answers even if the cluster does not.
async fn guard(State(shared): State<Shared>, request: Request, next: Next) -> Response {
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    if shared.changes == Changes::Refused && !reads {
        return Refusal::read_only().into_response();
    }
    let response = async {
        let _permit = shared.requests.acquire().await;
        next.run(request).await
    };
    match tokio::time::timeout(ANSWER_MAX, response).await {
        Ok(response) => response,
        Err(_) => {
            let mut message = format!("The cluster did not respond within {} s", ANSWER_MAX.as_secs());
            if !reads {
                message += ", so the change may or may not have been applied";
            }
            Refusal::too_late(message).into_response()
        }
    }
}

async fn session(
    State(shared): State<Shared>,
    Extension(client): Extension<Client>,
    session: Option<Extension<Session>>,
) -> Result<Json<Value>, Refusal> {
    let Extension(session) = session.unwrap_or_default();
    let cluster = match client.cluster().cluster_id.clone() {
        Some(id) => id,
        None => client.admin().describe_cluster().await?.cluster_id,
    };
    Ok(Json(json!({
        "user": session.user,
        "cluster": cluster,
        "version": env!("CARGO_PKG_VERSION"),
        "changes": shared.changes == Changes::Allowed,
        "security": session.security,
        "schemas": session.has_registry,
        "dev": false,
    })))
}
