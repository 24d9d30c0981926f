//! Builds a decision about one transactional id, on a copy of its state.

use klamm_types::{ErrorCode, Moment, ProducerId};

use super::call::Parked;
use super::shard::Change;
use super::{Call, Effect, Partitions, Record, Reply, Settings, Transaction, end, init, partitions};
use crate::batch::Producer;
use crate::call::CallId;
use crate::serving::Decided;
use crate::shard::At;

/// A transactional id in a shard: what the log says of it, and what is lost with the coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// `None`: the id is unknown or has expired.
    pub transaction: Option<Transaction>,
    /// When the transaction takes too long, or the id has been idle for too long. Set with the record that this counts
    /// from, so a wall clock that jumps later changes nothing.
    pub due: Option<Moment>,
    pub progress: Progress,
}

/// The state of a transaction that is not in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The newest connection that has added partitions to the transaction.
    pub connection: Option<u64>,
    /// Partitions without a marker.
    pub left: Partitions,
    /// Those of them whose marker must be asked for again, and when.
    pub again: Partitions,
    pub again_at: Option<Moment>,
    pub parked: Vec<Parked>,
}

/// Why a call gets no reply of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Code(ErrorCode),
    /// The transaction before it must end first.
    Wait,
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Refusal {
        Refusal::Code(code)
    }
}

/// What all decisions of an event are based on.
#[derive(Clone, Copy)]
pub struct Ground<'a> {
    pub at: At,
    pub settings: &'a Settings,
    pub coordinator_epoch: i32,
    /// Producer ids that nobody has used.
    pub spare_ids: &'a [ProducerId],
}

/// See the module.
pub struct Draft<'a> {
    pub ground: Ground<'a>,
    pub id: &'a str,
    pub entry: Entry,
    origin: Option<&'a Entry>,
    ids_taken: usize,
    /// Until when the call may wait that is being decided again.
    resumed_until: Option<Moment>,
    replies: Vec<(CallId, Reply)>,
    effects: Vec<Effect>,
}

impl<'a> Draft<'a> {
    pub fn new(ground: Ground<'a>, id: &'a str, origin: Option<&'a Entry>) -> Draft<'a> {
        Draft {
            ground,
            id,
            entry: origin.cloned().unwrap_or_default(),
            origin,
            ids_taken: 0,
            resumed_until: None,
            replies: Vec::new(),
            effects: Vec::new(),
        }
    }

    /// Decides a call that may have to wait.
    pub fn call(&mut self, id: CallId, call: Call) {
        let decided = match &call {
            Call::Init(call) => init::init(self, call),
            Call::AddPartitions(call) => partitions::add(self, call),
            Call::End(call) => end::end(self, call),
            Call::Verify(_) | Call::List(_) | Call::Describe { .. } => return,
        };
        match decided {
            Ok(reply) => self.reply(id, reply),
            Err(Refusal::Code(code)) => self.reply(id, call.refusal(code)),
            Err(Refusal::Wait) => self.park(id, call),
        }
    }

    /// A producer whose epochs were used up knows its next id before its last transaction has ended.
    ///
    /// # Errors
    /// It has to wait.
    pub fn wait_for_end_before(&self, producer: Producer) -> Result<(), Refusal> {
        let transaction = self.entry.transaction.as_ref();
        if transaction.is_some_and(|transaction| transaction.is_followed_by(producer)) {
            Err(Refusal::Wait)
        } else {
            Ok(())
        }
    }

    /// The transaction before them is complete: decides the parked calls again, in order.
    pub fn resume(&mut self) {
        for parked in std::mem::take(&mut self.entry.progress.parked) {
            self.resumed_until = Some(parked.until);
            self.call(parked.call, parked.what);
        }
        self.resumed_until = None;
    }

    fn park(&mut self, id: CallId, call: Call) {
        let parked = &mut self.entry.progress.parked;
        if parked.len() >= self.ground.settings.parked_max {
            let reply = call.refusal(ErrorCode::ConcurrentTransactions);
            return self.reply(id, reply);
        }
        parked.push(Parked {
            call: id,
            what: call,
            until: self
                .resumed_until
                .unwrap_or(self.ground.at.moment + self.ground.settings.wait_max),
        });
    }

    /// A producer id that was never used.
    ///
    /// # Errors
    /// There is none at the moment; the client asks again.
    pub fn new_producer_id(&mut self) -> Result<ProducerId, ErrorCode> {
        let id = self.ground.spare_ids.get(self.ids_taken);
        self.ids_taken += usize::from(id.is_some());
        id.copied().ok_or(ErrorCode::CoordinatorLoadInProgress)
    }

    pub fn reply(&mut self, call: CallId, reply: Reply) {
        self.replies.push((call, reply));
    }

    pub fn effect(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    /// Adds what has changed to `decided`. Each record holds the whole state, so the last one is enough.
    pub fn finish(self, decided: &mut Decided<super::Shard>) {
        let before = self.origin.cloned().unwrap_or_default();
        if self.entry.transaction != before.transaction {
            decided.changes.push(Change::Record(Record {
                id: self.id.to_owned(),
                value: self.entry.transaction,
            }));
        }
        if self.entry.progress != before.progress {
            decided.changes.push(Change::Progress {
                id: self.id.to_owned(),
                progress: self.entry.progress,
            });
        }
        if self.ids_taken > 0 {
            decided.changes.push(Change::IdsTaken(self.ids_taken));
        }
        decided.replies.extend(self.replies);
        decided.effects.extend(self.effects);
    }
}
