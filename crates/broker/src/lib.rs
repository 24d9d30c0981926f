//! The broker: partitions, replica streams and the broker's life cycle, as thin shells around the pure cores.

pub mod api;
pub mod backend;
pub(crate) mod clock;
pub mod closing;
pub mod config;
pub mod controllers;
pub mod coordinator;
pub mod data_threads;
pub mod disk_threads;
pub mod grpc;
pub mod lifecycle;
pub mod metrics;
pub mod node;
pub mod pace;
pub mod partitions;
pub mod places;
pub mod producer_ids;
pub mod replica;
pub mod space;
pub mod transactional;

pub use klamm_controller::cut;
pub use klamm_coordinator as group;
pub use klamm_metadata as metadata;
pub use klamm_metadata_records as schema;
