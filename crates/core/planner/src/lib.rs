//! Decides where replicas belong, and moves them there a few at a time.
//!
//! * [`layout`] computes the moves that reach a goal. It knows nothing about metadata or time.
//! * [`Executor`] runs plans and self-healing for the active controller.
//!
//! The crate is pure. Planning can take seconds, so the executor is not part of the metadata core: it reads an image and
//! returns requests, which the core checks again before it applies them.
//!
//! A plan stores its goal, so its moves may differ from the preview. A list of moves could take megabytes, and would be
//! outdated as soon as a broker fails. Disk usage changes constantly, and stays out of the metadata log too.

mod executor;
pub mod layout;

pub use executor::{Action, Executor, Gauges, Managed, Quorum, Refusal, View};
