//! `klamm bucket`: works with the bucket of tiered storage and backups.

mod check;
mod check_backup;
mod check_writers;

use super::connect;
use super::mirror::{Attach, Relocate, TakeOver};
use crate::Common;
use crate::confirm::{Confirmation, Preview, print_dry_run};
use crate::failure::Failure;
use crate::output;

#[derive(clap::Subcommand)]
pub enum Command {
    /// Check that a bucket has every object that its tiered topics and its newest restore point need.
    /// Exits with 5 if one is missing or damaged, or if the bucket has a second writer.
    Check(check::Args),
    /// Follow another cluster's bucket with read-only topics. The `klamm mirror` commands control and promote them.
    Attach(Box<Attach>),
    /// Declare the cluster that wrote a bucket gone, so that retention here may delete the objects inherited from it.
    TakeOver(TakeOver),
    /// Read inherited objects from the place to which their bucket has been moved or copied.
    Relocate(Relocate),
    /// Make this cluster its bucket's only writer again, after a clone has used the bucket or the disks were rolled back.
    Reclaim {
        #[command(flatten)]
        preview: Preview,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Give up a lost bucket, and start again on the brokers' empty one with the records on the disks.
    Reset {
        #[command(flatten)]
        preview: Preview,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub async fn run(common: &Common, command: Command) -> Result<(), Failure> {
    match command {
        Command::Check(args) => check::run(common, args).await,
        Command::Attach(args) => args.run(common).await,
        Command::TakeOver(args) => args.run(common).await,
        Command::Relocate(args) => args.run(common).await,
        Command::Reclaim { preview, confirmation } => reclaim(common, &preview, &confirmation).await,
        Command::Reset { preview, confirmation } => reset(common, &preview, &confirmation).await,
    }
}

async fn reclaim(common: &Common, preview: &Preview, confirmation: &Confirmation) -> Result<(), Failure> {
    const LOSS: &str =
        "continue its own history in a new generation, and abandon what only the other writer has stored";
    let admin = connect(common).await?.admin();
    admin.check_bucket_reclaim().await?;
    if preview.is_dry_run() {
        return print_dry_run(common, &[LOSS.to_owned()]);
    }
    confirmation.ask(format_args!("the cluster will {LOSS}"))?;
    admin.reclaim_bucket().await?;
    output::note(
        "the cluster is the bucket's only writer again; once its uploads have caught up, `klamm bucket check` shows whether \
         the other writer has deleted objects",
    );
    Ok(())
}

async fn reset(common: &Common, preview: &Preview, confirmation: &Confirmation) -> Result<(), Failure> {
    const LOSS: &str = "give up all restore points, and every tiered record that is no longer on the disks";
    let admin = connect(common).await?.admin();
    admin.check_bucket_reset().await?;
    if preview.is_dry_run() {
        return print_dry_run(common, &[LOSS.to_owned()]);
    }
    confirmation.ask(format_args!("the cluster will {LOSS}"))?;
    admin.reset_bucket().await?;
    output::note(
        "the cluster starts again on its present bucket; `klamm topic tiers` shows where each tiered topic now begins",
    );
    Ok(())
}
