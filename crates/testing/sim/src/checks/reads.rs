//! Checks what brokers tell their readers.

use klamm_invariants::{Broken, Invariant};
use klamm_partition::Fetched;
use klamm_record::{Batch, CheckRules};
use klamm_replication::{Isolation, ReadFrom, Role};
use klamm_types::{LeaderEpoch, Offset};

use super::Checks;
use crate::broker::{Fetch, Here, batches_of};

impl Checks<'_> {
    /// Checks that an offset is out of range, and returns the position at which its reader continues.
    pub fn check_out_of_range(&mut self, here: &Here<'_>, fetch: Fetch) -> Option<Offset> {
        let replica = &here.own.replica;
        let start = Offset::from(replica.log_start());
        if fetch.offset < start {
            self.counts.overtaken_consumers += 1;
            return Some(start);
        }
        let newest = self.controller.state(here.partition).map(|state| state.leader_epoch);
        let Role::Leader { leader_epoch } = replica.role() else {
            if fetch.from != ReadFrom::AnyReplica {
                self.hold(Err(Broken {
                    invariant: Invariant::ReadConsistency,
                    what: format!("a follower tells a reader that offset {} is out of range", fetch.offset),
                }));
            }
            return None;
        };
        if Some(leader_epoch) != newest {
            return None;
        }
        if fetch.offset <= self.ledgers[here.partition].lost_end() {
            return Some(replica.high_watermark().into());
        }
        self.hold(Err(Broken {
            invariant: Invariant::ReadConsistency,
            what: format!("the leader tells a reader that offset {} is out of range", fetch.offset),
        }));
        None
    }

    /// Checks the result of a fetch at `offset`, and returns the consumer's next position.
    pub fn check_fetched(&mut self, here: &Here<'_>, offset: Offset, fetched: &Fetched) -> Offset {
        let partition = here.partition;
        match fetched {
            Fetched::Data(data) => self.check_read((partition, here.own.log_epoch), offset, &batches_of(&data.records)),
            Fetched::SkipTo(next) => {
                if self.is_current(here) {
                    self.hold(self.ledgers[partition].skipped(offset..*next, self.true_wall()));
                }
                *next
            }
        }
    }

    /// Checks that a client gets the committed records from `from` on, and misses none. Returns the offset after them.
    pub fn check_read(
        &mut self,
        (partition, log_epoch): (usize, LeaderEpoch),
        from: Offset,
        batches: &[Batch],
    ) -> Offset {
        let (mut next, now) = (from, self.true_wall());
        for batch in batches {
            self.hold(batch.check(&CheckRules::stored()).map(drop).map_err(|cause| Broken {
                invariant: Invariant::ReadConsistency,
                what: format!("a client gets a damaged batch at {next}: {cause}"),
            }));
            if self.ledgers[partition].knows(log_epoch) {
                let ledger = &self.ledgers[partition];
                let read = ledger.read(batch, now);
                self.hold(read.and_then(|()| ledger.skipped(next..batch.base_offset(), now)));
            }
            next = batch.next_offset();
        }
        next
    }

    pub fn latest(&mut self, here: &Here<'_>) {
        let replica = &here.own.replica;
        if self.is_current(here)
            && replica.check_read(LeaderEpoch::NONE, ReadFrom::Leader).is_ok()
            && let Ok(latest) = replica.latest_offset_answer(Isolation::ReadUncommitted)
        {
            let told = self.ledgers[here.partition]
                .high_watermarks
                .told(latest.leader_epoch, latest.offset);
            self.hold(told);
        }
    }
}
