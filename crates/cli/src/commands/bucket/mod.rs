//! `klamm bucket`: works with the bucket of tiered storage and backups.

mod check;

use super::mirror::{Attach, TakeOver};
use crate::Common;
use crate::failure::Failure;

#[derive(clap::Subcommand)]
pub enum Command {
    /// Check that a bucket has every object that its tiered topics need. Exits with 5 if one is missing or damaged.
    Check(check::Args),
    /// Follow another cluster's bucket with read-only topics. The `klamm mirror` commands control and promote them.
    Attach(Box<Attach>),
    /// Declare the cluster that wrote a bucket gone, so that retention here may delete the objects inherited from it.
    TakeOver(TakeOver),
}

pub async fn run(common: &Common, command: Command) -> Result<(), Failure> {
    match command {
        Command::Check(args) => check::run(common, args).await,
        Command::Attach(args) => args.run(common).await,
        Command::TakeOver(args) => args.run(common).await,
    }
}
