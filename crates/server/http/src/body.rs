//! Bodies of the console and the registry. Those of requests are read whole and are limited; those of answers may go on
//! for ever, and are made on the thread of the console while a connection only passes them on.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::response::Response;
use futures_util::{StreamExt, stream};
use hyper::body::Body as _;
use klamm_broker::connection_limit::{ConnectionLimit, ConnectionPermit};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::refusal::Refusal;

/// A record of a megabyte, written as text.
const BYTES_MAX: usize = 4 << 20;
/// Larger bodies need a permit.
const SMALL_BYTES_MAX: u64 = 64 << 10;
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
    body: Body,
    limit: &Arc<ConnectionLimit>,
    address: IpAddr,
) -> Result<(Bytes, Option<ConnectionPermit>), Refusal> {
    let announced = body.size_hint();
    if announced.lower() > BYTES_MAX as u64 {
        return Err(Refusal::TooLarge { bytes_max: BYTES_MAX });
    }
    let is_small = announced.upper().is_some_and(|bytes| bytes <= SMALL_BYTES_MAX);
    let permit = if is_small {
        None
    } else {
        Some(limit.take(address).ok_or(Refusal::TooMany)?)
    };
    match timeout(READ_MAX, to_bytes(body, BYTES_MAX)).await {
        // One whose length was not announced may turn out to be small.
        Ok(Ok(bytes)) => {
            let permit = permit.filter(|_| bytes.len() as u64 > SMALL_BYTES_MAX);
            Ok((bytes, permit))
        }
        // The client has left, or has sent more than it announced.
        Ok(Err(_)) => Err(Refusal::TooLarge { bytes_max: BYTES_MAX }),
        Err(_) => Err(Refusal::Slow),
    }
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
