//! Admits requests to the REST Proxy routes. They have their own thread, clients and memory, so a flood of records delays
//! neither health checks nor the console and the registry.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::header::ORIGIN;
use axum::http::request::Parts;
use axum::response::Response;
use klamm_kafka::Resource;
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_node::Node;
use klamm_node::config::HttpConsole;
use klamm_registry::{Permits, Registry};
use klamm_rest::{Account, Call, Caller, Proxy};
use tokio::runtime::Handle;

use crate::clients::{Clients, Usage};
use crate::connections::Peer;
use crate::permits::SubjectPermits;
use crate::refusal::{Form, Refusal};
use crate::security::Area;
use crate::{Served, protect};

/// An allowance for one caller's client, producer and connections.
const ACCOUNT_BYTES: usize = 256 << 10;

pub(crate) struct Producing {
    pub thread: Handle,
    served: Served,
    proxy: Arc<Proxy>,
    accounts: Arc<Clients<Arc<Account>>>,
}

impl Producing {
    pub fn new(served: &Served, registry: Arc<Registry>, thread: &Handle) -> Arc<Producing> {
        let budgets = served.budgets();
        let proxy = Arc::new(Proxy::new(
            registry,
            budgets.http_produce_bytes,
            served.security.producing.unwrap_or_default(),
            Arc::clone(&served.produce_metrics),
        ));
        let of_accounts = Arc::clone(&proxy);
        let usage = Usage {
            client_id: "klamm-rest",
            auto_create_topics: true,
            count_max: budgets.http_produce_bytes / ACCOUNT_BYTES,
            wrap: Box::new(move |client| Arc::new(of_accounts.account(client))),
        };
        Arc::new(Producing {
            thread: thread.clone(),
            served: served.clone(),
            proxy,
            accounts: Clients::new(Arc::clone(&served.node), thread, usage),
        })
    }

    pub async fn answer(self: Arc<Producing>, request: Request, peer: Peer) -> Response {
        let (head, body) = request.into_parts();
        let mut response = match self.admit(&head, &peer).await {
            Ok(call) => call.answer(Request::from_parts(head, body)).await,
            Err(refusal) => {
                self.served.security.log(&refusal, head.uri.path(), &peer);
                refusal.answer(Form::RestProxy)
            }
        };
        protect(response.headers_mut());
        response
    }

    async fn admit(&self, request: &Parts, peer: &Peer) -> Result<Call, Refusal> {
        let served = &self.served;
        if served.security.producing.is_none() {
            return Err(Refusal::ProduceOff);
        }
        if peer.is_brief {
            return Err(Refusal::TooMany);
        }
        // This comes before the login, so that a change during the login is noticed.
        let is_revoked = served.revocation_check(&request.headers);
        // Like serialisers, producers may use any host name.
        let person = served.admit_person(Area::Registry, request, peer).await?;
        if served.security.console == HttpConsole::ReadOnly && request.headers.contains_key(ORIGIN) {
            return Err(Refusal::ReadOnly("records can't be written"));
        }
        Ok(Call {
            proxy: Arc::clone(&self.proxy),
            account: self.accounts.of(person.requester()).ok_or(Refusal::NoBroker)?,
            caller: Arc::new(Admitted {
                node: Arc::clone(served.node.get().ok_or(Refusal::NoBroker)?),
                permits: SubjectPermits {
                    served: served.clone(),
                    person,
                },
                is_revoked,
            }),
        })
    }
}

struct Admitted<F> {
    node: Arc<Node>,
    permits: SubjectPermits,
    is_revoked: Option<F>,
}

impl<F: Send + Sync> Permits for Admitted<F> {
    fn may_read(&self, subject: &str) -> bool {
        self.permits.may_read(subject)
    }

    /// An inline schema must not get around `http_schema_registry=false`.
    fn may_write(&self, subject: &str) -> bool {
        self.permits.served.security.has_registry && self.permits.may_write(subject)
    }

    fn check_manage(&self, subject: &str, aliases: &[&str]) -> Result<(), String> {
        self.permits.check_manage(subject, aliases)
    }

    fn may_configure(&self) -> bool {
        false
    }
}

impl<F: Fn() -> bool + Send + Sync> Caller for Admitted<F> {
    fn check_write(&self, topic: &str) -> Result<(), String> {
        let SubjectPermits { served, person } = &self.permits;
        served
            .check_person(person, Operation::Write, Resource::Topic(topic))
            .map_err(|refusal| refusal.to_string())
    }

    fn is_revoked(&self) -> bool {
        self.is_revoked.as_ref().is_some_and(|check| check())
    }

    fn image(&self) -> Arc<Image> {
        self.node.image()
    }

    fn cluster_id(&self) -> String {
        let of_broker = self.node.backend().map(|backend| backend.cluster_id());
        of_broker
            .or_else(|| self.node.image().cluster_id_text())
            .unwrap_or_default()
    }
}
