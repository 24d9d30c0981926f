//! The client: settings, metadata, short requests and a clock, shared by producers, consumers and `Admin`.

use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use klamm_security::tls;
use klamm_types::{ErrorCode, Moment, NodeId};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::admin::Admin;
use crate::background;
use crate::blocking::Worker;
pub use crate::config::ClientConfig;
use crate::error::{ConnectError, MetadataError, RequestError, SecurityError, code_from_wire};
use crate::metadata::{Broker, Cluster, Creation, Interest, Keeper, LeaderHint, Topic};
use crate::net::connector::Connector;
use crate::net::race::{BROKER_HEDGE_DELAY, ask_in_turn};
use crate::net::{Connection, Dialer, HostPort, Pool, address};
use crate::runtime;
use crate::security::Security;
use crate::statistics::ClientStatistics;

/// A client of one cluster. Cheap to clone: all clones share their connections and the cluster metadata.
///
/// Background tasks run on the caller's tokio runtime, which needs its I/O and time drivers, and must keep running while
/// the client is in use. Without a runtime, they run on threads of the library.
/// Connections close when the last clone, producer and consumer are dropped.
///
/// ```
/// use klamm_client::Client;
///
/// # tokio::runtime::Runtime::new()?.block_on(async {
/// let cluster = klamm_testkit::Cluster::start().await?;
/// let client = Client::builder(cluster.bootstrap()).connect().await?;
/// let topic = client.topic("orders").await?;
/// println!("{} has {} partitions", topic.name, topic.partitions.len());
/// # cluster.stop().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
    /// This clone belongs to a task on the background runtime.
    is_in_background: bool,
}

struct Inner {
    config: ClientConfig,
    bootstrap: Vec<HostPort>,
    pool: Pool,
    /// A connection's tasks run on the runtime that opened it, so the background runtime has connections of its own.
    background_pool: Pool,
    keeper: Arc<Keeper>,
    keeper_task: JoinHandle<()>,
    started: Instant,
    /// The runtime of a blocking client, which must outlive every producer and consumer.
    worker: OnceLock<Arc<Worker>>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("config", self.config())
            .finish_non_exhaustive()
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.keeper_task.abort();
    }
}

impl Client {
    /// With `pins_cluster`, the client stays with the first cluster that answers.
    pub(crate) fn start_pinned(
        config: ClientConfig,
        security: Security,
        pins_cluster: bool,
    ) -> Result<Client, MetadataError> {
        let bootstrap = address::parse_list(&config.bootstrap).map_err(MetadataError::BadBootstrap)?;
        let Some(first) = bootstrap.first() else {
            return Err(MetadataError::NoBootstrap);
        };
        let Security { tls, login } = security;
        let tls = tls.map(|files| tls::client_config(&files)).transpose();
        let tls = tls.map_err(|error| unusable(first, SecurityError::Files(error)))?;
        let dialer = Dialer {
            client_id: config.client_id.clone(),
            timeout: config.connect_timeout,
            tls,
            login: login.map(Arc::new),
            connector: None,
            history: Arc::default(),
        };
        Ok(Client::start_dialling(config, bootstrap, dialer, pins_cluster))
    }

    /// Like [`Client::start`], over connections that the caller makes.
    #[doc(hidden)]
    pub fn start_over(config: ClientConfig, connector: Arc<dyn Connector>) -> Result<Client, MetadataError> {
        let bootstrap = address::parse_list(&config.bootstrap).map_err(MetadataError::BadBootstrap)?;
        if bootstrap.is_empty() {
            return Err(MetadataError::NoBootstrap);
        }
        let dialer = Dialer {
            client_id: config.client_id.clone(),
            timeout: config.connect_timeout,
            tls: None,
            login: None,
            connector: Some(connector),
            history: Arc::default(),
        };
        Ok(Client::start_dialling(config, bootstrap, dialer, false))
    }

    fn start_dialling(config: ClientConfig, bootstrap: Vec<HostPort>, dialer: Dialer, pins_cluster: bool) -> Client {
        let keeper = Keeper::new(
            config.clone(),
            bootstrap.clone(),
            Pool::new(dialer.clone()),
            pins_cluster,
        );
        let keeper = Arc::new(keeper);
        let keeper_task = runtime::spawn(Arc::clone(&keeper).run());
        let inner = Inner {
            config,
            bootstrap,
            pool: Pool::new(dialer.clone()),
            background_pool: Pool::new(dialer),
            keeper,
            keeper_task,
            started: Instant::now(),
            worker: OnceLock::new(),
        };
        Client {
            inner: Arc::new(inner),
            is_in_background: false,
        }
    }

    /// Administration of topics, settings, groups and the cluster.
    pub fn admin(&self) -> Admin {
        Admin::new(self.clone())
    }

    pub fn config(&self) -> &ClientConfig {
        &self.inner.config
    }

    /// Counters since the client was created, which include its producers and consumers.
    pub fn statistics(&self) -> ClientStatistics {
        let history = &self.dialer().history;
        ClientStatistics {
            connections_opened: history.connections.load(Ordering::Relaxed),
            connection_failures: history.failures.load(Ordering::Relaxed),
        }
    }

    /// The cluster metadata as last received. It contains only the topics that were looked up or are in use.
    pub fn cluster(&self) -> Arc<Cluster> {
        self.inner.keeper.cluster()
    }

    /// The cluster metadata and all changes.
    pub fn watch_cluster(&self) -> watch::Receiver<Arc<Cluster>> {
        self.inner.keeper.watch()
    }

    /// Requests fresh metadata and returns at once. [`Client::watch_cluster`] reports when it arrives.
    pub fn refresh(&self) {
        self.inner.keeper.refresh();
    }

    /// Looks up a topic, waiting up to `api_timeout` for it to appear.
    ///
    /// # Errors
    /// No broker answered, the topic did not appear in time, or the broker refused the name.
    pub async fn topic(&self, name: &str) -> Result<Arc<Topic>, MetadataError> {
        self.topic_within(name, self.inner.config.api_timeout).await
    }

    /// Like [`Client::topic`], but waits at most `timeout`.
    ///
    /// # Errors
    /// As for [`Client::topic`].
    pub async fn topic_within(&self, name: &str, timeout: Duration) -> Result<Arc<Topic>, MetadataError> {
        let topic = self.wait_for_topic(name, timeout, Creation::Allowed).await?;
        self.inner.keeper.pin(name);
        Ok(topic)
    }

    /// Like [`Client::topic_within`], for a caller with an [`Interest`] of its own.
    pub(crate) async fn wait_for_topic(
        &self,
        name: &str,
        timeout: Duration,
        creation: Creation,
    ) -> Result<Arc<Topic>, MetadataError> {
        let mut interest = self.interest();
        interest.add_with(&Arc::from(name), creation);
        let found = self.inner.keeper.wait_for(timeout, |cluster| {
            if creation == Creation::Allowed {
                self.inner.keeper.allow_creation(name);
            }
            let topic = cluster.topics.get(name)?;
            match topic.error {
                None => Some(Ok(Arc::clone(topic))),
                Some(code) if code.is_retriable() => None,
                Some(code) => Some(Err(MetadataError::Refused {
                    topic: name.to_owned(),
                    code,
                })),
            }
        });
        match found.await {
            Ok(outcome) => outcome,
            Err(MetadataError::NoBroker { cause: None, waited }) => Err(MetadataError::UnknownTopic {
                topic: name.to_owned(),
                waited,
            }),
            Err(failure) => Err(failure),
        }
    }

    /// The cluster metadata, as soon as there are any.
    pub(crate) async fn known_cluster(&self) -> Result<Arc<Cluster>, MetadataError> {
        if self.cluster().brokers.is_empty() {
            self.refresh();
            let any = |cluster: &Cluster| (!cluster.brokers.is_empty()).then_some(());
            self.inner.keeper.wait_for(self.inner.config.api_timeout, any).await?;
        }
        Ok(self.cluster())
    }

    pub(crate) fn keep_alive(&self, worker: &Arc<Worker>) {
        self.inner.worker.get_or_init(|| Arc::clone(worker));
    }

    pub(crate) fn interest(&self) -> Interest {
        Interest::new(Arc::clone(&self.inner.keeper))
    }

    /// Lets the next metadata request create a missing topic in which the caller has an [`Interest`].
    pub(crate) fn allow_creation(&self, topic: &str) {
        self.inner.keeper.allow_creation(topic);
    }

    /// A clone for a task that must not depend on the program's threads. [`Client::spawn`] starts that task.
    pub(crate) fn in_background(&self) -> Client {
        // A connector may start the broker's side of a connection, which belongs on the caller's runtime.
        let is_in_background = self.dialer().connector.is_none() && background::runtime().is_some();
        Client {
            is_in_background,
            ..self.clone()
        }
    }

    pub(crate) fn is_in_background(&self) -> bool {
        self.is_in_background
    }

    pub(crate) fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        match self.is_in_background.then(background::runtime).flatten() {
            Some(runtime) => runtime.spawn(task),
            None => runtime::spawn(task),
        }
    }

    /// Applies leader hints from a response. Returns the cluster metadata after that, or `None` if there are no hints.
    pub(crate) fn take_hints(&self, hints: Vec<LeaderHint>) -> Option<Arc<Cluster>> {
        let any = !hints.is_empty();
        for hint in hints {
            self.inner.keeper.hint(hint);
        }
        any.then(|| self.cluster())
    }

    pub(crate) fn dialer(&self) -> &Dialer {
        self.inner.pool.dialer()
    }

    /// Microseconds since this client was created.
    pub(crate) fn now(&self) -> Moment {
        Moment(u64::try_from(self.inner.started.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    pub(crate) fn instant(&self, moment: Moment) -> Instant {
        self.inner.started + Duration::from_micros(moment.0)
    }

    /// Sleeps until this moment, or for ever.
    pub(crate) async fn sleep_until(&self, moment: Option<Moment>) {
        match moment {
            Some(at) => runtime::sleep_until(self.instant(at).into()).await,
            None => std::future::pending().await,
        }
    }

    /// The shared connection to a broker, whose address comes from the cluster metadata.
    pub(crate) async fn connection(&self, node: NodeId) -> Result<Connection, RequestError> {
        let address = self.cluster().brokers.get(&node).map(Broker::address);
        let address = address.ok_or(RequestError::UnknownBroker { node: node.0 })?;
        self.connection_at(&address).await
    }

    /// The shared connection to the broker at this address.
    #[inline(never)]
    pub(crate) fn connection_at<'a>(
        &'a self,
        address: &'a HostPort,
    ) -> BoxFuture<'a, Result<Connection, RequestError>> {
        let pool = if self.is_in_background {
            &self.inner.background_pool
        } else {
            &self.inner.pool
        };
        Box::pin(async move { pool.get(address).await.map_err(RequestError::Connect) })
    }

    /// The addresses of all known brokers, then those of the bootstrap list.
    fn addresses(&self) -> Vec<HostPort> {
        let cluster = self.cluster();
        let known = cluster.brokers.values().map(Broker::address);
        let mut addresses: Vec<HostPort> = known.collect();
        for address in &self.inner.bootstrap {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        addresses
    }

    /// A connection to any broker. `first` is tried before the others.
    #[inline(never)]
    pub(crate) fn any_connection(&self, first: Option<NodeId>) -> BoxFuture<'_, Result<Connection, RequestError>> {
        Box::pin(async move {
            self.ask_any(first, |connection| std::future::ready(Ok(connection)))
                .await
        })
    }

    /// Asks one broker after the other, starting with `first`. If one is slow to answer, the next is asked as well, so
    /// use this only for requests that several brokers may answer.
    pub(crate) async fn ask_any<T, F>(
        &self,
        first: Option<NodeId>,
        ask: impl Fn(Connection) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let cluster = self.cluster();
        let first = first.and_then(|id| cluster.brokers.get(&id));
        let mut candidates = self.addresses();
        if let Some(first) = first.map(Broker::address) {
            candidates.retain(|address| *address != first);
            candidates.insert(0, first);
        }
        let ask = &ask;
        let asked = |address: HostPort| async move { ask(self.connection_at(&address).await?).await };
        // There is always a candidate, because the bootstrap list is not empty.
        let unknown = RequestError::UnknownBroker { node: -1 };
        let answer = ask_in_turn(candidates, BROKER_HEDGE_DELAY, asked).await;
        answer.unwrap_or(Err(unknown))
    }
}

/// The error of a client that can't connect to any broker.
fn unusable(first: &HostPort, error: SecurityError) -> MetadataError {
    MetadataError::NoBroker {
        waited: Duration::ZERO,
        cause: Some(Box::new(RequestError::Connect(ConnectError::insecure(first, error)))),
    }
}

/// Turns a response's error code into a `Result`.
pub(crate) fn check(code: i16) -> Result<(), ErrorCode> {
    match code_from_wire(code) {
        ErrorCode::None => Ok(()),
        code => Err(code),
    }
}
