//! The anomalies, named and defined as in Jepsen's workload for Kafka, and the findings of a run.
//!
//! A write or an acknowledgement with an unknown outcome may or may not take effect, and a queue may give up on a
//! record after five deliveries. A refused acknowledgement is no anomaly, because a client cannot tell a stolen lock
//! from a lost one. A record is unseen 60 s after the last send, or 90 s for a group; a queue has skipped a record that
//! is unfinished after 90 s without a delivery.

use std::collections::BTreeMap;
use std::fmt;

use klamm_invariants::Invariant;
use serde::{Serialize, Serializer};

/// The kinds of anomalies, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    LostWrite,
    #[serde(rename = "G1a")]
    G1a,
    #[serde(rename = "G0")]
    G0,
    #[serde(rename = "G1c")]
    G1c,
    PrecommittedRead,
    InconsistentOffsets,
    Duplicate,
    NonmonotonicSend,
    NonmonotonicPoll,
    PollSkip,
    Unseen,
    TornTransaction,
    WrongTotal,
    Unprocessed,
    Unfounded,
    QueueRedelivery,
    QueueSkip,
    TwoHolders,
    KeyDisorder,
    EarlyRetry,
}

impl Kind {
    pub const ALL: [Kind; 20] = [
        Kind::LostWrite,
        Kind::G1a,
        Kind::G0,
        Kind::G1c,
        Kind::PrecommittedRead,
        Kind::InconsistentOffsets,
        Kind::Duplicate,
        Kind::NonmonotonicSend,
        Kind::NonmonotonicPoll,
        Kind::PollSkip,
        Kind::Unseen,
        Kind::TornTransaction,
        Kind::WrongTotal,
        Kind::Unprocessed,
        Kind::Unfounded,
        Kind::QueueRedelivery,
        Kind::QueueSkip,
        Kind::TwoHolders,
        Kind::KeyDisorder,
        Kind::EarlyRetry,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Kind::LostWrite => "lost-write",
            Kind::G1a => "G1a",
            Kind::G0 => "G0",
            Kind::G1c => "G1c",
            Kind::PrecommittedRead => "precommitted-read",
            Kind::InconsistentOffsets => "inconsistent-offsets",
            Kind::Duplicate => "duplicate",
            Kind::NonmonotonicSend => "nonmonotonic-send",
            Kind::NonmonotonicPoll => "nonmonotonic-poll",
            Kind::PollSkip => "poll-skip",
            Kind::Unseen => "unseen",
            Kind::TornTransaction => "torn-transaction",
            Kind::WrongTotal => "wrong-total",
            Kind::Unprocessed => "unprocessed",
            Kind::Unfounded => "unfounded",
            Kind::QueueRedelivery => "queue-redelivery",
            Kind::QueueSkip => "queue-skip",
            Kind::TwoHolders => "two-holders",
            Kind::KeyDisorder => "key-disorder",
            Kind::EarlyRetry => "early-retry",
        }
    }

    /// A short explanation of the kind.
    pub fn meaning(self) -> &'static str {
        match self {
            Kind::LostWrite => "an acknowledged record was skipped by all readers",
            Kind::G1a => "a refused or aborted record was read",
            Kind::G0 => "a transaction's record precedes that of a transaction that had already committed",
            Kind::G1c => "transactions read each other's records in a cycle",
            Kind::PrecommittedRead => "a record was read while its transaction was still open",
            Kind::InconsistentOffsets => "an offset has two values, or a value is not at its acknowledged offset",
            Kind::Duplicate => "a value appears at two offsets",
            Kind::NonmonotonicSend => "a producer's later value appears before an earlier one",
            Kind::NonmonotonicPoll => "a reader moved backwards, or a group moved back past its committed offset",
            Kind::PollSkip => "a reader or a group skipped an existing offset",
            Kind::Unseen => "an acknowledged record was still unread at the deadline",
            Kind::TornTransaction => "a transaction is visible in only some of its partitions",
            Kind::WrongTotal => "a transfer between accounts changed their total",
            Kind::Unprocessed => "the workers skipped or never processed a committed record",
            Kind::Unfounded => "a worker's result does not match any committed record",
            Kind::QueueRedelivery => "a record was redelivered after its acknowledgement was confirmed",
            Kind::QueueSkip => "a record was never delivered, or an unfinished record was never redelivered",
            Kind::TwoHolders => "a broker delivered a record that a member of the share group still held",
            Kind::KeyDisorder => "a record was delivered before an earlier record of its key was finished",
            Kind::EarlyRetry => "a failed record was redelivered before its backoff had passed",
        }
    }
}

impl Kind {
    /// The guarantee of Klamm that it violates, as numbered in the simulation.
    pub fn promise(self) -> Invariant {
        match self {
            Kind::LostWrite => Invariant::NoAcknowledgedLoss,
            Kind::G1a => Invariant::ReadConsistency,
            Kind::InconsistentOffsets => Invariant::LogMatching,
            Kind::Duplicate => Invariant::NoDuplicate,
            Kind::NonmonotonicSend | Kind::G0 => Invariant::Order,
            Kind::G1c | Kind::PrecommittedRead => Invariant::StableOffset,
            Kind::NonmonotonicPoll => Invariant::HighWatermarkMonotonic,
            Kind::PollSkip => Invariant::OffsetsNeverSkipped,
            Kind::Unseen => Invariant::Progress,
            Kind::TornTransaction | Kind::WrongTotal => Invariant::TransactionWhole,
            Kind::Unprocessed => Invariant::OffsetsWithTransaction,
            Kind::Unfounded => Invariant::ReadConsistency,
            Kind::QueueRedelivery => Invariant::ConfirmedNeverReturns,
            Kind::QueueSkip => Invariant::NoneSkipped,
            Kind::TwoHolders => Invariant::SingleHolder,
            Kind::KeyDisorder => Invariant::KeyOrder,
            Kind::EarlyRetry => Invariant::BackoffKept,
        }
    }
}

/// The reader of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Reader {
    /// Reads a whole partition on its own.
    Partition(u32),
    /// A member of the consumer group.
    Member(u32),
}

impl fmt::Display for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reader::Partition(number) => write!(f, "reader {number}"),
            Reader::Member(number) => write!(f, "member {number}"),
        }
    }
}

impl Serialize for Reader {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Who should have read a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Audience {
    Anyone,
    Group,
}

/// One anomaly that was found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "anomaly", rename_all = "kebab-case")]
pub enum Anomaly {
    LostWrite {
        partition: i32,
        value: String,
        offset: i64,
    },
    #[serde(rename = "G1a")]
    G1a {
        partition: i32,
        value: String,
        offset: i64,
    },
    /// `earlier` had committed before `later` began.
    #[serde(rename = "G0")]
    G0 {
        partition: i32,
        earlier: String,
        later: String,
    },
    #[serde(rename = "G1c")]
    G1c {
        partition: i32,
        transactions: Vec<String>,
    },
    PrecommittedRead {
        partition: i32,
        value: String,
        offset: i64,
    },
    InconsistentOffsets {
        partition: i32,
        offset: i64,
        expected: String,
        found: String,
    },
    /// The first offset is `None` if it was too long ago to be kept.
    Duplicate {
        partition: i32,
        value: String,
        offsets: (Option<i64>, i64),
    },
    NonmonotonicSend {
        partition: i32,
        earlier: String,
        later: String,
    },
    NonmonotonicPoll {
        partition: i32,
        reader: Reader,
        from: i64,
        to: i64,
    },
    PollSkip {
        partition: i32,
        reader: Reader,
        offset: i64,
    },
    Unseen {
        partition: i32,
        value: String,
        offset: i64,
        by: Audience,
    },
    /// `partition` is the first one where an entry is missing.
    TornTransaction {
        partition: i32,
        transaction: String,
        seen: Vec<i32>,
        missing: Vec<i32>,
    },
    /// With this value the accounts hold so much more than before.
    WrongTotal {
        partition: i32,
        value: String,
        difference: i64,
    },
    Unprocessed {
        partition: i32,
        value: String,
        offset: i64,
    },
    Unfounded {
        partition: i32,
        value: String,
        offset: i64,
    },
    QueueRedelivery {
        partition: i32,
        offset: i64,
    },
    QueueSkip {
        partition: i32,
        offset: i64,
    },
    TwoHolders {
        partition: i32,
        offset: i64,
        broker: i32,
    },
    /// Both offsets have the same key.
    KeyDisorder {
        partition: i32,
        earlier: i64,
        later: i64,
    },
    EarlyRetry {
        partition: i32,
        offset: i64,
        early_ms: u64,
    },
}

impl Anomaly {
    pub fn kind(&self) -> Kind {
        match self {
            Anomaly::LostWrite { .. } => Kind::LostWrite,
            Anomaly::G1a { .. } => Kind::G1a,
            Anomaly::G0 { .. } => Kind::G0,
            Anomaly::G1c { .. } => Kind::G1c,
            Anomaly::PrecommittedRead { .. } => Kind::PrecommittedRead,
            Anomaly::InconsistentOffsets { .. } => Kind::InconsistentOffsets,
            Anomaly::Duplicate { .. } => Kind::Duplicate,
            Anomaly::NonmonotonicSend { .. } => Kind::NonmonotonicSend,
            Anomaly::NonmonotonicPoll { .. } => Kind::NonmonotonicPoll,
            Anomaly::PollSkip { .. } => Kind::PollSkip,
            Anomaly::Unseen { .. } => Kind::Unseen,
            Anomaly::TornTransaction { .. } => Kind::TornTransaction,
            Anomaly::WrongTotal { .. } => Kind::WrongTotal,
            Anomaly::Unprocessed { .. } => Kind::Unprocessed,
            Anomaly::Unfounded { .. } => Kind::Unfounded,
            Anomaly::QueueRedelivery { .. } => Kind::QueueRedelivery,
            Anomaly::QueueSkip { .. } => Kind::QueueSkip,
            Anomaly::TwoHolders { .. } => Kind::TwoHolders,
            Anomaly::KeyDisorder { .. } => Kind::KeyDisorder,
            Anomaly::EarlyRetry { .. } => Kind::EarlyRetry,
        }
    }

    pub fn partition(&self) -> i32 {
        match self {
            Anomaly::LostWrite { partition, .. }
            | Anomaly::G1a { partition, .. }
            | Anomaly::G0 { partition, .. }
            | Anomaly::G1c { partition, .. }
            | Anomaly::PrecommittedRead { partition, .. }
            | Anomaly::InconsistentOffsets { partition, .. }
            | Anomaly::Duplicate { partition, .. }
            | Anomaly::NonmonotonicSend { partition, .. }
            | Anomaly::NonmonotonicPoll { partition, .. }
            | Anomaly::PollSkip { partition, .. }
            | Anomaly::Unseen { partition, .. }
            | Anomaly::TornTransaction { partition, .. }
            | Anomaly::WrongTotal { partition, .. }
            | Anomaly::Unprocessed { partition, .. }
            | Anomaly::Unfounded { partition, .. }
            | Anomaly::QueueRedelivery { partition, .. }
            | Anomaly::QueueSkip { partition, .. }
            | Anomaly::TwoHolders { partition, .. }
            | Anomaly::KeyDisorder { partition, .. }
            | Anomaly::EarlyRetry { partition, .. } => *partition,
        }
    }
}

/// What happened, without the partition.
impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Anomaly::LostWrite { value, offset, .. } => write!(f, "{value} acknowledged at {offset}, never read"),
            Anomaly::G1a { value, offset, .. } => write!(f, "{value} was refused, but read at {offset}"),
            Anomaly::G0 { earlier, later, .. } => write!(f, "transaction {later} precedes the older {earlier}"),
            Anomaly::G1c { transactions, .. } => write!(f, "transactions {} read each other", transactions.join(", ")),
            Anomaly::PrecommittedRead { value, offset, .. } => write!(f, "{value} read at {offset} before its commit"),
            Anomaly::InconsistentOffsets {
                offset,
                expected,
                found,
                ..
            } => write!(f, "offset {offset}: expected {expected}, found {found}"),
            Anomaly::Duplicate { value, offsets, .. } => match offsets {
                (Some(first), again) => write!(f, "{value} at {first} and at {again}"),
                (None, again) => write!(f, "{value} again at {again}"),
            },
            Anomaly::NonmonotonicSend { earlier, later, .. } => write!(f, "{later} comes before {earlier}"),
            Anomaly::NonmonotonicPoll { reader, from, to, .. } => write!(f, "{reader} went from {from} to {to}"),
            Anomaly::PollSkip { reader, offset, .. } => write!(f, "{reader} skipped {offset}"),
            Anomaly::Unseen { value, offset, by, .. } => match by {
                Audience::Anyone => write!(f, "{value} acknowledged at {offset}, not read"),
                Audience::Group => write!(f, "{value} at {offset} not read by the group"),
            },
            Anomaly::TornTransaction {
                transaction,
                seen,
                missing,
                ..
            } => write!(
                f,
                "transaction {transaction} was read in partitions {seen:?}, not in {missing:?}"
            ),
            Anomaly::WrongTotal { value, difference, .. } => {
                write!(f, "{value} changed the accounts' total by {difference}")
            }
            Anomaly::Unprocessed { value, offset, .. } => write!(f, "{value} at {offset} has no receipt"),
            Anomaly::Unfounded { value, offset, .. } => write!(f, "{value} at {offset}, where no such record was read"),
            Anomaly::QueueRedelivery { offset, .. } => {
                write!(f, "offset {offset} was redelivered after its confirmation")
            }
            Anomaly::QueueSkip { offset, .. } => write!(f, "the share group skipped offset {offset}"),
            Anomaly::TwoHolders { offset, broker, .. } => write!(f, "broker {broker} locked offset {offset} twice"),
            Anomaly::KeyDisorder { earlier, later, .. } => {
                write!(
                    f,
                    "offset {later} was delivered before offset {earlier} of its key was finished"
                )
            }
            Anomaly::EarlyRetry { offset, early_ms, .. } => {
                write!(f, "offset {offset} was redelivered at least {early_ms} ms too early")
            }
        }
    }
}

/// How many examples of each kind are kept.
const EXAMPLES_MAX: usize = 5;

/// The count of each kind of anomaly, with a few examples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    counts: BTreeMap<Kind, u64>,
    examples: BTreeMap<Kind, Vec<Anomaly>>,
}

impl Findings {
    pub(crate) fn note(&mut self, anomaly: Anomaly) {
        let kind = anomaly.kind();
        *self.counts.entry(kind).or_default() += 1;
        let examples = self.examples.entry(kind).or_default();
        if examples.len() < EXAMPLES_MAX {
            examples.push(anomaly);
        }
    }

    /// Adds those of another judge.
    pub fn extend(&mut self, other: &Findings) {
        for (&kind, &count) in &other.counts {
            *self.counts.entry(kind).or_default() += count;
            let examples = self.examples.entry(kind).or_default();
            let more = other.examples.get(&kind).into_iter().flatten();
            examples.extend(more.take(EXAMPLES_MAX - examples.len()).cloned());
        }
    }

    pub fn count(&self, kind: Kind) -> u64 {
        self.counts.get(&kind).copied().unwrap_or(0)
    }

    pub fn total(&self) -> u64 {
        self.counts.values().sum()
    }

    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// The kinds that were found, with their counts.
    pub fn counts(&self) -> &BTreeMap<Kind, u64> {
        &self.counts
    }

    /// The first few of each kind, worst kind first.
    pub fn examples(&self) -> impl Iterator<Item = &Anomaly> {
        self.examples.values().flatten()
    }
}
