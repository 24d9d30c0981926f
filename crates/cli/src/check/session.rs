//! The course of a check: a warm-up, then one fault after another, each followed by a wait for the program to recover.
//!
//! The check trusts only outputs. The program has *caught up* when every partition has an output for an input that was
//! sent after a given one. Until then a few more inputs follow, because the program may have lost the earlier ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::Context;
use klamm_client::admin::{GroupDescription, TransactionState};
use klamm_client::{Timestamp, TransactionalProducerConfig};
use klamm_control::Control;
use klamm_verify::application::{Entry, Fault, History, Step};
use tokio::time::sleep;

use super::Args;
use super::instances::SharedGroup;
use super::program::{Program, STOP_MAX, Variables};
use super::sink::Sink;
use super::topics::{TRANSACTIONAL_ID, Topics};
use super::warm_up::Startup;
use crate::failure::Failure;
use crate::units;

/// The first and the longest pause between the extra inputs for a program that is silent. The pause only grows, so
/// that a slow program is not swamped.
const NUDGE_MIN: Duration = Duration::from_millis(50);
const NUDGE_MAX: Duration = Duration::from_secs(3);
/// The check gives up after this many exits without a new output between them.
const EXITS_MAX: usize = 6;
/// The pause before a restart, which doubles with each of those exits.
const RESTART_PAUSE: Duration = Duration::from_millis(50);
/// Bounds the memory, if a program writes in a loop.
const OUTPUTS_MAX: usize = 5_000_000;
/// If this many outputs name no input and none does, waiting for more is pointless.
const UNMATCHED_MAX: usize = 20;
/// A filter gets enough inputs for this many outputs.
const OUTPUTS_PER_FAULT: usize = 12;
/// A transaction that is still open this long after an instance's death is taken for that instance's.
const ABANDONED_AFTER: Duration = Duration::from_secs(3);
/// The time for a dead program's last requests to take effect, and for outputs in other partitions to arrive.
pub const IN_FLIGHT: Duration = Duration::from_millis(30);

/// Why a check ends early.
pub enum Stop {
    /// The program is at fault, so the check still gives a verdict.
    Stall(String),
    /// The check cannot judge this program.
    Unsupported(String),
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
    /// Set until the program has answered an input.
    pub startup: Option<Startup>,
    /// During the trial of several instances: the moment at which it began.
    pub trial_since: Option<u64>,
    /// Set if several instances run.
    pub shared_group: Option<SharedGroup>,
    /// The instance of each member of that group, as far as it is known.
    pub members: BTreeMap<String, usize>,
    /// The run with faults, while the baseline is taken.
    first_run: Option<History>,
    /// Exits since the last new output.
    exits: usize,
    abandoned: Option<Abandoned>,
}

/// The transactions that were open when the program died.
struct Abandoned {
    since: Instant,
    open: Vec<(String, Option<Timestamp>)>,
    known_ids: BTreeSet<String>,
}

impl<'a> Session<'a> {
    pub async fn open(args: &'a Args, control: &'a Control) -> Result<Session<'a>, Failure> {
        let cluster = control.status().await.context("asking `klamm dev` for its addresses")?;
        let properties = cluster.security.properties_file.clone().unwrap_or_default();
        let variables = Variables(vec![
            ("bootstrap", cluster.bootstrap.clone()),
            ("registry", cluster.registry.clone()),
            ("properties", properties.to_string_lossy().into_owned()),
            ("input", args.input.clone()),
            ("output", args.output_topic.clone().unwrap_or_default()),
        ]);
        let sink = args.sink.as_ref().map(|script| Sink::new(args, script, &variables));
        let program = Program::new(args, variables)?;
        control.heal().await.context("waiting until the cluster is healthy")?;
        let topics = Topics::open(args, &cluster, sink).await?;
        Ok(Session {
            args,
            control,
            others: topics.active_groups().await?,
            topics,
            program,
            groups: BTreeSet::new(),
            commit_delay: Duration::ZERO,
            stride: 1,
            startup: None,
            trial_since: None,
            shared_group: None,
            members: BTreeMap::new(),
            first_run: None,
            exits: 0,
            abandoned: None,
        })
    }

    pub async fn run(&mut self, steps: &[Step]) -> Result<(), Failure> {
        let outcome = self.play(steps).await;
        self.end_baseline();
        match outcome {
            Ok(()) => {}
            Err(Stop::Stall(reason)) => self.topics.history.stall = Some(reason),
            Err(Stop::Unsupported(reason)) => self.topics.history.unsupported = Some(reason),
            Err(Stop::Failure(failure)) => return Err(failure),
        }
        self.program.terminate();
        self.program.await_end(STOP_MAX).await;
        self.program.kill().await?;
        if !self.args.baseline {
            let listing = self.topics.read_to_end().await?;
            self.topics.history.keep_only_rows(listing);
        }
        Ok(())
    }

    /// Ends the program, and leaves the user's cluster healthy.
    pub async fn clean_up(&mut self) -> Result<(), Failure> {
        let killed = self.program.kill().await;
        if self.args.folder.is_some() {
            self.topics.stop_trace().await?;
            self.control.heal().await.context("healing the cluster")?;
            self.evict().await?;
        }
        killed
    }

    /// The history so far. `error` says why the run did not finish.
    pub fn into_history(mut self, error: Option<String>) -> History {
        self.end_baseline();
        let mut history = self.topics.history;
        if self.args.baseline && history.baseline.is_none() {
            // Without the baseline, nobody knows which inputs should have an output.
            history.due = 0..0;
        }
        history.error = error;
        history.program_log = self.program.last_lines();
        history
    }

    async fn play(&mut self, steps: &[Step]) -> Result<(), Stop> {
        self.warm_up().await?;
        let mut effective = BTreeSet::new();
        for step in steps {
            self.regroup().await?;
            self.watch(IN_FLIGHT).await?;
            self.topics.history.missed.remove(&step.fault);
            self.strike(step).await?;
            // One hit suffices for a fault that is repeated.
            let missed = &mut self.topics.history.missed;
            effective.extend(Some(step.fault).filter(|fault| !missed.contains_key(fault)));
            missed.retain(|fault, _| !effective.contains(fault));
        }
        self.catch_up().await?;
        // A dead instance may have stored unfinished inputs, and no rebalance may disturb the baseline.
        if self.args.baseline || self.unanswered().next().is_some() {
            self.regroup().await?;
        }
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
        self.note(None, text);
        let count = self.topics.sent();
        self.first_run = Some(self.topics.start_over());
        self.topics.send(count).await?;
        self.catch_up().await?;
        self.settle().await?;
        let mut counts = BTreeMap::new();
        let outputs = self.topics.history.outputs.iter();
        for id in outputs
            .filter(|output| !output.is_dead_letter())
            .filter_map(|output| output.input)
        {
            *counts.entry(id).or_default() += 1;
        }
        self.end_baseline();
        self.topics.history.baseline = Some(counts);
        Ok(())
    }

    fn end_baseline(&mut self) {
        if let Some(mut history) = self.first_run.take() {
            history.timeline.append(&mut self.topics.history.timeline);
            self.topics.history = history;
        }
    }

    /// The due inputs that lack an output.
    fn unanswered(&self) -> impl Iterator<Item = usize> {
        let Topics { history, answered, .. } = &self.topics;
        history
            .due
            .clone()
            .filter(|id| !answered.contains(id) && !history.aborted.contains(id))
    }

    /// Whether the program commits, but has not committed an input that lacks an output. That input is not lost yet.
    async fn has_open_input(&self) -> bool {
        let committed = self.topics.committed(&self.groups, 0).await.unwrap_or_default();
        !committed.is_empty() && self.unanswered().any(|id| committed.binary_search(&id).is_err())
    }

    /// Waits for missing outputs, which a program that works in parallel may still write.
    async fn settle(&mut self) -> Result<(), Stop> {
        let (mut last_output, began) = (Instant::now(), Instant::now());
        while self.args.baseline || self.unanswered().next().is_some() {
            let may_wait = !self.args.baseline && last_output.elapsed() < self.args.idle_timeout;
            if last_output.elapsed() >= self.args.settle && !(may_wait && self.has_open_input().await) {
                break;
            }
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
            } else if progressed.elapsed() >= self.idle_max() {
                let partitions = behind.iter().map(|number| format!("{}-{number}", self.args.input));
                let partitions = partitions.collect::<Vec<_>>().join(", ");
                let time = units::exact_duration(self.idle_max());
                return Err(Stop::Stall(format!(
                    "no input of {partitions} got an output for {time} (see --idle-timeout)"
                )));
            } else if nudged.elapsed() >= pause {
                self.nudge().await?;
                // A silent program may be waiting for a full batch.
                if pause == NUDGE_MAX {
                    self.topics.send(self.records()).await?;
                }
                self.abort_abandoned().await?;
                (nudged, pause) = (Instant::now(), NUDGE_MAX.min(pause * 2));
            }
        }
    }

    /// The partitions without an output for `first` or a later input. A filter may drop a whole partition.
    pub fn behind(&self, first: usize) -> BTreeSet<i32> {
        let may_be_dropped = self.args.baseline && self.topics.has_output();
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
        self.watch_startup().await?;
        let exit = self.program.exit().await?;
        if let Some(moment) = self.trial_since {
            if let Some(id) = self.topics.history.contested_transactional_id(moment) {
                return Err(Stop::Stall(format!("the instances share the transactional.id {id}")));
            }
            if let Some((instance, status)) = exit {
                return Err(Stop::Stall(format!(
                    "instance {instance} ended with {status} beside another instance"
                )));
            }
        }
        if let Some((instance, status)) = exit {
            self.exits += 1;
            if self.is_crashing() {
                let exits = self.exits;
                return Err(Stop::Stall(format!(
                    "it exited {exits} times in a row, the last time with {status}"
                )));
            }
            let text = match self.topics.history.instances {
                1 => format!("the program exited ({status}), and was started again"),
                _ => format!("instance {instance} exited ({status})"),
            };
            self.note(None, text);
            sleep(RESTART_PAUSE * (1 << self.exits.min(EXITS_MAX))).await;
            self.restart().await?;
        }
        Ok(advanced)
    }

    /// One fault may end every instance, which counts as one exit.
    pub fn is_crashing(&self) -> bool {
        self.exits >= EXITS_MAX + self.topics.history.instances - 1
    }

    pub fn restarts(&self) -> usize {
        self.topics.history.restarts_ms.len()
    }

    pub async fn kill(&mut self) -> Result<(), Stop> {
        self.program.kill().await?;
        sleep(IN_FLIGHT).await;
        Ok(())
    }

    /// Hands a dead instance's partitions to the other instances, or to a new one, without waiting for its session to
    /// expire.
    pub async fn restart(&mut self) -> Result<(), Stop> {
        let now_ms = self.topics.now_ms();
        self.topics.history.restarts_ms.push(now_ms);
        self.evict().await?;
        let is_dead = self.program.running().is_empty();
        if is_dead && self.topics.history.instances > 1 {
            // The first instance would fence only its own predecessor.
            self.control.abort_transactions().await?;
        }
        let admin = self.topics.client.admin();
        let all = admin.list_transactions().await.context("listing transactions")?;
        let open = all.iter().filter(|one| one.state == TransactionState::Ongoing);
        let open: Vec<&str> = open.map(|one| one.transactional_id.as_str()).collect();
        if !open.is_empty() {
            let open = admin.describe_transactions(&open).await;
            let open = open.context("describing transactions")?.into_iter();
            self.abandoned = Some(Abandoned {
                since: Instant::now(),
                open: open.map(|one| (one.transactional_id, one.started_at)).collect(),
                known_ids: all.into_iter().map(|one| one.transactional_id).collect(),
            });
        }
        if is_dead {
            self.program.start(1)?;
        }
        Ok(())
    }

    /// A successor with a new transactional id leaves the old transactions open, and they hide its outputs until they
    /// time out. They are aborted only once that id has appeared, because some programs resume a commit at their start.
    /// Among several instances, the successor starts only after the others have caught up, so a short wait decides.
    async fn abort_abandoned(&mut self) -> anyhow::Result<()> {
        let Some(abandoned) = &self.abandoned else {
            return Ok(());
        };
        let (client, admin) = (&self.topics.client, self.topics.client.admin());
        let all = admin.list_transactions().await?;
        let mut ids = all.iter().map(|one| &one.transactional_id);
        let has_new_id = ids.any(|id| id != TRANSACTIONAL_ID && !abandoned.known_ids.contains(id));
        let has_no_successor = self.shared_group.is_some() && abandoned.since.elapsed() >= ABANDONED_AFTER;
        if !has_new_id && !has_no_successor {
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

    /// Removes the program's members from their groups, except the known members of running instances.
    pub async fn evict(&mut self) -> anyhow::Result<()> {
        let running = self.program.running();
        self.members.retain(|_, instance| running.contains(instance));
        for group in self.find_groups().await? {
            let evicted = self
                .control
                .evict_except(&group, self.members.keys().cloned().collect())
                .await;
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

    pub async fn describe_groups(&mut self) -> anyhow::Result<Vec<GroupDescription>> {
        let mut groups = Vec::new();
        for group in self.find_groups().await? {
            groups.push(self.topics.describe_group(&group).await?);
        }
        Ok(groups)
    }

    pub fn note(&mut self, fault: Option<Fault>, text: String) {
        let at_ms = self.topics.now_ms();
        self.topics.history.timeline.push(Entry { at_ms, fault, text });
    }
}
