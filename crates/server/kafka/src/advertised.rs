//! The APIs that this front end serves, with their versions. ApiVersions lists them, requests are checked against them,
//! and the documentation contains them as a table.
//!
//! Clients change their behaviour depending on the list. An API is therefore listed only when all of it works, or when
//! Klamm returns the same error as a Kafka broker that has the feature disabled.

use klamm_wire::{ApiKey, VersionRange};

/// Every API that is served, in the order of the keys. The versions come from the codec's table.
pub const ADVERTISED: &[ApiKey] = &[
    ApiKey::Produce,
    ApiKey::Fetch,
    ApiKey::ListOffsets,
    ApiKey::Metadata,
    ApiKey::OffsetCommit,
    ApiKey::OffsetFetch,
    ApiKey::FindCoordinator,
    ApiKey::JoinGroup,
    ApiKey::Heartbeat,
    ApiKey::LeaveGroup,
    ApiKey::SyncGroup,
    ApiKey::DescribeGroups,
    ApiKey::ListGroups,
    ApiKey::SaslHandshake,
    ApiKey::ApiVersions,
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::DeleteRecords,
    ApiKey::InitProducerId,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::EndTxn,
    ApiKey::WriteTxnMarkers,
    ApiKey::TxnOffsetCommit,
    ApiKey::DescribeAcls,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::DescribeConfigs,
    ApiKey::AlterConfigs,
    ApiKey::AlterReplicaLogDirs,
    ApiKey::DescribeLogDirs,
    ApiKey::SaslAuthenticate,
    ApiKey::CreatePartitions,
    ApiKey::CreateDelegationToken,
    ApiKey::RenewDelegationToken,
    ApiKey::ExpireDelegationToken,
    ApiKey::DescribeDelegationToken,
    ApiKey::DeleteGroups,
    ApiKey::ElectLeaders,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::AlterPartitionReassignments,
    ApiKey::ListPartitionReassignments,
    ApiKey::OffsetDelete,
    ApiKey::DescribeClientQuotas,
    ApiKey::AlterClientQuotas,
    ApiKey::DescribeUserScramCredentials,
    ApiKey::AlterUserScramCredentials,
    ApiKey::DescribeQuorum,
    ApiKey::UpdateFeatures,
    ApiKey::DescribeCluster,
    ApiKey::DescribeProducers,
    ApiKey::UnregisterBroker,
    ApiKey::DescribeTransactions,
    ApiKey::ListTransactions,
    ApiKey::ConsumerGroupHeartbeat,
    ApiKey::ConsumerGroupDescribe,
    ApiKey::ListConfigResources,
    ApiKey::DescribeTopicPartitions,
    ApiKey::ShareGroupHeartbeat,
    ApiKey::ShareGroupDescribe,
    ApiKey::ShareFetch,
    ApiKey::ShareAcknowledge,
    ApiKey::AddRaftVoter,
    ApiKey::RemoveRaftVoter,
    ApiKey::InitializeShareGroupState,
    ApiKey::ReadShareGroupState,
    ApiKey::WriteShareGroupState,
    ApiKey::DeleteShareGroupState,
    ApiKey::ReadShareGroupStateSummary,
    ApiKey::StreamsGroupHeartbeat,
    ApiKey::StreamsGroupDescribe,
    ApiKey::DescribeShareGroupOffsets,
    ApiKey::AlterShareGroupOffsets,
    ApiKey::DeleteShareGroupOffsets,
    ApiKey::StreamsGroupTopologyDescriptionUpdate,
    ApiKey::UnregisterController,
    ApiKey::ManagePlan,
    ApiKey::ManageMirror,
    ApiKey::ManageDeletedTopics,
    ApiKey::UndoOffsetReset,
    ApiKey::ManageBackups,
    ApiKey::ManageScrub,
];

/// One row of the table of versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdvertisedApi {
    pub key: ApiKey,
    /// The versions that ApiVersions lists.
    pub listed: VersionRange,
    /// The versions that are answered. Differs for Produce, whose old versions are listed only for old clients.
    pub served: VersionRange,
}

/// The table of versions.
pub fn table() -> impl Iterator<Item = AdvertisedApi> {
    ADVERTISED.iter().map(|&key| {
        let (listed, valid) = (key.advertised(), key.valid());
        let served = VersionRange::new(listed.min.max(valid.min), listed.max.min(valid.max));
        AdvertisedApi { key, listed, served }
    })
}

/// Whether requests of this API are answered.
pub fn is_advertised(key: ApiKey) -> bool {
    ADVERTISED.contains(&key)
}

/// The table of versions as Markdown, for `docs/reference/compatibility.md`.
pub fn markdown() -> String {
    let mut text = String::from(MARKDOWN_HEAD);
    for AdvertisedApi { key, listed, served } in table() {
        let mut versions = range(listed);
        if served != listed {
            versions = format!("{versions} listed, {} served", range(served));
        }
        if let Some(remark) = remark(key) {
            versions = format!("{versions}, {remark}");
        }
        text += &format!("| {} | {key} | {versions} |\n", key.code());
    }
    text
}

/// The first lines of the table in the documentation; an empty line ends the table.
const MARKDOWN_HEAD: &str = "| key | API | versions |\n| --- | --- | --- |\n";

/// Returns a page with its table updated; `None` if the page has no such table.
pub fn with_table(page: &str) -> Option<String> {
    let begin = page.find(MARKDOWN_HEAD)?;
    let end = begin + page[begin..].find("\n\n")? + 1;
    Some([&page[..begin], &markdown(), &page[end..]].concat())
}

fn range(versions: VersionRange) -> String {
    match versions {
        VersionRange { min, max } if min == max => min.to_string(),
        VersionRange { min, max } => format!("{min}–{max}"),
    }
}

/// A remark about the versions of an API.
fn remark(key: ApiKey) -> Option<&'static str> {
    match key {
        ApiKey::Produce => Some("as in Kafka (old librdkafka switches compression off otherwise)"),
        key if (ApiKey::CreateDelegationToken..=ApiKey::DescribeDelegationToken).contains(&key) => {
            Some("refused, as in Kafka with delegation tokens off")
        }
        key if (ApiKey::InitializeShareGroupState..=ApiKey::ReadShareGroupStateSummary).contains(&key) => {
            Some("refused, because only Kafka's brokers send it")
        }
        key if key.code() >= ApiKey::ManagePlan.code() => {
            Some("specific to Klamm, and listed only for clients with the software name `klamm`")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn the_documentation_prints_this_table() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/compatibility.md");
        let page = std::fs::read_to_string(path).expect("the page is there");
        let text = "the page has the table; `scripts/write-compatibility` brings it up to date";
        assert_eq!(with_table(&page).as_deref(), Some(page.as_str()), "{text}");
    }

    /// The key, the first and last listed version, and the first served version.
    const EXPECTED: &[(i16, i16, i16, i16)] = &[
        (0, 0, 13, 3),
        (1, 4, 18, 4),
        (2, 1, 11, 1),
        (3, 0, 13, 0),
        (8, 2, 10, 2),
        (9, 1, 10, 1),
        (10, 0, 6, 0),
        (11, 0, 9, 0),
        (12, 0, 4, 0),
        (13, 0, 5, 0),
        (14, 0, 5, 0),
        (15, 0, 6, 0),
        (16, 0, 5, 0),
        (17, 0, 1, 0),
        (18, 0, 5, 0),
        (19, 2, 7, 2),
        (20, 1, 6, 1),
        (21, 0, 2, 0),
        (22, 0, 5, 0),
        (23, 2, 4, 2),
        (24, 0, 5, 0),
        (25, 0, 4, 0),
        (26, 0, 5, 0),
        (27, 1, 2, 1),
        (28, 0, 6, 0),
        (29, 1, 3, 1),
        (30, 1, 3, 1),
        (31, 1, 3, 1),
        (32, 1, 4, 1),
        (33, 0, 2, 0),
        (34, 1, 2, 1),
        (35, 1, 5, 1),
        (36, 0, 2, 0),
        (37, 0, 3, 0),
        (38, 1, 3, 1),
        (39, 1, 2, 1),
        (40, 1, 2, 1),
        (41, 1, 3, 1),
        (42, 0, 3, 0),
        (43, 0, 2, 0),
        (44, 0, 1, 0),
        (45, 0, 1, 0),
        (46, 0, 0, 0),
        (47, 0, 0, 0),
        (48, 0, 1, 0),
        (49, 0, 1, 0),
        (50, 0, 0, 0),
        (51, 0, 0, 0),
        (55, 0, 2, 0),
        (57, 0, 2, 0),
        (60, 0, 2, 0),
        (61, 0, 0, 0),
        (64, 0, 0, 0),
        (65, 0, 0, 0),
        (66, 0, 2, 0),
        (68, 0, 1, 0),
        (69, 0, 1, 0),
        (74, 0, 1, 0),
        (75, 0, 0, 0),
        (76, 1, 1, 1),
        (77, 1, 1, 1),
        (78, 1, 2, 1),
        (79, 1, 2, 1),
        (80, 0, 1, 0),
        (81, 0, 0, 0),
        (83, 0, 0, 0),
        (84, 0, 0, 0),
        (85, 0, 1, 0),
        (86, 0, 0, 0),
        (87, 0, 1, 0),
        (88, 0, 1, 0),
        (89, 0, 1, 0),
        (90, 0, 1, 0),
        (91, 0, 0, 0),
        (92, 0, 0, 0),
        (93, 0, 0, 0),
        (94, 0, 0, 0),
        (20000, 0, 0, 0),
        (20001, 0, 3, 0),
        (20002, 0, 0, 0),
        (20003, 0, 0, 0),
        (20010, 0, 2, 0),
        (20020, 0, 0, 0),
    ];

    #[test]
    fn the_table_is_kafkas() {
        let rows: Vec<(i16, i16, i16, i16)> = table()
            .map(|row| (row.key.code(), row.listed.min, row.listed.max, row.served.min))
            .collect();
        assert_eq!(rows, EXPECTED);
    }

    /// kafka-python 2.0.2 infers one broker version from the table: each rule is an API and a version of it. If no rule
    /// down to 0.11 matches, it writes message format 1, which is refused.
    #[test]
    fn kafka_python_2_0_2_infers_a_modern_broker() {
        let listed = |key: ApiKey, version: i16| is_advertised(key) && key.advertised().contains(version);
        let rules = [
            (ApiKey::DescribeAcls, 2, "2.5"),
            (ApiKey::Produce, 8, "2.4"),
            (ApiKey::Fetch, 11, "2.3"),
            (ApiKey::Metadata, 4, "0.11"),
        ];
        let inferred = rules.iter().find(|(key, version, _)| listed(*key, *version));
        assert_eq!(inferred.map(|rule| rule.2), Some("2.5"));
        assert!(listed(ApiKey::Metadata, 0) && listed(ApiKey::Fetch, 4) && listed(ApiKey::Produce, 0));
    }
}
