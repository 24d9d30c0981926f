//! What somebody may do with the subjects of the schema registry: what the access rules say about the topics whose
//! records the schemas are for.

use klamm_broker::access::AccessMode;
use klamm_kafka::Resource;
use klamm_metadata::access::Operation;
use klamm_registry::Permits;

use crate::Served;
use crate::security::Person;

pub(crate) struct SubjectPermits {
    pub served: Served,
    pub person: Person,
}

impl Permits for SubjectPermits {
    /// Whoever has logged in may read all schemas: consumers need them, and they hold no records.
    fn may_read(&self, _subject: &str) -> bool {
        self.person.has_logged_in || self.served.security.access.mode != AccessMode::On
    }

    fn may_write(&self, subject: &str) -> bool {
        let topic = Resource::Topic(topic_of(subject));
        self.served.check_person(&self.person, Operation::Write, topic).is_ok()
    }

    fn may_configure(&self) -> bool {
        let cluster = Resource::Cluster;
        self.served
            .check_person(&self.person, Operation::Alter, cluster)
            .is_ok()
    }
}

/// The topic for whose keys or values a subject is. One of another kind counts as the topic of the same name.
fn topic_of(subject: &str) -> &str {
    // `:.context:` may stand before it.
    let in_context = subject.strip_prefix(":.").and_then(|rest| rest.split_once(':'));
    let subject = in_context.map_or(subject, |(_, subject)| subject);
    let of_part = subject.strip_suffix("-key").or_else(|| subject.strip_suffix("-value"));
    of_part.unwrap_or(subject)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_belong_to_topics() {
        for (subject, topic) in [
            ("orders-value", "orders"),
            ("orders-key", "orders"),
            ("orders-key-value", "orders-key"),
            ("com.example.Order", "com.example.Order"),
            (":.staging:orders-value", "orders"),
            (":.", ":."),
            ("", ""),
        ] {
            assert_eq!(topic_of(subject), topic, "{subject}");
        }
    }
}
