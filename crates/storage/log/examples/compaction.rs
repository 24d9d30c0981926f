//! Measures compaction on this machine: fills a log with different keys, writes the first of them again, and compacts
//! it, in as many runs as it takes. Prints the bytes read per second, and the most memory that the process has used. Run
//! with `cargo run --release -p klamm-log --example compaction [DIRECTORY [KEYS [AGAIN]]]`; by default it needs 4 GB.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use klamm_log::{
    CompactionOutcome, CompactionRules, Exchanged, Log, LogConfig, RealDisk, RecoveryHint, disk::remove_dir_all,
};
use klamm_record::{BatchBuilder, BatchOptions};
use klamm_types::{HighWatermark, LeaderEpoch, Offset, Timestamp};

const MIB: f64 = 1024.0 * 1024.0;
const RECORDS_PER_BATCH: u64 = 500;
const VALUE: [u8; 40] = [b'v'; 40];

fn append(log: &mut Log, numbers: std::ops::Range<u64>) {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for number in numbers {
        let key = format!("key-{number:012}");
        let appended = builder.append(Timestamp(1), Some(key.as_bytes()), Some(&VALUE), &[]);
        appended.expect("an ordinary record");
    }
    let batch = builder.build().expect("an ordinary batch");
    let stamped = batch.assigned(log.log_end_offset(), LeaderEpoch(1));
    log.append(&[stamped], Timestamp(1)).expect("an append");
}

/// Writes the keys from 0 to `count`.
fn fill(log: &mut Log, count: u64) {
    for first in (0..count).step_by(RECORDS_PER_BATCH as usize) {
        append(log, first..count.min(first + RECORDS_PER_BATCH));
    }
    log.flush().expect("a flush");
}

/// One run; `None` if nothing is left to do.
fn compact(log: &mut Log) -> Option<CompactionOutcome> {
    let job = log.start_compaction(Timestamp(2), HighWatermark(log.flushed_offset().0))?;
    let mut done = job.run(&|_| true).expect("a run");
    loop {
        match log.exchange_compacted(done).expect("an exchange") {
            Exchanged::Partly(rest) => done = rest,
            Exchanged::Wholly(outcome) => return Some(outcome),
        }
    }
}

/// The most memory that this process has used so far, in MiB. Linux only.
fn memory_max() -> Option<f64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    let kib: f64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib / 1024.0)
}

fn report(what: &str, log: &Log, took: Duration, bytes: u64) {
    println!(
        "{what:<10} {:>7.1} s {:>6.0} MiB/s   log {:>6} MiB   memory {:>4.0} MiB at most",
        took.as_secs_f64(),
        bytes as f64 / MIB / took.as_secs_f64(),
        log.size_bytes() >> 20,
        memory_max().unwrap_or(f64::NAN),
    );
}

fn measure(dir: &Path, keys: u64, again: u64) {
    let config = LogConfig {
        // The open segment is not compacted.
        segment_bytes: 128 << 20,
        retention_ms: None,
        compaction: Some(CompactionRules {
            dirty_ratio_min_permille: 0,
            ..CompactionRules::default()
        }),
        ..LogConfig::default()
    };
    let (mut log, _) = Log::open(Arc::new(RealDisk), dir, config, RecoveryHint::default()).expect("a log");
    let start = Instant::now();
    fill(&mut log, keys);
    fill(&mut log, again);
    report("fill", &log, start.elapsed(), log.size_bytes());
    let (begun, mut read) = (Instant::now(), 0);
    for run in 1.. {
        let start = Instant::now();
        let Some(outcome) = compact(&mut log) else { break };
        report(&format!("run {run}"), &log, start.elapsed(), outcome.bytes_read);
        read += outcome.bytes_read;
    }
    report("all runs", &log, begun.elapsed(), read);
    let left = log.log_end_offset();
    assert_eq!(left, Offset((keys + again) as i64), "compaction keeps all offsets");
}

fn main() {
    let mut arguments = std::env::args().skip(1);
    let root = arguments.next().map_or_else(std::env::temp_dir, PathBuf::from);
    let mut number = |usual| arguments.next().map_or(usual, |text| text.parse().expect("a number"));
    let (keys, again) = (number(50_000_000), number(5_000_000));
    let dir = root.join(format!("klamm-log-compaction-{}", std::process::id()));
    measure(&dir, keys, again);
    remove_dir_all(&RealDisk, &dir, &mut || ()).expect("the directory can go");
}
