//! Finds the topics that a subject of the schema registry belongs to. Their ACLs also govern the subject.

use super::SubjectStrategy;
use super::resolve::cluster;
use crate::image::Image;

pub const STRICT_SCHEMA_ACLS: &str = "klamm.schemas.strict.acls.enable";

#[derive(Debug, PartialEq, Eq)]
pub struct SubjectTopics<'a> {
    /// The subject without its context, and without `-key` or `-value`. No such topic needs to exist.
    pub named: &'a str,
    /// For a subject of the form `TOPIC-RECORD`, the longest existing topic that fits. Otherwise the same as `named`.
    pub owner: &'a str,
    /// Whether the subject may be, or end with, a record name.
    is_for_record: bool,
}

impl<'a> SubjectTopics<'a> {
    pub fn of(image: &Image, subject: &'a str) -> SubjectTopics<'a> {
        let in_context = subject.strip_prefix(":.").and_then(|rest| rest.split_once(':'));
        let subject = in_context.map_or(subject, |(_, subject)| subject);
        let of_part = subject.strip_suffix("-key").or_else(|| subject.strip_suffix("-value"));
        let prefixes = subject.rmatch_indices('-').map(|(end, _)| &subject[..end]);
        let existing = || {
            std::iter::once(subject)
                .chain(prefixes)
                .find(|name| image.topic_by_name(name).is_some())
        };
        SubjectTopics {
            named: of_part.unwrap_or(subject),
            owner: of_part.or_else(existing).unwrap_or(subject),
            is_for_record: of_part.is_none(),
        }
    }

    /// Whether no single topic has a claim to the subject.
    pub fn is_shared(&self, image: &Image) -> bool {
        self.is_for_record && image.topic_by_name(self.owner).is_none()
    }

    /// The topics that validate by record name, and would accept this subject's schemas.
    pub fn validating<'i>(&self, image: &'i Image) -> Vec<&'i str> {
        let accepts = |topic: &str, strategy| match strategy {
            SubjectStrategy::TopicName => false,
            SubjectStrategy::RecordName => self.owner == self.named,
            SubjectStrategy::TopicRecordName => {
                self.named.strip_prefix(topic).is_some_and(|rest| rest.starts_with('-'))
            }
        };
        let topics = image.validated_topics();
        let topics = topics.filter(|(topic, config)| {
            self.is_for_record && config.parts().any(|(_, strategy)| accepts(topic, strategy))
        });
        topics.map(|(topic, _)| topic).collect()
    }
}

impl Image {
    pub fn has_strict_schema_acls(&self) -> bool {
        cluster(self, STRICT_SCHEMA_ACLS)
    }
}
