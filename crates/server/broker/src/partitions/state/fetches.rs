//! The broker's side of the fetches in `klamm_partition::worker`.

use std::time::Instant;

use klamm_partition::worker::{self, Caller, ResponseMemory};
use klamm_trace::Parent;
use tokio::sync::oneshot;

use crate::api::PartitionError;
use crate::memory::Lease;

pub(crate) type Fetch = worker::Fetch<FetchCaller>;
pub(crate) type FetchPart = worker::FetchPart<PartitionError>;
pub(crate) type FetchTerms = worker::FetchTerms<Lease>;

/// The task that waits for one worker's share of a fetch.
pub(crate) struct FetchCaller {
    pub reply: oneshot::Sender<Vec<FetchPart>>,
    /// Set if the request is sampled.
    pub trace: Option<Parent>,
    /// When a sampled request began to wait for records.
    pub parked_at: Option<Instant>,
}

impl Caller for FetchCaller {
    type Error = PartitionError;
    type Memory = Lease;

    fn is_gone(&self) -> bool {
        self.reply.is_closed()
    }
}

impl ResponseMemory for Lease {
    fn allowance(&self) -> usize {
        Lease::allowance(self)
    }

    fn take(&self, bytes: usize) -> bool {
        Lease::take(self, bytes)
    }

    fn give_back(&self, bytes: usize) {
        Lease::give_back(self, bytes);
    }

    fn must_not_wait(&self) -> bool {
        Lease::must_not_wait(self)
    }
}
