//! Starts, stops and kills the user's program through a keeper, and collects what the program prints.

use std::collections::VecDeque;
use std::fs::File;
use std::io::Write;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStderr, Command};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::Args;
use crate::failure::Failure;

const LINES_KEPT: usize = 20;
/// Longer lines are split.
const LINE_BYTES_MAX: u64 = 1000;
/// How long the program may take to write its last outputs after SIGTERM.
pub const STOP_MAX: Duration = Duration::from_secs(3);
const KILL_MAX: Duration = Duration::from_secs(30);

/// The user's program, which may be running or not.
pub struct Program {
    keeper: Command,
    running: Option<(Child, JoinHandle<()>)>,
    log: Arc<Mutex<Log>>,
}

struct Log {
    last_lines: VecDeque<String>,
    file: Option<File>,
}

impl Program {
    /// The program gets each of `values` as `KLAMM_NAME` in its environment, and in place of `{name}` in its command.
    pub fn new(args: &Args, values: &[(&str, &str)]) -> anyhow::Result<Program> {
        let mut keeper = Command::new(std::env::current_exe().context("finding the path of this program")?);
        keeper.args(["check", "--keeper", "--input=", "--output=", "--"]);
        for word in &args.command {
            let fill = |word: String, (name, value): &(&str, &str)| word.replace(&format!("{{{name}}}"), value);
            keeper.arg(values.iter().fold(word.clone(), fill));
        }
        for (name, value) in values {
            keeper.env(format!("KLAMM_{}", name.to_uppercase()), value);
        }
        // Neither KLAMM_BOOTSTRAP nor the user's profile may redirect a `klamm` command inside the program.
        keeper.env(klamm_node::config::PROFILE_VARIABLE, crate::profile::NONE);
        // In a process group of its own, the keeper survives a signal to this one, and then kills the program.
        keeper.process_group(0);
        keeper
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let paths = args.log.as_ref();
        let file = paths.map(|path| File::create(path).with_context(|| format!("creating {}", path.display())));
        let log = Log {
            last_lines: VecDeque::new(),
            file: file.transpose()?,
        };
        Ok(Program {
            keeper,
            running: None,
            log: Arc::new(Mutex::new(log)),
        })
    }

    pub fn start(&mut self) -> anyhow::Result<()> {
        let mut keeper = self.keeper.spawn().context("starting the program")?;
        let printed = keeper.stderr.take().context("the program has no standard error")?;
        self.running = Some((keeper, tokio::spawn(copy_log(printed, self.log.clone()))));
        Ok(())
    }

    /// The exit status, if the program has ended by itself.
    pub async fn exit(&mut self) -> Result<Option<String>, Failure> {
        let has_ended = |(keeper, _): &mut (Child, _)| !matches!(keeper.try_wait(), Ok(None));
        if self.running.as_mut().is_some_and(has_ended) {
            self.kill().await
        } else {
            Ok(None)
        }
    }

    /// Sends SIGTERM.
    pub async fn terminate(&mut self) {
        if let Some(orders) = self.running.as_mut().and_then(|(keeper, _)| keeper.stdin.as_mut()) {
            // An error means that the program has ended.
            let _ = orders.write_all(b"stop\n").await;
        }
    }

    /// Waits at most `time` for the program's end.
    pub async fn await_end(&mut self, time: Duration) {
        if let Some((keeper, _)) = &mut self.running {
            // The wait would close the pipe, which kills the program.
            let orders = keeper.stdin.take();
            let _ = timeout(time, keeper.wait()).await;
            keeper.stdin = orders;
        }
    }

    /// Returns the exit status once all of the program's processes are gone.
    pub async fn kill(&mut self) -> Result<Option<String>, Failure> {
        let Some((mut keeper, copying)) = self.running.take() else {
            return Ok(None);
        };
        drop(keeper.stdin.take());
        let ended = timeout(KILL_MAX, keeper.wait_with_output()).await;
        let ended = ended.with_context(|| format!("the program is still running {KILL_MAX:?} after SIGKILL"))?;
        let ended = ended.context("waiting for the program")?;
        // A process that is no descendant may have been handed the pipe.
        let _ = timeout(STOP_MAX, copying).await;
        let text = String::from_utf8_lossy(&ended.stdout).into_owned();
        match ended.status.code() {
            Some(0) => Ok(Some(text)),
            Some(code) if code == i32::from(Failure::USAGE) => Err(Failure::usage(text)),
            _ => Err(anyhow::anyhow!("the process that watches the program ended with {}", ended.status).into()),
        }
    }

    pub fn last_lines(&self) -> Vec<String> {
        self.log.lock().last_lines.iter().cloned().collect()
    }
}

async fn copy_log(printed: ChildStderr, log: Arc<Mutex<Log>>) {
    let (mut printed, mut line) = (BufReader::new(printed), Vec::new());
    while let Ok(1..) = (&mut printed).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await {
        let mut log = log.lock();
        if let Some(Err(error)) = log.file.as_mut().map(|file| file.write_all(&line)) {
            // The copying must go on, or the program would block on a full pipe.
            crate::output::note(format_args!("klamm: the program's log is incomplete: {error}"));
            log.file = None;
        }
        if log.last_lines.len() == LINES_KEPT {
            log.last_lines.pop_front();
        }
        let text = String::from_utf8_lossy(&line).trim_end().to_owned();
        log.last_lines.push_back(text);
        line.clear();
    }
}
