//! Finds the omissions and warnings of a restore of one topic, which depend on its source: a point or the tier.

use klamm_metadata::Image;
use klamm_metadata::mirror::Link;
use klamm_mirroring::omission::{Kind, Omission, Weight};
use klamm_restore_points::Wanted;
use klamm_restore_points::restore::sources::{
    Extents, absent_partitions, inconsistent_copy, left_in_point, left_in_tier,
};
use klamm_restore_points::survey::catalog::{Catalog, tier_snapshot, tiered_topics};
use klamm_restore_points::survey::clusters::{Points, choose_point};
use klamm_restore_points::survey::{self, Copies};
use klamm_tiering::Root;
use klamm_tiering::survey::found;

use super::source::{BucketError, Source};

pub(super) fn is_own_cluster(image: &Image, root: &Root) -> bool {
    image.cluster_id() == Some(root.cluster_id) && image.bucket_origin(root.generation).is_none()
}

/// Empty unless the link restores one topic.
pub(super) async fn of(
    source: &Source,
    image: &Image,
    link: &Link,
    catalog: &Catalog,
) -> Result<Vec<Omission>, BucketError> {
    let Some((name, copied)) = link.restored_topic().zip(catalog.topics.first()) else {
        return Ok(Vec::new());
    };
    let (store, lineage) = (&source.open().await?, source.lineage_of(link).await?);
    let (root, generations) = (lineage.newest(), &lineage.generations());
    let mut omitted = Vec::new();
    if !is_own_cluster(image, root) {
        let name = format!("generation {}", root.generation);
        omitted.push(Kind::Cluster.warn(name, "the generation belongs to another cluster"));
    }
    match catalog.point() {
        // The running cluster still serves its tiered records.
        Some(_) if image.generation().is_some_and(|own| own.id == root.generation) => {}
        Some(point) => {
            let tiered = tiered_topics(store, generations).await?;
            let namesake = tiered.iter().find(|topic| topic.listed.name == name);
            let tiered = namesake.or(tiered.iter().find(|topic| topic.listed.id == copied.listed.id));
            if let Some((tiered, used)) = tiered.zip(Extents::of_point(point, name)) {
                let tier = Extents::of_tier(&tier_snapshot(store, generations, tiered).await?);
                omitted.extend(left_in_tier(name, &used, (&tiered.listed.name, &tier), root.generation));
            }
        }
        None => {
            let tier = match link.tier_snapshot() {
                Some(tier) => tier.clone(),
                None => tier_snapshot(store, generations, copied).await?,
            };
            omitted.push(inconsistent_copy(name));
            omitted.extend(absent_partitions(&copied.listed.name, &tier));
            // The leaders report the objects that are lost after the snapshot.
            let damage = catalog.tier_damage(store, &[copied]).await?;
            omitted.extend(damage.into_iter().filter(|item| item.weight == Weight::Warning));
            if let Some(newest) = choose_point(store, generations, Points::Complete, Wanted::Newest).await?
                && let Ok(point) = found(survey::point(store, &newest.key(), Copies::Either).await)?
                && let Some(backed_up) = Extents::of_point(&point, name)
            {
                let used = Extents::of_tier(&tier);
                omitted.extend(left_in_point(name, &used, &backed_up, newest.name.round));
            }
        }
    }
    Ok(omitted)
}
