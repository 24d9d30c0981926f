//! Starts the program, and measures its selectivity and commit interval. The faults adapt to these measurements.
//!
//! The check waits for the program's first commit for up to twice `--outage`.

use std::time::{Duration, Instant};

use super::session::{IN_FLIGHT, Session, Stop};
use crate::units;

/// How long a program that commits as it goes may take to commit.
pub const PROMPT_COMMIT: Duration = Duration::from_millis(500);
/// The least time for a program that commits on a timer: `auto.commit.interval.ms` defaults to 5 s.
const TIMED_COMMIT: Duration = Duration::from_secs(6);
/// A filter's selectivity is estimated from this many outputs.
const SAMPLE_OUTPUTS: usize = 20;
const STRIDE_MAX: usize = 1000;

impl Session<'_> {
    pub async fn warm_up(&mut self) -> Result<(), Stop> {
        self.note(self.topics.now_ms(), None, "started the program".to_owned());
        self.program.start()?;
        let started = Instant::now();
        // The inputs of the start are not due: by default, a new group begins at the end of a topic.
        self.topics.send(self.records()).await?;
        if self.args.baseline {
            self.measure_stride().await?;
        }
        self.await_outputs_from(0).await?;
        let first = self.topics.sent();
        self.topics.history.due = first..first;
        self.topics.send(self.records()).await?;
        self.catch_up_from(first).await?;
        self.find_groups().await?;
        self.measure_commit_delay(first, started).await
    }

    async fn measure_stride(&mut self) -> Result<(), Stop> {
        let began = Instant::now();
        while self.topics.answered.len() < SAMPLE_OUTPUTS && began.elapsed() < self.args.idle_timeout {
            // A program that is still starting must not be swamped.
            let is_reading = !self.topics.answered.is_empty() || !self.find_groups().await?.is_empty();
            let count = if is_reading { self.topics.sent() / 4 } else { 0 };
            self.topics.send(count.clamp(SAMPLE_OUTPUTS, STRIDE_MAX)).await?;
            self.watch(PROMPT_COMMIT).await?;
        }
        // The program may be further ahead in some partitions than in others, so each partition has its own span.
        let (answered, inputs) = (&self.topics.answered, &self.topics.history.inputs);
        let is_read = |&id: &usize| self.topics.reached[&inputs[id].partition] >= Some(id);
        let read = (answered.first().copied().unwrap_or(0)..inputs.len())
            .filter(is_read)
            .count();
        self.stride = (read / answered.len().max(1)).clamp(1, STRIDE_MAX);
        Ok(())
    }

    /// Also waits for the first commit, before which a restarted program would begin at the end of the topic again.
    async fn measure_commit_delay(&mut self, first: usize, started: Instant) -> Result<(), Stop> {
        let began = Instant::now();
        let wait_max = TIMED_COMMIT.max(2 * self.args.outage);
        self.commit_delay = PROMPT_COMMIT;
        while self
            .topics
            .committed(&self.groups, first)
            .await
            .is_some_and(|ids| ids.is_empty())
        {
            if began.elapsed() >= wait_max {
                let time = units::exact_duration(wait_max);
                self.topics
                    .history
                    .limits
                    .push(format!("early commits (the program committed no offset within {time})"));
                self.commit_delay = PROMPT_COMMIT;
                break;
            }
            self.watch(IN_FLIGHT).await?;
            if began.elapsed() >= PROMPT_COMMIT {
                // Some programs commit only when an input arrives.
                self.catch_up().await?;
                self.watch(PROMPT_COMMIT).await?;
                self.commit_delay = TIMED_COMMIT.max(started.elapsed() + PROMPT_COMMIT);
            }
        }
        Ok(())
    }
}
