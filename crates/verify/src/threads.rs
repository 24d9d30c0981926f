//! Chooses the data threads of a node under test. The default follows the machine, so tests would see only one value.

use std::hash::{DefaultHasher, Hash, Hasher};

const SETTING: &str = "partition_threads";
/// Eight threads are the default on 16 cores.
const COUNTS: [u64; 5] = [1, 2, 3, 4, 8];
/// A node's journals share this space, so that parallel tests fit on a small disk.
const JOURNALS_BYTES: u64 = 48 << 20;

/// The `KEY=VALUE` settings for one start of a node, which `start` numbers. They belong before the `given` settings, and
/// are empty if those already choose the threads.
pub fn drawn_settings(seed: u64, node: i32, start: u32, given: &[String]) -> Vec<String> {
    let mut keys = given.iter().filter_map(|setting| setting.split('=').next());
    if keys.any(|key| key.replace(['.', '-'], "_").ends_with(SETTING)) {
        return Vec::new();
    }
    let mut hasher = DefaultHasher::new();
    (seed, node, start).hash(&mut hasher);
    let count = COUNTS[(hasher.finish() % COUNTS.len() as u64) as usize];
    vec![
        format!("{SETTING}={count}"),
        format!("journal_bytes={}", JOURNALS_BYTES / count),
    ]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_threads_vary_by_seed_node_and_start_unless_they_are_given() {
        let variants = |draw: fn(u8) -> Vec<String>| BTreeSet::from_iter((0..100).map(draw)).len();
        assert_eq!(variants(|seed| drawn_settings(seed.into(), 1, 0, &[])), COUNTS.len());
        assert_eq!(variants(|node| drawn_settings(7, node.into(), 0, &[])), COUNTS.len());
        assert_eq!(variants(|start| drawn_settings(7, 1, start.into(), &[])), COUNTS.len());
        assert_eq!(variants(|_| drawn_settings(7, 1, 0, &[])), 1);
        assert_eq!(drawn_settings(7, 1, 0, &["partition.threads=0".to_owned()]), [""; 0]);
    }
}
