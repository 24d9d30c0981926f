//! The checks of key order and backoff.
//!
//! A consumer may see a delivery long after the broker has granted it, and a record can be finished before its consumer
//! has the confirmation. Each check therefore reports only histories that no such delay explains.

use std::time::Duration;

use super::{DELIVERY_LIMIT, Delivered, Partition, QueueJudge};
use crate::anomaly::Anomaly;

/// The longest wait of a backoff that begins with `first`.
pub(crate) fn backoff_max(first: Duration) -> Duration {
    first * 2
}

impl Partition {
    /// Whether the broker may already have finished the record, even if no response has said so.
    fn may_be_over(&self, offset: i64) -> bool {
        let is_last_attempt = |delivery: &Delivered| delivery.count >= DELIVERY_LIMIT;
        self.is_finished(offset)
            || self
                .records
                .get(&offset)
                .is_some_and(|record| record.finals > 0 || record.deliveries.iter().any(is_last_attempt))
    }
}

impl QueueJudge {
    /// Compares a delivery with the newest record of its key, whose predecessors were checked in the same way.
    pub(super) fn check_key_order(&mut self, delivery: Delivered) {
        let (partition, Some(key)) = (delivery.partition, delivery.key) else {
            return;
        };
        let history = self.partitions.entry(partition).or_default();
        let newest = *history.newest_of_key.entry(key).or_insert(delivery);
        let (earlier, later) = (newest.offset.min(delivery.offset), newest.offset.max(delivery.offset));
        if earlier == later {
            return;
        }
        if later == delivery.offset {
            history.newest_of_key.insert(key, delivery);
        }
        self.totals.ordered += 1;
        let has_returned = earlier == delivery.offset && newest.received < delivery.requested;
        if has_returned || !history.may_be_over(earlier) {
            self.findings.note(Anomaly::KeyDisorder {
                partition,
                earlier,
                later,
            });
        }
    }

    /// A backoff begins after its failed delivery was requested, whether a release, an expiry or a crash ends the delivery.
    /// A failure that a dead leader has not stored needs no backoff, and does not raise the delivery count.
    pub(super) fn check_backoff(&mut self, delivery: Delivered) {
        let Delivered { partition, offset, .. } = delivery;
        let history = self.partitions.get(&partition);
        let (Some(first), Some(record)) = (self.backoff, history.and_then(|history| history.records.get(&offset)))
        else {
            return;
        };
        let early_by = |&other: &Delivered| {
            let (failed, retry) = if other.count < delivery.count {
                (other, delivery)
            } else {
                (delivery, other)
            };
            let wait = if failed.count < 2 { first } else { backoff_max(first) };
            // A deposed leader may repeat an attempt later, so the earliest request counts.
            let repeats = record.deliveries.iter().filter(|repeat| repeat.count == failed.count);
            let began = repeats.fold(failed.requested, |began, repeat| began.min(repeat.requested));
            // The broker's clock may run slightly faster.
            (began + wait - wait / 100).saturating_sub(retry.received)
        };
        let others = record.deliveries.iter().filter(|other| other.count != delivery.count);
        let Some(early) = others.map(early_by).max() else {
            return;
        };
        self.totals.backed_off += 1;
        if !early.is_zero() {
            self.findings.note(Anomaly::EarlyRetry {
                partition,
                offset,
                early_ms: u64::try_from(early.as_millis()).unwrap_or(u64::MAX),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::anomaly::Kind;
    use crate::queue::{Acknowledgement, Action};

    #[derive(Clone, Copy, Debug)]
    enum Step {
        /// The offset, the key, the delivery count, and the time of the fetch in milliseconds.
        Deliver(i64, Option<u8>, u16, u64),
        /// Acknowledges the latest delivery; the response is still outstanding.
        Send(Action),
    }
    use Step::{Deliver, Send};

    const A: Option<u8> = Some(1);

    /// Each response arrives after the preceding steps, and at least 1 ms after its request.
    fn judge(backoff: Option<Duration>, steps: &[Step]) -> Vec<Kind> {
        let (mut judge, mut latest, mut now) = (QueueJudge::new(1, backoff), None, Duration::ZERO);
        for &step in steps {
            match step {
                Deliver(offset, key, count, requested_ms) => {
                    let requested = Duration::from_millis(requested_ms);
                    now = now.max(requested + Duration::from_millis(1));
                    judge.delivered(*latest.insert(Delivered {
                        partition: 0,
                        offset,
                        broker: 1,
                        count,
                        key,
                        requested,
                        received: now,
                    }));
                }
                Send(action) => judge.sending(Acknowledgement {
                    of: latest.unwrap(),
                    action,
                    sent: now,
                }),
            }
        }
        judge.findings().examples().map(Anomaly::kind).collect()
    }

    #[test]
    fn a_key_advances_only_past_records_that_may_be_finished() {
        let (first, second, accept) = (Deliver(0, A, 1, 0), Deliver(1, A, 1, 10), Send(Action::Accept));
        let good: [&[Step]; 6] = [
            &[first, accept, second],
            &[first, Send(Action::Reject), second],
            &[Deliver(0, A, DELIVERY_LIMIT, 0), second],
            &[first, Deliver(1, Some(2), 1, 10)],
            &[Deliver(1, None, 1, 0), Deliver(0, None, 1, 10)],
            // The response of a former leader arrives late.
            &[first, accept, second, Deliver(0, A, 1, 0)],
        ];
        for steps in good {
            assert_eq!(judge(None, steps), [], "{steps:?}");
        }
        let bad: [&[Step]; 5] = [
            &[first, second],
            &[first, Send(Action::Release), second],
            &[first, Send(Action::Renew), second],
            &[second, accept, first],
            // The key advanced before the acceptance was stored, and a new leader has lost it.
            &[first, accept, second, Deliver(0, A, 1, 20)],
        ];
        for steps in bad {
            assert_eq!(judge(None, steps), [Kind::KeyDisorder], "{steps:?}");
        }
    }

    #[test]
    fn a_repeated_attempt_does_not_restart_the_backoff() {
        let steps = [
            Deliver(0, None, 1, 0),
            Deliver(0, None, 1, 50),
            Deliver(0, None, 2, 100),
        ];
        assert_eq!(judge(Some(Duration::from_millis(100)), &steps), []);
    }

    #[test]
    fn a_retry_is_early_only_if_the_failure_was_counted() {
        for (failed_count, retry_count, retry_ms, found) in [
            (1, 2, 100, &[][..]),
            (1, 2, 50, &[Kind::EarlyRetry]),
            (1, 1, 50, &[]),
            (2, 3, 150, &[Kind::EarlyRetry]),
            (2, 3, 200, &[]),
            (4, 5, 200, &[]),
        ] {
            let (failed, retry) = (
                Deliver(0, None, failed_count, 0),
                Deliver(0, None, retry_count, retry_ms),
            );
            for steps in [[failed, retry], [retry, failed]] {
                assert_eq!(judge(Some(Duration::from_millis(100)), &steps), found, "{steps:?}");
                assert_eq!(judge(None, &steps), []);
            }
        }
    }
}
