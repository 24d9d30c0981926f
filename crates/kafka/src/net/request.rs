//! Requests with their header (API, version, client), and the possible results of a request.

use bytes::Bytes;
use klamm_wire::{ApiKey, Decode, DecodeError, EncodeError, Reader, RequestHeader, Response};

use crate::advertised;
use crate::metrics::Errors;
use crate::session::NotAdmitted;

use super::entries::EntryMemory;
use super::memory::{Budget, Exhausted, Hold};

/// One request whose body is not decoded yet.
#[derive(Debug)]
pub(crate) struct Request {
    pub key: ApiKey,
    pub version: i16,
    pub correlation_id: i32,
    bytes: Bytes,
    body_at: usize,
    client_id: Option<std::ops::Range<usize>>,
    /// Reserved memory, held until the request is answered.
    _hold: Hold,
    pub entry_memory: EntryMemory,
}

/// Why a connection is closed instead of sending a response. Kafka has no general error response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("reading a request's header")]
    Header(#[source] DecodeError),
    #[error("{0} is not served")]
    NotServed(ApiKey),
    #[error("version {version} of {key} is not served")]
    Version { key: ApiKey, version: i16 },
    #[error("reading a {key} request of version {version}")]
    Body {
        key: ApiKey,
        version: i16,
        #[source]
        source: DecodeError,
    },
    #[error("the request names too many partitions")]
    TooManyPartitions,
    /// The caller reserves the memory and then decodes the request again.
    #[error("no memory is reserved for the request's {entries} entries")]
    NeedsMemory { entries: usize },
    #[error(transparent)]
    Memory(#[from] Exhausted),
    #[error("writing the answer to a {key} request")]
    Answer {
        key: ApiKey,
        #[source]
        source: EncodeError,
    },
    #[error(transparent)]
    NotAdmitted(#[from] NotAdmitted),
    /// Before Kafka 1.0 a refused login had no answer.
    #[error("the login was refused")]
    LoginRefused,
    #[error("the users are not loaded yet")]
    UsersNotLoaded,
    #[error("the keys that check the client's token could not be read")]
    KeysNotRead,
    /// Without acknowledgements there is no response that could report the error.
    #[error("a produce request without acknowledgements failed")]
    UnacknowledgedProduce,
}

/// The result of a request.
pub(crate) type Answer = Result<Reply, RequestError>;

/// The response, if there is one.
#[derive(Debug)]
pub(crate) enum Reply {
    /// One frame in chunks, and the errors that it contains.
    Frame(Vec<Bytes>, Errors),
    /// There is no response to a produce request without acknowledgements.
    Nothing,
}

/// Whether a request's version is served, known before its body is decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Served {
    Yes,
    /// ApiVersions in an unknown version. It is still answered, without decoding its body.
    UnknownApiVersions,
}

impl Request {
    /// Decodes the header. As in Kafka, an API or version that is not served closes the connection, except for
    /// ApiVersions.
    pub fn parse(bytes: Bytes, hold: Hold, entry_budget: &Budget) -> Result<(Request, Served), RequestError> {
        let entry_memory = EntryMemory::new(entry_budget);
        let mut reader = Reader::new(&bytes);
        if let Some(request) = unknown_api_versions(&bytes)? {
            let (version, correlation_id) = request;
            let key = ApiKey::ApiVersions;
            let body_at = bytes.len();
            let request = Request {
                key,
                version,
                correlation_id,
                bytes,
                body_at,
                client_id: None,
                _hold: hold,
                entry_memory,
            };
            return Ok((request, Served::UnknownApiVersions));
        }
        let header = RequestHeader::decode(&mut reader).map_err(RequestError::Header)?;
        let RequestHeader {
            api_key: key,
            api_version: version,
            correlation_id,
            client_id,
        } = header;
        if !advertised::is_advertised(key) {
            return Err(RequestError::NotServed(key));
        }
        if !key.serves(version) {
            return Err(RequestError::Version { key, version });
        }
        let body_at = bytes.len() - reader.remaining();
        // The client id comes after the API key, the version, the correlation id and its own length.
        let client_id = client_id.map(|text| 10..10 + text.len());
        Ok((
            Request {
                key,
                version,
                correlation_id,
                bytes,
                body_at,
                client_id,
                _hold: hold,
                entry_memory,
            },
            Served::Yes,
        ))
    }

    /// The body, to be decoded with [`Request::decode`]. It may have surplus bytes at the end.
    pub fn body(&self) -> Bytes {
        self.bytes.slice(self.body_at..)
    }

    pub fn client_id(&self) -> Option<&str> {
        let range = self.client_id.clone()?;
        std::str::from_utf8(self.bytes.get(range)?).ok()
    }

    /// Decodes the body. Surplus bytes after it are ignored, because librdkafka sends three.
    ///
    /// A handler must call this before it has any effect: after [`RequestError::NeedsMemory`], the handler runs again.
    pub fn decode<'a, M: Decode<'a>>(&self, body: &'a Bytes) -> Result<M, RequestError> {
        let mut reader = Reader::new(body);
        let message = M::decode(&mut reader, self.version).map_err(|source| RequestError::Body {
            key: self.key,
            version: self.version,
            source,
        })?;
        let entries = reader.elements_read();
        match self.entry_memory.try_reserve(entries) {
            true => Ok(message),
            false => Err(RequestError::NeedsMemory { entries }),
        }
    }

    /// Encodes the response in the version of the request.
    pub fn answer<R: Response>(&self, response: &R) -> Answer {
        self.answer_in(response, self.version)
    }

    /// Encodes the response in another version, for ApiVersions.
    pub fn answer_in<R: Response>(&self, response: &R, version: i16) -> Answer {
        match klamm_wire::encode_response(response, version, self.correlation_id) {
            Ok(frame) => {
                let mut segments = frame.into_segments();
                self.entry_memory.attach_to(&mut segments);
                Ok(Reply::Frame(segments, Errors::of(response)))
            }
            Err(source) => Err(RequestError::Answer { key: self.key, source }),
        }
    }
}

/// Returns version and correlation id if this is an ApiVersions request in an unknown version. Nothing after them is
/// decoded, because its format is unknown.
fn unknown_api_versions(bytes: &Bytes) -> Result<Option<(i16, i32)>, RequestError> {
    let mut reader = Reader::new(bytes);
    let key = reader.i16().map_err(RequestError::Header)?;
    let version = reader.i16().map_err(RequestError::Header)?;
    let correlation_id = reader.i32().map_err(RequestError::Header)?;
    let unknown = key == ApiKey::ApiVersions.code() && !ApiKey::ApiVersions.serves(version);
    Ok(unknown.then_some((version, correlation_id)))
}
