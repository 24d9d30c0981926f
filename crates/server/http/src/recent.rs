//! A limited number of things that are kept as long as they are used.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub(crate) struct Recent<K, V> {
    kept: BTreeMap<K, (V, Instant)>,
    count_max: usize,
    idle_max: Duration,
}

impl<K: Ord + Clone, V: Clone> Recent<K, V> {
    pub fn new(count_max: usize, idle_max: Duration) -> Recent<K, V> {
        Recent {
            kept: BTreeMap::new(),
            count_max,
            idle_max,
        }
    }

    /// What is kept for this key, which counts as used now.
    pub fn get(&mut self, key: &K, now: Instant) -> Option<V> {
        let (value, used) = self.kept.get_mut(key)?;
        *used = now;
        Some(value.clone())
    }

    /// What was used longest ago makes room.
    pub fn add(&mut self, key: K, value: V, now: Instant) {
        let oldest = self.kept.iter().min_by_key(|(_, (_, used))| *used);
        if self.kept.len() >= self.count_max
            && let Some(oldest) = oldest.map(|(key, _)| key.clone())
        {
            self.kept.remove(&oldest);
        }
        self.kept.insert(key, (value, now));
    }

    /// Drops what has not been used for a while.
    pub fn forget_idle(&mut self, now: Instant) {
        let idle_max = self.idle_max;
        self.kept
            .retain(|_, (_, used)| now.saturating_duration_since(*used) < idle_max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_used_stays() {
        let begin = Instant::now();
        let at = |second| begin + Duration::from_secs(second);
        let mut recent = Recent::new(2, Duration::from_secs(10));
        recent.add("a", 1, at(0));
        recent.add("b", 2, at(1));
        assert_eq!(recent.get(&"a", at(2)), Some(1));
        recent.add("c", 3, at(3));
        assert_eq!([recent.get(&"a", at(4)), recent.get(&"b", at(4))], [Some(1), None]);
        recent.forget_idle(at(13));
        assert_eq!([recent.get(&"a", at(13)), recent.get(&"c", at(13))], [Some(1), None]);
    }
}
