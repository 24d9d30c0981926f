//! Fetch sessions (KIP-227): what a consumer asks for is kept here between its requests, so that a request lists only
//! what has changed, and a response only partitions with news.
//!
//! Everything here is a decision over values: time and random numbers are arguments, and the caller holds the lock. The
//! rules are Kafka's; only the limit on memory is our own. A session belongs to this broker, not to a connection.
//!
//! ```text
//!   request: id, epoch          [`Sessions::open`]                        after reading
//!   any, 0     a full request   lists its partitions; ends session `id`   [`Sessions::create`]
//!   any, -1    no session       lists its partitions; ends session `id`   everything is told
//!   id, n      incremental      all partitions of session `id`            [`Sessions::select`]
//! ```

mod partitions;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_types::{ErrorCode, Moment};

pub(crate) use partitions::{Asked, Found, Told, TopicRef};

use partitions::Partitions;

use crate::shards::{Shard, Usage};

/// The epoch of a request that begins a session.
const FIRST_EPOCH: i32 = 0;
/// The epoch of a request without a session, or that ends one.
const FINAL_EPOCH: i32 = -1;
/// A session that is not used for longer may be evicted by any other. One that was used after reaching this age may be
/// evicted by a larger one.
const PROTECTED: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    pub sessions_max: usize,
    /// Memory for the partitions of all sessions.
    pub memory_bytes_max: usize,
}

/// The part of a request that concerns sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Opening {
    pub session_id: i32,
    pub epoch: i32,
    /// Whether this version names topics by id. A session keeps to one way.
    pub by_id: bool,
    /// What the request lists, each partition once.
    pub listed: Vec<Asked>,
    pub forgotten: Vec<(TopicRef, i32)>,
}

/// How the response to a request is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Context {
    /// It tells everything, and there is no session.
    Sessionless,
    /// It tells everything, and a session may begin.
    Full { by_id: bool },
    /// It tells what is new. `next_epoch` is the epoch of the client's next request.
    Incremental { session_id: i32, next_epoch: i32 },
}

#[derive(Debug)]
struct Session {
    by_id: bool,
    /// The epoch that the next request must have.
    epoch: i32,
    created: Moment,
    used: Moment,
    partitions: Partitions,
    /// The size under which the session stands in `Sessions::by_size`.
    evictable_as: Option<usize>,
}

/// One shard of this broker's sessions. A session evicts only others of its shard.
#[derive(Debug)]
pub(crate) struct Sessions {
    limits: Limits,
    sessions: BTreeMap<i32, Session>,
    by_use: BTreeSet<(Moment, i32)>,
    /// The sessions that a larger one may evict, by their number of partitions.
    by_size: BTreeSet<(usize, i32)>,
    partitions: usize,
    memory_bytes: usize,
    evicted: usize,
    elsewhere: Usage,
}

impl Shard for Sessions {
    fn usage(&self) -> Usage {
        Usage {
            entries: self.sessions.len(),
            partitions: self.partitions,
            bytes: self.memory_bytes,
            evicted: self.evicted,
        }
    }

    fn set_elsewhere(&mut self, usage: Usage) {
        self.elsewhere = usage;
    }
}

impl Sessions {
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            sessions: BTreeMap::new(),
            by_use: BTreeSet::new(),
            by_size: BTreeSet::new(),
            partitions: 0,
            memory_bytes: 0,
            evicted: 0,
            elsewhere: Usage::default(),
        }
    }

    /// Returns the partitions to read, in the order in which they take their share of the response's bytes.
    pub fn open(&mut self, now: Moment, request: Opening) -> Result<(Context, Vec<Asked>), ErrorCode> {
        let Opening { session_id, by_id, .. } = request;
        if matches!(request.epoch, FIRST_EPOCH | FINAL_EPOCH) {
            self.remove(session_id);
            let context = if request.epoch == FINAL_EPOCH {
                Context::Sessionless
            } else {
                Context::Full { by_id }
            };
            return Ok((context, request.listed));
        }
        let expected = self
            .sessions
            .get(&session_id)
            .ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if expected.epoch != request.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if expected.by_id != by_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        let Some(mut session) = self.remove(session_id) else {
            return Err(ErrorCode::FetchSessionIdNotFound);
        };
        session.partitions.update(&request.listed, &request.forgotten);
        if session.partitions.is_empty() {
            return Ok((Context::Sessionless, request.listed));
        }
        if self.elsewhere.bytes + self.memory_bytes + session.partitions.memory_bytes() > self.limits.memory_bytes_max {
            // The client begins anew with a full request, and gets no session if there is no room for it.
            self.evicted += 1;
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        session.epoch = following(session.epoch);
        session.used = now;
        let (asked, next_epoch) = (session.partitions.asked(), session.epoch);
        self.insert(session_id, session);
        Ok((Context::Incremental { session_id, next_epoch }, asked))
    }

    /// Begins a session with what a full request asked for and was told. Returns its id, or 0 if there is no room: the
    /// client then lists all partitions again. `draw` is a random number, so that an id of an earlier process is not
    /// taken for one of this.
    pub fn create(&mut self, now: Moment, draw: u32, by_id: bool, asked: &[Asked], found: &[Found]) -> i32 {
        let partitions = Partitions::new(asked, found);
        let memory_bytes = partitions.memory_bytes();
        if self.limits.sessions_max == 0 || memory_bytes > self.limits.memory_bytes_max {
            return 0;
        }
        while self.elsewhere.entries + self.sessions.len() >= self.limits.sessions_max
            || self.elsewhere.bytes + self.memory_bytes + memory_bytes > self.limits.memory_bytes_max
        {
            if !self.evict(now, partitions.len()) {
                return 0;
            }
        }
        let session = Session {
            by_id,
            epoch: following(FIRST_EPOCH),
            created: now,
            used: now,
            partitions,
            evictable_as: None,
        };
        let id = self.free_id(draw);
        self.insert(id, session);
        id
    }

    /// Tells which partitions belong into the response to an incremental request. `found` has the order that
    /// [`Sessions::open`] returned. Fails if the session was used again in the meantime, or is gone.
    pub fn select(&mut self, session_id: i32, next_epoch: i32, found: &[Found]) -> Result<Vec<bool>, ErrorCode> {
        match self.sessions.get_mut(&session_id) {
            Some(session) if session.epoch == next_epoch => Ok(session.partitions.select(found)),
            Some(_) => Err(ErrorCode::InvalidFetchSessionEpoch),
            None => Err(ErrorCode::FetchSessionIdNotFound),
        }
    }

    /// Makes room for a session of `size` partitions, if there is one that may be evicted for it.
    fn evict(&mut self, now: Moment, size: usize) -> bool {
        let unused = self.by_use.first().filter(|(used, _)| now.since(*used) > PROTECTED);
        let smaller = self.by_size.first().filter(|(partitions, _)| *partitions < size);
        let Some(id) = unused.map(|(_, id)| *id).or(smaller.map(|(_, id)| *id)) else {
            return false;
        };
        self.evicted += 1;
        self.remove(id).is_some()
    }

    fn insert(&mut self, id: i32, mut session: Session) {
        let partitions = &session.partitions;
        self.partitions += partitions.len();
        self.memory_bytes += partitions.memory_bytes();
        self.by_use.insert((session.used, id));
        session.evictable_as = (session.used.since(session.created) > PROTECTED).then_some(partitions.len());
        self.by_size.extend(session.evictable_as.map(|size| (size, id)));
        self.sessions.insert(id, session);
    }

    fn remove(&mut self, id: i32) -> Option<Session> {
        let session = self.sessions.remove(&id)?;
        self.partitions -= session.partitions.len();
        self.memory_bytes -= session.partitions.memory_bytes();
        self.by_use.remove(&(session.used, id));
        if let Some(size) = session.evictable_as {
            self.by_size.remove(&(size, id));
        }
        Some(session)
    }

    fn free_id(&self, draw: u32) -> i32 {
        let mut id = drawn_id(draw);
        while id == 0 || self.sessions.contains_key(&id) {
            id = following(id);
        }
        id
    }
}

/// The id that a new session gets, unless that id is taken.
pub(crate) fn drawn_id(draw: u32) -> i32 {
    (draw >> 1).cast_signed()
}

/// Neighbouring ids share a shard, because a session whose drawn id is taken gets a following one.
pub(crate) fn shard_key(id: i32) -> i32 {
    id >> 16
}

/// The number after this one; 1 after the largest.
fn following(number: i32) -> i32 {
    number.checked_add(1).unwrap_or(1)
}

#[cfg(test)]
mod tests;
