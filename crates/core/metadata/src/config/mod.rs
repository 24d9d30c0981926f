//! The settings of topics, groups, brokers and the cluster. They are declared in tables, which the other files use to
//! check, resolve and describe them.
//!
//! Settings in a broker's own file are not handled here. Nothing here changes an image.

mod backoff;
mod broker_table;
mod brokers;
mod check;
mod cluster_table;
mod demotion;
mod describe;
mod group_table;
mod replication;
mod resolve;
mod share;
mod streams;
mod subjects;
pub mod suggest;
mod table;
#[cfg(test)]
mod tests;
mod tiers;
mod tuning_table;
pub(crate) mod validation;

pub use backoff::ReleaseBackoff;
pub(crate) use broker_table::CONSUMER_ASSIGNMENT_INTERVAL;
pub use broker_table::{BROKER_SETTINGS, BrokerSetting, CORDONED_LOG_DIRS, broker_setting, broker_settings};
pub use broker_table::{CLEANER_RATE, DIRECTORY_MOVE_RATE, FOLLOWER_THROTTLED_RATE, LEADER_THROTTLED_RATE, LOG_LEVEL};
pub use brokers::{BrokerOverrides, ReplicaSet, ReplicationRates, ThrottledReplicas, compaction_rate};
pub use check::{HISTORY_TOPIC, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
pub use check::{SettingError, check_broker_setting, check_cluster_default, check_group_setting, check_group_settings};
pub use check::{check_node_default, check_topic_setting, check_topic_settings, is_internal_topic};
pub use cluster_table::{CLUSTER_SETTINGS, HIGHEST_SCHEMA_ID, RECOVERY_HOLD, SCHEMAS_TOPIC, survives_replacement};
pub use demotion::{DEMOTED, SLOW_BROKER_ACTION, SlowBrokerAction};
pub use describe::{ConfigEntry, ConfigSource, ConfigSynonym};
pub use group_table::{GROUP_SETTINGS, GroupSetting, group_setting};
pub(crate) use replication::{SHARE_MIN_ISR, SYSTEM_TOPICS, TRANSACTIONS_MIN_ISR};
pub(crate) use resolve::min_isr_for;
pub use resolve::{ClusterConfig, Compression, Durability, GroupConfig, PlanConfig, TimestampType, TopicConfig};
pub use share::{DEAD_LETTERS_ENABLE, DeadLetterTopicError, OffsetReset, ShareConfig, iso_duration};
pub use streams::{STREAMS_ASSIGNOR, StreamsConfig};
pub use subjects::{STRICT_SCHEMA_ACLS, SubjectTopics};
pub use table::{
    Bounds, ClusterSetting, Kind, LOG_LEVELS, NO_RECORD_LIMIT, RECORD_LIMIT, TOPIC_SETTINGS, TopicSetting,
};
pub use table::{cluster_names, cluster_setting, topic_setting};
pub use tiers::{BACKUP_ENABLE, BACKUP_MAX_LOSS, BACKUP_RETENTION, BackupConfig, REMOTE_STORAGE_ENABLE, TierConfig};
pub use tuning_table::{TUNING_SETTINGS, reason_for_no_effect};
pub use validation::{RecordPart, SubjectStrategy, ValidationConfig, idle_validation_settings, is_validation_setting};
