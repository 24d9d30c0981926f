//! Compares two logs entry by entry, without I/O.
//!
//! An entry that only one cluster has is a difference, unless the *source's* cleanup settings allow its removal. The
//! mirror's settings excuse nothing, because a wrongly copied setting is one way to lose records.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;

use klamm_types::{Offset, ProducerId, Timestamp};

use super::entry::{Entry, Role};
use super::keys::Keys;
use super::tally::{Kind, Tally};

/// The removals that a topic's settings allow. The default allows none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cleanup {
    compacts: bool,
    min_compaction_lag_ms: Option<u64>,
    delete_retention_ms: Option<u64>,
    retention_ms: Option<u64>,
    retention_bytes: Option<u64>,
}

impl Cleanup {
    pub fn from_settings<'a>(setting: impl Fn(&str) -> Option<&'a str>) -> Cleanup {
        let has_policy = |name| setting("cleanup.policy").is_some_and(|list| list.contains(name));
        // A negative number means that there is no limit.
        let number = |name| setting(name)?.parse::<u64>().ok();
        Cleanup {
            compacts: has_policy("compact"),
            min_compaction_lag_ms: number("min.compaction.lag.ms").filter(|lag| *lag > 0),
            delete_retention_ms: number("delete.retention.ms"),
            retention_ms: number("retention.ms").filter(|_| has_policy("delete")),
            retention_bytes: number("retention.bytes").filter(|_| has_policy("delete")),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Source,
    Mirror,
}

impl Side {
    pub(super) const BOTH: [Side; 2] = [Side::Source, Side::Mirror];

    /// The kind of difference if this side lacks an entry.
    pub(super) fn absence(self) -> Kind {
        match self {
            Side::Source => Kind::Extra,
            Side::Mirror => Kind::Missing,
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Side::Source => "source",
            Side::Mirror => "mirror",
        })
    }
}

/// The unread part of one cluster's log.
pub(super) struct Unread<'a> {
    /// The next entries, which must not be empty before the end of the compared range.
    pub entries: &'a mut VecDeque<Entry>,
    pub log_start: Offset,
}

pub(super) struct Comparison {
    cleanup: Cleanup,
    /// Promotion has ended all transactions below this offset.
    promoted_at: Option<Offset>,
    tally: Tally,
    keys: Keys,
    /// For each side, the producers with records that still need their marker.
    unmarked: [BTreeSet<ProducerId>; 2],
    /// The source's records below the mirror's log start offset that are too young for `retention.ms`.
    trimmed: Option<Trimmed>,
}

struct Trimmed {
    first: Offset,
    last: Offset,
    count: u64,
}

impl Comparison {
    pub fn new(mut cleanup: Cleanup, promoted_at: Option<Offset>, keys: Keys) -> Comparison {
        if promoted_at.is_none() {
            // Until promotion, the mirror only follows the source's log start offset.
            (cleanup.retention_ms, cleanup.retention_bytes) = (None, None);
        }
        Comparison {
            cleanup,
            promoted_at,
            tally: Tally::default(),
            keys,
            unmarked: Default::default(),
            trimmed: None,
        }
    }

    /// Takes and compares the entries at the lowest unread offset. Returns `None` if there are none below `end`.
    pub fn step(&mut self, now: Timestamp, mut logs: [Unread<'_>; 2], end: Offset) -> Option<()> {
        let next = |log: &Unread<'_>| Some(log.entries.front()?.record.offset);
        let offset = logs.iter().filter_map(next).min().filter(|offset| *offset < end)?;
        let entries = logs
            .each_mut()
            .map(|log| (next(log) == Some(offset)).then(|| log.entries.pop_front())?);
        let [source_start, mirror_start] = logs.map(|log| log.log_start);
        match &entries {
            [Some(source), Some(mirror)] => self.compare(source, mirror),
            [Some(entry), None] if offset < mirror_start => self.below_mirror_start(now, entry),
            [None, Some(entry)] if offset < source_start => self.tally.expired += records(entry),
            [Some(entry), None] => self.absent(now, Side::Mirror, entry),
            [None, Some(entry)] => self.absent(now, Side::Source, entry),
            [None, None] => {}
        }
        for (side, entry) in Side::BOTH.into_iter().zip(&entries) {
            if let Some(entry) = entry {
                self.present(side, entry);
            }
        }
        Some(())
    }

    /// Whether this side's entries after the compared range could explain an absence.
    pub fn needs_tail(&self, side: Side) -> bool {
        let needs_size = side == Side::Mirror && self.trimmed.is_some() && self.cleanup.retention_bytes.is_some();
        needs_size || self.keys.has_unexplained(side)
    }

    pub fn tail(&mut self, side: Side, entry: &Entry) {
        if entry.role.is_visible() {
            self.keys.present_later(side, &entry.record);
        }
    }

    /// Takes the source's latest log start offset, which the mirror follows, and the size of the mirror's log. The
    /// tally does not include the findings of the keys yet.
    pub fn finish(mut self, source_start: Offset, mirror_bytes: u64) -> (Tally, Keys) {
        if let Some(Trimmed { first, last, count }) = self.trimmed {
            if last < source_start || self.cleanup.retention_bytes.is_some_and(|limit| mirror_bytes >= limit) {
                self.tally.expired += count;
            } else {
                let detail = format!("the mirror's log starts after offset {last}, which retention does not explain");
                self.tally.report(count, first, Kind::Missing, detail);
            }
        }
        (self.tally, self.keys)
    }

    fn compare(&mut self, source: &Entry, mirror: &Entry) {
        let offset = source.record.offset;
        if let Some((kind, detail)) = difference(source, mirror) {
            self.tally.report(1, offset, kind, detail);
        } else if mirror.role == Role::Undecided && self.promoted_at.is_some() {
            self.tally.report(
                1,
                offset,
                Kind::Transaction,
                "a transaction is still open after promotion",
            );
        } else {
            self.tally.records += records(source);
        }
    }

    fn present(&mut self, side: Side, entry: &Entry) {
        if !self.cleanup.compacts {
            return;
        }
        let unmarked = &mut self.unmarked[side as usize];
        if matches!(entry.role, Role::Marker(_)) {
            unmarked.remove(&entry.producer.0);
        } else if entry.role != Role::Plain {
            unmarked.insert(entry.producer.0);
        }
        if entry.role.is_visible() {
            self.keys.present(side, &entry.record);
        }
    }

    fn below_mirror_start(&mut self, now: Timestamp, entry: &Entry) {
        if self
            .cleanup
            .retention_ms
            .is_some_and(|limit| has_age(now, entry, limit))
        {
            self.tally.expired += records(entry);
        } else if records(entry) > 0 {
            let offset = entry.record.offset;
            let trimmed = self.trimmed.get_or_insert(Trimmed {
                first: offset,
                last: offset,
                count: 0,
            });
            trimmed.last = offset;
            trimmed.count += 1;
        }
    }

    fn absent(&mut self, now: Timestamp, side: Side, entry: &Entry) {
        let is_older = |limit| has_age(now, entry, limit);
        let cleanable = self.cleanup.compacts && self.cleanup.min_compaction_lag_ms.is_none_or(is_older);
        let record = &entry.record;
        match entry.role {
            Role::Marker(_) if cleanable && !self.unmarked[side as usize].contains(&entry.producer.0) => {}
            Role::Aborted if cleanable => self.tally.compacted += 1,
            // Compaction discards records without a key, which can predate the topic's cleanup policy.
            Role::Plain | Role::Committed if cleanable && record.key.is_none() => self.tally.compacted += 1,
            Role::Plain | Role::Committed if cleanable => {
                self.keys.absent(side, record);
                if record.value.is_none() && self.cleanup.delete_retention_ms.is_some_and(is_older) {
                    self.keys.tombstone_expired(side, record);
                }
            }
            role => {
                let detail = format_args!("the {side} lacks this {}", role.name());
                self.tally.report(1, record.offset, side.absence(), detail);
            }
        }
    }
}

/// The number of records that an entry counts as.
fn records(entry: &Entry) -> u64 {
    u64::from(!matches!(entry.role, Role::Marker(_)))
}

/// A record without a timestamp has no provable age.
fn has_age(now: Timestamp, entry: &Entry, age_ms: u64) -> bool {
    let Timestamp(written) = entry.record.timestamp;
    written >= 0 && written.saturating_add_unsigned(age_ms) <= now.0
}

fn difference(source: &Entry, mirror: &Entry) -> Option<(Kind, String)> {
    let differs = |kind, subject: &str, show: fn(&Entry) -> String| {
        Some((
            kind,
            format!(
                "the {subject} differ: {} at the source, {} in the mirror",
                show(source),
                show(mirror)
            ),
        ))
    };
    let same_role = match (source.role, mirror.role) {
        // The transaction may have ended between the two reads. A marker in the compared range is compared by itself.
        (Role::Undecided, Role::Committed | Role::Aborted) | (Role::Committed | Role::Aborted, Role::Undecided) => true,
        (source, mirror) => source == mirror,
    };
    let (original, copy) = (&source.record, &mirror.record);
    if !same_role {
        differs(Kind::Transaction, "transactions", |entry| entry.role.name().to_owned())
    } else if original.key != copy.key {
        differs(Kind::Key, "keys", |entry| length(entry.record.key.as_deref()))
    } else if original.value != copy.value {
        differs(Kind::Value, "values", |entry| length(entry.record.value.as_deref()))
    } else if original.headers != copy.headers {
        Some((Kind::Headers, "the headers differ".to_owned()))
    } else if (original.timestamp, source.timestamp_type) != (copy.timestamp, mirror.timestamp_type) {
        differs(Kind::Timestamp, "timestamps", |entry| {
            format!("{:?} {}", entry.timestamp_type, entry.record.timestamp.0)
        })
    } else if source.codec != mirror.codec {
        differs(Kind::Codec, "codecs", |entry| {
            format!("{:?}", entry.codec).to_lowercase()
        })
    } else if source.producer != mirror.producer {
        differs(Kind::Producer, "producers", |entry| {
            format!("id {} with epoch {}", entry.producer.0, entry.producer.1)
        })
    } else {
        None
    }
}

fn length(bytes: Option<&[u8]>) -> String {
    bytes.map_or_else(|| "null".to_owned(), |bytes| format!("length {}", bytes.len()))
}
