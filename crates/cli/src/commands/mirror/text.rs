//! Mirrors and dry runs as text.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::admin::{Mirror, MirrorPreview, MirrorState, MirrorTopic, NotCopied};
use klamm_types::{Timestamp, counted};

use super::json::total_bytes;
use crate::output::Table;
use crate::units::{duration, rate, size};

pub fn summary(mirror: &Mirror) -> String {
    let mut line = format!(
        "mirror {} from {}: {}",
        mirror.name,
        mirror.bootstrap_servers,
        states(mirror)
    );
    if let Some(time) = mirror.bucket.as_ref().and_then(|bucket| bucket.point_time_ms) {
        line += &format!("; as of {}", Timestamp(time).utc());
    }
    if let Some(pattern) = &mirror.topic_pattern {
        line += &format!("; pattern {pattern}");
    }
    if let Some(pattern) = &mirror.exclude_pattern {
        line += &format!("; excluding {pattern}");
    }
    if let Some(limit) = mirror.rate {
        line += &format!("; limited to {}", rate(limit));
    }
    line
}

pub fn list(mirrors: &[Mirror]) -> String {
    let mut table = Table::new(&["MIRROR", "FROM", "PATTERN", "RATE LIMIT", "STATE"]);
    for mirror in mirrors {
        table.row(vec![
            mirror.name.clone(),
            mirror.bootstrap_servers.clone(),
            cell(mirror.topic_pattern.as_ref()),
            cell(mirror.rate.map(rate)),
            states(mirror),
        ]);
    }
    table.to_string()
}

pub fn status(mirror: &Mirror) -> String {
    let mut table = Table::new(&["TOPIC", "STATE", "LAG", "RATE", "TIME LEFT"]);
    for topic in &mirror.topics {
        let is_copying = matches!(topic.state, MirrorState::Copying | MirrorState::Promoting);
        table.row(vec![
            topic.name.clone(),
            topic.state.to_string(),
            cell(topic.lag().filter(|_| is_followed(topic))),
            cell(is_copying.then(|| rate(topic.bytes_per_second()))),
            cell(
                topic
                    .time_left()
                    .filter(|left| is_copying && !left.is_zero())
                    .map(duration),
            ),
        ]);
    }
    paragraphs([
        summary(mirror),
        problems(mirror).join("\n"),
        table.to_string(),
        failover(mirror),
        omissions(&mirror.not_copied, &mirror.warnings),
        notes(&mirror.not_copied),
    ])
}

/// The lag of the topics that are still being copied, as far as it is known.
pub fn lag(mirror: &Mirror) -> Option<u64> {
    let topics = mirror.topics.iter().filter(|topic| is_followed(topic));
    topics.filter_map(MirrorTopic::lag).reduce(u64::saturating_add)
}

/// One line for a command that waits, followed by the first problem. The percentage refers to the largest lag so far.
pub fn progress(mirror: &Mirror, lag_max: &mut Option<u64>) -> String {
    *lag_max = lag(mirror).max(*lag_max);
    let partitions = mirror.topics.iter().flat_map(|topic| &topic.partitions);
    let rate = partitions.fold(0_u64, |sum, partition| sum.saturating_add(partition.offsets_per_second));
    let lag = lag(mirror)
        .zip(*lag_max)
        .map(|(lag, lag_max)| estimate(lag, lag_max, rate));
    let parts = [Some(states(mirror)), lag, problems(mirror).into_iter().next()];
    format!(
        "waiting: {}",
        parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
    )
}

fn estimate(lag: u64, lag_max: u64, offsets_per_second: u64) -> String {
    let mut text = format!("lag {lag}");
    if lag > 0 {
        text += &format!(", {}% done", u128::from(lag_max - lag) * 100 / u128::from(lag_max));
    }
    if lag > 0 && offsets_per_second > 0 {
        text += &format!(
            ", {} left",
            duration(Duration::from_secs(lag.div_ceil(offsets_per_second)))
        );
    }
    text
}

pub fn promotion(mirror: &Mirror) -> String {
    paragraphs([
        format!("mirror {}: {}", mirror.name, states(mirror)),
        failover(mirror),
        omissions(&mirror.not_copied, &mirror.warnings),
    ])
}

pub fn promotion_preview(mirror: &Mirror) -> String {
    let topics = mirror.topics.iter();
    let topics = topics.filter(|topic| is_followed(topic) && topic.state != MirrorState::Failed);
    writable_preview(mirror, "promote", &Vec::from_iter(topics))
}

pub fn failover_preview(mirror: &Mirror) -> String {
    let topics = mirror.topics.iter();
    let topics = topics.filter(|topic| topic.state != MirrorState::Promoted);
    writable_preview(mirror, "fail over", &Vec::from_iter(topics))
}

fn writable_preview(mirror: &Mirror, verb: &str, topics: &[&MirrorTopic]) -> String {
    let mut table = Table::new(&["TOPIC", "STATE", "LAST KNOWN LAG"]);
    for topic in topics {
        table.row(vec![topic.name.clone(), topic.state.to_string(), cell(topic.lag())]);
    }
    paragraphs([
        format!(
            "would {verb} {} of mirror {}",
            counted(topics.len(), "topic"),
            mirror.name
        ),
        problems(mirror).join("\n"),
        table.to_string(),
        omissions(&mirror.not_copied, &mirror.warnings),
    ])
}

pub fn preview(preview: &MirrorPreview) -> String {
    let mut table = Table::new(&["TOPIC", "PARTITIONS", "SIZE"]);
    for topic in &preview.topics {
        table.row(vec![
            topic.name.clone(),
            topic.partitions.to_string(),
            cell(topic.bytes.map(size)),
        ]);
    }
    let totals = format!(
        "the mirror would copy {} ({}), the offsets of {} and {}",
        counted(preview.topics.len(), "topic"),
        total_bytes(preview).map_or("size unknown".to_owned(), |bytes| size(bytes) + " before replication"),
        counted(preview.groups.len(), "group"),
        counted(preview.acls, "ACL"),
    );
    let groups = titled("GROUP", preview.groups.iter().cloned());
    paragraphs([
        totals,
        table.to_string(),
        groups,
        omissions(&preview.not_copied, &preview.warnings),
        notes(&preview.not_copied),
    ])
}

/// For example, `3 topics copying, 1 topic failed`.
fn states(mirror: &Mirror) -> String {
    if mirror.topics.is_empty() {
        return if mirror.paused {
            "paused, no topics"
        } else {
            "no topics yet"
        }
        .to_owned();
    }
    let mut counts = BTreeMap::<String, usize>::new();
    for topic in &mirror.topics {
        *counts.entry(topic.state.to_string()).or_default() += 1;
    }
    let parts = counts
        .iter()
        .map(|(state, topics)| format!("{} {state}", counted(topics, "topic")));
    parts.collect::<Vec<_>>().join(", ")
}

/// Each cause appears once, because an outage affects every topic in the same way.
pub fn problems(mirror: &Mirror) -> Vec<String> {
    let mut causes = BTreeMap::<String, Vec<&str>>::new();
    for topic in &mirror.topics {
        for cause in topic.message.clone().into_iter().chain(first_obstacle(topic)) {
            causes.entry(cause).or_default().push(&topic.name);
        }
    }
    let lines = causes.iter().map(|(cause, topics)| match topics.len() - 1 {
        0 => format!("{}: {cause}", topics[0]),
        others => format!("{} and {}: {cause}", topics[0], counted(others, "other topic")),
    });
    mirror.error.iter().cloned().chain(lines).collect()
}

/// Also counts the partitions with other errors, because --accept-omissions accepts the losses of all partitions.
fn first_obstacle(topic: &MirrorTopic) -> Option<String> {
    let mut obstacles = topic.partitions.iter().filter_map(|one| one.obstacle.as_ref());
    let first = obstacles.next()?;
    Some(match obstacles.filter(|other| *other != first).count() {
        0 => first.clone(),
        others => format!(
            "{first} (the status in JSON shows other errors for {})",
            counted(others, "partition")
        ),
    })
}

/// What the partitions of failed-over topics may lack.
fn failover(mirror: &Mirror) -> String {
    if !mirror.topics.iter().any(|topic| topic.failed_over) {
        return String::new();
    }
    let mut table = Table::new(&["PARTITION", "FROM OFFSET", "MISSING AT LEAST", "LAST CAUGHT UP"]);
    let mut aborted = Vec::new();
    for topic in mirror.topics.iter().filter(|topic| topic.failed_over) {
        for partition in &topic.partitions {
            let name = format!("{}-{}", topic.name, partition.partition);
            for (producer, first) in &partition.aborted {
                aborted.push(format!("  {name}: producer {producer}, from offset {first}"));
            }
            if let unlisted @ 1.. = (partition.aborted_count as usize).saturating_sub(partition.aborted.len()) {
                aborted.push(format!("  {name}: {unlisted} more"));
            }
            let ends = partition.recorded_source_end_offset.zip(partition.copied_end_offset);
            let age = |at: i64| Duration::from_millis((topic.changed_at_ms - at).try_into().unwrap_or(0));
            table.row(vec![
                name,
                cell(partition.copied_end_offset),
                cell(ends.map(|(source, copied)| (source.0 - copied.0).max(0))),
                cell(
                    partition
                        .caught_up_at_ms
                        .map(|at| duration(age(at)) + " before the failover"),
                ),
            ]);
        }
    }
    paragraphs([
        format!("The following source records, and the latest group offsets, may be missing:\n{table}"),
        titled(
            "These open transactions were aborted, but may have committed in other partitions:",
            aborted,
        ),
    ])
}

/// The items that a promotion must accept, and the warnings.
pub fn omissions(not_copied: &[NotCopied], warnings: &[NotCopied]) -> String {
    let missing = not_copied.iter().filter(|item| item.blocks_promotion);
    paragraphs([items("Omissions:", missing), items("Warnings:", warnings)])
}

pub fn notes(not_copied: &[NotCopied]) -> String {
    items("Not copied:", not_copied.iter().filter(|item| !item.blocks_promotion))
}

fn items<'a>(title: &str, items: impl IntoIterator<Item = &'a NotCopied>) -> String {
    titled(title, items.into_iter().map(|one| format!("  {}", item(one))))
}

pub fn item(item: &NotCopied) -> String {
    format!("{} {}: {}", item.kind, item.name, item.reason)
}

/// Returns an empty text if there are no lines.
pub fn titled(title: &str, lines: impl IntoIterator<Item = String>) -> String {
    match lines.into_iter().collect::<Vec<_>>().join("\n") {
        body if body.is_empty() => body,
        body => format!("{title}\n{body}"),
    }
}

pub fn paragraphs<const N: usize>(parts: [String; N]) -> String {
    let parts = parts.iter().map(|part| part.trim_end()).filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join("\n\n")
}

fn is_followed(topic: &MirrorTopic) -> bool {
    topic.state != MirrorState::Promoted && !topic.state.is_left_out()
}

fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_shows_the_share_that_is_done_and_the_time_left() {
        assert_eq!(estimate(300, 1200, 10), "lag 300, 75% done, 30 s left");
        assert_eq!(estimate(u64::MAX, u64::MAX, 0), format!("lag {}, 0% done", u64::MAX));
        assert_eq!(estimate(0, 0, 0), "lag 0");
    }
}
