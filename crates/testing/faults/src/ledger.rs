//! The observations of a run: the judge's findings, and when each partition took and returned records.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use klamm_verify::{Audiences, Ending, Event, Judge, Limits, Outcome, Reader, Recorder, Value, Verdict};
use parking_lot::Mutex;

use crate::loss::{Acknowledged, Partition};

/// Filled by the tasks of the load, read by the run.
pub struct Ledger(Mutex<Inner>);

struct Inner {
    judge: Judge,
    partitions: BTreeMap<i32, Times>,
}

/// Times since the start of the run, not quite in order.
#[derive(Clone, Default)]
struct Times {
    acknowledged: Vec<Duration>,
    read: Vec<Duration>,
    /// The value and offset of each acknowledged record, in the order of `acknowledged`.
    places: Vec<(Value, i64)>,
    /// The offsets of `read`.
    offsets: Vec<i64>,
    /// The value that the reader found at each offset, without what was cut off.
    log: BTreeMap<i64, Option<Value>>,
    cuts: Vec<i64>,
    /// The offset at which the reader last found each value.
    found_at: BTreeMap<Value, i64>,
    /// Acknowledgements that contradict the reader. After a loss, a retry can succeed before the reader has noticed the
    /// truncation, so the judge gets these events at the next truncation, or else at the end.
    contradictions: Vec<Event>,
}

impl Times {
    fn partition(&self) -> Partition {
        let acknowledged = self.acknowledged.iter().zip(&self.places);
        let acknowledged = acknowledged.map(|(&at, &(value, offset))| Acknowledged {
            at,
            offset,
            is_lost: self.log.get(&offset) != Some(&Some(value)),
        });
        Partition {
            acknowledged: acknowledged.collect(),
            reads: self.read.iter().copied().zip(self.offsets.iter().copied()).collect(),
            cuts: self.cuts.clone(),
        }
    }
}

/// The longest times without a write and without a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gaps {
    pub write: Option<Duration>,
    pub read: Option<Duration>,
}

impl Ledger {
    pub fn new(partitions: i32, with_group: bool) -> Ledger {
        let mut judge = Judge::new(Limits::NONE);
        for partition in 0..partitions {
            let readers = [(0, Some(0))].into();
            let group = with_group.then_some(0);
            judge.expect(partition, Audiences { readers, group });
        }
        let partitions = BTreeMap::new();
        Ledger(Mutex::new(Inner { judge, partitions }))
    }

    /// The longest gaps of a partition that ended after `since` and began before `until`.
    pub fn gaps(&self, partition: i32, since: Duration, until: Duration) -> Gaps {
        let inner = self.0.lock();
        let times = inner.partitions.get(&partition);
        let longest = |of: fn(&Times) -> &Vec<Duration>| times.and_then(|times| longest(of(times), since, until));
        Gaps {
            write: longest(|times| &times.acknowledged),
            read: longest(|times| &times.read),
        }
    }

    /// The number of acknowledgements of all partitions in a period.
    pub fn acknowledged_between(&self, from: Duration, to: Duration) -> usize {
        let inner = self.0.lock();
        let times = inner.partitions.values().flat_map(|times| &times.acknowledged);
        times.filter(|at| **at >= from && **at < to).count()
    }

    /// The acknowledgements of some partitions in each `step` of a period.
    pub fn timeline(&self, partitions: &[i32], period: Range<Duration>, step: Duration) -> Vec<u32> {
        let slot = |at: Duration| ((at - period.start).as_nanos() / step.as_nanos()) as usize;
        let mut counts = vec![0; slot(period.end)];
        let inner = self.0.lock();
        let partitions = partitions
            .iter()
            .filter_map(|partition| inner.partitions.get(partition));
        for &at in partitions
            .flat_map(|times| &times.acknowledged)
            .filter(|&&at| at >= period.start)
        {
            if let Some(count) = counts.get_mut(slot(at)) {
                *count += 1;
            }
        }
        counts
    }

    /// Every partition, as its producers and its reader saw it.
    pub fn partitions(&self) -> BTreeMap<i32, Partition> {
        let inner = self.0.lock();
        let partitions = inner.partitions.iter();
        partitions.map(|(&number, times)| (number, times.partition())).collect()
    }

    /// Completes the verdict. Call it after every reader has read to the end, or has had the time to.
    pub fn finish(&self) -> Verdict {
        let mut inner = self.0.lock();
        let Inner { judge, partitions } = &mut *inner;
        for (&partition, times) in partitions {
            for event in times.contradictions.drain(..) {
                judge.step(partition, event);
            }
        }
        judge.finish(Ending::Read);
        Verdict::of(judge)
    }

    /// Sends without a response.
    pub fn under_way(&self) -> u64 {
        let totals = self.0.lock().judge.totals();
        totals.sent - totals.acknowledged - totals.refused - totals.unknown
    }

    /// Sends that failed or have an unknown outcome.
    pub fn failures(&self) -> u64 {
        let totals = self.0.lock().judge.totals();
        totals.refused + totals.unknown
    }
}

/// The longest gap between neighbouring times that ended after `since` and began before `until`; `None` if there is
/// none.
fn longest(times: &[Duration], since: Duration, until: Duration) -> Option<Duration> {
    let mut times = times.to_vec();
    times.sort_unstable();
    let around = times.windows(2).filter(|pair| pair[1] >= since && pair[0] < until);
    around.map(|pair| pair[1] - pair[0]).max()
}

impl Recorder for Ledger {
    fn note(&self, at: Duration, partition: i32, event: Event) {
        let mut inner = self.0.lock();
        let times = inner.partitions.entry(partition).or_default();
        let mut postponed = Vec::new();
        match event {
            Event::Settled {
                value,
                outcome: Outcome::Acknowledged { offset, at },
            } => {
                times.acknowledged.push(at);
                times.places.push((value, offset));
                if times.found_at.get(&value).is_some_and(|&found| found != offset) {
                    return times.contradictions.push(event);
                }
            }
            Event::Read {
                reader: Reader::Partition(_),
                offset,
                value,
            } => {
                times.read.push(at);
                times.offsets.push(offset);
                times.log.insert(offset, value);
                times.found_at.extend(value.map(|value| (value, offset)));
            }
            Event::Cut { offset } => {
                times.cuts.push(offset);
                times.log.split_off(&offset);
                times.found_at.retain(|_, found| *found < offset);
                postponed = std::mem::take(&mut times.contradictions);
            }
            _ => {}
        }
        for event in [event].into_iter().chain(postponed) {
            inner.judge.step(partition, event);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn only_a_truncation_excuses_an_acknowledgement_at_another_offset() {
        let [lost, retried] = [0, 1].map(|producer| Value { producer, number: 0 });
        let read = |offset, value| Event::Read {
            reader: Reader::Partition(0),
            offset,
            value: Some(value),
        };
        let acknowledged_at_zero = |value| Event::Settled {
            value,
            outcome: Outcome::Acknowledged { offset: 0, at: ms(0) },
        };
        for is_truncated in [false, true] {
            let mut events = Vec::from([lost, retried].map(|value| Event::Sent { value }));
            events.extend([acknowledged_at_zero(lost), read(0, lost), read(1, retried)]);
            events.push(acknowledged_at_zero(retried));
            if is_truncated {
                events.extend([Event::Cut { offset: 0 }, read(0, retried)]);
            }
            let ledger = Ledger::new(1, false);
            for event in events {
                ledger.note(ms(0), 0, event);
            }
            let verdict = ledger.finish();
            assert_eq!(verdict.inconsistent == 0, is_truncated, "{verdict:?}");
        }
    }

    #[test]
    fn gaps_belong_to_the_blow_that_made_them() {
        let ledger = Ledger::new(1, false);
        for (number, at) in [0, 10, 250, 260, 700, 710].into_iter().enumerate() {
            let value = Value {
                producer: 0,
                number: number as u64,
            };
            let offset = number as i64;
            ledger.note(ms(at), 0, Event::Sent { value });
            let outcome = Outcome::Acknowledged { offset, at: ms(at) };
            ledger.note(ms(at), 0, Event::Settled { value, outcome });
            let (reader, value) = (Reader::Partition(0), Some(value));
            ledger.note(ms(at + 5), 0, Event::Read { reader, offset, value });
        }
        let gap = Gaps {
            write: Some(ms(240)),
            read: Some(ms(240)),
        };
        assert_eq!(ledger.gaps(0, ms(20), ms(255)), gap);
        assert_eq!(ledger.gaps(0, ms(255), ms(900)).write, Some(ms(440)));
        let none = Gaps {
            write: None,
            read: None,
        };
        assert_eq!(ledger.gaps(0, ms(720), ms(900)), none, "nothing came back");
        assert_eq!(ledger.gaps(1, ms(0), ms(900)), none);
        assert_eq!(ledger.acknowledged_between(ms(10), ms(260)), 2);
        assert!(ledger.partitions()[&0].acknowledged.iter().all(|one| !one.is_lost));
        ledger.note(ms(720), 0, Event::Cut { offset: 4 });
        let seen = &ledger.partitions()[&0];
        let lost: Vec<i64> = seen
            .acknowledged
            .iter()
            .filter(|one| one.is_lost)
            .map(|one| one.offset)
            .collect();
        assert_eq!((lost, &seen.cuts), (vec![4, 5], &vec![4]));
        let verdict = ledger.finish();
        assert!(verdict.lost == 2 && verdict.acknowledged == 6, "{verdict:?}");
        assert_eq!(ledger.failures(), 0);
    }
}
