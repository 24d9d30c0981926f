//! Counts what the ACLs refuse, and keeps it from filling the log.

use std::collections::BTreeMap;
use std::time::Instant;

use klamm_metadata::access::Operation;

use super::Resource;
use crate::log_repeats::Repeats;

/// The characters of a resource's name that are logged. A topic's name is not longer.
const NAME_CHARS: usize = 249;

/// A refusal as it is logged.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Refusal {
    pub principal: String,
    pub operation: String,
    pub resource: String,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// By operation and type of resource.
    counts: BTreeMap<(String, String), u64>,
    logged: Repeats<Refusal>,
}

impl Refusals {
    /// Counts a refusal, and returns it if it is to be logged.
    pub fn count(&mut self, principal: &str, operation: Operation, resource: Resource<'_>) -> Option<Refusal> {
        self.count_at(Instant::now(), principal, operation, resource)
    }

    /// How often each operation was refused, by operation and type of resource.
    pub fn counts(&self) -> impl Iterator<Item = (&str, &str, u64)> {
        let counts = self.counts.iter();
        counts.map(|((operation, kind), count)| (operation.as_str(), kind.as_str(), *count))
    }

    fn count_at(
        &mut self,
        now: Instant,
        principal: &str,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Option<Refusal> {
        let (operation, kind) = (format!("{operation:?}"), format!("{:?}", resource.kind()));
        *self.counts.entry((operation.clone(), kind.clone())).or_default() += 1;
        let name: String = resource.name().chars().take(NAME_CHARS).collect();
        let refusal = Refusal {
            principal: principal.to_owned(),
            operation,
            resource: format!("{kind}:{}", name.escape_debug()),
        };
        self.logged.may_log(now, refusal.clone()).then_some(refusal)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const INTERVAL: Duration = Repeats::<Refusal>::INTERVAL;
    const LINES_MAX: usize = Repeats::<Refusal>::LINES_MAX;

    #[test]
    fn a_refusal_is_logged_once_a_minute_and_always_counted() {
        let (mut refusals, now) = (Refusals::default(), Instant::now());
        let mut is_logged = |after: Duration, principal: &str, topic: &str| {
            let resource = Resource::Topic(topic);
            let refusal = refusals.count_at(now + after, principal, Operation::Read, resource);
            refusal.is_some()
        };
        let second = Duration::from_secs(1);
        assert!(is_logged(Duration::ZERO, "User:alice", "orders"));
        assert!(!is_logged(second, "User:alice", "orders"));
        assert!(is_logged(second, "User:bob", "orders"));
        assert!(is_logged(second, "User:alice", "payments"));
        assert!(is_logged(INTERVAL, "User:alice", "orders"));
        let counts: Vec<_> = refusals.counts().collect();
        assert_eq!(counts, [("Read", "Topic", 5)]);
    }

    #[test]
    fn many_different_refusals_take_little_room() {
        let (mut refusals, now) = (Refusals::default(), Instant::now());
        for number in 0..2 * LINES_MAX {
            let name = format!("{number}{}", "x".repeat(10_000));
            refusals.count_at(now, "User:alice", Operation::Read, Resource::Group(&name));
        }
        assert_eq!(refusals.logged.lines().len(), LINES_MAX);
        let longest = refusals.logged.lines().map(|refusal| refusal.resource.len()).max();
        assert_eq!(longest, Some("Group:".len() + NAME_CHARS));
        let other = refusals.count_at(now + INTERVAL, "User:alice", Operation::Read, Resource::Cluster);
        assert_eq!(
            other.map(|refusal| refusal.resource).as_deref(),
            Some("Cluster:kafka-cluster")
        );
    }
}
