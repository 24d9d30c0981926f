//! A memory budget that many connections share. Memory is reserved before it is allocated, and waiters take turns.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The unit of the budget, chosen so that the count fits the semaphore.
const UNIT_BYTES: usize = 1024;

/// The memory available for one purpose.
#[derive(Clone, Debug)]
pub struct Budget {
    units: Arc<Semaphore>,
    units_total: usize,
    wait_max: Duration,
}

/// Not enough memory became free in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no memory for a request within {0:?}")]
pub struct Exhausted(Duration);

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

    /// Whether more than half of the budget is reserved.
    pub fn is_scarce(&self) -> bool {
        self.free_bytes() < self.total_bytes() / 2
    }

    pub fn free_bytes(&self) -> usize {
        self.units.available_permits() * UNIT_BYTES
    }
}

/// A reserved part of the budget, released when dropped.
#[derive(Debug)]
pub struct Hold {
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
        self.add(permit);
        Ok(())
    }

    /// Grows the reservation only if the memory is free now. Returns whether it has at least this size.
    pub fn try_grow_to(&mut self, bytes: usize) -> bool {
        if bytes <= self.bytes() {
            return true;
        }
        let more = self.budget.try_hold(bytes - self.bytes());
        more.and_then(|more| more.permit)
            .map(|permit| self.add(permit))
            .is_some()
    }

    /// Releases everything above this size.
    pub fn shrink_to(&mut self, bytes: usize) {
        let surplus = self.units().saturating_sub(bytes.div_ceil(UNIT_BYTES));
        if surplus > 0 {
            self.split(surplus * UNIT_BYTES);
        }
    }

    fn add(&mut self, permit: OwnedSemaphorePermit) {
        match &mut self.permit {
            Some(held) => held.merge(permit),
            None => self.permit = Some(permit),
        }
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
