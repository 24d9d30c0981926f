//! A streams group's state, and how records and transients change it.
//!
//! The records may come from a compacted log. Any record can therefore create the group or a member, a tombstone for
//! something unknown is ignored, and two members may hold the same task until loading has ended. Large parts are in
//! `Arc`s, because a draft that reads its own changes works on a copy of the group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use klamm_types::{Moment, Timestamp};

use super::endpoints;
use super::layout::Layout;
use super::member::{Member, Progress, Target, Task};
use super::record::{Epoch, Record};
use super::report::Report;
use super::topology::Topology;
use crate::call::milliseconds;
use crate::consumer::group::FIRST_GROUP_EPOCH;
use crate::consumer::member::MemberState;
use crate::group::Group as AnyGroup;
use crate::settings::Settings;
use crate::shard::At;
use crate::timers::Timers;

/// What the coordinator waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    Session,
    Revocation,
    /// More members, before the first assignment. Belongs to the group, so the member id is empty.
    InitialDelay,
}

/// Changes that are not logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transient {
    Arm(String, Timer, Moment),
    Disarm(String, Timer),
    LaidOut(Arc<Layout>),
    Reported(String, Arc<Report>),
    /// All members have reached the newest targets.
    Settled,
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub(super) stored: Epoch,
    pub(super) topology: Arc<Topology>,
    pub(super) description: Option<Bytes>,
    /// The subtopology that reads each topic.
    pub(super) readers: Arc<BTreeMap<String, Arc<str>>>,
    pub(super) target_epoch: i32,
    pub(super) target_timestamp: i64,
    pub(super) members: BTreeMap<Arc<str>, Arc<Member>>,
    pub(super) targets: BTreeMap<Arc<str>, Arc<Target>>,
    pub(super) reports: BTreeMap<Arc<str>, Arc<Report>>,
    pub(super) index: Index,
    pub(super) timers: Arc<Timers<Timer>>,
    /// `None` in an empty group, and until the first heartbeat reaches this coordinator.
    pub(super) layout: Option<Arc<Layout>>,
    /// When the group last made a step.
    pub(super) moved: Moment,
    /// When the present rebalance began.
    pub(super) unstable_since: Option<Timestamp>,
}

/// Values derived from the members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Index {
    /// Each task with the members that hold it.
    holders: Arc<BTreeSet<(Task, Arc<str>)>>,
    /// Instance ids with their member ids.
    instances: Arc<BTreeSet<(String, Arc<str>)>>,
    settled: usize,
    away: usize,
    /// The sum of [`endpoints::digest`] over all members.
    pub(super) endpoints: i64,
}

pub(crate) fn apply_record(group: &mut Option<AnyGroup>, at: At, record: &Record) {
    match group {
        Some(AnyGroup::Streams(_)) if matches!(record, Record::Epoch(None)) => *group = None,
        Some(AnyGroup::Streams(group)) => group.apply(at, record),
        _ if record.is_tombstone() => {}
        _ => {
            let mut created = Group::default();
            created.apply(at, record);
            *group = Some(AnyGroup::Streams(created));
        }
    }
}

pub(crate) fn apply_transient(group: &mut Option<AnyGroup>, change: &Transient) {
    let Some(AnyGroup::Streams(group)) = group else { return };
    match change {
        Transient::Arm(member, timer, until) => Arc::make_mut(&mut group.timers).arm(member, *timer, *until),
        Transient::Disarm(member, timer) => Arc::make_mut(&mut group.timers).disarm(member, *timer),
        Transient::LaidOut(layout) => group.layout = (!group.is_empty()).then(|| layout.clone()),
        Transient::Reported(member, report) => {
            group.reports.insert(Arc::from(member.as_str()), report.clone());
        }
        Transient::Settled => group.unstable_since = None,
    }
}

impl Default for Group {
    fn default() -> Group {
        Group {
            stored: Epoch::default(),
            topology: Arc::default(),
            description: None,
            readers: Arc::default(),
            // Members wait in this epoch for the first targets, because epoch 0 means joining.
            target_epoch: FIRST_GROUP_EPOCH,
            target_timestamp: 0,
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            reports: BTreeMap::new(),
            index: Index::default(),
            timers: Arc::default(),
            layout: None,
            moved: Moment(0),
            unstable_since: None,
        }
    }
}

impl Group {
    /// `Empty`, `NotReady`, `Assigning`, `Reconciling` or `Stable`. It follows from the records alone.
    pub fn state(&self) -> &'static str {
        if self.is_empty() {
            "Empty"
        } else if !self.is_ready() {
            "NotReady"
        } else if self.needs_targets() {
            "Assigning"
        } else if self.is_stable() {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Whether the group has members, and the topic is a source topic or repartition topic.
    pub fn is_subscribed(&self, topic: &str) -> bool {
        !self.is_empty() && self.readers.contains_key(topic)
    }

    /// Whether the application runs. Static members that are away don't count.
    pub(super) fn is_running(&self) -> bool {
        self.members.len() > self.index.away
    }

    fn is_ready(&self) -> bool {
        self.stored.validated_topology_epoch == self.topology.epoch
    }

    pub(super) fn needs_targets(&self) -> bool {
        self.stored.epoch > self.target_epoch
    }

    pub(super) fn is_stable(&self) -> bool {
        self.is_ready() && !self.needs_targets() && self.index.settled == self.members.len()
    }

    pub(super) fn holders<'a>(&'a self, task: &'a Task) -> impl Iterator<Item = (&'a str, &'a Member)> {
        let from = self.index.holders.range((task.clone(), Arc::<str>::default())..);
        let holders = from.take_while(move |(held, _)| held == task);
        holders.filter_map(|(_, id)| Some((&**id, &**self.members.get(id)?)))
    }

    pub(super) fn static_member(&self, instance: &str) -> Option<(&str, &Member)> {
        let mut from = self
            .index
            .instances
            .range((instance.to_owned(), Arc::<str>::default())..);
        let (_, id) = from.next().filter(|(found, _)| found == instance)?;
        Some((id, self.members.get(id)?))
    }

    /// Called when loading has ended.
    pub(crate) fn start(&mut self, at: At, settings: &Settings) {
        self.restart_waits(at, settings);
        self.moved = at.moment;
        self.unstable_since = (!self.is_empty() && !self.is_stable()).then_some(at.wall);
    }

    /// Gives all sessions and revocations their full time.
    pub(crate) fn restart_waits(&mut self, at: At, settings: &Settings) {
        let timers = Arc::make_mut(&mut self.timers);
        for (id, member) in &self.members {
            timers.arm(id, Timer::Session, at.moment + settings.streams_session_timeout);
            if member.progress.state == MemberState::Unrevoked {
                let timeout = milliseconds(member.profile.rebalance_timeout_ms);
                timers.arm(id, Timer::Revocation, at.moment + timeout);
            }
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.timers.first().map(|(moment, _, _)| moment)
    }

    /// The records that delete a group without members.
    pub(crate) fn tombstones(&self, name: &str) -> Vec<crate::Record> {
        let targets = self.targets.keys().map(|id| Record::Target(id.to_string(), None));
        let description = self.description.iter().map(|_| Record::Description(None));
        let rest = [Record::TargetEpoch(None), Record::Topology(None), Record::Epoch(None)];
        targets
            .chain(description)
            .chain(rest)
            .map(|record| record.of(name))
            .collect()
    }

    /// Checks what must hold after every change of a loaded group.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let mut index = Index::default();
        for (id, member) in &self.members {
            index.replace(id, [None, Some(member)], self.target_epoch);
            let progress = &member.progress;
            if progress.epoch > self.target_epoch {
                return Err(format!(
                    "{id} is at {}, the targets at {}",
                    progress.epoch, self.target_epoch
                ));
            }
            if (progress.state == MemberState::Unrevoked) == progress.pending.is_empty() {
                return Err(format!(
                    "{id} is {:?} with {:?} to revoke",
                    progress.state, progress.pending
                ));
            }
            if !self.timers.armed(id, Timer::Session) {
                return Err(format!("{id} has no session"));
            }
        }
        if index != self.index {
            return Err(format!(
                "the index is {:?}, but the members result in {index:?}",
                self.index
            ));
        }
        if let Some(id) = self
            .targets
            .keys()
            .chain(self.reports.keys())
            .find(|&id| !self.members.contains_key(id))
        {
            return Err(format!("{id} has a target or a report, but is no member"));
        }
        if self.target_epoch > self.stored.epoch {
            return Err(format!(
                "targets of {} in epoch {}",
                self.target_epoch, self.stored.epoch
            ));
        }
        self.timers.validate()
    }

    fn apply(&mut self, at: At, record: &Record) {
        match record {
            Record::Epoch(value) => {
                self.stored = value.clone().unwrap_or_default();
                if !self.is_empty() && self.needs_targets() {
                    self.unstable_since = self.unstable_since.or(Some(at.wall));
                }
            }
            Record::Topology(value) => self.set_topology(value.clone().unwrap_or_default()),
            // A copy frees the buffer from which the record was read.
            Record::Description(value) => self.description = value.as_deref().map(Bytes::copy_from_slice),
            Record::TargetEpoch(value) => {
                self.target_epoch = value.as_ref().map_or(FIRST_GROUP_EPOCH, |value| value.epoch);
                self.target_timestamp = value.as_ref().map_or(0, |value| value.timestamp);
                let progress = self.members.values().map(|member| &member.progress);
                self.index.settled = progress.filter(|it| it.is_settled(self.target_epoch)).count();
            }
            Record::Target(id, Some(target)) => {
                self.targets.insert(Arc::from(id.as_str()), Arc::new(target.clone()));
            }
            Record::Target(id, None) => {
                self.targets.remove(id.as_str());
            }
            Record::Profile(id, Some(profile)) => self.change_member(id, |member| member.profile = profile.clone()),
            Record::Profile(id, None) => self.remove_member(id),
            Record::Progress(id, Some(value)) => self.change_member(id, |member| member.progress = value.clone()),
            Record::Progress(id, None) if self.members.contains_key(id.as_str()) => {
                self.change_member(id, |member| member.progress = Progress::default());
            }
            Record::Progress(_, None) => {}
        }
        self.moved = at.moment;
    }

    fn set_topology(&mut self, topology: Topology) {
        let readers = topology.subtopologies.iter().flat_map(|part| {
            let id: Arc<str> = Arc::from(part.id.as_str());
            part.inputs().map(move |topic| (topic.to_owned(), id.clone()))
        });
        self.readers = Arc::new(readers.collect());
        (self.topology, self.layout) = (Arc::new(topology), None);
    }

    fn change_member(&mut self, id: &str, change: impl FnOnce(&mut Member)) {
        let (id, former): (Arc<str>, _) = (Arc::from(id), self.members.remove(id));
        let mut member = former.as_deref().cloned().unwrap_or_default();
        change(&mut member);
        self.index
            .replace(&id, [former.as_deref(), Some(&member)], self.target_epoch);
        self.members.insert(id, Arc::new(member));
    }

    fn remove_member(&mut self, id: &str) {
        if let Some((id, former)) = self.members.remove_entry(id) {
            self.index.replace(&id, [Some(&former), None], self.target_epoch);
            Arc::make_mut(&mut self.timers).forget(&id);
            self.reports.remove(&id);
        }
        if self.is_empty() {
            (self.timers, self.layout, self.unstable_since) = (Arc::default(), None, None);
        }
    }
}

impl Index {
    /// Touches only the entries that differ, so that a draft seldom copies the sets.
    fn replace(&mut self, id: &Arc<str>, [before, after]: [Option<&Member>; 2], target_epoch: i32) {
        let lacks = |member: Option<&Member>, task: &Task| member.is_none_or(|it| it.progress.grant(task).is_none());
        if let Some(member) = before {
            for (task, _) in member.progress.held().filter(|(task, _)| lacks(after, task)) {
                Arc::make_mut(&mut self.holders).remove(&(task.clone(), id.clone()));
            }
            self.settled -= usize::from(member.progress.is_settled(target_epoch));
            self.away -= usize::from(member.progress.is_away());
            self.endpoints = self.endpoints.wrapping_sub(endpoints::digest(member));
        }
        if let Some(member) = after {
            for (task, _) in member.progress.held().filter(|(task, _)| lacks(before, task)) {
                Arc::make_mut(&mut self.holders).insert((task.clone(), id.clone()));
            }
            self.settled += usize::from(member.progress.is_settled(target_epoch));
            self.away += usize::from(member.progress.is_away());
            self.endpoints = self.endpoints.wrapping_add(endpoints::digest(member));
        }
        let [former, instance] = [before, after].map(|member| Some((member?.profile.instance.clone()?, id.clone())));
        if former != instance {
            let instances = Arc::make_mut(&mut self.instances);
            if let Some(former) = former {
                instances.remove(&former);
            }
            instances.extend(instance);
        }
    }
}
