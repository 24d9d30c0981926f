//! The limits below which free disk space is scarce, and the levels that they define.

/// How much free space the data directory's disk has, in levels that decide what a broker does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    #[default]
    Ample,
    /// Somebody should free some space.
    Low,
    /// Producers get an error, and may retry. Followers, committed offsets and groups continue.
    Full,
    /// Nothing is appended to any log. Reads, deletes, retention and metadata continue.
    ReadOnly,
}

impl Level {
    pub const ALL: [Level; 4] = [Level::Ample, Level::Low, Level::Full, Level::ReadOnly];

    /// The name in metrics and messages.
    pub fn name(self) -> &'static str {
        match self {
            Level::Ample => "ample",
            Level::Low => "low",
            Level::Full => "full",
            Level::ReadOnly => "read-only",
        }
    }
}

/// The free bytes below which each level begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Thresholds {
    pub low: u64,
    pub full: u64,
    pub read_only: u64,
}

impl Thresholds {
    /// The thresholds for a disk of this size: at most a fifth, a tenth and a twentieth of it, so that small disks can
    /// be used at all.
    pub fn on(self, capacity: u64) -> Thresholds {
        Thresholds {
            low: self.low.min(capacity / 5),
            full: self.full.min(capacity / 10),
            read_only: self.read_only.min(capacity / 20),
        }
    }

    /// The space that a compaction run may fill with new files: three quarters of the way to the next threshold that
    /// refuses writes. The last quarter is left to producers.
    pub fn for_compaction(self, available: u64) -> u64 {
        let next = if available >= self.full {
            self.full
        } else {
            self.read_only
        };
        available.saturating_sub(next) / 4 * 3
    }

    /// The bytes that must be freed for [`Level::Low`] to end.
    pub fn shortfall(self, available: u64) -> u64 {
        end_of(self.low).saturating_sub(available)
    }

    /// The level for this much free space. A level ends only an eighth above its threshold, so that it does not change
    /// with every segment.
    pub fn level(self, before: Level, available: u64) -> Level {
        let below = |level: Level, threshold: u64| {
            let end = if before >= level { end_of(threshold) } else { threshold };
            available < end
        };
        if below(Level::ReadOnly, self.read_only) {
            Level::ReadOnly
        } else if below(Level::Full, self.full) {
            Level::Full
        } else if below(Level::Low, self.low) {
            Level::Low
        } else {
            Level::Ample
        }
    }
}

fn end_of(threshold: u64) -> u64 {
    threshold + threshold / 8
}

#[cfg(test)]
mod tests {
    use super::*;

    const THRESHOLDS: Thresholds = Thresholds {
        low: 800,
        full: 400,
        read_only: 80,
    };

    #[test]
    fn each_level_begins_below_its_mark() {
        for (available, level) in [
            (800, Level::Ample),
            (799, Level::Low),
            (400, Level::Low),
            (399, Level::Full),
            (80, Level::Full),
            (79, Level::ReadOnly),
            (0, Level::ReadOnly),
        ] {
            assert_eq!(THRESHOLDS.level(Level::Ample, available), level, "{available}");
        }
    }

    #[test]
    fn a_level_ends_an_eighth_above_its_mark() {
        assert_eq!(THRESHOLDS.level(Level::ReadOnly, 89), Level::ReadOnly);
        assert_eq!(THRESHOLDS.level(Level::ReadOnly, 90), Level::Full);
        assert_eq!(THRESHOLDS.level(Level::ReadOnly, 449), Level::Full);
        assert_eq!(THRESHOLDS.level(Level::Full, 449), Level::Full);
        assert_eq!(THRESHOLDS.level(Level::Full, 450), Level::Low);
        assert_eq!(THRESHOLDS.level(Level::Low, 899), Level::Low);
        assert_eq!(THRESHOLDS.level(Level::ReadOnly, 900), Level::Ample);
    }

    #[test]
    fn small_disks_have_smaller_thresholds() {
        let small = THRESHOLDS.on(1000);
        assert_eq!((small.low, small.full, small.read_only), (200, 100, 50));
        assert_eq!(THRESHOLDS.on(1 << 40), THRESHOLDS);
    }

    #[test]
    fn compaction_stays_above_the_next_mark() {
        let thresholds = Thresholds {
            low: 2000,
            full: 1000,
            read_only: 500,
        };
        assert_eq!(
            [5000, 1000, 900, 400].map(|free| thresholds.for_compaction(free)),
            [3000, 0, 300, 0]
        );
    }
}
