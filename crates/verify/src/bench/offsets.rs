//! Groups that commit offsets in rounds, and check the offsets that they fetch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, ensure};
use futures_util::future::BoxFuture;
use klamm_client::admin::Admin;
use klamm_client::{CommittedOffset, Offset, TopicPartition};
use parking_lot::Mutex;
use serde::Serialize;

use super::latency::micros;

/// How long one group had no coordinator.
pub struct Outage {
    pub fetched_us: u32,
    pub committed_us: u32,
}

/// One group with its partitions and the state of its commits.
pub struct Group {
    name: String,
    partitions: Vec<TopicPartition>,
    rounds: Mutex<CommitRange>,
    /// Held during a commit and its retries, so that an old round is not sent again after a newer one.
    committing: tokio::sync::Mutex<()>,
}

impl Group {
    /// Creates `count` groups with unique names.
    pub fn many(count: u32, topic: &str, partitions: i32) -> Vec<Arc<Group>> {
        let run = rand::random::<u32>();
        let topic: Arc<str> = topic.into();
        let one = |number| Group {
            name: format!("klamm-bench-{run:08x}-{number}"),
            partitions: (0..partitions)
                .map(|partition| TopicPartition::new(Arc::clone(&topic), partition))
                .collect(),
            rounds: Mutex::default(),
            committing: tokio::sync::Mutex::default(),
        };
        (0..count).map(|number| Arc::new(one(number))).collect()
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    fn rounds(&self) -> CommitRange {
        *self.rounds.lock()
    }

    fn change(&self, change: impl FnOnce(&mut CommitRange)) {
        change(&mut self.rounds.lock());
    }

    /// Commits the next round, including retries.
    #[inline(never)]
    pub fn commit<'a>(&'a self, admin: &'a Admin) -> BoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async move {
            let _committing = self.committing.lock().await;
            let round = self.rounds().tried + 1;
            self.change(|rounds| rounds.tried = round);
            let offsets: BTreeMap<_, _> = self
                .partitions
                .iter()
                .map(|key| {
                    (
                        key.clone(),
                        CommittedOffset::new(Offset(offset(round, key.partition.0))),
                    )
                })
                .collect();
            let refused = admin
                .alter_group_offsets(&self.name, &offsets)
                .await
                .context("committing")?;
            ensure!(refused.is_empty(), "commits of {} were refused: {refused:?}", self.name);
            self.change(|rounds| rounds.acknowledged = round);
            Ok(())
        })
    }

    /// Fetches all offsets, including retries, and checks them.
    #[inline(never)]
    pub fn look<'a>(&'a self, admin: &'a Admin) -> BoxFuture<'a, anyhow::Result<Wrong>> {
        Box::pin(async move {
            let before = self.rounds();
            let found = admin.list_group_offsets(&self.name).await.context("fetching offsets")?;
            let offsets: BTreeMap<i32, i64> = found
                .into_iter()
                .map(|(key, committed)| (key.partition.0, committed.offset.0))
                .collect();
            let count = i32::try_from(self.partitions.len()).unwrap_or(i32::MAX);
            let wrong = before.judge(self.rounds().tried, count, |partition| offsets.get(&partition).copied());
            if !wrong.is_nothing() {
                tracing::error!(
                    group = self.name,
                    ?before,
                    ?wrong,
                    "fetched offsets differ from the committed ones"
                );
            }
            Ok(wrong)
        })
    }

    /// Fetches and commits again, however long it takes.
    pub async fn come_back(&self, admin: &Admin, began: Instant) -> anyhow::Result<(Outage, Wrong)> {
        let wrong = self.look(admin).await?;
        let fetched_us = micros(began.elapsed());
        self.commit(admin).await?;
        let outage = Outage {
            fetched_us,
            committed_us: micros(began.elapsed()),
        };
        Ok((outage, wrong))
    }
}

/// Larger than the number of partitions, so that an offset encodes both round and partition.
const ROUND: i64 = 1_000_000;

/// The rounds of one group. All partitions of a group are committed together, in rounds, and each offset encodes its
/// round. A commit without an answer may or may not have been stored, so a fetched offset may be from any round between
/// the last acknowledged one and the last one tried.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct CommitRange {
    pub acknowledged: i64,
    pub tried: i64,
}

/// Counts of fetched offsets that are wrong.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Wrong {
    /// Committed and acknowledged, but missing.
    pub lost: u64,
    /// Older than the last acknowledged commit.
    pub older: u64,
    /// Never committed.
    pub foreign: u64,
}

impl Wrong {
    pub fn is_nothing(self) -> bool {
        self == Wrong::default()
    }

    pub fn add(&mut self, other: Wrong) {
        self.lost += other.lost;
        self.older += other.older;
        self.foreign += other.foreign;
    }
}

/// The offset of a partition in a round.
fn offset(round: i64, partition: i32) -> i64 {
    round * ROUND + i64::from(partition)
}

impl CommitRange {
    /// Checks fetched offsets against these rounds, which must be read before the fetch. `tried` must be read after it,
    /// because further commits may have been tried meanwhile.
    pub fn judge(self, tried: i64, partitions: i32, found: impl Fn(i32) -> Option<i64>) -> Wrong {
        let mut wrong = Wrong::default();
        for partition in 0..partitions {
            match found(partition) {
                None if self.acknowledged > 0 => wrong.lost += 1,
                None => {}
                Some(at) if at % ROUND != i64::from(partition) || at / ROUND > tried => wrong.foreign += 1,
                Some(at) if at / ROUND < self.acknowledged => wrong.older += 1,
                Some(_) => {}
            }
        }
        wrong
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUNDS: CommitRange = CommitRange {
        acknowledged: 2,
        tried: 3,
    };

    fn judged(offsets: [Option<i64>; 3]) -> Wrong {
        ROUNDS.judge(ROUNDS.tried, 3, |partition| {
            offsets[usize::try_from(partition).unwrap()]
        })
    }

    #[test]
    fn what_lies_between_acknowledged_and_tried_is_well() {
        let found = [Some(offset(2, 0)), Some(offset(3, 1)), Some(offset(2, 2))];
        assert!(judged(found).is_nothing());
    }

    #[test]
    fn what_is_missing_older_or_of_nobody_is_counted() {
        let wrong = judged([None, Some(offset(1, 1)), Some(offset(4, 2))]);
        let expected = Wrong {
            lost: 1,
            older: 1,
            foreign: 1,
        };
        assert_eq!(wrong, expected);
        // The offset of another partition.
        let wrong = judged([Some(offset(2, 1)), Some(offset(2, 1)), Some(offset(2, 2))]);
        assert_eq!((wrong.foreign, wrong.older, wrong.lost), (1, 0, 0));
        // Nothing was acknowledged, so nothing can be missing.
        let none = CommitRange::default();
        assert!(none.judge(1, 1, |_| None).is_nothing());
    }
}
