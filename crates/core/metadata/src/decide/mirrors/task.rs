//! The steps of a link's task. A step is refused if its broker no longer runs the task, or if the topic has changed
//! since the task read it.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata_records::metadata::MirrorTopic;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::requests::mirror_topic_step::Step;
use klamm_metadata_records::requests::{
    CreatableTopic, CreatePartitionsTopic, MirrorTopicStep, NewMirrorTopic, SourceTopic, UpdateMirrorReply,
    UpdateMirrorRequest,
};
use klamm_metadata_records::{id_bytes, uuid};
use klamm_types::{BrokerEpoch, ErrorCode, LeaderEpoch, NodeId, PartitionId, TopicId, TopicPartition};

use super::{
    buckets, close_finished, fail_partition, fence_copying, find_link, invalid, next_phase, outdated, partitions_of,
    refuse_promotion, require_level, result, rules, set_left_out,
};
use crate::decide::configs::follow_source;
use crate::decide::overlay::{Overlay, Refusal, error_fields};
use crate::decide::registration::LEADER_EPOCH_MAX;
use crate::decide::tiers;
use crate::decide::topics::{self, ClusterLimits, PARTITIONS_PER_REQUEST_MAX};
use crate::mirror::{COPIED_SETTINGS, Link, MirroredTopic, Phase, TIER_SETTINGS};

/// The limits on the topics and partitions that one request creates.
struct Budget {
    limits: ClusterLimits,
    partitions: i32,
}

pub(in crate::decide) fn update(overlay: &mut Overlay, request: &UpdateMirrorRequest) -> UpdateMirrorReply {
    let mut reply = UpdateMirrorReply::default();
    let link = check_sender(overlay, request).and_then(|link| {
        if let Some(step) = &request.bucket_step {
            reply.restored = buckets::take_step(overlay, &link, step)?;
        }
        Ok(link)
    });
    (reply.error_code, reply.error_message) = error_fields(&link);
    let Ok(link) = link else {
        return reply;
    };
    let mut budget = Budget {
        limits: ClusterLimits::of(overlay.image()),
        partitions: PARTITIONS_PER_REQUEST_MAX,
    };
    for topic in &request.new_topics {
        // A pointer is checked only after its topic is written, and a refusal must leave nothing behind.
        let before = (!topic.inherited.is_empty()).then(|| overlay.clone());
        let created = create(overlay, &link, topic, &mut budget);
        if let Some(before) = before.filter(|_| created.is_err()) {
            *overlay = before;
        }
        reply.new_topics.push(result(&created));
    }
    for step in &request.steps {
        reply.steps.push(result(&take_step(overlay, &link, step, &mut budget)));
    }
    let mut rule_steps = request.rule_steps.iter();
    let outcome = rule_steps.try_for_each(|step| rules::take_step(overlay, &link.name, step));
    (reply.error_code, reply.error_message) = error_fields(&outcome);
    close_finished(overlay);
    reply
}

fn check_sender(overlay: &Overlay, request: &UpdateMirrorRequest) -> Result<Arc<Link>, Refusal> {
    let broker = NodeId(request.broker);
    overlay.check_broker_epoch(broker, BrokerEpoch(request.broker_epoch))?;
    let link = find_link(overlay.image(), &request.link)?;
    if link.id != request.link_id || overlay.image().mirror_task_broker(&link.name) != Some(broker) {
        return Err(outdated("The broker no longer runs this mirror's task."));
    }
    if link.paused {
        return Err(outdated("The mirror is paused."));
    }
    Ok(link)
}

/// Creates the topic and its mirror state in one entry, so that the topic is never writable.
fn create(overlay: &mut Overlay, link: &Link, asked: &NewMirrorTopic, budget: &mut Budget) -> Result<(), Refusal> {
    let existing = overlay.image().mirrored_topic_by_name(&asked.name);
    if existing.is_some_and(|topic| topic.link == link.name) {
        return Ok(());
    }
    if !link.wants(&asked.name) {
        return Err(outdated("The mirror does not include this topic."));
    }
    let source = asked
        .source
        .as_ref()
        .ok_or_else(|| invalid("The source topic is missing."))?;
    check_source(source, |name| link.bucket.is_some() || TIER_SETTINGS.contains(&name))?;
    if source.partitions > budget.partitions {
        let text = format!("At most {PARTITIONS_PER_REQUEST_MAX} partitions can be created at once.");
        return Err(Refusal::new(ErrorCode::PolicyViolation, text));
    }
    let topic = CreatableTopic {
        name: asked.name.clone(),
        num_partitions: source.partitions,
        replication_factor: if asked.replication_factor > 0 {
            asked.replication_factor
        } else {
            -1
        },
        topic_id: asked.topic_id.clone(),
        configs: source.configs.clone(),
        ..CreatableTopic::default()
    };
    let inherited = asked.inherited.iter();
    let epochs: BTreeMap<_, _> = inherited
        .map(|one| (one.partition, LeaderEpoch(one.leader_epoch)))
        .collect();
    if epochs.values().any(|epoch| !(0..=LEADER_EPOCH_MAX).contains(&epoch.0)) {
        return Err(invalid("The inherited objects hold an impossible leader epoch."));
    }
    let id = topics::create_at_epochs(overlay, &topic, &mut budget.limits, &epochs)?;
    for inherited in &asked.inherited {
        let key = TopicPartition {
            topic: id,
            partition: PartitionId(inherited.partition),
        };
        let pointer = inherited
            .pointer
            .as_ref()
            .filter(|_| asked.topic_id[..] == id.as_bytes()[..]);
        let pointer = pointer.ok_or_else(|| invalid("The pointer is missing, or belongs to another topic."))?;
        tiers::inherit(overlay, key, pointer)?;
    }
    budget.partitions -= source.partitions;
    let phase = if link.closing { Phase::Promoting } else { Phase::Copying };
    let is_accepting = |topic: &Arc<MirroredTopic>| topic.phase == Phase::Promoting && topic.accepts_omissions;
    let accepts_omissions = link.closing && overlay.image().topics_of_mirror(&link.name).any(is_accepting);
    overlay.write(Record::MirrorTopic(MirrorTopic {
        topic_id: id_bytes(id.as_bytes()),
        link: link.name.clone(),
        source_topic_id: id_bytes(source_id(source).unwrap_or(TopicId::ZERO).as_bytes()),
        phase: phase.into(),
        revision: 1,
        accepts_omissions,
        created_at_ms: overlay.now().0,
        changed_at_ms: overlay.now().0,
        ..MirrorTopic::default()
    }));
    Ok(())
}

fn take_step(overlay: &mut Overlay, link: &Link, asked: &MirrorTopicStep, budget: &mut Budget) -> Result<(), Refusal> {
    let id = TopicId(uuid("topic_id", &asked.topic_id)?);
    let topic = overlay.image().mirrored_topic(id).cloned();
    let topic =
        topic.filter(|topic| topic.link == link.name && topic.revision == asked.revision && topic.follows_source());
    let topic = topic.ok_or_else(|| outdated("The topic's mirror state has changed."))?;
    match asked.step.as_ref().ok_or_else(|| invalid("The step is unknown."))? {
        Step::Follow(source) => follow(overlay, &topic, source, budget)?,
        Step::Seal(_) if topic.phase != Phase::Promoting && !link.is_restoring() => {
            return Err(outdated("The topic is not being promoted."));
        }
        Step::Seal(_) => {
            overlay.write(Record::MirrorTopic(next_phase(overlay, &topic, Phase::Sealing)));
            fence_copying(overlay, id);
        }
        Step::RefusePromotion(reason) => refuse_promotion(overlay, &topic, reason),
        Step::Fail(cause) => {
            for key in partitions_of(overlay.image(), id) {
                fail_partition(overlay, key, cause);
            }
            // The topic that has reappeared at the source is another one. One entry keeps the copiers from fetching it.
            if let Some(failed) = overlay.image().mirrored_topic(id).cloned() {
                set_left_out(overlay, &failed, false, failed.excluded);
            }
        }
        Step::SetSourceDeleted(deleted) => {
            require_level(overlay.image(), "topics that are deleted at the source")?;
            set_left_out(overlay, &topic, *deleted, topic.excluded);
        }
    }
    Ok(())
}

/// Adds the partitions first, so that a refused setting does not keep records from being copied.
fn follow(
    overlay: &mut Overlay,
    topic: &MirroredTopic,
    source: &SourceTopic,
    budget: &mut Budget,
) -> Result<(), Refusal> {
    check_source(source, |_| false)?;
    if topic
        .source_topic_id
        .zip(source_id(source))
        .is_some_and(|(known, seen)| known != seen)
    {
        return Err(Refusal::new(
            ErrorCode::InconsistentTopicId,
            "The source topic was deleted and created again.",
        ));
    }
    let grows = partitions_of(overlay.image(), topic.id).count() < usize::try_from(source.partitions).unwrap_or(0);
    if grows {
        let growth = CreatePartitionsTopic {
            name: topic.name.to_string(),
            count: source.partitions,
            assignments: Vec::new(),
        };
        topics::add_partitions(overlay, &growth, &mut budget.partitions, &mut budget.limits, false)?;
    }
    // An upgrade of the source can give its topics ids.
    let source_topic_id = topic.source_topic_id.or(source_id(source));
    if grows || source_topic_id != topic.source_topic_id {
        let changed = MirroredTopic {
            source_topic_id,
            revision: topic.revision + 1,
            ..topic.clone()
        };
        overlay.write(Record::MirrorTopic(changed.to_message()));
    }
    follow_source(overlay, &topic.name, &source.configs)
}

/// A new topic may take more settings than those that follow the source.
fn check_source(source: &SourceTopic, is_extra: impl Fn(&str) -> bool) -> Result<(), Refusal> {
    if source.partitions < 1 {
        return Err(Refusal::new(
            ErrorCode::InvalidPartitions,
            "The source topic has no partitions.",
        ));
    }
    let mut names = source.configs.iter().map(|setting| setting.name.as_str());
    match names.find(|name| !COPIED_SETTINGS.contains(name) && !is_extra(name)) {
        Some(name) => Err(Refusal::new(
            ErrorCode::InvalidConfig,
            format!("Mirrors do not copy {name}."),
        )),
        None => Ok(()),
    }
}

fn source_id(source: &SourceTopic) -> Option<TopicId> {
    TopicId::from_slice(&source.topic_id).filter(|id| *id != TopicId::ZERO)
}
