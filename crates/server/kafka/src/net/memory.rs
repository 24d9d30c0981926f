//! The memory budget for requests, shared by all connections.
//!
//! The first few KiB of each connection are free, so that idle connections and small requests never wait. Memory above
//! that is reserved before it is allocated, and released when the request is answered.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The unit of the budget, chosen so that the count fits the semaphore.
const UNIT_BYTES: usize = 1024;

/// The memory available for requests.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    units: Arc<Semaphore>,
    units_total: usize,
    wait_max: Duration,
}

/// Not enough memory became free in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no memory for a request within {0:?}")]
pub(crate) struct Exhausted(Duration);

impl Budget {
    pub fn new(bytes: usize, wait_max: Duration) -> Self {
        let units = (bytes / UNIT_BYTES).clamp(1, u32::MAX as usize);
        Self {
            units: Arc::new(Semaphore::new(units)),
            units_total: units,
            wait_max,
        }
    }

    /// An empty reservation that can grow.
    pub fn hold(&self) -> Hold {
        Hold {
            budget: self.clone(),
            permit: None,
        }
    }

    /// Reserves memory only if it is free now.
    pub fn try_hold(&self, bytes: usize) -> Option<Hold> {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).ok()?;
        Some(Hold {
            permit: Some(self.units.clone().try_acquire_many_owned(units).ok()?),
            budget: self.clone(),
        })
    }

    pub fn total_bytes(&self) -> usize {
        self.units_total * UNIT_BYTES
    }

    #[cfg(test)]
    pub fn free_bytes(&self) -> usize {
        self.units.available_permits() * UNIT_BYTES
    }
}

/// A reserved part of the budget, released when dropped.
#[derive(Debug)]
pub(crate) struct Hold {
    budget: Budget,
    permit: Option<OwnedSemaphorePermit>,
}

impl Hold {
    /// Grows the reservation to at least this size. If the budget is used up, waits in turn.
    pub async fn grow_to(&mut self, bytes: usize) -> Result<(), Exhausted> {
        let missing = bytes.div_ceil(UNIT_BYTES).saturating_sub(self.units());
        if missing == 0 {
            return Ok(());
        }
        let wait_max = self.budget.wait_max;
        let missing = u32::try_from(missing).map_err(|_| Exhausted(wait_max))?;
        let acquire = self.budget.units.clone().acquire_many_owned(missing);
        let permit = match tokio::time::timeout(wait_max, acquire).await {
            Ok(Ok(permit)) => permit,
            Ok(Err(_)) | Err(_) => return Err(Exhausted(wait_max)),
        };
        match &mut self.permit {
            Some(held) => held.merge(permit),
            None => self.permit = Some(permit),
        }
        Ok(())
    }

    /// Splits off up to this many bytes into a reservation of their own.
    pub fn split(&mut self, bytes: usize) -> Hold {
        let units = bytes.div_ceil(UNIT_BYTES).min(self.units());
        let permit = self.permit.as_mut().and_then(|permit| permit.split(units));
        Hold {
            budget: self.budget.clone(),
            permit,
        }
    }

    pub fn bytes(&self) -> usize {
        self.units() * UNIT_BYTES
    }

    pub fn is_empty(&self) -> bool {
        self.units() == 0
    }

    fn units(&self) -> usize {
        self.permit.as_ref().map_or(0, OwnedSemaphorePermit::num_permits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hold_grows_splits_and_goes_back() {
        let budget = Budget::new(10 * UNIT_BYTES, Duration::from_secs(1));
        let mut hold = budget.hold();
        assert!(hold.is_empty());
        hold.grow_to(6 * UNIT_BYTES).await.unwrap();
        hold.grow_to(5 * UNIT_BYTES).await.unwrap();
        assert_eq!(budget.free_bytes(), 4 * UNIT_BYTES);
        let part = hold.split(2 * UNIT_BYTES - 1);
        drop(hold);
        assert_eq!(budget.free_bytes(), 8 * UNIT_BYTES);
        let mut other = budget.hold();
        assert_eq!(
            other.grow_to(9 * UNIT_BYTES).await,
            Err(Exhausted(Duration::from_secs(1)))
        );
        drop(part);
        assert_eq!(other.grow_to(9 * UNIT_BYTES).await, Ok(()));
    }
}
