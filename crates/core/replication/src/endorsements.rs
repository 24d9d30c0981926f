//! Endorsements let an election rank a log by the epoch that committed its last records, not the epoch that wrote them.
//!
//! ```text
//!   epoch 5   A writes up to offset 20; B has received 10 records, and C all     A, C: last epoch 5, end 20
//!   epoch 6   B leads, and appends a record that no follower receives            B:    last epoch 6, end 11
//!   epoch 7   C leads, and commits offset 20 without writing a record            A, C: endorsed in epoch 7
//! ```
//! Without the endorsement, B's log would win a comparison (figure 8 of the Raft paper). Raft's leaders append an empty
//! entry instead, which here would use up an offset. `leader/endorsing.rs` decides when an endorsement is needed.
//!
//! An endorsement counts only for a log with exactly its last epoch and end. It therefore needs no update when the log is
//! truncated, damaged or replaced by an old copy.
//!
//! A log whose records have all been deleted has no last epoch. An endorsement keeps the epoch of the last deleted record,
//! or a deposed leader's longer log would win and revive the deleted offsets. A later endorsement of that record still
//! counts. The leader passes both on to a follower that never had the record.

use klamm_types::{LeaderEpoch, Offset};

use crate::effect::Effect;
use crate::log_state::LogState;

/// A replica needs a further endorsement only for each leader in a row that has committed none of its own records.
const ENDORSEMENTS_MAX: usize = 16;

/// The leader of `epoch` began with the log that ends at `end`, with a record of `last_epoch`. For an emptied log,
/// `last_epoch` is `NONE`, and `epoch` is that of the last deleted record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endorsement {
    pub epoch: LeaderEpoch,
    pub last_epoch: LeaderEpoch,
    pub end: Offset,
}

/// The newest endorsement of each log end. A replica may hold several, because a truncation can uncover an earlier end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endorsements(Box<[Endorsement]>);

impl Endorsements {
    pub fn iter(&self) -> impl Iterator<Item = Endorsement> {
        self.0.iter().copied()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The epoch that has endorsed the log with this end.
    pub fn epoch_of(&self, last_epoch: LeaderEpoch, end: Offset) -> Option<LeaderEpoch> {
        let found = self.iter().find(|one| (one.last_epoch, one.end) == (last_epoch, end));
        found.map(|one| one.epoch)
    }

    /// The last epoch and the endorsement that a log with this end reports. An emptied log with a later endorsement
    /// names the epoch of its last deleted record, so that an election can tell whether a longer log contains it.
    pub fn claim(&self, last_epoch: LeaderEpoch, end: Offset) -> (LeaderEpoch, Option<LeaderEpoch>) {
        let endorsed = self.epoch_of(last_epoch, end);
        if last_epoch == LeaderEpoch::NONE
            && let Some(deleted) = endorsed
            && let Some(later) = self.epoch_of(deleted, end)
        {
            return (deleted, Some(later));
        }
        (last_epoch, endorsed)
    }

    /// The endorsements that can still count once the records below `committed` are committed.
    pub fn since(&self, committed: Offset) -> impl Iterator<Item = Endorsement> {
        self.iter().filter(move |one| one.end >= committed)
    }
}

impl FromIterator<Endorsement> for Endorsements {
    fn from_iter<I: IntoIterator<Item = Endorsement>>(endorsements: I) -> Endorsements {
        let mut all = Vec::from_iter(endorsements);
        all.sort_by_key(|one| std::cmp::Reverse((one.last_epoch, one.end, one.epoch)));
        all.dedup_by_key(|one| (one.last_epoch, one.end));
        all.truncate(ENDORSEMENTS_MAX);
        Endorsements(all.into())
    }
}

impl LogState {
    /// The epoch that has endorsed this log up to `end`.
    pub fn endorsed_epoch(&self, end: Offset) -> Option<LeaderEpoch> {
        self.endorsements.epoch_of(self.epochs.last_record_epoch(end), end)
    }

    /// The epoch by which an election would rank this log if it ended at `end`.
    pub fn ranking_epoch(&self, end: Offset) -> LeaderEpoch {
        self.endorsed_epoch(end).unwrap_or(self.epochs.last_record_epoch(end))
    }

    /// The endorsements that count for this log, or would count after a truncation of uncommitted records.
    pub fn live_endorsements(&self) -> impl Iterator<Item = Endorsement> {
        let open = self.endorsements.since(self.high_watermark.into());
        open.filter(|one| one.end <= self.accepted && self.has_last_epoch(one.last_epoch, one.end))
    }

    /// Whether the record before `end` has this epoch. A deleted record matches both `NONE` and its stored epoch.
    fn has_last_epoch(&self, epoch: LeaderEpoch, end: Offset) -> bool {
        let held = self.epochs.last_record_epoch(end);
        held == epoch || (held == LeaderEpoch::NONE && self.endorsements.epoch_of(held, end) == Some(epoch))
    }

    /// Stores the leader's endorsements, unless this replica has them. The log MUST be a prefix of the leader's log.
    pub fn endorse(&mut self, leaders: &Endorsements, effects: &mut Vec<Effect>) {
        let offered = || leaders.since(self.high_watermark.into());
        if offered().any(|one| self.endorsements.epoch_of(one.last_epoch, one.end) < Some(one.epoch)) {
            self.store_endorsements(self.live_endorsements().chain(offered()).collect(), effects);
        }
    }

    /// Stores the epoch of the last record once all records are deleted.
    pub fn endorse_if_emptied(&mut self, effects: &mut Vec<Effect>) {
        let (last_epoch, end) = (LeaderEpoch::NONE, self.accepted);
        if end == self.log_start.into()
            && let Some(epoch) = self.epochs.deleted_before(end)
            && self.endorsements.epoch_of(last_epoch, end) != Some(epoch)
        {
            let may_count = |one: &Endorsement| one.end > end || (one.last_epoch, one.end) == (epoch, end);
            // A full list would drop the new entry, and every step would store it again.
            let kept = self.endorsements.iter().filter(may_count).take(ENDORSEMENTS_MAX - 1);
            let all = kept.chain([Endorsement { epoch, last_epoch, end }]).collect();
            self.store_endorsements(all, effects);
        }
    }

    fn store_endorsements(&mut self, endorsements: Endorsements, effects: &mut Vec<Effect>) {
        self.endorsements = endorsements.clone();
        self.is_storing_endorsements = true;
        effects.push(Effect::StoreEndorsements(endorsements));
    }

    pub fn endorsements_stored(&mut self, stored: &Endorsements) {
        if *stored == self.endorsements {
            self.is_storing_endorsements = false;
        }
    }
}
