//! The memory for responses, from the read of their records until their last byte is in the socket.
//!
//! A fetch may take only a fraction of the free memory, so responses shrink as the memory fills. A fetch waits only if
//! not even its first batch fits. A fetch that waits for new records holds nothing.
//!
//! Clients that do not read cannot starve the others:
//! * Small responses need no memory.
//! * A part of the memory is kept for connections that have read their previous fetch response.
//! * While memory is short, the front end closes the connections whose responses have stalled.
//!
//! A fetch stops waiting for `fetch.min.bytes` if that would tie up scarce memory. A shrunken fetch begins at a random
//! partition, so that no partition starves.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::budget::{Budget, Hold};
use crate::metrics::Counter;

/// Every connection may have a response of this size, which its socket takes at once.
const FREE_BYTES: usize = 16 << 10;
/// A fetch may take the free memory divided by this.
const FETCH_DIVISOR: usize = 16;
/// The longest wait for memory, which is well below the request timeouts of clients.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// A fetch with a low priority polls for memory, so that it never stands in the queue before others.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The response memory of one broker.
#[derive(Debug)]
pub struct ResponseMemory {
    records: Budget,
    /// For all other bytes. Their size is known only once they are encoded.
    encoded: Budget,
    /// How often memory was refused, by priority.
    shortages: [Counter; 2],
}

/// Whether a connection is known to read its responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    Low,
    High,
}

/// The memory of one connection's current response. Clones share it. The default has no limit, and is meant for the
/// broker's own reads.
#[derive(Clone, Debug, Default)]
pub struct Lease(Option<Arc<Mutex<Account>>>);

#[derive(Debug)]
struct Account {
    memory: Arc<ResponseMemory>,
    priority: Priority,
    hold: Hold,
    /// The size of the records in the response.
    used_bytes: usize,
    /// The fetch has waited for this much of `hold`, and keeps it until the response is complete.
    awaited_bytes: usize,
    /// The size of the first read that found no memory.
    refused_bytes: Option<usize>,
}

impl ResponseMemory {
    pub fn new(bytes: usize) -> Arc<ResponseMemory> {
        Arc::new(ResponseMemory {
            records: Budget::new(bytes / 4 * 3, WAIT_MAX),
            encoded: Budget::new(bytes / 4, Duration::ZERO),
            shortages: Default::default(),
        })
    }

    /// The lease of a new connection.
    pub fn lease(self: &Arc<Self>) -> Lease {
        Lease(Some(Arc::new(Mutex::new(Account {
            memory: Arc::clone(self),
            priority: Priority::Low,
            hold: self.records.hold(),
            used_bytes: 0,
            awaited_bytes: 0,
            refused_bytes: None,
        }))))
    }

    pub fn used_bytes(&self) -> usize {
        let used = |budget: &Budget| budget.total_bytes() - budget.free_bytes();
        used(&self.records) + used(&self.encoded)
    }

    pub fn shortages(&self, priority: Priority) -> u64 {
        self.shortages[priority as usize].get()
    }

    /// The most bytes that a fetch may wait for. A fetch can always take this much unless memory is scarce.
    pub fn min_bytes_max(&self) -> usize {
        self.records.total_bytes() / 8 / FETCH_DIVISOR
    }

    /// Reserves the part of an encoded response that `lease` does not cover. `None` if there is no room.
    pub fn cover(&self, lease: &Lease, response_bytes: usize) -> Option<Hold> {
        let covered = lease.with(|account| {
            account.used_bytes = account.used_bytes.min(response_bytes);
            account.awaited_bytes = 0;
            account.release_surplus();
            account.used_bytes
        });
        let rest = response_bytes - covered.unwrap_or(0);
        let mut budgets = [&self.encoded, &self.records].into_iter();
        let hold = budgets.find_map(|budget| budget.try_hold(cost(budget, rest)));
        if hold.is_none() {
            self.shortages[Priority::High as usize].add(1);
        }
        hold
    }
}

/// The cap lets a response that is larger than the whole budget pass, one at a time.
fn cost(budget: &Budget, bytes: usize) -> usize {
    bytes.saturating_sub(FREE_BYTES).min(budget.total_bytes() / 3 * 2)
}

impl Lease {
    /// How many bytes of records a read should ask for now.
    pub fn allowance(&self) -> usize {
        let allowance = |account: &mut Account| (account.free_bytes() / FETCH_DIVISOR).max(account.awaited_bytes);
        self.with(allowance).unwrap_or(usize::MAX).max(FREE_BYTES)
    }

    /// Adds records to the response. Returns false if there is no memory for them.
    pub fn take(&self, bytes: usize) -> bool {
        bytes == 0 || self.with(|account| account.take(bytes)).unwrap_or(true)
    }

    /// Removes records from the response.
    pub fn give_back(&self, bytes: usize) {
        if bytes > 0 {
            self.with(|account| {
                account.used_bytes = account.used_bytes.saturating_sub(bytes);
                account.release_surplus();
            });
        }
    }

    /// Whether the fetch should return now instead of waiting for more records: it has found no memory, or it holds
    /// memory that is scarce.
    pub fn must_not_wait(&self) -> bool {
        self.with(|account| {
            account.refused_bytes.is_some() || (!account.hold.is_empty() && account.memory.records.is_scarce())
        })
        .unwrap_or(false)
    }

    /// Returns and forgets the size of a read that has found no memory.
    pub fn take_refusal(&self) -> Option<usize> {
        self.with(|account| account.refused_bytes.take())?
    }

    /// Waits until an empty response can take `bytes`, and returns whether that happened in time. A connection with a
    /// low priority waits at most for `wait_max`.
    pub async fn wait_for(&self, bytes: usize, wait_max: Duration) -> bool {
        let Some((memory, priority)) = self.with(|account| (Arc::clone(&account.memory), account.priority)) else {
            return true;
        };
        let cost = cost(&memory.records, bytes);
        let deadline = Instant::now() + wait_max.min(WAIT_MAX);
        while priority == Priority::Low && self.with(|account| account.free_bytes()) < Some(cost) {
            if Instant::now() >= deadline {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        let mut hold = memory.records.hold();
        if hold.grow_to(cost).await.is_err() {
            return false;
        }
        self.with(|account| {
            account.hold = hold;
            account.awaited_bytes = bytes;
        });
        true
    }

    /// Frees the memory of a response that has been sent, and sets the priority of the next one.
    pub fn finish(&self, next: Priority) {
        self.with(|account| {
            account.priority = next;
            account.used_bytes = 0;
            account.awaited_bytes = 0;
            account.release_surplus();
        });
    }

    fn with<T>(&self, work: impl FnOnce(&mut Account) -> T) -> Option<T> {
        self.0.as_ref().map(|account| work(&mut account.lock()))
    }
}

impl Account {
    /// The free memory that this connection may use.
    fn free_bytes(&self) -> usize {
        let records = &self.memory.records;
        match self.priority {
            Priority::High => records.free_bytes(),
            Priority::Low => records.free_bytes().saturating_sub(records.total_bytes() / 4),
        }
    }

    fn take(&mut self, bytes: usize) -> bool {
        let needed = cost(&self.memory.records, self.used_bytes + bytes);
        let fits = needed <= self.hold.bytes() + self.free_bytes() && self.hold.try_grow_to(needed);
        if fits {
            self.used_bytes += bytes;
        } else if self.refused_bytes.is_none() {
            self.refused_bytes = Some(bytes);
            self.memory.shortages[self.priority as usize].add(1);
        }
        fits
    }

    fn release_surplus(&mut self) {
        self.hold
            .shrink_to(cost(&self.memory.records, self.used_bytes.max(self.awaited_bytes)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Opens connections with one large batch each, until there is no memory for another.
    fn fill(memory: &Arc<ResponseMemory>, priority: Priority) -> Vec<Lease> {
        let leases = std::iter::repeat_with(|| memory.lease()).inspect(|lease| lease.finish(priority));
        leases.take_while(|lease| lease.take(MIB + FREE_BYTES)).collect()
    }

    #[test]
    fn fetches_shrink_so_that_every_consumer_gets_records() {
        let memory = ResponseMemory::new(16 * MIB);
        let leases: Vec<_> = (0..1000).map(|_| memory.lease()).collect();
        assert_eq!(leases[0].allowance(), 9 * MIB / FETCH_DIVISOR);
        assert!(leases.iter().all(|lease| lease.take(lease.allowance())));
        assert_eq!(memory.lease().allowance(), FREE_BYTES);
        assert!(leases[0].must_not_wait() && !leases[999].must_not_wait());
        drop(leases);
        assert_eq!(memory.used_bytes(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn memory_is_kept_for_connections_that_read() {
        let memory = ResponseMemory::new(16 * MIB);
        let new = fill(&memory, Priority::Low);
        let known = fill(&memory, Priority::High);
        assert_eq!((new.len(), known.len()), (9, 3));
        let late = memory.lease();
        assert!(!late.take(MIB));
        assert_eq!(late.take_refusal(), Some(MIB));
        known[0].finish(Priority::High);
        assert!(!late.wait_for(MIB, WAIT_MAX).await);
        late.finish(Priority::High);
        assert!(late.wait_for(MIB, Duration::ZERO).await);
        assert!(!known[0].take(MIB) && late.take(MIB));
    }

    #[test]
    fn responses_above_the_budget_take_turns() {
        let memory = ResponseMemory::new(MIB);
        let [fetch, metadata, third] = [(); 3].map(|()| memory.lease());
        assert!(fetch.take(5 * MIB) && !third.take(5 * MIB));
        let holds = [&fetch, &metadata, &third].map(|lease| memory.cover(lease, 5 * MIB));
        assert_eq!(holds.each_ref().map(Option::is_some), [true, true, false]);
    }
}
