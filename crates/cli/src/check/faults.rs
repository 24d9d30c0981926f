//! Carries out one step of the schedule, and waits until the program has recovered from it.
//!
//! A kill at a random moment rarely falls between a write and a commit. So some faults hold that gap open: one of the two
//! requests fails until the program has tried it, and the program is killed then.

use std::time::{Duration, Instant};

use anyhow::Context;
use klamm_control::{Action, AnyFault, AnyFaultKind, FaultKind, Target};
use klamm_verify::application::{Fault, Step};
use tokio::time::sleep;

use super::program::STOP_MAX;
use super::session::{Session, Stop};

/// A fault that is to last until it is cleared fires at most this often.
pub const UNTIL_CLEARED: u32 = 1_000_000;
/// How long a killed node stays down.
const DOWN_TIME: Duration = Duration::from_millis(300);
/// A pause outlasts `broker.session.timeout.ms`, so that the node loses its leaderships.
const PAUSE_TIME: Duration = Duration::from_millis(2500);
/// The interval between the inputs that keep a program busy while the check waits for something else.
const PACE: Duration = Duration::from_millis(250);
/// The time for the writes that are under way when a commit fails.
const WRITE_TIME: Duration = Duration::from_millis(100);
/// How long a busy node may take to acknowledge a write that is already readable.
const ACK_DELAY_MAX: Duration = Duration::from_secs(2);
pub const POLL: Duration = Duration::from_millis(10);
/// Clients do not retry this error, and it does not blame the record, so a program has no reason to drop the record.
pub const FINAL_ERROR: &str = "UNKNOWN_SERVER_ERROR";
pub const NO_FAILED_WRITE: &str = "no write that awaited an acknowledgement was hit";
pub const NO_COMMIT: &str = "the program committed no offset";
const NO_TRANSACTION: &str = "the program committed no transaction";
/// Each API that commits offsets, with an error that clients retry.
pub const COMMITS: [(&str, &str); 3] = [
    ("OffsetCommit", "COORDINATOR_LOAD_IN_PROGRESS"),
    ("TxnOffsetCommit", "COORDINATOR_LOAD_IN_PROGRESS"),
    ("ShareAcknowledge", "REQUEST_TIMED_OUT"),
];
const NEED_OUTPUT_TOPIC: [Fault; 9] = [
    Fault::LoseAck,
    Fault::LoseWrite,
    Fault::RefuseWrite,
    Fault::RefuseAllWrites,
    Fault::WriteOutage,
    Fault::PartitionOutage,
    Fault::RebalanceBeforeWrite,
    Fault::KillOutputLeader,
    Fault::PauseOutputLeader,
];

impl Session<'_> {
    pub async fn strike(&mut self, step: &Step) -> Result<(), Stop> {
        // Outputs that have been read already must not get the same time as this fault.
        sleep(Duration::from_millis(1)).await;
        let output = self.args.output_topic.as_deref().unwrap_or_default();
        let groups = self.find_groups().await?;
        match (step.fault, step.choose(&groups)) {
            (Fault::KillBeforeWrite, _) if output.is_empty() => self.kill_at_commit(step).await,
            (Fault::StopBeforeWrite, _) if output.is_empty() => self.stop_program(step).await,
            (fault, _) if output.is_empty() && NEED_OUTPUT_TOPIC.contains(&fault) => {
                self.topics
                    .history
                    .missed
                    .insert(fault, "there is no output topic".to_owned());
                Ok(())
            }
            (Fault::DelayWrite, _) => self.delay_writes(step).await,
            (Fault::KillInstance, _) => self.kill_instance(step).await,
            (Fault::KillBeforeWrite | Fault::WriteOutage | Fault::PartitionOutage, _) => {
                self.kill_before_write(step).await
            }
            (Fault::StopBeforeWrite, _) => self.stop_before_write(step).await,
            (Fault::RefuseAllWrites, _) => self.refuse_all_writes(step).await,
            (Fault::KillBeforeCommit, _) => self.kill_before_commit(step).await,
            (Fault::KillProgram, _) => self.kill_program(step).await,
            (Fault::AbortInputs, _) => self.abort_inputs(step).await,
            (Fault::KillInputLeader, _) => self.break_leader(step, Action::Kill, &self.args.input).await,
            (Fault::KillOutputLeader, _) => self.break_leader(step, Action::Kill, output).await,
            (Fault::PauseOutputLeader, _) => self.break_leader(step, Action::Pause, output).await,
            (Fault::KillCoordinator, Some(group)) => {
                self.break_node(step, Action::Kill, Target::coordinator(group)).await
            }
            (Fault::Rebalance, Some(group)) => self.rebalance(step, group).await,
            (Fault::RebalanceBeforeWrite, Some(group)) => self.rebalance_before_write(step, group).await,
            (Fault::ExpireSession, Some(_)) => self.expire_session(step).await,
            (Fault::KillCoordinator | Fault::Rebalance | Fault::RebalanceBeforeWrite | Fault::ExpireSession, None) => {
                self.missed(step, "the program is in no group");
                Ok(())
            }
            (Fault::LoseAck, _) => {
                let fault = AnyFault::new(FaultKind::LoseAck).topic(output);
                self.fail_once(step, fault, ["lost the acknowledgement of a write", NO_FAILED_WRITE])
                    .await
            }
            (Fault::LoseWrite, _) => {
                let fault = AnyFault::new(AnyFaultKind::LoseWrite).topic(output);
                let texts = ["lost a write before it was replicated", "no write was hit"];
                self.fail_once(step, fault, texts).await
            }
            (Fault::RefuseWrite, _) => {
                let fault = lasting("Produce", FINAL_ERROR).topic(output).times(1);
                self.fail_once(step, fault, ["refused one write for good", NO_FAILED_WRITE])
                    .await
            }
            (Fault::FailCommit, _) => {
                let fault = AnyFault::new(FaultKind::FailCommit).topic(&self.args.input);
                self.fail_once(step, fault, ["made an offset commit fail", NO_COMMIT])
                    .await
            }
            (Fault::FenceTransaction, _) => {
                let fault = AnyFault::new(FaultKind::FenceTransaction);
                self.fail_once(step, fault, ["fenced a transaction", NO_TRANSACTION])
                    .await
            }
            (Fault::TimeOutTransaction, _) => {
                let fault = AnyFault::new(FaultKind::TimeOutTransaction);
                self.fail_once(step, fault, ["made a transaction time out", NO_TRANSACTION])
                    .await
            }
        }
    }

    async fn kill_program(&mut self, step: &Step) -> Result<(), Stop> {
        let rest = self.send_first_part(step).await?;
        self.began(step, "killed the program");
        self.kill().await?;
        self.topics.send(rest).await?;
        self.restart().await?;
        self.catch_up().await
    }

    async fn stop_program(&mut self, step: &Step) -> Result<(), Stop> {
        self.began(step, "sent the program SIGTERM while inputs arrived");
        self.topics.send(self.records()).await?;
        self.nudge().await?;
        self.program.terminate();
        self.await_stop().await
    }

    /// Replaces the program after SIGTERM.
    pub async fn await_stop(&mut self) -> Result<(), Stop> {
        self.program.await_end(STOP_MAX).await;
        self.kill().await?;
        self.restart().await?;
        self.catch_up().await
    }

    async fn abort_inputs(&mut self, step: &Step) -> Result<(), Stop> {
        self.began(step, "wrote inputs in a transaction, and aborted it");
        self.topics
            .send_aborted(self.records())
            .await
            .context("writing aborted inputs")?;
        self.catch_up().await
    }

    /// The program learns of the expiry at its next commit or heartbeat.
    async fn expire_session(&mut self, step: &Step) -> Result<(), Stop> {
        self.began(step, "expired the program's session");
        self.members.clear();
        self.evict().await?;
        self.topics.send(self.records()).await?;
        let began = Instant::now();
        while self.find_groups().await?.is_empty() && began.elapsed() < self.args.idle_timeout {
            self.watch(PACE).await?;
        }
        self.catch_up().await
    }

    async fn kill_before_commit(&mut self, step: &Step) -> Result<(), Stop> {
        let entry = self.began(step, "made the program's commits fail, and then killed it");
        for (api, error) in COMMITS {
            self.control
                .inject_any(lasting(api, error).topic(&self.args.input))
                .await?;
        }
        let first = self.topics.sent();
        self.topics.send(self.records()).await?;
        self.await_hit_or_output(first, self.commit_delay).await?;
        self.watch(WRITE_TIME).await?;
        self.replace_program(step, entry, NO_COMMIT).await
    }

    /// `unhit` corrects the timeline's `entry` if no request has failed.
    pub async fn replace_program(&mut self, step: &Step, entry: usize, unhit: &str) -> Result<(), Stop> {
        self.kill().await?;
        if !self.clear_faults().await? {
            self.killed_unhit(step, entry, unhit);
        } else if matches!(step.fault, Fault::KillBeforeWrite | Fault::WriteOutage) {
            let at_ms = self.topics.history.timeline[entry].at_ms;
            self.note_stranded(self.topics.history.inputs.partition_point(|input| input.at_ms < at_ms))
                .await?;
        }
        self.restart().await?;
        self.catch_up().await
    }

    pub fn killed_unhit(&mut self, step: &Step, entry: usize, unhit: &str) {
        self.topics.history.timeline[entry].text = format!("killed the program; {unhit}");
        self.topics.history.missed.insert(step.fault, unhit.to_owned());
    }

    /// Notes the inputs from `first` on that the dead program has committed without an output.
    pub async fn note_stranded(&mut self, first: usize) -> Result<(), Stop> {
        // No late commit may rewind the offsets after the lookup.
        self.evict().await?;
        let mut stranded = self.topics.committed(&self.groups, first).await.unwrap_or_default();
        self.topics.read_to_end().await?;
        stranded.retain(|id| !self.topics.answered.contains(id));
        self.topics.history.stranded.extend(stranded);
        Ok(())
    }

    /// Returns whether any of the faults has fired.
    pub async fn clear_faults(&self) -> Result<bool, Stop> {
        let cleared = self.control.clear_any_faults(None).await?;
        Ok(cleared.iter().any(|fault| fault.fired > 0))
    }

    /// Injects a fault that fires once. `hit` is the timeline's text, and `missed` explains a miss.
    async fn fail_once(&mut self, step: &Step, fault: AnyFault, [hit, missed]: [&str; 2]) -> Result<(), Stop> {
        let entry = self.began(step, hit);
        self.control.inject_any(fault).await?;
        self.topics.send(self.records()).await?;
        self.catch_up().await?;
        if let Some(delay) = self.hit_delay(step.fault) {
            self.await_hit(delay).await?;
        }
        if self.clear_faults().await? {
            return self.catch_up().await;
        }
        self.topics.history.timeline.remove(entry);
        self.missed(step, missed);
        Ok(())
    }

    /// How long after the outputs a fault may still fire. An output is readable before its write is acknowledged.
    fn hit_delay(&self, fault: Fault) -> Option<Duration> {
        match fault {
            Fault::FailCommit => Some(self.commit_delay),
            Fault::LoseAck => Some(ACK_DELAY_MAX),
            _ => None,
        }
    }

    async fn break_leader(&mut self, step: &Step, action: Action, topic: &str) -> Result<(), Stop> {
        let described = self.topics.client.admin().describe_topic(topic).await;
        let count = described.context("describing a topic")?.partitions.len();
        let partitions: Vec<i32> = (0..).take(count).collect();
        let partition = step.choose(&partitions).copied().unwrap_or(0);
        self.break_node(step, action, Target::leader(topic, partition)).await
    }

    async fn break_node(&mut self, step: &Step, action: Action, target: Target) -> Result<(), Stop> {
        let (verb, down_time) = match action {
            Action::Pause => ("paused", PAUSE_TIME),
            _ => ("killed", DOWN_TIME),
        };
        let control = self.control;
        let node = control.find(target.clone()).await?.node;
        let rest = self.send_first_part(step).await?;
        self.began(step, &format!("{verb} node {node}, {target}"));
        control.act(action, node).await?;
        // In a small cluster, the inputs wait for the node's return.
        let mend = async {
            sleep(down_time).await;
            control.heal().await
        };
        let (sent, mended) = tokio::join!(self.topics.send(rest), mend);
        mended?;
        sent?;
        self.catch_up().await
    }

    /// The members learn of a rebalance at their next heartbeat, so the inputs keep coming until then.
    async fn rebalance(&mut self, step: &Step, group: &str) -> Result<(), Stop> {
        let entry = self.began(step, &format!("rebalanced group {group}"));
        let (control, name) = (self.control.with_timeout(self.args.idle_timeout), group.to_owned());
        let telling = tokio::spawn(async move { control.rebalance(&name).await });
        self.topics.send(self.records()).await?;
        while !telling.is_finished() {
            self.nudge().await?;
            self.watch(PACE).await?;
        }
        // The only member may have left or died meanwhile. The program's outputs show whether it recovers.
        if let Err(error) = telling.await.context("rebalancing")? {
            self.topics.history.timeline.remove(entry);
            self.missed(step, &error.to_string());
        }
        self.catch_up().await
    }

    /// Waits until a request fault has fired, and returns whether one has.
    pub async fn await_hit(&mut self, wait_max: Duration) -> Result<bool, Stop> {
        let (began, mut nudged) = (Instant::now(), Instant::now());
        while self.control.any_faults().await?.iter().all(|fault| fault.fired == 0) {
            if began.elapsed() >= wait_max {
                return Ok(false);
            }
            if nudged.elapsed() >= PACE {
                self.nudge().await?;
                nudged = Instant::now();
            }
            self.watch(POLL).await?;
        }
        Ok(true)
    }

    /// Waits for a hit, for at least `wait_max`. An output for `first` or a later input shows that the program gets by
    /// without the failing request, for example because it writes with acks=0 or commits nothing.
    pub async fn await_hit_or_output(&mut self, first: usize, wait_max: Duration) -> Result<(), Stop> {
        let began = Instant::now();
        while !self.await_hit(wait_max).await?
            && self.topics.answered.last().is_none_or(|&id| id < first)
            && began.elapsed() < self.args.idle_timeout
        {}
        Ok(())
    }

    /// Returns how many of the step's inputs are left.
    pub async fn send_first_part(&mut self, step: &Step) -> Result<usize, Stop> {
        let count = (self.records() * step.after_percent).div_ceil(100);
        self.topics.send(count).await?;
        Ok(self.records() - count)
    }

    /// Returns the fault's place in the timeline.
    pub fn began(&mut self, step: &Step, text: &str) -> usize {
        self.note(Some(step.fault), text.to_owned());
        self.topics.history.timeline.len() - 1
    }

    pub fn missed(&mut self, step: &Step, reason: &str) {
        self.topics.history.missed.insert(step.fault, reason.to_owned());
        self.note(None, format!("{} had no effect: {reason}", step.fault));
    }
}

pub fn lasting(api: &str, error: &str) -> AnyFault {
    let fault = AnyFault::new(FaultKind::FailRequest);
    fault.api(api).error(error).times(UNTIL_CLEARED)
}
