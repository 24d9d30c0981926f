//! The small objects in `GENERATION/writers/`, which show who writes under a generation. One listing reads them all,
//! because their keys carry their meaning.

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_types::{Offset, PartitionId, TopicId, TopicPartition, Uuid};

use super::envelope::{FormatError, Kind};
use super::{Encoded, messages};

const STAMP: Kind = Kind {
    name: "writer's stamp",
    magic: *b"KLWS",
    bytes_max: TieredEnds::BYTES_MAX as usize,
    fields_max: 1_000_000,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mark {
    /// A quorum has issued this number to a broker's process. The object holds [`TieredEnds`].
    Stamp { number: u64, writer: u64 },
    /// A stale copy of the cluster has started. The restore points after this round are not part of its history.
    Stale { common_round: u64 },
    /// Two clusters have been writing. The restore points after this round may belong to either.
    Shared { common_round: u64 },
    /// This later generation uses the objects.
    Successor(Uuid),
    /// The parent generation's cluster still runs, and uses its objects too.
    ParentRuns,
    /// An operator has ended this generation.
    Reclaimed,
}

/// The committed tiered ends of the partitions that have records in the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TieredEnds(pub BTreeMap<TopicPartition, Offset>);

impl Mark {
    pub fn folder(generation: Uuid) -> String {
        format!("{generation}/writers/")
    }

    pub fn key(self, generation: Uuid) -> String {
        let folder = Mark::folder(generation);
        match self {
            Mark::Stamp { number, writer } => format!("{folder}{number:020}-{writer:016x}.stamp"),
            Mark::Stale { common_round } => format!("{folder}{common_round}.stale"),
            Mark::Shared { common_round } => format!("{folder}{common_round}.shared"),
            Mark::Successor(successor) => format!("{folder}{successor}.successor"),
            Mark::ParentRuns => format!("{folder}parent.runs"),
            Mark::Reclaimed => format!("{folder}generation.reclaimed"),
        }
    }

    /// The object for any mark but a stamp.
    pub fn object(self, generation: Uuid) -> Encoded {
        (self.key(generation).into(), generation.to_string().into())
    }

    /// `None` for any other key.
    pub fn parse(key: &str) -> Option<Mark> {
        Some(match key.rsplit('/').next()?.split_once('.')? {
            (stem, "stamp") => {
                let (number, writer) = stem.split_once('-')?;
                Mark::Stamp {
                    number: number.parse().ok()?,
                    writer: u64::from_str_radix(writer, 16).ok()?,
                }
            }
            (round, "stale") => Mark::Stale {
                common_round: round.parse().ok()?,
            },
            (round, "shared") => Mark::Shared {
                common_round: round.parse().ok()?,
            },
            (successor, "successor") => Mark::Successor(successor.parse().ok()?),
            ("parent", "runs") => Mark::ParentRuns,
            ("generation", "reclaimed") => Mark::Reclaimed,
            _ => return None,
        })
    }

    /// The last round that both histories share, if this mark reports a conflict.
    pub fn common_round(self) -> Option<u64> {
        match self {
            Mark::Stale { common_round } | Mark::Shared { common_round } => Some(common_round),
            _ => None,
        }
    }

    pub fn is_stamp(self) -> bool {
        matches!(self, Mark::Stamp { .. })
    }
}

impl TieredEnds {
    pub const BYTES_MAX: u64 = 64 << 20;

    pub fn encode(&self) -> Bytes {
        let ends = self.0.iter().map(|(key, end)| messages::TieredEnd {
            topic_id: key.topic.as_bytes().to_vec(),
            partition: key.partition.0,
            end: end.0,
        });
        STAMP.seal(&messages::Stamp { ends: ends.collect() })
    }

    /// # Errors
    /// The object is damaged or of a later version.
    pub fn decode(bytes: &[u8]) -> Result<TieredEnds, FormatError> {
        let mut ends = BTreeMap::new();
        for one in STAMP.open::<messages::Stamp>(bytes)?.ends {
            let topic = TopicId::from_slice(&one.topic_id).ok_or(STAMP.invalid("an id does not have 16 bytes"))?;
            let partition = PartitionId(one.partition);
            ends.insert(TopicPartition { topic, partition }, Offset(one.end));
        }
        Ok(TieredEnds(ends))
    }
}
