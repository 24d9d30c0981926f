//! `klamm mirror status`: shows a mirror once, repeatedly, or when it has caught up.

use std::io::{IsTerminal, stdout};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use klamm_client::admin::{Admin, Mirror, MirrorState, MirrorTopic};
use tokio::time::sleep;

use super::{Selection, print, text};
use crate::Common;
use crate::failure::Failure;
use crate::output;
use crate::runtime::stop_signals;

pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    selection: Selection,
    /// Refresh every second, until Ctrl-C or until all topics are promoted.
    #[arg(long)]
    watch: bool,
    /// Wait until there is at least one topic and no lag. The wait has no time limit.
    #[arg(long, conflicts_with = "watch")]
    until_caught_up: bool,
}

pub async fn run(common: &Common, admin: &Admin, args: &Args) -> Result<(), Failure> {
    let selection = &args.selection;
    if args.watch {
        let mut stop = stop_signals()?;
        return tokio::select! {
            ended = watch(common, admin, selection) => ended,
            () = stop.recv() => Ok(()),
        };
    }
    let mut mirror = fetch(admin, selection).await?;
    let mut reported = Instant::now();
    while args.until_caught_up && failed(&mirror).is_none() && !all(&mirror, is_caught_up) {
        if mirror.paused {
            let reason = anyhow!("mirror {0} is paused; run `klamm mirror resume {0}`", mirror.name);
            return Err(Failure::new(Failure::REFUSED, reason));
        }
        if reported.elapsed() >= PROGRESS_INTERVAL {
            output::note(text::progress(&mirror));
            reported = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
        mirror = fetch(admin, selection).await?;
    }
    print(common, &mirror, text::status)?;
    match failed(&mirror) {
        None => Ok(()),
        Some(MirrorTopic { name, .. }) => Err(Failure::check(format!(
            "topic {name} has failed; `klamm mirror recopy {} {name}` deletes the copy and starts again",
            mirror.name
        ))),
    }
}

pub async fn fetch(admin: &Admin, selection: &Selection) -> Result<Mirror, Failure> {
    Ok(selection.narrow(admin.mirror_status(&selection.name).await?))
}

async fn watch(common: &Common, admin: &Admin, selection: &Selection) -> Result<(), Failure> {
    loop {
        let mirror = fetch(admin, selection).await?;
        print(common, &mirror, |mirror| {
            let separator = if stdout().is_terminal() { CLEAR_SCREEN } else { "\n" };
            format!("{separator}{}", text::status(mirror))
        })?;
        if all(&mirror, |topic| topic.state == MirrorState::Promoted) {
            return Ok(());
        }
        sleep(WATCH_INTERVAL).await;
    }
}

/// A new mirror has no topics until it has listed the source's, so an empty list counts only once the mirror is closed.
fn all(mirror: &Mirror, condition: fn(&MirrorTopic) -> bool) -> bool {
    (mirror.closed || !mirror.topics.is_empty()) && mirror.topics.iter().all(condition)
}

fn is_caught_up(topic: &MirrorTopic) -> bool {
    // The lag of a paused or stalled partition is out of date.
    let is_current = topic.state != MirrorState::Paused && topic.partitions.iter().all(|one| one.obstacle.is_none());
    topic.state == MirrorState::Promoted || (is_current && topic.lag() == Some(0))
}

fn failed(mirror: &Mirror) -> Option<&MirrorTopic> {
    mirror.topics.iter().find(|topic| topic.state == MirrorState::Failed)
}
