//! `kafka-storage`, `kafka-server-start` and `kafka-server-stop`.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use anyhow::Context;
use clap::Parser;
use klamm_types::DirectoryId;
use rustix::process::{Pid, Signal, kill_process};

use super::text::outln;
use super::{Outcome, tool_name};
use crate::{Arguments, output};

pub const START: &str = "kafka-server-start";

/// Prepare a node's data directory.
#[derive(Parser)]
pub enum Storage {
    /// Print a new cluster id.
    RandomUuid,
    /// Store the cluster id in the data directory.
    Format {
        /// The node's properties file.
        #[arg(long, short, value_name = "FILE")]
        config: String,
        /// The cluster id.
        #[arg(long, short = 't', allow_hyphen_values = true)]
        cluster_id: String,
        /// Succeed if the directory is already formatted.
        #[arg(long, short = 'g')]
        ignore_formatted: bool,
        /// Has no effect: the properties file determines the controllers.
        #[arg(long = "standalone", short = 's')]
        _standalone: bool,
        /// Has no effect: the properties file determines the controllers.
        #[arg(long = "no-initial-controllers", short = 'N')]
        _no_initial_controllers: bool,
        /// Has no effect: Klamm has its own metadata levels.
        #[arg(long = "release-version", short = 'r', value_name = "VERSION")]
        _release_version: Option<String>,
    },
}

pub fn storage(command: Storage) -> Outcome {
    let Storage::Format {
        config,
        cluster_id,
        ignore_formatted,
        ..
    } = command
    else {
        // With the top bit clear, the id cannot start with a dash and be mistaken for a flag.
        outln!("{}", DirectoryId::from_u128(rand::random::<u128>() >> 1))?;
        return Ok(ExitCode::SUCCESS);
    };
    let mut words = vec![format!("--config={config}"), format!("--cluster-id={cluster_id}")];
    words.extend(ignore_formatted.then(|| "--ignore-formatted".to_owned()));
    run_klamm("format", &words)
}

/// Run a node.
#[derive(Parser)]
pub struct Start {
    /// Run in the background, and log to kafkaServer.out in --log-dir.
    #[arg(long)]
    daemon: bool,
    /// The directory for the log of --daemon [default: logs, next to the directory of FILE].
    #[arg(long, env = "LOG_DIR", value_name = "DIR")]
    log_dir: Option<PathBuf>,
    /// The node's properties file.
    file: String,
    /// A property that takes precedence over the file; may be repeated.
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
}

pub fn start(args: Start) -> Outcome {
    let mut words = vec![args.file.clone()];
    words.extend(args.overrides.iter().map(|setting| format!("--override={setting}")));
    if !args.daemon {
        return run_klamm("server", &words);
    }
    let file = fs::canonicalize(&args.file).with_context(|| format!("opening {}", args.file))?;
    let directory = args
        .log_dir
        .unwrap_or_else(|| file.parent().unwrap_or(&file).with_file_name("logs"));
    let path = directory.join("kafkaServer.out");
    let log = fs::create_dir_all(&directory).and_then(|()| fs::File::options().create(true).append(true).open(&path));
    let log = log.with_context(|| format!("opening {} (LOG_DIR selects another directory)", path.display()))?;
    let child = Command::new(this_program()?)
        .arg0(START)
        .args(words)
        .stdin(Stdio::null())
        .stdout(log.try_clone().context("sharing the log file")?)
        .stderr(log)
        // A separate process group does not receive the terminal's signals.
        .process_group(0)
        .spawn()
        .context("starting the node")?;
    output::note(format_args!(
        "started process {}; its log is {}",
        child.id(),
        path.display()
    ));
    Ok(ExitCode::SUCCESS)
}

/// Runs a `klamm` command in this process, which keeps the name that [`stop`] looks for.
fn run_klamm(command: &str, words: &[String]) -> Outcome {
    let line = ["klamm", command].into_iter().chain(words.iter().map(String::as_str));
    let Arguments { common, command } = Arguments::try_parse_from(line).map_err(anyhow::Error::new)?;
    crate::run(&common, command)
}

/// Send SIGTERM to every node that was started with this binary's kafka-server-start.
#[derive(Parser)]
pub struct Stop {}

pub fn stop(_: Stop) -> Outcome {
    let program = this_program()?;
    let processes = fs::read_dir("/proc").context("listing processes")?.flatten();
    let nodes: Vec<Pid> = processes
        .filter_map(|entry| node_process(&entry.path(), &program))
        .collect();
    if nodes.is_empty() {
        outln!("No kafka server to stop")?;
        return Ok(ExitCode::FAILURE);
    }
    for pid in nodes {
        kill_process(pid, Signal::TERM).with_context(|| format!("stopping process {}", pid.as_raw_nonzero()))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn node_process(directory: &Path, program: &Path) -> Option<Pid> {
    let pid = Pid::from_raw(directory.file_name()?.to_str()?.parse().ok()?)?;
    let binary = fs::read_link(directory.join("exe")).ok()?;
    // The kernel adds the suffix after an upgrade has replaced the file.
    if Path::new(binary.to_str()?.trim_end_matches(" (deleted)")) != program {
        return None;
    }
    let line = fs::read(directory.join("cmdline")).ok()?;
    (tool_name(OsStr::from_bytes(line.split(|&byte| byte == 0).next()?))? == START).then_some(pid)
}

pub fn this_program() -> anyhow::Result<PathBuf> {
    std::env::current_exe().context("finding the path of this program")
}
