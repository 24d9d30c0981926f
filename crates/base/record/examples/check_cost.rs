//! Measures how long it takes to check a produced batch with its records, compared with checking only header and
//! checksum. Run it with `cargo run --release -p klamm-record --example check_cost`. It only prints the times.

use std::time::{Duration, Instant};

use klamm_record::{Batch, BatchBuilder, BatchOptions, CheckRules, Compression};
use klamm_types::Timestamp;

/// How long to measure each of the two. They take turns of a tenth of this time.
const TIME: Duration = Duration::from_millis(400);

/// Records that compress about as well as typical events.
fn batch(compression: Compression, records: usize, value_size: usize) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions {
        compression,
        ..BatchOptions::default()
    });
    let mut state = 1_u64;
    for number in 0..records {
        let mut value = String::with_capacity(value_size + 40);
        while value.len() < value_size {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            value += &format!(r#"{{"order":{},"state":"paid","by":{:x}}},"#, number, state >> 36);
        }
        value.truncate(value_size);
        let timestamp = Timestamp(1_700_000_000_000 + number as i64);
        builder
            .append(timestamp, Some(&number.to_be_bytes()), Some(value.as_bytes()), &[])
            .expect("an ordinary record");
    }
    builder.build().expect("an ordinary batch")
}

/// Runs both checks in turns, so that other load on the machine affects both. Returns the time per check for each.
fn measure(batch: &Batch, rules: [CheckRules; 2]) -> [f64; 2] {
    let (mut spent, mut count) = ([Duration::ZERO; 2], [0_u32; 2]);
    while spent[0] + spent[1] < 2 * TIME {
        for (index, rules) in rules.iter().enumerate() {
            let start = Instant::now();
            while start.elapsed() < TIME / 10 {
                for _ in 0..8 {
                    std::hint::black_box(batch.check(rules)).expect("a good batch");
                }
                count[index] += 8;
            }
            spent[index] += start.elapsed();
        }
    }
    [0, 1].map(|index| spent[index].as_secs_f64() * 1e6 / f64::from(count[index]))
}

fn main() {
    println!("codec   records x value      stored     header only     with records   ratio   records' bytes");
    for codec in Compression::ALL {
        for (records, value_size) in [(1, 100), (10, 100), (100, 100), (16, 1000), (1000, 1000)] {
            let batch = batch(codec, records, value_size);
            let [header, all] = measure(&batch, [CheckRules::stored(), CheckRules::produced()]);
            println!(
                "{:<7} {records:>5} x {value_size:>4} B {:>9} B {header:>12.2} us {all:>13.2} us {:>7.1} {:>8.0} MB/s",
                codec.name(),
                batch.size(),
                all / header,
                (records * value_size) as f64 / all,
            );
        }
    }
}
