//! `kafka-server-start` and `kafka-server-stop`.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};

use anyhow::Context;
use clap::Parser;
use klamm_os::Invocation;
use rustix::process::{Pid, Signal, kill_process};

use super::flags::property;
use super::properties::Properties;
use super::text::outln;
use super::{Outcome, tool_name};
use crate::{Arguments, output};

pub const START: &str = "kafka-server-start";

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
pub fn run_klamm(command: &str, words: &[String]) -> Outcome {
    let line = ["klamm", command].into_iter().chain(words.iter().map(String::as_str));
    let Arguments { common, command } = Arguments::try_parse_from(line).map_err(anyhow::Error::new)?;
    crate::run(&common, command)
}

/// Stop the nodes that were started with this binary's kafka-server-start.
#[derive(Parser)]
pub struct Stop {
    /// Stop only the node with this node.id.
    #[arg(long)]
    node_id: Option<String>,
    /// Stop only the nodes whose process.roles is this text. --node-id takes precedence.
    #[arg(long, value_name = "ROLES")]
    process_role: Option<String>,
    /// The signal to send: TERM, INT or KILL.
    #[arg(long, env = "SIGNAL", default_value = "TERM", value_parser = signal)]
    signal: Signal,
}

fn signal(text: &str) -> Result<Signal, &'static str> {
    match text.to_uppercase().trim_start_matches("SIG") {
        "" | "TERM" | "15" => Ok(Signal::TERM),
        "INT" | "2" => Ok(Signal::INT),
        "KILL" | "9" => Ok(Signal::KILL),
        _ => Err("expected TERM, INT or KILL"),
    }
}

impl Stop {
    fn selects(&self, node: &Invocation) -> anyhow::Result<bool> {
        let (key, wanted) = match (&self.node_id, &self.process_role) {
            (Some(id), _) => ("node.id", id),
            (None, Some(roles)) => ("process.roles", roles),
            (None, None) => return Ok(true),
        };
        let pid = node.process;
        let properties = properties_of(node).with_context(|| format!("finding the {key} of process {pid}"))?;
        Ok(properties.0.get(key).is_some_and(|value| value.trim() == wanted))
    }
}

pub fn stop(args: Stop) -> Outcome {
    let mut nodes = klamm_os::process::invocations_of(&this_program()?);
    nodes.retain(|node| {
        node.command_line
            .first()
            .and_then(|word| tool_name(word))
            .is_some_and(|name| name == START)
    });
    if nodes.is_empty() {
        outln!("No kafka server to stop")?;
        return Ok(ExitCode::FAILURE);
    }
    let mut selected = Vec::new();
    for node in &nodes {
        if args.selects(node)? {
            selected.extend(Pid::from_raw(node.process.cast_signed()));
        }
    }
    if selected.is_empty() {
        output::note("warning: no running node has this id or these roles");
    }
    for pid in selected {
        kill_process(pid, args.signal).with_context(|| format!("stopping process {}", pid.as_raw_nonzero()))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn properties_of(node: &Invocation) -> anyhow::Result<Properties> {
    let start = Start::try_parse_from(&node.command_line)?;
    let overrides: Vec<_> = start.overrides.iter().flat_map(|text| property(text)).collect();
    Properties::load(Some(&node.working_directory.join(start.file)), &overrides)
}

pub fn this_program() -> anyhow::Result<PathBuf> {
    std::env::current_exe().context("finding the path of this program")
}
