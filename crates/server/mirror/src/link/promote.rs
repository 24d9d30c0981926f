//! Looks at both clusters for a promotion. The offsets come from the leaders, never from the copiers' progress reports.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_client::{Cluster, IsolationLevel, TopicPartition};
use klamm_mirroring::promotion::{Observed, last_copied_epoch};
use klamm_mirroring::topics::is_same_topic;
use klamm_types::{ErrorCode, LeaderEpoch, Offset};

use super::cluster::{CONCURRENCY, Offsets, Peer};
use super::error::Error;
use super::task::SyncContext;

/// Observes every partition of these topics, or fails.
pub(super) async fn observe(context: &SyncContext, names: &[String]) -> Result<Vec<Observed>, Error> {
    let SyncContext { source, local, .. } = context;
    // The local ends are read first, so that they can't exceed the ends of an intact source.
    let copied = local
        .ends(&local.metadata(names).await?, IsolationLevel::ReadUncommitted)
        .await;
    let cluster = source.checked_metadata(&context.link, names).await?;
    let image = context.port.image();
    let (mut keys, mut epochs) = (Vec::new(), BTreeMap::new());
    for name in names {
        let differs = || Error::OtherTopic(name.clone());
        let theirs = cluster.topics.get(name.as_str()).ok_or_else(differs)?;
        if let Some(code) = theirs.error {
            return Err(source.refused(format!("the topic {name}"), code));
        }
        let (ours, mirrored) = image
            .topic_by_name(name)
            .zip(image.mirrored_topic_by_name(name))
            .ok_or_else(differs)?;
        if !is_same_topic(mirrored, theirs.id) || ours.partitions.len() != theirs.partitions.len() {
            return Err(differs());
        }
        for partition in &theirs.partitions {
            let key = TopicPartition::new(ours.name.clone(), partition.id.0);
            let stored = mirrored.partition(partition.id).clone();
            let epoch = last_copied_epoch(&stored.source_epochs, copied.get(&key)?);
            epochs.extend(epoch.map(|epoch| (key.clone(), epoch)));
            keys.push((key, stored));
        }
    }
    let (stable, epoch_ends) = tokio::join!(
        source.ends(&cluster, IsolationLevel::ReadCommitted),
        source.epoch_ends(&cluster, &epochs)
    );
    let starts = source.starts(&cluster).await;
    let mut emptied = Vec::new();
    for (key, _) in &keys {
        if starts.get(key)? >= copied.get(key)?.max(Offset(1)) {
            emptied.push(open_transaction(local, key.clone()));
        }
    }
    let hidden: BTreeMap<_, _> = stream::iter(emptied).buffered(CONCURRENCY).try_collect().await?;
    // The high watermarks are read last, which leaves producers the least time to write unnoticed.
    let ends = source.ends(&cluster, IsolationLevel::ReadUncommitted).await;
    let observed = |(key, stored): (TopicPartition, _)| {
        Ok(Observed {
            copied: copied.get(&key)?,
            source_end: ends.get(&key)?,
            source_stable: stable.get(&key)?,
            hidden_transaction: hidden.get(&key).copied().flatten(),
            epoch_end: if epochs.contains_key(&key) {
                epoch_end(&cluster, &epoch_ends, &key)?
            } else {
                None
            },
            topic: key.topic,
            partition: key.partition,
            stored,
        })
    };
    keys.into_iter().map(observed).collect()
}

async fn open_transaction(local: &Peer, key: TopicPartition) -> Result<(TopicPartition, Option<Offset>), Error> {
    let admin = local.client.admin();
    let producers = local.ask(admin.describe_producers(&key.topic, key.partition)).await?;
    Ok((
        key,
        producers.iter().filter_map(|producer| producer.transaction_start).min(),
    ))
}

/// `None` if the source cannot look epochs up. The copier then checks the log's history by other means.
fn epoch_end(cluster: &Cluster, ends: &Offsets, key: &TopicPartition) -> Result<Option<(LeaderEpoch, Offset)>, Error> {
    let partition = cluster
        .topic(&key.topic)
        .and_then(|topic| topic.partition(key.partition));
    let has_epochs = partition.is_some_and(|partition| partition.leader_epoch != LeaderEpoch::NONE);
    let cannot_tell = |code| match code {
        ErrorCode::UnsupportedVersion | ErrorCode::ClusterAuthorizationFailed => true,
        // A broker with epochs gives this answer if its log ends before the epoch.
        ErrorCode::OffsetNotAvailable => !has_epochs,
        _ => false,
    };
    match ends.with_epoch(key) {
        Ok((epoch, end)) => Ok((epoch != LeaderEpoch::NONE).then_some((epoch, end))),
        Err(Error::Refused { code, .. }) if cannot_tell(code) => Ok(None),
        Err(error) => Err(error),
    }
}
