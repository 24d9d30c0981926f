//! Waits, with a time limit, until writes flow or the cluster has recovered.

use std::future::Future;
use std::time::Duration;

use anyhow::{Context, ensure};
use klamm_client::admin::{Admin, BrokerHealth, QuorumDescription, QuorumReplica, Symptom, TopicDescription};
use klamm_types::NodeId;
use klamm_verify::Run;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::scene::{POLL_INTERVAL, eventually};

/// How long a partition may go without new acknowledgements before the run fails.
const BACK_MAX: Duration = Duration::from_secs(40);
/// How long the replicas may take to get back in sync, or the victims to leave the ISR.
const HEALED_MAX: Duration = Duration::from_secs(60);
/// Timeout of a single query: a paused broker never answers.
pub const LOOK_MAX: Duration = Duration::from_secs(2);
pub const LOOK_INTERVAL: Duration = Duration::from_millis(25);

/// Waits until every partition has acknowledged `more` further writes.
pub async fn steady(run: &Run, more: u64, otherwise: &'static str) -> anyhow::Result<()> {
    let since = run.progress().counts();
    if timeout(BACK_MAX, run.progress().wait_for_more(&since, more))
        .await
        .is_ok()
    {
        return Ok(());
    }
    let now = run.progress().counts();
    let stuck: Vec<_> = (0..)
        .zip(now.iter().zip(&since))
        .filter(|(_, (now, since))| **now < **since + more)
        .collect();
    anyhow::bail!(
        "{otherwise} within {BACK_MAX:?}; stuck partitions as (number, (acknowledged now, before)): {stuck:?}"
    );
}

/// Waits until all replicas of all partitions are in sync and every voter has caught up, so that the next fault hits a
/// healthy cluster.
pub async fn in_sync(admin: &Admin, topic: &str) -> anyhow::Result<()> {
    without_probation(admin, recovered(admin, topic)).await?;
    // A broker that has lost only its leaderships is in sync.
    eventually(|| undemote(admin)).await.context("ending demotions")
}

/// Ends automatic demotions during a wait for a broker's recovery, because their probation would take a minute.
pub async fn without_probation<T>(admin: &Admin, recovery: impl Future<Output = T>) -> T {
    let keep_undemoting = async {
        loop {
            sleep(POLL_INTERVAL).await;
            // The next round tries again.
            let _ = undemote(admin).await;
        }
    };
    tokio::select! {
        outcome = recovery => outcome,
        never = keep_undemoting => never,
    }
}

/// Ends the controller's demotions of brokers that have recovered. Fails while a broker is still slow.
async fn undemote(admin: &Admin) -> anyhow::Result<()> {
    let mut brokers = timeout(LOOK_MAX, admin.describe_broker_health()).await??;
    brokers.retain(|health| health.demoted_by_controller.is_some() && health.demoted_by_operator.is_none());
    for health in brokers {
        ensure!(!is_still_slow(&health), "a broker is still slow: {health:?}");
        timeout(LOOK_MAX, admin.undemote_broker(health.broker)).await??;
    }
    Ok(())
}

/// A broker counts as flapping long after its last timeout.
fn is_still_slow(health: &BrokerHealth) -> bool {
    health.is_slow && health.symptom != Some(Symptom::Flapping)
}

/// Waits until the controller has demoted a broker.
pub async fn demoted(admin: &Admin, broker: i32) -> anyhow::Result<()> {
    eventually(|| async {
        let all = timeout(LOOK_MAX, admin.describe_broker_health()).await??;
        let is_demoted = |one: &BrokerHealth| one.broker == NodeId(broker) && one.demoted_by_controller.is_some();
        ensure!(all.iter().any(is_demoted), "node {broker} is not demoted: {all:?}");
        Ok(())
    })
    .await
}

async fn recovered(admin: &Admin, topic: &str) -> anyhow::Result<()> {
    let is_whole = |topic: &TopicDescription| {
        let mut partitions = topic.partitions.iter();
        partitions.all(|one| one.isr.len() == one.replicas.len() && one.leader.is_some())
    };
    seen(admin, topic, "the replicas were not in sync", is_whole).await?;
    let last = Mutex::new(String::new());
    let looking = until(LOOK_INTERVAL, || async {
        let quorum = timeout(LOOK_MAX, admin.describe_quorum()).await;
        let so = matches!(&quorum, Ok(Ok(quorum)) if votes(quorum));
        if !so {
            *last.lock() = format!("{quorum:?}");
        }
        so
    });
    let outcome = timeout(HEALED_MAX, looking).await;
    let last = last.into_inner();
    outcome.with_context(|| format!("the quorum did not recover within {HEALED_MAX:?}: {last}"))
}

/// Whether every voter holds everything committed. One that has lost its store either lags until it is replaced, or is
/// listed as an observer as well.
fn votes(quorum: &QuorumDescription) -> bool {
    let keeps_up = |voter: &QuorumReplica| {
        let is_observer = quorum.observers.iter().any(|other| other.node == voter.node);
        voter.log_end_offset >= quorum.high_watermark && !is_observer
    };
    quorum.leader.is_some() && quorum.voters.len() >= 3 && quorum.voters.iter().all(keeps_up)
}

/// Waits until the description of a topic passes `looks_so`.
pub async fn seen(
    admin: &Admin,
    topic: &str,
    otherwise: &str,
    looks_so: impl Fn(&TopicDescription) -> bool,
) -> anyhow::Result<()> {
    let last = Mutex::new(String::new());
    let looking = until(LOOK_INTERVAL, || async {
        let described = timeout(LOOK_MAX, admin.describe_topic(topic)).await;
        let so = matches!(&described, Ok(Ok(topic)) if looks_so(topic));
        if !so {
            *last.lock() = format!("{described:?}");
        }
        so
    });
    let (begin, outcome) = (Instant::now(), timeout(HEALED_MAX, looking).await);
    let last = last.into_inner();
    outcome.with_context(|| format!("{otherwise}, after {:?}: {last}", begin.elapsed()))
}

async fn until<F: Future<Output = bool>>(pause: Duration, look: impl Fn() -> F) {
    while !look().await {
        sleep(pause).await;
    }
}
