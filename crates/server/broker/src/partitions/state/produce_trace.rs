//! Traces sampled produce requests: one span for each partition, with a part for each step.
//!
//! ```text
//!   checks ─► queue ─► append ─► flush ─► replicas ─► answer
//! ```
//! A step ends where the next one begins. `flush` is this broker's own flush; `replicas` lasts until the high watermark
//! has passed the batch. If the request's `acks` do not wait for a step, the span has no such part.

use std::time::Instant;

use klamm_replication::RequestId;
use klamm_trace::{Kind, Span, current};
use klamm_types::{ErrorCode, Offset};

pub(crate) struct ProduceTrace {
    /// Ends when this value is dropped.
    span: Span,
    since: Instant,
    request: Option<RequestId>,
    /// Exclusive; set once the batch is appended.
    end: Option<Offset>,
    flushed: bool,
}

impl ProduceTrace {
    /// Starts a trace if the current task works for a sampled request.
    pub fn begin() -> Option<Box<ProduceTrace>> {
        let span = current()?.child("partition", Kind::Internal);
        Some(Box::new(ProduceTrace {
            span,
            since: Instant::now(),
            request: None,
            end: None,
            flushed: false,
        }))
    }

    fn done(&mut self, step: &'static str) {
        let now = Instant::now();
        self.span.parent().part(step, self.since, now);
        self.since = now;
    }

    /// The worker has taken the request from its queue.
    pub fn taken(&mut self, request: RequestId, partition: &str) {
        self.done("queue");
        self.span.set("klamm.partition", partition.to_owned());
        self.request = Some(request);
    }
}

/// Ends a step, if the request is sampled.
pub(crate) fn done(steps: &mut Option<Box<ProduceTrace>>, step: &'static str) {
    if let Some(steps) = steps {
        steps.done(step);
    }
}

/// The batch is in the log, which ends at `end`.
pub(crate) fn appended(traced: &mut [ProduceTrace], request: RequestId, end: Offset) {
    for steps in traced.iter_mut().filter(|steps| steps.request == Some(request)) {
        steps.done("append");
        steps.end = Some(end);
    }
}

pub(crate) fn flushed(traced: &mut [ProduceTrace], to: Offset) {
    let waits = |steps: &&mut ProduceTrace| !steps.flushed && steps.end.is_some_and(|end| end <= to);
    for steps in traced.iter_mut().filter(waits) {
        steps.done("flush");
        steps.flushed = true;
    }
}

/// The request is about to be answered.
pub(crate) fn completed(traced: &mut Vec<ProduceTrace>, request: RequestId, error: Option<ErrorCode>) {
    for mut steps in traced.extract_if(.., |steps| steps.request == Some(request)) {
        match error {
            Some(code) => steps.span.fail(code.name()),
            // It was answered in the step that appended the batch.
            None if steps.end.is_none() => steps.done("append"),
            None => steps.done("replicas"),
        }
    }
}
