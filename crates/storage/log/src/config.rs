//! The settings of one partition's log. Values are not checked here, but where settings are read.

/// The settings of one log. They can be changed while it is open; existing files stay as they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// `segment.bytes`: a segment is closed before it would grow past this.
    pub segment_bytes: u64,
    /// `segment.ms`: a segment is closed once its first batch is this old.
    pub segment_ms: i64,
    /// `segment.index.bytes`: a segment is closed once an index of it is this large.
    pub segment_index_bytes: u64,
    /// `index.interval.bytes`: the minimum number of bytes of batches between two index entries.
    pub index_interval_bytes: u64,
    /// `retention.ms`; `None` keeps segments of any age.
    pub retention_ms: Option<i64>,
    /// `retention.bytes`; `None` keeps any number of bytes.
    pub retention_bytes: Option<u64>,
    /// `local.retention.ms`, which replaces `retention.ms` in a tiered partition; `None` keeps segments of any age.
    pub local_retention_ms: Option<i64>,
    /// The same for `local.retention.bytes`.
    pub local_retention_bytes: Option<u64>,
    /// The open segment is deleted too once all its records are below the log start. Kafka keeps that segment.
    pub deletes_open_segment: bool,
    /// `file.delete.delay.ms`: how long the renamed files of a deleted segment are kept.
    pub file_delete_delay_ms: u64,
    /// How much memory the cached tail of the log may use, in bytes. 0 disables it.
    pub tail_bytes_max: usize,
    /// How the log is compacted, if `cleanup.policy` says so.
    pub compaction: Option<CompactionRules>,
    /// The largest batch allowed. This also limits how much memory a damaged length field can make a read allocate.
    pub batch_bytes_max: usize,
}

impl Default for LogConfig {
    /// Kafka's defaults.
    fn default() -> LogConfig {
        LogConfig {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3600 * 1000,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            retention_ms: Some(7 * 24 * 3600 * 1000),
            retention_bytes: None,
            local_retention_ms: None,
            local_retention_bytes: None,
            deletes_open_segment: false,
            file_delete_delay_ms: 60_000,
            tail_bytes_max: 4 << 20,
            compaction: None,
            batch_bytes_max: 100 << 20,
        }
    }
}

/// The settings of compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactionRules {
    /// `min.cleanable.dirty.ratio`, in thousandths: a run needs at least this share of bytes that are not compacted
    /// yet.
    pub dirty_ratio_min_permille: u32,
    /// `min.compaction.lag.ms`: segments with younger records are not compacted.
    pub lag_min_ms: i64,
    /// `max.compaction.lag.ms`: records that have waited longer are compacted, however few they are.
    pub lag_max_ms: i64,
    /// `delete.retention.ms`: how long a tombstone is kept after it could first be removed, so that readers can see it.
    pub delete_retention_ms: i64,
    /// How long the last batches of a producer that sends nothing more are kept.
    pub producer_expiration_ms: i64,
    /// How much memory the keys of one run may use. Keys that do not fit are left to the next run.
    pub keys_bytes_max: usize,
}

impl Default for CompactionRules {
    /// Kafka's defaults.
    fn default() -> CompactionRules {
        CompactionRules {
            dirty_ratio_min_permille: 500,
            lag_min_ms: 0,
            lag_max_ms: i64::MAX,
            delete_retention_ms: 24 * 3600 * 1000,
            producer_expiration_ms: 24 * 3600 * 1000,
            // With batches of ordinary size, a run stays below 128 MiB.
            keys_bytes_max: 96 << 20,
        }
    }
}
