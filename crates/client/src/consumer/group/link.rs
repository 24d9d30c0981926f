//! Connects the program, the group's background task and the two cores. Every event goes through `step`, which carries
//! out at once what does not have to wait, and leaves requests to the task.
//!
//! Lock order: the group's state, then the fetching core. Neither is held across an await.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use klamm_types::{Moment, NodeId};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::core::{Call, Core, CoreConfig, Effect, Event, Request, Response, Settled, Turn};
use super::exchange::{ExchangeConfig, perform};
use crate::client::Client;
use crate::consumer::error::GroupError;
use crate::consumer::task::Shared;
use crate::error::RequestError;
use crate::metadata::Broker;
use crate::net::Connection;

pub(super) struct Link {
    client: Client,
    /// The fetching side of the consumer.
    fetching: Arc<Shared>,
    state: Mutex<State>,
    /// Wakes the task.
    wake: Notify,
}

struct State {
    core: Core,
    requests: Vec<Request>,
    waiters: BTreeMap<u64, oneshot::Sender<Settled>>,
    last_waiter: u64,
    wake_at: Option<Moment>,
}

/// What the program has to do next.
pub(super) enum Next {
    Turn(Turn),
    Failed(GroupError),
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
        };
        Link {
            client,
            fetching,
            state: Mutex::new(state),
            wake: Notify::new(),
        }
    }

    /// Reads from the core.
    pub fn look<T>(&self, at: impl FnOnce(&Core) -> T) -> T {
        at(&self.state.lock().core)
    }

    pub fn next(&self) -> Next {
        let state = self.state.lock();
        match (state.core.turn(), state.core.failure()) {
            (Some(turn), _) => Next::Turn(turn.clone()),
            (None, Some(failure)) => Next::Failed(failure.clone()),
            (None, None) => Next::Nothing,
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
        if state.core.turn().is_some() || state.core.failure().is_some() {
            self.fetching.ready.notify_one();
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
                    // The receiver may have been dropped.
                    let _ = tell.send(outcome);
                }
            }
            Effect::Want(topics) => topics.iter().for_each(|topic| self.client.want_topic(topic)),
            Effect::Refresh => self.client.refresh(),
        }
    }

    /// The requests that the task has to send, and when it has to call `step` again.
    fn take_requests(&self) -> (Vec<Request>, Option<Moment>) {
        let mut state = self.state.lock();
        (std::mem::take(&mut state.requests), state.wake_at)
    }
}

/// The connection for JoinGroup and SyncGroup, while it is idle. They have one of their own, because the coordinator
/// answers them only when the other members are ready. All other requests use the client's shared connections.
type Slot = Arc<Mutex<Option<Connection>>>;

/// The background task: sends the core's requests and returns the responses to it. Runs until the consumer is dropped,
/// which aborts it.
pub(super) async fn run(link: Arc<Link>, exchange: ExchangeConfig) {
    let exchange = Arc::new(exchange);
    let slot: Slot = Arc::default();
    let mut cluster = link.client.watch_cluster();
    let mut running: FuturesUnordered<BoxFuture<'static, Event>> = FuturesUnordered::new();
    loop {
        let (requests, wake_at) = link.take_requests();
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
