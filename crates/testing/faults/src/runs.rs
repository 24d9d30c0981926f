//! `klamm-faults run`: chooses the faults, runs each as often as asked, and appends a line to the record for each run.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::process::Command as Process;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::{Context, bail, ensure};
use klamm_faults::{
    BEHIND_BYTES, Cluster, Environment, Fault, Foreign, Line, Loss, MemoryLimit, Need, Peer, Program, Seen, Setup,
    Shape, Start, Step, Testbed, chosen, faketime_for, faults as all_faults, network, summaries,
};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::space::{Stays, ensure_room, needed_mib};

/// An argument that is wrong in a way that clap can't check.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct WrongWord(String);

#[derive(clap::Args)]
pub struct RunArgs {
    /// Faults to run, by name or by their number in the checklist [default: all].
    faults: Vec<String>,
    /// Run only the quick faults.
    #[arg(long, conflicts_with = "faults")]
    quick: bool,
    /// Run this many faults in parallel, each on its own nodes. Faster, but the timings are meaningless.
    #[arg(long, default_value_t = 1, conflicts_with = "signal_with", value_parser = clap::value_parser!(u8).range(1..=16))]
    at_once: u8,
    /// Runs of each fault.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    runs: u16,
    /// Runs of each fault that is not quick [default: the same as --runs].
    #[arg(long, value_name = "RUNS", value_parser = clap::value_parser!(u16).range(1..))]
    slow_runs: Option<u16>,
    /// Append each run to this file, as a line of JSON.
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
    /// Skip the runs that the record already has of this build, in this environment. Failed runs are not repeated.
    #[arg(long, requires = "record")]
    resume: bool,
    /// Record the affected partitions' writes per 100 ms, from 2 s before the fault until 14 s after it.
    #[arg(long, requires = "record")]
    timeline: bool,
    /// The binary that the nodes run [default: klamm, in the same folder as this program].
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Test another system that speaks Kafka's protocol. A TOML file says how its nodes are started.
    #[arg(long, value_name = "FILE.toml", conflicts_with_all = ["program", "settings"])]
    peer: Option<PathBuf>,
    /// Directory for the nodes' data, which is kept [default: a temporary directory. A fault's data is removed once it
    /// passes. After three failed runs, only the nodes' logs are kept].
    #[arg(long = "in", value_name = "DIR")]
    folder: Option<PathBuf>,
    /// Additional settings for every node, KEY=VALUE.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    /// Chooses each node's data threads and journals, anew at each restart. `--set partition_threads=0` keeps this
    /// machine's default [default: random].
    #[arg(long, env = "TEST_SEED", default_value_t = rand::random::<u32>().into(), hide_default_value = true)]
    seed: u64,
    /// Use TLS for client connections and between nodes.
    #[arg(long, conflicts_with_all = ["peer", "signal_with"])]
    tls: bool,
    /// Test the running cluster at --bootstrap instead of starting one. It needs three nodes, each a broker and a
    /// controller. This command sends $SIGNAL to node $NODE, for example `docker kill --signal $SIGNAL
    /// klamm_klamm-${NODE}_1`.
    #[arg(long, value_name = "COMMAND", requires_all = ["start_with", "bootstrap"], conflicts_with_all = ["settings", "folder", "peer", "Environment"])]
    signal_with: Option<String>,
    /// The command that restarts node $NODE after it has exited.
    #[arg(long, value_name = "COMMAND", requires = "signal_with")]
    start_with: Option<String>,
    /// Addresses of the running cluster: HOST:PORT,…
    #[arg(long, value_name = "HOST:PORT,…", requires = "signal_with")]
    bootstrap: Option<String>,
    /// How much a broker misses during a long outage, in MiB [default: 1024].
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    behind: Option<u64>,
    /// Acknowledgements that each partition needs before a fault, at about 170 a second; a third as many are needed
    /// afterwards [default: 30]. The run fails if this takes longer than 40 s.
    #[arg(long, value_name = "ACKNOWLEDGEMENTS", value_parser = clap::value_parser!(u64).range(1..=5_000))]
    steady: Option<u64>,
    /// The load in records per second, for slow machines and debug builds [default: 2000 for most faults].
    #[arg(long, value_parser = clap::value_parser!(u32).range(100..=100_000))]
    rate: Option<u32>,
    /// Also fail if a write gap misses Klamm's target. The targets are for the default environment.
    #[arg(long, conflicts_with = "Environment")]
    strict: bool,
    #[command(flatten)]
    environment: Environment,
}

impl RunArgs {
    /// The name that keeps these runs apart from others in a record.
    fn environment_name(&self) -> String {
        let mut parts = vec![self.environment.to_string()];
        parts.extend(
            self.rate
                .filter(|_| self.record.is_some())
                .map(|rate| format!("{rate} records/s")),
        );
        parts.retain(|part| !part.is_empty());
        parts.join(", ")
    }

    fn print_seed(&self) {
        if self.peer.is_none() && self.signal_with.is_none() {
            eprintln!("seed {}", self.seed);
        }
    }

    fn runs_of(&self, fault: &Fault) -> usize {
        let runs = if fault.quick { None } else { self.slow_runs };
        usize::from(runs.unwrap_or(self.runs))
    }
}

/// Runs the selected faults and returns whether every guarantee held. `network` is the result of [`own_network`].
pub async fn all(args: RunArgs, network: Result<(), String>) -> anyhow::Result<bool> {
    let faults = faults(&args)?;
    let (system, program) = system(&args)?;
    check(&args.environment, &network)?;
    args.print_seed();
    let (to_run, skipped): (Vec<&Fault>, Vec<&Fault>) = faults
        .into_iter()
        .partition(|fault| missing(fault, &args, &program, &network).is_none());
    let with_reason = |fault: &&Fault| {
        let reason = missing(fault, &args, &program, &network)?;
        Some(format!("{} ({reason})", fault.name))
    };
    let skipped: Vec<String> = skipped.iter().filter_map(with_reason).collect();
    let recorded = match &args.record {
        Some(path) if args.resume && path.exists() => Line::read(path)?,
        _ => Vec::new(),
    };
    let folder = std::env::temp_dir().join(format!("klamm-faults-{}", std::process::id()));
    let runs = Arc::new(Runs {
        folder: args.folder.clone().unwrap_or(folder),
        args,
        recorded,
        system,
        program,
        failed: AtomicUsize::new(0),
        broken: AtomicBool::new(false),
    });
    let queue = Arc::new(Mutex::new(VecDeque::from(to_run)));
    let mut workers = JoinSet::new();
    for _ in 0..runs.args.at_once {
        let (runs, queue) = (runs.clone(), queue.clone());
        workers.spawn(async move {
            let next = || queue.lock().pop_front();
            while let Some(fault) = next() {
                runs.of(fault).await?;
            }
            anyhow::Ok(())
        });
    }
    let mut stopped = None;
    while let Some(ended) = workers.join_next().await {
        if let Err(error) = ended.context("running faults").flatten() {
            // The others end what they are doing.
            queue.lock().clear();
            stopped.get_or_insert(error);
        }
    }
    let good = !runs.broken.load(Ordering::Relaxed);
    if !skipped.is_empty() {
        eprintln!("skipped: {}", skipped.join(", "));
    }
    if !good {
        eprintln!(
            "a guarantee was violated; the nodes' folders are under {}",
            runs.folder.display()
        );
    }
    if let Some(error) = stopped {
        return Err(error);
    }
    if !good {
        return Ok(false);
    }
    runs.tidy(&runs.folder, None);
    ensure!(
        skipped.is_empty() || std::env::var("CI").as_deref() != Ok("true"),
        "faults were skipped, which is an error with CI=true"
    );
    Ok(true)
}

fn faults(args: &RunArgs) -> anyhow::Result<Vec<&'static Fault>> {
    if args.faults.is_empty() {
        return Ok(all_faults().filter(|fault| fault.quick || !args.quick).collect());
    }
    let mut all = Vec::new();
    for word in &args.faults {
        let found = chosen(word);
        if found.is_empty() {
            bail!(WrongWord(format!("unknown fault {word}; see `klamm-faults list`")));
        }
        all.extend(found);
    }
    Ok(all)
}

/// The system under test: its name with the version, and how its nodes are started.
fn system(args: &RunArgs) -> anyhow::Result<(String, Program)> {
    if let Some(path) = &args.peer {
        let peer = Peer::read(path)?;
        return Ok((peer.name.clone(), Program::Peer(peer)));
    }
    let beside = std::env::current_exe()
        .context("finding this program")?
        .with_file_name("klamm");
    let program = args.program.clone().unwrap_or(beside);
    let said = Process::new(&program).arg("--version").output();
    let said =
        said.with_context(|| format!("starting {} (choose another binary with --program)", program.display()))?;
    let said = String::from_utf8_lossy(&said.stdout);
    let said = said.lines().next().unwrap_or_default();
    let Some(version) = said.strip_prefix("klamm ") else {
        bail!("{} is not klamm: --version printed {said:?}", program.display());
    };
    let tls = if args.tls { " with TLS" } else { "" };
    Ok((format!("Klamm {version}{tls}"), Program::Klamm(program)))
}

/// Moves this program into its own namespaces if it starts the nodes itself; mounts and interfaces made there vanish
/// when it ends. Must be called before any thread is started. The error says what this machine lacks.
pub fn own_network(args: &RunArgs) -> Result<(), String> {
    match args.signal_with {
        Some(_) => Err("needs nodes that klamm-faults starts".to_owned()),
        None => network::enter_own_namespace().map_err(|error| format!("{error:#}")),
    }
}

/// Fails if this machine cannot provide the environment: results without its limits would be misleading.
fn check(environment: &Environment, network: &Result<(), String>) -> anyhow::Result<()> {
    let needs_fuse = environment.disk().is_some();
    if let Err(reason) = network
        && (environment.needs_network() || needs_fuse)
    {
        bail!("the environment needs private namespaces: {reason}");
    }
    ensure!(
        !needs_fuse || Path::new("/dev/fuse").exists(),
        "the disks' speed cannot be limited: /dev/fuse is missing"
    );
    environment.memory_mib().map(MemoryLimit::new).transpose().map(drop)
}

/// What a fault needs but this machine or cluster doesn't offer.
fn missing(fault: &Fault, args: &RunArgs, program: &Program, network: &Result<(), String>) -> Option<String> {
    let needs_own_nodes = fault.shape != Shape::Combined || fault.need != Need::Processes || !fault.is_of_signals();
    let needs_own_nodes = needs_own_nodes || fault.demotes();
    let is_root = rustix::process::geteuid().is_root();
    let reason = match (fault.need, network) {
        _ if args.signal_with.is_some() && needs_own_nodes => "needs nodes that klamm-faults starts",
        _ if args.peer.is_some() && fault.shape != Shape::Combined => "the peer's nodes have both roles",
        _ if args.peer.is_some() && fault.steps.contains(&Step::LeadersMoved) => {
            "the peer does not move leaders off a full disk"
        }
        _ if args.peer.is_some() && fault.demotes() => "the peer does not demote slow nodes",
        _ if args.peer.is_some() && fault.changes_voters() => "the peer's voters are fixed",
        _ if (args.peer.is_some() || args.signal_with.is_some()) && !fault.settings.is_empty() => {
            "needs nodes with special settings"
        }
        _ if args.peer.is_some() && fault.loss != Loss::Nothing => "the peer does not report data loss",
        _ if args.tls
            && (fault.with_client || fault.members.is_some() || fault.steps.contains(&Step::KillConsumer)) =>
        {
            "its clients have no TLS"
        }
        _ if args.tls && fault.delayed_ends().is_some() => "its relay has no TLS",
        (Need::TwoDisks | Need::Bucket, _) if args.peer.is_some() => "needs nodes with special settings",
        (Need::Network | Need::BreakableDisks | Need::TwoDisks | Need::Bucket, Err(reason)) => reason,
        (Need::BreakableDisks | Need::TwoDisks | Need::Bucket, Ok(())) if !Path::new("/dev/fuse").exists() => {
            "/dev/fuse is missing"
        }
        (Need::SmallDisks, _) if !is_root => "needs root",
        (Need::Clocks, _) => match program {
            Program::Klamm(path) => return faketime_for(path).err().map(|error| error.to_string()),
            Program::Peer(_) => "only Klamm's clocks can be set",
        },
        _ => return None,
    };
    Some(reason.to_owned())
}

/// What the runs of all faults share.
struct Runs {
    args: RunArgs,
    /// With `--resume`, the runs of earlier invocations.
    recorded: Vec<Line>,
    system: String,
    program: Program,
    /// Holds a folder for each fault.
    folder: PathBuf,
    /// How many runs have failed.
    failed: AtomicUsize,
    /// A fault has not passed.
    broken: AtomicBool,
}

impl Runs {
    /// Runs a fault as often as asked, and notes whether it passed.
    async fn of(&self, fault: &Fault) -> anyhow::Result<()> {
        let folder = self.folder.join(fault.name);
        let environment = self.args.environment_name();
        let recorded = self
            .recorded
            .iter()
            .filter(|line| line.is_of(&self.system, fault.name, &environment));
        let mut lines: Vec<Line> = recorded.cloned().collect();
        let (mut testbed, mut failed_run, mut no_room) = (None, None, None);
        for round in lines.len()..self.args.runs_of(fault) {
            if let Err(error) = self.ensure_room(fault, &folder) {
                no_room = Some(error);
                break;
            }
            let begun = Start::now();
            let outcome = self.once(fault, &folder, round, &mut testbed).await;
            let line = Line {
                environment: environment.clone(),
                ..Line::new(&self.system, fault, round, begun, &outcome)
            };
            eprintln!("{line}");
            if let Some(path) = &self.args.record {
                line.append(path)?;
            }
            if line.failed.is_some() || !line.seen.counts.is_good() {
                let number = self.failed.fetch_add(1, Ordering::Relaxed) + 1;
                failed_run.get_or_insert(number);
            }
            if outcome.is_err() {
                // The cluster may be in any state: the next run starts a new one.
                end(testbed.take()).await;
                let aside = put_aside(&folder, round)?;
                self.tidy(&aside, failed_run.take());
            }
            lines.push(line);
        }
        end(testbed).await;
        let mut passed = true;
        for summary in summaries(&lines) {
            let fast = !self.args.strict || summary.is_fast(fault) != Some(false);
            passed &= summary.is_safe() && fast;
            crate::put(&format!("{}\n", summary.told(fault)))?;
        }
        // The last nodes may have done well although their fault failed.
        let failed_run = failed_run
            .or_else(|| (!passed && folder.exists()).then(|| self.failed.fetch_add(1, Ordering::Relaxed) + 1));
        self.tidy(&folder, failed_run);
        self.broken.fetch_or(!passed, Ordering::Relaxed);
        no_room.map_or(Ok(()), Err)
    }

    fn ensure_room(&self, fault: &Fault, folder: &Path) -> anyhow::Result<()> {
        // The data of others, and on small disks, are not in this folder.
        if self.args.signal_with.is_some() || fault.need == Need::SmallDisks {
            return Ok(());
        }
        let behind = if fault.steps.contains(&Step::FallBehind) {
            self.args.behind.unwrap_or(BEHIND_BYTES >> 20)
        } else {
            0
        };
        ensure_room(folder, needed_mib(behind))
    }

    /// Removes what need not stay of a folder. If that fails, the run goes on while there is enough space.
    fn tidy(&self, folder: &Path, failed_run: Option<usize>) {
        let stays = Stays::after(failed_run, self.args.folder.is_none());
        if let Err(error) = stays.apply(folder) {
            eprintln!("{error:#}");
        }
    }

    async fn once(
        &self,
        fault: &Fault,
        folder: &Path,
        round: usize,
        testbed: &mut Option<Testbed>,
    ) -> anyhow::Result<Seen> {
        let testbed = match testbed {
            Some(testbed) => testbed,
            None => testbed.insert(self.new_testbed(fault, folder).await?),
        };
        if let Some(mib) = self.args.behind {
            testbed.behind_bytes = mib << 20;
        }
        if let Some(acknowledgements) = self.args.steady {
            testbed.steady = acknowledgements;
        }
        testbed.records_timeline = self.args.timeline;
        let load = self.args.rate.or(fault.load);
        klamm_faults::run(&Fault { load, ..*fault }, testbed, round).await
    }

    async fn new_testbed(&self, fault: &Fault, folder: &Path) -> anyhow::Result<Testbed> {
        let args = &self.args;
        if let (Some(signal), Some(start), Some(bootstrap)) = (&args.signal_with, &args.start_with, &args.bootstrap) {
            return Ok(Testbed::external(Cluster::Foreign(Foreign {
                bootstrap: bootstrap.clone(),
                signal: signal.clone(),
                start: start.clone(),
            })));
        }
        std::fs::create_dir_all(folder).with_context(|| format!("creating {}", folder.display()))?;
        let setup = Setup {
            program: &self.program,
            folder,
            settings: &args.settings,
            tls: args.tls,
            environment: args.environment,
            seed: args.seed,
        };
        Testbed::new(fault, setup).await.context("starting the nodes")
    }
}

async fn end(testbed: Option<Testbed>) {
    if let Some(testbed) = testbed {
        testbed.end().await;
    }
}

/// Puts the folder of a failed run aside, since the next run gets a new one. Returns where it is now.
fn put_aside(folder: &Path, round: usize) -> anyhow::Result<PathBuf> {
    let aside = folder.with_extension(format!("failed-{}", round + 1));
    if folder.exists() {
        std::fs::rename(folder, &aside).with_context(|| format!("moving {} aside", folder.display()))?;
    }
    Ok(aside)
}
