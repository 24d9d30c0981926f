//! The two clocks, in the form that the cores use. On the data path, only this code reads the time.

use std::time::{Duration, Instant};

use klamm_replication::Now;
use klamm_transport::{WallClock, WallTime, system_time};
use klamm_types::Moment;

/// Counts from its creation.
#[derive(Clone, Debug)]
pub struct Clock {
    start: Instant,
    wall: WallClock,
}

impl Clock {
    pub fn new(wall: WallClock) -> Clock {
        Clock {
            start: Instant::now(),
            wall,
        }
    }

    pub fn moment(&self) -> Moment {
        self.moment_at(Instant::now())
    }

    fn moment_at(&self, instant: Instant) -> Moment {
        Moment(u64::try_from((instant - self.start).as_micros()).unwrap_or(u64::MAX))
    }

    /// Code that deletes data for its age MUST use this time, and heed its pause.
    pub fn wall(&self) -> WallTime {
        self.wall.now()
    }

    pub fn now(&self) -> Now {
        let instant = Instant::now();
        Now {
            moment: self.moment_at(instant),
            wall: self.wall.check(system_time(), instant).time,
        }
    }

    /// Converts `moment` to an instant.
    pub fn instant(&self, moment: Moment) -> Instant {
        self.start + Duration::from_micros(moment.0)
    }
}
