//! Reads what a second writer has left in a bucket: the restore points in dispute, and the signs that it still runs.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata::decide::is_issued;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::WriterStamp;
use klamm_metadata_records::requests::ReclaimBucket;
use klamm_tiering::survey::{Objects, StoreError, marks};
use klamm_tiering::{Encoded, Mark, keys};
use klamm_types::{Timestamp, Uuid};

use super::clusters::{self, FoundPoint, Points};
use crate::restore::lineage::Lineage;
use crate::restore::takeover::{Doubt, Silence, check_gone};

/// For each generation that has had two histories, the last round that they share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Disputes(pub BTreeMap<Uuid, u64>);

/// The steps of `klamm bucket reclaim`, in their order.
#[derive(Debug)]
pub struct Reclaim {
    pub puts: Vec<Encoded>,
    /// The marks with which the other history may have declared this cluster's topics deleted.
    pub deletions: Vec<String>,
    pub request: ReclaimBucket,
}

impl Disputes {
    /// For the generation of the `reader` itself, its metadata count instead of the marks.
    pub async fn load(store: &dyn Objects, lineage: &[Uuid], reader: &Image) -> Result<Disputes, StoreError> {
        let mut disputes = BTreeMap::new();
        for &generation in lineage {
            let round = if reader.generation().is_some_and(|own| own.id == generation) {
                reader.bucket_conflict().map(|conflict| conflict.common_round)
            } else {
                marks(store, generation)
                    .await?
                    .into_keys()
                    .filter_map(Mark::common_round)
                    .min()
            };
            disputes.extend(round.map(|round| (generation, round)));
        }
        Ok(Disputes(disputes))
    }

    /// Whether the point may belong to an abandoned history.
    pub fn covers(&self, point: &FoundPoint) -> bool {
        self.0
            .get(&point.generation)
            .is_some_and(|&common| point.name.round > common)
    }
}

/// Plans the end of a conflict, unless the other side may still run. `now` MUST come from the store's clock.
///
/// # Panics
/// The image has no conflict.
pub async fn reclaim(
    store: &dyn Objects,
    image: &Image,
    now: Timestamp,
    heartbeat: Duration,
) -> Result<Result<Reclaim, Doubt>, StoreError> {
    let (own, conflict) = image
        .generation()
        .zip(image.bucket_conflict())
        .expect("the caller has checked the conflict");
    let writers = image.backup().writers.clone().unwrap_or_default();
    let branches = Lineage::all(&clusters::roots(store).await?);
    let related = branches
        .iter()
        .filter(|branch| own.lineage().into_iter().any(|id| branch.contains(id)));
    let mut generations = Vec::from_iter(related.map(|branch| branch.newest().generation));
    generations.retain(|&id| id != own.id);
    generations.extend(own.parent().into_iter().chain([own.id]));
    let mut silences = Vec::new();
    for &generation in &generations {
        let is_foreign = |mark: Mark| match mark {
            Mark::Stamp { number, writer } => {
                generation != own.id || !is_issued(&writers, &WriterStamp { writer, number })
            }
            _ => false,
        };
        let stamps = marks(store, generation)
            .await?
            .into_iter()
            .filter(|&(mark, _)| is_foreign(mark));
        silences.extend(stamps.map(|(_, at)| Some(Silence::between(at, now, heartbeat))));
        // A stale cluster writes no heartbeat of its own.
        if generation != own.id || conflict.is_stale {
            silences.push(clusters::silence(store, generation, now).await?);
        }
    }
    if let Err(doubt @ Doubt::Running(_)) = check_gone(&silences) {
        return Ok(Err(doubt));
    }
    let points = clusters::points(store, &generations, Points::AlsoPartial, None).await?;
    let dispute = Mark::Shared {
        common_round: conflict.common_round,
    }
    .object(own.id);
    let ended = generations.iter().map(|&id| Mark::Reclaimed.object(id));
    let tiered = image.tiered_topics().filter_map(|name| image.topic_ids().get(name));
    Ok(Ok(Reclaim {
        puts: [dispute].into_iter().chain(ended).collect(),
        deletions: tiered.map(|&topic| keys::deleted_mark(own.id, topic)).collect(),
        request: ReclaimBucket {
            generation: id_bytes(&own.id.0),
            round: points.iter().map(|point| point.name.round).max().unwrap_or(0),
        },
    }))
}
