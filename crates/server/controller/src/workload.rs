//! Keeps long computations on large metadata from delaying Raft's heartbeats, which run on the same threads.

use klamm_metadata::image::Image;
use tokio::runtime::{Handle, RuntimeFlavor};

/// A change to this many partitions takes about one heartbeat interval.
const HEAVY_PARTITIONS_MIN: usize = 20_000;

/// How long a change to a cluster's metadata may occupy a thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    Light,
    Heavy,
}

impl Workload {
    pub fn of(image: &Image) -> Workload {
        let partitions: usize = image.topics().values().map(|topic| topic.partitions.len()).sum();
        if partitions >= HEAVY_PARTITIONS_MIN {
            Workload::Heavy
        } else {
            Workload::Light
        }
    }

    /// Runs `work` on this thread. Before heavy work, the thread hands its other tasks to a spare thread.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        if self == Workload::Heavy && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
            tokio::task::block_in_place(work)
        } else {
            work()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_during_heavy_work() {
        let work = tokio::spawn(async {
            let (sender, receiver) = mpsc::channel();
            tokio::spawn(async move { sender.send(()) });
            Workload::Heavy.run(|| receiver.recv_timeout(Duration::from_secs(30)))
        });
        assert_eq!(work.await.unwrap(), Ok(()));
    }
}
