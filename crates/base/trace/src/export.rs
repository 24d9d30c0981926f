//! Sends finished spans in batches, one call at a time. If the collector is temporarily unavailable, a batch is sent
//! again a few times while the queue fills. Spans that are not accepted in the end are dropped and counted.

mod retry;

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use klamm_proto::otlp::trace_service_client::TraceServiceClient;
use klamm_proto::otlp::{
    AnyValue, ExportTraceServiceRequest, ExportTraceServiceResponse, InstrumentationScope, KeyValue,
    Resource as ResourceMessage, ResourceSpans, ScopeSpans, Span as SpanMessage, SpanKind, Status, StatusCode,
    any_value,
};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant as Deadline, sleep, timeout, timeout_at};
use tonic::transport::{Channel, Endpoint};

pub(crate) use self::retry::RetryPolicy;
use self::retry::{Pauses, Retry, retry};
use crate::span::{Ended, Kind, Value};
use crate::tracer::Inner;

/// The largest number of spans in a call.
const BATCH_MAX: usize = 512;
/// How long a batch waits for more spans after the first one.
const BATCH_WAIT: Duration = Duration::from_millis(500);
const CONNECT_MAX: Duration = Duration::from_secs(3);
const CALL_MAX: Duration = Duration::from_secs(10);
/// How far the times of spans may deviate from the wall clock.
const DRIFT_MAX: Duration = Duration::from_millis(1);
/// How often to log that the collector refuses spans.
const COMPLAINT_INTERVAL: Duration = Duration::from_secs(60);

/// The node that sends the spans.
#[derive(Clone, Debug)]
pub(crate) struct Resource {
    pub node_id: i32,
    pub version: &'static str,
}

pub(crate) struct Exporter {
    client: TraceServiceClient<Channel>,
    resource: Resource,
    /// Weak, so that the queue closes when all tracers and spans are dropped.
    counts: Weak<Inner>,
    /// Closes together with the queue.
    open: watch::Receiver<()>,
    endpoint: Endpoint,
    clock: Clock,
    retry_policy: RetryPolicy,
    pauses: Pauses,
    complained: Option<Instant>,
}

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("no answer within {CALL_MAX:?}")]
    Late,
    #[error("{0}")]
    Status(Box<tonic::Status>),
}

impl Refusal {
    fn retry(&self) -> Retry {
        match self {
            Refusal::Late => Retry::After(Duration::ZERO),
            Refusal::Status(status) => retry(status),
        }
    }
}

impl Exporter {
    pub fn new(endpoint: Endpoint, resource: Resource, retry_policy: RetryPolicy, inner: &Arc<Inner>) -> Exporter {
        // Connects at the first call.
        let endpoint = endpoint.connect_timeout(CONNECT_MAX);
        Exporter {
            client: TraceServiceClient::new(endpoint.connect_lazy()),
            endpoint,
            resource,
            counts: Arc::downgrade(inner),
            open: inner.open.subscribe(),
            clock: Clock::now(),
            retry_policy,
            pauses: Pauses::new(retry_policy),
            complained: None,
        }
    }

    /// Runs until all tracers and spans are dropped. Then it sends the spans that are still queued, up to the first
    /// failed call.
    pub async fn run(mut self, mut queue: mpsc::Receiver<Ended>) {
        while let Some(first) = queue.recv().await {
            let mut batch = vec![first];
            let until = Deadline::now() + BATCH_WAIT;
            while batch.len() < BATCH_MAX {
                let room = BATCH_MAX - batch.len();
                match timeout_at(until, queue.recv_many(&mut batch, room)).await {
                    Ok(1..) => {}
                    // The queue is closed, or the time is up.
                    Ok(0) | Err(_) => break,
                }
            }
            if !self.send(batch).await {
                return;
            }
        }
    }

    /// Sends a batch, and again if a retry may help. Returns false if it failed and the queue is closed.
    async fn send(&mut self, batch: Vec<Ended>) -> bool {
        let count = batch.len() as u64;
        self.clock.follow();
        let request = to_request(&self.resource, &self.clock, batch);
        let begun = Instant::now();
        let mut calls = 0;
        loop {
            calls += 1;
            let refusal = match self.call(request.clone()).await {
                Ok(answer) => {
                    self.pauses.after_success();
                    let rejected = self.rejected(answer).min(count);
                    self.count(count - rejected, rejected);
                    return true;
                }
                Err(refusal) => refusal,
            };
            if self.may_complain() {
                tracing::warn!(%refusal, "the collector is not accepting spans; they will be dropped if retries fail");
            }
            let pause = self.pauses.after_failure(refusal.retry(), rand::random());
            let again = refusal.retry() != Retry::Never && self.retry_policy.allows(calls, begun.elapsed() + pause);
            if !again {
                self.count(0, count);
            }
            let is_open = self.rest(pause).await;
            if !again || !is_open {
                return is_open;
            }
        }
    }

    async fn call(&mut self, request: ExportTraceServiceRequest) -> Result<ExportTraceServiceResponse, Refusal> {
        match timeout(CALL_MAX, self.client.export(request)).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => Err(Refusal::Status(Box::new(status))),
            Err(_) => {
                // The collector's machine may be gone, so the next call gets a new connection.
                self.client = TraceServiceClient::new(self.endpoint.connect_lazy());
                Err(Refusal::Late)
            }
        }
    }

    /// Returns how many spans of a batch the collector rejected for good. A collector may also accept all and send a
    /// warning.
    fn rejected(&mut self, answer: ExportTraceServiceResponse) -> u64 {
        let partial = answer.partial_success.unwrap_or_default();
        let (rejected, why) = (
            u64::try_from(partial.rejected_spans).unwrap_or(0),
            partial.error_message,
        );
        if (rejected > 0 || !why.is_empty()) && self.may_complain() {
            tracing::warn!(rejected, why, "the collector rejected spans or sent a warning");
        }
        rejected
    }

    fn count(&self, sent: u64, dropped: u64) {
        if let Some(counts) = self.counts.upgrade() {
            counts.sent.fetch_add(sent, Ordering::Relaxed);
            counts.dropped.fetch_add(dropped, Ordering::Relaxed);
        }
    }

    /// Waits for `pause`. Returns false early if the queue is closed.
    async fn rest(&mut self, pause: Duration) -> bool {
        tokio::select! {
            () = sleep(pause) => true,
            _ = self.open.changed() => false,
        }
    }

    fn may_complain(&mut self) -> bool {
        let due = self.complained.is_none_or(|last| last.elapsed() >= COMPLAINT_INTERVAL);
        if due {
            self.complained = Some(Instant::now());
        }
        due
    }
}

fn to_request(resource: &Resource, clock: &Clock, batch: Vec<Ended>) -> ExportTraceServiceRequest {
    let text = |key: &str, text: String| pair(key, any_value::Value::StringValue(text));
    let attributes = vec![
        text("service.name", "klamm".to_owned()),
        text("service.instance.id", resource.node_id.to_string()),
        text("service.version", resource.version.to_owned()),
        pair("klamm.node_id", any_value::Value::IntValue(i64::from(resource.node_id))),
    ];
    let scope = InstrumentationScope {
        name: "klamm".to_owned(),
        version: resource.version.to_owned(),
    };
    let spans = batch.into_iter().map(|ended| to_span(ended, clock));
    ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            resource: Some(ResourceMessage { attributes }),
            scope_spans: vec![ScopeSpans {
                scope: Some(scope),
                spans: spans.collect(),
            }],
        }],
    }
}

fn to_span(ended: Ended, clock: &Clock) -> SpanMessage {
    let attributes = ended.attributes.into_iter().map(|(key, value)| {
        let value = match value {
            Value::Text(text) => any_value::Value::StringValue(text.into_owned()),
            Value::Number(number) => any_value::Value::IntValue(number),
        };
        pair(key, value)
    });
    let parent = match ended.parent {
        0 => Vec::new(),
        parent => parent.to_be_bytes().to_vec(),
    };
    let kind = match ended.kind {
        Kind::Internal => SpanKind::Internal,
        Kind::Server => SpanKind::Server,
        Kind::Client => SpanKind::Client,
    };
    let status = ended.error.map(|why| Status {
        message: why.into_owned(),
        code: StatusCode::Error.into(),
    });
    SpanMessage {
        trace_id: ended.context.trace.to_be_bytes().to_vec().into(),
        span_id: ended.context.span.to_be_bytes().to_vec().into(),
        parent_span_id: parent.into(),
        name: ended.name.into_owned(),
        kind: kind.into(),
        start_time_unix_nano: clock.unix_nanos(ended.begin),
        end_time_unix_nano: clock.unix_nanos(ended.end),
        attributes: attributes.collect(),
        status,
    }
}

fn pair(key: &str, value: any_value::Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
    }
}

/// Converts the monotonic times of spans to wall-clock time.
struct Clock {
    wall: SystemTime,
    instant: Instant,
}

impl Clock {
    fn now() -> Clock {
        Clock {
            wall: SystemTime::now(),
            instant: Instant::now(),
        }
    }

    /// Adjusts to the wall clock after it was set or has drifted. Smaller differences are ignored, so that related
    /// spans stay consistent.
    fn follow(&mut self) {
        let now = Clock::now();
        let expected = self.wall + now.instant.saturating_duration_since(self.instant);
        let apart = match now.wall.duration_since(expected) {
            Ok(ahead) => ahead,
            Err(behind) => behind.duration(),
        };
        if apart > DRIFT_MAX {
            *self = now;
        }
    }

    fn unix_nanos(&self, at: Instant) -> u64 {
        let wall = match at.checked_duration_since(self.instant) {
            Some(later) => self.wall + later,
            None => self.wall - self.instant.duration_since(at),
        };
        let since = wall.duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
#[path = "export/export_test.rs"]
mod tests;
