//! Decisions about tiers: the cluster's generation, the commit of pointers, and the purges that follow a deletion or the
//! end of a topic's tiering. The controller never contacts the bucket.
//!
//! A pointer is accepted only from the current leader epoch and only on top of the expected revision, so a deposed
//! leader can create nothing but garbage.
//!
//! After a quorum recovery, the old generation's last manifests and unfinished uploads stay until their topic is
//! purged.

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{self as schema, Cause, RemoveTopic};
use klamm_metadata_records::requests::{
    ClaimBucketReply, ClaimBucketRequest, CommitTierPointersReply, CommitTierPointersRequest, FinishTierPurgeReply,
    FinishTierPurgeRequest, TierPointerCommit, TierPointerResult,
};
use klamm_metadata_records::{id_bytes, uuid};
use klamm_types::{BrokerEpoch, ErrorCode, LeaderEpoch, NodeId, TopicId, TopicPartition, Uuid};

use super::leadership::read_partition;
use super::mirrors::partitions_of;
use super::overlay::{Overlay, Refusal, Why, error_fields};
use super::registration::LEADER_EPOCH_MAX;
use crate::image::{BucketGeneration, Image, TierPointer, TierPurge, disabled_record, tier_record};

/// The longest URL of a bucket, and the longest key.
pub(super) const KEY_BYTES_MAX: usize = 1024;
/// Beyond this number of waiting purges, the objects of further topics stay in the bucket.
const PURGES_MAX: usize = 100_000;
const ANCESTORS_MAX: usize = 64;
/// Lifts the leader epochs above those of a second writer, because a rebuilt manifest prefers higher epochs.
const EPOCHS_SKIPPED: i32 = 10_000;

/// Gives the cluster a generation once the first broker has a bucket.
pub(super) fn ensure_generation(overlay: &mut Overlay) {
    if overlay.image().generation().is_none() {
        begin_generation(overlay, Vec::new(), String::new());
    }
}

fn begin_generation(overlay: &mut Overlay, ancestors: Vec<Uuid>, claim: String) {
    // `Image::may_have_missed_tier` relies on this order, even if this controller's clock is behind.
    let purge_times = overlay.image().tier_purges().map(|purge| purge.since);
    let created_at = purge_times.fold(overlay.now(), Ord::max);
    let generation = BucketGeneration {
        id: Uuid::from_u128(overlay.random_u128()),
        ancestors,
        created_at,
        claim,
    };
    overlay.write(Record::Generation(generation.to_message()));
}

/// Recovered pointers may be stale, and the lost quorum's leaders may still be writing under the old generation.
pub(super) fn begin_after_recovery(overlay: &mut Overlay) {
    let Some(old) = overlay.image().generation().cloned() else {
        return;
    };
    let ancestors = [old.id].into_iter().chain(old.ancestors).take(ANCESTORS_MAX);
    begin_generation(overlay, ancestors.collect(), old.claim);
    let image = overlay.image();
    let tiered = image.tiered_topics().filter_map(|name| image.topic_ids().get(name));
    for topic in tiered.copied().collect::<Vec<_>>() {
        require_adoption(overlay, partitions_of(overlay.image(), topic));
    }
}

/// Unlike a recovery, this adopts nothing: the later manifests list another history's records.
pub(super) fn begin_after_conflict(overlay: &mut Overlay) {
    let Some(old) = overlay.image().generation().cloned() else {
        return;
    };
    begin_generation(
        overlay,
        old.lineage().into_iter().take(ANCESTORS_MAX).collect(),
        old.claim,
    );
    let image = overlay.image();
    let generation = image.generation().map_or(old.id, |new| new.id);
    let tiered = image.tiered_topics().filter_map(|name| image.topic_ids().get(name));
    for key in Vec::from_iter(tiered.flat_map(|&topic| partitions_of(image, topic))) {
        if let Some(pointer) = overlay
            .image()
            .tier_pointer(key)
            .filter(|pointer| pointer.generation == old.id)
        {
            let kept = TierPointer {
                generation,
                ..TierPointer::clone(pointer)
            };
            overlay.write(tier_record(key, &kept));
        }
        let epoch = overlay
            .image()
            .partition(key.topic, key.partition)
            .map_or(0, |state| state.leader_epoch.0);
        overlay.change(
            key,
            Why::new(Cause::EpochFloor, "the cluster reclaimed its bucket"),
            |draft| {
                draft.new_epoch = true;
                draft.epoch_floor = LeaderEpoch(epoch.saturating_add(EPOCHS_SKIPPED).min(LEADER_EPOCH_MAX));
            },
        );
    }
}

/// Gives up the objects in a lost bucket. Every tier begins again with the records on the disks.
pub(super) fn begin_on_empty_bucket(overlay: &mut Overlay) {
    let image = overlay.image();
    let tiered = image
        .tiered_topics()
        .filter_map(|name| Some((*image.topic_ids().get(name)?, name.to_string())));
    for (id, name) in tiered.collect::<Vec<_>>() {
        disable(overlay, id, &name);
    }
    begin_generation(overlay, Vec::new(), String::new());
}

/// A partition without a pointer may have got one that the recovered metadata lack.
fn require_adoption(overlay: &mut Overlay, keys: impl IntoIterator<Item = TopicPartition>) {
    // Metadata from before the cluster had a bucket name no earlier generation, but the bucket may have one.
    let parent = overlay.image().generation().and_then(BucketGeneration::parent);
    let stale = TierPointer {
        revision: 1,
        generation: parent.unwrap_or(Uuid::ZERO),
        ..TierPointer::default()
    };
    for key in keys {
        if overlay.image().tier_pointer(key).is_none() {
            overlay.write(tier_record(key, &stale));
        }
    }
}

/// Writes the consequences of a change of a topic's settings.
pub(super) fn follow_settings(overlay: &mut Overlay, topic: &str, was_tiered: bool) {
    let image = overlay.image();
    let Some(&id) = image.topic_ids().get(topic) else {
        return;
    };
    match (was_tiered, image.is_tiered(topic)) {
        (true, false) => disable(overlay, id, topic),
        (false, true) if image.has_recovery_hold() && image.may_have_missed_tier(id) => {
            require_adoption(overlay, partitions_of(image, id));
        }
        _ => {}
    }
}

/// Partitions that are added during a recovery hold may have existed before the recovery, and have records in the bucket.
pub(super) fn follow_growth(overlay: &mut Overlay, name: &str, former_count: usize) {
    let image = overlay.image();
    let may_have_missed =
        |id| image.has_recovery_hold() && image.generation().is_some() && image.may_have_missed_tier(id);
    let Some(topic) = image.topic_by_name(name).filter(|topic| may_have_missed(topic.id)) else {
        return;
    };
    // The recovery has raised the epochs of the other partitions above those that the bucket may contain.
    let epochs = topic.partitions.iter().map(|state| state.leader_epoch);
    let floor = epochs.fold(LeaderEpoch(0), Ord::max);
    let added = Vec::from_iter(partitions_of(image, topic.id).skip(former_count));
    for &key in &added {
        let why = Why::new(
            Cause::EpochFloor,
            "the partition may have existed before the quorum recovery",
        );
        overlay.change(key, why, |draft| {
            draft.new_epoch = true;
            draft.epoch_floor = floor;
        });
    }
    if overlay.image().is_tiered(name) {
        require_adoption(overlay, added);
    }
}

/// The new leader epoch fences uploads in progress, and separates the old objects from those of a later tier.
fn disable(overlay: &mut Overlay, topic: TopicId, name: &str) {
    let mut below_epochs = Vec::new();
    for key in partitions_of(overlay.image(), topic) {
        if let Some(end) = overlay.image().tier_pointer(key).map(|pointer| pointer.tiered_end) {
            overlay.write(disabled_record(key, end));
        }
        overlay.change(key, Why::new(Cause::TierDisabled, ""), |draft| draft.new_epoch = true);
        let state = overlay.image().partition(topic, key.partition);
        below_epochs.extend(state.map(|state| state.leader_epoch));
    }
    request_purge(overlay, topic, name, below_epochs);
}

/// Removes a topic for good, and has its objects deleted.
pub(super) fn remove_topic(overlay: &mut Overlay, id: TopicId) {
    let image = overlay.image();
    let Some(topic) = image.topic(id) else { return };
    if image.is_tiered(&topic.name) || image.tier_purge(id).is_some() {
        let name = image.deleted_topic(id).map_or(&*topic.name, |deleted| deleted.name);
        let name = name.to_owned();
        request_purge(overlay, id, &name, Vec::new());
    }
    let topic_id = id_bytes(id.as_bytes());
    overlay.write(Record::RemoveTopic(RemoveTopic { topic_id }));
}

fn request_purge(overlay: &mut Overlay, topic: TopicId, name: &str, below_epochs: Vec<LeaderEpoch>) {
    if overlay.image().tier_purges().len() >= PURGES_MAX && overlay.image().tier_purge(topic).is_none() {
        tracing::warn!(topic = name, id = %topic, "too many purges are waiting; the topic's objects stay in the bucket");
        return;
    }
    let purge = TierPurge {
        topic,
        name: name.to_owned(),
        id: overlay.random(),
        since: overlay.now(),
        last_round: overlay.image().reading_round(),
        below_epochs,
    };
    overlay.write(Record::TierPurge(purge.to_message()));
}

pub(super) fn finish_purge(overlay: &mut Overlay, request: &FinishTierPurgeRequest) -> FinishTierPurgeReply {
    let (error_code, error_message) = error_fields(&finish(overlay, request));
    FinishTierPurgeReply {
        error_code,
        error_message,
    }
}

/// A purge that is gone, or that a later one has replaced, is no error.
fn finish(overlay: &mut Overlay, request: &FinishTierPurgeRequest) -> Result<(), Refusal> {
    overlay.check_broker_epoch(NodeId(request.broker), BrokerEpoch(request.broker_epoch))?;
    let purge = overlay
        .image()
        .tier_purge(TopicId(uuid("topic_id", &request.topic_id)?));
    if purge.is_some_and(|purge| purge.id == request.id) {
        overlay.write(Record::TierPurge(schema::TierPurge {
            topic_id: request.topic_id.clone(),
            finished: true,
            ..schema::TierPurge::default()
        }));
    }
    Ok(())
}

pub(super) fn claim_bucket(overlay: &mut Overlay, request: &ClaimBucketRequest) -> ClaimBucketReply {
    let outcome = claim(overlay, &request.key);
    let (error_code, error_message) = error_fields(&outcome);
    ClaimBucketReply {
        error_code,
        error_message,
        key: outcome.unwrap_or_default(),
    }
}

/// The first claim wins.
fn claim(overlay: &mut Overlay, key: &str) -> Result<String, Refusal> {
    let generation = overlay.image().generation().cloned();
    let mut generation = generation.ok_or_else(|| invalid("no broker has a bucket"))?;
    if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
        return Err(invalid("the claim's key is empty or too long"));
    }
    if generation.claim.is_empty() {
        key.clone_into(&mut generation.claim);
        overlay.write(Record::Generation(generation.to_message()));
    }
    Ok(generation.claim)
}

pub(super) fn commit_pointers(overlay: &mut Overlay, request: &CommitTierPointersRequest) -> CommitTierPointersReply {
    let checked = check_sender(overlay, request);
    let mut reply = CommitTierPointersReply::default();
    (reply.error_code, reply.error_message) = error_fields(&checked);
    for asked in request.partitions.iter().filter(|_| checked.is_ok()) {
        let key = read_partition(&asked.topic_id, asked.partition).map_err(Refusal::from);
        let outcome = key
            .clone()
            .and_then(|key| commit(overlay, NodeId(request.broker), key, asked));
        let (error_code, error_message) = error_fields(&outcome);
        let current = key.ok().and_then(|key| overlay.image().tier_pointer(key));
        reply.partitions.push(TierPointerResult {
            topic_id: asked.topic_id.clone(),
            partition: asked.partition,
            error_code,
            error_message,
            pointer: current.map(|pointer| pointer.to_message()),
        });
    }
    reply
}

fn check_sender(overlay: &Overlay, request: &CommitTierPointersRequest) -> Result<(), Refusal> {
    overlay.check_broker_epoch(NodeId(request.broker), BrokerEpoch(request.broker_epoch))?;
    match overlay.image().generation() {
        Some(generation) if generation.id.0[..] == request.generation[..] => Ok(()),
        _ => Err(Refusal::new(
            ErrorCode::InconsistentClusterId,
            "the request does not name the cluster's current generation",
        )),
    }
}

fn commit(
    overlay: &mut Overlay,
    leader: NodeId,
    key: TopicPartition,
    asked: &TierPointerCommit,
) -> Result<(), Refusal> {
    let image = overlay.image();
    let topic = image.topic(key.topic);
    let topic = topic.ok_or_else(|| Refusal::new(ErrorCode::UnknownTopicId, ""))?;
    let state = topic.partition(key.partition);
    let state = state.ok_or_else(|| Refusal::new(ErrorCode::UnknownTopicOrPartition, ""))?;
    let message = asked
        .pointer
        .as_ref()
        .ok_or_else(|| invalid("the pointer is missing"))?;
    let new = read_pointer(image, message, asked.predecessor)?;
    let old = image.tier_pointer(key);
    if old.is_some_and(|old| **old == new) {
        // The same request was carried out before, but its reply was lost.
        return Ok(());
    }
    let (epoch, revision) = (LeaderEpoch(asked.leader_epoch), old.map_or(0, |old| old.revision));
    if epoch < state.leader_epoch {
        let text = format!("the leader epoch is {}, not {epoch}", state.leader_epoch);
        return Err(Refusal::new(ErrorCode::FencedLeaderEpoch, text));
    }
    // The broker has heard from another controller.
    if epoch > state.leader_epoch || asked.predecessor > revision || !image.is_tiered(&topic.name) {
        let text = "the request is ahead of the metadata";
        return Err(Refusal::new(ErrorCode::NotController, text));
    }
    if state.leader != Some(leader) {
        return Err(invalid(format!("broker {leader} does not lead the partition")));
    }
    if asked.predecessor < revision {
        let text = format!("the pointer's revision is {revision}, not {}", asked.predecessor);
        return Err(Refusal::new(ErrorCode::InvalidUpdateVersion, text));
    }
    if let Some(old) = old.filter(|_| !image.awaits_adoption(key))
        && (new.log_start < old.log_start || new.tiered_end < old.tiered_end)
    {
        return Err(invalid("the log start and the tiered end must not decrease"));
    }
    let is_foreign = asked.inherited || image.awaits_adoption(key) || new.last_epoch > epoch;
    overlay.write(tier_record(key, &new));
    if is_foreign {
        let why = Why::new(Cause::EpochFloor, "the partition took over objects in the bucket");
        overlay.change(key, why, |draft| {
            draft.new_epoch = true;
            draft.epoch_floor = new.last_epoch;
        });
    }
    Ok(())
}

/// Writes the first pointer of a partition that was created in the same entry.
pub(super) fn inherit(
    overlay: &mut Overlay,
    key: TopicPartition,
    pointer: &schema::TierPointer,
) -> Result<(), Refusal> {
    let image = overlay.image();
    let pointer = read_pointer(image, pointer, 0)?;
    let topic = image.topic(key.topic).filter(|topic| image.is_tiered(&topic.name));
    let state = topic.and_then(|topic| topic.partition(key.partition));
    if state.is_none_or(|state| state.leader_epoch <= pointer.last_epoch) || image.tier_pointer(key).is_some() {
        return Err(invalid(
            "only a new, tiered partition with a higher leader epoch can inherit objects",
        ));
    }
    overlay.write(tier_record(key, &pointer));
    Ok(())
}

fn read_pointer(image: &Image, message: &schema::TierPointer, predecessor: u64) -> Result<TierPointer, Refusal> {
    let generation = image.generation().ok_or_else(|| invalid("no broker has a bucket"))?;
    let pointer = TierPointer {
        revision: predecessor.saturating_add(1),
        generation: generation.id,
        inherited_bytes: if image.has_verified_backups() {
            message.inherited_bytes
        } else {
            0
        },
        ..TierPointer::from_message(message)
    };
    let has_offsets = pointer.log_start.0 >= 0 && pointer.tiered_end.0 >= 0;
    let needed = usize::from(pointer.has_records());
    let has_key = (needed..=KEY_BYTES_MAX).contains(&pointer.manifest.len());
    if has_offsets && has_key && pointer.last_epoch.0 <= LEADER_EPOCH_MAX {
        Ok(pointer)
    } else {
        Err(invalid("the pointer has an impossible offset, epoch or manifest key"))
    }
}

fn invalid(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, text)
}
