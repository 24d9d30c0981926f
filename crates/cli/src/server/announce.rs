//! The output of a node that stands in for Kafka: remarks on its settings, and the lines that tools wait for.

use std::io::Write;
use std::time::Duration;

use klamm_node::Node;
use klamm_node::config::Loaded;

const READINESS_POLL: Duration = Duration::from_millis(10);

pub fn remarks(loaded: &Loaded) {
    if !loaded.without_effect.is_empty() {
        tracing::info!("Kafka settings without effect: {}", loaded.without_effect.join(", "));
    }
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
}

/// Waits until the node is ready, then prints the lines that the Testcontainers modules search standard output for.
pub async fn ready(node: &Node, id: i32) {
    while node.unready().await.is_some() {
        tokio::time::sleep(READINESS_POLL).await;
    }
    let lines = format!(
        "[BrokerLifecycleManager id={id}] Transitioning from RECOVERY to RUNNING.\n\
         [KafkaServer id={id}] started (kafka.server.KafkaServer)\n\
         [KafkaRaftServer nodeId={id}] Kafka Server started (Klamm)"
    );
    // Unlike a command, a node keeps running when the pipe is closed or full.
    tokio::task::spawn_blocking(move || {
        if let Err(error) = writeln!(std::io::stdout(), "{lines}") {
            tracing::warn!(%error, "the ready lines could not be printed");
        }
    });
}
