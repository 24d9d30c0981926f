//! The course of a check: a warm-up, then one fault after another, each followed by a wait for the program to recover.
//!
//! The check trusts only outputs. The program has *caught up* when every partition has an output for an input that was
//! sent after a given one. Until then a few more inputs follow, because the program may have lost the earlier ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::Context;
use klamm_client::admin::TransactionState;
use klamm_client::{Timestamp, TransactionalProducerConfig};
use klamm_control::Control;
use klamm_verify::application::{Entry, Fault, History, Step};
use tokio::time::sleep;

use super::Args;
use super::program::{Program, STOP_MAX};
use super::topics::{TRANSACTIONAL_ID, Topics};
use crate::failure::Failure;
use crate::units;

/// The first and the longest pause between the extra inputs for a program that is silent. The pause only grows, so
/// that a slow program is not swamped.
const NUDGE_MIN: Duration = Duration::from_millis(50);
const NUDGE_MAX: Duration = Duration::from_secs(3);
/// The check gives up after this many exits without a new output between them.
const EXITS_MAX: u32 = 6;
/// The pause before a restart, which doubles with each of those exits.
const RESTART_PAUSE: Duration = Duration::from_millis(50);
/// Bounds the memory, if a program writes in a loop.
const OUTPUTS_MAX: usize = 5_000_000;
/// If this many outputs name no input and none does, waiting for more is pointless.
const UNMATCHED_MAX: usize = 20;
/// A filter gets enough inputs for this many outputs.
const OUTPUTS_PER_FAULT: usize = 12;
/// The time for a dead program's last requests to take effect, and for outputs in other partitions to arrive.
pub const IN_FLIGHT: Duration = Duration::from_millis(30);

/// Why a check ends early.
pub enum Stop {
    /// The program is at fault, so the check still gives a verdict.
    Stall(String),
    Failure(Failure),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failure(failure)
    }
}

impl From<anyhow::Error> for Stop {
    fn from(error: anyhow::Error) -> Stop {
        Stop::Failure(error.into())
    }
}

impl From<klamm_control::Error> for Stop {
    fn from(error: klamm_control::Error) -> Stop {
        anyhow::Error::new(error).into()
    }
}

/// One run of a check.
pub struct Session<'a> {
    pub args: &'a Args,
    pub control: &'a Control,
    pub topics: Topics<'a>,
    pub program: Program,
    /// The groups that had members before the program started.
    others: BTreeSet<String>,
    /// The program's groups, as far as they have been seen.
    pub groups: BTreeSet<String>,
    /// How long the program may take to commit an input.
    pub commit_delay: Duration,
    /// How many inputs the program needs for one output; above 1 for a filter.
    pub stride: usize,
    /// How often the program has been started again.
    pub restarts: usize,
    /// Exits since the last new output.
    exits: u32,
    abandoned: Option<Abandoned>,
}

/// The transactions that were open when the program died.
struct Abandoned {
    open: Vec<(String, Option<Timestamp>)>,
    known_ids: BTreeSet<String>,
}

impl<'a> Session<'a> {
    pub async fn open(args: &'a Args, control: &'a Control) -> Result<Session<'a>, Failure> {
        let cluster = control.status().await.context("asking `klamm dev` for its addresses")?;
        let properties = cluster.security.properties_file.clone().unwrap_or_default();
        let properties = properties.to_string_lossy();
        let values = [
            ("bootstrap", cluster.bootstrap.as_str()),
            ("registry", &cluster.registry),
            ("properties", &properties),
            ("input", &args.input),
            ("output", &args.output_topic),
        ];
        let program = Program::new(args, &values)?;
        control.heal().await.context("waiting until the cluster is healthy")?;
        let topics = Topics::open(args, &cluster).await?;
        Ok(Session {
            args,
            control,
            others: topics.active_groups().await?,
            topics,
            program,
            groups: BTreeSet::new(),
            commit_delay: Duration::ZERO,
            stride: 1,
            restarts: 0,
            exits: 0,
            abandoned: None,
        })
    }

    pub async fn run(&mut self, steps: &[Step]) -> Result<(), Failure> {
        match self.play(steps).await {
            Ok(()) => {}
            Err(Stop::Stall(reason)) => {
                self.topics.history.stall = Some(reason);
                if self.args.baseline {
                    // Without the baseline, nobody knows which inputs should have an output.
                    self.topics.history.due = 0..0;
                }
            }
            Err(Stop::Failure(failure)) => return Err(failure),
        }
        self.program.terminate().await;
        self.program.await_end(STOP_MAX).await;
        self.program.kill().await?;
        self.control.heal().await.context("healing the cluster")?;
        if !self.args.baseline {
            self.topics.read_to_end().await?;
        }
        Ok(())
    }

    /// Ends the program and leaves the cluster healthy, also after a failure.
    pub async fn close(mut self) -> Result<History, Failure> {
        let killed = self.program.kill().await;
        self.control.heal().await.context("healing the cluster")?;
        killed?;
        self.evict().await?;
        let mut history = self.topics.start_over();
        history.program_log = self.program.last_lines();
        Ok(history)
    }

    async fn play(&mut self, steps: &[Step]) -> Result<(), Stop> {
        self.warm_up().await?;
        let mut effective = BTreeSet::new();
        for step in steps {
            self.watch(IN_FLIGHT).await?;
            self.topics.history.missed.remove(&step.fault);
            self.strike(step).await?;
            // One hit suffices for a fault that is repeated.
            let missed = &mut self.topics.history.missed;
            effective.extend(Some(step.fault).filter(|fault| !missed.contains_key(fault)));
            missed.retain(|fault, _| !effective.contains(fault));
        }
        self.catch_up().await?;
        self.settle().await?;
        if self.args.baseline {
            self.take_baseline().await?;
        }
        Ok(())
    }

    /// Sends every input again, without faults, and counts its outputs.
    async fn take_baseline(&mut self) -> Result<(), Stop> {
        self.topics.read_to_end().await?;
        let text = "sent all inputs again without faults, for the baseline".to_owned();
        self.note(self.topics.now_ms(), None, text);
        let mut history = self.topics.start_over();
        let outcome = async {
            self.topics.send(history.inputs.len()).await?;
            self.catch_up().await?;
            self.settle().await
        };
        let outcome = outcome.await;
        let mut second = self.topics.start_over();
        let mut counts = BTreeMap::new();
        for id in second.outputs.iter().filter_map(|output| output.input) {
            *counts.entry(id).or_default() += 1;
        }
        history.baseline = outcome.is_ok().then_some(counts);
        history.timeline.append(&mut second.timeline);
        self.topics.history = history;
        outcome
    }

    /// Waits for missing outputs, which a program that works in parallel may still write.
    async fn settle(&mut self) -> Result<(), Stop> {
        let (mut last_output, began) = (Instant::now(), Instant::now());
        let is_complete = |topics: &Topics<'_>| {
            topics
                .history
                .due
                .clone()
                .all(|id| topics.answered.contains(&id) || topics.history.aborted.contains(&id))
        };
        while (self.args.baseline || !is_complete(&self.topics)) && last_output.elapsed() < self.args.settle {
            let before = (self.topics.answered.len(), self.topics.history.outputs.len());
            self.tick().await?;
            // Repeats alone must not prolong the wait for ever.
            let has_repeats = self.topics.history.outputs.len() > before.1 && began.elapsed() < self.args.idle_timeout;
            if self.topics.answered.len() > before.0 || has_repeats {
                last_output = Instant::now();
            }
        }
        Ok(())
    }

    /// Waits until the program has got past all inputs so far.
    pub async fn catch_up(&mut self) -> Result<(), Stop> {
        let first = self.topics.sent();
        self.nudge().await?;
        self.catch_up_from(first).await
    }

    /// Waits until the program has got past the inputs before `first`, which are then due.
    pub async fn catch_up_from(&mut self, first: usize) -> Result<(), Stop> {
        self.await_outputs_from(first).await?;
        self.topics.history.due.end = first;
        Ok(())
    }

    pub async fn await_outputs_from(&mut self, first: usize) -> Result<(), Stop> {
        let (mut progressed, mut nudged, mut pause) = (Instant::now(), Instant::now(), NUDGE_MIN);
        loop {
            let behind = self.behind(first);
            if behind.is_empty() {
                return Ok(());
            }
            let advanced = self.tick().await?;
            if !advanced.is_empty() {
                nudged = Instant::now();
            }
            if !advanced.is_disjoint(&behind) {
                progressed = Instant::now();
            } else if progressed.elapsed() >= self.args.idle_timeout {
                let partitions = behind.iter().map(|number| format!("{}-{number}", self.args.input));
                let partitions = partitions.collect::<Vec<_>>().join(", ");
                let time = units::exact_duration(self.args.idle_timeout);
                return Err(Stop::Stall(format!(
                    "no input of {partitions} got an output for {time}"
                )));
            } else if nudged.elapsed() >= pause {
                self.nudge().await?;
                self.abort_abandoned().await?;
                (nudged, pause) = (Instant::now(), NUDGE_MAX.min(pause * 2));
            }
        }
    }

    /// The partitions without an output for `first` or a later input. A filter may drop a whole partition.
    fn behind(&self, first: usize) -> BTreeSet<i32> {
        let may_be_dropped = self.args.baseline && !self.topics.answered.is_empty();
        let is_behind = |reached: Option<usize>| reached.map_or(!may_be_dropped, |id| id < first);
        let reached = self.topics.reached.iter();
        let behind = reached.filter(|(_, reached)| is_behind(**reached));
        behind.map(|(partition, _)| *partition).collect()
    }

    /// Sends the inputs for about two outputs for each partition.
    pub async fn nudge(&mut self) -> anyhow::Result<()> {
        self.topics
            .send(2 * self.stride * self.topics.reached.len().max(1))
            .await
    }

    /// The number of inputs for one fault.
    pub fn records(&self) -> usize {
        self.args
            .records
            .max(self.args.records.min(OUTPUTS_PER_FAULT) * self.stride)
    }

    pub async fn watch(&mut self, time: Duration) -> Result<(), Stop> {
        let began = Instant::now();
        while began.elapsed() < time {
            self.tick().await?;
        }
        Ok(())
    }

    /// Reads outputs for a moment, and restarts the program if it has exited. Returns the partitions that advanced.
    async fn tick(&mut self) -> Result<BTreeSet<i32>, Stop> {
        let advanced = self.topics.read().await?;
        if !advanced.is_empty() {
            self.exits = 0;
        }
        let outputs = self.topics.history.outputs.len();
        if outputs > OUTPUTS_MAX || outputs >= UNMATCHED_MAX && self.topics.answered.is_empty() {
            return Err(Stop::Stall(format!("it wrote {outputs} outputs without catching up")));
        }
        if let Some(status) = self.program.exit().await? {
            self.exits += 1;
            if self.exits == EXITS_MAX {
                return Err(Stop::Stall(format!(
                    "it exited {EXITS_MAX} times in a row, the last time with {status}"
                )));
            }
            let text = format!("the program exited ({status}), and was started again");
            self.note(self.topics.now_ms(), None, text);
            sleep(RESTART_PAUSE * (1 << self.exits)).await;
            self.restart().await?;
        }
        Ok(advanced)
    }

    pub async fn kill(&mut self) -> Result<(), Stop> {
        self.program.kill().await?;
        sleep(IN_FLIGHT).await;
        Ok(())
    }

    /// Starts the program's successor, which need not wait for the dead process's session to expire.
    pub async fn restart(&mut self) -> Result<(), Stop> {
        self.restarts += 1;
        self.evict().await?;
        let admin = self.topics.client.admin();
        let all = admin.list_transactions().await.context("listing transactions")?;
        let open = all.iter().filter(|one| one.state == TransactionState::Ongoing);
        let open: Vec<&str> = open.map(|one| one.transactional_id.as_str()).collect();
        if !open.is_empty() {
            let open = admin.describe_transactions(&open).await;
            let open = open.context("describing transactions")?.into_iter();
            self.abandoned = Some(Abandoned {
                open: open.map(|one| (one.transactional_id, one.started_at)).collect(),
                known_ids: all.into_iter().map(|one| one.transactional_id).collect(),
            });
        }
        Ok(self.program.start()?)
    }

    /// A successor with a new transactional id leaves the old transactions open, and they hide its outputs until they
    /// time out. They are aborted only once that id has appeared, because some programs resume a commit at their start.
    async fn abort_abandoned(&mut self) -> anyhow::Result<()> {
        let Some(abandoned) = &self.abandoned else {
            return Ok(());
        };
        let (client, admin) = (&self.topics.client, self.topics.client.admin());
        let all = admin.list_transactions().await?;
        if all
            .iter()
            .all(|one| one.transactional_id == TRANSACTIONAL_ID || abandoned.known_ids.contains(&one.transactional_id))
        {
            return Ok(());
        }
        for (id, started_at) in &abandoned.open {
            let now = admin.describe_transactions(&[id]).await?.pop();
            if now.is_some_and(|now| now.state == TransactionState::Ongoing && now.started_at == *started_at) {
                let fenced = client
                    .transactional_producer(TransactionalProducerConfig::new(id))
                    .await;
                fenced.with_context(|| format!("aborting the transaction of {id}"))?;
            }
        }
        self.abandoned = None;
        Ok(())
    }

    pub async fn evict(&mut self) -> anyhow::Result<()> {
        for group in self.find_groups().await? {
            let evicted = self.control.evict(&group).await;
            evicted.with_context(|| format!("removing the dead program from group {group}"))?;
        }
        Ok(())
    }

    /// Returns the program's groups that have members now.
    pub async fn find_groups(&mut self) -> anyhow::Result<Vec<String>> {
        let active = self.topics.active_groups().await?;
        let own: Vec<String> = active.difference(&self.others).cloned().collect();
        self.groups.extend(own.iter().cloned());
        Ok(own)
    }

    pub fn note(&mut self, at_ms: u64, fault: Option<Fault>, text: String) {
        self.topics.history.timeline.push(Entry { at_ms, fault, text });
    }
}
