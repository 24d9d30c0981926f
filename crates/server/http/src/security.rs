//! Who may read what. Each request about the node passes these steps:
//!
//! ```text
//!   a web page of another site, or of a name
//!   that this node hasn't                       ─► 403
//!   a question about the node's health          ─► answered
//!   a backup, with an unknown name as the Host  ─► 403
//!   http_login is off                           ─► answered
//!   the Host is a name that this node hasn't    ─► 403
//!   metrics, if they are open                   ─► answered
//!   the users aren't known yet                  ─► 503
//!   neither a login nor a certificate, or wrong ─► 401
//!   the ACLs don't permit it            ─► 403
//! ```
//!
//! Routes about a topic or a group check that permission themselves, with [`Served::check`].
//!
//! The console and the schema registry show records and change things. Whoever asks them is a [`Person`], and the brokers
//! decide what that person may do, as at their listeners. Without `http_login` everybody is anonymous, and nobody is
//! answered if no listener would serve anonymous clients. The console's name must be one of this node even then, since
//! a browser may be led here by a name that somebody else owns; serialisers may use any.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::HeaderMap;
use axum::http::header::{AUTHORIZATION, HOST, HeaderName, ORIGIN};
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use klamm_broker::access::{AccessMode, AccessSettings};
use klamm_broker::grpc::kafka::Requester;
use klamm_kafka::{Access, LogLimit, Logins, Metrics, Resource};
use klamm_metadata::access::Operation;
use klamm_node::Node;
use klamm_node::config::{HttpConsole, HttpProduce, NodeConfig, Role};
use klamm_security::tls::{ClientAuth, ServerFiles, TlsError};
use klamm_security::{Certificates, Principal, PrincipalMapping, Secret};
use tokio::time::timeout;

use crate::Served;
use crate::connections::Peer;
use crate::names::{Names, is_of_other_site};
use crate::refusal::{Form, Refusal};

/// Longer names and passwords are refused unread.
const CREDENTIALS_BYTES_MAX: usize = 4096;

/// How the port is protected. The default is not at all, except against web pages of other sites.
#[derive(Default)]
pub struct Security {
    /// Set if the port uses TLS.
    pub(crate) certificates: Option<Arc<Certificates>>,
    pub(crate) principal_mapping: PrincipalMapping,
    /// Set if it asks for a login.
    login: Option<Login>,
    pub(crate) access: AccessSettings,
    metrics: Arc<Metrics>,
    names: Names,
    pub(crate) console: HttpConsole,
    pub(crate) has_registry: bool,
    /// `None` if the port accepts no records.
    pub(crate) producing: Option<klamm_rest::Settings>,
    /// Whether clients of some listener must show who they are.
    has_strict_listener: bool,
    log: LogLimit,
}

struct Login {
    logins: Logins,
    metrics_are_open: bool,
}

impl Security {
    /// What the settings of a node say. `machine`: the machine's name; `metrics`: where refusals are counted.
    ///
    /// # Errors
    /// The certificate can't be used.
    pub fn of(config: &NodeConfig, machine: &str, metrics: Arc<Metrics>) -> Result<Security, TlsError> {
        let files = config.http_tls_files().map(|files| ServerFiles {
            client_auth: client_auth(config, &files),
            ..files
        });
        let login = config.http_login.then(|| Login {
            logins: Logins::new(config.http_plain_users(), metrics.clone()),
            metrics_are_open: config.http_metrics_open,
        });
        let accepts_records = match config.http_produce {
            HttpProduce::Auto => config.http_console == HttpConsole::On,
            explicit => explicit == HttpProduce::On,
        };
        Ok(Security {
            certificates: files.map(Certificates::of_server).transpose()?.map(Arc::new),
            principal_mapping: config.ssl_principal_mapping_rules.clone(),
            login,
            access: config.access_settings(),
            metrics,
            names: Names::of(config, machine),
            console: config.http_console,
            has_registry: config.http_schema_registry,
            producing: accepts_records.then_some(klamm_rest::Settings {
                timeout: Duration::from_millis(config.http_produce_timeout_ms),
                fails_partial_success: config.http_produce_partial_status != 200,
            }),
            // A node that is no broker can't know what the listeners of the others demand.
            has_strict_listener: config.has_strict_listener() || !config.has_role(Role::Broker),
            log: LogLimit::default(),
        })
    }

    /// Whether people log in somewhere, or have limited rights.
    pub(crate) fn is_on(&self) -> bool {
        self.login.is_some() || self.has_strict_listener || self.access.mode != AccessMode::Off
    }

    /// The other refusals are logged where they are found.
    pub(crate) fn log(&self, refusal: &Refusal, path: &str, peer: &Peer) {
        if let Refusal::OtherSite(_) | Refusal::OtherName(_) | Refusal::NoLogin | Refusal::NeedsLogins = refusal
            && let Some(missed) = self.log.may_log()
        {
            let peer = peer.address;
            tracing::info!(%peer, path, reason = %refusal, missed, "refused a request on the HTTP port");
        }
    }
}

/// Clients may show a certificate instead of a password, where the listeners for Kafka's clients take them, too.
fn client_auth(config: &NodeConfig, files: &ServerFiles) -> ClientAuth {
    let are_accepted = files.client_auth != ClientAuth::None && files.truststore.is_some();
    if config.http_login && are_accepted {
        ClientAuth::Requested
    } else {
        ClientAuth::None
    }
}

/// The routes for people and serialisers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Area {
    Registry,
    Console,
}

/// What somebody needs who asks for a path of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Needs {
    Nothing,
    /// Nothing, unless the settings say otherwise.
    Metrics,
    /// A login. The route checks the rest.
    Login,
    OnCluster(Operation),
}

fn needs(path: &str) -> Needs {
    match path {
        "/healthz" | "/readyz" | "/available" | "/in-sync" => Needs::Nothing,
        "/metrics" => Needs::Metrics,
        "/why/topic" | "/why/partition" | "/why/group" | "/why/violations" => Needs::Login,
        // It contains what is stored of passwords.
        "/metadata/backup" => Needs::OnCluster(Operation::Alter),
        _ => Needs::OnCluster(Operation::Describe),
    }
}

/// Who asks, and from where. `None`: somebody who needed no login, and may read everything.
#[derive(Clone, Debug)]
pub(crate) struct Caller(Option<Person>);

/// Somebody whose rights are those of a user, or of anonymous clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Person {
    pub principal: Principal,
    pub address: IpAddr,
    pub has_logged_in: bool,
}

impl Person {
    pub fn requester(&self) -> Requester {
        Requester::User {
            principal: self.principal.clone(),
            address: self.address.to_canonical(),
        }
    }
}

/// Answers a request, or says why not.
pub(crate) async fn guard(
    State(served): State<Served>,
    Extension(peer): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let (mut request, body) = request.into_parts();
    match served.admit(&request, &peer).await {
        Ok(caller) => {
            request.extensions.insert(caller);
            next.run(Request::from_parts(request, body)).await
        }
        Err(refusal) => {
            let path = request.uri.path();
            served.security.log(&refusal, path, &peer);
            refusal.answer(Form::of(path))
        }
    }
}

impl Served {
    async fn admit(&self, request: &Parts, peer: &Peer) -> Result<Caller, Refusal> {
        self.check_site(request).await?;
        let (needs, open) = (needs(request.uri.path()), Caller(None));
        let Some(login) = self.security.login.as_ref().filter(|_| needs != Needs::Nothing) else {
            // After DNS rebinding, a browser sends a GET without an Origin header.
            if request.uri.path() == "/metadata/backup" {
                self.check_name(request).await?;
            }
            return Ok(open);
        };
        self.check_name(request).await?;
        if needs == Needs::Metrics && login.metrics_are_open {
            return Ok(open);
        }
        let caller = Caller(Some(self.log_in(login, request, peer).await?));
        match needs {
            Needs::OnCluster(operation) => self.check(&caller, operation, Resource::Cluster)?,
            Needs::Metrics => self.check(&caller, Operation::Describe, Resource::Cluster)?,
            Needs::Nothing | Needs::Login => {}
        }
        Ok(caller)
    }

    /// Who asks the console or the registry.
    pub(crate) async fn admit_person(&self, area: Area, request: &Parts, peer: &Peer) -> Result<Person, Refusal> {
        self.check_site(request).await?;
        if area == Area::Console {
            self.check_name(request).await?;
        }
        match &self.security.login {
            Some(login) => self.log_in(login, request, peer).await,
            None if self.security.has_strict_listener => Err(Refusal::NeedsLogins),
            None => Ok(Person {
                principal: Principal::anonymous(),
                address: peer.address.ip(),
                has_logged_in: false,
            }),
        }
    }

    /// Returns a check of whether the request's user has been deleted, or given a new password, since this call.
    /// `None` if the request does not log in with a password.
    pub(crate) fn revocation_check(&self, headers: &HeaderMap) -> Option<impl Fn() -> bool + Send + use<>> {
        self.security.login.as_ref()?;
        let (user, _) = credentials(headers.get(AUTHORIZATION)?.to_str().ok()?)?;
        let node = Arc::clone(&self.node);
        let current = move || node.get().map(|node| Logins::credentials(&node.image(), &user));
        let original = current();
        Some(move || current() != original)
    }

    /// Refuses pages of other sites. A name that leads here, but isn't this node's, is one, too.
    async fn check_site(&self, request: &Parts) -> Result<(), Refusal> {
        let Some(origin) = header(request, ORIGIN) else {
            return Ok(());
        };
        if is_of_other_site(origin, header(request, HOST)) {
            Err(Refusal::OtherSite(origin.to_owned()))
        } else {
            self.check_name(request).await
        }
    }

    async fn check_name(&self, request: &Parts) -> Result<(), Refusal> {
        match header(request, HOST) {
            Some(host) if !self.security.names.contain(host).await => Err(Refusal::OtherName(host.to_owned())),
            _ => Ok(()),
        }
    }

    /// Who asks: whoever a name and a password say, otherwise whom the client's certificate names.
    async fn log_in(&self, login: &Login, request: &Parts, peer: &Peer) -> Result<Person, Refusal> {
        let person = |principal| Person {
            principal,
            address: peer.address.ip(),
            has_logged_in: true,
        };
        let node = self.node.get().ok_or(Refusal::UsersNotKnown)?;
        let image = node.image();
        if image.cluster_id().is_none() {
            return Err(Refusal::UsersNotKnown);
        }
        let Some(shown) = header(request, AUTHORIZATION) else {
            return peer.certified.clone().map(person).ok_or(Refusal::NoLogin);
        };
        let (user, password) = credentials(shown).ok_or(Refusal::NoLogin)?;
        if login.logins.is_right(&image, peer.address, &user, password).await {
            return Ok(person(Principal::user(user)));
        }
        // The user may be newer than what this node knows.
        if is_up_to_date(node).await {
            Err(Refusal::WrongLogin)
        } else {
            Err(Refusal::UsersNotKnown)
        }
    }

    /// Checks that the caller may do this.
    ///
    /// # Errors
    /// The ACLs don't permit it. The refusal is counted and logged.
    pub(crate) fn check(&self, caller: &Caller, operation: Operation, resource: Resource<'_>) -> Result<(), Refusal> {
        match &caller.0 {
            Some(person) => self.check_person(person, operation, resource),
            None => Ok(()),
        }
    }

    /// The same for somebody who asks the console or the registry.
    pub(crate) fn check_person(
        &self,
        person: &Person,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Refusal> {
        let (security, principal) = (&self.security, &person.principal);
        let image = self.node.get().ok_or(Refusal::UsersNotKnown)?.image();
        let access = Access::of(&security.access, &security.metrics, principal, person.address, &image);
        access
            .check(operation, resource)
            .map_err(|code| Refusal::not_permitted(principal, operation, resource, code))
    }
}

/// Whether the node has the metadata as of its start.
async fn is_up_to_date(node: &Node) -> bool {
    timeout(Duration::ZERO, node.knows_of_this_start()).await.is_ok()
}

/// The text of a header. One that isn't text counts as empty.
fn header(request: &Parts, name: HeaderName) -> Option<&str> {
    let value = request.headers.get(name)?;
    Some(value.to_str().unwrap_or_default())
}

/// The name and the password in the header Authorization.
fn credentials(header: &str) -> Option<(String, Secret)> {
    let (scheme, encoded) = header.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") || encoded.len() > CREDENTIALS_BYTES_MAX {
        return None;
    }
    let decoded = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = decoded.split_once(':')?;
    Some((user.to_owned(), Secret::new(password)))
}
