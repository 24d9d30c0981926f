//! Finds the nodes that are down. Every page polls this, so the cost does not grow with the number of topics.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use klamm_client::admin::{Admin, ClusterBroker, QuorumDescription};
use klamm_client::{Client, ErrorCode};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::offsets::BROKER_TIMEOUT;
use crate::refusal::Refusal;

/// A controller counts as down when the active controller has not heard from it for this long.
const SILENCE_MS_MAX: i64 = 5000;

/// The fenced state of each broker, and the nodes that are down without being fenced.
pub async fn liveness(client: &Client) -> Result<Value, Refusal> {
    let admin = client.admin();
    let (cluster, quorum) = tokio::join!(
        admin.describe_cluster(),
        timeout(BROKER_TIMEOUT, admin.describe_quorum())
    );
    let brokers = cluster?.brokers;
    let (lacks_controller, mut unreachable) = match quorum {
        Ok(Ok(quorum)) => match silent_voters(&quorum) {
            Some(silent) => (2 * silent.len() >= quorum.voters.len(), silent),
            None => (true, Vec::new()),
        },
        Ok(Err(error)) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => (false, Vec::new()),
        _ => (true, Vec::new()),
    };
    // Silence decides only for dedicated controllers, which are never fenced.
    unreachable.retain(|id| brokers.iter().all(|broker| broker.id.0 != *id));
    // Without an active controller, dead brokers are not fenced either.
    if lacks_controller {
        unreachable.extend(silent_brokers(&admin, &brokers).await);
    }
    let brokers = brokers
        .iter()
        .map(|broker| json!({"id": broker.id.0, "fenced": broker.fenced}));
    Ok(json!({
        "brokers": brokers.collect::<Vec<_>>(),
        "unreachable": unreachable,
        "lacksController": lacks_controller,
    }))
}

/// The voters that the leader has not heard from. `None` if the description is not the leader's own: a follower keeps
/// naming a dead leader until a new one is elected.
pub fn silent_voters(quorum: &QuorumDescription) -> Option<Vec<i32>> {
    let leader = quorum.voters.iter().find(|voter| Some(voter.node) == quorum.leader)?;
    let now = leader.last_fetch.0;
    let silent = quorum
        .voters
        .iter()
        .filter(|voter| now.saturating_sub(voter.last_fetch.0) > SILENCE_MS_MAX);
    (now >= 0).then(|| silent.map(|voter| voter.node.0).collect())
}

async fn silent_brokers(admin: &Admin, brokers: &[ClusterBroker]) -> Vec<i32> {
    let probes = brokers.iter().filter(|broker| !broker.fenced).map(|broker| async move {
        let no_partitions = BTreeSet::new();
        let response = timeout(BROKER_TIMEOUT, admin.describe_disks_of(broker.id, &no_partitions)).await;
        (!matches!(response, Ok(Ok(_)))).then_some(broker.id.0)
    });
    join_all(probes).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use klamm_client::admin::QuorumReplica;
    use klamm_client::{NodeId, Offset, Timestamp};

    use super::*;

    #[test]
    fn only_the_leader_knows_which_voters_are_silent() {
        let voter = |node, at| QuorumReplica {
            node: NodeId(node),
            directory: Default::default(),
            log_end_offset: Offset(1),
            last_fetch: Timestamp(at),
            last_caught_up: Timestamp(at),
        };
        let mut quorum = QuorumDescription {
            leader: Some(NodeId(1)),
            leader_epoch: 1,
            high_watermark: Offset(1),
            voters: vec![voter(1, 60_000), voter(2, 59_000), voter(3, 50_000), voter(4, -1)],
            observers: Vec::new(),
            nodes: Vec::new(),
        };
        assert_eq!(silent_voters(&quorum), Some(vec![3, 4]));
        quorum.leader = Some(NodeId(4));
        assert_eq!(silent_voters(&quorum), None);
    }
}
