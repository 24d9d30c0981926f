//! The limits of the machine, and the budgets that a node derives from them.

mod budgets;
mod cgroup;
pub(crate) mod metrics;

use std::num::NonZero;
use std::sync::LazyLock;

use rustix::process::{Resource, getrlimit};

pub use budgets::Budgets;

use crate::config::NodeConfig;

/// The resources that this process may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine {
    pub memory_bytes: usize,
    pub open_files: usize,
    pub cores: usize,
}

impl Machine {
    /// Reads the limits at the first call, so the process must have raised its file limit by then.
    pub fn current() -> Machine {
        static CURRENT: LazyLock<Machine> = LazyLock::new(Machine::read);
        *CURRENT
    }

    fn read() -> Machine {
        let rlimit = |resource| usize::try_from(getrlimit(resource).current?).ok();
        let physical = klamm_os::machine::memory_bytes();
        // These limits count address space, much of which belongs to stacks and arenas that are never touched.
        let address_space = [Resource::As, Resource::Data].map(|resource| Some(rlimit(resource)? / 2));
        let cgroup = cgroup::memory_limit(&|path| std::fs::read_to_string(path).ok());
        Machine {
            memory_bytes: address_space
                .into_iter()
                .flatten()
                .chain(cgroup)
                .fold(physical, usize::min),
            open_files: rlimit(Resource::Nofile).unwrap_or(i32::MAX as usize),
            // The standard library applies the affinity mask and the CPU quotas of both cgroup versions.
            cores: std::thread::available_parallelism().map_or(1, NonZero::get),
        }
    }
}

impl NodeConfig {
    /// The budgets of a node with these settings on this machine.
    pub fn budgets(&self) -> Budgets {
        Budgets::derive(self, Machine::current())
    }
}

impl Budgets {
    /// Logs the limits and the budgets, and warns if the budgets do not fit.
    pub fn log(&self) {
        let list = |budgets: &[(&str, usize)], shift: u32| {
            let pairs = budgets.iter().map(|(name, value)| format!("{name}={}", value >> shift));
            pairs.collect::<Vec<_>>().join(" ")
        };
        let Machine {
            memory_bytes,
            open_files,
            cores,
        } = self.machine;
        tracing::info!(
            "the memory limit is {} MiB; budgets in MiB: {}",
            memory_bytes >> 20,
            list(&self.memory(), 20)
        );
        tracing::info!(
            "the open file limit is {open_files}; budgets: {}",
            list(&self.files(), 0)
        );
        tracing::info!(
            "the CPU limit is {}; threads: {}",
            klamm_types::counted(cores, "core"),
            list(&self.threads(), 0)
        );
        for warning in self.warnings(Machine::current()) {
            tracing::warn!("{warning}");
        }
    }
}
