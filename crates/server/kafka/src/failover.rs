//! Keeps third-party clients from outrunning a failover.
//!
//! A client sees a killed broker's connections close as early as the other brokers do. It asks for metadata at once, is
//! told the dead leader, and backs off for far longer than the failover takes. So a request that concerns the
//! leaderships of a *suspect*, a broker that has just hung up, is *held* until the suspect is replaced or answers again.
//!
//! A held request blocks its connection, so all holds of one incident share one deadline.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata_records::metadata::Cause;
use klamm_types::{NodeId, TopicPartition};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::context::Client;

/// How long a killed broker is listed after the hold's deadline. A consumer's request may be queued behind a fetch.
const LISTING_TIME: Duration = Duration::from_secs(1);

/// What a connection shows about its client's need for a killed broker in the broker list. An admin client must not
/// learn of that broker, because a group listing goes to every known broker.
#[derive(Default)]
pub(crate) struct Usage {
    carries_records: AtomicBool,
    lists_groups: AtomicBool,
    /// The hang-ups during whose failover the client has connected or asked for metadata. Such a client has probably
    /// lost its only busy connection. Without the hold, it would have been told of the broker anyway.
    witnessed: Mutex<Vec<(NodeId, Instant)>>,
}

impl Usage {
    pub fn note_records(&self) {
        self.carries_records.store(true, Ordering::Relaxed);
    }

    pub fn note_group_listing(&self) {
        self.lists_groups.store(true, Ordering::Relaxed);
    }

    fn gains_from_listing(&self, hang_up: &(NodeId, Instant)) -> bool {
        !self.lists_groups.load(Ordering::Relaxed)
            && (self.carries_records.load(Ordering::Relaxed) || self.witnessed.lock().contains(hang_up))
    }
}

impl Client {
    /// Notes the failovers that are in progress while the client connects or asks for metadata.
    pub fn note_suspects(&self) {
        let mut suspects = self.shared.hang_ups.recent(self.shared.settings.failover_hold);
        suspects.retain(|&(node, _)| self.image().is_alive(node));
        if !suspects.is_empty() {
            *self.usage.witnessed.lock() = suspects;
        }
    }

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
    /// silent broker ends the client's pending requests there.
    ///
    /// The client keeps its reconnect backoff for a listed broker, so the controller avoids that broker in the next
    /// failover. Listing the broker with a survivor's address would lengthen the pauses in a series of kills.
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
        let mut recent = self.shared.hang_ups.recent(hold + LISTING_TIME);
        recent.retain(|hang_up| self.usage.gains_from_listing(hang_up));
        recent.into_iter().map(|(node, _)| node).filter(is_killed).collect()
    }
}
