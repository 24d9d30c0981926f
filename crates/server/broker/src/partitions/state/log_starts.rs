//! The log starts that wait for the next write of the checkpoints, so that DeleteRecords can be answered.

use klamm_types::{LogStartOffset, TopicPartition};
use parking_lot::Mutex;

/// Log starts that the next write of the checkpoints makes durable. A core has at most one here.
#[derive(Debug, Default)]
pub(crate) struct LogStarts(pub Mutex<Vec<(TopicPartition, LogStartOffset)>>);
