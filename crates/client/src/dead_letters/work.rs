//! Carries out the core's actions: calls the program's function, writes dead letters, and cancels both.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{AbortHandle, Abortable, abortable};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use klamm_types::Moment;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::core::{Action, Core, Ticket};
use super::error::ProcessError;
use super::headers::DeadLetter;
use super::retry::{Failure, RetryConfig};
use crate::client::Client;
use crate::consumer::{Consumer, ConsumerRecord, OffsetTracker, TopicPartition};
use crate::producer::{ProduceError, Producer, SendError};

/// A function that blocks or never waits must not keep `run` from polling, or from seeing its stop signal.
const YIELD_INTERVAL: Duration = Duration::from_millis(10);
/// How often waiting calls are checked for lost partitions.
const LOSS_INTERVAL: Duration = Duration::from_millis(200);
pub(super) const LOST: &str = "the consumer has lost the partition";

/// Shared by `run` and the rebalance listener.
pub(super) struct Shared {
    state: Mutex<State>,
    tracker: OffsetTracker,
    has_lost: Box<dyn Fn() -> bool + Send + Sync>,
    /// Some work has ended.
    pub ended: Notify,
}

pub(super) struct State {
    pub core: Core,
    /// Cancels the latest action of each partition.
    aborts: BTreeMap<TopicPartition, AbortHandle>,
}

impl Shared {
    pub fn new(core: Core, consumer: &Consumer, tracker: OffsetTracker) -> Shared {
        Shared {
            state: Mutex::new(State {
                core,
                aborts: BTreeMap::new(),
            }),
            tracker,
            has_lost: consumer.loss_probe(),
            ended: Notify::new(),
        }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Forgets partitions, and cancels their actions. The records of those actions stay unfinished.
    pub fn release(&self, partitions: &[TopicPartition], reason: &str) {
        let mut state = self.state();
        for partition in partitions {
            if state.core.is_acting([partition]) {
                tracing::warn!(%partition, reason, "a call was cancelled; its record will be processed again");
            }
            if let Some(action) = state.aborts.remove(partition) {
                action.abort();
            }
        }
        state.core.release(partitions);
        self.ended.notify_one();
    }

    fn release_all(&self, reason: &str) {
        let partitions = self.state().core.partitions();
        self.release(&partitions, reason);
    }
}

/// Ends a consumer that has no dead-letter topic.
pub(super) enum Fatal {
    Failed(ProcessError),
    Panicked(Box<dyn Any + Send>),
}

/// The outcome of an action.
pub(super) enum Done {
    Processed(Ticket, Result<(), Failure>),
    Buried(Ticket, bool),
    GivenUp(Ticket, Fatal),
}

pub(super) async fn carry_out<F, R>(
    action: Action,
    process: &F,
    producer: Option<&Producer>,
    config: &RetryConfig,
) -> Done
where
    F: Fn(ConsumerRecord) -> R,
    R: Future<Output = Result<(), Failure>>,
{
    match (action, producer) {
        (Action::Process(ticket, record), _) => {
            match AssertUnwindSafe(async { process(record).await }).catch_unwind().await {
                Ok(outcome) => Done::Processed(ticket, outcome),
                Err(panic) if producer.is_some() => Done::Processed(ticket, Err(Failure::of_panic(&*panic))),
                Err(panic) => Done::GivenUp(ticket, Fatal::Panicked(panic)),
            }
        }
        (Action::Bury(ticket, record, letter), None) => {
            let failure = ProcessError::Failed {
                partition: record.topic_partition(),
                offset: record.offset,
                message: letter.message.unwrap_or_default(),
            };
            Done::GivenUp(ticket, Fatal::Failed(failure))
        }
        (Action::Bury(ticket, record, letter), Some(producer)) => {
            let topic = config.dead_letter_topic_of(&record.topic);
            let buried = bury(producer, &record, &letter, &topic).await;
            let (partition, offset) = (&ticket.partition, record.offset);
            match &buried {
                Ok(()) => {
                    let (error, cause) = (letter.error.as_deref(), letter.message.as_deref());
                    tracing::warn!(%partition, %offset, topic, error, cause, "a record became a dead letter");
                }
                Err(failure) => {
                    let error: &(dyn std::error::Error + 'static) = failure;
                    tracing::error!(
                        %partition, %offset, topic, error, "the dead letter was not written; the partition is blocked"
                    );
                }
            }
            Done::Buried(ticket, buried.is_ok())
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum BuryError {
    #[error("sending the dead letter")]
    Send(#[from] SendError),
    #[error("delivering the dead letter")]
    Produce(#[from] ProduceError),
}

async fn bury(producer: &Producer, record: &ConsumerRecord, letter: &DeadLetter, topic: &str) -> Result<(), BuryError> {
    producer.send(letter.to_record(record, topic)).await?.await?;
    Ok(())
}

/// The actions under way.
pub(super) struct Work<'c, C, A> {
    client: &'c Client,
    shared: &'c Shared,
    carry_out: C,
    running: FuturesUnordered<Abortable<A>>,
    fatal: Option<Fatal>,
    yielded_at: Moment,
}

impl<'c, C: Fn(Action) -> A, A: Future<Output = Done>> Work<'c, C, A> {
    pub fn new(client: &'c Client, shared: &'c Shared, carry_out: C) -> Self {
        Work {
            client,
            shared,
            carry_out,
            running: FuturesUnordered::new(),
            fatal: None,
            yielded_at: client.now(),
        }
    }

    /// Holds the lock throughout, so that a rebalance misses neither a finished record nor an action to cancel.
    pub fn begin<I: IntoIterator<Item = Action>>(&mut self, decide: impl FnOnce(&mut Core) -> I) {
        let mut state = self.shared.state();
        for action in decide(&mut state.core) {
            let partition = action.ticket().partition.clone();
            let (running, abort) = abortable((self.carry_out)(action));
            state.aborts.insert(partition, abort);
            self.running.push(running);
        }
        state
            .core
            .take_done()
            .for_each(|record| self.shared.tracker.mark_done(&record));
    }

    /// Works until one action has ended or a pause is over. Loses nothing if it is cancelled.
    async fn go_on(&mut self) {
        let client = self.client;
        if client.now().since(self.yielded_at) >= YIELD_INTERVAL {
            tokio::task::yield_now().await;
            self.yielded_at = client.now();
        }
        // The listener hears of a loss only in a poll, and not while a rebalance or the stop waits for the calls.
        if (self.shared.has_lost)() {
            self.shared.release_all(LOST);
        }
        let check_at = client.now() + LOSS_INTERVAL;
        let wake_at = self
            .shared
            .state()
            .core
            .wake_at()
            .map_or(check_at, |at| at.min(check_at));
        tokio::select! {
            Some(ended) = self.running.next() => ended.into_iter().for_each(|done| self.note(done)),
            () = client.sleep_until(Some(wake_at)) => self.begin(|core| core.wake(client.now())),
        }
    }

    fn note(&mut self, done: Done) {
        let now = self.client.now();
        match done {
            Done::Processed(ticket, outcome) => self.begin(|core| core.processed(now, &ticket, outcome)),
            Done::Buried(ticket, acknowledged) => self.begin(|core| core.buried(now, &ticket, acknowledged)),
            Done::GivenUp(ticket, fatal) => {
                self.fatal.get_or_insert(fatal);
                let core = &mut self.shared.state().core;
                core.leave_all();
                core.release([&ticket.partition]);
            }
        }
        self.shared.ended.notify_one();
    }

    pub async fn until(&mut self, reached: impl Fn(&Core) -> bool) {
        while !reached(&self.shared.state().core) {
            self.go_on().await;
        }
    }

    /// Works until `other` is ready. `None` after a fatal failure, which cancels `other`.
    pub async fn during<T>(&mut self, other: impl Future<Output = T>) -> Option<T> {
        let mut other = pin!(other);
        while self.fatal.is_none() {
            tokio::select! {
                biased;
                outcome = &mut other => return Some(outcome),
                () = self.go_on() => {}
            }
        }
        None
    }

    /// Cancels the remaining actions, and returns the first fatal failure.
    pub fn end(self) -> Option<Fatal> {
        self.shared.release_all("the consumer is stopping");
        self.fatal
    }
}
