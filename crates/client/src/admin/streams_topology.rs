//! Reads the description of a streams group's processors (KIP-1331).

use std::collections::BTreeSet;

use klamm_types::ErrorCode;
use klamm_wire::streams_group_describe_response as wire;
use klamm_wire::{ApiKey, StreamsGroupDescribeRequest};

use super::groups::describing;
use super::{Admin, AdminError, Kind, accept, decode, required};

/// The status of a description that the broker has failed to read.
const UNREADABLE: i8 = 2;

/// The sources, processors and sinks of a Kafka Streams application.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopologyDescription {
    /// Each subtopology's id and nodes.
    pub subtopologies: Vec<(String, Vec<TopologyNode>)>,
    /// Each global store's source and processor.
    pub global_stores: Vec<[TopologyNode; 2]>,
}

/// A step of the processing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopologyNode {
    pub name: String,
    pub kind: TopologyNodeKind,
    /// The names of the nodes that get this node's records.
    pub successors: BTreeSet<String>,
}

/// What a node does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopologyNodeKind {
    Source {
        topics: BTreeSet<String>,
    },
    Processor {
        stores: BTreeSet<String>,
    },
    /// The topic is `None` if the application chooses one for each record.
    Sink {
        topic: Option<String>,
    },
}

impl Admin {
    /// The processors of a streams group; `None` if no member has sent them, which needs Kafka Streams 4.4.
    ///
    /// ```no_run
    /// # async fn example(client: klamm_client::Client) -> Result<(), klamm_client::admin::AdminError> {
    /// if let Some(topology) = client.admin().describe_streams_topology("word-count").await? {
    ///     println!("{} subtopologies", topology.subtopologies.len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`Admin::describe_streams_group`], or the broker is too old for topology descriptions.
    pub async fn describe_streams_topology(&self, group_id: &str) -> Result<Option<TopologyDescription>, AdminError> {
        self.retry(Kind::Read, || self.fetch_topology(group_id)).await
    }

    async fn fetch_topology(&self, group_id: &str) -> Result<Option<TopologyDescription>, AdminError> {
        let request = StreamsGroupDescribeRequest {
            group_ids: vec![group_id],
            include_topology_description: true,
            ..Default::default()
        };
        let reply = self.call_coordinator(group_id, &request).await?;
        let response = decode::<StreamsGroupDescribeRequest<'_>>(&reply)?;
        let group = required(response.groups.first(), ApiKey::StreamsGroupDescribe, group_id)?;
        let (code, message) = match group.topology_description_status {
            UNREADABLE => (
                ErrorCode::UnknownServerError.code(),
                Some("the broker cannot read the topology description"),
            ),
            _ => (group.error_code, group.error_message),
        };
        accept(&describing(group_id), code, message)?;
        Ok(group.topology_description.as_ref().map(description))
    }
}

fn description(description: &wire::TopologyDescription<'_>) -> TopologyDescription {
    let parts = description.subtopologies.iter();
    let parts = parts.map(|part| (part.subtopology_id.to_owned(), part.nodes.iter().map(node).collect()));
    let stores = description.global_stores.iter();
    TopologyDescription {
        subtopologies: parts.collect(),
        global_stores: stores
            .map(|store| [&store.source, &store.processor].map(node))
            .collect(),
    }
}

fn node(node: &wire::TopologyDescriptionNode<'_>) -> TopologyNode {
    let names = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
    TopologyNode {
        name: node.name.to_owned(),
        kind: match node.node_type {
            1 => TopologyNodeKind::Source {
                topics: names(&node.source_topics),
            },
            3 => TopologyNodeKind::Sink {
                topic: node.sink_topic.map(str::to_owned),
            },
            _ => TopologyNodeKind::Processor {
                stores: names(&node.stores),
            },
        },
        successors: names(&node.successors),
    }
}
