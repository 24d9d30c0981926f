//! Looks up in the metadata what a request names: topics by name or id, partitions by number.

use std::sync::Arc;

use klamm_broker::api::topic_partition;
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::config::HISTORY_TOPIC;
use klamm_metadata::image::Topic;
use klamm_types::{ErrorCode, PartitionId, TopicId, TopicPartition, Uuid};

use crate::access::{Access, Resource};
use crate::context::Client;

/// The value that stands for operations that the client did not ask for.
pub(crate) const OPERATIONS_NOT_ASKED: i32 = i32::MIN;

/// How a request names a topic: by name in old versions, by id in newer ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicKey<'a> {
    Name(&'a str),
    Id(Uuid),
}

impl<'a> TopicKey<'a> {
    /// Versions from `by_id_from` on name topics by id, older ones by name; the other field is then empty.
    pub fn new(version: i16, by_id_from: i16, name: &'a str, id: Uuid) -> Self {
        if version >= by_id_from {
            TopicKey::Id(id)
        } else {
            TopicKey::Name(name)
        }
    }

    /// Finds the topic, if the client may do this with it. A name is checked before it is looked up.
    pub fn find<'i>(
        &self,
        image: &'i Image,
        access: &Access<'_>,
        operation: Operation,
    ) -> Result<&'i Arc<Topic>, ErrorCode> {
        match *self {
            TopicKey::Name(name) => {
                access.check(operation, Resource::Topic(name))?;
                image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)
            }
            TopicKey::Id(id) => {
                let topic = image.live_topic(TopicId(id)).ok_or(ErrorCode::UnknownTopicId)?;
                access.check(operation, Resource::Topic(&topic.name))?;
                Ok(topic)
            }
        }
    }
}

/// Whether a list of all topics names this one. Programs written for Kafka do not expect the history topic, which they
/// can still read by its name.
pub(crate) fn is_listed(client: &Client, access: &Access<'_>, topic: &str) -> bool {
    (topic != HISTORY_TOPIC || client.peer_state.is_klamm()) && access.is_visible(Resource::Topic(topic))
}

/// Finds one partition of a known topic.
pub(crate) fn partition(topic: &Topic, number: i32) -> Result<TopicPartition, ErrorCode> {
    match topic.partition(PartitionId(number)) {
        Some(_) => Ok(topic_partition(topic.id, number)),
        None => Err(ErrorCode::UnknownTopicOrPartition),
    }
}

/// Finds one partition by its topic's name. For APIs that need a permission for the whole cluster.
pub(crate) fn named_partition(image: &Image, topic: &str, number: i32) -> Result<TopicPartition, ErrorCode> {
    let topic = image.topic_by_name(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    partition(topic, number)
}

/// Converts an error code to its number on the wire. The controller may return a code that this version does not know.
pub(crate) fn code_number(code: i32) -> i16 {
    i16::try_from(code).unwrap_or(ErrorCode::UnknownServerError.code())
}

/// A message as sent on the wire: null if it is empty.
pub(crate) fn message(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}
