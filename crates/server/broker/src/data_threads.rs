//! The threads of the data path. Each has a runtime of its own, on which run the workers of some partitions, and
//! connections of clients and replicas.
//!
//! What a record needs mostly stays on one thread: another would first have to be woken, which costs more than the work
//! itself. Raft, sessions and the metadata stream have their own threads, which never wait behind data.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::Handle;

/// The runtimes of the data threads. Clones are the same threads.
#[derive(Clone, Debug)]
pub struct DataThreads {
    first: Handle,
    others: Arc<[Handle]>,
    turn: Arc<AtomicUsize>,
}

impl DataThreads {
    pub fn new(first: Handle, others: Vec<Handle>) -> DataThreads {
        DataThreads {
            first,
            others: others.into(),
            turn: Arc::default(),
        }
    }

    /// Everything runs on the current runtime.
    pub fn current() -> DataThreads {
        DataThreads::new(Handle::current(), Vec::new())
    }

    pub fn count(&self) -> usize {
        1 + self.others.len()
    }

    /// The thread for what belongs to no partition.
    pub fn first(&self) -> &Handle {
        &self.first
    }

    /// The thread of a worker.
    pub fn of_worker(&self, worker: usize) -> &Handle {
        match worker % self.count() {
            0 => &self.first,
            other => &self.others[other - 1],
        }
    }

    /// The thread for the next connection. They take turns.
    pub fn next(&self) -> &Handle {
        // Each round begins one thread further: many clients open an idle connection before each busy one.
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        self.of_worker(turn + turn / self.count())
    }

    pub fn all(&self) -> impl Iterator<Item = &Handle> {
        std::iter::once(&self.first).chain(self.others.iter())
    }
}
