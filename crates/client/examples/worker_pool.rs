//! A pool of workers: several members of a group share the partitions of a topic. Start it in several terminals and
//! stop one: the others take over its partitions, from its last commit on.
//!
//! ```text
//! cargo run --example worker_pool -- 127.0.0.1:9092 orders billing 3 [classic|consumer]
//! ```
//!
//! Each worker marks a record as done after processing it. So each record is processed at least once, and again if
//! the worker dies before its next commit. Ctrl-C leaves the group cleanly.

use std::time::Duration;

use anyhow::{Context, bail};
use klamm_client::{
    Assigned, Client, ConsumerBuilder, GroupProtocol, OffsetReset, RebalanceListener, Revoked, TopicPartition,
};
use tokio::sync::watch;

/// Prints changes of the assignment.
struct Report {
    worker: usize,
}

impl RebalanceListener for Report {
    async fn assigned(&mut self, assigned: &mut Assigned) {
        println!(
            "worker {}: {} more partitions assigned",
            self.worker,
            assigned.partitions().len()
        );
    }

    async fn revoked(&mut self, revoked: &mut Revoked) {
        println!(
            "worker {}: releases {} partitions",
            self.worker,
            revoked.partitions().count()
        );
    }

    async fn lost(&mut self, partitions: &[TopicPartition]) {
        println!("worker {}: lost {} partitions", self.worker, partitions.len());
    }
}

async fn work(
    builder: ConsumerBuilder,
    topic: String,
    worker: usize,
    mut stop: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let (mut consumer, tracker) = builder.build_tracked();
    consumer.on_rebalance(Report { worker });
    consumer.subscribe([topic])?;
    loop {
        let polled = tokio::select! {
            _ = stop.wait_for(|stop| *stop) => break,
            polled = consumer.poll(Duration::from_secs(1)) => polled,
        };
        for record in polled? {
            println!(
                "worker {worker}: {}-{} at {}",
                record.topic, record.partition, record.offset
            );
            tracker.mark_done(&record);
        }
    }
    consumer.close().await?;
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, topic, group, workers, rest @ ..] = arguments.as_slice() else {
        bail!("usage: worker_pool BOOTSTRAP TOPIC GROUP WORKERS [classic|consumer]");
    };
    let group_protocol = match rest.first().map(String::as_str) {
        None | Some("classic") => GroupProtocol::Classic,
        Some("consumer") => GroupProtocol::Consumer,
        Some(other) => bail!("unknown group protocol: {other}"),
    };
    let client = Client::builder(bootstrap).connect().await?;
    let builder = client
        .consumer_builder()
        .group(group)
        .group_protocol(group_protocol)
        .offset_reset(OffsetReset::Earliest);
    let (tell, stop) = watch::channel(false);
    let count: usize = workers.parse().context("invalid number of workers")?;
    let work = |worker| tokio::spawn(work(builder.clone(), topic.clone(), worker, stop.clone()));
    let workers: Vec<_> = (0..count).map(work).collect();
    tokio::signal::ctrl_c().await?;
    tell.send_replace(true);
    for worker in workers {
        worker.await??;
    }
    Ok(())
}
