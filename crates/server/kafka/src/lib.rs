//! The Kafka front end: listeners, connections, and the APIs, which translate between Kafka's messages and the
//! broker's types.
//!
//! It decides nothing that other brokers must agree on. The broker does that, behind
//! [`klamm_broker::backend::Backend`]. Between requests it remembers only what consumers fetch, in `fetch_sessions`
//! and `share_sessions`, batches for unknown partitions, in `refused_batches`, how much clients have used, in
//! `quotas`, and which brokers have gone silent, in `prompts`. [`advertised`] lists the APIs and versions that are served.
//!
//! ```text
//!   socket ─► net: frames, order, memory ─► dispatch ─► api/<subject>.rs ─► Backend
//! ```

mod access;
pub mod advertised;
mod api;
mod audit;
mod context;
mod dispatch;
mod failed_logins;
mod failover;
mod fetch_sessions;
mod log_repeats;
mod loggers;
mod logins;
mod metrics;
mod net;
mod passwords;
mod prompts;
mod quotas;
mod refused_batches;
mod sender;
mod session;
mod settings;
mod shards;
mod share_sessions;
mod topics;

pub use access::{Access, Resource};
pub use klamm_types::LogLimit;
pub use loggers::LoggerLevels;
pub use logins::Logins;
pub use metrics::Metrics;
pub use net::{
    BindError, Bound, BoundListener, FaultEffect, FaultSource, FaultStage, FaultSubject, Server, certified,
    install_fault_source,
};
pub use settings::{ListenerLimits, ListenerSecurity, ListenerSettings, PlainUsers, Settings, TokenSettings};
