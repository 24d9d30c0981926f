//! One partition of `__transaction_state`: all its transactional ids.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_types::{ErrorCode, Moment, ProducerId};
use klamm_wire::EncodeError;

use super::draft::{Draft, Entry, Ground, Progress};
use super::{
    Call, Effect, MarkersAnswered, Record, Reply, Settings, State, Transaction, markers, partitions, queries, size,
};
use crate::batch::BatchKind;
use crate::call::CallId;
use crate::memory::{Growth, Memory};
use crate::record::Unreadable;
use crate::serving::{Coordinator, Decided, Written};
use crate::shard::At;

/// At most this many ids are handled in one tick. The next tick follows at once.
const IDS_PER_TICK_MAX: usize = 64;
/// With fewer spare producer ids than this, the shell should provide some.
const SPARE_IDS_MIN: usize = 2;
/// Exempt from the limits on ids and memory, so that schemas can be registered in a full cluster.
const SCHEMA_REGISTRY_ID: &str = "klamm-schema-registry";

/// What can happen to a shard that is serving.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Call(CallId, Call),
    Tick,
    MarkersAnswered(MarkersAnswered),
    /// Producer ids that nobody else uses, because [`Shard::needs_producer_ids`].
    ProducerIds(Vec<ProducerId>),
}

/// One step of a decision. Only a record is logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Record(Record),
    Progress { id: String, progress: Progress },
    IdsTaken(usize),
    IdsGiven(Vec<ProducerId>),
}

/// See the module.
#[derive(Clone, Debug)]
pub struct Shard {
    settings: Arc<Settings>,
    coordinator_epoch: i32,
    entries: BTreeMap<String, Entry>,
    /// The size of `entries` and their wake-ups.
    bytes: usize,
    memory: Memory,
    ids_max: usize,
    spare_ids: Vec<ProducerId>,
    /// One entry for each id with a deadline.
    wakes: BTreeSet<(Moment, String)>,
    wake_of: BTreeMap<String, Moment>,
}

impl Shard {
    /// `coordinator_epoch` is the leader epoch of the partition.
    pub fn new(settings: Arc<Settings>, coordinator_epoch: i32) -> Shard {
        Shard {
            settings,
            coordinator_epoch,
            entries: BTreeMap::new(),
            bytes: 0,
            memory: Memory::default(),
            ids_max: usize::MAX,
            spare_ids: Vec::new(),
            wakes: BTreeSet::new(),
            wake_of: BTreeMap::new(),
        }
    }

    /// Sets this shard's share of `klamm.max.transactional.ids`. The limit refuses only new ids.
    pub fn set_ids_max(&mut self, ids_max: usize) {
        self.ids_max = ids_max;
    }

    /// Whether the shell should provide producer ids ([`Event::ProducerIds`]). Without any, new transactional ids get
    /// COORDINATOR_LOAD_IN_PROGRESS.
    pub fn needs_producer_ids(&self) -> bool {
        self.spare_ids.len() < SPARE_IDS_MIN
    }

    /// All transactional ids, sorted.
    pub fn transactions(&self) -> impl Iterator<Item = (&str, &Transaction)> {
        let entries = self.entries.iter();
        entries.filter_map(|(id, entry)| Some((id.as_str(), entry.transaction.as_ref()?)))
    }

    pub fn transaction(&self, id: &str) -> Option<&Transaction> {
        self.entries.get(id)?.transaction.as_ref()
    }

    fn call(&self, at: At, id: CallId, call: Call, decided: &mut Decided<Shard>) {
        let reply = match &call {
            Call::List(filter) => queries::list(self, at.wall.0, filter),
            Call::Describe { id } => queries::describe(self, id),
            Call::Verify(call) => partitions::verify(self.transaction(&call.id), call),
            Call::Init(init) if !self.has_room_for(&init.id) => call.refusal(ErrorCode::PolicyViolation),
            Call::Init(_) | Call::AddPartitions(_) | Call::End(_) => {
                let name = call.id().unwrap_or_default().to_owned();
                let Some(growth) = self.refused_growth(&name, &call) else {
                    return self.draft(at, &name, decided, |draft| draft.call(id, call));
                };
                decided.lacks_memory = true;
                call.refusal(growth.error())
            }
        };
        decided.replies.push((id, reply));
    }

    fn has_room_for(&self, id: &str) -> bool {
        self.entries.len() < self.ids_max || self.entries.contains_key(id) || id == SCHEMA_REGISTRY_ID
    }

    /// What the call would add, if the memory budget has no room for that. A transaction can always end.
    fn refused_growth(&self, id: &str, call: &Call) -> Option<Growth> {
        if self.memory.allows(Growth::New) || id == SCHEMA_REGISTRY_ID {
            return None;
        }
        let growth = match (call, self.transaction(id)) {
            (Call::Init(_), None) => Growth::New,
            (Call::AddPartitions(call), Some(transaction)) => {
                let has = |(topic, partition)| partitions::contains(&transaction.partitions, topic, partition);
                if partitions::each(&call.partitions).all(has) {
                    return None;
                }
                let bytes = size::of_partitions(&transaction.partitions) + size::of_partitions(&call.partitions);
                Growth::Running { bytes }
            }
            _ => return None,
        };
        (!self.memory.allows(growth)).then_some(growth)
    }

    /// Lets `decide` change a copy of the id's state, and adds the outcome to `decided`.
    fn draft(&self, at: At, id: &str, decided: &mut Decided<Shard>, decide: impl FnOnce(&mut Draft<'_>)) {
        let taken = decided.changes.iter().map(|change| match change {
            Change::IdsTaken(count) => *count,
            _ => 0,
        });
        let ground = Ground {
            at,
            settings: &self.settings,
            coordinator_epoch: self.coordinator_epoch,
            spare_ids: self.spare_ids.get(taken.sum()..).unwrap_or_default(),
        };
        let mut draft = Draft::new(ground, id, self.entries.get(id));
        decide(&mut draft);
        draft.finish(decided);
    }

    fn due(&self, at: At) -> Vec<String> {
        let due = self.wakes.iter().take_while(|(moment, _)| *moment <= at.moment);
        due.take(IDS_PER_TICK_MAX).map(|(_, id)| id.clone()).collect()
    }

    fn change(&mut self, at: At, id: &str, change: impl FnOnce(&mut Entry)) {
        let entry = self.entries.entry(id.to_owned()).or_default();
        self.bytes -= size::of_id(id, entry);
        change(entry);
        self.bytes += size::of_id(id, entry);
        if *entry == Entry::default() {
            self.entries.remove(id);
        }
        self.rearm(at, id);
    }

    fn rearm(&mut self, at: At, id: &str) {
        if let Some(moment) = self.wake_of.remove(id) {
            self.wakes.remove(&(moment, id.to_owned()));
        }
        let entry = self.entries.get(id);
        if let Some(deadline) = entry.and_then(|entry| markers::deadline(entry, at)) {
            self.wakes.insert((deadline, id.to_owned()));
            self.wake_of.insert(id.to_owned(), deadline);
        }
    }
}

impl Coordinator for Shard {
    type Call = Call;
    type Event = Event;
    type Change = Change;
    type Reply = Reply;
    type Effect = Effect;

    const TICK: Event = Event::Tick;

    fn called(id: CallId, call: Call) -> Event {
        Event::Call(id, call)
    }

    fn decide(&self, at: At, event: Event) -> Decided<Shard> {
        let mut decided = Decided::default();
        match event {
            Event::Call(id, call) => self.call(at, id, call, &mut decided),
            Event::MarkersAnswered(answers) => {
                self.draft(at, &answers.id, &mut decided, |draft| {
                    markers::answered(draft, &answers)
                });
            }
            Event::ProducerIds(ids) => decided.changes.push(Change::IdsGiven(ids)),
            Event::Tick => {
                for id in self.due(at) {
                    self.draft(at, &id, &mut decided, markers::tick);
                }
            }
        }
        decided
    }

    fn apply(&mut self, at: At, changes: &[Change]) {
        for change in changes {
            match change {
                Change::Record(record) => {
                    let settings = self.settings.clone();
                    self.change(at, &record.id, |entry| {
                        entry.due = markers::due(entry, record.value.as_ref(), &settings, at);
                        entry.transaction.clone_from(&record.value);
                    });
                }
                Change::Progress { id, progress } => {
                    self.change(at, id, |entry| entry.progress.clone_from(progress));
                }
                Change::IdsTaken(count) => {
                    self.spare_ids.drain(..*count);
                }
                Change::IdsGiven(ids) => self.spare_ids.extend(ids),
            }
        }
    }

    fn written(change: &Change) -> Result<Option<Written>, EncodeError> {
        let Change::Record(record) = change else {
            return Ok(None);
        };
        Ok(Some(Written {
            kind: BatchKind::Plain,
            record: Some(record.to_bytes()?),
        }))
    }

    fn replay(
        &mut self,
        at: At,
        kind: BatchKind,
        key: Option<&Bytes>,
        value: Option<&Bytes>,
    ) -> Result<(), Unreadable> {
        if kind == BatchKind::Plain {
            let record = Record::from_bytes(key, value)?;
            self.apply(at, &[Change::Record(record)]);
        }
        Ok(())
    }

    /// Without its newest record, an id would be in an older state, and markers would end the wrong transaction.
    fn may_skip(error: &Unreadable) -> bool {
        matches!(error, Unreadable::UnknownType(_))
    }

    /// Prepared transactions go on where the last coordinator may have stopped.
    fn start(&mut self, at: At) {
        let ids: Vec<String> = self.entries.keys().cloned().collect();
        for id in ids {
            self.change(at, &id, |entry| {
                let transaction = entry.transaction.as_ref();
                entry.progress = transaction.map(|found| markers::start(found, at)).unwrap_or_default();
            });
        }
    }

    fn next_deadline(&self) -> Option<Moment> {
        self.wakes.first().map(|(moment, _)| *moment)
    }

    /// The time-out of a transaction counts from its start, as in Kafka, also while the coordinator is suspended.
    fn late_by(&self, _: Moment) -> Duration {
        Duration::ZERO
    }

    fn restart_waits(&mut self, _: At) {}

    fn ticked(&mut self, _: At) {}

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn set_memory(&mut self, memory: Memory) {
        self.memory = memory;
    }

    fn validate(&self) -> Result<(), String> {
        let bytes: usize = self.entries.iter().map(|(id, entry)| size::of_id(id, entry)).sum();
        if bytes != self.bytes {
            return Err(format!("the ids have {bytes} bytes, not {}", self.bytes));
        }
        for (id, entry) in &self.entries {
            let Some(transaction) = &entry.transaction else {
                return Err(format!("{id}: an id without a state is kept"));
            };
            let Progress {
                left, again, parked, ..
            } = &entry.progress;
            let waits = !transaction.state.is_over() && transaction.state != State::Ongoing;
            if !waits && (!left.is_empty() || !parked.is_empty()) {
                return Err(format!("{id}: something waits for markers, but no outcome is decided"));
            }
            let is_left = |(topic, partition)| partitions::contains(left, topic, partition);
            if !partitions::each(again).all(is_left) {
                return Err(format!("{id}: a marker is asked for again that was written"));
            }
            if transaction.state.is_over() != transaction.partitions.is_empty() && !transaction.state.is_prepared() {
                return Err(format!(
                    "{id}: {} with {:?}",
                    transaction.state.name(),
                    transaction.partitions
                ));
            }
        }
        Ok(())
    }
}
