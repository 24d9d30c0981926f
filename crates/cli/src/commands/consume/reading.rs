//! Reads up to the requested end. In a group it commits only what was printed: records that were fetched but not
//! printed are left to the next owner of the partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use klamm_client::{
    CommitError, CommittedOffset, Consumer, ConsumerRecord, RebalanceListener, Revoked, TopicPartition,
};
use klamm_types::Offset;
use parking_lot::Mutex;

use super::super::registry::Decoder;
use super::{Printed, Render, print};
use crate::failure::Failure;

/// How often a member of a group commits what it has printed.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(500);
/// A member without partitions for this long stops. Longer than a group waits for a member that died.
const WITHOUT_PARTITIONS_MAX: Duration = Duration::from_secs(60);

type Offsets = BTreeMap<TopicPartition, CommittedOffset>;

/// The offsets after the printed records, for this member's partitions, that are not committed yet.
#[derive(Clone, Default)]
struct Progress(Arc<Mutex<Offsets>>);

impl Progress {
    fn note(&self, printed: &[&ConsumerRecord]) {
        let mut offsets = self.0.lock();
        for record in printed {
            let next = CommittedOffset {
                leader_epoch: record.leader_epoch,
                ..CommittedOffset::new(Offset(record.offset.0 + 1))
            };
            offsets.insert(partition_of(record), next);
        }
    }
}

/// When a partition is revoked, its offset is committed with it. When it is lost, its offset is dropped, and the next
/// owner prints those records again.
impl RebalanceListener for Progress {
    async fn revoked(&mut self, revoked: &mut Revoked) {
        let partitions: Vec<TopicPartition> = revoked.partitions().cloned().collect();
        for partition in partitions {
            let printed = self.0.lock().remove(&partition);
            if let Some(offset) = printed {
                revoked.commit(&partition, offset);
            }
        }
    }

    async fn lost(&mut self, partitions: &[TopicPartition]) {
        self.0.lock().retain(|partition, _| !partitions.contains(partition));
    }
}

/// A consumer; in a group, with its uncommitted progress.
pub struct Reading {
    consumer: Consumer,
    progress: Option<Progress>,
    committed_at: Instant,
    without_partitions: Option<Without>,
    decoder: Option<Decoder>,
    /// The partitions whose start position needs no further commit. `None` if start positions are not committed.
    started: Option<BTreeSet<TopicPartition>>,
    /// Stop when no record has arrived for this long.
    pub idle_max: Duration,
    /// The number of records that the last call of `pump` has printed.
    pub printed: u64,
}

/// The state of a group member without partitions, which checks how far the other members are.
struct Without {
    since: Instant,
    looked_at: Option<Instant>,
}

impl Reading {
    pub fn alone(consumer: Consumer) -> Reading {
        Reading {
            consumer,
            progress: None,
            committed_at: Instant::now(),
            without_partitions: None,
            decoder: None,
            started: None,
            idle_max: Duration::MAX,
            printed: 0,
        }
    }

    pub fn decode_with(&mut self, decoder: Decoder) {
        self.decoder = Some(decoder);
    }

    /// Takes a consumer that has subscribed but not polled yet.
    pub fn in_group(mut consumer: Consumer) -> Reading {
        let progress = Progress::default();
        consumer.on_rebalance(progress.clone());
        Reading {
            progress: Some(progress),
            ..Reading::alone(consumer)
        }
    }

    /// Also commits the start position of partitions that yield no records, as Kafka's consumer does. The group's next
    /// run then resumes there instead of skipping to the new end.
    pub fn committing_start_positions(self) -> Reading {
        Reading {
            started: Some(BTreeSet::new()),
            ..self
        }
    }

    fn note_start_positions(&mut self, polled: &[ConsumerRecord]) {
        let (Some(started), Some(progress)) = (&mut self.started, &self.progress) else {
            return;
        };
        for (partition, position) in self.consumer.positions() {
            if started.insert(partition.clone()) {
                // The position is already past the polled records, which may never be printed.
                let first = polled.iter().find(|record| partition_of(record) == partition);
                let start = first.map_or(position, |record| record.offset);
                progress.0.lock().insert(partition, CommittedOffset::new(start));
            }
        }
    }

    /// Prints records until the requested end or number is reached, or until the reader closes the pipe.
    pub async fn pump(
        &mut self,
        ends: Option<&BTreeMap<TopicPartition, Offset>>,
        max: Option<u64>,
        renderer: &dyn Render,
    ) -> Result<(), Failure> {
        self.printed = 0;
        let mut idle_since = Instant::now();
        loop {
            if max.is_some_and(|max| self.printed >= max) {
                return Ok(());
            }
            if let Some(ends) = ends
                && self.has_reached(ends).await?
            {
                return Ok(());
            }
            let mut records = self
                .consumer
                .poll(POLL.min(self.idle_max))
                .await
                .context("reading records")?;
            self.note_start_positions(&records);
            let left = max.map_or(u64::MAX, |max| max - self.printed);
            records.retain(|record| !is_past(record, ends));
            records.truncate(usize::try_from(left).unwrap_or(usize::MAX));
            if let Some(decoder) = &mut self.decoder {
                for record in &mut records {
                    decoder.decode(record).await;
                }
            }
            let wanted: Vec<_> = records.iter().collect();
            self.printed += wanted.len() as u64;
            if print(renderer, &wanted)? == Printed::NobodyReads {
                return Ok(());
            }
            if !wanted.is_empty() {
                idle_since = Instant::now();
            } else if idle_since.elapsed() >= self.idle_max {
                return Ok(());
            }
            if let Some(progress) = &self.progress {
                progress.note(&wanted);
            }
            if self.committed_at.elapsed() >= COMMIT_INTERVAL {
                self.commit().await?;
            }
        }
    }

    async fn has_reached(&mut self, ends: &BTreeMap<TopicPartition, Offset>) -> Result<bool, Failure> {
        if self.progress.is_none() {
            return Ok(self.consumer.has_reached(ends));
        }
        let assigned = self.consumer.assignment();
        if assigned.is_empty() {
            return self.others_have_reached(ends).await;
        }
        self.without_partitions = None;
        let at_end = |partition: &TopicPartition| {
            let position = self.consumer.position(partition);
            ends.get(partition)
                .is_none_or(|end| position.is_some_and(|position| position >= *end))
        };
        Ok(assigned.iter().all(at_end))
    }

    /// Whether a member without partitions may stop.
    async fn others_have_reached(&mut self, ends: &BTreeMap<TopicPartition, Offset>) -> Result<bool, Failure> {
        if ends.is_empty() {
            return Ok(true);
        }
        if self.consumer.group_membership().is_none() {
            // The member has not joined yet and may still get partitions.
            self.without_partitions = None;
            return Ok(false);
        }
        let now = Instant::now();
        let without = self.without_partitions.get_or_insert(Without {
            since: now,
            looked_at: None,
        });
        if now.duration_since(without.since) >= WITHOUT_PARTITIONS_MAX {
            return Ok(true);
        }
        if without
            .looked_at
            .is_some_and(|looked_at| now.duration_since(looked_at) < COMMIT_INTERVAL)
        {
            return Ok(false);
        }
        without.looked_at = Some(now);
        let committed = match self.consumer.committed(ends.keys().cloned()).await {
            Ok(committed) => committed,
            Err(error) if error.is_retriable() => return Ok(false),
            Err(error) => return Err(Failure::from(anyhow::Error::new(error))),
        };
        let is_read = |(partition, end): (&TopicPartition, &Offset)| {
            let read = committed.get(partition).map_or(Offset(0), |committed| committed.offset);
            read >= *end
        };
        Ok(ends.iter().all(is_read))
    }

    /// If a rebalance prevents the commit, the offsets are kept for the next commit or until their partition is
    /// revoked.
    async fn commit(&mut self) -> Result<(), Failure> {
        self.committed_at = Instant::now();
        let Some(progress) = &self.progress else { return Ok(()) };
        let offsets = progress.0.lock().clone();
        if offsets.is_empty() {
            return Ok(());
        }
        match self.consumer.commit_offsets(offsets.clone()).await {
            Ok(()) => {
                progress
                    .0
                    .lock()
                    .retain(|partition, offset| offsets.get(partition) != Some(offset));
                Ok(())
            }
            Err(CommitError::RebalanceInProgress | CommitError::NotMember) => Ok(()),
            Err(error) => Err(Failure::from(anyhow::Error::new(error))),
        }
    }

    /// Leaves the group, which commits the offsets of printed records.
    pub async fn close(self) -> Result<(), Failure> {
        match self.consumer.close().await {
            Ok(()) | Err(CommitError::RebalanceInProgress | CommitError::NotMember) => Ok(()),
            Err(error) => Err(Failure::from(anyhow::Error::new(error).context("leaving the group"))),
        }
    }
}

fn partition_of(record: &ConsumerRecord) -> TopicPartition {
    TopicPartition::new(record.topic.clone(), record.partition.0)
}

/// Whether a record came after the end that the command stops at.
fn is_past(record: &ConsumerRecord, ends: Option<&BTreeMap<TopicPartition, Offset>>) -> bool {
    ends.and_then(|ends| ends.get(&partition_of(record)))
        .is_some_and(|end| record.offset >= *end)
}

#[cfg(test)]
mod tests {
    use klamm_client::admin::NewTopic;
    use klamm_client::{
        Assignor, Client, ClientConfig, ConsumerConfig, GroupConfig, GroupProtocol, OffsetReset, ProducerConfig,
        ProducerRecord,
    };
    use klamm_testkit::Cluster;

    use super::*;
    use crate::commands::consume::Printer;
    use crate::output::Format;

    /// Prints nothing.
    const SILENT: Printer<'_> = Printer {
        format: Format::Table,
        template: "",
    };
    const WAIT: Duration = Duration::from_secs(30);
    const PROTOCOLS: [(&str, GroupProtocol); 2] = [
        ("classic", GroupProtocol::Classic),
        ("consumer", GroupProtocol::Consumer),
    ];

    /// A cluster that has a topic for each of the protocols, with five records in each partition.
    async fn cluster(partitions: i32) -> (Cluster, Client) {
        let cluster = Cluster::start().await.unwrap();
        let client = Client::connect(ClientConfig::new(cluster.bootstrap())).await.unwrap();
        let producer = client.producer(ProducerConfig::default()).unwrap();
        for (name, _) in PROTOCOLS {
            let topic = NewTopic::new(name).partitions(partitions);
            client.admin().create_topic(topic).await.unwrap();
            for number in 0..5 * partitions {
                let record = ProducerRecord::to(name).partition(number % partitions).value("v");
                producer.send(record).await.unwrap().await.unwrap();
            }
        }
        (cluster, client)
    }

    /// A member that keeps its partitions as far as possible in a rebalance.
    fn member(client: &Client, topic: &str, protocol: GroupProtocol) -> Consumer {
        let mut consumer = client.consumer(ConsumerConfig {
            offset_reset: OffsetReset::Earliest,
            group: Some(GroupConfig {
                group_protocol: protocol,
                assignors: vec![Assignor::CooperativeSticky],
                heartbeat_interval: Duration::from_millis(100),
                auto_commit_interval: None,
                ..GroupConfig::new(topic)
            }),
            ..ConsumerConfig::default()
        });
        consumer.subscribe([topic]).unwrap();
        consumer
    }

    async fn stored(client: &Client, group: &str) -> BTreeMap<TopicPartition, Offset> {
        let offsets = client.admin().list_group_offsets(group).await.unwrap();
        let offsets = offsets.into_iter().map(|(key, committed)| (key, committed.offset));
        offsets.collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn what_is_revoked_takes_its_progress_along() {
        let (cluster, client) = cluster(2).await;
        for (name, protocol) in PROTOCOLS {
            let mut reading = Reading::in_group(member(&client, name, protocol));
            // Everything is printed but nothing is committed.
            reading.committed_at = Instant::now() + WAIT;
            reading.pump(None, Some(10), &SILENT).await.unwrap();
            assert_eq!(stored(&client, name).await, BTreeMap::new());
            let mut other = member(&client, name, protocol);
            let shared = async {
                while other.assignment().is_empty() || reading.consumer.assignment().len() != 1 {
                    let again = other.poll(Duration::from_millis(20)).await.unwrap();
                    assert!(again.is_empty(), "printed twice: {again:?}");
                    assert!(
                        reading
                            .consumer
                            .poll(Duration::from_millis(20))
                            .await
                            .unwrap()
                            .is_empty()
                    );
                }
            };
            tokio::time::timeout(WAIT, shared).await.unwrap();
            let given = other.assignment()[0].clone();
            assert_eq!(stored(&client, name).await.get(&given), Some(&Offset(5)), "{name}");

            // The former owner must not overwrite what the new owner commits.
            let back = BTreeMap::from([(given.clone(), CommittedOffset::new(Offset(3)))]);
            other.commit_offsets(back).await.unwrap();
            reading.commit().await.unwrap();
            let kept = reading.consumer.assignment()[0].clone();
            let expected = BTreeMap::from([(given, Offset(3)), (kept, Offset(5))]);
            assert_eq!(stored(&client, name).await, expected);
            assert!(reading.progress.as_ref().unwrap().0.lock().is_empty());
            reading.close().await.unwrap();
            other.close().await.unwrap();
        }
        cluster.stop().await;
    }

    #[tokio::test]
    async fn what_is_lost_is_forgotten() {
        let mut progress = Progress::default();
        let of = |number| TopicPartition::new("t", number);
        for number in [0, 1] {
            progress.0.lock().insert(of(number), CommittedOffset::new(Offset(7)));
        }
        progress.lost(&[of(0)]).await;
        let left: Vec<TopicPartition> = progress.0.lock().keys().cloned().collect();
        assert_eq!(left, [of(1)]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_member_without_partitions_stops_when_the_others_are_at_the_end() {
        let (cluster, client) = cluster(1).await;
        for (name, protocol) in PROTOCOLS {
            let ends = BTreeMap::from([(TopicPartition::new(name, 0), Offset(5))]);
            let mut busy = Reading::in_group(member(&client, name, protocol));
            busy.pump(None, Some(5), &SILENT).await.unwrap();
            let mut idle = Reading::in_group(member(&client, name, protocol));
            let none = tokio::time::timeout(WAIT, idle.pump(Some(&BTreeMap::new()), None, &SILENT)).await;
            none.expect("a topic without partitions is read").unwrap();
            let outcome = tokio::select! {
                outcome = tokio::time::timeout(WAIT, idle.pump(Some(&ends), None, &SILENT)) => outcome,
                outcome = busy.pump(None, None, &SILENT) => panic!("{outcome:?}"),
            };
            outcome.expect("it stops").unwrap();
            assert_eq!(idle.consumer.assignment(), []);
            idle.close().await.unwrap();
            busy.close().await.unwrap();
        }
        cluster.stop().await;
    }
}
