//! A ShareFetch or ShareAcknowledge request in progress.
//!
//! The workers acquire records while they hold the call's mutex, and the caller takes the results under the same mutex.
//! All workers therefore share one budget, and no record is locked for a response that has already left.

use std::sync::Arc;
use std::time::Duration;

use klamm_partition::Budget;
use klamm_sharing::{Admission, Member, Readiness, RequestId};
use klamm_types::{ErrorCode, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::api::PartitionError;
use crate::backend::{ShareFetch, ShareLimits, ShareRequest, ShareResult, SharedRecords};
use crate::memory::Lease;
use crate::partitions::state::share_holdings::GroupHoldings;

/// How long a fetch waits for the coordinator or the disk, even if its maximum wait is shorter.
const PREPARATION_MAX: Duration = Duration::from_secs(5);
/// Longer than a share-partition's own timeout, so this limit applies only if a worker is stuck.
const ACKNOWLEDGEMENT_MAX: Duration = Duration::from_secs(11);

pub(crate) struct ShareCall {
    pub id: RequestId,
    pub group: Arc<str>,
    pub member: Member,
    pub limits: ShareLimits,
    pub admission: Admission,
    holdings: Arc<GroupHoldings>,
    /// The partitions to fetch, in the order in which they are visited.
    pub route: Vec<Stop>,
    /// Signals a change of [`Progress::due`].
    pub changed: Notify,
    /// `None` once the caller has taken the results.
    progress: Mutex<Option<Progress>>,
}

/// A partition on the route of a fetch.
#[derive(Clone, Copy)]
pub(crate) struct Stop {
    pub partition: TopicPartition,
    /// The partition's place in the request.
    pub index: usize,
    pub worker: usize,
    pub fetch: ShareFetch,
}

pub(crate) struct Progress {
    /// Both lists have the order of the request.
    pub results: Vec<ShareResult>,
    pub stages: Vec<Stage>,
    pub room: Room,
    /// A partition has ended the wait, so the response must be sent.
    pub is_final: bool,
    memory: Lease,
    pub max_wait: Duration,
    open_acknowledgements: usize,
    preparing: usize,
}

/// How far the fetch of one partition has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The fetch waits for the worker, the coordinator or the disk.
    Preparing,
    /// The partition has nothing to deliver at the moment.
    Waiting,
    Done,
}

/// The room that is left in a response.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Room {
    pub budget: Budget,
    pub records: u32,
}

impl Room {
    pub fn is_used_up(self) -> bool {
        self.records == 0 || self.budget.is_used_up()
    }
}

impl ShareCall {
    pub fn new(
        id: RequestId,
        request: &ShareRequest,
        route: Vec<Stop>,
        admission: Admission,
        holdings: Arc<GroupHoldings>,
    ) -> ShareCall {
        let (parts, limits) = (&request.partitions, request.limits);
        let results = parts.iter().map(|part| ShareResult {
            partition: part.partition,
            acknowledged: if part.acknowledgements.is_empty() {
                Ok(())
            } else {
                Err(ErrorCode::RequestTimedOut.into())
            },
            fetched: Ok(SharedRecords::default()),
        });
        let stages = parts.iter().map(|part| match part.fetch {
            ShareFetch::No => Stage::Done,
            ShareFetch::First | ShareFetch::Again => Stage::Preparing,
        });
        let can_deliver = !route.is_empty() && limits.max_records > 0;
        let may_wait = match admission {
            Admission::Ordinary | Admission::Isolated => true,
            // A member that states its readiness must learn at once that a last attempt waits.
            Admission::Draining => limits.readiness == Readiness::Unknown,
            Admission::LastAttempt(..) => false,
        };
        let progress = Progress {
            is_final: false,
            results: results.collect(),
            stages: stages.collect(),
            room: Room {
                budget: Budget::new(limits.max_bytes.min(request.memory.allowance())),
                records: limits.max_records,
            },
            memory: request.memory.clone(),
            max_wait: if can_deliver && may_wait {
                limits.max_wait
            } else {
                Duration::ZERO
            },
            open_acknowledgements: parts.iter().filter(|part| !part.acknowledgements.is_empty()).count(),
            preparing: route.len(),
        };
        ShareCall {
            id,
            group: Arc::clone(&request.group),
            member: Arc::clone(&request.member),
            limits,
            admission,
            holdings,
            route,
            changed: Notify::new(),
            progress: Mutex::new(Some(progress)),
        }
    }

    /// Calls `change` unless the call has ended.
    pub fn update<T>(&self, change: impl FnOnce(&mut Progress) -> T) -> Option<T> {
        let mut guard = self.progress.lock();
        let progress = guard.as_mut()?;
        let due = progress.due();
        let result = change(progress);
        if progress.due() != due {
            drop(guard);
            self.changed.notify_one();
        }
        Some(result)
    }

    /// How many more records the fetch may acquire in this partition.
    pub fn records_max(&self, room: Room, partition: TopicPartition) -> u32 {
        let attempts = self.admission.attempts_in(partition);
        if self.holdings.holdings.lock().allows(&self.member, attempts) {
            room.records
        } else {
            0
        }
    }

    /// `None` if the call has ended.
    pub fn room(&self) -> Option<Room> {
        self.progress.lock().as_ref().map(|progress| progress.room)
    }

    pub fn due(&self) -> Duration {
        self.progress.lock().as_ref().map_or(Duration::ZERO, Progress::due)
    }

    pub fn end(&self) -> Option<Progress> {
        self.progress.lock().take()
    }
}

impl Progress {
    /// The age at which the call is answered, unless it makes further progress.
    pub fn due(&self) -> Duration {
        let unfinished = match (self.open_acknowledgements, self.preparing) {
            (0, 0) => Duration::ZERO,
            (0, _) => PREPARATION_MAX,
            _ => ACKNOWLEDGEMENT_MAX,
        };
        unfinished.max(self.max_wait)
    }

    pub fn acknowledged(&mut self, index: usize, result: Result<(), PartitionError>) {
        self.results[index].acknowledged = result;
        self.open_acknowledgements -= 1;
    }

    pub fn advance(&mut self, index: usize, stage: Stage) {
        if std::mem::replace(&mut self.stages[index], stage) == Stage::Preparing {
            self.preparing -= 1;
        }
    }

    /// Shrinks the room to the memory that is free now.
    pub fn shrink_room(&mut self) {
        self.room.budget.limit(self.memory.allowance());
    }

    /// Whether there is memory for this many more bytes. If not, the response counts as full.
    pub fn check_memory(&mut self, bytes: usize) -> bool {
        let fits = self.memory.take(bytes);
        if fits {
            self.memory.give_back(bytes);
        } else {
            self.room.budget = Budget::default();
        }
        fits
    }

    fn finish(&mut self) {
        self.max_wait = Duration::ZERO;
        self.is_final = true;
    }

    /// Ends the wait, and adds `count` acquired records to the response.
    pub fn deliver(&mut self, index: usize, records: SharedRecords, count: u32) {
        let bytes = records.records.iter().map(|piece| piece.len()).sum();
        self.room.budget.spend(bytes);
        // The records are locked, so they are sent even if another fetch has taken the memory since the check.
        if !self.memory.take(bytes) {
            self.room.budget = Budget::default();
        }
        self.room.records = self.room.records.saturating_sub(count);
        self.finish();
        self.results[index].fetched = Ok(records);
        self.advance(index, Stage::Done);
    }

    /// Java's consumer throws on most error codes, and fetches again without a backoff after the others. This method
    /// therefore returns only codes that it retries, and lets only a change of the leader end the wait.
    pub fn fail(&mut self, index: usize, mut error: PartitionError) {
        match error.code {
            ErrorCode::ShareSessionNotFound => return self.deliver(index, SharedRecords::default(), 0),
            ErrorCode::NotLeaderOrFollower => self.finish(),
            ErrorCode::KafkaStorageError | ErrorCode::UnknownTopicOrPartition => {}
            ErrorCode::GroupIdNotFound => error.code = ErrorCode::UnknownTopicOrPartition,
            _ => error.code = ErrorCode::OffsetNotAvailable,
        }
        self.results[index].fetched = Err(error);
        self.advance(index, Stage::Done);
    }
}
