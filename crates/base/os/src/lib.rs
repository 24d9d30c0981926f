//! The system calls that differ between Linux and macOS.
//!
//! `linux` and `portable` have the same modules and functions, which `linux` documents. The portable versions leave out
//! the optimisations, and suffice for development clusters. The feature `portable` selects them on Linux too.

cfg_select! {
    all(target_os = "linux", not(feature = "portable")) => {
        pub use linux::{file, machine, process, socket};
    }
    _ => {
        pub use portable::{file, machine, process, socket};
    }
}

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux {
    pub mod file;
    pub mod machine;
    pub mod process;
    pub mod socket;
}

#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod portable {
    pub mod file;
    pub mod machine;
    pub mod process;
    pub mod socket;
}

pub mod hang_up;
pub mod segment_barrier;
pub mod slow_disk;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

/// Whether this build uses the portable modules.
pub const IS_PORTABLE: bool = cfg!(any(not(target_os = "linux"), feature = "portable"));

/// A live process at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessStatus {
    pub name: String,
    pub parent: u32,
    pub is_paused: bool,
    /// Tells the process apart from later processes with the same id. The unit depends on the system.
    pub start_time: u64,
    /// User and system time.
    pub cpu_time: Duration,
    pub resident_bytes: u64,
}

/// How a live process was started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invocation {
    pub process: u32,
    pub working_directory: PathBuf,
    pub command_line: Vec<OsString>,
}

/// The descendants of this process, parents first. `processes` yields each process's id and its parent's id.
fn descendants(processes: impl Iterator<Item = (u32, u32)>) -> Vec<u32> {
    let mut children = BTreeMap::<u32, Vec<u32>>::new();
    for (process, parent) in processes {
        children.entry(parent).or_default().push(process);
    }
    let (mut parents, mut found) = (vec![std::process::id()], Vec::new());
    while let Some(parent) = parents.pop() {
        let own = children.remove(&parent).unwrap_or_default();
        found.extend(&own);
        parents.extend(own);
    }
    found
}
