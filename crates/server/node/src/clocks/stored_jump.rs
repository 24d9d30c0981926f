//! Keeps a clock jump in the data directory while it delays expiry, so that a restart does not end the delay.

use std::path::{Path, PathBuf};

use klamm_metadata::clocks::Jump;
use klamm_types::Timestamp;
use tokio::sync::watch;

use crate::lifecycle::directory::{remove_if_there, write_durably};

const FILE: &str = "clock-jump";

/// `None` if the file is missing or damaged.
pub(super) fn read(folder: &Path) -> Option<Jump> {
    let bytes = std::fs::read(folder.join(FILE)).ok()?;
    let [size_ms, seen, ends, ends_max] = serde_json::from_slice(&bytes).ok()?;
    Some(Jump {
        size_ms,
        seen: Timestamp(seen),
        ends: Timestamp(ends),
        ends_max: Timestamp(ends_max),
    })
}

/// Stores each change. This is a task of its own, so that a slow disk does not hold up the comparison of the clocks.
pub(super) async fn keep(folder: PathBuf, mut jumps: watch::Receiver<Option<Jump>>) {
    while jumps.changed().await.is_ok() {
        let (folder, jump) = (folder.clone(), *jumps.borrow_and_update());
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || write(&folder, jump)).await {
            tracing::warn!(%error, "cannot update the file {FILE}, so a restart may change the delay of expiry");
        }
    }
}

fn write(folder: &Path, jump: Option<Jump>) -> std::io::Result<()> {
    let Some(jump) = jump else {
        return remove_if_there(&folder.join(FILE));
    };
    let numbers = [jump.size_ms, jump.seen.0, jump.ends.0, jump.ends_max.0];
    write_durably(folder, FILE, &serde_json::to_vec(&numbers)?)
}
