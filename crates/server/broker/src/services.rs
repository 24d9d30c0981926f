//! The gRPC services that a broker runs on its data threads.

use tonic::service::Routes;

use crate::coordinator::{PeerService, Started};
use crate::partitions::Partitions;

/// The routes for replica streams, repairs, and other brokers' requests about transactions. The servers are generic, so
/// building the routes here keeps their code in this crate.
pub fn data_routes(partitions: &Partitions, coordinators: Started) -> Routes {
    Routes::new(partitions.replica_service())
        .add_service(partitions.repair_service())
        .add_service(PeerService::server(coordinators))
}
