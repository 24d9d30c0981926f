//! The plan of a seed: the cluster, its clients and the faults. Everything follows from the seed, and a plan can be
//! printed, edited and run again.

mod draw;
mod fault;
mod setup;

pub use draw::FaultSequence;
pub use fault::{Fault, What, Whom};
pub use setup::{DELETE_RETENTION_MS, REPLICAS, Setup};

use std::fmt;
use std::str::FromStr;

/// Microseconds of simulated time.
pub type Time = u64;
pub const MS: Time = 1000;

/// Options that apply to all seeds of a run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Number of events at brokers before healing begins.
    pub steps: u64,
    pub durability_changes: Switch,
    /// Turns mirroring on or off for all seeds. With `None`, each seed decides.
    pub mirroring: Option<Switch>,
    /// The same for the share group.
    pub sharing: Option<Switch>,
    /// The same for the share group's backoff.
    pub backoff: Option<Switch>,
    /// The same for the share group's key order.
    pub key_order: Option<Switch>,
    /// The same for batches that schema validation refuses.
    pub refusals: Option<Switch>,
    /// The same for the streams group.
    pub streams: Option<Switch>,
    /// The same for retention.
    pub retention: Option<Switch>,
    /// The same for the careless operator, in seeds without a mirror.
    pub careless: Option<Switch>,
    /// The same for eager compaction, in seeds without a mirror or a careless operator.
    pub eager_compaction: Option<Switch>,
    /// The same for the bucket.
    pub tiering: Option<Switch>,
    /// The same for brokers with several disks.
    pub disks: Option<Switch>,
    /// The same for the faults that pass by themselves.
    pub passing_faults: Option<Switch>,
    /// The same for frequent corruption.
    pub corruption: Option<Switch>,
    /// The same for old copies and lost folders.
    pub old_copies: Option<Switch>,
    /// The same for demoted brokers.
    pub demotions: Option<Switch>,
    /// The same for several data threads.
    pub threads: Option<Switch>,
    /// A known bug to put back into the cores.
    #[cfg(debug_assertions)]
    pub bug: Option<klamm_types::planted::Bug>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            steps: 4000,
            durability_changes: Switch::On,
            mirroring: None,
            sharing: None,
            backoff: None,
            key_order: None,
            refusals: None,
            streams: None,
            retention: None,
            eager_compaction: None,
            careless: None,
            tiering: None,
            disks: None,
            passing_faults: None,
            corruption: None,
            old_copies: None,
            demotions: None,
            threads: None,
            #[cfg(debug_assertions)]
            bug: None,
        }
    }
}

/// Whether a kind of event happens at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Switch {
    On,
    Off,
}

/// The plan of one run.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    pub seed: u64,
    /// Another number changes all random decisions except the faults.
    pub noise: u64,
    pub steps: u64,
    pub setup: Setup,
    /// `None`: the faults that follow from the seed.
    pub faults: Option<Vec<Fault>>,
}

impl Plan {
    pub fn draw(seed: u64, options: &Options) -> Plan {
        Plan {
            seed,
            noise: 0,
            steps: options.steps,
            setup: Setup::draw(seed, options),
            faults: None,
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}\nnoise {}\nsteps {}", self.seed, self.noise, self.steps)?;
        for (name, value) in self.setup.lines() {
            writeln!(f, "{name} {value}")?;
        }
        for fault in self.faults.iter().flatten() {
            writeln!(f, "{fault}")?;
        }
        Ok(())
    }
}

impl FromStr for Plan {
    type Err = String;

    /// Ignores lines that start with `#`. A plan lists all its faults.
    fn from_str(text: &str) -> Result<Plan, String> {
        let mut plan = Plan::draw(0, &Options::default());
        plan.setup.threads_max = 1;
        plan.setup.old_copies = false;
        plan.setup.demotions = false;
        let mut faults = Vec::new();
        for line in text.lines().map(str::trim) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            if line.starts_with("at ") {
                faults.push(line.parse().map_err(|fault::NoFault(text)| text)?);
                continue;
            }
            let (name, value) = line.split_once(' ').ok_or_else(|| format!("not a setting: {line}"))?;
            let number = || value.parse::<u64>().map_err(|error| format!("{line}: {error}"));
            match name {
                "seed" => plan.seed = number()?,
                "noise" => plan.noise = number()?,
                "steps" => plan.steps = number()?,
                _ => plan.setup.set(name, value)?,
            }
        }
        plan.faults = Some(faults);
        Ok(plan)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_read_back_as_it_was_printed() {
        for seed in 0..50 {
            let mut plan = Plan::draw(seed, &Options::default());
            plan.faults = Some(FaultSequence::new(&plan).take(20).collect());
            assert_eq!(plan.to_string().parse(), Ok(plan));
        }
    }
}
