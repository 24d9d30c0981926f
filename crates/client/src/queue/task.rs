//! The queue consumer's background task: carries out the core's effects and feeds back the results.
//!
//! A share session ends with its connection, so each session has a connection of its own. Heartbeats use the client's
//! shared connections.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};

use futures_util::future::{AbortHandle, BoxFuture, abortable};
use futures_util::stream::FuturesUnordered;
use futures_util::task::AtomicWaker;
use futures_util::{FutureExt, StreamExt};
use klamm_types::{Moment, NodeId};
use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell, oneshot};

use super::core::{Core, Effect, Event, Kind, Outcome, Request, Ticket};
use super::exchange::Exchange;
use super::failures::{Failed, Failures};
use crate::client::Client;
use crate::net::Connection;

/// State shared by the task, the consumer and its deliveries.
pub(super) struct Shared {
    pub client: Client,
    /// Do not hold this lock across an await, or while dropping a delivery.
    pub state: Mutex<State>,
    /// Wakes the task: the core may have something to do.
    pub wake: Notify,
    /// Wakes the program: there is a record or an error.
    pub ready: AtomicWaker,
    pub failures: Arc<Mutex<Failures>>,
}

pub(super) struct State {
    pub core: Core,
    waiters: BTreeMap<u64, Waiter>,
    last_waiter: u64,
    /// The task drops this sender when the consumer has closed.
    pub on_exit: Option<mpsc::Sender<()>>,
}

struct Waiter {
    kind: Kind,
    sender: oneshot::Sender<Result<(), Failed>>,
}

impl Shared {
    pub fn new(client: Client, core: Core, group: String) -> Shared {
        Shared {
            client,
            state: Mutex::new(State {
                core,
                waiters: BTreeMap::new(),
                last_waiter: 0,
                on_exit: None,
            }),
            wake: Notify::new(),
            ready: AtomicWaker::new(),
            failures: Arc::new(Mutex::new(Failures::new(group))),
        }
    }

    pub fn acknowledge(&self, ticket: Ticket, kind: Kind) -> oneshot::Receiver<Result<(), Failed>> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        state.last_waiter += 1;
        let id = state.last_waiter;
        let waiter = Waiter { kind, sender };
        match state.core.acknowledge(self.client.now(), ticket, kind, id) {
            Ok(()) => drop(state.waiters.insert(id, waiter)),
            refused => self.settle(waiter, refused),
        }
        self.wake.notify_one();
        receiver
    }

    fn settle(&self, waiter: Waiter, outcome: Outcome) {
        let outcome = outcome.map_err(|error| Failed::new(&self.failures, waiter.kind, error));
        // If the program has dropped the confirmation, a failure reports itself.
        drop(waiter.sender.send(outcome));
    }
}

impl State {
    /// Whether an exit of the process would now cost a record an attempt or its acknowledgement.
    pub fn has_unfinished_work(&self, now: Moment) -> bool {
        self.core.buffered() > 0 || !self.waiters.is_empty() || self.core.has_last_attempt(now)
    }
}

/// A session's connection, which its first request opens.
#[derive(Default)]
struct Link {
    connection: Arc<OnceCell<Connection>>,
    request: Option<AbortHandle>,
}

impl Drop for Link {
    fn drop(&mut self) {
        self.request.iter().for_each(AbortHandle::abort);
        self.connection.get().into_iter().for_each(Connection::close);
    }
}

pub(super) struct Task {
    shared: Arc<Shared>,
    exchange: Arc<Exchange>,
    links: BTreeMap<NodeId, Link>,
    /// An aborted request yields `None`.
    running: FuturesUnordered<BoxFuture<'static, Option<Event>>>,
}

impl Task {
    pub fn new(shared: Arc<Shared>, exchange: Arc<Exchange>) -> Task {
        Task {
            shared,
            exchange,
            links: BTreeMap::new(),
            running: FuturesUnordered::new(),
        }
    }

    /// Runs until the consumer has closed.
    pub async fn run(mut self) -> Outcome {
        let shared = Arc::clone(&self.shared);
        let mut cluster = shared.client.watch_cluster();
        let mut event = Some(Event::Cluster(shared.client.cluster()));
        loop {
            let ((effects, wake_at), has_news, closed) = {
                let core = &mut shared.state.lock().core;
                let now = shared.client.now();
                if let Some(event) = event {
                    core.handle(now, event);
                }
                (
                    core.poll(now),
                    core.has_news(now) || core.awaits_request(now),
                    core.closed(),
                )
            };
            if has_news {
                shared.ready.wake();
            }
            for effect in effects {
                self.perform(effect);
            }
            if let Some(outcome) = closed {
                shared.state.lock().on_exit = None;
                return outcome;
            }
            event = tokio::select! {
                Some(event) = self.running.next() => event,
                Ok(()) = cluster.changed() => Some(Event::Cluster(Arc::clone(&cluster.borrow_and_update()))),
                () = shared.wake.notified() => None,
                () = shared.client.sleep_until(wake_at) => None,
            };
        }
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::FindCoordinator => {
                let exchange = Arc::clone(&self.exchange);
                let found = async move { Some(Event::Coordinator(exchange.find_coordinator().await)) };
                self.running.push(found.boxed());
            }
            Effect::Heartbeat { node, epoch } => {
                let exchange = Arc::clone(&self.exchange);
                let answered = async move { Some(Event::Heartbeat(exchange.heartbeat(node, epoch).await)) };
                self.running.push(answered.boxed());
            }
            Effect::Send(node, request) => self.send(node, request),
            Effect::Disconnect(node) => drop(self.links.remove(&node)),
            Effect::Settle { waiter, outcome } => {
                let waiter = self.shared.state.lock().waiters.remove(&waiter);
                if let Some(waiter) = waiter {
                    self.shared.settle(waiter, outcome);
                }
            }
            Effect::Refresh => self.shared.client.refresh(),
        }
    }

    fn send(&mut self, node: NodeId, request: Request) {
        let link = self.links.entry(node).or_default();
        let (exchange, connection) = (Arc::clone(&self.exchange), Arc::clone(&link.connection));
        let (answered, abort) = abortable(async move {
            let connection = connection.get_or_try_init(|| exchange.dial(node)).await?;
            exchange.send(connection, &request).await
        });
        link.request = Some(abort);
        self.running.push(
            answered
                .map(move |outcome| Some(Event::Answered(node, outcome.ok()?)))
                .boxed(),
        );
    }
}
