//! Histograms for openraft, which counts the sizes of its batches. Takes the place of the published crate of this name
//! (`[patch.crates-io]` in the root `Cargo.toml`), whose tables for all precisions take 25 MB in each process.
//!
//! Has only what openraft calls. Values are counted by powers of two, so percentiles are up to twice too high.

use std::fmt;
use std::marker::PhantomData;

/// One bucket for 0, and one for each number of bits.
const BUCKETS: usize = u64::BITS as usize + 1;

/// How often values were recorded. The type parameter is there because openraft names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: [u64; BUCKETS],
    slot: PhantomData<T>,
}

/// The values that so many per cent of all recorded values do not exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

/// Histograms with names, printed one on a line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AsciiChart {
    series: Vec<(String, Histogram)>,
}

impl<T> Histogram<T> {
    pub fn new() -> Histogram<T> {
        Histogram {
            counts: [0; BUCKETS],
            slot: PhantomData,
        }
    }

    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    pub fn record_n(&mut self, value: u64, count: u64) {
        self.counts[(u64::BITS - value.leading_zeros()) as usize] += count;
    }

    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats {
            samples: self.counts.iter().sum(),
            p0_1: self.per_mille(1),
            p1: self.per_mille(10),
            p5: self.per_mille(50),
            p10: self.per_mille(100),
            p50: self.per_mille(500),
            p90: self.per_mille(900),
            p99: self.per_mille(990),
            p99_9: self.per_mille(999),
        }
    }

    /// The highest value of the bucket below whose end lie at least so many of a thousand values. 0 if there are none.
    fn per_mille(&self, share: u128) -> u64 {
        let samples: u64 = self.counts.iter().sum();
        let mut below = 0;
        let bucket = self.counts.iter().position(|count| {
            below += u128::from(*count);
            below * 1000 >= u128::from(samples) * share
        });
        match bucket.unwrap_or(0) {
            0 => 0,
            bits => u64::MAX >> (BUCKETS - 1 - bits),
        }
    }
}

impl<T> Default for Histogram<T> {
    fn default() -> Histogram<T> {
        Histogram::new()
    }
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PercentileStats { samples, p50, p99, .. } = self;
        write!(f, "{samples} samples, p50 {p50}, p99 {p99}")
    }
}

impl AsciiChart {
    pub fn new() -> AsciiChart {
        AsciiChart::default()
    }

    #[must_use]
    pub fn add(mut self, name: &str, histogram: Histogram) -> AsciiChart {
        self.series.push((name.to_owned(), histogram));
        self
    }

    pub fn detailed(&self) -> &AsciiChart {
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, histogram) in &self.series {
            write!(f, "{name}:")?;
            for (bits, count) in histogram.counts.iter().enumerate().filter(|(_, count)| **count > 0) {
                write!(f, " {count} of {bits} bits")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_exact_to_a_power_of_two() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().p99, 0, "nothing was recorded");
        for value in (1..=100).chain([u64::MAX]) {
            histogram.record(value);
        }
        let stats = histogram.percentile_stats();
        assert_eq!((stats.samples, stats.p0_1, stats.p1, stats.p5), (101, 1, 3, 7));
        assert_eq!((stats.p50, stats.p90, stats.p99_9), (63, 127, u64::MAX));
        let chart = AsciiChart::new().add("sizes", Histogram::new());
        assert_eq!(chart.detailed().to_string(), "sizes:\n");
    }
}
