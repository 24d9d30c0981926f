//! Checks the history of a share group, without a clock or a socket: a confirmed record never returns, no record is
//! skipped, and no record has two holders. `rules` adds key order and backoff. The group must start at offset 0 of a
//! topic without offset gaps.

mod rules;

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::AcknowledgeError;
use serde::Serialize;

use crate::anomaly::{Anomaly, Findings};
pub(crate) use rules::backoff_max;

/// The number of recent records, over all partitions, whose deliveries are kept after their confirmation.
const RECENT_MAX: i64 = 100_000;
/// Kafka's default for the number of deliveries after which a cluster may give up on a record.
const DELIVERY_LIMIT: u16 = 5;

/// One delivery, as its consumer saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Delivered {
    pub partition: i32,
    pub offset: i64,
    pub broker: i32,
    pub count: u16,
    /// `None` if the record needs no order.
    pub key: Option<u8>,
    /// The broker granted the lock between these two times.
    pub requested: Duration,
    pub received: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Accept,
    Reject,
    Release,
    Renew,
}

impl Action {
    fn is_final(self) -> bool {
        matches!(self, Action::Accept | Action::Reject)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Acknowledgement {
    pub of: Delivered,
    pub action: Action,
    pub sent: Duration,
}

/// Counts of deliveries, and of acknowledgements by their outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct QueueTotals {
    pub delivered: u64,
    /// The deliveries of records that had been delivered before.
    pub redelivered: u64,
    pub accepted: u64,
    pub rejected: u64,
    pub released: u64,
    pub renewed: u64,
    pub refused: u64,
    pub unknown: u64,
    /// The deliveries that were checked against another record of their key.
    pub ordered: u64,
    /// The redeliveries whose backoff was checked.
    pub backed_off: u64,
}

/// Checks deliveries and acknowledgements in the order in which the consumers saw them.
#[derive(Clone, Debug)]
pub struct QueueJudge {
    partitions: BTreeMap<i32, Partition>,
    recent_max: i64,
    /// The first wait of an exponential backoff.
    backoff: Option<Duration>,
    findings: Findings,
    totals: QueueTotals,
}

#[derive(Clone, Debug, Default)]
struct Partition {
    records: BTreeMap<i64, Record>,
    /// Every offset below the floor is in `records`, or was confirmed by `floor_confirmed`.
    floor: i64,
    floor_confirmed: Duration,
    /// For each key, the first delivery of its highest offset so far.
    newest_of_key: BTreeMap<u8, Delivered>,
}

#[derive(Clone, Debug, Default)]
struct Record {
    deliveries: Vec<Delivered>,
    /// The accepts and rejects that were sent and not refused.
    finals: u32,
    confirmed: Option<Duration>,
    /// Whether the cluster has a reason not to deliver the record again.
    may_be_finished: bool,
}

impl Partition {
    /// `None` if the record was confirmed and forgotten.
    fn record(&mut self, offset: i64) -> Option<&mut Record> {
        if offset < self.floor {
            self.records.get_mut(&offset)
        } else {
            Some(self.records.entry(offset).or_default())
        }
    }

    /// Advances the floor by at most two offsets, so that a wild offset costs neither time nor memory.
    fn raise_floor(&mut self, towards: i64) {
        for offset in self.floor..towards.min(self.floor + 2) {
            self.records.entry(offset).or_default();
            self.floor += 1;
            self.forget_if_confirmed(offset);
        }
    }

    fn forget_if_confirmed(&mut self, offset: i64) {
        if let Some(confirmed) = self.records.get(&offset).and_then(|record| record.confirmed)
            && offset < self.floor
        {
            self.floor_confirmed = self.floor_confirmed.max(confirmed);
            self.records.remove(&offset);
        }
    }

    fn is_finished(&self, offset: i64) -> bool {
        self.records
            .get(&offset)
            .map_or(offset < self.floor, |record| record.may_be_finished)
    }

    fn unfinished(&self, end: i64) -> impl Iterator<Item = i64> {
        let old = self.records.range(..self.floor.min(end)).map(|(offset, _)| *offset);
        old.chain(self.floor..end).filter(|offset| !self.is_finished(*offset))
    }
}

impl QueueJudge {
    pub fn new(partitions: i32, backoff: Option<Duration>) -> QueueJudge {
        QueueJudge {
            partitions: (0..partitions).map(|number| (number, Partition::default())).collect(),
            recent_max: RECENT_MAX / i64::from(partitions.max(1)),
            backoff,
            findings: Findings::default(),
            totals: QueueTotals::default(),
        }
    }

    /// Returns whether this is the record's first delivery.
    pub(crate) fn delivered(&mut self, delivery: Delivered) -> bool {
        let Delivered { partition, offset, .. } = delivery;
        let history = self.partitions.entry(partition).or_default();
        history.raise_floor(offset.saturating_sub(self.recent_max));
        let (confirmed, is_first) = match history.record(offset) {
            Some(record) => {
                record.deliveries.push(delivery);
                (record.confirmed, record.deliveries.len() == 1)
            }
            None => (Some(history.floor_confirmed), false),
        };
        // The response to an earlier fetch may arrive at any time, for example from a frozen leader.
        if confirmed.is_some_and(|confirmed| confirmed < delivery.requested) {
            self.findings.note(Anomaly::QueueRedelivery { partition, offset });
        }
        self.check_key_order(delivery);
        self.check_backoff(delivery);
        self.totals.delivered += 1;
        self.totals.redelivered += u64::from(!is_first);
        is_first
    }

    /// Must be called before the acknowledgement can reach the broker.
    pub(crate) fn sending(&mut self, acknowledgement: Acknowledgement) {
        let Acknowledgement { of, action, .. } = acknowledgement;
        if let Some(record) = self.partitions.entry(of.partition).or_default().record(of.offset) {
            record.finals += u32::from(action.is_final());
        }
    }

    pub(crate) fn answered(
        &mut self,
        acknowledgement: Acknowledgement,
        outcome: Result<(), AcknowledgeError>,
        at: Duration,
    ) {
        let Acknowledgement { of, action, sent } = acknowledgement;
        let Delivered {
            partition,
            offset,
            broker,
            ..
        } = of;
        *match (outcome, action) {
            (Ok(()), Action::Accept) => &mut self.totals.accepted,
            (Ok(()), Action::Reject) => &mut self.totals.rejected,
            (Ok(()), Action::Release) => &mut self.totals.released,
            (Ok(()), Action::Renew) => &mut self.totals.renewed,
            (Err(AcknowledgeError::Refused(_)), _) => &mut self.totals.refused,
            (Err(AcknowledgeError::Unknown(_)), _) => &mut self.totals.unknown,
        } += 1;
        let history = self.partitions.entry(partition).or_default();
        let Some(record) = history.record(offset) else { return };
        // A confirmation proves that the lock was held all along, unless another member may have finished the record:
        // Kafka confirms any acknowledgement below the group's start offset.
        let held_lock = outcome.is_ok() && record.finals == u32::from(action.is_final());
        let intrudes =
            |other: &Delivered| other.broker == broker && of.received < other.requested && other.received < sent;
        if held_lock && record.deliveries.iter().any(intrudes) {
            self.findings.note(Anomaly::TwoHolders {
                partition,
                offset,
                broker,
            });
        }
        record.may_be_finished |= of.count >= DELIVERY_LIMIT;
        match outcome {
            _ if !action.is_final() => {}
            Ok(()) => {
                record.may_be_finished = true;
                record.confirmed.get_or_insert(at);
                history.forget_if_confirmed(offset);
            }
            Err(AcknowledgeError::Unknown(_)) => record.may_be_finished = true,
            Err(AcknowledgeError::Refused(_)) => record.finals -= 1,
        }
    }

    /// Whether the group may be done with this record.
    pub fn is_finished(&self, partition: i32, offset: i64) -> bool {
        self.partitions
            .get(&partition)
            .is_some_and(|history| history.is_finished(offset))
    }

    /// Whether the group may be done with all records below these end offsets.
    pub(crate) fn has_reached(&self, ends: &[i64]) -> bool {
        self.partitions
            .values()
            .zip(ends)
            .all(|(history, end)| history.unfinished(*end).next().is_none())
    }

    /// Reports the records below these end offsets that the cluster should have delivered, or delivered again.
    pub(crate) fn finish(&mut self, ends: &[i64]) {
        for ((&partition, history), end) in self.partitions.iter().zip(ends) {
            for offset in history.unfinished(*end) {
                self.findings.note(Anomaly::QueueSkip { partition, offset });
            }
        }
    }

    pub fn findings(&self) -> &Findings {
        &self.findings
    }

    pub fn totals(&self) -> QueueTotals {
        self.totals
    }
}

#[cfg(test)]
mod tests {
    use klamm_client::ErrorCode;

    use super::*;
    use crate::anomaly::Kind;

    type Outcome = Result<(), AcknowledgeError>;
    const REFUSED: Outcome = Err(AcknowledgeError::Refused(ErrorCode::InvalidRecordState));
    const UNKNOWN: Outcome = Err(AcknowledgeError::Unknown(ErrorCode::NetworkException));

    fn deliver(judge: &mut QueueJudge, offset: i64, broker: i32, fetch_ms: std::ops::Range<u64>) -> Delivered {
        let [requested, received] = [fetch_ms.start, fetch_ms.end].map(Duration::from_millis);
        let delivery = Delivered {
            partition: 0,
            offset,
            broker,
            count: 1,
            key: None,
            requested,
            received,
        };
        judge.delivered(delivery);
        delivery
    }

    fn acknowledge(judge: &mut QueueJudge, of: Delivered, action: Action, at_ms: u64, outcome: Outcome) {
        let acknowledgement = Acknowledgement {
            of,
            action,
            sent: Duration::from_millis(at_ms),
        };
        judge.sending(acknowledgement);
        judge.answered(acknowledgement, outcome, Duration::from_millis(at_ms + 1));
    }

    fn kinds(judge: &QueueJudge) -> Vec<Kind> {
        judge.findings().examples().map(Anomaly::kind).collect()
    }

    #[test]
    fn a_record_must_not_answer_a_fetch_that_follows_its_confirmation() {
        for (action, outcome, requested, found) in [
            (Action::Accept, Ok(()), 12, &[Kind::QueueRedelivery][..]),
            (Action::Reject, Ok(()), 12, &[Kind::QueueRedelivery]),
            (Action::Accept, Ok(()), 9, &[]),
            (Action::Accept, UNKNOWN, 12, &[]),
            (Action::Accept, REFUSED, 12, &[]),
            (Action::Release, Ok(()), 12, &[]),
        ] {
            let mut judge = QueueJudge::new(1, None);
            let first = deliver(&mut judge, 0, 1, 0..1);
            acknowledge(&mut judge, first, action, 10, outcome);
            deliver(&mut judge, 0, 2, requested..20);
            assert_eq!(kinds(&judge), found, "{action:?} {outcome:?} {requested}");
        }
    }

    #[test]
    fn a_record_is_skipped_unless_it_may_have_been_finished() {
        for (action, outcome, count, end, found) in [
            (Action::Accept, Ok(()), 1, 2, &[Kind::QueueSkip][..]),
            (Action::Accept, REFUSED, 1, 1, &[Kind::QueueSkip]),
            (Action::Release, Ok(()), 1, 1, &[Kind::QueueSkip]),
            (Action::Release, UNKNOWN, 1, 1, &[Kind::QueueSkip]),
            (Action::Accept, Ok(()), 1, 1, &[]),
            (Action::Accept, UNKNOWN, 1, 1, &[]),
            (Action::Accept, REFUSED, DELIVERY_LIMIT, 1, &[]),
        ] {
            let mut judge = QueueJudge::new(1, None);
            let first = deliver(&mut judge, 0, 1, 0..1);
            acknowledge(&mut judge, Delivered { count, ..first }, action, 10, outcome);
            assert_eq!(judge.has_reached(&[end]), found.is_empty());
            judge.finish(&[end]);
            assert_eq!(kinds(&judge), found, "{action:?} {outcome:?} {count} {end}");
        }
    }

    #[test]
    fn a_second_holder_counts_only_if_the_first_provably_kept_its_lock() {
        for (broker, requested, of_second, of_first, found) in [
            (1, 3, None, Ok(()), &[Kind::TwoHolders][..]),
            (1, 3, Some(REFUSED), Ok(()), &[Kind::TwoHolders]),
            (2, 3, None, Ok(()), &[]),
            (1, 0, None, Ok(()), &[]),
            (1, 3, None, REFUSED, &[]),
            (1, 3, Some(Ok(())), Ok(()), &[]),
        ] {
            let mut judge = QueueJudge::new(1, None);
            let first = deliver(&mut judge, 0, 1, 1..2);
            let second = deliver(&mut judge, 0, broker, requested..4);
            if let Some(outcome) = of_second {
                acknowledge(&mut judge, second, Action::Accept, 5, outcome);
            }
            acknowledge(&mut judge, first, Action::Accept, 10, of_first);
            assert_eq!(kinds(&judge), found, "{broker} {requested} {of_second:?} {of_first:?}");
        }
    }

    #[test]
    fn old_records_are_forgotten_but_still_checked() {
        let mut judge = QueueJudge {
            recent_max: 10,
            ..QueueJudge::new(1, None)
        };
        for offset in (0..1000).filter(|offset| *offset != 7) {
            let delivery = deliver(&mut judge, offset as i64, 1, offset..offset + 1);
            acknowledge(&mut judge, delivery, Action::Accept, offset + 1, Ok(()));
        }
        assert_eq!(judge.partitions[&0].records.len(), 12);
        deliver(&mut judge, 3, 1, 2000..2001);
        judge.finish(&[1000]);
        let found: Vec<_> = judge.findings().examples().cloned().collect();
        let partition = 0;
        assert_eq!(
            found,
            [
                Anomaly::QueueRedelivery { partition, offset: 3 },
                Anomaly::QueueSkip { partition, offset: 7 }
            ]
        );
    }
}
