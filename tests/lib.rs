//! Tests that span several crates, and what tests of several crates share.

pub mod damage;
pub mod seed;
pub mod slow_link;

use std::io::Write;

/// Says that the current test cannot run here. The test harness would hide the output of `eprintln!`.
pub fn skip(reason: &str) {
    let line = format!(
        "skipped {}: {reason}\n",
        std::thread::current().name().unwrap_or("a test")
    );
    let _ = std::io::stderr().write_all(line.as_bytes());
}
