//! Measures how long a group with many members takes to reach a stable assignment, after all start at once and after
//! one leaves.
//!
//! The members are consumers of the client library in this process, each with its own client and connections; they poll
//! an empty topic. An assignment is stable once every partition has exactly one owner, the members' shares differ by at
//! most one partition, and nothing has changed for the settle time. The measured time ends with the last change, so the
//! settle time does not count.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use futures_util::future::try_join_all;
use klamm_client::admin::NewTopic;
use klamm_client::{
    Assigned, Assignor, Client, Consumer, ConsumerConfig, ErrorCode, GroupConfig, GroupProtocol, OffsetReset,
    RebalanceListener, Revoked,
};
use klamm_types::counted;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::ownership::{MemberNumber, Ownership};
use crate::Common;
use crate::commands::connect;
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::units;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Protocol {
    /// Classic protocol with the range assignor: all members stop reading during a rebalance.
    Range,
    /// Classic protocol, cooperative: members continue to read the partitions they keep.
    CooperativeSticky,
    /// The consumer protocol (KIP-848).
    Consumer,
}

#[derive(Clone, clap::Args)]
pub struct Args {
    /// The number of group members.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(2..=10_000))]
    members: u16,
    /// The partition count of the topic, which is created if it does not exist.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(i32).range(1..=100_000))]
    partitions: i32,
    /// The group's protocol and assignor.
    #[arg(long, value_enum, default_value_t = Protocol::Consumer)]
    protocol: Protocol,
    /// How many times to measure, each time with a new group.
    #[arg(long, default_value_t = 3)]
    runs: u32,
    /// The topic that the members subscribe to.
    #[arg(long, default_value = "klamm-bench-rebalance")]
    topic: String,
    /// The topic's replication factor.
    #[arg(long, default_value_t = 3)]
    replication_factor: i16,
    /// Heartbeat interval of classic members; KIP-848 members get theirs from the cluster.
    #[arg(long, default_value = "3s", value_name = "DURATION", value_parser = units::parse_duration_ms)]
    heartbeat_interval_ms: Duration,
    /// An assignment is stable when it has not changed for this long. Must be longer than any heartbeat interval.
    #[arg(long, default_value = "8s", value_name = "DURATION", value_parser = units::parse_duration)]
    settle_seconds: Duration,
    /// Abandon a run after this long.
    #[arg(long, default_value = "2m", value_name = "DURATION", value_parser = units::parse_duration)]
    patience_seconds: Duration,
}

impl Args {
    fn group(&self, group_id: &str) -> GroupConfig {
        let (group_protocol, assignors) = match self.protocol {
            Protocol::Range => (GroupProtocol::Classic, vec![Assignor::Range]),
            Protocol::CooperativeSticky => (GroupProtocol::Classic, vec![Assignor::CooperativeSticky]),
            Protocol::Consumer => (GroupProtocol::Consumer, Vec::new()),
        };
        GroupConfig {
            group_protocol,
            assignors,
            heartbeat_interval: self.heartbeat_interval_ms.max(Duration::from_millis(1)),
            ..GroupConfig::new(group_id)
        }
    }
}

/// The results of one run, which has a group of its own.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Measured {
    /// From the first subscription; `None`: no stable assignment in time.
    pub start_seconds: Option<f64>,
    /// From the moment at which one member was told to leave.
    pub leave_seconds: Option<f64>,
    /// How often a member was assigned a partition that another member still held.
    pub doubled: u64,
    /// The fewest and the most partitions of any member at the end.
    pub spread: (usize, usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Spread {
    pub min: f64,
    pub median: f64,
    pub max: f64,
}

/// The results of all runs.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Report {
    pub what: &'static str,
    pub protocol: Protocol,
    pub members: u16,
    pub partitions: i32,
    /// `None` for KIP-848, where the cluster sets the interval.
    pub heartbeat_interval_ms: Option<u128>,
    pub runs: Vec<Measured>,
    pub start_seconds: Option<Spread>,
    pub leave_seconds: Option<Spread>,
    pub doubled: u64,
}

pub(super) async fn run(common: &Common, args: &Args) -> Result<ExitCode, Failure> {
    prepare(common, args).await?;
    let mut runs = Vec::new();
    for number in 0..args.runs.max(1) {
        let group = format!("klamm-bench-{:08x}-{number}", rand::random::<u32>());
        runs.push(PreparedRun::new(common, args, &group).await?.measure().await?);
    }
    let report = report(args, runs);
    output::print(common.output, &report, to_text)?;
    let stable = |run: &Measured| run.start_seconds.is_some() && run.leave_seconds.is_some();
    Ok(if report.doubled == 0 && report.runs.iter().all(stable) {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(Failure::CHECK)
    })
}

/// Creates the topic if needed and checks its number of partitions.
async fn prepare(common: &Common, args: &Args) -> Result<(), Failure> {
    let client = connect(common).await?;
    let topic = NewTopic::new(&args.topic)
        .partitions(args.partitions)
        .replication_factor(args.replication_factor);
    match client.admin().create_topic(topic).await {
        Err(failure) if failure.code() != Some(ErrorCode::TopicAlreadyExists) => return Err(failure.into()),
        _ => {}
    }
    let found = client.topic(&args.topic).await.context("looking up the topic")?;
    let (found, wanted) = (found.partitions.len(), args.partitions);
    if i32::try_from(found) != Ok(wanted) {
        return Err(Failure::usage(format!(
            "topic {} has {}, not {wanted}: choose another topic with --topic",
            args.topic,
            counted(found, "partition")
        )));
    }
    Ok(())
}

fn report(args: &Args, runs: Vec<Measured>) -> Report {
    Report {
        what: "rebalance",
        protocol: args.protocol,
        members: args.members,
        partitions: args.partitions,
        heartbeat_interval_ms: (args.protocol != Protocol::Consumer).then_some(args.heartbeat_interval_ms.as_millis()),
        start_seconds: spread(runs.iter().filter_map(|run| run.start_seconds)),
        leave_seconds: spread(runs.iter().filter_map(|run| run.leave_seconds)),
        doubled: runs.iter().map(|run| run.doubled).sum(),
        runs,
    }
}

fn spread(times: impl Iterator<Item = f64>) -> Option<Spread> {
    let mut times: Vec<f64> = times.collect();
    times.sort_by(f64::total_cmp);
    Some(Spread {
        min: *times.first()?,
        median: times[times.len() / 2],
        max: *times.last()?,
    })
}

fn to_text(report: &Report) -> String {
    let seconds = |time: Option<f64>| time.map_or_else(|| "never".to_owned(), |time| format!("{time:.2} s"));
    let mut table = Table::new(&[
        "RUN",
        "STABLE AFTER START",
        "STABLE AFTER LEAVE",
        "ASSIGNED TWICE",
        "PARTITIONS PER MEMBER",
    ]);
    for (number, run) in (1..).zip(&report.runs) {
        table.row(vec![
            number.to_string(),
            seconds(run.start_seconds),
            seconds(run.leave_seconds),
            run.doubled.to_string(),
            format!("{}–{}", run.spread.0, run.spread.1),
        ]);
    }
    table.row(vec![
        "median".to_owned(),
        seconds(report.start_seconds.map(|times| times.median)),
        seconds(report.leave_seconds.map(|times| times.median)),
        report.doubled.to_string(),
        String::new(),
    ]);
    table.to_string()
}

impl RebalanceListener for Told {
    async fn assigned(&mut self, assigned: &mut Assigned) {
        let partitions: Vec<i32> = assigned.partitions().iter().map(|key| key.partition.0).collect();
        self.note_assigned(&partitions);
    }

    async fn revoked(&mut self, revoked: &mut Revoked) {
        let partitions: Vec<i32> = revoked.partitions().map(|key| key.partition.0).collect();
        self.note_given_up(&partitions);
    }

    async fn lost(&mut self, partitions: &[klamm_client::TopicPartition]) {
        let partitions: Vec<i32> = partitions.iter().map(|key| key.partition.0).collect();
        self.note_given_up(&partitions);
    }
}

const POLL: Duration = Duration::from_millis(500);
/// How often the assignment is checked. This does not affect the measured times.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// Connections opened at the same time, before the measurement starts.
const CONNECTS_MAX: usize = 16;

/// Where the listener of one member reports its assignments.
struct Told {
    member: MemberNumber,
    begin: Instant,
    ownership: Arc<Mutex<Ownership>>,
}

impl Told {
    fn note_assigned(&self, partitions: &[i32]) {
        let mut ownership = self.ownership.lock();
        ownership.assigned(self.member, partitions, self.begin.elapsed());
    }

    fn note_given_up(&self, partitions: &[i32]) {
        let mut ownership = self.ownership.lock();
        ownership.given_up(self.member, partitions, self.begin.elapsed());
    }
}

/// A running member; it leaves the group when signalled.
struct Member {
    leave: watch::Sender<()>,
    task: JoinHandle<anyhow::Result<()>>,
}

/// One run with connected clients, ready to be measured.
struct PreparedRun {
    args: Args,
    group: String,
    admin: Client,
    clients: Vec<Client>,
}

impl PreparedRun {
    /// Connects the members and waits until the group's coordinator answers.
    pub async fn new(common: &Common, args: &Args, group: &str) -> Result<PreparedRun, Failure> {
        let admin = connect(common).await?;
        let mut clients = Vec::new();
        while clients.len() < usize::from(args.members) {
            let count = CONNECTS_MAX.min(usize::from(args.members) - clients.len());
            clients.extend(try_join_all((0..count).map(|_| connect(common))).await?);
        }
        admin.admin().list_group_offsets(group).await?;
        Ok(PreparedRun {
            args: args.clone(),
            group: group.to_owned(),
            admin,
            clients,
        })
    }

    pub async fn measure(self) -> Result<Measured, Failure> {
        let partitions = usize::try_from(self.args.partitions).unwrap_or_default();
        let ownership = Arc::new(Mutex::new(Ownership::new(partitions, self.clients.len())));
        let begin = Instant::now();
        let mut members = Vec::new();
        for (number, client) in self.clients.iter().enumerate() {
            let told = Told {
                member: number,
                begin,
                ownership: Arc::clone(&ownership),
            };
            members.push(self.join(client, told)?);
        }
        let start = self.stable_since(&ownership, Duration::ZERO).await;
        let leaving = members.swap_remove(members.len() / 2);
        let told_to_leave = begin.elapsed();
        ownership.lock().leaves(self.clients.len() / 2);
        leaving.leave.send_replace(());
        let gone = leaving.task.await.context("stopping a member")?;
        gone.context("stopping a member")?;
        let leave = self.stable_since(&ownership, told_to_leave).await;
        let (doubled, spread) = {
            let ownership = ownership.lock();
            (ownership.doubled(), ownership.spread())
        };
        self.end(members).await?;
        Ok(Measured {
            start_seconds: start.map(|at| at.as_secs_f64()),
            leave_seconds: leave.map(|at| at.saturating_sub(told_to_leave).as_secs_f64()),
            doubled,
            spread,
        })
    }

    fn join(&self, client: &Client, told: Told) -> Result<Member, Failure> {
        let mut consumer = client.consumer(ConsumerConfig {
            offset_reset: OffsetReset::Latest,
            group: Some(self.args.group(&self.group)),
            ..ConsumerConfig::default()
        });
        consumer.on_rebalance(told);
        consumer.subscribe([self.args.topic.as_str()]).context("subscribing")?;
        let (leave, told_to_leave) = watch::channel(());
        Ok(Member {
            leave,
            task: tokio::spawn(take_part(consumer, told_to_leave)),
        })
    }

    /// Returns when the assignment last changed, once it is complete and has settled. `None` if that takes too long.
    async fn stable_since(&self, ownership: &Mutex<Ownership>, after: Duration) -> Option<Duration> {
        let began = Instant::now();
        let settle = self.args.settle_seconds.max(Duration::from_secs(1));
        let wait_max = self.args.patience_seconds;
        let mut quiet = (Duration::ZERO, Instant::now());
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            let (complete, last_news, owned) = {
                let ownership = ownership.lock();
                (ownership.is_complete(), ownership.last_news(), ownership.owned())
            };
            if quiet.0 != last_news {
                quiet = (last_news, Instant::now());
            }
            if complete && last_news > after && quiet.1.elapsed() > settle {
                return Some(last_news);
            }
            if began.elapsed() > wait_max {
                tracing::warn!(group = self.group, owned, "no stable assignment");
                return None;
            }
        }
    }

    /// All members leave. The group is deleted if the cluster already sees it as empty.
    async fn end(&self, members: Vec<Member>) -> Result<(), Failure> {
        for member in &members {
            member.leave.send_replace(());
        }
        for member in members {
            member
                .task
                .await
                .context("running a member")?
                .context("running a member")?;
        }
        if let Err(failure) = self.admin.admin().delete_group(&self.group).await {
            tracing::debug!(group = self.group, %failure, "the group was not deleted");
        }
        Ok(())
    }
}

async fn take_part(mut consumer: Consumer, mut told_to_leave: watch::Receiver<()>) -> anyhow::Result<()> {
    loop {
        tokio::select! {
            _ = told_to_leave.changed() => break,
            polled = consumer.poll(POLL) => drop(polled.context("reading the topic")?),
        }
    }
    // The topic is empty, so there is nothing to commit. A rebalance may refuse even that commit.
    if let Err(failure) = consumer.close_because("the benchmark stopped this member").await {
        tracing::debug!(%failure, "a member's final commit failed");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_middle_is_told_and_both_ends() {
        let told = spread([3.0, 1.0, 2.0].into_iter());
        let expected = Spread {
            min: 1.0,
            median: 2.0,
            max: 3.0,
        };
        assert_eq!(told, Some(expected));
        assert_eq!(spread(std::iter::empty()), None);
    }
}
