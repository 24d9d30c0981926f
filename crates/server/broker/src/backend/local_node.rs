//! The part of the backend for information about the node itself.

use futures_util::future::BoxFuture;
use klamm_metadata_records::metadata::{DemotionScope, Symptom};
use klamm_metadata_records::requests::BrokerLatency;
use klamm_trace::Tracer;
use klamm_transport::HangUps;
use klamm_types::{DirectoryId, NodeId, TopicPartition};

/// This node's identity, tracer, settings and data directories.
pub trait LocalNode: Send + Sync {
    /// This node's id.
    fn node_id(&self) -> NodeId;

    /// The cluster id as clients see it.
    fn cluster_id(&self) -> String;

    /// Creates the spans of traced requests.
    fn tracer(&self) -> Tracer {
        Tracer::off()
    }

    /// This node's clock, and the clocks that it has read.
    fn clocks(&self) -> Vec<NodeClock> {
        Vec::new()
    }

    /// Every registered broker's latencies and demotion.
    fn broker_health(&self) -> Vec<BrokerHealth> {
        Vec::new()
    }

    /// The peers that have closed their connections, and may be dead.
    fn hang_ups(&self) -> HangUps {
        HangUps::default()
    }

    /// Resolves when this broker's clients should be disconnected, because its disk or its link holds up their requests
    /// and other brokers have taken over.
    fn strands_clients(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    /// The settings of this node's process, in the order of their reference.
    fn node_settings(&self) -> Vec<NodeSetting>;

    /// Where this node keeps its replicas, and how large they are. Offline directories are listed too.
    fn describe_data_directories(&self) -> BoxFuture<'static, Vec<DataDirectory>>;
}

/// A node's clock, compared with the majority's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeClock {
    pub node: NodeId,
    /// `None` while no majority is known.
    pub skew_ms: Option<i64>,
    pub pauses_expiry: bool,
    /// How far this clock has jumped forward, while the majority's jump delays expiry. Otherwise 0.
    pub jump_ms: i64,
    /// The rest of that delay.
    pub delay_ms: i64,
}

/// A broker as the controller has last assessed it.
#[derive(Clone, Debug, PartialEq)]
pub struct BrokerHealth {
    pub broker: NodeId,
    /// `None` for a fenced broker, and while this node has no recent assessment.
    pub latency: Option<BrokerLatency>,
    pub is_slow: bool,
    /// Of the current finding, or else of the automatic demotion.
    pub symptom: Symptom,
    pub manual: DemotionScope,
    pub automatic: DemotionScope,
    pub is_behind: bool,
    /// A sentence without its subject; empty for a sound broker.
    pub summary: String,
}

/// One setting of this node, as DescribeConfigs shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSetting {
    pub name: String,
    /// `None` if the value must not be shown.
    pub value: Option<String>,
    pub default: Option<String>,
    pub kind: SettingKind,
    pub documentation: String,
}

/// A directory with the replicas in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataDirectory {
    /// `None` if the directory has never been usable.
    pub id: Option<DirectoryId>,
    /// The absolute path, for people and tools.
    pub path: String,
    /// Why the directory is offline, or does not respond.
    pub failure: Option<String>,
    /// The size of its disk.
    pub total_bytes: Option<u64>,
    /// Free space there, without the reserve.
    pub usable_bytes: Option<u64>,
    /// Directories with the same number share their space.
    pub file_system: u64,
    pub saturation_percent: u8,
    /// Ordered by topic id and partition.
    pub replicas: Vec<StoredReplica>,
}

/// One replica on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredReplica {
    pub partition: TopicPartition,
    /// The size of all segments together.
    pub size_bytes: u64,
    /// For the copy of a replica that is moving to this directory: the number of offsets that it lacks.
    pub future_lag: Option<u64>,
}

/// The type of a setting, in Kafka's terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingKind {
    Boolean,
    String,
    Int,
    Short,
    Long,
    Double,
    List,
    Password,
}
