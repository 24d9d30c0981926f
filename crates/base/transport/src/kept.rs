//! Keeps a connection open to each peer, and measures the round trip on it. An election then needs no handshake.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use klamm_proto::quorum::v1::IdentifyRequest;
use klamm_proto::quorum::v1::identity_client::IdentityClient;
use klamm_types::NodeId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;

use crate::channel::BadAddress;
use crate::hang_ups::HangUps;
use crate::round_trips::RoundTrips;

/// The pause between two measurements of a peer. It grows with the number of peers, which bounds an idle node's work.
const INTERVAL_MIN: Duration = Duration::from_millis(500);
const INTERVAL_PER_PEER: Duration = Duration::from_millis(100);
/// Bounds the rate of checks on a live node that keeps closing connections.
const RECHECK_PAUSE: Duration = Duration::from_millis(20);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// A connection is closed when nobody has asked for it for this long.
const UNUSED_MAX: Duration = Duration::from_secs(60);

/// A node and its address.
type Peer = (NodeId, String);

#[derive(Default)]
pub(crate) struct Kept {
    channels: Mutex<BTreeMap<Peer, Entry>>,
    pub hang_ups: HangUps,
}

struct Entry {
    channel: Channel,
    used: Instant,
}

impl Kept {
    /// The channel to a peer. The first call creates the channel with `create`, and starts the measurements.
    pub fn channel(
        self: &Arc<Self>,
        peer: Peer,
        round_trips: &RoundTrips,
        create: impl FnOnce() -> Result<Channel, BadAddress>,
    ) -> Result<Channel, BadAddress> {
        let mut channels = self.channels.lock();
        if let Some(entry) = channels.get_mut(&peer) {
            entry.used = Instant::now();
            return Ok(entry.channel.clone());
        }
        let channel = create()?;
        let entry = Entry {
            channel: channel.clone(),
            used: Instant::now(),
        };
        channels.insert(peer.clone(), entry);
        tokio::spawn(measure(
            Arc::downgrade(self),
            peer,
            channel.clone(),
            round_trips.clone(),
            self.hang_ups.clone(),
        ));
        Ok(channel)
    }

    /// The pause until the peer's next measurement. Removes an unused peer, and then returns `None`.
    fn next_pause(&self, peer: &Peer) -> Option<Duration> {
        let mut channels = self.channels.lock();
        if channels.get(peer)?.used.elapsed() > UNUSED_MAX {
            channels.remove(peer);
            return None;
        }
        Some(INTERVAL_MIN.max(INTERVAL_PER_PEER * channels.len() as u32))
    }
}

async fn measure(kept: Weak<Kept>, peer: Peer, channel: Channel, round_trips: RoundTrips, hang_ups: HangUps) {
    let node = peer.0;
    while let Some(pause) = kept.upgrade().and_then(|kept| kept.next_pause(&peer)) {
        // Only a call that began after a hang-up shows that the node is alive.
        let has_hung_up = hang_ups.contains(node);
        let call = || async {
            let took = time_call(channel.clone(), node).await?;
            if has_hung_up {
                hang_ups.clear(node);
            }
            Some(took)
        };
        round_trips.measure(node, call).await;
        if has_hung_up {
            // A dead node is polled at the usual rate.
            sleep(if hang_ups.contains(node) { pause } else { RECHECK_PAUSE }).await;
        }
        let _ = timeout(pause, hang_ups.until_noted(node)).await;
    }
    round_trips.forget(node);
}

pub(crate) async fn time_call(channel: Channel, node: NodeId) -> Option<Duration> {
    let began = Instant::now();
    let reply = timeout(CALL_TIMEOUT, IdentityClient::new(channel).identify(IdentifyRequest {})).await;
    (reply.ok()?.ok()?.get_ref().node_id == node.0).then(|| began.elapsed())
}
