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
pub const INPUT_INTERVAL: Duration = Duration::from_secs(2);
/// An outage goes on until this many lookups in a row show no new commit or output, which adapts it to a slow machine.
const QUIET_LOOKUPS: usize = 4;
const EXTENSION_MAX: Duration = Duration::from_secs(10);

/// An outage that has begun.
pub struct Outage {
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
            self.topics.history.limit(limit);
        } else if step.fault == Fault::PartitionOutage {
            let partition = step.choose(&self.written_partitions()).copied().unwrap_or(0);
            fault = fault.partition(partition);
            how = format!(" in partition {partition}");
        }
        let text = format!("made the program's writes fail{how}, and then killed it");
        let entry = self.began(step, &text);
        let outage = self.begin_outage(fault).await?;
        self.await_early_commit(&outage, time).await?;
        self.replace_program(step, entry, NO_FAILED_WRITE).await
    }

    pub async fn rebalance_before_write(&mut self, step: &Step, group: &str) -> Result<(), Stop> {
        let text = "made the program's writes fail, rebalanced its group, and then killed it";
        let entry = self.began(step, text);
        let outage = self.begin_outage(lasting("Produce", RETRIED_ERROR)).await?;
        // A member that cannot be told cannot react either.
        let _ = self.control.with_timeout(HEARTBEAT_MAX).rebalance(group).await;
        self.await_early_commit(&outage, 3 * PROMPT_COMMIT).await?;
        self.replace_program(step, entry, NO_FAILED_WRITE).await
    }

    pub async fn stop_before_write(&mut self, step: &Step) -> Result<(), Stop> {
        let text = "made the program's writes fail, and then sent it SIGTERM";
        self.began(step, text);
        self.begin_outage(lasting("Produce", RETRIED_ERROR)).await?;
        self.program.terminate();
        self.program.await_end(STOP_MAX).await;
        // A program that waits for a write may now skip the rest of its batch.
        if !self.clear_faults().await? {
            self.topics
                .history
                .missed
                .insert(step.fault, NO_FAILED_WRITE.to_owned());
        }
        self.await_stop().await
    }

    pub async fn refuse_all_writes(&mut self, step: &Step) -> Result<(), Stop> {
        let text = "refused all writes with an error that clients do not retry";
        if self.args.dead_letter.is_empty() {
            return self.refuse_writes(step, text, &[]).await;
        }
        let only_outputs = "refused all writes to the output topic with an error that clients do not retry";
        self.refuse_writes(step, only_outputs, &[]).await?;
        let both = "refused all writes, including dead letters";
        self.refuse_writes(step, both, &self.args.dead_letter).await
    }

    async fn refuse_writes(&mut self, step: &Step, text: &str, other_topics: &[String]) -> Result<(), Stop> {
        let entry = self.began(step, text);
        for topic in other_topics {
            self.control
                .inject_any(lasting("Produce", FINAL_ERROR).topic(topic))
                .await?;
        }
        let outage = self.begin_outage(lasting("Produce", FINAL_ERROR)).await?;
        self.await_early_commit(&outage, REFUSAL_TIME).await?;
        if !self.clear_faults().await? {
            self.topics.history.timeline.remove(entry);
            self.missed(step, NO_FAILED_WRITE);
        }
        self.catch_up().await
    }

    /// Returns once a write has failed.
    async fn begin_outage(&mut self, mut fault: AnyFault) -> Result<Outage, Stop> {
        let outage = self.outage_from_now();
        fault.topic.clone_from(&self.args.output_topic);
        self.control.inject_any(fault).await?;
        self.topics.send(self.records()).await?;
        self.await_hit_or_output(outage.first_input, PROMPT_COMMIT).await?;
        Ok(outage)
    }

    pub fn outage_from_now(&self) -> Outage {
        Outage {
            first_input: self.topics.sent(),
            restarts: self.restarts(),
        }
    }

    /// Waits about `time` for the commit of an input without an output. An exit ends the wait too: it is a correct
    /// reaction, and would only be repeated.
    pub async fn await_early_commit(&mut self, outage: &Outage, time: Duration) -> Result<(), Stop> {
        let (began, mut nudged) = (Instant::now(), Instant::now());
        // A filter may rightly commit some inputs that have no output.
        let enough = if self.args.baseline { self.records() } else { 1 };
        let mut progress = None;
        let mut quiet = 0;
        while self.restarts() == outage.restarts && self.await_hit(Duration::ZERO).await? {
            if began.elapsed() >= time && quiet >= QUIET_LOOKUPS || began.elapsed() >= time + EXTENSION_MAX {
                break;
            }
            let mut committed = self.topics.committed(&self.groups, 0).await.unwrap_or_default();
            self.watch(3 * IN_FLIGHT).await?;
            let now = (committed.len(), self.topics.answered.len());
            quiet = if progress.replace(now).is_none_or(|before| before == now) {
                quiet + 1
            } else {
                0
            };
            committed.retain(|id| *id >= outage.first_input && !self.topics.answered.contains(id));
            if committed.len() >= enough {
                // The check's own reading may lag.
                self.topics.read_to_end().await?;
                if committed.iter().filter(|id| !self.topics.answered.contains(id)).count() >= enough {
                    break;
                }
            }
            if nudged.elapsed() >= INPUT_INTERVAL && began.elapsed() < time {
                self.nudge().await?;
                nudged = Instant::now();
            }
        }
        Ok(())
    }
}
