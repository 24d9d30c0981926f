//! Decisions about mirrors. Requests come from operators, from each link's task, and from the leaders of mirrored
//! partitions. This file has the transitions that they share, and the checks that keep mirrored topics read-only.
//!
//! The controller never contacts a source.

mod buckets;
mod leaders;
mod operator;
mod rules;
mod task;

use std::sync::Arc;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{Cause, MirrorExclusion, MirrorLink, MirrorTopic};
use klamm_metadata_records::requests::MirrorResult;
use klamm_types::{ErrorCode, PartitionId, TopicId, TopicPartition};

use super::overlay::{Overlay, Refusal, Why, error_fields, truncated};
use crate::feature::SAFEGUARDS_LEVEL;
use crate::image::Image;
use crate::mirror::{
    COPIED_SETTINGS, EXCLUSIONS_MAX, Link, MESSAGE_BYTES_MAX, MirroredPartition, MirroredTopic, Phase, Selection,
};

pub(super) use leaders::report;
pub(super) use operator::alter;
pub(super) use rules::make_rule_local;
pub(super) use task::update;

const PAUSED: &str = "The mirror was paused.";
const PAUSED_BY_RECOVERY: &str = "A quorum recovery paused the mirror.";

pub(super) fn check_writable(image: &Image, topic: &str) -> Result<(), Refusal> {
    let topic = image.topic_by_name(topic);
    match topic.and_then(|topic| image.mirror_write_refusal(topic.id)) {
        Some(text) => Err(Refusal::new(ErrorCode::PolicyViolation, text)),
        None => Ok(()),
    }
}

/// Refuses a user's change that the link's task would undo.
pub(super) fn check_setting(image: &Image, topic: &str, setting: &str) -> Result<(), Refusal> {
    if !COPIED_SETTINGS.contains(&setting) {
        return Ok(());
    }
    check_writable(image, topic)
        .map_err(|Refusal { code, text }| Refusal::new(code, format!("Change {setting} at the source. {text}")))
}

/// Prepares a topic's deletion. The link must not bring the topic back, and a later local topic with the same name must
/// not inherit the source's ACLs.
pub(super) fn exclude(overlay: &mut Overlay, topic: TopicId) -> Result<(), Refusal> {
    let Some(topic) = overlay.image().mirrored_topic(topic).cloned() else {
        return Ok(());
    };
    remember_deletion(overlay, &topic)?;
    if topic.follows_source() {
        rules::revoke_on_topic(overlay, &topic);
    }
    Ok(())
}

/// If the source has deleted the topic too, a later topic with this name is a new one, which the link copies.
fn remember_deletion(overlay: &mut Overlay, topic: &MirroredTopic) -> Result<(), Refusal> {
    let link = find_link(overlay.image(), &topic.link)?;
    if link.selection(&topic.name) != Selection::Selected || (topic.source_deleted && topic.follows_source()) {
        return Ok(());
    }
    if link.excluded.len() >= EXCLUSIONS_MAX {
        // A closed link remembers deletions only so that a verification does not miss the topics.
        if link.closed {
            return Ok(());
        }
        let text = format!(
            "The mirror '{}' already skips {EXCLUSIONS_MAX} deleted topics. First change its pattern so that it does \
             not match '{}'.",
            link.name, topic.name
        );
        return Err(Refusal::new(ErrorCode::PolicyViolation, text));
    }
    let exclusion = MirrorExclusion {
        link: link.name.clone(),
        topic: topic.name.to_string(),
        excluded: true,
    };
    // Holding the link would make each deletion copy all exclusions.
    drop(link);
    overlay.write(Record::MirrorExclusion(exclusion));
    Ok(())
}

/// Takes a deleted topic out of its link. The topic is sealed as in a failover, so that it is writable once restored.
pub(super) fn detach(overlay: &mut Overlay, id: TopicId) {
    let Some(topic) = overlay.image().mirrored_topic(id).cloned() else {
        return;
    };
    overlay.write(Record::MirrorTopic(MirrorTopic {
        link: String::new(),
        ..next_phase(overlay, &topic, topic.phase.max(Phase::Sealing))
    }));
    if topic.follows_source() {
        fence_copying(overlay, id);
    }
}

/// Recovered metadata may have missed a promotion. Copying would then mix the source's records with local ones.
pub(super) fn pause_after_recovery(overlay: &mut Overlay) {
    let links: Vec<_> = overlay.image().mirror_links().cloned().collect();
    for link in links.iter().filter(|link| !link.closed) {
        pause(overlay, &link.name, PAUSED_BY_RECOVERY);
    }
}

/// Ends the promotions of whole links that have no more work. A link with a failed topic stays open for a recopy.
pub(super) fn close_finished(overlay: &mut Overlay) {
    let image = overlay.image();
    let closing = image.mirror_links().filter(|link| link.closing);
    for link in closing.cloned().collect::<Vec<_>>() {
        let topics = topics_of(overlay.image(), &link.name);
        if topics.iter().all(|topic| topic.phase != Phase::Promoting) {
            let closed = topics
                .iter()
                .all(|topic| !topic.follows_source() || topic.is_left_out());
            edit_link(overlay, &link.name, |link| {
                (link.closing, link.closed) = (false, closed)
            });
        }
    }
}

/// Changes the reasons for which a topic is left out. The topic leaves a running promotion, which continues without it.
fn set_left_out(overlay: &mut Overlay, topic: &MirroredTopic, source_deleted: bool, excluded: bool) {
    if topic.follows_source() && (topic.source_deleted, topic.excluded) != (source_deleted, excluded) {
        overlay.write(Record::MirrorTopic(MirrorTopic {
            source_deleted,
            excluded,
            ..next_phase(overlay, topic, Phase::Copying)
        }));
    }
}

fn pause(overlay: &mut Overlay, link: &str, reason: &str) {
    edit_link(overlay, link, |link| link.paused = true);
    for topic in topics_of(overlay.image(), link) {
        refuse_promotion(overlay, &topic, reason);
    }
}

fn resume(overlay: &mut Overlay, link: &str) {
    edit_link(overlay, link, |link| link.paused = false);
    for topic in topics_of(overlay.image(), link) {
        if [PAUSED, PAUSED_BY_RECOVERY].contains(&topic.message.as_str()) {
            overlay.write(Record::MirrorTopic(MirrorTopic {
                message: String::new(),
                ..topic.to_message()
            }));
        }
    }
}

/// Ends the topic's promotion, if one is in progress.
fn refuse_promotion(overlay: &mut Overlay, topic: &MirroredTopic, reason: &str) {
    if topic.phase == Phase::Promoting {
        overlay.write(Record::MirrorTopic(MirrorTopic {
            message: truncated(reason, MESSAGE_BYTES_MAX),
            ..next_phase(overlay, topic, Phase::Copying)
        }));
        edit_link(overlay, &topic.link, |link| link.closing = false);
    }
}

/// Must be in the same entry as the change to sealing, so that no leader copies in the new epoch.
fn fence_copying(overlay: &mut Overlay, topic: TopicId) {
    for key in partitions_of(overlay.image(), topic) {
        overlay.change(key, Why::new(Cause::MirrorSealing, ""), |draft| draft.new_epoch = true);
        let state = overlay.image().partition(key.topic, key.partition);
        let epoch = state.map(|state| state.leader_epoch);
        edit_partition(overlay, key, |state| state.sealing_epoch = epoch);
    }
}

/// A partition keeps its first cause.
fn fail_partition(overlay: &mut Overlay, key: TopicPartition, cause: &str) {
    edit_partition(overlay, key, |state| {
        state.failure.get_or_insert_with(|| truncated(cause, MESSAGE_BYTES_MAX));
    });
    if let Some(topic) = overlay.image().mirrored_topic(key.topic).cloned() {
        refuse_promotion(overlay, &topic, cause);
    }
}

fn next_phase(overlay: &Overlay, topic: &MirroredTopic, phase: Phase) -> MirrorTopic {
    MirrorTopic {
        phase: phase.into(),
        revision: topic.revision + 1,
        changed_at_ms: overlay.now().0,
        message: String::new(),
        accepts_omissions: topic.accepts_omissions && phase != Phase::Copying,
        ..topic.to_message()
    }
}

/// Writes a record only if `edit` changes the link.
fn edit_link(overlay: &mut Overlay, name: &str, edit: impl FnOnce(&mut MirrorLink)) {
    if let Some(old) = overlay.image().mirror_link(name).map(|link| link.to_message()) {
        let mut new = old.clone();
        edit(&mut new);
        if new != old {
            overlay.write(Record::MirrorLink(new));
        }
    }
}

/// Writes a record only if `edit` changes the partition.
fn edit_partition(overlay: &mut Overlay, key: TopicPartition, edit: impl FnOnce(&mut MirroredPartition)) {
    if let Some(old) = overlay.image().mirrored_partition(key) {
        let mut new = old.clone();
        edit(&mut new);
        if new != *old {
            overlay.write(Record::MirrorPartition(new.to_message(key)));
        }
    }
}

fn find_link(image: &Image, name: &str) -> Result<Arc<Link>, Refusal> {
    let missing = || Refusal::new(ErrorCode::ResourceNotFound, format!("There is no mirror '{name}'."));
    image.mirror_link(name).cloned().ok_or_else(missing)
}

fn topics_of(image: &Image, link: &str) -> Vec<Arc<MirroredTopic>> {
    image.topics_of_mirror(link).cloned().collect()
}

pub(super) fn partitions_of(image: &Image, topic: TopicId) -> impl Iterator<Item = TopicPartition> + use<> {
    let count = image.topic(topic).map_or(0, |topic| topic.partitions.len());
    let numbers = (0..).take(count).map(PartitionId);
    numbers.map(move |partition| TopicPartition { topic, partition })
}

/// `subject` is a plural that names a feature of [`SAFEGUARDS_LEVEL`].
fn require_level(image: &Image, subject: &str) -> Result<(), Refusal> {
    match image.lacks_level(SAFEGUARDS_LEVEL, subject) {
        Some(reason) => Err(Refusal::new(ErrorCode::UnsupportedVersion, reason)),
        None => Ok(()),
    }
}

fn outdated(text: &str) -> Refusal {
    Refusal::new(ErrorCode::InvalidUpdateVersion, text)
}

fn invalid(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, text)
}

fn result(outcome: &Result<(), Refusal>) -> MirrorResult {
    let (error_code, error_message) = error_fields(outcome);
    MirrorResult {
        error_code,
        error_message,
    }
}
