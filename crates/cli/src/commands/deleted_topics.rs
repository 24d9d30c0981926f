//! `klamm topic delete`, `klamm topic restore` and `klamm topic list --deleted`.

use std::time::Duration;

use klamm_client::admin::{Admin, AdminError, DeletedTopic, DeletedTopics, RestoreMode};
use klamm_metadata::config::is_internal_topic;
use klamm_metadata::image::deleted_name;
use klamm_types::{ErrorCode, TopicId, counted};
use serde_json::json;

use super::all_tried;
use super::topic_args::{TopicArg, TopicArgs};
use super::transaction::hanging;
use crate::Common;
use crate::confirm::{Confirmation, Preview, print_dry_run};
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::units::exact_duration;

/// A forced restore may have partitions that never answer.
const TRANSACTION_CHECK_MAX: Duration = Duration::from_secs(3);

#[derive(clap::Args)]
pub struct Delete {
    #[command(flatten)]
    names: TopicArgs,
    /// Delete for good. If no topic has the name, purge the deleted topics that had it.
    #[arg(long)]
    purge: bool,
    /// Purge only the deleted topic with this id, and keep a current topic with the same name.
    #[arg(long, requires = "purge", allow_hyphen_values = true)]
    id: Option<TopicId>,
    #[command(flatten)]
    preview: Preview,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(clap::Args)]
pub struct Restore {
    #[command(flatten)]
    name: TopicArg,
    /// Restore the topic under another name.
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// Choose among deleted topics with the same name [default: the last one deleted].
    #[arg(long, allow_hyphen_values = true)]
    id: Option<TopicId>,
    /// Restore the topic even if partitions are offline or may have lost records.
    #[arg(long)]
    force: bool,
}

pub async fn delete(common: &Common, admin: &Admin, args: Delete) -> Result<(), Failure> {
    let (names, deleted) = (args.names.into_names(), admin.list_deleted_topics().await?);
    if args.preview.is_dry_run() {
        let mut all = Vec::new();
        for name in &names {
            all.extend(if args.purge {
                purge_actions(admin, name, args.id, &deleted.topics).await?
            } else {
                vec![delete_action(admin, name, &deleted).await?]
            });
        }
        return print_dry_run(common, &all);
    }
    let is_final = args.purge || deleted.retention.is_zero();
    let mut lost = names.clone();
    lost.retain(|name| is_final || is_internal_topic(name));
    if args.purge {
        for name in &mut lost {
            // The purge itself reports a wrong name.
            if let Ok(copies) = purged_copies(admin, name, args.id, &deleted.topics).await {
                *name = describe_copies(name, &copies);
            }
        }
    }
    if !lost.is_empty() {
        args.confirmation
            .ask(format!("{} will be deleted for good", lost.join(", ")))?;
    }
    let mut outcomes = Vec::new();
    for name in &names {
        let outcome = if args.purge {
            purge(admin, name, args.id, &deleted.topics).await
        } else {
            admin
                .delete_topic(name)
                .await
                .inspect(|()| output::note(format_args!("deleted topic {name}")))
        };
        outcomes.push(outcome);
    }
    // The topics are deleted whether or not the hint can be given.
    if !is_final && let Ok(after) = admin.list_deleted_topics().await {
        for (name, _) in names.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok()) {
            if let Some(topic) = after.topics.iter().find(|topic| topic.name == *name) {
                output::note(format_args!(
                    "`klamm topic restore {name}` brings it back until {}",
                    topic.purge_at.utc()
                ));
            }
        }
    }
    all_tried(outcomes)
}

async fn delete_action(admin: &Admin, name: &str, deleted: &DeletedTopics) -> Result<String, AdminError> {
    let partitions = counted(admin.describe_topic(name).await?.partitions.len(), "partition");
    Ok(if deleted.retention.is_zero() || is_internal_topic(name) {
        format!("delete topic {name} ({partitions}) for good")
    } else {
        format!(
            "delete topic {name} ({partitions}), which can be restored for up to {}",
            exact_duration(deleted.retention)
        )
    })
}

/// The deleted topics that [`purge`] would destroy; none if it would hit the current topic.
async fn purged_copies<'a>(
    admin: &Admin,
    name: &str,
    id: Option<TopicId>,
    deleted: &'a [DeletedTopic],
) -> Result<Vec<&'a DeletedTopic>, AdminError> {
    let earlier = find(deleted, name, id);
    if id.is_none() {
        match admin.describe_topic(name).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) && earlier.is_ok() => {}
            described => return described.map(|_| Vec::new()),
        }
    }
    earlier
}

fn describe_copies(name: &str, copies: &[&DeletedTopic]) -> String {
    if copies.is_empty() {
        return format!("the current topic {name}");
    }
    let describe = |topic: &&DeletedTopic| {
        format!(
            "the restorable copy of {name} (id {}, already deleted at {})",
            topic.id,
            topic.deleted_at.utc()
        )
    };
    Vec::from_iter(copies.iter().map(describe)).join(", ")
}

/// What [`purge`] would do.
async fn purge_actions(
    admin: &Admin,
    name: &str,
    id: Option<TopicId>,
    deleted: &[DeletedTopic],
) -> Result<Vec<String>, AdminError> {
    let copies = purged_copies(admin, name, id, deleted).await?;
    if copies.is_empty() {
        let partitions = counted(admin.describe_topic(name).await?.partitions.len(), "partition");
        return Ok(vec![format!("delete topic {name} ({partitions}) for good")]);
    }
    let action = |topic: &DeletedTopic| format!("purge topic {name}, deleted at {}", topic.deleted_at.utc());
    Ok(copies.into_iter().map(action).collect())
}

async fn purge(admin: &Admin, name: &str, id: Option<TopicId>, deleted: &[DeletedTopic]) -> Result<(), AdminError> {
    let earlier = find(deleted, name, id);
    if id.is_none() {
        match admin.delete_and_purge_topic(name).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) && earlier.is_ok() => {}
            Err(error) => return Err(error),
            Ok(()) => {
                output::note(format_args!("purged topic {name}"));
                note_others(earlier.map_or(0, |earlier| earlier.len()));
                return Ok(());
            }
        }
    }
    for topic in earlier? {
        admin.purge_topic(topic.id).await?;
        output::note(format_args!(
            "purged topic {name}, deleted at {}",
            topic.deleted_at.utc()
        ));
    }
    Ok(())
}

pub async fn restore(common: &Common, admin: &Admin, args: &Restore) -> Result<(), Failure> {
    let deleted = admin.list_deleted_topics().await?;
    let candidates = find(&deleted.topics, args.name.as_str(), args.id)?;
    let topic = candidates[0];
    let name = args.new_name.as_deref().unwrap_or(&topic.name);
    let mode = if args.force {
        RestoreMode::EvenIfIncomplete
    } else {
        RestoreMode::Complete
    };
    let mut outcome = admin.restore_topic(topic.id, name, mode).await;
    if let Err(AdminError::Refused {
        code: ErrorCode::TopicAlreadyExists,
        message,
        ..
    }) = &mut outcome
    {
        message.push_str(&format!(
            " Choose another name with --as NAME. Or free the name with `klamm topic delete {name}`, which keeps both \
             copies, and repeat this command with --id={}.",
            topic.id
        ));
    }
    outcome?;
    let problem = topic.problem.as_ref().filter(|_| args.force);
    if let Some(problem) = problem {
        output::note(format_args!("warning: {name} could be incomplete: {problem}"));
    }
    warn_of_open_transactions(admin, name).await;
    note_others(candidates.len() - 1);
    let value =
        json!({"topic": name, "topic_id": topic.id.to_string(), "partitions": topic.partitions, "problem": problem});
    output::print(common.output, &value, |_| {
        format!("restored {name}: {}", counted(topic.partitions, "partition"))
    })
}

/// A partition that was unavailable may have missed the end of a transaction. The check needs the Read permission.
async fn warn_of_open_transactions(admin: &Admin, name: &str) {
    if let Ok(Ok(open)) = tokio::time::timeout(TRANSACTION_CHECK_MAX, hanging::open_in(admin, name)).await
        && !open.is_empty()
    {
        output::note(format_args!(
            "warning: {name} has open transactions, which hold back read_committed consumers; if they do not end, see \
             `klamm transaction list --hanging --topic {name}`"
        ));
    }
}

pub async fn list(common: &Common, admin: &Admin) -> Result<(), Failure> {
    let deleted = admin.list_deleted_topics().await?;
    if deleted.retention.is_zero() {
        output::note("this cluster does not keep deleted topics; see the setting klamm.deleted.topic.retention.ms");
    }
    let mut values = Vec::new();
    let mut table = Table::new(&["TOPIC", "ID", "PARTITIONS", "DELETED", "KEPT UNTIL", "PROBLEM"]);
    for topic in deleted.topics {
        values.push(json!({
            "topic": topic.name,
            "topic_id": topic.id.to_string(),
            "partitions": topic.partitions,
            "deleted_at_ms": topic.deleted_at.0,
            "purge_at_ms": topic.purge_at.0,
            "problem": topic.problem,
        }));
        table.row(vec![
            topic.name,
            topic.id.to_string(),
            topic.partitions.to_string(),
            topic.deleted_at.utc(),
            topic.purge_at.utc(),
            topic.problem.unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    output::print(common.output, &values, |_| table.to_string())
}

/// The deleted topics with this name and id, newest first; at least one.
fn find<'a>(deleted: &'a [DeletedTopic], name: &str, id: Option<TopicId>) -> Result<Vec<&'a DeletedTopic>, AdminError> {
    // Plans and error messages show the name under which a deleted topic is kept.
    let has_name = |topic: &DeletedTopic| topic.name == name || deleted_name(&topic.name, topic.id) == name;
    let is_wanted = |topic: &&DeletedTopic| has_name(topic) && id.is_none_or(|id| id == topic.id);
    let found: Vec<_> = deleted.iter().filter(is_wanted).collect();
    if found.is_empty() {
        return Err(AdminError::Refused {
            what: format!("finding the deleted topic {name}"),
            code: ErrorCode::UnknownTopicOrPartition,
            message: "There is no such deleted topic. `klamm topic list --deleted` shows the topics that are kept."
                .to_owned(),
        });
    }
    Ok(found)
}

fn note_others(count: usize) {
    if count > 0 {
        let others = counted(count, "older deleted topic");
        output::note(format_args!(
            "the cluster still keeps {others} with this name; see `klamm topic list --deleted`"
        ));
    }
}
