//! The producer's task: carries out the core's effects and reports the results back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use klamm_types::{Moment, NodeId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore, watch};

use super::core::{Completed, Core, Effect, Event, Identity, Request};
use super::exchange::{ExchangeConfig, Exchanged, ask_identity, failed, finish, submit};
use super::failures::{FailedBatch, FailureLog, Failures};
use super::record::Ticket;
use super::transaction::Coordinator;
use crate::client::Client;
use crate::consumer::TopicPartition;
use crate::metadata::{Broker, Cluster};
use crate::net::Connection;
use crate::net::backoff::REFUSED_REST;
use crate::runtime;

/// A broker that doesn't answer a request for a producer id within this time is skipped.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(2);

/// State shared between the task and the callers of `send`.
pub(super) struct Shared {
    core: Mutex<Core<Ticket>>,
    pub wake: Notify,
    /// Free bytes of buffer memory.
    pub memory: Semaphore,
    /// How many callers wait for buffer memory.
    pub waiting: AtomicUsize,
    /// `send` accepts no more records.
    pub closing: AtomicBool,
    /// The core is aborted, and MUST NOT be polled again.
    closed: AtomicBool,
    pub records_delivered: AtomicU64,
    pub failures: Mutex<Failures>,
    /// A transactional producer has no log, because its commits report failures.
    log: Mutex<Option<Arc<FailureLog>>>,
}

impl Shared {
    pub fn new(core: Core<Ticket>, buffer_memory: usize, log: Option<Arc<FailureLog>>) -> Shared {
        Shared {
            core: Mutex::new(core),
            wake: Notify::new(),
            memory: Semaphore::new(buffer_memory),
            waiting: AtomicUsize::new(0),
            closing: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            records_delivered: AtomicU64::new(0),
            failures: Mutex::default(),
            log: Mutex::new(log),
        }
    }

    /// The lock must not be held across an await.
    pub fn core(&self) -> MutexGuard<'_, Core<Ticket>> {
        self.core.lock()
    }

    /// Fails all undelivered records, and ends the task. The failures are logged before this returns, because the process
    /// may be about to exit.
    pub fn stop(&self) {
        let mut effects = Vec::new();
        let mut core = self.core();
        self.closing.store(true, Ordering::Release);
        self.closed.store(true, Ordering::Release);
        core.abort(&mut effects);
        self.count(&effects);
        drop(core);
        let log = self.log.lock().take();
        for effect in effects {
            if let Effect::Complete(completed) = effect {
                self.complete(completed, log.as_ref());
            }
        }
        // Callers that wait for buffer memory get an error.
        self.memory.close();
        self.wake.notify_one();
    }

    /// The caller MUST hold the core's lock, so that a flush finds each batch either in the core or in the counters.
    fn count(&self, effects: &[Effect<Ticket>]) {
        for effect in effects {
            let Effect::Complete(completed) = effect else { continue };
            let records = completed.share.records.len() as u64;
            match &completed.outcome {
                Ok(_) => _ = self.records_delivered.fetch_add(records, Ordering::Relaxed),
                Err(error) => self.failures.lock().add(&completed.ticket.topic, records, error),
            }
        }
    }

    fn complete(&self, completed: Completed<Ticket>, log: Option<&Arc<FailureLog>>) {
        let outcome = completed.outcome.map_err(|error| {
            Arc::new(FailedBatch {
                error,
                topic: Arc::clone(&completed.ticket.topic),
                unobserved_records: AtomicU64::new(completed.share.records.len() as u64),
                log: log.cloned(),
            })
        });
        completed.ticket.resolve(completed.share, outcome);
        self.memory.add_permits(completed.reserved);
    }
}

/// The result of a future in `running`.
enum Happened {
    Core(Exchanged),
    Connected(NodeId, Connection),
}

pub(super) struct Task {
    client: Client,
    shared: Arc<Shared>,
    exchange: ExchangeConfig,
    /// Only for transactional producers.
    coordinator: Option<Arc<Coordinator>>,
    cluster: watch::Receiver<Arc<Cluster>>,
    links: BTreeMap<NodeId, Connection>,
    running: FuturesUnordered<BoxFuture<'static, Happened>>,
    events: Vec<Event>,
    effects: Vec<Effect<Ticket>>,
    identity_attempts: usize,
}

/// The task's runtime may shut down before the producer is closed.
impl Drop for Task {
    fn drop(&mut self) {
        self.shared.stop();
    }
}

impl Task {
    pub fn new(
        client: Client,
        shared: Arc<Shared>,
        exchange: ExchangeConfig,
        coordinator: Option<Arc<Coordinator>>,
    ) -> Task {
        let mut cluster = client.watch_cluster();
        cluster.mark_changed();
        Task {
            client,
            shared,
            exchange,
            coordinator,
            cluster,
            links: BTreeMap::new(),
            running: FuturesUnordered::new(),
            events: Vec::new(),
            effects: Vec::new(),
            identity_attempts: 0,
        }
    }

    /// Runs until the producer is closed.
    pub async fn run(mut self) {
        while !self.shared.closed.load(Ordering::Acquire) {
            let wake_at = self.step();
            if self.events.is_empty() {
                self.wait(wake_at).await;
            }
        }
    }

    /// Passes all events to the core and carries out its effects.
    fn step(&mut self) -> Option<Moment> {
        let now = self.client.now();
        let (wake_at, log) = {
            let mut core = self.shared.core();
            if self.shared.closed.load(Ordering::Acquire) {
                return Some(now);
            }
            core.hurry = self.shared.waiting.load(Ordering::Relaxed) > 0;
            for event in self.events.drain(..) {
                core.handle(now, event, &mut self.effects);
            }
            let wake_at = core.poll(now, &mut self.effects);
            self.shared.count(&self.effects);
            (wake_at, self.shared.log.lock().clone())
        };
        self.perform(log.as_ref());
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
            Ok(()) = self.cluster.changed() => self.events.push(Event::Cluster(self.client.cluster())),
            () = self.client.sleep_until(wake_at) => {}
        }
    }

    fn note(&mut self, happened: Happened) {
        match happened {
            Happened::Core(Exchanged { event, hints }) => {
                // Leader changes reach the core before the response that named them, so that retries go to the new
                // leader at once.
                self.events.extend(self.client.take_hints(hints).map(Event::Cluster));
                self.events.push(event);
            }
            Happened::Connected(node, connection) => {
                self.links.insert(node, connection);
                self.events.push(Event::Connected(node));
            }
        }
    }

    fn perform(&mut self, log: Option<&Arc<FailureLog>>) {
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                Effect::Dial(node) => self.dial(node),
                Effect::Send(request) => self.send(request),
                Effect::Disconnect(node) => {
                    if let Some(connection) = self.links.remove(&node) {
                        connection.close();
                    }
                }
                Effect::Refresh => {
                    let missing = self.shared.core().missing_topics();
                    missing.iter().for_each(|topic| self.client.allow_creation(topic));
                    self.client.refresh();
                }
                Effect::AskIdentity => self.ask_identity(),
                Effect::AddPartitions { identity, partitions } => self.add_partitions(identity, partitions),
                Effect::Complete(completed) => self.shared.complete(completed, log),
            }
        }
    }

    fn dial(&mut self, node: NodeId) {
        let address = self.client.cluster().brokers.get(&node).map(Broker::address);
        let dialer = self.client.dialer().clone();
        let dialled = async move {
            let failed = || Happened::Core(Exchanged::plain(Event::DialFailed(node)));
            let Some(address) = address else { return failed() };
            match dialer.dial(&address).await {
                Ok(connection) => Happened::Connected(node, connection),
                Err(error) => {
                    match error.security() {
                        // It is retried until the records are too old, because it may be mended meanwhile. Not at once:
                        // brokers may count failed logins.
                        Some(reason) => {
                            warn_of_refusal(node, reason);
                            runtime::sleep(REFUSED_REST).await;
                        }
                        None => tracing::debug!(%error, "connecting to broker {node} failed"),
                    }
                    failed()
                }
            }
        };
        self.running.push(dialled.boxed());
    }

    fn send(&mut self, request: Request) {
        let config = self.exchange;
        let submitted = match self.links.get(&request.node) {
            Some(connection) => submit(
                connection,
                &request,
                config,
                self.coordinator.as_deref().map(Coordinator::id),
            ),
            None => {
                self.events.push(Event::Lost {
                    id: request.id,
                    sent: false,
                });
                return;
            }
        };
        match submitted {
            Ok(pending) => self
                .running
                .push(async move { Happened::Core(finish(pending, request, config).await) }.boxed()),
            Err(failure) => self.events.push(failed(request.id, failure).event),
        }
    }

    fn add_partitions(&mut self, identity: Identity, partitions: Vec<TopicPartition>) {
        // Only the core of a transactional producer asks for this, and that has a coordinator.
        let Some(coordinator) = self.coordinator.clone() else {
            return;
        };
        let added = async move {
            let outcome = coordinator.add_partitions(identity, &partitions).await;
            Happened::Core(Exchanged::plain(Event::PartitionsAdded(outcome)))
        };
        self.running.push(added.boxed());
    }

    fn ask_identity(&mut self) {
        // Each attempt starts with another broker, because a stopped one would not answer.
        let cluster = self.client.cluster();
        let count = cluster.brokers.len().max(1);
        let first = cluster.brokers.keys().nth(self.identity_attempts % count).copied();
        self.identity_attempts += 1;
        let client = self.client.clone();
        let timeout = self.exchange.request_timeout.min(IDENTITY_TIMEOUT);
        let asked = async move { Happened::Core(Exchanged::plain(ask_identity(client, first, timeout).await)) };
        self.running.push(asked.boxed());
    }
}

/// Logs the reason with its causes.
fn warn_of_refusal(node: NodeId, reason: &(dyn std::error::Error + 'static)) {
    tracing::warn!(reason, "broker {node} can't be used");
}
