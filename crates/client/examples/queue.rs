//! Runs jobs from a queue, eight at a time. Start several copies to share the work, even on a single partition.
//!
//! ```text
//! cargo run --example queue -- 127.0.0.1:9092 jobs workers
//! ```
//!
//! A job is a number of seconds to sleep, and any other record is rejected. A new group starts at the end of the topic,
//! so produce the jobs after starting the example. Ctrl-C releases the unfinished jobs to the other copies.

use std::pin::pin;
use std::time::Duration;

use anyhow::bail;
use klamm_client::{AcknowledgeError, Client, QueueDelivery};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const JOBS_MAX: usize = 8;

async fn run_job(mut delivery: QueueDelivery) -> Result<(), AcknowledgeError> {
    let value = String::from_utf8_lossy(delivery.record().value.as_deref().unwrap_or_default());
    let Ok(seconds) = value.trim().parse() else {
        return delivery.reject().await;
    };
    let mut work = pin!(sleep(Duration::from_secs(seconds)));
    while timeout(delivery.lock_remaining() / 2, &mut work).await.is_err() {
        // If the lock is lost, another worker gets the job.
        delivery.renew().await?;
    }
    println!("slept {seconds} s in attempt {}", delivery.delivery_count());
    delivery.accept().await
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, topic, group] = arguments.as_slice() else {
        bail!("usage: queue BOOTSTRAP TOPIC GROUP");
    };
    let client = Client::builder(bootstrap).connect().await?;
    // The jobs are slow, so leave waiting records to other workers.
    let mut queue = client.queue_consumer_builder(group).prefetch_records_max(1).build();
    queue.subscribe([topic.as_str()])?;
    let (mut jobs, mut stop) = (JoinSet::new(), pin!(tokio::signal::ctrl_c()));
    loop {
        tokio::select! {
            _ = &mut stop => break,
            received = queue.recv(), if jobs.len() < JOBS_MAX => match received {
                Ok(delivery) => drop(jobs.spawn(run_job(delivery))),
                Err(error) if error.is_retriable() => eprintln!("no jobs for now: {error}"),
                Err(error) => return Err(error.into()),
            },
            Some(finished) = jobs.join_next() => if let Err(error) = finished? {
                eprintln!("a job may run again: {error}");
            },
        }
    }
    jobs.shutdown().await;
    Ok(queue.close().await?)
}
