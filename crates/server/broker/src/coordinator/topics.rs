//! The topics of the metadata in the form that coordinators use, and who may see them.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_coordinator::Topics;
use klamm_coordinator::topics::Topic;
use klamm_metadata::Image;

/// The topic with this name, unless a mirror still copies it. No transaction can include such a topic, so a transaction
/// that names it refers to a deleted topic with the same name.
pub(super) fn for_transactions<'a>(image: &'a Image, name: &str) -> Option<&'a Arc<klamm_metadata::image::Topic>> {
    let topic = image.topic_by_name(name)?;
    let is_copied = image
        .mirrored_topic(topic.id)
        .is_some_and(|mirrored| mirrored.follows_source());
    (!is_copied).then_some(topic)
}

/// Every topic with the racks of its replicas.
pub(super) fn from_image(image: &Image) -> Topics {
    let mut topics = Topics::default();
    topics.set_version(i64::try_from(image.applied_index()).unwrap_or(i64::MAX));
    topics.set_access(Arc::clone(image.shared_access()));
    for topic in image.topics().values() {
        let racks = |replicas: &[klamm_types::NodeId]| -> BTreeSet<String> {
            let rack = |&node: &klamm_types::NodeId| image.broker(node)?.rack.clone();
            replicas.iter().filter_map(rack).collect()
        };
        let partitions = topic.partitions.iter().map(|state| racks(&state.replicas)).collect();
        let known = Topic {
            id: topic.id,
            partitions,
        };
        topics.insert(topic.name.to_string(), known);
    }
    topics
}
