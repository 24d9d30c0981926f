//! Processes orders, tries those that fail again, and writes what keeps failing to the topic `TOPIC-dlt`.
//!
//! ```text
//! cargo run --example dead_letters -- 127.0.0.1:9092 orders billing
//! ```
//!
//! An order is a line such as `7 apples`. One that is not can never be processed, and becomes a dead letter at once. A
//! file named `closed` in the working directory makes all others fail for as long as it exists: they are tried again
//! for 15 seconds. `klamm deadletter list orders-dlt` shows the dead letters, and `klamm deadletter replay` sends them
//! to `orders` again.

use anyhow::bail;
use klamm_client::{Client, ConsumerRecord, Failure, OffsetReset, RetryConfig};

#[derive(Debug, thiserror::Error)]
#[error("the shop is closed")]
struct Closed;

async fn process(record: ConsumerRecord) -> Result<(), Failure> {
    let order = str::from_utf8(record.value.as_deref().unwrap_or_default()).map_err(Failure::permanent)?;
    let Some((count, goods)) = order.trim().split_once(' ') else {
        return Err(Failure::permanent("an order is a number and a name"));
    };
    let count: u32 = count.parse().map_err(Failure::permanent)?;
    if tokio::fs::try_exists("closed").await? {
        return Err(Closed.into());
    }
    println!(
        "{}-{} at {}: {count} × {goods}",
        record.topic, record.partition, record.offset
    );
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, topic, group] = arguments.as_slice() else {
        bail!("usage: dead_letters BOOTSTRAP TOPIC GROUP");
    };
    let client = Client::builder(bootstrap).connect().await?;
    let builder = client
        .consumer_builder()
        .group(group)
        .offset_reset(OffsetReset::Earliest);
    let consumer = builder.build_retrying([topic.as_str()], RetryConfig::default()).await?;
    let stop = async { tokio::signal::ctrl_c().await.unwrap_or_default() };
    consumer.run(stop, process).await?;
    Ok(())
}
