//! The traits of all messages: encoding, decoding, and which response belongs to which request. Keys and values of
//! records in internal topics and messages of the consumer protocol follow an int16: for keys the record type,
//! otherwise the version.

use bytes::Bytes;

use crate::api_key::{ApiKey, VersionRange};
use crate::error::{DecodeError, EncodeError};
use crate::reader::Reader;
use crate::writer::Writer;

/// A message that can be encoded in each of its versions.
pub trait Encode {
    const NAME: &'static str;
    /// All versions that the codec supports.
    const VERSIONS: VersionRange;

    /// Encodes the message. If a field is set that the version does not have, this is an error, unless the protocol
    /// allows dropping it. After an error the writer contains part of the message and must not be used.
    fn encode(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError>;

    /// Encodes the message without a header.
    fn to_bytes(&self, version: i16) -> Result<Bytes, EncodeError> {
        let mut writer = Writer::new();
        self.encode(&mut writer, version)?;
        Ok(writer.finish().into_bytes())
    }
}

/// A message that can be decoded in each of its versions. Strings borrow from the frame, and byte fields share its
/// memory.
pub trait Decode<'a>: Encode + Sized {
    /// Decodes the message and advances the reader past it. Any bytes that follow may be ignored.
    fn decode(reader: &mut Reader<'a>, version: i16) -> Result<Self, DecodeError>;

    /// Decodes the message from a frame without a header. Surplus bytes are ignored.
    fn from_bytes(bytes: &'a Bytes, version: i16) -> Result<Self, DecodeError> {
        Self::decode(&mut Reader::new(bytes), version)
    }
}

/// A message from a client to a broker.
pub trait Request: Encode {
    const KEY: ApiKey;
    type Response<'r>: Response + Decode<'r>;
}

/// A message from a broker to a client.
pub trait Response: Encode {
    const KEY: ApiKey;

    /// Calls `visit` for each error code in the response, including those for success, in the order of the fields.
    fn each_error(&self, visit: &mut dyn FnMut(i16));

    /// How long the broker asks the client to pause because of a quota. Zero if the response has no such field.
    fn throttle_time_ms(&self) -> i32 {
        0
    }

    /// A copy of the response with another throttle time. `None` if the response has no such field.
    fn with_throttle_time(&self, _throttle_time_ms: i32) -> Option<Self>
    where
        Self: Sized,
    {
        None
    }
}

/// The key of a record in an internal topic. It is preceded by its type as an int16.
pub trait RecordKey: Encode {
    const TYPE: i16;
}

/// The value of a record in an internal topic. It is preceded by its version as an int16.
pub trait RecordValue: Encode {
    /// The type of the record's key.
    const TYPE: i16;
}

/// Encodes a record key: its type, then the key itself in version 0.
pub fn encode_record_key<K: RecordKey>(key: &K) -> Result<Bytes, EncodeError> {
    let mut writer = Writer::new();
    writer.i16(K::TYPE);
    key.encode(&mut writer, 0)?;
    Ok(writer.finish().into_bytes())
}

/// Reads the type at the start of a record key.
pub fn record_type(key: &Bytes) -> Result<i16, DecodeError> {
    Reader::new(key).i16()
}

/// Decodes a record key. A key of another type is an error.
pub fn decode_record_key<'a, K: RecordKey + Decode<'a>>(key: &'a Bytes) -> Result<K, DecodeError> {
    let mut reader = Reader::new(key);
    let found = reader.i16()?;
    if found != K::TYPE {
        return Err(DecodeError::WrongRecordType {
            expected: K::TYPE,
            found,
        });
    }
    K::decode(&mut reader, 0)
}

/// Encodes a record value.
pub fn encode_record_value<V: RecordValue>(value: &V, version: i16) -> Result<Bytes, EncodeError> {
    encode_versioned(value, version)
}

/// Decodes a record value. An unknown version is an error.
pub fn decode_record_value<'a, V: RecordValue + Decode<'a>>(value: &'a Bytes) -> Result<V, DecodeError> {
    let mut reader = Reader::new(value);
    let version = reader.i16()?;
    V::decode(&mut reader, version)
}

/// Encodes a message with its version in front.
pub fn encode_versioned<M: Encode>(message: &M, version: i16) -> Result<Bytes, EncodeError> {
    let mut writer = Writer::new();
    writer.i16(version);
    message.encode(&mut writer, version)?;
    Ok(writer.finish().into_bytes())
}

/// Decodes a message that a consumer sent through the coordinator. Versions above the highest supported one are read as
/// that one, because later versions of the consumer protocol only add fields at the end.
pub fn decode_consumer_protocol<'a, M: Decode<'a>>(bytes: &'a Bytes) -> Result<M, DecodeError> {
    let mut reader = Reader::new(bytes);
    let version = reader.i16()?;
    M::decode(&mut reader, version.min(M::VERSIONS.max))
}
