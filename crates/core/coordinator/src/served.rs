//! Groups as a kind of shard that [`crate::Serving`] runs.

use std::time::Duration;

use bytes::Bytes;
use klamm_types::Moment;
use klamm_wire::EncodeError;

use crate::batch::BatchKind;
use crate::call::{Call, CallId};
use crate::group::Change;
use crate::history;
use crate::memory::Memory;
use crate::record::{Unreadable, from_batch_record};
use crate::reply::Reply;
use crate::serving::{Coordinator, Decided, Written};
use crate::shard::{At, Event, Shard};

impl Coordinator for Shard {
    type Call = Call;
    type Event = Event;
    type Change = Change;
    type Reply = Reply;
    type Effect = history::Entry;

    const TICK: Event = Event::Tick;

    fn called(id: CallId, call: Call) -> Event {
        Event::Call(id, call)
    }

    fn decide(&self, at: At, event: Event) -> Decided<Shard> {
        let decision = Shard::decide(self, at, event);
        Decided {
            changes: decision.changes,
            replies: decision.replies,
            effects: decision.history,
            lacks_memory: decision.lacks_memory,
        }
    }

    fn apply(&mut self, at: At, changes: &[Change]) {
        Shard::apply(self, at, changes);
    }

    fn written(change: &Change) -> Result<Option<Written>, EncodeError> {
        let (kind, record) = match change {
            Change::Record(record) => (BatchKind::Plain, record),
            Change::InTransaction { producer, record } => (BatchKind::Transactional(*producer), record),
            Change::EndTransaction(marker) => {
                let kind = BatchKind::Marker(*marker);
                return Ok(Some(Written { kind, record: None }));
            }
            Change::Transient { .. } => return Ok(None),
        };
        let record = Some(record.to_bytes()?);
        Ok(Some(Written { kind, record }))
    }

    fn replay(
        &mut self,
        at: At,
        kind: BatchKind,
        key: Option<&Bytes>,
        value: Option<&Bytes>,
    ) -> Result<(), Unreadable> {
        if let BatchKind::Marker(marker) = kind {
            Shard::apply(self, at, &[Change::EndTransaction(marker)]);
        } else if let Some(record) = from_batch_record(key, value)? {
            match kind {
                BatchKind::Transactional(producer) => self.replay_in_transaction(at, producer, record),
                _ => Shard::replay(self, at, record),
            }
        }
        Ok(())
    }

    fn start(&mut self, at: At) {
        Shard::start(self, at);
    }

    fn next_deadline(&self) -> Option<Moment> {
        Shard::next_deadline(self)
    }

    fn late_by(&self, now: Moment) -> Duration {
        Shard::late_by(self, now)
    }

    fn restart_waits(&mut self, at: At) {
        Shard::restart_waits(self, at);
    }

    fn ticked(&mut self, at: At) {
        Shard::ticked(self, at);
    }

    fn bytes(&self) -> usize {
        Shard::bytes(self)
    }

    fn set_memory(&mut self, memory: Memory) {
        Shard::set_memory(self, memory);
    }

    fn validate(&self) -> Result<(), String> {
        Shard::validate(self)
    }
}
