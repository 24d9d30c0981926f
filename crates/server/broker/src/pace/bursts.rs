//! Runs flushes that nobody waits for in bursts, with pauses in which the disk is free for other work.
//!
//! A burst consists of the jobs that waited when it began, up to a limit. When all of them are done, there is a pause,
//! which depends on the time that the burst took and on its share of the disk. So the pace follows the speed of the
//! disk, and other work waits for one burst at most.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

#[derive(Debug)]
enum State {
    Idle,
    Running { since: Instant, left: usize },
    Pausing,
}

/// Decides when jobs run. The caller runs them, and reports when they are done.
#[derive(Debug)]
pub struct Bursts<J> {
    burst_max: usize,
    percent: u32,
    waiting: VecDeque<J>,
    state: State,
}

impl<J> Bursts<J> {
    /// A burst has at most `burst_max` jobs, and bursts take `percent` of the time, from 1 to 100.
    pub fn new(burst_max: usize, percent: u32) -> Self {
        Self {
            burst_max: burst_max.max(1),
            percent: percent.clamp(1, 100),
            waiting: VecDeque::new(),
            state: State::Idle,
        }
    }

    /// Changes the share of time, from the next pause on.
    pub fn set_percent(&mut self, percent: u32) {
        self.percent = percent.clamp(1, 100);
    }

    /// Adds a job. Returns the jobs to run now.
    #[must_use]
    pub fn add(&mut self, job: J, now: Instant) -> Vec<J> {
        self.waiting.push_back(job);
        match self.state {
            State::Idle => self.begin(now),
            State::Running { .. } | State::Pausing => Vec::new(),
        }
    }

    /// Reports that a job is done. After the last one of a burst, returns how long to pause before `resume`.
    #[must_use]
    pub fn ended(&mut self, now: Instant) -> Option<Duration> {
        let State::Running { since, left } = &mut self.state else {
            return None;
        };
        *left -= 1;
        if *left > 0 {
            return None;
        }
        let took = now.saturating_duration_since(*since);
        self.state = State::Pausing;
        Some(took * (100 - self.percent) / self.percent)
    }

    /// The pause is over. Returns the jobs to run now.
    #[must_use]
    pub fn resume(&mut self, now: Instant) -> Vec<J> {
        match self.state {
            State::Pausing => self.begin(now),
            State::Idle | State::Running { .. } => Vec::new(),
        }
    }

    fn begin(&mut self, now: Instant) -> Vec<J> {
        let count = self.waiting.len().min(self.burst_max);
        self.state = match count {
            0 => State::Idle,
            left => State::Running { since: now, left },
        };
        self.waiting.drain(..count).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const NONE: [i32; 0] = [];

    #[test]
    fn a_burst_is_what_waited_when_it_began() {
        let now = Instant::now();
        let mut bursts = Bursts::new(2, 50);
        assert_eq!(bursts.add(1, now), [1]);
        for job in 2..=4 {
            assert_eq!(bursts.add(job, now), NONE);
        }
        assert_eq!(bursts.ended(now + 10 * MS), Some(10 * MS));
        assert_eq!(bursts.add(5, now + 15 * MS), NONE, "nothing begins in a pause");
        assert_eq!(bursts.resume(now + 20 * MS), [2, 3]);
        assert_eq!(bursts.ended(now + 21 * MS), None);
        assert_eq!(bursts.ended(now + 24 * MS), Some(4 * MS));
        assert_eq!(bursts.resume(now + 28 * MS), [4, 5]);
        assert_eq!((bursts.ended(now), bursts.ended(now)), (None, Some(Duration::ZERO)));
        assert_eq!(bursts.resume(now), NONE);
        assert_eq!(bursts.add(6, now), [6], "who comes to an idle disk waits for nobody");
    }

    #[test]
    fn the_pause_leaves_others_their_share() {
        let now = Instant::now();
        for (percent, pause) in [(100, 0), (80, 25), (50, 100), (20, 400), (1, 9_900)] {
            let mut bursts = Bursts::new(1, percent);
            assert_eq!(bursts.add((), now), [()]);
            assert_eq!(bursts.ended(now + 100 * MS), Some(pause * MS), "{percent} %");
        }
    }
}
