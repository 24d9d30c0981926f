//! Logs at intervals which brokers have joined and left ISRs.

use std::sync::Weak;
use std::time::Duration;

use crate::partitions::state::shared::Shared;

const INTERVAL: Duration = Duration::from_secs(1);

/// Logs the changes at intervals, until the data path is dropped.
pub(crate) async fn write(shared: Weak<Shared>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(shared) = shared.upgrade() else { return };
        for line in shared.to_controller.isr_changes.take_lines() {
            tracing::info!("{line}");
        }
    }
}
