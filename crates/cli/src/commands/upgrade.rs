//! `klamm cluster upgrade`: shows which metadata levels every node knows, and raises the cluster to the highest that
//! all of them do. A node is asked by HTTP, because Kafka has no request for it.

use anyhow::{Context, anyhow};
use klamm_client::admin::FeatureUpdate;
use klamm_metadata::feature::{LEVELS, METADATA_LEVEL};
use klamm_node::programs::{NodeProgram, Programs};
use serde_json::json;

use super::connect;
use crate::Common;
use crate::confirm::Preview;
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::why::{Places, unanswered};

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    preview: Preview,
    /// The new metadata level [default: the highest that all nodes support].
    #[arg(long, value_name = "LEVEL")]
    to: Option<u16>,
    #[command(flatten)]
    places: Places,
}

/// Prints the nodes, even if they stand in the way, and then fails.
pub async fn run(common: &Common, args: &Args) -> Result<(), Failure> {
    let programs = ask(common, &args.places).await?;
    let target = target(&programs, args.to.map(u32::from));
    let raised = match &target {
        Ok(level) if *level != programs.level && !args.preview.is_dry_run() => raise(common, *level).await,
        _ => Ok(()),
    };
    let done = target.as_ref().ok().filter(|_| raised.is_ok()).copied();
    let value = json!({
        "level": if args.preview.is_dry_run() { programs.level } else { done.unwrap_or(programs.level) },
        "level_before": programs.level,
        "level_possible": target.as_ref().ok(),
        "nodes": programs.nodes,
    });
    output::print(common.output, &value, |_| {
        let outcome = done.map(|level| outcome(&programs, level, args.preview.is_dry_run()));
        format!("{}{}", table(&programs.nodes), outcome.unwrap_or_default())
    })?;
    target.map_err(|reason| Failure::new(Failure::REFUSED, anyhow!(reason)))?;
    raised
}

async fn raise(common: &Common, level: u32) -> Result<(), Failure> {
    let level = i16::try_from(level).map_err(|_| Failure::usage(format!("there is no level {level}")))?;
    let update = FeatureUpdate::upgrade(METADATA_LEVEL, level);
    Ok(connect(common).await?.admin().update_features(&[update]).await?)
}

/// The answer of the first node that has one. Nodes that were not upgraded yet have none.
async fn ask(common: &Common, places: &Places) -> Result<Programs, Failure> {
    let (client, mut failure) = (places.client(common)?, anyhow!("there is no node to query"));
    for address in places.addresses(common).await? {
        match client.get(&address, "/cluster/programs").await {
            Ok(body) => {
                let read = serde_json::from_slice(&body);
                return Ok(read.with_context(|| format!("reading the response from {address}"))?);
            }
            Err(error) => failure = error,
        }
    }
    let doing = "querying an upgraded node over HTTP (use --http HOST:PORT to choose another)";
    Err(unanswered(failure, doing))
}

/// The level to raise the cluster to, or why that is impossible and what to do.
fn target(programs: &Programs, asked: Option<u32>) -> Result<u32, String> {
    let now = programs.level;
    if let Some(lower) = asked.filter(|asked| *asked < now) {
        return Err(format!(
            "the cluster is at metadata level {now} and cannot be downgraded to {lower}"
        ));
    }
    let mut common = u32::MAX;
    for node in &programs.nodes {
        let NodeProgram { node: id, levels, .. } = node;
        if node.controller && !node.answers {
            return Err(format!(
                "controller {id} is not responding, so its supported levels are unknown; start it, or remove it with \
                 `klamm quorum remove {id}`"
            ));
        }
        let highest = levels.map_or(0, |(_, highest)| highest);
        if let Some(asked) = asked.filter(|asked| *asked > highest) {
            return Err(format!(
                "node {id} supports metadata levels up to {highest}, not {asked}; upgrade that node first"
            ));
        }
        common = common.min(highest);
    }
    Ok(asked.unwrap_or(common.max(now)))
}

fn table(nodes: &[NodeProgram]) -> Table {
    let mut table = Table::new(&["NODE", "ROLES", "VERSION", "LEVELS"]);
    for node in nodes {
        let roles = [(node.broker, "broker"), (node.controller, "controller")];
        let roles = roles.iter().filter(|(has, _)| *has).map(|(_, role)| *role);
        let unknown = if node.answers { "unknown" } else { "not responding" };
        table.row(vec![
            node.node.to_string(),
            roles.collect::<Vec<_>>().join(","),
            node.version.clone().unwrap_or_else(|| unknown.to_owned()),
            node.levels
                .map_or_else(|| "unknown".to_owned(), |(min, max)| format!("{min} to {max}")),
        ]);
    }
    table
}

/// What was done, what came with it, and who keeps the cluster from a higher level.
fn outcome(programs: &Programs, level: u32, dry_run: bool) -> String {
    let before = programs.level;
    let mut text = match (before == level, dry_run) {
        (true, _) => format!("the cluster is at metadata level {level}\n"),
        (false, true) => format!("the cluster would be raised from metadata level {before} to {level}\n"),
        (false, false) => format!("the cluster was raised from metadata level {before} to {level}\n"),
    };
    for added in LEVELS
        .iter()
        .filter(|added| (before + 1..=level).contains(&added.number))
    {
        text += &format!("  level {} adds {}\n", added.number, added.adds);
    }
    let highest = |node: &NodeProgram| node.levels.map_or(0, |(_, highest)| highest);
    let best = programs.nodes.iter().map(highest).max().unwrap_or(0);
    let behind = programs.nodes.iter().filter(|node| highest(node) < best);
    let behind: Vec<String> = behind.map(|node| node.node.to_string()).collect();
    if !behind.is_empty() {
        text += &format!("to reach level {best}, upgrade these nodes: {}\n", behind.join(", "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(node: i32, controller: bool, highest: Option<u32>) -> NodeProgram {
        NodeProgram {
            node,
            broker: !controller,
            controller,
            answers: highest.is_some(),
            version: None,
            levels: highest.map(|highest| (1, highest)),
        }
    }

    fn programs(nodes: Vec<NodeProgram>) -> Programs {
        Programs { level: 2, nodes }
    }

    #[test]
    fn the_oldest_node_sets_the_level() {
        let mixed = programs(vec![node(1, true, Some(4)), node(2, false, Some(3))]);
        assert_eq!(target(&mixed, None), Ok(3));
        assert_eq!(target(&mixed, Some(3)), Ok(3));
        assert!(target(&mixed, Some(1)).is_err());
        let text = "node 2 supports metadata levels up to 3, not 4; upgrade that node first";
        assert_eq!(target(&mixed, Some(4)), Err(text.to_owned()));
        let told = outcome(&mixed, 3, true);
        assert!(told.contains("would be raised from metadata level 2 to 3"), "{told}");
        assert!(told.contains("to reach level 4, upgrade these nodes: 2"), "{told}");
    }

    #[test]
    fn a_silent_controller_stands_in_the_way() {
        let silent = programs(vec![node(1, true, Some(3)), node(2, true, None)]);
        let reason = target(&silent, None).unwrap_err();
        assert!(reason.starts_with("controller 2 is not responding") && reason.contains("klamm quorum remove 2"));
        assert!(table(&silent.nodes).to_string().contains("not responding"));
    }
}
