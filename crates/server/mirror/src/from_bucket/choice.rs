//! Turns an operator's URL into one cluster and one restore point, or explains why that is not possible.

use klamm_broker::backend::{BucketChoice, BucketSource, RequestError, Takeover};
use klamm_broker::tier::BucketObjects;
use klamm_bucket::Url;
use klamm_metadata::config::is_internal_topic;
use klamm_metadata::feature::TIER_SNAPSHOT_LEVEL;
use klamm_metadata::mirror::{BucketOrigin, Link, TierSnapshot};
use klamm_metadata_records::id_bytes;
use klamm_mirroring::omission::Kind;
use klamm_restore_points::restore::lineage::Lineage;
use klamm_restore_points::restore::takeover::{Doubt, Silence, check_gone};
use klamm_restore_points::restore::topics::SourceTopic;
use klamm_restore_points::survey::catalog::{name_without_manifest, tier_snapshot, tiered_topics};
use klamm_restore_points::survey::clusters::{self, FoundPoint, Points, choose_point};
use klamm_restore_points::survey::conflicts::Disputes;
use klamm_restore_points::survey::{self, Copies};
use klamm_restore_points::{Point, Wanted};
use klamm_tiering::keys::probe_prefix;
use klamm_tiering::survey::{StoreError, found};
use klamm_types::{ErrorCode, Uuid};

use super::caveats::is_own_cluster;
use super::source::{BucketError, Source, generation_of};
use crate::link::{Links, invalid};
use crate::source::describe;

impl From<BucketError> for RequestError {
    fn from(error: BucketError) -> RequestError {
        invalid(format!("The bucket cannot be used: {}.", describe(&error)))
    }
}

pub(super) fn unusable(error: StoreError) -> RequestError {
    BucketError::from(error).into()
}

fn not_found(message: String) -> RequestError {
    RequestError {
        code: ErrorCode::ResourceNotFound,
        message,
    }
}

/// Completes a new link.
pub(crate) async fn find(links: &Links, mut link: Link, choice: BucketChoice) -> Result<Link, RequestError> {
    let source = Source::of(&links.port, &links.buckets, &link)?;
    let lineage = find_cluster(links, &source, &link, choice.generation).await?;
    let store = &source.open().await?;
    let generations = &lineage.generations();
    let which = if link.accepts(Kind::Offline.as_str()) {
        Points::AlsoPartial
    } else {
        Points::Complete
    };
    let wanted = choice
        .point
        .map(Wanted::Round)
        .or(choice.as_of.map(Wanted::AsOf))
        .unwrap_or_default();
    let chosen = if choice.is_tiered {
        None
    } else {
        choose_point(store, generations, which, wanted)
            .await
            .map_err(unusable)?
    };
    let mut point = match chosen {
        Some(chosen) => Some(load_point(links, store, chosen, wanted).await?),
        None if link.restores_cluster() || wanted != Wanted::Newest => {
            return Err(not_found(
                no_point(store, generations, which, wanted).await.map_err(unusable)?,
            ));
        }
        None => None,
    };
    let mut tier = None;
    if let Some(name) = link.restored_topic() {
        point = point.filter(|point| point.topic_named(name).is_some() && !is_internal_topic(name));
        if point.is_none() {
            tier = snapshot(links, store, generations, name, choice).await?;
        }
    }
    link.bootstrap_servers = source.url().to_string();
    // A dry run needs the age of the point too.
    link.created_at_ms = crate::fetcher::wall_clock().0;
    if let Some(bucket) = &mut link.bucket {
        bucket.generation = id_bytes(&lineage.newest().generation.0);
        bucket.point = point
            .as_ref()
            .map(|point| point.name.key(point.generation))
            .unwrap_or_default();
        bucket.tier = tier.map(Box::new);
        bucket.point_time_ms = point.as_ref().map_or(0, |point| point.name.time.0);
    }
    link.source_cluster_id = point.map_or_else(|| lineage.newest().cluster_id.to_string(), |point| point.cluster_id);
    Ok(link)
}

/// Prepares a restore of one topic without a point. The tiered records may be all that is left of a topic that a quorum
/// recovery has missed, so the name of a generation is enough to choose them.
async fn snapshot(
    links: &Links,
    store: &BucketObjects,
    generations: &[Uuid],
    name: &str,
    choice: BucketChoice,
) -> Result<Option<TierSnapshot>, RequestError> {
    let lack = links
        .port
        .image()
        .lacks_level(TIER_SNAPSHOT_LEVEL, "restores with --tiered");
    if let Some(message) = lack.clone().filter(|_| choice.is_tiered) {
        let code = ErrorCode::UnsupportedVersion;
        return Err(RequestError { code, message });
    }
    let names_point = choice.point.is_some() || choice.as_of.is_some();
    let tiered = if choice.is_tiered || (choice.generation.is_some() && !names_point) {
        tiered_topics(store, generations).await.map_err(unusable)?
    } else {
        Vec::new()
    };
    match tiered.iter().find(|topic| topic.listed.name == name) {
        Some(_) if lack.is_some() => Ok(None),
        Some(topic) => Ok(Some(tier_snapshot(store, generations, topic).await.map_err(unusable)?)),
        None => Err(no_topic(name, &tiered, choice.is_tiered)),
    }
}

fn no_topic(name: &str, tiered: &[SourceTopic], is_tier_chosen: bool) -> RequestError {
    let mut message = if is_tier_chosen {
        format!(
            "The bucket has no tiered records under the name '{name}'. Leave out --tiered to use a restore point, or undo a \
             recent deletion with `klamm topic restore`."
        )
    } else {
        format!(
            "There is no restore point, or it has no records of the topic '{name}'. If the topic was deleted, choose an \
             earlier point with --as-of or --point; `klamm backup list` shows the points."
        )
    };
    let mut listed = tiered.iter().map(|topic| &topic.listed);
    if let Some(nameless) = listed.find(|topic| topic.name == name_without_manifest(topic.id)) {
        message += &format!(
            " Some tiered topic, which may or may not be '{name}', has lost its name with its manifests, and can be \
             restored as '{}'.",
            nameless.name
        );
    }
    not_found(message)
}

/// A point that may belong to an abandoned history is used only if the operator has named exactly that point.
async fn load_point(
    links: &Links,
    store: &BucketObjects,
    chosen: FoundPoint,
    wanted: Wanted,
) -> Result<Point, RequestError> {
    let (round, parent) = (chosen.name.round, chosen.name.parent);
    let generation = [chosen.generation];
    let disputes = Disputes::load(store, &generation, &links.port.image())
        .await
        .map_err(unusable)?;
    if disputes.covers(&chosen) && wanted != Wanted::AsOf(chosen.name.time) {
        let all = clusters::points(store, &generation, Points::AlsoPartial, None)
            .await
            .map_err(unusable)?;
        let twins = all.iter().filter(|point| point.name.round == round);
        let choices = Vec::from_iter(twins.map(|point| format!("--as-of @{}", point.name.time.0)));
        if wanted != Wanted::Round(round) || choices.len() > 1 {
            let common = all
                .iter()
                .rfind(|point| !point.name.is_partial && !disputes.covers(point));
            let advice = common.map(|point| {
                format!(
                    " The last point that both histories share is --point {}.",
                    point.name.round
                )
            });
            let choice = if choices.len() > 1 {
                choices.join(" or ")
            } else {
                format!("--point {round}")
            };
            return Err(RequestError {
                code: ErrorCode::PolicyViolation,
                message: format!(
                    "The bucket has had a second writer, such as a clone or a rolled-back node, so restore point {round} may \
                     belong to an abandoned history. To use it anyway, choose it with {choice}.{}",
                    advice.unwrap_or_default()
                ),
            });
        }
    }
    let loaded = found(survey::point(store, &chosen.key(), Copies::Either).await).map_err(unusable)?;
    loaded.map_err(|problem| {
        invalid(format!(
            "Restore point {round} is lost: {problem}. Try --point {parent}."
        ))
    })
}

async fn find_cluster(
    links: &Links,
    source: &Source,
    link: &Link,
    wanted: Option<Uuid>,
) -> Result<Lineage, RequestError> {
    let image = links.port.image();
    let own = image.own_generations();
    // A cluster that is in use cannot be restored, so its dry run asks about its own backup.
    let is_in_use = image.live_topics().any(|topic| !is_internal_topic(&topic.name)) && !image.is_restoring();
    let prefers_own = link.restored_topic().is_some() || (link.restores() && is_in_use);
    if prefers_own && wanted.is_none() && !own.is_empty() {
        match source.lineage(&own, own.first().copied()).await {
            Err(BucketError::NoSuchGeneration(_)) => {}
            lineage => return Ok(lineage?),
        }
    }
    // Later generations would hide the records that a quorum recovery has missed.
    if let Some(generation) = wanted.filter(|_| link.restored_topic().is_some()) {
        let lineage = source.lineage_until(generation).await?;
        if is_own_cluster(&image, lineage.newest()) {
            return Ok(lineage);
        }
    }
    let lineage = source.lineage(&own, wanted).await?;
    if own.contains(&lineage.newest().generation) && !link.restores() {
        return Err(invalid(format!(
            "The cluster in {} is this cluster, which cannot attach itself. `klamm backup restore` brings back one topic.",
            source.url()
        )));
    }
    Ok(lineage)
}

async fn no_point(
    store: &BucketObjects,
    generations: &[Uuid],
    which: Points,
    wanted: Wanted,
) -> Result<String, StoreError> {
    let all = clusters::points(store, generations, Points::AlsoPartial, None).await?;
    let oldest = all
        .iter()
        .find(|point| !point.name.is_partial || which == Points::AlsoPartial);
    let url = store.bucket().url();
    Ok(match oldest {
        Some(oldest) => format!(
            "The bucket has no restore point {}. The oldest is point {} of {}.",
            if matches!(wanted, Wanted::Round(_)) {
                "with that number"
            } else {
                "that early"
            },
            oldest.name.round,
            oldest.name.time.utc()
        ),
        None if !all.is_empty() => format!(
            "The cluster in {url} has only partial restore points, because a partition had no leader or was still being \
             uploaded. A restore with --accept-omissions=offline uses them."
        ),
        None => format!(
            "The cluster in {url} has no restore point, because its backups were off, never finished, or have been \
             deleted. `klamm bucket attach` can still read its tiered topics."
        ),
    })
}

/// Checks that this broker sees the same bucket as the broker that has found the link's source.
pub(crate) async fn check_access(links: &Links, link: &Link) -> Result<(), RequestError> {
    let read = async {
        let source = Source::of(&links.port, &links.buckets, link)?;
        let root = clusters::root(&source.open().await?, generation_of(link).unwrap_or_default()).await?;
        root.ok_or_else(|| BucketError::NoSuchGeneration(source.url().clone()))
    };
    let broker = links.port.node();
    let explained =
        |error: BucketError| invalid(format!("Broker {broker} cannot read the bucket: {}.", describe(&error)));
    read.await.map(drop).map_err(explained)
}

/// The other clusters' generations at the link's URL.
pub(crate) async fn origins_in(links: &Links, link: &Link) -> Result<Vec<BucketOrigin>, RequestError> {
    let source = Source::of(&links.port, &links.buckets, link)?;
    let own = links.port.image().own_generations();
    let mut roots = clusters::roots(&source.open().await?).await.map_err(unusable)?;
    roots.retain(|root| !own.contains(&root.generation));
    if roots.is_empty() {
        return Err(BucketError::NoCluster(source.url().clone()).into());
    }
    let origins = roots.iter().map(|root| BucketOrigin {
        generation: id_bytes(&root.generation.0),
        url: source.url().to_string(),
        config_path: link.config_path.clone(),
        taken_over: false,
    });
    Ok(origins.collect())
}

pub(crate) async fn check_takeover(links: &Links, url: &str, choice: BucketChoice) -> Result<Takeover, RequestError> {
    let url = url.parse::<Url>().map_err(BucketError::from)?;
    let image = links.port.image();
    let mut origins = Vec::from_iter(image.bucket_origins().filter(|origin| origin.url == url.as_str()));
    origins.sort_by_key(|origin| origin.taken_over);
    let Some(first) = origins.first() else {
        return Err(not_found(format!("This cluster has inherited no objects from {url}.")));
    };
    let place = Link {
        bootstrap_servers: first.url.clone(),
        config_path: first.config_path.clone(),
        ..Link::default()
    };
    let source = Source::of(&links.port, &links.buckets, &place)?;
    let lineage = source
        .lineage(&[], choice.generation.or(Uuid::from_slice(&first.generation)))
        .await?;
    let pending = origins.iter().filter(|origin| !origin.taken_over);
    let pending = Vec::from_iter(pending.filter_map(|origin| Uuid::from_slice(&origin.generation)));
    if choice.generation.is_none() && !pending.iter().all(|&generation| lineage.contains(generation)) {
        let clusters = pending.iter().map(Uuid::to_string).collect();
        return Err(BucketError::Ambiguous { url, clusters }.into());
    }
    let store = &source.open().await?;
    match check_gone(&silences(store, &lineage).await.map_err(unusable)?) {
        Err(Doubt::NoEvidence) if choice.is_forced => {}
        Err(doubt) => {
            return Err(RequestError {
                code: ErrorCode::PolicyViolation,
                message: doubt.to_string(),
            });
        }
        Ok(()) => {}
    }
    let generations = lineage.generations();
    let newest = choose_point(store, &generations, Points::AlsoPartial, Wanted::Newest)
        .await
        .map_err(unusable)?;
    let mut cluster_id = lineage.newest().cluster_id.to_string();
    if let Some(newest) = newest
        && let Ok(point) = survey::point(store, &newest.key(), Copies::Either).await
    {
        cluster_id = point.cluster_id;
    }
    let source = BucketSource {
        generation: lineage.newest().generation.to_string(),
        cluster_id,
        point_time: newest.map(|point| point.name.time),
    };
    Ok(Takeover { source, generations })
}

/// Reads the store's clock from a small object, which is the only one that a cluster writes into another's folder.
async fn silences(store: &BucketObjects, lineage: &Lineage) -> Result<Vec<Option<Silence>>, StoreError> {
    let key = format!(
        "{}clock-{:016x}",
        probe_prefix(lineage.newest().generation),
        rand::random::<u64>()
    );
    // Without the permission, there is no evidence.
    let _ = store.bucket().put(&key, vec![key.clone().into()]).await;
    let now = clusters::modified(store, &key).await;
    let _ = store.bucket().delete(vec![key]).await;
    let Some(now) = now? else { return Ok(Vec::new()) };
    let mut silences = Vec::new();
    for generation in lineage.tips(&clusters::roots(store).await?) {
        silences.push(clusters::silence(store, generation, now).await?);
    }
    Ok(silences)
}
