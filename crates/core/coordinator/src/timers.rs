//! The deadlines of a consumer group or streams group, by member and by time.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::Moment;

/// `T` names the kinds of deadline. The group's own deadlines have an empty member id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Timers<T> {
    by_member: BTreeMap<String, BTreeMap<T, Moment>>,
    in_order: BTreeSet<(Moment, String, T)>,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Timers {
            by_member: BTreeMap::new(),
            in_order: BTreeSet::new(),
        }
    }
}

impl<T: Copy + Ord + std::fmt::Debug> Timers<T> {
    pub(crate) fn arm(&mut self, member: &str, timer: T, until: Moment) {
        let of_member = self.by_member.entry(member.to_owned()).or_default();
        if let Some(former) = of_member.insert(timer, until) {
            self.in_order.remove(&(former, member.to_owned(), timer));
        }
        self.in_order.insert((until, member.to_owned(), timer));
    }

    pub(crate) fn disarm(&mut self, member: &str, timer: T) {
        if let Some(former) = self.by_member.get_mut(member).and_then(|timers| timers.remove(&timer)) {
            self.in_order.remove(&(former, member.to_owned(), timer));
        }
    }

    pub(crate) fn forget(&mut self, member: &str) {
        for (timer, until) in self.by_member.remove(member).unwrap_or_default() {
            self.in_order.remove(&(until, member.to_owned(), timer));
        }
    }

    pub(crate) fn deadline(&self, member: &str, timer: T) -> Option<Moment> {
        self.by_member.get(member)?.get(&timer).copied()
    }

    pub(crate) fn armed(&self, member: &str, timer: T) -> bool {
        self.deadline(member, timer).is_some()
    }

    pub(crate) fn first(&self) -> Option<(Moment, &str, T)> {
        self.in_order().next()
    }

    /// Sorted by deadline.
    pub(crate) fn in_order(&self) -> impl Iterator<Item = (Moment, &str, T)> {
        let all = self.in_order.iter();
        all.map(|(moment, member, timer)| (*moment, member.as_str(), *timer))
    }

    pub(crate) fn validate(&self) -> Result<(), String> {
        let count: usize = self.by_member.values().map(BTreeMap::len).sum();
        let is_known = |(until, member, timer): (Moment, &str, T)| self.deadline(member, timer) == Some(until);
        if count != self.in_order.len() || !self.in_order().all(is_known) {
            return Err(format!("the timers differ: {self:?}"));
        }
        Ok(())
    }
}
