//! The epoch of a group, which rises when members, topics or settings change or a warm-up ends, and the targets: the
//! assignments for the newest epoch.

use std::sync::Arc;

use super::assignor::{self, Assignee};
use super::call::Profile;
use super::group::{Group, Timer, Transient};
use super::layout::{self, Layout};
use super::member::{Role, Target};
use super::record::{Epoch, NOT_VALIDATED, Record};
use super::report::Report;
use super::{current, put, write};
use crate::draft::Draft;
use crate::history::Happened;
use crate::record::ConsumerTargetEpoch;
use crate::settings::Settings;

/// The cluster's topics or the group's settings have changed.
pub(crate) fn surroundings_changed(draft: &mut Draft<'_>, group: &Group) {
    // Without a layout, the next heartbeat notices the change.
    let Some(known) = &group.layout else { return };
    if known.hash != layout::hash(&group.topology, draft.topics) {
        let layout = Layout::new(&group.topology, draft.topics);
        put(draft, Transient::LaidOut(Arc::new(layout)));
    }
    refresh(draft, None);
}

/// Raises the group's epoch if the members have changed, in which case `cause` is given, or if the topics or the
/// assignor's settings have. Returns the current layout.
pub(super) fn refresh(draft: &mut Draft<'_>, cause: Option<String>) -> Arc<Layout> {
    let (topics, config) = (draft.topics, &draft.settings.streams);
    let standby_replicas = Some(config.standby_replicas);
    let group = current(draft);
    let (stored, is_empty, is_restless) = (group.stored.clone(), group.is_empty(), group.unstable_since.is_some());
    let (known, topology) = (group.layout.clone(), group.topology.clone());
    let layout = known.unwrap_or_else(|| {
        let layout = Arc::new(Layout::new(&topology, topics));
        put(draft, Transient::LaidOut(layout.clone()));
        layout
    });
    let validated_topology_epoch = layout.problem.as_ref().map_or(topology.epoch, |_| NOT_VALIDATED);
    let topics_differ =
        stored.metadata_hash != layout.hash || stored.validated_topology_epoch != validated_topology_epoch;
    let cause = match cause {
        Some(cause) => cause,
        None if topics_differ => "the topology's topics changed".to_owned(),
        None if stored.standby_replicas != standby_replicas => "the number of standby replicas changed".to_owned(),
        None if stored.warmup_replicas != config.warmup_replicas => "the number of warm-up replicas changed".to_owned(),
        None if stored.rack_tags != config.rack_tags => "the tags for rack-aware assignment changed".to_owned(),
        None => return layout,
    };
    if !is_empty && !is_restless {
        draft.history(Happened::RebalanceStarted { cause });
    }
    if let Some(problem) = layout
        .problem
        .as_ref()
        .filter(|_| !is_empty && (topics_differ || !is_restless))
    {
        let cause = problem.detail.clone();
        draft.history(Happened::NotReady { cause });
    }
    let next = Epoch {
        epoch: stored.epoch.saturating_add(1),
        metadata_hash: layout.hash,
        validated_topology_epoch,
        standby_replicas,
        warmup_replicas: config.warmup_replicas,
        rack_tags: config.rack_tags.clone(),
        ..stored
    };
    write(draft, Record::Epoch(Some(next)));
    layout
}

/// Whether the two profiles have the same process and the same rack tags.
pub(super) fn is_same_place(settings: &Settings, one: &Profile, other: &Profile) -> bool {
    one.process == other.process
        && settings
            .streams
            .rack_tags
            .iter()
            .all(|key| one.tag(key) == other.tag(key))
}

/// Stores a member's request to stop the application, and forgets the request once the application has stopped.
pub(super) fn store_shutdown(draft: &mut Draft<'_>, requested_by: Option<&String>) {
    let group = current(draft);
    let stored = group.stored.shutdown_requested_by.as_ref();
    let wanted = stored.or(requested_by).filter(|_| group.is_running());
    if wanted == stored {
        return;
    }
    let next = Epoch {
        shutdown_requested_by: wanted.cloned(),
        ..group.stored.clone()
    };
    if let Some(member) = next.shutdown_requested_by.clone() {
        draft.history(Happened::ShutdownRequested { member });
    }
    write(draft, Record::Epoch(Some(next)));
}

/// Computes targets for the group's epoch if it has none yet, unless the initial delay or
/// `group.streams.assignment.interval.ms` postpones them. A group that is not ready gets empty targets.
pub(super) fn update(draft: &mut Draft<'_>, layout: &Layout) {
    let (settings, now) = (draft.settings, draft.at.wall.0);
    let group = current(draft);
    let interval_ms = i64::try_from(settings.streams_assignment_interval.as_millis()).unwrap_or(i64::MAX);
    let is_too_soon = (0..interval_ms).contains(&now.saturating_sub(group.target_timestamp));
    if !group.needs_targets() || is_too_soon || group.timers.armed("", Timer::InitialDelay) {
        return;
    }
    let (none, blank) = (Target::new(), Report::default());
    let members = group.members.iter().map(|(id, member)| Assignee {
        profile: &member.profile,
        grants: &member.progress.assigned,
        report: group.reports.get(id).map_or(&blank, |report| report),
        former: group.targets.get(id).map_or(&none, |target| target),
    });
    let members: Vec<Assignee<'_>> = members.collect();
    let targets = assignor::assign(&members, &layout.parts, &settings.streams);
    let summary = summarize(&members, &targets);
    let changed = group.members.keys().zip(targets);
    let changed = changed.filter(|(id, target)| group.targets.get(*id).is_none_or(|former| **former != *target));
    let mut records: Vec<Record> = changed
        .map(|(id, it)| Record::Target(id.to_string(), Some(it)))
        .collect();
    records.push(Record::TargetEpoch(Some(ConsumerTargetEpoch {
        epoch: group.stored.epoch,
        timestamp: now,
    })));
    for record in records {
        write(draft, record);
    }
    if layout.problem.is_none() {
        draft.history(summary);
    }
}

fn summarize(members: &[Assignee<'_>], targets: &[Target]) -> Happened {
    let (mut active, mut standby, mut warmup, mut moved) = (0, 0, 0, 0);
    for (member, target) in members.iter().zip(targets) {
        for (task, role) in target {
            let is_active = *role == Role::Active;
            active += usize::from(is_active);
            standby += usize::from(*role == Role::Standby);
            warmup += usize::from(*role == Role::Warmup);
            moved += usize::from(is_active && member.former.get(task) != Some(role));
        }
    }
    Happened::TasksAssigned {
        active,
        standby,
        moved,
        warmup,
    }
}
