//! `klamm mirror status`: shows a mirror once, repeatedly, or when it has caught up.

use std::io::{IsTerminal, stdout};
use std::time::{Duration, Instant};

use klamm_client::admin::{Admin, Mirror, MirrorState, MirrorTopic, NotCopied};
use tokio::time::sleep;

use super::{Selection, print, text};
use crate::Common;
use crate::failure::Failure;
use crate::output;
use crate::runtime::stop_signals;

pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const SETTLE_INTERVAL: Duration = Duration::from_millis(25);
/// How long a command waits for the mirror to react to a change.
const SETTLE_MAX: Duration = Duration::from_secs(5);
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    selection: Selection,
    /// Refresh every second, until Ctrl-C or until all topics are promoted.
    #[arg(long)]
    watch: bool,
    /// Wait until there is no lag. The wait has no time limit, but fails if no topic matches.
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
    let mirror = if args.until_caught_up {
        catch_up(common, admin, selection).await?
    } else {
        fetch(admin, selection).await?
    };
    print(common, &mirror, text::status)?;
    match failed(&mirror) {
        None => Ok(()),
        Some(MirrorTopic { name, .. }) => Err(Failure::check(format!(
            "topic {name} has failed; remove the cause, then `klamm mirror recopy {} {name}` copies it again",
            mirror.name
        ))),
    }
}

pub async fn fetch(admin: &Admin, selection: &Selection) -> Result<Mirror, Failure> {
    Ok(selection.narrow(admin.mirror_status(&selection.name).await?))
}

/// The status once the mirror has reacted to the latest change, or after a few seconds.
pub async fn fetch_settled(admin: &Admin, selection: &Selection) -> Result<Mirror, Failure> {
    let begin = Instant::now();
    loop {
        let mirror = fetch(admin, selection).await?;
        if !mirror.busy || begin.elapsed() >= SETTLE_MAX {
            return Ok(mirror);
        }
        sleep(SETTLE_INTERVAL).await;
    }
}

/// A mistyped pattern would otherwise look like a mirror that has not started yet.
pub async fn warn_of_pattern(admin: &Admin, name: &str) {
    let selection = Selection {
        name: name.to_owned(),
        topics: None,
    };
    for item in fetch_settled(admin, &selection)
        .await
        .map_or(Vec::new(), |mirror| mirror.warnings)
    {
        output::note(format_args!("warning: {}", text::item(&item)));
    }
}

pub fn paused(mirror: &Mirror) -> Failure {
    Failure::refused(format!(
        "mirror {0} is paused; run `klamm mirror resume {0}`",
        mirror.name
    ))
}

pub fn no_topics(mirror: &Mirror) -> Failure {
    let cause = empty_cause(mirror).map(|item| format!(": {}", text::item(item)));
    Failure::refused(format!(
        "mirror {} has no matching topic{}",
        mirror.name,
        cause.unwrap_or_default()
    ))
}

fn empty_cause(mirror: &Mirror) -> Option<&NotCopied> {
    let mut items = mirror.warnings.iter().chain(&mirror.not_copied);
    items.find(|item| item.kind == "pattern" || (item.kind == "topic" && item.blocks_promotion))
}

async fn catch_up(common: &Common, admin: &Admin, selection: &Selection) -> Result<Mirror, Failure> {
    let (mut reported, mut empty_since, mut lag_max) = (Instant::now(), None, None);
    loop {
        let mirror = fetch(admin, selection).await?;
        if failed(&mirror).is_some() || (!mirror.busy && all(&mirror, is_caught_up)) {
            return Ok(mirror);
        }
        if mirror.paused && !all(&mirror, is_caught_up) {
            return Err(paused(&mirror));
        }
        // A topic that was just created at the source gets the time to appear.
        let is_empty = mirror.topics.is_empty() && !mirror.busy && mirror.error.is_none();
        empty_since = is_empty.then(|| empty_since.unwrap_or_else(Instant::now));
        let wait_max = empty_cause(&mirror).map_or(common.timeout, |_| SETTLE_MAX);
        if empty_since.is_some_and(|since| since.elapsed() >= wait_max) {
            return Err(no_topics(&mirror));
        }
        lag_max = lag_max.max(text::lag(&mirror));
        if reported.elapsed() >= PROGRESS_INTERVAL {
            output::note(text::progress(&mirror, &mut lag_max));
            reported = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn watch(common: &Common, admin: &Admin, selection: &Selection) -> Result<(), Failure> {
    loop {
        let mirror = fetch(admin, selection).await?;
        print(common, &mirror, |mirror| {
            let separator = if stdout().is_terminal() { CLEAR_SCREEN } else { "\n" };
            format!("{separator}{}", text::status(mirror))
        })?;
        if all(&mirror, is_finished) {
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
    is_finished(topic) || (is_current && topic.lag() == Some(0))
}

fn is_finished(topic: &MirrorTopic) -> bool {
    topic.state == MirrorState::Promoted || topic.state.is_left_out()
}

fn failed(mirror: &Mirror) -> Option<&MirrorTopic> {
    mirror.topics.iter().find(|topic| topic.state == MirrorState::Failed)
}
