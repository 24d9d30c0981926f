//! The faults that widen the gap between an early commit and its output, so that the trace shows the gap.
//!
//! The cluster can delay a write to a topic. It cannot delay a write to a sink, so the check instead freezes the program
//! when a commit arrives, and lists the sink.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use klamm_control::{AnyFault, Control, ReadTrace};
use klamm_verify::application::{Destination, Step};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::faults::{COMMITS, NO_COMMIT, POLL, UNTIL_CLEARED};
use super::outages::INPUT_INTERVAL;
use super::session::{Session, Stop};
use super::warm_up::PROMPT_COMMIT;

/// Shorter than the clients' default request timeouts.
const DELAY_MAX: Duration = Duration::from_secs(15);
/// A frozen program may hold a lock that the sink's command needs.
const FREEZE_MAX: Duration = Duration::from_secs(1);
/// A round lasts until a commit, so a program that commits on a timer gets fewer rounds.
const ROUNDS_PROMPT: u32 = 9;
const ROUNDS_TIMED: u32 = 3;
/// The backlog that keeps a program busy is the work of this many milliseconds.
const BACKLOG_MS: u64 = 1000;

impl Session<'_> {
    pub async fn delay_writes(&mut self, step: &Step) -> Result<(), Stop> {
        let (text, unhit) = match (&self.args.output_topic, &self.args.sink) {
            (None, _) => ("froze the program at its commits", NO_COMMIT),
            (_, None) => ("delayed single writes", "no write was hit"),
            _ => (
                "delayed single writes, and froze the program at its commits",
                "no write was hit",
            ),
        };
        let entry = self.began(step, text);
        let rounds = if self.commit_delay > PROMPT_COMMIT {
            ROUNDS_TIMED
        } else {
            ROUNDS_PROMPT
        };
        let mut is_hit = false;
        for round in 0..rounds {
            if let Some(topic) = &self.args.output_topic {
                is_hit |= self.delay_write(topic, round % ROUNDS_TIMED).await?;
                self.clear_faults().await?;
                self.catch_up().await?;
            }
            if self.args.sink.is_some() {
                if let Some(_frozen) = self.freeze_at_commit().await? {
                    is_hit = true;
                    self.topics.await_listing().await?;
                }
                self.clear_faults().await?;
                self.catch_up().await?;
            }
        }
        if !is_hit {
            self.topics.history.timeline.remove(entry);
            self.missed(step, unhit);
        }
        Ok(())
    }

    /// Delays the next write, or in each partition the write after `passing` others. Only the second form finds a gap
    /// if all outputs of an input partition go to one partition. Returns whether a write was hit.
    async fn delay_write(&mut self, topic: &str, passing: u32) -> Result<bool, Stop> {
        let delay = |time| AnyFault::delay(time).topic(topic);
        let mut long = BTreeSet::new();
        if passing == 0 {
            long.insert(self.control.inject_any(delay(DELAY_MAX)).await?.id);
        } else {
            for partition in self.written_partitions() {
                // The oldest matching fault fires first.
                let brief = delay(Duration::from_millis(1)).partition(partition).times(passing);
                self.control.inject_any(brief).await?;
                long.insert(self.control.inject_any(delay(DELAY_MAX).partition(partition)).await?.id);
            }
        }
        let outage = self.outage_from_now();
        let began = Instant::now();
        let mut batch = None;
        while !self
            .control
            .any_faults()
            .await?
            .iter()
            .any(|fault| fault.fired > 0 && long.contains(&fault.id))
        {
            if began.elapsed() >= self.args.idle_timeout {
                return Ok(false);
            }
            if batch
                .is_none_or(|(first, at): (_, Instant)| self.behind(first).is_empty() || at.elapsed() >= INPUT_INTERVAL)
            {
                batch = Some((self.topics.sent(), Instant::now()));
                self.topics.send(self.records()).await?;
            }
            self.watch(POLL).await?;
        }
        self.await_early_commit(&outage, self.commit_delay.min(DELAY_MAX))
            .await?;
        Ok(true)
    }

    /// The partitions of the output topic that the program uses.
    pub fn written_partitions(&self) -> Vec<i32> {
        let outputs = self.topics.history.outputs.iter();
        let written = outputs.filter(|output| output.destination == Destination::Topic);
        Vec::from_iter(written.map(|output| output.partition).collect::<BTreeSet<_>>())
    }

    /// The counterpart of `kill_before_write` for a program without an output topic.
    pub async fn kill_at_commit(&mut self, step: &Step) -> Result<(), Stop> {
        let entry = self.began(step, "killed the program when its commit arrived");
        let first = self.topics.sent();
        let frozen = self.freeze_at_commit().await?;
        self.kill().await?;
        self.clear_faults().await?;
        if frozen.is_none() {
            self.killed_unhit(step, entry, NO_COMMIT);
        }
        // The delayed commit would be refused once the dead member is evicted.
        let began = Instant::now();
        while self
            .topics
            .committed(&self.groups, first)
            .await
            .is_some_and(|ids| ids.is_empty())
            && began.elapsed() < 4 * PROMPT_COMMIT
        {
            sleep(POLL).await;
        }
        self.note_stranded(first).await?;
        self.restart().await?;
        self.catch_up().await
    }

    /// Keeps the program busy until a commit arrives. The commit then waits until the faults are cleared, and the
    /// program is frozen until the result is dropped, but at most for [`FREEZE_MAX`].
    async fn freeze_at_commit(&mut self) -> Result<Option<JoinSet<()>>, Stop> {
        // A commit of earlier inputs would waste the round.
        self.await_commits(self.topics.history.due.end, PROMPT_COMMIT).await?;
        self.topics.read_trace().await?;
        let input = self.args.input.clone();
        if self
            .topics
            .history
            .trace
            .iter()
            .all(|entry| entry.committed(&input).next().is_none())
        {
            return Ok(None);
        }
        for (api, _) in COMMITS {
            let delay = AnyFault::delay(DELAY_MAX / 3)
                .api(api)
                .topic(&input)
                .times(UNTIL_CLEARED);
            self.control.inject_any(delay).await?;
        }
        let commit = next_commit(self.control.clone(), input, self.topics.moment);
        let freezer = self.program.freezer();
        let (tell, mut told) = oneshot::channel();
        let mut task = JoinSet::new();
        task.spawn(async move {
            let outcome = commit.await;
            freezer.freeze();
            let _ = tell.send(outcome);
            sleep(FREEZE_MAX).await;
        });
        let first = self.topics.sent();
        let began = Instant::now();
        while began.elapsed() < self.args.idle_timeout.min(DELAY_MAX + self.commit_delay) {
            let since_ms = self.topics.now_ms().saturating_sub(BACKLOG_MS);
            let outputs = self.topics.history.outputs.iter().rev();
            let recent = outputs.take_while(|output| output.at_ms >= since_ms).count();
            if self.topics.sent() - first - self.topics.answered.range(first..).count() < self.records() + recent {
                self.topics.send(self.records()).await?;
            }
            self.watch(POLL).await?;
            if let Ok(outcome) = told.try_recv() {
                return Ok(outcome.map(|()| Some(task))?);
            }
        }
        Ok(None)
    }
}

/// Resolves when a commit for `topic` arrives after this moment.
async fn next_commit(control: Control, topic: String, mut after: u64) -> Result<(), klamm_control::Error> {
    loop {
        for entry in control.read_trace(ReadTrace { after, wait: true }).await? {
            if !entry.succeeded && entry.committed(&topic).next().is_some() {
                return Ok(());
            }
            after = entry.id;
        }
    }
}
