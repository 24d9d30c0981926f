//! Reserves memory for the array entries of a request.
//!
//! An entry can take one byte on the wire and hundreds of bytes while it is answered, so a request's size does not bound
//! its cost. Entries have a budget of their own: a waiting request holds none of it, so waiting requests can't block each
//! other, and requests with few entries never use it.

use bytes::Bytes;
use klamm_broker::memory::{Budget, Exhausted, Hold};
use parking_lot::Mutex;

/// A request with at most this many entries needs no reservation.
const FREE_ENTRIES: usize = 1024;
/// The allowance for one decoded entry, its intermediate results and its part of the response.
const ENTRY_BYTES: usize = 1024;

/// The reservation of one request.
#[derive(Debug)]
pub(crate) struct EntryMemory {
    budget: Budget,
    hold: Mutex<Option<Hold>>,
}

impl EntryMemory {
    pub fn new(budget: &Budget) -> EntryMemory {
        EntryMemory {
            budget: budget.clone(),
            hold: Mutex::new(None),
        }
    }

    /// Whether the request may proceed. If not, it must call [`EntryMemory::reserve`] first.
    pub fn try_reserve(&self, entries: usize) -> bool {
        if entries <= FREE_ENTRIES {
            return true;
        }
        let mut hold = self.hold.lock();
        if hold.is_none() {
            *hold = self.budget.try_hold(self.cost(entries));
        }
        hold.is_some()
    }

    /// Waits for the memory, unless the request already has its reservation.
    pub async fn reserve(&self, entries: usize) -> Result<(), Exhausted> {
        if self.hold.lock().is_some() {
            return Ok(());
        }
        let mut hold = self.budget.hold();
        hold.grow_to(self.cost(entries)).await?;
        *self.hold.lock() = Some(hold);
        Ok(())
    }

    /// Keeps the response's size reserved until the response is sent, since the client may never read it.
    pub fn attach_to(&self, segments: &mut [Bytes]) {
        let mut reserved = self.hold.lock();
        let Some(reserved) = reserved.as_mut() else { return };
        let hold = reserved.split(segments.iter().map(Bytes::len).sum());
        if let Some(last) = segments.iter_mut().rfind(|segment| !segment.is_empty()) {
            *last = Bytes::from_owner(Reserved {
                bytes: std::mem::take(last),
                _hold: hold,
            });
        }
    }

    /// The cap lets the largest requests run one at a time, and leaves room for others beside them.
    fn cost(&self, entries: usize) -> usize {
        entries
            .saturating_mul(ENTRY_BYTES)
            .min(self.budget.total_bytes() / 4 * 3)
    }
}

struct Reserved {
    bytes: Bytes,
    _hold: Hold,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_large_request_waits_until_the_previous_response_is_sent() {
        let budget = Budget::new(8 << 20, Duration::from_secs(1));
        let [first, second, medium, small] = [(); 4].map(|()| EntryMemory::new(&budget));
        assert!(first.try_reserve(1_000_000));
        assert!(!second.try_reserve(1_000_000));
        assert!(medium.try_reserve(2048));
        assert!(small.try_reserve(FREE_ENTRIES));
        let mut response = [Bytes::from(vec![0; 3 << 20])];
        first.attach_to(&mut response);
        drop((first, medium));
        assert!(second.reserve(1_000_000).await.is_err());
        drop(response);
        second.reserve(1_000_000).await.unwrap();
        assert!(second.try_reserve(1_000_000));
    }
}
