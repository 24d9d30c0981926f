//! Damages valid input at random, for tests of what reads untrusted bytes.
//!
//! Each test prints its seed. `KLAMM_SEED` repeats a run, and `KLAMM_ROUNDS` makes it longer.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// The random numbers of a test and the number of its rounds, unless `KLAMM_ROUNDS` is set.
pub fn begin(rounds: u64) -> (StdRng, u64) {
    let seed = number("KLAMM_SEED").unwrap_or_else(rand::random::<u64>);
    let rounds = number("KLAMM_ROUNDS").unwrap_or(rounds);
    println!("KLAMM_SEED={seed} KLAMM_ROUNDS={rounds}");
    (StdRng::seed_from_u64(seed), rounds)
}

/// The number in an environment variable, if it is set.
fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{name} is a number, not {text}")),
    )
}

/// The valid inputs that the package in this folder keeps in `tests/corpus`, in the order of their names.
pub fn corpus(package: &str) -> Vec<Vec<u8>> {
    let entries = std::fs::read_dir(format!("{package}/tests/corpus")).expect("the package has a corpus");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("it can be listed").path()).collect();
    paths.sort();
    let read = |path| std::fs::read(path).expect("its files can be read");
    paths.iter().map(read).collect()
}

/// Changes, inserts or removes some bytes.
pub fn mutate(random: &mut StdRng, bytes: &mut Vec<u8>) {
    for _ in 0..random.random_range(1..6) {
        if bytes.is_empty() {
            return;
        }
        let at = random.random_range(0..bytes.len());
        match random.random_range(0..6) {
            0 => bytes[at] ^= 1 << random.random_range(0..8),
            1 => bytes[at] = random.random(),
            2 => bytes[at] = [0x00, 0x7f, 0x80, 0xff][random.random_range(0..4)],
            3 => bytes.truncate(at),
            4 => bytes.insert(at, random.random()),
            _ => {
                let end = (at + random.random_range(1..9)).min(bytes.len());
                bytes.drain(at..end);
            }
        }
    }
}

/// Replaces a part of the bytes by a part of others, each of any length.
pub fn mix(random: &mut StdRng, bytes: &mut Vec<u8>, others: &[u8]) {
    let mut part = |length: usize| {
        let begin = random.random_range(0..=length);
        begin..random.random_range(begin..=length)
    };
    let (replaced, taken) = (part(bytes.len()), part(others.len()));
    bytes.splice(replaced, others[taken].iter().copied());
}
