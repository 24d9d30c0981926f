//! The table of settings: name, type, default, bounds and a description.
//!
//! A topic setting with a cluster-wide default names the key of that default (Kafka's broker-level name), so that both
//! are declared in one place.

use super::cluster_table::CLUSTER_SETTINGS;
use super::validation::{self, DEFAULT_STRATEGY, STRATEGIES};

/// The type of a setting's value, in Kafka's terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Boolean,
    String,
    Int,
    Long,
    Double,
    List,
}

impl Kind {
    /// Kafka's number in DescribeConfigs.
    pub fn number(self) -> i8 {
        match self {
            Kind::Boolean => 1,
            Kind::String => 2,
            Kind::Int => 3,
            Kind::Long => 5,
            Kind::Double => 6,
            Kind::List => 7,
        }
    }
}

/// The values that a setting accepts, within its type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Bounds {
    Any,
    /// Both inclusive.
    Range(i64, i64),
    /// The first number, or the range between the other two.
    ValueOrRange(i64, i64, i64),
    /// Both inclusive.
    Fraction(f64, f64),
    /// Any number above 0.
    Positive,
    /// For strings, one of these. For lists, any of these.
    OneOf(&'static [&'static str]),
    /// `*`, or a list of replicas as PARTITION:BROKER.
    Replicas,
    /// A list of LEVEL and MODULE=LEVEL.
    LogFilter,
    /// `earliest`, `latest`, or `by_duration:` and an ISO 8601 duration.
    OffsetReset,
    /// Empty, or a topic name without the prefix of internal topics.
    TopicName,
    /// The keys of client tags, within the limits of Kafka Streams.
    TagKeys,
}

impl Bounds {
    /// A description of the accepted values, for error messages and the reference.
    pub fn accepted(self, kind: Kind) -> String {
        match (kind, self) {
            (Kind::Boolean, _) => "true or false".into(),
            (_, Bounds::Range(i64::MIN, i64::MAX)) => "a number".into(),
            (_, Bounds::Range(min, i64::MAX)) => format!("a number of at least {min}"),
            (_, Bounds::Range(min, max)) => format!("a number from {min} to {max}"),
            (_, Bounds::LogFilter) => format!("a list of LEVEL and MODULE=LEVEL ({})", LOG_LEVELS.join(", ")),
            (_, Bounds::ValueOrRange(value, min, i64::MAX)) => format!("{value} or a number of at least {min}"),
            (_, Bounds::ValueOrRange(value, min, max)) => format!("{value} or a number from {min} to {max}"),
            (_, Bounds::Fraction(min, max)) => format!("a number from {min} to {max}"),
            (_, Bounds::Positive) => "a number above 0".into(),
            (Kind::List, Bounds::OneOf(allowed)) => format!("a list of {}", allowed.join(", ")),
            (_, Bounds::OneOf(allowed)) => format!("one of {}", allowed.join(", ")),
            (_, Bounds::OffsetReset) => "earliest, latest or by_duration:PnDTnHnMn.nS".into(),
            (_, Bounds::TopicName) => "empty or a topic name that does not start with two underscores".into(),
            (_, Bounds::TagKeys) => "a list of at most 5 different keys of 1 to 20 characters".into(),
            (_, Bounds::Replicas) => "* or a list of PARTITION:BROKER".into(),
            (Kind::Int | Kind::Long | Kind::Double, Bounds::Any) => "a number".into(),
            (Kind::String | Kind::List, Bounds::Any) => "text".into(),
        }
    }
}

/// A setting of topics.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TopicSetting {
    pub name: &'static str,
    pub kind: Kind,
    pub default: &'static str,
    pub bounds: Bounds,
    /// The key of its cluster-wide default.
    pub cluster_name: Option<&'static str>,
    pub doc: &'static str,
}

/// A setting of the whole cluster that is not a default for topics.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ClusterSetting {
    pub name: &'static str,
    pub kind: Kind,
    pub default: &'static str,
    pub bounds: Bounds,
    pub doc: &'static str,
}

/// The levels in a log filter.
pub const LOG_LEVELS: &[&str] = &["off", "error", "warn", "info", "debug", "trace"];

const LONG_MAX: &str = "9223372036854775807";
pub(super) const INT: i64 = i32::MAX as i64;

const fn setting(name: &'static str, kind: Kind, default: &'static str, bounds: Bounds) -> TopicSetting {
    TopicSetting {
        name,
        kind,
        default,
        bounds,
        cluster_name: None,
        doc: "",
    }
}

const fn strategy(name: &'static str) -> TopicSetting {
    setting(name, Kind::String, DEFAULT_STRATEGY, Bounds::OneOf(STRATEGIES))
}

impl TopicSetting {
    const fn cluster(mut self, name: &'static str) -> TopicSetting {
        self.cluster_name = Some(name);
        self
    }

    const fn doc(mut self, doc: &'static str) -> TopicSetting {
        self.doc = doc;
        self
    }
}

const NON_NEGATIVE: Bounds = Bounds::Range(0, i64::MAX);
pub(super) const POSITIVE: Bounds = Bounds::Range(1, i64::MAX);
const MINUS_ONE_UP: Bounds = Bounds::Range(-1, i64::MAX);

/// The topic setting and cluster default that limits a record's decompressed size.
pub const RECORD_LIMIT: &str = "max.decompressed.message.bytes";
/// The default and maximum of [`RECORD_LIMIT`], which is the size of Java's largest array.
pub const NO_RECORD_LIMIT: &str = "2147483639";

/// All settings of topics, sorted by name.
pub const TOPIC_SETTINGS: &[TopicSetting] = &[
    setting(
        "cleanup.policy",
        Kind::List,
        "delete",
        Bounds::OneOf(&["compact", "delete"]),
    )
    .cluster("log.cleanup.policy")
    .doc(
        "With delete, whole segments are removed by age and size. With compact, the newest record of each key is \
         kept. The two can be combined. An empty list keeps everything.",
    ),
    setting(
        "compression.gzip.level",
        Kind::Int,
        "-1",
        Bounds::ValueOrRange(-1, 1, 9),
    )
    .cluster("compression.gzip.level")
    .doc("The compression level when compression.type is gzip. -1 selects the codec's default."),
    setting("compression.lz4.level", Kind::Int, "9", Bounds::Range(1, 17))
        .cluster("compression.lz4.level")
        .doc("The compression level when compression.type is lz4."),
    setting(
        "compression.type",
        Kind::String,
        "producer",
        Bounds::OneOf(COMPRESSION_TYPES),
    )
    .cluster("compression.type")
    .doc("The codec for stored batches. With producer, each batch keeps its original codec."),
    setting("compression.zstd.level", Kind::Int, "3", Bounds::Range(-131_072, 22))
        .cluster("compression.zstd.level")
        .doc("The compression level when compression.type is zstd."),
    setting(validation::KEY[0], Kind::Boolean, "false", Bounds::Any)
        .doc("Whether each key must carry the id of a schema that is registered under the expected subject."),
    strategy(validation::KEY_STRATEGY[0]).doc("How schema validation derives the expected subject of a key."),
    setting(validation::VALUE[0], Kind::Boolean, "false", Bounds::Any)
        .doc("Whether each value must carry the id of a schema that is registered under the expected subject."),
    strategy(validation::VALUE_STRATEGY[0]).doc("How schema validation derives the expected subject of a value."),
    setting("delete.retention.ms", Kind::Long, "86400000", NON_NEGATIVE)
        .cluster("log.cleaner.delete.retention.ms")
        .doc("How long compaction keeps tombstones. Accepted without effect on topics that are not compacted."),
    setting(super::DEAD_LETTERS_ENABLE, Kind::Boolean, "false", Bounds::Any)
        .doc("Whether share groups may use this topic as their dead-letter topic."),
    setting("file.delete.delay.ms", Kind::Long, "60000", NON_NEGATIVE)
        .cluster("log.segment.delete.delay.ms")
        .doc("How long the renamed files of a deleted segment stay on disk."),
    setting("flush.messages", Kind::Long, LONG_MAX, POSITIVE)
        .cluster("log.flush.interval.messages")
        .doc(
            "With klamm.durability=replicated, the number of unflushed records that starts a flush. 1 means \
             klamm.durability=fsync.",
        ),
    setting("flush.ms", Kind::Long, LONG_MAX, NON_NEGATIVE)
        .cluster("log.flush.interval.ms")
        .doc("With klamm.durability=replicated, how long a written record may wait for the start of a flush."),
    setting(
        "follower.replication.throttled.replicas",
        Kind::List,
        "",
        Bounds::Replicas,
    )
    .doc("The replicas to which follower.replication.throttled.rate applies."),
    setting("index.interval.bytes", Kind::Int, "4096", Bounds::Range(0, INT))
        .cluster("log.index.interval.bytes")
        .doc("The approximate number of log bytes between two entries of the offset index."),
    setting(super::BACKUP_ENABLE, Kind::Boolean, "true", Bounds::Any)
        .cluster(super::BACKUP_ENABLE)
        .doc("Whether backups include the topic's records. klamm.backup.max.loss.ms turns backups on."),
    setting(
        "klamm.durability",
        Kind::String,
        "fsync",
        Bounds::OneOf(&["fsync", "replicated"]),
    )
    .cluster("klamm.durability")
    .doc(
        "When a write is acknowledged. With fsync, every in-sync replica has flushed it to disk. With \
         replicated, every in-sync replica has written it to its file, which survives process crashes but not \
         the failure of all machines at once.",
    ),
    setting(validation::MODE, Kind::String, "enforce", Bounds::OneOf(&["enforce", "report"]))
        .doc("With enforce, schema validation refuses invalid batches. With report, it only counts violations."),
    setting(validation::PAYLOAD, Kind::Boolean, "false", Bounds::Any).doc(
        "Whether schema validation also checks each payload against its schema. Needs \
         confluent.key.schema.validation or confluent.value.schema.validation.",
    ),
    setting(
        "leader.replication.throttled.replicas",
        Kind::List,
        "",
        Bounds::Replicas,
    )
    .doc("The replicas to which leader.replication.throttled.rate applies."),
    setting("local.retention.bytes", Kind::Long, "-2", Bounds::Range(-2, i64::MAX))
        .cluster("log.local.retention.bytes")
        .doc("The size above which a tiered partition deletes uploaded segments from its disks. -2 means retention.bytes."),
    setting("local.retention.ms", Kind::Long, "-2", Bounds::Range(-2, i64::MAX))
        .cluster("log.local.retention.ms")
        .doc("How long a tiered partition keeps uploaded segments on its disks. -2 means retention.ms."),
    setting("max.compaction.lag.ms", Kind::Long, LONG_MAX, POSITIVE)
        .cluster("log.cleaner.max.compaction.lag.ms")
        .doc(
            "The maximum time before a record becomes eligible for compaction. Accepted without effect on topics \
             that are not compacted.",
        ),
    setting(RECORD_LIMIT, Kind::Int, NO_RECORD_LIMIT, Bounds::Range(1, INT - 8))
        .cluster(RECORD_LIMIT)
        .doc("The maximum decompressed size of each record in a compressed batch that a producer sends."),
    setting("max.message.bytes", Kind::Int, "1048588", Bounds::Range(0, INT))
        .cluster("message.max.bytes")
        .doc("The maximum size of a record batch, after compression."),
    setting("message.timestamp.after.max.ms", Kind::Long, "3600000", NON_NEGATIVE)
        .cluster("log.message.timestamp.after.max.ms")
        .doc("How far a record's CreateTime may be ahead of the broker's clock."),
    setting("message.timestamp.before.max.ms", Kind::Long, LONG_MAX, NON_NEGATIVE)
        .cluster("log.message.timestamp.before.max.ms")
        .doc("How far a record's CreateTime may be behind the broker's clock."),
    setting(
        "message.timestamp.type",
        Kind::String,
        "CreateTime",
        Bounds::OneOf(&["CreateTime", "LogAppendTime"]),
    )
    .cluster("log.message.timestamp.type")
    .doc("Whether record timestamps come from the producer (CreateTime) or the leader (LogAppendTime)."),
    setting(
        "min.cleanable.dirty.ratio",
        Kind::Double,
        "0.5",
        Bounds::Fraction(0.0, 1.0),
    )
    .cluster("log.cleaner.min.cleanable.ratio")
    .doc(
        "Compaction starts when this fraction of the log is uncompacted. Accepted without effect on topics that \
         are not compacted.",
    ),
    setting("min.compaction.lag.ms", Kind::Long, "0", NON_NEGATIVE)
        .cluster("log.cleaner.min.compaction.lag.ms")
        .doc(
            "The minimum time before a record becomes eligible for compaction. Accepted without effect on topics \
             that are not compacted.",
        ),
    setting("min.insync.replicas", Kind::Int, "2", Bounds::Range(1, INT))
        .cluster("min.insync.replicas")
        .doc("The number of in-sync replicas that a write with acks=all needs, capped at the replication factor."),
    setting("preallocate", Kind::Boolean, "false", Bounds::Any)
        .cluster("log.preallocate")
        .doc("Whether to preallocate segment files. Accepted without effect, because files grow as they are written."),
    setting(validation::KEY[1], Kind::Boolean, "false", Bounds::Any)
        .doc("Another name for confluent.key.schema.validation."),
    strategy(validation::KEY_STRATEGY[1]).doc("Another name for confluent.key.subject.name.strategy."),
    setting(validation::VALUE[1], Kind::Boolean, "false", Bounds::Any)
        .doc("Another name for confluent.value.schema.validation."),
    strategy(validation::VALUE_STRATEGY[1]).doc("Another name for confluent.value.subject.name.strategy."),
    setting("remote.copy.lag.bytes", Kind::Long, "-1", MINUS_ONE_UP)
        .cluster("log.remote.copy.lag.bytes")
        .doc("A record's upload waits for remote.copy.lag.ms, or until this many newer bytes follow. -1 means the local limit."),
    setting("remote.copy.lag.ms", Kind::Long, "0", MINUS_ONE_UP)
        .cluster("log.remote.copy.lag.ms")
        .doc("How long a record's upload waits, unless remote.copy.lag.bytes is reached first. -1 means the local limit."),
    setting("remote.log.copy.disable", Kind::Boolean, "false", Bounds::Any)
        .doc("Whether a tiered topic stops uploading. Its tiered records stay readable until they expire."),
    setting("remote.log.delete.on.disable", Kind::Boolean, "false", Bounds::Any)
        .doc("Whether remote.storage.enable may be turned off, which deletes the records that are only in the bucket."),
    setting(super::REMOTE_STORAGE_ENABLE, Kind::Boolean, "false", Bounds::Any)
        .doc("Whether the topic's records are uploaded to the bucket. A compacted topic cannot be tiered."),
    // Any negative number means "no limit", as in Kafka.
    setting("retention.bytes", Kind::Long, "-1", Bounds::Range(i64::MIN, i64::MAX))
        .cluster("log.retention.bytes")
        .doc("The size above which a partition deletes its oldest segments. -1 means no limit."),
    setting("retention.ms", Kind::Long, "604800000", MINUS_ONE_UP)
        .cluster("log.retention.ms")
        .doc("How long segments are kept before they are deleted. -1 means no limit."),
    setting("segment.bytes", Kind::Int, "1073741824", Bounds::Range(1_048_576, INT))
        .cluster("log.segment.bytes")
        .doc("The size at which the log rolls to a new segment."),
    setting("segment.index.bytes", Kind::Int, "10485760", Bounds::Range(4, INT))
        .cluster("log.index.size.max.bytes")
        .doc("The index size at which the log rolls to a new segment."),
    setting("segment.jitter.ms", Kind::Long, "0", NON_NEGATIVE)
        .cluster("log.roll.jitter.ms")
        .doc("The maximum jitter subtracted from segment.ms, so that logs do not all roll at once."),
    setting("segment.ms", Kind::Long, "604800000", POSITIVE)
        .cluster("log.roll.ms")
        .doc("The age at which the log rolls to a new segment, even if the current one is not full."),
    setting("unclean.leader.election.enable", Kind::Boolean, "false", Bounds::Any)
        .cluster("unclean.leader.election.enable")
        .doc("Whether a replica that may be missing acknowledged records can become leader as a last resort."),
];

const COMPRESSION_TYPES: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];

pub fn topic_setting(name: &str) -> Option<&'static TopicSetting> {
    let position = TOPIC_SETTINGS.binary_search_by(|setting| setting.name.cmp(name));
    position.ok().and_then(|position| TOPIC_SETTINGS.get(position))
}

/// The cluster-level setting of this name, including defaults for topic settings.
pub fn cluster_setting(name: &str) -> Option<ClusterSetting> {
    if let Some(setting) = CLUSTER_SETTINGS.iter().find(|setting| setting.name == name) {
        return Some(*setting);
    }
    let setting = topic_default(name)?;
    Some(ClusterSetting {
        name: setting.cluster_name?,
        kind: setting.kind,
        default: setting.default,
        bounds: setting.bounds,
        doc: setting.doc,
    })
}

/// The names of all cluster-level settings, including defaults for topic settings.
pub fn cluster_names() -> impl Iterator<Item = &'static str> {
    let defaults = TOPIC_SETTINGS.iter().filter_map(|setting| setting.cluster_name);
    defaults.chain(CLUSTER_SETTINGS.iter().map(|setting| setting.name))
}

/// The topic setting whose default has this cluster-level name.
pub(super) fn topic_default(name: &str) -> Option<&'static TopicSetting> {
    TOPIC_SETTINGS.iter().find(|setting| setting.cluster_name == Some(name))
}
