//! The routes of the web console and the schema registry. Each request is given the caller's permissions and a client
//! that acts with the caller's rights.
//!
//! They may be busy for seconds, and answers may go on for ever. So they run on a thread of their own: the threads that
//! answer health checks only admit requests and pass bytes on.

use std::sync::{Arc, LazyLock};

use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderName, ORIGIN, REFERRER_POLICY};
use axum::http::header::{X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS};
use axum::http::{HeaderMap, HeaderValue, Method};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::{Extension, Router};
use klamm_broker::connection_limit::{ConnectionLimit, ConnectionPermit};
use klamm_console::{Changes, Console, Session};
use klamm_node::config::HttpConsole;
use klamm_registry::{Permits, Registry};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use crate::clients::Clients;
use crate::connections::Peer;
use crate::limits::ResponseBudget;
use crate::permits::SubjectPermits;
use crate::refusal::{Form, Refusal};
use crate::security::{Area, Person};
use crate::{Served, body};

/// Only the scripts and the styles that were built into the program count, and no other page may show this one in a frame.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    format!(
        "default-src 'none'; {}; img-src data:; connect-src 'self'; base-uri 'none'; form-action 'self'; \
         frame-ancestors 'none'",
        klamm_console::PAGE_POLICY.trim()
    )
});

/// For the pages and everything that they load.
const HEADERS: [(HeaderName, &str); 4] = [
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (X_FRAME_OPTIONS, "DENY"),
    (REFERRER_POLICY, "same-origin"),
    // Other sites can't load answers as scripts or images either.
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// What all requests of an area share.
#[derive(Clone)]
struct Shared {
    area: Area,
    served: Served,
    clients: Arc<Clients>,
    large_bodies: Arc<ConnectionLimit>,
    responses: ResponseBudget,
    /// Where requests are answered.
    thread: Handle,
}

/// The routes, without those that the settings switch off.
pub(crate) fn router(served: &Served, thread: &Handle, clients: &Arc<Clients>, registry: Arc<Registry>) -> Router {
    let shared = |area| Shared {
        area,
        served: served.clone(),
        clients: clients.clone(),
        large_bodies: body::limit(),
        responses: ResponseBudget::new(served.budgets().http_response_bytes),
        thread: thread.clone(),
    };
    // Bodies are limited here.
    let with = |routes: Router, area| {
        let routes = routes.layer(DefaultBodyLimit::disable());
        routes.layer(from_fn_with_state(shared(area), answer))
    };
    let of_registry = if served.security.has_registry {
        with(klamm_registry::routes(registry.clone()), Area::Registry)
    } else {
        Router::new()
    };
    let changes = match served.security.console {
        HttpConsole::Off => return of_registry,
        HttpConsole::ReadOnly => Changes::Refused,
        HttpConsole::On => Changes::Allowed,
    };
    let of_console = klamm_console::routes(Console { registry, changes });
    of_registry.merge(with(of_console, Area::Console))
}

async fn answer(
    State(shared): State<Shared>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path().to_owned();
    let only_reads = match shared.area {
        Area::Registry => only_reads_schemas(request.method(), &path),
        Area::Console => request.method() == Method::GET,
    };
    // This comes before the login, so that a change during the login is noticed.
    let is_revoked = shared.served.revocation_check(request.headers());
    let mut response = match shared.admit(request, &peer).await {
        // Hold the permit until the handler finishes: a parsed body is much larger.
        Ok((request, _permit)) => {
            let answering = AbortOnDropHandle::new(shared.thread.spawn(next.run(request)));
            match answering.await {
                Ok(response) => body::made_on(&shared.thread, response),
                Err(failed) => {
                    tracing::error!(path, error = %failed, "a request to the console or the registry failed");
                    Refusal::Failed.answer(shared.form(&path))
                }
            }
        }
        Err(refusal) => {
            shared.served.security.log(&refusal, &path, &peer);
            refusal.answer(shared.form(&path))
        }
    };
    if let Some(is_revoked) = is_revoked {
        response = response.map(|body| body::until_revoked(body, is_revoked));
    }
    // A change has taken effect by now, so its response is never withheld.
    if only_reads {
        response = shared.responses.admit(response, shared.form(&path)).await;
    }
    protect(response.headers_mut());
    response
}

impl Shared {
    /// Finds out who asks, reads the body, and adds what the routes need.
    async fn admit(&self, request: Request, peer: &Peer) -> Result<(Request, Option<ConnectionPermit>), Refusal> {
        if peer.is_brief {
            return Err(Refusal::TooMany);
        }
        let (mut request, body) = request.into_parts();
        let person = self.served.admit_person(self.area, &request, peer).await?;
        // Browsers send Origin with every change. Serialisers send none, and must still be able to register schemas.
        let is_read_only =
            self.served.security.console == HttpConsole::ReadOnly && request.headers.contains_key(ORIGIN);
        if is_read_only && self.area == Area::Registry && !only_reads_schemas(&request.method, request.uri.path()) {
            return Err(Refusal::ReadOnly("schemas can't be changed"));
        }
        let (body, permit) = body::read(&request.headers, body, &self.large_bodies, peer.address.ip()).await?;
        // The registry has its own client.
        if self.area == Area::Console {
            match self.clients.of(person.requester()) {
                Some(client) => drop(request.extensions.insert(client)),
                // The pages also open without one, and tell what is wrong.
                None if ["/", klamm_console::SCRIPT_PATH].contains(&request.uri.path()) => {}
                None => return Err(Refusal::NoBroker),
            }
        }
        request.extensions.insert(self.session(&person));
        let permits: Arc<dyn Permits> = Arc::new(SubjectPermits {
            served: self.served.clone(),
            person,
        });
        request.extensions.insert(permits);
        Ok((Request::from_parts(request, Body::from(body)), permit))
    }

    fn session(&self, person: &Person) -> Session {
        Session {
            user: person.has_logged_in.then(|| person.principal.name().to_owned()),
            security: self.served.security.is_on(),
            has_registry: self.served.security.has_registry,
        }
    }

    fn form(&self, path: &str) -> Form {
        match self.area {
            Area::Registry => Form::Registry,
            Area::Console => Form::of(path),
        }
    }
}

/// Whether a registry request changes nothing. Lookups and compatibility checks use POST.
fn only_reads_schemas(method: &Method, path: &str) -> bool {
    let segments: Vec<&str> = path.trim_matches('/').split('/').collect();
    let (["contexts", _, route @ ..] | route) = &segments[..];
    match *method {
        Method::GET | Method::HEAD => true,
        Method::POST => matches!(route, ["compatibility", ..] | ["subjects", _]),
        _ => false,
    }
}

/// Adds the headers that protect pages, and what they load, from other sites.
pub fn protect(headers: &mut HeaderMap) {
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(&POLICY));
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    let unless_told = headers.entry(CACHE_CONTROL);
    unless_told.or_insert(HeaderValue::from_static("no-store"));
}
