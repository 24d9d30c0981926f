//! A steady load on one topic, with a record of all events: producers with unique values, one reader for each
//! partition, and a consumer group.
//!
//! ```text
//!   start ─► producers, readers and members run ─► (others inject faults) ─► stop_producing:
//!   producers wait for outstanding sends ─► read_to_end: all readers read to the end
//! ```

mod drill;
mod member;
mod producer;
mod queue;
mod reader;
mod recorder;
mod run;
mod transactions;

use std::sync::Arc;
use std::time::Duration;

use klamm_client::admin::AdminError;
use klamm_client::{Client, Connector, GroupProtocol, MetadataError, ProducerConfigError, QueueError, Security};
use tokio::time::Instant;

pub use drill::{DrillRun, read_restored};
pub use queue::{QueueMonitor, QueueRun};
pub use recorder::{Live, Progress, Recorder};
pub use run::Run;
pub use transactions::{TransactionMonitor, TransactionRun};

use crate::history::History;
use recorder::HistoryRecorder;

/// What the readers do when the log was truncated. This is only correct behaviour of a cluster after an unclean
/// election or a loss of power.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnTruncation {
    /// Continue where the log was truncated, without an event. The judge then reports inconsistent offsets.
    ReadOn,
    /// Report it ([`Event::Cut`](crate::Event::Cut)) and continue where the log was truncated. The judge then reports
    /// the missing records.
    Tell,
}

/// The settings of a run. The defaults are the load used for all published figures.
#[derive(Clone)]
pub struct Load {
    pub bootstrap: String,
    /// How to connect.
    pub security: Security,
    /// Replaces TCP and `security`, so that a fault can tamper with single requests.
    pub connector: Option<Arc<dyn Connector>>,
    /// The topic to create; it must not exist.
    pub topic: String,
    pub partitions: i32,
    pub replication_factor: i16,
    /// The brokers of each partition, leader first. If empty, the cluster decides.
    pub assignments: Vec<Vec<i32>>,
    pub configs: Vec<(String, String)>,
    pub producers: u32,
    /// Over all producers.
    pub records_per_second: u32,
    pub record_bytes: usize,
    pub delivery_timeout: Duration,
    /// Members of a consumer group that reads the topic; the group has the topic's name. 0 for no group.
    pub group_members: u32,
    pub group_protocol: GroupProtocol,
    /// How often one of the members, in turn, leaves the group and rejoins.
    pub rejoin_interval: Option<Duration>,
    /// Timeout of other requests to the cluster, such as for the topic and its offsets.
    pub api_timeout: Duration,
    /// Timeout of a single request.
    pub request_timeout: Duration,
    /// What the readers do when the log was truncated below what they have read.
    pub on_truncation: OnTruncation,
    /// Whether records have keys, which a [`QueueRun`] consumes in order.
    pub key_order: bool,
    /// The first wait of a [`QueueRun`]'s exponential backoff.
    pub backoff: Option<Duration>,
}

impl Load {
    pub fn new(bootstrap: impl Into<String>, topic: impl Into<String>) -> Load {
        Load {
            bootstrap: bootstrap.into(),
            security: Security::default(),
            connector: None,
            topic: topic.into(),
            partitions: 12,
            replication_factor: 3,
            assignments: Vec::new(),
            configs: Vec::new(),
            producers: 4,
            records_per_second: 2000,
            record_bytes: 1024,
            delivery_timeout: Duration::from_secs(120),
            group_members: 0,
            group_protocol: GroupProtocol::Classic,
            rejoin_interval: None,
            api_timeout: Duration::from_secs(60),
            request_timeout: Duration::from_secs(30),
            on_truncation: OnTruncation::ReadOn,
            key_order: false,
            backoff: None,
        }
    }

    /// In this time each member of the group leaves once, one after another.
    fn round(&self) -> Option<Duration> {
        self.rejoin_interval.map(|interval| interval * self.group_members)
    }

    /// When the member with this number, counted from 0, leaves for the first time.
    fn first_leave(&self, started: Instant, number: u32) -> Option<Instant> {
        self.rejoin_interval.map(|interval| started + interval * (number + 1))
    }
}

/// Why a workload failed.
#[derive(Debug, thiserror::Error)]
pub enum WorkloadError {
    #[error("connecting the workload to the cluster")]
    Connect(#[from] MetadataError),
    #[error("preparing the workload's topic")]
    Prepare(#[from] AdminError),
    #[error("checking the workload's producer settings")]
    Settings(#[from] ProducerConfigError),
    #[error("reading partition {partition} to offset {end}: only reached offset {at} within {waited:?}: {reason}")]
    Unread {
        partition: i32,
        end: i64,
        at: i64,
        waited: Duration,
        reason: String,
    },
    #[error("the group did not finish reading partitions {partitions:?} within {waited:?}: {reason}")]
    UnreadByGroup {
        partitions: Vec<i32>,
        waited: Duration,
        reason: String,
    },
    #[error("configuring the share group")]
    PrepareQueue(#[source] AdminError),
    #[error("consuming the queue")]
    Queue(#[from] QueueError),
    #[error("a workload task failed")]
    Task(#[from] tokio::task::JoinError),
}

/// A running workload that records its whole history. Dropping it stops it.
pub struct Workload {
    run: Run,
    recorder: Arc<HistoryRecorder>,
}

impl Workload {
    /// Creates the topic and starts the load.
    pub async fn start(load: Load) -> Result<Workload, WorkloadError> {
        let recorder = Arc::new(HistoryRecorder::default());
        let run = Run::start(load, recorder.clone()).await?;
        Ok(Workload { run, recorder })
    }

    pub fn load(&self) -> &Load {
        self.run.load()
    }

    /// A client of the same cluster.
    pub fn client(&self) -> &Client {
        self.run.client()
    }

    /// Time since the start. Times in the history are relative to the same start.
    pub fn elapsed(&self) -> Duration {
        self.run.elapsed()
    }

    pub fn progress(&self) -> &Progress {
        self.run.progress()
    }

    /// Stops the producers, reads everything and returns the history. By then the cluster must be available again.
    pub async fn finish(mut self) -> Result<History, WorkloadError> {
        self.run.stop_producing().await?;
        match self.run.read_to_end().await?.pop() {
            Some(unread) => Err(unread),
            None => Ok(self.recorder.take()),
        }
    }
}
