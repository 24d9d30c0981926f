//! One connection: reads requests and writes responses, in order.
//!
//! Kafka's rules:
//! * Responses are always sent in the order of the requests.
//! * Requests are performed one at a time, so a waiting Fetch blocks the requests after it.
//! * One exception: while Produce requests wait for their acknowledgement, further ones are passed to the broker at
//!   once, in the order of arrival. Producers keep several requests in flight and expect no round trip between them.
//! * A connection that has exceeded a quota is paused: it still sends responses, but neither reads nor starts requests.
//!
//! ```text
//!   socket ─► frames ─► held (one, waits until it is alone) ─┐
//!                 └──── Produce behind Produces ─────────────┴► in flight, in order ─► socket
//! ```
//!
//! An idle connection holds no buffer. This module knows only which API a request is for.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesOrdered, StreamExt};
use klamm_broker::connection_limit::ConnectionPermit;
use klamm_broker::memory::{Hold, Priority};
use klamm_security::sasl::token::TOKEN_BYTES_MAX;
use klamm_wire::ApiKey;
use tokio::time::{Instant, Sleep};
use tokio_util::sync::CancellationToken;

use crate::context::Client;
use crate::dispatch;
use crate::quotas::{self, Account};

use super::closed::{Closed, LOGIN_MAX};
use super::faults::Watched;
use super::frame::{Filled, FrameReader, ReadError};
use super::outgoing::{Outgoing, WriteError};
use super::request::{Answer, Reply, Request, RequestError, Served, Started};
use super::transport::Transport;

/// Bytes that may be read ahead while the next request cannot start yet: enough to notice that the peer has closed.
const READ_AHEAD_BYTES: usize = 4096;
/// How often a paused connection checks whether its quota has changed.
const QUOTA_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The largest request before the login. With its length it fits into a buffer that takes no memory from others.
const LOGIN_BYTES_MAX: usize = 4092;
/// A full node closes the connections that have sent nothing this long after they were opened.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// What the connection waits for.
enum Event {
    Answered(Answer),
    Filled(Result<Filled, ReadError>),
    Timer,
    Crowded,
    Stop,
}

/// A request that has not started, and what it waits for.
enum Held {
    Turn(Request, Served),
    /// A Produce request needs memory for this many entries.
    Memory(Request, usize),
}

pub(crate) struct Connection {
    stream: Transport,
    client: Arc<Client>,
    reader: FrameReader,
    outgoing: Outgoing,
    /// Responses in progress, in the order of their requests.
    in_flight: FuturesOrdered<BoxFuture<'static, Answer>>,
    /// The API of the request in flight, if no other request may start before it ends.
    alone: Option<ApiKey>,
    /// A request that waits until nothing is in flight.
    held: Option<Held>,
    /// The end of the throttle time.
    paused_until: Option<Instant>,
    paused_memory: Option<Hold>,
    /// Why no more requests are read: the connection closes once everything in flight has been answered.
    ending: Option<Closed>,
    last_active: Instant,
    /// When the connection was opened. `None` once a request has arrived.
    silent_since: Option<Instant>,
    /// Until when the client must have logged in. `None` once it has.
    login_until: Option<Instant>,
    /// Lets the client send a token of more than `LOGIN_BYTES_MAX`, until it has logged in.
    token_permit: Option<ConnectionPermit>,
}

impl Connection {
    pub fn new(stream: Transport, client: Arc<Client>) -> Self {
        let shared = &client.shared;
        let (login_until, frame_bytes_max, budget) = if client.session.is_open() {
            (None, shared.settings.request_bytes_max, &shared.budget)
        } else {
            (Some(Instant::now() + LOGIN_MAX), LOGIN_BYTES_MAX, &shared.login_budget)
        };
        let mut reader = FrameReader::new(budget.clone(), frame_bytes_max);
        if login_until.is_none() {
            reader.note_login();
        }
        Self {
            stream,
            client,
            reader,
            outgoing: Outgoing::default(),
            in_flight: FuturesOrdered::new(),
            alone: None,
            held: None,
            paused_until: None,
            paused_memory: None,
            ending: None,
            last_active: Instant::now(),
            silent_since: Some(Instant::now()),
            login_until,
            token_permit: None,
        }
    }

    /// Serves until the connection ends, and returns why. By then all due responses have been sent and all memory is
    /// released. The caller must still close the stream.
    pub async fn run(mut self, stop: CancellationToken) -> (Closed, Transport) {
        let client = self.client.clone();
        let closed = match quotas::timed(&client, pin!(self.serve(stop))).await {
            Ok(never) => match never {},
            Err(closed) => closed,
        };
        // A waiting ShareFetch gives its records back first, so that their delivery does not count.
        drop(self.in_flight);
        client.end_share_sessions();
        (closed, self.stream)
    }

    async fn serve(&mut self, stop: CancellationToken) -> Result<std::convert::Infallible, Closed> {
        let mut stop = pin!(stop.cancelled_owned());
        let mut timer = pin!(tokio::time::sleep_until(self.deadline()));
        loop {
            self.start_what_may_start().await;
            if self.ending.is_some() && self.alone == Some(ApiKey::ShareFetch) {
                self.abandon_share_fetch().await;
                continue;
            }
            self.limit_paused_memory();
            // Requests that arrived before the peer closed are performed after the pause.
            let resumes = self.paused_until.is_some() && matches!(self.ending, Some(Closed::ByPeer));
            if self.in_flight.is_empty()
                && !resumes
                && let Some(closed) = self.ending.take()
            {
                return Err(closed);
            }
            if let Some(until) = self.paused_until {
                timer.as_mut().reset(until.min(Instant::now() + QUOTA_CHECK_INTERVAL));
            } else if let Some(due) = self
                .client
                .next_coordinator_check()
                .filter(|_| self.in_flight.is_empty())
            {
                timer.as_mut().reset(due.min(self.deadline()));
            } else if self.reader.holds_memory() && timer.deadline() > self.deadline() {
                timer.as_mut().reset(self.deadline());
            }
            let event = self.wait(timer.as_mut(), stop.as_mut()).await;
            klamm_transport::cut::connected().await;
            match event {
                Event::Answered(answer) => self.send(answer).await?,
                Event::Filled(Ok(Filled::More)) => self.filled()?,
                Event::Filled(Ok(Filled::End)) => self.peer_ended(),
                Event::Filled(Err(error)) => self.ending = Some(error.into()),
                Event::Timer if self.paused_until.is_some() => self.refresh_quotas(),
                Event::Timer => self.check_timeout(timer.as_mut())?,
                Event::Crowded if self.silent_since.is_some_and(|since| since.elapsed() >= SILENCE_MAX) => {
                    return Err(Closed::Silent);
                }
                Event::Crowded => {}
                Event::Stop => return Err(self.stop().await),
            }
        }
    }

    /// Ends a paused connection if its buffered requests do not fit into the memory that paused connections may keep.
    fn limit_paused_memory(&mut self) {
        self.paused_memory = self.paused_until.and_then(|_| {
            let held = match &self.held {
                Some(Held::Turn(request, _) | Held::Memory(request, _)) => request.reserved_bytes(),
                None => 0,
            };
            let bytes = held + self.reader.reserved_bytes();
            let unchanged = self.paused_memory.take().filter(|hold| hold.bytes() == bytes);
            unchanged.or_else(|| self.client.shared.paused_budget.try_hold(bytes))
        });
        if self.paused_until.is_some() && self.paused_memory.is_none() {
            self.ending = Some(Closed::PausedMemory);
        }
    }

    fn refresh_quotas(&self) {
        if let Some(account) = self.client.account.get() {
            account.refresh(self.client.image().quotas());
        }
    }

    /// Data has arrived. A client that sends without end must not keep the timer from being looked at.
    fn filled(&mut self) -> Result<(), Closed> {
        self.last_active = Instant::now();
        let is_late = self.login_until.is_some_and(|until| until <= self.last_active);
        if is_late && self.in_flight.is_empty() {
            Err(Closed::NotLoggedIn)
        } else {
            Ok(())
        }
    }

    async fn wait(&mut self, timer: Pin<&mut Sleep>, stop: Pin<&mut impl Future<Output = ()>>) -> Event {
        let may_read = self.ending.is_none()
            && self.paused_until.is_none()
            && (self.may_start() || self.reader.buffered() < READ_AHEAD_BYTES);
        tokio::select! {
            biased;
            Some(answer) = self.in_flight.next(), if !self.in_flight.is_empty() => Event::Answered(answer),
            filled = self.reader.fill(&mut self.stream), if may_read => Event::Filled(filled),
            () = timer => Event::Timer,
            () = self.client.shared.crowded.notified(), if self.silent_since.is_some() => Event::Crowded,
            () = stop => Event::Stop,
        }
    }

    /// Whether a further Produce request may start.
    fn may_start(&self) -> bool {
        let in_flight_max = self.client.shared.settings.produce_in_flight_max;
        self.held.is_none() && self.alone.is_none() && self.in_flight.len() < in_flight_max
    }

    async fn start_what_may_start(&mut self) {
        while !self.update_pause() {
            let started = match self.held.take_if(|_| self.in_flight.is_empty()) {
                Some(held) => self.start_held(held).await.map(Some),
                None if self.may_start() => self.take_request().await,
                None => return,
            };
            match started {
                Ok(Some(())) => {}
                Ok(None) => return,
                Err(closed) => {
                    self.ending = Some(closed);
                    return;
                }
            }
        }
    }

    /// Returns whether a quota pauses the connection. A pause does not count as the client's silence or lock time.
    fn update_pause(&mut self) -> bool {
        if self.paused_until.is_some() {
            self.last_active = Instant::now();
        }
        let known = self.paused_until;
        self.paused_until = self.client.account.get().and_then(|account| account.paused_until());
        if let Some(until) = self.paused_until.filter(|&until| Some(until) > known) {
            let now = Instant::now();
            self.client.extend_locks(until - known.unwrap_or(now).max(now));
        }
        self.paused_until.is_some()
    }

    /// Takes one request from the buffer. A Produce request is started if possible, any other is held. `None` if no whole
    /// request has arrived.
    async fn take_request(&mut self) -> Result<Option<()>, Closed> {
        if !matches!(self.ending, None | Some(Closed::ByPeer)) {
            return Ok(None);
        }
        let Some(frame) = self.reader.next_frame()? else {
            return Ok(None);
        };
        self.silent_since = None;
        let received_bytes = frame.oversize_bytes.unwrap_or(frame.bytes.len());
        self.client.shared.metrics.received_bytes.add(received_bytes as u64);
        if self.client.session.awaits_raw_message() {
            self.alone = Some(ApiKey::SaslAuthenticate);
            self.in_flight
                .push_back(dispatch::answer_raw_message(self.client.clone(), frame));
            return Ok(Some(()));
        }
        let (mut request, served) = Request::parse(frame.bytes, frame.hold, &self.client.shared.entry_budget)?;
        self.client
            .session
            .admits(request.key, self.last_active.into_std())
            .map_err(RequestError::from)?;
        request.oversize_bytes = frame.oversize_bytes;
        request.entries_max = self.client.shared.settings.request_entries_max;
        request.account = Account::for_request(&self.client, request.key, request.client_id());
        // Requests in flight are not polled while a fault delays a write, so their responses must go out first.
        if request.key == ApiKey::Produce && !self.update_pause() && !Watched::may_delay(&request) {
            self.start_produce(request).await?;
        } else {
            self.held = Some(Held::Turn(request, served));
        }
        Ok(Some(()))
    }

    async fn start_produce(&mut self, request: Request) -> Result<(), Closed> {
        let started = match Watched::of(&self.client, &request) {
            None => dispatch::start_produce(self.client.clone(), request).await?,
            Some(watched) => watched.start_produce(request).await?,
        };
        match started {
            Started::InFlight(answer) => self.in_flight.push_back(answer),
            Started::NeedsMemory(request, entries) => self.held = Some(Held::Memory(*request, entries)),
        }
        Ok(())
    }

    /// Waiting for memory is safe only here, with nothing in flight: requests in flight are not polled during the wait,
    /// so they could not release their own memory.
    async fn start_held(&mut self, held: Held) -> Result<(), Closed> {
        let produce = match held {
            Held::Memory(request, entries) => {
                request.entry_memory.reserve(entries).await?;
                request
            }
            Held::Turn(request, _) if request.key == ApiKey::Produce => request,
            Held::Turn(mut request, served) => {
                let bytes_max = self.client.shared.settings.request_memory_bytes_max / 4;
                request.reserve_for_decoding(bytes_max).await?;
                self.alone = Some(request.key);
                self.in_flight.push_back(match Watched::of(&self.client, &request) {
                    None => dispatch::answer(self.client.clone(), request, served),
                    Some(watched) => watched.answer(request, served),
                });
                return Ok(());
            }
        };
        self.start_produce(produce).await
    }

    /// Sends a response, together with the following ones that are ready.
    async fn send(&mut self, answer: Answer) -> Result<(), Closed> {
        let is_fetch = matches!(self.alone, Some(ApiKey::Fetch | ApiKey::ShareFetch));
        let mut next = Some(answer);
        while let Some(answer) = next {
            self.alone = None;
            match answer {
                Ok(Reply::Frame(chunks, _)) => self.queue(chunks),
                Ok(Reply::Nothing) => {}
                Err(error) => {
                    // Responses before the failed one still reach the client.
                    self.flush().await?;
                    return Err(error.into());
                }
            }
            next = ready(&mut self.in_flight).await;
        }
        self.flush().await?;
        if is_fetch {
            // A request that has already arrived does not show that the client has read this response.
            let is_pipelined = self.reader.buffered() > 0;
            self.client
                .response_memory
                .finish(if is_pipelined { Priority::Low } else { Priority::High });
        }
        self.last_active = Instant::now();
        if self.client.session.is_refused() {
            return Err(Closed::LoginRefused);
        }
        if self.login_until.is_some() {
            self.go_on_with_login();
        }
        Ok(())
    }

    /// The client has had an answer before the end of its login. Its next request may be larger.
    fn go_on_with_login(&mut self) {
        let (shared, session) = (&self.client.shared, &self.client.session);
        if session.is_open() {
            (self.login_until, self.token_permit) = (None, None);
            self.reader.allow(shared.settings.request_bytes_max, &shared.budget);
            self.reader.note_login();
        } else if session.awaits_token() && self.token_permit.is_none() {
            // Without a permit, only a short token can be shown.
            self.token_permit = shared.token_limit.take(self.client.peer.ip());
            if self.token_permit.is_some() {
                self.reader.allow(TOKEN_BYTES_MAX, &shared.login_budget);
            }
        }
    }

    fn queue(&mut self, chunks: Vec<Bytes>) {
        let bytes: usize = chunks.iter().map(Bytes::len).sum();
        self.client.shared.metrics.sent_bytes.add(bytes as u64);
        self.outgoing.push(chunks);
    }

    async fn flush(&mut self) -> Result<(), WriteError> {
        let idle_max = self.client.idle_max;
        let wait_max = self.login_until.map_or(idle_max, |_| LOGIN_MAX.min(idle_max));
        if self.outgoing.send_now(&mut self.stream)? {
            return Ok(());
        }
        let memory = &self.client.shared.responses;
        Box::pin(
            self.outgoing
                .send_within(&mut self.stream, wait_max, memory, &self.client.response_memory),
        )
        .await
    }

    /// The peer sends no more requests. A waiting Fetch is dropped; a Produce is still performed.
    fn peer_ended(&mut self) {
        self.ending.get_or_insert(Closed::ByPeer);
        if self.alone == Some(ApiKey::Fetch) {
            self.in_flight = FuturesOrdered::new();
            self.alone = None;
        }
    }

    /// A closed or reset connection must not wait for records, because its session holds locks until it ends. One poll
    /// submits the request's acknowledgements.
    async fn abandon_share_fetch(&mut self) {
        ready(&mut self.in_flight).await;
        self.in_flight = FuturesOrdered::new();
        self.alone = None;
    }

    fn wait_max(&self) -> Duration {
        let settings = &self.client.shared.settings;
        if self.reader.holds_memory() {
            settings.stalled_max.min(self.client.idle_max)
        } else {
            self.client.idle_max
        }
    }

    /// When the client has been silent for too long, or should have logged in.
    fn deadline(&self) -> Instant {
        let silent = self.last_active + self.wait_max();
        self.login_until.map_or(silent, |until| until.min(silent))
    }

    /// The timer only triggers this check; it is not reset for every request.
    fn check_timeout(&mut self, timer: Pin<&mut Sleep>) -> Result<(), Closed> {
        let deadline = self.deadline();
        if !self.in_flight.is_empty() {
            let wait_max = self
                .login_until
                .map_or(self.wait_max(), |_| LOGIN_MAX.min(self.wait_max()));
            timer.reset(Instant::now() + wait_max);
        } else if self.client.take_coordinator_prompt() {
            return Err(RequestError::Prompted.into());
        } else if deadline > Instant::now() {
            timer.reset(deadline);
        } else if self.login_until.is_some() {
            return Err(Closed::NotLoggedIn);
        } else if self.reader.holds_memory() {
            return Err(Closed::Stalled);
        } else {
            return Err(Closed::Idle);
        }
        Ok(())
    }

    /// The node is stopping: waits briefly for the requests in flight and sends their responses. Starts nothing new.
    async fn stop(&mut self) -> Closed {
        let wait_max = self.client.shared.settings.stop_wait_max;
        let drain = async {
            while let Some(answer) = self.in_flight.next().await {
                match answer {
                    Ok(Reply::Frame(chunks, _)) => self.queue(chunks),
                    Ok(Reply::Nothing) => continue,
                    // Without this response, the client would match the following ones to the wrong requests.
                    Err(_) => return,
                }
                if self.outgoing.send(&mut self.stream, wait_max).await.is_err() {
                    return;
                }
            }
        };
        // If this times out, the client gets no response. A Produce may then have been persisted, as after any lost
        // connection.
        let _ = tokio::time::timeout(wait_max, drain).await;
        Closed::Stopping
    }
}

/// Returns the next response if it is ready.
async fn ready(in_flight: &mut FuturesOrdered<BoxFuture<'static, Answer>>) -> Option<Answer> {
    if in_flight.is_empty() {
        return None;
    }
    tokio::select! {
        biased;
        answer = in_flight.next() => answer,
        () = std::future::ready(()) => None,
    }
}
