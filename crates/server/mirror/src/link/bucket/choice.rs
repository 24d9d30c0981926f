//! Turns an operator's URL into one cluster and one restore point, or explains why that is not possible.

use klamm_broker::backend::{BucketChoice, BucketSource, RequestError, Takeover};
use klamm_metadata::Image;
use klamm_metadata::mirror::Link;
use klamm_metadata_records::id_bytes;
use klamm_mirroring::omission::Kind;
use klamm_restore_points::restore::lineage::Lineage;
use klamm_types::{ErrorCode, Timestamp, Uuid};

use crate::bucket::{BucketError, FoundPoint, Points, Source, generation_of};
use crate::fetcher::wall_clock;
use crate::link::{Links, invalid};
use crate::source::describe;

/// A cluster counts as running until it has missed two restore points, and for at least this long.
const SILENCE_MS_MIN: i64 = 5000;

impl From<BucketError> for RequestError {
    fn from(error: BucketError) -> RequestError {
        invalid(format!("The bucket cannot be used: {}.", describe(&error)))
    }
}

fn refused(code: ErrorCode, message: String) -> RequestError {
    RequestError { code, message }
}

fn own_generations(image: &Image) -> Vec<Uuid> {
    let own = image.generation().into_iter();
    own.flat_map(|own| [&[own.id][..], &own.ancestors].concat()).collect()
}

/// Completes a new link.
pub(in crate::link) async fn find(links: &Links, mut link: Link, choice: BucketChoice) -> Result<Link, RequestError> {
    let source = Source::of(&links.buckets, &link).map_err(BucketError::from)?;
    let own = own_generations(&links.port.image());
    let lineage = source.lineage(&own, choice.generation).await?;
    if own.contains(&lineage.newest().generation) && !link.restores() {
        let message = format!(
            "The cluster in {} is this cluster, which cannot attach itself.",
            source.url()
        );
        return Err(invalid(message));
    }
    let which = match link.accepts(Kind::Offline.as_str()) {
        true => Points::AlsoPartial,
        false => Points::Complete,
    };
    let point = source.choose_point(&lineage, which, choice.as_of).await?;
    link.source_cluster_id = match point {
        Some(point) => source.point(&point.key()).await?.cluster_id,
        None if link.restores() || choice.as_of.is_some() => return Err(no_point(&source, &lineage, which).await?),
        None => lineage.newest().cluster_id.to_string(),
    };
    link.bootstrap_servers = source.url().to_string();
    if let Some(bucket) = &mut link.bucket {
        bucket.generation = id_bytes(&lineage.newest().generation.0);
        bucket.point = point.map(|point| point.key()).unwrap_or_default();
        bucket.point_time_ms = point.map_or(0, |point| point.name.time.0);
    }
    Ok(link)
}

async fn no_point(source: &Source, lineage: &Lineage, which: Points) -> Result<RequestError, BucketError> {
    let mut oldest = None;
    for generation in lineage.generations() {
        oldest = source
            .points(generation, which, None)
            .await?
            .first()
            .copied()
            .or(oldest);
    }
    let message = match oldest {
        Some(oldest) => format!(
            "The bucket has no restore point that early. The oldest is as of {}.",
            oldest.until.utc()
        ),
        None if source.choose_point(lineage, Points::AlsoPartial, None).await?.is_some() => format!(
            "The cluster in {} has only partial restore points, because a partition had no leader. A restore with \
             --accept-omissions=offline uses them.",
            source.url()
        ),
        None => format!(
            "The cluster in {} has no restore point, because its backups were off or never finished. `klamm bucket \
             attach` can still read its tiered topics.",
            source.url()
        ),
    };
    Ok(refused(ErrorCode::ResourceNotFound, message))
}

/// Checks that this broker sees the same bucket as the broker that has found the link's source.
pub(in crate::link) async fn check_access(links: &Links, link: &Link) -> Result<(), RequestError> {
    let read = async {
        Source::of(&links.buckets, link)?
            .root(generation_of(link).unwrap_or_default())
            .await
    };
    let broker = links.port.node();
    let explained =
        |error: BucketError| invalid(format!("Broker {broker} cannot read the bucket: {}.", describe(&error)));
    read.await.map(drop).map_err(explained)
}

pub(in crate::link) async fn check_takeover(
    links: &Links,
    url: &str,
    choice: BucketChoice,
) -> Result<Takeover, RequestError> {
    let url = Source::new(&links.buckets, url, "")
        .map_err(BucketError::from)?
        .url()
        .to_string();
    let image = links.port.image();
    let mut origins = Vec::from_iter(image.bucket_origins().filter(|origin| origin.url == url));
    origins.sort_by_key(|origin| origin.taken_over);
    let Some(first) = origins.first() else {
        let message = format!("This cluster has inherited no objects from {url}.");
        return Err(refused(ErrorCode::ResourceNotFound, message));
    };
    let source = Source::new(&links.buckets, &url, &first.config_path).map_err(BucketError::from)?;
    let lineage = source
        .lineage(&[], choice.generation.or(Uuid::from_slice(&first.generation)))
        .await?;
    let pending = origins.iter().filter(|origin| !origin.taken_over);
    let pending = Vec::from_iter(pending.filter_map(|origin| Uuid::from_slice(&origin.generation)));
    if choice.generation.is_none() && !pending.iter().all(|&generation| lineage.contains(generation)) {
        let clusters = pending.iter().map(Uuid::to_string).collect();
        return Err(BucketError::Ambiguous {
            url: source.url().clone(),
            clusters,
        }
        .into());
    }
    let newest = source.choose_point(&lineage, Points::AlsoPartial, None).await?;
    let mut cluster_id = lineage.newest().cluster_id.to_string();
    if let Some(newest) = newest {
        cluster_id = check_silent(&source, newest).await?;
    }
    Ok(Takeover {
        source: BucketSource {
            generation: lineage.newest().generation.to_string(),
            cluster_id,
            point_time: newest.map(|point| point.name.time),
        },
        generations: lineage.generations(),
    })
}

/// Returns the cluster's id.
async fn check_silent(source: &Source, newest: FoundPoint) -> Result<String, RequestError> {
    let point = source.point(&newest.key()).await?;
    let max_loss_ms = source
        .metadata(&point)
        .await?
        .backup_config()
        .map_or(0, |config| config.max_loss_ms);
    let silent_at = Timestamp(
        newest
            .name
            .until
            .0
            .saturating_add(max_loss_ms.saturating_mul(2).max(SILENCE_MS_MIN)),
    );
    if wall_clock() >= silent_at {
        return Ok(point.cluster_id);
    }
    let message = format!(
        "The other cluster took a restore point at {}, so it may still be running. Stop it for good, and try again \
         after {}.",
        newest.name.until.utc(),
        silent_at.utc()
    );
    Err(refused(ErrorCode::PolicyViolation, message))
}
