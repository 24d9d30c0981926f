//! The part of the image that comes from the nodes' settings: the text of the cluster id, each node's defaults, and
//! which initial topics, users and ACLs have been created.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata_records::metadata as schema;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_types::NodeId;

use super::{Image, Resource, Settings};

/// The longest text of a cluster id.
pub const CLUSTER_NAME_BYTES_MAX: usize = 1000;

/// Something that a node's settings create once in the lifetime of a cluster.
#[derive(Clone, Copy, Debug)]
pub enum InitialItem<'a> {
    Topic(&'a str),
    User(&'a str),
    Rule(&'a schema::AccessRule),
}

impl InitialItem<'_> {
    /// The item's key in the metadata log. Its form must never change.
    pub(crate) fn key(self) -> String {
        match self {
            InitialItem::Topic(name) => format!("topic {name}"),
            InitialItem::User(name) => format!("user {name}"),
            InitialItem::Rule(rule) => format!(
                "rule {} {} {} {} {} {} {}",
                rule.permission,
                rule.operation,
                rule.resource_type,
                rule.pattern_type,
                rule.host,
                rule.resource_name,
                rule.principal
            ),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Setup {
    cluster_name: Option<String>,
    by_node: BTreeMap<NodeId, schema::NodeDefaults>,
    /// The union of `by_node`. Where nodes disagree, a broker wins over a controller, then the lowest node id wins.
    pub defaults: Settings,
    created: BTreeSet<String>,
}

impl Setup {
    pub fn set_name(&mut self, message: &schema::ClusterName) {
        self.cluster_name = Some(message.name.clone());
    }

    pub fn set_defaults(&mut self, message: &schema::NodeDefaults) {
        if is_empty(message) {
            self.by_node.remove(&NodeId(message.node));
        } else {
            self.by_node.insert(NodeId(message.node), message.clone());
        };
        let mut nodes: Vec<_> = self.by_node.values().collect();
        nodes.sort_by_key(|node| (!node.is_broker, node.node));
        self.defaults.clear();
        for setting in nodes.iter().rev().flat_map(|node| &node.settings) {
            self.defaults.insert(setting.name.clone(), setting.value.clone());
        }
    }

    pub fn set_created(&mut self, message: &schema::InitialItemCreated) {
        self.created.insert(message.key.clone());
    }

    pub fn to_records(&self) -> impl Iterator<Item = Record> {
        let name = self
            .cluster_name
            .iter()
            .cloned()
            .map(|name| schema::ClusterName { name });
        let created = self
            .created
            .iter()
            .cloned()
            .map(|key| schema::InitialItemCreated { key });
        name.map(Record::ClusterName)
            .chain(self.by_node.values().cloned().map(Record::NodeDefaults))
            .chain(created.map(Record::InitialItemCreated))
    }
}

fn is_empty(defaults: &schema::NodeDefaults) -> bool {
    defaults.settings.is_empty() && defaults.replication.is_none()
}

impl Image {
    /// The text that the cluster id was derived from, if the operator chose one that is not a UUID.
    pub fn cluster_name(&self) -> Option<&str> {
        self.setup.cluster_name.as_deref()
    }

    /// The cluster id as clients and operators see it.
    pub fn cluster_id_text(&self) -> Option<String> {
        let name = self.cluster_name().map(str::to_owned);
        name.or_else(|| self.cluster_id().map(|id| id.to_string()))
    }

    /// The defaults that a node was last started with, if it had any.
    pub fn node_defaults(&self, node: NodeId) -> Option<&schema::NodeDefaults> {
        self.setup.by_node.get(&node)
    }

    /// The replication settings of the broker with the lowest id, among the brokers that have reported theirs.
    pub(crate) fn node_replication(&self) -> Option<&schema::NodeReplication> {
        self.setup.by_node.values().find_map(|node| node.replication.as_ref())
    }

    /// Whether the image already has exactly these defaults for their node.
    pub fn has_node_defaults(&self, defaults: &schema::NodeDefaults) -> bool {
        let known = self.node_defaults(NodeId(defaults.node));
        known.map_or(is_empty(defaults), |known| known == defaults)
    }

    /// The value that the nodes' settings give to a cluster-wide setting.
    pub fn static_default(&self, name: &str) -> Option<&str> {
        self.setup.defaults.get(name).map(String::as_str)
    }

    /// The value of a cluster-wide setting: the one set through the API, or else the one from the nodes' settings.
    pub fn cluster_default(&self, name: &str) -> Option<&str> {
        self.config(&Resource::ClusterDefaults, name)
            .or_else(|| self.static_default(name))
    }

    /// Whether an initial item has been created, even if it was deleted later.
    pub fn has_created(&self, item: InitialItem<'_>) -> bool {
        self.setup.created.contains(&item.key())
    }

    pub(crate) fn initial_items(&self) -> usize {
        self.setup.created.len()
    }
}
