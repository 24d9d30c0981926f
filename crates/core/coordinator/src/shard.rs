//! One partition of `__consumer_offsets`: all its groups and offsets.
//!
//! ```text
//!  new ── replay* ── start ──► serving: decide ─ apply ─ decide ─ apply …
//! ```
//!
//! A call goes to the handler for the group's present kind. The choice is made here, the rest in the handler.

mod apply;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{LeaderEpoch, Moment, Timestamp};

use crate::batch::Producer;
use crate::call::{Call, CallId};
use crate::draft::{Decision, Draft, Ground};
use crate::group::{Change, Group};
use crate::memory::groups::Part;
use crate::memory::{self, Memory};
use crate::offsets::Offsets;
use crate::record::Record;
use crate::reply::Reply;
use crate::resets::{self, Resets};
use crate::settings::Settings;
use crate::topics::Topics;
use crate::{classic, consumer, offsets, share, streams};

/// At most this many groups are handled in one tick. The next tick follows at once and handles more.
const GROUPS_PER_TICK_MAX: usize = 64;
/// This many records fit into one decision even with the longest group id.
const SHARE_TOMBSTONES_PER_TICK_MAX: usize = 128;

/// When an event happens, and random bits for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct At {
    pub moment: Moment,
    pub wall: Timestamp,
    /// No majority confirms the wall clock, so no stored time may make anything expire.
    pub pauses_expiry: bool,
    /// New for every event; member ids are built from it.
    pub draw: u128,
}

/// What can happen to a shard that is serving.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Call(CallId, Call),
    /// The deadline of [`Shard::next_deadline`] has passed.
    Tick,
    /// [`Shard::set_topics`] was called.
    TopicsChanged,
}

/// See the module.
#[derive(Clone, Debug)]
pub struct Shard {
    settings: Arc<Settings>,
    topics: Arc<Topics>,
    /// Never holds `None`: a group that does not exist has no entry. The values are options because drafts borrow them.
    groups: BTreeMap<String, Option<Group>>,
    offsets: Offsets,
    resets: Resets,
    /// Includes the groups that only have offsets.
    group_count: usize,
    /// The size of `groups`.
    group_bytes: usize,
    memory: Memory,
    /// At most one entry per group, never later than its next deadline. An entry that is too early costs one needless
    /// look.
    wakes: BTreeSet<(Moment, String)>,
    wake_of: BTreeMap<String, Moment>,
    next_expiry: Option<Moment>,
    idle_writers: offsets::Bookmark,
    /// There are still offsets of deleted topics: a tick is due at once.
    has_deleted_topics: bool,
    /// The same for the delivery state of share groups.
    has_deleted_share_topics: bool,
    /// Some offsets are stored under a name that their topic no longer has.
    has_misplaced_offsets: bool,
    highest_share_state_epoch: i32,
    topics_age: TopicsAge,
}

/// Whether the topics that a shard knows are at least as new as its leadership. If they may be older, a topic that is
/// missing from them may have been created since, and may have committed offsets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TopicsAge {
    #[default]
    Current,
    MayBeOlder,
}

impl TopicsAge {
    /// `shown` is the leader epoch of the shard's partition in the metadata image, `serves_in` the one that the shard
    /// serves in. A broker may become leader before its image shows it.
    pub fn of(shown: Option<LeaderEpoch>, serves_in: LeaderEpoch) -> TopicsAge {
        match shown {
            Some(shown) if shown >= serves_in => TopicsAge::Current,
            _ => TopicsAge::MayBeOlder,
        }
    }
}

impl Shard {
    pub fn new(settings: Arc<Settings>, topics: Arc<Topics>) -> Shard {
        Shard {
            settings,
            topics,
            groups: BTreeMap::new(),
            offsets: Offsets::default(),
            resets: Resets::default(),
            group_count: 0,
            group_bytes: 0,
            memory: Memory::default(),
            wakes: BTreeSet::new(),
            wake_of: BTreeMap::new(),
            next_expiry: None,
            idle_writers: None,
            has_deleted_topics: false,
            has_deleted_share_topics: false,
            has_misplaced_offsets: false,
            highest_share_state_epoch: 0,
            topics_age: TopicsAge::Current,
        }
    }

    /// Applies one record of the log while loading. Records must come in log order.
    pub fn replay(&mut self, at: At, record: Record) {
        self.apply_one(at, &Change::Record(record));
    }

    /// Applies what a batch of the log says, like [`Shard::replay`]. Only offsets can belong to a transaction.
    pub fn replay_in_transaction(&mut self, at: At, producer: Producer, record: Record) {
        let change = match record {
            Record::Offset { value: Some(_), .. } => Change::InTransaction { producer, record },
            record => Change::Record(record),
        };
        self.apply_one(at, &change);
    }

    /// Ends loading: sessions and the expiry of offsets start now.
    pub fn start(&mut self, at: At) {
        self.change_all(|group, settings| group.start(at, settings));
        self.next_expiry = Some(at.moment + self.settings.offsets_retention_check);
        self.look_for_deleted_topics();
        self.look_for_deleted_share_topics();
    }

    /// Restarts all waits in full. Called when a deadline was noticed late: the coordinator was suspended, and no
    /// member could have reached it.
    pub fn restart_waits(&mut self, at: At) {
        self.change_all(|group, settings| group.restart_waits(at, settings));
    }

    /// Changes each group, given its settings.
    fn change_all(&mut self, change: impl Fn(&mut Group, &Settings)) {
        let names: Vec<String> = self.groups.keys().cloned().collect();
        for name in names {
            if let Some(Some(group)) = self.groups.get_mut(&name) {
                change(group, self.settings.of(&name));
            }
            self.rearm(&name);
        }
    }

    /// How long ago the earliest deadline of a group passed.
    pub fn late_by(&self, now: Moment) -> Duration {
        self.wakes.first().map_or(Duration::ZERO, |(due, _)| now.since(*due))
    }

    /// Replaces the topics; [`Event::TopicsChanged`] must follow.
    pub fn set_topics(&mut self, topics: Arc<Topics>, age: TopicsAge) {
        (self.topics, self.topics_age) = (topics, age);
        self.look_for_deleted_topics();
        self.look_for_deleted_share_topics();
    }

    fn look_for_deleted_topics(&mut self) {
        let is_known = self.topics_age == TopicsAge::Current;
        self.has_misplaced_offsets = self.offsets.has_misplaced(&self.topics);
        self.has_deleted_topics =
            is_known && self.has_misplaced_offsets && self.offsets.has_deleted_topics(&self.topics);
    }

    fn look_for_deleted_share_topics(&mut self) {
        let is_known = self.topics_age == TopicsAge::Current;
        let found = is_known && share::of_deleted_topics(self).next().is_some();
        self.has_deleted_share_topics = found;
    }

    /// Replaces the settings, from the next decision on.
    pub fn set_settings(&mut self, settings: Arc<Settings>) {
        self.settings = settings;
    }

    /// Tells the shard how full the node's budget is, from the next decision on.
    pub fn set_memory(&mut self, memory: Memory) {
        self.memory = memory;
    }

    pub(crate) fn memory(&self) -> Memory {
        self.memory
    }

    /// The estimated memory of all groups, offsets and resets.
    pub fn bytes(&self) -> usize {
        self.group_bytes + self.offsets.bytes() + self.resets.bytes()
    }

    /// Decides what the event leads to. Changes nothing.
    pub fn decide(&self, at: At, event: Event) -> Decision {
        match event {
            Event::Call(id, Call::ListGroups(filter)) => offsets::list_groups(self, id, &filter),
            Event::Call(id, Call::EndTransaction(marker, generation)) => {
                offsets::end_transaction(&self.offsets, id, (marker, generation))
            }
            Event::Call(id, call) => self.call(at, id, &call),
            Event::Tick => self.tick(at),
            Event::TopicsChanged => self.topics_changed(at),
        }
    }

    /// Applies the changes of a decision.
    pub fn apply(&mut self, at: At, changes: &[Change]) {
        for change in changes {
            self.apply_one(at, change);
        }
    }

    /// When [`Event::Tick`] is due; never later than the earliest deadline.
    pub fn next_deadline(&self) -> Option<Moment> {
        if self.has_deleted_topics || self.has_deleted_share_topics || self.resets.has_orphans() {
            return Some(Moment::default());
        }
        let group = self.wakes.first().map(|(moment, _)| *moment);
        match (group, self.next_expiry) {
            (Some(group), Some(expiry)) => Some(group.min(expiry)),
            (one, other) => one.or(other),
        }
    }

    /// To be called after a tick was decided and applied: sets the next wake-up of the groups that were due.
    pub fn ticked(&mut self, at: At) {
        let due: Vec<String> = self.due(at).map(str::to_owned).collect();
        for name in due {
            self.rearm(&name);
        }
        if self.next_expiry.is_some_and(|expiry| expiry <= at.moment) && !self.has_expired_offsets(at) {
            self.next_expiry = Some(at.moment + self.settings.offsets_retention_check);
            self.offsets.forget_idle_writers(at.moment, &mut self.idle_writers);
        }
        self.look_for_deleted_topics();
        if self.has_deleted_share_topics {
            self.look_for_deleted_share_topics();
        }
    }

    /// The groups with members or a generation, by name; without groups that only have offsets.
    pub fn groups(&self) -> impl Iterator<Item = (&str, &Group)> {
        self.groups
            .iter()
            .filter_map(|(name, group)| Some((name.as_str(), group.as_ref()?)))
    }

    pub fn group(&self, name: &str) -> Option<&Group> {
        self.groups.get(name)?.as_ref()
    }

    pub fn topics(&self) -> &Topics {
        &self.topics
    }

    pub fn offsets(&self) -> &Offsets {
        &self.offsets
    }

    pub(crate) fn resets(&self) -> &Resets {
        &self.resets
    }

    pub(crate) fn highest_share_state_epoch(&self) -> i32 {
        self.highest_share_state_epoch
    }

    /// Checks what must hold after every change.
    pub fn validate(&self) -> Result<(), String> {
        self.offsets.validate()?;
        let with_offsets = self.offsets.groups().chain(self.offsets.staged().groups());
        let names: BTreeSet<&str> = with_offsets.chain(self.groups().map(|(name, _)| name)).collect();
        if names.len() != self.group_count {
            return Err(format!(
                "{} groups are counted, but {} exist",
                self.group_count,
                names.len()
            ));
        }
        let whole = |(name, group)| memory::groups::bytes(name, Some(group), Part::Whole);
        let bytes: usize = self.groups().map(whole).sum();
        if bytes != self.group_bytes {
            return Err(format!("the groups have {bytes} bytes, not {}", self.group_bytes));
        }
        for (name, group) in &self.groups {
            let group = group
                .as_ref()
                .ok_or_else(|| format!("{name}: a group that does not exist has an entry"))?;
            group.validate().map_err(|broken| format!("{name}: {broken}"))?;
            if let Some(deadline) = group.next_deadline()
                && self.wake_of.get(name).is_none_or(|wake| *wake > deadline)
            {
                return Err(format!("{name}: there is no wake-up for its deadline {deadline:?}"));
            }
        }
        Ok(())
    }

    fn ground(&self, at: At) -> Ground<'_> {
        Ground {
            at,
            settings: &self.settings,
            topics: &self.topics,
        }
    }

    /// What a decision about this group is based on.
    fn ground_of(&self, at: At, group: &str) -> Ground<'_> {
        Ground {
            settings: self.settings.of(group),
            ..self.ground(at)
        }
    }

    fn call(&self, at: At, id: CallId, call: &Call) -> Decision {
        let name = call.group().unwrap_or_default().to_owned();
        let group = self.groups.get(&name).unwrap_or(&None);
        let mut draft = Draft::new(self.ground_of(at, &name), &name, group);
        draft.memory = self.memory;
        draft.new_beside = (!self.has_group(&name)).then_some(self.group_count);
        draft.awaits_rename = self.has_misplaced_offsets && self.offsets.awaits_rename(&name, &self.topics);
        match call {
            Call::Join(call) => classic::join(&mut draft, id, call),
            Call::Sync(call) => classic::sync(&mut draft, id, call),
            Call::Heartbeat(call) => classic::heartbeat(&mut draft, id, call),
            Call::Leave(call) => classic::leave(&mut draft, id, call),
            Call::ConsumerHeartbeat(call) => consumer::heartbeat(&mut draft, id, call, None),
            Call::ConsumerHeartbeatOf(reader, call) => consumer::heartbeat(&mut draft, id, call, Some(reader)),
            Call::CommitOffsets(call) => offsets::commit(&mut draft, &self.offsets, id, call),
            Call::CommitInTransaction(call) => offsets::commit_in_transaction(&mut draft, &self.offsets, id, call),
            Call::LastMarker(producer) => {
                let marker = self.offsets.staged().last_marker(*producer);
                draft.reply(id, Reply::LastMarker(marker));
            }
            Call::FetchOffsets(call) => offsets::fetch(&mut draft, &self.offsets, id, call),
            Call::DeleteOffsets(call) => offsets::delete(&mut draft, &self.offsets, id, call),
            Call::DescribeGroup { .. } => offsets::describe_group(&mut draft, &self.offsets, id),
            Call::DescribeConsumerGroup { .. } => consumer::describe(&mut draft, id),
            Call::DeleteGroup { .. } => offsets::delete_group(&mut draft, &self.offsets, id),
            Call::Share { request, .. } => share::call(&mut draft, self, id, request),
            Call::ShareStore(call) => {
                let result = share::store(&mut draft, call);
                draft.reply(id, Reply::ShareStore(result));
            }
            Call::StreamsHeartbeat { heartbeat, .. } => streams::heartbeat(&mut draft, id, heartbeat),
            Call::StoreStreamsDescription { description, .. } => streams::store(&mut draft, id, description),
            Call::DescribeStreamsGroup { .. } => streams::describe(&mut draft, id),
            Call::Undoable(call) => return resets::remember(self, at, call, self.call(at, id, &call.call)),
            Call::UndoReset { request, .. } => resets::undo(&mut draft, self, id, *request),
            Call::ListGroups(_) | Call::EndTransaction(..) => {}
        }
        memory::groups::check_growth(&mut draft, id, call);
        draft.finish()
    }

    fn tick(&self, at: At) -> Decision {
        let mut decision = Decision::default();
        for name in self.due(at) {
            let group = self.groups.get(name).unwrap_or(&None);
            let mut draft = Draft::new(self.ground_of(at, name), name, group);
            match group {
                Some(Group::Classic(_)) => classic::tick(&mut draft),
                Some(Group::Consumer(_)) => consumer::tick(&mut draft),
                Some(Group::Share(group)) => share::tick(&mut draft, group),
                Some(Group::Streams(group)) => streams::tick(&mut draft, group),
                None => {}
            }
            decision.append(draft.finish());
        }
        if self.next_expiry.is_some_and(|expiry| expiry <= at.moment) {
            decision.append(offsets::expire(self, self.ground(at)));
        }
        if self.has_deleted_topics {
            decision.append(self.offsets.follow_topics(&self.topics));
        }
        if self.has_deleted_share_topics {
            let tombstones = share::of_deleted_topics(self).take(SHARE_TOMBSTONES_PER_TICK_MAX);
            decision.changes.extend(tombstones.map(Change::Record));
        }
        decision.changes.extend(self.resets.forget_orphans());
        decision
    }

    fn topics_changed(&self, at: At) -> Decision {
        // Offsets of deleted topics are handled by the ticks that are due since `set_topics`.
        let mut decision = Decision::default();
        for (name, group) in &self.groups {
            let mut draft = Draft::new(self.ground_of(at, name), name, group);
            match group {
                Some(Group::Consumer(_)) => consumer::topics_changed(&mut draft),
                Some(Group::Share(group)) => share::topics_changed(&mut draft, group),
                Some(Group::Streams(group)) => streams::surroundings_changed(&mut draft, group),
                Some(Group::Classic(_)) | None => continue,
            }
            decision.append(draft.finish());
        }
        decision
    }

    /// Whether a tick left expired offsets behind. They are then due at once.
    fn has_expired_offsets(&self, at: At) -> bool {
        let left = offsets::expire(self, self.ground(at)).changes;
        left.iter()
            .any(|change| matches!(change, Change::Record(Record::Offset { .. })))
    }

    fn due(&self, at: At) -> impl Iterator<Item = &str> {
        self.wakes
            .iter()
            .take_while(move |(moment, _)| *moment <= at.moment)
            .take(GROUPS_PER_TICK_MAX)
            .map(|(_, name)| name.as_str())
    }

    pub(crate) fn has_group(&self, name: &str) -> bool {
        self.groups.contains_key(name) || self.offsets.has_group(name)
    }
}
