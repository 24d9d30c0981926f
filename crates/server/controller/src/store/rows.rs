//! Reads the store's rows from its database, and checks the whole store when it is opened. Writes nothing. Blocking: it
//! must never run on a thread of the runtime.

use std::io;
use std::ops::Range;

use klamm_proto::quorum::v1 as wire;
use prost::Message;

use super::codec::{self, CodecError};
use super::database::{Batch, Database, Pair};
use super::log_store::{COMMITTED, PURGED, Recovered, VOTE};
use crate::raft::{Entry, LogId, Vote, convert};

/// The most entries removed in one batch: sled's readers wait while a batch is applied.
pub const REMOVE_ENTRIES_MAX: u64 = if cfg!(test) { 2 } else { 256 };

/// Why a store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    #[error("reading the store's rows")]
    Read(#[source] io::Error),
    #[error("reading the store's {what}")]
    Row {
        what: String,
        #[source]
        source: CodecError,
    },
    #[error("the store has entry {found} where entry {due} was expected")]
    Hole { due: u64, found: u64 },
    #[error("the store has a log but no vote")]
    NoVote,
}

impl From<io::Error> for ScanError {
    fn from(source: io::Error) -> Self {
        ScanError::Read(source)
    }
}

pub fn seal_log_id(id: &LogId) -> Vec<u8> {
    codec::seal(&convert::log_id_to_wire(id).encode_to_vec())
}

/// Removes the rows of the entries in `range`, and applies `batch` in the same atomic step.
pub fn remove(db: &Database, range: Range<u64>, mut batch: Batch) -> io::Result<()> {
    if !range.is_empty() {
        for row in db.range(codec::log_key(range.start, 0)..codec::log_key(range.end, 0)) {
            batch.remove(row?.0);
        }
    }
    db.apply(batch)
}

/// Reads entries in `range`, at most `bytes_max` bytes but at least one entry. Returns them with their size. A missing
/// entry is an error.
pub fn read(db: &Database, range: Range<u64>, bytes_max: usize) -> Result<(Vec<Entry>, usize), ScanError> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    let mut due = range.start;
    let rows = db.range(codec::log_key(range.start, 0)..codec::log_key(range.end, 0));
    for sealed in Joined::new(rows) {
        let (index, sealed) = sealed?;
        if index != due {
            return Err(ScanError::Hole { due, found: index });
        }
        if !entries.is_empty() && bytes + sealed.len() > bytes_max {
            return Ok((entries, bytes));
        }
        bytes += sealed.len();
        entries.push(entry(index, sealed)?);
        due += 1;
    }
    if due != range.end {
        return Err(ScanError::Hole { due, found: range.end });
    }
    Ok((entries, bytes))
}

/// Reads and checks everything once: pointers, every row, every checksum, and that there is no gap.
pub fn scan(db: &Database) -> Result<Recovered, ScanError> {
    let mut recovered = Recovered {
        vote: vote(db)?,
        committed: state(db, COMMITTED, log_id)?,
        purged: state(db, PURGED, log_id)?,
        last: None,
        first_index: 0,
    };
    recovered.last = recovered.purged;
    let mut first = None;
    let mut due = recovered.purged.map_or(0, |id| id.index + 1);
    for sealed in Joined::new(db.range(codec::log_keys())) {
        let (index, sealed) = sealed?;
        let entry = entry(index, sealed)?;
        if recovered.purged.is_some_and(|purged| index <= purged.index) {
            // The sweeper has not removed this entry yet.
            continue;
        }
        if index != due {
            return Err(ScanError::Hole { due, found: index });
        }
        first.get_or_insert(index);
        recovered.last = Some(entry.log_id);
        due = index + 1;
    }
    // A leader needs a vote before it can append. Only the very first membership entry, at index 0, is written without
    // one.
    if recovered.vote.is_none() && recovered.last.is_some_and(|last| last.index > 0) {
        return Err(ScanError::NoVote);
    }
    recovered.first_index = first.unwrap_or(due);
    Ok(recovered)
}

pub fn vote(db: &Database) -> Result<Option<Vote>, ScanError> {
    state(db, VOTE, |bytes| {
        convert::vote_from_wire(wire::Vote::decode(bytes).ok()).ok()
    })
}

fn log_id(bytes: &[u8]) -> Option<LogId> {
    wire::LogId::decode(bytes).ok().map(|id| convert::log_id_from_wire(&id))
}

/// The pointer `name`, if it was ever set.
pub fn state<T>(db: &Database, name: &str, decode: impl Fn(&[u8]) -> Option<T>) -> Result<Option<T>, ScanError> {
    let Some(sealed) = db.get(&codec::state_key(name))? else {
        return Ok(None);
    };
    let row = |source| ScanError::Row {
        what: format!("pointer {name:?}"),
        source,
    };
    let body = codec::unseal(&sealed).map_err(row)?;
    decode(body).map(Some).ok_or(row(CodecError::Content))
}

fn entry(index: u64, sealed: Vec<u8>) -> Result<Entry, ScanError> {
    let row = |source| ScanError::Row {
        what: format!("entry {index}"),
        source,
    };
    let entry = codec::entry_from_rows(sealed).map_err(row)?;
    let found = entry.log_id.index;
    if found != index {
        return Err(ScanError::Hole { due: index, found });
    }
    Ok(entry)
}

/// Joins the rows of each entry; yields (index, joined bytes).
struct Joined<I> {
    rows: I,
    open: Option<(u64, u32, Vec<u8>)>,
}

impl<I: Iterator<Item = io::Result<Pair>>> Joined<I> {
    fn new(rows: I) -> Self {
        Joined { rows, open: None }
    }
}

impl<I: Iterator<Item = io::Result<Pair>>> Iterator for Joined<I> {
    type Item = Result<(u64, Vec<u8>), ScanError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let Some(row) = self.rows.next() else {
                return self.open.take().map(|(index, _, bytes)| Ok((index, bytes)));
            };
            let (key, value) = match row {
                Ok(row) => row,
                Err(error) => return Some(Err(error.into())),
            };
            let bad = |source| ScanError::Row {
                what: "log".into(),
                source,
            };
            let (index, part) = match codec::parse_log_key(&key) {
                Ok(parsed) => parsed,
                Err(source) => return Some(Err(bad(source))),
            };
            match &mut self.open {
                Some((open, parts, bytes)) if *open == index => {
                    if part != *parts || bytes.len() > codec::ENTRY_BYTES_MAX {
                        return Some(Err(bad(CodecError::Key)));
                    }
                    *parts += 1;
                    bytes.extend_from_slice(&value);
                }
                open => {
                    if part != 0 {
                        return Some(Err(bad(CodecError::Key)));
                    }
                    if let Some((index, _, bytes)) = open.replace((index, 1, value)) {
                        return Some(Ok((index, bytes)));
                    }
                }
            }
        }
    }
}
