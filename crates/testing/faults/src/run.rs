//! One run of one fault: chooses the victims and the replicas, starts the load, carries out the steps, reads everything
//! back and returns the verdict.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use klamm_client::admin::Admin;
use klamm_client::{Client, ClientConfig};
use klamm_verify::{Load, OnTruncation, Run, Verdict};

use crate::ask::Asker;
use crate::diagnosis::may_demote;
use crate::fault::{FOURTH_BROKER, Fault, Loss, Shape, Step, Target};
use crate::ledger::Ledger;
use crate::loss::allowed;
use crate::record::{Counts, Seen, ms};
use crate::steps::{Done, Hit, Steps};
use crate::testbed::Testbed;
use crate::wait::{in_sync, steady};
use crate::workloads::Workloads;
use crate::{catch_up, why};

/// Acknowledgements of each partition before faults that damage closed segments, so that there are enough such
/// segments.
const STEADY_WITH_SEGMENTS: u64 = 1300;
const WARM_UP_PIECE: u64 = 100;
/// How often a member of the group leaves and rejoins.
const REJOIN: Duration = Duration::from_secs(2);
const TIMELINE_BEFORE: Duration = Duration::from_secs(2);
const TIMELINE_AFTER: Duration = Duration::from_secs(14);
const TIMELINE_STEP: Duration = Duration::from_millis(100);

/// Runs a fault once against a healthy cluster, and leaves it healthy.
///
/// # Errors
/// A step failed, or something did not happen in time: writes resuming, replicas getting back in sync, a request taking
/// effect. The cluster may then be in any state.
pub async fn run(fault: &Fault, testbed: &mut Testbed, round: usize) -> anyhow::Result<Seen> {
    let outcome = async {
        let earlier = demotions(testbed).await?;
        let seen = inject_and_check(fault, testbed, round).await?;
        for (_, broker, text) in demotions(testbed).await?.difference(&earlier) {
            let is_justified = seen.victims == [*broker] && may_demote(fault, round);
            ensure!(is_justified, "the fault is no reason for this demotion: {text}");
        }
        Ok(seen)
    };
    let outcome = outcome.await;
    outcome.map_err(|error| testbed.cluster.explain(error))
}

/// Empty for other systems, and for a cluster that was already running.
async fn demotions(testbed: &Testbed) -> anyhow::Result<BTreeSet<(u64, i32, String)>> {
    if !testbed.runs_own_klamm() {
        return Ok(BTreeSet::new());
    }
    why::demotions(&testbed.cluster.http(1)?).await
}

async fn inject_and_check(fault: &Fault, testbed: &mut Testbed, round: usize) -> anyhow::Result<Seen> {
    let topic = format!("{}-{round}-{:08x}", fault.name, rand::random::<u32>());
    let mut load = load(fault, testbed, &topic);
    let cast = cast(&load, fault.shape).await?;
    let controller = cast.controller;
    // If two brokers are slow within seconds, the controller blames neither, or the one that has just recovered.
    let turn = if may_demote(fault, 0) { 0 } else { round };
    let Plan { victims, assignments } = plan(fault.target, &cast, load.partitions, turn);
    load.assignments = assignments;
    let ledger = Arc::new(Ledger::new(load.partitions, fault.with_group));
    let mut run = Run::start(load, ledger.clone()).await.context("starting the load")?;
    let admin = run.client().admin();
    in_sync(&admin, &topic).await?;
    warm_up(fault, testbed, &run).await?;
    let after = testbed.steady.div_ceil(3);
    let mut workloads = Workloads::start(fault, &run).await?;
    let victims = coordinator(fault.target, &admin, &topic, &mut workloads)
        .await?
        .map_or(victims, |node| vec![node]);
    let healthy = fault.healthy(&cast.brokers, &victims);
    let fenced_before = fencings(testbed, &healthy).await;
    let asker = Asker::prepare(run.load(), fault.steps).await?;
    let steady_from = run.elapsed();
    let hit = Hit {
        brokers: cast.brokers,
        victims: victims.clone(),
    };
    let mut steps = Steps::new(testbed, &run, asker, hit, &mut workloads);
    steps.all(fault.steps).await?;
    let mut done = steps.finish(fault.loss).await?;
    let over = run.elapsed();
    steady(&run, after, "the cluster recovered, but writes did not continue").await?;
    let timeline = timeline(testbed, &run, &ledger, &done).await;
    let mut verdict = read_everything(&mut run, &ledger).await?;
    let partitions = ledger.partitions();
    let missing = allowed(fault.loss, &partitions, &done.causes)?;
    let unlike = |lost| anyhow!("the fault accounts for {missing} missing records, but {lost} were lost");
    verdict.forgive(missing).map_err(unlike)?;
    let mut figures = workloads.finish(&mut verdict).await?;
    let oldest = done.causes.oldest(&partitions);
    figures.extend(oldest.map(|age| ("oldest missing s".to_owned(), vec![age.as_secs_f64()])));
    figures.extend(second_gap(fault, &ledger, &done, run.load()));
    figures.append(&mut done.figures);
    if let Some((times, percent)) = done.catch_up {
        admin.delete_and_purge_topic(&catch_up::name(&topic)).await?;
        figures.extend(catch_up::held(&ledger, &times, percent)?);
    }
    let deleted = admin.delete_and_purge_topic(&topic).await;
    deleted.context("deleting the run's topic")?;
    hold_to(fault, &ledger, (steady_from, over), run.load())?;
    if fault.loses_victims() {
        testbed.cluster.start(&victims).await?;
    }
    let gaps: Vec<_> = done.gaps(&ledger);
    let fenced = fenced_before.zip(fencings(testbed, &healthy).await);
    Ok(Seen {
        victims,
        controller,
        write_gaps_ms: gaps.iter().filter_map(|gaps| gaps.write).map(ms).collect(),
        read_gaps_ms: gaps.iter().filter_map(|gaps| gaps.read).map(ms).collect(),
        metadata_gap_ms: done.metadata_gap.map(ms),
        counts: Counts::new(&verdict, missing),
        healthy_fenced: fenced.map(|(before, after)| after.difference(&before).count()),
        figures,
        timeline,
        examples: verdict.examples.iter().map(ToString::to_string).collect(),
    })
}

/// The longest write gap of any partition after a second node was hit.
fn second_gap(fault: &Fault, ledger: &Ledger, done: &Done, load: &Load) -> Option<(String, Vec<f64>)> {
    let hits_another = fault.steps.iter().any(|step| matches!(step, Step::Another(_)));
    let at = done.last_blow().filter(|_| hits_another)?;
    let gaps = (0..load.partitions).filter_map(|partition| ledger.gaps(partition, at, Duration::MAX).write);
    Some(("write gap after the second fault ms".to_owned(), vec![ms(gaps.max()?)]))
}

/// Waits for the acknowledgements that each partition needs before the fault.
async fn warm_up(fault: &Fault, testbed: &Testbed, run: &Run) -> anyhow::Result<()> {
    let needed = if fault.configs.iter().any(|(name, _)| *name == "segment.bytes") {
        testbed.steady.max(STEADY_WITH_SEGMENTS)
    } else {
        testbed.steady
    };
    // Each piece has its own timeout, because a low rate needs minutes to fill several segments.
    for done in (0..needed).step_by(WARM_UP_PIECE as usize) {
        steady(run, WARM_UP_PIECE.min(needed - done), "the load did not become steady").await?;
    }
    if testbed.records_timeline {
        tokio::time::sleep(TIMELINE_BEFORE).await;
    }
    Ok(())
}

/// Keeps the load running until the timeline is complete. Empty unless the testbed records one.
async fn timeline(testbed: &Testbed, run: &Run, ledger: &Ledger, done: &Done) -> Vec<u32> {
    let Some((at, partitions)) = done.first_blow().filter(|_| testbed.records_timeline) else {
        return Vec::new();
    };
    let period = at.saturating_sub(TIMELINE_BEFORE)..at + TIMELINE_AFTER;
    tokio::time::sleep((period.end + TIMELINE_STEP).saturating_sub(run.elapsed())).await;
    ledger.timeline(partitions, period, TIMELINE_STEP)
}

/// The victim, if the target is a coordinator. Coordinators exist only under load.
async fn coordinator(
    target: Target,
    admin: &Admin,
    topic: &str,
    workloads: &mut Workloads,
) -> anyhow::Result<Option<i32>> {
    let group = match target {
        Target::Coordinator => topic.to_owned(),
        Target::QueueCoordinator => workloads.queue()?.group(),
        Target::TransactionCoordinator => return workloads.transaction_coordinator(admin).await.map(Some),
        _ => return Ok(None),
    };
    let coordinator = admin.group_coordinator(&group).await;
    Ok(Some(coordinator.context("the group's coordinator")?.0))
}

/// `None` if there is no such broker, or if the system does not tell its history.
async fn fencings(testbed: &Testbed, brokers: &[i32]) -> Option<BTreeSet<(u64, i32)>> {
    let http = testbed.cluster.http(*brokers.first()?).ok()?;
    why::fencings(&http, brokers).await.ok()
}

fn load(fault: &Fault, testbed: &Testbed, topic: &str) -> Load {
    let setting = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    let two = ("min.insync.replicas", "2");
    let usual = Load::new(testbed.cluster.bootstrap(), topic);
    Load {
        security: testbed.security.clone(),
        configs: fault.configs.iter().chain([&two]).map(setting).collect(),
        on_truncation: match fault.loss {
            Loss::Nothing => OnTruncation::ReadOn,
            Loss::BeyondChosen | Loss::Newest(_) => OnTruncation::Tell,
        },
        group_members: if fault.with_group { 3 } else { 0 },
        rejoin_interval: fault.with_group.then_some(REJOIN),
        records_per_second: fault.load.unwrap_or(usual.records_per_second),
        ..usual
    }
}

/// Determines the active controller and the brokers.
async fn cast(load: &Load, shape: Shape) -> anyhow::Result<Cast> {
    let client = Client::connect_with(ClientConfig::new(&load.bootstrap), load.security.clone()).await?;
    let admin: Admin = client.admin();
    let quorum = admin.describe_quorum().await?;
    let controller = quorum.leader.context("there is no active controller")?.0;
    let cluster = admin.describe_cluster().await?;
    let alive = cluster.brokers.iter().filter(|broker| !broker.fenced);
    let mut brokers: Vec<i32> = alive.map(|broker| broker.id.0).collect();
    brokers.sort_unstable();
    ensure!(
        brokers.len() >= 3,
        "the faults need three brokers, but found {}",
        brokers.len()
    );
    Ok(Cast {
        brokers,
        controller,
        shape,
    })
}

async fn read_everything(run: &mut Run, ledger: &Ledger) -> anyhow::Result<Verdict> {
    run.stop_producing().await?;
    if let Some(unread) = run.read_to_end().await?.pop() {
        return Err(anyhow::Error::new(unread).context("reading everything back"));
    }
    Ok(ledger.finish())
}

/// Checks what a fault promises besides the verdict and the gaps.
fn hold_to(fault: &Fault, ledger: &Ledger, (from, to): (Duration, Duration), load: &Load) -> anyhow::Result<()> {
    if fault.without_failures {
        let failures = ledger.failures();
        ensure!(failures == 0, "{failures} produces failed");
    }
    if let Some(percent) = fault.throughput_min {
        let usual = f64::from(load.records_per_second) * (to - from).as_secs_f64();
        let share = ledger.acknowledged_between(from, to) as f64 / usual * 100.0;
        ensure!(
            share >= f64::from(percent),
            "throughput fell to {share:.0} % of the baseline"
        );
    }
    Ok(())
}

/// The nodes of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Cast {
    /// Sorted by id; at least three.
    brokers: Vec<i32>,
    /// The active controller. It is one of the brokers unless the shape is [`Shape::Apart`].
    controller: i32,
    shape: Shape,
}

/// The victims and replicas of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Plan {
    /// Hit together or one after the other. Empty if they can only be determined under load.
    victims: Vec<i32>,
    /// The replicas of each partition, the leader first.
    assignments: Vec<Vec<i32>>,
}

/// Plans a run. `round` varies the victims where there is a choice.
fn plan(target: Target, cast: &Cast, partitions: i32, round: usize) -> Plan {
    let (mut brokers, controller) = (cast.brokers.clone(), cast.controller);
    if cast.shape == Shape::FourBrokers && target != Target::FourthBroker {
        brokers.retain(|&node| node != FOURTH_BROKER);
    }
    let others: Vec<i32> = brokers.iter().copied().filter(|&node| node != controller).collect();
    let other = |turn: usize| others[(round + turn) % others.len()];
    let without = |away: i32| brokers.iter().copied().filter(|&node| node != away).collect();
    let (victims, leaders): (Vec<i32>, Vec<i32>) = match target {
        Target::Leader => (vec![other(0)], brokers.clone()),
        Target::Follower => (vec![other(0)], without(other(0))),
        Target::Controller => (vec![controller], without(controller)),
        Target::LeaderAndController => (vec![controller], brokers.clone()),
        Target::Coordinator | Target::TransactionCoordinator | Target::QueueCoordinator => {
            (Vec::new(), brokers.clone())
        }
        Target::TwoNodes => (vec![other(0), other(1)], brokers.clone()),
        Target::EmptyBroker | Target::FourthBroker => (vec![FOURTH_BROKER], brokers.clone()),
        Target::AllNodes => (brokers.clone(), brokers.clone()),
    };
    let assignments = (0..usize::try_from(partitions).unwrap_or(0)).map(|partition| {
        let leader = leaders[partition % leaders.len()];
        let mut rest: Vec<i32> = without(leader);
        if target == Target::FourthBroker {
            rest.rotate_left(partition % 3);
        }
        std::iter::once(leader).chain(rest).take(3).collect()
    });
    Plan {
        victims,
        assignments: assignments.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaders(plan: &Plan) -> Vec<i32> {
        let mut leaders: Vec<_> = plan.assignments.iter().map(|replicas| replicas[0]).collect();
        leaders.sort_unstable();
        leaders.dedup();
        leaders
    }

    #[test]
    fn the_cast_fits_the_target() {
        let there = |controller, shape| Cast {
            brokers: vec![1, 2, 3],
            controller,
            shape,
        };
        let combined = there(2, Shape::Combined);
        for (target, victims, leading) in [
            (Target::Leader, vec![1], vec![1, 2, 3]),
            (Target::Follower, vec![1], vec![2, 3]),
            (Target::Controller, vec![2], vec![1, 3]),
            (Target::LeaderAndController, vec![2], vec![1, 2, 3]),
            (Target::Coordinator, vec![], vec![1, 2, 3]),
            (Target::TwoNodes, vec![1, 3], vec![1, 2, 3]),
            (Target::AllNodes, vec![1, 2, 3], vec![1, 2, 3]),
        ] {
            let plan = plan(target, &combined, 6, 0);
            assert_eq!((&plan.victims, leaders(&plan)), (&victims, leading), "{target:?}");
            assert!(plan.assignments.iter().all(|replicas| replicas.len() == 3));
        }
        let apart = plan(Target::Controller, &there(102, Shape::Apart), 6, 0);
        assert_eq!((apart.victims.as_slice(), leaders(&apart)), (&[102][..], vec![1, 2, 3]));
    }
}
