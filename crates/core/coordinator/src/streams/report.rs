//! The task offsets that a member reports, and when they end a warm-up.
//!
//! Reports are not logged: after a failover, members send them again, and the time limits start anew.
//!
//! Java learns a changelog's end offset only with a restored record. It therefore reports no lag for a task with an empty
//! changelog, or whose state on disk is already complete. Such a warm-up ends once its offset stands still.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_types::Moment;

use super::call::{Heartbeat, TaskOffsets};
use super::group::{Group, Transient};
use super::member::{Grant, Grants, Role, Task};
use super::{current, put};
use crate::draft::Draft;
use crate::memory::Growth;
use crate::settings::Settings;

/// The task offset interval of a member with warm-up tasks.
const WARMUP_INTERVAL: Duration = Duration::from_secs(1);
/// How long the offset of a running task with an unknown end must stand still.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// How long a warm-up may last without a new lowest lag.
const PATIENCE: Duration = Duration::from_secs(600);
const UNKNOWN_OFFSET: i64 = i64::MAX;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Includes tasks that the member does not run, but whose state is on its disk.
    pub(super) offsets: Arc<TaskOffsets>,
    /// Only for the tasks that the member is restoring.
    pub(super) end_offsets: Arc<TaskOffsets>,
    pub(super) warmups: BTreeMap<Task, Warmup>,
    pub(super) was_asked_for_description: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Warmup {
    lowest_lag: i64,
    lag_fell: Moment,
    last_busy: Moment,
    /// Why the task may move now, for the group's history.
    outcome: Option<&'static str>,
}

impl Report {
    /// Whether the task may become active in the member's process.
    pub(super) fn is_warm(&self, task: &Task, acceptable_lag: i64) -> bool {
        self.warmups.get(task).is_some_and(|warmup| warmup.outcome.is_some())
            || self.lag(task).is_some_and(|lag| lag <= acceptable_lag)
    }

    fn lag(&self, task: &Task) -> Option<i64> {
        let known = |offsets: &TaskOffsets| offsets.get(task).copied().filter(|it| (0..UNKNOWN_OFFSET).contains(it));
        Some(known(&self.end_offsets)? - known(&self.offsets)?)
    }

    /// Continues the warm-ups of the former report with this report's offsets.
    fn follow(&mut self, former: &Report, grants: &Grants, settings: &Settings, now: Moment) {
        // Java pauses a thread's warm-up tasks while the thread restores an active task.
        let is_paused = self
            .end_offsets
            .keys()
            .any(|task| matches!(grants.get(task), Some(Grant::Active(_))));
        for (task, _) in grants.iter().filter(|(_, grant)| **grant == Grant::Warmup) {
            let mut warmup = former.warmups.get(task).copied().unwrap_or(Warmup {
                lowest_lag: i64::MAX,
                lag_fell: now,
                last_busy: now,
                outcome: None,
            });
            let lag = self.lag(task);
            if let Some(lag) = lag.filter(|&lag| lag < warmup.lowest_lag) {
                warmup.lowest_lag = lag;
                warmup.lag_fell = now;
            }
            let position = |report: &Report| [&report.offsets, &report.end_offsets].map(|it| it.get(task).copied());
            if is_paused || position(self) != position(former) {
                warmup.last_busy = now;
            }
            // Without any end offset, the member may still be opening its stores.
            let idle_time = if self.end_offsets.contains_key(task) {
                IDLE_TIME
            } else {
                settings.streams_session_timeout
            };
            warmup.outcome = match lag {
                Some(lag) if lag <= settings.streams.acceptable_recovery_lag => Some("has caught up"),
                None if now.since(warmup.last_busy) >= idle_time => Some("restores no further records"),
                _ if now.since(warmup.lag_fell) >= PATIENCE => Some("has not reduced its lag for ten minutes"),
                _ => None,
            };
            self.warmups.insert(task.clone(), warmup);
        }
    }
}

/// Takes over the heartbeat's offsets. Returns whether to ask the member for its topology description.
pub(super) fn update(draft: &mut Draft<'_>, call: &Heartbeat) -> bool {
    let (settings, now) = (draft.settings, draft.at.moment);
    let has_memory = draft.memory.allows(Growth::Lasting);
    let group = current(draft);
    let (blank, no_grants) = (Report::default(), Grants::new());
    let stored = group.reports.get(call.member.as_str()).map_or(&blank, Arc::as_ref);
    let joins = call.member_epoch == 0;
    let (former, grants) = match group.members.get(call.member.as_str()) {
        Some(member) if !joins => (stored, &member.progress.assigned),
        _ => (&blank, &no_grants),
    };
    // Only a warm-up depends on offsets, so the others are dropped while memory is short.
    let is_kept = |task: &Task| has_memory || grants.get(task) == Some(&Grant::Warmup);
    let newest = |sent: &Option<TaskOffsets>, former: &Arc<TaskOffsets>| match sent {
        Some(sent) => Arc::new(in_topology(group, sent).filter(|(task, _)| is_kept(task)).collect()),
        None => former.clone(),
    };
    let asks = call.version >= 1
        && settings.streams.stores_descriptions
        && !former.was_asked_for_description
        && (joins || group.description.is_none());
    let mut report = Report {
        offsets: newest(&call.offsets, &former.offsets),
        end_offsets: newest(&call.end_offsets, &former.end_offsets),
        warmups: BTreeMap::new(),
        was_asked_for_description: asks || former.was_asked_for_description,
    };
    report.follow(former, grants, settings, now);
    if report != *stored {
        put(draft, Transient::Reported(call.member.clone(), Arc::new(report)));
    }
    asks
}

/// A state directory can hold the tasks of an earlier topology. The remaining tasks share the group's ids.
fn in_topology<'a>(group: &'a Group, offsets: &'a TaskOffsets) -> impl Iterator<Item = (Task, i64)> {
    let ids: BTreeSet<&Arc<str>> = group.readers.values().collect();
    offsets.iter().filter_map(move |(task, &offset)| {
        let subtopology = Arc::clone(ids.get(&task.subtopology)?);
        Some((Task { subtopology, ..*task }, offset))
    })
}

/// The cause of a rebalance, if a warm-up of the member has ended and the targets have yet to follow.
pub(super) fn ended_warmup(group: &Group, member: &str) -> Option<String> {
    let target = group.targets.get(member).filter(|_| !group.needs_targets())?;
    group.reports.get(member)?.warmups.iter().find_map(|(task, warmup)| {
        let outcome = warmup.outcome.filter(|_| target.get(task) == Some(&Role::Warmup))?;
        let Task { subtopology, partition } = task;
        Some(format!(
            "warm-up task {subtopology}_{partition} of member {member} {outcome}"
        ))
    })
}

/// How often a member with these tasks reports its offsets.
pub(super) fn interval(settings: &Settings, grants: &Grants) -> Duration {
    let usual = settings.streams.task_offset_interval;
    if grants.values().any(|grant| *grant == Grant::Warmup) {
        usual.min(WARMUP_INTERVAL)
    } else {
        usual
    }
}
