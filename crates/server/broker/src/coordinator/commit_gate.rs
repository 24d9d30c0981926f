//! Holds this broker's commits of transactions for a moment, so that a backup can cut between transactions.
//!
//! A held EndTxn only waits, like a request that is slow on the network. The gate does not have to be tight: it counts
//! every commit that a shard decides, and the backup discards its cut if a count has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_types::{LeaderEpoch, PartitionId};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// A hold does not wait for a commit that has lacked a marker for this long.
const STUCK_AFTER: Duration = Duration::from_secs(3);

/// Clones share the gate.
#[derive(Clone, Default)]
pub struct CommitGate(watch::Sender<State>);

#[derive(Default)]
struct State {
    held_until: Option<Instant>,
    /// The calls that have passed the gate and have no answer yet.
    passing: usize,
    /// By [`ShardCommits::load`].
    shards: BTreeMap<u64, Tracked>,
}

struct Tracked {
    commits: ShardCommits,
    /// When each unfinished commit was decided or loaded, by transactional id.
    since: BTreeMap<String, Instant>,
}

/// The commits of one loaded shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardCommits {
    pub partition: PartitionId,
    pub leader_epoch: LeaderEpoch,
    /// Random for each load of a shard.
    pub load: u64,
    pub decided: u64,
    /// The committed transactions that may still lack a marker.
    pub unfinished: usize,
}

/// A call behind the gate.
pub(super) struct Passing<'a>(&'a CommitGate);

/// A shard's entry in the gate, which is removed with it.
pub(super) struct Tracker {
    gate: CommitGate,
    load: u64,
}

impl CommitGate {
    /// Holds new commits for at most `limit`. Returns once the decided commits have all their markers, one of them is
    /// stuck, or the time is up.
    pub async fn hold(&self, limit: Duration) -> Vec<ShardCommits> {
        let now = Instant::now();
        self.0.send_modify(|state| state.held_until = Some(now + limit));
        let is_settled = |state: &State| {
            let mut unfinished = state.shards.values().flat_map(|shard| shard.since.values()).peekable();
            let is_drained = state.passing == 0 && unfinished.peek().is_none();
            is_drained || unfinished.any(|&since| now.saturating_duration_since(since) >= STUCK_AFTER)
        };
        let mut changes = self.0.subscribe();
        // The answer shows what is still unfinished.
        let _ = timeout_at(now + limit, async { changes.wait_for(is_settled).await.is_ok() }).await;
        self.commits()
    }

    /// Returns the commits as of the end of the hold.
    pub fn release(&self) -> Vec<ShardCommits> {
        let commits = self.commits();
        self.0.send_if_modified(|state| state.held_until.take().is_some());
        commits
    }

    /// Waits while commits are held.
    pub(super) async fn pass(&self) -> Passing<'_> {
        loop {
            let mut held_until = None;
            self.0.send_if_modified(|state| {
                held_until = state.held_until.filter(|&until| until > Instant::now());
                state.passing += usize::from(held_until.is_none());
                false
            });
            let Some(until) = held_until else { return Passing(self) };
            let mut changes = self.0.subscribe();
            let changed = changes.wait_for(|state| state.held_until != Some(until));
            let _ = timeout_at(until, async { changed.await.is_ok() }).await;
        }
    }

    /// Registers a loaded shard, with the transactional ids whose commits it has found unfinished.
    pub(super) fn track(&self, partition: PartitionId, leader_epoch: LeaderEpoch, found: BTreeSet<String>) -> Tracker {
        let (load, now) = (rand::random(), Instant::now());
        let commits = ShardCommits {
            partition,
            leader_epoch,
            load,
            decided: 0,
            unfinished: 0,
        };
        let since = found.into_iter().map(|id| (id, now)).collect();
        self.0.send_modify(|state| {
            state.shards.insert(load, Tracked { commits, since });
        });
        let gate = self.clone();
        Tracker { gate, load }
    }

    /// Sorted so that the newest shard of a partition comes last.
    fn commits(&self) -> Vec<ShardCommits> {
        let current = |shard: &Tracked| ShardCommits {
            unfinished: shard.since.len(),
            ..shard.commits
        };
        let mut all: Vec<_> = self.0.borrow().shards.values().map(current).collect();
        all.sort_by_key(|commits| (commits.partition, commits.leader_epoch));
        all
    }

    /// Wakes nobody unless commits are held.
    fn change(&self, change: impl FnOnce(&mut State)) {
        self.0.send_if_modified(|state| {
            change(state);
            state.held_until.is_some()
        });
    }
}

impl Tracker {
    /// Notes a transactional id's new record. The shard MUST call this before it appends the record.
    pub fn record(&self, id: &str, is_commit: bool) {
        self.gate.change(|state| {
            let Some(shard) = state.shards.get_mut(&self.load) else {
                return;
            };
            if is_commit {
                shard.commits.decided += 1;
                shard.since.insert(id.to_owned(), Instant::now());
            } else {
                shard.since.remove(id);
            }
        });
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        self.gate.change(|state| drop(state.shards.remove(&self.load)));
    }
}

impl Drop for Passing<'_> {
    fn drop(&mut self) {
        self.0.change(|state| state.passing -= 1);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    const LONG: Duration = Duration::from_secs(3600);

    fn counts(commits: &[ShardCommits]) -> Vec<(u64, usize)> {
        commits.iter().map(|shard| (shard.decided, shard.unfinished)).collect()
    }

    #[tokio::test]
    async fn a_hold_waits_for_markers_and_keeps_new_commits_back() {
        let gate = CommitGate::default();
        let shard = gate.track(PartitionId(0), LeaderEpoch(1), ["loaded".to_owned()].into());
        let early = gate.pass().await;
        let (mut hold, mut late) = (pin!(gate.hold(LONG)), pin!(gate.pass()));
        assert!(hold.as_mut().now_or_never().is_none() && late.as_mut().now_or_never().is_none());
        shard.record("loaded", false);
        assert!(hold.as_mut().now_or_never().is_none(), "a call is on its way");
        shard.record("early", true);
        drop(early);
        assert!(hold.as_mut().now_or_never().is_none(), "a marker is missing");
        shard.record("early", false);
        assert_eq!(counts(&hold.await), [(1, 0)]);
        assert!(late.as_mut().now_or_never().is_none());
        assert_eq!(counts(&gate.release()), [(1, 0)]);
        late.await;
    }

    #[tokio::test]
    async fn a_hold_ends_by_itself_and_the_counts_show_it() {
        let gate = CommitGate::default();
        let shard = gate.track(PartitionId(0), LeaderEpoch(1), BTreeSet::new());
        assert_eq!(counts(&gate.hold(Duration::from_millis(1)).await), [(0, 0)]);
        gate.pass().await;
        shard.record("late", true);
        assert_eq!(counts(&gate.release()), [(1, 1)]);
        drop(shard);
        assert_eq!(gate.release(), []);
    }
}
