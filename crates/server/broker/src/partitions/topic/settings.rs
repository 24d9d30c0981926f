//! A topic's effective settings, grouped by their users: the produce checks and the log.

use std::sync::Arc;

use klamm_log::{CompactionRules, LogConfig};
use klamm_metadata::Image;
use klamm_metadata::config::{
    Compression as TopicCodec, Durability, OFFSETS_TOPIC, TimestampType as TopicTimestamps, TopicConfig,
    ValidationConfig,
};
use klamm_record::{Compression, CompressionLevel, TimestampType};
use klamm_replication::Access;

use crate::partitions::topic::check::{ProduceRules, TopicCompression, TopicKeys};

/// A new coordinator replays the active segment, which is never compacted, and every acknowledgement of a share group
/// adds a record to it. Unlike `segment.bytes`, this cap does not limit the size of a batch.
const OFFSETS_SEGMENT_BYTES_MAX: u64 = 4 << 20;

/// The effective settings of one topic's partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSettings {
    pub produce: ProduceRules,
    /// With the topic's name, from which subjects are derived.
    pub validation: Option<(Arc<str>, ValidationConfig)>,
    pub log: LogConfig,
    pub durability: Durability,
}

impl TopicSettings {
    /// The settings of the topic `name` in `image`; `tail_bytes_max` is the node's own.
    pub fn of(image: &Image, name: &str, tail_bytes_max: usize) -> TopicSettings {
        let topic = image.effective_config(name);
        let mut log = log_config(&topic, tail_bytes_max);
        if name == OFFSETS_TOPIC {
            log.segment_bytes = log.segment_bytes.min(OFFSETS_SEGMENT_BYTES_MAX);
        }
        if image.holds_cleanup(name) {
            (log.retention_ms, log.retention_bytes, log.compaction) = (None, None, None);
        } else if let Some(tier) = image.tier_config(name) {
            log.local_retention_ms = (tier.local_retention_ms >= 0).then_some(tier.local_retention_ms);
            log.local_retention_bytes = u64::try_from(tier.local_retention_bytes).ok();
        }
        TopicSettings {
            produce: produce_rules(&topic),
            validation: image.validation_config(name).map(|config| (name.into(), config)),
            log,
            durability: topic.durability,
        }
    }

    /// The log settings of one partition.
    pub(crate) fn log_for(&self, access: Access) -> LogConfig {
        klamm_partition::log_config_for(self.log.clone(), access)
    }
}

fn produce_rules(topic: &TopicConfig) -> ProduceRules {
    let codec = |codec, level| TopicCompression::Codec(codec, CompressionLevel::Level(level));
    ProduceRules {
        // No log accepts a larger batch, whatever the topic's setting is.
        message_bytes_max: size(topic.max_message_bytes).min(LogConfig::default().batch_bytes_max),
        decompressed_message_bytes_max: size(topic.max_decompressed_message_bytes),
        segment_bytes: size(topic.segment_bytes),
        timestamp_type: match topic.message_timestamp_type {
            TopicTimestamps::CreateTime => TimestampType::CreateTime,
            TopicTimestamps::LogAppendTime => TimestampType::LogAppendTime,
        },
        timestamp_before_ms_max: topic.message_timestamp_before_max_ms,
        timestamp_after_ms_max: topic.message_timestamp_after_max_ms,
        compression: match topic.compression {
            TopicCodec::Producer => TopicCompression::Producer,
            TopicCodec::Uncompressed => TopicCompression::Codec(Compression::None, CompressionLevel::Default),
            TopicCodec::Gzip if topic.compression_gzip_level == -1 => {
                TopicCompression::Codec(Compression::Gzip, CompressionLevel::Default)
            }
            TopicCodec::Gzip => codec(Compression::Gzip, topic.compression_gzip_level),
            TopicCodec::Snappy => TopicCompression::Codec(Compression::Snappy, CompressionLevel::Default),
            TopicCodec::Lz4 => codec(Compression::Lz4, topic.compression_lz4_level),
            TopicCodec::Zstd => codec(Compression::Zstd, topic.compression_zstd_level),
        },
        keys: if topic.cleanup_compact {
            TopicKeys::Required
        } else {
            TopicKeys::Optional
        },
    }
}

fn log_config(topic: &TopicConfig, tail_bytes_max: usize) -> LogConfig {
    LogConfig {
        segment_bytes: size(topic.segment_bytes) as u64,
        // The open segment is never compacted, so it is closed in time for the longest wait.
        segment_ms: if topic.cleanup_compact {
            topic.segment_ms.min(topic.max_compaction_lag_ms)
        } else {
            topic.segment_ms
        },
        segment_index_bytes: size(topic.segment_index_bytes) as u64,
        index_interval_bytes: size(topic.index_interval_bytes) as u64,
        retention_ms: (topic.retention_ms >= 0).then_some(topic.retention_ms),
        retention_bytes: u64::try_from(topic.retention_bytes).ok(),
        file_delete_delay_ms: u64::try_from(topic.file_delete_delay_ms).unwrap_or(0),
        tail_bytes_max,
        compaction: topic.cleanup_compact.then(|| compaction_rules(topic)),
        ..LogConfig::default()
    }
}

fn compaction_rules(topic: &TopicConfig) -> CompactionRules {
    CompactionRules {
        dirty_ratio_min_permille: (topic.min_cleanable_dirty_ratio.clamp(0.0, 1.0) * 1000.0).round() as u32,
        lag_min_ms: topic.min_compaction_lag_ms,
        lag_max_ms: topic.max_compaction_lag_ms,
        delete_retention_ms: topic.delete_retention_ms,
        // This time also keeps transaction markers for slow replicas, so a short expiration does not lower it.
        producer_expiration_ms: topic
            .producer_id_expiration_ms
            .max(CompactionRules::default().producer_expiration_ms),
        ..CompactionRules::default()
    }
}

fn size(value: i32) -> usize {
    usize::try_from(value).unwrap_or(0)
}
