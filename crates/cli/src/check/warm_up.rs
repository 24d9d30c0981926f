//! Starts the program, and measures its selectivity and commit interval. The faults adapt to these measurements.
//!
//! The check waits for the program's first commit for up to twice `--outage`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use klamm_control::AnyFault;
use klamm_verify::application::{Misfit, Reading, misfit};

use super::session::{IN_FLIGHT, Session, Stop};
use crate::units;

/// How long a program that commits as it goes may take to commit.
pub const PROMPT_COMMIT: Duration = Duration::from_millis(500);
/// The least time for a program that commits on a timer: `auto.commit.interval.ms` defaults to 5 s.
const TIMED_COMMIT: Duration = Duration::from_secs(6);
/// A filter's selectivity is estimated from this many outputs.
const SAMPLE_OUTPUTS: usize = 20;
const STRIDE_MAX: usize = 1000;
const INSPECTION_INTERVAL: Duration = Duration::from_millis(500);
/// A program that evidently does not fit the check gets only this fraction of `--idle-timeout`.
const MISFIT_DIVISOR: u32 = 6;

/// The observation of a program that has not answered an input yet.
pub struct Startup {
    inspected_at: Instant,
    /// When the program last looked as if it might fit the check.
    plausible_at: Instant,
}

impl Session<'_> {
    pub async fn warm_up(&mut self) -> Result<(), Stop> {
        self.topics.start_trace(self.control).await?;
        // This listing fails the check if the sink has rows already.
        self.topics.list().await?;
        let started = Instant::now();
        self.start_program().await?;
        let startup_time = started.elapsed();
        let first = self.send_due_inputs().await?;
        self.find_groups().await?;
        self.measure_commit_delay(first, started).await?;
        if self.add_instances(startup_time).await? {
            self.topics.history.first_judged = self.topics.sent();
            self.send_due_inputs().await?;
        }
        Ok(())
    }

    /// Sends the first inputs that must get an output, and returns the first id.
    async fn send_due_inputs(&mut self) -> Result<usize, Stop> {
        let first = self.topics.sent();
        self.topics.history.due = first..first;
        self.topics.send(self.records()).await?;
        self.catch_up_from(first).await?;
        Ok(first)
    }

    /// Returns once the program has answered on every partition.
    async fn start_program(&mut self) -> Result<(), Stop> {
        // These harmless faults show which requests the program sends. The oldest matching fault fires first.
        let probe = |api| AnyFault::delay(Duration::from_millis(1)).api(api);
        let for_input = ["Fetch", "Metadata"].map(|api| probe(api).topic(&self.args.input));
        for probe in for_input
            .into_iter()
            .chain(["ShareFetch", "Metadata", "FindCoordinator"].map(probe))
        {
            self.control.inject_any(probe).await?;
        }
        self.note(None, "started the program".to_owned());
        self.program.start(1)?;
        self.startup = Some(Startup {
            inspected_at: Instant::now(),
            plausible_at: Instant::now(),
        });
        let outcome = async {
            // The inputs of the start are not due: by default, a new group begins at the end of a topic.
            self.topics.send(self.records()).await?;
            if self.args.baseline {
                self.measure_stride().await?;
            }
            self.await_outputs_from(0).await
        };
        let outcome = outcome.await;
        self.startup = None;
        if let Ok(()) | Err(Stop::Stall(_)) = &outcome {
            match (self.inspect().await?, &outcome) {
                (Some(misfit), _) if misfit.is_evident => return Err(Stop::Unsupported(misfit.message)),
                (Some(Misfit { message, .. }), Err(Stop::Stall(stall))) if !self.is_crashing() => {
                    return Err(Stop::Unsupported(format!(
                        "{message} The check gave up because {stall}."
                    )));
                }
                _ => self.clear_faults().await?,
            };
        }
        outcome
    }

    /// Gives up early on a program that evidently does not fit the check.
    pub async fn watch_startup(&mut self) -> Result<(), Stop> {
        let is_due = |startup: &mut Startup| startup.inspected_at.elapsed() >= INSPECTION_INTERVAL;
        let Some(mut startup) = self.startup.take_if(is_due) else {
            return Ok(());
        };
        let patience = self.args.idle_timeout / MISFIT_DIVISOR;
        match self.inspect().await?.filter(|misfit| misfit.is_evident) {
            Some(Misfit { message, .. }) if startup.plausible_at.elapsed() >= patience => {
                return Err(Stop::Unsupported(format!(
                    "{message} If the program is only slow, raise --idle-timeout."
                )));
            }
            Some(_) => {}
            None => startup.plausible_at = Instant::now(),
        }
        startup.inspected_at = Instant::now();
        self.startup = Some(startup);
        Ok(())
    }

    async fn inspect(&mut self) -> Result<Option<Misfit>, Stop> {
        let groups = self.describe_groups().await?;
        let members = groups.iter().flat_map(|group| &group.members);
        let probes = self.control.any_faults().await?;
        let has_sent = |api, topic| {
            let mut fired = probes.iter().filter(|probe| probe.fired > 0);
            fired.any(|probe| probe.fault.api.as_deref() == Some(api) && probe.fault.topic.as_ref() == topic)
        };
        let input = Some(&self.args.input);
        let has_not_joined = groups.is_empty() && has_sent("FindCoordinator", None);
        let reading = Reading {
            subscriptions: members
                .flat_map(|member| &member.topics)
                .map(ToString::to_string)
                .collect(),
            has_fetched_input: has_sent("Fetch", input) || has_sent("ShareFetch", None),
            awaits_other_topic: has_not_joined && has_sent("Metadata", None) && !has_sent("Metadata", input),
            is_filter: self.args.baseline,
        };
        self.topics.read_trace().await?;
        Ok(misfit(&self.topics.history, &reading))
    }

    /// Waits at most `time` until each partition in use has a commit for `first` or a later input.
    pub async fn await_commits(&mut self, first: usize, time: Duration) -> Result<(), Stop> {
        let began = Instant::now();
        while let Some(ids) = self.topics.committed(&self.groups, first).await {
            let committed: BTreeSet<i32> = ids.iter().map(|&id| self.topics.history.inputs[id].partition).collect();
            let mut used = self.topics.reached.iter().filter(|(_, reached)| reached.is_some());
            if used.all(|(partition, _)| committed.contains(partition)) || began.elapsed() >= time {
                break;
            }
            self.watch(IN_FLIGHT).await?;
        }
        Ok(())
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
                return Ok(());
            }
            self.watch(IN_FLIGHT).await?;
            if began.elapsed() >= PROMPT_COMMIT {
                // Some programs commit only when an input arrives.
                self.catch_up().await?;
                self.watch(PROMPT_COMMIT).await?;
                self.commit_delay = TIMED_COMMIT.max(started.elapsed() + PROMPT_COMMIT);
            }
        }
        self.await_commits(first, self.commit_delay.max(TIMED_COMMIT)).await
    }
}
