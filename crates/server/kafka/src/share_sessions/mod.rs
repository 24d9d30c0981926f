//! Share sessions (KIP-932): the partitions that each member of a share group fetches from this broker.
//!
//! Epoch 0 opens a session, each further request raises the epoch by one, and epoch -1 closes the session. A session
//! also ends with the connection that opened it. Sessions are never evicted, because their end releases record locks.
//! This module only decides; the partitions hold the locks.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_types::{ErrorCode, TopicPartition};

use crate::shards::{Shard, Usage};

pub(crate) const OPENING_EPOCH: i32 = 0;
pub(crate) const CLOSING_EPOCH: i32 = -1;
/// The partitions of all sessions together.
pub(crate) const PARTITIONS_MAX: usize = 1_000_000;
/// How many forgotten partitions a session remembers. The locks in further ones last until they expire.
const FORGOTTEN_MAX: usize = 256;

/// One shard of a broker's share sessions.
#[derive(Debug)]
pub(crate) struct Sessions {
    limits: Counts,
    sessions: BTreeMap<Key, Session>,
    by_connection: BTreeMap<ConnectionId, BTreeSet<Key>>,
    partitions: usize,
    ended: Vec<Ended>,
    elsewhere: Usage,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub sessions: usize,
    pub partitions: usize,
}

/// A member has at most one session on a broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Key {
    pub group: Arc<str>,
    pub member: Arc<str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectionId(pub u64);

/// The fields of a ShareFetch request that concern its session.
#[derive(Debug)]
pub(crate) struct Update {
    pub connection: ConnectionId,
    pub epoch: i32,
    pub listed: BTreeSet<TopicPartition>,
    pub forgotten: BTreeSet<TopicPartition>,
}

/// A partition to fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub partition: TopicPartition,
    /// No fetch has succeeded since the partition was added or had an error.
    pub is_new: bool,
}

/// The result of fetching one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Records,
    Empty,
    Failed,
}

/// A session has ended: the caller must release the member's locks in these partitions.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Ended {
    pub key: Key,
    pub partitions: Vec<TopicPartition>,
}

/// Why a request does not continue a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("the member has no share session on this broker; open one with epoch 0")]
    NotFound,
    #[error("the share session expects epoch {expected}")]
    WrongEpoch { expected: i32 },
    #[error("ShareAcknowledge cannot open a share session")]
    OpenedByAcknowledge,
    #[error("this broker has reached its limit of {0} share sessions (group.share.max.share.sessions)")]
    TooManySessions(usize),
    #[error("this broker has reached its limit of {0} partitions in share sessions")]
    TooManyPartitions(usize),
}

#[derive(Debug)]
struct Session {
    connection: ConnectionId,
    next_epoch: i32,
    partitions: BTreeMap<TopicPartition, Entry>,
    /// Partitions that the member no longer fetches, but where it may still hold locks.
    forgotten: BTreeSet<TopicPartition>,
    deliveries: u64,
}

#[derive(Debug, Default)]
struct Entry {
    has_succeeded: bool,
    /// The value of [`Session::deliveries`] after the partition last returned records.
    last_delivery: u64,
}

impl Error {
    pub fn code(self) -> ErrorCode {
        match self {
            Error::NotFound => ErrorCode::ShareSessionNotFound,
            Error::WrongEpoch { .. } | Error::OpenedByAcknowledge => ErrorCode::InvalidShareSessionEpoch,
            Error::TooManySessions(_) | Error::TooManyPartitions(_) => ErrorCode::ShareSessionLimitReached,
        }
    }
}

impl Shard for Sessions {
    fn usage(&self) -> Usage {
        Usage {
            entries: self.sessions.len(),
            partitions: self.partitions,
            ..Usage::default()
        }
    }

    fn set_elsewhere(&mut self, usage: Usage) {
        self.elsewhere = usage;
    }
}

impl Sessions {
    pub fn new(limits: Counts) -> Sessions {
        Sessions {
            limits,
            sessions: BTreeMap::new(),
            by_connection: BTreeMap::new(),
            partitions: 0,
            ended: Vec::new(),
            elsewhere: Usage::default(),
        }
    }

    /// Admits a ShareFetch request. A refused request changes nothing.
    pub fn fetch(&mut self, key: &Key, update: Update) -> Result<(), Error> {
        match update.epoch {
            OPENING_EPOCH => self.open(key, update),
            CLOSING_EPOCH => self.acknowledge(key, CLOSING_EPOCH),
            _ => self.update(key, update),
        }
    }

    /// Admits a ShareAcknowledge request. With the closing epoch, the caller applies the acknowledgements and then
    /// calls [`Sessions::close`].
    pub fn acknowledge(&mut self, key: &Key, epoch: i32) -> Result<(), Error> {
        if epoch == OPENING_EPOCH {
            return Err(Error::OpenedByAcknowledge);
        }
        let session = self.sessions.get_mut(key).ok_or(Error::NotFound)?;
        if epoch != CLOSING_EPOCH {
            session.check_epoch(epoch)?;
            session.advance();
        }
        Ok(())
    }

    /// The number of partitions in a session.
    pub fn size(&self, key: &Key) -> usize {
        self.sessions.get(key).map_or(0, |session| session.partitions.len())
    }

    /// A session's partitions. The ones that returned records most recently come last, so that none is starved.
    pub fn wanted(&self, key: &Key) -> Vec<Wanted> {
        let session = self.sessions.get(key).into_iter();
        let mut entries: Vec<_> = session.flat_map(|session| &session.partitions).collect();
        entries.sort_by_key(|(_, entry)| entry.last_delivery);
        let wanted = entries.into_iter().map(|(&partition, entry)| Wanted {
            partition,
            is_new: !entry.has_succeeded,
        });
        wanted.collect()
    }

    /// Records the results of a fetch. If another connection has ended the session meanwhile, the records must not be
    /// sent, and their locks are released.
    pub fn fetched(&mut self, key: &Key, outcomes: &[(TopicPartition, Outcome)]) -> Result<(), Error> {
        let Some(session) = self.sessions.get_mut(key) else {
            self.ended.push(Ended {
                key: key.clone(),
                partitions: outcomes.iter().map(|(partition, _)| *partition).collect(),
            });
            return Err(Error::NotFound);
        };
        for (partition, outcome) in outcomes {
            let Some(entry) = session.partitions.get_mut(partition) else {
                continue;
            };
            entry.has_succeeded = *outcome != Outcome::Failed;
            if *outcome == Outcome::Records {
                session.deliveries += 1;
                entry.last_delivery = session.deliveries;
            }
        }
        Ok(())
    }

    pub fn close(&mut self, key: &Key) {
        if let Some(session) = self.remove(key) {
            self.ended.push(Ended {
                key: key.clone(),
                partitions: session.into_partitions().collect(),
            });
        }
    }

    /// The sessions that a connection has opened, with the partitions in which they may hold locks.
    pub fn of_connection(&self, connection: ConnectionId) -> Vec<(Key, Vec<TopicPartition>)> {
        let keys = self.by_connection.get(&connection).into_iter().flatten();
        let sessions = keys.filter_map(|key| {
            let session = self.sessions.get(key)?;
            Some((
                key.clone(),
                session.partitions.keys().chain(&session.forgotten).copied().collect(),
            ))
        });
        sessions.collect()
    }

    /// Closes the sessions that a connection has opened.
    pub fn disconnect(&mut self, connection: ConnectionId) {
        for key in self.by_connection.remove(&connection).unwrap_or_default() {
            self.close(&key);
        }
    }

    /// The sessions that have ended since the last call.
    pub fn take_ended(&mut self) -> Vec<Ended> {
        std::mem::take(&mut self.ended)
    }

    fn open(&mut self, key: &Key, update: Update) -> Result<(), Error> {
        let previous = self.sessions.get(key).map(|session| session.connection);
        if previous.is_none() && self.elsewhere.entries + self.sessions.len() >= self.limits.sessions {
            return Err(Error::TooManySessions(self.limits.sessions));
        }
        if self.elsewhere.partitions + self.partitions - self.size(key) + update.listed.len() > self.limits.partitions {
            return Err(Error::TooManyPartitions(self.limits.partitions));
        }
        // A member that reconnects has abandoned its old connection, even if this broker has not noticed that yet.
        if previous != Some(update.connection) {
            self.close(key);
        }
        let inherited = self.remove(key).into_iter().flat_map(Session::into_partitions);
        let forgotten = inherited.filter(|partition| !update.listed.contains(partition));
        let session = Session {
            connection: update.connection,
            next_epoch: 1,
            forgotten: forgotten.take(FORGOTTEN_MAX).collect(),
            partitions: update.listed.iter().map(|&added| (added, Entry::default())).collect(),
            deliveries: 0,
        };
        self.partitions += session.partitions.len();
        self.by_connection
            .entry(update.connection)
            .or_default()
            .insert(key.clone());
        self.sessions.insert(key.clone(), session);
        Ok(())
    }

    fn update(&mut self, key: &Key, mut update: Update) -> Result<(), Error> {
        let session = self.sessions.get_mut(key).ok_or(Error::NotFound)?;
        session.check_epoch(update.epoch)?;
        let is_present = |partition: &TopicPartition| session.partitions.contains_key(partition);
        update
            .listed
            .retain(|partition| !is_present(partition) && !update.forgotten.contains(partition));
        update.forgotten.retain(is_present);
        let partitions = self.partitions + update.listed.len() - update.forgotten.len();
        if partitions > self.partitions && self.elsewhere.partitions + partitions > self.limits.partitions {
            return Err(Error::TooManyPartitions(self.limits.partitions));
        }
        self.partitions = partitions;
        session.advance();
        for partition in update.listed {
            session.forgotten.remove(&partition);
            session.partitions.insert(partition, Entry::default());
        }
        for partition in update.forgotten {
            session.partitions.remove(&partition);
            if session.forgotten.len() == FORGOTTEN_MAX {
                session.forgotten.pop_first();
            }
            session.forgotten.insert(partition);
        }
        Ok(())
    }

    fn remove(&mut self, key: &Key) -> Option<Session> {
        let session = self.sessions.remove(key)?;
        self.partitions -= session.partitions.len();
        if let Some(keys) = self.by_connection.get_mut(&session.connection) {
            keys.remove(key);
        }
        Some(session)
    }
}

impl Session {
    fn check_epoch(&self, epoch: i32) -> Result<(), Error> {
        let expected = self.next_epoch;
        if epoch == expected {
            Ok(())
        } else {
            Err(Error::WrongEpoch { expected })
        }
    }

    fn advance(&mut self) {
        self.next_epoch = self.next_epoch.checked_add(1).unwrap_or(1);
    }

    /// The partitions in which the member may hold locks.
    fn into_partitions(self) -> impl Iterator<Item = TopicPartition> {
        self.partitions.into_keys().chain(self.forgotten)
    }
}
