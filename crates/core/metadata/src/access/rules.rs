//! All ACLs, sorted so that a decision takes a few lookups, however many rules there are.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use klamm_metadata_records::requests::AccessRuleFilter;

use super::rule::{ALL_OPERATIONS, EVERY, check_filter};
use super::{AccessRule, Operation, PatternType, Permission, ResourceType};

/// The principal of rules for everybody.
const EVERYBODY: &str = "User:*";

/// Who asks, and from where.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asker<'a> {
    /// As in `User:alice`.
    pub principal: &'a str,
    /// A second name of the same principal. Rules for both names apply.
    pub alias: Option<&'a str>,
    pub host: IpAddr,
}

/// What the rules say about an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Allowed,
    Denied,
    /// No rule names the resource.
    NoRule,
}

/// The ACLs of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessRules {
    count: usize,
    resources: BTreeMap<ResourceType, Patterns>,
}

/// The rules about one type of resource, by the names in them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Patterns {
    literal: BTreeMap<Arc<str>, Grants>,
    prefixed: BTreeMap<Arc<str>, Grants>,
}

/// The rules of one pattern, by principal and host.
type Grants = BTreeMap<Arc<str>, BTreeMap<Arc<str>, Operations>>;

/// The operations of some rules. The position of an operation's bit is Kafka's number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Operations {
    allowed: u16,
    denied: u16,
}

impl AccessRules {
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn len(&self) -> usize {
        self.count
    }

    /// Decides like Kafka: one rule that denies outweighs all that allow, and some operations imply others.
    pub fn decide(&self, asker: Asker<'_>, operation: Operation, resource: ResourceType, name: &str) -> Verdict {
        match self.resources.get(&resource) {
            Some(patterns) => Question::new(asker, operation).answer(patterns.about(name)),
            None => Verdict::NoRule,
        }
    }

    /// Whether the asker may do this with at least one resource of the type, even if it doesn't exist yet.
    pub fn decide_any(&self, asker: Asker<'_>, operation: Operation, resource: ResourceType) -> Verdict {
        let Some(patterns) = self.resources.get(&resource) else {
            return Verdict::NoRule;
        };
        let question = Question::new(asker, operation);
        let allows = |grants: &Grants| question.answer([grants]) == Verdict::Allowed;
        let mut literal = patterns.literal.iter().filter(|(_, grants)| allows(grants));
        let mut prefixed = patterns.prefixed.iter().filter(|(_, grants)| allows(grants));
        // What allows something may be outweighed by rules of other patterns.
        let is_one_allowed = literal.any(|(name, _)| question.answer(patterns.about(name)) == Verdict::Allowed)
            || prefixed.any(|(prefix, _)| question.answer(patterns.about_all(prefix)) == Verdict::Allowed);
        if is_one_allowed {
            Verdict::Allowed
        } else {
            // There is always a name that no other rule is about.
            question.answer(patterns.literal.get(EVERY))
        }
    }

    /// Finds a principal that would gain a permission if a topic changed its name. `no_rule` is the verdict for a name
    /// that no rule covers.
    pub fn gained_by_rename<'a>(&'a self, [old, new]: [&'a str; 2], no_rule: Verdict) -> Option<(&'a str, Operation)> {
        use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let patterns = self.resources.get(&ResourceType::Topic)?;
        // The first entry stands for the principals and hosts that no rule names.
        let mut hosts = BTreeMap::from([(EVERYBODY, BTreeSet::from([IpAddr::from([0, 0, 0, 0])]))]);
        for (principal, named) in patterns.about(old).chain(patterns.about(new)).flatten() {
            let named = named.keys().filter_map(|host| host.parse::<IpAddr>().ok());
            hosts.entry(&**principal).or_default().extend(named);
        }
        for (&principal, own) in &hosts {
            for &host in own.union(&hosts[EVERYBODY]) {
                let asker = Asker {
                    principal,
                    alias: None,
                    host,
                };
                let may = |operation, name| match self.decide(asker, operation, ResourceType::Topic, name) {
                    Verdict::NoRule => no_rule == Verdict::Allowed,
                    verdict => verdict == Verdict::Allowed,
                };
                let mut operations = [Read, Write, Delete, Alter, Describe, DescribeConfigs, AlterConfigs].into_iter();
                if let Some(gained) = operations.find(|&operation| may(operation, new) && !may(operation, old)) {
                    return Some((principal, gained));
                }
            }
        }
        None
    }

    /// All rules, sorted.
    pub fn iter(&self) -> impl Iterator<Item = AccessRule<'_>> {
        self.resources.iter().flat_map(|(&resource_type, patterns)| {
            PatternType::ALL.iter().flat_map(move |&pattern_type| {
                let names = patterns.of(pattern_type).iter();
                names.flat_map(move |(name, grants)| rules_of((resource_type, pattern_type, name), grants))
            })
        })
    }

    /// The rules that a filter finds, sorted.
    ///
    /// # Errors
    /// The filter has an unknown number.
    pub fn matching<'a>(
        &'a self,
        filter: &'a AccessRuleFilter,
    ) -> Result<impl Iterator<Item = AccessRule<'a>>, &'static str> {
        check_filter(filter)?;
        Ok(self.iter().filter(|rule| rule.is_found_by(filter)))
    }

    /// The literal rules with this topic's name.
    pub(crate) fn on_topic<'a>(&'a self, topic: &str) -> impl Iterator<Item = AccessRule<'a>> + use<'a> {
        let patterns = self.resources.get(&ResourceType::Topic);
        let found = patterns.and_then(|patterns| patterns.literal.get_key_value(topic));
        found
            .into_iter()
            .flat_map(|(name, grants)| rules_of((ResourceType::Topic, PatternType::Literal, name), grants))
    }

    pub fn contains(&self, rule: AccessRule<'_>) -> bool {
        let operations = self.resources.get(&rule.resource_type).and_then(|patterns| {
            let grants = patterns.of(rule.pattern_type).get(rule.resource_name)?;
            grants.get(rule.principal)?.get(rule.host)
        });
        operations.is_some_and(|operations| operations.has(rule.operation, rule.permission))
    }

    /// # Errors
    /// The rule exists.
    pub(crate) fn insert(&mut self, rule: AccessRule<'_>) -> Result<(), &'static str> {
        if self.contains(rule) {
            return Err("exists");
        }
        let patterns = self.resources.entry(rule.resource_type).or_default();
        let names = patterns.of_mut(rule.pattern_type);
        let grants = names.entry(Arc::from(rule.resource_name)).or_default();
        let hosts = grants.entry(Arc::from(rule.principal)).or_default();
        let operations = hosts.entry(Arc::from(rule.host)).or_default();
        *operations.of_mut(rule.permission) |= bit(rule.operation);
        self.count += 1;
        Ok(())
    }

    /// # Errors
    /// There is no such rule.
    pub(crate) fn remove(&mut self, rule: AccessRule<'_>) -> Result<(), &'static str> {
        if !self.contains(rule) {
            return Err("names no rule");
        }
        self.count -= 1;
        self.clear(rule);
        Ok(())
    }

    /// Leaves no empty map behind: a pattern in these maps counts as a rule about the resource.
    fn clear(&mut self, rule: AccessRule<'_>) -> Option<()> {
        let patterns = self.resources.get_mut(&rule.resource_type)?;
        let names = patterns.of_mut(rule.pattern_type);
        let grants = names.get_mut(rule.resource_name)?;
        let hosts = grants.get_mut(rule.principal)?;
        let operations = hosts.get_mut(rule.host)?;
        *operations.of_mut(rule.permission) &= !bit(rule.operation);
        if *operations == Operations::default() {
            hosts.remove(rule.host);
        }
        if hosts.is_empty() {
            grants.remove(rule.principal);
        }
        if grants.is_empty() {
            names.remove(rule.resource_name);
        }
        if *patterns == Patterns::default() {
            self.resources.remove(&rule.resource_type);
        }
        Some(())
    }
}

fn rules_of<'a>(
    (resource_type, pattern_type, resource_name): (ResourceType, PatternType, &'a str),
    grants: &'a Grants,
) -> impl Iterator<Item = AccessRule<'a>> {
    grants.iter().flat_map(move |(principal, hosts)| {
        hosts.iter().flat_map(move |(host, operations)| {
            operations.iter().map(move |(operation, permission)| AccessRule {
                resource_type,
                pattern_type,
                resource_name,
                principal,
                host,
                operation,
                permission,
            })
        })
    })
}

impl Patterns {
    fn of(&self, pattern_type: PatternType) -> &BTreeMap<Arc<str>, Grants> {
        match pattern_type {
            PatternType::Literal => &self.literal,
            PatternType::Prefixed => &self.prefixed,
        }
    }

    fn of_mut(&mut self, pattern_type: PatternType) -> &mut BTreeMap<Arc<str>, Grants> {
        match pattern_type {
            PatternType::Literal => &mut self.literal,
            PatternType::Prefixed => &mut self.prefixed,
        }
    }

    /// The rules about a name.
    fn about<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Grants> {
        let own = self.literal.get(name).filter(|_| name != EVERY);
        own.into_iter().chain(self.about_all(name))
    }

    /// The rules about every name that begins with `prefix`.
    fn about_all<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Grants> {
        let mut up_to = Bound::Included(prefix);
        // Each lookup finds the next shorter pattern that `prefix` begins with, or how long that can be at most.
        let beginnings = iter::from_fn(move || {
            loop {
                let mut patterns = self.prefixed.range::<str, _>((Bound::Unbounded, up_to));
                let (pattern, grants) = patterns.next_back()?;
                let common = common_beginning(prefix, pattern);
                if common.len() == pattern.len() {
                    up_to = Bound::Excluded(common);
                    return Some(grants);
                }
                up_to = Bound::Included(common);
            }
        });
        self.literal.get(EVERY).into_iter().chain(beginnings)
    }
}

/// The part of `text` with which `other` begins, too.
fn common_beginning<'a>(text: &'a str, other: &str) -> &'a str {
    let pairs = text.bytes().zip(other.bytes());
    let mut end = pairs.take_while(|(one, other)| one == other).count();
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

fn bit(operation: Option<Operation>) -> u16 {
    1_u16 << operation.map_or(ALL_OPERATIONS, Operation::code)
}

impl Operations {
    fn of_mut(&mut self, permission: Permission) -> &mut u16 {
        match permission {
            Permission::Allow => &mut self.allowed,
            Permission::Deny => &mut self.denied,
        }
    }

    fn has(mut self, operation: Option<Operation>, permission: Permission) -> bool {
        *self.of_mut(permission) & bit(operation) != 0
    }

    fn iter(self) -> impl Iterator<Item = (Option<Operation>, Permission)> {
        let operations = iter::once(None).chain(Operation::ALL.iter().copied().map(Some));
        let all =
            operations.flat_map(|operation| Permission::ALL.iter().map(move |&permission| (operation, permission)));
        all.filter(move |&(operation, permission)| self.has(operation, permission))
    }

    fn add(&mut self, others: Option<&Operations>) {
        if let Some(others) = others {
            self.allowed |= others.allowed;
            self.denied |= others.denied;
        }
    }
}

/// An operation that somebody wants to carry out.
struct Question<'a> {
    asker: Asker<'a>,
    /// The asker's host as rules may name it; made when the first rule names one.
    host_names: OnceCell<Vec<String>>,
    /// The operations that a rule may have to allow this one.
    allowing: u16,
    /// The operations that a rule may have to deny this one.
    denying: u16,
}

impl Question<'_> {
    fn new(asker: Asker<'_>, operation: Operation) -> Question<'_> {
        let implying: &[Operation] = match operation {
            Operation::Describe => &[Operation::Read, Operation::Write, Operation::Delete, Operation::Alter],
            Operation::DescribeConfigs => &[Operation::AlterConfigs],
            _ => &[],
        };
        let denying = bit(None) | bit(Some(operation));
        Question {
            asker,
            host_names: OnceCell::new(),
            allowing: implying.iter().fold(denying, |bits, &other| bits | bit(Some(other))),
            denying,
        }
    }

    /// What these rules say together.
    fn answer<'g>(&self, rules: impl IntoIterator<Item = &'g Grants>) -> Verdict {
        let (mut found, mut is_named) = (Operations::default(), false);
        for grants in rules {
            is_named = true;
            for principal in [self.asker.principal, EVERYBODY].into_iter().chain(self.asker.alias) {
                if let Some(hosts) = grants.get(principal) {
                    self.collect(hosts, &mut found);
                }
            }
        }
        match () {
            () if found.denied & self.denying != 0 => Verdict::Denied,
            () if found.allowed & self.allowing != 0 => Verdict::Allowed,
            () if is_named => Verdict::Denied,
            () => Verdict::NoRule,
        }
    }

    fn collect(&self, hosts: &BTreeMap<Arc<str>, Operations>, found: &mut Operations) {
        let everywhere = hosts.get(EVERY);
        found.add(everywhere);
        if hosts.len() > usize::from(everywhere.is_some()) {
            for name in self.host_names.get_or_init(|| host_names(self.asker.host)) {
                found.add(hosts.get(name.as_str()));
            }
        }
    }
}

/// An IPv6 address has two: the usual short one, and that of Kafka, which has all zeros.
fn host_names(host: IpAddr) -> Vec<String> {
    match host.to_canonical() {
        IpAddr::V4(address) => vec![address.to_string()],
        IpAddr::V6(address) => {
            let parts = address.segments().map(|part| format!("{part:x}"));
            vec![address.to_string(), parts.join(":")]
        }
    }
}
