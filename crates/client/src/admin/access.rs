//! ACLs: who may do what.

use std::fmt;

use klamm_wire::create_acls_request::AclCreation;
use klamm_wire::delete_acls_request::DeleteAclsFilter;
use klamm_wire::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

use super::{Admin, AdminError, Kind, accept, decode};

/// Kafka's code for "any" in a filter.
const ANY: i8 = 1;

/// Declares an enum of Kafka's words, whose codes are consecutive.
macro_rules! words {
    ($(#[$about:meta])* $name:ident from $first:literal: $($(#[$doc:meta])* $word:ident)*) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$doc])* $word,)*
            /// The code of a word that this client does not know.
            Unknown(i8),
        }

        impl $name {
            /// All words that this client knows.
            pub const ALL: &'static [$name] = &[$($name::$word,)*];

            fn code(self) -> i8 {
                match self {
                    $name::Unknown(code) => code,
                    known => ($first..).zip($name::ALL).find(|(_, word)| **word == known).map_or(0, |(code, _)| code),
                }
            }

            fn from_code(code: i8) -> $name {
                let known = ($first..).zip($name::ALL).find(|(of_word, _)| *of_word == code);
                known.map_or($name::Unknown(code), |(_, word)| *word)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                // The variants have Kafka's names.
                write!(f, "{self:?}")
            }
        }
    };
}

words! {
    /// What a rule protects.
    ResourceType from 2:
    Topic
    Group
    /// The cluster itself. Its name is [`CLUSTER_NAME`].
    Cluster
    TransactionalId
    DelegationToken
    User
}

words! {
    /// How the resource name of a rule or a filter is meant.
    PatternType from 1:
    /// Only in filters: the name exactly as it stands in a rule, whatever the rule's pattern type.
    Any
    /// Only in filters: rules that apply to a resource of this name.
    Match
    /// The resource of this name. `*` stands for all resources.
    Literal
    /// All resources whose names begin like this.
    Prefixed
}

words! {
    /// What somebody wants to do.
    Operation from 2:
    All
    Read
    Write
    Create
    Delete
    Alter
    Describe
    ClusterAction
    DescribeConfigs
    AlterConfigs
    IdempotentWrite
    CreateTokens
    DescribeTokens
    TwoPhaseCommit
}

words! {
    /// Whether a rule allows or forbids. What is denied by any rule is forbidden.
    Permission from 2:
    Deny
    Allow
}

/// The resource name of the cluster itself.
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// An ACL. Start with [`AccessRule::allow`] and change what you need.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccessRule {
    pub resource_type: ResourceType,
    pub resource_name: String,
    /// `Literal` or `Prefixed`.
    pub pattern_type: PatternType,
    /// `User:NAME`, or `User:*` for everybody.
    pub principal: String,
    /// The IP address from which the principal connects, or `*` for all.
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

impl AccessRule {
    /// Allows an operation on one resource, from everywhere.
    pub fn allow(
        principal: impl Into<String>,
        operation: Operation,
        resource_type: ResourceType,
        resource_name: impl Into<String>,
    ) -> AccessRule {
        AccessRule {
            resource_type,
            resource_name: resource_name.into(),
            pattern_type: PatternType::Literal,
            principal: principal.into(),
            host: "*".to_owned(),
            operation,
            permission: Permission::Allow,
        }
    }
}

/// Selects ACLs. A field that is `None` matches any value; the default selects every ACL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessRuleFilter {
    pub resource_type: Option<ResourceType>,
    pub resource_name: Option<String>,
    pub pattern_type: PatternType,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

impl Default for AccessRuleFilter {
    fn default() -> AccessRuleFilter {
        AccessRuleFilter {
            resource_type: None,
            resource_name: None,
            pattern_type: PatternType::Any,
            principal: None,
            host: None,
            operation: None,
            permission: None,
        }
    }
}

impl Admin {
    /// The ACLs that a filter matches, by resource.
    ///
    /// ```no_run
    /// # async fn example(client: klamm_client::Client) -> Result<(), klamm_client::admin::AdminError> {
    /// use klamm_client::admin::{AccessRuleFilter, PatternType, ResourceType};
    ///
    /// let about_orders = AccessRuleFilter {
    ///     resource_type: Some(ResourceType::Topic),
    ///     resource_name: Some("orders".to_owned()),
    ///     pattern_type: PatternType::Match,
    ///     ..AccessRuleFilter::default()
    /// };
    /// for rule in client.admin().describe_access_rules(&about_orders).await? {
    ///     println!("{}: {} {}", rule.principal, rule.permission, rule.operation);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The cluster can't be reached, refuses it (`CLUSTER_AUTHORIZATION_FAILED`), or has no ACLs
    /// (`SECURITY_DISABLED`).
    pub async fn describe_access_rules(&self, filter: &AccessRuleFilter) -> Result<Vec<AccessRule>, AdminError> {
        let request = DescribeAclsRequest {
            resource_type_filter: filter.resource_type.map_or(ANY, ResourceType::code),
            resource_name_filter: filter.resource_name.as_deref(),
            pattern_type_filter: filter.pattern_type.code(),
            principal_filter: filter.principal.as_deref(),
            host_filter: filter.host.as_deref(),
            operation: filter.operation.map_or(ANY, Operation::code),
            permission_type: filter.permission.map_or(ANY, Permission::code),
        };
        let reply = self.call_any(Kind::Read, &request).await?;
        let response = decode::<DescribeAclsRequest<'_>>(&reply)?;
        accept("describing ACLs", response.error_code, response.error_message)?;
        let rules = response.resources.iter().flat_map(|resource| {
            resource.acls.iter().map(|rule| AccessRule {
                resource_type: ResourceType::from_code(resource.resource_type),
                resource_name: resource.resource_name.to_owned(),
                pattern_type: PatternType::from_code(resource.pattern_type),
                principal: rule.principal.to_owned(),
                host: rule.host.to_owned(),
                operation: Operation::from_code(rule.operation),
                permission: Permission::from_code(rule.permission_type),
            })
        });
        let mut rules: Vec<AccessRule> = rules.collect();
        rules.sort();
        Ok(rules)
    }

    /// Creates ACLs. Existing ACLs are left unchanged.
    ///
    /// ```no_run
    /// # async fn example(client: klamm_client::Client) -> Result<(), klamm_client::admin::AdminError> {
    /// use klamm_client::admin::{AccessRule, Operation, PatternType, ResourceType};
    ///
    /// let reads = AccessRule::allow("User:alice", Operation::Read, ResourceType::Topic, "orders-");
    /// let reads_all_orders = AccessRule {
    ///     pattern_type: PatternType::Prefixed,
    ///     ..reads
    /// };
    /// client.admin().create_access_rules(&[reads_all_orders]).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`Admin::describe_access_rules`], or a rule is not valid (`INVALID_REQUEST`). The others are created all the
    /// same.
    pub async fn create_access_rules(&self, rules: &[AccessRule]) -> Result<(), AdminError> {
        let creations = rules.iter().map(|rule| AclCreation {
            resource_type: rule.resource_type.code(),
            resource_name: &rule.resource_name,
            resource_pattern_type: rule.pattern_type.code(),
            principal: &rule.principal,
            host: &rule.host,
            operation: rule.operation.code(),
            permission_type: rule.permission.code(),
        });
        let request = CreateAclsRequest {
            creations: creations.collect(),
        };
        let reply = self.call_any(Kind::Change, &request).await?;
        let response = decode::<CreateAclsRequest<'_>>(&reply)?;
        let mut results = response.results.iter();
        results.try_for_each(|result| accept("creating ACLs", result.error_code, result.error_message))
    }

    /// Deletes the ACLs that any of the filters matches, and returns them.
    ///
    /// ```no_run
    /// # async fn example(client: klamm_client::Client) -> Result<(), klamm_client::admin::AdminError> {
    /// use klamm_client::admin::AccessRuleFilter;
    ///
    /// let of_alice = AccessRuleFilter {
    ///     principal: Some("User:alice".to_owned()),
    ///     ..AccessRuleFilter::default()
    /// };
    /// let deleted = client.admin().delete_access_rules(&[of_alice]).await?;
    /// println!("{} rules deleted", deleted.len());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`Admin::describe_access_rules`]. Some rules may be deleted all the same.
    pub async fn delete_access_rules(&self, filters: &[AccessRuleFilter]) -> Result<Vec<AccessRule>, AdminError> {
        let filters = filters.iter().map(|filter| DeleteAclsFilter {
            resource_type_filter: filter.resource_type.map_or(ANY, ResourceType::code),
            resource_name_filter: filter.resource_name.as_deref(),
            pattern_type_filter: filter.pattern_type.code(),
            principal_filter: filter.principal.as_deref(),
            host_filter: filter.host.as_deref(),
            operation: filter.operation.map_or(ANY, Operation::code),
            permission_type: filter.permission.map_or(ANY, Permission::code),
        });
        let request = DeleteAclsRequest {
            filters: filters.collect(),
        };
        let reply = self.call_any(Kind::Change, &request).await?;
        let response = decode::<DeleteAclsRequest<'_>>(&reply)?;
        let what = "deleting ACLs";
        let mut deleted = Vec::new();
        for result in &response.filter_results {
            accept(what, result.error_code, result.error_message)?;
            for rule in &result.matching_acls {
                accept(what, rule.error_code, rule.error_message)?;
                deleted.push(AccessRule {
                    resource_type: ResourceType::from_code(rule.resource_type),
                    resource_name: rule.resource_name.to_owned(),
                    pattern_type: PatternType::from_code(rule.pattern_type),
                    principal: rule.principal.to_owned(),
                    host: rule.host.to_owned(),
                    operation: Operation::from_code(rule.operation),
                    permission: Permission::from_code(rule.permission_type),
                });
            }
        }
        deleted.sort();
        deleted.dedup();
        Ok(deleted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_have_the_codes_of_kafka() {
        let codes = [
            (ResourceType::Topic.code(), 2),
            (ResourceType::User.code(), 7),
            (PatternType::Any.code(), ANY),
            (PatternType::Prefixed.code(), 4),
            (Operation::All.code(), 2),
            (Operation::Describe.code(), 8),
            (Operation::TwoPhaseCommit.code(), 15),
            (Permission::Allow.code(), 3),
            (Operation::Unknown(77).code(), 77),
        ];
        assert!(codes.iter().all(|(code, expected)| code == expected), "{codes:?}");
        assert_eq!(Operation::from_code(11), Operation::AlterConfigs);
        assert_eq!(Operation::from_code(77), Operation::Unknown(77));
        assert_eq!(Operation::AlterConfigs.to_string(), "AlterConfigs");
    }
}
