//! Answers that are written while somebody reads them: pages of messages, live messages, and files.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;

use crate::refusal::Refusal;

/// What is written at once, if nobody waits for it.
const CHUNK_BYTES: usize = 32 * 1024;
/// Larger rows are split, so that the queue of a slow reader is limited in bytes.
const CHUNK_BYTES_MAX: usize = 256 << 10;
/// So many chunks wait for a slow reader.
const CHUNKS_MAX: usize = 8;
/// Streams at the same time, and those of one user. A browser has six connections to a server.
const STREAMS_MAX: usize = 32;
const STREAMS_PER_USER_MAX: usize = 20;

/// The streams that are open, by user.
#[derive(Clone, Default)]
pub struct Streams(Arc<Mutex<HashMap<Option<String>, usize>>>);

/// A stream that is open. It ends when this is dropped.
pub struct OpenStream {
    streams: Streams,
    user: Option<String>,
}

impl Streams {
    /// Counts one more stream.
    pub fn open(&self, user: Option<String>) -> Result<OpenStream, Refusal> {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let all: usize = open.values().sum();
        let own = open.get(&user).copied().unwrap_or(0);
        // Where nobody logs in, all share one name.
        if all >= STREAMS_MAX || (user.is_some() && own >= STREAMS_PER_USER_MAX) {
            let message = format!("Too many open searches, live views and downloads ({all}, of which {own} are yours)");
            return Err(Refusal::busy(message));
        }
        open.insert(user.clone(), own + 1);
        Ok(OpenStream {
            streams: self.clone(),
            user,
        })
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        let mut open = self.streams.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(own) = open.get_mut(&self.user) {
            *own -= 1;
            if *own == 0 {
                open.remove(&self.user);
            }
        }
    }
}

/// Why writing ended early.
#[derive(Debug)]
pub enum Stop {
    /// Nobody reads any more.
    Gone,
    /// If nothing was written yet, this is the answer. Otherwise the stream breaks off.
    Refused(Refusal),
}

impl<R: Into<Refusal>> From<R> for Stop {
    fn from(refusal: R) -> Stop {
        Stop::Refused(refusal.into())
    }
}

/// Where the answer is written.
pub struct Out {
    sender: mpsc::Sender<Result<Bytes, Refusal>>,
    buffer: Vec<u8>,
    has_begun: bool,
}

impl Out {
    /// Adds to what is sent next.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), Stop> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= CHUNK_BYTES {
            self.flush().await
        } else {
            Ok(())
        }
    }

    /// Sends what was written.
    pub async fn flush(&mut self) -> Result<(), Stop> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        self.has_begun = true;
        let mut rest = Bytes::from(std::mem::take(&mut self.buffer));
        while !rest.is_empty() {
            let chunk = rest.split_to(rest.len().min(CHUNK_BYTES_MAX));
            self.sender.send(Ok(chunk)).await.map_err(|_| Stop::Gone)?;
        }
        Ok(())
    }

    /// Whether it is too late for an answer with another status.
    pub fn has_begun(&self) -> bool {
        self.has_begun || !self.buffer.is_empty()
    }
}

/// Answers with what `write` writes. It is cancelled when nobody reads any more.
pub async fn respond<F>(headers: HeaderMap, open: OpenStream, write: impl FnOnce(Out) -> F) -> Response
where
    F: Future<Output = Result<Out, Stop>> + Send + 'static,
{
    let (sender, mut receiver) = mpsc::channel(CHUNKS_MAX);
    let written = write(Out {
        sender: sender.clone(),
        buffer: Vec::new(),
        has_begun: false,
    });
    tokio::spawn(async move {
        let _open = open;
        let ended = tokio::select! {
            () = sender.closed() => return,
            ended = written => ended,
        };
        let ended = match ended {
            Ok(mut out) => out.flush().await,
            Err(stop) => Err(stop),
        };
        if let Err(Stop::Refused(refusal)) = ended {
            let _ = sender.send(Err(refusal)).await;
        }
    });
    let first = match receiver.recv().await {
        Some(Err(refusal)) => return refusal.into_response(),
        Some(Ok(first)) => first,
        None => Bytes::new(),
    };
    let rest = stream::unfold(receiver, async |mut receiver| Some((receiver.recv().await?, receiver)));
    let chunks = stream::iter([Ok(first)]).chain(rest);
    let chunks = chunks.map(|chunk| chunk.map_err(|refusal: Refusal| std::io::Error::other(refusal.message)));
    (headers, Body::from_stream(chunks)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_counted_until_they_end() {
        let streams = Streams::default();
        let alice = || streams.open(Some("alice".to_owned()));
        let mut open: Vec<OpenStream> = (0..STREAMS_PER_USER_MAX).map(|_| alice().unwrap()).collect();
        assert_eq!(alice().err().map(|refusal| refusal.status.as_u16()), Some(429));
        open.pop();
        open.push(alice().unwrap());
        let others: Vec<OpenStream> = (STREAMS_PER_USER_MAX..STREAMS_MAX)
            .map(|_| streams.open(None).unwrap())
            .collect();
        assert!(streams.open(Some("bob".to_owned())).is_err());
        drop((open, others));
        assert!(streams.0.lock().unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_large_row_waits_for_its_reader() {
        let streams = Streams::default();
        let row = "x".repeat(2 * CHUNKS_MAX * CHUNK_BYTES_MAX);
        let written = row.clone();
        let response = respond(
            HeaderMap::new(),
            streams.open(None).unwrap(),
            async move |mut out: Out| {
                out.write(written.as_bytes()).await?;
                Ok(out)
            },
        );
        let response = response.await;
        assert_eq!(streams.0.lock().unwrap().len(), 1, "the stream still counts");
        assert_eq!(answer(response).await, (200, Some(row)));
    }

    async fn answer(response: Response) -> (u16, Option<String>) {
        let status = response.status().as_u16();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.ok();
        (status, body.map(|body| String::from_utf8(body.to_vec()).unwrap()))
    }

    #[tokio::test]
    async fn a_refusal_is_the_answer_unless_something_was_written() {
        let open = || Streams::default().open(None).unwrap();
        let written = respond(HeaderMap::new(), open(), async |mut out: Out| {
            out.write(b"one").await?;
            out.flush().await?;
            out.write(b", two").await?;
            Ok(out)
        });
        assert_eq!(answer(written.await).await, (200, Some("one, two".to_owned())));
        let refused = respond(HeaderMap::new(), open(), async |_| Err(Refusal::bad("no").into()));
        let (status, body) = answer(refused.await).await;
        assert_eq!((status, body.unwrap().contains("No.")), (400, true));
        let late = respond(HeaderMap::new(), open(), async |mut out: Out| {
            out.write(b"one").await?;
            out.flush().await?;
            Err(Refusal::bad("no").into())
        });
        assert_eq!(answer(late.await).await, (200, None), "the stream breaks off");
    }
}
