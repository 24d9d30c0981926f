//! A connection to a broker, plain or inside TLS. Requests are sent in order, and responses arrive in the same order.
//!
//! Two tasks serve it, one for each direction. The connection closes at the first error, at the first timeout, or when
//! `close` is called. Each pending request then learns whether it may have been sent. A closed connection never
//! reconnects.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use klamm_wire::{ApiKey, Decode, DecodeError, Frame, Reader, Request, Response, encode_request, read_response_header};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::{mpsc, oneshot, watch};

use super::address::HostPort;
use super::dial::BrokerVersions;
use super::login::Session;
use super::queue::Queue;
use super::segments::Segments;
use super::throttle::Throttle;
use super::tls;
use crate::error::{RequestError, SecurityError};
use crate::runtime;

/// How many requests may wait to be written. Further callers wait for a place in the queue.
const QUEUE_MAX: usize = 64;
/// The largest response that is read. The size of a fetch response is limited by the request, plus one batch.
const ANSWER_SIZE_MAX: usize = 128 * 1024 * 1024;
/// Small responses are read together with their length.
const READ_BUFFER: usize = 16 * 1024;
/// How long the end of a TLS connection may take to be sent.
const FAREWELL_MAX: Duration = Duration::from_secs(1);

/// A handle to a connection, shared by its clones. The connection closes when the last handle is dropped.
#[derive(Clone)]
pub(crate) struct Connection {
    shared: Arc<Shared>,
    requests: mpsc::Sender<Outgoing>,
}

pub(super) struct Shared {
    address: HostPort,
    client_id: String,
    versions: OnceLock<BrokerVersions>,
    /// Set if the broker wants the client to log in again from time to time.
    session: OnceLock<Session>,
    state: Mutex<State>,
    throttle: Arc<Throttle>,
    /// True once the connection is closed or must close.
    closed: watch::Sender<bool>,
}

#[derive(Default)]
struct State {
    next_correlation: i32,
    /// Requests that were written, or are being written, and have no response yet. Oldest first.
    pending: VecDeque<Pending>,
    /// What the broker's bytes say about security settings that don't fit.
    mismatch: Option<SecurityError>,
}

/// Why a request got no response.
enum Ended {
    NotSent,
    Lost,
}

type AnswerSender = oneshot::Sender<Result<Bytes, Ended>>;

struct Pending {
    correlation: i32,
    answer: AnswerSender,
}

/// Whether the broker answers a request. Only Produce requests with acks=0 get no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expect {
    Answer,
    Nothing,
}

pub(super) struct Outgoing {
    frame: Frame,
    correlation: i32,
    expect: Expect,
    answer: AnswerSender,
}

/// A response that has not arrived yet. It keeps the connection open.
pub(crate) struct PendingReply {
    answer: oneshot::Receiver<Result<Bytes, Ended>>,
    api: ApiKey,
    version: i16,
    connection: Connection,
}

impl Connection {
    /// Starts the two tasks for the halves of an open stream.
    pub fn start<R, W>((read, write): (R, W), address: HostPort, client_id: &str) -> Connection
    where
        R: AsyncRead + Unpin + Send + 'static,
        W: AsyncWrite + Unpin + Send + 'static,
    {
        let (requests, outgoing) = mpsc::channel(QUEUE_MAX);
        let shared = Arc::new(Shared {
            address,
            client_id: client_id.to_owned(),
            versions: OnceLock::new(),
            session: OnceLock::new(),
            state: Mutex::new(State::default()),
            throttle: Arc::default(),
            closed: watch::Sender::new(false),
        });
        runtime::spawn(write_requests(write, Queue::new(outgoing), Arc::clone(&shared)));
        runtime::spawn(read_answers(read, Arc::clone(&shared)));
        Connection { shared, requests }
    }

    pub fn address(&self) -> &HostPort {
        &self.shared.address
    }

    /// The API versions that the broker supports. Empty before the handshake.
    pub fn versions(&self) -> &BrokerVersions {
        self.shared.versions.get_or_init(BrokerVersions::default)
    }

    /// Stores the versions from the handshake. Only the first call has an effect.
    pub fn set_versions(&self, versions: BrokerVersions) {
        let _ = self.shared.versions.set(versions);
    }

    /// Stores the session that a login has opened, so that it is renewed in time. Only the first call has an effect.
    pub(super) fn set_session(&self, session: Session) {
        let _ = self.shared.session.set(session);
    }

    /// Why the broker's bytes could not be read, if security settings don't fit. Only the first call returns it.
    pub fn take_mismatch(&self) -> Option<SecurityError> {
        self.shared.state.lock().mismatch.take()
    }

    /// Also true if the runtime of the connection's tasks has shut down.
    pub fn is_closed(&self) -> bool {
        self.shared.is_closed() || self.requests.is_closed()
    }

    /// Closes the connection. Pending requests fail.
    pub fn close(&self) {
        self.shared.closed.send_replace(true);
    }

    /// Encodes and queues a request without waiting. If the queue is full, the request fails as if the connection were
    /// closed, so callers must limit their requests.
    pub fn submit_now<R: Request>(
        &self,
        request: &R,
        version: i16,
        expect: Expect,
    ) -> Result<PendingReply, RequestError> {
        let (outgoing, reply) = self.prepare(request, version, expect)?;
        self.requests.try_send(outgoing).map_err(|_| self.not_sent(R::KEY))?;
        Ok(reply)
    }

    /// Sends a request in the highest common version and waits for the response.
    pub async fn call<R: Request>(&self, request: &R, timeout: Duration) -> Result<Reply, RequestError> {
        self.call_up_to(request, i16::MAX, timeout).await
    }

    /// Like `call`, but with a version of at most `version_max`.
    pub async fn call_up_to<R: Request>(
        &self,
        request: &R,
        version_max: i16,
        timeout: Duration,
    ) -> Result<Reply, RequestError> {
        let version = self.version::<R>(version_max)?;
        self.call_in(request, version, timeout).await
    }

    /// Sends a request in exactly this version and waits for the response.
    pub async fn call_in<R: Request>(
        &self,
        request: &R,
        version: i16,
        timeout: Duration,
    ) -> Result<Reply, RequestError> {
        let (outgoing, reply) = self.prepare(request, version, Expect::Answer)?;
        self.exchange(outgoing, reply, timeout).await
    }

    /// The highest common version for an `R`, at most `max`.
    pub fn version<R: Request>(&self, max: i16) -> Result<i16, RequestError> {
        let version = self.versions().choose_up_to(R::KEY, max);
        version.ok_or_else(|| self.unsupported(R::KEY))
    }

    /// The error for an API of which the broker supports no usable version.
    pub fn unsupported(&self, api: ApiKey) -> RequestError {
        RequestError::Unsupported {
            address: self.shared.address.clone(),
            api,
        }
    }

    fn prepare<R: Request>(
        &self,
        request: &R,
        version: i16,
        expect: Expect,
    ) -> Result<(Outgoing, PendingReply), RequestError> {
        let correlation = self.shared.next_correlation();
        let frame = encode_request(request, version, correlation, Some(&self.shared.client_id))
            .map_err(|cause| RequestError::Encode { api: R::KEY, cause })?;
        let (sender, answer) = oneshot::channel();
        let outgoing = Outgoing {
            frame,
            correlation,
            expect,
            answer: sender,
        };
        Ok((
            outgoing,
            PendingReply {
                answer,
                api: R::KEY,
                version,
                connection: self.clone(),
            },
        ))
    }

    /// Waits for the throttle time, a place in the queue and the response. Not generic, so that it is compiled only once.
    #[inline(never)]
    fn exchange(
        &self,
        outgoing: Outgoing,
        reply: PendingReply,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Reply, RequestError>> {
        Box::pin(async move {
            let api = reply.api;
            if !self.shared.throttle.wait(timeout).await {
                return Err(self.not_sent(api));
            }
            let exchange = async {
                match self.requests.send(outgoing).await {
                    Ok(()) => reply.wait().await,
                    Err(_) => Err(self.not_sent(api)),
                }
            };
            let result = self.shared.throttle.timeout(timeout, exchange).await;
            result.unwrap_or_else(|| Err(self.timed_out(api, timeout)))
        })
    }

    /// The error for a request that was not written.
    pub fn not_sent(&self, api: ApiKey) -> RequestError {
        RequestError::NotSent {
            address: self.shared.address.clone(),
            api,
        }
    }

    fn timed_out(&self, api: ApiKey, waited: Duration) -> RequestError {
        self.close();
        RequestError::TimedOut {
            address: self.shared.address.clone(),
            api,
            waited,
        }
    }
}

impl PendingReply {
    /// Waits for the response without a time limit. A request without a response is done once it is written.
    pub async fn wait(self) -> Result<Reply, RequestError> {
        let PendingReply {
            answer,
            api,
            version,
            connection,
        } = self;
        let address = || connection.shared.address.clone();
        match answer.await {
            Ok(Ok(frame)) => Ok(Reply {
                frame,
                version,
                throttle: connection.shared.throttle.clone(),
            }),
            Ok(Err(Ended::NotSent)) => Err(RequestError::NotSent {
                address: address(),
                api,
            }),
            Ok(Err(Ended::Lost)) | Err(_) => Err(RequestError::Lost {
                address: address(),
                api,
            }),
        }
    }

    /// Waits for the response. After `timeout` the connection is closed.
    pub async fn wait_for(self, timeout: Duration) -> Result<Reply, RequestError> {
        let (api, connection) = (self.api, self.connection.clone());
        let result = connection.shared.throttle.timeout(timeout, self.wait()).await;
        result.unwrap_or_else(|| Err(connection.timed_out(api, timeout)))
    }
}

impl Shared {
    pub fn is_closed(&self) -> bool {
        *self.closed.borrow()
    }

    /// Whether a login is due before the next request.
    pub fn must_log_in(&self) -> bool {
        self.session.get().is_some_and(Session::is_due)
    }

    /// Logs in again. The returned queue has the requests for that, and ends with the login.
    pub fn log_in_again(self: &Arc<Shared>) -> mpsc::Receiver<Outgoing> {
        let (requests, login) = mpsc::channel(1);
        let connection = Connection {
            shared: Arc::clone(self),
            requests,
        };
        runtime::spawn(async move {
            if let Some(session) = connection.shared.session.get() {
                session.renew(&connection).await;
            }
        });
        login
    }

    fn next_correlation(&self) -> i32 {
        let mut state = self.state.lock();
        state.next_correlation = state.next_correlation.wrapping_add(1) & i32::MAX;
        state.next_correlation
    }

    /// Closes the connection and fails all pending requests. Nothing is added to `pending` afterwards.
    fn end(&self) {
        self.closed.send_replace(true);
        for pending in std::mem::take(&mut self.state.lock().pending) {
            let _ = pending.answer.send(Err(Ended::Lost));
        }
    }

    /// Passes a response to the request it belongs to. Returns false if there is none.
    fn deliver(&self, frame: Bytes) -> bool {
        let Some(correlation) = frame.first_chunk::<4>().map(|bytes| i32::from_be_bytes(*bytes)) else {
            return false;
        };
        let Some(pending) = self.state.lock().pending.pop_front() else {
            return false;
        };
        if pending.correlation != correlation {
            let _ = pending.answer.send(Err(Ended::Lost));
            return false;
        }
        let _ = pending.answer.send(Ok(frame));
        true
    }
}

async fn write_requests(mut write: impl AsyncWrite + Unpin, mut queue: Queue, shared: Arc<Shared>) {
    let mut closed = shared.closed.subscribe();
    loop {
        let next = tokio::select! {
            biased;
            _ = closed.wait_for(|closed| *closed) => None,
            next = queue.next(&shared) => next,
        };
        let Some(request) = next else { break };
        let mut segments = Segments::new(request.frame.into_segments());
        let done = match request.expect {
            Expect::Answer => {
                // Added before the write, because the response may arrive before the write call returns.
                let pending = Pending {
                    correlation: request.correlation,
                    answer: request.answer,
                };
                shared.state.lock().pending.push_back(pending);
                None
            }
            Expect::Nothing => Some(request.answer),
        };
        let written = tokio::select! {
            biased;
            _ = closed.wait_for(|closed| *closed) => break,
            written = write_all(&mut write, &mut segments) => written,
        };
        if written.is_err() {
            break;
        }
        if let Some(answer) = done {
            let _ = answer.send(Ok(Bytes::new()));
        }
    }
    shared.end();
    for request in queue.close() {
        let _ = request.answer.send(Err(Ended::NotSent));
    }
    let _ = runtime::timeout(FAREWELL_MAX, write.shutdown()).await;
}

async fn write_all(write: &mut (impl AsyncWrite + Unpin), segments: &mut Segments) -> std::io::Result<()> {
    write.write_all_buf(segments).await?;
    // TLS may have kept a part.
    write.flush().await
}

async fn read_answers(read: impl AsyncRead + Unpin, shared: Arc<Shared>) {
    let mut read = BufReader::with_capacity(READ_BUFFER, read);
    let mut closed = shared.closed.subscribe();
    loop {
        let frame = tokio::select! {
            biased;
            _ = closed.wait_for(|closed| *closed) => break,
            frame = read_frame(&mut read) => frame,
        };
        let frame = match frame {
            Ok(frame) => frame,
            Err(error) => {
                shared.state.lock().mismatch = tls::mismatch(error);
                break;
            }
        };
        if !shared.deliver(frame) {
            break;
        }
    }
    shared.end();
}

/// Reads a response. A length that no response has is an error that holds it.
async fn read_frame(read: &mut BufReader<impl AsyncRead + Unpin>) -> std::io::Result<Bytes> {
    let announced = read.read_i32().await?;
    let Ok(length @ 4..=ANSWER_SIZE_MAX) = usize::try_from(announced) else {
        return Err(std::io::Error::new(
            std::io::ErrorKind::InvalidData,
            BadLength(announced),
        ));
    };
    let mut frame = BytesMut::with_capacity(length);
    let mut limited = read.take(length as u64);
    while frame.len() < length {
        if limited.read_buf(&mut frame).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(frame.freeze())
}

/// No response has this length.
#[derive(Debug, thiserror::Error)]
#[error("invalid length of a response: {0} bytes")]
pub(super) struct BadLength(pub i32);

/// The response to one request, as received. Decoded values borrow from it.
#[derive(Clone, Debug)]
pub(crate) struct Reply {
    pub frame: Bytes,
    pub version: i16,
    /// Decoding passes the response's throttle time to the connection.
    pub throttle: Arc<Throttle>,
}

impl Reply {
    /// Decodes the response to an `R`. The caller must know the type of the request, because the bytes don't contain
    /// it.
    pub fn decode<'r, R: Request>(&'r self) -> Result<R::Response<'r>, DecodeError> {
        let mut reader = Reader::new(&self.frame);
        read_response_header(&mut reader, R::KEY, self.version)?;
        let response = R::Response::decode(&mut reader, self.version)?;
        self.throttle.extend(response.throttle_time_ms());
        Ok(response)
    }

    /// Like `decode`, with the error of a failed request.
    pub fn read<R: Request>(&self) -> Result<R::Response<'_>, RequestError> {
        self.decode::<R>()
            .map_err(|cause| RequestError::Decode { api: R::KEY, cause })
    }
}
