//! Starts a temporary cluster as a child process, and ends it.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Read};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::{Control, Error, Info};

/// How many of its last events a cluster prints when a test fails.
const EVENTS_SHOWN: usize = 200;

/// The options of a temporary cluster. The default is three nodes, run by the `klamm` on the path.
#[derive(Clone, Debug)]
pub struct Launch {
    program: PathBuf,
    nodes: u16,
    port: Option<u16>,
    flags: Vec<OsString>,
}

impl Default for Launch {
    fn default() -> Launch {
        Launch {
            program: "klamm".into(),
            nodes: 3,
            port: None,
            flags: Vec::new(),
        }
    }
}

impl Launch {
    pub fn new() -> Launch {
        Launch::default()
    }

    /// The `klamm` binary.
    #[must_use]
    pub fn program(mut self, program: impl Into<PathBuf>) -> Launch {
        self.program = program.into();
        self
    }

    #[must_use]
    pub fn nodes(mut self, count: u16) -> Launch {
        self.nodes = count;
        self
    }

    /// The first node's Kafka port; the other nodes use the ports after it. The default is free ports.
    #[must_use]
    pub fn port(mut self, port: u16) -> Launch {
        self.port = Some(port);
        self
    }

    /// A setting of every node.
    #[must_use]
    pub fn set(self, name: &str, value: impl std::fmt::Display) -> Launch {
        self.flag(format!("--set={name}={value}"))
    }

    /// Encrypts the Kafka listeners.
    #[must_use]
    pub fn tls(self) -> Launch {
        self.flag("--tls")
    }

    /// Requires a login.
    #[must_use]
    pub fn sasl(self) -> Launch {
        self.flag("--sasl")
    }

    fn flag(mut self, flag: impl Into<OsString>) -> Launch {
        let flag = flag.into();
        self.flags.retain(|earlier| *earlier != flag);
        self.flags.push(flag);
        self
    }

    /// Returns when the cluster is ready.
    pub async fn start(&self) -> Result<DevCluster, Error> {
        let failed = |source| Error::Program {
            program: self.program.clone(),
            source,
        };
        let mut command = Command::new(&self.program);
        command.args(["dev", "--temporary", "--owner", &std::process::id().to_string()]);
        command.args(["--nodes", &self.nodes.to_string()]).args(&self.flags);
        command.args(self.port.map(|port| format!("--port={port}")));
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut process = Process(command.spawn().map_err(failed)?);
        let (stdout, stderr) = (process.0.stdout.take(), process.0.stderr.take());
        let line = tokio::task::spawn_blocking(move || ready_line(stdout, stderr)).await;
        let line = line.map_err(|error| failed(error.into()))??;
        let info: Info = serde_json::from_str(&line)?;
        Ok(DevCluster {
            control: Control::new(info.access.clone()),
            info,
            program: self.program.clone(),
            _process: process,
        })
    }
}

fn ready_line(stdout: Option<impl Read>, stderr: Option<impl Read>) -> Result<String, Error> {
    if let Some(Ok(line)) = stdout.and_then(|stdout| BufReader::new(stdout).lines().next()) {
        return Ok(line);
    }
    let cause = stderr.and_then(|stderr| std::io::read_to_string(stderr).ok());
    Err(Error::NotStarted(cause.unwrap_or_default().trim().to_owned()))
}

/// A temporary cluster of real processes, with the operations of [`Control`].
///
/// The cluster ends and leaves no files when this value is dropped or this process dies. If a panic drops it, the
/// cluster's last events are printed.
#[derive(Debug)]
pub struct DevCluster {
    control: Control,
    info: Info,
    program: PathBuf,
    _process: Process,
}

impl DevCluster {
    /// The cluster as it was at its start.
    pub fn info(&self) -> &Info {
        &self.info
    }

    /// `HOST:PORT,…`, for Kafka clients.
    pub fn bootstrap(&self) -> &str {
        &self.info.bootstrap
    }

    /// The `HOST:PORT` of each broker.
    pub fn brokers(&self) -> Vec<&str> {
        self.info.bootstrap.split(',').collect()
    }

    /// The URL of the schema registry.
    pub fn registry(&self) -> &str {
        &self.info.registry
    }

    /// The `klamm` binary that runs the cluster.
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Like dropping the cluster, without blocking the runtime.
    pub async fn shutdown(self) {
        // An error means that the runtime is ending, which drops the cluster too.
        let _ = tokio::task::spawn_blocking(move || drop(self)).await;
    }
}

impl Deref for DevCluster {
    type Target = Control;

    fn deref(&self) -> &Control {
        &self.control
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        // This thread may belong to a runtime, and so cannot block on a future itself.
        let control = self.control.clone();
        let reading = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.ok()?.block_on(control.events(0)).ok()
        });
        let events = reading.join().ok().flatten().unwrap_or_default();
        eprintln!("the last events of the cluster:");
        for event in &events[events.len().saturating_sub(EVENTS_SHOWN)..] {
            eprintln!("{event}");
        }
    }
}

/// `klamm dev`, which removes its files before it exits.
#[derive(Debug)]
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // The id cannot have been reused, because the process has not been waited for.
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _ = self.0.wait();
    }
}
