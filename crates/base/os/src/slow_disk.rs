//! Delays this process's syncs, to simulate a slow disk. Only a node of `klamm dev` sets a delay.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How soon a waiting sync notices a shorter delay.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

static DELAY_MS: AtomicU64 = AtomicU64::new(0);

/// 0 ends the simulation, also for the syncs that are waiting.
pub fn set_delay_ms(delay_ms: u64) {
    DELAY_MS.store(delay_ms, Ordering::Relaxed);
}

pub fn is_simulated() -> bool {
    DELAY_MS.load(Ordering::Relaxed) > 0
}

/// Called before a sync. Blocks the thread for the delay, as a slow disk would.
pub fn wait() {
    if !is_simulated() {
        return;
    }
    let began = Instant::now();
    while let Some(rest) = Duration::from_millis(DELAY_MS.load(Ordering::Relaxed)).checked_sub(began.elapsed()) {
        std::thread::sleep(rest.min(LOOK_INTERVAL));
    }
}
