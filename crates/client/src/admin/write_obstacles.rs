//! The partitions that refuse writes, with Klamm's explanation. Kafka reports none.

use klamm_wire::DescribeTopicPartitionsRequest;
use klamm_wire::describe_topic_partitions_request::Cursor;

use super::eligible_leaders::PARTITIONS_PER_PAGE;
use super::{Admin, AdminError, Kind, decode};
use crate::TopicPartition;

/// Why a partition refuses writes with `acks=all`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WriteObstacle {
    pub partition: TopicPartition,
    pub cause: String,
    pub advice: String,
}

impl Admin {
    /// Lists the partitions that have no leader, too few in-sync replicas, or a leader with a full disk.
    ///
    /// # Errors
    /// The cluster is unreachable or does not support DescribeTopicPartitions.
    pub async fn list_write_obstacles(&self) -> Result<Vec<WriteObstacle>, AdminError> {
        let mut found = Vec::new();
        let mut cursor: Option<(String, i32)> = None;
        loop {
            let request = DescribeTopicPartitionsRequest {
                topics: Vec::new(),
                include_write_obstacles: true,
                response_partition_limit: PARTITIONS_PER_PAGE,
                cursor: cursor.as_ref().map(|(topic_name, index)| Cursor {
                    topic_name,
                    partition_index: *index,
                }),
            };
            let reply = self.call_any(Kind::Read, &request).await?;
            let response = decode::<DescribeTopicPartitionsRequest<'_>>(&reply)?;
            found.extend(response.write_obstacles.iter().map(|one| WriteObstacle {
                partition: TopicPartition::new(one.topic_name, one.partition_index),
                cause: one.cause.to_owned(),
                advice: one.advice.to_owned(),
            }));
            let next = response
                .next_cursor
                .map(|next| (next.topic_name.to_owned(), next.partition_index));
            if next <= cursor {
                return Ok(found);
            }
            cursor = next;
        }
    }
}
