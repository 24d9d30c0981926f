//! The durable state of a share-partition, and the rules by which the group's coordinator changes it.
//!
//! Every load and every write raises a version, and a write must name the current version. A load therefore fences all
//! writes that are still under way, whichever leader sent them.

use std::ops::Range;

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, LeaderEpoch, Offset};

/// The maximum number of unfinished offsets that a leader tracks, whatever the settings and batch sizes are.
pub const WINDOW_MAX: u32 = 20_000;

/// The coordinator's record of a share-partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// Raised by every reset, also across the deletion of the group.
    pub state_epoch: i32,
    /// The highest leader epoch that has loaded the state.
    pub leader_epoch: LeaderEpoch,
    pub version: i64,
    /// `None` until a leader has applied `share.auto.offset.reset`.
    pub state: Option<DeliveryState>,
}

/// The progress of a group in a partition. Locks are not part of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryState {
    /// All records below this offset are finished.
    pub start: Offset,
    /// The epoch of the leader whose log the offsets refer to; `NONE` after a reset.
    pub written_in: LeaderEpoch,
    /// Ascending and disjoint. Offsets that are not listed are available, with a delivery count of 0.
    pub ranges: Vec<StateRange>,
}

/// Consecutive offsets in the same state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateRange {
    pub offsets: Range<Offset>,
    pub state: RecordState,
    /// The deliveries that have ended; 0 for finished records.
    pub delivery_count: i16,
}

/// The stored state of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordState {
    Available,
    /// The record waits to be written to the dead-letter topic.
    Archiving(Cause),
    /// Accepted or archived.
    Finished,
}

/// Why a group has given up on a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Rejected,
    DeliveryLimit,
}

/// A leader's request to the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreRequest {
    Load {
        leader_epoch: LeaderEpoch,
    },
    Write {
        state_epoch: i32,
        version: i64,
        state: DeliveryState,
    },
}

/// The coordinator's reply, which it sends only after the new [`Stored`] value is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreReply {
    Loaded(Stored),
    Written,
}

/// Why a load or a write did not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The leader loads again.
    #[error("the state was loaded, written or reset in the meantime")]
    Stale,
    /// The outcome is unknown. The leader loads again at once, so the shell must pace these errors.
    #[error("the group's coordinator did not answer")]
    Unavailable,
    /// The share-partition closes, and its consumers get this code.
    #[error("the group's coordinator refused the request with {0:?}")]
    Refused(ErrorCode),
}

impl Stored {
    /// A new or reset share-partition. Without a start offset, the first leader chooses one.
    pub fn new(state_epoch: i32, start: Option<Offset>) -> Stored {
        Stored {
            state_epoch,
            leader_epoch: LeaderEpoch::NONE,
            version: 0,
            state: start.map(|start| DeliveryState {
                start,
                written_in: LeaderEpoch::NONE,
                ranges: Vec::new(),
            }),
        }
    }

    /// Returns the value to commit, and the reply to send after the commit.
    ///
    /// # Errors
    /// The sender has been fenced, or its state is malformed.
    pub fn decide(&self, request: &StoreRequest) -> Result<(Stored, StoreReply), StoreError> {
        let fences = !is_planted(Bug::TrustDeposedShareLeader);
        let next_version = self.version.wrapping_add(1);
        match request {
            &StoreRequest::Load { leader_epoch } => {
                if fences && leader_epoch < self.leader_epoch {
                    return Err(StoreError::Refused(ErrorCode::NotLeaderOrFollower));
                }
                let next = Stored {
                    leader_epoch,
                    version: next_version,
                    ..self.clone()
                };
                Ok((next.clone(), StoreReply::Loaded(next)))
            }
            StoreRequest::Write {
                state_epoch,
                version,
                state,
            } => {
                let current = (self.state_epoch, self.leader_epoch, self.version);
                if fences && (*state_epoch, state.written_in, *version) != current {
                    return Err(StoreError::Stale);
                }
                if !state.is_well_formed() {
                    return Err(StoreError::Refused(ErrorCode::InvalidRequest));
                }
                let next = Stored {
                    version: next_version,
                    state: Some(state.clone()),
                    ..*self
                };
                Ok((next, StoreReply::Written))
            }
        }
    }
}

impl DeliveryState {
    /// The number of finished offsets above the start offset, which do not count as lag.
    pub fn finished(&self) -> i64 {
        let finished = self.ranges.iter().filter(|range| range.state == RecordState::Finished);
        finished.map(|range| range.offsets.end.0 - range.offsets.start.0).sum()
    }

    /// Forgets deleted records, as a leader does when it loads the state.
    pub fn follow_log_start(&mut self, log_start: Offset) {
        self.start = self.start.max(log_start);
        self.ranges.retain_mut(|range| {
            range.offsets.start = range.offsets.start.max(log_start);
            !range.offsets.is_empty()
        });
    }

    /// Whether the ranges are ascending, disjoint and not too many.
    pub fn is_well_formed(&self) -> bool {
        let end = self.ranges.iter().try_fold(self.start, |end, range| {
            let is_valid = end <= range.offsets.start && !range.offsets.is_empty() && range.delivery_count >= 0;
            is_valid.then_some(range.offsets.end)
        });
        // One range of offsets without records may follow a full window.
        self.start.0 >= 0 && end.is_some() && self.ranges.len() <= WINDOW_MAX as usize + 1
    }
}

impl RecordState {
    /// The number that stands for this state on disk and between brokers.
    pub fn code(self) -> i8 {
        match self {
            RecordState::Available => 0,
            RecordState::Finished => 1,
            RecordState::Archiving(Cause::Rejected) => 2,
            RecordState::Archiving(Cause::DeliveryLimit) => 3,
        }
    }

    pub fn from_code(code: i8) -> Option<RecordState> {
        match code {
            0 => Some(RecordState::Available),
            1 => Some(RecordState::Finished),
            2 => Some(RecordState::Archiving(Cause::Rejected)),
            3 => Some(RecordState::Archiving(Cause::DeliveryLimit)),
            _ => None,
        }
    }
}
