//! Describes share groups, and reads, sets and deletes their offsets. Listing, deletion and settings are the same for
//! all kinds of group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_types::{ErrorCode, LeaderEpoch, Offset};
use klamm_wire::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use klamm_wire::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use klamm_wire::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use klamm_wire::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponsePartition;
use klamm_wire::share_group_describe_response::Member;
use klamm_wire::{
    AlterShareGroupOffsetsRequest, ApiKey, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    ShareGroupDescribeRequest,
};

use super::groups::{SHARE, describing};
use super::{Admin, AdminError, GroupDescription, GroupMember, GroupState, GroupType, Kind, accept, decode, required};
use crate::client::check;
use crate::consumer::TopicPartition;

/// A share group's progress in one partition. A field is `None` if the broker does not know its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareGroupOffset {
    /// The group has finished all records below this offset. `None` until the first fetch.
    pub start_offset: Option<Offset>,
    pub leader_epoch: Option<LeaderEpoch>,
    /// The number of unfinished offsets, including the records in flight.
    pub lag: Option<i64>,
    /// The number of records that members hold. Apache Kafka does not report it.
    pub in_flight: Option<i64>,
    /// The number of repeated deliveries since the partition's leader loaded the group's state. Apache Kafka does not
    /// report it.
    pub redeliveries: Option<i64>,
    /// The number of failed records that wait for their backoff. This field and the next two are known only for groups
    /// with backoff or key order.
    pub waiting: Option<i64>,
    /// The number of records that wait behind an earlier record of their key.
    pub blocked: Option<i64>,
    /// The limit for `waiting` and `blocked` together.
    pub waiting_limit: Option<i64>,
    /// The oldest unfinished record of the *hot key*, the key with the most unfinished records. `None` without key
    /// order, and if no key has more than one.
    pub hot_key_offset: Option<Offset>,
    /// The hot key's unfinished records, as far as the leader has looked ahead.
    pub hot_key_records: Option<i64>,
    /// Why the partition could not be described, for example because it has no leader.
    pub error: Option<ErrorCode>,
}

impl ShareGroupOffset {
    /// Explains why records that could be processed are held up by others: failed records or one key have filled the
    /// limit on waiting records.
    pub fn slowdown(&self) -> Option<String> {
        let (waiting, limit) = (self.waiting?, self.waiting_limit?);
        let held_back = waiting.saturating_add(self.blocked?);
        let has_later_records = self.lag? > held_back.saturating_add(self.in_flight?);
        // Every finished record makes room for a moment.
        if !has_later_records || held_back < limit - limit / 10 {
            return None;
        }
        let cause = match self.hot_key_offset.zip(self.hot_key_records) {
            Some((offset, records)) if records > limit / 2 => {
                format!("the key at offset {offset} has {records} unfinished records")
            }
            _ if waiting > limit / 2 => format!("{waiting} failed records wait for their backoff"),
            _ => return None,
        };
        Some(format!(
            "{cause}, and later records must wait for room (klamm.share.partition.max.waiting.records is {limit})"
        ))
    }
}

/// A share group's progress, and whatever holds it up. Apache Kafka reports only the offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareGroupStatus {
    pub offsets: BTreeMap<TopicPartition, ShareGroupOffset>,
    /// The partitions in which the group cannot make progress, each with the cause.
    pub stalls: BTreeMap<TopicPartition, String>,
    /// Why the group's dead-letter topic is unusable. The first rejected record stalls its partition.
    pub dead_letter_fault: Option<String>,
    /// The ids of the members that have lost their connection or missed a heartbeat. Other members read their partitions.
    pub absent_members: BTreeSet<String>,
}

impl Admin {
    /// Like [`Admin::describe_group`], but finds only share groups.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`, or the coordinator can't be reached for `api_timeout`.
    pub async fn describe_share_group(&self, group_id: &str) -> Result<GroupDescription, AdminError> {
        self.retry(Kind::Read, || self.describe_share(group_id)).await
    }

    pub(super) async fn describe_share(&self, group_id: &str) -> Result<GroupDescription, AdminError> {
        let request = ShareGroupDescribeRequest {
            group_ids: vec![group_id],
            include_authorized_operations: false,
        };
        let reply = self.call_coordinator(group_id, &request).await?;
        let response = decode::<ShareGroupDescribeRequest<'_>>(&reply)?;
        let group = required(response.groups.first(), ApiKey::ShareGroupDescribe, group_id)?;
        accept(&describing(group_id), group.error_code, group.error_message)?;
        let mut members: Vec<GroupMember> = group.members.iter().map(member).collect();
        members.sort_by(|one, other| one.member_id.cmp(&other.member_id));
        Ok(GroupDescription {
            group_id: group.group_id.to_owned(),
            group_type: GroupType::Unknown(SHARE.to_owned()),
            state: GroupState::from_wire(group.group_state),
            protocol_type: SHARE.to_owned(),
            assignor: group.assignor_name.to_owned(),
            group_epoch: Some(group.group_epoch),
            assignment_epoch: Some(group.assignment_epoch),
            members,
        })
    }

    /// The start offset and lag of a share group in each of its partitions. Empty if there is no such share group.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// # client.admin().create_topic(klamm_client::admin::NewTopic::new("jobs")).await?;
    /// use klamm_client::{Offset, TopicPartition};
    ///
    /// let admin = client.admin();
    /// let partition = TopicPartition::new("jobs", 0);
    /// admin.alter_share_group_offsets("workers", &[(partition.clone(), Offset(0))].into()).await?;
    /// let offsets = admin.list_share_group_offsets("workers").await?;
    /// assert_eq!(offsets[&partition].start_offset, Some(Offset(0)));
    ///
    /// admin.delete_share_group_offsets("workers", &["jobs"]).await?;
    /// assert!(admin.list_share_group_offsets("workers").await?.is_empty());
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// The coordinator refuses the request, or can't be reached for `api_timeout`.
    pub async fn list_share_group_offsets(
        &self,
        group_id: &str,
    ) -> Result<BTreeMap<TopicPartition, ShareGroupOffset>, AdminError> {
        Ok(self.share_group_status(group_id).await?.offsets)
    }

    /// Like [`Admin::list_share_group_offsets`], with the causes of stalls.
    ///
    /// # Errors
    /// The coordinator refuses the request, or can't be reached for `api_timeout`.
    pub async fn share_group_status(&self, group_id: &str) -> Result<ShareGroupStatus, AdminError> {
        let request = DescribeShareGroupOffsetsRequest {
            groups: vec![DescribeShareGroupOffsetsRequestGroup { group_id, topics: None }],
        };
        let attempt = || async {
            let reply = self.call_coordinator(group_id, &request).await?;
            let response = decode::<DescribeShareGroupOffsetsRequest<'_>>(&reply)?;
            let group = required(response.groups.first(), ApiKey::DescribeShareGroupOffsets, group_id)?;
            let what = format!("reading the offsets of share group {group_id}");
            accept(&what, group.error_code, group.error_message)?;
            let mut status = ShareGroupStatus {
                dead_letter_fault: group.dead_letter_fault.map(str::to_owned),
                absent_members: group.absent_members.iter().copied().map(str::to_owned).collect(),
                ..Default::default()
            };
            for topic in &group.topics {
                for partition in &topic.partitions {
                    let key = TopicPartition::new(topic.topic_name, partition.partition_index);
                    status
                        .stalls
                        .extend(partition.stall.map(|cause| (key.clone(), cause.to_owned())));
                    status.offsets.insert(key, offset(partition));
                }
            }
            Ok(status)
        };
        self.retry(Kind::Read, attempt).await
    }

    /// Sets start offsets of a share group without members, and discards its acknowledgements and delivery counts in
    /// those partitions. Creates the group if it does not exist. Returns the partitions that were refused; the others
    /// are set.
    ///
    /// # Errors
    /// `NON_EMPTY_GROUP`, `GROUP_ID_NOT_FOUND` for another kind of group, or the coordinator can't be reached.
    pub async fn alter_share_group_offsets(
        &self,
        group_id: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<BTreeMap<TopicPartition, ErrorCode>, AdminError> {
        let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (key, offset) in offsets {
            let partition = AlterShareGroupOffsetsRequestPartition {
                partition_index: key.partition.0,
                start_offset: offset.0,
            };
            topics.entry(&key.topic).or_default().push(partition);
        }
        let topic = |(topic_name, partitions)| AlterShareGroupOffsetsRequestTopic { topic_name, partitions };
        let topics = topics.into_iter().map(topic).collect();
        let request = AlterShareGroupOffsetsRequest { group_id, topics };
        let attempt = || async {
            let reply = self.call_coordinator(group_id, &request).await?;
            let response = decode::<AlterShareGroupOffsetsRequest<'_>>(&reply)?;
            let what = format!("setting offsets of share group {group_id}");
            accept(&what, response.error_code, response.error_message)?;
            let mut refusals = BTreeMap::new();
            for topic in &response.responses {
                for partition in &topic.partitions {
                    if let Err(code) = check(partition.error_code) {
                        refusals.insert(TopicPartition::new(topic.topic_name, partition.partition_index), code);
                    }
                }
            }
            Ok(refusals)
        };
        // Retried like a read, because setting the same offsets twice does no harm.
        self.retry(Kind::Read, attempt).await
    }

    /// Deletes the progress of a share group without members in these topics, so that `share.auto.offset.reset` applies
    /// again. Returns the topics that were refused.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`, `NON_EMPTY_GROUP`, or the coordinator can't be reached.
    pub async fn delete_share_group_offsets(
        &self,
        group_id: &str,
        topics: &[&str],
    ) -> Result<BTreeMap<String, AdminError>, AdminError> {
        let topic = |&topic_name| DeleteShareGroupOffsetsRequestTopic { topic_name };
        let topics = topics.iter().map(topic).collect();
        let request = DeleteShareGroupOffsetsRequest { group_id, topics };
        let attempt = || async {
            let reply = self.call_coordinator(group_id, &request).await?;
            let response = decode::<DeleteShareGroupOffsetsRequest<'_>>(&reply)?;
            let what = format!("deleting offsets of share group {group_id}");
            accept(&what, response.error_code, response.error_message)?;
            let refusals = response.responses.iter().filter_map(|topic| {
                let error = accept(&what, topic.error_code, topic.error_message).err()?;
                Some((topic.topic_name.to_owned(), error))
            });
            Ok(refusals.collect())
        };
        self.retry(Kind::Change, attempt).await
    }
}

fn offset(partition: &DescribeShareGroupOffsetsResponsePartition<'_>) -> ShareGroupOffset {
    let error = check(partition.error_code).err();
    // Kafka sends a start offset of 0 along with an error.
    let known = |number: i64| (number >= 0 && error.is_none()).then_some(number);
    let start_offset = known(partition.start_offset).map(Offset);
    ShareGroupOffset {
        start_offset,
        leader_epoch: (start_offset.is_some() && partition.leader_epoch >= 0)
            .then_some(LeaderEpoch(partition.leader_epoch)),
        lag: known(partition.lag),
        in_flight: known(partition.in_flight_count),
        redeliveries: known(partition.redelivery_count),
        waiting: known(partition.waiting_count),
        blocked: known(partition.blocked_count),
        waiting_limit: known(partition.waiting_limit),
        hot_key_offset: known(partition.hot_key_offset).map(Offset),
        hot_key_records: known(partition.hot_key_count),
        error,
    }
}

fn member(member: &Member<'_>) -> GroupMember {
    let mut assignment = BTreeSet::new();
    for topic in &member.assignment.topic_partitions {
        let name: Arc<str> = topic.topic_name.into();
        let partition = |&number| TopicPartition::new(Arc::clone(&name), number);
        assignment.extend(topic.partitions.iter().map(partition));
    }
    GroupMember {
        member_id: member.member_id.to_owned(),
        group_instance_id: None,
        client_id: member.client_id.to_owned(),
        client_host: member.client_host.to_owned(),
        rack: member.rack_id.map(str::to_owned),
        epoch: Some(member.member_epoch),
        topics: member.subscribed_topic_names.iter().copied().map(Arc::from).collect(),
        topic_regex: None,
        assignment,
        target: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_waiting_limit_is_a_slowdown_only_if_one_key_or_failures_fill_it() {
        for (waiting, blocked, hot_key_records, expected) in [
            (1, 99, 80, Some("the key at offset 7 has 80 unfinished records")),
            (95, 0, 2, Some("95 failed records wait for their backoff")),
            (0, 100, 10, None),
            (0, 79, 80, None),
            (1, 100, 101, None),
        ] {
            let offset = ShareGroupOffset {
                lag: Some(101),
                in_flight: Some(0),
                waiting: Some(waiting),
                blocked: Some(blocked),
                waiting_limit: Some(100),
                hot_key_offset: Some(Offset(7)),
                hot_key_records: Some(hot_key_records),
                ..Default::default()
            };
            let slowdown = offset.slowdown();
            assert_eq!(slowdown.as_deref().and_then(|text| text.split(',').next()), expected);
        }
        assert_eq!(ShareGroupOffset::default().slowdown(), None);
    }
}
