//! Keeps deleted topics, restores them and purges them. [`crate::image::DeletedTopic`] describes such a topic.

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{Cause, FormerName, RenameTopic};
use klamm_metadata_records::requests::{PurgeTopicsReply, PurgeTopicsRequest, RestoreTopicReply, RestoreTopicRequest};
use klamm_metadata_records::{id_bytes, uuid};
use klamm_types::{ErrorCode, TopicId};

use super::mirrors;
use super::overlay::{Overlay, Refusal, Why, error_fields};
use super::tiers::remove_topic;
use super::topics::{ClusterLimits, check_deletable, check_name};
use crate::config::{SCHEMAS_TOPIC, is_internal_topic};
use crate::image::{DeletedTopic, Image, deleted_name};

/// Open transactions find a topic by these names.
const FORMER_NAMES_MAX: usize = 8;

/// Hides a topic, or removes it if deletions are final. Coordinators could not use a restored internal topic.
pub(super) fn delete(overlay: &mut Overlay, id: TopicId) {
    let image = overlay.image();
    let Some(name) = image.topic(id).map(|topic| topic.name.to_string()) else {
        return;
    };
    if image.deleted_topic_retention_ms() == 0 || is_internal_topic(&name) {
        return remove_topic(overlay, id);
    }
    let mut record = rename(image, id, deleted_name(&name, id));
    record.former_names.retain(|former| former.name != name);
    if record.former_names.len() >= FORMER_NAMES_MAX {
        record.former_names.remove(0);
    }
    let deleted_at_ms = overlay.now().0;
    record.former_names.push(FormerName { name, deleted_at_ms });
    overlay.write(Record::RenameTopic(record));
    for key in mirrors::partitions_of(overlay.image(), id) {
        overlay.change(key, Why::new(Cause::TopicDeleted, ""), |draft| draft.new_epoch = true);
    }
    mirrors::detach(overlay, id);
}

pub(super) fn restore_topic(overlay: &mut Overlay, request: &RestoreTopicRequest) -> RestoreTopicReply {
    let (error_code, error_message) = error_fields(&restore(overlay, request));
    RestoreTopicReply {
        error_code,
        error_message,
    }
}

fn restore(overlay: &mut Overlay, request: &RestoreTopicRequest) -> Result<(), Refusal> {
    let (image, id) = (overlay.image(), TopicId(uuid("topic_id", &request.topic_id)?));
    if image.last_rename(id).is_some() && image.live_topic(id).is_some_and(|topic| *topic.name == request.name) {
        // The same request was carried out before, but its reply was lost.
        return Ok(());
    }
    check_not_live(image, id)?;
    let Some(deleted) = image.deleted_topic(id) else {
        let text = format!("There is no deleted topic with the id {id}. It may have been purged.");
        return Err(Refusal::new(ErrorCode::UnknownTopicId, text));
    };
    check_restorable(image, deleted, request)?;
    overlay.write(Record::RenameTopic(rename(image, id, request.name.clone())));
    Ok(())
}

fn check_restorable(image: &Image, deleted: DeletedTopic<'_>, request: &RestoreTopicRequest) -> Result<(), Refusal> {
    let name = request.name.as_str();
    if is_internal_topic(name) || (name == SCHEMAS_TOPIC && deleted.name != name) {
        let text = format!("The name '{name}' is reserved for an internal topic.");
        return Err(Refusal::new(ErrorCode::InvalidTopicException, text));
    }
    check_name(image, name)?;
    if let Some(problem) = deleted.problem().filter(|_| !request.force) {
        let text = format!(
            "The topic could be incomplete: {problem}. Start any brokers that are down, or accept the risk with \
             `klamm topic restore --force`."
        );
        return Err(Refusal::new(ErrorCode::PolicyViolation, text));
    }
    if image.mirrored_topic(deleted.topic.id).is_some() {
        let text = "The topic was mirrored, and its leaders have not made it writable yet. Try again.";
        return Err(Refusal::new(ErrorCode::LeaderNotAvailable, text));
    }
    ClusterLimits::of(image).reserve_topic(name, deleted.topic.partitions.len())
}

pub(super) fn purge_topics(overlay: &mut Overlay, request: &PurgeTopicsRequest) -> PurgeTopicsReply {
    let (error_code, error_message) = error_fields(&purge_requested(overlay, request));
    PurgeTopicsReply {
        error_code,
        error_message,
    }
}

fn purge_requested(overlay: &mut Overlay, request: &PurgeTopicsRequest) -> Result<(), Refusal> {
    let (image, mut ids) = (overlay.image(), Vec::new());
    if request.for_disk_space && image.has_recovery_hold() {
        return Err(Refusal::new(
            ErrorCode::PolicyViolation,
            "klamm.recovery.hold suspends automatic purges.",
        ));
    }
    for id in &request.topic_ids {
        let id = TopicId(uuid("topic_ids", id)?);
        check_not_live(image, id)?;
        if let Some(deleted) = image.deleted_topic(id).filter(|_| !request.for_disk_space) {
            check_deletable(image, deleted.name)?;
        }
        ids.push(id);
    }
    let reason = if request.for_disk_space {
        "a broker is low on disk space"
    } else {
        "an operator requested it"
    };
    for id in ids {
        purge(overlay, id, reason);
    }
    Ok(())
}

/// Purges the deleted topics whose time is up, and the oldest ones while there are too many partitions.
pub fn purge_expired(overlay: &mut Overlay) {
    purge_as_of(overlay, overlay.now().0);
}

/// Like [`purge_expired`], for a controller that cannot trust its clock: every deletion counts as recent.
pub fn purge_surplus(overlay: &mut Overlay) {
    purge_as_of(overlay, i64::MIN);
}

fn purge_as_of(overlay: &mut Overlay, now_ms: i64) {
    let image = overlay.image();
    // Recovered metadata may have missed a restore.
    if image.has_recovery_hold() {
        return;
    }
    let (retention_ms, partitions_max) = (image.deleted_topic_retention_ms(), image.deleted_partitions_max());
    let (mut partitions, mut expired) = (0, Vec::new());
    for (newer, deleted) in image.deleted_topics().rev().enumerate() {
        partitions += deleted.topic.partitions.len();
        if now_ms.saturating_sub(deleted.deleted_at.0).max(0) >= retention_ms {
            expired.push((deleted.topic.id, "klamm.deleted.topic.retention.ms has passed"));
        } else if partitions > partitions_max && newer > 0 {
            expired.push((deleted.topic.id, "klamm.deleted.topic.max.partitions is exceeded"));
        }
    }
    for (id, reason) in expired {
        purge(overlay, id, reason);
    }
}

fn purge(overlay: &mut Overlay, id: TopicId, reason: &str) {
    if let Some(deleted) = overlay.image().deleted_topic(id) {
        tracing::info!(topic = deleted.name, %id, reason, "purging a deleted topic");
        remove_topic(overlay, id);
    }
}

fn check_not_live(image: &Image, id: TopicId) -> Result<(), Refusal> {
    match image.live_topic(id) {
        Some(_) => Err(Refusal::new(
            ErrorCode::InvalidRequest,
            format!("The topic with the id {id} is not deleted."),
        )),
        None => Ok(()),
    }
}

fn rename(image: &Image, id: TopicId, name: String) -> RenameTopic {
    RenameTopic {
        topic_id: id_bytes(id.as_bytes()),
        name,
        former_names: image
            .last_rename(id)
            .map(|last| last.former_names.clone())
            .unwrap_or_default(),
        possible_loss: false,
    }
}
