//! The part of the backend for the cluster's metadata.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_metadata::Image;
use klamm_metadata_records::requests::{controller_reply, controller_request};

use super::RequestError;

/// Reads this broker's metadata image, and asks the active controller for changes.
pub trait Metadata: Send + Sync {
    /// The metadata as this broker has applied it. MUST be cheap. MUST NOT show this broker as a partition's new leader
    /// before this broker accepts writes for the partition.
    fn image(&self) -> Arc<Image>;

    /// Waits until [`Metadata::image`] contains more than the entry `index`. This may never happen, so the caller
    /// limits the wait.
    fn newer_image(&self, _index: u64) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    /// Sends a request to the active controller, wherever it is. Resolves when the reply is committed and this broker's
    /// image shows it (for a new topic: when its leaders have taken up their partitions). If the outcome is unknown
    /// after `timeout`, the result is REQUEST_TIMED_OUT. The result MUST NOT be NOT_CONTROLLER, and the reply MUST be
    /// of the request's kind. Dropping the future does not cancel the request.
    fn submit(
        &self,
        request: controller_request::Request,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<controller_reply::Reply, RequestError>>;
}
