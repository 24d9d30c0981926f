//! `records`: the body is a sequence of objects, and each gets a line of the response, in order, while the request stays open.
//!
//! One task reads and sends the records. Another waits for their acknowledgements, and keeps their memory reserved even if the
//! caller disconnects.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::http::header::EXPECT;
use axum::response::Response;
use bytes::{Buf, Bytes};
use klamm_body::{GZIP_MEMORY_BYTES, Splitter};
use klamm_broker::memory::{Budget, Hold};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::backlog::{Backlog, UNREAD_TIMEOUT};
use super::{Parts, Receipt, Writer};
use crate::call::Sent;
use crate::encoding::Tally;
use crate::error::{BAD_REQUEST, Error, NOT_AUTHENTICATED, TIMEOUT};
use crate::limits::{IDLE_TIMEOUT, READ_TIMEOUT, Size, UNRESERVED_BYTES};
use crate::memory::Reservation;
use crate::partitions::Router;
use crate::{Call, DecodedBody, body, media};

/// Reading pauses while this many records are unanswered or while their memory reaches the size of a window.
const UNANSWERED_MAX: usize = 1000;
const REVOCATION_INTERVAL: Duration = Duration::from_secs(1);

struct Pending {
    outcome: Result<(Sent, Parts), Error>,
    _memory: Option<(Reservation, Hold)>,
}

pub async fn stream(writer: Writer, request: Request) -> Result<Response, Error> {
    let (head, body) = request.into_parts();
    let body = DecodedBody::new(&head.headers, body)?;
    let call = writer.call.clone();
    let mut input = Input {
        _decoder_memory: call
            .reserve(if body.is_compressed() { GZIP_MEMORY_BYTES } else { 0 })
            .await?,
        call: call.clone(),
        body,
        unread: Bytes::new(),
    };
    // Reading sends "100 Continue", which must precede the status.
    if head.headers.contains_key(EXPECT) {
        input.fill(Instant::now() + IDLE_TIMEOUT).await?;
    }
    let (pending, unanswered) = mpsc::channel(UNANSWERED_MAX);
    let (backlog, response) = Backlog::new(&call);
    tokio::spawn(answer(call, Arc::clone(&writer.cluster), unanswered, backlog.clone()));
    tokio::spawn(read(writer, input, pending, backlog));
    Ok(Response::new(response))
}

async fn read(writer: Writer, mut input: Input, pending: mpsc::Sender<Pending>, backlog: Backlog) {
    let result = tokio::select! {
        result = send_all(writer, &mut input, &pending) => result,
        () = backlog.until_disconnected() => Ok(()),
        () = backlog.until_ignored() => Err(Error::new(TIMEOUT, format!(
            "this record and all later ones were not written, because the response was not read for \
             {UNREAD_TIMEOUT:?}; read it while sending, or send shorter requests"
        ))),
    };
    drop(backlog);
    if let Err(error) = result {
        let last = Pending {
            outcome: Err(error),
            _memory: None,
        };
        tokio::join!(async move { drop(pending.send(last).await) }, input.body.discard());
    }
}

/// An error ends the stream, because the next record cannot be found or must not be written.
async fn send_all(mut writer: Writer, input: &mut Input, pending: &mpsc::Sender<Pending>) -> Result<(), Error> {
    let limits = writer.call.proxy.limits;
    let window = Budget::new(limits.window_bytes, IDLE_TIMEOUT);
    let mut router = Router::default();
    let mut is_empty = true;
    while let Ok(slot) = pending.reserve().await {
        let Some((text, mut memory)) = input.next_object().await? else {
            break;
        };
        is_empty = false;
        let mut turn = window.hold();
        // The earlier records have their own timeouts.
        while turn
            .grow_to(Size::of_one(text.len()).cost().min(window.total_bytes()))
            .await
            .is_err()
        {}
        input.check_login()?;
        let sending = async {
            let (mut record, parts) = writer.encode(klamm_body::text(&text)?).await?;
            Tally::for_v3(limits).add(&record).await?;
            memory.resize(Size::of(&record).cost()).await?;
            record.partition = router.partition(&writer.call, &record);
            Ok((writer.call.send(record).await, parts))
        };
        let outcome = sending.await;
        let has_failed = outcome.is_err();
        if has_failed {
            memory.shrink_to(Size::of_one(0).cost());
        }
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

async fn answer(call: Call, cluster: Arc<str>, mut unanswered: mpsc::Receiver<Pending>, backlog: Backlog) {
    while let Some(Pending { outcome, _memory }) = unanswered.recv().await {
        let receipt = async {
            let (sent, parts) = outcome?;
            Ok::<_, Error>(Receipt::new(None, &cluster, &call.delivery(sent).await?, parts))
        };
        let mut line = receipt
            .await
            .map_or_else(|error| media::to_json(&error), |receipt| media::to_json(&receipt));
        line.extend(b"\r\n");
        backlog.push(line).await;
    }
}

struct Input {
    call: Call,
    body: DecodedBody,
    unread: Bytes,
    _decoder_memory: Reservation,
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
        let limits = self.call.proxy.limits;
        let mut splitter = Splitter::default();
        let mut text = Vec::new();
        let is_short = self.read_object(&mut splitter, &mut text, UNRESERVED_BYTES).await?;
        let length_max = if is_short {
            text.len()
        } else {
            self.body.length_max().unwrap_or(usize::MAX)
        };
        let mut memory = self
            .call
            .reserve(limits.v3_cost_max(length_max.min(limits.record_bytes)))
            .await?;
        if !is_short {
            self.read_object(&mut splitter, &mut text, limits.record_bytes).await?;
        }
        if text.len() > limits.record_bytes {
            return Err(Error::too_large("the record", limits.record_bytes, "bytes"));
        }
        memory.shrink_to(limits.v3_cost_max(text.len()));
        Ok(Some((text, memory)))
    }

    /// Returns true at the end of the object, and false as soon as its incomplete `text` exceeds `bytes_max`.
    async fn read_object(
        &mut self,
        splitter: &mut Splitter,
        text: &mut Vec<u8>,
        bytes_max: usize,
    ) -> Result<bool, Error> {
        let deadline = Instant::now() + READ_TIMEOUT;
        while text.len() <= bytes_max {
            if !self.fill(deadline).await? {
                return Err(Error::new(
                    BAD_REQUEST,
                    "the request ended in the middle of a JSON object",
                ));
            }
            let end = splitter.feed(&self.unread)?;
            text.extend_from_slice(&self.unread.split_to(end.unwrap_or(self.unread.len())));
            if end.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Waits until there are unread bytes. Returns false at the end of the body.
    async fn fill(&mut self, deadline: Instant) -> Result<bool, Error> {
        while self.unread.is_empty() {
            self.check_login()?;
            if Instant::now() > deadline {
                return Err(body::timed_out());
            }
            if let Ok(chunk) = timeout(REVOCATION_INTERVAL, self.body.next()).await {
                let Some(chunk) = chunk? else { return Ok(false) };
                self.unread = chunk.into();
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
