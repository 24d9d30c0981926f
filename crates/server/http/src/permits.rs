//! What somebody may do with the subjects of the schema registry: what the ACLs say about the topics whose
//! records the schemas are for.

use std::sync::{Arc, LazyLock};

use klamm_broker::access::AccessMode;
use klamm_kafka::{Access, Metrics, Resource};
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::config::SubjectTopics;
use klamm_registry::Permits;

use crate::Served;
use crate::security::Person;

pub(crate) struct SubjectPermits {
    pub served: Served,
    pub person: Person,
}

impl SubjectPermits {
    fn image(&self) -> Option<Arc<Image>> {
        Some(self.served.node.get()?.image())
    }

    /// Neither counts nor logs a refusal, because another topic may grant the right.
    fn permits(&self, image: &Image, operation: Operation, resource: Resource<'_>) -> bool {
        static UNCOUNTED: LazyLock<Metrics> = LazyLock::new(Metrics::default);
        let (settings, person) = (&self.served.security.access, &self.person);
        settings.mode == AccessMode::On
            && Access::of(settings, &UNCOUNTED, &person.principal, person.address, image).permits(operation, resource)
    }

    /// Whether the person has the right on a topic whose producers register this subject.
    fn permits_any(&self, image: &Image, operation: Operation, topics: &SubjectTopics<'_>) -> bool {
        let permits = |topic: &str| self.permits(image, operation, Resource::Topic(topic));
        permits(topics.named)
            || permits(topics.owner)
            || (image.has_strict_schema_acls()
                && topics.is_shared(image)
                && topics.validating(image).into_iter().any(permits))
    }

    fn require(&self, operation: Operation, topic: &str) -> Result<(), String> {
        let checked = self
            .served
            .check_person(&self.person, operation, Resource::Topic(topic));
        checked.map_err(|_| format!("the operation {operation:?} on the topic '{topic}'"))
    }
}

impl Permits for SubjectPermits {
    /// Whoever has logged in may read all schemas: consumers need them, and they hold no records.
    /// Anonymous clients may read the schemas of the topics that they may see.
    fn may_read(&self, subject: &str) -> bool {
        if self.person.has_logged_in || self.served.security.access.mode != AccessMode::On {
            return true;
        }
        self.image()
            .is_some_and(|image| self.permits_any(&image, Operation::Describe, &SubjectTopics::of(&image, subject)))
    }

    fn may_write(&self, subject: &str) -> bool {
        self.image().is_some_and(|image| {
            let topics = SubjectTopics::of(&image, subject);
            self.permits_any(&image, Operation::Write, &topics) || self.require(Operation::Write, topics.owner).is_ok()
        })
    }

    fn check_manage(&self, subject: &str, aliases: &[&str]) -> Result<(), String> {
        let image = self.image().ok_or("a node that has started")?;
        if !image.has_strict_schema_acls() {
            return self.require(Operation::Write, SubjectTopics::of(&image, subject).named);
        }
        // This right includes changing the ACLs.
        if self.permits(&image, Operation::Alter, Resource::Cluster) {
            return Ok(());
        }
        for subject in std::iter::once(&subject).chain(aliases) {
            // A shared subject needs the right on its own name too. Otherwise, anyone who can configure one topic could
            // claim all shared subjects.
            let topics = SubjectTopics::of(&image, subject);
            for topic in topics.validating(&image).into_iter().chain([topics.owner]) {
                self.require(Operation::AlterConfigs, topic)?;
            }
        }
        Ok(())
    }

    fn may_configure(&self) -> bool {
        let cluster = Resource::Cluster;
        self.served
            .check_person(&self.person, Operation::Alter, cluster)
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use klamm_security::Principal;

    use super::*;
    use crate::Security;

    #[tokio::test(flavor = "multi_thread")]
    async fn anonymous_clients_read_the_schemas_that_they_may_write() {
        let cluster = klamm_testkit::Cluster::start().await.unwrap();
        for is_open in [false, true] {
            let mut security = Security::default();
            security.access.mode = AccessMode::On;
            security.access.everyone_if_no_rule = is_open;
            let served = Served {
                security: Arc::new(security),
                ..Served::default()
            };
            served.node.get_or_init(|| cluster.node().clone());
            let person = Person {
                principal: Principal::anonymous(),
                address: Ipv4Addr::LOCALHOST.into(),
                has_logged_in: false,
            };
            let permits = SubjectPermits { served, person };
            assert_eq!(permits.may_write("orders-value"), is_open);
            assert_eq!(permits.may_read("orders-value"), is_open);
        }
        cluster.stop().await;
    }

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
            assert_eq!(SubjectTopics::of(&Image::default(), subject).owner, topic, "{subject}");
        }
    }
}
