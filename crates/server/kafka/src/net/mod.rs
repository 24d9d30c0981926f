//! Networking: listeners, connections, frames, and the memory that they use.

mod closed;
mod connection;
mod entries;
mod faults;
mod frame;
mod listener;
mod outgoing;
mod oversize;
pub(crate) mod request;
mod server;
mod socket;
mod stranded;
mod token_keys;
mod transport;

pub use faults::{FaultEffect, FaultSource, FaultStage, FaultSubject, install_fault_source};
pub(crate) use frame::Frame;
pub(crate) use klamm_broker::memory::{Budget, Exhausted, Hold};
pub(crate) use listener::Listener;
pub use server::{BindError, Bound, BoundListener, Server};
use token_keys::TokenKeys;
pub use transport::certified;
