//! The process between `klamm check` and the user's program, which ends everything that the program has started.
//!
//! The keeper adopts the program's orphans, so that not even a daemon escapes. A line on its standard input asks all
//! descendants to stop. The end of its standard input kills them, so they also die with `klamm check`. Once no
//! descendant is left, the keeper prints the program's exit status and exits.

use std::collections::BTreeMap;
use std::io::{BufRead, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper, wait};

use crate::failure::Failure;

/// A process may fork just before it is killed, so the killing is repeated.
const KILL_INTERVAL: Duration = Duration::from_millis(10);

pub fn run(command: &[String]) -> Result<ExitCode, Failure> {
    let (program, arguments) = command.split_first().context("the command is empty")?;
    set_child_subreaper(Some(getpid())).context("adopting the program's processes")?;
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(std::io::stderr());
    let (text, code) = match command.process_group(0).spawn() {
        Ok(child) => {
            std::thread::spawn(obey);
            (reap(Pid::from_child(&child))?.to_string(), ExitCode::SUCCESS)
        }
        Err(error) => (format!("cannot run {program}: {error}"), Failure::USAGE.into()),
    };
    // An error means that `klamm check` has ended.
    let _ = write!(std::io::stdout(), "{text}");
    Ok(code)
}

fn obey() {
    for _ in std::io::stdin().lock().lines().map_while(Result::ok) {
        signal_descendants(Signal::TERM);
    }
    kill_descendants();
}

fn kill_descendants() {
    loop {
        signal_descendants(Signal::KILL);
        std::thread::sleep(KILL_INTERVAL);
    }
}

/// Waits for all descendants. A program that succeeds may leave its work to them, but one that fails takes them along.
fn reap(program: Pid) -> anyhow::Result<ExitStatus> {
    let mut outcome = ExitStatus::default();
    loop {
        match wait(WaitOptions::empty()) {
            Ok(Some((pid, status))) if pid == program => {
                outcome = ExitStatus::from_raw(status.as_raw());
                if !outcome.success() {
                    std::thread::spawn(kill_descendants);
                }
            }
            Ok(_) | Err(Errno::INTR) => {}
            Err(Errno::CHILD) => return Ok(outcome),
            Err(error) => return Err(error).context("waiting for the program"),
        }
    }
}

/// Parents get the signal before their children, so that no parent can react to a child's death.
fn signal_descendants(signal: Signal) {
    let mut children = BTreeMap::<i32, Vec<i32>>::new();
    for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
        if let Ok(pid) = entry.file_name().to_string_lossy().parse()
            && let Ok(stat) = std::fs::read(entry.path().join("stat"))
            && let Some(parent) = parent_in(&String::from_utf8_lossy(&stat))
        {
            children.entry(parent).or_default().push(pid);
        }
    }
    let mut parents = vec![getpid().as_raw_nonzero().get()];
    while let Some(parent) = parents.pop() {
        let found = children.remove(&parent).unwrap_or_default();
        for pid in found.iter().copied().filter_map(Pid::from_raw) {
            // The process may have ended meanwhile.
            let _ = kill_process(pid, signal);
        }
        parents.extend(found);
    }
}

/// The parent's id in a process's `stat` file: it follows the name, which is in parentheses, and the state.
fn parent_in(stat: &str) -> Option<i32> {
    stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
}
