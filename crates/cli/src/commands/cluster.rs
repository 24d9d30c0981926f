//! `klamm cluster`: the brokers and the state of the partitions. The `why` module explains what happened to brokers,
//! `upgrade` raises the metadata level, and `plan` and `moves` move replicas.

use std::process::ExitCode;

use futures_util::future::join_all;
use klamm_client::NodeId;
use klamm_client::admin::{Admin, BrokerHealth, ClusterBroker, PlanGoal};
use klamm_types::counted;
use serde_json::json;

use super::moves::{self, Moves};
use super::{connect, demotion, disks, plan, upgrade};
use crate::Common;
use crate::confirm::{Confirmation, Preview, print_dry_run};
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::why;

#[derive(clap::Subcommand)]
pub enum Command {
    /// Show the cluster id, and each broker with its leader and replica counts.
    Describe,
    /// Show the brokers' data directories with their state and free space, and the moves between them.
    Disks(disks::Args),
    /// Empty and cordon a data directory, or rebuild the replicas of an offline one. Without --execute, only the plan is
    /// shown.
    Drain {
        /// The broker's id.
        broker: i32,
        /// The directory's path, as `klamm cluster disks` shows it.
        path: String,
        #[command(flatten)]
        options: plan::Options,
    },
    /// Even out replicas, leaders and disk usage. Without --execute, only the plan is shown.
    Balance(plan::Options),
    /// Drain a broker, hand over its quorum vote and unregister it. Without --execute, only the plan is shown.
    Remove {
        /// The broker's id. The broker may be down.
        broker: i32,
        /// Keep the node as a voter. This is the default for a voter that is running without its broker.
        #[arg(long)]
        keep_vote: bool,
        #[command(flatten)]
        options: plan::Options,
    },
    /// Give up a broker that is lost for good, so that no election waits for its logs. No replica is moved.
    Unregister {
        /// The broker's id. The broker must be down.
        broker: i32,
        #[command(flatten)]
        preview: Preview,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Show, watch, pause, resume or cancel the active plan, or change its rate.
    Plan {
        #[command(subcommand)]
        command: Option<plan::Command>,
    },
    /// List the partitions that are moving between brokers.
    Moves,
    /// Stop placing new replicas on a broker, or in one of its data directories.
    Cordon(moves::Cordon),
    /// Allow new replicas on a cordoned broker, or in a cordoned directory, again.
    Uncordon(moves::Cordon),
    /// Move a broker's leaderships to other in-sync replicas, and keep them there. The broker keeps its replicas.
    Demote(demotion::Args),
    /// End a broker's demotion, whether an operator or the controller has set it.
    Undemote {
        /// The broker's id.
        broker: i32,
    },
    /// Explain when and why brokers were fenced or registered, controllers were elected and replicas were moved.
    Why(why::Args),
    /// Fill this new, empty cluster from a restore point in a bucket.
    Restore(Box<super::mirror::Restore>),
    /// Finish an upgrade by raising the metadata level to the highest that all nodes support.
    Upgrade(upgrade::Args),
}

struct Row {
    id: i32,
    address: String,
    rack: Option<String>,
    fenced: bool,
    cordoned: Option<bool>,
    /// `None` where the broker's health is unknown.
    slow: Option<bool>,
    demoted: Option<bool>,
    leads: usize,
    holds: usize,
}

impl Row {
    async fn of(admin: &Admin, broker: &ClusterBroker, health: &[BrokerHealth]) -> Row {
        let health = health.iter().find(|health| health.broker == broker.id);
        Row {
            id: broker.id.0,
            address: format!("{}:{}", broker.host, broker.port),
            rack: broker.rack.clone(),
            fenced: broker.fenced,
            cordoned: moves::is_cordoned(admin, broker.id).await,
            slow: health.map(|health| health.is_slow),
            demoted: health.map(|health| health.demotion().is_some()),
            leads: 0,
            holds: 0,
        }
    }

    fn state(&self) -> String {
        let state = if self.fenced { "fenced" } else { "live" };
        let marks = [
            (self.cordoned, ",cordoned"),
            (self.slow, ",slow"),
            (self.demoted, ",demoted"),
        ];
        let marks = marks.into_iter().filter(|(is_set, _)| *is_set == Some(true));
        marks.fold(state.to_owned(), |state, (_, mark)| state + mark)
    }
}

pub async fn run(common: &Common, command: Command) -> Result<ExitCode, Failure> {
    match command {
        Command::Describe => describe(common).await?,
        Command::Disks(args) => disks::run(common, &args).await?,
        Command::Drain { broker, path, options } => {
            let broker = NodeId(broker);
            propose(common, &PlanGoal::DrainDirectory { broker, path }, &options).await?;
        }
        Command::Balance(options) => propose(common, &PlanGoal::Balance, &options).await?,
        Command::Remove {
            broker,
            keep_vote,
            options,
        } => {
            let goal = if keep_vote {
                PlanGoal::RemoveBrokerRole(NodeId(broker))
            } else {
                PlanGoal::RemoveBroker(NodeId(broker))
            };
            propose(common, &goal, &options).await?;
        }
        Command::Plan { command } => plan::run(common, command.unwrap_or_default()).await?,
        Command::Unregister { broker, preview, .. } if preview.is_dry_run() => {
            if !moves::registered(&connect(common).await?.admin(), NodeId(broker))
                .await?
                .fenced
            {
                return Err(Failure::refused(format!(
                    "broker {broker} is alive; stop it before you unregister it"
                )));
            }
            let action = format!("unregister broker {broker}, and give up the records that only this broker holds");
            print_dry_run(common, &[action])?;
        }
        Command::Unregister {
            broker, confirmation, ..
        } => {
            let admin = connect(common).await?.admin();
            confirmation.ask(format!(
                "records that only broker {broker} holds will no longer be served"
            ))?;
            admin.unregister_broker(NodeId(broker)).await?;
            output::print(common.output, &json!({"unregistered": broker}), |_| {
                format!("unregistered broker {broker}")
            })?;
        }
        Command::Moves => moves::list(common).await?,
        Command::Cordon(args) => moves::cordon(common, &args).await?,
        Command::Uncordon(args) => moves::uncordon(common, &args).await?,
        Command::Demote(args) => demotion::demote(common, &args).await?,
        Command::Undemote { broker } => demotion::undemote(common, NodeId(broker)).await?,
        Command::Why(args) => why::cluster(common, &args).await?,
        Command::Restore(args) => args.run(common).await?,
        Command::Upgrade(args) => upgrade::run(common, &args).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn propose(common: &Common, goal: &PlanGoal, options: &plan::Options) -> Result<(), Failure> {
    plan::propose(common, &connect(common).await?.admin(), goal, options).await
}

async fn describe(common: &Common) -> Result<(), Failure> {
    let admin = connect(common).await?.admin();
    let cluster = admin.describe_cluster().await?;
    let controller = admin.describe_quorum().await.ok().and_then(|quorum| quorum.leader);
    let health = admin.describe_broker_health().await.unwrap_or_default();
    let mut rows = join_all(cluster.brokers.iter().map(|broker| Row::of(&admin, broker, &health))).await;
    let moves = Moves::fetch(&admin).await?;
    let (mut partitions, mut short) = (0, 0);
    for topic in admin.list_topics().await? {
        for partition in admin.describe_topic(&topic.name).await?.partitions {
            partitions += 1;
            short += usize::from(moves.is_under_replicated(&topic.name, &partition));
            for row in &mut rows {
                row.leads += usize::from(partition.leader.is_some_and(|leader| leader.0 == row.id));
                row.holds += usize::from(partition.replicas.iter().any(|replica| replica.0 == row.id));
            }
        }
    }
    let brokers = rows.iter().map(|row| {
        json!({
            "id": row.id, "address": row.address, "rack": row.rack, "fenced": row.fenced,
            "cordoned": row.cordoned, "slow": row.slow, "demoted": row.demoted, "leads": row.leads, "replicas": row.holds,
        })
    });
    let value = json!({
        "cluster_id": cluster.cluster_id,
        "active_controller": controller.map(|node| node.0),
        "brokers": brokers.collect::<Vec<_>>(),
        "partitions": partitions,
        "under_replicated_partitions": short,
        "moving_partitions": moves.count(),
    });
    output::print(common.output, &value, |_| {
        let mut table = Table::new(&["BROKER", "ADDRESS", "RACK", "STATE", "LEADERS", "REPLICAS"]);
        for row in &rows {
            table.row(vec![
                row.id.to_string(),
                row.address.clone(),
                row.rack.clone().unwrap_or_default(),
                row.state(),
                row.leads.to_string(),
                row.holds.to_string(),
            ]);
        }
        let controller = controller.map_or_else(|| "unknown".to_owned(), |node| node.to_string());
        let moving = match moves.count() {
            0 => String::new(),
            count => format!(", {count} moving"),
        };
        format!(
            "cluster {}, active controller {controller}, {}, {short} under-replicated{moving}\n{table}",
            cluster.cluster_id,
            counted(partitions, "partition")
        )
    })
}
