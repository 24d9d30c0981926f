//! Measures the records that were set aside. The disk is the only source, because operators discard them with a command
//! that works on files.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use klamm_partition::set_aside::{self, Entry, Kind};
use klamm_types::chain;

use crate::partitions::state::directory::Directory;
use crate::partitions::state::shared::Shared;

const INTERVAL_MIN: Duration = Duration::from_secs(3);
/// Listing a large data directory takes about one part in this many of the housekeeper's time.
const TIME_PARTS: u32 = 200;
const INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Updates the gauges, and returns the time of the next update.
pub(super) fn measure(shared: &Shared, directory: &Directory) -> Instant {
    let began = Instant::now();
    match set_aside::list(directory.data.disk.as_ref(), &directory.data.path) {
        Ok(entries) => {
            let bytes = |kind| {
                entries
                    .iter()
                    .filter(|entry| entry.kind == kind)
                    .map(Entry::size_bytes)
                    .sum()
            };
            directory.set_aside_bytes.store(bytes(Kind::Truncated), Relaxed);
            directory.stray_bytes.store(bytes(Kind::Stray), Relaxed);
            let set_aside = shared.working().map(|one| one.set_aside_bytes.load(Relaxed));
            shared.metrics.set_aside_bytes.set(set_aside.sum());
            let strays = shared.working().map(|one| one.stray_bytes.load(Relaxed));
            shared.metrics.stray_bytes.set(strays.sum());
        }
        Err(error) => tracing::warn!(
            error = chain(&error),
            "measuring the records that were set aside failed"
        ),
    }
    Instant::now() + (began.elapsed() * TIME_PARTS).clamp(INTERVAL_MIN, INTERVAL_MAX)
}
