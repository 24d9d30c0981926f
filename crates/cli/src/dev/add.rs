//! `klamm dev add`: asks the running `klamm dev` for one more node, and makes a new controller a voter.

use std::process::ExitCode;

use anyhow::{Context, anyhow};
use klamm_client::admin::Voter;
use klamm_client::{ClientConfig, ErrorCode, NodeId};
use klamm_types::DirectoryId;
use serde_json::json;

use super::layout::{Node, Roles, port_of};
use super::{Folder, Kind, ask, must_be_running};
use crate::failure::Failure;
use crate::runtime::block_on;
use crate::{Common, commands, output};

#[derive(clap::Args)]
pub struct Args {
    /// Also make the node a controller, with a vote in the quorum.
    #[arg(long)]
    controller: bool,
}

pub fn run(common: &Common, folder: &Folder, args: &Args) -> Result<ExitCode, Failure> {
    let roles = if args.controller { Roles::Both } else { Roles::Broker };
    let id = must_be_running(folder)?.next_id();
    match ask(folder, Kind::Add(roles), id)?.trim() {
        "ok" => {}
        "" => return Err(anyhow!("adding node {id}: `klamm dev` is no longer running").into()),
        reason => return Err(anyhow!("adding node {id}: {reason}").into()),
    }
    let cluster = must_be_running(folder)?;
    let node = cluster.nodes.iter().find(|node| node.id == id);
    let node = node.with_context(|| format!("node {id} is missing from cluster.json"))?;
    if args.controller {
        block_on(add_voter(common, node)).map_err(|failure| {
            let hint = format!(
                "node {id} is running, but is not a voter yet (run `klamm quorum add {id} {}`)",
                node.grpc
            );
            Failure::new(failure.code, failure.error.context(hint))
        })?;
    }
    let value = json!({"node": id, "controller": args.controller, "kafka": node.kafka, "http": node.http});
    output::print(common.output, &value, |_| {
        let roles = if args.controller {
            "a broker and a controller"
        } else {
            "a broker"
        };
        format!("added node {id} as {roles} at {}", node.kafka)
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn add_voter(common: &Common, node: &Node) -> Result<ExitCode, Failure> {
    let config = ClientConfig {
        bootstrap: node.kafka.clone(),
        ..commands::client_config(common)
    };
    let voter = Voter {
        node: NodeId(node.id),
        directory: DirectoryId::default(),
        host: "127.0.0.1".to_owned(),
        port: port_of(&node.grpc)?,
    };
    let admin = commands::open(config, commands::security(common)?).await?.admin();
    match admin.add_voter(&voter).await {
        // A broker that repeats the request after a controller failover may find the voter already added.
        Err(error) if error.code() != Some(ErrorCode::DuplicateVoter) => Err(error.into()),
        _ => Ok(ExitCode::SUCCESS),
    }
}
