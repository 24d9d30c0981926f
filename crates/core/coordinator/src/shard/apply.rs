//! Applies changes to a shard, and keeps its counts, its size and its wake-ups in step with them.

use klamm_types::Moment;

use super::{At, Shard};
use crate::group::{self, Change, Group};
use crate::memory::groups::{bytes, touched};
use crate::record::Record;
use crate::share;

impl Shard {
    pub(super) fn apply_one(&mut self, at: At, change: &Change) {
        match change {
            Change::EndTransaction(marker) => {
                let groups = self.offsets.staged().groups_of(marker.producer.id);
                self.apply_and_count(at, change, &groups);
                // The transaction may have committed offsets under a former name. `start` checks after loading.
                if self.next_expiry.is_some() && self.topics.has_renamed() && !groups.is_empty() {
                    self.look_for_deleted_topics();
                }
            }
            Change::Record(Record::Share {
                record: share::Record::HighestStateEpoch(epoch),
                ..
            }) => self.highest_share_state_epoch = *epoch,
            _ => self.apply_and_count(at, change, &[change.group()]),
        }
    }

    /// `affected` names every group that the change may create or remove.
    fn apply_and_count(&mut self, at: At, change: &Change, affected: &[impl AsRef<str>]) {
        self.group_count -= affected.iter().filter(|name| self.has_group(name.as_ref())).count();
        self.apply_uncounted(at, change);
        for name in affected.iter().map(AsRef::as_ref) {
            if self.has_group(name) {
                self.group_count += 1;
                self.resets.group_exists(name);
            } else {
                self.resets.group_is_gone(name);
            }
        }
    }

    fn apply_uncounted(&mut self, at: At, change: &Change) {
        if let Change::Record(Record::OffsetReset {
            group,
            certainty,
            value,
        }) = change
        {
            return self.resets.apply(group, *certainty, value.as_ref());
        }
        let of_offsets = matches!(
            change,
            Change::Record(Record::Offset { .. }) | Change::InTransaction { .. } | Change::EndTransaction(_)
        );
        if of_offsets {
            self.offsets.apply(change);
            return;
        }
        let name = change.group().to_owned();
        let group = self.groups.entry(name.clone()).or_insert(None);
        let part = touched(group.as_ref(), change);
        self.group_bytes -= bytes(&name, group.as_ref(), part);
        group::apply(group, at, change);
        self.group_bytes += bytes(&name, group.as_ref(), part);
        let deadline = group.as_ref().and_then(Group::next_deadline);
        if group.is_none() {
            self.groups.remove(&name);
            self.disarm(&name);
        } else if let Some(deadline) = deadline
            && self.wake_of.get(&name).is_none_or(|wake| *wake > deadline)
        {
            self.arm(&name, deadline);
        }
    }

    pub(super) fn rearm(&mut self, name: &str) {
        self.disarm(name);
        if let Some(deadline) = self.group(name).and_then(Group::next_deadline) {
            self.arm(name, deadline);
        }
    }

    fn arm(&mut self, name: &str, moment: Moment) {
        self.disarm(name);
        self.wakes.insert((moment, name.to_owned()));
        self.wake_of.insert(name.to_owned(), moment);
    }

    fn disarm(&mut self, name: &str) {
        if let Some(moment) = self.wake_of.remove(name) {
            self.wakes.remove(&(moment, name.to_owned()));
        }
    }
}
