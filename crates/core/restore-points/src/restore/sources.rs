//! The two sources from which one topic can be restored: a restore point, and the tiered records.
//!
//! A point is consistent, but the tier may have later records. Either source may therefore have records that the other
//! lacks, so the operator chooses, and the restore names the records that the choice leaves out.

use klamm_metadata::mirror::{TierSnapshot, TierSpan};
use klamm_mirroring::omission::{Kind, Omission};
use klamm_types::{Offset, TopicId, Uuid, counted};

use crate::{Bounds, Point};

/// The offsets that one source has of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extents {
    pub topic: TopicId,
    /// By partition number.
    pub partitions: Vec<Bounds>,
}

impl From<TierSpan> for Bounds {
    fn from(span: TierSpan) -> Bounds {
        Bounds {
            log_start: Offset(span.start_offset),
            stable_end: Offset(span.end_offset),
            end: Offset(span.end_offset),
            ..Bounds::default()
        }
    }
}

impl Extents {
    pub fn of_tier(tier: &TierSnapshot) -> Extents {
        Extents {
            topic: TopicId::from_slice(&tier.topic_id).unwrap_or_default(),
            partitions: tier.partitions.iter().map(|&span| span.into()).collect(),
        }
    }

    /// `None` if the point has no records of the topic.
    pub fn of_point(point: &Point, name: &str) -> Option<Extents> {
        let (topic, listed) = point.topic_named(name)?;
        let partitions = listed.partitions.iter().map(|entry| entry.bounds).collect();
        Some(Extents { topic, partitions })
    }

    /// Describes the records that lie beyond the ends of `used`.
    fn beyond(&self, used: &Extents, name: &str) -> Option<String> {
        if self.topic != used.topic {
            return Some(format!("another topic that was also named {name}"));
        }
        let later = self.partitions.iter().enumerate().filter_map(|(number, ours)| {
            let copied = used.partitions.get(number).map_or(Offset(0), |bounds| bounds.end);
            let start = copied.max(ours.log_start);
            (start < ours.end).then(|| format!("offsets {start} to {} of {name}-{number}", ours.end.0 - 1))
        });
        let later = Vec::from_iter(later);
        let others = match later.len() {
            0 | 1 => String::new(),
            count => format!(", and later offsets of {}", counted(count - 1, "other partition")),
        };
        Some(format!("{}{others}", later.first()?))
    }
}

/// Warns a restore from a point of the later records in the tier of `generation`, where the topic is named `tier_name`.
pub fn left_in_tier(
    name: &str,
    point: &Extents,
    (tier_name, tier): (&str, &Extents),
    generation: Uuid,
) -> Option<Omission> {
    let reason = format!(
        "the tiered records have {}, which this copy lacks; `klamm backup restore {tier_name} --as NAME \
         --generation={generation} --tiered` restores the tiered records",
        tier.beyond(point, name)?
    );
    Some(Kind::Records.warn(name, reason))
}

/// Warns a restore from the tier of the later records in the point with this `round`.
pub fn left_in_point(name: &str, tier: &Extents, point: &Extents, round: u64) -> Option<Omission> {
    let reason = format!(
        "restore point {round} has {}, which this copy lacks; `--point {round}` instead of `--tiered` restores that point",
        point.beyond(tier, name)?
    );
    Some(Kind::Records.warn(name, reason))
}

pub fn inconsistent_copy(name: &str) -> Omission {
    Kind::Topic.warn(
        name,
        "tiered records are not a consistent snapshot: each partition ends with its last upload, so the copy may lack \
         later records and parts of committed transactions",
    )
}

/// A leader stores a manifest even for an empty partition, so a partition without any object may have lost records.
pub fn absent_partition(name: String) -> Omission {
    Kind::Records.missing(
        name,
        "the bucket has no usable object of this partition, whose folder was deleted, damaged or never written",
    )
}

/// The partitions that a restore leaves empty, even if their objects come back.
pub fn absent_partitions(name: &str, tier: &TierSnapshot) -> Vec<Omission> {
    let absent = tier.partitions.iter().enumerate().filter(|(_, span)| span.absent);
    absent
        .map(|(number, _)| absent_partition(format!("{name}-{number}")))
        .collect()
}

/// Only a manifest shows whether the records below a partition's oldest object have expired.
pub fn unknown_start(name: String, oldest: Offset) -> Option<Omission> {
    let reason = format!(
        "the partition's manifests are gone, so the copy begins with the oldest object, at offset {oldest}; the earlier \
         records have expired or are lost"
    );
    (oldest > Offset(0)).then(|| Kind::Records.warn(name, reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extents(topic: u128, ranges: &[(i64, i64)]) -> Extents {
        let bounds = |&(start, end)| Bounds {
            log_start: Offset(start),
            end: Offset(end),
            ..Bounds::default()
        };
        Extents {
            topic: TopicId::from_u128(topic),
            partitions: ranges.iter().map(bounds).collect(),
        }
    }

    #[test]
    fn each_source_names_its_records_beyond_the_other() {
        let point = extents(1, &[(0, 1000), (0, 10)]);
        let tier = extents(1, &[(0, 0), (0, 12), (4, 5)]);
        let beyond = |one: &Extents, used: &Extents| one.beyond(used, "t").unwrap_or_default();
        assert_eq!(beyond(&point, &tier), "offsets 0 to 999 of t-0");
        assert_eq!(
            beyond(&tier, &point),
            "offsets 10 to 11 of t-1, and later offsets of 1 other partition"
        );
        assert_eq!(beyond(&point, &point), "");
        assert_eq!(beyond(&extents(1, &[(0, 9), (20, 20), (0, 0)]), &point), "");
        assert_eq!(
            beyond(&extents(2, &[(0, 1)]), &point),
            "another topic that was also named t"
        );
    }
}
