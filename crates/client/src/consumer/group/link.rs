//! Connects the program, the group's background task and the two cores. Every event goes through `step`, which carries
//! out at once what does not have to wait, and leaves requests to the task.
//!
//! Lock order: the group's state, then the fetching core. Neither is held across an await.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, mpsc};

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use klamm_types::{LogLimit, Moment, NodeId};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::core::{Call, Core, CoreConfig, Effect, Event, Request, Response, Settled, Subscription, Turn};
use super::exchange::{ExchangeConfig, perform};
use crate::client::Client;
use crate::consumer::error::ConsumeError;
use crate::consumer::task::Shared;
use crate::error::{MetadataError, RequestError};
use crate::metadata::{Broker, Creation, Interest};
use crate::net::Connection;

pub(super) struct Link {
    client: Client,
    /// The fetching side of the consumer.
    fetching: Arc<Shared>,
    state: Mutex<State>,
    /// The core may have a turn or an error for the program. Spares the lock for each record.
    has_news: AtomicBool,
    /// Wakes the task.
    wake: Notify,
}

struct State {
    core: Core,
    requests: Vec<Request>,
    waiters: BTreeMap<u64, oneshot::Sender<Settled>>,
    last_waiter: u64,
    wake_at: Option<Moment>,
    interest: Interest,
    /// Set when the consumer is dropped. The task then ends as soon as the member has left, and drops this sender.
    on_exit: Option<mpsc::Sender<()>>,
}

/// What the program has to do next.
pub(super) enum Next {
    Turn(Turn),
    Failed(ConsumeError),
    Nothing,
}

impl Link {
    pub fn new(client: Client, fetching: Arc<Shared>, config: CoreConfig) -> Link {
        let core = Core::new(config, client.cluster());
        let state = State {
            core,
            requests: Vec::new(),
            waiters: BTreeMap::new(),
            last_waiter: 0,
            wake_at: None,
            interest: client.interest(),
            on_exit: None,
        };
        Link {
            client,
            fetching,
            state: Mutex::new(state),
            has_news: AtomicBool::new(false),
            wake: Notify::new(),
        }
    }

    /// Reads from the core.
    pub fn look<T>(&self, at: impl FnOnce(&Core) -> T) -> T {
        at(&self.state.lock().core)
    }

    pub fn next(&self) -> Next {
        if !self.has_news.load(Ordering::Acquire) {
            return Next::Nothing;
        }
        let core = &mut self.state.lock().core;
        if let Some(turn) = core.turn() {
            return Next::Turn(turn.clone());
        }
        if let Some(failure) = core.failure() {
            return Next::Failed(ConsumeError::Group(failure.clone()));
        }
        self.has_news.store(false, Ordering::Release);
        core.take_refused_topic().map_or(Next::Nothing, |(topic, code)| {
            let topic = topic.to_string();
            Next::Failed(ConsumeError::Topic(Arc::new(MetadataError::Refused { topic, code })))
        })
    }

    pub fn subscribe(&self, subscription: Subscription, creation: Creation) {
        let mut state = self.state.lock();
        if let Subscription::Topics(topics) = &subscription {
            for topic in topics {
                state.interest.add_with(topic, creation);
            }
        }
        self.step_in(&mut state, Event::Subscribe(subscription));
    }

    /// Leaves the group without a commit, and ends the task. Waits briefly for the coordinator's response.
    pub fn leave_after_drop(&self) {
        let (on_exit, exited) = mpsc::channel();
        let mut state = self.state.lock();
        state.on_exit = Some(on_exit);
        let reason = "the consumer was dropped".to_owned();
        self.step_in(&mut state, Event::Leave { waiter: 0, reason });
        let waits = state.core.is_leaving() && self.client.is_in_background();
        drop(state);
        if waits {
            crate::background::wait_for_exit(&exited);
        }
    }

    pub fn step(&self, event: Event) {
        self.step_in(&mut self.state.lock(), event);
    }

    /// Like `step`, for events with a result. Returns a receiver for it.
    pub fn ask(&self, event: impl FnOnce(u64) -> Event) -> oneshot::Receiver<Settled> {
        let (tell, told) = oneshot::channel();
        let mut state = self.state.lock();
        state.last_waiter += 1;
        let waiter = state.last_waiter;
        state.waiters.insert(waiter, tell);
        self.step_in(&mut state, event(waiter));
        told
    }

    /// Called when the program polls. The core needs a step only if it was waiting for a poll.
    pub fn poll_started(&self) {
        self.fetching.core().mark_processed();
        let mut state = self.state.lock();
        if state.core.poll_started(self.client.now()) {
            self.step_in(&mut state, Event::Tick);
        }
    }

    /// Like `poll_started` followed by `poll_ended`.
    pub fn polled(&self, now: Moment) {
        self.fetching.core().mark_processed();
        let mut state = self.state.lock();
        let was_idle = state.core.poll_started(now);
        state.core.poll_ended(now);
        if was_idle {
            self.step_in(&mut state, Event::Tick);
        }
    }

    pub fn poll_ended(&self) {
        self.state.lock().core.poll_ended(self.client.now());
    }

    fn step_in(&self, state: &mut State, event: Event) {
        let now = self.client.now();
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let mut effects = Vec::new();
            state.wake_at = state.core.step(now, event, &mut effects);
            for effect in effects {
                self.perform(state, effect, &mut events);
            }
        }
        if state.core.has_news() {
            self.has_news.store(true, Ordering::Release);
            self.fetching.ready.wake();
        }
        self.wake.notify_one();
    }

    fn perform(&self, state: &mut State, effect: Effect, events: &mut VecDeque<Event>) {
        match effect {
            Effect::Send(request) => state.requests.push(request),
            Effect::Begin(partitions) => {
                let mut core = self.fetching.core();
                for (key, begin) in &partitions {
                    core.begin(key, begin);
                }
                self.fetching.wake.notify_one();
            }
            Effect::CommitProcessed => events.push_back(Event::AutoCommit(self.fetching.core().processed())),
            Effect::Settle { waiter, outcome } => {
                if let Some(tell) = state.waiters.remove(&waiter) {
                    tell.send(outcome).unwrap_or_else(log_unobserved);
                }
            }
            Effect::Want(topics) => {
                let used = state.core.topics_in_use();
                state.interest.retain(|topic| used.contains(topic));
                for topic in &topics {
                    state.interest.add(topic);
                }
            }
            Effect::Refresh => self.client.refresh(),
        }
    }

    /// The requests that the task has to send, and when it has to call `step` again; `None` if the task is done.
    fn take_requests(&self) -> Option<(Vec<Request>, Option<Moment>)> {
        let mut state = self.state.lock();
        if !state.core.is_leaving() && state.on_exit.take().is_some() {
            return None;
        }
        Some((std::mem::take(&mut state.requests), state.wake_at))
    }
}

/// Logs a failed commit whose outcome the program does not wait for.
pub(super) fn log_unobserved(outcome: Settled) {
    static LIMIT: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);
    if let Settled::Committed(Err(error)) = outcome
        && let Some(suppressed) = LIMIT.may_log()
    {
        tracing::warn!(
            suppressed,
            error = klamm_types::chain(&error),
            "a commit failed, and the program did not wait for it"
        );
    }
}

/// The connection for JoinGroup and SyncGroup, while it is idle. They have one of their own, because the coordinator
/// answers them only when the other members are ready. All other requests use the client's shared connections.
type Slot = Arc<Mutex<Option<Connection>>>;

/// The background task: sends the core's requests and returns the responses to it. Runs until the consumer is dropped
/// and has left its group.
pub(super) async fn run(link: Arc<Link>, exchange: ExchangeConfig) {
    let exchange = Arc::new(exchange);
    let slot: Slot = Arc::default();
    let mut cluster = link.client.watch_cluster();
    let mut running: FuturesUnordered<BoxFuture<'static, Event>> = FuturesUnordered::new();
    while let Some((requests, wake_at)) = link.take_requests() {
        for request in requests {
            let (client, exchange, slot) = (link.client.clone(), Arc::clone(&exchange), Arc::clone(&slot));
            running.push(exchange_one(client, exchange, slot, request).boxed());
        }
        let event = tokio::select! {
            Some(event) = running.next() => event,
            () = link.wake.notified() => continue,
            Ok(()) = cluster.changed() => Event::Cluster(Arc::clone(&cluster.borrow_and_update())),
            () = link.client.sleep_until(wake_at) => Event::Tick,
        };
        link.step(event);
    }
}

async fn exchange_one(client: Client, exchange: Arc<ExchangeConfig>, slot: Slot, request: Request) -> Event {
    let waits = matches!(request.call, Call::Join(_) | Call::Sync(_));
    let outcome = match request.node {
        Some(node) if waits => wait_at(&client, &exchange, &slot, node, &request.call).await,
        node => at_once(&client, &exchange, node, &request.call).await,
    };
    Event::Answered {
        id: request.id,
        outcome: outcome.map_err(Arc::new),
    }
}

async fn at_once(
    client: &Client,
    exchange: &ExchangeConfig,
    node: Option<NodeId>,
    call: &Call,
) -> Result<Response, RequestError> {
    if let Some(node) = node {
        let connection = client.connection(node).await?;
        return perform(&connection, exchange, call).await;
    }
    // Any broker can answer this, so a broker that has lost power must not delay it.
    let ask = |connection: Connection| async move { perform(&connection, exchange, call).await };
    client.ask_any(None, ask).await
}

async fn wait_at(
    client: &Client,
    exchange: &ExchangeConfig,
    slot: &Slot,
    node: NodeId,
    call: &Call,
) -> Result<Response, RequestError> {
    let address = client.cluster().brokers.get(&node).map(Broker::address);
    let address = address.ok_or(RequestError::UnknownBroker { node: node.0 })?;
    let idle = slot.lock().take();
    let connection = match idle.filter(|idle| !idle.is_closed() && *idle.address() == address) {
        Some(connection) => connection,
        None => client.dialer().dial(&address).await.map_err(RequestError::Connect)?,
    };
    let outcome = perform(&connection, exchange, call).await;
    *slot.lock() = Some(connection);
    outcome
}
