//! `records`: the body is a sequence of objects, and each gets a line of the response, in order, while the request stays open.
//!
//! One task reads and sends the records. Another waits for their acknowledgements, and keeps their memory reserved even if the
//! caller disconnects.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::extract::Request;
use axum::http::header::EXPECT;
use axum::response::Response;
use bytes::{Buf, Bytes};
use futures_util::{StreamExt, stream};
use klamm_broker::memory::{Budget, Hold};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::splitter::Splitter;
use super::{Parts, Receipt, Writer};
use crate::call::{Reservation, Sent};
use crate::encoding::Tally;
use crate::error::{BAD_REQUEST, Error, NOT_AUTHENTICATED};
use crate::limits::{IDLE_TIMEOUT, READ_TIMEOUT, cost};
use crate::{Call, body, media};

/// Reading pauses while this many records are unanswered or while their memory reaches the size limit of a request.
const UNANSWERED_MAX: usize = 1000;
/// Lines that wait for the connection.
const LINES_MAX: usize = 32;
const REVOCATION_INTERVAL: Duration = Duration::from_secs(1);

struct Pending {
    outcome: Result<(Sent, Parts), Error>,
    _memory: Option<(Reservation, Hold)>,
}

pub async fn stream(writer: Writer, request: Request) -> Response {
    let expects_continue = request.headers().contains_key(EXPECT);
    let mut input = Input {
        call: writer.call.clone(),
        chunks: request.into_body().into_data_stream(),
        unread: Bytes::new(),
    };
    // Reading sends "100 Continue", which must precede the status.
    if expects_continue && let Err(error) = input.fill(Instant::now() + IDLE_TIMEOUT).await {
        return media::respond(error.status(), &error, None);
    }
    let (pending, unanswered) = mpsc::channel(UNANSWERED_MAX);
    let (lines, mut unsent) = mpsc::channel(LINES_MAX);
    tokio::spawn(answer(
        writer.call.clone(),
        Arc::clone(&writer.cluster),
        unanswered,
        lines,
    ));
    let reading = AbortOnDropHandle::new(tokio::spawn(async move {
        if let Err(error) = send_all(writer, input, &pending).await {
            let _ = pending
                .send(Pending {
                    outcome: Err(error),
                    _memory: None,
                })
                .await;
        }
    }));
    // Each line is a chunk of its own, because some clients parse chunks instead of lines.
    Response::new(Body::from_stream(stream::poll_fn(move |context| {
        let _ends_with_the_response = &reading;
        unsent.poll_recv(context).map(|line| line.map(Ok::<_, Infallible>))
    })))
}

/// An error ends the stream, because the next record cannot be found or must not be written.
async fn send_all(mut writer: Writer, mut input: Input, pending: &mpsc::Sender<Pending>) -> Result<(), Error> {
    let limits = writer.call.proxy.limits;
    let window = Budget::new(limits.request_bytes, IDLE_TIMEOUT);
    let mut is_empty = true;
    while let Ok(slot) = pending.reserve().await {
        let Some((text, mut memory)) = input.next_object().await? else {
            break;
        };
        is_empty = false;
        let mut turn = window.hold();
        turn.grow_to(cost(text.len(), 1).min(window.total_bytes()))
            .await
            .map_err(|_| body::timed_out())?;
        input.check_login()?;
        let sending = async {
            let mut tally = Tally::new(limits);
            let (record, parts) = writer.encode(serde_json::from_slice(&text)?).await?;
            tally.add(&record, &mut memory).await?;
            Ok((writer.call.send(record).await, parts))
        };
        let outcome = sending.await;
        let has_failed = outcome.is_err();
        slot.send(Pending {
            outcome,
            _memory: Some((memory, turn)),
        });
        if has_failed {
            tokio::task::yield_now().await;
        }
    }
    if is_empty {
        Err(Error::new(BAD_REQUEST, "the request contains no record"))
    } else {
        Ok(())
    }
}

async fn answer(call: Call, cluster: Arc<str>, mut unanswered: mpsc::Receiver<Pending>, lines: mpsc::Sender<Bytes>) {
    while let Some(Pending { outcome, _memory }) = unanswered.recv().await {
        let receipt = async {
            let (sent, parts) = outcome?;
            Ok::<_, Error>(Receipt::new(None, &cluster, &call.delivery(sent).await?, parts))
        };
        let mut line = receipt
            .await
            .map_or_else(|error| media::to_json(&error), |receipt| media::to_json(&receipt));
        line.extend(b"\r\n");
        let _ = lines.send(line.into()).await;
    }
}

struct Input {
    call: Call,
    chunks: BodyDataStream,
    unread: Bytes,
}

impl Input {
    /// `None` at the end of the body.
    async fn next_object(&mut self) -> Result<Option<(Vec<u8>, Reservation)>, Error> {
        loop {
            if !self.fill(Instant::now() + IDLE_TIMEOUT).await? {
                return Ok(None);
            }
            self.unread
                .advance(self.unread.len() - self.unread.trim_ascii_start().len());
            if !self.unread.is_empty() {
                break;
            }
        }
        let (deadline, bytes_max) = (Instant::now() + READ_TIMEOUT, self.call.proxy.limits.request_bytes);
        let (mut splitter, mut text, mut memory) = (Splitter::default(), Vec::new(), self.call.reservation());
        while self.fill(deadline).await? {
            let end = splitter.feed(&self.unread)?;
            let piece = self.unread.split_to(end.unwrap_or(self.unread.len()));
            if text.len() + piece.len() > bytes_max {
                return Err(Error::too_large("the record", bytes_max, "bytes"));
            }
            memory.grow_to(cost(text.len() + piece.len(), 1)).await?;
            text.extend_from_slice(&piece);
            if end.is_some() {
                return Ok(Some((text, memory)));
            }
        }
        Err(body::incomplete())
    }

    /// Waits until there are unread bytes. Returns false at the end of the body.
    async fn fill(&mut self, deadline: Instant) -> Result<bool, Error> {
        while self.unread.is_empty() {
            self.check_login()?;
            if Instant::now() > deadline {
                return Err(body::timed_out());
            }
            if let Ok(chunk) = timeout(REVOCATION_INTERVAL, self.chunks.next()).await {
                let Some(chunk) = chunk else { return Ok(false) };
                self.unread = chunk.map_err(|_| body::incomplete())?;
            }
        }
        Ok(true)
    }

    fn check_login(&self) -> Result<(), Error> {
        if self.call.caller.is_revoked() {
            Err(Error::new(
                NOT_AUTHENTICATED,
                "the user was deleted, or its password has changed",
            ))
        } else {
            Ok(())
        }
    }
}
