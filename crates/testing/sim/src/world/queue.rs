//! The queue of future events, ordered by time. Those with the same time keep the order in which they were added.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::SimEvent;
use crate::plan::Time;

/// Events stay in their slots; only their times are sorted.
#[derive(Debug, Default)]
pub struct Queue {
    order: BinaryHeap<Reverse<(Time, u64, usize)>>,
    slots: Vec<Option<SimEvent>>,
    free: Vec<usize>,
    put: u64,
}

impl Queue {
    pub fn put(&mut self, time: Time, event: SimEvent) {
        self.put += 1;
        let slot = match self.free.pop() {
            Some(slot) => {
                self.slots[slot] = Some(event);
                slot
            }
            None => {
                self.slots.push(Some(event));
                self.slots.len() - 1
            }
        };
        self.order.push(Reverse((time, self.put, slot)));
    }

    pub fn pop(&mut self) -> Option<(Time, SimEvent)> {
        let Reverse((time, _, slot)) = self.order.pop()?;
        self.free.push(slot);
        Some((time, self.slots[slot].take()?))
    }
}
