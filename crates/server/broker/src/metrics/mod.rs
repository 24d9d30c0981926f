//! A node's metrics: each is declared once, with its name, unit, labels and help text.
//!
//! No code makes decisions by metrics. The code that serves them asks for families, and formats them itself.

mod data;
mod histogram;

use std::sync::atomic::{AtomicU64, Ordering};

pub use data::Metrics;
pub use histogram::{BOUNDS_SECONDS, Distribution, Histogram};

/// How to read a metric's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Only grows while the process lives; its written name ends in `_total`.
    Counter,
    Gauge,
    /// How many values lie at or below each of several bounds.
    Histogram,
}

/// The description of a metric, without values.
#[derive(Debug, PartialEq, Eq)]
pub struct Definition {
    pub name: &'static str,
    pub kind: Kind,
    pub unit: &'static str,
    /// The labels for which each sample has a value.
    pub labels: &'static [&'static str],
    pub help: &'static str,
}

/// A metric with its values.
#[derive(Clone, Debug, PartialEq)]
pub struct Family {
    pub definition: &'static Definition,
    pub samples: Vec<Sample>,
}

/// One value, and its labels.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// In the order of the definition's labels.
    pub labels: Vec<String>,
    pub value: Value,
}

/// The value of a sample.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Count(u64),
    Gauge(f64),
    Histogram(Distribution),
}

impl Family {
    /// The value of a metric without labels.
    pub fn single(definition: &'static Definition, value: Value) -> Family {
        let mut family = Family::new(definition);
        family.push(Vec::new(), value);
        family
    }

    pub fn new(definition: &'static Definition) -> Family {
        Family {
            definition,
            samples: Vec::new(),
        }
    }

    pub fn push(&mut self, labels: Vec<String>, value: Value) {
        debug_assert_eq!(labels.len(), self.definition.labels.len(), "{}", self.definition.name);
        self.samples.push(Sample { labels, value });
    }
}

/// A number that only grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub fn value(&self) -> Value {
        Value::Count(self.get())
    }
}

/// A number that can rise and fall.
#[derive(Debug, Default)]
pub struct Gauge(AtomicU64);

impl Gauge {
    /// Updates one term of a gauge that is a sum.
    pub fn replace_part(&self, old: u64, new: u64) {
        self.0.fetch_add(new.wrapping_sub(old), Ordering::Relaxed);
    }

    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub fn value(&self) -> Value {
        Value::Gauge(self.get() as f64)
    }
}

/// Declares a struct of metrics without labels: one line each, its help above it.
#[macro_export]
macro_rules! metrics {
    ($prefix:literal; $($(#[doc = $help:literal])* $name:ident: $kind:ident, $unit:literal;)*) => {
        /// All counters and histograms of this part.
        #[derive(Debug, Default)]
        pub struct Metrics {
            $($(#[doc = $help])* pub $name: $crate::metrics::$kind,)*
        }

        impl Metrics {
            /// The definitions of these metrics.
            pub const DEFINITIONS: &'static [$crate::metrics::Definition] = &[$($crate::metrics::Definition {
                name: concat!($prefix, stringify!($name)),
                kind: $crate::metrics::Kind::$kind,
                unit: $unit,
                labels: &[],
                help: concat!($($help),*).trim_ascii(),
            },)*];

            /// The current values.
            pub fn families(&self) -> Vec<$crate::metrics::Family> {
                let values = [$(self.$name.value(),)*];
                let families = Self::DEFINITIONS.iter().zip(values);
                families.map(|(definition, value)| $crate::metrics::Family::single(definition, value)).collect()
            }
        }
    };
}

/// Declares metrics that have labels, or are computed on request: a constant for each, and `DEFINITIONS` for all.
#[macro_export]
macro_rules! definitions {
    ($prefix:literal; $($(#[doc = $help:literal])* $constant:ident = $name:literal: $kind:ident, $unit:literal, [$($label:literal),*];)*) => {
        $($(#[doc = $help])*
        pub(crate) static $constant: $crate::metrics::Definition = $crate::metrics::Definition {
            name: concat!($prefix, $name),
            kind: $crate::metrics::Kind::$kind,
            unit: $unit,
            labels: &[$($label),*],
            help: concat!($($help),*).trim_ascii(),
        };)*

        /// The definitions of these metrics.
        pub static DEFINITIONS: &[&$crate::metrics::Definition] = &[$(&$constant,)*];
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    metrics! {
        "klamm_test_";
        /// Things that were done.
        done: Counter, "things";
        /// How long each took.
        doing_seconds: Histogram, "seconds";
    }

    #[test]
    fn what_is_declared_once_is_counted_and_described() {
        let metrics = Metrics::default();
        metrics.done.add(3);
        metrics.doing_seconds.observe(std::time::Duration::from_millis(2));
        let families = metrics.families();
        let names: Vec<&str> = families.iter().map(|family| family.definition.name).collect();
        assert_eq!(names, ["klamm_test_done", "klamm_test_doing_seconds"]);
        assert_eq!(families[0].definition.help, "Things that were done.");
        assert_eq!(families[0].samples[0].value, Value::Count(3));
        let Value::Histogram(distribution) = &families[1].samples[0].value else {
            panic!("{families:?}");
        };
        assert_eq!((distribution.count(), distribution.sum_seconds), (1, 0.002));
    }
}
