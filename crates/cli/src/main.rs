//! `klamm`, the only binary: the server, the command-line tools and the demo.
//!
//! This file only parses and dispatches; each command has its own module.

mod access;
mod addresses;
mod check;
mod command_config;
mod commands;
#[cfg(test)]
mod commands_page_test;
mod confirm;
#[cfg(test)]
mod conventions_test;
mod demo;
mod dev;
mod examples;
mod failure;
mod format;
mod healthcheck;
mod help;
mod kafka_commands;
mod output;
#[cfg(test)]
mod pages_test;
mod partition_name;
mod password;
mod principal;
mod profile;
mod runtime;
mod same_cluster;
mod security;
mod server;
mod setting_checks;
mod target;
mod units;
mod violations;
mod why;

use std::path::Path;
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser};
use klamm_allocator as _;

use access::Access;
use command_config::CommandConfig;
use failure::Failure;
use output::Format;
use profile::Profile;
use target::Target;

/// The version and commit of this build.
const VERSION: &str = env!("BUILD_VERSION");

/// A replicated, partitioned commit log that speaks the Kafka protocol.
#[derive(Parser)]
#[command(name = "klamm", version = VERSION, propagate_version = true, arg_required_else_help = true)]
#[command(after_help = failure::EXIT_CODES)]
struct Arguments {
    #[command(flatten, next_help_heading = "Global options")]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

/// The flags of every command that talks to a cluster.
#[derive(Clone, Debug, clap::Args)]
pub struct Common {
    /// One or more bootstrap brokers [default: bootstrap.servers in --command-config, otherwise the `klamm dev` cluster
    /// in this directory, otherwise KLAMM_BOOTSTRAP or the profile, otherwise localhost:9092].
    #[arg(
        long,
        short,
        visible_alias = "bootstrap-server",
        global = true,
        value_name = "HOST:PORT,…"
    )]
    bootstrap: Option<String>,
    #[arg(skip)]
    default_bootstrap: OnceLock<String>,
    /// A Kafka client properties file with TLS and SASL settings, and optionally bootstrap.servers.
    #[arg(long, global = true, value_name = "FILE")]
    command_config: Option<CommandConfig>,
    /// The saved cluster to use, or `none` [default: KLAMM_PROFILE, otherwise the default profile; neither applies if
    /// another flag or this directory points to a cluster].
    #[arg(long, global = true, value_name = "NAME")]
    profile: Option<String>,
    #[arg(skip)]
    address_flag: Option<&'static str>,
    #[arg(skip)]
    target: Option<Target>,
    /// The output format.
    #[arg(long, short, global = true, value_enum, default_value_t)]
    output: Format,
    /// How long to wait for a response. If this flag is given, the command also waits this long for a cluster that is
    /// still starting.
    #[arg(long, global = true, default_value = "15s", value_name = "DURATION", value_parser = timeout)]
    timeout: Duration,
    #[arg(skip)]
    timeout_is_explicit: bool,
}

/// No request could succeed with a timeout of zero, so zero stands for one second.
fn timeout(text: &str) -> Result<Duration, String> {
    units::parse_duration(text).map(|time| if time.is_zero() { Duration::from_secs(1) } else { time })
}

impl Common {
    /// Whether refused connections are retried until the timeout, because the cluster may be starting.
    pub fn waits_for_brokers(&self) -> bool {
        let dev = || dev::running(&dev::Folder::new(Path::new(dev::DEFAULT_FOLDER)));
        self.timeout_is_explicit || dev().is_some_and(|cluster| cluster.bootstrap == self.bootstrap())
    }

    /// The brokers to connect to first.
    pub fn bootstrap(&self) -> &str {
        let default = || match dev::running(&dev::Folder::new(Path::new(dev::DEFAULT_FOLDER))) {
            // With all nodes, commands work while some are dead.
            Some(cluster) => cluster.bootstrap,
            None => "localhost:9092".to_owned(),
        };
        self.given_bootstrap()
            .unwrap_or_else(|| self.default_bootstrap.get_or_init(default))
    }

    /// The brokers that a flag, the client properties, the profile or the variable name.
    pub fn given_bootstrap(&self) -> Option<&str> {
        self.bootstrap
            .as_deref()
            .or_else(|| self.command_config.as_ref()?.bootstrap())
            .or_else(|| self.target.as_ref().map(Target::bootstrap))
    }

    fn selected_profile(&self) -> Option<&Profile> {
        match self.target.as_ref()? {
            Target::Profile(profile) => Some(profile),
            Target::Variable(_) => None,
        }
    }

    /// Adds the profile or the variable that applies.
    fn with_target(&self) -> Result<Common, Failure> {
        // The selection comes before the clone, because it reads --command-config, which may be a pipe.
        let target = target::select(self)?;
        Ok(Common { target, ..self.clone() })
    }
}

#[derive(clap::Subcommand)]
enum Command {
    /// Run one node.
    Server(server::Args),
    /// Set the cluster id of a data directory before the first start.
    Format(format::Args),
    /// Check whether the local node is ready. Works as a health check in images without a shell.
    Healthcheck(healthcheck::Args),
    /// Run a local development cluster and simulate failures.
    Dev(dev::Args),
    /// Test whether a program loses, repeats or reorders records when it or a broker dies.
    Check(Box<check::Args>),
    /// Kill a partition leader under load and check that no acknowledged record is lost.
    Demo(demo::Args),
    /// Create, list, describe, change and delete topics.
    #[command(subcommand)]
    Topic(commands::topic::Command),
    /// Send lines of text as records.
    Produce(commands::produce::Args),
    /// Print records.
    Consume(commands::consume::Args),
    /// Inspect and replay records that consumers failed to process.
    #[command(subcommand)]
    Deadletter(commands::deadletter::Command),
    /// List, show, register, check and delete schemas.
    #[command(subcommand)]
    Schema(commands::schema::Command),
    /// Inspect consumer groups, their lag and their history, and reset their offsets.
    #[command(subcommand)]
    Group(commands::group::Command),
    /// List and describe transactions, and abort hanging ones.
    #[command(subcommand)]
    Transaction(commands::transaction::Command),
    /// Mirror another cluster with its offsets preserved, for a migration or a standby.
    #[command(subcommand)]
    Mirror(commands::mirror::Command),
    /// Show the state of the backups in the bucket, list the restore points, or take one now.
    #[command(subcommand)]
    Backup(commands::backup::Command),
    /// Check a bucket, or attach the bucket of another cluster.
    #[command(subcommand)]
    Bucket(commands::bucket::Command),
    /// Manage the quotas of users, client ids and IP addresses.
    #[command(subcommand)]
    Quota(commands::quota::Command),
    /// Manage users and their passwords.
    #[command(subcommand)]
    User(commands::user::Command),
    /// List, create and delete ACLs.
    #[command(subcommand)]
    Acl(commands::acl::Command),
    /// Generate TLS certificates.
    #[command(subcommand)]
    Security(security::Command),
    /// Describe, balance, restore and upgrade the cluster, and drain brokers and disks.
    #[command(subcommand)]
    Cluster(commands::cluster::Command),
    /// Describe and change the controller quorum.
    #[command(subcommand)]
    Quorum(commands::quorum::Command),
    /// Find and repair damage in the brokers' logs.
    #[command(subcommand)]
    Scrub(commands::scrub::Command),
    /// List, export and discard the records that a broker has set aside instead of deleting them.
    #[command(subcommand)]
    SetAside(commands::set_aside::Command),
    /// Describe and change settings.
    #[command(subcommand)]
    Config(commands::config::Command),
    /// Show a live view of brokers, topics and groups, with throughput, lag and problems.
    Top(commands::top::Args),
    /// Check the advertised addresses from here, and the disks, bucket, partitions, backups, queues and mirrors.
    Doctor(commands::doctor::Args),
    /// Benchmark any Kafka cluster.
    #[command(subcommand)]
    Bench(commands::bench::Command),
    /// Put load on any Kafka cluster and check that no acknowledged record is lost, duplicated or reordered.
    Verify(commands::verify::Args),
    /// Save the addresses and logins of clusters, and switch between them.
    #[command(subcommand)]
    Profile(profile::Command),
    /// Create links that run this program as Kafka's commands, such as kafka-topics.sh.
    InstallKafkaCommands(kafka_commands::install::Args),
    /// Print a completion script for a shell.
    Completions {
        /// The shell to generate completions for.
        shell: clap_complete::Shell,
    },
}

/// The parser for `klamm`'s own commands.
fn parser() -> clap::Command {
    let command = kafka_commands::with_negative_numbers(Arguments::command());
    help::in_groups(examples::attach(command, &examples::of("klamm")))
}

fn main() -> ExitCode {
    let code = parse_and_run();
    klamm_broker::log_queue::flush();
    code
}

fn parse_and_run() -> ExitCode {
    if let Some(code) = kafka_commands::run_if_named(std::env::args_os().collect()) {
        return code;
    }
    let matches = match parser().try_get_matches() {
        Ok(matches) => matches,
        Err(version) if version.kind() == ErrorKind::DisplayVersion => {
            // The version comes first, for scripts that merge both streams. Like clap, ignore a closed pipe.
            let _ = version.print();
            server::warn_if_unoptimised();
            return ExitCode::SUCCESS;
        }
        Err(error) => error.exit(),
    };
    let Arguments { mut common, command } = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    common.timeout_is_explicit = matches.value_source("timeout") == Some(ValueSource::CommandLine);
    common.address_flag = target::address_flag(&matches);
    match run(&common, command) {
        Ok(code) => code,
        Err(failure) => {
            output::note(format_args!("klamm: {failure}"));
            ExitCode::from(failure.code)
        }
    }
}

/// Chooses the cluster, and runs the command.
fn run(common: &Common, command: Command) -> Result<ExitCode, Failure> {
    let announce = |common: &Common| {
        if let Some(target) = &common.target {
            output::note(format_args!("using {target}"));
        }
    };
    match access::of(&command) {
        Access::Local if common.profile.as_deref().is_some_and(|name| name != profile::NONE) => Err(Failure::usage(
            "this command does not connect to a profile's cluster: leave out --profile",
        )),
        Access::Local | Access::Profiles => dispatch(common, command),
        Access::Reads => {
            let common = common.with_target()?;
            // A forgotten profile is a likely cause of a failure.
            dispatch(&common, command).inspect_err(|_| announce(&common))
        }
        Access::Changes => {
            let common = common.with_target()?;
            announce(&common);
            dispatch(&common, command)
        }
    }
}

fn dispatch(common: &Common, command: Command) -> Result<ExitCode, Failure> {
    match command {
        Command::Server(args) => server::run(args),
        Command::Format(args) => format::run(common, &args),
        Command::Healthcheck(args) => runtime::block_on(healthcheck::run(args)),
        Command::Dev(args) => dev::run(common, args),
        Command::Check(args) => check::run(common, &args),
        Command::Demo(args) => demo::run(common, args),
        Command::InstallKafkaCommands(args) => kafka_commands::install::run(&args),
        Command::Completions { shell } => {
            clap_complete::generate(shell, &mut Arguments::command(), "klamm", &mut std::io::stdout());
            Ok(ExitCode::SUCCESS)
        }
        Command::Profile(command) => finish(profile::run(common, command)),
        Command::Topic(command) => runtime::block_on(commands::topic::run(common, command)),
        Command::Scrub(command) => runtime::block_on(commands::scrub::run(common, command)),
        Command::SetAside(command) => runtime::block_on(commands::set_aside::run(common, command)),
        Command::Produce(args) => runtime::block_on(commands::produce::run(common, args)),
        Command::Consume(args) => runtime::block_on(commands::consume::run(common, args)),
        Command::Deadletter(command) => runtime::block_on(commands::deadletter::run(common, command)),
        Command::Schema(command) => runtime::block_on(commands::schema::run(common, command)),
        Command::Group(command) => runtime::block_on(commands::group::run(common, command)),
        Command::Transaction(command) => runtime::block_on(commands::transaction::run(common, command)),
        Command::Mirror(command) => runtime::block_on(commands::mirror::run(common, command)),
        Command::Backup(command) => finish(commands::backup::run(common, command)),
        Command::Bucket(command) => finish(commands::bucket::run(common, command)),
        Command::Quota(command) => runtime::block_on(commands::quota::run(common, command)),
        Command::User(command) => runtime::block_on(commands::user::run(common, command)),
        Command::Acl(command) => runtime::block_on(commands::acl::run(common, command)),
        Command::Security(command) => security::run(common, &command),
        Command::Cluster(command) => runtime::block_on(commands::cluster::run(common, command)),
        Command::Quorum(command) => runtime::block_on(commands::quorum::run(common, command)),
        Command::Config(command) => runtime::block_on(commands::config::run(common, command)),
        Command::Top(args) => runtime::block_on(commands::top::run(common, args)),
        Command::Doctor(args) => runtime::block_on(commands::doctor::run(common, args)),
        Command::Verify(args) => runtime::block_on(commands::verify::run(common, args)),
        Command::Bench(command) => runtime::block_on(commands::bench::run(common, command)),
    }
}

/// Runs a command that has no exit code of its own.
fn finish(command: impl Future<Output = Result<(), Failure>>) -> Result<ExitCode, Failure> {
    runtime::block_on(async { command.await.map(|()| ExitCode::SUCCESS) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        parser().debug_assert();
    }

    #[test]
    fn every_command_has_a_valid_example() {
        examples::check(&parser(), "klamm");
    }
}
