//! Eligible leader replicas (KIP-966), which the Metadata API does not report.

use std::collections::BTreeMap;

use klamm_types::NodeId;
use klamm_wire::DescribeTopicPartitionsRequest;
use klamm_wire::describe_topic_partitions_request::{Cursor, TopicRequest};

use super::{Admin, AdminError, Kind, accept, decode};

pub(super) const PARTITIONS_PER_PAGE: i32 = 2000;

/// The replicas outside a partition's ISR that are candidates for leadership.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EligibleLeaders {
    /// Replicas that have every committed record.
    pub eligible: Vec<NodeId>,
    /// Replicas that were eligible until an unclean shutdown. If a leaderless partition has none, its last leader.
    pub last_known: Vec<NodeId>,
}

impl Admin {
    /// Returns the eligible leader replicas of a topic by partition number.
    ///
    /// # Errors
    /// The topic does not exist, or the cluster is unreachable or does not support DescribeTopicPartitions.
    pub async fn describe_eligible_leaders(&self, topic: &str) -> Result<BTreeMap<i32, EligibleLeaders>, AdminError> {
        let nodes = |ids: Option<Vec<i32>>| ids.into_iter().flatten().map(NodeId).collect();
        let (mut found, mut first) = (BTreeMap::new(), 0);
        loop {
            let request = DescribeTopicPartitionsRequest {
                topics: vec![TopicRequest { name: topic }],
                include_write_obstacles: false,
                response_partition_limit: PARTITIONS_PER_PAGE,
                cursor: Some(Cursor {
                    topic_name: topic,
                    partition_index: first,
                }),
            };
            let reply = self.call_any(Kind::Read, &request).await?;
            let response = decode::<DescribeTopicPartitionsRequest<'_>>(&reply)?;
            for page in response.topics {
                accept(&format!("describing topic {topic}"), page.error_code, None)?;
                for partition in page.partitions {
                    let (eligible, last_known) = (
                        nodes(partition.eligible_leader_replicas),
                        nodes(partition.last_known_elr),
                    );
                    found.insert(partition.partition_index, EligibleLeaders { eligible, last_known });
                }
            }
            match response.next_cursor {
                Some(next) if next.partition_index > first => first = next.partition_index,
                _ => return Ok(found),
            }
        }
    }
}
