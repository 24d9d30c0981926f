//! Writes the dead letters of this broker's share-partitions to their topics, whose leaders may be other brokers.
//!
//! Each attempt writes one batch. The share-partition keeps the remaining records and asks again, also after a failure.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use klamm_metadata::Image;
use klamm_metadata::config::{DEAD_LETTERS_ENABLE, DeadLetterTopicError};
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{CreatableTopic, CreateTopicsRequest, TopicSetting};
use klamm_record::{Batch, Batches, BuildError, Compression};
use klamm_sharing::{DeadLetter, PendingLetters};
use klamm_types::{ErrorCode, LeaderEpoch, NodeId, Offset, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::Inner;
use crate::api::{
    Acks, FetchPartition, FetchRequest, FetchedData, FollowerReads, Isolation, ListOffsetRequest, OffsetSpec,
    PartitionError, ProduceRequest, TierProgress, topic_partition,
};
use crate::controllers::Controllers;

/// The largest batch of dead letters, even if the topic allows more.
pub(super) const BATCH_BYTES_MAX: usize = 16 << 20;
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const READ_BYTES: usize = 1 << 20;
/// How many fetches wait for tiered records before the attempt gives its turn to other partitions.
const DOWNLOAD_FETCHES_MAX: usize = 10;
const WRITES_MAX: usize = 32;
/// How often a group's warning is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The state that all of a broker's dead-letter writes share.
pub(super) struct DeadLetterWriter {
    controllers: Arc<dyn Controllers>,
    writes: Semaphore,
    /// Only one source batch is decompressed at a time.
    copying: Semaphore,
    warned: Mutex<BTreeMap<(String, String), Instant>>,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Topic(#[from] DeadLetterTopicError),
    #[error("creating the topic: {0}")]
    Create(String),
    #[error("reading the records: {0}")]
    Read(ErrorCode),
    #[error("building the batch: {0}")]
    Build(#[from] BuildError),
    #[error("writing to the topic: {}", .0.message.as_deref().unwrap_or(.0.code.sentence()))]
    Write(PartitionError),
}

/// The partition that gets a source partition's dead letters.
struct Target {
    partition: TopicPartition,
    leader: NodeId,
    batch_bytes_max: usize,
}

/// Serves this broker's share-partitions until the node stops.
pub(super) async fn run(inner: Weak<Inner>) {
    let Some(strong) = inner.upgrade() else { return };
    let (partitions, mut stopping) = (strong.partitions.clone(), strong.stopping.subscribe());
    drop(strong);
    loop {
        let calls = tokio::select! {
            _ = stopping.changed() => return,
            calls = partitions.dead_letter_calls() => calls,
        };
        for call in calls {
            let Some(inner) = inner.upgrade() else { return };
            tokio::spawn(async move {
                let written = write(&inner, &call.group, call.partition, &call.letters).await;
                inner.partitions.dead_letters_written(call.id, written);
            });
        }
    }
}

/// Returns the offsets whose dead letters are committed, or the cause of the failure for an operator.
async fn write(
    inner: &Inner,
    group: &str,
    source: TopicPartition,
    letters: &[DeadLetter],
) -> Result<Vec<Range<Offset>>, String> {
    // If the setting was just removed, the share-partition is about to archive the records itself.
    let Some(topic) = inner.published.image().share_config(group).dead_letter_topic else {
        return Ok(Vec::new());
    };
    let _permit = inner.dead_letters.writes.acquire().await;
    match write_batch(inner, group, source, letters, &topic).await {
        Ok(end) => {
            let written = letters
                .iter()
                .map(|letter| letter.offsets.start..letter.offsets.end.min(end));
            Ok(written.filter(|offsets| !offsets.is_empty()).collect())
        }
        Err(error) => {
            inner.metrics.dead_letter_failures.add(1);
            inner.dead_letters.warn(
                group,
                format!("dead letters for {topic} are kept and will be retried: {error}"),
            );
            Err(format!("the dead-letter topic {topic} is unusable: {error}"))
        }
    }
}

/// Returns the offset below which all dead letters are committed.
async fn write_batch(
    inner: &Inner,
    group: &str,
    source: TopicPartition,
    letters: &[DeadLetter],
    topic: &str,
) -> Result<Offset, Error> {
    create_if_missing(inner, topic).await?;
    let image = inner.published.image();
    let target = Target::find(&image, topic, source)?;
    let origin = image
        .live_topic(source.topic)
        .ok_or(Error::Read(ErrorCode::UnknownTopicId))?;
    let pending = PendingLetters {
        group: group.to_owned(),
        topic: origin.name.to_string(),
        partition: source.partition,
        letters: letters.to_vec(),
        // Leave room for the topic's codec, which may expand the batch.
        batch_bytes: READ_BYTES.min(target.batch_bytes_max / 2),
        now: inner.partitions.clock().wall().time,
    };
    let Some(first) = letters.first().filter(|_| image.share_config(group).dead_letter_copy) else {
        let built = pending.build(&[], Offset(i64::MAX))?;
        return target.send(inner, &built.batch).await.map(|()| built.end);
    };
    let (batches, end) = read(inner, source, first.offsets.start)
        .await
        .map_err(|error| Error::Read(error.code))?;
    let mut built = {
        let (_permit, pending) = (inner.dead_letters.copying.acquire().await, pending.clone());
        let built = tokio::task::spawn_blocking(move || pending.build(&batches, end)).await;
        built.map_err(|_| Error::Read(ErrorCode::BrokerNotAvailable))??
    };
    let mut reason = "were deleted or are unreadable";
    match target.send(inner, &built.batch).await {
        Err(Error::Write(error)) if is_too_large(&built.batch, error.code) => {
            reason = "are too large for that topic";
            built = pending.build(&[], built.end)?;
            target.send(inner, &built.batch).await?;
        }
        outcome => outcome?,
    }
    if built.uncopied > 0 {
        inner.metrics.dead_letters_uncopied.add(built.uncopied);
        inner.dead_letters.warn(
            group,
            format!("some dead letters in {topic} have only headers: their records {reason}"),
        );
    }
    Ok(built.end)
}

fn is_too_large(batch: &Batch, refusal: ErrorCode) -> bool {
    match refusal {
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => true,
        // `max.decompressed.message.bytes` has no error code of its own.
        ErrorCode::InvalidRecord => batch.header().attributes.compression() != Ok(Compression::None),
        _ => false,
    }
}

/// Returns batches from `first` on, and the offset below which the log has no other records from `first` on.
async fn read(inner: &Inner, partition: TopicPartition, first: Offset) -> Result<(Vec<Batch>, Offset), PartitionError> {
    let (isolation, followers) = (Isolation::ReadUncommitted, FollowerReads::Refused);
    let earliest = ListOffsetRequest {
        partition,
        current_leader_epoch: LeaderEpoch::NONE,
        spec: OffsetSpec::Earliest,
        isolation,
        followers,
    };
    let log_start = inner.partitions.list_offset(earliest).await?.offset;
    if first < log_start {
        return Ok((Vec::new(), log_start));
    }
    let request = FetchRequest {
        partitions: vec![FetchPartition {
            partition,
            fetch_offset: first,
            current_leader_epoch: LeaderEpoch::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
            max_bytes: READ_BYTES,
        }],
        // A new leader's high watermark may not have reached the records yet.
        max_wait: Duration::from_secs(1),
        min_bytes: 1,
        max_bytes: READ_BYTES,
        isolation,
        followers,
        nearby: Vec::new(),
        memory: Default::default(),
    };
    let mut data = FetchedData::default();
    for _ in 0..DOWNLOAD_FETCHES_MAX {
        let fetched = inner.partitions.fetch(request.clone()).await.pop();
        data = fetched.ok_or(ErrorCode::UnknownServerError)?.result?;
        if data.tier != TierProgress::Downloading {
            break;
        }
    }
    let batches = data.records.into_iter().flat_map(Batches::new);
    let batches: Vec<Batch> = batches.map_while(Result::ok).collect();
    let end = batches.last().ok_or(ErrorCode::OffsetNotAvailable)?.next_offset();
    Ok((batches, end))
}

async fn create_if_missing(inner: &Inner, topic: &str) -> Result<(), Error> {
    let image = inner.published.image();
    if image.check_dead_letter_topic(topic) != Err(DeadLetterTopicError::Missing) || !image.creates_dead_letter_topics()
    {
        return Ok(());
    }
    // A cluster's default of compact would refuse dead letters without a key, and remove others.
    let settings = [
        (DEAD_LETTERS_ENABLE, "true"),
        ("cleanup.policy", "delete"),
        ("message.timestamp.type", "CreateTime"),
    ];
    let settings = settings.map(|(name, value)| TopicSetting {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    });
    let request = Request::CreateTopics(CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: topic.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            configs: settings.into(),
            ..CreatableTopic::default()
        }],
        validate_only: false,
    });
    let decided = inner.dead_letters.controllers.submit(request, WRITE_TIMEOUT).await;
    let decided = decided.map_err(|error| Error::Create(error.to_string()))?;
    if let Reply::CreateTopics(mut reply) = decided.reply
        && let Some(result) = reply.topics.pop()
        && ![0, i32::from(ErrorCode::TopicAlreadyExists.code())].contains(&result.error_code)
    {
        return Err(Error::Create(result.error_message));
    }
    // After a timeout, the caller finds the topic missing.
    let _ = tokio::time::timeout(WRITE_TIMEOUT, inner.published.wait_for(decided.applied_index)).await;
    Ok(())
}

/// Appends dead letters to a partition that this broker leads, with the same checks as for a producer.
pub(super) async fn append(inner: &Inner, partition: TopicPartition, records: Bytes) -> Result<(), PartitionError> {
    let request = ProduceRequest {
        partition,
        records,
        acks: Acks::All,
        timeout: WRITE_TIMEOUT,
        transaction: None,
        sender: None,
    };
    let appended = tokio::time::timeout(WRITE_TIMEOUT, async {
        inner.partitions.wait_until_taken_up(partition).await;
        inner.partitions.produce(request).await.wait().await
    });
    let outcome = appended.await.map_err(|_| ErrorCode::RequestTimedOut)?;
    outcome.map(drop).map_err(|refused| refused.error)
}

impl Target {
    fn find(image: &Image, name: &str, source: TopicPartition) -> Result<Target, Error> {
        image.check_dead_letter_topic(name)?;
        let topic = image.topic_by_name(name).ok_or(DeadLetterTopicError::Missing)?;
        let count = i32::try_from(topic.partitions.len().max(1)).unwrap_or(i32::MAX);
        let partition = topic_partition(topic.id, source.partition.0 % count);
        let leader = image
            .partition(topic.id, partition.partition)
            .and_then(|state| state.leader);
        let allowed = usize::try_from(image.effective_config(name).max_message_bytes).unwrap_or(0);
        Ok(Target {
            partition,
            leader: leader.ok_or(Error::Write(ErrorCode::LeaderNotAvailable.into()))?,
            batch_bytes_max: allowed.min(BATCH_BYTES_MAX),
        })
    }

    async fn send(&self, inner: &Inner, batch: &Batch) -> Result<(), Error> {
        let records = batch.bytes().clone();
        let outcome = if records.len() > self.batch_bytes_max {
            Err(ErrorCode::MessageTooLarge.into())
        } else if self.leader == inner.node {
            append(inner, self.partition, records).await
        } else {
            inner
                .peers
                .write_dead_letters(self.leader, self.partition, records)
                .await
        };
        outcome.map_err(Error::Write)
    }
}

impl DeadLetterWriter {
    pub fn new(controllers: Arc<dyn Controllers>) -> DeadLetterWriter {
        DeadLetterWriter {
            controllers,
            writes: Semaphore::new(WRITES_MAX),
            copying: Semaphore::new(1),
            warned: Mutex::default(),
        }
    }

    fn warn(&self, group: &str, text: String) {
        let (mut warned, now) = (self.warned.lock(), Instant::now());
        warned.retain(|_, at| now - *at < WARNING_INTERVAL);
        warned.entry((group.to_owned(), text)).or_insert_with_key(|(_, text)| {
            tracing::warn!(group, "{text}");
            now
        });
    }
}
