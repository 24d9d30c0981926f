//! `kafka-streams-groups --describe --topology`, in the format of Java's `Topology.describe()`.

use std::collections::BTreeSet;
use std::process::ExitCode;

use klamm_client::admin::{Admin, TopologyDescription, TopologyNode, TopologyNodeKind};

use crate::kafka_commands::Outcome;
use crate::kafka_commands::text::{join, outln};

pub(super) async fn run(admin: &Admin, groups: BTreeSet<&str>) -> Outcome {
    let mut code = ExitCode::SUCCESS;
    for name in groups {
        if let Some(topology) = admin.describe_streams_topology(name).await? {
            outln!("{}", to_text(&topology))?;
        } else {
            outln!("\nError: No topology description is stored for streams group '{name}'.")?;
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}

fn to_text(topology: &TopologyDescription) -> String {
    let mut text = String::from("Topologies:\n");
    for (id, nodes) in &topology.subtopologies {
        text += &section(id, nodes);
    }
    for (nodes, id) in topology.global_stores.iter().zip(topology.subtopologies.len()..) {
        text += &section(&format!("{id} for global store (will not generate tasks)"), nodes);
    }
    text
}

fn section(title: &str, nodes: &[TopologyNode]) -> String {
    let mut text = format!("   Sub-topology: {title}\n");
    for node in nodes {
        let name = &node.name;
        let predecessors = nodes.iter().filter(|other| other.successors.contains(name));
        let from = edges("<--", &predecessors.map(|other| other.name.clone()).collect());
        let to = edges("-->", &node.successors);
        text += &match &node.kind {
            TopologyNodeKind::Source { topics } => {
                format!("    Source: {name} (topics: [{}])\n{to}", join(topics, ", "))
            }
            TopologyNodeKind::Processor { stores } => {
                format!("    Processor: {name} (stores: [{}])\n{to}{from}", join(stores, ", "))
            }
            TopologyNodeKind::Sink { topic } => format!(
                "    Sink: {name} (topic: {})\n{from}",
                topic.as_deref().unwrap_or("null")
            ),
        };
    }
    text + "\n"
}

fn edges(arrow: &str, names: &BTreeSet<String>) -> String {
    let names = if names.is_empty() {
        "none".to_owned()
    } else {
        join(names, ", ")
    };
    format!("      {arrow} {names}\n")
}
