//! Tests that damaged batches never cause a panic, an endless loop or an unlimited allocation.
//!
//! It uses the same files (`tests/corpus`) and the same entry function as the fuzz target.
//! A failure prints its seed. Set `KLAMM_SEED` to repeat it and `KLAMM_ROUNDS` to run for longer.

use bytes::Bytes;
use klamm_record::{HEADER_SIZE, LOG_OVERHEAD, crc32c};
use klamm_tests::damage::{begin, corpus, mutate};
use rand::RngExt;

use crate::exercise::exercise;

/// The number of mutations, unless `KLAMM_ROUNDS` is set.
const ROUNDS: u64 = 20_000;

/// Corrects length and checksum, so that the damage is found only later.
fn heal(bytes: &mut [u8]) {
    if bytes.len() >= HEADER_SIZE {
        let length = (bytes.len() - LOG_OVERHEAD) as i32;
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        bytes[16] = 2;
        let crc = crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    }
}

#[test]
fn mutated_batches_are_refused_or_read() {
    let (mut random, rounds) = begin(ROUNDS);
    let corpus = corpus(env!("CARGO_MANIFEST_DIR"));
    assert!(corpus.len() >= 8, "the corpus is in the tree");
    for original in &corpus {
        exercise(&Bytes::from(original.clone()));
    }
    for _ in 0..rounds {
        let mut bytes = corpus[random.random_range(0..corpus.len())].clone();
        mutate(&mut random, &mut bytes);
        if random.random_bool(0.7) {
            heal(&mut bytes);
        }
        exercise(&Bytes::from(bytes));
    }
}

#[test]
fn every_prefix_is_refused_or_read() {
    for original in corpus(env!("CARGO_MANIFEST_DIR")) {
        let original = Bytes::from(original);
        for end in 0..original.len().min(2000) {
            exercise(&original.slice(..end));
        }
    }
}
