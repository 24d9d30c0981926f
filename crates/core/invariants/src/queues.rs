//! Promises about key order, backoff and last attempts in share groups. All times are on the observer's clock.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use klamm_types::{LeaderEpoch, Moment, Offset};

use crate::{Broken, Delivery, Holder, Invariant, broken};

/// I33, for one group in one partition.
#[derive(Clone, Debug, Default)]
pub struct KeyOrder {
    keys: BTreeMap<Offset, Vec<u8>>,
    unfinished: BTreeSet<Offset>,
    /// The highest delivered offset of each key, and the time of its first delivery.
    newest: BTreeMap<Vec<u8>, (Offset, Moment)>,
}

/// I34, for one group in one partition.
#[derive(Clone, Debug, Default)]
pub struct BackoffKept {
    first: Duration,
    max: Duration,
    /// The delivery count of each record that a member holds under a leader.
    held: BTreeMap<(LeaderEpoch, u64, Offset), i16>,
    /// The earliest time at which a delivery of a record with this count may have failed.
    failures: BTreeMap<(Offset, i16), Moment>,
    /// When the latest release of each record was confirmed, and when its wait ends.
    confirmed: BTreeMap<Offset, (Moment, Moment)>,
}

/// I39, for one group on one broker. The observer numbers the members and the partitions.
#[derive(Clone, Debug, Default)]
pub struct LastAttemptAlone {
    /// By partition and offset.
    locks: BTreeMap<(usize, Offset), Delivery>,
}

impl LastAttemptAlone {
    /// The broker sends a record.
    ///
    /// # Errors
    /// The member holds another record, and one of the two is on its last attempt. A limit of 2 promises nothing.
    pub fn delivered(&mut self, partition: usize, delivery: Delivery, delivery_limit: i16) -> Result<(), Broken> {
        let member = delivery.holder.member;
        let conflict = self.locks.iter().find(|(_, held)| {
            held.holder.member == member
                && delivery.locked_at < held.locked_until
                && held.count.max(delivery.count) >= delivery_limit.max(3)
        });
        if let Some(((other, offset), held)) = conflict {
            let what = format!(
                "member {member} gets attempt {} of offset {}, but holds attempt {} of offset {offset} in partition {other}",
                delivery.count, delivery.offset, held.count
            );
            return broken(Invariant::LastAttemptAlone, what);
        }
        self.locks.insert((partition, delivery.offset), delivery);
        Ok(())
    }

    /// The broker has extended a lock.
    pub fn renewed(&mut self, partition: usize, offset: Offset, until: Moment) {
        if let Some(held) = self.locks.get_mut(&(partition, offset)) {
            held.locked_until = until;
        }
    }

    /// The matching locks of a partition have ended.
    pub fn ended(&mut self, partition: usize, matches: impl Fn(&Delivery) -> bool) {
        self.locks.retain(|(of, _), held| *of != partition || !matches(held));
    }
}

impl KeyOrder {
    /// A record with a key is committed.
    pub fn committed(&mut self, offset: Offset, key: &[u8]) {
        self.keys.insert(offset, key.to_vec());
        self.unfinished.insert(offset);
    }

    /// A committed state lists these offsets as finished, or the group may not read them.
    pub fn finished(&mut self, offsets: &Range<Offset>) {
        self.unfinished.retain(|offset| !offsets.contains(offset));
    }

    /// A leader sends a record.
    ///
    /// # Errors
    /// An earlier record with its key is unfinished, or a later one was delivered before the fetch was sent.
    pub fn delivered(&mut self, delivery: Delivery) -> Result<(), Broken> {
        let offset = delivery.offset;
        let Some(key) = self.keys.get(&offset) else {
            return Ok(());
        };
        if let Some(earlier) = self.unfinished.range(..offset).find(|at| self.keys[*at] == *key) {
            let what = format!("offset {offset} is delivered, but offset {earlier} with the same key is unfinished");
            return broken(Invariant::KeyOrder, what);
        }
        let newest = self.newest.entry(key.clone()).or_insert((offset, delivery.locked_at));
        if offset > newest.0 {
            *newest = (offset, delivery.locked_at);
        } else if offset < newest.0 && newest.1 < delivery.fetch_sent_at {
            let what = format!(
                "offset {offset} is delivered after offset {} with the same key",
                newest.0
            );
            return broken(Invariant::KeyOrder, what);
        }
        Ok(())
    }
}

impl BackoffKept {
    /// The wait after the first failure, and the limit for the doubled later waits. Both must allow for fast clocks.
    pub fn new(first: Duration, max: Duration) -> BackoffKept {
        BackoffKept {
            first,
            max,
            ..BackoffKept::default()
        }
    }

    /// A leader sends a record.
    ///
    /// # Errors
    /// The wait after the previous delivery, or after a confirmed release, has not ended.
    pub fn delivered(&mut self, delivery: Delivery) -> Result<(), Broken> {
        let Delivery {
            offset, count, holder, ..
        } = delivery;
        self.held.insert((holder.leader_epoch, holder.member, offset), count);
        self.fail(offset, count, delivery.locked_until);
        let counted = self.failures.get(&(offset, count - 1));
        let confirmed = self.confirmed.get(&offset).filter(|it| it.0 < delivery.fetch_sent_at);
        let wait_end = counted
            .map(|at| *at + self.wait(count - 1))
            .max(confirmed.map(|it| it.1));
        match wait_end.filter(|end| delivery.locked_at < *end) {
            None => Ok(()),
            Some(end) => {
                let early = end.since(delivery.locked_at);
                let what = format!("delivery {count} of offset {offset} comes {early:?} before the end of its backoff");
                broken(Invariant::BackoffKept, what)
            }
        }
    }

    /// A leader has taken a release. Returns the end of the wait, if the member held the record.
    pub fn released(&mut self, holder: Holder, offset: Offset, now: Moment) -> Option<Moment> {
        let count = self.held.remove(&(holder.leader_epoch, holder.member, offset))?;
        self.fail(offset, count, now);
        Some(now + self.wait(count))
    }

    /// A leader confirms the release for which [`BackoffKept::released`] has returned `wait_end`.
    pub fn confirmed(&mut self, offset: Offset, wait_end: Moment, now: Moment) {
        self.confirmed.insert(offset, (now, wait_end));
    }

    /// The member's session with this leader has ended.
    pub fn left(&mut self, holder: Holder, now: Moment) {
        let at = |offset| (holder.leader_epoch, holder.member, Offset(offset));
        let held: Vec<Offset> = self.held.range(at(0)..at(i64::MAX)).map(|(key, _)| key.2).collect();
        for offset in held {
            self.released(holder, offset, now);
        }
    }

    fn fail(&mut self, offset: Offset, count: i16, at: Moment) {
        let earliest = self.failures.entry((offset, count)).or_insert(at);
        *earliest = at.min(*earliest);
    }

    fn wait(&self, count: i16) -> Duration {
        (1..count)
            .fold(self.first, |wait, _| wait.saturating_mul(2))
            .min(self.max)
    }
}
