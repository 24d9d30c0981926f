//! One follower as its leader sees it, and the history by which its lag is measured.
//!
//! A replica is in sync if it holds the records that the most advanced replica held `replica.lag.time.max.ms` ago. It
//! may stay behind for longer while it slowly receives a large batch, or keeps pace with the others (`pace`).

use std::collections::VecDeque;
use std::time::Duration;

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{BrokerEpoch, HighWatermark, LogStartOffset, Moment, Offset};

use super::pursuit::Pursuit;
use crate::effect::Lane;
use crate::event::SubscriptionNumber;
use crate::throttle::Allowance;
use crate::view::Durability;

/// The offsets that a follower has acknowledged; `flushed <= written`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Acked {
    pub written: Offset,
    pub flushed: Offset,
    /// The log start on the follower's disk; `None` if its version does not report it.
    pub log_start: Option<LogStartOffset>,
    pub is_storing_endorsements: bool,
}

impl Acked {
    /// The offset that counts under the topic's durability.
    pub fn durable_end(self, durability: Durability) -> Offset {
        match durability {
            Durability::Fsync if is_planted(Bug::CountWrittenAsFlushed) => self.written,
            Durability::Fsync => self.flushed,
            Durability::Replicated => self.written,
        }
    }
}

/// The newest subscription of a follower, while its stream is open.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub number: SubscriptionNumber,
    pub broker_epoch: BrokerEpoch,
    /// Everything below this offset has been handed to the stream.
    pub sent: Offset,
    /// Everything below this offset has arrived and is written.
    pub arrived: Offset,
    /// Bytes that may still be sent; negative after a batch larger than the remaining credit.
    pub credit: i64,
    /// Set while the leader throttles this follower.
    pub allowance: Option<Allowance>,
    /// A push has been issued and not answered.
    pub pushing: bool,
    pub lane: Lane,
    /// The lane to change to once everything sent has arrived, because messages on different lanes may overtake each
    /// other.
    pub moving_to: Option<Lane>,
    /// The high watermark and log start last sent to the follower.
    pub told: (HighWatermark, LogStartOffset),
    /// The progress of a follower that receives large batches in parts.
    pub receiving: Option<Receiving>,
}

#[derive(Debug)]
pub(crate) struct Peer {
    /// The broker epoch in the metadata. `acked` holds only for this registration.
    pub broker_epoch: Option<BrokerEpoch>,
    /// Acknowledged under this leader epoch and this registration; `None` before the first acknowledgement.
    pub acked: Option<Acked>,
    pub subscription: Option<Subscription>,
    /// The newest subscription ever seen: older ones that arrive late are dropped.
    pub newest: (BrokerEpoch, SubscriptionNumber),
    /// When the follower's last subscription ended, if it has none now.
    pub silent_since: Moment,
    /// It subscribed below the high watermark while it was in the ISR.
    pub lost_data: bool,
    /// Replaces the log's recopy offset once the follower has subscribed with an empty log: only tombstones that expire
    /// after that moment matter.
    pub recopy_offset: Option<Offset>,
    /// Set from the start of a full copy until the follower joins the ISR.
    pub full_copy: Option<FullCopy>,
    pub pursuit: Option<Box<Pursuit>>,
}

/// A follower's attempt to copy the whole log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FullCopy {
    First {
        since: Moment,
    },
    /// The follower had to discard its log because it had missed expired tombstones.
    Repeated,
}

impl Peer {
    pub fn new(broker_epoch: Option<BrokerEpoch>, now: Moment) -> Peer {
        Peer {
            broker_epoch,
            acked: None,
            subscription: None,
            newest: (BrokerEpoch::NONE, SubscriptionNumber(0)),
            silent_since: now,
            lost_data: false,
            recopy_offset: None,
            full_copy: None,
            pursuit: None,
        }
    }

    pub fn durable_end(&self, durability: Durability) -> Option<Offset> {
        self.acked.map(|acked| acked.durable_end(durability))
    }

    pub fn is_storing_endorsements(&self) -> bool {
        self.acked.is_some_and(|acked| acked.is_storing_endorsements)
    }

    /// Until when the high watermark waits for this follower, which is outside the ISR.
    pub fn awaited_until(&self) -> Option<Moment> {
        self.pursuit.as_ref()?.awaited_until
    }

    pub fn end_subscription(&mut self, now: Moment) -> Option<Subscription> {
        let ended = self.subscription.take();
        if ended.is_some() {
            self.silent_since = now;
        }
        ended
    }
}

/// How many samples the lag time is divided into. A follower is found late by up to one sample too late, never too
/// early.
const SAMPLES: u32 = 20;

/// A large batch, or a stall of all replicas at once, may take this many times `replica.lag.time.max.ms`. With
/// the default, which is short to detect dead followers early, this is as long as Kafka's default allows any follower.
pub(super) const STALL_LAG_FACTOR: u32 = 15;

/// A follower that receives large batches in parts. As in Kafka's check of fetches, a follower that reaches the log end
/// of an earlier check was in sync at the time of that check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Receiving {
    /// When it last reported parts.
    told: Moment,
    /// It has everything that the log held at this moment.
    in_sync: Moment,
    /// The moment of the last check, and the log end at that time.
    look: (Moment, Offset),
}

impl Receiving {
    /// The state of a follower that has just reported parts. `before` is its previous state.
    pub fn noted(before: Option<Receiving>, now: Moment, log_end: Offset, lag_time_max: Duration) -> Receiving {
        match before {
            Some(before) if now < before.told + lag_time_max => Receiving { told: now, ..before },
            _ => Receiving {
                told: now,
                in_sync: now,
                look: (now, log_end),
            },
        }
    }

    pub fn acknowledged(&mut self, now: Moment, acknowledged: Offset, log_end: Offset) {
        if acknowledged >= self.look.1 {
            self.in_sync = self.look.0;
            self.look = (now, log_end);
        }
    }

    /// When it falls, or fell, out of sync: it reports no more parts, or has been behind for too long.
    pub fn late_at(&self, lag_time_max: Duration) -> Moment {
        (self.told + lag_time_max).min(self.in_sync + lag_time_max * STALL_LAG_FACTOR)
    }
}

/// The log end of the most advanced replica over the last `replica.lag.time.max.ms`.
#[derive(Debug)]
pub(crate) struct LagSamples {
    /// The log end at the start of the window; `None` while the window reaches back to before the leader epoch.
    base: Option<(Moment, Offset)>,
    /// Log ends, each with the moment from which it counts. Both rise. The last moment may be in the future.
    samples: VecDeque<(Moment, Offset)>,
}

impl LagSamples {
    pub fn new(now: Moment, log_end: Offset) -> LagSamples {
        LagSamples {
            base: None,
            samples: VecDeque::from([(now, log_end)]),
        }
    }

    /// Adds a log end, unless another replica has already reached it.
    pub fn note(&mut self, now: Moment, log_end: Offset, lag_time_max: Duration) {
        let newest = self.samples.back().or(self.base.as_ref());
        if newest.is_some_and(|&(_, end)| end >= log_end) {
            return;
        }
        self.prune(now, lag_time_max);
        match self.samples.back_mut() {
            Some((from, end)) if *from >= now => *end = log_end,
            _ => self.samples.push_back((now + lag_time_max / SAMPLES, log_end)),
        }
    }

    /// Moves the start of the window forward.
    pub fn prune(&mut self, now: Moment, lag_time_max: Duration) {
        while let Some(&(from, end)) = self.samples.front() {
            if from + lag_time_max > now {
                break;
            }
            self.base = Some((from, end));
            self.samples.pop_front();
        }
    }

    /// Whether `acknowledged` reaches the log end at the start of the window.
    pub fn reaches(&self, acknowledged: Option<Offset>) -> bool {
        self.base
            .is_none_or(|(_, base)| acknowledged.is_some_and(|offset| offset >= base))
    }

    /// When a replica that stays at `acknowledged` falls, or fell, out of sync. `None` if it holds everything.
    pub fn late_at(&self, acknowledged: Option<Offset>, lag_time_max: Duration) -> Option<Moment> {
        let beyond = |&&(_, end): &&(Moment, Offset)| acknowledged.is_none_or(|offset| offset < end);
        let first = self.base.iter().chain(&self.samples).find(beyond);
        first.map(|&(from, _)| from + lag_time_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAG: Duration = Duration::from_millis(2000);

    fn at(ms: u64) -> Moment {
        Moment(ms * 1000)
    }

    #[test]
    fn late_is_who_misses_what_is_older_than_the_window() {
        let mut samples = LagSamples::new(at(0), Offset(10));
        assert!(samples.reaches(None), "nobody is late before a window has passed");
        assert_eq!(samples.late_at(None, LAG), Some(at(2000)));
        assert_eq!(samples.late_at(Some(Offset(10)), LAG), None);

        samples.note(at(1000), Offset(20), LAG);
        samples.note(at(1050), Offset(30), LAG);
        assert_eq!(samples.late_at(Some(Offset(10)), LAG), Some(at(3100)));

        samples.prune(at(2000), LAG);
        assert!(!samples.reaches(None) && !samples.reaches(Some(Offset(9))) && samples.reaches(Some(Offset(10))));
        samples.prune(at(3100), LAG);
        assert!(!samples.reaches(Some(Offset(29))) && samples.reaches(Some(Offset(30))));
    }

    #[test]
    fn parts_of_large_batches_give_time_but_not_without_end() {
        let noted = |before, ms, end| Receiving::noted(before, at(ms), Offset(end), LAG);
        let mut receiving = noted(None, 500, 10);
        assert_eq!(receiving.late_at(LAG), at(2500));
        receiving = noted(Some(receiving), 2400, 20);
        assert_eq!(receiving.late_at(LAG), at(4400));
        // It never reaches the log end recorded at 500 ms.
        for ms in (2400..40_000).step_by(500) {
            receiving.acknowledged(at(ms), Offset(9), Offset(30));
            receiving = noted(Some(receiving), ms, 30);
        }
        assert_eq!(receiving.late_at(LAG), at(30_500));
        // It reaches that log end, so it was in sync at 500 ms. Next it must reach the current log end.
        receiving.acknowledged(at(40_000), Offset(10), Offset(30));
        assert_eq!((receiving.in_sync, receiving.look), (at(500), (at(40_000), Offset(30))));
        receiving.acknowledged(at(41_000), Offset(29), Offset(50));
        receiving.acknowledged(at(42_000), Offset(30), Offset(60));
        assert_eq!(receiving.in_sync, at(40_000));
        // Parts that arrive long after the last ones start a new measurement.
        assert_eq!(noted(Some(receiving), 90_000, 70), noted(None, 90_000, 70));
    }

    #[test]
    fn the_window_is_bounded() {
        let mut samples = LagSamples::new(at(0), Offset(0));
        for ms in 1..100_000 {
            samples.note(at(ms), Offset(ms as i64), LAG);
            assert!(samples.samples.len() <= SAMPLES as usize + 2);
        }
        assert!(samples.reaches(Some(Offset(98_000))) && !samples.reaches(Some(Offset(97_000))));
    }
}
