//! The public [`RetryingConsumer`]: polls, and takes part in rebalances. `core` decides what to do next, `work` does it,
//! and the consumer commits the records that `work` has marked as done.

use std::collections::BTreeSet;
use std::fmt;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use klamm_record::Compression;
use klamm_types::ErrorCode;

use super::core::Core;
use super::error::{ProcessError, RetrySetupError};
use super::retry::{Failure, RetryConfig};
use super::work::{Fatal, LOST, Shared, Work, carry_out};
use crate::admin::{AdminError, NewTopic};
use crate::client::Client;
use crate::consumer::{
    Assigned, ConsumeError, Consumer, ConsumerBuilder, ConsumerRecord, GroupConfig, GroupError, RebalanceListener,
    Revoked, Start, TopicPartition,
};
use crate::producer::Producer;
use crate::runtime::timeout;

/// How long a poll may wait for records. Partitions are paused and resumed between two polls.
const POLL_WAIT: Duration = Duration::from_millis(200);
/// While records are being processed, the others are asked for this often.
const POLL_PAUSE: Duration = Duration::from_millis(20);
/// How long the end of `run` waits for records that are being processed.
const STOP_WAIT: Duration = Duration::from_secs(30);
/// The interval of commits, if the group's settings name none.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// Dead letters are rare, and a record may be large: it was compressed when it was read.
const DEAD_LETTER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// `max.message.bytes` of a dead-letter topic that is created here: whatever the producer sends, because a record that
/// does not fit would stop its partition for ever.
const TOPIC_MESSAGE_BYTES: &str = "67108864";

/// Processes the records of a consumer group with a function of the program's. A record that fails is tried again, and
/// written to a dead-letter topic if it keeps failing. Created by [`ConsumerBuilder::build_retrying`].
///
/// * **Order:** the records of a partition are processed one after another, also while one of them is tried again. The
///   other partitions go on in the meantime, each with one record at a time.
/// * **Nothing is skipped:** an offset is committed only after its record was processed, or its dead letter
///   acknowledged by all in-sync replicas. If the program dies, the next member processes the records since the last
///   commit again: each is processed *at least once*.
/// * **A dead-letter topic that can't be written stops the partition.** The consumer logs an error and keeps trying;
///   the other partitions go on.
/// * **Long work is allowed.** The consumer polls all the time, so it stays in its group however long a record takes,
///   as long as the function awaits. A call that blocks its thread holds up the other partitions, cannot be cancelled,
///   and must end well within `max_poll_interval`.
/// * **A rebalance waits for the calls in progress**, until shortly before `max_poll_interval` ends. It then cancels them,
///   so that a partition never has two calls at once. If the group has removed this member, for example after a network
///   outage, the calls are cancelled as soon as the member learns that. Cancelling drops a call's future, and does not stop
///   the tasks or threads that the call has started.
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
    stop_wait: Duration,
}

impl fmt::Debug for RetryingConsumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RetryingConsumer")
            .field("consumer", &self.consumer)
            .finish_non_exhaustive()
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
    pub(crate) async fn with_retries(
        builder: ConsumerBuilder,
        topics: Vec<Arc<str>>,
        retries: RetryConfig,
    ) -> Result<RetryingConsumer, RetrySetupError> {
        if !builder.has_group {
            return Err(GroupError::NoGroup.into());
        }
        let letters: BTreeSet<String> = topics.iter().map(|topic| retries.dead_letter_topic_of(topic)).collect();
        if let Some(topic) = topics.iter().find(|topic| letters.contains(&***topic)) {
            return Err(RetrySetupError::ReadsDeadLetters {
                topic: topic.to_string(),
            });
        }
        for topic in &letters {
            let prepared = prepare_topic(&builder.client, topic).await;
            prepared.map_err(|cause| RetrySetupError::DeadLetterTopic {
                topic: topic.clone(),
                cause,
            })?;
        }
        // Every client can read gzip.
        let producer = builder.client.producer_builder().compression(Compression::Gzip);
        let producer = producer
            .request_size_max(DEAD_LETTER_BYTES_MAX)
            .buffer_memory(DEAD_LETTER_BYTES_MAX);
        let producer = producer.build().expect("these settings are valid");
        Ok(RetryingConsumer::start(builder, topics, retries, Some(producer))?)
    }

    pub(crate) fn without_retries(
        builder: ConsumerBuilder,
        topics: Vec<Arc<str>>,
    ) -> Result<RetryingConsumer, ConsumeError> {
        let once = RetryConfig {
            tries_max: 1,
            ..RetryConfig::default()
        };
        RetryingConsumer::start(builder, topics, once, None).map_err(ConsumeError::Group)
    }

    fn start(
        mut builder: ConsumerBuilder,
        topics: Vec<Arc<str>>,
        retries: RetryConfig,
        producer: Option<Producer>,
    ) -> Result<RetryingConsumer, GroupError> {
        builder.group.auto_commit_interval.get_or_insert(COMMIT_INTERVAL);
        builder.config.buffer_memory /= 2;
        let core = Core::new(
            retries.clone(),
            builder.group.group_id.clone(),
            builder.config.buffer_memory,
        );
        let client = builder.client.clone();
        let wait_max = handover_wait(&builder.group);
        let (mut consumer, tracker) = builder.build_tracked();
        let shared = Arc::new(Shared::new(core, &consumer, tracker));
        consumer.on_rebalance(Handover {
            shared: Arc::clone(&shared),
            wait_max,
        });
        consumer.subscribe(topics)?;
        Ok(RetryingConsumer {
            client,
            consumer,
            producer,
            config: retries,
            shared,
            stop_wait: STOP_WAIT.min(wait_max),
        })
    }

    /// Processes records until `stop` is ready. Then the records in progress may finish, for up to 30 seconds and
    /// within `max_poll_interval`. The consumer cancels the remaining calls, commits, and leaves its group.
    ///
    /// The function is called for several partitions at a time, and again for the same record if it has failed. To do
    /// without retries, it returns [`Failure::permanent`]. To drop a record, it returns `Ok`. A panic counts as a
    /// failure, with retries and a dead letter. The calls share one task, so spawn or offload work that needs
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
            stop_wait,
        } = self;
        let carry_out = |action| carry_out(action, &process, producer.as_ref(), &config);
        let mut work = Work::new(&client, &shared, carry_out);
        let mut stop = pin!(stop);
        let outcome = loop {
            // Records that were read ahead are better processed first than paused.
            let _ = timeout(POLL_PAUSE, work.until(Core::is_idle)).await;
            steer(&mut consumer, &shared);
            let polled = tokio::select! {
                biased;
                () = &mut stop => break Ok(()),
                polled = work.during(consumer.poll(POLL_WAIT)) => polled,
            };
            let Some(polled) = polled else { break Ok(()) };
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
        shared.state().core.leave_all();
        let _ = timeout(stop_wait, work.until(|core| !core.is_acting_anywhere())).await;
        let fatal = work.end();
        let closed = consumer.close().await;
        if let Err(error) = &closed
            && (fatal.is_some() || outcome.is_err())
        {
            tracing::warn!(error = klamm_types::chain(error), "the last offsets were not committed");
        }
        match fatal {
            Some(Fatal::Panicked(panic)) => std::panic::resume_unwind(panic),
            Some(Fatal::Failed(failure)) => outcome.and(Err(failure)),
            None => outcome.and(closed.map_err(ProcessError::Commit)),
        }
    }
}

/// Rewinds, pauses and resumes partitions as the core has decided. A partition that is no longer assigned needs nothing.
fn steer(consumer: &mut Consumer, shared: &Shared) {
    let core = &mut shared.state().core;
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

/// How long a rebalance waits for the calls in progress. The member must rejoin within `max_poll_interval`, or the group
/// gives its partitions away while the calls still run. It learns of the rebalance up to one heartbeat late, and needs time
/// to commit.
fn handover_wait(group: &GroupConfig) -> Duration {
    let limit = group.max_poll_interval;
    limit - group.heartbeat_interval.saturating_add(limit / 10).min(limit / 2)
}

/// Lets the calls in progress finish before their partitions go to another member, or else cancels the calls.
struct Handover {
    shared: Arc<Shared>,
    wait_max: Duration,
}

impl RebalanceListener for Handover {
    async fn assigned(&mut self, assigned: &mut Assigned) {
        self.shared.state().core.assign(assigned.partitions());
    }

    async fn revoked(&mut self, revoked: &mut Revoked) {
        let keys: Vec<TopicPartition> = revoked.partitions().cloned().collect();
        self.shared.state().core.leave(&keys);
        let finishing = async {
            while self.shared.state().core.is_acting(&keys) {
                self.shared.ended.notified().await;
            }
        };
        let _ = timeout(self.wait_max, finishing).await;
        self.shared.release(&keys, "the rebalance cannot wait any longer");
    }

    async fn lost(&mut self, partitions: &[TopicPartition]) {
        self.shared.release(partitions, LOST);
    }
}
