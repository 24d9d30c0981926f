//! `klamm mirror promote` and `failover`: both follow their topics until these are writable, or the cluster refuses.

use std::collections::BTreeMap;
use std::io::{IsTerminal, stdin};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use klamm_client::admin::{Admin, Mirror, MirrorState, MirrorTopic};
use klamm_types::counted;

use super::status::{self, PROGRESS_INTERVAL};
use super::{Selection, print, text};
use crate::Common;
use crate::commands::backup::warn_of_dependence;
use crate::confirm::{Confirmation, Preview, note_dry_run};
use crate::failure::Failure;
use crate::output;
use crate::runtime::stop_signals;

/// Producers are down during a promotion, so the first polls are frequent.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(25);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    selection: Selection,
    /// Promote although topics, group offsets or ACLs are known or likely to be missing.
    #[arg(long)]
    accept_omissions: bool,
    /// Return as soon as the promotion has started.
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    preview: Preview,
}

#[derive(clap::Args)]
pub struct FailoverArgs {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    preview: Preview,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub async fn run(common: &Common, admin: &Admin, args: &Args) -> Result<(), Failure> {
    let selection = &args.selection;
    if args.preview.is_dry_run() {
        return preview(common, &status::fetch_settled(admin, selection).await?, args);
    }
    let (name, pattern) = (&selection.name, selection.pattern());
    let mut accepted = Vec::new();
    let started = if args.accept_omissions {
        // The status forgets some omissions once their topics are promoted.
        accepted = status::fetch(admin, selection).await?.not_copied;
        accepted.retain(|item| item.blocks_promotion);
        admin.promote_mirror_accepting_omissions(name, pattern).await?
    } else {
        admin.promote_mirror(name, pattern).await?
    };
    if args.detach {
        return print(common, &started, text::summary);
    }
    let mut mirror = follow(common, admin, selection, started).await?;
    let status = status::fetch_settled(admin, selection).await;
    let status = status.map_err(|failure| {
        failure
            .error
            .context("the promotion has ended, but its outcome is unknown")
    })?;
    (mirror.not_copied, mirror.warnings) = (status.not_copied, status.warnings);
    accepted.retain(|item| !mirror.not_copied.contains(item));
    mirror.not_copied.extend(accepted);
    print(common, &mirror, text::promotion)?;
    let topics = mirror.topics.iter();
    check_promoted(topics.filter(|topic| topic.state != MirrorState::Failed))?;
    // The cluster promotes the other topics without these, so that one topic never blocks the others.
    let mut items = mirror.not_copied.iter();
    let omitted = items.find(|item| item.blocks_promotion && item.kind == "topic");
    let mut topics = mirror.topics.iter();
    let stopped = topics.find(|topic| matches!(topic.state, MirrorState::Failed | MirrorState::SourceDeleted));
    match stopped.map(|topic| &topic.name).or(omitted.map(|item| &item.name)) {
        Some(topic) if !args.accept_omissions => Err(Failure::refused(format!(
            "topic {topic} was left out of the promotion; --accept-omissions accepts that"
        ))),
        _ => Ok(()),
    }
}

/// Producers and open transactions at the source show only in a real promotion.
fn preview(common: &Common, mirror: &Mirror, args: &Args) -> Result<(), Failure> {
    check_selected(mirror)?;
    print(common, mirror, text::promotion_preview)?;
    note_dry_run();
    let omissions = mirror.not_copied.iter().filter(|item| item.blocks_promotion).count();
    match omissions {
        _ if mirror.paused => Err(status::paused(mirror)),
        1.. if !args.accept_omissions => Err(Failure::refused(format!(
            "the mirror has {}, which only --accept-omissions accepts",
            counted(omissions, "omission")
        ))),
        _ => Ok(()),
    }
}

pub async fn fail_over(common: &Common, admin: &Admin, args: &FailoverArgs) -> Result<(), Failure> {
    let selection = &args.selection;
    // A topic that is left out becomes writable only if a pattern asks for it.
    let narrow = |mut mirror: Mirror| {
        let topics = &mut mirror.topics;
        topics.retain(|topic| selection.topics.is_some() || !topic.state.is_left_out());
        mirror
    };
    // The status waits for an unreachable source, so a script goes without it.
    if args.preview.is_dry_run() || stdin().is_terminal() {
        let mirror = narrow(status::fetch(admin, selection).await?);
        check_selected(&mirror)?;
        if args.preview.is_dry_run() {
            print(common, &mirror, text::failover_preview)?;
            note_dry_run();
            return Ok(());
        }
        output::note(text::failover_preview(&mirror));
    }
    args.confirmation
        .ask("a failover cannot be undone, and records that are not copied yet stay at the source")?;
    let started = admin.fail_over_mirror(&selection.name, selection.pattern()).await?;
    let mut mirror = follow(common, admin, selection, started).await?;
    if let Ok(status) = status::fetch_settled(admin, selection).await {
        (mirror.not_copied, mirror.warnings) = (status.not_copied, status.warnings);
    }
    print(common, &mirror, text::promotion)?;
    check_promoted(mirror.topics.iter())
}

fn check_selected(mirror: &Mirror) -> Result<(), Failure> {
    if mirror.topics.is_empty() {
        Err(status::no_topics(mirror))
    } else {
        Ok(())
    }
}

fn check_promoted<'a>(mut topics: impl Iterator<Item = &'a MirrorTopic>) -> Result<(), Failure> {
    let Some(topic) = topics.find(|topic| topic.state != MirrorState::Promoted && !topic.state.is_left_out()) else {
        return Ok(());
    };
    let cause = topic
        .message
        .clone()
        .unwrap_or_else(|| format!("its state is {}", topic.state));
    Err(Failure::refused(format!(
        "topic {} was not promoted: {cause}",
        topic.name
    )))
}

/// An interruption is a failure, so that a script does not start its producers too early.
async fn follow(common: &Common, admin: &Admin, selection: &Selection, started: Mirror) -> Result<Mirror, Failure> {
    let mut stop = stop_signals()?;
    let ended = tokio::select! {
        ended = poll(common, admin, selection, selection.narrow(started)) => ended,
        () = stop.recv() => Err(anyhow!("interrupted").into()),
    };
    let name = &selection.name;
    let hint = format!("the promotion continues (see `klamm mirror status {name}`), but this command stopped watching");
    let mirror = ended.map_err(|failure| failure.error.context(hint))?;
    if mirror.bucket.is_some() {
        warn_of_dependence(admin).await;
    }
    Ok(mirror)
}

async fn poll(common: &Common, admin: &Admin, selection: &Selection, mut mirror: Mirror) -> Result<Mirror, Failure> {
    let started: BTreeMap<_, _> = mirror
        .topics
        .iter()
        .map(|topic| (topic.name.clone(), topic.changed_at_ms))
        .collect();
    let (begin, mut reported) = (Instant::now(), Instant::now());
    let mut lag_max = None;
    let is_active = |topic: &MirrorTopic| {
        // Another broker may not have seen the start yet. The time limit covers a new controller with a slower clock.
        let is_stale = started.get(&topic.name).is_some_and(|at| topic.changed_at_ms < *at);
        matches!(topic.state, MirrorState::Promoting | MirrorState::Sealing)
            || (is_stale && topic.state != MirrorState::Promoted && begin.elapsed() < common.timeout)
    };
    while mirror.topics.iter().any(is_active) {
        if reported.elapsed() >= PROGRESS_INTERVAL {
            if let Ok(status) = status::fetch(admin, selection).await {
                output::note(text::progress(&status, &mut lag_max));
            }
            reported = Instant::now();
        }
        tokio::time::sleep((begin.elapsed() / 50).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
        mirror = admin.describe_mirror(&selection.name).await?;
        // Only a promotion of the whole mirror includes topics that appear in the meantime.
        mirror
            .topics
            .retain(|topic| selection.topics.is_none() || started.contains_key(&topic.name));
    }
    Ok(mirror)
}
