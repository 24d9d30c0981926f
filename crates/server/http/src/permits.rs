//! What somebody may do with the subjects of the schema registry: what the ACLs say about the topics whose
//! records the schemas are for.

use std::sync::LazyLock;

use klamm_broker::access::AccessMode;
use klamm_kafka::{Access, Metrics, Resource};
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
    /// Anonymous clients may read the schemas of the topics that they may see.
    fn may_read(&self, subject: &str) -> bool {
        // Lists ask about every subject, so a hidden subject is not counted as a refusal.
        static UNCOUNTED: LazyLock<Metrics> = LazyLock::new(Metrics::default);
        let (settings, person) = (&self.served.security.access, &self.person);
        if person.has_logged_in || settings.mode != AccessMode::On {
            return true;
        }
        self.served.node.get().is_some_and(|node| {
            let access = Access::of(settings, &UNCOUNTED, &person.principal, person.address, &node.image());
            access.is_visible(Resource::Topic(topic_of(subject)))
        })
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
    use std::net::Ipv4Addr;
    use std::sync::Arc;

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
            assert_eq!(topic_of(subject), topic, "{subject}");
        }
    }
}
