//! What a client may do, by Kafka's ACLs.
//!
//! ```text
//!   access is off, or a super user ─► everything
//!   a rule about the resource      ─► what the rules say
//!   no rule about the resource     ─► what `everyone_if_no_rule` says
//! ```
//!
//! Each API asks before it looks anything up by name, so a hidden topic gets the same answer as a missing one. Ids are
//! looked up first: they are random, and tell nothing. Refusals are counted and logged, except where a list just leaves
//! something out.

mod refusals;

use std::net::IpAddr;
use std::sync::Arc;

use klamm_broker::access::{AccessMode, AccessSettings};
use klamm_coordinator::call::Reader;
use klamm_metadata::Image;
use klamm_metadata::access::{AccessRules, Asker, CLUSTER_NAME, Operation, ResourceType, Verdict};
use klamm_metadata::config::SCHEMAS_TOPIC;
use klamm_security::Principal;
use klamm_types::ErrorCode;

use crate::context::Client;
use crate::metrics::Metrics;
use crate::topics::OPERATIONS_NOT_ASKED;

pub(crate) use refusals::Refusals;

/// What an operation is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    Cluster,
    Topic(&'a str),
    Group(&'a str),
    TransactionalId(&'a str),
}

impl<'a> Resource<'a> {
    fn kind(self) -> ResourceType {
        match self {
            Resource::Cluster => ResourceType::Cluster,
            Resource::Topic(_) => ResourceType::Topic,
            Resource::Group(_) => ResourceType::Group,
            Resource::TransactionalId(_) => ResourceType::TransactionalId,
        }
    }

    fn name(self) -> &'a str {
        match self {
            Resource::Cluster => CLUSTER_NAME,
            Resource::Topic(name) | Resource::Group(name) | Resource::TransactionalId(name) => name,
        }
    }

    /// The error for a client that may not do what it asks for.
    fn refusal(self) -> ErrorCode {
        match self {
            Resource::Cluster => ErrorCode::ClusterAuthorizationFailed,
            Resource::Topic(_) => ErrorCode::TopicAuthorizationFailed,
            Resource::Group(_) => ErrorCode::GroupAuthorizationFailed,
            Resource::TransactionalId(_) => ErrorCode::TransactionalIdAuthorizationFailed,
        }
    }

    /// The operations that exist for it, as in Kafka.
    fn operations(self) -> &'static [Operation] {
        match self {
            Resource::Cluster => &[
                Operation::Create,
                Operation::Alter,
                Operation::Describe,
                Operation::ClusterAction,
                Operation::DescribeConfigs,
                Operation::AlterConfigs,
                Operation::IdempotentWrite,
            ],
            Resource::Topic(_) => &[
                Operation::Read,
                Operation::Write,
                Operation::Create,
                Operation::Delete,
                Operation::Alter,
                Operation::Describe,
                Operation::DescribeConfigs,
                Operation::AlterConfigs,
            ],
            Resource::Group(_) => &[
                Operation::Read,
                Operation::Delete,
                Operation::Describe,
                Operation::DescribeConfigs,
                Operation::AlterConfigs,
            ],
            Resource::TransactionalId(_) => &[Operation::Write, Operation::Describe, Operation::TwoPhaseCommit],
        }
    }
}

/// What a client may do, by the rules of one moment. A request takes it once; one that waits takes it again before it
/// answers.
pub struct Access<'a> {
    /// `None`: the client may do everything.
    limited: Option<Limited<'a>>,
}

/// A client to which the rules apply.
struct Limited<'a> {
    settings: &'a AccessSettings,
    metrics: &'a Metrics,
    /// `User:alice`
    principal: String,
    alias: Option<String>,
    host: IpAddr,
    rules: Arc<AccessRules>,
    has_strict_schema_acls: bool,
}

impl Client {
    pub fn access(&self) -> Access<'_> {
        let (settings, metrics) = (&self.shared.settings.access, &self.shared.metrics);
        match settings.mode {
            AccessMode::Off => Access { limited: None },
            _ if self.session.is_node() => Access { limited: None },
            _ => Access::of(settings, metrics, &self.principal(), self.peer.ip(), &self.image()),
        }
    }
}

/// Checks that the client may see users and ACLs.
pub(crate) fn may_describe_cluster(client: &Client) -> Result<(), ErrorCode> {
    client.access().check(Operation::Describe, Resource::Cluster)
}

/// Checks that the client may change users and ACLs.
pub(crate) fn may_alter_cluster(client: &Client) -> Result<(), ErrorCode> {
    client.access().check(Operation::Alter, Resource::Cluster)
}

impl<'a> Access<'a> {
    /// What somebody at an address may do. `metrics`: where refusals are counted.
    pub fn of(
        settings: &'a AccessSettings,
        metrics: &'a Metrics,
        principal: &Principal,
        host: IpAddr,
        image: &Image,
    ) -> Access<'a> {
        let is_super_user = settings.super_users.iter().any(|user| principal.is_named(user.name()));
        let is_limited = settings.mode != AccessMode::Off && !is_super_user;
        let limited = is_limited.then(|| Limited {
            settings,
            metrics,
            principal: principal.to_string(),
            alias: principal.alias().map(|alias| format!("User:{alias}")),
            host: host.to_canonical(),
            rules: image.shared_access().clone(),
            has_strict_schema_acls: image.has_strict_schema_acls(),
        });
        Access { limited }
    }
}

impl Access<'_> {
    /// Checks that the client may do this.
    ///
    /// # Errors
    /// The code for the client. The refusal is counted and logged.
    pub fn check(&self, operation: Operation, resource: Resource<'_>) -> Result<(), ErrorCode> {
        match &self.limited {
            Some(limited) if !limited.may(operation, resource) && limited.refuse(operation, resource) => {
                Err(resource.refusal())
            }
            // A record in this topic can delete or relax any subject, and a wildcard ACL for producers covers the topic.
            Some(limited)
                if limited.has_strict_schema_acls
                    && matches!(
                        (operation, resource),
                        (Operation::Write, Resource::Topic(SCHEMAS_TOPIC))
                    ) =>
            {
                self.check(Operation::AlterConfigs, resource)
            }
            _ => Ok(()),
        }
    }

    /// Checks two permissions of which one is enough. A refusal names the second.
    ///
    /// # Errors
    /// As [`Access::check`].
    pub fn check_either(
        &self,
        first: (Operation, Resource<'_>),
        second: (Operation, Resource<'_>),
    ) -> Result<(), ErrorCode> {
        match &self.limited {
            Some(limited) if !limited.may(first.0, first.1) => self.check(second.0, second.1),
            _ => Ok(()),
        }
    }

    /// Checks that the client may have a producer id. Whoever may write to some topic needs no other permission.
    ///
    /// # Errors
    /// As [`Access::check`].
    pub fn check_idempotent_producer(&self) -> Result<(), ErrorCode> {
        match &self.limited {
            Some(limited) if !limited.may_somewhere(Operation::Write, ResourceType::Topic) => {
                self.check(Operation::IdempotentWrite, Resource::Cluster)
            }
            _ => Ok(()),
        }
    }

    /// Whether the client may do this. For what is left out of an answer: it is neither counted nor logged.
    pub fn permits(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let limited = self.enforced();
        limited.is_none_or(|limited| limited.may(operation, resource))
    }

    /// Whether a list shows this to the client.
    pub fn is_visible(&self, resource: Resource<'_>) -> bool {
        self.permits(Operation::Describe, resource)
    }

    /// A bit for each operation that the client may carry out, if it asked for them.
    pub fn operations(&self, asked: bool, resource: Resource<'_>) -> i32 {
        if !asked {
            return OPERATIONS_NOT_ASKED;
        }
        let operations = resource.operations().iter();
        let permitted = operations.filter(|operation| self.permits(**operation, resource));
        permitted.fold(0, |bits, operation| bits | (1 << operation.code()))
    }

    /// Whether the rules can refuse anything to the client.
    pub fn is_limited(&self) -> bool {
        self.enforced().is_some()
    }

    /// The client, if the rules decide which topics it may see.
    pub fn reader(&self) -> Option<Reader> {
        self.enforced().map(|limited| Reader {
            principal: limited.principal.clone(),
            alias: limited.alias.clone(),
            host: limited.host,
            everyone_if_no_rule: limited.settings.everyone_if_no_rule,
        })
    }

    /// The client, if what the rules say is enforced, not only reported.
    fn enforced(&self) -> Option<&Limited<'_>> {
        self.limited.as_ref().filter(|limited| limited.is_enforced())
    }
}

impl Limited<'_> {
    fn is_enforced(&self) -> bool {
        self.settings.mode == AccessMode::On
    }

    fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.is_permission(
            self.rules
                .decide(self.asker(), operation, resource.kind(), resource.name()),
        )
    }

    /// Whether the client may do this with at least one resource of the type.
    fn may_somewhere(&self, operation: Operation, kind: ResourceType) -> bool {
        self.is_permission(self.rules.decide_any(self.asker(), operation, kind))
    }

    fn asker(&self) -> Asker<'_> {
        Asker {
            principal: &self.principal,
            alias: self.alias.as_deref(),
            host: self.host,
        }
    }

    fn is_permission(&self, verdict: Verdict) -> bool {
        match verdict {
            Verdict::Allowed => true,
            Verdict::Denied => false,
            Verdict::NoRule => self.settings.everyone_if_no_rule,
        }
    }

    /// Counts and logs what the rules don't permit. Returns whether it is refused, not only reported.
    fn refuse(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let refusals = &self.metrics.refusals;
        let logged = refusals.lock().count(&self.principal, operation, resource);
        let is_refused = self.is_enforced();
        if let Some(refusal) = logged {
            let text = if is_refused {
                "denied by the ACLs"
            } else {
                "the ACLs would deny this request"
            };
            tracing::info!(
                principal = refusal.principal,
                host = %self.host,
                operation = refusal.operation,
                resource = refusal.resource,
                "{text}"
            );
        }
        is_refused
    }
}
