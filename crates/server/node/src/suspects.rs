//! Sends hints about broken replica streams to the active controller: one attempt each, independent of everything else.

use klamm_broker::partitions::Partitions;
use klamm_controller::ControllerClient;

/// Runs until the node stops. There are at most as many attempts in progress as brokers.
pub(crate) async fn carry(partitions: Partitions, client: ControllerClient) {
    loop {
        let suspicion = partitions.suspicion().await;
        let (partitions, client) = (partitions.clone(), client.clone());
        tokio::spawn(async move {
            tracing::debug!(broker = %suspicion.broker, "a replica stream broke; asking the controller to check");
            client.suspect(suspicion.broker, suspicion.broker_epoch).await;
            partitions.suspicion_told(suspicion);
        });
    }
}
