//! Starves a process as a tight CPU limit does, by freezing it for most of each second.

use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::task::JoinHandle;
use tokio::time::sleep;

const FROZEN: Duration = Duration::from_millis(800);
const RUNNING: Duration = Duration::from_millis(200);

/// Dropping it ends the starvation.
pub struct Starvation(JoinHandle<()>);

/// Resumes its process when the task ends, at whichever point of the cycle.
struct Frozen(Pid);

impl Starvation {
    pub fn begin(process: Pid) -> Starvation {
        Starvation(tokio::spawn(async move {
            while kill_process(process, Signal::STOP).is_ok() {
                let frozen = Frozen(process);
                sleep(FROZEN).await;
                drop(frozen);
                sleep(RUNNING).await;
            }
        }))
    }
}

impl Drop for Starvation {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // This fails only if the process has ended.
        let _ = kill_process(self.0, Signal::CONT);
    }
}
