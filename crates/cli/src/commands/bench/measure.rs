//! Measures the CPU time and memory of the broker processes.

use std::fmt;

use serde::Serialize;

/// CPU and memory of some processes over a run.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Usage {
    pub cpu_seconds: f64,
    /// Per 10^9 bytes of values.
    pub cpu_seconds_per_gigabyte: f64,
    /// Percentage of one core, over all processes.
    pub cpu_percent: f64,
    /// The largest resident set of a process at the end, in MiB.
    pub rss_mib_max: f64,
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:.2} CPU s ({:.2} per GB, {:.0} % of a core), peak RSS {:.0} MiB",
            self.cpu_seconds, self.cpu_seconds_per_gigabyte, self.cpu_percent, self.rss_mib_max
        )
    }
}

/// Processes, with the CPU time that each had used at the start.
pub struct Watch {
    processes: Vec<(i32, f64)>,
}

impl Watch {
    pub fn start(pids: &[i32]) -> Watch {
        Watch {
            processes: pids.iter().map(|&pid| (pid, cpu_seconds(pid).unwrap_or(0.0))).collect(),
        }
    }

    /// `None` if no process is watched or one has ended.
    pub fn usage(&self, bytes: u64, seconds: f64) -> Option<Usage> {
        if self.processes.is_empty() {
            return None;
        }
        let (mut used, mut largest) = (0.0, 0.0f64);
        for &(pid, before) in &self.processes {
            used += cpu_seconds(pid)? - before;
            largest = largest.max(rss_mib(pid)?);
        }
        Some(Usage {
            cpu_seconds: used,
            cpu_seconds_per_gigabyte: if bytes > 0 { used / (bytes as f64 / 1e9) } else { 0.0 },
            cpu_percent: if seconds > 0.0 { 100.0 * used / seconds } else { 0.0 },
            rss_mib_max: largest,
        })
    }
}

fn cpu_seconds(pid: i32) -> Option<f64> {
    Some(klamm_os::process::status(pid.cast_unsigned())?.cpu_time.as_secs_f64())
}

fn rss_mib(pid: i32) -> Option<f64> {
    Some(klamm_os::process::status(pid.cast_unsigned())?.resident_bytes as f64 / f64::from(1 << 20))
}
