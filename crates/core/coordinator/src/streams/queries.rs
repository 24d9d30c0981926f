//! Questions to a streams group that change nothing: its statuses, StreamsGroupDescribe, and whether a member may commit
//! or fetch offsets.

use std::cmp::Ordering;

use klamm_types::ErrorCode;

use super::call::{Assignment, Described, DescribedMember, Status, StatusCode};
use super::existing;
use super::group::{Group, Timer};
use super::layout::Layout;
use super::member::{Grant, Task};
use super::topology::Topology;
use crate::call::{CallId, CommitOffsets};
use crate::draft::Draft;
use crate::reply::Reply;
use crate::topics::Topics;

/// Why the application cannot run, for one member or for the whole group.
pub(super) fn statuses(group: &Group, layout: &Layout, member: Option<&str>) -> Vec<Status> {
    let has_no_tasks = |id: &str| group.targets.get(id).is_none_or(|target| target.is_empty());
    let delay = if group.timers.armed("", Timer::InitialDelay) {
        Some("Assignment delayed due to the configured initial rebalance delay.")
    } else if group.needs_targets() && member.is_some_and(has_no_tasks) {
        Some("Assignment delayed due to the configured assignment interval.")
    } else {
        None
    };
    let delay = delay.map(|detail| Status {
        code: StatusCode::AssignmentDelayed,
        detail: detail.to_owned(),
    });
    let shutdown = group.stored.shutdown_requested_by.as_ref().map(|member| Status {
        code: StatusCode::ShutdownApplication,
        detail: format!("Member {member} has failed and requested a shutdown of the entire application."),
    });
    [delay, layout.problem.clone(), shutdown]
        .into_iter()
        .flatten()
        .collect()
}

/// Warns a member that lacks some of the tags by which the group places its standbys.
pub(super) fn missing_tags(group: &Group, member: &str, keys: &[String]) -> Option<Status> {
    let profile = &group.members.get(member)?.profile;
    let missing = keys.iter().filter(|key| profile.tag(key).is_none());
    let missing: Vec<String> = missing.map(|key| format!("client.tag.{key}")).collect();
    (!missing.is_empty()).then(|| Status {
        code: StatusCode::MissingClientTags,
        detail: format!(
            "The group places standby tasks by tags that this instance lacks: set {}.",
            missing.join(", ")
        ),
    })
}

/// StreamsGroupDescribe. It needs no earlier heartbeat to this coordinator.
pub(crate) fn describe(draft: &mut Draft<'_>, id: CallId) {
    let result = existing(draft).map(|group| described(group, draft.topics));
    draft.reply(id, Reply::DescribeStreamsGroup(Box::new(result)));
}

fn described(group: &Group, topics: &Topics) -> Described {
    let layout = Layout::new(&group.topology, topics);
    let mut topology = Topology::clone(&group.topology);
    for part in &mut topology.subtopologies {
        for topic in part.changelogs.iter_mut().chain(&mut part.repartition_sources) {
            topic.partitions = layout.counts.get(&topic.name).copied().unwrap_or(topic.partitions);
        }
    }
    let members = group.members.iter().map(|(id, member)| DescribedMember {
        member: id.to_string(),
        epoch: member.progress.epoch,
        profile: member.profile.clone(),
        assignment: Assignment::of_grants(member.progress.held()),
        target: group
            .targets
            .get(id)
            .map(|it| Assignment::of_target(it))
            .unwrap_or_default(),
        offsets: group.reports.get(id).map(|it| it.offsets.clone()).unwrap_or_default(),
        end_offsets: group
            .reports
            .get(id)
            .map(|it| it.end_offsets.clone())
            .unwrap_or_default(),
    });
    Described {
        state: group.state(),
        epoch: group.stored.epoch,
        assignment_epoch: group.target_epoch,
        topology,
        description: group.description.clone(),
        members: members.collect(),
        statuses: if group.is_empty() {
            Vec::new()
        } else {
            statuses(group, &layout, None)
        },
    }
}

impl Group {
    /// Checks a commit of these partitions. A commit with an older epoch was sent before the epoch changed, so it is
    /// valid for the tasks that have been active on the member since then, also while the member revokes them.
    pub(crate) fn validate_commit<'a>(
        &self,
        call: &CommitOffsets,
        mut partitions: impl Iterator<Item = (&'a str, i32)>,
    ) -> Result<(), ErrorCode> {
        if call.generation < 0 && self.is_empty() {
            return Ok(());
        }
        let member = self.members.get(call.member.as_str());
        let progress = &member.ok_or(ErrorCode::UnknownMemberId)?.progress;
        if call.version < 9 {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let was_held = |(topic, partition): (&str, i32)| {
            let grant = self.task_of(topic, partition).and_then(|task| progress.grant(&task));
            matches!(grant, Some(Grant::Active(since)) if since <= call.generation)
        };
        let is_valid = match call.generation.cmp(&progress.epoch) {
            Ordering::Equal => true,
            Ordering::Less => partitions.all(was_held),
            Ordering::Greater => false,
        };
        is_valid.then_some(()).ok_or(ErrorCode::StaleMemberEpoch)
    }

    /// Checks an OffsetFetch. A client that is not a member has no member id and the epoch -1.
    pub(crate) fn validate_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        match member.and_then(|id| self.members.get(id)) {
            None if member.is_none() && epoch < 0 => Ok(()),
            None => Err(ErrorCode::UnknownMemberId),
            Some(member) if member.progress.epoch == epoch => Ok(()),
            Some(_) => Err(ErrorCode::StaleMemberEpoch),
        }
    }

    /// Whether the task that reads the partition is active on a member.
    pub(crate) fn has_owner(&self, topic: &str, partition: i32) -> bool {
        self.task_of(topic, partition).is_some_and(|task| {
            let mut holders = self.holders(&task);
            holders.any(|(_, member)| matches!(member.progress.grant(&task), Some(Grant::Active(_))))
        })
    }

    fn task_of(&self, topic: &str, partition: i32) -> Option<Task> {
        let subtopology = self.readers.get(topic)?.clone();
        Some(Task { subtopology, partition })
    }
}
