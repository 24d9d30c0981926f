//! Reads from a Klamm node which changes happened to topics and brokers: possible losses of records, shrunk ISRs,
//! fenced and demoted brokers.

use std::collections::BTreeSet;

use anyhow::Context;
use serde::Deserialize;

#[derive(Deserialize)]
struct Answer {
    entries: Vec<Entry>,
}

/// Only the fields needed here.
#[derive(Deserialize)]
struct Entry {
    #[serde(default)]
    at_ms: u64,
    #[serde(default)]
    text: String,
    happened: Happened,
}

#[derive(Deserialize)]
struct Happened {
    partition: Option<i32>,
    possible_loss: Option<bool>,
    before: Option<Leadership>,
    after: Option<Leadership>,
    /// Only for events of a broker.
    step: Option<String>,
    broker: Option<i32>,
}

#[derive(Deserialize)]
struct Leadership {
    isr: Vec<i32>,
}

/// Partitions for which the metadata report a possible loss.
pub async fn possible_losses(http: &str, topic: &str) -> anyhow::Result<BTreeSet<i32>> {
    Ok(losing(&ask(http, &format!("/why/topic?topic={topic}")).await?))
}

/// How often a replica left the ISR of a partition of this topic.
pub async fn isr_shrinks(http: &str, topic: &str) -> anyhow::Result<usize> {
    Ok(shrinks(&ask(http, &format!("/why/topic?topic={topic}")).await?))
}

/// The size of the smallest ISR in the recent history of this topic.
pub async fn smallest_isr(http: &str, topic: &str) -> anyhow::Result<usize> {
    let happened = ask(http, &format!("/why/topic?topic={topic}")).await?;
    let sizes = happened.iter().filter_map(|one| Some(one.after.as_ref()?.isr.len()));
    sizes.min().context("the topic has no history")
}

/// Whether the last event of a broker, apart from demotions, is that it was fenced.
pub async fn is_fenced(http: &str, broker: i32) -> anyhow::Result<bool> {
    Ok(fenced(&ask(http, "/why/cluster").await?, broker))
}

/// When one of these brokers was fenced, and which one, as far as the recent history tells.
pub async fn fencings(http: &str, brokers: &[i32]) -> anyhow::Result<BTreeSet<(u64, i32)>> {
    let history = cluster_history(http).await?;
    let fenced = history
        .iter()
        .filter(|entry| entry.happened.step.as_deref() == Some("fenced"));
    let fenced = fenced.filter_map(|entry| Some((entry.at_ms, entry.happened.broker?)));
    Ok(fenced.filter(|(_, broker)| brokers.contains(broker)).collect())
}

/// The time, broker and sentence of each demotion in the recent history.
pub async fn demotions(http: &str) -> anyhow::Result<BTreeSet<(u64, i32, String)>> {
    let mut history = cluster_history(http).await?;
    history.retain(|entry| matches!(entry.happened.step.as_deref(), Some("demoted" | "demoted_from_isrs")));
    let told = |entry: Entry| Some((entry.at_ms, entry.happened.broker?, entry.text));
    Ok(history.into_iter().filter_map(told).collect())
}

async fn cluster_history(http: &str) -> anyhow::Result<Vec<Entry>> {
    let answer = klamm_http_client::get(http, "/why/cluster").await?;
    let answer: Answer = serde_json::from_slice(&answer).context("parsing the cluster's history")?;
    Ok(answer.entries)
}

fn losing(happened: &[Happened]) -> BTreeSet<i32> {
    let losing = happened.iter().filter(|one| one.possible_loss == Some(true));
    losing.filter_map(|one| one.partition).collect()
}

fn shrinks(happened: &[Happened]) -> usize {
    let size = |leadership: &Option<Leadership>| leadership.as_ref().map(|one| one.isr.len());
    let shrinks = happened.iter().filter(|one| size(&one.after) < size(&one.before));
    shrinks.count()
}

fn fenced(happened: &[Happened], broker: i32) -> bool {
    // Events of controllers name a node too, but have no step.
    let steps = happened.iter().filter(|one| one.broker == Some(broker));
    let mut steps = steps.filter_map(|one| one.step.as_deref());
    steps.rfind(|step| !step.contains("demoted")) == Some("fenced")
}

async fn ask(http: &str, path: &str) -> anyhow::Result<Vec<Happened>> {
    read(&klamm_http_client::get(http, path).await?)
}

fn read(answer: &[u8]) -> anyhow::Result<Vec<Happened>> {
    let answer: Answer = serde_json::from_slice(answer).context("parsing the topic's history")?;
    Ok(answer.entries.into_iter().map(|entry| entry.happened).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(entries: &str) -> Vec<Happened> {
        read(format!("{{\"entries\": [{entries}]}}").as_bytes()).unwrap()
    }

    #[test]
    fn an_answer_names_the_partitions_that_lost() {
        let happened = told(concat!(
            r#"{"at_ms": 1, "text": "", "happened": {"what": "partition_changed", "partition": 2, "possible_loss": true}},"#,
            r#"{"happened": {"partition": 3, "possible_loss": false}}, {"happened": {"what": "broker_changed"}}"#
        ));
        assert_eq!(losing(&happened), [2].into());
        assert!(read(b"{}").is_err());
    }

    #[test]
    fn an_answer_tells_who_left_an_isr_and_who_is_fenced() {
        let happened = told(concat!(
            r#"{"happened": {"partition": 0, "before": {"isr": [1, 2]}, "after": {"isr": [1]}}},"#,
            r#"{"happened": {"partition": 0, "before": {"isr": [1]}, "after": {"isr": [1, 2]}}},"#,
            r#"{"happened": {"step": "fenced", "broker": 1, "cause": "process_ended"}},"#,
            r#"{"happened": {"step": "fenced", "broker": 2, "cause": "process_ended"}},"#,
            r#"{"happened": {"step": "unfenced", "broker": 2, "cause": "alive_again"}}"#
        ));
        assert_eq!(shrinks(&happened), 1);
        assert_eq!([1, 2, 3].map(|broker| fenced(&happened, broker)), [true, false, false]);
    }
}
