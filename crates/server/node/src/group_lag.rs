//! The lag of the groups that this broker coordinates. A scrape costs one request to each leader of a partition with
//! committed offsets, however many groups there are. Nothing runs between scrapes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_broker::api::topic_partition;
use klamm_broker::coordinator::Coordinators;
use klamm_coordinator::call::{FetchOffsets, Stability};
use klamm_coordinator::{Call, Reply, share};
use klamm_metadata::Image;
use klamm_types::{NodeId, Offset, TopicId, TopicPartition, consumer_lag};
use tokio::time::timeout;

use super::Node;

/// A leader that takes longer is left out, so that it cannot fail the scrape.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// A group's committed offset, or a share group's start offset, in one partition.
pub(super) struct Committed {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    /// Only a share group has this state.
    pub share: Option<share::Progress>,
}

impl Committed {
    /// `None` if the partition no longer exists or the offset is a placeholder.
    pub fn key(&self, image: &Image) -> Option<TopicPartition> {
        let key = topic_partition(image.topic_by_name(&self.topic)?.id, self.partition);
        (self.offset >= 0 && image.partition(key.topic, key.partition).is_some()).then_some(key)
    }
}

/// A group's lag in one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Lag {
    pub records: i64,
    /// A high watermark is unknown, so the sum must not be mistaken for the whole lag.
    pub is_partial: bool,
}

/// The lag by group and topic.
pub(super) type Lags<'a> = BTreeMap<(&'a str, &'a str), Lag>;
/// The offsets from each partition's log start to its high watermark.
type Logs = BTreeMap<TopicPartition, Range<i64>>;

impl Node {
    /// Asks the leaders for their offsets, and moves the start offsets of share groups past deleted records.
    pub(super) async fn follow_logs(&self, offsets: &mut [Committed]) -> Logs {
        let image = self.image();
        let mut topics: BTreeMap<NodeId, BTreeSet<TopicId>> = BTreeMap::new();
        for key in offsets.iter().filter_map(|committed| committed.key(&image)) {
            if let Some(leader) = image.partition(key.topic, key.partition).and_then(|state| state.leader) {
                topics.entry(leader).or_default().insert(key.topic);
            }
        }
        let requests = topics.into_iter().map(|(leader, topics)| async move {
            let answer = timeout(ANSWER_MAX, self.high_watermarks_of(leader, topics)).await;
            answer.ok().flatten().unwrap_or_default()
        });
        let logs: Logs = join_all(requests).await.into_iter().flatten().collect();
        for committed in offsets {
            if let Some(log) = committed.key(&image).and_then(|key| logs.get(&key))
                && let Some(progress) = &mut committed.share
            {
                progress.state.follow_log_start(Offset(log.start));
                committed.offset = progress.state.start.0;
            }
        }
        logs
    }
}

/// A group's committed offsets; none if the group has just been deleted or moved.
pub(super) async fn committed(coordinators: &Coordinators, group: &str) -> Vec<Committed> {
    let call = Call::FetchOffsets(FetchOffsets {
        group: group.to_owned(),
        member: None,
        member_epoch: -1,
        topics: None,
        stability: Stability::Any,
    });
    let Ok(Reply::FetchOffsets(fetched)) = coordinators.call(call).await else {
        return Vec::new();
    };
    let topics = fetched.topics.iter();
    let samples = topics.flat_map(|topic| {
        topic.partitions.iter().map(|partition| Committed {
            group: group.to_owned(),
            topic: topic.name.clone(),
            partition: partition.partition,
            offset: partition.offset,
            share: None,
        })
    });
    samples.collect()
}

/// A share group's start offsets; none if the group has just been deleted or moved.
pub(super) async fn share_starts(coordinators: &Coordinators, image: &Image, group: &str) -> Vec<Committed> {
    let call = Call::share(group, share::Request::DescribeOffsets);
    let Ok(Reply::Share(result)) = coordinators.call(call).await else {
        return Vec::new();
    };
    let Ok(share::Response::Offsets(partitions)) = *result else {
        return Vec::new();
    };
    let started = partitions.into_iter().filter_map(|(key, progress)| {
        Some(Committed {
            group: group.to_owned(),
            topic: image.live_topic(key.topic)?.name.to_string(),
            partition: key.partition.0,
            offset: progress.as_ref()?.state.start.0,
            share: progress,
        })
    });
    started.collect()
}

pub(super) fn sum<'a>(image: &Image, offsets: &'a [Committed], logs: &Logs) -> Lags<'a> {
    let mut lags = Lags::new();
    for committed in offsets {
        let Some(key) = committed.key(image) else { continue };
        let lag = logs.get(&key).map(|log| match &committed.share {
            Some(progress) => progress.lag(Offset(log.end)),
            None => consumer_lag(committed.offset, log.end),
        });
        let total = lags.entry((&committed.group, &committed.topic)).or_default();
        total.records = total.records.saturating_add(lag.unwrap_or(0));
        total.is_partial |= lag.is_none();
    }
    lags
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_image::{TestTopic, image_with};

    #[test]
    fn lag_is_never_negative_and_unknown_without_a_high_watermark() {
        let image = image_with(&["orders", "silent"].map(|name| TestTopic {
            name,
            replicas: &[1],
            isr: &[1],
        }));
        let offsets = [
            ("a", "orders", 40),
            ("b", "orders", 99),
            ("a", "silent", 1),
            ("a", "deleted", 1),
        ];
        let offsets = offsets.map(|(group, topic, offset)| Committed {
            group: group.into(),
            topic: topic.into(),
            partition: 0,
            offset,
            share: None,
        });
        let ends = [(offsets[0].key(&image).unwrap(), 0..45)].into();
        let lag = |records, is_partial| Lag { records, is_partial };
        let expected = [
            (("a", "orders"), lag(5, false)),
            (("a", "silent"), lag(0, true)),
            (("b", "orders"), lag(0, false)),
        ];
        assert_eq!(sum(&image, &offsets, &ends), expected.into());
    }
}
