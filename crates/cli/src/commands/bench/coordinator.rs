//! Measures how long groups have no coordinator after its broker is killed, and whether their committed offsets
//! survive.
//!
//! Every group commits an offset for every partition. While groups commit again, a command given by the user kills the
//! broker that coordinates most of them. All groups of that broker then fetch their offsets and commit again, with as
//! many retries as needed. Times count from just before the command starts. At the end the offsets of all groups are
//! compared with the acknowledged commits.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_client::admin::{Admin, NewTopic};
use klamm_client::{ErrorCode, NodeId};
use klamm_types::counted;
use klamm_verify::bench::Latency;
use klamm_verify::bench::offsets::{Group, Outage, Wrong};
use serde::Serialize;
use tokio::sync::watch;

use crate::commands::connect;
use crate::failure::Failure;
use crate::{Common, output};

/// Concurrent requests before and after the kill.
const CONCURRENCY: usize = 32;
/// The broker is killed once one in this many of its groups has committed again.
const KILL_AFTER: usize = 10;

#[derive(Clone, clap::Args)]
pub struct Args {
    /// The number of consumer groups.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    groups: u32,
    /// Offsets that each group commits: one per partition of the topic, which is created if it does not exist.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(i32).range(1..=10_000))]
    partitions: i32,
    /// The topic whose offsets are committed.
    #[arg(long, default_value = "klamm-bench-offsets")]
    topic: String,
    /// The topic's replication factor.
    #[arg(long, default_value_t = 3)]
    replication_factor: i16,
    /// A shell command that kills the broker with the id $NODE.
    #[arg(long, value_name = "COMMAND")]
    kill: String,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Report {
    pub what: &'static str,
    pub groups: usize,
    pub offsets: usize,
    /// Until every offset was committed for the first time.
    pub first_commits_seconds: f64,
    pub killed: i32,
    /// Groups that the killed broker coordinated.
    pub concerned: usize,
    /// For each affected group, from the kill until all its offsets were fetched.
    pub fetched_ms: Latency,
    /// For each affected group, from the kill until a commit of all its offsets was acknowledged.
    pub committed_ms: Latency,
    /// Over all groups, right after the failover and at the end.
    pub wrong: Wrong,
}

pub(super) async fn run(common: &Common, args: &Args) -> Result<ExitCode, Failure> {
    let client = connect(common).await?;
    let admin = client.admin();
    create_topic(&admin, args).await?;
    let groups = Group::many(args.groups, &args.topic, args.partitions);
    let began = Instant::now();
    each(&groups, |group| {
        let admin = admin.clone();
        async move { group.commit(&admin).await }
    })
    .await?;
    let first_commits_seconds = began.elapsed().as_secs_f64();
    let (killed, concerned) = largest_share(&admin, &groups).await?;
    let (outages, mut wrong) = fail_over(&admin, &concerned, || kill(args.kill.clone(), killed)).await?;
    for found in each(&groups, |group| {
        let admin = admin.clone();
        async move { group.look(&admin).await }
    })
    .await?
    {
        wrong.add(found);
    }
    let times = |of: fn(&Outage) -> u32| Latency::of(outages.iter().map(of).collect());
    let report = Report {
        what: "coordinator",
        groups: groups.len(),
        offsets: groups.len() * usize::try_from(args.partitions).unwrap_or_default(),
        first_commits_seconds,
        killed: killed.0,
        concerned: concerned.len(),
        fetched_ms: times(|outage| outage.fetched_us).context("no group was affected")?,
        committed_ms: times(|outage| outage.committed_us).context("no group was affected")?,
        wrong,
    };
    output::print(common.output, &report, to_text)?;
    Ok(if wrong.is_nothing() {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(Failure::CHECK)
    })
}

async fn create_topic(admin: &Admin, args: &Args) -> Result<(), Failure> {
    let topic = NewTopic::new(&args.topic)
        .partitions(args.partitions)
        .replication_factor(args.replication_factor);
    match admin.create_topic(topic).await {
        Err(failure) if failure.code() != Some(ErrorCode::TopicAlreadyExists) => Err(failure.into()),
        _ => Ok(()),
    }
}

/// Runs an action for every group, several at a time.
async fn each<T, F>(groups: &[Arc<Group>], act: impl Fn(Arc<Group>) -> F) -> Result<Vec<T>, Failure>
where
    F: Future<Output = anyhow::Result<T>>,
{
    let all = stream::iter(groups.iter().map(|group| act(Arc::clone(group))));
    Ok(all.buffer_unordered(CONCURRENCY).try_collect().await?)
}

/// Returns the broker that coordinates most of the groups, and those groups.
async fn largest_share(admin: &Admin, groups: &[Arc<Group>]) -> Result<(NodeId, Vec<Arc<Group>>), Failure> {
    let found = each(groups, |group| {
        let admin = admin.clone();
        async move { Ok((admin.group_coordinator(group.name()).await?, group)) }
    })
    .await?;
    let mut shares: BTreeMap<NodeId, Vec<Arc<Group>>> = BTreeMap::new();
    for (node, group) in found {
        shares.entry(node).or_default().push(group);
    }
    let largest = shares.into_iter().max_by_key(|(_, share)| share.len());
    Ok(largest.context("there are no groups")?)
}

/// Groups commit in turn until the broker is killed; then all of them recover.
async fn fail_over<F>(
    admin: &Admin,
    concerned: &[Arc<Group>],
    kill: impl FnOnce() -> F,
) -> Result<(Vec<Outage>, Wrong), Failure>
where
    F: Future<Output = anyhow::Result<()>>,
{
    let (progress, mut seen) = watch::channel(0);
    let busy = tokio::spawn(commit_in_turn(admin.clone(), concerned.to_vec(), progress));
    let enough = concerned.len().div_ceil(KILL_AFTER);
    seen.wait_for(|committed| *committed >= enough)
        .await
        .context("committing before the kill")?;
    let began = Instant::now();
    kill().await?;
    // Closes the progress channel, which ends the commits after the current group.
    drop(seen);
    let back = concerned.iter().map(|group| {
        let (admin, group) = (admin.clone(), Arc::clone(group));
        tokio::spawn(async move { group.come_back(&admin, began).await })
    });
    let (mut outages, mut wrong) = (Vec::new(), Wrong::default());
    for task in back.collect::<Vec<_>>() {
        let (outage, found) = task.await.context("running a group")??;
        outages.push(outage);
        wrong.add(found);
    }
    busy.await.context("committing before the kill")??;
    Ok((outages, wrong))
}

/// Commits for one group after another until the progress channel is closed.
async fn commit_in_turn(admin: Admin, groups: Vec<Arc<Group>>, progress: watch::Sender<usize>) -> anyhow::Result<()> {
    for group in groups.iter().cycle() {
        if progress.is_closed() {
            break;
        }
        group.commit(&admin).await?;
        progress.send_modify(|committed| *committed += 1);
    }
    Ok(())
}

async fn kill(command: String, node: NodeId) -> anyhow::Result<()> {
    let status = tokio::process::Command::new("sh")
        .args(["-c", &command])
        .env("NODE", node.0.to_string())
        // Standard output is for the report.
        .stdout(std::io::stderr())
        .status()
        .await
        .context("running the kill command")?;
    ensure!(status.success(), "the kill command failed with {status}");
    Ok(())
}

fn to_text(report: &Report) -> String {
    format!(
        "{}, {}, first committed in {:.1} s; killed node {}, the coordinator of {}\n\
         fetched again:   {}\ncommitted again: {}\nlost {}, stale {}, never committed {}",
        counted(report.groups, "group"),
        counted(report.offsets, "offset"),
        report.first_commits_seconds,
        report.killed,
        counted(report.concerned, "group"),
        report.fetched_ms,
        report.committed_ms,
        report.wrong.lost,
        report.wrong.older,
        report.wrong.foreign
    )
}
