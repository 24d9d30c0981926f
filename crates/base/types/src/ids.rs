//! Numbers and ids that are never mixed up, because each has a type of its own: ids of nodes, topics, producers and so
//! on, and the offsets and epochs of a partition.

use std::fmt;
use std::str::FromStr;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// A node's id, chosen by the operator. It never changes. Kafka's broker id.
    NodeId(i32)
}
number! {
    /// Identifies a broker's registration. Each registration in the cluster gets a higher number.
    BrokerEpoch(i64)
}
number! {
    /// A partition's number within its topic, starting at 0.
    PartitionId(i32)
}
number! {
    /// A producer's id. It is unique in the cluster and never reused. `-1` means that the producer is not idempotent.
    ProducerId(i64)
}
number! {
    /// Increases with each session of a producer id. Lower epochs are fenced.
    ProducerEpoch(i16)
}
number! {
    /// The position of a record in a partition's log.
    Offset(i64)
}
number! {
    /// All records below this offset are committed: every in-sync replica has them. Exclusive.
    HighWatermark(i64)
}
number! {
    /// The offset that the next record in a log will get. Exclusive.
    LogEndOffset(i64)
}
number! {
    /// The first offset that is still in the log, on a disk or in the bucket.
    LogStartOffset(i64)
}
number! {
    /// The first offset that a replica serves from its own disk. It is above the log start only in a tiered partition.
    LocalStartOffset(i64)
}
number! {
    /// The number of a partition's current leadership. Assigned by the controller quorum and only increases. `-1` means
    /// unknown.
    LeaderEpoch(i32)
}
number! {
    /// Counts the changes of a partition's state (ISR, leader, ELR) in the metadata.
    PartitionEpoch(i32)
}
number! {
    /// Numbers a producer's records in a partition. Wraps from `i32::MAX` to 0.
    Sequence(i32)
}

impl LeaderEpoch {
    pub fn next(self) -> LeaderEpoch {
        LeaderEpoch(self.0 + 1)
    }
}

impl PartitionEpoch {
    pub fn next(self) -> PartitionEpoch {
        PartitionEpoch(self.0 + 1)
    }
}

impl Sequence {
    /// The sequence number `count` records later. Wraps to 0 after `i32::MAX`, as in Kafka.
    pub fn plus(self, count: i32) -> Sequence {
        let sum = i64::from(self.0) + i64::from(count);
        Sequence((sum % (i64::from(i32::MAX) + 1)) as i32)
    }
}

macro_rules! none {
    ($($name:ident),*) => {$(
        impl $name {
            pub const NONE: $name = $name(-1);
        }
    )*};
}
none!(BrokerEpoch, ProducerId, ProducerEpoch, Offset, LeaderEpoch, Sequence);

macro_rules! convert {
    ($($name:ident),*) => {$(
        impl From<Offset> for $name {
            fn from(offset: Offset) -> Self {
                Self(offset.0)
            }
        }
        impl From<$name> for Offset {
            fn from(bound: $name) -> Self {
                Self(bound.0)
            }
        }
    )*};
}
convert!(HighWatermark, LocalStartOffset, LogEndOffset, LogStartOffset);

/// A 16-byte id. Displayed like in Kafka, as URL-safe base64 without padding (22 characters).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(pub [u8; 16]);

/// The text is not a valid UUID in base64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a uuid must be 22 characters of URL-safe base64")]
pub struct UuidError;

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

impl Uuid {
    /// Kafka's value for "none".
    pub const ZERO: Uuid = Uuid([0; 16]);

    pub fn from_u128(value: u128) -> Uuid {
        Uuid(value.to_be_bytes())
    }

    pub fn to_u128(self) -> u128 {
        u128::from_be_bytes(self.0)
    }

    pub fn is_zero(self) -> bool {
        self == Self::ZERO
    }

    /// Converts the bytes of a message. `None` unless there are exactly 16.
    pub fn from_slice(bytes: &[u8]) -> Option<Uuid> {
        bytes.try_into().ok().map(Uuid)
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for chunk in self.0.chunks(3) {
            let mut bits = 0u32;
            for index in 0..3 {
                bits = (bits << 8) | u32::from(chunk.get(index).copied().unwrap_or(0));
            }
            for position in 0..=chunk.len() {
                let sextet = (bits >> (18 - 6 * position)) & 63;
                write!(f, "{}", char::from(ALPHABET[sextet as usize]))?;
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Uuid {
    type Err = UuidError;

    fn from_str(text: &str) -> Result<Uuid, UuidError> {
        if text.len() != 22 {
            return Err(UuidError);
        }
        let mut bits = 0u128;
        for (position, byte) in text.bytes().enumerate() {
            let sextet = ALPHABET.iter().position(|&letter| letter == byte).ok_or(UuidError)? as u128;
            if position < 21 {
                bits = (bits << 6) | sextet;
            } else if sextet & 15 != 0 {
                return Err(UuidError);
            } else {
                bits = (bits << 2) | (sextet >> 4);
            }
        }
        Ok(Uuid::from_u128(bits))
    }
}

macro_rules! uuid {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub Uuid);

        impl $name {
            pub const ZERO: $name = $name(Uuid::ZERO);

            pub fn from_u128(value: u128) -> $name {
                $name(Uuid::from_u128(value))
            }

            pub fn from_slice(bytes: &[u8]) -> Option<$name> {
                Uuid::from_slice(bytes).map($name)
            }

            pub fn as_bytes(&self) -> &[u8; 16] {
                &self.0.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl FromStr for $name {
            type Err = UuidError;
            fn from_str(text: &str) -> Result<$name, UuidError> {
                Uuid::from_str(text).map($name)
            }
        }
    };
}

uuid! {
    /// A topic's id. A topic that is deleted and created again with the same name gets a new one.
    TopicId
}
uuid! {
    /// The id of a data directory, by which restored or foreign directories are recognised.
    DirectoryId
}
uuid! {
    /// Identifies one run of a process. Drawn at random when it starts, never stored or reused.
    Incarnation
}
uuid! {
    /// The id of the cluster that a node belongs to. Set when the cluster starts for the first time.
    ClusterId
}

/// A partition of a topic, identified by the topic's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    pub topic: TopicId,
    pub partition: PartitionId,
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuids_are_written_as_kafka_writes_them() {
        let one = Uuid::from_u128(1);
        assert_eq!(one.to_string(), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!("AAAAAAAAAAAAAAAAAAAAAQ".parse(), Ok(one));
        let other = Uuid::from_u128(0xfedc_ba98_7654_3210_0123_4567_89ab_cdef);
        assert_eq!(other.to_string().parse(), Ok(other));
        for bad in [
            "",
            "AAAAAAAAAAAAAAAAAAAAAR",
            "AAAAAAAAAAAAAAAAAAAAA=",
            "AAAAAAAAAAAAAAAAAAAAAQA",
        ] {
            assert_eq!(bad.parse::<Uuid>(), Err(UuidError), "{bad}");
        }
    }

    #[test]
    fn sequences_wrap_to_zero() {
        assert_eq!(Sequence(i32::MAX).plus(1), Sequence(0));
        assert_eq!(Sequence(i32::MAX - 1).plus(3), Sequence(1));
        assert_eq!(Sequence(7).plus(3), Sequence(10));
    }
}
