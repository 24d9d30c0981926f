//! Sends the partitions' requests to the controller, and returns the answers to them.

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::controllers::Controllers;
use klamm_broker::partitions::{AlterAnswer, Partitions};
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_types::{BrokerEpoch, ErrorCode, NodeId};
use tokio::sync::watch;

/// The cores repeat their requests, so one without an answer must not hold up the next.
const TIMEOUT: Duration = Duration::from_millis(1500);

/// Runs until the node stops.
pub(crate) async fn carry(
    node: NodeId,
    epoch: watch::Receiver<BrokerEpoch>,
    partitions: Partitions,
    controllers: Arc<dyn Controllers>,
) {
    loop {
        let requests = partitions.controller_requests().await;
        let broker_epoch = *epoch.borrow();
        if let Some(request) = requests.alter_request(node, broker_epoch) {
            let outcome = controllers.submit(Request::AlterPartition(request), TIMEOUT).await;
            let answer = match &outcome {
                Ok(decided) => match &decided.reply {
                    Reply::AlterPartition(reply) => AlterAnswer::Reply(reply),
                    _ => AlterAnswer::Unknown,
                },
                Err(error) if error.code == ErrorCode::RequestTimedOut => AlterAnswer::Unknown,
                Err(_) => AlterAnswer::NotSent,
            };
            for (partition, alter, outcome) in requests.outcomes(answer) {
                partitions.alter_answered(partition, &alter, outcome);
            }
        }
        if let Some(request) = requests.damage_request(node, broker_epoch) {
            match controllers
                .submit(Request::ReportDamage(request), TIMEOUT)
                .await
                .map(|decided| decided.reply)
            {
                Ok(Reply::ReportDamage(reply)) if reply.error_code == 0 => partitions.damage_reported(&requests),
                Ok(_) => {}
                Err(error) => tracing::warn!(%error, "reporting the state of replicas failed; retrying"),
            }
        }
    }
}
