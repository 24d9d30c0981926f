//! `klamm scrub give-up`. The replicas take turns, so the first one decides what stands in for the lost batches, and the
//! others copy that.

use klamm_client::admin::{Admin, GiveUpDamage, SegmentDamage, UnknownTransactions};
use klamm_types::{NodeId, PartitionId};
use serde_json::{Value, json};

use super::damage_value;
use crate::confirm::{Confirmation, Preview, print_dry_run};
use crate::failure::Failure;
use crate::{Common, output};

#[derive(clap::Args)]
pub struct Args {
    /// The topic's name.
    topic: String,
    /// The partition's number.
    partition: i32,
    /// The outcome of a transaction whose marker may be lost, if the broker cannot tell [default: refuse].
    #[arg(long, value_name = "OUTCOME")]
    unknown_transactions: Option<Outcome>,
    #[command(flatten)]
    preview: Preview,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Outcome {
    Abort,
    Commit,
}

pub async fn run(common: &Common, admin: &Admin, args: &Args) -> Result<(), Failure> {
    let replicas = replicas(admin, args).await?;
    let mut order = GiveUpDamage {
        topic: &args.topic,
        partition: PartitionId(args.partition),
        unknown_transactions: match args.unknown_transactions {
            None => UnknownTransactions::Refuse,
            Some(Outcome::Abort) => UnknownTransactions::Abort,
            Some(Outcome::Commit) => UnknownTransactions::Commit,
        },
        validate_only: true,
    };
    let planned = ask_each(admin, &replicas, order).await?;
    // A later segment may be refused only because it needs an earlier one, so one possible step is enough to begin.
    if planned.iter().all(|(_, damage)| damage.obstacle.is_some()) {
        check(&planned)?;
    }
    let mut actions: Vec<String> = planned
        .iter()
        .map(|(_, damage)| describe(damage, "give up", "repair"))
        .collect();
    actions.sort();
    actions.dedup();
    if args.preview.is_dry_run() {
        return print_dry_run(common, &actions);
    }
    let mut done = Vec::new();
    if !actions.is_empty() {
        args.confirmation
            .ask(format!("this will {}; it cannot be undone", actions.join(", and ")))?;
        order.validate_only = false;
        done = ask_each(admin, &replicas, order).await?;
    }
    let changed = || done.iter().filter(|(_, damage)| damage.obstacle.is_none());
    let segments: Value = changed()
        .map(|(broker, damage)| damage_value(*broker, damage))
        .collect();
    output::print(common.output, &json!({"executed": true, "segments": segments}), |_| {
        if done.is_empty() {
            return "no replica knows of any damage; `klamm scrub run` looks for it".to_owned();
        }
        let lines =
            changed().map(|(broker, damage)| format!("broker {broker} {}", describe(damage, "gave up", "replaced")));
        lines.collect::<Vec<_>>().join("\n")
    })?;
    check(&done)
}

/// The partition's brokers, beginning with the leader, which knows the transactions best.
async fn replicas(admin: &Admin, args: &Args) -> Result<Vec<NodeId>, Failure> {
    let mut partitions = admin.describe_topic(&args.topic).await?.partitions.into_iter();
    let Some(mut partition) = partitions.find(|one| one.partition == args.partition) else {
        return Err(Failure::refused(format!(
            "{} has no partition {}",
            args.topic, args.partition
        )));
    };
    let brokers = admin.describe_cluster().await?.brokers;
    let is_down = |id: &&NodeId| !brokers.iter().any(|broker| broker.id == **id && !broker.fenced);
    if let Some(down) = partition.replicas.iter().find(is_down) {
        return Err(Failure::refused(format!(
            "broker {down} is down, and may have an intact copy; start it, with an empty disk if its disk is lost"
        )));
    }
    partition
        .replicas
        .sort_by_key(|&broker| partition.leader != Some(broker));
    Ok(partition.replicas)
}

async fn ask_each(
    admin: &Admin,
    replicas: &[NodeId],
    order: GiveUpDamage<'_>,
) -> Result<Vec<(NodeId, SegmentDamage)>, Failure> {
    let mut tried = Vec::new();
    for &broker in replicas {
        tried.extend(
            admin
                .give_up_damage(broker, order)
                .await?
                .into_iter()
                .map(|damage| (broker, damage)),
        );
    }
    Ok(tried)
}

fn describe(damage: &SegmentDamage, give_up: &str, repair: &str) -> String {
    let verb = if damage.has_no_copy || damage.obstacle.is_some() {
        give_up
    } else {
        repair
    };
    format!("{verb} {damage} of {}-{}", damage.topic, damage.partition)
}

fn check(tried: &[(NodeId, SegmentDamage)]) -> Result<(), Failure> {
    for (broker, damage) in tried {
        if let Some(obstacle) = &damage.obstacle {
            let advice = if damage.has_no_copy {
                "choose the outcome with --unknown-transactions"
            } else {
                "see `klamm scrub status`"
            };
            return Err(Failure::refused(format!(
                "broker {broker} has not given up {damage}: {obstacle}; {advice}"
            )));
        }
    }
    Ok(())
}
