//! Transaction markers: has them written by the leaders of the partitions, this broker among them.
//!
//! A marker for a partition of `__consumer_offsets` goes through the shard of its groups, so that the offsets that were
//! committed in the transaction become visible in the order of the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use klamm_coordinator::transactions::{Event, MarkerAnswer, MarkersAnswered, Partitions, TransactionVersion};
use klamm_coordinator::{Call, Marker, Reply, TopicsAge, batches};
use klamm_metadata::Image;
use klamm_types::{ErrorCode, NodeId, PartitionId, TopicPartition};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::load::Source;
use super::{Inner, OFFSETS_TOPIC, TRANSACTIONS_TOPIC, topics};
use crate::api::{Acks, ProduceRequest, topic_partition};

/// How long a leader may take to commit a marker. Afterwards it is asked for again.
const MARKER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an unavailable deleted topic may hold up a transaction.
const DELETED_WAIT_MAX: Duration = Duration::from_secs(30);
const DELETED_RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The tolerated difference between the clocks of the controller and the coordinator. A needless marker is harmless.
const CLOCK_SKEW_MS: i64 = 10_000;

/// The end of a transaction, to be written to these partitions.
pub(super) struct Order {
    pub id: String,
    pub marker: Marker,
    pub transaction_version: TransactionVersion,
    pub partitions: Partitions,
    pub started_ms: i64,
}

/// A partition as the coordinator knows it, by name, and as its leader does.
type Named = (String, TopicPartition);

/// The answer for a partition of a topic.
type Answered = (String, i32, MarkerAnswer);

/// Writes the order's markers. Only the names that a deleted topic had wait for that topic.
pub(super) async fn carry_out(
    inner: Arc<Inner>,
    source: Source,
    mut order: Order,
    answers: mpsc::UnboundedSender<Event>,
) {
    let image = inner.published.image();
    let (names, renamed) = renamed_partitions(&image, &order);
    let delayed: Partitions = names
        .into_iter()
        .filter_map(|name| order.partitions.remove_entry(name))
        .collect();
    let write_delayed = async {
        write_to_renamed(&inner, &order, renamed, &answers).await;
        if !delayed.is_empty() && !answers.is_closed() {
            ask_leaders(&inner, &order, sort(&image, &source, &delayed), &answers).await;
        }
    };
    let write_others = ask_leaders(&inner, &order, sort(&image, &source, &order.partitions), &answers);
    join(write_others, write_delayed).await;
}

/// Asks all leaders at the same time, and reports each answer as soon as it is there.
async fn ask_leaders(
    inner: &Inner,
    order: &Order,
    (by_leader, at_once): (BTreeMap<NodeId, Vec<Named>>, Vec<Answered>),
    answers: &mpsc::UnboundedSender<Event>,
) {
    let tell = |partitions: Vec<Answered>| {
        let answered = MarkersAnswered {
            id: order.id.clone(),
            producer: order.marker.producer,
            partitions,
        };
        // The shard may have ended. The next coordinator asks again.
        let _ = answers.send(Event::MarkersAnswered(answered));
    };
    if !at_once.is_empty() {
        tell(at_once);
    }
    let asked = by_leader.into_iter().map(|(leader, named)| {
        let tell = &tell;
        async move {
            let partitions: Vec<TopicPartition> = named.iter().map(|(_, partition)| *partition).collect();
            let codes = write_at(inner, leader, order, &partitions).await;
            let answers = named.into_iter().zip(codes).map(|((topic, partition), code)| {
                let answer = match code {
                    ErrorCode::None => MarkerAnswer::Written,
                    code => MarkerAnswer::Failed(code),
                };
                (topic, partition.partition.0, answer)
            });
            tell(answers.collect());
        }
    });
    join_all(asked).await;
}

/// The order's topic names that a deletion has freed during the transaction, and the partitions that had these names.
fn renamed_partitions<'a>(image: &'a Image, order: &Order) -> (Vec<&'a str>, BTreeSet<TopicPartition>) {
    let (mut names, mut partitions) = (Vec::new(), BTreeSet::new());
    for (id, former) in image.former_names() {
        if former.deleted_at_ms >= order.started_ms.saturating_sub(CLOCK_SKEW_MS)
            && let Some(numbers) = order.partitions.get(&former.name)
            && image.topic_ids().get(former.name.as_str()) != Some(&id)
            && image.mirrored_topic(id).is_none()
        {
            names.push(former.name.as_str());
            partitions.extend(numbers.iter().map(|&number| topic_partition(id, number)));
        }
    }
    (names, partitions)
}

/// Ends the transaction in deleted topics too, so that it does not hang there after a restore.
async fn write_to_renamed(
    inner: &Inner,
    order: &Order,
    mut left: BTreeSet<TopicPartition>,
    shard: &mpsc::UnboundedSender<Event>,
) {
    let deadline = Instant::now() + DELETED_WAIT_MAX;
    while !left.is_empty() && !shard.is_closed() {
        let image = inner.published.image();
        left.retain(|key| image.partition(key.topic, key.partition).is_some());
        if Instant::now() >= deadline
            && left.iter().all(|key| image.live_topic(key.topic).is_none())
            && let Some(first) = left.first()
        {
            tracing::warn!(
                transactional_id = order.id,
                partition = %first,
                outcome = ?order.marker.outcome,
                "a partition of a deleted topic is unavailable, so the transaction stays open there"
            );
            return;
        }
        let mut by_leader = BTreeMap::<NodeId, Vec<TopicPartition>>::new();
        for &key in &left {
            if let Some(leader) = image.partition(key.topic, key.partition).and_then(|state| state.leader) {
                by_leader.entry(leader).or_default().push(key);
            }
        }
        for (leader, partitions) in by_leader {
            for (code, key) in write_at(inner, leader, order, &partitions)
                .await
                .into_iter()
                .zip(&partitions)
            {
                // A leader that knows a later epoch has seen the end of this transaction.
                if matches!(
                    code,
                    ErrorCode::None | ErrorCode::InvalidProducerEpoch | ErrorCode::TransactionCoordinatorFenced
                ) {
                    left.remove(key);
                }
            }
        }
        if !left.is_empty() {
            sleep(DELETED_RETRY_PAUSE).await;
        }
    }
}

async fn write_at(inner: &Inner, leader: NodeId, order: &Order, partitions: &[TopicPartition]) -> Vec<ErrorCode> {
    let (marker, transaction_version) = (order.marker, order.transaction_version);
    if leader == inner.node {
        write(inner, marker, transaction_version, partitions).await
    } else {
        inner
            .peers
            .write_markers(leader, marker, transaction_version, partitions)
            .await
    }
}

/// The partitions by their leaders, and the answers for those that have none.
fn sort(image: &Image, source: &Source, partitions: &Partitions) -> (BTreeMap<NodeId, Vec<Named>>, Vec<Answered>) {
    // A missing topic was deleted, unless the image is older than this broker's leadership: then it may be new.
    let published = image.topic_by_name(TRANSACTIONS_TOPIC);
    let published = published.and_then(|topic| topic.partition(source.partition.partition));
    let missing = match TopicsAge::of(published.map(|state| state.leader_epoch), source.leader_epoch) {
        TopicsAge::Current => MarkerAnswer::Deleted,
        TopicsAge::MayBeOlder => MarkerAnswer::Failed(ErrorCode::UnknownTopicOrPartition),
    };
    let (mut by_leader, mut at_once) = (BTreeMap::<NodeId, Vec<Named>>::new(), Vec::new());
    for (name, numbers) in partitions {
        let topic = topics::for_transactions(image, name);
        for &number in numbers {
            let found = topic.and_then(|topic| Some((topic.id, topic.partition(PartitionId(number))?)));
            match found.map(|(id, state)| (id, state.leader)) {
                None => at_once.push((name.clone(), number, missing)),
                Some((_, None)) => {
                    let answer = MarkerAnswer::Failed(ErrorCode::LeaderNotAvailable);
                    at_once.push((name.clone(), number, answer));
                }
                Some((id, Some(leader))) => {
                    let of_leader = by_leader.entry(leader).or_default();
                    of_leader.push((name.clone(), topic_partition(id, number)));
                }
            }
        }
    }
    (by_leader, at_once)
}

/// Writes a marker to partitions that this broker leads. Answers for each when it is committed or refused.
pub(super) async fn write(
    inner: &Inner,
    marker: Marker,
    transaction_version: TransactionVersion,
    partitions: &[TopicPartition],
) -> Vec<ErrorCode> {
    let image = inner.published.image();
    let offsets = image.topic_by_name(OFFSETS_TOPIC).map(|topic| topic.id);
    let written = partitions.iter().map(|&partition| async move {
        if Some(partition.topic) == offsets {
            end_in_groups(inner, (marker, transaction_version), partition.partition).await
        } else {
            append(inner, marker, transaction_version, partition).await
        }
    });
    join_all(written).await
}

async fn end_in_groups(
    inner: &Inner,
    (marker, transaction_version): (Marker, TransactionVersion),
    number: PartitionId,
) -> ErrorCode {
    let called = inner
        .groups
        .call_partition(inner, number, Call::EndTransaction(marker, transaction_version));
    match tokio::time::timeout(MARKER_TIMEOUT, called).await {
        Ok(Ok(Reply::EndTransaction(code)) | Err(code)) => code,
        Ok(Ok(_)) => ErrorCode::UnknownServerError,
        Err(_) => ErrorCode::RequestTimedOut,
    }
}

async fn append(
    inner: &Inner,
    marker: Marker,
    transaction_version: TransactionVersion,
    partition: TopicPartition,
) -> ErrorCode {
    let wall = inner.partitions.clock().now().wall;
    let Ok(batch) = batches::build(klamm_coordinator::BatchKind::Marker(marker), &[], wall) else {
        return ErrorCode::InvalidRecord;
    };
    let request = ProduceRequest {
        partition,
        records: batch.into_bytes(),
        acks: Acks::All,
        timeout: MARKER_TIMEOUT,
        transaction: None,
        sender: None,
    };
    let transaction_version = match transaction_version {
        TransactionVersion::V1 => klamm_replication::TransactionVersion::V1,
        TransactionVersion::V2 => klamm_replication::TransactionVersion::V2,
    };
    let ticket = inner.partitions.append_marker(request, transaction_version).await;
    ticket
        .wait()
        .await
        .map_or_else(|refused| refused.error.code, |_| ErrorCode::None)
}
