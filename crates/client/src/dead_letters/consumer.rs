//! The public [`RetryingConsumer`]: polls, calls the program's function, writes dead letters and commits. `core`
//! decides what to do next.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use klamm_record::Compression;
use klamm_types::{ErrorCode, Offset};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::core::{Action, Core, Ticket};
use super::error::{ProcessError, RetrySetupError};
use super::headers::DeadLetter;
use super::retry::{Failure, RetryConfig};
use crate::admin::{AdminError, NewTopic};
use crate::client::Client;
use crate::consumer::{
    Assigned, CommittedOffset, ConsumeError, Consumer, ConsumerConfig, ConsumerRecord, GroupError, PendingCommit,
    RebalanceListener, Revoked, Start, TopicPartition,
};
use crate::producer::{ProduceError, Producer, ProducerConfig, SendError};

/// How long a poll may wait for records. Partitions are paused, resumed and committed between two polls.
const POLL_WAIT: Duration = Duration::from_millis(200);
/// While records are being processed, the others are asked for this often.
const POLL_PAUSE: Duration = Duration::from_millis(20);
/// How long a rebalance and the end of `run` wait for records that are being processed.
const FINISH_WAIT: Duration = Duration::from_secs(30);
/// The interval of commits, if the group's settings name none.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// Dead letters are rare, and a record may be large: it was compressed when it was read.
const DEAD_LETTER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// `max.message.bytes` of a dead-letter topic that is created here: whatever the producer sends, because a record that
/// does not fit would stop its partition for ever.
const TOPIC_MESSAGE_BYTES: &str = "67108864";

/// Processes the records of a consumer group with a function of the program's. A record that fails is tried again, and
/// written to a dead-letter topic if it keeps failing. Created by [`Client::retrying_consumer`].
///
/// * **Order:** the records of a partition are processed one after another, also while one of them is tried again. The
///   other partitions go on in the meantime, each with one record at a time.
/// * **Nothing is skipped:** an offset is committed only after its record was processed, or its dead letter
///   acknowledged by all in-sync replicas. If the program dies, the next member processes the records since the last
///   commit again: each is processed *at least once*.
/// * **A dead-letter topic that can't be written stops the partition.** The consumer logs an error and keeps trying;
///   the other partitions go on.
/// * **Long work is allowed.** The consumer polls all the time, so it stays in its group however long a record takes,
///   as long as the function awaits and does not block the thread.
///
/// ```no_run
/// use klamm_client::{Client, Failure, OffsetReset, RetryConfig};
///
/// # async fn charge(order: &str) -> Result<(), std::io::Error> { Ok(()) }
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::builder("localhost:9092").connect().await?;
/// let builder = client.consumer_builder().group("billing").offset_reset(OffsetReset::Earliest);
/// let consumer = builder.build_retrying(["orders"], RetryConfig::default()).await?;
/// let stop = async { tokio::signal::ctrl_c().await.unwrap_or_default() };
/// consumer.run(stop, |record| async move {
///     let order = str::from_utf8(record.value.as_deref().unwrap_or_default()).map_err(Failure::permanent)?;
///     charge(order).await?;
///     Ok(())
/// }).await?;
/// # Ok(())
/// # }
/// ```
pub struct RetryingConsumer {
    client: Client,
    consumer: Consumer,
    /// Writes the dead letters. Without it, the first failure ends `run`.
    producer: Option<Producer>,
    config: RetryConfig,
    shared: Arc<Shared>,
    commit_interval: Duration,
}

struct Shared {
    core: Mutex<Core>,
    /// Some work has ended.
    ended: Notify,
    /// The failure that ends a consumer without dead letters.
    failure: Mutex<Option<ProcessError>>,
}

impl Client {
    /// Creates a consumer that retries records and writes dead letters. Creates the dead-letter topics, too, if they
    /// don't exist yet, without a limit on the age of their records.
    ///
    /// Of the group's settings, `auto_commit_interval` says how often processed records are committed. Half of
    /// `buffer_memory` is for prefetching, and the other half for the records that wait for their turn.
    ///
    /// # Errors
    /// `config` has no group, or a dead-letter topic can't be created.
    pub async fn retrying_consumer<T: Into<Arc<str>>>(
        &self,
        topics: impl IntoIterator<Item = T>,
        config: ConsumerConfig,
        retries: RetryConfig,
    ) -> Result<RetryingConsumer, RetrySetupError> {
        let topics: Vec<Arc<str>> = topics.into_iter().map(Into::into).collect();
        config.group.as_ref().ok_or(GroupError::NoGroup)?;
        let letters: BTreeSet<String> = topics.iter().map(|topic| retries.dead_letter_topic_of(topic)).collect();
        if let Some(topic) = topics.iter().find(|topic| letters.contains(&***topic)) {
            return Err(RetrySetupError::ReadsDeadLetters {
                topic: topic.to_string(),
            });
        }
        for topic in &letters {
            let prepared = prepare_topic(self, topic).await;
            prepared.map_err(|cause| RetrySetupError::DeadLetterTopic {
                topic: topic.clone(),
                cause,
            })?;
        }
        let producer = self.producer(ProducerConfig {
            // Every client can read it.
            compression: Compression::Gzip,
            request_size_max: DEAD_LETTER_BYTES_MAX,
            buffer_memory: DEAD_LETTER_BYTES_MAX,
            ..ProducerConfig::default()
        });
        let producer = producer.expect("these settings are valid");
        Ok(RetryingConsumer::start(self, topics, config, retries, Some(producer))?)
    }
}

/// Makes sure that the topic exists.
async fn prepare_topic(client: &Client, topic: &str) -> Result<(), AdminError> {
    let missing = match client.admin().describe_topic(topic).await {
        Ok(_) => return Ok(()),
        Err(failure) => failure,
    };
    if missing.code() != Some(ErrorCode::UnknownTopicOrPartition) {
        return Err(missing);
    }
    // They are kept until somebody has dealt with them.
    let new = NewTopic::new(topic)
        .config("retention.ms", "-1")
        .config("max.message.bytes", TOPIC_MESSAGE_BYTES);
    match client.admin().create_topic(new).await {
        Err(failure) if failure.code() != Some(ErrorCode::TopicAlreadyExists) => Err(failure),
        Err(_) | Ok(_) => Ok(()),
    }
}

impl RetryingConsumer {
    pub(crate) fn without_retries(
        client: &Client,
        topics: Vec<Arc<str>>,
        config: ConsumerConfig,
    ) -> Result<RetryingConsumer, ConsumeError> {
        let once = RetryConfig {
            tries_max: 1,
            ..RetryConfig::default()
        };
        RetryingConsumer::start(client, topics, config, once, None).map_err(ConsumeError::Group)
    }

    fn start(
        client: &Client,
        topics: Vec<Arc<str>>,
        mut config: ConsumerConfig,
        retries: RetryConfig,
        producer: Option<Producer>,
    ) -> Result<RetryingConsumer, GroupError> {
        let group = config.group.as_mut().ok_or(GroupError::NoGroup)?;
        let commit_interval = group.auto_commit_interval.take().unwrap_or(COMMIT_INTERVAL);
        config.buffer_memory /= 2;
        let shared = Arc::new(Shared {
            core: Mutex::new(Core::new(retries.clone(), group.group_id.clone(), config.buffer_memory)),
            ended: Notify::new(),
            failure: Mutex::new(None),
        });
        let mut consumer = client.consumer(config);
        consumer.on_rebalance(Handover(Arc::clone(&shared)));
        consumer.subscribe(topics)?;
        Ok(RetryingConsumer {
            client: client.clone(),
            consumer,
            producer,
            config: retries,
            shared,
            commit_interval,
        })
    }

    /// Processes records until `stop` is ready. Then the records in progress may finish, for up to 30 seconds, and the
    /// consumer leaves its group.
    ///
    /// The function is called for several partitions at a time, and again for the same record if it has failed. To do
    /// without retries, it returns [`Failure::permanent`]. To drop a record, it returns `Ok`. A panic ends `run`, and
    /// the record is processed again after a restart. The calls share one task, so spawn or offload work that needs
    /// much CPU. `run` is not cancel-safe: cancelling it commits nothing, so use `stop` instead.
    ///
    /// # Errors
    /// A partition can't be read for a reason that a retry does not mend, or the last commit failed.
    pub async fn run<F, R>(self, stop: impl Future<Output = ()>, process: F) -> Result<(), ProcessError>
    where
        F: Fn(ConsumerRecord) -> R,
        R: Future<Output = Result<(), Failure>>,
    {
        let RetryingConsumer {
            client,
            mut consumer,
            producer,
            config,
            shared,
            commit_interval,
        } = self;
        let carry_out = |action| carry_out(action, &process, producer.as_ref(), &config);
        let mut work = Work {
            client: &client,
            shared: &shared,
            carry_out,
            running: FuturesUnordered::new(),
        };
        let mut commits = Commits::new(commit_interval);
        let mut stop = pin!(stop);
        let outcome = loop {
            // Records that were read ahead are better processed first than paused.
            let _ = timeout(POLL_PAUSE, work.until(Core::is_idle)).await;
            steer(&mut consumer, &shared);
            if shared.failure.lock().is_some() {
                break Ok(());
            }
            commits.go_on(&consumer, &shared);
            let polled = tokio::select! {
                biased;
                () = &mut stop => break Ok(()),
                polled = work.during(consumer.poll(POLL_WAIT)) => polled,
            };
            match polled {
                Ok(records) => work.begin(|core| core.take_in(records)),
                Err(failure) if failure.is_retriable() => {
                    tracing::warn!(
                        error = &failure as &(dyn std::error::Error + 'static),
                        "no records to process for now"
                    );
                }
                Err(failure) => break Err(ProcessError::Consume(failure)),
            }
        };
        shared.core.lock().leave_all();
        let _ = timeout(FINISH_WAIT, work.until(|core| !core.is_acting_anywhere())).await;
        drop(work);
        shared.core.lock().abandon();
        // A listener that outlived a cancelled poll may wait for the abandoned records.
        shared.ended.notify_one();
        let closed = consumer.close().await;
        let processed = shared.failure.lock().take().map_or(Ok(()), Err);
        outcome.and(processed).and(closed.map_err(ProcessError::Commit))
    }
}

/// Rewinds, pauses and resumes partitions as the core has decided. A partition that is no longer assigned needs nothing.
fn steer(consumer: &mut Consumer, shared: &Shared) {
    let mut core = shared.core.lock();
    for (partition, offset) in core.take_rewinds() {
        let _ = consumer.seek(&partition, Start::Offset(offset));
    }
    for (partition, pause) in core.take_pauses() {
        let _ = if pause {
            consumer.pause(&partition)
        } else {
            consumer.resume(&partition)
        };
    }
}

/// The outcome of an action.
enum Done {
    Processed(Ticket, Result<(), Failure>),
    Buried(Ticket, bool),
    GivenUp(Ticket, ProcessError),
}

async fn carry_out<F, R>(action: Action, process: &F, producer: Option<&Producer>, config: &RetryConfig) -> Done
where
    F: Fn(ConsumerRecord) -> R,
    R: Future<Output = Result<(), Failure>>,
{
    match action {
        Action::Process(ticket, record) => Done::Processed(ticket, process(record).await),
        Action::Bury(ticket, record, letter) => {
            let Some(producer) = producer else {
                let (partition, message) = (ticket.partition.clone(), letter.message.unwrap_or_default());
                return Done::GivenUp(
                    ticket,
                    ProcessError::Failed {
                        partition,
                        offset: record.offset,
                        message,
                    },
                );
            };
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
struct Work<'c, C, A> {
    client: &'c Client,
    shared: &'c Shared,
    carry_out: C,
    running: FuturesUnordered<A>,
}

impl<C: Fn(Action) -> A, A: Future<Output = Done>> Work<'_, C, A> {
    fn begin<I: IntoIterator<Item = Action>>(&mut self, decide: impl FnOnce(&mut Core) -> I) {
        let actions = decide(&mut self.shared.core.lock());
        self.running.extend(actions.into_iter().map(&self.carry_out));
    }

    /// Works until one action has ended or a pause is over. Loses nothing if it is cancelled.
    async fn go_on(&mut self) {
        let wake_at = self.shared.core.lock().wake_at();
        let client = self.client;
        tokio::select! {
            Some(done) = self.running.next() => {
                let (now, shared) = (client.now(), self.shared);
                self.begin(|core| match done {
                    Done::Processed(ticket, outcome) => core.processed(now, &ticket, outcome),
                    Done::Buried(ticket, acknowledged) => core.buried(now, &ticket, acknowledged),
                    Done::GivenUp(ticket, failure) => {
                        shared.failure.lock().get_or_insert(failure);
                        core.leave_all();
                        core.buried(now, &ticket, false)
                    }
                });
                self.shared.ended.notify_one();
            }
            () = client.sleep_until(wake_at) => self.begin(|core| core.wake(client.now())),
        }
    }

    async fn until(&mut self, reached: impl Fn(&Core) -> bool) {
        while !reached(&self.shared.core.lock()) {
            self.go_on().await;
        }
    }

    /// Works while something else goes on, which is not interrupted.
    async fn during<T>(&mut self, other: impl Future<Output = T>) -> T {
        let mut other = pin!(other);
        loop {
            tokio::select! {
                outcome = &mut other => return outcome,
                () = self.go_on() => {}
            }
        }
    }
}

/// Commits what is done, one commit at a time.
struct Commits {
    interval: Duration,
    next: Instant,
    pending: Option<(PendingCommit, BTreeMap<TopicPartition, Offset>)>,
}

impl Commits {
    fn new(interval: Duration) -> Commits {
        Commits {
            interval,
            next: Instant::now() + interval,
            pending: None,
        }
    }

    fn go_on(&mut self, consumer: &Consumer, shared: &Shared) {
        if let Some((pending, offsets)) = &mut self.pending {
            match pending.now_or_never() {
                None => return,
                Some(Ok(())) => shared.core.lock().committed(offsets),
                // They are committed next time, or before the partitions go to another member.
                Some(Err(failure)) => {
                    tracing::info!(
                        error = &failure as &(dyn std::error::Error + 'static),
                        "offsets are not committed yet"
                    );
                }
            }
            self.pending = None;
        }
        if Instant::now() < self.next {
            return;
        }
        self.next = Instant::now() + self.interval;
        let due = shared.core.lock().commits(consumer.committable());
        if !due.is_empty() {
            let offsets = due.iter().map(|(key, due)| (key.clone(), due.offset)).collect();
            self.pending = Some((consumer.commit_offsets_async(due), offsets));
        }
    }
}

/// Lets records in progress finish before their partitions go to another member, and commits what is done.
struct Handover(Arc<Shared>);

impl RebalanceListener for Handover {
    async fn assigned(&mut self, assigned: &mut Assigned) {
        self.0.core.lock().assign(assigned.partitions());
    }

    async fn revoked(&mut self, revoked: &mut Revoked) {
        let keys: Vec<TopicPartition> = revoked.partitions().cloned().collect();
        self.0.core.lock().leave(&keys);
        let mut too_long = pin!(sleep(FINISH_WAIT));
        while self.0.core.lock().is_acting(&keys) {
            tokio::select! {
                () = self.0.ended.notified() => {}
                () = &mut too_long => break,
            }
        }
        let position = |key: &TopicPartition| Some((key.clone(), CommittedOffset::new(revoked.position(key)?)));
        let positions = keys.iter().filter_map(position).collect();
        let mut core = self.0.core.lock();
        for (key, offset) in core.commits(positions) {
            revoked.commit(&key, offset);
        }
        core.release(&keys);
    }

    async fn lost(&mut self, partitions: &[TopicPartition]) {
        self.0.core.lock().release(partitions);
    }
}
