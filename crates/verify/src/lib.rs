//! Checks whether a cluster keeps its guarantees, with workloads of unique values and a history of what was sent and
//! read.
//!
//! It works with any Kafka cluster, through [`klamm_client`]. `klamm verify`, `klamm demo` and all fault tests use it,
//! so that lost, doubled and reordered are defined in one place.
//!
//! The functions that start a load return boxed futures. An `async fn` would be compiled in the caller's crate, along
//! with the tasks that it spawns, and the binary's crate is not optimised.

mod anomaly;
pub mod application;
pub mod bench;
mod changes;
mod check;
pub mod drill;
mod history;
mod judge;
mod mark;
pub mod mirror;
mod monitor;
mod outage;
mod queue;
mod report;
pub mod threads;
mod transactions;
mod workload;

pub use anomaly::{Anomaly, Audience, Findings, Kind, Reader};
pub use changes::{Cause, Change, Changes, Standing};
pub use check::{Verdict, check};
pub use history::{History, Outcome, PartitionHistory, Read, Sent, Value};
pub use judge::{Audiences, Ending, Event, Judge, Limits, Totals};
pub use mark::{Mark, MarkError};
pub use monitor::{Bucket, Latencies, LatencySummary, Monitor, Snapshot, Timeline};
pub use outage::{Gap, GapSummary, Outage, Outages, longest_gap, summarize};
pub use queue::{QueueJudge, QueueTotals};
pub use report::{Description, Queue, Report, Transactions, Unavailability, to_html};
pub use transactions::{TransactionJudge, TransactionTotals};
pub use workload::{
    DrillRun, Live, Load, OnTruncation, Progress, QueueMonitor, QueueRun, Recorder, Run, TransactionMonitor,
    TransactionRun, Workload, WorkloadError, read_restored,
};
