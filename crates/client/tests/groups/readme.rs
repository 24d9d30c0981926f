//! The loops of the README, word for word. `turmoil` runs them.

use std::error::Error;

use klamm_client::{Client, ConsumerRecord, OffsetReset};

pub async fn consume(client: &Client, topic: &str, bill: impl Fn(&ConsumerRecord)) -> Result<(), Box<dyn Error>> {
    let builder = client.consumer_builder().offset_reset(OffsetReset::Earliest);
    let (mut consumer, tracker) = builder.group(format!("{topic}-billing")).build_tracked();
    consumer.subscribe([topic])?;
    loop {
        let record = match consumer.recv().await {
            Err(error) if error.is_retriable() => continue,
            received => received?,
        };
        bill(&record);
        tracker.mark_done(&record);
    }
}

pub async fn work(client: &Client, topic: &str, run: impl Fn(&ConsumerRecord)) -> Result<(), Box<dyn Error>> {
    let mut queue = client.queue_consumer_builder(format!("{topic}-workers")).build();
    queue.subscribe([topic])?;
    loop {
        let delivery = match queue.recv().await {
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

#[test]
fn the_migration_guide_shows_only_compiled_code() {
    let guide = include_str!("../../../../docs/guide/coming-from-rust-rdkafka.md");
    let example = include_str!("../../examples/from_rdkafka.rs");
    let words = |text: &str| text.split_whitespace().collect::<String>();
    for block in guide.split("```rust").skip(1) {
        let (code, _) = block.split_once("```").unwrap();
        assert!(words(example).contains(&words(code)), "{code}");
    }
    let (_, table) = guide.split_once("| example |\n").unwrap();
    for row in table.lines().skip(1) {
        let name = row.rsplit('`').nth(1).unwrap();
        assert!(
            name.ends_with(".rs") || example.contains(&format!("fn {name}(")),
            "{row}"
        );
    }
}
