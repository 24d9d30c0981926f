//! The loops of the README, word for word. `turmoil` runs them.

use std::error::Error;

use klamm_client::{Client, ConsumerRecord, OffsetReset, QueueConfig};

pub async fn consume(client: &Client, topic: &str, bill: impl Fn(ConsumerRecord)) -> Result<(), Box<dyn Error>> {
    // Without a committed offset or `offset_reset`, `poll` returns an error.
    let builder = client.consumer_builder().offset_reset(OffsetReset::Earliest);
    let mut consumer = builder.group(format!("{topic}-billing")).build();
    consumer.subscribe([topic])?;
    loop {
        // The consumer commits the earlier records every five seconds, and before a rebalance takes a partition away.
        match consumer.recv().await {
            Ok(record) => bill(record),
            Err(error) if error.is_retriable() => println!("no records for now: {error}"),
            Err(error) => return Err(error.into()),
        }
    }
}

pub async fn work(client: &Client, topic: &str, run: impl Fn(&ConsumerRecord)) -> Result<(), Box<dyn Error>> {
    let mut queue = client.queue_consumer([topic], QueueConfig::new(format!("{topic}-workers")))?;
    loop {
        let delivery = match queue.receive().await {
            Err(error) if error.is_retriable() => continue,
            received => received?,
        };
        run(delivery.record());
        if let Err(error) = delivery.accept().await {
            println!("the job may come again: {error}");
        }
    }
}

#[test]
fn the_readme_shows_these_loops() {
    for function in include_str!("readme.rs").split("\npub ").skip(1) {
        let (function, _) = function.split_once("\n}\n").unwrap();
        assert!(include_str!("../../README.md").contains(function), "{function}");
    }
}
