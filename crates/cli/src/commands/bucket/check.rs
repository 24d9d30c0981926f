//! `klamm bucket check`: compares the objects in a bucket with each partition's newest manifest. It needs no cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_bucket::{Bucket, Buckets, Url};
use klamm_tiering::{
    Footer, FormatError, Manifest, ObjectEntry, Page, PartitionPrefix, ProducerState, Root,
    keys::{self, newest_manifest},
};
use klamm_types::{PartitionId, TopicId, TopicPartition, Uuid, counted};
use serde::Serialize;

use crate::Common;
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::units::size;

const OBJECTS_AT_ONCE: usize = 4;
/// A running cluster may expire objects during a check, which is then repeated with the newer manifest.
const ATTEMPTS: usize = 3;
const PROBLEMS_PER_PARTITION_MAX: usize = 20;
const MISSING_PARTITIONS_MAX: usize = 1000;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
pub struct Args {
    /// The cluster's bucket_url: s3://BUCKET/PREFIX or file:///PATH.
    url: Url,
    /// A properties file on this machine with the endpoint and credentials [default: Amazon S3, and the AWS_* variables].
    #[arg(long, value_name = "FILE")]
    bucket_config: Option<PathBuf>,
    /// Check only this topic.
    #[arg(long)]
    topic: Option<String>,
    /// Download every object and verify its checksums, instead of comparing sizes.
    #[arg(long)]
    deep: bool,
}

/// The result for one partition.
#[derive(Default, Serialize)]
struct Checked {
    generation: String,
    /// The topic's id if its manifest cannot be read.
    topic: String,
    partition: i32,
    log_start: Option<i64>,
    tiered_end: Option<i64>,
    objects: usize,
    bytes: u64,
    problems: Vec<String>,
    #[serde(skip)]
    topic_id: TopicId,
    /// According to the manifest.
    #[serde(skip)]
    partition_count: i32,
}

struct Checker {
    args: Args,
    buckets: Buckets,
    bucket: Bucket,
    progress: parking_lot::Mutex<Progress>,
}

struct Progress {
    objects: usize,
    bytes: u64,
    shown_at: Instant,
}

pub async fn run(common: &Common, args: Args) -> Result<(), Failure> {
    let buckets = Buckets::default();
    let bucket = buckets.open(&args.url, args.bucket_config.as_deref());
    let checker = Checker {
        bucket: bucket.map_err(|error| Failure::usage(error.to_string()))?,
        buckets,
        args,
        progress: parking_lot::Mutex::new(Progress {
            objects: 0,
            bytes: 0,
            shown_at: Instant::now(),
        }),
    };
    let mut results = Vec::new();
    for prefix in checker.partitions().await? {
        results.extend(checker.partition(prefix).await?);
    }
    if let Some(topic) = checker.args.topic.as_ref().filter(|_| results.is_empty()) {
        return Err(Failure::check(format!("the bucket has no tiered topic {topic}")));
    }
    results.extend(missing_partitions(&results));
    results.sort_by(|one, other| (&one.topic, one.partition).cmp(&(&other.topic, other.partition)));
    output::print(common.output, &results, |results| text(results))?;
    match results.iter().filter(|result| !result.problems.is_empty()).count() {
        0 => Ok(()),
        count => Err(Failure::check(format!(
            "objects are missing or damaged in {}",
            counted(count, "partition")
        ))),
    }
}

/// Every leader writes a manifest at once, so each partition that any manifest counts should have one.
fn missing_partitions(results: &[Checked]) -> Vec<Checked> {
    let mut topics: BTreeMap<TopicId, Vec<&Checked>> = BTreeMap::new();
    for result in results {
        topics.entry(result.topic_id).or_default().push(result);
    }
    let mut missing = Vec::new();
    for partitions in topics.values() {
        let Some(known) = partitions.iter().max_by_key(|result| result.partition_count) else {
            continue;
        };
        let found: BTreeSet<i32> = partitions.iter().map(|result| result.partition).collect();
        let numbers = (0..known.partition_count).filter(|number| !found.contains(number));
        missing.extend(numbers.take(MISSING_PARTITIONS_MAX).map(|partition| Checked {
            generation: known.generation.clone(),
            topic: known.topic.clone(),
            partition,
            problems: vec!["the partition has no manifest".to_owned()],
            ..Checked::default()
        }));
    }
    missing
}

fn text(results: &[Checked]) -> String {
    if results.is_empty() {
        return "The bucket has no tiered topics.".to_owned();
    }
    let mut table = Table::new(&["TOPIC", "PARTITION", "START", "END", "OBJECTS", "SIZE", "STATE"]);
    let mut problems = String::new();
    for result in results {
        let offset = |offset: Option<i64>| offset.map_or("-".to_owned(), |offset| offset.to_string());
        table.row(vec![
            result.topic.clone(),
            result.partition.to_string(),
            offset(result.log_start),
            offset(result.tiered_end),
            result.objects.to_string(),
            size(result.bytes),
            if result.problems.is_empty() {
                "complete"
            } else {
                "damaged"
            }
            .to_owned(),
        ]);
        for problem in &result.problems {
            problems += &format!("\n{}-{}: {problem}", result.topic, result.partition);
        }
    }
    format!("{table}{problems}")
}

/// Separates a fault of one object, which is a finding, from an outage, which ends the check.
fn finding<T, B: AsRef<[u8]>>(
    key: &str,
    read: Result<B, klamm_bucket::Error>,
    decode: impl FnOnce(&[u8]) -> Result<T, FormatError>,
) -> anyhow::Result<Result<T, String>> {
    match read {
        Ok(bytes) => Ok(decode(bytes.as_ref()).map_err(|error| format!("cannot use {key}: {error}"))),
        Err(error) if error.cause.is_outage() => Err(error.into()),
        Err(error) => Ok(Err(error.to_string())),
    }
}

impl Checker {
    /// Each partition's folder in the newest generation that has one. Deleted topics are left out.
    async fn partitions(&self) -> anyhow::Result<Vec<PartitionPrefix>> {
        let (mut found, mut deleted) = (BTreeMap::new(), BTreeSet::new());
        for generation in self.generations().await? {
            let folders = self.bucket.list_folders(&generation.to_string()).await?;
            for topic in folders.iter().filter_map(|name| name.parse::<TopicId>().ok()) {
                match self.bucket.get(&keys::deleted_mark(generation, topic), 1024).await {
                    Err(error) if error.is_not_found() => {}
                    Err(error) => return Err(error.into()),
                    Ok(_) => deleted.extend([topic]),
                }
                let folders = self.bucket.list_folders(&keys::topic_prefix(generation, topic)).await?;
                for partition in folders.iter().filter_map(|name| name.parse().ok().map(PartitionId)) {
                    let partition = TopicPartition { topic, partition };
                    found
                        .entry(partition)
                        .or_insert(PartitionPrefix { generation, partition });
                }
            }
        }
        found.retain(|partition, _| !deleted.contains(&partition.topic));
        Ok(found.into_values().collect())
    }

    /// Newest first.
    async fn generations(&self) -> anyhow::Result<Vec<Uuid>> {
        let mut roots = Vec::new();
        for name in self.bucket.list_folders("").await? {
            let Ok(key) = name.parse().map(keys::root) else {
                continue;
            };
            match self.bucket.get(&key, Root::BYTES_MAX).await {
                Err(error) if error.is_not_found() && self.bucket.list_page(&name, None).await?.is_empty() => {}
                bytes => roots.push(Root::decode(&bytes?).with_context(|| format!("reading {key}"))?),
            }
        }
        if roots.is_empty() {
            bail!(
                "no cluster has written to {}; give the brokers' whole bucket_url",
                self.args.url
            );
        }
        roots.sort_by_key(|root| std::cmp::Reverse(root.created_at));
        Ok(roots.iter().map(|root| root.generation).collect())
    }

    /// `None` for an empty folder, or for another topic than the wanted one.
    async fn partition(&self, prefix: PartitionPrefix) -> anyhow::Result<Option<Checked>> {
        let (mut result, mut checked_manifest) = (None, None);
        for _ in 0..ATTEMPTS {
            let listed = self.bucket.list(&prefix.to_string()).await?.into_iter();
            let sizes: BTreeMap<String, u64> = listed.map(|object| (object.key, object.size)).collect();
            let newest = newest_manifest(sizes.keys().map(String::as_str)).map(str::to_owned);
            if sizes.is_empty() {
                return Ok(None);
            } else if result.is_some() && newest == checked_manifest {
                break;
            }
            result = self.compare(prefix, newest.as_deref(), &sizes).await?;
            checked_manifest = newest;
            if result.as_ref().is_none_or(|result| result.problems.is_empty()) {
                break;
            }
        }
        Ok(result)
    }

    async fn compare(
        &self,
        prefix: PartitionPrefix,
        manifest: Option<&str>,
        sizes: &BTreeMap<String, u64>,
    ) -> anyhow::Result<Option<Checked>> {
        let mut result = Checked {
            generation: prefix.generation.to_string(),
            topic: prefix.partition.topic.to_string(),
            partition: prefix.partition.partition.0,
            topic_id: prefix.partition.topic,
            ..Checked::default()
        };
        let manifest = match manifest {
            Some(key) => finding(key, self.bucket.get(key, Manifest::BYTES_MAX).await, Manifest::decode)?,
            None => Err(format!("{prefix} has objects but no manifest")),
        };
        let manifest = match manifest {
            Ok(manifest)
                if self
                    .args
                    .topic
                    .as_ref()
                    .is_some_and(|name| *name != manifest.topic.name) =>
            {
                return Ok(None);
            }
            Ok(manifest) => manifest,
            // Without its manifest, the partition might belong to the wanted topic.
            Err(problem) => {
                return Ok(Some(Checked {
                    problems: vec![problem],
                    ..result
                }));
            }
        };
        let start = manifest.log_start;
        (result.log_start, result.tiered_end) = (Some(start.0), Some(manifest.end.max(start).0));
        for entry in manifest.listing.pages_from(start) {
            let read = self.bucket.get(&entry.key, entry.size).await;
            match finding(&entry.key, read, |bytes| Page::decode(bytes, entry))? {
                Ok(page) => self.objects(page.objects_from(start), sizes, &mut result).await?,
                Err(problem) => result.problems.push(problem),
            }
        }
        self.objects(manifest.listing.objects_from(start), sizes, &mut result)
            .await?;
        if result.problems.len() > PROBLEMS_PER_PARTITION_MAX {
            let further = result.problems.split_off(PROBLEMS_PER_PARTITION_MAX).len();
            result
                .problems
                .push(format!("and {}", counted(further, "further problem")));
        }
        (result.topic, result.partition_count) = (manifest.topic.name, manifest.topic.partition_count);
        Ok(Some(result))
    }

    async fn objects(
        &self,
        objects: &[ObjectEntry],
        sizes: &BTreeMap<String, u64>,
        result: &mut Checked,
    ) -> anyhow::Result<()> {
        let checks: Vec<_> = objects.iter().map(|object| self.object(object, sizes)).collect();
        let findings: Vec<Result<(), String>> = stream::iter(checks).buffered(OBJECTS_AT_ONCE).try_collect().await?;
        for (object, finding) in objects.iter().zip(findings) {
            let offsets = format!("offsets {} to {}", object.base, object.end.0 - 1);
            result
                .problems
                .extend(finding.err().map(|problem| format!("{offsets}: {problem}")));
            result.objects += 1;
            result.bytes += object.bytes;
        }
        Ok(())
    }

    async fn object(&self, entry: &ObjectEntry, sizes: &BTreeMap<String, u64>) -> anyhow::Result<Result<(), String>> {
        let key = &*entry.address.key;
        let bucket = match &entry.address.bucket {
            Some(url) => self.buckets.open(&url.parse()?, self.args.bucket_config.as_deref())?,
            None => self.bucket.clone(),
        };
        let outcome = match sizes.get(key).filter(|_| entry.address.bucket.is_none()) {
            Some(&found) if found != entry.size => Err(format!("{key} has {found} bytes instead of {}", entry.size)),
            _ if self.args.deep => finding(key, bucket.get_range(key, 0..entry.size).await, |bytes| {
                verify(entry, bytes)
            })?,
            Some(_) => Ok(()),
            // The object is inherited, or was stored while the folder was being listed.
            None => {
                let footer = bucket.get_range(key, entry.footer_range()).await;
                finding(key, footer, |bytes| Footer::decode(bytes, entry).map(drop))?
            }
        };
        self.count(entry);
        Ok(outcome)
    }

    fn count(&self, entry: &ObjectEntry) {
        let mut progress = self.progress.lock();
        progress.objects += 1;
        progress.bytes += entry.size;
        if progress.shown_at.elapsed() >= PROGRESS_INTERVAL {
            progress.shown_at = Instant::now();
            let (objects, bytes) = (counted(progress.objects, "object"), size(progress.bytes));
            output::note(format_args!("checked {objects} ({bytes})"));
        }
    }
}

/// `bytes` has the entry's size.
fn verify(entry: &ObjectEntry, bytes: &[u8]) -> Result<(), FormatError> {
    let part = |range: std::ops::Range<u64>| &bytes[range.start as usize..range.end as usize];
    ProducerState::decode(part(entry.producers_range()))?;
    let footer = Footer::decode(part(entry.footer_range()), entry)?;
    footer
        .blocks
        .iter()
        .try_for_each(|block| block.verify(part(block.range())))
}
