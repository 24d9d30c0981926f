//! Finds the brokers that run an unoptimised binary.

use std::time::Duration;

use futures_util::future::join_all;
use klamm_client::admin::{Admin, ClusterBroker, ConfigResource};
use klamm_node::binary::UNOPTIMISED_ENTRY;
use klamm_types::NodeId;

use super::{Finding, Level};
use crate::commands::nodes;
use crate::server::OPTIMISE;

/// Other checks report a broker that does not respond.
const RESPONSE_MAX: Duration = Duration::from_secs(5);

/// Kafka, and Klamm up to 0.1.4, do not report their build, so no finding ever calls a binary optimised.
pub(super) async fn check(admin: &Admin, brokers: &[ClusterBroker]) -> Option<Finding> {
    let live = brokers.iter().filter(|broker| !broker.fenced);
    let answers = join_all(live.map(async |broker| is_unoptimised(admin, broker.id).await.then_some(broker.id))).await;
    let unoptimised: Vec<NodeId> = answers.into_iter().flatten().collect();
    let subject = match unoptimised.as_slice() {
        [] => return None,
        [one] => format!("broker {one} runs"),
        several => format!("brokers {} run", nodes(several)),
    };
    let text = format!("{subject} an unoptimised binary");
    Some(Finding::wrong(Level::Warning, "binaries", text, OPTIMISE))
}

async fn is_unoptimised(admin: &Admin, broker: NodeId) -> bool {
    let resource = ConfigResource::Broker(broker);
    let response = tokio::time::timeout(RESPONSE_MAX, admin.describe_configs(&resource)).await;
    matches!(response, Ok(Ok(entries)) if entries.iter().any(|entry| entry.name == UNOPTIMISED_ENTRY))
}
