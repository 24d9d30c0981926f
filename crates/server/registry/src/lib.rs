//! The schema registry: subjects and their versions, kept in a compacted topic, and the HTTP routes that serialisers use.
//! It stores and answers what Confluent's registry would, so that the same programs and the same topic work with both.

// The compiler looks through the client's futures, which contain each other, to see that threads can share them.
#![recursion_limit = "256"]

mod aside;
mod content;
mod error;
mod log;
mod permits;
mod record;
mod registry;
mod routes;
mod snapshot;
mod state;
mod subject;
mod writing;

pub use error::RegistryError;
pub use permits::Permits;
pub use registry::Registry;
pub use routes::routes;
pub use writing::{Selector, WriterSchema};
