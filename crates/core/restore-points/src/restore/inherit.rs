//! Decides which objects a new tiered partition inherits, and builds its first manifest.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata::Image;
use klamm_metadata::image::TierPointer;
use klamm_metadata::mirror::{BucketOrigin, Link};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::InheritedTier;
use klamm_mirroring::omission::{Kind, Omission};
use klamm_tiering::{Encoded, FormatError, Manifest, ObjectEntry, PartitionPrefix};
use klamm_types::{LeaderEpoch, Uuid, counted};

use super::log::SourceLog;
use crate::keys;

/// What one partition inherits.
#[derive(Debug, Default)]
pub struct Heritage {
    /// MUST be stored, in this order, before the topic is created.
    pub objects: Vec<Encoded>,
    pub tier: Option<InheritedTier>,
    pub origins: BTreeMap<Uuid, BucketOrigin>,
}

/// Only a download finds damage and salvages the records around it, so a restore that accepts lost records inherits
/// nothing. Nor does the restore of one topic, whose original may use the same objects.
pub fn inherits(link: &Link) -> bool {
    !link.accepts(Kind::Records.as_str()) && link.restored_topic().is_none()
}

/// The objects that a tiered copy inherits. The others are appended.
pub fn inheritable<'a>(image: &Image, log: &'a SourceLog) -> &'a [ObjectEntry] {
    // This cluster may delete its own objects and those that it has taken over, on behalf of another topic.
    let own = image.own_generations();
    let is_foreign = |id| !own.contains(&id) && image.bucket_origin(id).is_none_or(|origin| !origin.taken_over);
    let objects = log.inheritable();
    if objects
        .iter()
        .all(|object| object.address.generation().is_some_and(is_foreign))
    {
        objects
    } else {
        &[]
    }
}

/// Describes the objects at the `missing` positions. An attached bucket cannot give up records in the middle of a log
/// before its promotion, so its copy begins after the last of those objects.
pub fn note_missing(link: &Link, name: String, log: &mut SourceLog, missing: &[usize]) -> Option<Omission> {
    let last = *missing.last()?;
    let object = &log.objects[last];
    let start = if link.restores() {
        object.base.max(log.bounds.log_start)
    } else {
        log.bounds.log_start
    };
    let mut reason = format!(
        "the object {} has expired or is damaged, which affects the offsets {start} to {}",
        keys::stored(&object.address.to_string()),
        object.end.min(log.bounds.end).0 - 1
    );
    if missing.len() > 1 {
        reason += &format!(
            "; the partition also lacks {}",
            counted(missing.len() - 1, "earlier object")
        );
    }
    if !link.restores() {
        log.skip(last + 1);
    }
    Some(Kind::Records.missing(name, reason))
}

impl Heritage {
    /// `empty` is the new partition's manifest, without objects.
    ///
    /// # Errors
    /// The log's objects have gaps or overlap.
    pub fn of(
        image: &Image,
        link: &Link,
        log: SourceLog,
        empty: Manifest,
        random: u64,
    ) -> Result<Heritage, FormatError> {
        let mut objects = inheritable(image, &log).to_vec();
        let Some(own) = image.generation().filter(|_| !objects.is_empty()) else {
            return Ok(Heritage::default());
        };
        let url = Arc::from(link.bootstrap_servers.as_str());
        let mut origins = BTreeMap::new();
        for object in &mut objects {
            let generation = object.address.generation().unwrap_or_default();
            // An operator may have said where another bucket's objects lie now.
            let relocated = image
                .bucket_origin(generation)
                .filter(|_| object.address.bucket.is_some());
            object.address = object.address.clone().listed_in(&url);
            origins.entry(generation).or_insert_with(|| {
                relocated.cloned().unwrap_or(BucketOrigin {
                    generation: id_bytes(&generation.0),
                    url: object.address.bucket.as_deref().unwrap_or_default().to_owned(),
                    config_path: link.config_path.clone(),
                    taken_over: false,
                })
            });
        }
        let epoch = log.epochs.latest().unwrap_or(LeaderEpoch(0));
        let prefix = PartitionPrefix {
            generation: own.id,
            partition: empty.partition,
        };
        let (pointer, objects) = empty.inherit((objects, log.epochs), (prefix, epoch), random)?;
        let pointer = TierPointer {
            log_start: pointer.log_start.into(),
            tiered_end: pointer.end,
            last_epoch: pointer.last_epoch,
            bytes: pointer.bytes,
            max_timestamp: pointer.max_timestamp,
            manifest: pointer.manifest.unwrap_or_default(),
            inherited_bytes: pointer.inherited_bytes,
            ..TierPointer::default()
        };
        let tier = InheritedTier {
            partition: prefix.partition.partition.0,
            leader_epoch: epoch.0.saturating_add(1),
            pointer: Some(pointer.to_message()),
        };
        Ok(Heritage {
            objects,
            tier: Some(tier),
            origins,
        })
    }
}
