//! `klamm dev`: runs a cluster of several nodes on this machine, each in its own process, for trying out failures.
//!
//! The command never restarts a node by itself, so that the effect of a failure stays visible. Every fault and repair
//! goes through `control`.
//!
//! ```text
//!   commands, test packages ─ HTTP ─► control ─► nodes ─► signals, and orders on standard input ─► obey (in each node)
//!   the browser ─────────────► panel ───┘  └───► a Kafka client
//! ```

mod commands;
mod control;
mod events;
mod faults;
mod fetchers;
mod layout;
mod node;
mod nodes;
mod obey;
mod orders;
mod panel;
mod rules;
mod run;
mod setup;
mod storage;
mod temporary;
mod trace;

use std::path::PathBuf;
use std::process::ExitCode;

use klamm_control::Control;

pub use control::{Positions, positions};
pub use events::unix_ms;
use layout::NODES_MAX;
pub use layout::{Cluster, Folder};
pub use nodes::Nodes;
pub use obey::{log_elections, obey};
pub use setup::Setup;
use storage::DISKS_MAX;
pub use temporary::Owner;

use crate::Common;
use crate::failure::Failure;

/// The folder of a cluster unless another is given.
pub const DEFAULT_FOLDER: &str = "klamm-data";

#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Option<commands::Command>,
    /// How many nodes to run [default: as many as the directory already has, otherwise 3].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=i64::from(NODES_MAX)))]
    nodes: Option<u16>,
    /// The cluster's directory; node N keeps its files in DIR/node-N.
    #[arg(long = "in", value_name = "DIR", default_value = DEFAULT_FOLDER, global = true)]
    folder: PathBuf,
    /// The first node's Kafka port; the other nodes use the ports after it. 0 picks free ports [default: 9092, or 0
    /// with --temporary].
    #[arg(long)]
    port: Option<u16>,
    /// The port of the web console, which can also kill and start nodes; 0 picks any free port [default: the first free
    /// port from 7070].
    #[arg(long, value_name = "PORT")]
    console_port: Option<u16>,
    /// How many data directories each node has [default: as many as before, otherwise 1].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=i64::from(DISKS_MAX)))]
    disks: Option<u16>,
    /// Use DIR/bucket as the bucket for tiered storage and backups, also in later runs.
    #[arg(long)]
    bucket: bool,
    /// A setting of every node, a cluster default, or one of Kafka's broker settings. A node also reads its own settings
    /// from the lines of DIR/node-N/settings.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    /// For Klamm's own tests: lets this seed choose the data threads for each start of a node.
    #[arg(long, hide = true, conflicts_with = "temporary")]
    thread_seed: Option<u64>,
    /// Run a cluster for a test: on free ports, in a directory that is removed at the end. Prints one line of JSON.
    #[arg(long, conflicts_with = "folder")]
    temporary: bool,
    /// End the temporary cluster when this process ends [default: the parent process].
    #[arg(long, value_name = "PID", requires = "temporary", value_parser = clap::value_parser!(i32).range(1..))]
    owner: Option<i32>,
    /// Encrypt the temporary cluster's Kafka listeners.
    #[arg(long, requires = "temporary")]
    tls: bool,
    /// Require a login at the temporary cluster, and create a user.
    #[arg(long, requires = "temporary")]
    sasl: bool,
}

pub fn run(common: &Common, mut args: Args) -> Result<ExitCode, Failure> {
    match args.command.take() {
        Some(_) if args.temporary => Err(Failure::usage(
            "--temporary starts a cluster; to reach a running one, give its directory with --in",
        )),
        Some(command) => crate::runtime::block_on(commands::run(common, &args.folder, command)),
        None => run::run(common, &args),
    }
}

/// The cluster of this folder if `klamm dev` runs it.
pub fn running(folder: &Folder) -> Option<Cluster> {
    Control::in_folder(folder.path()).ok()?;
    folder.read().ok().flatten()
}
