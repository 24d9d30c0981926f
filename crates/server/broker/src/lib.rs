//! The broker: partitions, replica streams and coordinators, as thin shells around the pure cores.
//!
//! `klamm-node` reads the settings, and starts and stops these parts.

pub mod access;
pub mod api;
pub mod backend;
pub mod backup_port;
pub(crate) mod clock;
pub mod closing;
pub mod connection_limit;
pub mod controllers;
pub mod coordinator;
pub mod data_threads;
pub mod disk_threads;
pub mod grpc;
pub mod log_queue;
pub mod memory;
pub mod metrics;
pub mod mirror_port;
pub mod pace;
pub mod partitions;
pub mod pending_connections;
pub mod producer_ids;
pub mod published_image;
pub mod replica_streams;
pub mod services;
pub mod space;
pub mod tier;
pub mod validation;
