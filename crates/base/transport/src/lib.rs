//! Connections between nodes: dialling, TLS, a node's identity, round trips, and the probes that tell whether a peer
//! is alive.
//!
//! Brokers and controllers both use this crate. It knows neither Raft nor replication, and makes no decisions.

pub mod channel;
pub mod cut;
mod dialer;
mod hang_ups;
mod identity;
mod kept;
mod log_interval;
pub mod names;
mod network;
mod ports;
pub mod probe;
mod round_trips;
mod tcp;
pub mod tls;
pub mod traffic;
mod wall_clock;

pub use channel::{BadAddress, plain_cause};
pub use dialer::Dialer;
pub use hang_ups::HangUps;
pub use identity::{IdentityService, NodeIdentity, OtherCluster};
pub use log_interval::is_due;
pub use network::{Network, Socket};
pub use ports::reserve_port;
pub use round_trips::RoundTrips;
pub use tcp::{Tcp, tcp};
pub use wall_clock::{Expiry, WallClock, WallTime, system_time};
