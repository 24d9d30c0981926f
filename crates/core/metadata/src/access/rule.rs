//! One ACL, and whether a filter finds it.

use klamm_metadata_records::metadata as schema;
use klamm_metadata_records::requests::AccessRuleFilter;

/// The only name of a resource of the type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// In rules: every name of a literal pattern, or every host.
pub(super) const EVERY: &str = "*";

/// In filters: any type, operation and so on.
const ANY: i32 = 1;
/// In filters: every pattern that the resource's name fits.
const MATCH: i32 = 2;
/// In rules and filters: all operations.
pub(super) const ALL_OPERATIONS: i8 = 2;

numbered! {
    /// What a rule is about.
    ResourceType {
        Topic = 2,
        Group = 3,
        Cluster = 4,
        TransactionalId = 5,
        DelegationToken = 6,
        User = 7,
    }
}

numbered! {
    /// Which names a rule is about.
    PatternType {
        /// A rule for one name, or for all if the name is `*`.
        Literal = 3,
        /// A rule for all names that begin like this.
        Prefixed = 4,
    }
}

numbered! {
    /// What somebody may do with a resource.
    Operation {
        Read = 3,
        Write = 4,
        Create = 5,
        Delete = 6,
        Alter = 7,
        Describe = 8,
        ClusterAction = 9,
        DescribeConfigs = 10,
        AlterConfigs = 11,
        IdempotentWrite = 12,
        CreateTokens = 13,
        DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }
}

numbered! {
    /// What a rule does.
    Permission {
        Deny = 2,
        Allow = 3,
    }
}

/// Allows or denies a principal an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccessRule<'a> {
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    pub resource_name: &'a str,
    /// `User:alice`, or `User:*` for everybody.
    pub principal: &'a str,
    /// An IP address, or `*` for every one.
    pub host: &'a str,
    /// `None`: all operations.
    pub operation: Option<Operation>,
    pub permission: Permission,
}

/// A rule has a number that no rule can have. The words are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Invalid {field} {value}")]
pub struct InvalidField {
    field: &'static str,
    value: &'static str,
}

impl InvalidField {
    fn new(field: &'static str, number: i32) -> InvalidField {
        let value = match number {
            ANY => "ANY",
            MATCH if field == "patternType" => "MATCH",
            _ => "UNKNOWN",
        };
        InvalidField { field, value }
    }
}

impl<'a> AccessRule<'a> {
    pub(crate) fn from_message(message: &'a schema::AccessRule) -> Result<AccessRule<'a>, InvalidField> {
        let invalid = |field, number| move || InvalidField::new(field, number);
        let (resource_type, pattern_type) = (message.resource_type, message.pattern_type);
        let (operation, permission) = (message.operation, message.permission);
        Ok(AccessRule {
            resource_type: ResourceType::from_code(resource_type).ok_or_else(invalid("resourceType", resource_type))?,
            pattern_type: PatternType::from_code(pattern_type).ok_or_else(invalid("patternType", pattern_type))?,
            resource_name: &message.resource_name,
            principal: &message.principal,
            host: &message.host,
            operation: if operation == i32::from(ALL_OPERATIONS) {
                None
            } else {
                Some(Operation::from_code(operation).ok_or_else(invalid("operation", operation))?)
            },
            permission: Permission::from_code(permission).ok_or_else(invalid("permissionType", permission))?,
        })
    }

    /// The rule as records and requests hold it.
    pub fn to_message(self) -> schema::AccessRule {
        schema::AccessRule {
            resource_type: self.resource_type.code().into(),
            pattern_type: self.pattern_type.code().into(),
            resource_name: self.resource_name.to_owned(),
            principal: self.principal.to_owned(),
            host: self.host.to_owned(),
            operation: self.operation_code().into(),
            permission: self.permission.code().into(),
        }
    }

    /// Kafka's number of the operation, or of all operations.
    pub fn operation_code(&self) -> i8 {
        self.operation.map_or(ALL_OPERATIONS, Operation::code)
    }

    pub(super) fn is_found_by(&self, filter: &AccessRuleFilter) -> bool {
        let fits = |asked: i32, code: i8| asked == ANY || asked == i32::from(code);
        let equals = |asked: &Option<String>, text: &str| asked.as_ref().is_none_or(|asked| asked == text);
        fits(filter.resource_type, self.resource_type.code())
            && self.has_pattern(filter)
            && equals(&filter.principal, self.principal)
            && equals(&filter.host, self.host)
            && fits(filter.operation, self.operation_code())
            && fits(filter.permission, self.permission.code())
    }

    fn has_pattern(&self, filter: &AccessRuleFilter) -> bool {
        let (own, name) = (self.resource_name, filter.resource_name.as_deref());
        match (filter.pattern_type, self.pattern_type) {
            (MATCH, PatternType::Literal) => name.is_none_or(|name| name == own || own == EVERY),
            (MATCH, PatternType::Prefixed) => name.is_none_or(|name| name.starts_with(own)),
            (asked, own_type) => {
                (asked == ANY || asked == i32::from(own_type.code())) && name.is_none_or(|name| name == own)
            }
        }
    }
}

/// Refuses filters with unknown numbers, in Kafka's words.
pub(super) fn check_filter(filter: &AccessRuleFilter) -> Result<(), &'static str> {
    let resource_type = filter.resource_type;
    if resource_type != ANY && ResourceType::from_code(resource_type).is_none() {
        return Err("Unknown patternFilter.");
    }
    if !matches!(filter.pattern_type, ANY | MATCH) && PatternType::from_code(filter.pattern_type).is_none() {
        return Err("Unknown patternFilter.");
    }
    let is_one_or_all =
        |operation: i32| operation == i32::from(ALL_OPERATIONS) || Operation::from_code(operation).is_some();
    if filter.operation != ANY && !is_one_or_all(filter.operation) {
        return Err("Unknown entryFilter.");
    }
    if filter.permission != ANY && Permission::from_code(filter.permission).is_none() {
        return Err("Unknown entryFilter.");
    }
    Ok(())
}
