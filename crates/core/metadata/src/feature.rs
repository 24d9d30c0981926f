//! The versions that this program reads and writes: those of records, and the levels of the cluster's features.
//!
//! A controller only writes records of the finalized level. A node that finds an unknown record stops.

use klamm_metadata_records::metadata as schema;

use crate::image::{FeatureRange, Image};

/// The only version of records so far.
pub const RECORD_VERSION: u32 = 1;

/// The feature whose level determines which records may be in the log.
pub const METADATA_LEVEL: &str = "klamm.metadata.level";

/// From this level on the image keeps a history, which is part of snapshots, and new controllers are recorded in it.
pub const HISTORY_LEVEL: u32 = 2;

/// From this level on every node takes part in transactions, and copies logs that begin inside a batch.
pub const TRANSACTIONS_LEVEL: u32 = 3;

/// From this level on the cluster can have users with passwords, and ACLs.
pub const SECURITY_LEVEL: u32 = 4;

/// From this level on, nodes contribute defaults, initial items and the text of the cluster id from their settings.
pub const SETUP_LEVEL: u32 = 5;

/// From this level on, partitions can move between brokers, and the cluster can have quotas and per-broker settings.
pub const OPERATIONS_LEVEL: u32 = 6;

/// From this level on, the cluster can mirror topics of other clusters.
pub const MIRROR_LEVEL: u32 = 7;

/// From this level on, the cluster can have share groups and their settings.
pub const SHARE_LEVEL: u32 = 8;

/// From this level on, the cluster keeps the records that guard against an operator's mistakes, such as deleted topics.
pub const SAFEGUARDS_LEVEL: u32 = 9;

/// From this level on, the cluster can manage several data directories per broker, tier topics and take backups.
pub const STORAGE_LEVEL: u32 = SAFEGUARDS_LEVEL;

/// From this level on, the cluster can have streams groups and their settings.
pub const STREAMS_LEVEL: u32 = SAFEGUARDS_LEVEL;

/// From this level on, a partition keeps the log ends that its replicas report for an election.
pub const LOG_REPORTS_LEVEL: u32 = 10;

/// From this level on, backups use packs and spare copies and verify themselves, and the metadata show inherited objects.
pub const VERIFIED_BACKUPS_LEVEL: u32 = LOG_REPORTS_LEVEL;

/// From this level on, every broker applies the topic settings for schema validation.
pub const VALIDATION_LEVEL: u32 = LOG_REPORTS_LEVEL;

/// From this level on, the cluster checks a replica's log against the other replicas, and a bucket against the metadata.
pub const INTEGRITY_LEVEL: u32 = 11;

/// From this level on, every broker enforces `max.decompressed.message.bytes`.
pub const RECORD_LIMIT_LEVEL: u32 = INTEGRITY_LEVEL;

/// From this level on, every controller understands a request to unregister an observer.
pub const UNREGISTER_CONTROLLER_LEVEL: u32 = INTEGRITY_LEVEL;

/// From this level on, brokers can be demoted.
pub const DEMOTION_LEVEL: u32 = INTEGRITY_LEVEL;

/// From this level on, streams groups have warm-up tasks, rack tags and topology descriptions.
pub const WARMUP_LEVEL: u32 = INTEGRITY_LEVEL;

/// Every node's schema registry applies `klamm.schemas.strict.acls.enable`.
pub const STRICT_SCHEMA_ACLS_LEVEL: u32 = INTEGRITY_LEVEL;

/// From this level on, a restore from tiered records keeps the offsets that it copies in its link.
pub const TIER_SNAPSHOT_LEVEL: u32 = INTEGRITY_LEVEL;

/// A metadata level, and what it adds to the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Level {
    pub number: u32,
    pub adds: &'static str,
}

/// All metadata levels, each one higher than the one before.
///
/// A change needs a new level if it writes a record, or a field of a record, that older nodes don't know or would lose.
/// A new level gets a constant with its number, like [`HISTORY_LEVEL`], and a line here. In return:
///
/// * Until the image has reached the level, controllers don't write the new records, and the program works as before.
/// * The program must still read everything that lower levels have written, because the log keeps it.
///
/// New clusters start with the last level. Others are raised by `klamm cluster upgrade` once every node knows it, and
/// never go back: the log would keep records that the lower level doesn't know.
pub const LEVELS: &[Level] = &[
    Level {
        number: 1,
        adds: "brokers, topics and settings",
    },
    Level {
        number: HISTORY_LEVEL,
        adds: "the history that `klamm topic why` and `klamm cluster why` show",
    },
    Level {
        number: TRANSACTIONS_LEVEL,
        adds: "transactions, and deleting records up to any offset",
    },
    Level {
        number: SECURITY_LEVEL,
        adds: "users with passwords, and ACLs",
    },
    Level {
        number: SETUP_LEVEL,
        adds: "cluster defaults and initial topics, users and ACLs from the nodes' settings",
    },
    Level {
        number: OPERATIONS_LEVEL,
        adds: "partition reassignment, cordons, self-healing, broker settings at run time, and quotas",
    },
    Level {
        number: MIRROR_LEVEL,
        adds: "mirrors of other clusters",
    },
    Level {
        number: SHARE_LEVEL,
        adds: "share groups and their dead-letter topics",
    },
    Level {
        number: SAFEGUARDS_LEVEL,
        adds: "restoring deleted topics, undoing offset resets, mirrors' exclusions and revocable ACLs, several data \
               directories, tiered storage, backups, streams groups, and backoff and key order in share groups",
    },
    Level {
        number: LOG_REPORTS_LEVEL,
        adds: "unclean elections that compare logs, the replacement of unreachable leaders, packed and verified \
               backups, restores of one topic, and schema validation",
    },
    Level {
        number: INTEGRITY_LEVEL,
        adds: "the replacement of leaders that lack committed records, the detection of a bucket's second writer, \
               the demotion of brokers, and warm-up tasks and topology descriptions in streams groups",
    },
];

/// The lowest level that this program can run at.
pub const METADATA_LEVEL_MIN: u32 = LEVELS[0].number;

/// The highest level that this program supports. New clusters start with it.
pub const METADATA_LEVEL_MAX: u32 = LEVELS[LEVELS.len() - 1].number;

/// The highest level of programs that don't tell other nodes which levels they know.
const UNTOLD_LEVEL_MAX: u32 = 2;

/// A feature that this program supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    pub name: &'static str,
    pub min_level: u32,
    pub max_level: u32,
}

/// All features with their supported levels. Every node tells them to the controllers.
pub const FEATURES: &[Feature] = &[Feature {
    name: METADATA_LEVEL,
    min_level: METADATA_LEVEL_MIN,
    max_level: METADATA_LEVEL_MAX,
}];

/// [`FEATURES`] as messages have them.
pub fn supported() -> Vec<schema::FeatureRange> {
    let range = |feature: &Feature| schema::FeatureRange {
        name: feature.name.to_owned(),
        min_level: feature.min_level,
        max_level: feature.max_level,
    };
    FEATURES.iter().map(range).collect()
}

/// The levels in a controller's message. Old programs send none.
pub fn levels_of_controller(features: &[schema::FeatureRange]) -> Vec<FeatureRange> {
    if features.is_empty() {
        return vec![FeatureRange {
            name: METADATA_LEVEL.to_owned(),
            min_level: 1,
            max_level: UNTOLD_LEVEL_MAX,
        }];
    }
    features.iter().map(FeatureRange::from_message).collect()
}

/// Whether a node with these features knows a level.
pub fn knows(features: &[FeatureRange], name: &str, level: u32) -> bool {
    let range = features.iter().find(|range| range.name == name);
    range.is_some_and(|range| (range.min_level..=range.max_level).contains(&level))
}

impl Image {
    /// The finalized metadata level; 0 before the first controller has written it.
    pub fn metadata_level(&self) -> u32 {
        self.features().get(METADATA_LEVEL).copied().unwrap_or(0)
    }

    /// Whether the cluster's metadata level includes histories.
    pub fn keeps_history(&self) -> bool {
        self.metadata_level() >= HISTORY_LEVEL
    }

    /// Whether every broker of the cluster knows transactions.
    pub fn has_transactions(&self) -> bool {
        self.metadata_level() >= TRANSACTIONS_LEVEL
    }

    /// Whether every broker of the cluster can copy a log that begins inside a batch, as DeleteRecords leaves it.
    pub fn has_delete_records(&self) -> bool {
        self.metadata_level() >= TRANSACTIONS_LEVEL
    }

    /// Whether every node of the cluster knows users and ACLs.
    pub fn has_security(&self) -> bool {
        self.metadata_level() >= SECURITY_LEVEL
    }

    /// Why users and ACLs can't be changed yet, and what to do.
    pub fn lacks_security(&self) -> Option<String> {
        let now = self.metadata_level();
        (now < SECURITY_LEVEL).then(|| {
            format!(
                "users and ACLs need metadata level {SECURITY_LEVEL}, and the cluster is at level {now}; once every \
                 node runs a version that supports it, run `klamm cluster upgrade`"
            )
        })
    }

    /// Why nodes cannot contribute their settings yet, and what to do.
    pub fn lacks_setup(&self) -> Option<String> {
        let now = self.metadata_level();
        (now < SETUP_LEVEL).then(|| {
            format!(
                "cluster_defaults, initial topics, users and ACLs, and free text as the cluster id need metadata \
                 level {SETUP_LEVEL}, and the cluster is at level {now}; once every node runs a version that supports \
                 it, run `klamm cluster upgrade`"
            )
        })
    }

    /// Whether every node of the cluster supports the records of [`OPERATIONS_LEVEL`].
    pub fn has_operations(&self) -> bool {
        self.metadata_level() >= OPERATIONS_LEVEL
    }

    /// Why a feature of [`OPERATIONS_LEVEL`] is not available yet, and what to do. `subject` is a plural: "quotas".
    pub fn lacks_operations(&self, subject: &str) -> Option<String> {
        self.lacks_level(OPERATIONS_LEVEL, subject)
    }

    /// Why deleted topics cannot be kept yet, and what to do.
    pub fn lacks_deleted_topics(&self) -> Option<String> {
        self.lacks_level(SAFEGUARDS_LEVEL, "restorable deletions")
    }

    /// Why the cluster cannot have mirrors yet, and what to do.
    pub fn lacks_mirroring(&self) -> Option<String> {
        self.lacks_level(MIRROR_LEVEL, "mirrors")
    }

    /// Whether every broker of the cluster supports share groups.
    pub fn has_share_groups(&self) -> bool {
        self.metadata_level() >= SHARE_LEVEL
    }

    /// Why the cluster cannot have share groups yet, and what to do.
    pub fn lacks_share_groups(&self) -> Option<String> {
        self.lacks_level(SHARE_LEVEL, "share groups")
    }

    /// Why the cluster cannot have streams groups yet, and what to do.
    pub fn lacks_streams_groups(&self) -> Option<String> {
        self.lacks_level(STREAMS_LEVEL, "streams groups")
    }

    /// Whether every node of the cluster supports the records of [`STORAGE_LEVEL`].
    pub fn has_storage(&self) -> bool {
        self.metadata_level() >= STORAGE_LEVEL
    }

    /// Why a feature of [`STORAGE_LEVEL`] is not available yet, and what to do. `subject` is a plural.
    pub fn lacks_storage(&self, subject: &str) -> Option<String> {
        self.lacks_level(STORAGE_LEVEL, subject)
    }

    /// Whether every node of the cluster supports the records and objects of [`VERIFIED_BACKUPS_LEVEL`].
    pub fn has_verified_backups(&self) -> bool {
        self.metadata_level() >= VERIFIED_BACKUPS_LEVEL
    }

    pub fn lacks_level(&self, level: u32, subject: &str) -> Option<String> {
        let now = self.metadata_level();
        (now < level).then(|| {
            format!(
                "{subject} need metadata level {level}, and the cluster is at level {now}; once every node runs a \
                 version that supports it, run `klamm cluster upgrade`"
            )
        })
    }

    /// The first finalized level that a node with these features does not know.
    pub fn unknown_level(&self, features: &[FeatureRange]) -> Option<(&str, u32)> {
        let mut levels = self.features().iter().map(|(name, &level)| (name.as_str(), level));
        levels.find(|(name, level)| !knows(features, name, *level))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_numbered_without_gaps() {
        let numbers: Vec<u32> = LEVELS.iter().map(|level| level.number).collect();
        assert_eq!(numbers, (1..=METADATA_LEVEL_MAX).collect::<Vec<_>>());
    }
}
