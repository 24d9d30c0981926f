//! The fields in which correct responses may differ, and how they are compared instead. All other fields are compared
//! as they were sent.

/// How a field is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    Ignored,
    /// Whether there is a text; null and the empty text are different.
    Presence,
    /// Any current time counts as equal; other numbers are compared exactly.
    Now,
    /// Only whether the number is above 0; 0 and negative numbers are compared exactly.
    Sign,
    /// One of the brokers, or none.
    Broker,
    /// The items, in any order.
    Unordered,
    /// The items in any order, matched by the value of a field.
    Keyed(&'static str),
}

const HASH_MAP: &str = "the order is unspecified, and Kafka uses hash map order";
const FAILED_LAST: &str = "the order is unspecified, and Kafka lists failures last";

/// The end of a field's path (`API.field.field`), its rule and the reason.
const RULES: &[(&str, Rule, &str)] = &[
    (".log_append_time_ms", Rule::Now, "a time"),
    (".port", Rule::Sign, "addresses differ"),
    (".error_message", Rule::Presence, "Klamm has its own wording"),
    (
        ".batch_index_error_message",
        Rule::Presence,
        "Klamm has its own wording",
    ),
    (
        ".acknowledge_error_message",
        Rule::Presence,
        "Klamm has its own wording",
    ),
    (".status_detail", Rule::Presence, "Klamm has its own wording"),
    (".documentation", Rule::Presence, "Klamm has its own wording"),
    (".controller_id", Rule::Broker, "any live broker will do"),
    (
        ".finalized_features_epoch",
        Rule::Sign,
        "the position in the metadata log",
    ),
    (".isr_nodes", Rule::Unordered, "a set"),
    (".brokers", Rule::Unordered, "a set"),
    ("Metadata.topics", Rule::Unordered, HASH_MAP),
    (
        "DescribeQuorum.topics.partitions.current_voters.replica_directory_id",
        Rule::Ignored,
        "unset in a quorum of fixed voters",
    ),
    ("JoinGroup.members", Rule::Unordered, HASH_MAP),
    ("DescribeGroups.groups.members", Rule::Unordered, HASH_MAP),
    ("ConsumerGroupDescribe.groups.members", Rule::Unordered, HASH_MAP),
    ("StreamsGroupDescribe.groups.members", Rule::Unordered, HASH_MAP),
    (".topic_partitions", Rule::Unordered, "a set"),
    (".topic_partitions.partitions", Rule::Unordered, "a set"),
    (
        "DescribeShareGroupOffsets.groups.topics.partitions",
        Rule::Keyed("partition_index"),
        HASH_MAP,
    ),
    (".stall", Rule::Ignored, "a tagged field that only Klamm has"),
    (
        ".dead_letter_fault",
        Rule::Ignored,
        "a tagged field that only Klamm has",
    ),
    (".absent_members", Rule::Ignored, "a tagged field that only Klamm has"),
    (".in_flight_count", Rule::Ignored, "a tagged field that only Klamm has"),
    (".redelivery_count", Rule::Ignored, "a tagged field that only Klamm has"),
    ("ListGroups.groups", Rule::Unordered, HASH_MAP),
    ("DeleteGroups.results", Rule::Unordered, HASH_MAP),
    ("OffsetFetch.topics", Rule::Unordered, HASH_MAP),
    ("OffsetFetch.topics.partitions", Rule::Unordered, HASH_MAP),
    ("OffsetFetch.groups.topics", Rule::Unordered, HASH_MAP),
    ("OffsetFetch.groups.topics.partitions", Rule::Unordered, HASH_MAP),
    ("OffsetCommit.topics", Rule::Unordered, HASH_MAP),
    ("OffsetDelete.topics", Rule::Unordered, HASH_MAP),
    ("OffsetCommit.topics.partitions", Rule::Unordered, HASH_MAP),
    ("OffsetDelete.topics.partitions", Rule::Unordered, HASH_MAP),
    (".subscribed_topic_names", Rule::Unordered, "a set"),
    (
        "FindCoordinator.node_id",
        Rule::Broker,
        "any broker may lead the group's partition",
    ),
    (
        "FindCoordinator.coordinators.node_id",
        Rule::Broker,
        "any broker may lead the group's partition",
    ),
    ("InitProducerId.producer_id", Rule::Sign, "unique, no more"),
    ("ApiVersions.api_keys", Rule::Keyed("api_key"), "a set"),
    ("ApiVersions.supported_features", Rule::Keyed("name"), "a set"),
    ("ApiVersions.finalized_features", Rule::Keyed("name"), "a set"),
    ("CreateTopics.topics", Rule::Keyed("name"), "the order is unspecified"),
    ("CreateTopics.topics.configs", Rule::Keyed("name"), "a set"),
    (
        "DeleteTopics.responses",
        Rule::Unordered,
        "the order is unspecified, and Kafka shuffles it",
    ),
    ("DeleteRecords.topics", Rule::Unordered, HASH_MAP),
    ("DeleteRecords.topics.partitions", Rule::Unordered, HASH_MAP),
    ("DescribeConfigs.results.configs", Rule::Keyed("name"), "a set"),
    ("Produce.responses", Rule::Unordered, HASH_MAP),
    ("Produce.responses.partition_responses", Rule::Unordered, HASH_MAP),
    (".node_endpoints", Rule::Unordered, "a set"),
    ("Fetch.session_id", Rule::Sign, "chosen at random"),
    ("Fetch.responses", Rule::Unordered, FAILED_LAST),
    ("Fetch.responses.partitions", Rule::Unordered, FAILED_LAST),
    ("ListOffsets.topics", Rule::Unordered, FAILED_LAST),
    ("ListOffsets.topics.partitions", Rule::Unordered, FAILED_LAST),
    ("CreatePartitions.results", Rule::Unordered, "the order is unspecified"),
    (
        "DescribeQuorum.topics.partitions.leader_id",
        Rule::Broker,
        "any voter may lead",
    ),
    (
        "DescribeQuorum.topics.partitions.leader_epoch",
        Rule::Sign,
        "the number of elections",
    ),
    (
        "DescribeQuorum.topics.partitions.high_watermark",
        Rule::Sign,
        "the position in the metadata log",
    ),
    (
        "DescribeQuorum.topics.partitions.current_voters",
        Rule::Unordered,
        "a set",
    ),
    (
        "DescribeQuorum.topics.partitions.current_voters.log_end_offset",
        Rule::Sign,
        "the position in the metadata log",
    ),
    (".last_fetch_timestamp", Rule::Sign, "a time"),
    (".last_caught_up_timestamp", Rule::Sign, "a time"),
    ("DescribeQuorum.nodes", Rule::Keyed("node_id"), "a set"),
    ("DescribeLogDirs.results", Rule::Keyed("log_dir"), "a set"),
    (".total_bytes", Rule::Sign, "the size of the disk"),
    (".usable_bytes", Rule::Sign, "the free space on the disk"),
];

/// The rule for a field's path.
pub fn rule(path: &str) -> Option<Rule> {
    let applies = |end: &str| {
        if end.starts_with('.') {
            path.ends_with(end)
        } else {
            path == end
        }
    };
    RULES.iter().find(|(end, _, _)| applies(end)).map(|(_, rule, _)| *rule)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_has_a_reason_and_is_found() {
        assert!(RULES.iter().all(|(_, _, why)| !why.is_empty()));
        assert_eq!(rule("Metadata.brokers.port"), Some(Rule::Sign));
        assert_eq!(rule("CreateTopics.topics"), Some(Rule::Keyed("name")));
        assert_eq!(rule("DescribeQuorum.topics"), None);
        assert_eq!(rule("Metadata.report"), None);
    }
}
