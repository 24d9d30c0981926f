//! Lists what a new link would copy and what it would leave out. A dry run makes the same selections as the link's task,
//! and changes nothing on either cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use klamm_broker::backend::{MirrorPreview, PreviewTopic};
use klamm_client::{Cluster, TopicPartition};
use klamm_metadata::Image;
use klamm_metadata::mirror::Link;
use klamm_mirroring::omission::{Kind, Omission};
use klamm_types::{ErrorCode, Offset, counted};
use klamm_wire::FetchRequest;
use klamm_wire::fetch_request::{FetchPartition, FetchTopic};

use super::cluster::{CONCURRENCY, Peer};
use super::error::{Error, code_of};
use super::groups::{self, Pass};
use super::{acls, not_copied, topics};
use crate::source::describe;

/// The time for reading the first batch of each partition.
const SAMPLING_MAX: Duration = Duration::from_secs(5);

const NEVER_COPIED: [(&str, &str); 4] = [
    (
        "passwords",
        "passwords and delegation tokens can't be read; create the users here",
    ),
    ("quotas", "set client quotas here"),
    (
        "settings",
        "this cluster's replication factor, min.insync.replicas, broker settings and group settings apply",
    ),
    (
        "client state",
        "restart clients at the cut-over; producer ids, group members and share groups stay behind",
    ),
];

pub(super) async fn preview(image: &Image, link: &Link) -> Result<MirrorPreview, Error> {
    let source = &Peer::source(link).await?;
    let survey = topics::survey(source, &source.metadata(&[]).await?, image, link).await?;
    let names: Vec<String> = survey.topics.into_iter().map(|(topic, _)| topic.name).collect();
    let cluster = &source.metadata(&names).await?;
    let mut omitted = survey.omitted;
    omitted.extend(NEVER_COPIED.map(|(name, reason)| Kind::Cluster.omit(name, reason)));
    let mut preview = MirrorPreview::default();
    if link.copy_acls {
        let topics = names.iter().map(String::as_str).collect();
        preview.acls = acls::missing(source, cluster, image, &topics, &mut omitted)
            .await?
            .len() as u64;
    } else {
        omitted.push(Kind::Cluster.omit("ACLs", "ACLs are copied only on request (--acls)"));
    }
    preview.groups = find_groups(source, cluster, &names.into_iter().collect(), &mut omitted).await?;
    // Listing users needs DESCRIBE on the cluster, which a mirror does not require.
    for user in source
        .ask(source.client.admin().describe_users())
        .await
        .unwrap_or_default()
    {
        omitted.push(Kind::Password.omit(user.name, "set this user's password here"));
    }
    omitted.extend(unreadable(source, cluster).await);
    preview.topics = with_sizes(source, cluster).await;
    preview.not_copied = not_copied(omitted);
    Ok(preview)
}

async fn find_groups(
    source: &Peer,
    cluster: &Cluster,
    topics: &BTreeSet<String>,
    omitted: &mut Vec<Omission>,
) -> Result<Vec<String>, Error> {
    let mut names = groups::Names::default();
    groups::list(source, cluster, &mut names).await?;
    omitted.extend(
        names
            .share
            .iter()
            .map(|name| Kind::Group.omit(name, groups::SHARE_GROUP)),
    );
    let reads = stream::iter(names.consumer)
        .map(|name| async move { (groups::read(source, &name, topics, Pass::Periodic).await, name) });
    let mut reads = reads.buffered(CONCURRENCY);
    let mut found = Vec::new();
    while let Some((offsets, name)) = reads.next().await {
        match offsets? {
            None => omitted.push(Kind::Group.omit(name, groups::UNAUTHORIZED)),
            Some(offsets) if offsets.is_empty() => {}
            Some(_) => found.push(name),
        }
    }
    Ok(found)
}

/// A partition counts with its largest replica.
async fn with_sizes(source: &Peer, cluster: &Cluster) -> Vec<PreviewTopic> {
    let admin = source.client.admin();
    let described = join_all(
        cluster
            .brokers
            .keys()
            .map(|&broker| source.ask(admin.describe_log_dirs(broker))),
    )
    .await;
    let mut sizes = BTreeMap::new();
    for replica in described
        .iter()
        .flatten()
        .flatten()
        .flat_map(|directory| &directory.replicas)
    {
        let size = sizes.entry((replica.topic.as_str(), replica.partition)).or_default();
        *size = replica.size_bytes.max(*size);
    }
    let topics = cluster.topics.values().map(|topic| PreviewTopic {
        name: topic.name.to_string(),
        partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        bytes: topic.partitions.iter().try_fold(0_u64, |sum, partition| {
            sum.checked_add(*sizes.get(&(&*topic.name, partition.id))?)
        }),
    });
    topics.collect()
}

/// Reads each partition's oldest batch, which reveals old formats and a missing READ permission.
async fn unreadable(source: &Peer, cluster: &Cluster) -> Vec<Omission> {
    let starts = &source.starts(cluster).await;
    let mut keys = Vec::new();
    for (name, topic) in &cluster.topics {
        keys.extend(
            topic
                .partitions
                .iter()
                .map(|partition| TopicPartition::new(name.clone(), partition.id.0)),
        );
    }
    let count = keys.len();
    let samples = stream::iter(keys).map(|key| async move {
        let read = async { read_batch(source, cluster, &key, starts.get(&key)?).await }.await;
        read.err()
            .map(|error| Kind::Records.omit(key.to_string(), describe(&error)))
    });
    let samples = samples
        .buffer_unordered(CONCURRENCY)
        .take_until(tokio::time::sleep(SAMPLING_MAX));
    let samples: Vec<_> = samples.collect().await;
    let skipped = count - samples.len();
    let rest = (skipped > 0).then(|| {
        Kind::Records.omit(
            counted(skipped, "partition"),
            "there was no time to check their record format",
        )
    });
    samples.into_iter().flatten().chain(rest).collect()
}

async fn read_batch(source: &Peer, cluster: &Cluster, key: &TopicPartition, offset: Offset) -> Result<(), Error> {
    // A broker returns the first batch even if it exceeds the size limits.
    let request = FetchRequest {
        max_bytes: 1,
        topics: vec![FetchTopic {
            topic: &key.topic,
            partitions: vec![FetchPartition {
                partition: key.partition.0,
                fetch_offset: offset.0,
                partition_max_bytes: 1,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let refused = |code| source.refused("a fetch", code);
    let leader = cluster
        .leader(&key.topic, key.partition)
        .ok_or_else(|| refused(ErrorCode::LeaderNotAvailable))?;
    let reply = source.call(leader, &request).await?;
    let response = reply.read::<FetchRequest<'_>>().map_err(|error| source.failed(error))?;
    for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
        if data.error_code != 0 {
            return Err(refused(code_of(data.error_code)));
        }
        klamm_record::split_fetched(data.records.unwrap_or_default())?;
    }
    Ok(())
}
