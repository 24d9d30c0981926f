//! `klamm bucket check`: compares the objects in a bucket with each partition's newest manifest, and with the newest
//! restore point. It needs no cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::bail;
use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_broker::tier::{BucketObjects, open_origin};
use klamm_bucket::{Bucket, Buckets, Url};
use klamm_restore_points::restore::lineage::Lineage;
use klamm_restore_points::survey::clusters::roots;
use klamm_restore_points::survey::{Depth, check_object};
use klamm_tiering::keys::{self, newest_manifest};
use klamm_tiering::survey::{self, found};
use klamm_tiering::{ObjectEntry, Page, PartitionPrefix, Root};
use klamm_types::{PartitionId, TopicId, TopicPartition, counted};
use serde::Serialize;
use tokio::sync::Semaphore;

use crate::Common;
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::units::size;

const OBJECTS_AT_ONCE: usize = 4;
/// A running cluster may expire objects during a check, which is then repeated with the newer manifest.
pub(super) const ATTEMPTS: usize = 3;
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
pub(super) struct Checked {
    pub generation: String,
    /// The number of the restore point, if the result is about the backup and not about the tier.
    pub point: Option<u64>,
    /// The topic's id if its manifest cannot be read.
    pub topic: String,
    pub partition: i32,
    pub log_start: Option<i64>,
    pub tiered_end: Option<i64>,
    pub objects: usize,
    pub bytes: u64,
    pub problems: Vec<String>,
    #[serde(skip)]
    pub topic_id: TopicId,
    /// According to the manifest.
    #[serde(skip)]
    pub partition_count: i32,
}

pub(super) struct Checker {
    args: Args,
    pub store: BucketObjects,
    bucket: Bucket,
    downloads: Semaphore,
    progress: parking_lot::Mutex<Progress>,
}

struct Progress {
    /// A tier and a backup share objects, which are checked only once.
    intact: BTreeSet<Arc<str>>,
    objects: usize,
    bytes: u64,
    shown_at: Instant,
}

pub async fn run(common: &Common, args: Args) -> Result<(), Failure> {
    let buckets = Buckets::default();
    let bucket = buckets.open(&args.url, args.bucket_config.as_deref());
    let bucket = bucket.map_err(|error| Failure::usage(error.to_string()))?;
    let config = args.bucket_config.clone().unwrap_or_default();
    let checker = Checker {
        store: BucketObjects::new(bucket.clone(), move |address| {
            open_origin(&buckets, address.bucket.as_deref().unwrap_or_default(), &config)
        }),
        bucket,
        downloads: Semaphore::new(OBJECTS_AT_ONCE),
        args,
        progress: parking_lot::Mutex::new(Progress {
            intact: BTreeSet::new(),
            objects: 0,
            bytes: 0,
            shown_at: Instant::now(),
        }),
    };
    let mut results = Vec::new();
    let roots = checker.roots().await?;
    let lineages = Lineage::all(&roots);
    let before = checker.writers(&lineages).await?;
    for prefix in checker.partitions(&roots).await? {
        results.extend(checker.partition(prefix).await?);
    }
    results.extend(missing_partitions(&results));
    let writers = checker.writers(&lineages).await?;
    checker.compare_ends(&before, &writers, &mut results).await?;
    for lineage in &lineages {
        results.extend(checker.backup(lineage).await?);
    }
    if let Some(topic) = checker.args.topic.as_ref().filter(|_| results.is_empty()) {
        return Err(Failure::check(format!(
            "the bucket has no tiered topic {topic}, and no backup of it"
        )));
    }
    for Checked { problems, .. } in results
        .iter_mut()
        .filter(|result| result.problems.len() > PROBLEMS_PER_PARTITION_MAX)
    {
        let further = problems.split_off(PROBLEMS_PER_PARTITION_MAX).len();
        problems.push(format!("and {}", counted(further, "further problem")));
    }
    results.sort_by_cached_key(|one| (one.point, one.topic.clone(), one.partition));
    output::print(common.output, &results, |results| text(results))?;
    if let Some(generation) = writers.conflicts.first() {
        return Err(Failure::check(format!(
            "generation {generation} has a second writer, so these results may describe an abandoned history; stop all copies \
             of the cluster but one, and run `klamm bucket reclaim` if `klamm doctor` asks for it there"
        )));
    }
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
            topic_id: known.topic_id,
            partition,
            problems: vec!["the partition has no manifest".to_owned()],
            ..Checked::default()
        }));
    }
    missing
}

fn text(results: &[Checked]) -> String {
    let (tiers, backups) = results.split_at(results.partition_point(|result| result.point.is_none()));
    let mut points = BTreeMap::<_, Vec<&Checked>>::new();
    for result in backups {
        points
            .entry((&result.generation, result.point.unwrap_or(0)))
            .or_default()
            .push(result);
    }
    let mut text = tiers_text(tiers).trim_end().to_owned();
    if points.is_empty() {
        text += "\nThe bucket has no complete restore point with records.";
    }
    for ((generation, number), results) in points {
        let objects = counted(results.iter().map(|result| result.objects).sum::<usize>(), "object");
        let bytes = size(results.iter().map(|result| result.bytes).sum());
        let problems: String = results.iter().map(|result| problem_lines(result)).collect();
        let state = if problems.is_empty() { "complete" } else { "damaged" };
        text +=
            &format!("\nRestore point {number} of generation {generation} is {state}: {objects}, {bytes}.{problems}");
    }
    text
}

fn problem_lines(result: &Checked) -> String {
    let line = |problem| format!("\n{}-{}: {problem}", result.topic, result.partition);
    result.problems.iter().map(line).collect()
}

fn tiers_text(results: &[Checked]) -> String {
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
        problems += &problem_lines(result);
    }
    format!("{table}{problems}")
}

impl Checker {
    pub fn wants(&self, topic: &str) -> bool {
        self.args.topic.as_ref().is_none_or(|name| name == topic)
    }

    /// Each partition's folder in the newest generation that has one. Deleted topics are left out.
    async fn partitions(&self, roots: &[Root]) -> anyhow::Result<Vec<PartitionPrefix>> {
        let (mut found, mut deleted) = (BTreeMap::new(), BTreeSet::new());
        for &Root { generation, .. } in roots {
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
    async fn roots(&self) -> anyhow::Result<Vec<Root>> {
        let mut roots = roots(&self.store).await?;
        if roots.is_empty() {
            bail!(
                "no cluster has written to {}; give the brokers' whole bucket_url",
                self.args.url
            );
        }
        // The clocks only decide between generations that do not descend from each other.
        let lineages = Lineage::all(&roots);
        let depth = |root: &Root| {
            lineages
                .iter()
                .find_map(|one| one.generations().iter().rev().position(|&id| id == root.generation))
        };
        let oldest_branch = |root: &Root| {
            let branches = lineages.iter().filter(|one| one.contains(root.generation));
            branches.map(|one| one.newest().created_at).min()
        };
        roots.sort_by_cached_key(|root| std::cmp::Reverse((oldest_branch(root), depth(root))));
        Ok(roots)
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
            Some(key) => found(survey::manifest(&self.store, key).await)?,
            None => Err(format!("{prefix} has objects but no manifest")),
        };
        let manifest = match manifest {
            Ok(manifest) if !self.wants(&manifest.topic.name) => return Ok(None),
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
            match found(survey::load(&self.store, &entry.key, entry.size, |bytes| Page::decode(bytes, entry)).await)? {
                Ok(page) => self.objects(page.objects_from(start), sizes, &mut result).await?,
                Err(problem) => result.problems.push(problem),
            }
        }
        self.objects(manifest.listing.objects_from(start), sizes, &mut result)
            .await?;
        (result.topic, result.partition_count) = (manifest.topic.name, manifest.topic.partition_count);
        Ok(Some(result))
    }

    pub async fn objects(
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
        if self.progress.lock().intact.contains(key) {
            return Ok(Ok(()));
        }
        let outcome = match sizes.get(key).filter(|_| entry.address.bucket.is_none()) {
            Some(&found) if found != entry.size => Err(format!("{key} has {found} bytes instead of {}", entry.size)),
            _ if self.args.deep => {
                let _turn = self.downloads.acquire().await;
                found(check_object(&self.store, entry, Depth::Checksums).await)?
            }
            Some(_) => Ok(()),
            // The object is inherited, belongs to a backup, or was stored while the folder was being listed.
            None => found(check_object(&self.store, entry, Depth::Footer).await)?,
        };
        if outcome.is_ok() {
            self.progress.lock().intact.insert(Arc::clone(&entry.address.key));
        }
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
