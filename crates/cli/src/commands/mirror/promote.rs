//! Follows a promotion or a failover until its topics are writable, or the cluster refuses.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use klamm_client::admin::{Admin, Mirror, MirrorState, MirrorTopic};

use super::status::{self, PROGRESS_INTERVAL};
use super::{Selection, print, text};
use crate::Common;
use crate::failure::Failure;
use crate::output;
use crate::runtime::stop_signals;

/// Producers are down during a promotion, so the first polls are frequent.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(25);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// An interruption is a failure, so that a script does not start its producers too early.
pub async fn follow(common: &Common, admin: &Admin, selection: &Selection, started: Mirror) -> Result<(), Failure> {
    let mut stop = stop_signals()?;
    let ended = tokio::select! {
        ended = poll(common, admin, selection, selection.narrow(started)) => ended,
        () = stop.recv() => Err(anyhow!("interrupted").into()),
    };
    let name = &selection.name;
    let hint = format!("the promotion continues (see `klamm mirror status {name}`), but this command stopped watching");
    let mirror = ended.map_err(|failure| failure.error.context(hint))?;
    print(common, &mirror, text::promotion)?;
    let Some(topic) = mirror.topics.iter().find(|topic| topic.state != MirrorState::Promoted) else {
        return Ok(());
    };
    let cause = topic
        .message
        .clone()
        .unwrap_or_else(|| format!("its state is {}", topic.state));
    Err(Failure::new(
        Failure::REFUSED,
        anyhow!("topic {} was not promoted: {cause}", topic.name),
    ))
}

async fn poll(common: &Common, admin: &Admin, selection: &Selection, mut mirror: Mirror) -> Result<Mirror, Failure> {
    let started: BTreeMap<_, _> = mirror
        .topics
        .iter()
        .map(|topic| (topic.name.clone(), topic.changed_at_ms))
        .collect();
    let (begin, mut reported) = (Instant::now(), Instant::now());
    let is_active = |topic: &MirrorTopic| {
        // Another broker may not have seen the start yet. The time limit covers a new controller with a slower clock.
        let is_stale = started.get(&topic.name).is_some_and(|at| topic.changed_at_ms < *at);
        matches!(topic.state, MirrorState::Promoting | MirrorState::Sealing)
            || (is_stale && topic.state != MirrorState::Promoted && begin.elapsed().as_secs() < common.timeout)
    };
    while mirror.topics.iter().any(is_active) {
        if reported.elapsed() >= PROGRESS_INTERVAL {
            if let Ok(status) = status::fetch(admin, selection).await {
                output::note(text::progress(&status));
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
