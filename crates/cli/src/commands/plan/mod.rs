//! Previews, starts and controls plans. The controller computes and runs a plan, so no command has to stay alive for it.

mod render;
mod watch;

use anyhow::anyhow;
use klamm_client::RequestError;
use klamm_client::admin::{Admin, AdminError, Plan, PlanGoal, PlanRate, PlanState};

use super::connect;
use crate::Common;
use crate::confirm::{Confirmation, PreviewFirst};
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::units::parse_rate;

// The flags of every command that makes a plan.
#[derive(clap::Args)]
// Clap does not fill the implicit group of a struct that flattens another.
#[group(args = ["rate", "detach"])]
pub struct Options {
    #[command(flatten)]
    pub preview: PreviewFirst,
    /// How many bytes per second each broker may send and receive, such as 50MiB, or "unlimited" [default: the
    /// cluster's cluster.move.rate].
    #[arg(long, value_parser = parse_rate)]
    rate: Option<PlanRate>,
    /// Return as soon as the plan has started, instead of waiting for its end.
    #[arg(long, requires = "execute", conflicts_with = "dry_run")]
    detach: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Default, clap::Subcommand)]
pub enum Command {
    /// Show the active plan, or the latest one if none is active. This is the default.
    #[default]
    Show,
    /// Show a progress bar until the plan ends. The exit code is 0 only if the plan reaches its goal.
    Watch,
    /// Pause the plan, including its moves in progress.
    Pause,
    /// Resume the paused plan.
    Resume,
    /// Change the plan's rate.
    Rate {
        /// How many bytes per second each broker may send and receive, such as 50MiB, or "unlimited".
        #[arg(value_parser = parse_rate)]
        rate: PlanRate,
    },
    /// Cancel the plan. Moves in progress are rolled back; completed moves are not.
    Cancel,
}

/// Shows the plan for a goal, and carries it out if the options say so.
pub async fn propose(common: &Common, admin: &Admin, goal: &PlanGoal, options: &Options) -> Result<(), Failure> {
    let rate = options.rate.unwrap_or_default();
    if options.preview.is_dry_run() {
        let plan = admin.preview_plan(goal, rate).await.map_err(with_upgrade_hint)?;
        print(common, &plan, render::details)?;
        let does_more = matches!(
            goal,
            PlanGoal::RemoveBroker(_) | PlanGoal::RemoveBrokerRole(_) | PlanGoal::DrainDirectory { .. }
        );
        if plan.moves_total > 0 || does_more {
            output::note("nothing was changed; add --execute to carry out this plan");
        }
        return Ok(());
    }
    if let Some(consequences) = dangers(admin, goal, rate).await.map_err(with_upgrade_hint)? {
        options.confirmation.ask(consequences)?;
    }
    let plan = admin.execute_plan(goal, rate).await.map_err(with_upgrade_hint)?;
    if options.detach {
        return print(common, &plan, render::details);
    }
    follow(common, admin, plan).await
}

/// The consequences of a new plan that removes a broker or lowers a replication factor.
async fn dangers(admin: &Admin, goal: &PlanGoal, rate: PlanRate) -> Result<Option<String>, AdminError> {
    let is_same = |plan: Plan| plan.state.is_active() && plan.goal == *goal;
    if *goal == PlanGoal::Balance || admin.current_plan().await?.is_some_and(is_same) {
        return Ok(None);
    }
    let Plan {
        moves, mut warnings, ..
    } = admin.preview_plan(goal, rate).await?;
    match goal {
        PlanGoal::RemoveBroker(id) | PlanGoal::RemoveBrokerRole(id) => {
            warnings.insert(
                0,
                format!("broker {id} will be removed, and can only rejoin with an empty data directory"),
            );
        }
        _ if moves.iter().any(|planned| planned.to.len() < planned.from.len()) => {
            warnings.insert(0, "replicas will be deleted".to_owned());
        }
        _ => return Ok(None),
    }
    Ok(Some(warnings.join("; ")))
}

pub async fn run(common: &Common, command: Command) -> Result<(), Failure> {
    let admin = connect(common).await?.admin();
    let changed = match command {
        Command::Show | Command::Watch => {
            return match admin.current_plan().await.map_err(with_upgrade_hint)? {
                Some(plan) if matches!(command, Command::Watch) => follow(common, &admin, plan).await,
                Some(plan) => print(common, &plan, render::details),
                None => output::print(common.output, &(), |()| "the cluster has not run a plan yet".to_owned()),
            };
        }
        Command::Pause => admin.pause_plan().await,
        Command::Resume => admin.resume_plan().await,
        Command::Rate { rate } => admin.set_plan_rate(rate).await,
        Command::Cancel => admin.cancel_plan().await,
    };
    print(common, &changed.map_err(with_upgrade_hint)?, render::summary)
}

/// Waits for the plan to end. JSON output consists of the final state alone.
async fn follow(common: &Common, admin: &Admin, plan: Plan) -> Result<(), Failure> {
    if common.output == Format::Table && plan.state.is_active() {
        print(common, &plan, render::details)?;
    }
    let plan = watch::until_ended(common, admin, plan).await?;
    print(common, &plan, render::summary)?;
    match plan.state {
        PlanState::Done => Ok(()),
        _ => Err(anyhow!("plan {} ended before it reached its goal", plan.id).into()),
    }
}

fn print(common: &Common, plan: &Plan, to_text: fn(&Plan) -> String) -> Result<(), Failure> {
    output::print(common.output, &render::to_json(plan), |_| to_text(plan))
}

/// Adds advice to the error that an older broker causes by not offering an API.
pub fn with_upgrade_hint(error: AdminError) -> Failure {
    let AdminError::Request {
        cause: RequestError::Unsupported { .. },
        ..
    } = error
    else {
        return error.into();
    };
    let hint =
        "this command needs a Klamm cluster at metadata level 6 (upgrade all nodes, then run `klamm cluster upgrade`)";
    anyhow::Error::new(error).context(hint).into()
}
