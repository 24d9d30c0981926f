//! A topic's schema violations, collected from all brokers.

use std::cmp::Reverse;
use std::sync::Arc;

use futures_util::future::{BoxFuture, join_all};
use klamm_broker::validation::{CLIENTS_MAX, Validation};
use klamm_proto::metrics::v1::ClientViolations;
use serde::{Deserialize, Serialize};

use crate::Node;
use crate::why::Unanswered;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// `off`, `report` or `enforce`.
    pub mode: String,
    /// The subject name strategy, if keys are validated.
    pub key: Option<String>,
    pub value: Option<String>,
    pub payload: bool,
    /// No record can be valid until these subjects exist.
    pub missing_subjects: Vec<String>,
    /// Records since each broker started.
    pub refused: u64,
    pub reported: u64,
    /// The latest comes first.
    pub clients: Vec<Client>,
    /// The violations at these brokers are not included.
    pub unreachable_brokers: Vec<i32>,
}

/// A client, with its latest violation.
#[derive(Debug, Serialize, Deserialize)]
pub struct Client {
    pub client_id: String,
    pub principal: String,
    pub address: String,
    pub records: u64,
    pub at_ms: i64,
    pub cause: String,
    pub message: String,
    pub refused: bool,
}

impl Node {
    /// `None` without the broker role.
    pub fn validation(&self) -> Option<&Arc<Validation>> {
        Some(self.broker.as_ref()?.partitions.validation())
    }

    /// # Errors
    /// There is no such topic.
    pub fn violations<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<Report, Unanswered>> {
        Box::pin(async move {
            let image = self.image();
            let id = image
                .topic_by_name(topic)
                .ok_or_else(|| Unanswered::Topic(topic.to_owned()))?
                .id;
            let mut report = Report {
                mode: "off".to_owned(),
                ..Report::default()
            };
            if let Some(config) = image.validation_config(topic) {
                report.mode = if config.only_reports { "report" } else { "enforce" }.to_owned();
                [report.key, report.value] =
                    [config.key, config.value].map(|strategy| Some(strategy?.name().to_owned()));
                report.payload = config.checks_payload;
                if let Some(validation) = self.validation() {
                    let missing = validation.schemas.missing_subjects(&[(topic, config)]).await;
                    report
                        .missing_subjects
                        .extend(missing.into_iter().map(|(_, subject)| subject));
                }
            }
            let replies = join_all(image.brokers().keys().map(|&broker| self.violations_at(broker, id))).await;
            let mut clients = Vec::new();
            for (broker, reply) in image.brokers().keys().zip(replies) {
                report.unreachable_brokers.extend(reply.is_none().then_some(broker.0));
                let reply = reply.unwrap_or_default();
                report.refused += reply.refused;
                report.reported += reply.reported;
                clients.extend(reply.clients);
            }
            report.clients = merged(clients);
            Ok(report)
        })
    }
}

fn merged(mut all: Vec<ClientViolations>) -> Vec<Client> {
    all.sort_by_key(|client| Reverse(client.at_ms));
    let mut clients: Vec<Client> = Vec::new();
    for one in all {
        let is_same = |known: &&mut Client| {
            (&known.client_id, &known.principal, &known.address) == (&one.client_id, &one.principal, &one.address)
        };
        match clients.iter_mut().find(is_same) {
            Some(known) => known.records += one.records,
            None => clients.push(Client {
                client_id: one.client_id,
                principal: one.principal,
                address: one.address,
                records: one.records,
                at_ms: one.at_ms,
                cause: one.cause,
                message: one.message,
                refused: one.refused,
            }),
        }
    }
    clients.truncate(CLIENTS_MAX);
    clients
}
