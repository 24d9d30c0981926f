//! Runs the user's command that lists the ids in the sink.
//!
//! The command may fail for a while, because the program has not created its table yet or has locked the database.

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use klamm_verify::application::{Listing, ListingError, parse_listing};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::time::timeout;

use super::Args;
use super::program::Variables;
use crate::units;

const NAME: &str = "the command of --sink";
const PRINTED_MIB_MAX: u64 = 64;
/// A message shows this much of the command's last error line.
const SHOWN_CHARACTERS_MAX: usize = 300;
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// A single listing may end in a line that the program is still writing.
const UNREADABLE_MAX: u32 = 3;
/// The shell's exit codes for a command that it cannot run.
const CANNOT_RUN: [i32; 2] = [126, 127];

pub struct Sink<'a> {
    args: &'a Args,
    command: Command,
    due_at: Instant,
    failing_since: Option<Instant>,
    /// Unreadable listings in a row.
    unreadable: u32,
}

/// Kills the command's process group when it is dropped.
struct Running(Option<Pid>);

impl<'a> Sink<'a> {
    pub fn new(args: &'a Args, script: &str, variables: &Variables) -> Sink<'a> {
        let mut command = Command::new("sh");
        command.arg("-c").arg(variables.fill(script)).process_group(0);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        variables.export(&mut command);
        Sink {
            args,
            command,
            due_at: Instant::now(),
            failing_since: None,
            unreadable: 0,
        }
    }

    /// The pause after a listing is at least as long as the listing, which leaves the database time for the program.
    pub fn is_due(&self) -> bool {
        self.due_at <= Instant::now()
    }

    /// `None` if the command has failed and deserves another try. `sent` is the number of inputs.
    pub async fn list(&mut self, sent: usize) -> anyhow::Result<Option<Listing>> {
        let began = Instant::now();
        let limit = units::exact_duration(self.args.sink_timeout);
        let done = timeout(self.args.sink_timeout, self.run()).await;
        let done = done.map_err(|_| anyhow!("{NAME} did not finish within {limit} (see --sink-timeout)"))??;
        self.due_at = Instant::now() + PAUSE_MIN.max(began.elapsed());
        if !done.status.success() {
            let complaint = String::from_utf8_lossy(&done.stderr);
            let complaint = complaint.trim().lines().last().unwrap_or("it printed no error");
            let how = format!("({}): {complaint:.SHOWN_CHARACTERS_MAX$}", done.status);
            let cannot_run = done.status.code().is_some_and(|code| CANNOT_RUN.contains(&code));
            ensure!(!cannot_run, "{NAME} cannot run {how}");
            let since = self.failing_since.get_or_insert(began);
            ensure!(
                since.elapsed() < self.args.sink_timeout,
                "{NAME} kept failing for {limit} {how}"
            );
            return Ok(None);
        }
        self.failing_since = None;
        let listing = parse_listing(&done.stdout, &self.args.id, sent);
        self.unreadable = if listing.is_ok() { 0 } else { self.unreadable + 1 };
        match listing {
            Ok(listing) => Ok(Some(listing)),
            Err(ListingError::NoId(_)) if self.unreadable < UNREADABLE_MAX => Ok(None),
            Err(error) => bail!("{NAME} {error}"),
        }
    }

    async fn run(&mut self) -> anyhow::Result<std::process::Output> {
        let mut child = self.command.spawn().with_context(|| format!("starting {NAME}"))?;
        let mut running = Running(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
        let streams = child.stdout.take().zip(child.stderr.take());
        let (stdout, stderr) = streams.with_context(|| format!("{NAME} has no standard streams"))?;
        let (stdout, stderr) = tokio::try_join!(read_all(stdout), read_all(stderr))?;
        let status = child.wait().await.with_context(|| format!("waiting for {NAME}"))?;
        // The id may be reused from now on.
        running.0.take();
        Ok(std::process::Output { status, stdout, stderr })
    }
}

async fn read_all(stream: impl AsyncRead + Unpin) -> anyhow::Result<Vec<u8>> {
    let mut limited = stream.take(PRINTED_MIB_MAX << 20);
    let mut printed = Vec::new();
    limited
        .read_to_end(&mut printed)
        .await
        .with_context(|| format!("reading from {NAME}"))?;
    ensure!(limited.limit() > 0, "{NAME} printed {PRINTED_MIB_MAX} MiB or more");
    Ok(printed)
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // The processes may have ended meanwhile.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}
