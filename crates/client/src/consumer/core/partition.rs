//! The state of one assigned partition.
//!
//! ```text
//!   log start        position              fetch position        high watermark
//!       |                | <--- buffer --->       |                    |
//!       v                v                        v                    v
//!   ----+----------------+------------------------+--------------------+---->
//! ```
//! The position moves when records are returned to the program. The fetch position is the end of the buffer.

use std::collections::VecDeque;

use klamm_record::{Batch, BatchError};
use klamm_types::{HighWatermark, LeaderEpoch, LogStartOffset, Moment, NodeId, Offset, TopicId};

use super::buffer::Visibility;
use super::source::Source;
use crate::consumer::config::Start;
use crate::consumer::error::{ConsumeError, Obstacle};

/// An offset, and the leader epoch of the record read before it; -1 if there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub offset: Offset,
    pub epoch: LeaderEpoch,
}

/// The leader of a partition that the core currently uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leader {
    pub node: NodeId,
    pub epoch: LeaderEpoch,
}

/// A batch that is ready to be returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Buffered {
    pub id: u64,
    pub batch: Batch,
    pub visibility: Visibility,
    /// The fetch that brought it.
    pub fetch: u64,
}

/// What the partition waits for. `asked` is the id of the query in flight.
#[derive(Clone, Debug)]
pub(super) enum Phase {
    /// The committed offset from the group.
    Awaiting,
    /// An offset, looked up by time or as the start or end of the log. The lookup is sent once the buffer is empty.
    Lookup { start: Start, asked: Option<u64> },
    /// The new leader's confirmation that its log contains everything read so far (KIP-320). The buffer is empty.
    Validate { asked: Option<u64> },
    /// Records.
    Fetch,
    /// A seek by the program. Buffered records are still returned first.
    Stopped(ConsumeError),
}

/// Since when the partition cannot be read, and why.
#[derive(Clone, Debug)]
pub(super) struct Failing {
    pub since: Moment,
    pub obstacle: Obstacle,
}

#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub phase: Phase,
    pub paused: bool,
    /// `None` until the first lookup is answered.
    pub position: Option<Position>,
    /// Records below this were processed by the program: the position at the time of its last `poll`.
    pub processed: Option<Position>,
    /// The first record that was returned and that no transaction includes, unless the program has gone back to it.
    pub unsettled: Option<Offset>,
    /// The first record that was returned since the partition was assigned or moved.
    pub first_returned: Option<Offset>,
    /// The current lookup is a reset to the end of the log.
    pub is_resetting: bool,
    pub buffer: VecDeque<Buffered>,
    pub buffered_bytes: usize,
    /// The data after the buffer is damaged.
    pub fault: Option<BatchError>,
    /// The fetch in flight.
    pub fetching: Option<u64>,
    pub topic_id: Option<TopicId>,
    /// The last known leader.
    pub leader: Option<Leader>,
    /// Whether it still is the leader, according to the current metadata.
    pub has_leader: bool,
    pub source: Source,
    pub high_watermark: Option<HighWatermark>,
    /// The end of the records that are readable in our isolation level.
    pub readable_end: Option<Offset>,
    pub log_start: Option<LogStartOffset>,
    /// No request is sent to the leader before this time.
    pub retry_at: Moment,
    pub failing: Option<Failing>,
    /// The last fetch that brought records; partitions with the oldest one come first in a request.
    pub served: u64,
}

impl Partition {
    pub fn new(start: Start) -> Partition {
        let mut partition = Partition {
            phase: Phase::Fetch,
            paused: false,
            position: None,
            processed: None,
            unsettled: None,
            first_returned: None,
            is_resetting: false,
            buffer: VecDeque::new(),
            buffered_bytes: 0,
            fault: None,
            fetching: None,
            topic_id: None,
            leader: None,
            has_leader: false,
            source: Source::Leader,
            high_watermark: None,
            readable_end: None,
            log_start: None,
            retry_at: Moment::default(),
            failing: None,
            served: 0,
        };
        partition.begin(start);
        partition
    }

    /// Restarts at `start`. The buffer must be empty, and no fetch in flight.
    pub fn begin(&mut self, start: Start) {
        self.phase = match start {
            Start::Offset(offset) => {
                self.position = Some(Position {
                    offset,
                    epoch: LeaderEpoch::NONE,
                });
                Phase::Fetch
            }
            Start::Earliest | Start::Latest | Start::Timestamp(_) => {
                self.position = None;
                Phase::Lookup { start, asked: None }
            }
        };
        self.first_returned = None;
        self.is_resetting = false;
        self.retry_at = Moment::default();
        self.failing = None;
    }

    /// The offset of the next fetch.
    pub fn fetch_position(&self) -> Option<Position> {
        match self.buffer.back() {
            Some(last) => Some(Position {
                offset: last.batch.next_offset(),
                epoch: last.batch.leader_epoch(),
            }),
            None => self.position,
        }
    }

    /// Records why the partition cannot be read. The time counts from the first failure.
    pub fn hinder(&mut self, now: Moment, obstacle: Obstacle) {
        if self.paused {
            return;
        }
        match &mut self.failing {
            Some(failing) => failing.obstacle = obstacle,
            None => self.failing = Some(Failing { since: now, obstacle }),
        }
    }

    /// The query in flight.
    pub fn asked(&self) -> Option<u64> {
        match self.phase {
            Phase::Lookup { asked, .. } | Phase::Validate { asked } => asked,
            Phase::Awaiting | Phase::Fetch | Phase::Stopped(_) => None,
        }
    }

    /// Sets the query in flight.
    pub fn set_asked(&mut self, query: Option<u64>) {
        match &mut self.phase {
            Phase::Lookup { asked, .. } | Phase::Validate { asked } => *asked = query,
            Phase::Awaiting | Phase::Fetch | Phase::Stopped(_) => {}
        }
    }

    /// Whether the partition has an error to report, now or once its buffer is empty and enough time has passed.
    pub fn is_troubled(&self) -> bool {
        self.failing.is_some() || self.fault.is_some() || matches!(self.phase, Phase::Stopped(_))
    }

    /// Whether there are buffered batches to return or to skip.
    pub fn has_ready(&self) -> bool {
        !self.paused && !self.buffer.is_empty()
    }
}
