//! Decides which records are processed, tried again or given up, and which records are done. Pure: the time
//! comes with each call, and what has to be done is returned as [`Action`]s.
//!
//! # Life of a record
//! | stage | entered by | left by |
//! |---|---|---|
//! | waiting | it was read | it is the first of its partition: processing |
//! | processing | its turn, or the end of a pause | success: done; failure: pausing; last failure: burying |
//! | pausing | a failure | time: processing |
//! | burying | the last failure, or the end of a hold | dead letter acknowledged: done; not: held |
//! | held | a dead letter that could not be written | time: burying |
//!
//! Each partition has one record in processing, pausing, burying or held, so its order is kept. Its offset may be
//! committed once the record is done.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::{Bytes, BytesMut};
use klamm_record::record_size;
use klamm_types::{Moment, Offset};

use super::headers::DeadLetter;
use super::retry::{Failure, RetryConfig};
use crate::consumer::{ConsumerRecord, TopicPartition};

/// A partition with this many waiting records is paused.
const WAITING_MAX: usize = 1000;
/// Or with as many bytes.
const WAITING_BYTES_MAX: usize = 1024 * 1024;

/// What the caller has to do. The outcome comes back with the ticket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Call the program's function.
    Process(Ticket, ConsumerRecord),
    /// Write the dead letter.
    Bury(Ticket, ConsumerRecord, DeadLetter),
}

/// Names an action. Outcomes of partitions that were taken away in the meantime are ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Ticket {
    pub partition: TopicPartition,
    id: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Stage {
    Processing,
    Pausing { until: Moment },
    Burying { letter: DeadLetter },
    Held { letter: DeadLetter, until: Moment },
}

#[derive(Clone, Debug)]
struct Current {
    record: ConsumerRecord,
    /// The last action for it.
    id: u64,
    stage: Stage,
    /// Failures of the program's function; in `Burying` and `Held`, of writing the dead letter.
    failures: u32,
}

#[derive(Debug, Default)]
struct Partition {
    waiting: VecDeque<ConsumerRecord>,
    waiting_bytes: usize,
    current: Option<Current>,
    paused: bool,
    /// Nothing is begun any more, because the partition goes to another member.
    leaving: bool,
}

pub(super) struct Core {
    config: RetryConfig,
    /// The group, for the headers of dead letters.
    reader: String,
    partitions: BTreeMap<TopicPartition, Partition>,
    /// How many of them have a current record.
    busy: usize,
    /// When a pause or a hold ends. Entries of records that are gone stay until their time.
    timers: BTreeSet<(Moment, TopicPartition)>,
    last_id: u64,
    pauses: Vec<(TopicPartition, bool)>,
    /// The limit for the waiting records of all partitions, in bytes.
    memory: usize,
    rewinds: Vec<(TopicPartition, Offset)>,
    done: Vec<ConsumerRecord>,
    /// Nothing is begun any more, not even for new partitions.
    is_stopping: bool,
}

impl Core {
    pub fn new(config: RetryConfig, reader: String, memory: usize) -> Core {
        Core {
            config,
            reader,
            partitions: BTreeMap::new(),
            busy: 0,
            timers: BTreeSet::new(),
            last_id: 0,
            pauses: Vec::new(),
            memory,
            rewinds: Vec::new(),
            done: Vec::new(),
            is_stopping: false,
        }
    }

    /// Takes partitions that the group assigned.
    pub fn assign(&mut self, partitions: &[TopicPartition]) {
        for key in partitions {
            self.release([key]);
            self.partitions.insert(key.clone(), Partition::default());
            // The consumer remembers pauses of partitions that come back.
            self.pauses.push((key.clone(), false));
        }
    }

    /// Forgets partitions. The caller MUST cancel their actions, because the partitions may come back.
    pub fn release<'k>(&mut self, partitions: impl IntoIterator<Item = &'k TopicPartition>) {
        for key in partitions {
            if self.partitions.remove(key).is_some_and(|gone| gone.current.is_some()) {
                self.busy -= 1;
            }
        }
    }

    /// Begins nothing new for these partitions, neither records nor tries.
    pub fn leave<'k>(&mut self, partitions: impl IntoIterator<Item = &'k TopicPartition>) {
        for key in partitions {
            if let Some(partition) = self.partitions.get_mut(key) {
                partition.leaving = true;
            }
        }
    }

    pub fn leave_all(&mut self) {
        self.is_stopping = true;
    }

    /// Whether any action is under way for these partitions.
    pub fn is_acting<'k>(&self, partitions: impl IntoIterator<Item = &'k TopicPartition>) -> bool {
        let mut found = partitions.into_iter().filter_map(|key| self.partitions.get(key));
        found.any(Partition::is_acting)
    }

    pub fn is_acting_anywhere(&self) -> bool {
        self.partitions.values().any(Partition::is_acting)
    }

    pub fn partitions(&self) -> Vec<TopicPartition> {
        self.partitions.keys().cloned().collect()
    }

    /// Whether all records that were read are done.
    pub fn is_idle(&self) -> bool {
        self.busy == 0
    }

    /// Takes records that were read.
    pub fn take_in(&mut self, records: Vec<ConsumerRecord>) -> Vec<Action> {
        let mut touched = BTreeSet::new();
        for record in records {
            let key = record.topic_partition();
            let partition = self.partitions.entry(key.clone()).or_default();
            partition.waiting_bytes += size(&record);
            partition.waiting.push_back(detached(record));
            touched.insert(key);
        }
        let actions = touched.iter().filter_map(|key| self.begin_next(key)).collect();
        for key in touched {
            self.adjust_pause(&key);
        }
        self.trim();
        actions
    }

    /// If the waiting records exceed the memory, each partition keeps only its share and reads the rest again later. A
    /// partition that is held up therefore cannot take the memory of the others.
    fn trim(&mut self) {
        if self
            .partitions
            .values()
            .map(|partition| partition.waiting_bytes)
            .sum::<usize>()
            <= self.memory
        {
            return;
        }
        let share = self.memory / self.partitions.len();
        for (key, partition) in &mut self.partitions {
            let mut rewind = None;
            // The last waiting record stays, because it resumes the partition when its turn comes.
            while partition.waiting_bytes > share && partition.waiting.len() > 1 {
                let Some(record) = partition.waiting.pop_back() else {
                    break;
                };
                partition.waiting_bytes -= size(&record);
                rewind = Some(record.offset);
            }
            if let Some(offset) = rewind {
                self.rewinds.push((key.clone(), offset));
                if !std::mem::replace(&mut partition.paused, true) {
                    self.pauses.push((key.clone(), true));
                }
            }
        }
    }

    /// The offsets that the consumer MUST seek to before it polls again.
    pub fn take_rewinds(&mut self) -> Vec<(TopicPartition, Offset)> {
        std::mem::take(&mut self.rewinds)
    }

    /// The partitions to pause (true) or to resume (false), in this order.
    pub fn take_pauses(&mut self) -> Vec<(TopicPartition, bool)> {
        std::mem::take(&mut self.pauses)
    }

    /// When to call `wake`.
    pub fn wake_at(&self) -> Option<Moment> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Goes on with the records whose pause is over.
    pub fn wake(&mut self, now: Moment) -> Vec<Action> {
        let mut actions = Vec::new();
        while let Some((at, key)) = self.timers.pop_first() {
            if at > now {
                self.timers.insert((at, key));
                break;
            }
            actions.extend(self.go_on(at, &key));
        }
        actions
    }

    fn go_on(&mut self, at: Moment, key: &TopicPartition) -> Option<Action> {
        let partition = self
            .partitions
            .get_mut(key)
            .filter(|partition| !partition.leaving && !self.is_stopping)?;
        let current = partition.current.as_mut()?;
        let letter = match &current.stage {
            Stage::Pausing { until } if *until == at => None,
            Stage::Held { letter, until } if *until == at => Some(letter.clone()),
            _ => return None,
        };
        self.last_id += 1;
        current.id = self.last_id;
        let ticket = Ticket {
            partition: key.clone(),
            id: self.last_id,
        };
        let record = current.record.clone();
        Some(match letter {
            None => {
                current.stage = Stage::Processing;
                Action::Process(ticket, record)
            }
            Some(letter) => {
                current.stage = Stage::Burying { letter: letter.clone() };
                Action::Bury(ticket, record, letter)
            }
        })
    }

    /// The program's function has returned.
    pub fn processed(&mut self, now: Moment, ticket: &Ticket, outcome: Result<(), Failure>) -> Option<Action> {
        let current = self.current(ticket)?;
        let Err(failure) = outcome else {
            return self.finish(&ticket.partition);
        };
        current.failures += 1;
        let failures = current.failures;
        if !failure.permanent && failures < self.config.tries_max {
            let until = self.config.next_try(now, failures);
            tracing::info!(partition = %ticket.partition, failures, error = failure.message(), "a record will be retried");
            self.timers.insert((until, ticket.partition.clone()));
            self.current(ticket)?.stage = Stage::Pausing { until };
            return None;
        }
        let reader = self.reader.clone();
        let current = self.current(ticket)?;
        let letter = DeadLetter {
            tries: Some(failures),
            reader: Some(reader),
            ..DeadLetter::new(&current.record, failure.error, failure.message())
        };
        current.failures = 0;
        current.stage = Stage::Burying { letter: letter.clone() };
        Some(Action::Bury(ticket.clone(), current.record.clone(), letter))
    }

    /// The dead letter was acknowledged, or was not.
    pub fn buried(&mut self, now: Moment, ticket: &Ticket, acknowledged: bool) -> Option<Action> {
        let current = self.current(ticket)?;
        if acknowledged {
            return self.finish(&ticket.partition);
        }
        current.failures += 1;
        let failures = current.failures;
        let until = self.config.next_try(now, failures);
        let current = self.current(ticket)?;
        if let Stage::Burying { letter } = &current.stage {
            let letter = letter.clone();
            current.stage = Stage::Held { letter, until };
            self.timers.insert((until, ticket.partition.clone()));
        }
        None
    }

    fn current(&mut self, ticket: &Ticket) -> Option<&mut Current> {
        let current = self.partitions.get_mut(&ticket.partition)?.current.as_mut()?;
        (current.id == ticket.id).then_some(current)
    }

    /// The current record is done. Begins the next one.
    fn finish(&mut self, key: &TopicPartition) -> Option<Action> {
        let partition = self.partitions.get_mut(key)?;
        self.done.push(partition.current.take()?.record);
        self.busy -= 1;
        let next = self.begin_next(key);
        self.adjust_pause(key);
        next
    }

    fn begin_next(&mut self, key: &TopicPartition) -> Option<Action> {
        let partition = self.partitions.get_mut(key)?;
        if self.is_stopping || partition.leaving || partition.current.is_some() {
            return None;
        }
        let record = partition.waiting.pop_front()?;
        partition.waiting_bytes -= size(&record);
        self.last_id += 1;
        self.busy += 1;
        partition.current = Some(Current {
            record: record.clone(),
            id: self.last_id,
            stage: Stage::Processing,
            failures: 0,
        });
        let ticket = Ticket {
            partition: key.clone(),
            id: self.last_id,
        };
        Some(Action::Process(ticket, record))
    }

    /// Pauses a partition that has too much waiting, and resumes it once nothing waits. A pause costs another fetch of
    /// what was read ahead, so there are no short ones.
    fn adjust_pause(&mut self, key: &TopicPartition) {
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };
        let full = partition.waiting.len() >= WAITING_MAX || partition.waiting_bytes >= WAITING_BYTES_MAX;
        let wished = full || (partition.paused && !partition.waiting.is_empty());
        if wished != partition.paused {
            partition.paused = wished;
            self.pauses.push((key.clone(), wished));
        }
    }

    /// The records that were processed or dead-lettered since the last call.
    pub fn take_done(&mut self) -> impl Iterator<Item = ConsumerRecord> {
        self.done.drain(..)
    }
}

impl Action {
    pub fn ticket(&self) -> &Ticket {
        match self {
            Action::Process(ticket, _) | Action::Bury(ticket, ..) => ticket,
        }
    }
}

impl Partition {
    fn is_acting(&self) -> bool {
        let stage = self.current.as_ref().map(|current| &current.stage);
        matches!(stage, Some(Stage::Processing | Stage::Burying { .. }))
    }
}

fn size(record: &ConsumerRecord) -> usize {
    size_of::<ConsumerRecord>() + record_size(record.key.as_deref(), record.value.as_deref(), &record.headers)
}

/// A copy that does not keep the record's whole fetch response in memory.
fn detached(mut record: ConsumerRecord) -> ConsumerRecord {
    let mut block = BytesMut::with_capacity(record_size(
        record.key.as_deref(),
        record.value.as_deref(),
        &record.headers,
    ));
    let copy = |field: &mut Bytes| {
        block.extend_from_slice(field);
        *field = block.split().freeze();
    };
    let headers = record
        .headers
        .iter_mut()
        .flat_map(|header| std::iter::once(&mut header.key).chain(&mut header.value));
    record
        .key
        .iter_mut()
        .chain(&mut record.value)
        .chain(headers)
        .for_each(copy);
    record
}

#[cfg(test)]
#[path = "core_test.rs"]
mod tests;
