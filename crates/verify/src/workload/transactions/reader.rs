//! A reader of committed records: reads all partitions of a topic, and shows every record to the judge.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::{
    Consumer, ConsumerConfig, ConsumerRecord, IsolationLevel, Offset, OffsetReset, Start, TopicPartition,
};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{PAUSE, Shared};
use crate::transactions::{Entry, Receipt};
use crate::workload::WorkloadError;

const POLL: Duration = Duration::from_millis(200);
/// How long the reader may take to reach the end.
const END_MAX: Duration = Duration::from_secs(60);

/// What the records of the topic are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Records {
    Entries,
    Receipts,
}

type Ends = Arc<BTreeMap<TopicPartition, Offset>>;

/// Dropping it stops the reader.
pub(super) struct Reader {
    until: watch::Sender<Option<Ends>>,
    task: JoinSet<Result<(), WorkloadError>>,
}

impl Reader {
    pub fn start(shared: &Shared, records: Records) -> Reader {
        let (until, ends) = watch::channel(None);
        let task = Task {
            shared: shared.clone(),
            records,
            ends,
        };
        Reader {
            until,
            task: JoinSet::from_iter([task.run()]),
        }
    }

    /// Waits until the reader has reached these offsets, and ends it.
    pub async fn read_to(&mut self, ends: BTreeMap<TopicPartition, Offset>) -> Result<(), WorkloadError> {
        let _ = self.until.send(Some(Arc::new(ends)));
        while let Some(ended) = self.task.join_next().await {
            ended??;
        }
        Ok(())
    }
}

struct Task {
    shared: Shared,
    records: Records,
    ends: watch::Receiver<Option<Ends>>,
}

impl Task {
    async fn run(self) -> Result<(), WorkloadError> {
        let mut consumer = self.shared.client.consumer(ConsumerConfig {
            offset_reset: OffsetReset::Earliest,
            isolation: IsolationLevel::ReadCommitted,
            ..ConsumerConfig::default()
        });
        let topic = match self.records {
            Records::Entries => self.shared.accounts(),
            Records::Receipts => self.shared.receipts(),
        };
        let partitions = 0..self.shared.load.partitions;
        consumer.assign(partitions.map(|number| (TopicPartition::new(topic.clone(), number), Start::Earliest)));
        let (mut deadline, mut reason) = (None, String::new());
        loop {
            let ends = self.ends.borrow().clone();
            if let Some(ends) = ends {
                if consumer.has_reached(&ends) {
                    return Ok(());
                }
                if Instant::now() >= *deadline.get_or_insert_with(|| Instant::now() + END_MAX) {
                    return Err(unread(&consumer, &ends, reason));
                }
            }
            match consumer.poll(POLL).await {
                Ok(records) => records.iter().for_each(|record| self.note(record)),
                Err(error) => {
                    reason = error.to_string();
                    sleep(PAUSE).await;
                }
            }
        }
    }

    fn note(&self, record: &ConsumerRecord) {
        let (partition, offset) = (record.partition.0, record.offset.0);
        let value = record.value.as_deref().unwrap_or_default();
        let now = self.shared.started.elapsed();
        let mut monitor = self.shared.monitor.lock();
        match self.records {
            Records::Entries => monitor.judge.entry(partition, offset, Entry::decode(value).as_ref()),
            Records::Receipts => {
                monitor.receipts.acknowledged(0, now);
                monitor.judge.receipt(partition, offset, Receipt::decode(value));
            }
        }
    }
}

/// The first partition that was not read to its end.
fn unread(consumer: &Consumer, ends: &BTreeMap<TopicPartition, Offset>, reason: String) -> WorkloadError {
    let at = |partition: &TopicPartition| consumer.position(partition).unwrap_or(Offset(0));
    let first = ends.iter().find(|(partition, end)| at(partition) < **end);
    let (partition, end, at) = first.map_or((0, 0, 0), |(one, end)| (one.partition.0, end.0, at(one).0));
    let is_open = "a transaction is still open in the partition".to_owned();
    WorkloadError::Unread {
        partition,
        end,
        at,
        waited: END_MAX,
        reason: if reason.is_empty() { is_open } else { reason },
    }
}
