//! Server processes with individual settings, for cluster layouts that `klamm dev` doesn't offer: of Klamm, or of
//! another system that speaks Kafka's protocol.
//!
//! This module starts, signals and stops processes and waits until they are ready. What to do to them is decided
//! elsewhere.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsString;
use std::fs::OpenOptions;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use klamm_verify::threads::drawn_settings;
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

/// How long a process may take to serve, or to end.
const TIMEOUT: Duration = Duration::from_secs(60);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// The roles of a process in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Roles {
    Broker,
    Controller,
    Both,
}

/// The program that the processes run.
#[derive(Clone, Debug)]
pub enum Program {
    /// The binary of `klamm`.
    Klamm(PathBuf),
    /// Another system that speaks Kafka's protocol.
    Peer(Peer),
}

/// Where a process runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    pub address: IpAddr,
    /// Words put before the program on its command line, such as a command that enters a network namespace.
    pub prefix: Vec<OsString>,
}

impl Default for Placement {
    fn default() -> Placement {
        Placement {
            address: Ipv4Addr::LOCALHOST.into(),
            prefix: Vec::new(),
        }
    }
}

/// The configuration of one process.
#[derive(Clone, Debug)]
pub struct Member {
    pub id: i32,
    pub roles: Roles,
    /// Further settings, `KEY=VALUE`; they override those that the fleet sets.
    pub settings: Vec<String>,
    pub placement: Placement,
}

impl Member {
    pub fn new(id: i32, roles: Roles) -> Member {
        Member {
            id,
            roles,
            settings: Vec::new(),
            placement: Placement::default(),
        }
    }

    pub fn set(mut self, key: &str, value: impl std::fmt::Display) -> Member {
        self.settings.push(format!("{key}={value}"));
        self
    }
}

struct Process {
    member: Member,
    kafka: SocketAddr,
    grpc: SocketAddr,
    http: SocketAddr,
    child: Option<Child>,
    starts: u32,
}

/// Processes on free ports, with their data in one folder. Dropping it kills them.
pub struct Fleet {
    program: Program,
    folder: PathBuf,
    /// `ID@HOST:PORT,…`: the initial controllers.
    controllers: String,
    processes: BTreeMap<i32, Process>,
    thread_seed: Option<u64>,
}

/// A port that is free now, and that no fleet of this process was given lately. Fleets run side by side, and a node may
/// be down for longer than the kernel reserves its port.
fn free_port() -> anyhow::Result<u16> {
    /// More than the fleets that run at once have.
    const REMEMBERED: usize = 1024;
    static GIVEN: parking_lot::Mutex<VecDeque<u16>> = parking_lot::Mutex::new(VecDeque::new());
    let mut given = GIVEN.lock();
    for _ in 0..REMEMBERED {
        let port = klamm_transport::reserve_port().context("finding a free port")?;
        if !given.contains(&port) {
            given.push_front(port);
            given.truncate(REMEMBERED);
            return Ok(port);
        }
    }
    anyhow::bail!("finding a free port: every port that the system offered is taken by another node")
}

impl Fleet {
    /// The name of each node's log file, beside its data.
    pub const LOG: &str = "log";

    /// Chooses the ports but starts nothing. The controllers among the members form the initial quorum.
    pub fn new(program: Program, folder: &Path, members: Vec<Member>) -> anyhow::Result<Fleet> {
        let mut fleet = Fleet {
            program,
            folder: folder.to_owned(),
            controllers: String::new(),
            processes: BTreeMap::new(),
            thread_seed: None,
        };
        fleet.join(members)?;
        let controllers = fleet.processes.values().filter(|one| one.member.roles != Roles::Broker);
        let voters: Vec<_> = controllers
            .map(|one| format!("{}@{}", one.member.id, one.grpc))
            .collect();
        fleet.controllers = voters.join(",");
        Ok(fleet)
    }

    /// Lets the seed choose the data threads for each start of a node.
    pub fn vary_threads(&mut self, seed: u64) {
        self.thread_seed = Some(seed);
    }

    /// Adds members without starting them.
    pub fn join(&mut self, members: Vec<Member>) -> anyhow::Result<()> {
        for member in members {
            let free = || free_port().map(|port| SocketAddr::new(member.placement.address, port));
            let process = Process {
                kafka: free()?,
                grpc: free()?,
                http: free()?,
                child: None,
                starts: 0,
                member,
            };
            self.processes.insert(process.member.id, process);
        }
        Ok(())
    }

    /// Changes the roles or settings of a member that is not running; they apply from its next start.
    pub fn change(&mut self, member: Member) -> anyhow::Result<()> {
        let process = self.process_mut(member.id)?;
        ensure!(process.child.is_none(), "node {} runs", member.id);
        process.member = member;
        Ok(())
    }

    /// Starts these processes in parallel, then waits until each is ready.
    pub async fn start(&mut self, ids: &[i32]) -> anyhow::Result<()> {
        for &id in ids {
            let child = self.spawn(id)?;
            let process = self.process_mut(id)?;
            process.child = Some(child);
            process.starts += 1;
        }
        for &id in ids {
            self.ready(id).await?;
        }
        Ok(())
    }

    pub async fn start_all(&mut self) -> anyhow::Result<()> {
        self.start(&self.ids()).await
    }

    fn spawn(&self, id: i32) -> anyhow::Result<Child> {
        let process = self.process(id)?;
        let data = self.data(id);
        std::fs::create_dir_all(&data).with_context(|| format!("creating {}", data.display()))?;
        let mut line = process.member.placement.prefix.clone();
        match &self.program {
            Program::Klamm(program) => line.extend(self.klamm_line(program, process)),
            Program::Peer(peer) => line.extend(["sh".into(), "-c".into(), peer.start.clone().into()]),
        }
        let log = OpenOptions::new().create(true).append(true).open(self.log(id));
        let log = log.with_context(|| format!("opening {}", self.log(id).display()))?;
        let mut words = line.into_iter();
        let mut command = Command::new(words.next().context("the command line is empty")?);
        command
            .args(words)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        if let Program::Peer(_) = &self.program {
            command.envs(self.start_of(process).variables());
        }
        let child = command.kill_on_drop(true).spawn();
        child.with_context(|| format!("starting node {id}"))
    }

    fn klamm_line(&self, program: &Path, process: &Process) -> Vec<OsString> {
        let id = process.member.id;
        let roles = match process.member.roles {
            Roles::Broker => "broker",
            Roles::Controller => "controller",
            Roles::Both => "broker,controller",
        };
        let own = [
            format!("node_id={id}"),
            format!("roles={roles}"),
            format!("data_dir={}", self.data(id).display()),
            format!("controllers={}", self.controllers),
            format!("listeners=HOST://{}", process.kafka),
            format!("grpc_bind={}", process.grpc),
            format!("http_bind={}", process.http),
        ];
        let mut line = vec![program.into(), "server".into(), "--end-with-parent".into()];
        let given = &process.member.settings;
        let drawn = self
            .thread_seed
            .map(|seed| drawn_settings(seed, id, process.starts, given));
        for setting in own.iter().chain(drawn.iter().flatten()).chain(given) {
            line.extend(["--set".into(), setting.into()]);
        }
        line
    }

    /// What the commands of a peer need to know about a process.
    fn start_of(&self, process: &Process) -> Start {
        Start {
            node: process.member.id,
            kafka: process.kafka,
            controller: process.grpc,
            controllers: self.controllers.clone(),
            data: self.data(process.member.id),
        }
    }

    async fn ready(&mut self, id: i32) -> anyhow::Result<()> {
        let log = self.log(id);
        let is_klamm = matches!(self.program, Program::Klamm(_));
        let process = self.process_mut(id)?;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let answer = timeout(ASK_TIMEOUT, async {
                if is_klamm {
                    klamm_http_client::get(&process.http.to_string(), "/readyz")
                        .await
                        .map(drop)
                } else {
                    // Whether a broker serves its partitions is checked later, in the metadata.
                    TcpStream::connect(process.kafka)
                        .await
                        .map(drop)
                        .map_err(anyhow::Error::from)
                }
            });
            if matches!(answer.await, Ok(Ok(()))) {
                return Ok(());
            }
            let child = process.child.as_mut().context("the node was not started")?;
            if let Some(status) = child.try_wait()? {
                bail!("node {id} exited with {status}; see {}", log.display());
            }
            ensure!(
                Instant::now() < deadline,
                "node {id} was not ready within {TIMEOUT:?}; see {}",
                log.display()
            );
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// Kills these processes together, and waits until they have ended.
    pub async fn kill(&mut self, ids: &[i32]) -> anyhow::Result<()> {
        self.end(ids, Signal::KILL).await
    }

    /// Kills all processes that still run, and waits until they have ended.
    pub async fn kill_all(&mut self) {
        let mut children: Vec<_> = self.processes.values_mut().filter_map(|one| one.child.take()).collect();
        for child in &mut children {
            // This fails only if it has ended.
            let _ = child.start_kill();
        }
        for mut child in children {
            let _ = timeout(TIMEOUT, child.wait()).await;
        }
    }

    /// Stops processes cleanly.
    pub async fn stop(&mut self, ids: &[i32]) -> anyhow::Result<()> {
        self.end(ids, Signal::TERM).await
    }

    /// Sends a signal to running processes.
    pub fn signal(&self, ids: &[i32], signal: Signal) -> anyhow::Result<()> {
        for &id in ids {
            kill_process(self.pid(id)?, signal).with_context(|| format!("signalling node {id}"))?;
        }
        Ok(())
    }

    pub(crate) fn pid(&self, id: i32) -> anyhow::Result<Pid> {
        let pid = self.process(id)?.child.as_ref().and_then(Child::id);
        let pid = pid.and_then(|pid| Pid::from_raw(pid.cast_signed()));
        pid.with_context(|| format!("node {id} is not running"))
    }

    async fn end(&mut self, ids: &[i32], signal: Signal) -> anyhow::Result<()> {
        self.signal(ids, signal)?;
        for &id in ids {
            self.ended(id).await?;
        }
        Ok(())
    }

    /// Waits until a process has ended.
    pub async fn ended(&mut self, id: i32) -> anyhow::Result<ExitStatus> {
        let mut child = self.process_mut(id)?.child.take().context("the node was not started")?;
        let status = timeout(TIMEOUT, child.wait()).await;
        Ok(status.with_context(|| format!("node {id} did not exit within {TIMEOUT:?}"))??)
    }

    /// Describes the processes that have ended although nobody waited for them.
    pub fn unexpected_exits(&mut self) -> Vec<String> {
        let exits = self.processes.iter_mut().filter_map(|(id, process)| {
            let status = process.child.as_mut()?.try_wait().ok()??;
            Some(format!("node {id} exited with {status}"))
        });
        exits.collect()
    }

    /// `HOST:PORT,…` of all brokers, for clients.
    pub fn bootstrap(&self) -> String {
        self.bootstrap_without(None)
    }

    pub(crate) fn bootstrap_without(&self, node: Option<i32>) -> String {
        let brokers = self
            .processes
            .values()
            .filter(|one| one.member.roles != Roles::Controller && Some(one.member.id) != node);
        brokers.map(|one| one.kafka.to_string()).collect::<Vec<_>>().join(",")
    }

    pub fn ids(&self) -> Vec<i32> {
        self.processes.keys().copied().collect()
    }

    /// A member's gRPC address.
    pub fn grpc(&self, id: i32) -> anyhow::Result<String> {
        Ok(self.process(id)?.grpc.to_string())
    }

    /// A member's HTTP address.
    pub fn http(&self, id: i32) -> anyhow::Result<String> {
        Ok(self.process(id)?.http.to_string())
    }

    pub fn data(&self, id: i32) -> PathBuf {
        Fleet::data_in(&self.folder, id)
    }

    /// The data folder of a member, below the folder of a fleet.
    pub fn data_in(folder: &Path, id: i32) -> PathBuf {
        folder.join(format!("node-{id}/data"))
    }

    pub fn log(&self, id: i32) -> PathBuf {
        self.folder.join(format!("node-{id}")).join(Fleet::LOG)
    }

    fn process(&self, id: i32) -> anyhow::Result<&Process> {
        self.processes
            .get(&id)
            .with_context(|| format!("there is no node {id}"))
    }

    fn process_mut(&mut self, id: i32) -> anyhow::Result<&mut Process> {
        self.processes
            .get_mut(&id)
            .with_context(|| format!("there is no node {id}"))
    }
}

/// Another system that speaks Kafka's protocol, as described by a small TOML file. The command is run by sh, with these
/// variables: NODE (the node's number), KAFKA (HOST:PORT for clients), CONTROLLER (HOST:PORT), CONTROLLERS
/// (`1@HOST:PORT,…` of all nodes), DATA (the node's own folder).
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Peer {
    /// Name and version, as shown in the record.
    pub name: String,
    /// Runs a node in the foreground. Its folder may be empty. The command must end in `exec`, so that signals reach
    /// the node.
    pub start: String,
}

/// The variables of the command.
#[derive(Clone, Debug)]
struct Start {
    node: i32,
    kafka: SocketAddr,
    controller: SocketAddr,
    controllers: String,
    data: PathBuf,
}

impl Start {
    fn variables(&self) -> [(&'static str, String); 5] {
        [
            ("NODE", self.node.to_string()),
            ("KAFKA", self.kafka.to_string()),
            ("CONTROLLER", self.controller.to_string()),
            ("CONTROLLERS", self.controllers.clone()),
            ("DATA", self.data.display().to_string()),
        ]
    }
}

impl Peer {
    pub fn read(path: &Path) -> anyhow::Result<Peer> {
        let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
        toml::from_str(&text).with_context(|| format!("reading {}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use crate::cluster::sh;

    use super::*;

    #[tokio::test]
    async fn a_command_is_told_of_its_node() {
        let start = Start {
            node: 2,
            kafka: ([127, 0, 0, 1], 9092).into(),
            controller: ([127, 0, 0, 1], 9190).into(),
            controllers: "1@127.0.0.1:9190".to_owned(),
            data: "/tmp/d".into(),
        };
        let command = r#"test "$NODE $KAFKA $CONTROLLER $CONTROLLERS $DATA" = "2 127.0.0.1:9092 127.0.0.1:9190 1@127.0.0.1:9190 /tmp/d""#;
        sh(command, start.variables()).await.unwrap();
    }

    #[test]
    fn an_unknown_key_is_refused() {
        assert!(toml::from_str::<Peer>("name = 'a'\nstart = 'b'\nstop = 'c'").is_err());
    }
}
