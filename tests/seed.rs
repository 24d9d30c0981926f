//! The seed from which a test's cluster draws its data threads.

use std::hash::{DefaultHasher, Hash, Hasher};

/// Combines the test's name with `TEST_SEED`, or with a fresh number. A failed test shows how to repeat the choice.
pub fn of_this_test() -> u64 {
    let seed = match std::env::var("TEST_SEED") {
        Ok(text) => text.parse().expect("TEST_SEED is a number below 2^32"),
        Err(_) => rand::random::<u32>(),
    };
    eprintln!("TEST_SEED={seed}");
    let mut hasher = DefaultHasher::new();
    (seed, std::thread::current().name()).hash(&mut hasher);
    hasher.finish()
}
