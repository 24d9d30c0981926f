//! For tests and fuzzing: arbitrary values of every message, and a list of all messages.
//!
//! Not part of the product: compiled only for this crate's tests and with the feature `testing`.

use std::sync::LazyLock;

use bytes::Bytes;
use klamm_types::Uuid;

use crate::api_key::VersionRange;
use crate::error::DecodeError;
use crate::message::{Decode, Encode};
use crate::reader::Reader;

/// The test functions of a message, independent of its type.
pub struct TestedMessage {
    pub name: &'static str,
    /// Only for requests and responses.
    pub api_key: Option<i16>,
    pub versions: VersionRange,
    /// Encodes an arbitrary value of this version.
    pub arbitrary: fn(&mut Source, i16) -> Bytes,
    /// Encodes an arbitrary value of this version, decodes it and compares the two. Returns the bytes.
    pub round_trip: fn(&mut Source, i16) -> Bytes,
    /// Decodes bytes. If that succeeds, encoding and decoding the value again must not change it. Returns the number of
    /// remaining bytes.
    pub decode: fn(&Bytes, i16) -> Result<usize, DecodeError>,
}

macro_rules! tested {
    ($module:ident, $name:ident, $key:expr) => {
        TestedMessage {
            name: stringify!($name),
            api_key: $key,
            versions: <crate::$module::$name as Encode>::VERSIONS,
            arbitrary: |source, version| {
                let value = crate::$module::$name::arbitrary(source, version);
                value.to_bytes(version).expect("an arbitrary value fits its version")
            },
            round_trip: |source, version| {
                let value = crate::$module::$name::arbitrary(source, version);
                let bytes = value.to_bytes(version).expect("an arbitrary value fits its version");
                let mut reader = Reader::new(&bytes);
                let decoded = crate::$module::$name::decode(&mut reader, version);
                assert_eq!(decoded.as_ref(), Ok(&value), "{} v{version}", stringify!($name));
                assert_eq!(reader.remaining(), 0, "{} v{version}", stringify!($name));
                bytes
            },
            decode: |bytes, version| {
                let mut reader = Reader::new(bytes);
                let value = crate::$module::$name::decode(&mut reader, version)?;
                let again = value.to_bytes(version).expect("what was decoded can be encoded");
                assert_eq!(crate::$module::$name::from_bytes(&again, version).as_ref(), Ok(&value));
                Ok(reader.remaining())
            },
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/arbitrary.rs"));

/// Builds a file for `tests/corpus`: a line `NAME VERSION`, then the bytes of the message.
pub fn corpus_entry(message: &TestedMessage, version: i16, bytes: &[u8]) -> Vec<u8> {
    let mut entry = format!("{} {version}\n", message.name).into_bytes();
    entry.extend_from_slice(bytes);
    entry
}

/// Parses a corpus file into message, version and bytes. `None` if the first line is invalid.
pub fn parse_corpus_entry(entry: &[u8]) -> Option<(&'static TestedMessage, i16, Bytes)> {
    let end = entry.iter().position(|&byte| byte == b'\n')?;
    let (name, version) = std::str::from_utf8(&entry[..end]).ok()?.split_once(' ')?;
    let message = MESSAGES.iter().find(|message| message.name == name)?;
    Some((
        message,
        version.parse().ok()?,
        Bytes::copy_from_slice(&entry[end + 1..]),
    ))
}

/// Decodes an arbitrary corpus entry, which must not panic.
pub fn fuzz_one(entry: &[u8]) {
    if let Some((message, version, bytes)) = parse_corpus_entry(entry) {
        let _ = (message.decode)(&bytes, version);
    }
}

/// Too long for a compact length of one byte.
static LONG: LazyLock<String> = LazyLock::new(|| "long-".repeat(40));

/// Arbitrary values from a seed. Extreme values of each type are more frequent.
#[derive(Clone, Debug)]
pub struct Source(u64);

impl Source {
    pub fn new(seed: u64) -> Source {
        Source(seed)
    }

    /// The next 64 bits (splitmix64).
    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut value = self.0;
        value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        value ^ (value >> 31)
    }

    /// A number below `limit`.
    pub fn below(&mut self, limit: usize) -> usize {
        (self.bits() % limit as u64) as usize
    }

    pub fn chance(&mut self) -> bool {
        self.bits() & 1 == 1
    }

    /// The length of an array.
    pub fn count(&mut self) -> usize {
        self.below(4)
    }

    pub fn number(&mut self) -> i64 {
        match self.below(6) {
            0 => 0,
            1 => -1,
            2 => i64::MAX,
            3 => i64::MIN,
            4 => self.below(1000) as i64,
            _ => self.bits() as i64,
        }
    }

    pub fn uuid(&mut self) -> Uuid {
        match self.below(3) {
            0 => Uuid::ZERO,
            _ => Uuid::from_u128((u128::from(self.bits()) << 64) | u128::from(self.bits())),
        }
    }

    pub fn string(&mut self) -> &'static str {
        match self.below(5) {
            0 => "",
            1 => "t",
            2 => "Überlauf-日本",
            3 => "orders.created",
            _ => &LONG,
        }
    }

    pub fn bytes(&mut self) -> Bytes {
        let length = match self.below(8) {
            0 => 0,
            // Long enough to be referenced instead of copied.
            1 => 5000,
            _ => self.below(40),
        };
        (0..length).map(|_| self.bits() as u8).collect()
    }
}
