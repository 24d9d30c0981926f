//! Reads the other nodes' clocks, and tells this node's [`WallClock`] the majority's time.
//!
//! If more than half of the readable clocks, and at least two, agree within `clock_skew_ms_max`, their median is the
//! majority's time. That time stays valid while the other nodes are down. `LogAppendTime` and the limits on record
//! timestamps use the later of the majority's time and the node's own. A forward jump of the majority's time delays
//! expiry; see [`JumpWatch`].

mod stored_jump;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use klamm_broker::backend::{NodeClock, NodeSetting, SettingKind};
use klamm_broker::metrics::{Family, Value};
use klamm_broker::published_image::PublishedImage;
use klamm_controller::ControllerClient;
use klamm_metadata::Image;
use klamm_metadata::clocks::{Answer, Jump, JumpWatch, Verdict, judge};
use klamm_proto::reachability::v1::ReadClockRequest;
use klamm_proto::reachability::v1::reachability_client::ReachabilityClient;
use klamm_transport::{Dialer, Expiry, WallClock, WallTime, system_time};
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
    /// 1 while the node deletes nothing for its age, because no majority confirms its clock or the time has jumped.
    PAUSED = "clock_expiry_paused": Gauge, "", [];
    /// How much longer a forward jump of the majority's time delays expiry on this node.
    DELAY = "clock_expiry_delay_seconds": Gauge, "seconds", [];
    /// How far this node's own clock has jumped forward, during that delay. Otherwise 0.
    JUMP = "clock_jump_seconds": Gauge, "seconds", [];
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
    /// The dedicated controllers whose replies said that their disks are full.
    lacking_space: Mutex<Vec<NodeId>>,
    data_dir: PathBuf,
    jump_delay_ms: u64,
    /// The jump that delays expiry.
    jump: watch::Sender<Option<Jump>>,
}

struct Peer {
    node: NodeId,
    /// `None` if the address is malformed.
    channel: Option<Channel>,
    /// The time that the peer has just reported, and when.
    reading: Option<(Timestamp, Instant)>,
    lacks_space: bool,
}

/// Why expiry is paused.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pause {
    None,
    Unconfirmed,
    Skew,
    OwnJump,
    OthersJump,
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
            lacking_space: Mutex::default(),
            data_dir: config.data_dir.clone(),
            jump_delay_ms: config.clock_jump_delay_ms,
            jump: watch::Sender::new(stored_jump::read(&config.data_dir)),
        })
    }

    /// This node's clock, followed by the peers' clocks as this node sees them.
    pub fn describe(&self) -> Vec<NodeClock> {
        [&[self.described(self.node, self.wall.now())], &self.others.lock()[..]].concat()
    }

    /// The read-only entries of DescribeConfigs that name the dedicated controllers with a full disk.
    pub fn full_controllers(&self) -> Vec<NodeSetting> {
        let entry = |node: &NodeId| NodeSetting {
            name: format!("klamm.full.controller.{node}"),
            // The value equals its default, so that tools do not report it as configured.
            default: Some(true.to_string()),
            value: Some(true.to_string()),
            kind: SettingKind::String,
            documentation: "The disk of this dedicated controller is full.".to_owned(),
        };
        self.lacking_space.lock().iter().map(entry).collect()
    }

    pub fn families(&self) -> Vec<Family> {
        let own = self.described(self.node, self.wall.now());
        let seconds = |definition, ms: i64| Family::single(definition, Value::Gauge(ms as f64 / 1000.0));
        let mut families = vec![
            Family::single(&PAUSED, Value::Gauge(f64::from(own.pauses_expiry))),
            seconds(&DELAY, own.delay_ms),
            seconds(&JUMP, own.jump_ms),
        ];
        families.extend(own.skew_ms.map(|ms| seconds(&SKEW, ms)));
        families
    }

    fn described(&self, node: NodeId, time: WallTime) -> NodeClock {
        let jump = self.jump.borrow().zip(time.skew_ms);
        // A clock that has stayed behind the majority's jump has not jumped.
        let jump_ms = jump.map(|(jump, skew_ms)| jump.size_ms.saturating_add(skew_ms));
        NodeClock {
            node,
            skew_ms: time.skew_ms,
            pauses_expiry: time.pauses_expiry,
            jump_ms: jump_ms
                .filter(|&ms| ms > 0 && ms.unsigned_abs() > self.wall.skew_max_ms())
                .unwrap_or(0),
            delay_ms: jump.map_or(0, |(jump, _)| jump.ends.0.saturating_sub(time.time.0).max(1)),
        }
    }

    /// Compares the clocks until the node stops.
    pub async fn run(
        self: Arc<Self>,
        client: ControllerClient,
        published: PublishedImage,
        mut stop: watch::Receiver<bool>,
    ) {
        let (began, mut images) = (Instant::now(), published.watch());
        let mut jumps = JumpWatch::new(self.wall.skew_max_ms(), self.jump_delay_ms, *self.jump.borrow());
        tokio::spawn(stored_jump::keep(self.data_dir.clone(), self.jump.subscribe()));
        let mut logged = Pause::None;
        loop {
            let image = published.image();
            let mut peers = self.choose(client.voters(), &image);
            // Without metadata, a single controller does not know whether the cluster has brokers.
            let knows_peers = !peers.is_empty() || image.cluster_id().is_some();
            drop(image);
            if knows_peers {
                self.compare(&mut peers, &mut jumps).await;
            }
            let now = self.described(self.node, self.wall.now());
            if Pause::of(&now) != logged && (now.skew_ms.is_some() || began.elapsed() > QUIET_START) {
                logged = Pause::of(&now);
                log(&now);
            }
            let pause = match Pause::of(&now) {
                Pause::None | Pause::OwnJump | Pause::OthersJump => INTERVAL,
                Pause::Skew | Pause::Unconfirmed => INTERVAL_WHILE_PAUSED,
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
            lacks_space: false,
        };
        chosen.take(PEERS_MAX).map(peer).collect()
    }

    async fn compare(&self, peers: &mut [Peer], jumps: &mut JumpWatch) {
        let answers = join_all(peers.iter_mut().map(|peer| peer.ask(&self.wall))).await;
        let own = self.wall.origin_of(system_time(), Instant::now());
        let origin = match judge(own, &answers, self.wall.skew_max_ms()) {
            Verdict::Alone => Some(own),
            Verdict::Majority(origin) => Some(origin),
            Verdict::Undecided => jumps.origin(),
        };
        if let Some(origin) = origin {
            let jump = jumps.observe(origin, self.wall.time_of(origin));
            self.wall
                .follow(origin, jump.map_or(Expiry::Allowed, |_| Expiry::Delayed));
            self.jump
                .send_if_modified(|known| std::mem::replace(known, jump) != jump);
        }
        let seen = |peer: &Peer| {
            peer.reading
                .map(|(time, at)| self.described(peer.node, self.wall.check(time, at)))
        };
        *self.others.lock() = peers.iter().filter_map(seen).collect();
        let lacking = peers.iter().filter(|peer| peer.lacks_space);
        *self.lacking_space.lock() = lacking.map(|peer| peer.node).collect();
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
                (self.reading, self.lacks_space) = (Some((time, at)), reply.get_ref().lacks_space);
                Answer::Origin(wall.origin_of(time, at))
            }
            Ok(Err(status)) if status.code() == Code::Unimplemented => Answer::Unsupported,
            _ => Answer::Silence,
        }
    }
}

impl Pause {
    fn of(clock: &NodeClock) -> Pause {
        match clock.skew_ms {
            _ if !clock.pauses_expiry => Pause::None,
            None => Pause::Unconfirmed,
            Some(_) if clock.jump_ms > 0 => Pause::OwnJump,
            Some(_) if clock.delay_ms > 0 => Pause::OthersJump,
            Some(_) => Pause::Skew,
        }
    }
}

fn log(clock: &NodeClock) {
    const EFFECT: &str = "retention by age, compaction and other expiry pause on this node";
    let (skew_ms, delay_ms) = (clock.skew_ms, clock.delay_ms);
    match Pause::of(clock) {
        Pause::None => tracing::info!("this node's clock agrees with the majority's; expiry resumes"),
        Pause::Unconfirmed => tracing::warn!("no other node confirms this node's clock; {EFFECT}"),
        Pause::Skew => tracing::warn!(skew_ms, "the clock skew exceeds clock_skew_ms_max; {EFFECT}"),
        Pause::OwnJump => tracing::warn!(
            jump_ms = clock.jump_ms,
            delay_ms,
            "this node's clock has jumped forward, or its machine was suspended; {EFFECT} (clock_jump_delay_ms)"
        ),
        Pause::OthersJump => tracing::warn!(
            skew_ms,
            delay_ms,
            "the majority's clocks have jumped forward, but this node's clock has not; {EFFECT}"
        ),
    }
}
