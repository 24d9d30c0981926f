//! The events of a run in their order, its result, and the limits for its real time. A seed that takes too long fails
//! and shows these events.
//!
//! Virtual time stands still while a task spins, and that tick never ends. Only another thread can notice this, and it
//! ends the process.

use std::fmt::{self, Display};
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// What happened in a run that kept all promises.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub leaderships: usize,
    pub snapshots_installed: u64,
    pub voter_changes: u64,
    /// Changes of voters that were refused for lack of a live majority.
    pub unsafe_changes: u64,
    /// Changes of voters whose leader died between the two steps.
    pub changes_interrupted: u64,
    pub crashes: u64,
    pub crashes_with_loss: u64,
    /// Truncations of the log, and the most entries that one of them removed.
    pub truncations: u64,
    pub truncated_max: u64,
    pub stores_lost: u64,
    pub copies_restored: u64,
    pub writes: u64,
    /// Writes whose outcome the client does not know.
    pub unknown: u64,
    pub healed_in_ms: u64,
}

/// A broken promise, and what led to it.
pub struct Failure {
    pub seed: u64,
    pub broken: String,
    pub timeline: Vec<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.timeline {
            writeln!(f, "{line}")?;
        }
        let Failure { seed, broken, .. } = self;
        writeln!(f, "seed {seed}: {broken}")?;
        let next = seed + 1;
        write!(
            f,
            "again: KLAMM_SEEDS={seed}..{next} cargo test -p klamm-controller --lib seeds"
        )
    }
}

/// How long a seed may take. On an idle machine it takes about a second.
const SEED_TIME_MAX: Duration = Duration::from_secs(120);
/// How much longer its last tick may take.
const TICK_TIME_MAX: Duration = Duration::from_secs(30);

/// Clones share the same lines.
#[derive(Clone, Default)]
pub struct Timeline {
    now_ms: Arc<AtomicU64>,
    lines: Arc<Mutex<Vec<String>>>,
}

impl Timeline {
    pub fn set_now(&self, at_ms: u64) {
        self.now_ms.store(at_ms, Ordering::Relaxed);
    }

    pub fn say(&self, what: impl Display) {
        let line = format!("{:>6} {what}", self.now_ms.load(Ordering::Relaxed));
        self.lines.lock().push(line);
    }

    pub fn lines(&self) -> Vec<String> {
        self.lines.lock().clone()
    }
}

/// Makes sure that a run ends. Its thread ends when this is dropped.
pub struct Watchdog {
    begin: Instant,
    _alive: mpsc::Sender<()>,
}

impl Watchdog {
    pub fn begin(seed: u64, timeline: Timeline) -> Watchdog {
        let (alive, ended) = mpsc::channel::<()>();
        std::thread::spawn(move || {
            if ended.recv_timeout(SEED_TIME_MAX + TICK_TIME_MAX) == Err(mpsc::RecvTimeoutError::Timeout) {
                let lines = timeline.lines().join("\n");
                let now_ms = timeline.now_ms.load(Ordering::Relaxed);
                // Not printed by a macro: the test harness would capture the output, and lose it with the process.
                let text = format!("{lines}\nseed {seed}: the tick at {now_ms} ms does not end: a task spins\n");
                let _ = std::io::stderr().write_all(text.as_bytes());
                std::process::abort();
            }
        });
        Watchdog {
            begin: Instant::now(),
            _alive: alive,
        }
    }

    pub fn check(&self) -> Result<(), String> {
        if self.begin.elapsed() > SEED_TIME_MAX {
            Err(format!("the run took longer than {SEED_TIME_MAX:?} of real time"))
        } else {
            Ok(())
        }
    }
}
