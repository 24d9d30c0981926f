//! Questions to a KIP-848 group that change nothing: whether a member may commit or fetch offsets, and
//! ConsumerGroupDescribe.

use klamm_types::{ErrorCode, TopicId};

use super::group::Group;
use super::member::Member;
use crate::call::{CallId, PartitionsByTopic};
use crate::draft::Draft;
use crate::group::Group as AnyGroup;
use crate::reply::{DescribedConsumerGroup, DescribedConsumerMember, MemberKind, NamedPartitions, Reply};
use crate::topics::Topics;

/// The partitions for which a commit is accepted. One with an older epoch was sent before the epoch changed, so it is
/// accepted for partitions that the member has held since that epoch (KIP-1251), and stale for others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitScope<'a> {
    All,
    /// Partitions that the member has held since this epoch.
    HeldSince {
        member: &'a Member,
        epoch: i32,
    },
}

impl CommitScope<'_> {
    /// The error for one partition; [`ErrorCode::None`] if its offset may be committed.
    pub fn check(&self, topic: TopicId, partition: i32) -> ErrorCode {
        let CommitScope::HeldSince { member, epoch } = self else {
            return ErrorCode::None;
        };
        let find = |held: &crate::record::AssignedPartitions| held.get(&topic)?.get(&partition).copied();
        match find(&member.assigned).or_else(|| find(&member.pending)) {
            Some(since) if since <= *epoch => ErrorCode::None,
            _ => stale(member),
        }
    }
}

impl Group {
    /// Checks an OffsetCommit. `version` is the version of the request.
    pub fn validate_commit(&self, member: &str, epoch: i32, version: i16) -> Result<CommitScope<'_>, ErrorCode> {
        if epoch < 0 && self.is_empty() {
            return Ok(CommitScope::All);
        }
        let member = self.members.get(member).ok_or(ErrorCode::UnknownMemberId)?;
        if version < 9 && !member.is_classic() {
            return Err(ErrorCode::UnsupportedVersion);
        }
        match epoch.cmp(&member.epoch) {
            std::cmp::Ordering::Equal => Ok(CommitScope::All),
            std::cmp::Ordering::Greater => Err(stale(member)),
            std::cmp::Ordering::Less => Ok(CommitScope::HeldSince { member, epoch }),
        }
    }

    /// Checks an OffsetFetch. A client that is not a member has no member id and the epoch -1.
    pub fn validate_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        let Some(member) = member else {
            return if epoch < 0 {
                Ok(())
            } else {
                Err(ErrorCode::UnknownMemberId)
            };
        };
        let member = self.members.get(member).ok_or(ErrorCode::UnknownMemberId)?;
        if epoch == member.epoch {
            Ok(())
        } else {
            Err(stale(member))
        }
    }
}

fn stale(member: &Member) -> ErrorCode {
    if member.is_classic() {
        ErrorCode::IllegalGeneration
    } else {
        ErrorCode::StaleMemberEpoch
    }
}

/// ConsumerGroupDescribe. Answers GROUP_ID_NOT_FOUND if there is no group of this name or it is of another kind.
pub fn describe(draft: &mut Draft<'_>, id: CallId) {
    let described = match draft.before() {
        Some(AnyGroup::Consumer(group)) => DescribedConsumerGroup {
            error: ErrorCode::None,
            message: None,
            group: draft.name().to_owned(),
            state: group.state().to_owned(),
            group_epoch: group.epoch,
            assignment_epoch: group.target_epoch,
            assignor: group.assignor().to_owned(),
            members: members(group, draft.topics),
        },
        Some(AnyGroup::Classic(_) | AnyGroup::Share(_) | AnyGroup::Streams(_)) | None => DescribedConsumerGroup {
            error: ErrorCode::GroupIdNotFound,
            message: Some(match draft.before() {
                Some(_) => format!("Group {:.249} is not a consumer group.", draft.name()),
                None => format!("Group {:.249} not found.", draft.name()),
            }),
            group: draft.name().to_owned(),
            state: String::new(),
            group_epoch: 0,
            assignment_epoch: 0,
            assignor: String::new(),
            members: Vec::new(),
        },
    };
    draft.reply(id, Reply::DescribeConsumerGroup(Box::new(described)));
}

fn members(group: &Group, topics: &Topics) -> Vec<DescribedConsumerMember> {
    let none = PartitionsByTopic::new();
    let members = group.members.iter();
    members
        .map(|(id, member)| DescribedConsumerMember {
            member: id.clone(),
            instance: member.instance.clone(),
            rack: member.rack.clone(),
            member_epoch: member.epoch,
            client: member.client.clone(),
            subscribed_names: member.subscribed_names.iter().cloned().collect(),
            subscribed_regex: Some(member.subscribed_regex.clone()),
            assignment: named(&held(member), topics),
            target: named(group.targets.get(id).map_or(&none, |target| target), topics),
            kind: if member.is_classic() {
                MemberKind::Classic
            } else {
                MemberKind::Consumer
            },
        })
        .collect()
}

/// The partitions that a member holds, including those that it still has to give up.
fn held(member: &Member) -> PartitionsByTopic {
    let mut held = PartitionsByTopic::new();
    for (topic, partition) in member.held() {
        held.entry(topic).or_default().insert(partition);
    }
    held
}

pub(crate) fn named(partitions: &PartitionsByTopic, topics: &Topics) -> NamedPartitions {
    partitions
        .iter()
        .filter_map(|(id, partitions)| {
            let (name, _) = topics.by_id(*id)?;
            Some((*id, name.to_owned(), partitions.iter().copied().collect()))
        })
        .collect()
}
