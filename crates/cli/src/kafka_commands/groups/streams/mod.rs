//! `kafka-streams-groups`: its flags, and the actions that change a group.

mod describe;
mod topology;

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::anyhow;
use klamm_client::admin::{Admin, GroupListing, GroupState, StreamsGroup, Subtopology};
use klamm_client::{ErrorCode, TopicPartition};

use super::{connect, delete_offsets, list_with_states, named_partitions, print_deletions, reset};
use crate::commands::group::offsets::commit;
use crate::failure::Failure;
use crate::kafka_commands::Outcome;
use crate::kafka_commands::connection::Connection;
use crate::kafka_commands::text::{exception, join, outln};

const STATES: [&str; 6] = ["Empty", "NotReady", "Stable", "Assigning", "Reconciling", "Dead"];

/// List, describe and delete streams groups, and reset their offsets.
#[derive(clap::Parser)]
#[command(group = clap::ArgGroup::new("action").required(true))]
#[command(groups = ["groups", "topics", "view", "mode"].map(clap::ArgGroup::new))]
pub struct Args {
    #[command(flatten)]
    connection: Connection,
    /// List streams groups.
    #[arg(long, group = "action", conflicts_with_all = ["groups", "mode", "delete_all_internal_topics"])]
    list: bool,
    /// Show the offsets, members, state or topology of groups.
    #[arg(long, group = "action", requires = "groups", conflicts_with_all = ["topics", "mode", "delete_all_internal_topics"])]
    describe: bool,
    /// Delete inactive groups.
    #[arg(long, group = "action", requires = "groups", conflicts_with_all = ["topics", "mode", "view"])]
    delete: bool,
    /// Delete a group's offsets in input topics.
    #[arg(long, group = "action", requires_all = ["group", "topics"], conflicts_with_all = ["all_groups", "mode", "delete_all_internal_topics"])]
    delete_offsets: bool,
    /// Set the offsets of inactive groups in their input topics.
    #[arg(long, group = "action", requires_all = ["groups", "Target", "mode"])]
    reset_offsets: bool,
    /// A group, which is an application's application.id; may be repeated.
    #[arg(long, group = "groups")]
    group: Vec<String>,
    /// Select all streams groups.
    #[arg(long, group = "groups")]
    all_groups: bool,
    /// An input topic, optionally with partitions, such as orders:0,1; may be repeated.
    #[arg(long, group = "topics")]
    input_topic: Vec<String>,
    /// Select the partitions of all source topics in which the group has offsets.
    #[arg(long, group = "topics")]
    all_input_topics: bool,
    /// With --reset-offsets, also delete this changelog or repartition topic; may be repeated.
    #[arg(long, value_name = "TOPIC", requires = "execute", conflicts_with_all = ["list", "describe", "delete", "delete_offsets", "dry_run"])]
    delete_internal_topic: Vec<String>,
    /// With --reset-offsets or --delete, also delete all changelog and repartition topics.
    #[arg(long, conflicts_with = "dry_run")]
    delete_all_internal_topics: bool,
    /// Describe the lag of the active tasks (the default).
    #[arg(long = "offsets", group = "view")]
    _offsets: bool,
    /// Describe the members and their tasks.
    #[arg(long, group = "view")]
    members: bool,
    /// Describe the sources, processors and sinks.
    #[arg(long, group = "view", conflicts_with_all = ["list", "delete_offsets", "reset_offsets"])]
    topology: bool,
    /// Show the state. With --list, a value such as stable,notready filters the groups.
    #[arg(long, group = "view", num_args = 0..=1, default_missing_value = "")]
    state: Option<String>,
    /// Include epochs, offsets and target assignments.
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    target: reset::Target,
    /// Apply the new offsets.
    #[arg(long, group = "mode")]
    execute: bool,
    /// Only show the new offsets.
    #[arg(long, group = "mode")]
    dry_run: bool,
    /// Print the new offsets as CSV, for --from-file.
    #[arg(long)]
    export: bool,
    /// How long to wait for the cluster.
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 30_000)]
    timeout: u64,
}

/// Unlike Kafka's other tools for groups, this one exits with an error after a refusal.
pub async fn run(args: Args) -> Outcome {
    match execute(&args).await {
        Err(failure) if failure.code == Failure::REFUSED => {
            let cause = exception(&failure);
            outln!("\nError: Executing streams group command failed due to {cause}")?;
            Ok(ExitCode::FAILURE)
        }
        outcome => outcome,
    }
}

async fn execute(args: &Args) -> Outcome {
    if args.delete_offsets && args.group.len() > 1 {
        return Err(Failure::usage("--delete-offsets takes only one --group"));
    }
    let client = connect(&args.connection, args.timeout).await?;
    let admin = client.admin();
    let mut listed = Vec::new();
    if args.list || args.all_groups || args.delete {
        listed = admin.list_groups().await?;
        listed.retain(|group| group.group_type.is_streams());
    }
    if args.list {
        return list_with_states(listed, args.state.as_deref(), &STATES).map(|()| ExitCode::SUCCESS);
    }
    let groups: BTreeSet<&str> = if args.all_groups {
        listed.iter().map(|group| group.group_id.as_str()).collect()
    } else {
        args.group.iter().map(String::as_str).collect()
    };
    if args.topology {
        return topology::run(&admin, groups).await;
    }
    if args.delete {
        return delete(&admin, groups, &listed, args).await.map(|()| ExitCode::SUCCESS);
    }
    if args.reset_offsets {
        return reset_offsets(&admin, groups, args).await.map(|()| ExitCode::SUCCESS);
    }
    for name in groups {
        if args.describe {
            describe::run(&client, name, args).await?;
        } else {
            let partitions = if args.all_input_topics {
                committed_inputs(&admin, &admin.describe_streams_group(name).await?).await?
            } else {
                named_partitions(&admin, &args.input_topic).await?
            };
            delete_offsets(&admin, name, partitions).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The partitions of the group's source topics in which it has offsets.
async fn committed_inputs(admin: &Admin, group: &StreamsGroup) -> Result<BTreeSet<TopicPartition>, Failure> {
    let (sources, offsets) = (
        group.source_topics(),
        admin.list_group_offsets(&group.group.group_id).await?,
    );
    Ok(offsets
        .into_keys()
        .filter(|key| sources.contains(&*key.topic))
        .collect())
}

/// Whether Kafka Streams has named this topic for the application. A topology can call any topic its changelog.
fn has_internal_name(topic: &str, group: &str) -> bool {
    let Some(rest) = topic.strip_prefix(group).filter(|rest| rest.starts_with('-')) else {
        return false;
    };
    let endings = [
        "-changelog",
        "-repartition",
        "-subscription-registration-topic",
        "-subscription-response-topic",
    ];
    let is_of_unnamed_join = rest.contains("-KTABLE-FK-JOIN-SUBSCRIPTION-") && rest.ends_with("-topic");
    is_of_unnamed_join || endings.iter().any(|ending| rest.ends_with(ending))
}

/// The internal topics that the flags select. A source topic is never among them.
fn topics_to_delete(group: &StreamsGroup, args: &Args) -> Result<Vec<String>, Failure> {
    let (name, internal) = (&group.group.group_id, group.internal_topics());
    let mut topics = args.delete_internal_topic.clone();
    if let Some(topic) = topics.iter().find(|topic| !internal.contains(topic.as_str())) {
        let known = join(&internal, ", ");
        return Err(anyhow!("{topic} is not an internal topic of the group {name}, which has: {known}").into());
    }
    for topic in internal.into_iter().filter(|_| args.delete_all_internal_topics) {
        if has_internal_name(topic, name) {
            topics.push(topic.to_owned());
        } else {
            outln!(
                "\nError: The internal topic '{topic}' is not inferred as internal and thus will not be deleted with \
                 the group '{name}'."
            )?;
        }
    }
    Ok(Vec::from_iter(BTreeSet::from_iter(topics)))
}

/// Tries all topics. A topic that was never created counts as deleted.
async fn delete_topics(admin: &Admin, group: &str, topics: &[String]) -> Result<(), Failure> {
    let mut failures = Vec::new();
    for topic in topics {
        match admin.delete_topic(topic).await {
            Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => failures.push(error.to_string()),
            _ => {}
        }
    }
    if failures.is_empty() {
        Ok(())
    } else {
        Err(anyhow!("internal topics of {group} remain: {}", failures.join("; ")).into())
    }
}

/// Consults the list of streams groups first, because DeleteGroups would also delete a consumer group.
async fn delete(admin: &Admin, groups: BTreeSet<&str>, listed: &[GroupListing], args: &Args) -> Result<(), Failure> {
    let (mut outcomes, mut doomed) = (Vec::new(), Vec::new());
    for name in groups {
        let outcome = match listed.iter().find(|listing| listing.group_id == name) {
            None => Err(format!(
                "java.lang.IllegalArgumentException: Group '{name}' does not exist or is not a streams group."
            )),
            Some(listing) if listing.state != GroupState::Empty => Err(format!(
                "org.apache.kafka.common.errors.GroupNotEmptyException: Streams group '{name}' is not EMPTY."
            )),
            Some(_) => delete_one(admin, name, args).await.map_err(|error| exception(&error)),
        };
        let outcome = outcome.map(|topics| doomed.extend((!topics.is_empty()).then_some((name, topics))));
        outcomes.push((name.to_owned(), outcome));
    }
    print_deletions("streams", outcomes)?;
    let mut outcome = Ok(());
    for (name, topics) in &doomed {
        outcome = outcome.and(delete_topics(admin, name, topics).await);
    }
    if outcome.is_ok() && !doomed.is_empty() {
        let names = join(doomed.iter().map(|(name, _)| name), "', '");
        outln!("Deletion of associated internal topics of the streams groups ('{names}') was successful.")?;
    }
    outcome
}

/// Returns the internal topics that are to be deleted, because only the group knows them.
async fn delete_one(admin: &Admin, name: &str, args: &Args) -> Result<Vec<String>, Failure> {
    let mut topics = Vec::new();
    if args.delete_all_internal_topics {
        topics = topics_to_delete(&admin.describe_streams_group(name).await?, args)?;
    }
    admin.delete_group(name).await?;
    Ok(topics)
}

async fn reset_offsets(admin: &Admin, groups: BTreeSet<&str>, args: &Args) -> Result<(), Failure> {
    let plan = args.target.plan(args.group.len())?;
    if plan.is_none() && args.input_topic.is_empty() && !args.all_input_topics {
        return Err(Failure::usage(
            "--reset-offsets needs --input-topic or --all-input-topics",
        ));
    }
    let mut rows = Vec::new();
    for name in groups {
        let needs_topology =
            args.all_input_topics || args.delete_all_internal_topics || !args.delete_internal_topic.is_empty();
        let group = match admin.describe_streams_group(name).await {
            // Before its first run with the streams protocol, an application has only offsets.
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) && !needs_topology => None,
            described => Some(described?),
        };
        if let Some(active) = group.iter().find(|group| group.group.state != GroupState::Empty) {
            reset::print_active(name, &active.group.state)?;
            continue;
        }
        let Some(partitions) = partitions_to_reset(admin, name, group.as_ref(), args).await? else {
            outln!("\nError: One or more topics are not part of the group '{name}'.")?;
            continue;
        };
        let topics = group.map_or(Ok(Vec::new()), |group| topics_to_delete(&group, args))?;
        let offsets = reset::new_offsets(admin, name, plan.as_deref(), &args.target, Some(partitions)).await?;
        if args.execute {
            if !offsets.is_empty() {
                commit(admin, name, &offsets).await?;
            }
            delete_topics(admin, name, &topics).await?;
        }
        rows.extend(offsets.into_iter().map(|(key, offset)| (name, key, offset)));
    }
    Ok(if args.export {
        reset::print_plan(&rows, args.group.len())
    } else {
        reset::print_table(&rows, 30)
    }?)
}

/// `None` if the flags name a topic that is no input of the topology and has no offsets.
async fn partitions_to_reset(
    admin: &Admin,
    name: &str,
    group: Option<&StreamsGroup>,
    args: &Args,
) -> Result<Option<BTreeSet<TopicPartition>>, Failure> {
    if let Some(group) = group.filter(|_| args.all_input_topics) {
        return Ok(Some(committed_inputs(admin, group).await?));
    }
    let partitions = named_partitions(admin, &args.input_topic).await?;
    let committed = admin.list_group_offsets(name).await?;
    let parts = group.into_iter().flat_map(|group| &group.subtopologies);
    let mut known = BTreeSet::from_iter(parts.flat_map(Subtopology::inputs));
    known.extend(committed.keys().map(|key| &*key.topic));
    let are_known = partitions.iter().all(|key| known.contains(&*key.topic));
    Ok(are_known.then_some(partitions))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_kafka_streams_gives_are_internal() {
        let join = "app-KTABLE-FK-JOIN-SUBSCRIPTION-RESPONSE-0000000014-topic";
        for topic in ["app-counts-changelog", "app-words-repartition", join] {
            assert!(has_internal_name(topic, "app"), "{topic}");
        }
        for topic in [
            "app2-counts-changelog",
            "counts-changelog",
            "app-orders",
            "app-orders-topic",
        ] {
            assert!(!has_internal_name(topic, "app"), "{topic}");
        }
    }
}
