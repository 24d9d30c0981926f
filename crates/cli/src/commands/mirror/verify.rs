//! `klamm mirror verify`: lists the topics of both clusters, and has [`klamm_verify::mirror`] compare their partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures_util::{StreamExt, stream};
use klamm_client::admin::{ConfigResource, Mirror, MirrorState, MirrorTopic};
use klamm_client::{Client, ClientConfig, Security, TopicPartition};
use klamm_metadata::mirror::{self, TopicPattern};
use klamm_types::counted;
use klamm_verify::mirror::{Cleanup, Pair, Tally};
use serde::Serialize;
use serde_json::json;
use tokio::time::{Instant, interval_at};

use super::status::{self, PROGRESS_INTERVAL};
use super::text::{omissions, paragraphs, titled};
use super::{Selection, json::items};
use crate::Common;
use crate::command_config::CommandConfig;
use crate::commands::{client_config, open};
use crate::failure::Failure;
use crate::output::{self, Table};

const CONCURRENT_PARTITIONS: usize = 4;

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    selection: Selection,
    /// The source's bootstrap brokers as seen from this machine [default: the mirror's].
    #[arg(long, value_name = "HOST:PORT,…")]
    from: Option<String>,
    /// A Kafka client properties file on this machine, with TLS and SASL settings for the source.
    #[arg(long, value_name = "FILE")]
    from_config: Option<CommandConfig>,
}

#[derive(Serialize)]
struct Compared {
    topic: String,
    partition: i32,
    #[serde(flatten)]
    tally: Tally,
}

/// A difference that concerns a whole topic.
#[derive(Serialize)]
struct Problem {
    topic: String,
    detail: String,
}

pub async fn run(common: &Common, client: &Client, args: &Args) -> Result<(), Failure> {
    let selection = &args.selection;
    let mirror = status::fetch(&client.admin(), selection).await?;
    if mirror.bucket.is_some() && args.from.is_none() {
        return Err(Failure::usage(format!(
            "mirror {} reads a bucket; name the brokers of a running source with --from, or use `klamm bucket check`",
            mirror.name
        )));
    }
    let source = connect_to_source(common, args, &mirror).await?;
    let read =
        |text: &Option<String>| TopicPattern::new(text.as_deref().unwrap_or_default()).context("reading the mirror");
    let (pattern, exclusion) = (read(&mirror.topic_pattern)?, read(&mirror.exclude_pattern)?);
    let listed = source
        .admin()
        .list_topics()
        .await
        .context("listing the source's topics")?;
    let mut remaining: BTreeMap<_, _> = listed.into_iter().map(|topic| (topic.name, topic.partitions)).collect();
    let (mut pairs, mut problems) = (Vec::new(), Vec::new());
    for topic in &mirror.topics {
        let source_partitions = remaining.remove(&topic.name);
        if topic.state.is_left_out() {
            continue;
        }
        problems.extend(problem(topic, source_partitions).map(|detail| Problem {
            topic: topic.name.clone(),
            detail,
        }));
        let Some(source_partitions) = source_partitions else {
            continue;
        };
        let cleanup = cleanup(&source, &topic.name).await?;
        let is_copying = matches!(topic.state, MirrorState::Copying | MirrorState::Promoting);
        pairs.extend(topic.partitions.iter().take(source_partitions).map(|partition| Pair {
            source: source.clone(),
            mirror: client.clone(),
            partition: TopicPartition::new(topic.name.as_str(), partition.partition.0),
            cleanup,
            promoted_at: partition.copied_end_offset,
            wait_max: if is_copying { common.timeout } else { Duration::ZERO },
        }));
    }
    for topic in &mirror.deleted_topics {
        remaining.remove(topic);
    }
    remaining.retain(|topic, _| {
        mirror::select(&pattern, &exclusion, topic) == mirror::Selection::Selected && selection.includes(topic)
    });
    problems.extend(remaining.into_keys().map(|topic| Problem {
        topic,
        detail: "the source's topic matches the mirror's pattern, but is not mirrored".to_owned(),
    }));
    if pairs.is_empty() && problems.is_empty() {
        return Err(Failure::new(
            Failure::REFUSED,
            anyhow!("mirror {} has no matching topic to compare", mirror.name),
        ));
    }
    report(common, &mirror, &compare(pairs).await?, &problems)
}

async fn connect_to_source(common: &Common, args: &Args, mirror: &Mirror) -> Result<Client, Failure> {
    let security = match (&args.from_config, &mirror.config_path) {
        (Some(config), _) => config.security()?,
        // The cluster must not choose which of this machine's credentials are sent, so its path is not a default.
        (None, Some(path)) if args.from.is_none() => {
            let hint = "use --from-config to specify an equivalent file on this machine";
            return Err(Failure::usage(format!(
                "the brokers connect to the source with {path}; {hint}"
            )));
        }
        (None, _) => Security::default(),
    };
    let bootstrap = args.from.as_ref().unwrap_or(&mirror.bootstrap_servers);
    let source = open(
        ClientConfig {
            bootstrap: bootstrap.clone(),
            ..client_config(common)
        },
        security,
    )
    .await?;
    let (found, expected) = (
        source.cluster().cluster_id.clone().unwrap_or_default(),
        &mirror.source_cluster_id,
    );
    if found != *expected {
        return Err(Failure::usage(format!(
            "{bootstrap} belongs to cluster {found}, but the mirror's source is {expected}"
        )));
    }
    Ok(source)
}

fn problem(topic: &MirrorTopic, source_partitions: Option<usize>) -> Option<String> {
    let Some(expected) = source_partitions else {
        return Some("the source has no such topic, or hides it from this user".to_owned());
    };
    let found = topic.partitions.len();
    match topic.state {
        MirrorState::Failed => Some(format!(
            "copying has failed: {}",
            topic.message.as_deref().unwrap_or_default()
        )),
        // Partitions may be added after promotion.
        MirrorState::Promoted if found > expected => None,
        _ => (found != expected).then(|| {
            format!(
                "the source has {}, but the mirror has {found}",
                counted(expected, "partition")
            )
        }),
    }
}

async fn cleanup(source: &Client, topic: &str) -> anyhow::Result<Cleanup> {
    let settings = source
        .admin()
        .describe_configs(&ConfigResource::Topic(topic.to_owned()))
        .await;
    let settings = settings.context("reading the source's settings")?;
    Ok(Cleanup::from_settings(|name| {
        settings.iter().find(|setting| setting.name == name)?.value.as_deref()
    }))
}

async fn compare(pairs: Vec<Pair>) -> anyhow::Result<Vec<Compared>> {
    let total = counted(pairs.len(), "partition");
    let tasks = stream::iter(pairs).map(|pair| async move {
        let key = pair.partition.clone();
        let tally = tokio::spawn(pair.compare())
            .await?
            .with_context(|| format!("comparing {key}"))?;
        anyhow::Ok(Compared {
            topic: key.topic.to_string(),
            partition: key.partition.0,
            tally,
        })
    });
    let mut running = tasks.buffer_unordered(CONCURRENT_PARTITIONS);
    let mut progress = interval_at(Instant::now() + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
    let mut compared = Vec::new();
    loop {
        tokio::select! {
            next = running.next() => match next {
                Some(result) => compared.push(result?),
                None => break,
            },
            _ = progress.tick() => output::note(format_args!("compared {} of {total}", compared.len())),
        }
    }
    compared.sort_by_cached_key(|one| (one.topic.clone(), one.partition));
    Ok(compared)
}

fn report(common: &Common, mirror: &Mirror, partitions: &[Compared], problems: &[Problem]) -> Result<(), Failure> {
    let [records, differences, behind, ..] = totals(partitions);
    let differences = differences + problems.len() as u64;
    let equal = problems.is_empty() && partitions.iter().all(|one| one.tally.is_equal());
    let value = json!({
        "mirror": mirror.name,
        "equal": equal,
        "records": records,
        "differences": differences,
        "behind": behind,
        "problems": problems,
        "partitions": partitions,
        "not_copied": items(&mirror.not_copied),
        "warnings": items(&mirror.warnings),
    });
    output::print(common.output, &value, |_| {
        paragraphs([
            to_text(partitions, problems),
            omissions(&mirror.not_copied, &mirror.warnings),
        ])
    })?;
    if !equal {
        let (differences, behind) = (counted(differences, "difference"), counted(behind, "offset"));
        return Err(Failure::check(format!(
            "the mirror does not match its source: {differences}, {behind} not copied"
        )));
    }
    output::note(format_args!(
        "no difference in {} across {}",
        counted(records, "record"),
        counted(partitions.len(), "partition")
    ));
    Ok(())
}

/// The sums, in the order of the table's columns.
fn totals(partitions: &[Compared]) -> [u64; 5] {
    let sum = |field: fn(&Tally) -> u64| {
        partitions
            .iter()
            .map(|one| field(&one.tally))
            .fold(0, u64::saturating_add)
    };
    [
        sum(|tally| tally.records),
        sum(|tally| tally.differences),
        sum(|tally| tally.behind),
        sum(|tally| tally.compacted),
        sum(|tally| tally.expired),
    ]
}

fn to_text(partitions: &[Compared], problems: &[Problem]) -> String {
    let mut table = Table::new(&["TOPIC", "EQUAL", "DIFFERENT", "BEHIND", "COMPACTED", "EXPIRED"]);
    for topic in partitions.chunk_by(|one, next| one.topic == next.topic) {
        let mut cells = vec![topic[0].topic.clone()];
        cells.extend(totals(topic).map(|total| total.to_string()));
        table.row(cells);
    }
    let mut lines: Vec<_> = problems
        .iter()
        .map(|Problem { topic, detail }| format!("  {topic}: {detail}"))
        .collect();
    for Compared {
        topic,
        partition,
        tally,
    } in partitions
    {
        for example in &tally.examples {
            lines.push(format!(
                "  {topic}-{partition} at offset {}: {}",
                example.offset, example.detail
            ));
        }
    }
    paragraphs([table.to_string(), titled("First differences:", lines)])
}
