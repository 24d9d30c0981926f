//! Reads from given offsets once, without a consumer: a request to each leader, and nothing is prefetched.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::future::join_all;
use klamm_types::{ErrorCode, LogStartOffset, NodeId, Offset};
use tokio::time::Instant;

use super::config::{ConsumerConfig, IsolationLevel};
use super::core::{FetchAnswer, FetchOrder, FetchPart, FetchedPart, Lease, Visibility, admit};
use super::error::{ConsumeError, Obstacle};
use super::reader::Reader;
use super::record::{ConsumerRecord, TopicPartition};
use super::requests::{ExchangeConfig, fetch};
use crate::client::Client;
use crate::error::RequestError;
use crate::runtime::sleep;

/// What [`Client::fetch`] read from a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FetchedRecords {
    /// In the order of their offsets.
    pub records: Vec<ConsumerRecord>,
    /// Where to go on. It may lie further on than the last record, because transaction markers take offsets and
    /// compaction leaves gaps. If it is the offset that was asked for, nothing was readable from there on.
    pub next: Offset,
}

type Fetched = BTreeMap<TopicPartition, Result<FetchedRecords, ConsumeError>>;

impl Client {
    /// Reads partitions from these offsets on, once: for a look at some records, where a consumer would prefetch more.
    /// Retries while a partition has no leader, up to `api_timeout`.
    ///
    /// Of `config` count the isolation level, the sizes, `fetch_wait_max` and `poll_records_max`, which limits the records
    /// of each partition. `fetch_bytes_max` also limits the decompressed records of all partitions together: no batch is
    /// begun behind it. Partitions for which there was no room are left out: ask again for them. That is never all of
    /// them, so a loop comes to an end.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// # let order = klamm_client::ProducerRecord::to("orders").partition(0).value("7");
    /// # client.producer_builder().build()?.send(order).await?.await?;
    /// use klamm_client::{ConsumerConfig, Offset, TopicPartition};
    ///
    /// let partition = TopicPartition::new("orders", 0);
    /// let from = [(partition.clone(), Offset(0))].into();
    /// let mut fetched = client.fetch(&from, &ConsumerConfig::default()).await?;
    /// if let Some(found) = fetched.remove(&partition) {
    ///     println!("{:?}", found?.records);
    /// }
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`ConsumeError::Topic`] if a topic does not appear within `api_timeout`. Errors of single partitions are in their
    /// results. [`ConsumeError::Damaged`] names the offset after the damaged batch.
    pub async fn fetch(
        &self,
        from: &BTreeMap<TopicPartition, Offset>,
        config: &ConsumerConfig,
    ) -> Result<Fetched, ConsumeError> {
        self.fetch_boxed(from, config).await
    }

    #[inline(never)]
    fn fetch_boxed<'a>(
        &'a self,
        from: &'a BTreeMap<TopicPartition, Offset>,
        config: &'a ConsumerConfig,
    ) -> BoxFuture<'a, Result<Fetched, ConsumeError>> {
        Box::pin(async move {
            let topics: BTreeSet<&Arc<str>> = from.keys().map(|partition| &partition.topic).collect();
            for topic in topics {
                let found = self.topic(topic).await;
                found.map_err(|cause| ConsumeError::Topic(Arc::new(cause)))?;
            }
            let (started, allowed) = (Instant::now(), self.config().api_timeout);
            let unknown = |partition: &TopicPartition| (partition.clone(), Obstacle::UnknownPartition);
            let mut open = Open {
                waiting: from.keys().map(unknown).collect(),
                fetched: Fetched::new(),
                bytes: 0,
                wait_max: config.fetch_wait_max,
            };
            loop {
                let orders = self.orders(from, &mut open.waiting, config);
                let wait_max = open.wait_max;
                let asked = orders.iter().map(|order| self.fetch_at(order, config, wait_max));
                for (order, answer) in orders.iter().zip(join_all(asked).await) {
                    open.take((order, wait_max), answer, config);
                }
                let waited = started.elapsed();
                if waited >= allowed {
                    open.give_up(waited);
                }
                if open.waiting.is_empty() {
                    return Ok(open.fetched);
                }
                self.refresh();
                sleep(self.config().retry_backoff).await;
            }
        })
    }

    /// One request for each leader of the waiting partitions.
    fn orders(
        &self,
        from: &BTreeMap<TopicPartition, Offset>,
        waiting: &mut BTreeMap<TopicPartition, Obstacle>,
        config: &ConsumerConfig,
    ) -> Vec<FetchOrder> {
        let cluster = self.cluster();
        let mut leaders: BTreeMap<NodeId, Vec<FetchPart>> = BTreeMap::new();
        for (key, obstacle) in waiting {
            let topic = cluster.topic(&key.topic);
            let Some((topic, state)) = topic.and_then(|topic| Some((topic, topic.partition(key.partition)?))) else {
                *obstacle = Obstacle::UnknownPartition;
                continue;
            };
            let (Some(leader), Some(offset)) = (state.leader, from.get(key)) else {
                *obstacle = Obstacle::NoLeader;
                continue;
            };
            leaders.entry(leader).or_default().push(FetchPart {
                partition: key.clone(),
                topic_id: topic.id,
                leader_epoch: state.leader_epoch,
                offset: *offset,
            });
        }
        let order = |(node, parts)| FetchOrder {
            id: 0,
            node,
            bytes_max: config.fetch_bytes_max,
            partition_bytes_max: config.partition_fetch_bytes_max,
            parts,
            sends_rack: false,
        };
        leaders.into_iter().map(order).collect()
    }

    async fn fetch_at(
        &self,
        order: &FetchOrder,
        config: &ConsumerConfig,
        wait_max: Duration,
    ) -> Result<FetchAnswer, RequestError> {
        let exchange = ExchangeConfig {
            rack: None,
            isolation: config.isolation,
            bytes_min: config.fetch_bytes_min,
            wait_max,
            request_timeout: self.config().request_timeout,
        };
        let fetched = fetch(&self.connection(order.node).await?, order, exchange).await?;
        self.take_hints(fetched.hints);
        Ok(fetched.answer)
    }
}

/// The partitions without an answer so far, each with the latest reason, and those with one.
struct Open {
    waiting: BTreeMap<TopicPartition, Obstacle>,
    fetched: Fetched,
    /// The decompressed size of what was fetched.
    bytes: usize,
    /// For the next requests.
    wait_max: Duration,
}

impl Open {
    fn take(
        &mut self,
        (order, wait_max): (&FetchOrder, Duration),
        answer: Result<FetchAnswer, RequestError>,
        config: &ConsumerConfig,
    ) {
        let answer = match answer {
            Ok(answer) if answer.code.is_error() => {
                for part in &order.parts {
                    self.refused(&part.partition, answer.code);
                }
                return;
            }
            Ok(answer) => answer,
            Err(cause) => return self.failed(order, &Arc::new(cause)),
        };
        let has_records = answer.parts.iter().any(|part| !part.records.is_empty());
        for part in answer.parts {
            let Some(position) = order.parts.iter().position(|asked| asked.partition == part.partition) else {
                continue;
            };
            if !self.waiting.contains_key(&part.partition) {
                continue;
            }
            let (key, from) = (part.partition.clone(), order.parts[position].offset);
            if !matches!(part.code, ErrorCode::None | ErrorCode::OffsetOutOfRange) {
                self.refused(&key, part.code);
                continue;
            }
            self.waiting.remove(&key);
            if !part.records.is_empty() && self.bytes >= config.fetch_bytes_max.max(1) {
                continue;
            }
            let no_room = part.records.is_empty() && from < readable_end(&part, config.isolation);
            // The first partition gets a batch if there is one, unless the batch is still on its way from tiered storage.
            // Klamm rules that out by answering a request without a wait only with records or with an error.
            let is_first_of_none = position == 0 && !has_records;
            if !no_room || part.code.is_error() || (is_first_of_none && wait_max.is_zero()) {
                self.fetched.insert(key, read(part, from, config, &mut self.bytes));
            } else if is_first_of_none {
                self.wait_max = Duration::ZERO;
                self.refused(&key, ErrorCode::OffsetNotAvailable);
            }
        }
    }

    fn refused(&mut self, key: &TopicPartition, code: ErrorCode) {
        if code.is_retriable() || code == ErrorCode::UnknownServerError {
            self.waiting.insert(key.clone(), Obstacle::Refused(code));
        } else {
            self.end(ConsumeError::Refused {
                partition: key.clone(),
                code,
            });
        }
    }

    fn failed(&mut self, order: &FetchOrder, cause: &Arc<RequestError>) {
        for FetchPart { partition, .. } in &order.parts {
            if cause.is_retriable() {
                self.waiting
                    .insert(partition.clone(), Obstacle::Request(Arc::clone(cause)));
            } else {
                self.end(ConsumeError::Request {
                    partition: partition.clone(),
                    cause: Arc::clone(cause),
                });
            }
        }
    }

    fn give_up(&mut self, waited: Duration) {
        for (partition, cause) in std::mem::take(&mut self.waiting) {
            self.end(ConsumeError::Unavailable {
                partition,
                waited,
                cause,
            });
        }
    }

    /// Ends the wait for the partition that this error is about.
    fn end(&mut self, error: ConsumeError) {
        if let Some(partition) = error.partition().cloned() {
            self.waiting.remove(&partition);
            self.fetched.insert(partition, Err(error));
        }
    }
}

fn readable_end(part: &FetchedPart, isolation: IsolationLevel) -> Offset {
    match isolation {
        IsolationLevel::ReadCommitted if part.last_stable.0 >= 0 => part.last_stable,
        _ => part.high_watermark,
    }
}

/// The records of one partition. An error is returned only if it comes before all of them; otherwise the next call finds
/// it. Adds the decompressed size to `bytes`.
fn read(
    part: FetchedPart,
    from: Offset,
    config: &ConsumerConfig,
    bytes: &mut usize,
) -> Result<FetchedRecords, ConsumeError> {
    let partition = part.partition;
    if part.code == ErrorCode::OffsetOutOfRange {
        return Err(ConsumeError::OffsetOutOfRange {
            partition,
            position: from,
            log_start: (part.log_start.0 >= 0).then_some(LogStartOffset(part.log_start.0)),
        });
    }
    let admitted = admit(part.records, from, config.isolation, &part.aborted);
    let mut reader = Reader::new(config.decompressed_bytes_max);
    let mut found = FetchedRecords {
        records: Vec::new(),
        next: from,
    };
    for (id, (batch, visibility)) in (0..).zip(admitted.batches) {
        let end = batch.next_offset();
        if visibility == Visibility::Hidden {
            found.next = end;
            continue;
        }
        let room = config.poll_records_max.max(1).saturating_sub(found.records.len());
        if room == 0 || *bytes >= config.fetch_bytes_max.max(1) {
            return Ok(found);
        }
        let lease = Lease {
            id,
            partition: partition.clone(),
            position: found.next,
            batch,
        };
        match reader.read(&lease, room, &mut found.records) {
            Ok(read) => {
                found.next = read.position;
                *bytes += reader.batch_bytes();
            }
            Err(_) if found.next > from => return Ok(found),
            Err(cause) => {
                return Err(ConsumeError::Damaged {
                    partition,
                    position: found.next,
                    next_offset: Some(end),
                    cause,
                });
            }
        }
        if found.next < end {
            return Ok(found);
        }
    }
    match admitted.fault {
        Some(cause) if found.next == from => Err(ConsumeError::Damaged {
            partition,
            position: from,
            next_offset: None,
            cause,
        }),
        _ => Ok(found),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use klamm_record::{BatchBuilder, BatchOptions};
    use klamm_types::Timestamp;

    use super::*;

    /// Two batches of three records: 10 to 12 and 20 to 22.
    fn log() -> Vec<u8> {
        let batch = |base: i64| {
            let mut builder = BatchBuilder::new(BatchOptions {
                base_offset: Offset(base),
                ..Default::default()
            });
            for _ in 0..3 {
                builder.append(Timestamp(1000), None, Some(b"value"), &[]).unwrap();
            }
            builder.build().unwrap().bytes().to_vec()
        };
        [batch(10), batch(20)].concat()
    }

    fn part(records: Vec<u8>) -> FetchedPart {
        FetchedPart {
            partition: TopicPartition::new("t", 0),
            code: ErrorCode::None,
            high_watermark: Offset(23),
            last_stable: Offset(23),
            log_start: Offset(10),
            aborted: Vec::new(),
            records: Bytes::from(records),
            preferred_replica: None,
        }
    }

    fn offsets(found: &FetchedRecords) -> (Vec<i64>, i64) {
        (
            found.records.iter().map(|record| record.offset.0).collect(),
            found.next.0,
        )
    }

    #[test]
    fn records_are_read_up_to_the_limit() {
        let read_from = |from, poll_records_max| {
            let config = ConsumerConfig {
                poll_records_max,
                ..ConsumerConfig::default()
            };
            offsets(&read(part(log()), Offset(from), &config, &mut 0).unwrap())
        };
        assert_eq!(read_from(10, 100), (vec![10, 11, 12, 20, 21, 22], 23));
        assert_eq!(read_from(11, 3), (vec![11, 12, 20], 21));
        assert_eq!(read_from(11, 2), (vec![11, 12], 13));
        assert_eq!(read_from(15, 1), (vec![20], 21));
    }

    #[test]
    fn damage_is_reported_where_it_begins() {
        let mut damaged = log();
        *damaged.last_mut().unwrap() ^= 1;
        let config = ConsumerConfig::default();
        let found = read(part(damaged.clone()), Offset(10), &config, &mut 0).unwrap();
        assert_eq!(offsets(&found), (vec![10, 11, 12], 13));
        let refused = read(part(damaged), Offset(13), &config, &mut 0).unwrap_err();
        assert!(
            matches!(
                refused,
                ConsumeError::Damaged {
                    next_offset: Some(Offset(23)),
                    ..
                }
            ),
            "{refused}"
        );
    }

    #[test]
    fn an_empty_partition_counts_as_read_only_if_no_batch_can_have_been_held_back() {
        let asked = |number| FetchPart {
            partition: TopicPartition::new("t", number),
            topic_id: klamm_types::TopicId::ZERO,
            leader_epoch: klamm_types::LeaderEpoch(0),
            offset: Offset(10),
        };
        let order = FetchOrder {
            id: 0,
            node: NodeId(1),
            bytes_max: 1,
            partition_bytes_max: 1,
            sends_rack: false,
            parts: vec![asked(0), asked(1), asked(2), asked(3)],
        };
        let of = |number: i32, records, high_watermark: i64| FetchedPart {
            partition: TopicPartition::new("t", number),
            high_watermark: Offset(high_watermark),
            ..part(records)
        };
        let answer = |second| FetchAnswer {
            code: ErrorCode::None,
            throttle: Duration::ZERO,
            bytes: 0,
            parts: vec![
                of(0, Vec::new(), 23),
                of(1, second, 23),
                of(2, Vec::new(), 10),
                FetchedPart {
                    code: ErrorCode::NotLeaderOrFollower,
                    ..of(3, Vec::new(), 23)
                },
            ],
        };
        for (second, wait_max, fetched, retried) in [
            (Vec::new(), Duration::ZERO, &[0, 2][..], &[3][..]),
            (Vec::new(), Duration::from_secs(1), &[2], &[0, 3]),
            (log(), Duration::ZERO, &[1, 2], &[3]),
        ] {
            let waiting = order.parts.iter().map(|part| part.partition.clone());
            let mut open = Open {
                waiting: waiting.map(|key| (key, Obstacle::UnknownPartition)).collect(),
                fetched: Fetched::new(),
                bytes: 0,
                wait_max,
            };
            open.take((&order, wait_max), Ok(answer(second)), &ConsumerConfig::default());
            let numbers = |keys: Vec<&TopicPartition>| keys.iter().map(|key| key.partition.0).collect::<Vec<_>>();
            assert_eq!(numbers(open.fetched.keys().collect()), fetched);
            assert_eq!(numbers(open.waiting.keys().collect()), retried);
            assert_eq!(open.wait_max, Duration::ZERO);
        }
    }
}
