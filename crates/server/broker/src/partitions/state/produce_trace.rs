//! Records when each produced batch passes each step, for the log of slow requests and for sampled traces.
//!
//! ```text
//!   checks ─► queue ─► append ─► flush ─► replicas ─► answer
//! ```
//! A step ends where the next one begins. `flush` is this broker's own flush; `replicas` lasts until the high watermark
//! has passed the batch. A batch skips the steps that its `acks` do not wait for.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use klamm_replication::RequestId;
use klamm_trace::{Kind, Span, current};
use klamm_types::{ErrorCode, Moment, Offset};

use crate::clock::Clock;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Checks,
    Queue,
    Append,
    Flush,
    Replicas,
}

const STEP_NAMES: [&str; 5] = ["checks", "queue", "append", "flush", "replicas"];

/// The times of one batch.
pub(crate) struct ProduceTrace {
    /// The arrival, and then the end of each step. A step that has not ended has the time 0.
    times: [Moment; STEP_NAMES.len() + 1],
    /// The span of a sampled request, and its start. The span ends when it is dropped.
    span: Option<Box<(Span, Instant)>>,
}

impl ProduceTrace {
    pub fn begin(arrival: Moment) -> ProduceTrace {
        let mut times = [Moment(0); _];
        times[0] = arrival;
        ProduceTrace { times, span: None }
    }

    /// Adds a span if the current task works for a sampled request.
    pub fn sampled(self) -> ProduceTrace {
        let span = current().map(|request| Box::new((request.child("partition", Kind::Internal), Instant::now())));
        ProduceTrace { span, ..self }
    }

    pub fn end(&mut self, step: Step, now: Moment) {
        self.times[step as usize + 1] = now;
    }

    fn has_ended(&self, step: Step) -> bool {
        self.times[step as usize + 1] != Moment(0)
    }

    pub fn total(&self) -> Duration {
        self.times.into_iter().fold(Moment(0), Moment::max).since(self.times[0])
    }

    /// The start and end of each step. A worker reads the clock only once per command, so the times may be out of order.
    fn periods(&self) -> [(Moment, Moment); STEP_NAMES.len()] {
        let mut end = self.times[0];
        std::array::from_fn(|step| {
            let start = end;
            end = end.max(self.times[step + 1]);
            (start, end)
        })
    }

    /// In the order of [`Step`].
    pub fn durations(&self) -> [Duration; STEP_NAMES.len()] {
        self.periods().map(|(start, end)| end.since(start))
    }

    /// Completes the span of a sampled request.
    pub fn export(mut self, clock: &Clock, partition: &str, error: Option<ErrorCode>) {
        let Some(sampled) = self.span.take() else { return };
        let (mut span, begun) = *sampled;
        let instant = |moment| clock.instant(moment).max(begun);
        span.set("klamm.partition", partition.to_owned());
        for (step, (start, end)) in self.periods().into_iter().enumerate() {
            if self.times[step + 1] != Moment(0) {
                span.parent().part(STEP_NAMES[step], instant(start), instant(end));
            }
        }
        if let Some(code) = error {
            span.fail(code.name());
        }
    }
}

/// The unanswered batches of one partition, oldest first.
#[derive(Default)]
pub(crate) struct ProduceTraces(VecDeque<Open>);

struct Open {
    request: RequestId,
    /// The log end after the append.
    end: Offset,
    trace: ProduceTrace,
}

impl ProduceTraces {
    /// The worker has taken a batch from its queue.
    pub fn taken(&mut self, request: RequestId, mut trace: ProduceTrace, now: Moment) {
        trace.end(Step::Queue, now);
        let end = Offset::NONE;
        self.0.push_back(Open { request, end, trace });
    }

    /// The log has grown to `end`. This ends the `append` step of the newest batches, which includes any wait for the
    /// transaction coordinator.
    pub fn appended(&mut self, end: Offset, now: impl Fn() -> Moment) {
        for open in self.newest_before(Step::Append) {
            open.end = end;
            open.trace.end(Step::Append, now());
        }
    }

    pub fn flushed(&mut self, to: Offset, now: Moment) {
        for open in self.newest_before(Step::Flush) {
            if open.trace.has_ended(Step::Append) && open.end <= to {
                open.trace.end(Step::Flush, now);
            }
        }
    }

    fn newest_before(&mut self, step: Step) -> impl Iterator<Item = &mut Open> {
        self.0
            .iter_mut()
            .rev()
            .take_while(move |open| !open.trace.has_ended(step))
    }

    /// Takes the trace of a batch that is being answered. `needs_flush` tells whether the topic's writes wait for flushes.
    pub fn answered(&mut self, request: RequestId, needs_flush: bool, now: Moment) -> Option<ProduceTrace> {
        // A refusal overtakes the older batches.
        let index = if self.0.back()?.request == request {
            self.0.len() - 1
        } else {
            self.0.iter().position(|open| open.request == request)?
        };
        let mut trace = self.0.remove(index)?.trace;
        let last = if !trace.has_ended(Step::Append) {
            Step::Append
        } else if needs_flush && !trace.has_ended(Step::Flush) {
            Step::Flush
        } else {
            Step::Replicas
        };
        trace.end(last, now);
        Some(trace)
    }

    /// Returns the memory of an idle partition.
    pub fn shrink(&mut self) {
        self.0.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two batches that arrive at 100 µs, and are appended at 130 and 140 µs.
    fn two_batches() -> ProduceTraces {
        let mut traces = ProduceTraces::default();
        for number in 1..=2 {
            let mut trace = ProduceTrace::begin(Moment(100));
            trace.end(Step::Checks, Moment(105));
            traces.taken(RequestId(number), trace, Moment(120));
            traces.appended(Offset(number.cast_signed()), || Moment(120 + 10 * number));
        }
        traces
    }

    fn answer(traces: &mut ProduceTraces, request: u64, needs_flush: bool, now: u64) -> [u128; 5] {
        let trace = traces.answered(RequestId(request), needs_flush, Moment(now)).unwrap();
        trace.durations().map(|duration| duration.as_micros())
    }

    #[test]
    fn each_batch_is_charged_with_its_own_flush() {
        let mut traces = two_batches();
        traces.flushed(Offset(1), Moment(200));
        traces.flushed(Offset(2), Moment(900));
        assert_eq!(answer(&mut traces, 1, true, 1_000), [5, 15, 10, 70, 800]);
        assert_eq!(answer(&mut traces, 2, true, 1_000), [5, 15, 20, 760, 100]);
        assert!(traces.0.is_empty());
    }

    #[test]
    fn a_timeout_is_charged_to_the_step_that_the_batch_waited_for() {
        assert_eq!(answer(&mut two_batches(), 1, true, 630), [5, 15, 10, 500, 0]);
        assert_eq!(answer(&mut two_batches(), 1, false, 630), [5, 15, 10, 0, 500]);
    }

    #[test]
    fn an_answer_within_the_append_command_takes_no_negative_time() {
        assert_eq!(answer(&mut two_batches(), 2, false, 120), [5, 15, 20, 0, 0]);
    }
}
