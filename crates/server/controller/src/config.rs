//! The configuration of a controller. It only holds values; they are checked when the controller starts.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use klamm_metadata::core::Settings;
use klamm_trace::Tracer;
use klamm_transport::{Dialer, NodeIdentity, WallClock};
use klamm_types::NodeId;

/// Upper limit for the batches in which entries are removed from the log.
const PURGE_BATCH_MAX: u64 = 256;

/// The configuration of one controller.
#[derive(Clone, Debug)]
pub struct ControllerConfig {
    pub identity: NodeIdentity,
    /// The folder for the quorum's store, the metadata snapshot and the voter list. Nothing else may be kept in it.
    pub folder: PathBuf,
    /// gRPC addresses (`host:port`) of the controllers that found the quorum, including this node's own. They must be
    /// the same on all of them. A node that is not listed, or whose store is lost, joins an existing quorum.
    pub voters: BTreeMap<NodeId, String>,
    /// The address at which the other controllers reach this node's gRPC server.
    pub own_address: String,
    /// Whether the data directory shows that this node has been a broker of the cluster, so a quorum must have existed.
    pub was_registered: bool,
    pub timing: Timing,
    /// The limits of the metadata core. The quorum fills in the cluster id.
    pub settings: Settings,
    pub wall_clock: WallClock,
    pub tracer: Tracer,
    /// Connects to other nodes.
    pub dialer: Dialer,
}

/// Intervals, timeouts and log limits of the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    pub heartbeat_interval: Duration,
    /// On a local network, a follower waits for the maximum plus a random time between both before it starts an election.
    pub election_timeout_min: Duration,
    pub election_timeout_max: Duration,
    /// A new snapshot of the metadata is written after this many entries.
    pub snapshot_entries: u64,
    /// A snapshot is also written at this interval if anything has changed, to lose little if the quorum is lost.
    pub snapshot_interval: Duration,
    /// Entries that stay in the log although a snapshot covers them, for members that are slightly behind.
    pub log_entries_kept: u64,
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout_min: Duration::from_millis(250),
            election_timeout_max: Duration::from_millis(400),
            snapshot_entries: 5_000,
            snapshot_interval: Duration::from_secs(60),
            log_entries_kept: 1_000,
        }
    }
}

impl Timing {
    /// The default timing, scaled so that a follower waits at most `timeout` for a silent leader.
    pub fn with_leader_timeout(timeout: Duration) -> Timing {
        Timing {
            election_timeout_min: timeout * 5 / 16,
            election_timeout_max: timeout / 2,
            ..Timing::default()
        }
    }

    pub(crate) fn to_openraft(self, cluster_name: String) -> openraft::Config {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        openraft::Config {
            cluster_name,
            heartbeat_interval: millis(self.heartbeat_interval),
            election_timeout_min: millis(self.election_timeout_min),
            election_timeout_max: millis(self.election_timeout_max),
            install_snapshot_timeout: 30_000,
            max_payload_entries: 64,
            max_append_entries: Some(64),
            replication_lag_threshold: self.snapshot_entries + self.log_entries_kept,
            snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(self.snapshot_entries),
            max_in_snapshot_log_to_keep: self.log_entries_kept,
            purge_batch_size: self.log_entries_kept.clamp(1, PURGE_BATCH_MAX),
            api_channel_size: Some(1_024),
            notification_channel_size: Some(4_096),
            state_machine_channel_size: Some(256),
            // `quorum::timers` sends the heartbeats and starts the elections.
            enable_tick: false,
            enable_elect: false,
            enable_pre_vote: Some(true),
            // A leader that restarts has to be elected again.
            enable_leader_restore: Some(false),
            backoff: Some("20ms 40ms 80ms ...200ms".into()),
            ..openraft::Config::default()
        }
    }
}
