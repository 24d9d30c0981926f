//! The process between `klamm check` and the user's program, which ends everything that the program has started.
//!
//! The keeper tracks the program's orphans, so that not even a daemon escapes. A line on its standard input stops,
//! freezes or thaws the program. The end of its standard input kills all descendants, so they also die with
//! `klamm check`. Once no descendant is left, the keeper prints the program's exit status and exits.

use std::io::{BufRead, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use klamm_os::process::{supervise, supervised};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, kill_process_group, wait};

use crate::failure::Failure;

pub const STOP: &str = "stop";
pub const FREEZE: &str = "freeze";
pub const THAW: &str = "thaw";
/// A process may fork just before it is killed, so the killing is repeated.
const KILL_INTERVAL: Duration = Duration::from_millis(10);
const ORPHAN_INTERVAL: Duration = Duration::from_millis(100);

pub fn run(command: &[String]) -> Result<ExitCode, Failure> {
    let (program, arguments) = command.split_first().context("the command is empty")?;
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(std::io::stderr());
    let (text, code) = match supervise(&mut command) {
        Ok(child) => {
            std::thread::spawn(move || obey(child));
            (reap(child)?.to_string(), ExitCode::SUCCESS)
        }
        Err(error) => (format!("cannot run {program}: {error}"), Failure::USAGE.into()),
    };
    // An error means that `klamm check` has ended.
    let _ = write!(std::io::stdout(), "{text}");
    Ok(code)
}

fn obey(program: u32) {
    for order in std::io::stdin().lock().lines().map_while(Result::ok) {
        match order.as_str() {
            FREEZE => signal_group(program, Signal::STOP),
            THAW => signal_group(program, Signal::CONT),
            _ => signal_descendants(program, Signal::TERM),
        }
    }
    kill_descendants(program);
}

fn kill_descendants(program: u32) {
    loop {
        signal_descendants(program, Signal::KILL);
        std::thread::sleep(KILL_INTERVAL);
    }
}

/// Waits for all descendants. A program that succeeds may leave its work to them, but one that fails takes them along.
fn reap(program: u32) -> anyhow::Result<ExitStatus> {
    let mut outcome = ExitStatus::default();
    loop {
        match wait(WaitOptions::empty()) {
            Ok(Some((pid, status))) if pid.as_raw_nonzero().get().cast_unsigned() == program => {
                outcome = ExitStatus::from_raw(status.as_raw());
                if !outcome.success() {
                    std::thread::spawn(move || kill_descendants(program));
                }
            }
            Ok(_) | Err(Errno::INTR) => {}
            Err(Errno::CHILD) if supervised(program).is_empty() => return Ok(outcome),
            // Only Linux makes the program's orphans children of the keeper.
            Err(Errno::CHILD) => std::thread::sleep(ORPHAN_INTERVAL),
            Err(error) => return Err(error).context("waiting for the program"),
        }
    }
}

/// Misses a daemon, but is much faster than a search for the descendants.
fn signal_group(program: u32, signal: Signal) {
    if let Some(group) = Pid::from_raw(program.cast_signed()) {
        // The processes may have ended meanwhile.
        let _ = kill_process_group(group, signal);
    }
}

/// Parents get the signal before their children, so that no parent can react to a child's death.
fn signal_descendants(program: u32, signal: Signal) {
    for pid in supervised(program)
        .into_iter()
        .filter_map(|id| Pid::from_raw(id.cast_signed()))
    {
        // The process may have ended meanwhile.
        let _ = kill_process(pid, signal);
    }
}
