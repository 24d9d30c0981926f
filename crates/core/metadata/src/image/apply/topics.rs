//! Applies the records that create, rename and remove topics.

use std::sync::Arc;

use klamm_metadata_records::metadata as schema;
use klamm_metadata_records::uuid;
use klamm_types::{TopicId, validate_topic_name};

use super::{Applied, Misfit};
use crate::image::{Image, Resource, Topic, is_deleted_name};

impl Image {
    pub(super) fn apply_topic(&mut self, message: &schema::Topic) -> Applied {
        let misfit = |what| Misfit::Kind("Topic", what);
        let id = TopicId(uuid("topic_id", &message.topic_id)?);
        if !is_stored_name(&message.name) {
            return Err(misfit("has an invalid topic name"));
        }
        if self.topics.contains_key(&id) || self.topic_ids.contains_key(message.name.as_str()) {
            return Err(misfit("exists"));
        }
        let name: Arc<str> = Arc::from(message.name.as_str());
        let topic = Topic {
            id,
            name: Arc::clone(&name),
            partitions: Vec::new(),
        };
        Arc::make_mut(&mut self.topics).insert(id, Arc::new(topic));
        Arc::make_mut(&mut self.topic_ids).insert(name, id);
        Ok(())
    }

    pub(super) fn apply_remove_topic(&mut self, message: &schema::RemoveTopic) -> Applied {
        let id = TopicId(uuid("topic_id", &message.topic_id)?);
        let topic = Arc::make_mut(&mut self.topics)
            .remove(&id)
            .ok_or(Misfit::Kind("RemoveTopic", "names no topic"))?;
        Arc::make_mut(&mut self.topic_ids).remove(&topic.name);
        let resource = Resource::Topic(Arc::clone(&topic.name));
        if self.configs.contains_key(&resource) {
            Arc::make_mut(&mut self.configs).remove(&resource);
        }
        if self.mirrors.topics.contains_key(&id) {
            Arc::make_mut(&mut self.mirrors).topics.remove(&id);
        }
        if self.renamed.contains_key(&id) {
            Arc::make_mut(&mut self.renamed).remove(&id);
        }
        self.forget_storage(id);
        Arc::make_mut(&mut self.history).topic_removed(id);
        Ok(())
    }

    pub(super) fn apply_rename_topic(&mut self, message: &schema::RenameTopic) -> Applied {
        let misfit = |what| Misfit::Kind("RenameTopic", what);
        let id = TopicId(uuid("topic_id", &message.topic_id)?);
        if self.lacks_deleted_topics().is_some() {
            return Err(misfit("needs a higher metadata level than the cluster has"));
        }
        if !is_stored_name(&message.name) || message.former_names.is_empty() {
            return Err(misfit("is malformed"));
        }
        let name: Arc<str> = Arc::from(message.name.as_str());
        if self.topic_ids.get(&name).is_some_and(|&holder| holder != id) {
            return Err(misfit("takes the name of another topic"));
        }
        let topic = Arc::make_mut(&mut self.topics).get_mut(&id);
        let topic = Arc::make_mut(topic.ok_or_else(|| misfit("names no topic"))?);
        let old_name = std::mem::replace(&mut topic.name, Arc::clone(&name));
        let ids = Arc::make_mut(&mut self.topic_ids);
        ids.remove(&old_name);
        ids.insert(Arc::clone(&name), id);
        let configs = Arc::make_mut(&mut self.configs);
        if let Some(settings) = configs.remove(&Resource::Topic(old_name)) {
            configs.insert(Resource::Topic(name), settings);
        }
        Arc::make_mut(&mut self.renamed).insert(id, Arc::new(message.clone()));
        Ok(())
    }

    /// Nobody watches a deleted topic, so the loss is remembered until somebody wants to restore the topic.
    pub(super) fn note_possible_loss(&mut self, id: TopicId) {
        if self.deleted_topic(id).is_some()
            && let Some(renamed) = Arc::make_mut(&mut self.renamed).get_mut(&id)
        {
            Arc::make_mut(renamed).possible_loss = true;
        }
    }
}

fn is_stored_name(name: &str) -> bool {
    validate_topic_name(name).is_ok() || is_deleted_name(name)
}
