//! The interface through which the broker's parts reach the active controller.

use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;

use crate::backend::RequestError;

/// A reply, and the metadata entry that it is based on.
#[derive(Clone, Debug)]
pub struct Decided {
    pub reply: Reply,
    /// The reply is valid for images that contain this entry.
    pub applied_index: u64,
}

/// Sends requests to the active controller, wherever it is.
///
/// An implementation MUST find the active controller by itself and repeat requests that certainly had no effect, until
/// `timeout`. It MUST NOT answer NOT_CONTROLLER. If the outcome is unknown, it answers REQUEST_TIMED_OUT; every request
/// may be repeated safely.
pub trait Controllers: Send + Sync + 'static {
    fn submit(&self, request: Request, timeout: Duration) -> BoxFuture<'static, Result<Decided, RequestError>>;
}
