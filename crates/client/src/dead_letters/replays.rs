//! Remembers which dead letters were sent again, so that nobody repeats it by accident. The cluster keeps the list as
//! committed offsets of a group without members, which needs no topic or file of its own.

use std::collections::BTreeMap;
use std::fmt;

use klamm_types::{Offset, PartitionId};

use crate::admin::AdminError;
use crate::client::Client;
use crate::consumer::{CommittedOffset, TopicPartition};

/// Room for ranges in an offset's metadata. Kafka's limit is 4096 bytes.
const TEXT_BYTES_MAX: usize = 4000;

/// Which dead letters of a topic have been sent again.
///
/// The group `klamm-replays-TOPIC` keeps the list, so its lag is about the number of dead letters that nobody has dealt
/// with. Like all offsets, the list expires: a week after the last replay, unless `offsets.retention.minutes` is
/// changed.
///
/// ```no_run
/// use klamm_client::{Client, Offset, PartitionId, Replays};
///
/// # async fn example(client: Client) -> Result<(), klamm_client::admin::AdminError> {
/// let mut replays = Replays::load(&client, "orders-dlt").await?;
/// let (partition, offset) = (PartitionId(0), Offset(42));
/// if !replays.contains(partition, offset) {
///     // ... send it again, and then:
///     replays.add(partition, offset, offset);
///     replays.store().await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Replays {
    client: Client,
    topic: String,
    partitions: BTreeMap<PartitionId, Ranges>,
}

impl fmt::Debug for Replays {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replays").finish_non_exhaustive()
    }
}

impl Replays {
    /// Reads the list from the cluster.
    ///
    /// # Errors
    /// The cluster can't be reached, or does not permit this user to read the group.
    pub async fn load(client: &Client, topic: &str) -> Result<Replays, AdminError> {
        let stored = client.admin().list_group_offsets(&group_id(topic)).await?;
        let of_topic = stored.into_iter().filter(|(key, _)| &*key.topic == topic);
        Ok(Replays {
            client: client.clone(),
            topic: topic.to_owned(),
            partitions: of_topic
                .map(|(key, committed)| (key.partition, Ranges::from_committed(&committed)))
                .collect(),
        })
    }

    /// Whether nothing is in the list: nobody has sent dead letters of this topic again, or the list has expired.
    pub fn is_empty(&self) -> bool {
        self.partitions.values().all(|ranges| ranges.0.is_empty())
    }

    pub fn contains(&self, partition: PartitionId, offset: Offset) -> bool {
        let ranges = self.partitions.get(&partition);
        ranges.is_some_and(|ranges| ranges.contains(offset.0))
    }

    /// Adds all offsets from `first` to `last`. If there is nothing between the previous dead letter and this one,
    /// begin behind the previous one: few long ranges can be stored, but only some hundred short ones.
    pub fn add(&mut self, partition: PartitionId, first: Offset, last: Offset) {
        self.partitions.entry(partition).or_default().add(first.0, last.0);
    }

    /// Stores the list, together with what others have stored since it was loaded. False if it has too many gaps to be
    /// stored as a whole: the newest dead letters are missing then.
    ///
    /// # Errors
    /// The cluster can't be reached, or does not permit this user to commit for the group.
    pub async fn store(&self) -> Result<bool, AdminError> {
        let mut all = Replays::load(&self.client, &self.topic).await?;
        for (partition, ranges) in &self.partitions {
            for (first, last) in &ranges.0 {
                all.add(*partition, Offset(*first), Offset(*last));
            }
        }
        let (mut offsets, mut whole) = (BTreeMap::new(), true);
        for (partition, ranges) in &all.partitions {
            let (committed, fits) = ranges.to_committed();
            whole &= fits;
            offsets.insert(TopicPartition::new(self.topic.as_str(), partition.0), committed);
        }
        let group = group_id(&self.topic);
        let refused = self.client.admin().alter_group_offsets(&group, &offsets).await?;
        match refused.into_iter().next() {
            None => Ok(whole),
            Some((partition, code)) => Err(AdminError::Refused {
                what: format!("recording the replay progress of {partition}"),
                code,
                message: code.sentence().to_owned(),
            }),
        }
    }
}

fn group_id(topic: &str) -> String {
    format!("klamm-replays-{topic}")
}

/// Offsets as ranges: the first of each, and its last. They neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Ranges(BTreeMap<i64, i64>);

impl Ranges {
    fn contains(&self, offset: i64) -> bool {
        let before = self.0.range(..=offset).next_back();
        before.is_some_and(|(_, last)| offset <= *last)
    }

    fn add(&mut self, first: i64, last: i64) {
        let (mut first, mut last) = (first, last.max(first));
        // All that begin before the end of the new one, or right behind it.
        while let Some((&begin, &end)) = self.0.range(..=last.saturating_add(1)).next_back() {
            if end.saturating_add(1) < first {
                break;
            }
            (first, last) = (first.min(begin), last.max(end));
            self.0.remove(&begin);
        }
        self.0.insert(first, last);
    }

    /// The committed offset is the first dead letter that is not in the list; its metadata name the ranges behind it,
    /// as `12-15,20`. Also tells whether all of them fitted.
    fn to_committed(&self) -> (CommittedOffset, bool) {
        let next = self.0.get(&0).map_or(0, |last| last.saturating_add(1));
        let mut metadata = String::new();
        for (first, last) in self.0.range(next..) {
            let comma = if metadata.is_empty() { "" } else { "," };
            let range = if first == last {
                format!("{comma}{first}")
            } else {
                format!("{comma}{first}-{last}")
            };
            if metadata.len() + range.len() > TEXT_BYTES_MAX {
                return (committed(next, metadata), false);
            }
            metadata += &range;
        }
        (committed(next, metadata), true)
    }

    /// Ignores what it can't read.
    fn from_committed(committed: &CommittedOffset) -> Ranges {
        let mut ranges = Ranges::default();
        if committed.offset.0 > 0 {
            ranges.add(0, committed.offset.0 - 1);
        }
        for range in committed.metadata.split(',') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            if let (Ok(first @ 0..), Ok(last)) = (first.parse::<i64>(), last.parse::<i64>())
                && first <= last
            {
                ranges.add(first, last);
            }
        }
        ranges
    }
}

fn committed(offset: i64, metadata: String) -> CommittedOffset {
    CommittedOffset {
        metadata,
        ..CommittedOffset::new(Offset(offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(list: &[(i64, i64)]) -> Ranges {
        let mut ranges = Ranges::default();
        for (first, last) in list {
            ranges.add(*first, *last);
        }
        ranges
    }

    #[test]
    fn ranges_that_touch_become_one() {
        let found = ranges(&[(5, 6), (9, 9), (0, 2), (7, 7), (20, 30), (22, 25), (3, 3)]);
        assert_eq!(found.0, BTreeMap::from([(0, 3), (5, 7), (9, 9), (20, 30)]));
        let contained = (0..12).filter(|offset| found.contains(*offset));
        assert_eq!(contained.collect::<Vec<_>>(), [0, 1, 2, 3, 5, 6, 7, 9]);
        assert_eq!(ranges(&[(1, 1), (3, 3), (5, 5), (0, 9)]).0, BTreeMap::from([(0, 9)]));
    }

    #[test]
    fn they_are_kept_in_a_committed_offset() {
        for (list, offset, metadata) in [
            (&[(0, 3), (5, 7), (9, 9)][..], 4, "5-7,9"),
            (&[(4, 4)][..], 0, "4"),
            (&[(0, 9)][..], 10, ""),
            (&[][..], 0, ""),
        ] {
            let stored = ranges(list).to_committed();
            assert_eq!(stored, (committed(offset, metadata.to_owned()), true));
            assert_eq!(Ranges::from_committed(&stored.0), ranges(list));
        }
        let strange = committed(2, "x,-5,9-3,4,99999999999999999999".to_owned());
        assert_eq!(Ranges::from_committed(&strange), ranges(&[(0, 1), (4, 4)]));
    }

    #[test]
    fn too_many_gaps_are_told() {
        let many: Vec<_> = (1000..3000).map(|number| (number * 2, number * 2)).collect();
        let (stored, whole) = ranges(&many).to_committed();
        assert!(!whole && stored.metadata.len() <= TEXT_BYTES_MAX);
        let read = Ranges::from_committed(&stored);
        assert!(read.contains(2000) && !read.contains(5998));
    }
}
