//! Paces writers while the segments take over the batches of the journal's older half.
//!
//! The newer half must not fill up before that *drain* ends. Writers get a quarter of its room at once, and each synced
//! log adds its share of the rest, so an overloaded disk slows them evenly.
//! The last eighth is for batches that need no admission.

use std::time::Duration;

use klamm_types::Moment;

/// Running syncs excuse a drain for at most this long, because they may keep failing, or belong to other logs.
const KEEP_ALIVE_MAX: Duration = Duration::from_secs(3);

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
    /// The bytes that writers may still send. The last admitted writer may leave a debt.
    credit: i64,
    advanced_at: Moment,
    active_at: Moment,
}

impl Drain {
    /// `None` if the older half is free.
    pub fn begin(now: Moment, first: Occupancy) -> Option<Drain> {
        (first.logs > 0).then_some(Drain {
            first,
            logs: first.logs,
            credit: first.room as i64 / 4,
            advanced_at: now,
            active_at: now,
        })
    }

    /// `None` once the older half is free.
    pub fn updated(mut self, now: Moment, occupancy: Occupancy) -> Option<Drain> {
        let eighth = self.first.room as i64 / 8;
        let usable = occupancy.room as i64 - eighth;
        if occupancy.logs < self.logs {
            // Even a full journal admits a trickle, which syncs its segments.
            let trickle = (eighth / self.first.logs as i64).max(1);
            let share = (usable - self.credit.max(0)) / self.logs as i64;
            self.credit += share.max(trickle) * (self.logs - occupancy.logs) as i64;
            (self.logs, self.advanced_at, self.active_at) = (occupancy.logs, now, now);
        }
        self.credit = self.credit.min(usable.max(1));
        (self.logs > 0).then_some(self)
    }

    /// Notes that the disk works on background syncs, although none has ended yet.
    pub fn keep_alive(&mut self, now: Moment) {
        self.active_at = now.min(self.advanced_at + KEEP_ALIVE_MAX);
    }

    /// The time since the last progress.
    pub fn standstill(&self, now: Moment) -> Duration {
        now.since(self.active_at)
    }

    /// Whether a writer may go on.
    pub fn admit(&mut self, bytes: usize) -> bool {
        let is_admitted = self.credit > 0;
        if is_admitted {
            self.credit -= bytes as i64;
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
    fn each_synced_log_admits_its_share_of_the_room() {
        let at = |logs, room| Occupancy { logs, room };
        assert!(Drain::begin(Moment(0), at(0, 800)).is_none());
        let mut drain = Drain::begin(Moment(0), at(10, 800)).unwrap();
        assert_eq!(admitted(&mut drain), 200);
        for (logs, room) in [(9, 600), (8, 550)] {
            drain = drain.updated(Moment(5), at(logs, room)).unwrap();
            assert_eq!(admitted(&mut drain), 50);
        }
        drain = drain.updated(Moment(7), at(8, 420)).unwrap();
        assert_eq!(drain.standstill(Moment(9)), Duration::from_micros(4));
        drain = drain.updated(Moment(9), at(7, 420)).unwrap();
        assert_eq!(admitted(&mut drain), 40, "80 bytes were written without admission");
        drain = drain.updated(Moment(9), at(6, 0)).unwrap();
        assert_eq!(admitted(&mut drain), 1);
        let late = Moment(9) + 2 * KEEP_ALIVE_MAX;
        drain.keep_alive(late);
        assert_eq!(drain.standstill(late), KEEP_ALIVE_MAX);
        assert!(drain.updated(late, at(0, 420)).is_none());
    }
}
