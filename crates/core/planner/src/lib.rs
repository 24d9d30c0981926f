//! Decides where replicas belong, and moves them there a few at a time.
//!
//! * [`layout`] computes the moves that reach a goal. It knows nothing about metadata or time.
//! * [`Executor`] runs plans and self-healing for the active controller.
//!
//! The crate is pure. Planning can take seconds, so the executor is not part of the metadata core: it reads an image and
//! returns requests, which the core checks again before it applies them.

mod executor;
pub mod layout;

pub use executor::{Action, Executor, Gauges, Managed, Quorum, Refusal, View};
