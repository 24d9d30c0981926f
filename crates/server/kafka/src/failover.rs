//! Keeps third-party clients from outrunning a failover.
//!
//! A client sees a killed broker's connections close as early as the other brokers do. It asks for metadata at once, is
//! told the dead leader, and backs off for far longer than the failover takes. So a request that concerns the
//! leaderships of a *suspect*, a broker that has just hung up, is *held* until the suspect is replaced or answers again.
//!
//! A held request blocks its connection, so all holds of one incident share one deadline.

use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata_records::metadata::Cause;
use klamm_types::{NodeId, TopicPartition};
use tokio::time::{Instant, timeout_at};

use crate::context::Client;

/// How long a killed broker is listed after the hold's deadline. A consumer's request may be queued behind a fetch.
const LISTING_TIME: Duration = Duration::from_secs(1);

impl Client {
    /// Waits while `concerns` is true of a suspect.
    pub async fn hold(&self, concerns: impl Fn(&Image, NodeId) -> bool) {
        // This client asks again as soon as there can be a new leader.
        if self.peer_state.is_klamm() {
            return;
        }
        let hold = self.shared.settings.failover_hold;
        for (suspect, hung_up_at) in self.shared.hang_ups.recent(hold) {
            if concerns(&self.image(), suspect) {
                Box::pin(self.await_failover(suspect, hung_up_at + hold, &concerns)).await;
            }
        }
    }

    /// Holds a request for a suspect's partition, which this broker would have to refuse. The client has heard from
    /// another broker that this one is the new leader.
    pub async fn hold_partitions<T>(&self, entries: &[T], partition: fn(&T) -> Option<TopicPartition>) {
        self.hold(|image, suspect| {
            let partitions = entries.iter().filter_map(partition);
            let mut states = partitions.filter_map(|asked| image.partition(asked.topic, asked.partition));
            states.any(|state| state.leader == Some(suspect))
        })
        .await;
    }

    async fn await_failover(&self, suspect: NodeId, deadline: Instant, concerns: &impl Fn(&Image, NodeId) -> bool) {
        self.shared.metrics.failover_holds.add(1);
        let replaced = async {
            loop {
                let image = self.image();
                if !concerns(&image, suspect) {
                    return;
                }
                self.metadata().newer_image(image.applied_index()).await;
            }
        };
        tokio::select! {
            _ = timeout_at(deadline, replaced) => {}
            () = self.shared.hang_ups.until_cleared(suspect) => {}
        }
    }

    /// The fenced brokers that this client should still find in the broker list while it moves its partitions.
    ///
    /// If one response both moves a partition and drops its former leader, librdkafka forgets the new leader until its
    /// next scan, up to a second later. Only a broker whose port has refused a connection is listed: the removal of a
    /// silent broker is what ends a client's requests to it.
    pub fn just_killed(&self, image: &Image) -> Vec<NodeId> {
        let hold = self.shared.settings.failover_hold;
        if hold.is_zero() || !self.peer_state.drops_unlisted_brokers() {
            return Vec::new();
        }
        let is_killed = |node: &NodeId| {
            image
                .broker(*node)
                .is_some_and(|broker| broker.fenced && broker.cause == Cause::ProcessEnded)
        };
        let recent = self.shared.hang_ups.recent(hold + LISTING_TIME);
        recent.into_iter().map(|(node, _)| node).filter(is_killed).collect()
    }
}
