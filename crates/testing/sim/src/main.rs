//! `klamm-sim`: runs seeds, prints statistics, and the timeline and a reduced plan of the first seed that fails.

mod summary;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context, anyhow, bail};
use clap::Parser;
use klamm_sim::{Keep, Options, Outcome, Plan, Switch, lives, run, run_plan, shrink};
#[cfg(debug_assertions)]
use klamm_types::planted::{Bug, plant};
use parking_lot::Mutex;

use summary::Summary;

/// Prints whole lines. Errors are ignored, since the reader may have closed the pipe, as `head` does.
fn say(text: &str) {
    let end = if text.ends_with('\n') { "" } else { "\n" };
    let written = std::io::stdout().write_all(format!("{text}{end}").as_bytes());
    drop(written);
}

/// Progress is reported after this many seeds, since long runs take a while.
const TOLD_EVERY: u64 = 10_000;

/// Simulate clusters, one run for each seed.
#[derive(Debug, Parser)]
#[command(name = "klamm-sim")]
struct Arguments {
    /// Seeds to run, as A..B; B is excluded.
    #[arg(long, default_value = "0..1000")]
    seeds: String,
    /// Simulate the lives of clusters that share a bucket instead: backups, restores, promotions and takeovers.
    #[arg(long)]
    lives: bool,
    /// With --seeds: skip the seeds in which no partition moves.
    #[arg(long)]
    only_moves: bool,
    /// With --seeds: skip the seeds without a mirror.
    #[arg(long)]
    only_mirrors: bool,
    /// Turn mirroring on or off for all seeds. By default, one seed in eight has a mirror.
    #[arg(long, value_enum)]
    mirroring: Option<Switch>,
    /// With --seeds: skip the seeds without a share group.
    #[arg(long)]
    only_share_groups: bool,
    /// Turn the share group on or off for all seeds. By default, one seed in five has a share group.
    #[arg(long, value_enum)]
    sharing: Option<Switch>,
    /// Turn backoff on or off for all share groups. By default, two in five have a backoff.
    #[arg(long, value_enum)]
    backoff: Option<Switch>,
    /// Turn key order on or off for all share groups. By default, two in five have key order.
    #[arg(long, value_enum)]
    key_order: Option<Switch>,
    /// Whether schema validation refuses batches in transactions.
    #[arg(long, value_enum)]
    refusals: Option<Switch>,
    /// With --seeds: skip the seeds without a streams group.
    #[arg(long)]
    only_streams_groups: bool,
    /// Turn the streams group on or off for all seeds. By default, one seed in eight has a streams group.
    #[arg(long, value_enum)]
    streams: Option<Switch>,
    /// With --seeds: skip the seeds without retention.
    #[arg(long)]
    only_retention: bool,
    /// Turn retention by time and size on or off for all seeds. By default, one seed in five has retention.
    #[arg(long, value_enum)]
    retention: Option<Switch>,
    /// Turn eager compaction on or off for all seeds: tombstones and markers then expire while replicas are away.
    #[arg(long, value_enum)]
    eager_compaction: Option<Switch>,
    /// With --seeds: skip the seeds without a careless operator.
    #[arg(long)]
    only_careless: bool,
    /// Turn the careless operator on or off for all seeds without a mirror. By default, one in six has the operator.
    #[arg(long, value_enum)]
    careless: Option<Switch>,
    /// With --seeds: skip the seeds without a bucket.
    #[arg(long)]
    only_tiering: bool,
    /// Turn the bucket on or off for all seeds. By default, one seed in six has a bucket.
    #[arg(long, value_enum)]
    tiering: Option<Switch>,
    /// With --seeds: skip the seeds whose brokers have only one disk.
    #[arg(long)]
    only_disks: bool,
    /// Turn further disks on or off for all seeds. By default, the brokers of one seed in six have several disks.
    #[arg(long, value_enum)]
    disks: Option<Switch>,
    /// Turn failing opens, passing write errors and firewalls on or off. By default, one seed in five has them.
    #[arg(long, value_enum)]
    passing_faults: Option<Switch>,
    /// Turn frequent corruption of logs on or off. By default, one seed in ten has it.
    #[arg(long, value_enum)]
    corruption: Option<Switch>,
    /// Turn old copies of disks and folders on or off. By default, about one seed in twenty has them.
    #[arg(long, value_enum)]
    old_copies: Option<Switch>,
    /// Turn the demotion of brokers on or off. By default, one seed in six has it.
    #[arg(long, value_enum)]
    demotions: Option<Switch>,
    /// Turn several data threads per broker on or off. By default, one seed in three has them.
    #[arg(long, value_enum)]
    data_threads: Option<Switch>,
    /// Run only this seed, and print its whole timeline.
    #[arg(long)]
    seed: Option<u64>,
    /// Run only this plan, and print its whole timeline. The file has the format that a failure prints.
    #[arg(long)]
    plan: Option<PathBuf>,
    /// With --seed or --plan: print the plan instead of the timeline.
    #[arg(long)]
    print_plan: bool,
    /// With --seed or --plan: reduce the failing run to a smaller plan, and print it.
    #[arg(long)]
    shrink: bool,
    /// Number of events at brokers before healing begins.
    #[arg(long, default_value_t = Options::default().steps)]
    steps: u64,
    /// Whether klamm.durability changes in some seeds.
    #[arg(long, value_enum, default_value_t = Options::default().durability_changes)]
    durability_changes: Switch,
    /// Put a known bug back into the cores; the run should then fail.
    #[cfg(debug_assertions)]
    #[arg(long)]
    plant: Option<String>,
    /// Number of threads.
    #[arg(long, default_value_t = 2)]
    threads: usize,
}

impl Arguments {
    fn options(&self) -> anyhow::Result<Options> {
        Ok(Options {
            steps: self.steps,
            durability_changes: self.durability_changes,
            mirroring: self.mirroring,
            sharing: self.sharing,
            backoff: self.backoff,
            key_order: self.key_order,
            refusals: self.refusals,
            streams: self.streams,
            retention: self.retention,
            eager_compaction: self.eager_compaction,
            careless: self.careless,
            tiering: self.tiering,
            disks: self.disks,
            passing_faults: self.passing_faults,
            corruption: self.corruption,
            old_copies: self.old_copies,
            demotions: self.demotions,
            threads: self.data_threads,
            #[cfg(debug_assertions)]
            bug: self.bug()?,
        })
    }

    #[cfg(debug_assertions)]
    fn bug(&self) -> anyhow::Result<Option<Bug>> {
        let named = |name: &String| {
            Bug::from_name(name).with_context(|| {
                let names: Vec<&str> = Bug::ALL.iter().map(|bug| bug.name()).collect();
                format!("there is no planted bug {name}; there are {}", names.join(", "))
            })
        };
        self.plant.as_ref().map(named).transpose()
    }

    /// The options that are needed, along with the seed, to repeat the run.
    fn repeated(&self) -> String {
        let mut steps = format!(" --steps {}", self.steps);
        if self.durability_changes == Switch::Off {
            steps.push_str(" --durability-changes off");
        }
        for (name, switch) in [
            ("mirroring", self.mirroring),
            ("sharing", self.sharing),
            ("backoff", self.backoff),
            ("key-order", self.key_order),
            ("refusals", self.refusals),
            ("streams", self.streams),
            ("retention", self.retention),
            ("eager-compaction", self.eager_compaction),
            ("careless", self.careless),
            ("tiering", self.tiering),
            ("disks", self.disks),
            ("passing-faults", self.passing_faults),
            ("corruption", self.corruption),
            ("old-copies", self.old_copies),
            ("demotions", self.demotions),
            ("data-threads", self.data_threads),
        ] {
            match switch {
                Some(Switch::On) => steps += &format!(" --{name} on"),
                Some(Switch::Off) => steps += &format!(" --{name} off"),
                None => {}
            }
        }
        #[cfg(debug_assertions)]
        if let Some(name) = &self.plant {
            return format!("{steps} --plant {name}");
        }
        steps
    }

    fn one_plan(&self, options: &Options) -> anyhow::Result<Option<Plan>> {
        let Some(path) = &self.plan else {
            return Ok(self.seed.map(|seed| Plan::draw(seed, options)));
        };
        let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
        text.parse()
            .map(Some)
            .map_err(|problem: String| anyhow!("{}: {problem}", path.display()))
    }
}

fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    let options = arguments.options()?;
    #[cfg(debug_assertions)]
    plant(options.bug);
    if let Some(seed) = arguments.seed.filter(|_| arguments.lives) {
        lives::run(seed).story.iter().for_each(|line| say(line));
        return Ok(run_lives(seed..seed + 1));
    }
    if let Some(plan) = arguments.one_plan(&options)? {
        return Ok(one(&arguments, plan));
    }
    let (from, to) = arguments
        .seeds
        .split_once("..")
        .context("--seeds must have the form A..B")?;
    let (from, to): (u64, u64) = (from.parse().context("reading A")?, to.parse().context("reading B")?);
    if from >= to {
        bail!("the range {from}..{to} contains no seeds");
    }
    if arguments.lives {
        return Ok(run_lives(from..to));
    }
    let summary = run_all(from..to, options, &arguments);
    say(&summary.to_string());
    let Some(&failed) = summary.failures.keys().next() else {
        return Ok(ExitCode::SUCCESS);
    };
    say(&format!(
        "failed seeds: {}; the first is {failed}:",
        summary.failures.len()
    ));
    let again = run(failed, options, Keep::Last);
    again.lines.iter().for_each(|line| say(line));
    print_smaller(&again);
    say(&format!(
        "to reproduce: klamm-sim --seed {}{}",
        failed,
        arguments.repeated()
    ));
    Ok(verdict(&again))
}

fn run_lives(seeds: std::ops::Range<u64>) -> ExitCode {
    let mut counts = lives::Counts::new();
    let mut code = ExitCode::SUCCESS;
    for seed in seeds {
        let outcome = lives::run(seed);
        for (event, count) in outcome.counts {
            *counts.entry(event).or_default() += count;
        }
        if let Some(broken) = outcome.broken {
            say(&format!("{broken}; to reproduce: klamm-sim --lives --seed {seed}"));
            code = ExitCode::FAILURE;
        }
    }
    counts
        .iter()
        .for_each(|(event, count)| say(&format!("{count:>9}  {event}")));
    code
}

fn one(arguments: &Arguments, plan: Plan) -> ExitCode {
    let keep = if arguments.print_plan { Keep::Nothing } else { Keep::All };
    let outcome = run_plan(plan, keep);
    if arguments.print_plan {
        say(&outcome.plan.to_string());
        return verdict(&outcome);
    }
    outcome.lines.iter().for_each(|line| say(line));
    say(&format!("{:?}", outcome.counts));
    if arguments.shrink {
        print_smaller(&outcome);
    }
    verdict(&outcome)
}

/// Prints the smallest plan that breaks the same invariant.
fn print_smaller(outcome: &Outcome) {
    if let Some(shrunk) = shrink(outcome) {
        let count = |plan: &Plan| plan.faults.as_ref().map_or(0, Vec::len);
        let (before, after) = (count(&outcome.plan), count(&shrunk.plan));
        say(&format!(
            "# {before} faults, shrunk to {after} in {} runs; to run this plan, save it and pass --plan FILE",
            shrunk.runs
        ));
        say(&shrunk.plan.to_string());
        say("# end of the plan");
    }
}

fn verdict(outcome: &Outcome) -> ExitCode {
    match &outcome.violation {
        Some(violation) => {
            say(&format!("seed {}: {violation}", outcome.plan.seed));
            ExitCode::FAILURE
        }
        None => ExitCode::SUCCESS,
    }
}

fn run_all(seeds: std::ops::Range<u64>, options: Options, arguments: &Arguments) -> Summary {
    let next = AtomicU64::new(seeds.start);
    let summary = Mutex::new(Summary::default());
    let began = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..arguments.threads.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let setup = Plan::draw(seed, &options).setup;
                    if (arguments.only_moves && !setup.moves)
                        || (arguments.only_mirrors && !setup.mirroring)
                        || (arguments.only_share_groups && !setup.sharing)
                        || (arguments.only_streams_groups && !setup.streams)
                        || (arguments.only_retention && !setup.has_retention())
                        || (arguments.only_careless && !setup.careless)
                        || (arguments.only_tiering && !setup.tiering)
                        || (arguments.only_disks && setup.disks == 1)
                    {
                        continue;
                    }
                    let outcome = run(seed, options, Keep::Nothing);
                    if let Some(violation) = &outcome.violation {
                        say(&format!("seed {seed}: {violation}"));
                    }
                    let mut summary = summary.lock();
                    summary.add(outcome);
                    if summary.seeds.is_multiple_of(TOLD_EVERY) {
                        let (seeds, failed) = (summary.seeds, summary.failures.len());
                        eprintln!("{seeds} seeds, {failed} failed, {:.0} s", began.elapsed().as_secs_f64());
                    }
                }
            });
        }
    });
    let mut summary = summary.into_inner();
    summary.took = began.elapsed();
    summary
}
