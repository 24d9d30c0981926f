//! Reads bodies within the memory budget.
//!
//! Requests that wait for more memory while they hold some could block each other for good. So a request reserves the
//! most that it may need, and returns the surplus.

use axum::body::{Body, BodyDataStream, HttpBody};
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_ENCODING;
use bytes::{Buf, Bytes};
use futures_util::StreamExt;
use klamm_body::Decoder;
use tokio::time::timeout;

use crate::Call;
use crate::error::{Error, TIMEOUT};
use crate::limits::{READ_TIMEOUT, UNRESERVED_BYTES};
use crate::memory::Reservation;

/// A request's body, decompressed and converted to UTF-8.
pub struct DecodedBody {
    chunks: Option<BodyDataStream>,
    undecoded: Bytes,
    decoder: Decoder,
    content_length: Option<usize>,
}

impl DecodedBody {
    /// # Errors
    /// The request names an unknown compression.
    pub fn new(headers: &HeaderMap, body: Body) -> Result<DecodedBody, klamm_body::Error> {
        let encodings = Vec::from_iter(headers.get_all(CONTENT_ENCODING).iter().map(|value| value.as_bytes()));
        Ok(DecodedBody {
            decoder: Decoder::new(&String::from_utf8_lossy(&encodings.join(&b',')))?,
            content_length: body.size_hint().exact().and_then(|length| length.try_into().ok()),
            chunks: Some(body.into_data_stream()),
            undecoded: Bytes::new(),
        })
    }

    pub fn is_compressed(&self) -> bool {
        self.decoder.is_compressed()
    }

    /// An upper bound for the whole text. The first piece may reveal UTF-16, which has no such bound.
    pub fn length_max(&self) -> Option<usize> {
        self.content_length.filter(|_| !self.decoder.expands())
    }

    /// The next piece of text, which may be empty. A cancelled call loses nothing.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<u8>>, klamm_body::Error> {
        let Some(chunks) = &mut self.chunks else {
            return Ok(None);
        };
        // One chunk can hold a thousand pieces.
        tokio::task::coop::consume_budget().await;
        while self.undecoded.is_empty() {
            let Some(chunk) = chunks.next().await else {
                self.chunks = None;
                return self.decoder.finish().map(Some);
            };
            self.undecoded = chunk.map_err(|_| klamm_body::Error::Incomplete)?;
        }
        let mut rest = &self.undecoded[..];
        let piece = self.decoder.decode(&mut rest)?;
        self.undecoded.advance(self.undecoded.len() - rest.len());
        Ok(Some(piece))
    }

    /// Appends to `text`. Returns true at the end of the body, and false as soon as `text` exceeds `bytes_max`.
    ///
    /// # Errors
    /// The body is incomplete, or cannot be decoded.
    pub async fn read(&mut self, text: &mut Vec<u8>, bytes_max: usize) -> Result<bool, klamm_body::Error> {
        while text.len() <= bytes_max {
            let Some(piece) = self.next().await? else {
                return Ok(true);
            };
            text.extend(piece);
        }
        Ok(false)
    }

    /// Skips the rest. Many clients read no response before they have sent their whole request.
    pub(crate) async fn discard(self) {
        if let Some(mut chunks) = self.chunks {
            let _ = timeout(READ_TIMEOUT, async { while let Some(Ok(_)) = chunks.next().await {} }).await;
        }
    }
}

/// Reads a whole body. `cost` gives the memory that the request may need for a text of some length.
pub async fn read(
    call: &Call,
    request: Request,
    bytes_max: usize,
    cost: impl Fn(usize) -> usize,
) -> Result<(Vec<u8>, Reservation), Error> {
    let too_large = || Error::too_large("the request", bytes_max, "bytes");
    let (head, body) = request.into_parts();
    let mut body = DecodedBody::new(&head.headers, body)?;
    if body.length_max() > Some(bytes_max) {
        return Err(too_large());
    }
    let mut text = Vec::new();
    let length_max = if !body.is_compressed() && read_in_time(&mut body, &mut text, UNRESERVED_BYTES).await? {
        text.len()
    } else {
        body.length_max().unwrap_or(bytes_max)
    };
    let mut memory = call.reserve(cost(length_max)).await?;
    text.reserve_exact(length_max.saturating_sub(text.len()));
    if !read_in_time(&mut body, &mut text, bytes_max).await? {
        return Err(too_large());
    }
    text.shrink_to_fit();
    memory.shrink_to(cost(text.len()));
    Ok((text, memory))
}

async fn read_in_time(body: &mut DecodedBody, text: &mut Vec<u8>, bytes_max: usize) -> Result<bool, Error> {
    Ok(timeout(READ_TIMEOUT, body.read(text, bytes_max))
        .await
        .map_err(|_| timed_out())??)
}

pub fn timed_out() -> Error {
    Error::new(TIMEOUT, "timed out waiting for the rest of the request")
}
