//! The share group that consumes the load's topic, and a consumer in its own process that is killed while it holds records.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use klamm_client::{Client, ClientConfig, QueueConfig};
use klamm_verify::{Load, QueueMonitor, QueueRun, Verdict};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use crate::record::ms;

/// Longer than Kafka's heartbeat interval, so that every member has its final assignment.
const REBALANCE: Duration = Duration::from_secs(6);
/// How long deliveries may take to start or to resume.
const BACK_MAX: Duration = Duration::from_secs(90);
const LOOK_INTERVAL: Duration = Duration::from_millis(2);

pub struct Queue {
    run: QueueRun,
    figures: BTreeMap<String, Vec<f64>>,
}

impl Queue {
    /// Starts the consumers, and waits until deliveries are steady.
    pub async fn start(load: &Load, consumers: u32) -> anyhow::Result<Queue> {
        let run = QueueRun::start(load.clone(), consumers)
            .await
            .context("starting the queue")?;
        let queue = Queue {
            run,
            figures: BTreeMap::new(),
        };
        queue.deliveries_back().await?;
        sleep(REBALANCE).await;
        queue.deliveries_back().await?;
        queue.run.measure_gaps();
        Ok(queue)
    }

    pub fn group(&self) -> String {
        self.run.group()
    }

    /// Waits until every partition has delivered a new record.
    pub async fn deliveries_back(&self) -> anyhow::Result<()> {
        let since = Some(self.run.elapsed());
        self.wait_for("deliveries in every partition", |monitor| {
            monitor.deliveries.all_at() > since
        })
        .await
    }

    async fn wait_for(&self, what: &str, holds: impl Fn(&QueueMonitor) -> bool) -> anyhow::Result<()> {
        let deadline = Instant::now() + BACK_MAX;
        while !holds(&self.run.monitor()) {
            if let Some(failure) = self.run.monitor().failure.clone()
                && !failure.is_retriable()
            {
                return Err(failure).with_context(|| format!("waiting for {what}"));
            }
            ensure!(
                Instant::now() < deadline,
                "timed out after {BACK_MAX:?} waiting for {what}"
            );
            sleep(LOOK_INTERVAL).await;
        }
        Ok(())
    }

    /// Adds a consumer, kills it while it holds a record, and waits until another consumer has finished that record.
    pub async fn kill_consumer(&mut self, bootstrap: &str, topic: &str) -> anyhow::Result<()> {
        let mut command = Command::new(std::env::current_exe().context("finding this program")?);
        command.args(["holder", bootstrap, topic, &self.group()]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().context("starting a consumer")?;
        let mut lines = BufReader::new(child.stdout.take().context("the consumer's output")?).lines();
        let line = timeout(BACK_MAX, lines.next_line())
            .await
            .context("the consumer got no record")??;
        let (partition, offset) = serde_json::from_str(&line.context("the consumer has exited")?)?;
        let is_finished = |monitor: &QueueMonitor| monitor.judge.is_finished(partition, offset);
        sleep(REBALANCE).await;
        ensure!(
            !is_finished(&self.run.monitor()),
            "offset {offset} of partition {partition} had a second holder"
        );
        self.run.measure_gaps();
        let killed = Instant::now();
        child.kill().await.context("killing the consumer")?;
        self.wait_for("the killed consumer's record", is_finished).await?;
        self.figures
            .insert("held record finished after ms".to_owned(), vec![ms(killed.elapsed())]);
        Ok(())
    }

    /// Drains the queue, adds the anomalies to the verdict, and returns the measurements.
    pub async fn finish(mut self, verdict: &mut Verdict) -> anyhow::Result<BTreeMap<String, Vec<f64>>> {
        self.run.finish().await.context("draining the queue")?;
        // A group that still has a killed member is removed with the nodes.
        self.run.clean_up().await;
        let monitor = self.run.monitor();
        verdict.add(monitor.judge.findings());
        let totals = monitor.judge.totals();
        for (name, value) in [
            ("delivery gap ms", ms(monitor.deliveries.longest(Duration::ZERO))),
            ("unconfirmed", (totals.refused + totals.unknown) as f64),
        ] {
            self.figures.insert(name.to_owned(), vec![value]);
        }
        Ok(self.figures)
    }
}

/// The arguments of the child.
#[derive(clap::Args)]
pub struct HolderArgs {
    bootstrap: String,
    topic: String,
    group: String,
}

/// Takes a record, prints its partition and offset, and holds it until standard input is closed.
pub async fn run_holder(args: HolderArgs) -> anyhow::Result<()> {
    let hold = async {
        let client = Client::connect(ClientConfig::new(args.bootstrap)).await?;
        let mut queue = client.queue_consumer([args.topic], QueueConfig::new(args.group))?;
        let delivery = queue.receive().await?;
        writeln!(
            std::io::stdout(),
            "[{}, {}]",
            delivery.record().partition,
            delivery.record().offset
        )?;
        std::future::pending().await
    };
    let mut input = tokio::io::stdin();
    tokio::select! {
        failed = hold => failed,
        _ = input.read_u8() => Ok(()),
    }
}
