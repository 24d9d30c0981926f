//! The tools that health checks use: `kafka-cluster`, `kafka-broker-api-versions` and Confluent's `cub kafka-ready`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::anyhow;
use klamm_client::admin::ApiVersions;
use klamm_client::{Client, NodeId};
use tokio::time::{Instant, sleep, timeout_at};

use super::Outcome;
use super::connection::Connection;
use super::text::{Columns, join, outln};
use crate::commands;
use crate::failure::Failure;

/// The key and name of each API that a Kafka broker can offer to clients, one per line.
const KAFKA_APIS: &str = include_str!("apis.txt");
const READY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Show the cluster's id, brokers or API versions, or unregister a node.
#[derive(clap::Parser)]
pub enum Command {
    /// Print the cluster id.
    #[command(mut_arg("command_config", |flag| flag.alias("config")))]
    ClusterId(Connection),
    /// List the brokers.
    #[command(mut_arg("command_config", |flag| flag.alias("config")))]
    ListEndpoints {
        #[command(flatten)]
        connection: Connection,
        /// Include fenced brokers.
        #[arg(long)]
        include_fenced_brokers: bool,
    },
    /// Unregister a stopped broker without moving its replicas. `klamm cluster remove` moves them first.
    #[command(mut_arg("command_config", |flag| flag.alias("config")))]
    Unregister {
        #[command(flatten)]
        connection: Connection,
        /// The broker's id.
        #[arg(long, short)]
        id: i32,
    },
    /// Unregister a stopped controller that is no longer a voter.
    #[command(mut_arg("command_config", |flag| flag.alias("config")))]
    UnregisterController {
        #[command(flatten)]
        connection: Connection,
        /// The controller's id.
        #[arg(long, short)]
        id: i32,
    },
    /// Show the API versions that each broker supports.
    #[command(mut_arg("command_config", |flag| flag.alias("config")))]
    ApiVersions(Connection),
}

pub async fn run(command: Command) -> Outcome {
    let connection = match &command {
        Command::ClusterId(connection) | Command::ListEndpoints { connection, .. } => connection,
        Command::ApiVersions(connection) => return print_api_versions(&connection.settings()?.connect().await?).await,
        Command::UnregisterController { connection, id } => {
            connection.admin().await?.unregister_controller(NodeId(*id)).await?;
            outln!("Controller {id} is no longer registered.")?;
            return Ok(ExitCode::SUCCESS);
        }
        Command::Unregister { connection, id } => {
            connection.admin().await?.unregister_broker(NodeId(*id)).await?;
            outln!("Broker {id} is no longer registered.")?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    let mut cluster = connection.admin().await?.describe_cluster().await?;
    let Command::ListEndpoints {
        include_fenced_brokers, ..
    } = command
    else {
        outln!("Cluster ID: {}", cluster.cluster_id)?;
        return Ok(ExitCode::SUCCESS);
    };
    cluster
        .brokers
        .retain(|broker| include_fenced_brokers || !broker.fenced);
    let mut table = Columns::new(&cluster.brokers);
    table.add("ID", 10, &|broker| broker.id.to_string());
    table.add("HOST", 0, &|broker| broker.host.clone());
    table.add("PORT", 10, &|broker| broker.port.to_string());
    table.add("RACK", 10, &|broker| {
        broker.rack.as_deref().unwrap_or("null").to_owned()
    });
    table.add("STATE", 10, &|broker| {
        if broker.fenced { "fenced" } else { "unfenced" }.to_owned()
    });
    table.add("ENDPOINT_TYPE", 0, &|_| "broker".to_owned());
    outln!("{}", table.to_text())?;
    Ok(ExitCode::SUCCESS)
}

/// Show the API versions that each broker supports.
#[derive(clap::Parser)]
pub struct ApiVersionsArgs {
    #[command(flatten)]
    connection: Connection,
}

pub async fn api_versions(args: ApiVersionsArgs) -> Outcome {
    let settings = args.connection.settings()?;
    let bootstrap = settings.config.bootstrap.clone();
    // Unlike Kafka's other tools, this one does not wait for a broker to start.
    let client = tokio::select! {
        client = commands::open(settings.config, settings.security) => client?,
        true = commands::all_refuse(&bootstrap) => return Err(commands::connection_refused(&bootstrap)),
    };
    print_api_versions(&client).await
}

async fn print_api_versions(client: &Client) -> Outcome {
    for (id, broker) in &client.cluster().brokers {
        let versions = match client.admin().api_versions(*id).await {
            Ok(versions) => version_list(&versions),
            // Health checks must pass even if the advertised address is only reachable from outside the container.
            Err(error) => format!("ERROR: {}", Failure::from(error)),
        };
        let rack = broker.rack.as_deref().unwrap_or("null");
        outln!(
            "{}:{} (id: {id} rack: {rack} isFenced: false) -> {versions}",
            broker.host,
            broker.port
        )?;
    }
    Ok(ExitCode::SUCCESS)
}

fn version_list(versions: &[ApiVersions]) -> String {
    let known = KAFKA_APIS.lines().filter_map(|line| line.split_once(' '));
    let mut apis: BTreeMap<i16, (&str, String)> = known
        .filter_map(|(key, name)| Some((key.parse().ok()?, (name, "UNSUPPORTED".to_owned()))))
        .collect();
    for ApiVersions {
        key,
        name,
        min,
        max,
        used,
    } in versions.iter().filter(|api| {
        !matches!(
            api.name,
            Some(
                "ManageBackups"
                    | "ManageScrub"
                    | "ManagePlan"
                    | "ManageMirror"
                    | "ManageDeletedTopics"
                    | "UndoOffsetReset"
            )
        )
    }) {
        let range = if min == max {
            min.to_string()
        } else {
            format!("{min} to {max}")
        };
        let usable = used.map(|version| format!(" [usable: {version}]")).unwrap_or_default();
        apis.entry(*key).or_insert((name.unwrap_or("UNKNOWN"), String::new())).1 = range + &usable;
    }
    format!(
        "(\n{}\n)",
        join(
            apis.iter()
                .map(|(key, (name, range))| format!("\t{name}({key}): {range}")),
            ",\n"
        )
    )
}

/// Wait for a cluster to start.
#[derive(clap::Parser)]
pub enum Cub {
    /// Wait until the cluster has enough live brokers.
    #[command(mut_arg("command_config", |flag| flag.alias("config")))]
    KafkaReady {
        /// The minimum number of brokers.
        expected_brokers: usize,
        /// How long to wait, in seconds.
        timeout: u32,
        #[command(flatten)]
        connection: Connection,
    },
}

pub async fn cub(command: Cub) -> Outcome {
    let Cub::KafkaReady {
        expected_brokers,
        timeout,
        connection,
    } = command;
    let mut settings = connection.settings()?;
    settings.config.api_timeout = Duration::from_secs(timeout.into());
    let deadline = Instant::now() + settings.config.api_timeout;
    let client = settings.connect().await?;
    let live = || client.cluster().brokers.len();
    let ready = async {
        while live() < expected_brokers {
            client.refresh();
            sleep(READY_POLL_INTERVAL).await;
        }
    };
    match timeout_at(deadline, ready).await {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(_) => Err(anyhow!("Expected {expected_brokers} brokers but found only {}.", live()).into()),
    }
}
