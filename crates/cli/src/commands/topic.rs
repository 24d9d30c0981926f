//! `klamm topic`: create, list, describe, alter and delete topics. The `why` module explains their changes.

use std::collections::BTreeMap;
use std::process::ExitCode;

use klamm_client::admin::{
    Admin, ConfigEntry, ConfigResource, ConfigSource, NewTopic, PartitionDescription, PlanGoal, TopicDescription,
};
use klamm_types::{ErrorCode, NodeId, counted};
use serde_json::json;

use super::mirror::Mirrors;
use super::moves::{self, Moves};
use super::settings_args::{self, Change, Settings};
use super::topic_args::{TopicArg, TopicArgs};
use super::{SCHEMAS_TOPIC, connect, delete_records, deleted_topics, node_ids, nodes, plan, tiers};
use crate::Common;
use crate::confirm::print_dry_run;
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::setting_checks::Target;
use crate::why;

/// The flags of `alter` that take effect without `--execute`, and so cannot be part of a plan.
const IMMEDIATE_CHANGES: [&str; 4] = ["partitions", "settings", "config", "delete_config"];

#[derive(clap::Subcommand)]
pub enum Command {
    /// Create a topic.
    Create {
        #[command(flatten)]
        name: TopicArg,
        /// The number of partitions [default: the cluster's num.partitions].
        #[arg(long, short)]
        partitions: Option<i32>,
        /// The number of replicas of each partition [default: the cluster's default.replication.factor].
        #[arg(long, short)]
        replication_factor: Option<i16>,
        #[command(flatten)]
        settings: Settings,
        /// Succeed if the topic already exists.
        #[arg(long)]
        if_not_exists: bool,
    },
    /// List topics.
    List {
        /// Include internal topics, such as __consumer_offsets and _schemas.
        #[arg(long)]
        internal: bool,
        /// List the deleted topics that can still be restored.
        #[arg(long, conflicts_with = "internal")]
        deleted: bool,
    },
    /// Show partitions, leaders, in-sync replicas and settings of topics.
    Describe {
        #[command(flatten)]
        names: TopicArgs,
    },
    /// Show which records of a topic are in the bucket, and which are on the leaders' disks.
    Tiers {
        #[command(flatten)]
        name: TopicArg,
    },
    /// Change settings, add partitions, or change the replication factor.
    #[command(mut_group("Options", |options| options.requires("replication_factor").conflicts_with_all(IMMEDIATE_CHANGES)))]
    #[command(mut_args(with_default_of_alter))]
    Alter {
        #[command(flatten)]
        name: TopicArg,
        /// The new number of partitions.
        #[arg(long, short)]
        partitions: Option<i32>,
        #[command(flatten)]
        settings: Settings,
        /// A setting to reset to its default.
        #[arg(long, visible_alias = "delete", value_name = "KEY")]
        delete_config: Vec<String>,
        /// Change a setting even if the result cannot work.
        #[arg(long, conflicts_with = "replication_factor")]
        force: bool,
        /// The new number of replicas of each partition. Without --execute, only the plan is shown.
        #[arg(long, short, value_parser = clap::value_parser!(i16).range(1..), conflicts_with_all = IMMEDIATE_CHANGES)]
        replication_factor: Option<i16>,
        #[command(flatten)]
        options: plan::Options,
    },
    /// Move one partition to other brokers. The move starts immediately, and a plan's rate does not apply to it.
    Move(moves::Args),
    /// Delete topics. They can be restored until the cluster's klamm.deleted.topic.retention.ms has passed.
    Delete(deleted_topics::Delete),
    /// Restore a deleted topic with its records, settings and group offsets.
    Restore(deleted_topics::Restore),
    /// Delete the oldest records of a topic. They cannot be restored.
    DeleteRecords(delete_records::Args),
    /// Show which clients send records that fail schema validation, and why.
    Violations {
        /// The topic's name.
        name: String,
        #[command(flatten)]
        places: why::Places,
    },
    /// Explain why leaders and in-sync replicas changed, and how long there was no leader.
    Why {
        /// A topic, or one of its partitions, such as orders-0.
        #[arg(value_name = "TOPIC[-PARTITION]")]
        subject: why::TopicOrPartition,
        #[command(flatten)]
        args: why::Args,
    },
}

fn with_default_of_alter(flag: clap::Arg) -> clap::Arg {
    if flag.get_id() == "dry_run" {
        flag.help("Only show what would be done. This is the default with --replication-factor")
    } else {
        flag
    }
}

pub async fn run(common: &Common, command: Command) -> Result<ExitCode, Failure> {
    // These two commands do not use the Kafka protocol.
    match &command {
        Command::Why { subject, args } => why::topic(common, subject, args).await?,
        Command::Violations { name, places } => crate::violations::show(common, name, places).await?,
        _ => return run_with_admin(common, command).await,
    }
    Ok(ExitCode::SUCCESS)
}

async fn run_with_admin(common: &Common, command: Command) -> Result<ExitCode, Failure> {
    let admin = connect(common).await?.admin();
    match command {
        Command::Why { .. } | Command::Violations { .. } => {}
        Command::Create {
            name,
            partitions,
            replication_factor,
            settings,
            if_not_exists,
        } => {
            let topic = new_topic(name.as_str(), partitions, replication_factor, settings.pairs());
            create(common, &admin, topic, if_not_exists).await?;
        }
        Command::List { deleted: true, .. } => deleted_topics::list(common, &admin).await?,
        Command::List { internal, .. } => list(common, &admin, internal).await?,
        Command::Describe { names } => describe(common, &admin, &names.into_names()).await?,
        Command::Tiers { name } => tiers::run(common, &admin, name.as_str()).await?,
        Command::Move(args) => moves::move_partition(common, &admin, &args).await?,
        Command::Alter {
            name,
            replication_factor: Some(replication_factor),
            options,
            ..
        } => {
            let topic = name.as_str().to_owned();
            let goal = PlanGoal::ReplicationFactor {
                topic,
                replication_factor,
            };
            plan::propose(common, &admin, &goal, &options).await?;
        }
        Command::Alter {
            name,
            partitions,
            settings,
            delete_config,
            force,
            options,
            ..
        } => {
            let (changes, preview) = (settings.changes(delete_config), options.preview.acting_by_default());
            alter(
                common,
                &admin,
                name.as_str(),
                partitions,
                &Change {
                    changes,
                    force,
                    preview,
                },
            )
            .await?;
        }
        Command::Delete(args) => deleted_topics::delete(common, &admin, args).await?,
        Command::Restore(args) => deleted_topics::restore(common, &admin, &args).await?,
        Command::DeleteRecords(args) => delete_records::run(common, &admin, &args).await?,
    }
    Ok(ExitCode::SUCCESS)
}

pub fn new_topic(
    name: &str,
    partitions: Option<i32>,
    replicas: Option<i16>,
    config: Vec<(String, String)>,
) -> NewTopic {
    crate::setting_checks::review_new_topic(&config);
    let mut topic = NewTopic::new(name);
    if let Some(count) = partitions {
        topic = topic.partitions(count);
    }
    if let Some(count) = replicas {
        topic = topic.replication_factor(count);
    }
    config
        .into_iter()
        .fold(topic, |topic, (key, value)| topic.config(key, value))
}

async fn create(common: &Common, admin: &Admin, topic: NewTopic, if_not_exists: bool) -> Result<(), Failure> {
    let created = match admin.create_topic(topic).await {
        Err(error) if if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) => return Ok(()),
        other => other?,
    };
    let value = json!({
        "topic": created.name,
        "topic_id": created.id.to_string(),
        "partitions": created.partitions,
        "replication_factor": created.replication_factor,
    });
    output::print(common.output, &value, |_| {
        if created.partitions < 0 {
            // Its settings are hidden from this user.
            return format!("created {}", created.name);
        }
        format!(
            "created {}: {}, {} each",
            created.name,
            counted(created.partitions, "partition"),
            counted(created.replication_factor, "replica")
        )
    })
}

async fn list(common: &Common, admin: &Admin, internal: bool) -> Result<(), Failure> {
    let mut topics = admin.describe_all_topics().await?;
    let moves = Moves::fetch(admin).await?;
    for topic in &mut topics {
        topic.internal |= topic.name == SCHEMAS_TOPIC;
    }
    topics.retain(|topic| internal || !topic.internal);
    let values = topics.iter().map(|topic| {
        let factors = topic
            .partitions
            .iter()
            .map(|partition| moves.replication_factor(&topic.name, partition));
        let factors: Vec<usize> = factors.collect();
        if klamm_types::short_of_replicas(&factors).next().is_some() {
            let name = &topic.name;
            output::note(format_args!(
                "warning: some partitions of {name} have fewer replicas; see `klamm topic describe {name}`"
            ));
        }
        json!({
            "topic": topic.name,
            "topic_id": topic.id.to_string(),
            "partitions": factors.len(),
            "replication_factor": factors.iter().max().unwrap_or(&0),
            "internal": topic.internal,
        })
    });
    let headings = ["TOPIC", "PARTITIONS", "REPLICAS"];
    let fields = ["topic", "partitions", "replication_factor"];
    let values: Vec<_> = values.collect();
    output::print(common.output, &values, |topics| {
        Table::of(topics, &headings, &fields).to_string()
    })
}

async fn describe(common: &Common, admin: &Admin, names: &[String]) -> Result<(), Failure> {
    let (mut values, mut texts) = (Vec::new(), Vec::new());
    let brokers = admin.describe_cluster().await?.brokers;
    let racks: Racks = brokers
        .into_iter()
        .filter_map(|broker| Some((broker.id, broker.rack?)))
        .collect();
    let moves = Moves::fetch(admin).await?;
    let mirrors = Mirrors::fetch(admin).await?;
    for name in names {
        let topic = admin.describe_topic(name).await?;
        let entries = admin.describe_configs(&ConfigResource::Topic(name.clone())).await?;
        let own = entries.into_iter().filter(|entry| entry.source == ConfigSource::Topic);
        let settings: Vec<_> = own.map(Setting::of).collect();
        values.push(to_json(&topic, &settings, &racks, &moves, &mirrors));
        texts.push(to_text(&topic, &settings, &racks, &moves, &mirrors));
    }
    output::print(common.output, &values, |_| texts.join("\n"))
}

/// A setting that was changed for a topic.
struct Setting {
    name: String,
    value: String,
    /// The sentence of the documentation that says when the setting has no effect.
    remark: Option<String>,
}

impl Setting {
    fn of(entry: ConfigEntry) -> Setting {
        let documentation = entry.documentation.unwrap_or_default();
        let mut sentences = documentation.split(". ").map(|sentence| sentence.trim_end_matches('.'));
        let remark = sentences.find(|sentence| sentence.to_lowercase().contains("without effect"));
        Setting {
            name: entry.name,
            value: entry.value.unwrap_or_default(),
            remark: remark.map(str::to_owned),
        }
    }

    fn line(&self) -> String {
        let Setting { name, value, remark } = self;
        match remark {
            Some(remark) => format!("{name}={value}  ({remark})\n"),
            None => format!("{name}={value}\n"),
        }
    }
}

/// The racks of the brokers that have one.
type Racks = BTreeMap<NodeId, String>;

/// The racks of a partition's replicas, in their order; empty for a broker without a rack.
fn racks_of<'a>(partition: &PartitionDescription, racks: &'a Racks) -> Vec<&'a str> {
    let rack = |node| racks.get(node).map_or("", String::as_str);
    partition.replicas.iter().map(rack).collect()
}

fn to_json(
    topic: &TopicDescription,
    settings: &[Setting],
    racks: &Racks,
    moves: &Moves,
    mirrors: &Mirrors,
) -> serde_json::Value {
    let partitions = topic.partitions.iter().map(|partition| {
        let moving = moves.of(&topic.name, partition);
        json!({
            "partition": partition.partition,
            "leader": partition.leader.map(|node| node.0),
            "leader_epoch": partition.leader_epoch,
            "replicas": node_ids(&partition.replicas),
            "adding": moving.map(|moving| node_ids(&moving.adding)).unwrap_or_default(),
            "removing": moving.map(|moving| node_ids(&moving.removing)).unwrap_or_default(),
            "racks": racks_of(partition, racks),
            "isr": node_ids(&partition.isr),
            "offline": node_ids(&partition.offline),
        })
    });
    let configs = settings.iter().map(|setting| (&setting.name, &setting.value));
    let remarks = settings
        .iter()
        .filter_map(|setting| Some((&setting.name, setting.remark.as_ref()?)));
    json!({
        "topic": topic.name,
        "topic_id": topic.id.to_string(),
        "partitions": partitions.collect::<Vec<_>>(),
        "mirror": mirrors.of(&topic.name).map(|(name, state)| json!({"name": name, "state": state.to_string()})),
        "configs": configs.collect::<BTreeMap<_, _>>(),
        "config_remarks": remarks.collect::<BTreeMap<_, _>>(),
    })
}

fn to_text(topic: &TopicDescription, settings: &[Setting], racks: &Racks, moves: &Moves, mirrors: &Mirrors) -> String {
    let mut columns = vec!["PARTITION", "LEADER", "EPOCH", "REPLICAS", "IN SYNC"];
    // Most clusters have no racks.
    if !racks.is_empty() {
        columns.push("RACKS");
    }
    if moves.includes(&topic.name) {
        columns.extend(["ADDING", "REMOVING"]);
    }
    let mut table = Table::new(&columns);
    for partition in &topic.partitions {
        let mut cells = vec![
            partition.partition.to_string(),
            partition
                .leader
                .map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
            partition.leader_epoch.to_string(),
            nodes(&partition.replicas),
            nodes(&partition.isr),
        ];
        if !racks.is_empty() {
            cells.push(racks_of(partition, racks).join(","));
        }
        if let Some(moving) = moves.of(&topic.name, partition) {
            cells.extend([nodes(&moving.adding), nodes(&moving.removing)]);
        }
        cells.resize(columns.len(), String::new());
        table.row(cells);
    }
    let settings: String = settings.iter().map(Setting::line).collect();
    let mark = mirrors.of(&topic.name).map_or_else(String::new, |(name, state)| {
        format!("  read-only: mirror {name} ({state})")
    });
    format!("{}  id {}{mark}\n{settings}{table}", topic.name, topic.id)
}

async fn alter(
    common: &Common,
    admin: &Admin,
    name: &str,
    partitions: Option<i32>,
    change: &Change,
) -> Result<(), Failure> {
    let changes = &change.changes;
    if changes.is_empty() && partitions.is_none() {
        return Err(Failure::usage(
            "nothing to change: specify KEY=VALUE, --delete-config, --partitions or --replication-factor",
        ));
    }
    let topic = ConfigResource::Topic(name.to_owned());
    if !changes.is_empty() {
        change.make(admin, Target::Resource(&topic)).await?;
    }
    if change.preview.is_dry_run() {
        let mut actions = Vec::new();
        if !changes.is_empty() {
            actions = settings_args::actions(changes, &admin.describe_configs(&topic).await?);
        }
        if let Some(count) = partitions {
            actions.push(growth(admin, name, count).await?);
        }
        return print_dry_run(common, &actions);
    }
    if !changes.is_empty() {
        output::note(format_args!(
            "changed {} of topic {name}",
            counted(changes.len(), "setting")
        ));
    }
    if let Some(count) = partitions {
        admin.create_partitions(name, count).await?;
        output::note(format_args!("topic {name} now has {}", counted(count, "partition")));
    }
    Ok(())
}

async fn growth(admin: &Admin, name: &str, count: i32) -> Result<String, Failure> {
    let current = admin.describe_topic(name).await?.partitions.len();
    let has = counted(current, "partition");
    match usize::try_from(count) {
        Ok(count) if count > current => Ok(format!("grow topic {name} from {has} to {count}")),
        _ => Err(Failure::refused(format!(
            "topic {name} has {has}, and the number can only grow"
        ))),
    }
}
