//! The audit log: who changed what in the cluster, a line for each change.
//!
//! ```text
//!   request ─► its API ─► response
//!      └───────┬──────────────┘
//!          changes: what was asked for and has happened ─► the log, target `klamm_audit`
//! ```
//!
//! Both messages are read again for it, so no API has to think of the log. What fails changes nothing and is not here;
//! what the ACLs refuse is logged by [`crate::access`]. Records that are produced, and what the members of a
//! group do, are no administration.

mod changes;

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use klamm_broker::log_queue::AUDIT_TARGET as TARGET;
use klamm_coordinator::streams::InternalTopic;
use klamm_types::ErrorCode;
use klamm_wire::ApiKey;
use parking_lot::Mutex;
use tracing::Level;

use self::changes::{Change, Exchange};
use crate::LogLimit;
use crate::context::Client;
use crate::log_repeats::Repeats;
use crate::net::request::{Answer, Reply, Request};

/// Lines of each user in a period; further ones are left out, and a line says so.
const LINES_MAX: usize = 1000;
const PERIOD: Duration = Duration::from_secs(10);

/// Limits how much is logged.
#[derive(Debug, Default)]
pub(crate) struct Audit {
    lines: Mutex<Lines>,
    left_out: LogLimit,
}

#[derive(Debug, Default)]
struct Lines {
    began: Option<Instant>,
    counts: HashMap<String, usize>,
    /// Programs that read partitions of their choice commit their offsets as administrators do, again and again. Each
    /// client and group has one line in a while.
    commits: Repeats<(String, String)>,
}

/// Logs what a request has changed.
pub(crate) fn log(client: &Client, request: &Request, answer: &Answer) {
    let Some(read) = changes::reader(request.key) else {
        return;
    };
    let Ok(Reply::Frame(segments, _)) = answer else { return };
    if !tracing::enabled!(target: TARGET, Level::INFO) {
        return;
    }
    let exchange = Exchange {
        version: request.version,
        request: request.body(),
        response: Bytes::from(segments.concat()),
    };
    let changes = match read(&exchange) {
        Ok(changes) if changes.is_empty() => return,
        Ok(changes) => changes,
        Err(error) => {
            tracing::warn!(target: TARGET, "cannot determine what a {} request changed: {error}", request.key);
            return;
        }
    };
    Actor::of(client).log(&client.shared.audit, request.key, changes);
}

/// Who made a change.
pub(crate) struct Actor {
    principal: String,
    host: IpAddr,
}

impl Actor {
    pub fn of(client: &Client) -> Actor {
        Actor {
            principal: if client.session.is_node() {
                "node".to_owned()
            } else {
                client.principal().to_string()
            },
            host: client.peer.ip().to_canonical(),
        }
    }

    /// Logs the topics that were created for a streams group. No response reports them.
    pub fn log_internal_topics(&self, audit: &Audit, group: &str, results: &[(&InternalTopic, ErrorCode)]) {
        let changes = changes::internal_topics(group, results);
        self.log(audit, ApiKey::StreamsGroupHeartbeat, changes);
    }

    fn log(&self, audit: &Audit, key: ApiKey, mut changes: Vec<Change>) {
        let (Actor { principal, host }, asked) = (self, changes.len());
        audit.lines.lock().limit(Instant::now(), key, principal, &mut changes);
        for change in &changes {
            tracing::info!(
                target: TARGET,
                principal,
                %host,
                action = change.action,
                resource = change.resource,
                details = change.details,
                result = change.result.name(),
                "administrative action"
            );
        }
        if changes.len() < asked && key != ApiKey::OffsetCommit && audit.left_out.may_log().is_some() {
            tracing::warn!(target: TARGET, "too many administrative actions: some are not logged");
        }
    }
}

impl Lines {
    /// Removes what is too much.
    fn limit(&mut self, now: Instant, key: ApiKey, principal: &str, changes: &mut Vec<Change>) {
        if key == ApiKey::OffsetCommit {
            changes.retain(|change| {
                self.commits
                    .may_log(now, (principal.to_owned(), change.resource.clone()))
            });
        }
        let is_over = |began| now.saturating_duration_since(began) >= PERIOD;
        if self.began.is_none_or(is_over) {
            self.began = Some(now);
            self.counts.clear();
        }
        let count = self.counts.entry(principal.to_owned()).or_default();
        changes.truncate(LINES_MAX - *count);
        *count += changes.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_changes_does_not_fill_the_log() {
        let (mut lines, began) = (Lines::default(), Instant::now());
        let mut logged = |after: Duration, key: ApiKey, resource: &str, count: usize| {
            let mut changes = vec![Change::new("create", resource.to_owned()); count];
            lines.limit(began + after, key, "User:alice", &mut changes);
            changes.len()
        };
        let second = Duration::from_secs(1);
        assert_eq!(logged(Duration::ZERO, ApiKey::CreateTopics, "Topic:a", 600), 600);
        assert_eq!(logged(second, ApiKey::CreateTopics, "Topic:a", 600), 400);
        assert_eq!(logged(second, ApiKey::DeleteTopics, "Topic:a", 1), 0);
        assert_eq!(logged(PERIOD, ApiKey::DeleteTopics, "Topic:a", 1), 1);
        assert_eq!(logged(PERIOD, ApiKey::OffsetCommit, "Group:g", 1), 1);
        assert_eq!(logged(PERIOD + second, ApiKey::OffsetCommit, "Group:g", 1), 0);
        assert_eq!(logged(PERIOD + second, ApiKey::OffsetCommit, "Group:h", 1), 1);
        assert_eq!(logged(10 * PERIOD, ApiKey::OffsetCommit, "Group:g", 1), 1);
    }
}
