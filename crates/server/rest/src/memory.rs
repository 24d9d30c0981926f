//! Reserves memory from the caller's share and from the node's budget.

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::memory::Hold;
use tokio::time::timeout;

use crate::error::{Error, OVERLOADED};
use crate::{Call, Proxy};

/// A request goes to the back of the queue after this time. Otherwise, a large request that waits for the memory of
/// throttled or stuck records would block all small requests.
pub const TURN_MAX: Duration = Duration::from_millis(100);
/// Other requests may be waiting for the memory that a growing reservation already holds.
const GROWTH_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Reservation {
    holds: [Hold; 2],
    proxy: Arc<Proxy>,
}

impl Call {
    pub(crate) fn empty_reservation(&self) -> Reservation {
        Reservation {
            holds: [self.account.memory.hold(), self.proxy.memory.hold()],
            proxy: Arc::clone(&self.proxy),
        }
    }

    /// This wait slows down a caller that exceeds its quota.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<Reservation, Error> {
        let mut memory = self.empty_reservation();
        memory.grow_within(bytes, self.proxy.settings.timeout).await?;
        Ok(memory)
    }
}

impl Reservation {
    pub async fn grow_to(&mut self, bytes: usize) -> Result<(), Error> {
        self.grow_within(bytes, GROWTH_TIMEOUT).await
    }

    pub async fn resize(&mut self, bytes: usize) -> Result<(), Error> {
        self.shrink_to(bytes);
        self.grow_to(bytes).await
    }

    pub fn try_grow_to(&mut self, bytes: usize) -> bool {
        self.holds.iter_mut().all(|hold| hold.try_grow_to(bytes))
    }

    pub fn shrink_to(&mut self, bytes: usize) {
        self.holds.iter_mut().for_each(|hold| hold.shrink_to(bytes));
    }

    async fn grow_within(&mut self, bytes: usize, wait_max: Duration) -> Result<(), Error> {
        let bytes_max = self.proxy.limits.caller_bytes;
        if bytes > bytes_max {
            return Err(Error::too_large("the memory for the request", bytes_max, "bytes"));
        }
        let growth = async {
            for hold in &mut self.holds {
                while hold.grow_to(bytes).await.is_err() {}
            }
        };
        timeout(wait_max, growth).await.map_err(|_| {
            self.proxy.metrics.overloaded.add(1);
            Error::new(
                OVERLOADED,
                "too many records are waiting to be written; try again later",
            )
        })
    }
}
