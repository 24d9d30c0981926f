//! The lag of the groups that this broker coordinates. A scrape costs one request to each leader of a partition with
//! committed offsets, however many groups there are. Nothing runs between scrapes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use klamm_broker::api::topic_partition;
use klamm_broker::coordinator::Coordinators;
use klamm_coordinator::{Call, Reply, share};
use klamm_metadata::Image;
use klamm_types::{NodeId, TopicId, TopicPartition};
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
    /// The number of offsets above `offset` that a share group has finished.
    pub finished: i64,
}

impl Committed {
    /// `None` if the partition no longer exists or the offset is a placeholder.
    fn key(&self, image: &Image) -> Option<TopicPartition> {
        let key = topic_partition(image.topic_by_name(&self.topic)?.id, self.partition);
        (self.offset >= 0 && image.partition(key.topic, key.partition).is_some()).then_some(key)
    }
}

/// The lag by group and topic. `None` if a high watermark is unknown, because a partial sum would look like progress.
type Lags<'a> = BTreeMap<(&'a str, &'a str), Option<i64>>;

impl Node {
    pub(super) async fn group_lags<'a>(&self, offsets: &'a [Committed]) -> Lags<'a> {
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
        let ends = join_all(requests).await.into_iter().flatten().collect();
        sum(&image, offsets, &ends)
    }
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
            topic: image.topic(key.topic)?.name.to_string(),
            partition: key.partition.0,
            offset: progress?.start.0,
            finished: progress?.finished,
        })
    });
    started.collect()
}

fn sum<'a>(image: &Image, offsets: &'a [Committed], ends: &BTreeMap<TopicPartition, i64>) -> Lags<'a> {
    let mut lags = Lags::new();
    for committed in offsets {
        let Some(key) = committed.key(image) else { continue };
        let lag = ends.get(&key).map(|end| {
            end.saturating_sub(committed.offset)
                .saturating_sub(committed.finished)
                .max(0)
        });
        let total = lags.entry((&committed.group, &committed.topic)).or_insert(Some(0));
        *total = total.zip(lag).map(|(total, lag)| total.saturating_add(lag));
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
            finished: 2,
        });
        let ends = [(offsets[0].key(&image).unwrap(), 45)].into();
        let expected = [
            (("a", "orders"), Some(3)),
            (("a", "silent"), None),
            (("b", "orders"), Some(0)),
        ];
        assert_eq!(sum(&image, &offsets, &ends), expected.into());
    }
}
