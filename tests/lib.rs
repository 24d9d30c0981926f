//! Tests that span several crates, and what tests of several crates share.

pub mod damage;
pub mod seed;
pub mod slow_link;

use std::io::Write;

// Cargo.toml lists these crates only to enable their features.
use num_traits as _;
use rustix as _;

/// Says that the current test cannot run here, and adds the test to the file `TEST_SKIPS`, which `scripts/test` counts.
///
/// # Panics
/// If that file cannot be written.
pub fn skip(reason: &str) {
    let thread = std::thread::current();
    let line = format!("{}: {}\n", thread.name().unwrap_or("a test"), reason.replace('\n', " "));
    // The test harness would hide the output of `eprintln!`.
    let _ = std::io::stderr().write_all(format!("skipped {line}").as_bytes());
    if let Some(path) = std::env::var_os("TEST_SKIPS") {
        let file = std::fs::File::options().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes()))
            .expect("TEST_SKIPS names a writable file");
    }
}
