//! `klamm config`: settings of topics, brokers, groups and the cluster, and the generation of a node's settings file.

use std::process::ExitCode;

use klamm_client::admin::{Admin, AdminError, ConfigEntry, ConfigResource, ConfigSource};
use klamm_metadata::config::{CORDONED_LOG_DIRS, DEMOTED, reason_for_no_effect};
use klamm_types::{NodeId, counted};
use serde_json::json;

use super::connect;
use super::settings_args::{self, Change, Settings};
use crate::Common;
use crate::confirm::{Preview, print_dry_run};
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::server::SettingsArgs;
use crate::setting_checks::Target;

#[derive(clap::Subcommand)]
pub enum Command {
    /// Show every setting with its value and source, and whether changing it on a broker needs a restart.
    Describe {
        #[command(flatten)]
        whose: Whose,
        /// Only settings that differ from their built-in default.
        #[arg(long, conflicts_with = "all")]
        changed: bool,
        /// Every setting; this is the default.
        #[arg(long, hide = true)]
        all: bool,
    },
    /// Change settings without a restart.
    Alter {
        #[command(flatten)]
        whose: Whose,
        #[command(flatten)]
        settings: Settings,
        /// Settings to reset to their defaults.
        #[arg(long, visible_alias = "delete-config", value_name = "KEY")]
        delete: Vec<String>,
        /// Make a change even if it cannot work yet, such as naming a dead-letter topic that does not exist.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        preview: Preview,
    },
    /// Print a node's settings file with every setting and its default.
    Example,
    /// Convert Kafka's properties and KAFKA_* variables to a node's settings file. Passwords are omitted.
    Translate(SettingsArgs),
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
pub struct Whose {
    /// A topic's settings.
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// One broker's settings.
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// A group's settings.
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Cluster-wide settings, including the defaults for topics.
    #[arg(long)]
    cluster: bool,
}

pub async fn run(common: &Common, command: Command) -> Result<ExitCode, Failure> {
    match command {
        Command::Describe { whose, changed, all: _ } => describe(common, &whose, changed).await?,
        Command::Alter {
            whose,
            settings,
            delete,
            force,
            preview,
        } => {
            let changes = settings.changes(delete);
            alter(
                common,
                &whose,
                &Change {
                    changes,
                    force,
                    preview,
                },
            )
            .await?;
        }
        Command::Translate(settings) => output::print_out(&settings.load()?.to_toml())?,
        Command::Example => output::print_out(klamm_node::config::example_file().trim_end())?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn alter(common: &Common, whose: &Whose, change: &Change) -> Result<(), Failure> {
    let changes = &change.changes;
    if changes.is_empty() {
        return Err(Failure::usage("nothing to change: specify KEY=VALUE or --delete KEY"));
    }
    let admin = connect(common).await?.admin();
    let resource = match whose {
        Whose { topic: Some(topic), .. } => ConfigResource::Topic(topic.clone()),
        Whose { broker: Some(id), .. } => ConfigResource::Broker(NodeId(*id)),
        _ => ConfigResource::ClusterDefaults,
    };
    let target = whose
        .group
        .as_deref()
        .map_or(Target::Resource(&resource), Target::Group);
    change.make(&admin, target).await?;
    if change.preview.is_dry_run() {
        return print_dry_run(common, &settings_args::actions(changes, &read(&admin, whose).await?));
    }
    output::note(format_args!("changed {}", counted(changes.len(), "setting")));
    Ok(())
}

async fn read(admin: &Admin, whose: &Whose) -> Result<Vec<ConfigEntry>, AdminError> {
    match whose {
        Whose { group: Some(group), .. } => admin.describe_group_configs(group).await,
        Whose { topic: Some(topic), .. } => admin.describe_configs(&ConfigResource::Topic(topic.clone())).await,
        Whose { broker: Some(id), .. } => admin.describe_configs(&ConfigResource::Broker(NodeId(*id))).await,
        _ => read_cluster(admin).await,
    }
}

/// Reads the cluster's settings from the first broker that answers: a request for the cluster itself returns only the
/// settings that were changed.
async fn read_cluster(admin: &Admin) -> Result<Vec<ConfigEntry>, AdminError> {
    let brokers = admin.describe_cluster().await?.brokers;
    let mut outcome = Ok(Vec::new());
    let all_are_fenced = brokers.iter().all(|broker| broker.fenced);
    for broker in brokers.iter().filter(|broker| all_are_fenced || !broker.fenced) {
        outcome = admin.describe_configs(&ConfigResource::Broker(broker.id)).await;
        if outcome.is_ok() {
            break;
        }
    }
    let mut entries = outcome?;
    entries.retain(|entry| !entry.read_only && ![CORDONED_LOG_DIRS, DEMOTED].contains(&&*entry.name));
    for entry in entries.iter_mut().filter(|entry| entry.source == ConfigSource::Broker) {
        // One broker can differ from the others; show the value for all.
        let of_all = entry.synonyms.iter().find(|one| one.source != ConfigSource::Broker);
        (entry.value, entry.source) =
            of_all.map_or((None, ConfigSource::BuiltIn), |one| (one.value.clone(), one.source));
    }
    Ok(entries)
}

async fn describe(common: &Common, whose: &Whose, changed: bool) -> Result<(), Failure> {
    let admin = connect(common).await?.admin();
    let mut shown = read(&admin, whose).await?;
    shown.retain(|entry| !changed || entry.source != ConfigSource::BuiltIn);
    shown.sort_by(|one, other| one.name.cmp(&other.name));
    let value: Vec<_> = shown
        .iter()
        .map(|entry| {
            json!({
                "name": entry.name,
                "value": entry.value,
                "source": source(entry.source).0,
                "read_only": entry.read_only,
                "documentation": entry.documentation,
            })
        })
        .collect();
    output::print(common.output, &value, |_| {
        let columns = if whose.broker.is_some() { 4 } else { 3 };
        let mut table = Table::new(&["SETTING", "VALUE", "SOURCE", "NEEDS RESTART"][..columns]);
        let is_of_broker = whose.topic.is_none() && whose.group.is_none();
        for entry in &shown {
            let mut value = settings_args::with_unit(&entry.name, entry.value.as_deref().unwrap_or_default());
            match (
                entry.documentation.as_deref().and_then(reason_for_no_effect),
                entry.source,
            ) {
                // Kafka's many tuning settings would bury the others.
                (Some(_), ConfigSource::BuiltIn) if is_of_broker => continue,
                (None, _) | (_, ConfigSource::BuiltIn) => {}
                (Some(_), _) => value += " (no effect)",
            }
            let restart = if entry.read_only { "yes" } else { "no" };
            let cells = [entry.name.as_str(), &value, source(entry.source).1, restart];
            table.row(cells.into_iter().take(columns).map(str::to_owned).collect());
        }
        table.to_string()
    })
}

/// Where a value comes from: as a JSON value and as text.
fn source(source: ConfigSource) -> (&'static str, &'static str) {
    match source {
        ConfigSource::Topic => ("topic", "set for the topic"),
        ConfigSource::Broker => ("broker", "set for the broker"),
        ConfigSource::ClusterDefault => ("cluster", "set for the cluster"),
        ConfigSource::BrokerFile => ("file", "node's file"),
        ConfigSource::BuiltIn => ("default", "default"),
        ConfigSource::Other(8) => ("group", "set for the group"),
        ConfigSource::Other(_) => ("other", "other"),
    }
}
