//! `klamm server`: runs one node from its start to its orderly stop.

mod announce;
mod front_end;
mod logging;
mod settings;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use klamm_broker::access::AccessMode;
use klamm_broker::data_threads::DataThreads;
use klamm_kafka::{Bound, BoundListener};
use klamm_node::binary::IS_UNOPTIMISED;
use klamm_node::config::{Loaded, NodeConfig, Role};
use klamm_node::{AdvertisedListener, Clients, Node, Runtimes};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::timeout;

pub use self::settings::SettingsArgs;
use crate::addresses;
use crate::failure::Failure;
use crate::runtime::StopSignals;

/// How long clients wait for a node that has just started to receive current metadata.
const METADATA_MAX: Duration = Duration::from_secs(10);

/// How long a start may continue after the node was asked to stop.
const START_REST_MAX: Duration = Duration::from_secs(5);

/// How long clients are still answered after the leaders have moved. The answer to their next request names the new
/// leader, while a connection that just ends leaves them to look for it.
const FAREWELL: Duration = Duration::from_millis(100);

const UNOPTIMISED: &str = "this binary is unoptimised, so it is several times slower than a release";
pub const OPTIMISE: &str = "for benchmarks and production, use `cargo build --release -p klamm`, or set \
    DEPLOY_PROFILE=release for pip, npm and Compose";

/// From 0, as for all other threads, to 19.
const BACKGROUND_NICENESS: i32 = 10;

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    settings: SettingsArgs,
    /// Exit when the parent process ends, for whatever reason.
    #[arg(long, hide = true)]
    end_with_parent: bool,
    /// Simulate the faults that `klamm dev` names on standard input.
    #[arg(long, hide = true, requires = "end_with_parent")]
    dev_faults: bool,
}

pub fn run(args: Args) -> Result<ExitCode, Failure> {
    if args.end_with_parent {
        klamm_os::process::end_with_parent().context("tying this node to its parent process")?;
    }
    let loaded = args.settings.load()?;
    let config = &loaded.config;
    let log = logging::start(&config.log_level, &config.log_format)?;
    announce::remarks(&loaded);
    if args.dev_faults {
        crate::dev::obey()?;
    } else if klamm_os::IS_PORTABLE {
        tracing::warn!("this build is for development only: run production clusters on Linux");
    } else if IS_UNOPTIMISED {
        tracing::warn!("{UNOPTIMISED}; {OPTIMISE}");
    }
    raise_open_files();
    let budgets = config.budgets();
    budgets.log();
    // Sessions, Raft and the metadata stream must never wait for data traffic, so they have their own runtime and
    // threads.
    let control = runtime("klamm-control", 2)?;
    let data = (0..budgets.data_threads).map(|number| runtime(&format!("klamm-data-{number}"), 1));
    let data: Vec<Runtime> = data.collect::<anyhow::Result<_>>()?;
    // HTTP connections have their own thread: TLS and records must not delay Raft, and a stalled disk must not delay
    // health checks.
    let http = runtime("klamm-http", 1)?;
    let (console, produce) = (background_runtime("klamm-console")?, background_runtime("klamm-rest")?);
    let http_threads = HttpThreads {
        connections: http.handle().clone(),
        console: console.handle().clone(),
        produce: produce.handle().clone(),
    };
    let addresses = bound_addresses(config);
    let outcome = control.block_on(serve(loaded, &control, &data_threads(&data)?, http_threads, log));
    let others = data.into_iter().chain([http, console, produce]);
    others.for_each(Runtime::shutdown_background);
    control.shutdown_background();
    outcome.map_err(|failure| Failure {
        error: addresses::explain(failure.error, addresses.iter().map(String::as_str)),
        ..failure
    })
}

pub fn warn_if_unoptimised() {
    if IS_UNOPTIMISED {
        crate::output::note(format_args!("warning: {UNOPTIMISED}; {OPTIMISE}"));
    }
}

/// The addresses that a start binds, in order.
fn bound_addresses(config: &NodeConfig) -> Vec<String> {
    let listeners = config.listeners.iter();
    let listeners = listeners.map(|listener| format!("{}:{}", listener.host, listener.port));
    let mut addresses = vec![config.http_bind.clone()];
    addresses.extend(listeners.filter(|_| config.has_role(Role::Broker)));
    addresses.push(config.grpc_bind.clone());
    addresses
}

/// Binds the HTTP port before the node starts, so that a wrong address fails early.
async fn bind(address: &str) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address)
        .await
        .with_context(|| format!("binding http_bind {address}"))
}

fn runtime(name: &str, threads: usize) -> anyhow::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(threads).thread_name(name).enable_all();
    builder.build().with_context(|| format!("starting the runtime {name}"))
}

/// A thread for heavy HTTP requests, such as a search through millions of records. Where processors are scarce, everything
/// else goes first.
fn background_runtime(name: &str) -> anyhow::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).thread_name(name).enable_all();
    builder.thread_stack_size(klamm_http::PRODUCE_STACK_BYTES);
    builder.on_thread_start(|| klamm_os::process::set_thread_niceness(BACKGROUND_NICENESS));
    builder.build().with_context(|| format!("starting the runtime {name}"))
}

/// The threads for the HTTP port, besides those that answer requests about the node.
struct HttpThreads {
    connections: Handle,
    console: Handle,
    produce: Handle,
}

fn data_threads(runtimes: &[Runtime]) -> anyhow::Result<DataThreads> {
    let mut handles = runtimes.iter().map(|runtime| runtime.handle().clone());
    let first = handles.next().context("there is no data thread")?;
    Ok(DataThreads::new(first, handles.collect()))
}

async fn serve(
    loaded: Loaded,
    control: &Runtime,
    data: &DataThreads,
    http_threads: HttpThreads,
    log: logging::Log,
) -> Result<ExitCode, Failure> {
    let config = loaded.config;
    let id = klamm_types::NodeId(config.node_id);
    let announced_id = loaded.is_translated.then_some(config.node_id);
    let mut stop = crate::runtime::stop_signals()?;
    let http = bind(&config.http_bind).await?;
    let has_login = config
        .resolved_listeners()
        .iter()
        .any(|listener| listener.protocol.has_login());
    let is_secured = has_login || config.authorization != AccessMode::Off;
    let bound = if config.has_role(Role::Broker) {
        let settings = front_end::settings(&config)?;
        Some(Bound::bind(settings).await.context("binding listeners")?)
    } else {
        None
    };
    let served = served_by_http(&config, bound.as_ref(), &http_threads)?;
    let connections = http_threads.connections;
    connections.spawn(klamm_http::serve(http, served.clone(), control.handle().clone()));
    let starting = start(config, bound.as_ref(), control, data);
    let Some((node, asked)) = until_started(starting, &mut stop).await? else {
        tracing::warn!("stopped before startup was complete");
        return Ok(ExitCode::SUCCESS);
    };
    served.set_node(&node);
    crate::dev::log_elections(&node, id);
    let (mut front_end, mut mirrors, mut backups) = (None, None, None);
    let early = if asked {
        Some(End::Asked)
    } else {
        tokio::select! {
            () = metadata_is_known(&node, is_secured) => None,
            end = end_of(&node, &mut stop) => Some(end),
        }
    };
    if let (None, Some(bound), Some(backend)) = (&early, bound, node.backend()) {
        mirrors = klamm_mirror::Service::start(&node, served.mirrors.clone());
        backups = node.backup_port().map(klamm_backup::Service::start);
        let serving = bound.serve(backend, data.clone());
        node.set_front_end(serving.inside());
        front_end = Some(serving);
        node.set_clients(Clients::Served);
    }
    let loggers = front_end.as_ref().map(klamm_kafka::Server::logger_levels);
    tokio::spawn(log.follow(node.clone(), id, loggers));
    let end = match early {
        Some(end) => end,
        None => announce_until_end(&node, announced_id, &mut stop).await,
    };
    if let End::Failed(reason) = end {
        return Err(Failure::from(anyhow::anyhow!("the node cannot continue: {reason}")));
    }
    tracing::info!("stopping: moving leaders to other brokers first");
    node.hand_over().await;
    drop((mirrors, backups));
    if let Some(front_end) = front_end {
        tokio::time::sleep(FAREWELL).await;
        front_end.stop().await;
    }
    node.stop().await.context("stopping the node")?;
    tracing::info!("stopped");
    Ok(ExitCode::SUCCESS)
}

async fn start(
    config: NodeConfig,
    bound: Option<&Bound>,
    control: &Runtime,
    data: &DataThreads,
) -> anyhow::Result<Arc<Node>> {
    let listeners = registered_listeners(&config, bound);
    let runtimes = Runtimes {
        control: control.handle().clone(),
        data: data.clone(),
    };
    let node = Node::start(config, listeners, runtimes).await;
    let node = node.context("starting the node")?;
    if bound.is_some() {
        node.set_clients(Clients::NotYet);
    }
    Ok(Arc::new(node))
}

/// Waits until the node has started, and returns whether it was asked to stop meanwhile. In that case the start may
/// continue for a limited time, so that the node can stop cleanly; with a slow disk or many logs, a start can take
/// minutes. `None`: the start was not complete by then.
async fn until_started(
    starting: impl Future<Output = anyhow::Result<Arc<Node>>>,
    stop: &mut StopSignals,
) -> anyhow::Result<Option<(Arc<Node>, bool)>> {
    let mut starting = std::pin::pin!(starting);
    tokio::select! {
        started = &mut starting => return Ok(Some((started?, false))),
        () = stop.recv() => tracing::info!("asked to stop during startup"),
    }
    match timeout(START_REST_MAX, starting).await {
        Ok(started) => Ok(Some((started?, true))),
        Err(_) => Ok(None),
    }
}

/// Waits until the node has the metadata as of its start; clients wait in the listeners' queues. Without a controller
/// this times out, and clients then get the metadata that the node has. Not if it checks who they are: without users and
/// ACLs it would refuse them, and many clients take that for final.
async fn metadata_is_known(node: &Node, is_secured: bool) {
    if is_secured {
        return node.knows_of_this_start().await;
    }
    if timeout(METADATA_MAX, node.knows_of_this_start()).await.is_err() {
        tracing::warn!("serving clients with stale metadata: no update from a controller within {METADATA_MAX:?}");
    }
}

/// Why a node stops.
enum End {
    Asked,
    Failed(String),
}

/// Waits for the node's end. Meanwhile, prints the ready lines if there is an id to announce.
async fn announce_until_end(node: &Node, id: Option<i32>, stop: &mut StopSignals) -> End {
    if let Some(id) = id {
        tokio::select! {
            () = announce::ready(node, id) => {}
            end = end_of(node, stop) => return end,
        };
    }
    end_of(node, stop).await
}

async fn end_of(node: &Node, stop: &mut StopSignals) -> End {
    tokio::select! {
        () = stop.recv() => End::Asked,
        reason = node.failed() => End::Failed(reason),
    }
}

/// What the HTTP port serves before the node has started.
fn served_by_http(
    config: &NodeConfig,
    bound: Option<&Bound>,
    threads: &HttpThreads,
) -> anyhow::Result<klamm_http::Served> {
    let front_end = bound.map(Bound::metrics);
    let security = klamm_http::Security::of(config, &machine_name(), front_end.clone().unwrap_or_default());
    Ok(klamm_http::Served {
        node: Arc::default(),
        front_end,
        mirrors: klamm_mirror::Progress::default(),
        listener_certificates: bound.map(Bound::certificates).unwrap_or_default(),
        security: Arc::new(security.context("preparing TLS for the HTTP port")?),
        console_thread: Some(threads.console.clone()),
        produce_thread: Some(threads.produce.clone()),
        produce_metrics: Arc::default(),
        budgets: Some(config.budgets()),
    })
}

fn machine_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// The listeners as other brokers advertise them. Logs a warning for each one that cannot be reached from outside.
fn registered_listeners(config: &NodeConfig, bound: Option<&Bound>) -> Vec<AdvertisedListener> {
    let name = machine_name();
    let outward = addresses::outward_address();
    let register = |listener: &BoundListener| {
        let bound = listener.address.ip();
        let unreachable = addresses::unreachable_from_outside(bound, outward);
        if let Some(address) = unreachable.filter(|_| listener.advertised_host.is_none()) {
            tracing::warn!(
                listener = listener.name,
                %address,
                "this looks like a container network address, which outside clients cannot reach; set \
                 advertised_listeners to a name that clients can resolve"
            );
        }
        AdvertisedListener {
            name: listener.name.clone(),
            host: match &listener.advertised_host {
                Some(host) => host.clone(),
                None => config.registered_host(bound, &name),
            },
            port: listener.advertised_port,
        }
    };
    bound.into_iter().flat_map(Bound::listeners).map(register).collect()
}

/// Raises the limit on open files and connections to the maximum allowed for the process. The default is low (1024
/// files under Docker since version 29) for the sake of old programs, but a broker needs an open file for each
/// partition and connection.
fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    let highest = klamm_os::machine::open_files_max();
    if limit.current == highest {
        return;
    }
    let all = Rlimit {
        current: highest,
        maximum: limit.maximum,
    };
    if let Err(error) = setrlimit(Resource::Nofile, all) {
        tracing::warn!(%error, current = ?limit.current, "could not raise the open file limit");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_becomes_what_is_allowed() {
        let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
        let low = Rlimit {
            // Parallel tests share this limit.
            current: Some(1000),
            maximum,
        };
        setrlimit(Resource::Nofile, low).unwrap();
        raise_open_files();
        assert_eq!(getrlimit(Resource::Nofile).current, klamm_os::machine::open_files_max());
    }
}
