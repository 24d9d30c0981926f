//! Applies the records of links and mirrored topics.

use std::mem::take;
use std::sync::Arc;

use klamm_metadata_records::metadata as schema;
use klamm_metadata_records::uuid;
use klamm_types::{PartitionId, Timestamp, TopicId};

use super::{Applied, Misfit, read_rule};
use crate::feature::SAFEGUARDS_LEVEL;
use crate::image::Image;
use crate::mirror::{Link, MirroredPartition, MirroredTopic, Phase, RuleOwner};

impl Image {
    /// The other mirror records need a link, so only this record checks the level.
    pub(super) fn apply_mirror_link(&mut self, message: &schema::MirrorLink) -> Applied {
        if self.lacks_mirroring().is_some() {
            return Err(Misfit::Kind(
                "MirrorLink",
                "needs a higher metadata level than the cluster has",
            ));
        }
        let links = &mut Arc::make_mut(&mut self.mirrors).links;
        let link = Arc::make_mut(links.entry(message.name.clone()).or_default());
        *link = Link {
            excluded: take(&mut link.excluded),
            ..Link::from_message(message)
        };
        Ok(())
    }

    pub(super) fn apply_bucket_origin(&mut self, message: &schema::BucketOrigin) -> Applied {
        if self.metadata_level() < SAFEGUARDS_LEVEL {
            return Err(Misfit::Kind(
                "BucketOrigin",
                "needs a higher metadata level than the cluster has",
            ));
        }
        let generation = uuid("generation", &message.generation)?;
        let origins = &mut Arc::make_mut(&mut self.mirrors).origins;
        origins.insert(generation, Arc::new(message.clone()));
        Ok(())
    }

    pub(super) fn apply_remove_mirror_link(&mut self, message: &schema::RemoveMirrorLink) -> Applied {
        let misfit = |what| Misfit::Kind("RemoveMirrorLink", what);
        let name = &message.name;
        if self.topics_of_mirror(name).any(|topic| topic.phase != Phase::Promoted) {
            return Err(misfit("would make an unsealed topic writable"));
        }
        let mirrors = Arc::make_mut(&mut self.mirrors);
        mirrors.links.remove(name).ok_or_else(|| misfit("names no link"))?;
        mirrors.rules.remove(name);
        mirrors.topics.retain(|_, topic| topic.link != *name);
        Ok(())
    }

    pub(super) fn apply_mirror_exclusion(&mut self, message: &schema::MirrorExclusion) -> Applied {
        let link = Arc::make_mut(&mut self.mirrors).links.get_mut(&message.link);
        let link = Arc::make_mut(link.ok_or(Misfit::Kind("MirrorExclusion", "names no link"))?);
        if message.excluded {
            link.excluded.insert(message.topic.as_str().into());
        } else {
            link.excluded.remove(message.topic.as_str());
        };
        Ok(())
    }

    pub(super) fn apply_mirror_rule(&mut self, message: &schema::MirrorRule) -> Applied {
        let misfit = |what| Misfit::Kind("MirrorRule", what);
        if self.metadata_level() < SAFEGUARDS_LEVEL {
            return Err(misfit("needs a higher metadata level than the cluster has"));
        }
        self.mirror_link(&message.link).ok_or_else(|| misfit("names no link"))?;
        let rule = read_rule(message.rule.as_ref().ok_or_else(|| misfit("has no ACL"))?)?;
        let owner = message.owner.map(RuleOwner::try_from).transpose();
        let owner = owner.map_err(|_| Misfit::Unknown)?;
        let links = &mut Arc::make_mut(&mut self.mirrors).rules;
        let copied = Arc::make_mut(links.entry(message.link.clone()).or_default());
        copied.set_owner(rule, owner).map_err(misfit)?;
        if copied.is_empty() {
            links.remove(&message.link);
        }
        Ok(())
    }

    pub(super) fn apply_mirror_topic(&mut self, message: &schema::MirrorTopic) -> Applied {
        let misfit = |what| Misfit::Kind("MirrorTopic", what);
        let id = TopicId(uuid("topic_id", &message.topic_id)?);
        let source_id = TopicId(uuid("source_topic_id", &message.source_topic_id)?);
        let phase = Phase::try_from(message.phase).map_err(|_| Misfit::Unknown)?;
        let name = Arc::clone(&self.topic(id).ok_or_else(|| misfit("names no topic"))?.name);
        if self.deleted_topic(id).is_none() {
            self.mirror_link(&message.link).ok_or_else(|| misfit("names no link"))?;
        } else if phase == Phase::Promoted {
            Arc::make_mut(&mut self.mirrors).topics.remove(&id);
            return Ok(());
        }
        let old = self.mirrored_topic(id);
        if old.is_some_and(|old| !old.follows_source() && phase < old.phase) {
            return Err(misfit("undoes a seal"));
        }
        let topic = MirroredTopic {
            id,
            name,
            link: message.link.clone(),
            source_topic_id: (source_id != TopicId::ZERO).then_some(source_id),
            phase,
            revision: message.revision,
            created_at: Timestamp(message.created_at_ms),
            changed_at: Timestamp(message.changed_at_ms),
            message: message.message.clone(),
            failed_over: message.failed_over,
            accepts_omissions: message.accepts_omissions,
            source_deleted: message.source_deleted,
            excluded: message.excluded,
            partitions: old.map(|old| old.partitions.clone()).unwrap_or_default(),
        };
        Arc::make_mut(&mut self.mirrors).topics.insert(id, Arc::new(topic));
        Ok(())
    }

    pub(super) fn apply_mirror_partition(&mut self, message: &schema::MirrorPartition) -> Applied {
        let misfit = |what| Misfit::Kind("MirrorPartition", what);
        let id = TopicId(uuid("topic_id", &message.topic_id)?);
        let partition = PartitionId(message.partition);
        self.partition(id, partition)
            .ok_or_else(|| misfit("names no partition"))?;
        let topic = Arc::make_mut(&mut self.mirrors).topics.get_mut(&id);
        let topic = Arc::make_mut(topic.ok_or_else(|| misfit("names no mirrored topic"))?);
        let state = MirroredPartition::from_message(message);
        topic.partitions.insert(partition, Arc::new(state));
        Ok(())
    }
}
