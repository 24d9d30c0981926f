//! Lists, describes and deletes groups.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use klamm_types::{ErrorCode, NodeId};
use klamm_wire::consumer_group_describe_response::{
    Assignment, DescribedGroup as ConsumerGroup, Member as ConsumerMember,
};
use klamm_wire::describe_groups_response::{DescribedGroup as ClassicGroup, DescribedGroupMember as ClassicMember};
use klamm_wire::list_groups_response::ListedGroup;
use klamm_wire::{ApiKey, ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, ListGroupsRequest};

use super::{Admin, AdminError, Kind, accept, decode, refused, required};
use crate::consumer::TopicPartition;
use crate::consumer::group::{read_assignment, read_subscription};
use crate::error::RequestError;

/// The type name and protocol type of share groups.
pub(super) const SHARE: &str = "share";

/// The type name and protocol type of streams groups.
pub(super) const STREAMS: &str = "streams";

/// The protocol of a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupType {
    /// JoinGroup and SyncGroup. Also groups that only store offsets.
    Classic,
    /// KIP-848.
    Consumer,
    /// The name of another type; see [`GroupType::is_share`] and [`GroupType::is_streams`]. Empty if the broker is too
    /// old to send one.
    Unknown(String),
}

impl GroupType {
    /// Whether this is the type of share groups (KIP-932).
    pub fn is_share(&self) -> bool {
        matches!(self, GroupType::Unknown(name) if name.eq_ignore_ascii_case(SHARE))
    }

    /// Whether this is the type of streams groups (KIP-1071).
    pub fn is_streams(&self) -> bool {
        matches!(self, GroupType::Unknown(name) if name.eq_ignore_ascii_case(STREAMS))
    }

    fn from_wire(name: &str) -> GroupType {
        match name.to_ascii_lowercase().as_str() {
            "classic" => GroupType::Classic,
            "consumer" => GroupType::Consumer,
            _ => GroupType::Unknown(name.to_owned()),
        }
    }
}

impl fmt::Display for GroupType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            GroupType::Classic => "classic",
            GroupType::Consumer => "consumer",
            GroupType::Unknown(name) => name,
        })
    }
}

/// The state of a group. `Display` shows Kafka's names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GroupState {
    /// No members, only offsets.
    Empty,
    /// Classic: members are joining.
    PreparingRebalance,
    /// Classic: the group's leader is assigning partitions.
    CompletingRebalance,
    /// KIP-848: the coordinator has not assigned the partitions yet.
    Assigning,
    /// KIP-848: members are switching to their new assignments.
    Reconciling,
    Stable,
    Dead,
    /// The name of another state, such as `NotReady` for a streams group. Empty if the broker is too old to send one.
    Unknown(String),
}

states!(GroupState: Empty, PreparingRebalance, CompletingRebalance, Assigning, Reconciling, Stable, Dead);

/// A group in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    pub group_id: String,
    pub group_type: GroupType,
    pub state: GroupState,
    /// `consumer` for consumer groups. Empty for groups that only store offsets.
    pub protocol_type: String,
}

/// A group with its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    pub group_id: String,
    pub group_type: GroupType,
    pub state: GroupState,
    pub protocol_type: String,
    /// The name of the partition assignor. Empty while the group has none.
    pub assignor: String,
    /// Not for classic groups: increases when members, subscriptions or topics change.
    pub group_epoch: Option<i32>,
    /// Not for classic groups: the group epoch of the last assignment.
    pub assignment_epoch: Option<i32>,
    /// In order of their ids.
    pub members: Vec<GroupMember>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMember {
    pub member_id: String,
    pub group_instance_id: Option<String>,
    pub client_id: String,
    /// The address from which it is connected.
    pub client_host: String,
    pub rack: Option<String>,
    /// Not for classic groups.
    pub epoch: Option<i32>,
    /// The topics it subscribes to. For classic groups they are known only while the group is stable.
    pub topics: BTreeSet<Arc<str>>,
    /// Only KIP-848: the regular expression of its subscription.
    pub topic_regex: Option<String>,
    pub assignment: BTreeSet<TopicPartition>,
    /// Only KIP-848 and streams groups: its assignment once other members have released their partitions.
    pub target: Option<BTreeSet<TopicPartition>>,
}

impl Admin {
    /// All groups, in order of their names. Asks all brokers.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// # let order = klamm_client::ProducerRecord::to("orders").header("unit", "kg").value("7");
    /// # client.producer_builder().build()?.send(order).await?.await?;
    /// # let builder = client.consumer_builder().group("billing").offset_reset(klamm_client::OffsetReset::Earliest);
    /// # let mut consumer = builder.build();
    /// # consumer.subscribe(["orders"])?;
    /// # while consumer.poll(std::time::Duration::from_secs(1)).await?.is_empty() {}
    /// # consumer.commit().await?;
    /// let groups = client.admin().list_groups().await?;
    /// for group in &groups {
    ///     println!("{} is {}", group.group_id, group.state);
    /// }
    /// # assert!(groups.iter().any(|group| group.group_id == "billing"));
    /// # consumer.close().await?;
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// A broker can't be reached, or has not loaded its groups, for `api_timeout`.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>, AdminError> {
        let groups = self.retry(Kind::Read, || self.list_all_groups()).await?;
        Ok(groups.into_values().collect())
    }

    async fn list_all_groups(&self) -> Result<BTreeMap<String, GroupListing>, AdminError> {
        let cluster = self.client.known_cluster().await?;
        let asked = cluster.brokers.keys().map(|&node| self.list_groups_at(node));
        let mut groups = BTreeMap::new();
        for listed in join_all(asked).await {
            groups.extend(listed?.into_iter().map(|group| (group.group_id.clone(), group)));
        }
        Ok(groups)
    }

    /// The groups that one broker coordinates. A single attempt.
    ///
    /// # Errors
    /// The broker can't be reached, or has not loaded its groups yet.
    pub async fn list_groups_at(&self, broker: NodeId) -> Result<Vec<GroupListing>, AdminError> {
        let reply = self.call_node(broker, &ListGroupsRequest::default()).await?;
        let answer = decode::<ListGroupsRequest<'_>>(&reply)?;
        accept("listing groups", answer.error_code, None)?;
        let listing = |group: &ListedGroup<'_>| GroupListing {
            group_id: group.group_id.to_owned(),
            group_type: GroupType::from_wire(group.group_type),
            state: GroupState::from_wire(group.group_state),
            protocol_type: group.protocol_type.to_owned(),
        };
        Ok(answer.groups.iter().map(listing).collect())
    }

    /// Describes several groups, each with its own result.
    pub async fn describe_groups(&self, group_ids: &[&str]) -> BTreeMap<String, Result<GroupDescription, AdminError>> {
        let described = group_ids
            .iter()
            .map(|&group_id| async move { (group_id.to_owned(), self.describe_group(group_id).await) });
        join_all(described).await.into_iter().collect()
    }

    /// A group of any kind with its members.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// # let order = klamm_client::ProducerRecord::to("orders").header("unit", "kg").value("7");
    /// # client.producer_builder().build()?.send(order).await?.await?;
    /// # let builder = client.consumer_builder().group("billing").offset_reset(klamm_client::OffsetReset::Earliest);
    /// # let mut consumer = builder.build();
    /// # consumer.subscribe(["orders"])?;
    /// # while consumer.poll(std::time::Duration::from_secs(1)).await?.is_empty() {}
    /// # consumer.commit().await?;
    /// let billing = client.admin().describe_group("billing").await?;
    /// for member in &billing.members {
    ///     println!("{} at {} has {} partitions", member.member_id, member.client_host, member.assignment.len());
    /// }
    /// # assert_eq!(billing.members.len(), 1);
    /// # consumer.close().await?;
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`, or the coordinator can't be reached for `api_timeout`.
    pub async fn describe_group(&self, group_id: &str) -> Result<GroupDescription, AdminError> {
        self.retry(Kind::Read, || self.describe_once(group_id)).await
    }

    async fn describe_once(&self, group_id: &str) -> Result<GroupDescription, AdminError> {
        // Each kind of group has its own request, which does not find the other kinds.
        let is_absent =
            |failure: &AdminError| failure.code() == Some(ErrorCode::GroupIdNotFound) || is_unknown_api(failure);
        match self.describe_consumer(group_id).await {
            Err(failure) if is_absent(&failure) => {}
            described => return described,
        }
        let not_found = match self.describe_classic(group_id).await {
            Err(failure) if is_absent(&failure) => failure,
            described => return described,
        };
        match self.describe_share(group_id).await {
            Err(failure) if is_absent(&failure) => {}
            described => return described,
        }
        match self.describe_streams(group_id).await {
            Err(failure) if is_absent(&failure) => Err(not_found),
            described => Ok(described?.group),
        }
    }

    async fn describe_consumer(&self, group_id: &str) -> Result<GroupDescription, AdminError> {
        let request = ConsumerGroupDescribeRequest {
            group_ids: vec![group_id],
            include_authorized_operations: false,
        };
        let reply = self.call_coordinator(group_id, &request).await?;
        let answer = decode::<ConsumerGroupDescribeRequest<'_>>(&reply)?;
        let group = required(answer.groups.first(), ApiKey::ConsumerGroupDescribe, group_id)?;
        accept(&describing(group_id), group.error_code, group.error_message)?;
        Ok(consumer_group(group))
    }

    async fn describe_classic(&self, group_id: &str) -> Result<GroupDescription, AdminError> {
        let request = DescribeGroupsRequest {
            groups: vec![group_id],
            include_authorized_operations: false,
        };
        let reply = self.call_coordinator(group_id, &request).await?;
        let answer = decode::<DescribeGroupsRequest<'_>>(&reply)?;
        let group = required(answer.groups.first(), ApiKey::DescribeGroups, group_id)?;
        accept(&describing(group_id), group.error_code, group.error_message)?;
        let group = classic_group(group);
        if group.state == GroupState::Dead {
            // Old versions report a missing group as dead.
            return Err(refused(&describing(group_id), ErrorCode::GroupIdNotFound, None));
        }
        Ok(group)
    }

    /// Deletes a group and its offsets. The group must have no members.
    ///
    /// # Errors
    /// `NON_EMPTY_GROUP`, `GROUP_ID_NOT_FOUND`, or the coordinator can't be reached.
    pub async fn delete_group(&self, group_id: &str) -> Result<(), AdminError> {
        self.retry(Kind::Change, || self.delete_once(group_id)).await
    }

    /// Deletes several groups, each with its own result.
    pub async fn delete_groups(&self, group_ids: &[&str]) -> BTreeMap<String, Result<(), AdminError>> {
        let deleted = group_ids
            .iter()
            .map(|&group_id| async move { (group_id.to_owned(), self.delete_group(group_id).await) });
        join_all(deleted).await.into_iter().collect()
    }

    async fn delete_once(&self, group_id: &str) -> Result<(), AdminError> {
        let request = DeleteGroupsRequest {
            groups_names: vec![group_id],
        };
        let reply = self.call_coordinator(group_id, &request).await?;
        let answer = decode::<DeleteGroupsRequest<'_>>(&reply)?;
        let result = required(answer.results.first(), ApiKey::DeleteGroups, group_id)?;
        accept(
            &format!("deleting group {group_id}"),
            result.error_code,
            result.error_message,
        )
    }
}

/// Whether the coordinator does not support this kind of request.
fn is_unknown_api(failure: &AdminError) -> bool {
    let unsupported = matches!(
        failure,
        AdminError::Request {
            cause: RequestError::Unsupported { .. },
            ..
        }
    );
    unsupported || failure.code() == Some(ErrorCode::UnsupportedVersion)
}

pub(super) fn describing(group_id: &str) -> String {
    format!("describing group {group_id}")
}

fn consumer_group(group: &ConsumerGroup<'_>) -> GroupDescription {
    let mut members: Vec<GroupMember> = group.members.iter().map(consumer_member).collect();
    members.sort_by(|one, other| one.member_id.cmp(&other.member_id));
    GroupDescription {
        group_id: group.group_id.to_owned(),
        group_type: GroupType::Consumer,
        state: GroupState::from_wire(group.group_state),
        protocol_type: "consumer".to_owned(),
        assignor: group.assignor_name.to_owned(),
        group_epoch: Some(group.group_epoch),
        assignment_epoch: Some(group.assignment_epoch),
        members,
    }
}

fn consumer_member(member: &ConsumerMember<'_>) -> GroupMember {
    GroupMember {
        member_id: member.member_id.to_owned(),
        group_instance_id: member.instance_id.map(str::to_owned),
        client_id: member.client_id.to_owned(),
        client_host: member.client_host.to_owned(),
        rack: member.rack_id.map(str::to_owned),
        epoch: Some(member.member_epoch),
        topics: member
            .subscribed_topic_names
            .iter()
            .map(|&topic| Arc::from(topic))
            .collect(),
        topic_regex: member
            .subscribed_topic_regex
            .filter(|regex| !regex.is_empty())
            .map(str::to_owned),
        assignment: partitions(&member.assignment),
        target: Some(partitions(&member.target_assignment)),
    }
}

fn partitions(assignment: &Assignment<'_>) -> BTreeSet<TopicPartition> {
    let topics = assignment.topic_partitions.iter();
    topics
        .flat_map(|topic| {
            let name: Arc<str> = Arc::from(topic.topic_name);
            topic
                .partitions
                .iter()
                .map(move |&number| TopicPartition::new(Arc::clone(&name), number))
        })
        .collect()
}

fn classic_group(group: &ClassicGroup<'_>) -> GroupDescription {
    let mut members: Vec<GroupMember> = group.members.iter().map(classic_member).collect();
    members.sort_by(|one, other| one.member_id.cmp(&other.member_id));
    GroupDescription {
        group_id: group.group_id.to_owned(),
        group_type: GroupType::Classic,
        state: GroupState::from_wire(group.group_state),
        protocol_type: group.protocol_type.to_owned(),
        assignor: group.protocol_data.to_owned(),
        group_epoch: None,
        assignment_epoch: None,
        members,
    }
}

/// Metadata and assignments that can't be decoded are left out, because classic groups may use other protocols than
/// `consumer`.
fn classic_member(member: &ClassicMember<'_>) -> GroupMember {
    let read = |bytes: &Bytes| read_subscription(member.member_id, member.group_instance_id, bytes).ok();
    let facts = Some(&member.member_metadata)
        .filter(|bytes| !bytes.is_empty())
        .and_then(read);
    GroupMember {
        member_id: member.member_id.to_owned(),
        group_instance_id: member.group_instance_id.map(str::to_owned),
        client_id: member.client_id.to_owned(),
        client_host: member.client_host.to_owned(),
        rack: None,
        epoch: None,
        topics: facts.map(|facts| facts.topics).unwrap_or_default(),
        topic_regex: None,
        assignment: read_assignment(&member.member_assignment).unwrap_or_default(),
        target: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_states_survive() {
        let names = "Empty PreparingRebalance CompletingRebalance Assigning Reconciling Stable Dead other";
        for name in names.split(' ') {
            assert_eq!(GroupState::from_wire(name).to_string(), name);
        }
    }
}
