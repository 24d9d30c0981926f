//! A consumer group whose members are processes of this program. Each reports what it was assigned, read and committed,
//! and can be killed, paused or doubled.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use klamm_client::admin::{Admin, GroupDescription, GroupState, OffsetSpec};
use klamm_client::{GroupProtocol, PartitionId};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdin, Command};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::fault::Act;
use crate::member_process::now_us;
use crate::owners::{Finding, Told, What, is_shared_out, judge};

/// The session timeout of the members; Klamm nodes are configured to use it for KIP-848 groups too.
pub const SESSION: Duration = Duration::from_secs(6);
/// How long the group may take to become stable after a blow: one session timeout, and as long again for the rebalance.
const STABLE_MAX: Duration = Duration::from_secs(12);
const LOOK_INTERVAL: Duration = Duration::from_millis(20);
const LOOK_MAX: Duration = Duration::from_secs(2);
/// Members with a group instance id: the last of the first three, and its double.
const STATIC: u32 = 2;
const DOUBLE: u32 = 3;
/// A rebalance caused by a restart would be over within this time.
const UNDISTURBED: Duration = Duration::from_secs(2);

type Story = Arc<Mutex<Vec<Told>>>;

struct Process {
    child: Child,
    input: ChildStdin,
    hearing: JoinHandle<()>,
}

/// Dropping it kills the members.
pub struct Members {
    bootstrap: String,
    topic: String,
    protocol: GroupProtocol,
    admin: Admin,
    processes: BTreeMap<u32, Process>,
    story: Story,
    /// When the last blow came, if the group has to become stable after it.
    struck: Option<Instant>,
    /// Seconds until the group was stable again, one value for each blow.
    stable_after: Vec<f64>,
}

impl Members {
    /// Starts three members, and waits until the partitions are shared out among them.
    pub async fn start(bootstrap: &str, topic: &str, protocol: GroupProtocol, admin: Admin) -> anyhow::Result<Members> {
        let mut members = Members {
            bootstrap: bootstrap.to_owned(),
            topic: topic.to_owned(),
            protocol,
            admin,
            processes: BTreeMap::new(),
            story: Story::default(),
            struck: None,
            stable_after: Vec::new(),
        };
        for number in 0..3 {
            members.join(number)?;
        }
        members.stable(3).await?;
        Ok(members)
    }

    fn join(&mut self, number: u32) -> anyhow::Result<()> {
        let program = std::env::current_exe().context("finding this program")?;
        let mut command = Command::new(program);
        command.args(["member", "--bootstrap", &self.bootstrap, "--topic", &self.topic]);
        command.args(["--number", &number.to_string()]);
        if number == STATIC || number == DOUBLE {
            command.args(["--instance", "static"]);
        }
        if self.protocol == GroupProtocol::Consumer {
            command.arg("--consumer");
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().context("starting a member")?;
        let input = child.stdin.take().context("a member's input")?;
        let output = child.stdout.take().context("a member's output")?;
        let story = self.story.clone();
        let hearing = tokio::spawn(async move {
            let mut lines = BufReader::new(output).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                // A line that was cut off by a kill is ignored.
                if let Ok(told) = serde_json::from_str(&line) {
                    story.lock().push(told);
                }
            }
        });
        self.processes.insert(number, Process { child, input, hearing });
        Ok(())
    }

    fn note(&self, at_us: u64, member: u32, what: What) {
        let told = Told { at_us, member, what };
        self.story.lock().push(told);
    }

    fn heard(&self) -> Vec<Told> {
        self.story.lock().clone()
    }

    pub async fn act(&mut self, act: Act) -> anyhow::Result<()> {
        self.struck = match act {
            Act::Stable(_) => self.struck,
            Act::RestartStatic => None,
            Act::Start(_) | Act::Kill(_) | Act::Pause(_) | Act::Resume(_) | Act::Double => Some(Instant::now()),
        };
        match act {
            Act::Start(number) => self.join(number),
            Act::Kill(number) => self.kill(number).await,
            Act::Pause(number) => {
                self.note(now_us(), number, What::Stale);
                self.signal(number, Signal::STOP)
            }
            Act::Resume(number) => self.signal(number, Signal::CONT),
            Act::Double => self.double().await,
            Act::RestartStatic => self.restart_static().await,
            Act::Stable(count) => self.stable(count).await,
        }
    }

    fn signal(&self, number: u32, signal: Signal) -> anyhow::Result<()> {
        let process = self.processes.get(&number).context("that member is not running")?;
        let pid = process.child.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        kill_process(pid.context("the member has exited")?, signal).context("signalling a member")
    }

    async fn kill(&mut self, number: u32) -> anyhow::Result<()> {
        self.signal(number, Signal::KILL)?;
        self.ended(number).await
    }

    async fn ended(&mut self, number: u32) -> anyhow::Result<()> {
        let mut process = self.processes.remove(&number).context("that member is not running")?;
        drop(process.input);
        process.child.wait().await?;
        // Read all its output before anything is judged.
        process.hearing.await?;
        self.note(now_us(), number, What::Ended);
        Ok(())
    }

    /// Starts a second member with the same group instance id. As in Kafka, a classic group fences the older member,
    /// and a KIP-848 group refuses the newer one. The refused member is ended.
    async fn double(&mut self) -> anyhow::Result<()> {
        let begun = now_us();
        self.join(DOUBLE)?;
        let refused = async {
            loop {
                let is_refused = |told: &Told| matches!(told.what, What::Refused { .. }) && told.at_us > begun;
                if let Some(told) = self.heard().into_iter().find(is_refused) {
                    return told.member;
                }
                sleep(LOOK_INTERVAL).await;
            }
        };
        let refused = timeout(STABLE_MAX, refused).await;
        let refused = refused.context("two members have the same instance id, and neither was refused")?;
        let expected = match self.protocol {
            GroupProtocol::Classic => STATIC,
            GroupProtocol::Consumer => DOUBLE,
        };
        ensure!(
            refused == expected,
            "of two members with the same instance id, {refused} was refused, not {expected}"
        );
        self.note(begun, refused, What::Stale);
        self.kill(refused).await
    }

    /// Restarts the static member. It must get its partitions back without a rebalance of the others.
    async fn restart_static(&mut self) -> anyhow::Result<()> {
        let number = [STATIC, DOUBLE]
            .into_iter()
            .find(|number| self.processes.contains_key(number));
        let number = number.context("the static member is not running")?;
        let (begun, before) = (now_us(), self.owned(number));
        self.ended(number).await?;
        self.join(number)?;
        let back = async {
            while self.owned(number) != before || before.is_empty() {
                sleep(LOOK_INTERVAL).await;
            }
        };
        timeout(STABLE_MAX, back)
            .await
            .with_context(|| format!("the static member did not get {before:?} back"))?;
        sleep(UNDISTURBED).await;
        let is_moved = |told: &&Told| {
            let is_change = matches!(told.what, What::Revoked { .. } | What::Lost { .. });
            told.at_us > begun && told.member != number && is_change
        };
        let moved = self.heard().iter().find(is_moved).cloned();
        ensure!(
            moved.is_none(),
            "a static member came back in time, but another one lost partitions: {moved:?}"
        );
        Ok(())
    }

    /// The partitions a member has, by its own reports.
    fn owned(&self, number: u32) -> BTreeSet<i32> {
        let mut owned = BTreeSet::new();
        for told in self.heard().into_iter().filter(|told| told.member == number) {
            match told.what {
                What::Assigned { partitions } => owned.extend(partitions),
                What::Revoked { positions } => owned.retain(|one| positions.iter().all(|(gone, _)| gone != one)),
                What::Lost { partitions } => owned.retain(|one| !partitions.contains(one)),
                What::Ended => owned.clear(),
                _ => {}
            }
        }
        owned
    }

    /// Waits until the group is stable with `count` members, each partition has one owner, and the members have
    /// reported it. Otherwise a member paused right now could report an assignment after others have received its
    /// partitions.
    async fn stable(&mut self, count: usize) -> anyhow::Result<()> {
        let partitions = self.admin.describe_topic(&self.topic).await?.partitions.len();
        let mut last = String::new();
        let stable = async {
            loop {
                let group = timeout(LOOK_MAX, self.admin.describe_group(&self.topic)).await;
                let is_told = is_shared_out(self.heard(), partitions);
                if is_told && matches!(&group, Ok(Ok(group)) if is_stable(group, count, partitions)) {
                    return;
                }
                last = format!("{group:?}");
                sleep(LOOK_INTERVAL).await;
            }
        };
        let outcome = timeout(STABLE_MAX, stable).await;
        outcome.with_context(|| {
            let told = is_shared_out(self.heard(), partitions);
            format!(
                "the group was not stable with {count} members within {STABLE_MAX:?} (the members reported: {told}): {last}"
            )
        })?;
        self.stable_after
            .extend(self.struck.map(|struck| struck.elapsed().as_secs_f64()));
        Ok(())
    }

    /// Lets the members read and commit up to the end of every partition, ends them, and judges their reports.
    pub async fn finish(mut self) -> anyhow::Result<(Finding, Vec<f64>)> {
        let mut ends = BTreeMap::new();
        for one in self.admin.describe_topic(&self.topic).await?.partitions {
            let end = self
                .admin
                .list_offset(&self.topic, PartitionId(one.partition), OffsetSpec::Latest)
                .await?;
            ends.insert(one.partition, end.map_or(0, |end| end.offset.0));
        }
        let committed = |told: &[Told], partition: i32| {
            let offsets = told.iter().filter_map(|told| match &told.what {
                What::Committed { offsets, .. } => Some(offsets),
                _ => None,
            });
            offsets
                .flatten()
                .filter(|(number, _)| *number == partition)
                .map(|(_, offset)| *offset)
                .max()
        };
        let all = async {
            loop {
                let told = self.heard();
                if ends
                    .iter()
                    .all(|(partition, end)| committed(&told, *partition).unwrap_or(0) >= *end)
                {
                    return;
                }
                sleep(LOOK_INTERVAL * 5).await;
            }
        };
        // A timeout is ignored here: the judge reports what is missing.
        let _ = timeout(Duration::from_secs(60), all).await;
        for number in self.processes.keys().copied().collect::<Vec<_>>() {
            self.ended(number).await?;
        }
        let finding = judge(self.heard(), &ends);
        if !finding.wrong.is_empty() {
            let some: Vec<_> = finding.wrong.iter().take(5).cloned().collect();
            bail!(
                "the group has anomalies ({} in total): {}",
                finding.wrong.len(),
                some.join("; ")
            );
        }
        Ok((finding, std::mem::take(&mut self.stable_after)))
    }
}

/// Whether a group is stable with `count` members, and each partition has exactly one owner.
fn is_stable(group: &GroupDescription, count: usize, partitions: usize) -> bool {
    let all: Vec<_> = group.members.iter().flat_map(|member| &member.assignment).collect();
    let different: BTreeSet<_> = all.iter().collect();
    let is_shared_out = all.len() == partitions && different.len() == partitions;
    group.state == GroupState::Stable && group.members.len() == count && is_shared_out
}
