//! Runs a development cluster in the foreground, from its start to its end.

use std::fs::{File, TryLockError};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use futures_util::future::OptionFuture;
use klamm_control::Access;
use tokio::runtime::{Builder, Handle};
use tokio::signal::unix::{SignalKind, signal};

use super::control::Dev;
use super::layout::Folder;
use super::nodes::Nodes;
use super::setup::{Protection, Setup};
use super::storage::Storage;
use super::temporary::{self, Directory, Owner};
use super::{Args, panel};
use crate::Common;
use crate::failure::Failure;
use crate::output::Format;
use crate::runtime::{block_on_this_thread, stop_signals};

const DEFAULT_PORT: u16 = 9092;
/// Commands lock the file for a moment to see whether `klamm dev` runs.
const LOCK_ATTEMPTS: usize = 20;
const LOCK_INTERVAL: Duration = Duration::from_millis(10);

/// Runs `klamm dev` until it is told to end.
pub fn run(common: &Common, args: &Args) -> Result<ExitCode, Failure> {
    // Nodes end with the thread that started them, so that one only looks after them.
    let mut threads = Builder::new_multi_thread();
    let threads = threads.worker_threads(2).thread_name("klamm-console").enable_all();
    let threads = threads.build().context("starting the console's threads")?;
    let format = if args.temporary { Format::Json } else { common.output };
    let outcome = block_on_this_thread(supervise(args, format, threads.handle()));
    threads.shutdown_background();
    outcome??;
    Ok(ExitCode::SUCCESS)
}

async fn supervise(args: &Args, format: Format, threads: &Handle) -> Result<(), Failure> {
    // Before anything is created that a signal would leave behind.
    let mut end = Box::pin(end(args)?);
    let directory = args.temporary.then(Directory::create).transpose()?;
    let folder = Folder::new(directory.as_ref().map_or(&*args.folder, Directory::path));
    let mut lock = lock(&folder).await?;
    let nodes = Arc::new(prepare(args, &folder)?);
    let console_port = args.console_port.or(args.temporary.then_some(0));
    let listener = panel::bind(console_port, &nodes.cluster())?;
    let dev = Dev::new(
        nodes.clone(),
        listener.local_addr().context("finding the console's port")?,
    );
    let access = serde_json::to_vec(&dev.access).context("writing the token as JSON")?;
    lock.write_all(&access)
        .with_context(|| format!("writing {}", Access::FILE))?;
    let server = panel::serve(listener, dev.clone(), threads)?;
    let start = async {
        nodes.start_all().await?;
        dev.set_defaults().await?;
        nodes.shared.events.follow_logs();
        announce(&dev, format)
    };
    let started = tokio::select! {
        started = start => started,
        () = &mut end => Err(anyhow!("stopped before all nodes were ready")),
    };
    if started.is_ok() {
        if args.temporary {
            threads.spawn_blocking(temporary::remove_abandoned);
        }
        tokio::select! {
            () = end => {}
            () = dev.shutdown.notified() => {}
        }
    }
    nodes.stop().await;
    drop(directory);
    server.stop().await;
    Ok(started?)
}

/// Resolves when a signal or the end of its owner stops the cluster.
fn end(args: &Args) -> anyhow::Result<impl Future<Output = ()> + use<>> {
    let mut signals = stop_signals()?;
    let (mut owner, mut hangups) = (None, None);
    if args.temporary {
        owner = Owner::find(args.owner)?;
        hangups = Some(signal(SignalKind::hangup()).context("listening for SIGHUP")?);
        // A SIGKILL for the test's process group must leave this process alive to clean up. The call fails for a
        // group's leader, such as a command in a terminal, which then keeps its Ctrl-C.
        let _ = rustix::process::setsid();
    }
    Ok(async move {
        tokio::select! {
            () = signals.recv() => {}
            Some(()) = async { hangups.as_mut()?.recv().await } => {}
            Some(()) = OptionFuture::from(owner.as_ref().map(Owner::end)) => {}
        }
    })
}

/// Opens the file that will hold the token, empty. Its lock tells other processes that the cluster runs.
async fn lock(folder: &Folder) -> anyhow::Result<File> {
    let (directory, path) = (folder.path().display(), folder.path().join(Access::FILE));
    std::fs::create_dir_all(folder.path()).with_context(|| format!("creating {directory}"))?;
    let opened = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path);
    let file = opened.with_context(|| format!("opening {}", path.display()))?;
    for _ in 0..LOCK_ATTEMPTS {
        match file.try_lock() {
            Ok(()) => {
                return file
                    .set_len(0)
                    .map(|()| file)
                    .context("removing the token of an earlier run");
            }
            Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_INTERVAL).await,
            Err(TryLockError::Error(error)) => return Err(error).context(format!("locking {}", path.display())),
        }
    }
    bail!("another `klamm dev` is running in {directory}: stop it first, or choose another directory with --in")
}

fn prepare(args: &Args, folder: &Folder) -> Result<Nodes, Failure> {
    let existing = folder
        .read()?
        .and_then(|cluster| u16::try_from(cluster.nodes.len()).ok());
    let count = args.nodes.or(existing).unwrap_or(3);
    let previous = Storage::read(folder)?;
    let storage = Storage {
        disks: args.disks.unwrap_or(previous.disks),
        has_bucket: args.bucket || previous.has_bucket,
    };
    storage.write(folder)?;
    if !args.temporary {
        let mut setup = Setup::new(&args.settings)?;
        setup.thread_seed = args.thread_seed;
        return Ok(Nodes::new(folder, count, args.port.unwrap_or(DEFAULT_PORT), setup)?.echoing());
    }
    let protection = Protection {
        tls: args.tls,
        sasl: args.sasl,
    };
    let setup = Setup::temporary(&args.settings, protection, folder.path())?;
    Ok(Nodes::new(folder, count, args.port.unwrap_or(0), setup)?)
}

fn announce(dev: &Dev, format: Format) -> anyhow::Result<()> {
    let info = dev.info();
    let text = match format {
        Format::Json => serde_json::to_string(&info)?,
        Format::Table => format!("ready {}\nconsole {}", info.bootstrap, info.console),
    };
    // Unlike `output::print_out`, this returns if the reader is gone, so that the nodes are stopped first.
    let written = std::io::stdout().write_all((text + "\n").as_bytes());
    written.context("printing the cluster's addresses")
}
