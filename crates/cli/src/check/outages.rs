//! The faults during which the program's writes keep failing. Each gives the program another reason to commit inputs
//! that have no output: a timer, a timeout, an error, a later success, a rebalance or a shutdown.

use std::time::{Duration, Instant};

use klamm_control::AnyFault;
use klamm_verify::application::{Fault, Step};

use super::faults::{FINAL_ERROR, NO_FAILED_WRITE, lasting};
use super::program::STOP_MAX;
use super::session::{IN_FLIGHT, Session, Stop};
use super::warm_up::PROMPT_COMMIT;
use crate::units;

const RETRIED_ERROR: &str = "NOT_ENOUGH_REPLICAS";
/// Outlasts a few retries with backoff.
const REFUSAL_TIME: Duration = Duration::from_secs(8);
/// Outlasts the default heartbeat intervals. Some clients send no heartbeat while they wait for a write.
const HEARTBEAT_MAX: Duration = Duration::from_secs(6);
/// The interval between the inputs for a program that commits only when an input arrives.
const INPUT_INTERVAL: Duration = Duration::from_secs(2);

/// An outage that has begun.
struct Outage {
    /// The fault's place in the timeline.
    entry: usize,
    first_input: usize,
    restarts: usize,
}

impl Session<'_> {
    pub async fn kill_before_write(&mut self, step: &Step) -> Result<(), Stop> {
        let mut fault = lasting("Produce", RETRIED_ERROR);
        let mut time = self.commit_delay;
        let mut how = String::new();
        if step.fault == Fault::WriteOutage {
            time = time.max(self.args.outage);
            let length = units::exact_duration(self.args.outage);
            how = format!(" for up to {length}");
            let limit = format!("outages longer than {length} (see --outage)");
            let limits = &mut self.topics.history.limits;
            limits.extend(Some(limit).filter(|limit| !limits.contains(limit)));
        } else if step.fault == Fault::PartitionOutage {
            let partition = step
                .choose(&self.topics.history.outputs)
                .map_or(0, |output| output.partition);
            fault = fault.partition(partition);
            how = format!(" in partition {partition}");
        }
        let text = format!("made the program's writes fail{how}, and then killed it");
        let outage = self.begin_outage(step, fault, &text).await?;
        self.await_early_commit(&outage, time).await?;
        self.replace_program(step, outage.entry, NO_FAILED_WRITE).await
    }

    pub async fn rebalance_before_write(&mut self, step: &Step, group: &str) -> Result<(), Stop> {
        let text = "made the program's writes fail, rebalanced its group, and then killed it";
        let outage = self.begin_outage(step, lasting("Produce", RETRIED_ERROR), text).await?;
        // A member that cannot be told cannot react either.
        let _ = self.control.with_timeout(HEARTBEAT_MAX).rebalance(group).await;
        self.await_early_commit(&outage, 3 * PROMPT_COMMIT).await?;
        self.replace_program(step, outage.entry, NO_FAILED_WRITE).await
    }

    pub async fn stop_before_write(&mut self, step: &Step) -> Result<(), Stop> {
        let text = "made the program's writes fail, and then sent it SIGTERM";
        self.begin_outage(step, lasting("Produce", RETRIED_ERROR), text).await?;
        self.program.terminate().await;
        self.program.await_end(STOP_MAX).await;
        // A program that waits for a write may now skip the rest of its batch.
        if !self.clear_faults().await? {
            self.topics
                .history
                .missed
                .insert(step.fault, NO_FAILED_WRITE.to_owned());
        }
        self.program.await_end(STOP_MAX).await;
        self.kill().await?;
        self.restart().await?;
        self.catch_up().await
    }

    pub async fn refuse_all_writes(&mut self, step: &Step) -> Result<(), Stop> {
        let text = "refused all writes with an error that clients do not retry";
        let outage = self.begin_outage(step, lasting("Produce", FINAL_ERROR), text).await?;
        self.await_early_commit(&outage, REFUSAL_TIME).await?;
        if !self.clear_faults().await? {
            self.topics.history.timeline.remove(outage.entry);
            self.missed(step, NO_FAILED_WRITE);
        }
        self.catch_up().await
    }

    /// Returns once a write has failed.
    async fn begin_outage(&mut self, step: &Step, fault: AnyFault, text: &str) -> Result<Outage, Stop> {
        let outage = Outage {
            entry: self.began(step, text),
            first_input: self.topics.sent(),
            restarts: self.restarts,
        };
        self.control.inject_any(fault.topic(&self.args.output_topic)).await?;
        self.topics.send(self.records()).await?;
        self.await_hit_or_output(outage.first_input, PROMPT_COMMIT).await?;
        Ok(outage)
    }

    /// Waits at most `time` for the commit of an input without an output. An exit ends the wait too: it is a correct
    /// reaction, and would only be repeated.
    async fn await_early_commit(&mut self, outage: &Outage, time: Duration) -> Result<(), Stop> {
        let (began, mut nudged) = (Instant::now(), Instant::now());
        // A filter may rightly commit some inputs that have no output.
        let enough = if self.args.baseline { self.records() } else { 1 };
        while began.elapsed() < time && self.restarts == outage.restarts && self.await_hit(Duration::ZERO).await? {
            let committed = self.topics.committed(&self.groups, outage.first_input).await;
            self.watch(3 * IN_FLIGHT).await?;
            if committed
                .iter()
                .flatten()
                .filter(|id| !self.topics.answered.contains(id))
                .count()
                >= enough
            {
                break;
            }
            if nudged.elapsed() >= INPUT_INTERVAL {
                self.nudge().await?;
                nudged = Instant::now();
            }
        }
        Ok(())
    }
}
