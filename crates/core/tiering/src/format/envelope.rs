//! The frame around each Protobuf message in a bucket: four bytes that name its kind, a version, and a checksum.

use bytes::{BufMut, Bytes};
use klamm_record::crc32c;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};

/// Only a restore point that refers to packs has the second version.
pub const PACKS_VERSION: u16 = 2;
const FIRST_VERSION: u16 = 1;
const HEADER_BYTES: usize = 4 + 2;
const CHECKSUM_BYTES: usize = 4;

/// One kind of message, with the limits that bound the memory for decoding it.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// For error messages.
    pub name: &'static str,
    pub magic: [u8; 4],
    pub bytes_max: usize,
    /// Counts the message's own fields, and each element of a repeated one. An empty element takes two bytes in the
    /// message but far more in memory.
    pub fields_max: usize,
}

/// Why bytes from a bucket cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error("the bytes are not a {kind}")]
    Foreign { kind: &'static str },
    #[error("the {kind} is incomplete or fails its checksum")]
    Checksum { kind: &'static str },
    #[error("the {kind} has format version {version}, which needs a newer version of Klamm")]
    Version { kind: &'static str, version: u16 },
    #[error("the {kind} exceeds its size limit")]
    TooLarge { kind: &'static str },
    #[error("the {kind} is invalid: {fault}")]
    Invalid { kind: &'static str, fault: &'static str },
}

impl Kind {
    pub fn seal(&self, message: &impl Message) -> Bytes {
        self.seal_as(FIRST_VERSION, message)
    }

    pub fn seal_as(&self, version: u16, message: &impl Message) -> Bytes {
        let mut out = Vec::with_capacity(HEADER_BYTES + message.encoded_len() + CHECKSUM_BYTES);
        out.put_slice(&self.magic);
        out.put_u16(version);
        message.encode(&mut out).expect("a vector grows as needed");
        out.put_u32(crc32c(&out));
        out.into()
    }

    /// The inverse of [`Kind::seal`].
    ///
    /// # Errors
    /// The bytes are damaged, too large, of another kind or of a later version.
    pub fn open<M: Message + Default>(&self, bytes: &[u8]) -> Result<M, FormatError> {
        let kind = self.name;
        if bytes.len() > self.bytes_max {
            return Err(FormatError::TooLarge { kind });
        }
        let (checked, checksum) = bytes.split_last_chunk().ok_or(FormatError::Checksum { kind })?;
        let rest = checked.strip_prefix(&self.magic).ok_or(FormatError::Foreign { kind })?;
        let (version, body) = rest.split_first_chunk().ok_or(FormatError::Checksum { kind })?;
        if crc32c(checked) != u32::from_be_bytes(*checksum) {
            return Err(FormatError::Checksum { kind });
        }
        let version = u16::from_be_bytes(*version);
        if !(FIRST_VERSION..=PACKS_VERSION).contains(&version) {
            return Err(FormatError::Version { kind, version });
        }
        let unreadable = |_| self.invalid("the content is not a Protobuf message");
        if count_fields(body).map_err(unreadable)? > self.fields_max {
            return Err(FormatError::TooLarge { kind });
        }
        M::decode(body).map_err(unreadable)
    }

    pub fn invalid(&self, fault: &'static str) -> FormatError {
        FormatError::Invalid { kind: self.name, fault }
    }

    /// # Errors
    /// `fault`, unless the condition holds.
    pub fn require(&self, holds: bool, fault: &'static str) -> Result<(), FormatError> {
        if holds { Ok(()) } else { Err(self.invalid(fault)) }
    }
}

fn count_fields(mut body: &[u8]) -> Result<usize, prost::DecodeError> {
    let mut count = 0;
    while !body.is_empty() {
        let (tag, wire_type) = decode_key(&mut body)?;
        skip_field(wire_type, tag, &mut body, DecodeContext::default())?;
        count += 1;
    }
    Ok(count)
}
