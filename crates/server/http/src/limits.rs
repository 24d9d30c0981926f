//! Limits for routes whose work and response grow with the cluster's data rather than with the request.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::CONTENT_LENGTH;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::routing::MethodRouter;
use futures_util::stream;
use hyper::body::Body as _;
use klamm_broker::memory::Budget;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, spawn_blocking};

use crate::Served;
use crate::refusal::{Form, Refusal};

/// Requests that one route handles at a time. Further requests wait.
const RUNNING_MAX: usize = 16;
/// The limit on connections is enough to bound responses up to this size.
const FREE_BYTES: u64 = 256 << 10;
const CHUNK_BYTES: usize = 64 << 10;

/// Memory for large responses that their clients have not read yet.
#[derive(Clone)]
pub(crate) struct ResponseBudget(Budget);

impl ResponseBudget {
    pub fn new(bytes: usize) -> ResponseBudget {
        ResponseBudget(Budget::new(bytes, Duration::ZERO))
    }

    /// Reserves memory until the response is sent, or replaces the response with a 503. Streamed bodies pass unchanged.
    pub async fn admit(&self, response: Response, form: Form) -> Response {
        let Some(size) = response.body().size_hint().exact().filter(|size| *size > FREE_BYTES) else {
            return response;
        };
        // A response of any size must be able to pass, and must leave room for others.
        let cost = usize::try_from(size)
            .unwrap_or(usize::MAX)
            .min(self.0.total_bytes() / 2);
        let Some(permit) = self.0.try_hold(cost) else {
            return Refusal::Busy.answer(form);
        };
        let (mut head, body) = response.into_parts();
        let Ok(bytes) = to_bytes(body, usize::MAX).await else {
            return Refusal::Failed.answer(form);
        };
        head.headers.insert(CONTENT_LENGTH, size.into());
        // The connection takes a chunk only when it has room. Chunks are copies, so the last one keeps nothing else alive.
        let chunks = (0..bytes.len()).step_by(CHUNK_BYTES).map(move |start| {
            let _held = &permit;
            let end = bytes.len().min(start + CHUNK_BYTES);
            Ok::<_, Infallible>(Bytes::copy_from_slice(&bytes[start..end]))
        });
        Response::from_parts(head, Body::from_stream(stream::iter(chunks)))
    }
}

/// Gives a route limits of its own, so that a flood on one route leaves the other routes working.
pub(crate) fn limited(route: MethodRouter<Served>, response_bytes: usize) -> MethodRouter<Served> {
    let running = Arc::new(Semaphore::new(RUNNING_MAX));
    route.layer(from_fn_with_state((running, ResponseBudget::new(response_bytes)), run))
}

async fn run(
    State((running, budget)): State<(Arc<Semaphore>, ResponseBudget)>,
    request: Request,
    next: Next,
) -> Response {
    let form = Form::of(request.uri().path());
    let _turn = running.acquire().await;
    budget.admit(next.run(request).await, form).await
}

/// Runs work on another thread, two jobs at a time. A job keeps its turn even if its client disconnects.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    static TURNS: Semaphore = Semaphore::const_new(2);
    let turn = TURNS.acquire().await;
    let job = move || {
        let _turn = turn;
        work()
    };
    spawn_blocking(job).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unread_responses_are_limited() {
        let budget = ResponseBudget::new(64 << 20);
        let large = Bytes::from(vec![7; (30 << 20) + 1]);
        let admit = |bytes: Bytes| budget.admit(Response::new(Body::from(bytes)), Form::Text);
        let (first, _second) = (admit(large.clone()).await, admit(large.clone()).await);
        assert_eq!(admit(large.clone()).await.status(), 503);
        assert_eq!(admit(large.slice(..1000)).await.status(), 200);
        assert!(to_bytes(first.into_body(), usize::MAX).await.unwrap() == large);
        assert_eq!(admit(large).await.status(), 200);
    }
}
