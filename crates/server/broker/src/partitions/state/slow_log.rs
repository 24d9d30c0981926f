//! Logs where slow writes have spent their time. A leader names the step and the follower, and that follower's own
//! lines tell whether its disk was the cause.

use std::path::Path;
use std::time::Duration;

use klamm_types::{ErrorCode, LogLimit, NodeId};

use crate::partitions::state::produce_trace::ProduceTrace;

/// Work that writes wait for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    JournalWrite,
    SegmentSync,
    /// One command, during which the worker's thread serves neither partitions nor connections.
    WorkerCommand,
}

const OPERATION_NAMES: [&str; 3] = ["journal write", "segment sync", "worker command"];

/// Writes at most one line of each kind per second.
#[derive(Default)]
pub(crate) struct SlowLog {
    /// Zero turns the log off.
    threshold: Duration,
    produces: LogLimit,
    operations: [LogLimit; OPERATION_NAMES.len()],
}

impl SlowLog {
    pub fn new(threshold: Duration) -> SlowLog {
        SlowLog {
            threshold,
            ..SlowLog::default()
        }
    }

    pub fn is_slow(&self, took: Duration) -> bool {
        took >= self.threshold && !self.threshold.is_zero()
    }

    /// `last_follower` sent the acknowledgement that committed the batch.
    #[cold]
    pub fn produce(
        &self,
        partition: &str,
        trace: &ProduceTrace,
        last_follower: Option<NodeId>,
        error: Option<ErrorCode>,
    ) {
        let Some(suppressed) = self.produces.may_log() else {
            return;
        };
        let [checks_ms, queue_ms, write_ms, sync_ms, followers_ms] = trace.durations().map(milliseconds);
        tracing::info!(
            partition,
            total_ms = milliseconds(trace.total()),
            checks_ms,
            queue_ms,
            write_ms,
            sync_ms,
            followers_ms,
            last_follower = last_follower.map(|node| node.0),
            error = error.map(|code| code.name()),
            suppressed,
            "slow produce request"
        );
    }

    pub fn operation(&self, operation: Operation, directory: &Path, took: Duration) {
        if self.is_slow(took)
            && let Some(suppressed) = self.operations[operation as usize].may_log()
        {
            let (name, total_ms) = (OPERATION_NAMES[operation as usize], milliseconds(took));
            tracing::info!(directory = %directory.display(), total_ms, suppressed, "slow {name}");
        }
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
