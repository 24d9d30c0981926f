//! Applies `controller_mutation_rate` to the topics of one request (KIP-599).
//!
//! A topic is admitted while the bucket is not in debt, however many partitions it has. The charge follows the
//! controller's reply, so that failed changes cost nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata::image::Topic;
use klamm_metadata::quota::Kind;
use klamm_types::ErrorCode;
use klamm_wire::ApiKey;

use super::Account;
use super::limiter::Limit;
use crate::context::Client;
use crate::net::request::Request;

/// The outcomes of a change that took effect or may have.
const CHARGED_CODES: [ErrorCode; 2] = [ErrorCode::None, ErrorCode::RequestTimedOut];

pub(crate) struct Mutations<'a> {
    quota: Option<(&'a Account, Limit)>,
    /// Whether topics may be refused. Older clients don't know the error code, and are only paused.
    is_strict: bool,
    has_refused: bool,
    balance: f64,
    /// The number of partitions of each admitted topic.
    admitted: BTreeMap<&'a str, usize>,
}

impl<'a> Mutations<'a> {
    pub fn new(client: &'a Client, request: &Request) -> Mutations<'a> {
        let strict_from = match request.key {
            ApiKey::CreateTopics => 6,
            ApiKey::DeleteTopics => 5,
            _ => 3,
        };
        let quota = quota(client);
        let balance = quota.map(|(account, limit)| {
            account
                .buckets
                .with_limiter(limit, |limiter, now| limiter.balance(now, limit))
        });
        Mutations {
            quota,
            is_strict: request.version >= strict_from,
            has_refused: false,
            balance: balance.unwrap_or_default(),
            admitted: BTreeMap::new(),
        }
    }

    /// Charges a topic that a Metadata request creates. A refusal causes no pause, which would delay the client's records.
    pub fn admit_automatic(client: &Client) -> bool {
        let Some((account, limit)) = quota(client) else {
            return true;
        };
        let partitions = f64::from(client.image().cluster_config().num_partitions);
        account.buckets.with_limiter(limit, |limiter, now| {
            let is_admitted = limiter.balance(now, limit) >= 0.0;
            if is_admitted {
                limiter.charge(now, limit, partitions);
            }
            is_admitted
        })
    }

    pub fn admit(&mut self, topic: &'a str, partitions: usize) -> Result<(), ErrorCode> {
        if self.quota.is_none() || partitions == 0 {
            return Ok(());
        }
        if self.is_strict && self.balance < 0.0 {
            self.has_refused = true;
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        self.balance -= partitions as f64;
        self.admitted.insert(topic, partitions);
        Ok(())
    }

    pub fn admit_deletion(&mut self, topic: &'a Topic) -> Result<(), ErrorCode> {
        self.admit(&topic.name, topic.partitions.len())
    }

    /// Takes each topic's error code, and charges the changes that took effect or may have.
    pub fn charge<'r>(mut self, results: impl Iterator<Item = (&'r str, i16)>) {
        let Some((account, limit)) = self.quota else { return };
        let charged_codes = CHARGED_CODES.map(ErrorCode::code);
        let changed = results.filter(|(_, code)| charged_codes.contains(code));
        let partitions = changed
            .filter_map(|(topic, _)| Some(self.admitted.remove(topic)? as f64))
            .sum();
        let delay = account
            .buckets
            .with_limiter(limit, |limiter, now| limiter.charge(now, limit, partitions));
        if self.has_refused || !self.is_strict {
            account.throttle(limit.kind, delay);
        }
    }
}

/// The charge for topics that are created after their request was answered. It causes no pause, which would delay the
/// client's heartbeats.
pub(crate) struct DeferredCharge(Option<(Arc<Account>, Limit)>);

impl DeferredCharge {
    /// `None` while the client's bucket is in debt.
    pub fn admit(client: &Client) -> Option<DeferredCharge> {
        let Some((account, limit)) = quota(client) else {
            return Some(DeferredCharge(None));
        };
        let balance = account
            .buckets
            .with_limiter(limit, |limiter, now| limiter.balance(now, limit));
        let account = client.account.get().map(|account| (Arc::clone(account), limit));
        (balance >= 0.0).then_some(DeferredCharge(account))
    }

    /// Takes each topic's partition count and error code.
    pub fn settle(self, results: impl Iterator<Item = (i32, ErrorCode)>) {
        let Some((account, limit)) = self.0 else { return };
        let changed = results.filter(|(_, code)| CHARGED_CODES.contains(code));
        let partitions = changed.map(|(partitions, _)| f64::from(partitions)).sum();
        account
            .buckets
            .with_limiter(limit, |limiter, now| limiter.charge(now, limit, partitions));
    }
}

fn quota(client: &Client) -> Option<(&Account, Limit)> {
    let account = client.account.get()?;
    Some((account, account.limit(Kind::ControllerMutationRate)?))
}
