//! The node's schema registry. The console, the REST Proxy routes and the broker use it even if its own routes are off.

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::grpc::kafka::Requester;
use klamm_registry::Registry;

use crate::Served;
use crate::clients::Clients;

const START_POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) fn registry(served: &Served, clients: &Arc<Clients>) -> Arc<Registry> {
    let (clients, node) = (Arc::clone(clients), Arc::clone(&served.node));
    Registry::with_write_guard(
        move || clients.of(Requester::Node),
        move || klamm_mirror::registry_write_refusal(&node.get()?.image()),
    )
}

/// Supplies the broker with snapshots for schema validation.
pub(crate) async fn supply_broker(served: Served, registry: Arc<Registry>) {
    let node = loop {
        match served.node.get() {
            Some(node) => break node,
            None => tokio::time::sleep(START_POLL_INTERVAL).await,
        }
    };
    let Some(validation) = node.validation() else { return };
    let is_used = || node.image().validated_topics().next().is_some();
    let read = || async { registry.snapshot().await.map_err(|error| error.to_string()) };
    validation.schemas.follow(is_used, read).await;
}
