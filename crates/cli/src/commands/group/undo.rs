//! `klamm group undo-reset`.

use klamm_client::admin::{Admin, GroupReset};
use klamm_types::counted;
use serde_json::{Value, json};

use crate::Common;
use crate::confirm::{Confirmation, PreviewFirst};
use crate::failure::Failure;
use crate::output::{self, Table};

#[derive(clap::Args)]
pub struct Args {
    /// The group id.
    group: String,
    #[command(flatten)]
    preview: PreviewFirst,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub async fn run(common: &Common, admin: &Admin, args: &Args) -> Result<(), Failure> {
    let group = &args.group;
    let mut reset = admin.last_group_reset(group).await?;
    output::note(format_args!(
        "client {:?} reset group {group} at {}",
        reset.client_id,
        reset.time.utc()
    ));
    if reset.deleted_partitions > 0 {
        output::note(format_args!(
            "warning: the undo skips {} of deleted topics",
            counted(reset.deleted_partitions, "partition")
        ));
    }
    if !args.preview.is_dry_run() {
        if reset.partitions.iter().any(|one| one.current != one.reset_to) {
            args.confirmation.ask(format_args!(
                "the undo discards the progress that group {group} has made since the reset"
            ))?;
        }
        reset = admin.undo_group_reset(group, reset.id).await?;
    } else if admin
        .describe_group(group)
        .await
        .is_ok_and(|found| !found.members.is_empty())
    {
        output::note(format_args!(
            "group {group} is active: stop its consumers before undoing the reset"
        ));
    }
    print(common, args, &reset)
}

fn print(common: &Common, args: &Args, reset: &GroupReset) -> Result<(), Failure> {
    let end = if args.preview.is_dry_run() {
        "nothing was changed; add --execute to restore these offsets"
    } else {
        "done"
    };
    let rows = reset.partitions.iter().map(|one| {
        json!({
            "topic": &*one.partition.topic,
            "partition": one.partition.partition.0,
            "reset_at_ms": reset.time.0,
            "reset_by": reset.client_id,
            "reset_to": one.reset_to.map(|offset| offset.0),
            "before": one.current.map(|offset| offset.0),
            "after": one.previous.map(|offset| offset.0),
            "executed": !args.preview.is_dry_run(),
        })
    });
    let headings = ["TOPIC", "PARTITION", "RESET TO", "BEFORE UNDO", "AFTER UNDO"];
    let fields = ["topic", "partition", "reset_to", "before", "after"];
    let rows: Vec<Value> = rows.collect();
    output::print(common.output, &rows, |rows| {
        format!("{}{end}", Table::of(rows, &headings, &fields))
    })
}
