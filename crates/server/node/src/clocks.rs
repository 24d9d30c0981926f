//! Reads the other nodes' clocks, and tells this node's [`WallClock`] the majority's time.
//!
//! If more than half of the readable clocks, and at least two, agree within `clock_skew_ms_max`, their median is the
//! majority's time. That time stays valid while the other nodes are down. `LogAppendTime` and the limits on record
//! timestamps use the later of the majority's time and the node's own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use klamm_broker::backend::NodeClock;
use klamm_broker::metrics::{Family, Value};
use klamm_broker::published_image::PublishedImage;
use klamm_controller::ControllerClient;
use klamm_metadata::Image;
use klamm_metadata::clocks::{Answer, Verdict, judge};
use klamm_proto::reachability::v1::ReadClockRequest;
use klamm_proto::reachability::v1::reachability_client::ReachabilityClient;
use klamm_transport::{Dialer, WallClock, WallTime, system_time};
use klamm_types::{NodeId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Code;
use tonic::transport::Channel;

use crate::config::NodeConfig;

klamm_broker::definitions! {
    "klamm_";
    /// How far this node's clock is ahead of the majority's. Absent while no majority is known.
    SKEW = "clock_skew_seconds": Gauge, "seconds", [];
    /// 1 while the node deletes nothing for its age, because no majority confirms its clock.
    PAUSED = "clock_expiry_paused": Gauge, "", [];
}

const INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL_WHILE_PAUSED: Duration = Duration::from_millis(250);
/// A reading is wrong by at most half of this time.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// A few clocks are enough to outvote a wrong one, however large the cluster is.
const PEERS_MAX: usize = 8;
/// A starting node waits this long for its peers before it warns.
const QUIET_START: Duration = Duration::from_secs(30);

type Addresses = BTreeMap<NodeId, String>;

pub(crate) struct Clocks {
    pub wall: WallClock,
    node: NodeId,
    /// The configured controllers, which stand for the voters until the quorum names those.
    controllers: Addresses,
    dialer: Dialer,
    /// The peers' clocks at the last comparison.
    others: Mutex<Vec<NodeClock>>,
}

struct Peer {
    node: NodeId,
    /// `None` if the address is malformed.
    channel: Option<Channel>,
    /// The time that the peer has just reported, and when.
    reading: Option<(Timestamp, Instant)>,
}

impl Clocks {
    pub fn new(config: &NodeConfig, dialer: Dialer) -> Arc<Clocks> {
        let controllers = config.controllers.iter();
        Arc::new(Clocks {
            wall: WallClock::new(config.clock_skew_ms_max),
            node: NodeId(config.node_id),
            controllers: controllers.map(|voter| (voter.node, voter.authority())).collect(),
            dialer,
            others: Mutex::default(),
        })
    }

    /// This node's clock, followed by the peers' clocks as this node sees them.
    pub fn describe(&self) -> Vec<NodeClock> {
        [&[described(self.node, self.wall.now())], &self.others.lock()[..]].concat()
    }

    pub fn families(&self) -> Vec<Family> {
        let now = self.wall.now();
        let mut families = vec![Family::single(&PAUSED, Value::Gauge(f64::from(now.pauses_expiry)))];
        families.extend(
            now.skew_ms
                .map(|ms| Family::single(&SKEW, Value::Gauge(ms as f64 / 1000.0))),
        );
        families
    }

    /// Compares the clocks until the node stops.
    pub async fn run(
        self: Arc<Self>,
        client: ControllerClient,
        published: PublishedImage,
        mut stop: watch::Receiver<bool>,
    ) {
        let (began, mut images) = (Instant::now(), published.watch());
        let mut has_warned = false;
        loop {
            let image = published.image();
            let mut peers = self.choose(client.voters(), &image);
            // Without metadata, a single controller does not know whether the cluster has brokers.
            let knows_peers = !peers.is_empty() || image.cluster_id().is_some();
            drop(image);
            if knows_peers {
                self.compare(&mut peers).await;
            }
            let now = self.wall.now();
            if now.pauses_expiry != has_warned && (now.skew_ms.is_some() || began.elapsed() > QUIET_START) {
                has_warned = now.pauses_expiry;
                log(now);
            }
            let pause = if now.pauses_expiry {
                INTERVAL_WHILE_PAUSED
            } else {
                INTERVAL
            };
            tokio::select! {
                _ = stop.changed() => return,
                // New metadata show that peers are up, and this node is about to serve.
                Ok(()) = images.changed(), if now.skew_ms.is_none() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// The voters come first, then the live brokers.
    fn choose(&self, voters: Addresses, image: &Image) -> Vec<Peer> {
        let voters = if voters.is_empty() { &self.controllers } else { &voters };
        let mut brokers: Vec<_> = image
            .brokers()
            .iter()
            .filter(|(node, _)| !voters.contains_key(node))
            .collect();
        brokers.sort_by_key(|(_, broker)| broker.fenced);
        let brokers = brokers.into_iter().map(|(node, broker)| (node, &broker.grpc_address));
        let chosen = voters.iter().chain(brokers).filter(|(node, _)| **node != self.node);
        let peer = |(&node, address): (&NodeId, &String)| Peer {
            node,
            channel: self.dialer.kept(node, address).ok(),
            reading: None,
        };
        chosen.take(PEERS_MAX).map(peer).collect()
    }

    async fn compare(&self, peers: &mut [Peer]) {
        let answers = join_all(peers.iter_mut().map(|peer| peer.ask(&self.wall))).await;
        let own = self.wall.origin_of(system_time(), Instant::now());
        match judge(own, &answers, self.wall.skew_max_ms()) {
            Verdict::Alone => self.wall.trust_system(),
            Verdict::Majority(origin) => self.wall.follow(origin),
            Verdict::Undecided => self.wall.watch_for_jumps(),
        }
        let seen = |peer: &Peer| {
            peer.reading
                .map(|(time, at)| described(peer.node, self.wall.check(time, at)))
        };
        *self.others.lock() = peers.iter().filter_map(seen).collect();
    }
}

impl Peer {
    async fn ask(&mut self, wall: &WallClock) -> Answer {
        let Some(channel) = self.channel.clone() else {
            return Answer::Silence;
        };
        let (mut client, sent) = (ReachabilityClient::new(channel), Instant::now());
        let asked = client.read_clock(ReadClockRequest { peer_id: self.node.0 });
        match tokio::time::timeout(ANSWER_MAX, asked).await {
            // After a pause of this process, a stale reply can arrive before the timer fires.
            Ok(Ok(reply)) if sent.elapsed() <= ANSWER_MAX => {
                let (time, at) = (Timestamp(reply.get_ref().time_ms), sent + sent.elapsed() / 2);
                self.reading = Some((time, at));
                Answer::Origin(wall.origin_of(time, at))
            }
            Ok(Err(status)) if status.code() == Code::Unimplemented => Answer::Unsupported,
            _ => Answer::Silence,
        }
    }
}

fn described(node: NodeId, time: WallTime) -> NodeClock {
    NodeClock {
        node,
        skew_ms: time.skew_ms,
        pauses_expiry: time.pauses_expiry,
    }
}

fn log(now: WallTime) {
    match now.skew_ms {
        _ if !now.pauses_expiry => tracing::info!("this node's clock agrees with the majority's; expiry resumes"),
        Some(skew_ms) => tracing::warn!(
            skew_ms,
            "the clock skew exceeds clock_skew_ms_max; retention by age, compaction and other expiry pause on this node"
        ),
        None => tracing::warn!(
            "no other node confirms this node's clock; retention by age, compaction and other expiry pause on this node"
        ),
    }
}
