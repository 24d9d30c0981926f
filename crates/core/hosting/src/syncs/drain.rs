//! Paces writers while the segments take over the batches of the journal's older half.
//!
//! The newer half must not fill up before that *drain* ends. Writers get a quarter of its room at once, and more with
//! each synced log, so an overloaded disk slows them evenly. The last eighth is for batches that need no admission.

use std::time::Duration;

use klamm_types::Moment;

/// The state of a journal, as far as a drain depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Occupancy {
    /// The logs that still need the older half.
    pub logs: usize,
    /// The free bytes of the newer half.
    pub room: u64,
}

#[derive(Debug)]
pub struct Drain {
    first: Occupancy,
    logs: usize,
    /// The admitted bytes, or the written ones if they are more.
    used: u64,
    advanced_at: Moment,
}

impl Drain {
    /// `None` if the older half is free.
    pub fn begin(now: Moment, first: Occupancy) -> Option<Drain> {
        (first.logs > 0).then_some(Drain {
            first,
            logs: first.logs,
            used: 0,
            advanced_at: now,
        })
    }

    /// `None` once the older half is free.
    pub fn updated(self, now: Moment, occupancy: Occupancy) -> Option<Drain> {
        (occupancy.logs > 0).then_some(Drain {
            logs: occupancy.logs,
            used: self.used.max(self.first.room.saturating_sub(occupancy.room)),
            advanced_at: if occupancy.logs < self.logs {
                now
            } else {
                self.advanced_at
            },
            ..self
        })
    }

    /// The time since a log last left the older half.
    pub fn standstill(&self, now: Moment) -> Duration {
        now.since(self.advanced_at)
    }

    /// Whether a writer may go on. The last admitted writer may exceed the allowance.
    pub fn admit(&mut self, bytes: usize) -> bool {
        let (eighth, synced) = (self.first.room / 8, self.first.logs.saturating_sub(self.logs));
        let is_admitted = self.used < 2 * eighth + 5 * eighth * synced as u64 / self.first.logs as u64;
        if is_admitted {
            self.used += bytes as u64;
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admitted(drain: &mut Drain) -> usize {
        (0..1000).take_while(|_| drain.admit(1)).count()
    }

    #[test]
    fn each_synced_log_admits_the_same_bytes() {
        let at = |logs, room| Occupancy { logs, room };
        assert!(Drain::begin(Moment(0), at(0, 800)).is_none());
        let mut drain = Drain::begin(Moment(0), at(10, 800)).unwrap();
        assert_eq!(admitted(&mut drain), 200);
        for logs in [9, 8] {
            drain = drain.updated(Moment(5), at(logs, 800)).unwrap();
            assert_eq!(admitted(&mut drain), 50);
        }
        drain = drain.updated(Moment(7), at(8, 470)).unwrap();
        assert_eq!(drain.standstill(Moment(9)), Duration::from_micros(4));
        drain = drain.updated(Moment(9), at(7, 470)).unwrap();
        assert_eq!(admitted(&mut drain), 20, "30 bytes were written without admission");
        assert!(drain.updated(Moment(9), at(0, 470)).is_none());
    }
}
