//! Complete frames as sent over a connection: length, header and message. No I/O: a frame is a list of segments for a
//! vectored write.
//!
//! A header's version follows from the API key and version. The exception is `ApiVersions`, whose response always has
//! header version 0, because the client does not know yet which versions the broker supports.

use bytes::{BufMut, Bytes, BytesMut};

use crate::api_key::ApiKey;
use crate::error::{DecodeError, EncodeError};
use crate::message::{Request, Response};
use crate::reader::Reader;
use crate::writer::Writer;

/// Encoded bytes as a list of segments. Large fields are segments of their own, so that they are not copied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frame {
    segments: Vec<Bytes>,
    length: usize,
}

impl Frame {
    pub(crate) fn new(segments: Vec<Bytes>, length: usize) -> Frame {
        Frame { segments, length }
    }

    /// The total size of all segments in bytes.
    pub fn len(&self) -> usize {
        self.length
    }

    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    pub fn segments(&self) -> &[Bytes] {
        &self.segments
    }

    pub fn into_segments(self) -> Vec<Bytes> {
        self.segments
    }

    /// The frame as a single buffer. Copies only if there are several segments.
    pub fn into_bytes(mut self) -> Bytes {
        if self.segments.len() == 1 {
            return self.segments.remove(0);
        }
        let mut whole = BytesMut::with_capacity(self.length);
        for segment in &self.segments {
            whole.put_slice(segment);
        }
        whole.freeze()
    }
}

/// Encodes a request with length and header, as sent by clients.
pub fn encode_request<R: Request>(
    request: &R,
    version: i16,
    correlation_id: i32,
    client_id: Option<&str>,
) -> Result<Frame, EncodeError> {
    let header = RequestHeader {
        api_key: R::KEY,
        api_version: version,
        correlation_id,
        client_id,
    };
    let mut writer = Writer::new();
    writer.i32(0);
    header.encode(&mut writer)?;
    request.encode(&mut writer, version)?;
    writer.finish_with_length()
}

/// Encodes a response with length and header, as sent by brokers.
pub fn encode_response<R: Response>(response: &R, version: i16, correlation_id: i32) -> Result<Frame, EncodeError> {
    let mut writer = Writer::new();
    writer.i32(0);
    write_response_header(&mut writer, R::KEY, version, correlation_id);
    response.encode(&mut writer, version)?;
    writer.finish_with_length()
}

/// The header of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestHeader<'a> {
    pub api_key: ApiKey,
    pub api_version: i16,
    pub correlation_id: i32,
    pub client_id: Option<&'a str>,
}

/// 2 with tagged fields, 1 without.
pub fn request_header_version(key: ApiKey, version: i16) -> i16 {
    if key.is_flexible(version) { 2 } else { 1 }
}

/// 1 with tagged fields, 0 without.
pub fn response_header_version(key: ApiKey, version: i16) -> i16 {
    if key != ApiKey::ApiVersions && key.is_flexible(version) {
        1
    } else {
        0
    }
}

impl<'a> RequestHeader<'a> {
    /// Decodes a header and advances the reader to the request.
    ///
    /// The version may be one that is not served (see `ApiKey::serves`), because `ApiVersions` requests must be
    /// answered anyway. An unknown API key is an error, because the format of its header is unknown too.
    pub fn decode(reader: &mut Reader<'a>) -> Result<RequestHeader<'a>, DecodeError> {
        let code = reader.i16()?;
        let api_version = reader.i16()?;
        let correlation_id = reader.i32()?;
        let api_key = ApiKey::from_code(code).ok_or(DecodeError::UnknownApiKey(code))?;
        // The client id uses the fixed encoding in all versions.
        let client_id = reader.nullable_string(false)?;
        if request_header_version(api_key, api_version) >= 2 {
            reader.skip_tags()?;
        }
        Ok(RequestHeader {
            api_key,
            api_version,
            correlation_id,
            client_id,
        })
    }

    pub fn encode(&self, writer: &mut Writer) -> Result<(), EncodeError> {
        writer.i16(self.api_key.code());
        writer.i16(self.api_version);
        writer.i32(self.correlation_id);
        writer.nullable_string(self.client_id, false)?;
        if request_header_version(self.api_key, self.api_version) >= 2 {
            writer.uvarint(0);
        }
        Ok(())
    }
}

/// Reads the response header for this API key and version. Returns the correlation id.
pub fn read_response_header(reader: &mut Reader<'_>, key: ApiKey, version: i16) -> Result<i32, DecodeError> {
    let correlation_id = reader.i32()?;
    if response_header_version(key, version) >= 1 {
        reader.skip_tags()?;
    }
    Ok(correlation_id)
}

/// Writes the response header for this API key and version.
pub fn write_response_header(writer: &mut Writer, key: ApiKey, version: i16, correlation_id: i32) {
    writer.i32(correlation_id);
    if response_header_version(key, version) >= 1 {
        writer.uvarint(0);
    }
}
