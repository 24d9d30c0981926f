//! The consumer's background task: carries out the core's effects and feeds back the results.
//!
//! A fetch may wait at the broker for data, so each fetch in flight has its own connection. Short requests use the
//! client's shared connections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{AbortHandle, BoxFuture, abortable};
use futures_util::stream::FuturesUnordered;
use futures_util::task::AtomicWaker;
use futures_util::{FutureExt, StreamExt};
use klamm_types::{Moment, NodeId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use super::core::{Core, Effect, Event, FetchOrder, ListOrder, ValidateOrder};
use super::requests::{ExchangeConfig, Fetched, epoch_ends, fetch, list_offsets};
use crate::client::Client;
use crate::error::RequestError;
use crate::metadata::{Broker, Cluster};
use crate::net::{Connection, Dialer, HostPort};

/// State shared by the task and the public [`Consumer`](super::Consumer).
pub(super) struct Shared {
    core: Mutex<Core>,
    /// Wakes the task: the core may have something to do.
    pub wake: Notify,
    /// Wakes the program: there are records, an error or a changed position.
    pub ready: AtomicWaker,
    /// The task has ended along with its runtime.
    pub has_ended: AtomicBool,
}

impl Shared {
    pub fn new(core: Core) -> Shared {
        Shared {
            core: Mutex::new(core),
            wake: Notify::new(),
            ready: AtomicWaker::new(),
            has_ended: AtomicBool::new(false),
        }
    }

    /// Do not hold this lock across an await or while decoding a batch.
    pub fn core(&self) -> MutexGuard<'_, Core> {
        self.core.lock()
    }
}

/// The result of a future that the task was waiting for.
enum Happened {
    Event(Event),
    Fetched {
        id: u64,
        node: NodeId,
        connection: Option<Connection>,
        outcome: Result<Fetched, RequestError>,
    },
    /// A fetch that was cancelled.
    Abandoned,
}

pub(super) struct Task {
    client: Client,
    shared: Arc<Shared>,
    exchange: ExchangeConfig,
    cluster: watch::Receiver<Arc<Cluster>>,
    /// Fetch connections that are not in use.
    idle: BTreeMap<NodeId, Vec<Connection>>,
    fetches: BTreeMap<u64, AbortHandle>,
    running: FuturesUnordered<BoxFuture<'static, Happened>>,
    events: Vec<Event>,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.shared.has_ended.store(true, Ordering::Release);
        self.shared.ready.wake();
    }
}

impl Task {
    pub fn new(client: Client, shared: Arc<Shared>, exchange: ExchangeConfig) -> Task {
        let mut cluster = client.watch_cluster();
        cluster.mark_changed();
        Task {
            client,
            shared,
            exchange,
            cluster,
            idle: BTreeMap::new(),
            fetches: BTreeMap::new(),
            running: FuturesUnordered::new(),
            events: Vec::new(),
        }
    }

    /// Runs until the consumer is dropped, which aborts it.
    pub async fn run(mut self) {
        loop {
            let wake_at = self.step();
            if self.events.is_empty() {
                self.wait(wake_at).await;
            }
        }
    }

    /// Passes events to the core and carries out its effects.
    fn step(&mut self) -> Option<Moment> {
        let now = self.client.now();
        let mut effects = Vec::new();
        let (wake_at, news) = {
            let mut core = self.shared.core();
            for event in self.events.drain(..) {
                core.handle(now, event);
            }
            if let Some((partition, offset)) = core.unfinished.take_overdue(now) {
                let (unfinished, is_paused) = (core.unfinished.count(), core.unfinished.is_full());
                tracing::warn!(%partition, %offset, unfinished, is_paused, "an unfinished record has held up commits for over a minute");
            }
            let wake_at = [core.poll(now, &mut effects), core.unfinished.check_at()];
            (wake_at.into_iter().flatten().min(), core.has_news(now))
        };
        if news {
            self.shared.ready.wake();
        }
        for effect in effects {
            self.perform(effect);
        }
        wake_at
    }

    async fn wait(&mut self, wake_at: Option<Moment>) {
        tokio::select! {
            Some(happened) = self.running.next() => {
                self.note(happened);
                while let Some(Some(happened)) = self.running.next().now_or_never() {
                    self.note(happened);
                }
            }
            () = self.shared.wake.notified() => {}
            Ok(()) = self.cluster.changed() => self.cluster.mark_changed(),
            () = self.client.sleep_until(wake_at) => {}
        }
        if self.cluster.has_changed().unwrap_or(false) {
            let cluster = Arc::clone(&self.cluster.borrow_and_update());
            self.idle.retain(|node, _| cluster.brokers.contains_key(node));
            // Goes first, so that a new leader is known before its responses are handled.
            self.events.insert(0, Event::Cluster(cluster));
        }
    }

    fn note(&mut self, happened: Happened) {
        match happened {
            Happened::Event(event) => self.events.push(event),
            Happened::Abandoned => {}
            Happened::Fetched {
                id,
                node,
                connection,
                outcome,
            } => {
                self.fetches.remove(&id);
                if let Some(connection) = connection.filter(|connection| !connection.is_closed()) {
                    self.idle.entry(node).or_default().push(connection);
                }
                let outcome = match outcome {
                    Ok(Fetched { answer, hints }) => {
                        // Applied before the response that carried them, so that the new leader is asked without delay.
                        self.events.extend(self.client.take_hints(hints).map(Event::Cluster));
                        Ok(answer)
                    }
                    Err(cause) => Err(Arc::new(cause)),
                };
                self.events.push(Event::Fetched { id, outcome });
            }
        }
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Fetch(order) => self.fetch(order),
            Effect::Abandon(id) => {
                // This closes the connection, too: an unwanted response would only delay later ones.
                if let Some(fetch) = self.fetches.remove(&id) {
                    fetch.abort();
                }
            }
            Effect::List(order) => self.list(order),
            Effect::Validate(order) => self.validate(order),
            Effect::Refresh => self.client.refresh(),
        }
    }

    fn fetch(&mut self, order: FetchOrder) {
        let address = self.client.cluster().brokers.get(&order.node).map(Broker::address);
        let mut idle = self.idle.remove(&order.node).unwrap_or_default();
        idle.retain(|connection| !connection.is_closed() && Some(connection.address()) == address.as_ref());
        let connection = idle.pop();
        self.idle.insert(order.node, idle);
        let (dialer, exchange) = (self.client.dialer().clone(), self.exchange.clone());
        let (id, node) = (order.id, order.node);
        let fetched = async move {
            let connection = match (connection, address) {
                (Some(connection), _) => Ok(connection),
                (None, Some(address)) => dial(&dialer, &address).await,
                (None, None) => Err(RequestError::UnknownBroker { node: node.0 }),
            };
            match connection {
                Ok(connection) => {
                    let outcome = fetch(&connection, &order, exchange).await;
                    Happened::Fetched {
                        id,
                        node,
                        connection: Some(connection),
                        outcome,
                    }
                }
                Err(failure) => Happened::Fetched {
                    id,
                    node,
                    connection: None,
                    outcome: Err(failure),
                },
            }
        };
        let (fetched, abort) = abortable(fetched);
        self.fetches.insert(id, abort);
        self.running
            .push(fetched.map(|done| done.unwrap_or(Happened::Abandoned)).boxed());
    }

    fn list(&mut self, order: ListOrder) {
        let (client, exchange) = (self.client.clone(), self.exchange.clone());
        let listed = async move {
            let asked = async {
                let connection = client.connection(order.node).await?;
                list_offsets(&connection, &order.parts, exchange.isolation, exchange.request_timeout).await
            };
            Happened::Event(Event::Listed {
                id: order.id,
                outcome: asked.await.map_err(Arc::new),
            })
        };
        self.running.push(listed.boxed());
    }

    fn validate(&mut self, order: ValidateOrder) {
        let (client, exchange) = (self.client.clone(), self.exchange.clone());
        let validated = async move {
            let asked = async {
                let connection = client.connection(order.node).await?;
                epoch_ends(&connection, &order.parts, exchange.request_timeout).await
            };
            Happened::Event(Event::Validated {
                id: order.id,
                outcome: asked.await.map_err(Arc::new),
            })
        };
        self.running.push(validated.boxed());
    }
}

async fn dial(dialer: &Dialer, address: &HostPort) -> Result<Connection, RequestError> {
    dialer.dial(address).await.map_err(RequestError::Connect)
}
