//! Starts spans, decides which are sampled, and queues finished ones.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tonic::transport::Endpoint;

use crate::context::Context;
use crate::export::{Exporter, Resource, RetryPolicy};
use crate::span::{Ended, Kind, Span};

/// How many finished spans can wait to be sent. Each takes some hundred bytes.
const QUEUE_MAX: usize = 8192;

/// Settings of a tracer.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// `http://HOST:PORT` of a collector that accepts OTLP over gRPC.
    pub endpoint: String,
    /// The share of requests to sample, from 0 to 1.
    pub ratio: f64,
    pub node_id: i32,
    pub version: &'static str,
}

/// The collector's address is invalid.
#[derive(Debug, thiserror::Error)]
#[error("the address of the collector, {endpoint}")]
pub struct StartError {
    endpoint: String,
    #[source]
    source: tonic::transport::Error,
}

/// How many spans were sent and dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub sent: u64,
    /// Spans that did not fit into the queue, and spans that the collector refused.
    pub dropped: u64,
}

/// Creates spans if tracing is on. Clones share the queue.
#[derive(Clone, Debug, Default)]
pub struct Tracer(Option<Arc<Inner>>);

#[derive(Debug)]
pub(crate) struct Inner {
    ratio: f64,
    queue: mpsc::Sender<Ended>,
    /// Closes together with the queue. This ends the exporter's pauses between retries.
    pub open: watch::Sender<()>,
    pub sent: AtomicU64,
    pub dropped: AtomicU64,
}

impl Tracer {
    /// A tracer that creates no spans.
    pub fn off() -> Tracer {
        Tracer(None)
    }

    /// Creates a tracer and a task on this runtime that sends its spans. The task runs until the last clone and the
    /// last span are dropped.
    ///
    /// # Errors
    /// The endpoint is not a valid address. Whether a collector listens there is not checked.
    pub fn start(config: &Config, runtime: &Handle) -> Result<Tracer, StartError> {
        Tracer::start_with(config, runtime, RetryPolicy::DEFAULT).map(|(tracer, _)| tracer)
    }

    /// Also returns the task that sends spans.
    pub(crate) fn start_with(
        config: &Config,
        runtime: &Handle,
        retry_policy: RetryPolicy,
    ) -> Result<(Tracer, JoinHandle<()>), StartError> {
        let endpoint = Endpoint::from_shared(config.endpoint.clone()).map_err(|source| StartError {
            endpoint: config.endpoint.clone(),
            source,
        })?;
        let (queue, ended) = mpsc::channel(QUEUE_MAX);
        let inner = Arc::new(Inner {
            ratio: config.ratio,
            queue,
            open: watch::Sender::new(()),
            sent: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
        });
        let resource = Resource {
            node_id: config.node_id,
            version: config.version,
        };
        let exporter = Exporter::new(endpoint, resource, retry_policy, &inner);
        let sending = runtime.spawn(exporter.run(ended));
        Ok((Tracer(Some(inner)), sending))
    }

    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    pub fn counts(&self) -> Counts {
        let count = |inner: &Arc<Inner>| Counts {
            sent: inner.sent.load(Ordering::Relaxed),
            dropped: inner.dropped.load(Ordering::Relaxed),
        };
        self.0.as_ref().map(count).unwrap_or_default()
    }

    /// Starts a new trace, if it is sampled.
    pub fn sample(&self, name: impl Into<Cow<'static, str>>, kind: Kind) -> Option<Span> {
        let inner = self.0.as_ref()?;
        // The random number is below 1, so a ratio of 1 samples everything and a ratio of 0 nothing.
        if rand::random::<f64>() >= inner.ratio {
            return None;
        }
        Some(root(inner, name.into(), kind))
    }

    /// Starts a trace of a rare event. Always sampled, unless the ratio is 0.
    pub fn rare(&self, name: impl Into<Cow<'static, str>>) -> Option<Span> {
        let inner = self.0.as_ref().filter(|inner| inner.ratio > 0.0)?;
        Some(root(inner, name.into(), Kind::Internal))
    }

    /// Continues a sampled trace that started in another process.
    pub fn continued(&self, from: Context, name: impl Into<Cow<'static, str>>, kind: Kind) -> Option<Span> {
        let inner = self.0.as_ref()?;
        Some(Span::begin(inner.clone(), from.another(), from.span, name.into(), kind))
    }
}

fn root(inner: &Arc<Inner>, name: Cow<'static, str>, kind: Kind) -> Span {
    Span::begin(inner.clone(), Context::new_trace(), 0, name, kind)
}

impl Inner {
    /// Queues a finished span without waiting. If the queue is full, the span is dropped.
    pub fn put(&self, ended: Ended) {
        if self.queue.try_send(ended).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}
