//! Promises about share groups.

use std::collections::BTreeMap;

use klamm_types::{LeaderEpoch, Moment, Offset};

use crate::{Broken, Invariant, broken};

/// I27 to I30, for one group in one partition. All times are on the observer's clock.
#[derive(Clone, Debug, Default)]
pub struct ShareDeliveries {
    records: BTreeMap<Offset, History>,
    /// The holder of each record under each leader, and the end of its lock.
    locks: BTreeMap<(LeaderEpoch, Offset), (u64, Moment)>,
    /// The highest offset at which the group may have started; `None` before the first successful fetch.
    start_max: Option<Offset>,
}

/// A member, as one leader knows it. The observer numbers the members.
#[derive(Clone, Copy, Debug)]
pub struct Holder {
    pub member: u64,
    pub leader_epoch: LeaderEpoch,
}

/// A record in a fetch response.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    pub offset: Offset,
    pub count: i16,
    pub holder: Holder,
    pub fetch_sent_at: Moment,
    pub locked_at: Moment,
    pub locked_until: Moment,
}

/// How a member ends a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Accept,
    Release,
    Reject,
}

/// When a group may finish a record that no member has accepted.
#[derive(Clone, Copy, Debug)]
pub struct ArchiveRules {
    pub delivery_limit: i16,
    pub needs_dead_letter: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct History {
    deliveries: i16,
    is_accepted: bool,
    is_rejected: bool,
    has_dead_letter: bool,
    confirmed_at: Option<Moment>,
}

impl ShareDeliveries {
    /// The group's state may be lost with an operator's permission, so the group may start again.
    pub fn forget_start(&mut self) {
        self.start_max = None;
    }

    /// The group's start offset is decided, and is not above this offset.
    pub fn started_by(&mut self, offset: Offset) {
        self.start_max = Some(self.start_max.map_or(offset, |known| known.min(offset)));
    }

    /// A leader sends a record.
    ///
    /// # Errors
    /// The record was confirmed before the fetch, has another holder, or counts deliveries that never happened.
    pub fn delivered(&mut self, delivery: Delivery) -> Result<(), Broken> {
        let Delivery {
            offset, count, holder, ..
        } = delivery;
        self.started_by(offset);
        let history = self.records.entry(offset).or_default();
        history.deliveries = history.deliveries.saturating_add(1);
        if history.confirmed_at.is_some_and(|at| at < delivery.fetch_sent_at) {
            return broken(
                Invariant::ConfirmedNeverReturns,
                format!("offset {offset} was confirmed, but goes to {holder:?}"),
            );
        }
        if count > history.deliveries {
            let what = format!(
                "delivery {} of offset {offset} counts as number {count}",
                history.deliveries
            );
            return broken(Invariant::NoneSkipped, what);
        }
        match self
            .locks
            .insert((holder.leader_epoch, offset), (holder.member, delivery.locked_until))
        {
            Some((other, until)) if delivery.locked_at < until => broken(
                Invariant::SingleHolder,
                format!("offset {offset} goes to {holder:?}, but member {other} holds it"),
            ),
            _ => Ok(()),
        }
    }

    /// A leader has taken an acknowledgement, which it may or may not confirm later.
    pub fn acknowledged(&mut self, holder: Holder, offset: Offset, verdict: Verdict) {
        let history = self.records.entry(offset).or_default();
        history.is_accepted |= verdict == Verdict::Accept;
        history.is_rejected |= verdict == Verdict::Reject;
        let key = (holder.leader_epoch, offset);
        if self.locks.get(&key).is_some_and(|(member, _)| *member == holder.member) {
            self.locks.remove(&key);
        }
    }

    /// A leader has extended a lock.
    pub fn renewed(&mut self, holder: Holder, offset: Offset, until: Moment) {
        self.locks.insert((holder.leader_epoch, offset), (holder.member, until));
    }

    /// The member's session with this leader has ended.
    pub fn left(&mut self, holder: Holder) {
        self.locks
            .retain(|(epoch, _), (member, _)| (*epoch, *member) != (holder.leader_epoch, holder.member));
    }

    /// A leader confirms that the record is accepted or rejected.
    pub fn confirmed(&mut self, offset: Offset, now: Moment) {
        self.records.entry(offset).or_default().confirmed_at.get_or_insert(now);
    }

    /// The dead-letter topic has the record.
    pub fn dead_lettered(&mut self, offset: Offset) {
        self.records.entry(offset).or_default().has_dead_letter = true;
    }

    /// The stored state lists a record as finished, although the record is still in the log and visible to the group.
    ///
    /// # Errors
    /// The record had deliveries left, or lacks its dead letter.
    pub fn finished(&self, offset: Offset, rules: ArchiveRules) -> Result<(), Broken> {
        let history = self.records.get(&offset).copied().unwrap_or_default();
        if history.is_accepted || self.start_max.is_none_or(|start| offset < start) {
            return Ok(());
        }
        if !history.is_rejected && history.deliveries < rules.delivery_limit {
            let what = format!(
                "offset {offset} is finished without an acknowledgement, after {} deliveries",
                history.deliveries
            );
            return broken(Invariant::NoneSkipped, what);
        }
        if rules.needs_dead_letter && !history.has_dead_letter {
            return broken(
                Invariant::NothingVanishes,
                format!("offset {offset} is archived without a dead letter"),
            );
        }
        Ok(())
    }
}
