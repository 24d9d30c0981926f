//! The operations on groups: waits until a group has caught up, makes its members rejoin, or removes them.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::admin::{GroupDescription, GroupMember, GroupState, GroupType};
use klamm_client::{Client, ErrorCode, IsolationLevel, Offset, TopicPartition};
use klamm_control::{Code, Evict, Group, Members, Problem, WaitForGroup};
use klamm_wire::leave_group_request::MemberIdentity;
use klamm_wire::{
    ConsumerGroupHeartbeatRequest, LeaveGroupRequest, ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest,
};

use super::kafka::{KeyType, accept, problem, retry};
use super::topics::{Span, spans};
use super::{Dev, Wait};
use crate::dev::faults::Faults;

/// The epoch with which a member leaves.
const LEAVES: i32 = -1;
/// The member is gone already.
const GONE: [ErrorCode; 3] = [
    ErrorCode::UnknownMemberId,
    ErrorCode::FencedInstanceId,
    ErrorCode::GroupIdNotFound,
];

impl Dev {
    pub(super) async fn wait_for_group(&self, wanted: &WaitForGroup, wait: &Wait) -> Result<(), Problem> {
        let (client, id) = (self.client(wait).await?, &wanted.group);
        let mut goals: BTreeMap<String, Vec<Span>> = BTreeMap::new();
        for topic in &wanted.topics {
            goals.insert(topic.clone(), spans(&client, topic).await?);
        }
        loop {
            let Some(group) = describe(&client, id).await? else {
                wait.pause(format!("group {id} does not exist")).await;
                continue;
            };
            let positions = positions(&client, &group).await?;
            if wanted.topics.is_empty() {
                for topic in topics_of(&group, &positions) {
                    if goals.contains_key(&topic) {
                        continue;
                    }
                    match spans(&client, &topic).await {
                        // A member may subscribe to a topic that does not exist.
                        Err(missing) if missing.code == Code::NotFound => {}
                        spans => drop(goals.insert(topic, spans?)),
                    }
                }
                // A classic group does not show its subscriptions during a rebalance.
                let is_hidden = matches!(
                    group.state,
                    GroupState::PreparingRebalance | GroupState::CompletingRebalance
                );
                if goals.is_empty() || is_hidden {
                    wait.pause(format!("the topics of group {id} are not known; it is {}", group.state))
                        .await;
                    continue;
                }
            }
            let spans = goals.values().flatten().cloned().collect();
            match first_unfinished(&client, spans, &positions, wait).await? {
                Some(lag) => wait.pause(format!("group {id} {lag}")).await,
                None => return Ok(()),
            }
        }
    }

    pub(super) async fn rebalance(&self, wanted: &Group, wait: &Wait) -> Result<Members, Problem> {
        let (client, id) = (self.client(wait).await?, &wanted.group);
        let members = member_ids(&client.admin().describe_group(id).await.map_err(problem)?);
        if members.is_empty() {
            return Err(Code::Refused.because(format!("group {id} has no members")));
        }
        self.note(&format!("rebalance group {id}"));
        let (faults, count) = (&self.nodes.shared.faults, members.len());
        let rebalance = Rebalance(faults, faults.with(|rules| rules.begin_rebalance(id, members)));
        loop {
            let present = describe(&client, id)
                .await?
                .as_ref()
                .map(member_ids)
                .unwrap_or_default();
            let untold = faults.with(|rules| rules.untold(rebalance.1));
            let Some(member) = untold.intersection(&present).next() else {
                return Ok(Members { members: count });
            };
            wait.pause(format!("member {member} has sent no heartbeat")).await;
        }
    }

    pub(super) async fn evict(&self, wanted: &Evict, wait: &Wait) -> Result<Members, Problem> {
        let (client, id) = (self.client(wait).await?, &wanted.group);
        let Some(mut group) = describe(&client, id).await? else {
            return Ok(Members { members: 0 });
        };
        group
            .members
            .retain(|member| !wanted.except.contains(&member.member_id));
        for member in &group.members {
            self.note(&format!("evict member {} from group {id}", member.member_id));
            while let Err(error) = self.leave(&client, &group, member).await {
                retry(error, wait).await?;
            }
        }
        let members = group.members.len();
        Ok(Members { members })
    }

    /// Leaves the group in a member's name. A single attempt.
    async fn leave(&self, client: &Client, group: &GroupDescription, member: &GroupMember) -> anyhow::Result<()> {
        let (group_id, member_id) = (group.group_id.as_str(), member.member_id.as_str());
        let (instance_id, member_epoch) = (member.group_instance_id.as_deref(), LEAVES);
        let coordinator = self.coordinator(client, KeyType::Group, group_id).await?;
        let connection = self.connection(client, coordinator).await?;
        macro_rules! send {
            ($request:ident { $($fields:tt)* }) => {{
                let request = $request { group_id, $($fields)*, ..Default::default() };
                let reply = connection.call(&request, connection.version::<$request<'_>>(i16::MAX)?).await?;
                reply.read::<$request<'_>>()?.error_code
            }};
        }
        let code = match &group.group_type {
            GroupType::Classic => {
                let members = vec![MemberIdentity {
                    member_id,
                    group_instance_id: instance_id,
                    reason: Some("evicted by klamm dev"),
                }];
                send!(LeaveGroupRequest { members })
            }
            GroupType::Consumer => send!(ConsumerGroupHeartbeatRequest {
                member_id,
                member_epoch,
                instance_id
            }),
            other if other.is_share() => send!(ShareGroupHeartbeatRequest {
                member_id,
                member_epoch
            }),
            GroupType::Unknown(_) => send!(StreamsGroupHeartbeatRequest {
                member_id,
                member_epoch,
                instance_id
            }),
        };
        Ok(accept(code, &GONE)?)
    }
}

/// Ends a forced rebalance on drop, so that an operation that has timed out has no later effect.
struct Rebalance<'a>(&'a Faults, u64);

impl Drop for Rebalance<'_> {
    fn drop(&mut self) {
        self.0.with(|rules| rules.end_rebalance(self.1));
    }
}

pub(super) async fn describe(client: &Client, group: &str) -> Result<Option<GroupDescription>, Problem> {
    match client.admin().describe_group(group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(None),
        described => described.map(Some).map_err(problem),
    }
}

fn member_ids(group: &GroupDescription) -> BTreeSet<String> {
    group.members.iter().map(|member| member.member_id.clone()).collect()
}

/// The offset below which a group has finished each partition.
pub type Positions = BTreeMap<TopicPartition, Offset>;

pub async fn positions(client: &Client, group: &GroupDescription) -> Result<Positions, Problem> {
    let (admin, id) = (client.admin(), &group.group_id);
    if group.group_type.is_share() {
        let offsets = admin.list_share_group_offsets(id).await.map_err(problem)?.into_iter();
        return Ok(offsets
            .filter_map(|(partition, offset)| Some((partition, offset.start_offset?)))
            .collect());
    }
    let offsets = admin.list_group_offsets(id).await.map_err(problem)?.into_iter();
    Ok(offsets
        .map(|(partition, committed)| (partition, committed.offset))
        .collect())
}

fn topics_of(group: &GroupDescription, positions: &Positions) -> BTreeSet<String> {
    let subscribed = group.members.iter().flat_map(|member| &member.topics);
    let assigned = group.members.iter().flat_map(|member| &member.assignment);
    let read = assigned.chain(positions.keys()).map(|partition| &partition.topic);
    subscribed.chain(read).map(ToString::to_string).collect()
}

/// Describes the first partition with a record that the group has not finished. Comparing offsets is not enough, because
/// consumers need not commit the offsets of transaction markers and aborted records.
async fn first_unfinished(
    client: &Client,
    spans: Vec<Span>,
    positions: &Positions,
    wait: &Wait,
) -> Result<Option<String>, Problem> {
    for mut span in spans {
        let position = positions.get(&span.partition).copied();
        span.next = span.next.max(position.unwrap_or(span.next));
        let records = span.read(client, IsolationLevel::ReadCommitted, wait).await?;
        if records
            .unwrap_or_default()
            .iter()
            .any(|record| record.offset < span.end)
        {
            let Span { partition, end, .. } = span;
            return Ok(Some(match position {
                Some(position) => format!("is at offset {} of {partition}, which ends at {}", position.0, end.0),
                None => format!("has committed no offset for {partition}, which ends at {}", end.0),
            }));
        }
    }
    Ok(None)
}
