//! Thread pools for work that may block on a disk: one for flushes, others for cold reads and background work.
//!
//! A pool runs jobs in the order in which they were submitted, and knows nothing of partitions. Group commit is done by
//! the worker that owns a partition: while one flush runs it requests no second one, and the next flush covers all that
//! was written meanwhile. So there is at most one flush for each partition, and the queue needs no limit of its own. A
//! pool reports how long its oldest job has been running or waiting, which shows that a disk has stalled.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// The pool has reached its limit, or has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    #[error("submitting a job to threads that have reached their limit")]
    Full,
    #[error("submitting a job to threads that have ended")]
    Closed,
}

type Job = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct State {
    waiting: VecDeque<(Instant, u64, Job)>,
    /// Jobs that wait or run, oldest first.
    open: BTreeSet<(Instant, u64)>,
    next_number: u64,
    closed: bool,
    dropped: bool,
}

struct Shared {
    state: Mutex<State>,
    ready: Condvar,
    open_max: usize,
}

/// The configuration of a pool.
#[derive(Clone, Copy, Debug)]
pub struct DiskThreadsConfig {
    /// The beginning of the threads' names.
    pub name: &'static str,
    pub threads: usize,
    /// The most jobs that may wait or run at one time.
    pub open_max: usize,
}

/// A pool of threads that run jobs. Dropping it runs the waiting jobs, then joins the threads.
pub struct DiskThreads {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl DiskThreads {
    pub fn start(config: DiskThreadsConfig) -> std::io::Result<DiskThreads> {
        DiskThreads::start_with(config, Builder::new)
    }

    /// For threads that need other settings than the default ones, such as a larger stack.
    pub fn start_with(config: DiskThreadsConfig, builder: impl Fn() -> Builder) -> std::io::Result<DiskThreads> {
        let shared = Arc::new(Shared {
            state: Mutex::new(State::default()),
            ready: Condvar::new(),
            open_max: config.open_max.max(1),
        });
        let mut pool = DiskThreads {
            shared,
            threads: Vec::new(),
        };
        for index in 0..config.threads.max(1) {
            let shared = Arc::clone(&pool.shared);
            let builder = builder().name(format!("{}-{index}", config.name));
            pool.threads.push(builder.spawn(move || shared.run())?);
        }
        Ok(pool)
    }

    /// Queues `job` for one of the threads. Never waits.
    pub fn submit(&self, job: impl FnOnce() + Send + 'static) -> Result<(), SubmitError> {
        let state = self.shared.state.lock();
        if state.closed {
            return Err(SubmitError::Closed);
        }
        if state.open.len() >= self.shared.open_max {
            return Err(SubmitError::Full);
        }
        self.enqueue(state, Box::new(job));
        Ok(())
    }

    /// Like `submit`, but for jobs that must run. Callers limit their number: by partitions, or by files to be removed.
    /// They are accepted even after `close`, until the pool is dropped.
    pub fn submit_required(&self, job: impl FnOnce() + Send + 'static) {
        self.enqueue(self.shared.state.lock(), Box::new(job));
    }

    fn enqueue(&self, mut state: MutexGuard<'_, State>, job: Job) {
        let number = state.next_number;
        state.next_number += 1;
        let now = Instant::now();
        state.open.insert((now, number));
        state.waiting.push_back((now, number, job));
        drop(state);
        self.shared.ready.notify_one();
    }

    /// How long the oldest unfinished job has been in the pool; `None` if there is none.
    pub fn oldest(&self) -> Option<Duration> {
        let oldest = self.shared.state.lock().open.first().map(|&(since, _)| since);
        oldest.map(|since| since.elapsed())
    }

    /// How long the next job has been waiting for a thread; `None` if none waits.
    pub fn longest_wait(&self) -> Option<Duration> {
        let next = self.shared.state.lock().waiting.front().map(|&(since, ..)| since);
        next.map(|since| since.elapsed())
    }

    /// How many jobs wait or run.
    pub fn open(&self) -> usize {
        self.shared.state.lock().open.len()
    }

    /// Refuses new jobs. The waiting ones still run.
    pub fn close(&self) {
        self.shared.state.lock().closed = true;
    }
}

impl Drop for DiskThreads {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.closed = true;
        state.dropped = true;
        drop(state);
        self.shared.ready.notify_all();
        let own = std::thread::current().id();
        for thread in self.threads.drain(..) {
            // A job may hold the last reference to its pool; a thread cannot join itself.
            if thread.thread().id() != own {
                let _ = thread.join();
            }
        }
    }
}

impl Shared {
    fn run(&self) {
        let mut state = self.state.lock();
        loop {
            let Some((since, number, job)) = state.waiting.pop_front() else {
                if state.dropped {
                    return;
                }
                self.ready.wait(&mut state);
                continue;
            };
            drop(state);
            job();
            state = self.state.lock();
            state.open.remove(&(since, number));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn runs_in_order_within_its_bound_and_tells_the_age() {
        let pool = DiskThreads::start(DiskThreadsConfig {
            name: "test",
            threads: 1,
            open_max: 2,
        })
        .unwrap();
        assert_eq!(pool.oldest(), None);
        let (release, gate) = mpsc::channel::<()>();
        let (done, order) = mpsc::channel();
        let first = done.clone();
        pool.submit(move || {
            gate.recv().unwrap();
            first.send(1).unwrap();
        })
        .unwrap();
        let second = done.clone();
        pool.submit(move || second.send(2).unwrap()).unwrap();
        assert_eq!(pool.submit(|| ()), Err(SubmitError::Full));
        assert!(pool.oldest().is_some() && pool.open() == 2);
        release.send(()).unwrap();
        assert_eq!((order.recv(), order.recv()), (Ok(1), Ok(2)));
        pool.close();
        assert_eq!(pool.submit(|| ()), Err(SubmitError::Closed));
    }

    #[test]
    fn dropping_runs_what_waits() {
        let pool = DiskThreads::start(DiskThreadsConfig {
            name: "test",
            threads: 2,
            open_max: 100,
        })
        .unwrap();
        let (done, results) = mpsc::channel();
        for number in 0..50 {
            let done = done.clone();
            pool.submit(move || done.send(number).unwrap()).unwrap();
        }
        drop(pool);
        drop(done);
        let mut seen: Vec<i32> = results.iter().collect();
        seen.sort_unstable();
        assert_eq!(seen, (0..50).collect::<Vec<_>>());
    }
}
