//! The errors that stop a node's start.

use std::path::PathBuf;

use klamm_broker::partitions::StartError as PartitionsError;
use klamm_controller::StartError as ControllerStartError;
use klamm_controller::recover::RecoverError;
use klamm_security::tls::TlsError;

use crate::lifecycle::directory::DirectoryError;

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error(
        "the data directory {path} belongs to a cluster with other nodes ({others}), but this node is set up to run \
         alone. Name that cluster's controllers (controllers, or Kafka's controller.quorum.voters), or use an empty \
         directory"
    )]
    LargerCluster { path: PathBuf, others: String },
    #[error("reading the metadata in the data directory")]
    Metadata(#[source] RecoverError),
    #[error("binding grpc_bind {address}")]
    Bind {
        address: String,
        #[source]
        source: std::io::Error,
    },
    #[error("preparing TLS for connections between nodes")]
    Tls(#[from] TlsError),
    #[error("opening the partitions")]
    Partitions(#[from] PartitionsError),
    #[error("watching the free space on the disk of the data directory")]
    Space(#[source] std::io::Error),
    #[error("opening the bucket")]
    Bucket(#[from] klamm_bucket::OpenError),
    #[error("starting the threads for the bucket")]
    BucketThreads(#[source] std::io::Error),
    #[error("starting the controller")]
    Controller(#[from] ControllerStartError),
    #[error("reading the data directory: the worker thread exited")]
    Thread(#[source] tokio::task::JoinError),
    #[error("the address of a controller: {0}")]
    Address(String),
    #[error("setting up tracing")]
    Trace(#[from] klamm_trace::StartError),
}
