//! Requests with their header (API, version, client), and the possible results of a request.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use klamm_broker::memory::{Budget, Exhausted, Hold};
use klamm_wire::{ApiKey, Decode, DecodeError, EncodeError, Reader, RequestHeader, Response};

use crate::advertised;
use crate::metrics::Errors;
use crate::quotas::Account;
use crate::session::NotAdmitted;

use super::entries::EntryMemory;

/// Requests other than Produce take more memory decoded than encoded. Above this size, the budget accounts for that.
const PLAIN_REQUEST_BYTES: usize = 64 * 1024;
const DECODED_PER_BYTE: usize = 16;

/// One request whose body is not decoded yet.
pub(crate) struct Request {
    pub key: ApiKey,
    pub version: i16,
    pub correlation_id: i32,
    bytes: Bytes,
    body_at: usize,
    client_id: Option<std::ops::Range<usize>>,
    /// Reserved memory, held until the request is answered.
    hold: Hold,
    /// `None` if the request is not subject to quotas.
    pub account: Option<Arc<Account>>,
    pub entry_memory: EntryMemory,
    pub entries_max: usize,
    /// The size of a Produce request that was too large. Its records have been discarded.
    pub oversize_bytes: Option<usize>,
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
    #[error("the request's {entries} entries are too many for this node's memory limit")]
    TooManyEntries { entries: usize },
    /// The caller reserves the memory and then decodes the request again.
    #[error("no memory is reserved for the request's {entries} entries")]
    NeedsMemory { entries: usize },
    #[error(transparent)]
    Memory(#[from] Exhausted),
    #[error("writing the response to a {key} request")]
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
    #[error("the token verification keys could not be loaded")]
    KeysNotRead,
    /// Without acknowledgements there is no response that could report the error.
    #[error("a produce request without acknowledgements failed")]
    UnacknowledgedProduce,
    #[error("an EndTxn request arrived after its producer had moved to a newer connection")]
    StaleEndTxn,
    #[error("the client was prompted to reconnect")]
    Prompted,
    #[error("a fault of `klamm dev` has dropped the response")]
    ResponseLost,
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

/// The outcome of starting a Produce request.
pub(crate) enum Started {
    InFlight(BoxFuture<'static, Answer>),
    /// Nothing has happened. The caller reserves memory for this many entries, and starts the request again.
    NeedsMemory(Box<Request>, usize),
}

impl Started {
    /// Calls `observe` when the answer is ready.
    pub fn inspect(self, observe: impl FnOnce(&Answer) + Send + 'static) -> Started {
        match self {
            Started::InFlight(answer) => Started::InFlight(answer.inspect(observe).boxed()),
            waiting => waiting,
        }
    }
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
                hold,
                account: None,
                entry_memory,
                entries_max: usize::MAX,
                oversize_bytes: None,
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
                hold,
                account: None,
                entry_memory,
                entries_max: usize::MAX,
                oversize_bytes: None,
            },
            Served::Yes,
        ))
    }

    /// Reserves up to `bytes_max` for decoding a large request other than Produce.
    pub async fn reserve_for_decoding(&mut self, bytes_max: usize) -> Result<(), Exhausted> {
        if self.bytes.len() > PLAIN_REQUEST_BYTES {
            let wanted = self.bytes.len().saturating_mul(DECODED_PER_BYTE);
            self.hold.grow_to(wanted.min(bytes_max)).await?;
        }
        Ok(())
    }

    pub fn reserved_bytes(&self) -> usize {
        self.hold.bytes()
    }

    /// Charges the whole request to the producer's quota.
    pub fn charge_produce(&self) {
        if let Some(account) = &self.account {
            account.charge_produce(self.oversize_bytes.unwrap_or(self.bytes.len()));
        }
    }

    /// The body, to be decoded with [`Request::decode`]. It may have surplus bytes at the end.
    pub fn body(&self) -> Bytes {
        self.bytes.slice(self.body_at..)
    }

    /// Lets go of the body, which then reads as empty. Its memory stays reserved, for the batches that came from it.
    pub fn release_body(&mut self) {
        self.bytes = Bytes::copy_from_slice(&self.bytes[..self.body_at]);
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
        if entries > self.entries_max {
            return Err(RequestError::TooManyEntries { entries });
        }
        if self.entry_memory.try_reserve(entries) {
            Ok(message)
        } else {
            Err(RequestError::NeedsMemory { entries })
        }
    }

    /// Encodes the response in the version of the request, charges the quotas, and fills in the throttle time.
    pub fn answer<R: Response>(&self, response: &R) -> Answer {
        self.answer_in(response, self.version)
    }

    /// Encodes the response in another version, for ApiVersions.
    pub fn answer_in<R: Response>(&self, response: &R, version: i16) -> Answer {
        let encode = |response: &R| klamm_wire::encode_response(response, version, self.correlation_id);
        let mut encoded = encode(response);
        // A fetch's throttle time depends on the encoded size, so a throttled response is encoded twice.
        if let (Some(account), Ok(frame)) = (&self.account, &encoded)
            && let throttle_time_ms @ 1.. = account.charge_response(self.key, frame.len())
            && let Some(throttled) = response.with_throttle_time(throttle_time_ms)
        {
            encoded = encode(&throttled);
        }
        match encoded {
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
