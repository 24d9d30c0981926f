//! A memory budget that many connections share. Memory is reserved before it is allocated, and waiters take turns.
//!
//! Every request of every data thread passes here, so the budget takes its lock only while memory is short.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Reservations are rounded up to this size.
const UNIT_BYTES: usize = 1024;

/// The memory available for one purpose.
#[derive(Clone, Debug)]
pub struct Budget(Arc<Pool>);

#[derive(Debug)]
struct Pool {
    /// The free units minus the units that waiters have requested.
    balance: AtomicI64,
    queue: Mutex<Queue>,
    units_total: usize,
    wait_max: Duration,
}

#[derive(Debug, Default)]
struct Queue {
    /// The units that each waiter asks for, by its ticket's number.
    waiters: BTreeMap<u64, (i64, oneshot::Sender<()>)>,
    units: i64,
    last_number: u64,
}

/// A place in the queue. The waiter may use `hold` once it is woken.
struct Ticket {
    number: u64,
    hold: Hold,
}

/// Not enough memory became free in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no memory for a request within {0:?}")]
pub struct Exhausted(Duration);

impl Pool {
    fn try_take(&self, units: usize) -> bool {
        let take = |balance: i64| Some(balance - units as i64).filter(|&rest| rest >= 0);
        units == 0
            || self
                .balance
                .try_update(Ordering::SeqCst, Ordering::SeqCst, take)
                .is_ok()
    }

    fn release(&self, units: usize) {
        if units > 0 && self.balance.fetch_add(units as i64, Ordering::SeqCst) < 0 {
            self.wake(&mut self.queue.lock());
        }
    }

    /// Wakes waiters in the order of their arrival, as far as the free units reach.
    fn wake(&self, queue: &mut Queue) {
        while let Some(first) = queue.waiters.first_entry()
            && first.get().0 <= self.balance.load(Ordering::SeqCst) + queue.units
        {
            let (units, wake) = first.remove();
            queue.units -= units;
            let _ = wake.send(());
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut queue = self.hold.budget.0.queue.lock();
        if let Some((units, _)) = queue.waiters.remove(&self.number) {
            queue.units -= units;
        }
    }
}

impl Budget {
    pub fn new(bytes: usize, wait_max: Duration) -> Self {
        let units_total = (bytes / UNIT_BYTES).clamp(1, u32::MAX as usize);
        Self(Arc::new(Pool {
            balance: AtomicI64::new(units_total as i64),
            queue: Mutex::default(),
            units_total,
            wait_max,
        }))
    }

    /// An empty reservation that can grow.
    pub fn hold(&self) -> Hold {
        self.hold_of(0)
    }

    /// Reserves memory only if it is free now.
    pub fn try_hold(&self, bytes: usize) -> Option<Hold> {
        let mut hold = self.hold();
        hold.try_grow_to(bytes).then_some(hold)
    }

    pub fn total_bytes(&self) -> usize {
        self.0.units_total * UNIT_BYTES
    }

    /// Whether more than half of the budget is reserved.
    pub fn is_scarce(&self) -> bool {
        self.free_bytes() < self.total_bytes() / 2
    }

    pub fn free_bytes(&self) -> usize {
        self.0.balance.load(Ordering::SeqCst).max(0) as usize * UNIT_BYTES
    }

    fn hold_of(&self, units: usize) -> Hold {
        Hold {
            budget: self.clone(),
            units,
        }
    }

    fn enqueue(&self, units: u32, wake: oneshot::Sender<()>) -> Ticket {
        let queue = &mut *self.0.queue.lock();
        self.0.balance.fetch_sub(units.into(), Ordering::SeqCst);
        queue.units += i64::from(units);
        queue.last_number += 1;
        queue.waiters.insert(queue.last_number, (units.into(), wake));
        self.0.wake(queue);
        Ticket {
            number: queue.last_number,
            hold: self.hold_of(units as usize),
        }
    }
}

/// A reserved part of the budget, released when dropped.
#[derive(Debug)]
pub struct Hold {
    budget: Budget,
    units: usize,
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.budget.0.release(self.units);
    }
}

impl Hold {
    /// Grows the reservation to at least this size. If the budget is used up, waits in turn.
    pub async fn grow_to(&mut self, bytes: usize) -> Result<(), Exhausted> {
        if self.try_grow_to(bytes) {
            return Ok(());
        }
        let wait_max = self.budget.0.wait_max;
        let missing = u32::try_from(self.missing(bytes)).map_err(|_| Exhausted(wait_max))?;
        let (wake, woken) = oneshot::channel();
        let mut ticket = self.budget.enqueue(missing, wake);
        let Ok(Ok(())) = tokio::time::timeout(wait_max, woken).await else {
            return Err(Exhausted(wait_max));
        };
        self.units += std::mem::take(&mut ticket.hold.units);
        Ok(())
    }

    /// Grows the reservation only if the memory is free now. Returns whether it has at least this size.
    pub fn try_grow_to(&mut self, bytes: usize) -> bool {
        let missing = self.missing(bytes);
        let is_taken = self.budget.0.try_take(missing);
        if is_taken {
            self.units += missing;
        }
        is_taken
    }

    /// Releases everything above this size.
    pub fn shrink_to(&mut self, bytes: usize) {
        let surplus = self.units.saturating_sub(bytes.div_ceil(UNIT_BYTES));
        self.units -= surplus;
        self.budget.0.release(surplus);
    }

    /// Splits off up to this many bytes into a reservation of their own.
    pub fn split(&mut self, bytes: usize) -> Hold {
        let units = bytes.div_ceil(UNIT_BYTES).min(self.units);
        self.units -= units;
        self.budget.hold_of(units)
    }

    pub fn bytes(&self) -> usize {
        self.units * UNIT_BYTES
    }

    pub fn is_empty(&self) -> bool {
        self.units == 0
    }

    fn missing(&self, bytes: usize) -> usize {
        bytes.div_ceil(UNIT_BYTES).saturating_sub(self.units)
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

    #[tokio::test(start_paused = true)]
    async fn nobody_passes_a_waiter_until_it_leaves() {
        let budget = Budget::new(10 * UNIT_BYTES, Duration::from_secs(1));
        let mut held = budget.try_hold(8 * UNIT_BYTES).unwrap();
        let mut holds = [7, 4, 1].map(|units| (budget.hold(), units * UNIT_BYTES));
        let mut waiters = holds.each_mut().map(|(hold, bytes)| Box::pin(hold.grow_to(*bytes)));
        for rest in [8, 6] {
            held.shrink_to(rest * UNIT_BYTES);
            for waiter in &mut waiters {
                assert!(futures_util::poll!(waiter).is_pending());
            }
            assert!(budget.try_hold(1).is_none() && budget.try_hold(0).is_some());
        }
        let [first, second, mut third] = waiters;
        drop(first);
        assert_eq!(second.await, Ok(()));
        assert!(futures_util::poll!(&mut third).is_pending());
        drop(held);
        drop(third);
        assert_eq!(budget.free_bytes(), 6 * UNIT_BYTES);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn threads_neither_exceed_the_budget_nor_miss_their_turn() {
        let budget = Budget::new(8 * UNIT_BYTES, Duration::from_secs(60));
        let (used, mut tasks) = (Arc::new(AtomicI64::new(0)), tokio::task::JoinSet::new());
        for units in 1..=8 {
            let (budget, used, bytes) = (budget.clone(), Arc::clone(&used), units as usize * UNIT_BYTES);
            tasks.spawn(async move {
                for _ in 0..1000 {
                    let _ = futures_util::FutureExt::now_or_never(budget.hold().grow_to(bytes));
                    let mut hold = budget.hold();
                    hold.grow_to(bytes).await.unwrap();
                    assert!(used.fetch_add(units, Ordering::SeqCst) + units <= 8);
                    tokio::task::yield_now().await;
                    used.fetch_sub(units, Ordering::SeqCst);
                }
            });
        }
        tasks.join_all().await;
        assert_eq!(budget.free_bytes(), budget.total_bytes());
    }
}
