//! A careless operator, who runs any command that the cluster accepts and never waits for anything.

use std::sync::Arc;

use klamm_metadata::Image;
use klamm_metadata::config::RECOVERY_HOLD;
use klamm_metadata::decide::recover_quorum;
use klamm_metadata::mirror::MirrorBucket;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::MirrorLink;
use klamm_metadata_records::requests::alter_mirror_request::Change;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::update_backup_request::Update;
use klamm_metadata_records::requests::{AcceptOmissions, AlterMirrorRequest, DeleteMirror, TakeOverOrigins};
use klamm_restore_points::Wanted;
use klamm_restore_points::restore::lineage::{self, Lineage};
use klamm_restore_points::restore::takeover::check_gone;
use klamm_restore_points::survey::clusters::{self, Points};
use klamm_tiering::survey::StoreError;
use klamm_types::Uuid;

use super::Surroundings;
use super::cluster::Cluster;
use super::store::{URL, finish};
use crate::metadata::messages::{delete_topic, set_cluster};

const LINK: &str = "link";

pub fn act(cluster: &mut Cluster, around: &mut Surroundings) {
    let is_empty = cluster.logs.is_empty();
    match around.rng.below(1000) {
        0..150 if is_empty && around.step > 15 => drop(begin_link(cluster, around)),
        0..8 => drop(begin_link(cluster, around)),
        150..157 => {
            around.say(cluster, "is destroyed", "");
            around.ledger.dead.insert(cluster.number);
            *cluster = Cluster::new(around);
        }
        160..167 => {
            around.say(cluster, "deletes its topics", "");
            for name in Vec::from_iter(cluster.image.live_topics().map(|topic| topic.name.clone())) {
                cluster.decide(&delete_topic(&name));
            }
            alter(cluster, Change::Delete(DeleteMirror::default()));
        }
        170..180 if is_empty => cluster.create_topics(around),
        180..200 => cluster.turn_backups_on(),
        200..260 => drop(alter(cluster, Change::PromoteAcceptingOmissions(String::new()))),
        260..300 => drop(alter(
            cluster,
            Change::AcceptOmissions(AcceptOmissions {
                kinds: vec!["records".to_owned()],
            }),
        )),
        300..400 => drop(take_over(cluster, around)),
        400..425 => {
            cluster.skew_ms = around.pick(&[0, 0, 0, 20_000, -20_000, 600_000, -600_000]).unwrap_or(0);
            around.say(cluster, "has its clock set", cluster.skew_ms);
        }
        430..450 => {
            around.say(cluster, "restarts", "");
            cluster.restart();
        }
        450..500 => cluster.saved = Arc::clone(&cluster.image),
        500..510 => recover(cluster, around),
        510..600 => drop(cluster.decide(&set_cluster(RECOVERY_HOLD, "false"))),
        _ => {}
    }
}

pub fn tidy_up(cluster: &mut Cluster, around: &mut Surroundings) {
    around.say(cluster, "is tidied up", "");
    cluster.skew_ms = 0;
    cluster.decide(&set_cluster(RECOVERY_HOLD, "false"));
    cluster.update_backup(Update::RequestVerification(true));
}

/// Returns whether the controller has accepted the change.
fn alter(cluster: &mut Cluster, change: Change) -> bool {
    let request = AlterMirrorRequest {
        name: LINK.to_owned(),
        change: Some(change),
        ..AlterMirrorRequest::default()
    };
    matches!(cluster.decide(&Request::AlterMirror(request)), Reply::AlterMirror(reply) if reply.error_code == 0)
}

/// An empty cluster is restored from any other, or attaches it. A cluster that is in use restores one of its topics.
fn begin_link(cluster: &mut Cluster, around: &mut Surroundings) -> Result<(), StoreError> {
    let is_in_use = !cluster.logs.is_empty();
    let own = cluster.root().generation;
    let mut sources = Lineage::all(&finish(clusters::roots(&around.store.reader()))?);
    sources.retain(|source| source.contains(own) == is_in_use);
    let Some(source) = around.pick(&sources) else {
        return Ok(());
    };
    let points = finish(clusters::points(
        &around.store.reader(),
        &source.generations(),
        Points::Complete,
        None,
    ))?;
    let restores = is_in_use || around.rng.per_mille(400);
    let earlier = around.pick(&points).filter(|_| restores && around.rng.per_mille(500));
    let wanted = earlier.map_or(Wanted::Newest, |point| Wanted::AsOf(point.name.time));
    let point = wanted
        .choose(&Vec::from_iter(points.iter().map(|point| point.name)))
        .map(|number| points[number]);
    if restores && point.is_none() {
        return Ok(());
    }
    let bucket = MirrorBucket {
        generation: id_bytes(&source.newest().generation.0),
        point: point.map(|point| point.key()).unwrap_or_default(),
        point_time_ms: point.map_or(0, |point| point.name.time.0),
        pinned: restores,
        restores,
        topic: around
            .pick(&["tiered", "plain"])
            .filter(|_| is_in_use)
            .unwrap_or_default()
            .to_owned(),
        new_name: if is_in_use { "again" } else { "" }.to_owned(),
        ..MirrorBucket::default()
    };
    let detail = format!("{} {} {}", source.newest().generation, bucket.point, bucket.topic);
    alter(cluster, Change::Delete(DeleteMirror::default()));
    let link = MirrorLink {
        id: around.rng.number(),
        bootstrap_servers: URL.to_owned(),
        bucket: Some(bucket),
        ..MirrorLink::default()
    };
    if alter(cluster, Change::Create(Box::new(link))) {
        around.say(cluster, if restores { "begins a restore" } else { "attaches" }, detail);
    }
    Ok(())
}

fn take_over(cluster: &mut Cluster, around: &mut Surroundings) -> Result<(), StoreError> {
    let pending = cluster.image.bucket_origins().filter(|origin| !origin.taken_over);
    let pending = Vec::from_iter(pending.filter_map(|origin| Uuid::from_slice(&origin.generation)));
    let Some(origin) = around.pick(&pending) else {
        return Ok(());
    };
    let store = &around.store.reader();
    let roots = finish(clusters::roots(store))?;
    let Ok(source) = lineage::choose(&roots, &[], Some(origin)) else {
        return Ok(());
    };
    let silences = source
        .tips(&roots)
        .into_iter()
        .map(|tip| finish(clusters::silence(store, tip, around.store.now)));
    let origins = TakeOverOrigins {
        generations: source.generations().iter().map(|id| id_bytes(&id.0)).collect(),
        relocated: Vec::new(),
    };
    if check_gone(&silences.collect::<Result<Vec<_>, _>>()?).is_ok() && alter(cluster, Change::TakeOver(origins)) {
        around.say(cluster, "takes over", origin);
    }
    Ok(())
}

/// The saved metadata have stale pointers and points. The main simulation covers the topics that a recovery misses.
fn recover(cluster: &mut Cluster, around: &mut Surroundings) {
    let shape = |image: &Image| {
        let topics = Vec::from_iter(image.topics().keys().map(|&id| (id, image.mirror_phase(id))));
        (
            topics,
            image.backup_config().is_some(),
            image.own_generations(),
            image.mirror_links().any(|link| !link.closed),
        )
    };
    if shape(&cluster.saved) == shape(&cluster.image) {
        cluster.image = Arc::clone(&cluster.saved);
        cluster.change(|overlay| recover_quorum(overlay, 100));
        cluster.restart();
        around.say(cluster, "recovers its quorum", cluster.root().generation);
    }
}
