//! `klamm check`: feeds records to the user's program, breaks the program and its cluster, and reports the inputs that
//! were lost, repeated, reordered or committed too early.
//!
//! `klamm_verify::application` chooses the faults and gives the verdict. The faults go through the control interface of
//! `klamm dev`.

mod delays;
mod faults;
mod instances;
mod keeper;
mod outages;
mod program;
mod records;
mod session;
mod sink;
mod topics;
mod warm_up;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::builder::{NonEmptyStringValueParser, RangedU64ValueParser};
use futures_util::future::OptionFuture;
use klamm_control::{Control, Launch};
use klamm_types::counted;
use klamm_verify::application::{Expectation, Fault, Guarantee, IdSource, Order, Route, Verdict, judge, schedule};

use crate::dev::Owner;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::runtime::{block_on, stop_signals};
use crate::{Common, units};
use session::Session;

/// The least time limit of an operation on the cluster. A busy machine needs long to restart a node.
const OPERATION_TIME: Duration = Duration::from_secs(120);

#[derive(clap::Args)]
pub struct Args {
    /// The topic that the program reads. The check creates it and writes the inputs.
    #[arg(long, value_name = "TOPIC")]
    input: String,
    /// The topic that the program writes.
    #[arg(long = "output", value_name = "TOPIC")]
    output_topic: Option<String>,
    /// For a program that writes to a database: a shell command that prints the id of each stored input, one per line.
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    sink: Option<String>,
    /// Give up if the command of --sink runs or keeps failing for this long.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = units::parse_run_time)]
    sink_timeout: Duration,
    /// The topics to which the program sends the inputs that it gives up on. A dead letter counts as an output.
    #[arg(long, value_name = "TOPIC,…", value_delimiter = ',')]
    dead_letter: Vec<String>,
    /// How many instances of the program to run [default: 2, or 1 if the program cannot run twice].
    #[arg(long, value_name = "COUNT", value_parser = count_up_to(8))]
    instances: Option<usize>,
    /// The format of the report.
    // This replaces the global `--output`, whose value still reaches `Common` under the same id.
    #[arg(id = "output", short = 'o', value_name = "FORMAT", value_enum, default_value_t)]
    format: Format,
    /// Where an output has the id of its input: key, header:NAME or json:FIELD. Dots separate nested fields.
    #[arg(long, value_name = "PLACE", default_value = "key")]
    id: IdSource,
    /// What the program promises: at-most-once, at-least-once or exactly-once.
    #[arg(long, default_value = "at-least-once")]
    guarantee: Guarantee,
    /// Allow outputs in any order. Otherwise the inputs of one partition must keep their order.
    #[arg(long)]
    any_order: bool,
    /// Allow commits that precede their outputs, for a program that keeps its unfinished inputs or its position elsewhere.
    #[arg(long)]
    allow_early_commits: bool,
    /// Let the inputs share this many keys, and expect order only within a key [default: the key is the id].
    #[arg(long, value_name = "COUNT", value_parser = count_up_to(1_000_000))]
    keys: Option<usize>,
    /// The value of each input, in which {id} stands for its id [default: {"id":{id}}].
    #[arg(long, value_name = "TEMPLATE")]
    value: Option<String>,
    /// For a program that drops or multiplies records: send the inputs again without faults, and expect as many outputs
    /// as they get then.
    #[arg(long)]
    baseline: bool,
    /// The seed of the schedule of faults [default: a random one].
    #[arg(long)]
    seed: Option<u64>,
    /// How many faults to inject [default: each kind once].
    #[arg(long, value_name = "COUNT", value_parser = count_up_to(1000))]
    faults: Option<usize>,
    /// Inject only these kinds of fault, such as kill-program,lose-ack.
    #[arg(long, value_name = "FAULT,…", value_delimiter = ',')]
    only: Vec<Fault>,
    /// How many inputs to send during each fault.
    #[arg(long, value_name = "COUNT", default_value_t = 40, value_parser = count_up_to(1000))]
    records: usize,
    /// The number of partitions of the topics that the check creates.
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(i32).range(1..=100))]
    partitions: i32,
    /// Give up if the program makes no progress for this long.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = units::parse_run_time)]
    idle_timeout: Duration,
    /// How long writes fail in the fault write-outage. It should exceed the program's timeouts and its commit interval.
    #[arg(long, value_name = "DURATION", default_value = "35s", value_parser = units::parse_run_time)]
    outage: Duration,
    /// At the end, count missing outputs as lost once no output has arrived for this long.
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = units::parse_duration)]
    settle: Duration,
    /// Write everything that the program prints to this file.
    #[arg(long, value_name = "FILE")]
    log: Option<PathBuf>,
    /// Break the `klamm dev` cluster that runs in this directory [default: a temporary cluster of three nodes].
    #[arg(long = "in", value_name = "DIR")]
    folder: Option<PathBuf>,
    /// A setting for every node of the temporary cluster.
    #[arg(long = "set", value_name = "KEY=VALUE", conflicts_with = "folder")]
    settings: Vec<String>,
    /// Stop when this process ends.
    #[arg(long, value_name = "PID", hide = true)]
    end_with: Option<i32>,
    /// Run as the keeper of the command.
    #[arg(long, hide = true)]
    keeper: bool,
    /// The program and its arguments, in which {bootstrap}, {registry}, {input}, {output} and {instance} are replaced.
    /// The program also gets these values as KLAMM_BOOTSTRAP and so on.
    #[arg(last = true, required = true)]
    command: Vec<String>,
}

fn count_up_to(max: u64) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=max)
}

impl Args {
    fn validate(&self, common: &Common) -> Result<(), Failure> {
        let topics: Vec<&String> = [&self.input]
            .into_iter()
            .chain(&self.output_topic)
            .chain(&self.dead_letter)
            .collect();
        let refusal = if common.bootstrap.is_some() || common.command_config.is_some() {
            "a check breaks only development clusters: leave out --bootstrap and --command-config, and name a running \
             `klamm dev` with --in"
        } else if self.output_topic.is_none() && self.sink.is_none() {
            "name the topic that the program writes with --output, or a command that lists its database with --sink"
        } else if BTreeSet::from_iter(&topics).len() < topics.len() {
            "--input, --output and --dead-letter must name different topics"
        } else if self.baseline && self.sink.is_some() {
            "--baseline sends each id twice, which a sink may ignore: leave it out, and choose a --value that the \
             program always stores"
        } else if self.keys.is_some() && self.id == IdSource::Key && self.output_topic.is_some() {
            "with --keys, a key no longer names one input: add --id header:NAME or --id json:FIELD"
        } else {
            return Ok(());
        };
        Err(Failure::usage(refusal))
    }

    fn expectation(&self) -> Expectation {
        let order = match (self.any_order, self.keys) {
            (true, _) => Order::Any,
            (false, Some(_)) => Order::Key,
            (false, None) => Order::Partition,
        };
        Expectation {
            guarantee: self.guarantee,
            order,
            allows_early_commits: self.allow_early_commits,
        }
    }

    fn route(&self) -> Route {
        Route {
            input: self.input.clone(),
            output: self.output_topic.clone(),
            has_sink: self.sink.is_some(),
            dead_letters: self.dead_letter.clone(),
        }
    }
}

pub fn run(common: &Common, args: &Args) -> Result<ExitCode, Failure> {
    if args.keeper {
        return keeper::run(&args.command);
    }
    args.validate(common)?;
    block_on(in_cluster(args, common.output))
}

async fn in_cluster(args: &Args, format: Format) -> Result<ExitCode, Failure> {
    if let Some(folder) = &args.folder {
        let control = Control::in_folder(folder).map_err(|error| Failure::new(Failure::UNREACHABLE, error.into()))?;
        return check(args, format, &control).await;
    }
    let mut launch = Launch::new().program(std::env::current_exe().context("finding the path of this program")?);
    for setting in &args.settings {
        let pair = setting.split_once('=');
        let (name, value) = pair.ok_or_else(|| Failure::usage(format!("--set {setting} is not KEY=VALUE")))?;
        launch = launch.set(name, value);
    }
    let cluster = launch.start().await.context("starting a temporary cluster")?;
    let outcome = check(args, format, &cluster).await;
    cluster.shutdown().await;
    outcome
}

/// Prints the report even if the run fails, because its timeline shows how far the run got.
async fn check(args: &Args, format: Format, control: &Control) -> Result<ExitCode, Failure> {
    let owner = args.end_with.map(|process| Owner::find(Some(process)));
    let owner = owner.transpose()?.flatten();
    // Small enough for JavaScript's numbers.
    let seed = args.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let kinds = if args.only.is_empty() {
        &Fault::ALL[..]
    } else {
        &args.only
    };
    let steps = schedule(seed, kinds, args.faults.unwrap_or(kinds.len()));
    if format == Format::Table {
        output::note(format_args!(
            "running {} with --seed {seed}",
            counted(steps.len(), "fault")
        ));
    }
    let control = control.with_timeout(OPERATION_TIME.max(2 * args.idle_timeout));
    let mut session = Session::open(args, &control).await?;
    let mut signals = stop_signals()?;
    let outcome = tokio::select! {
        outcome = session.run(&steps) => outcome,
        () = signals.recv() => Err(anyhow::anyhow!("a signal interrupted the run").into()),
        Some(()) = OptionFuture::from(owner.as_ref().map(Owner::end)) => Err(anyhow::anyhow!("the process that started the check has ended").into()),
    };
    let cleaned = tokio::select! {
        cleaned = session.clean_up() => cleaned,
        () = signals.recv() => Err(anyhow::anyhow!("a signal interrupted the cleanup").into()),
    };
    let outcome = outcome.and(cleaned);
    let mut history = session.into_history(outcome.as_ref().err().map(Failure::to_string));
    history.seed = seed;
    let judgement = judge(&history, args.expectation());
    output::print(format, &judgement, |judgement| judgement.report.text.clone())?;
    outcome.map(|()| match judgement.report.verdict {
        Verdict::Passed => ExitCode::SUCCESS,
        Verdict::Failed => Failure::CHECK.into(),
        Verdict::Inconclusive => Failure::FAILED.into(),
    })
}
