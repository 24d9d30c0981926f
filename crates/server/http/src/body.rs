//! Bodies of the console and the registry. Those of requests are read whole and are limited; those of answers may go on
//! for ever, and are made on the thread of the console while a connection only passes them on.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use hyper::body::Body as _;
use klamm_broker::connection_limit::{ConnectionLimit, ConnectionPermit};
use klamm_rest::DecodedBody;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::refusal::Refusal;

/// A record of a megabyte, written as text.
const BYTES_MAX: usize = 4 << 20;
/// Larger bodies need a permit.
const SMALL_BYTES_MAX: usize = 64 << 10;
const LARGE_MAX: usize = 16;
const LARGE_PER_ADDRESS_MAX: usize = 4;
/// How long a client may take to send one.
const READ_MAX: Duration = Duration::from_secs(30);
/// Parts of an answer that wait for the client.
const PARTS_MAX: usize = 2;

/// The limit on large bodies that are being read.
pub(crate) fn limit() -> Arc<ConnectionLimit> {
    ConnectionLimit::new(LARGE_MAX, LARGE_PER_ADDRESS_MAX)
}

/// Reads the body of a request. Returns also the permit that a large one takes.
pub(crate) async fn read(
    headers: &HeaderMap,
    body: Body,
    limit: &Arc<ConnectionLimit>,
    address: IpAddr,
) -> Result<(Bytes, Option<ConnectionPermit>), Refusal> {
    let mut body = DecodedBody::new(headers, body)?;
    if body.length_max() > Some(BYTES_MAX) {
        return Err(Refusal::TooLarge { bytes_max: BYTES_MAX });
    }
    let permit = if body.length_max().is_some_and(|bytes| bytes <= SMALL_BYTES_MAX) {
        None
    } else {
        Some(limit.take(address).ok_or(Refusal::TooMany)?)
    };
    let mut text = Vec::new();
    let is_whole = timeout(READ_MAX, body.read(&mut text, BYTES_MAX)).await;
    if !is_whole.map_err(|_| Refusal::Slow)?? {
        return Err(Refusal::TooLarge { bytes_max: BYTES_MAX });
    }
    klamm_body::text(&text)?;
    // A body of unknown length may turn out to be small.
    let permit = permit.filter(|_| text.len() > SMALL_BYTES_MAX);
    Ok((text.into(), permit))
}

/// Has the rest of an answer made on this thread.
pub(crate) fn made_on(thread: &Handle, response: Response) -> Response {
    response.map(|body| match body.size_hint().exact() {
        Some(_) => body,
        None => moved(thread, body),
    })
}

/// Aborts a streamed body at the first chunk after its login is revoked. An idle live view ends, too, because it sends
/// progress lines. The body fails instead of ending, so a partial download doesn't look complete.
pub(crate) fn until_revoked(body: Body, is_revoked: impl Fn() -> bool + Send + 'static) -> Body {
    if body.size_hint().exact().is_some() {
        return body;
    }
    Body::from_stream(body.into_data_stream().map(move |chunk| {
        if is_revoked() {
            Err(axum::Error::new(Refusal::WrongLogin))
        } else {
            chunk
        }
    }))
}

fn moved(thread: &Handle, body: Body) -> Body {
    let (parts, receiver) = mpsc::channel(PARTS_MAX);
    let making = thread.spawn(async move {
        let mut body = body.into_data_stream();
        while let Some(part) = body.next().await {
            if parts.send(part).await.is_err() {
                return;
            }
        }
    });
    // If the client goes, nobody needs the rest any more.
    let making = AbortOnDropHandle::new(making);
    Body::from_stream(stream::unfold(
        (receiver, making),
        |(mut receiver, making)| async move {
            let part = receiver.recv().await?;
            Some((part, (receiver, making)))
        },
    ))
}
