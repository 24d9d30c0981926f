//! Decisions about links whose source is a bucket: their restore point, the origins of inherited objects, and the
//! settings, users, ACLs and quotas that a restore adds.

use std::collections::BTreeMap;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{
    BucketOrigin, ClientQuota, Config, MetadataRecord, MirrorLink, MirrorTopic, ProducerIds, ResourceType,
};
use klamm_metadata_records::requests::{
    AlterClientQuotasRequest, AlterConfigsResource, AlterOperation, AlterableConfig, BucketStep, MirrorResult,
    QuotaAlteration, QuotaChange, TakeOverOrigins,
};
use klamm_metadata_records::uuid;
use klamm_types::{ErrorCode, TopicId, counted, validate_topic_name};

use super::{edit_link, invalid, outdated, require_level, result, topics_of};
use crate::access::ScramMechanism;
use crate::config::{SCHEMAS_TOPIC, is_internal_topic};
use crate::decide::overlay::{Overlay, Refusal};
use crate::decide::topics::PARTITIONS_PER_REQUEST_MAX;
use crate::decide::{access, configs, quotas};
use crate::feature::VERIFIED_BACKUPS_LEVEL;
use crate::image::{Image, Resource};
use crate::mirror::{LINK_TEXT_BYTES_MAX, Link, OMISSION_KINDS, ORIGINS_MAX, Phase};
use crate::quota::{Entity, Kind};

/// Kafka's numbers for the resources of settings.
const BROKER: i32 = 4;
const GROUP: i32 = 32;

/// A restore adds users and ACLs, so it must not hit a cluster that is in use.
pub(super) fn check_new_link(image: &Image, link: &MirrorLink) -> Result<(), Refusal> {
    let Some(bucket) = &link.bucket else {
        return Ok(());
    };
    require_level(image, "links to buckets")?;
    uuid("generation", &bucket.generation)?;
    if bucket.point.len().max(bucket.operator.len()) > LINK_TEXT_BYTES_MAX {
        return Err(invalid("The restore point's key or the user's name is too long."));
    }
    check_kinds(&bucket.accepted_omissions)?;
    if bucket
        .tier
        .as_ref()
        .is_some_and(|tier| tier.partitions.len() > PARTITIONS_PER_REQUEST_MAX as usize)
    {
        return Err(invalid(format!(
            "A restored topic can have at most {PARTITIONS_PER_REQUEST_MAX} partitions."
        )));
    }
    if link.copy_acls {
        return Err(invalid("An attached bucket brings no ACLs; only a restore does."));
    }
    if !bucket.restores {
        return Ok(());
    }
    if !bucket.topic.is_empty() {
        return check_new_name(image, &bucket.new_name);
    }
    let topics = image.live_topics().filter(|topic| !is_internal_topic(&topic.name));
    let text = match (
        topics.clone().map(|topic| &topic.name).min(),
        image.mirror_links().next(),
    ) {
        (Some(first), _) => format!(
            "A restore needs an empty cluster, but this one has {}, such as '{first}'. `klamm bucket attach` adds \
             topics to a cluster that is in use.",
            counted(topics.count(), "topic")
        ),
        (None, Some(other)) => format!(
            "A restore needs an empty cluster, but this one has the mirror '{}'.",
            other.name
        ),
        (None, None) => return Ok(()),
    };
    Err(Refusal::new(ErrorCode::PolicyViolation, text))
}

fn check_new_name(image: &Image, name: &str) -> Result<(), Refusal> {
    require_verified_backups(image, "restores of one topic")?;
    if validate_topic_name(name).is_err() || is_internal_topic(name) || name == SCHEMAS_TOPIC {
        let text = "A restored topic needs a valid name that is not the name of an internal topic.";
        return Err(Refusal::new(ErrorCode::InvalidTopicException, text));
    }
    if image.topic_by_name(name).is_some() {
        let text = format!("Topic '{name}' already exists. Choose another name with --as NAME.");
        return Err(Refusal::new(ErrorCode::TopicAlreadyExists, text));
    }
    Ok(())
}

fn require_verified_backups(image: &Image, subject: &str) -> Result<(), Refusal> {
    let lack = image.lacks_level(VERIFIED_BACKUPS_LEVEL, subject);
    lack.map_or(Ok(()), |text| Err(Refusal::new(ErrorCode::UnsupportedVersion, text)))
}

/// Refuses an operator's change that would leave a restore inconsistent.
pub(super) fn check_not_restoring(link: &Link) -> Result<(), Refusal> {
    if !link.is_restoring() {
        return Ok(());
    }
    let text = format!(
        "The mirror '{0}' is restoring a backup, and makes all its topics writable once they are complete. To give \
         up, delete the topics and run `klamm mirror delete {0}`.",
        link.name
    );
    Err(Refusal::new(ErrorCode::PolicyViolation, text))
}

pub(super) fn accept_omissions(overlay: &mut Overlay, link: &Link, kinds: &[String]) -> Result<(), Refusal> {
    check_kinds(kinds)?;
    if !link.restores() {
        return Err(invalid("The mirror is not a restore."));
    }
    let is_accepted = |kind: &&str| link.accepts(kind) || kinds.iter().any(|new| new == kind);
    let accepted: Vec<String> = OMISSION_KINDS
        .into_iter()
        .filter(is_accepted)
        .map(str::to_owned)
        .collect();
    edit_link(overlay, &link.name, |link| {
        if let Some(bucket) = &mut link.bucket {
            bucket.accepted_omissions.clone_from(&accepted);
        }
    });
    Ok(())
}

fn check_kinds(kinds: &[String]) -> Result<(), Refusal> {
    let is_known = |kind: &String| OMISSION_KINDS.contains(&kind.as_str());
    if kinds.len() <= OMISSION_KINDS.len() && kinds.iter().all(is_known) {
        Ok(())
    } else {
        Err(invalid(format!(
            "The kinds of omissions are {}.",
            OMISSION_KINDS.join(", ")
        )))
    }
}

pub(super) fn take_over(overlay: &mut Overlay, asked: &TakeOverOrigins) -> Result<(), Refusal> {
    require_level(overlay.image(), "links to buckets")?;
    if !asked.relocated.is_empty() {
        require_verified_backups(overlay.image(), "relocations")?;
        return asked
            .relocated
            .iter()
            .try_for_each(|origin| set_origin(overlay, origin));
    }
    let image = overlay.image();
    let origins = image.bucket_origins();
    let origins: Vec<_> = origins
        .filter(|origin| asked.generations.contains(&origin.generation))
        .cloned()
        .collect();
    let Some(first) = origins.first() else {
        let text = "This cluster has inherited no objects from that cluster.";
        return Err(Refusal::new(ErrorCode::ResourceNotFound, text));
    };
    let reads = |link: &Link| link.bucket.is_some() && !link.closed && link.bootstrap_servers == first.url;
    if let Some(link) = image.mirror_links().find(|link| reads(link)) {
        let text = format!(
            "The mirror '{}' still reads from that bucket. First wait for the restore, or promote the mirror.",
            link.name
        );
        return Err(Refusal::new(ErrorCode::PolicyViolation, text));
    }
    if let Some(name) = shared_name(image) {
        let text = format!(
            "Two tiered topics have had the name '{name}', and may share inherited objects. Purge one of them, and \
             repeat the takeover once its own objects are deleted."
        );
        return Err(Refusal::new(ErrorCode::PolicyViolation, text));
    }
    for origin in origins.into_iter().filter(|origin| !origin.taken_over) {
        overlay.write(Record::BucketOrigin(BucketOrigin {
            taken_over: true,
            ..origin
        }));
    }
    Ok(())
}

/// A name that two tiered topics have had. They may have inherited the same objects, so the retention or the purge of one
/// would delete records of the other.
fn shared_name(image: &Image) -> Option<&str> {
    let is_tiered = |id: &TopicId| image.topic(*id).is_some_and(|topic| image.is_tiered(&topic.name));
    let current = image.live_topics().map(|topic| (topic.id, &*topic.name));
    let former = image.former_names().map(|(id, former)| (id, former.name.as_str()));
    let mut owners = BTreeMap::new();
    for (id, name) in current.chain(former).filter(|(id, _)| is_tiered(id)) {
        if *owners.entry(name).or_insert(id) != id {
            return Some(name);
        }
    }
    let purged = image.tier_purges().filter(|purge| purge.is_topic_gone());
    let mut names = purged.map(|purge| purge.name.as_str());
    names.find(|name| owners.contains_key(name))
}

/// Returns a result for each restored record.
pub(super) fn take_step(overlay: &mut Overlay, link: &Link, step: &BucketStep) -> Result<Vec<MirrorResult>, Refusal> {
    let bucket = link.bucket.as_ref().filter(|_| !link.closed);
    let bucket = bucket.ok_or_else(|| outdated("The mirror does not read from a bucket."))?;
    if !bucket.restores && (step.finish || !step.restored.is_empty()) {
        return Err(invalid("The mirror is not a restore."));
    }
    step.origins.iter().try_for_each(|origin| set_origin(overlay, origin))?;
    if !step.point.is_empty() && step.point != bucket.point {
        // Only brokers of 0.1.3 omit the former point.
        let is_late = step
            .former_point
            .as_ref()
            .map_or(step.point_time_ms < bucket.point_time_ms, |former| {
                *former != bucket.point
            });
        if bucket.pinned || is_late || step.point.len() > LINK_TEXT_BYTES_MAX {
            return Err(outdated("The mirror cannot move to that restore point."));
        }
        move_on(overlay, link, step);
    }
    if !step.finish {
        return Ok(restore_all(overlay, &step.restored));
    }
    let topics = topics_of(overlay.image(), &link.name);
    if topics.iter().any(|topic| topic.phase != Phase::Promoted) {
        return Err(outdated("A topic of the restore is still read-only."));
    }
    // These records may lock the operator out, who must still be able to accept an omission.
    let mut trial = overlay.clone();
    let results = restore_all(&mut trial, &step.restored);
    if link.accepts("acl") || results.iter().all(|result| result.error_code == 0) {
        *overlay = trial;
        edit_link(overlay, &link.name, |link| link.closed = true);
    }
    Ok(results)
}

/// A takeover covers only the place that was checked, so a relocation ends it.
fn set_origin(overlay: &mut Overlay, origin: &BucketOrigin) -> Result<(), Refusal> {
    let image = overlay.image();
    let known = image.bucket_origin(uuid("generation", &origin.generation)?);
    if known.is_some_and(|known| known.url == origin.url && known.config_path == origin.config_path) {
        return Ok(());
    }
    if (known.is_none() && image.bucket_origins().len() >= ORIGINS_MAX)
        || origin.url.len().max(origin.config_path.len()) > LINK_TEXT_BYTES_MAX
    {
        let text = format!("A cluster can inherit objects from at most {ORIGINS_MAX} generations with valid URLs.");
        return Err(Refusal::new(ErrorCode::PolicyViolation, text));
    }
    overlay.write(Record::BucketOrigin(BucketOrigin {
        taken_over: false,
        ..origin.clone()
    }));
    Ok(())
}

/// The new revisions refuse a seal that was decided for the former point, whose successor may be copied in part.
fn move_on(overlay: &mut Overlay, link: &Link, step: &BucketStep) {
    edit_link(overlay, &link.name, |link| {
        if let Some(bucket) = &mut link.bucket {
            (bucket.point, bucket.point_time_ms) = (step.point.clone(), step.point_time_ms);
        }
    });
    for topic in topics_of(overlay.image(), &link.name) {
        if topic.phase == Phase::Promoting {
            overlay.write(Record::MirrorTopic(MirrorTopic {
                revision: topic.revision + 1,
                ..topic.to_message()
            }));
        }
    }
}

fn restore_all(overlay: &mut Overlay, records: &[MetadataRecord]) -> Vec<MirrorResult> {
    records.iter().map(|record| result(&restore(overlay, record))).collect()
}

/// The records come from a bucket, so they get the checks of a client's request. Nothing that exists is replaced.
fn restore(overlay: &mut Overlay, record: &MetadataRecord) -> Result<(), Refusal> {
    let image = overlay.image();
    match &record.record {
        Some(Record::Config(setting)) => restore_setting(overlay, setting),
        Some(Record::AccessRule(rule)) => access::create_rule(overlay, rule),
        Some(Record::ClientQuota(quota)) => restore_quota(overlay, quota),
        Some(Record::UserScramCredential(credential)) => {
            let mechanism = ScramMechanism::from_code(credential.mechanism);
            let exists =
                mechanism.is_some_and(|mechanism| image.scram_credential(&credential.name, mechanism).is_some());
            match access::check_credential(image, credential)? {
                Some(record) if !exists => access::write(overlay, record),
                _ => Ok(()),
            }
        }
        Some(Record::ProducerIds(ids)) => {
            if ids.next_producer_id > image.next_producer_id().0 {
                overlay.write(Record::ProducerIds(ProducerIds {
                    broker: -1,
                    broker_epoch: -1,
                    next_producer_id: ids.next_producer_id,
                }));
            }
            Ok(())
        }
        _ => Err(invalid("A restore cannot add this kind of record.")),
    }
}

fn restore_setting(overlay: &mut Overlay, setting: &Config) -> Result<(), Refusal> {
    if setting.resource_type != i32::from(ResourceType::Broker) || !setting.resource_name.is_empty() {
        return Err(invalid("A restore adds only settings of the cluster and of groups."));
    }
    let (resource, name) = Image::shared_setting(&setting.name);
    if overlay.image().config(&resource, name).is_some() {
        return Ok(());
    }
    let (resource_type, resource_name) = match &resource {
        Resource::Group(group) => (GROUP, group.to_string()),
        _ => (BROKER, String::new()),
    };
    let change = AlterConfigsResource {
        resource_type,
        resource_name,
        configs: vec![AlterableConfig {
            name: name.to_owned(),
            operation: AlterOperation::Set.into(),
            value: setting.value.clone(),
        }],
    };
    configs::alter(overlay, &change, false)
}

fn restore_quota(overlay: &mut Overlay, quota: &ClientQuota) -> Result<(), Refusal> {
    let known = Entity::from_message(&quota.entity).ok().zip(Kind::from_key(&quota.key));
    if known.is_some_and(|(entity, kind)| overlay.image().quotas().get(&entity, kind).is_some()) {
        return Ok(());
    }
    let request = AlterClientQuotasRequest {
        entries: vec![QuotaAlteration {
            entity: quota.entity.clone(),
            changes: vec![QuotaChange {
                key: quota.key.clone(),
                value: quota.value,
            }],
        }],
        ..AlterClientQuotasRequest::default()
    };
    let results = quotas::alter(overlay, &request).results;
    let refused = results.into_iter().find(|result| result.error_code != 0);
    refused.map_or(Ok(()), |refused| Err(invalid(refused.error_message)))
}
