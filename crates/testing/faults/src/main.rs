//! `klamm-faults`: breaks clusters and records what became of the acknowledged records.

// A run is one future that holds all others.
#![recursion_limit = "256"]

mod disks;
mod runs;
mod space;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::Parser;
use klamm_faults::{
    CHECKLIST, ClientArgs, HolderArgs, Line, MemberArgs, faults, page, run_client, run_holder, run_member, table,
};

use runs::{RunArgs, WrongWord};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The exit code if a guarantee was violated; 1 means that the tool itself failed.
const BROKEN: u8 = 5;
/// The exit code for a wrong command line, as in clap.
const MISUSED: u8 = 2;

/// Inject faults into real processes, disks and networks, and check that the cluster keeps its guarantees.
#[derive(Parser)]
#[command(name = "klamm-faults", version, arg_required_else_help = true)]
enum Command {
    /// List the faults, and the checklist entries that none of them covers.
    List,
    /// Run faults under load. Each fault gets a new cluster, which its runs share.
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
    /// Mount emulated disks for a benchmark.
    #[command(hide = true)]
    Disks(disks::DisksArgs),
    /// Summarise recorded runs as a Markdown page.
    Page(Records),
    /// Summarise recorded runs as tab-separated values.
    Table(Records),
}

#[derive(clap::Args)]
struct Records {
    /// Files written with --record.
    #[arg(required = true)]
    records: Vec<PathBuf>,
}

impl Records {
    fn read(&self) -> anyhow::Result<Vec<Line>> {
        let files = self.records.iter().map(|path| Line::read(path));
        Ok(files.collect::<anyhow::Result<Vec<_>>>()?.concat())
    }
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
        Command::Disks(args) => disks::serve(&args),
        Command::Page(records) => put(&page(&records.read()?)),
        Command::Table(records) => put(&table(&records.read()?)),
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
    // Linux kills a node when the thread that started it ends, and `block_in_place` turns a worker into an idle thread.
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.enable_all().thread_keep_alive(Duration::MAX);
    builder.build().context("starting the runtime")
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
            text.push_str("      (not covered yet)\n");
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
