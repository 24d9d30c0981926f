//! Starts, stops and kills the instances of the user's program, each through a keeper, and collects their output.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::Write;
use std::process::Stdio;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::Context;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStderr, Command};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::Args;
use super::keeper::{FREEZE, STOP, THAW};
use crate::failure::Failure;

const LINES_KEPT: usize = 20;
/// Longer lines are split.
const LINE_BYTES_MAX: u64 = 1000;
/// How long the program may take to write its last outputs after SIGTERM.
pub const STOP_MAX: Duration = Duration::from_secs(3);
const KILL_MAX: Duration = Duration::from_secs(30);

/// The user's program, of which any number of instances may be running.
pub struct Program {
    command: Vec<String>,
    variables: Variables,
    /// By number, from 1.
    instances: BTreeMap<usize, Instance>,
    log: Arc<Mutex<Log>>,
}

/// Names and values. A command gets each value as `KLAMM_NAME` in its environment, and in place of `{name}`.
#[derive(Clone)]
pub struct Variables(pub Vec<(&'static str, String)>);

/// Freezes the instances from another task, and thaws them when it is dropped.
pub struct Freezer(Vec<Weak<File>>);

struct Instance {
    keeper: Child,
    /// The keeper's standard input. Closing it kills the instance.
    orders: Arc<File>,
    copying: JoinHandle<()>,
}

struct Log {
    last_lines: VecDeque<String>,
    file: Option<File>,
}

impl Program {
    pub fn new(args: &Args, variables: Variables) -> anyhow::Result<Program> {
        let paths = args.log.as_ref();
        let file = paths.map(|path| File::create(path).with_context(|| format!("creating {}", path.display())));
        let log = Log {
            last_lines: VecDeque::new(),
            file: file.transpose()?,
        };
        Ok(Program {
            command: args.command.clone(),
            variables,
            instances: BTreeMap::new(),
            log: Arc::new(Mutex::new(log)),
        })
    }

    pub fn start(&mut self, number: usize) -> anyhow::Result<()> {
        let mut variables = self.variables.clone();
        variables.0.push(("instance", number.to_string()));
        let mut keeper = Command::new(std::env::current_exe().context("finding the path of this program")?);
        keeper.args(["check", "--keeper", "--input=", "--"]);
        keeper.args(self.command.iter().map(|word| variables.fill(word)));
        variables.export(&mut keeper);
        // In a process group of its own, the keeper survives a signal to this one, and then kills the program.
        keeper.process_group(0);
        keeper
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut keeper = keeper.spawn().context("starting the program")?;
        let streams = keeper.stdin.take().zip(keeper.stderr.take());
        let (orders, printed) = streams.context("the program has no standard streams")?;
        let instance = Instance {
            keeper,
            orders: Arc::new(orders.into_owned_fd().context("starting the program")?.into()),
            copying: tokio::spawn(copy_log(printed, self.log.clone())),
        };
        self.instances.insert(number, instance);
        Ok(())
    }

    /// The numbers of the running instances.
    pub fn running(&self) -> Vec<usize> {
        self.instances.keys().copied().collect()
    }

    /// The number and exit status of an instance that has ended by itself.
    pub async fn exit(&mut self) -> Result<Option<(usize, String)>, Failure> {
        let has_ended = |_: &usize, instance: &mut Instance| !matches!(instance.keeper.try_wait(), Ok(None));
        let Some((number, instance)) = self.instances.extract_if(.., has_ended).next() else {
            return Ok(None);
        };
        Ok(Some((number, instance.kill().await?)))
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        self.instances
            .values()
            .for_each(|instance| order(&instance.orders, STOP));
    }

    pub fn freezer(&self) -> Freezer {
        Freezer(
            self.instances
                .values()
                .map(|instance| Arc::downgrade(&instance.orders))
                .collect(),
        )
    }

    /// Waits at most `time` for the end of all instances.
    pub async fn await_end(&mut self, time: Duration) {
        let ends = self.instances.values_mut().map(|instance| instance.keeper.wait());
        let _ = timeout(time, join_all(ends)).await;
    }

    pub async fn kill(&mut self) -> Result<(), Failure> {
        let kills = std::mem::take(&mut self.instances).into_values().map(Instance::kill);
        join_all(kills)
            .await
            .into_iter()
            .try_for_each(|status| status.map(drop))
    }

    pub async fn kill_instance(&mut self, number: usize) -> Result<(), Failure> {
        if let Some(instance) = self.instances.remove(&number) {
            instance.kill().await?;
        }
        Ok(())
    }

    pub fn last_lines(&self) -> Vec<String> {
        self.log.lock().last_lines.iter().cloned().collect()
    }
}

impl Instance {
    /// Returns the exit status once all of the instance's processes are gone.
    async fn kill(self) -> Result<String, Failure> {
        let Instance {
            keeper,
            orders,
            copying,
        } = self;
        drop(orders);
        let ended = timeout(KILL_MAX, keeper.wait_with_output()).await;
        let ended = ended.with_context(|| format!("the program is still running {KILL_MAX:?} after SIGKILL"))?;
        let ended = ended.context("waiting for the program")?;
        // A process that is no descendant may have been handed the pipe.
        let _ = timeout(STOP_MAX, copying).await;
        let text = String::from_utf8_lossy(&ended.stdout).into_owned();
        match ended.status.code() {
            Some(0) => Ok(text),
            Some(code) if code == i32::from(Failure::USAGE) => Err(Failure::usage(text)),
            _ => Err(anyhow::anyhow!("the process that watches the program ended with {}", ended.status).into()),
        }
    }
}

impl Variables {
    pub fn fill(&self, text: &str) -> String {
        let fill = |text: String, (name, value): &(&str, String)| text.replace(&format!("{{{name}}}"), value);
        self.0.iter().fold(text.to_owned(), fill)
    }

    pub fn export(&self, command: &mut Command) {
        for (name, value) in &self.0 {
            command.env(format!("KLAMM_{}", name.to_uppercase()), value);
        }
        // Neither KLAMM_BOOTSTRAP nor the user's profile may redirect a `klamm` command inside the command.
        command.env(klamm_node::config::PROFILE_VARIABLE, crate::profile::NONE);
    }
}

impl Freezer {
    pub fn freeze(&self) {
        self.order(FREEZE);
    }

    fn order(&self, word: &str) {
        self.0
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|orders| order(&orders, word));
    }
}

impl Drop for Freezer {
    fn drop(&mut self) {
        self.order(THAW);
    }
}

fn order(mut orders: &File, word: &str) {
    // An error means that the instance has ended.
    let _ = orders.write_all(format!("{word}\n").as_bytes());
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
