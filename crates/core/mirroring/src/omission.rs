//! The parts of a source cluster that a mirror does not copy, for the dry run, the status and the promotion.

use std::collections::BTreeMap;

use klamm_metadata::Image;
use klamm_metadata::mirror::{Link, MirroredTopic};
use klamm_types::{Offset, PartitionId};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Omission {
    pub weight: Weight,
    pub kind: Kind,
    pub name: String,
    pub reason: String,
}

/// The most important weights and kinds come first, because long lists are truncated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Weight {
    /// Data is known or likely to be missing. A promotion needs the operator's consent.
    Missing,
    /// A risk that the operator should check.
    Warning,
    /// The item is left out by design or on request.
    Note,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Cluster,
    Pattern,
    Topic,
    Records,
    /// A partition had no leader at the restore point.
    Offline,
    Replicas,
    Tier,
    Group,
    Password,
    Acl,
    Quota,
    Setting,
}

impl Kind {
    pub fn missing(self, name: impl Into<String>, reason: impl Into<String>) -> Omission {
        Omission {
            weight: Weight::Missing,
            ..self.omit(name, reason)
        }
    }

    pub fn warn(self, name: impl Into<String>, reason: impl Into<String>) -> Omission {
        Omission {
            weight: Weight::Warning,
            ..self.omit(name, reason)
        }
    }

    pub fn omit(self, name: impl Into<String>, reason: impl Into<String>) -> Omission {
        Omission {
            weight: Weight::Note,
            kind: self,
            name: name.into(),
            reason: reason.into(),
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Cluster => "cluster",
            Kind::Pattern => "pattern",
            Kind::Topic => "topic",
            Kind::Records => "records",
            Kind::Offline => "offline",
            Kind::Replicas => "replicas",
            Kind::Tier => "tier",
            Kind::Group => "group",
            Kind::Password => "password",
            Kind::Acl => "acl",
            Kind::Quota => "quota",
            Kind::Setting => "setting",
        }
    }
}

/// Whether a restore must wait, because something is missing that the operator has not accepted.
pub fn stops_restore(link: &Link, omitted: &[Omission]) -> bool {
    let stops = |item: &Omission| item.weight == Weight::Missing && !link.accepts(item.kind.as_str());
    omitted.iter().any(stops)
}

/// Why a restore could not copy all of this topic.
pub fn unrestored(topic: &MirroredTopic) -> Option<Omission> {
    let cause = topic.failure().filter(|_| topic.follows_source())?;
    Some(Kind::Topic.missing(&*topic.name, cause))
}

/// Why a promotion leaves this topic read-only.
pub fn left_behind(topic: &MirroredTopic) -> Option<Omission> {
    let MirroredTopic { name, link, .. } = topic;
    if !topic.follows_source() {
        return None;
    }
    if topic.excluded {
        return Some(Kind::Topic.omit(&**name, "the mirror excludes the topic; its copy stays read-only"));
    }
    let (cause, remedy) = if topic.source_deleted {
        ("was deleted at the source", format!("klamm topic delete {name}"))
    } else {
        (
            topic.failure().map(|_| "has failed")?,
            format!("klamm mirror recopy {link} {name}"),
        )
    };
    let reason = format!(
        "the topic {cause} and stays read-only; run `{remedy}`, or keep its records with `klamm mirror failover {link} \
         --topics {name}`"
    );
    Some(Kind::Topic.missing(&**name, reason))
}

/// Warns of records that the source deleted before they were copied. The copy has everything that the source still has.
pub fn skipped(image: &Image, topic: &MirroredTopic) -> Vec<Omission> {
    let count = image.topic(topic.id).map_or(0, |topic| topic.partitions.len());
    let (cause, effect) = match image.mirror_link(&topic.link) {
        Some(link) if link.restores() => ("bucket lost", "; the transactions that were open there are aborted"),
        Some(link) if link.bucket.is_some() => ("source deleted, or the bucket lost,", ""),
        _ => ("source deleted", ""),
    };
    let omission = |partition| {
        let skip = topic.partition(partition).skipped.as_ref()?;
        let name = format!("{}-{partition}", topic.name);
        let reason = format!(
            "the {cause} offsets {} to {} before they were copied ({} skipped in all){effect}",
            skip.start_offset,
            skip.end_offset - 1,
            skip.offsets
        );
        Some(Kind::Records.warn(name, reason))
    };
    (0..).map(PartitionId).take(count).filter_map(omission).collect()
}

/// For a user who may describe neither the cluster nor every group, ListGroups drops groups without an error.
///
/// A user who sees consumers of the mirrored topics was probably given the groups that matter. A user who sees none was
/// probably given no group at all.
pub fn hidden_groups(visible_consumers: usize) -> Omission {
    let remedy = "grant the source's user Describe on all groups or on the cluster";
    match visible_consumers {
        0 => Kind::Group.missing(
            "offsets",
            format!("the source hides groups, and no visible group reads the mirrored topics; {remedy}"),
        ),
        _ => Kind::Group.warn(
            "offsets",
            format!("only the groups that the source's user may describe are copied; to be sure of all, {remedy}"),
        ),
    }
}

/// The first partition in which a group's own offset here is absent or behind its offset at the source.
pub fn first_behind<'a, K: Ord>(source: &'a BTreeMap<K, Offset>, local: &BTreeMap<K, Offset>) -> Option<&'a K> {
    let is_behind = |(key, offset): &(&K, &Offset)| local.get(key).is_none_or(|local| local < offset);
    source.iter().find(is_behind).map(|(key, _)| key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_that_moved_here_lacks_offsets_only_where_it_is_behind() {
        let source = BTreeMap::from([("a", Offset(5)), ("b", Offset(0))]);
        for (local, expected) in [
            (&[("a", 5), ("b", 9)][..], None),
            (&[("a", 4), ("b", 9)], Some(&"a")),
            (&[("a", 5), ("c", 9)], Some(&"b")),
        ] {
            let local = local.iter().map(|&(key, offset)| (key, Offset(offset))).collect();
            assert_eq!(first_behind(&source, &local), expected);
        }
    }
}
