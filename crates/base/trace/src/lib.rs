//! Traces of sampled requests, sent to a collector by OTLP. They show how a request's time is spent.
//!
//! Only sampled requests have spans. For all others the cost is a check of a thread-local value. Finished spans go into
//! a bounded queue, and a separate task sends them. If the queue is full, spans are dropped and counted, so a slow or
//! missing collector never delays a request.
//!
//! ```text
//!   Tracer::sample ─► Span ─► child spans          Span ends ─► queue (bounded) ─► exporter ─► collector
//!                       └► within(span, future): what runs in it finds the span by `current`
//! ```
//!
//! No decision depends on a span, and the pure crates don't use them.
//!
//! The exporter is our own because the OpenTelemetry crates slow down the build, and spans from `tracing` would add a
//! call site to every batch's path.

mod context;
mod export;
mod span;
mod tracer;

pub use context::Context;
pub use span::{Kind, Parent, Span, Value, current, within};
pub use tracer::{Config, Counts, StartError, Tracer};
