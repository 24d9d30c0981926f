//! The ends of a consumer's partitions, for programs that read a topic once and then stop.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::Offset;

use super::group::Group;
use super::offsets::{LogEnd, ask_all};
use super::{ConsumeError, Consumer, TopicPartition};

impl Consumer {
    /// Asks the leaders for the current end offset of each assigned partition: the offset of its next readable record.
    /// With [`IsolationLevel::ReadCommitted`](crate::IsolationLevel), this is the offset of the first open transaction,
    /// if there is one. For a subscriber that still waits for partitions, the result includes all partitions of its topics.
    ///
    /// # Errors
    /// [`ConsumeError::Unavailable`] if a leader did not answer within the client's `api_timeout`;
    /// [`ConsumeError::Topic`] if a subscribed topic did not appear in that time;
    /// [`ConsumeError::Refused`] or [`ConsumeError::Request`] if a retry would not help.
    pub async fn end_offsets(&self) -> Result<BTreeMap<TopicPartition, Offset>, ConsumeError> {
        self.offsets_at(LogEnd::End).await
    }

    /// Asks the leaders for the first offset that each partition still holds, for the same partitions as `end_offsets`.
    ///
    /// # Errors
    /// See [`Consumer::end_offsets`].
    pub async fn beginning_offsets(&self) -> Result<BTreeMap<TopicPartition, Offset>, ConsumeError> {
        self.offsets_at(LogEnd::Beginning).await
    }

    async fn offsets_at(&self, end: LogEnd) -> Result<BTreeMap<TopicPartition, Offset>, ConsumeError> {
        let mut partitions = BTreeSet::from_iter(self.assignment());
        let mut interest = self.client.interest();
        if let Some(group) = self
            .group
            .as_ref()
            .filter(|group| group.awaits_assignment() && group.owns_nothing())
        {
            for topic in group.find_subscribed_topics(&self.client).await? {
                interest.add(&topic);
                partitions.extend(self.partitions_of(&topic).await?);
            }
        }
        ask_all(
            &self.client,
            partitions.into_iter().collect(),
            end,
            self.config.isolation,
        )
        .await
    }

    /// Whether the position of each of these partitions has reached the given offset. Partitions that are not assigned to
    /// this consumer are ignored, except while a subscriber waits for its assignment: at its start, and in a rebalance.
    /// In an incremental rebalance, a new member may finish before it gets partitions. Their owners then read them.
    pub fn has_reached(&self, ends: &BTreeMap<TopicPartition, Offset>) -> bool {
        let may_get_more = self.group.as_ref().is_some_and(Group::awaits_assignment);
        let core = self.shared.core();
        ends.iter().all(|(partition, end)| {
            if core.is_assigned(partition) {
                core.position(partition).is_some_and(|position| position >= *end)
            } else {
                !may_get_more
            }
        })
    }
}
