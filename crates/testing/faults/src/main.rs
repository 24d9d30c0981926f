//! `klamm-faults`: breaks clusters and records what became of the acknowledged records.

// A run is one future that holds all others.
#![recursion_limit = "256"]

mod runs;
mod space;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::Parser;
use klamm_faults::{
    CHECKLIST, ClientArgs, HolderArgs, Line, MemberArgs, faults, page, run_client, run_holder, run_member,
};

use runs::{RunArgs, WrongWord};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The exit code if a promise was broken; 1 means that the tool itself failed.
const BROKEN: u8 = 5;
/// The exit code for a wrong command line, as in clap.
const MISUSED: u8 = 2;

/// Break real processes, disks and networks, and check that the cluster keeps its promises.
#[derive(Parser)]
#[command(name = "klamm-faults", version, arg_required_else_help = true)]
enum Command {
    /// List the faults, and the checklist entries that none of them covers.
    List,
    /// Run faults under load, each on fresh nodes.
    Run(Box<RunArgs>),
    /// Run a client in its own process, so that a fault can pause it.
    #[command(hide = true)]
    Client(ClientArgs),
    /// Run a group member in its own process.
    #[command(hide = true)]
    Member(MemberArgs),
    /// Run a queue consumer in its own process, which holds its records.
    #[command(hide = true)]
    Holder(HolderArgs),
    /// Turn records into a page.
    Page {
        /// Files written with --record.
        #[arg(required = true)]
        records: Vec<PathBuf>,
    },
}

fn main() -> ExitCode {
    match perform(Command::parse()) {
        Ok(code) => code,
        Err(error) => {
            // Nobody may be reading stderr any more; the exit code is enough then.
            let _ = writeln!(std::io::stderr(), "klamm-faults: {error:#}");
            ExitCode::from(if error.is::<WrongWord>() { MISUSED } else { 1 })
        }
    }
}

fn perform(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::List => list(),
        Command::Page { records } => {
            let lines = records
                .iter()
                .map(|path| Line::read(path))
                .collect::<anyhow::Result<Vec<_>>>()?;
            put(&page(&lines.concat()))
        }
        Command::Client(args) => runtime()?.block_on(run_client(args)),
        Command::Member(args) => runtime()?.block_on(run_member(args)),
        Command::Holder(args) => runtime()?.block_on(run_holder(args)),
        Command::Run(args) => {
            let network = runs::own_network(&args);
            let kept = runtime()?.block_on(runs::all(*args, network))?;
            return Ok(ExitCode::from(if kept { 0 } else { BROKEN }));
        }
    }?;
    Ok(ExitCode::SUCCESS)
}

fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    tokio::runtime::Runtime::new().context("starting the runtime")
}

fn put(text: &str) -> anyhow::Result<()> {
    std::io::stdout()
        .write_all(text.as_bytes())
        .context("writing to standard output")
}

fn list() -> anyhow::Result<()> {
    let mut text = String::new();
    for entry in CHECKLIST {
        text.push_str(&format!("{:2}  {}\n", entry.number, entry.happens));
        let mut forms = faults().filter(|fault| fault.number == entry.number).peekable();
        if forms.peek().is_none() {
            text.push_str("      (no fault here does this yet)\n");
        }
        for fault in forms {
            let target = fault
                .gap_max
                .map(|max| format!("write gap p99 at most {} ms", max.as_millis()));
            text.push_str(&format!("      {:34} {}\n", fault.name, target.unwrap_or_default()));
        }
    }
    put(&text)
}
