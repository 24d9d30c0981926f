//! Replays a topic: reads it from a given time up to its current end, without affecting any consumer group.
//!
//! ```text
//! cargo run --example replay -- 127.0.0.1:9092 orders 1700000000000
//! ```
//!
//! It uses no group and commits nothing. To reset a group's offsets instead, stop its members and call
//! `Admin::alter_group_offsets` with offsets from `Admin::list_offset`.

use std::time::Duration;

use anyhow::{Context, bail};
use klamm_client::{Client, Start, Timestamp};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, topic, since] = arguments.as_slice() else {
        bail!("usage: replay BOOTSTRAP TOPIC MILLISECONDS_SINCE_1970");
    };
    let since = Timestamp(since.parse().context("invalid timestamp")?);
    let client = Client::builder(bootstrap).connect().await?;
    let mut consumer = client.consumer_builder().build();
    consumer.assign_topic(topic, Start::Timestamp(since)).await?;
    let ends = consumer.end_offsets().await?;
    let mut count = 0;
    while !consumer.has_reached(&ends) {
        for record in consumer.poll(Duration::from_millis(500)).await? {
            count += 1;
            println!(
                "{}-{} at {}: {:?}",
                record.topic, record.partition, record.offset, record.value
            );
        }
    }
    println!("{count} records since {since}");
    Ok(())
}
