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
use klamm_mirroring::omission::{Kind, Omission, hidden_groups};
use klamm_mirroring::settings::{SourceSetting, differing_defaults, is_tiered, short_tombstone_retention, will_tier};
use klamm_types::{ErrorCode, counted};
use klamm_wire::{MetadataRequest, OffsetForLeaderEpochRequest};

use super::cluster::{CONCURRENCY, Peer};
use super::error::Error;
use super::groups::{self, Names, Pass};
use super::{access, acls, listed, topics};
use crate::source::describe;

/// The first versions of Metadata with reliable leader epochs, and with topic ids.
const LEADER_EPOCHS_FROM: i16 = 9;
const TOPIC_IDS_FROM: i16 = 10;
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

/// A broker handles a connection's requests in order, so each check has its own client. A request that the source never
/// answers then spoils only its own check.
pub(super) async fn preview(image: &Image, link: &Link, local: &Peer) -> Result<MirrorPreview, Error> {
    let source = &Peer::source(link).await?;
    let survey = topics::survey(source, &source.metadata(&[]).await?, image, link).await?;
    let names: Vec<String> = survey.topics.into_iter().map(|(topic, _)| topic.name).collect();
    let cluster = &source.metadata(&names).await?;
    let mut omitted = survey.omitted;
    access::find_hidden_topics(source, link, &mut omitted).await?;
    omitted.extend(NEVER_COPIED.map(|(name, reason)| Kind::Cluster.omit(name, reason)));
    omitted.extend(differing_defaults(image, &survey.settings));
    omitted.extend(old_versions(source, cluster).await);
    let (groups, hides_groups, records, sizes, users) = tokio::join!(
        find_groups(link, local, cluster, &names),
        async {
            let source = Peer::source(link).await?;
            source.in_time(access::hides_groups(&source, cluster)).await?
        },
        unreadable(link, cluster, &names),
        sizes(link, cluster),
        passwords(link),
    );
    let unchecked = |kind: Kind, name, error: Error| kind.warn(name, format!("the check failed: {}", describe(&error)));
    let (groups, uncopied) =
        groups.unwrap_or_else(|error| (Vec::new(), vec![unchecked(Kind::Group, groups::ALL, error)]));
    match hides_groups {
        Ok(hides) => omitted.extend(hides.then(|| hidden_groups(groups.len()))),
        Err(error) => omitted.push(unchecked(Kind::Group, "permissions", error)),
    }
    omitted.extend(uncopied);
    omitted.extend(records.unwrap_or_else(|error| vec![unchecked(Kind::Records, "of all topics", error)]));
    // Users and sizes need Describe on the cluster, which a mirror does not require.
    omitted.extend(users.unwrap_or_default());
    let topics = with_sizes(
        image,
        cluster,
        &sizes.unwrap_or_default(),
        &survey.settings,
        &mut omitted,
    );
    let bytes = topics
        .iter()
        .try_fold(0_u64, |sum, topic| sum.checked_add(topic.bytes?));
    for (topic, settings) in &survey.settings {
        omitted.extend(short_tombstone_retention(topic, settings, bytes, link.rate));
    }
    let mut acls = 0;
    if link.copy_acls {
        let names = names.iter().map(String::as_str).collect();
        acls = acls::preview(source, cluster, image, &names, &groups, &mut omitted).await?;
    } else {
        omitted.push(Kind::Cluster.omit("ACLs", "ACLs are copied only on request (--acls)"));
    }
    let (not_copied, warnings) = listed(omitted);
    Ok(MirrorPreview {
        topics,
        groups,
        acls,
        not_copied,
        warnings,
        ..MirrorPreview::default()
    })
}

/// The groups whose offsets would be copied, and the omissions of the others.
async fn find_groups(
    link: &Link,
    local: &Peer,
    cluster: &Cluster,
    topics: &[String],
) -> Result<(Vec<String>, Vec<Omission>), Error> {
    let (source, topics) = (&Peer::source(link).await?, &topics.iter().cloned().collect());
    let (mut names, mut ours, mut found, mut omitted) = (Names::default(), Names::default(), Vec::new(), Vec::new());
    if let Err(error) = groups::list(source, cluster, &mut names).await {
        omitted.push(groups::uncopied(groups::ALL, error)?);
    }
    groups::list(local, &local.metadata(&[]).await?, &mut ours).await?;
    let share = &names.share;
    let all: Vec<String> = names.consumer.union(share).cloned().collect();
    let reads = stream::iter(all).map(|name| async move {
        let count = if share.contains(&name) {
            groups::read_share(source, &name, topics).await.map(|found| found.len())
        } else {
            groups::read(source, &name, topics, Pass::Periodic)
                .await
                .map(|found| found.len())
        };
        (count, name)
    });
    let mut reads = reads.buffered(CONCURRENCY);
    while let Some((count, name)) = reads.next().await {
        match count {
            Err(error) => omitted.push(groups::uncopied(&name, error)?),
            Ok(0) => {}
            Ok(_) if share.contains(&name) => omitted.push(Kind::Group.missing(name, groups::SHARE_GROUP)),
            Ok(_) => {
                if ours.consumer.contains(&name) || ours.share.contains(&name) {
                    let reason = "the group exists here, and gets no offsets if it has had members here";
                    omitted.push(Kind::Group.warn(&name, reason));
                }
                found.push(name);
            }
        }
    }
    Ok((found, omitted))
}

async fn passwords(link: &Link) -> Result<Vec<Omission>, Error> {
    let source = Peer::source(link).await?;
    let users = source.ask(source.client.admin().describe_users()).await?.into_iter();
    Ok(users
        .map(|user| Kind::Password.omit(user.name, "set this user's password here"))
        .collect())
}

/// The checks that the source's API versions weaken.
async fn old_versions(source: &Peer, cluster: &Cluster) -> Vec<Omission> {
    let connection = async { source.client.shared_raw(cluster.brokers.values().next()?).await.ok() };
    let Ok(Some(connection)) = source.in_time(connection).await else {
        return Vec::new();
    };
    let metadata = connection.version::<MetadataRequest<'_>>(i16::MAX).unwrap_or(0);
    let has_epoch_lookups = connection.version::<OffsetForLeaderEpochRequest<'_>>(i16::MAX).is_ok();
    let lacks = [
        (metadata < TOPIC_IDS_FROM).then_some(("topic ids", "a recreated topic")),
        (metadata < LEADER_EPOCHS_FROM || !has_epoch_lookups).then_some(("leader epochs", "an unclean election")),
    ];
    let warning = |(name, event)| {
        let reason =
            format!("the source's API versions lack them, so {event} may go unnoticed; verify before promoting");
        Kind::Cluster.warn(name, reason)
    };
    lacks.into_iter().flatten().map(warning).collect()
}

/// A partition counts with its largest replica.
async fn sizes(link: &Link, cluster: &Cluster) -> Result<BTreeMap<TopicPartition, u64>, Error> {
    let source = Peer::source(link).await?;
    let admin = source.client.admin();
    let brokers = cluster.brokers.keys();
    let described = join_all(brokers.map(|&broker| source.ask(admin.describe_log_dirs(broker)))).await;
    let mut sizes = BTreeMap::new();
    let directories = described.iter().flatten().flatten();
    for replica in directories.flat_map(|directory| &directory.replicas) {
        let key = TopicPartition::new(replica.topic.as_str(), replica.partition.0);
        let size = sizes.entry(key).or_default();
        *size = replica.size_bytes.max(*size);
    }
    Ok(sizes)
}

fn with_sizes(
    image: &Image,
    cluster: &Cluster,
    sizes: &BTreeMap<TopicPartition, u64>,
    settings: &BTreeMap<String, Vec<SourceSetting>>,
    omitted: &mut Vec<Omission>,
) -> Vec<PreviewTopic> {
    let mut topics = Vec::new();
    for (name, topic) in &cluster.topics {
        let mut bytes = topic.partitions.iter().try_fold(0_u64, |sum, partition| {
            sum.checked_add(*sizes.get(&TopicPartition::new(name.clone(), partition.id.0))?)
        });
        if let Some(settings) = settings.get(&**name).filter(|settings| is_tiered(settings)) {
            let reason = if will_tier(settings, image) {
                "the size is unknown because the source uses tiered storage; the copy will be tiered too"
            } else {
                "the size is unknown because the source uses tiered storage; all records will be on local disks"
            };
            omitted.push(Kind::Topic.warn(&**name, reason));
            bytes = None;
        }
        topics.push(PreviewTopic {
            name: name.to_string(),
            partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            bytes,
            ..PreviewTopic::default()
        });
    }
    topics
}

/// Checks the Read permission, and reads each partition's oldest batch, which reveals old formats.
async fn unreadable(link: &Link, cluster: &Cluster, topics: &[String]) -> Result<Vec<Omission>, Error> {
    let source = &Peer::source(link).await?;
    let denied = BTreeSet::from_iter(access::rights(source, cluster, topics).await?.unreadable_topics);
    let starts = &source.starts(cluster).await;
    let mut keys = Vec::new();
    for (name, topic) in cluster.topics.iter().filter(|(name, _)| !denied.contains(&***name)) {
        let partitions = topic.partitions.iter();
        keys.extend(partitions.map(|partition| TopicPartition::new(name.clone(), partition.id.0)));
    }
    let count = keys.len();
    let samples = stream::iter(keys).map(|key| async move {
        let read = async { source.batches(cluster, &key, starts.get(&key)?, 1).await }.await;
        match read.err()? {
            // Retention has just moved the log start.
            Error::Refused {
                code: ErrorCode::OffsetOutOfRange,
                ..
            } => None,
            error if error.is_lasting() => Some(Kind::Records.missing(key.to_string(), describe(&error))),
            error => Some(Kind::Records.warn(key.to_string(), describe(&error))),
        }
    });
    let samples = samples
        .buffer_unordered(CONCURRENCY)
        .take_until(tokio::time::sleep(SAMPLING_MAX));
    let samples: Vec<_> = samples.collect().await;
    let skipped = count - samples.len();
    let reason = "there was no time to check their record format";
    let rest = (skipped > 0).then(|| Kind::Records.warn(counted(skipped, "partition"), reason));
    let denied = denied
        .into_iter()
        .map(|name| Kind::Topic.missing(name, "the source's user needs Read on the topic"));
    Ok(samples.into_iter().flatten().chain(rest).chain(denied).collect())
}
