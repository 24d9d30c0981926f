//! Compares the records that were lost with those that may be, and checks that the loss was reported. A pure function.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, bail, ensure};

use crate::fault::Loss;

/// An acknowledged record of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledged {
    pub at: Duration,
    pub offset: i64,
    /// Its offset holds another record at the end, or none.
    pub is_lost: bool,
}

/// One partition, as its producers and its reader saw it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    pub acknowledged: Vec<Acknowledged>,
    /// When each offset was read.
    pub reads: Vec<(Duration, i64)>,
    /// The offsets at which the log was cut, as reported to the reader.
    pub cuts: Vec<i64>,
}

impl Partition {
    fn lost(&self) -> impl Iterator<Item = &Acknowledged> {
        self.acknowledged.iter().filter(|one| one.is_lost)
    }
}

/// How the loss came about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LossCauses {
    /// When an operator elected a leader, and its log end offsets at that time.
    pub chosen: Option<(Duration, BTreeMap<i32, i64>)>,
    /// When the machines lost power.
    pub power_lost: Option<Duration>,
    /// Partitions that have a possible loss in the metadata.
    pub told: BTreeSet<i32>,
}

impl LossCauses {
    /// How long before the power loss the oldest missing record was acknowledged.
    pub fn oldest(&self, partitions: &BTreeMap<i32, Partition>) -> Option<Duration> {
        let at = self.power_lost?;
        let lost = partitions.values().flat_map(Partition::lost);
        lost.map(|one| at.saturating_sub(one.at)).max()
    }
}

/// Counts the acknowledged records that are lost, if all of them may be.
///
/// # Errors
/// A record is lost that may not be, one is there that should be lost, or the loss was not reported.
pub fn allowed(loss: Loss, partitions: &BTreeMap<i32, Partition>, causes: &LossCauses) -> anyhow::Result<u64> {
    match loss {
        Loss::Nothing => {
            let cut = partitions.iter().find(|(_, partition)| !partition.cuts.is_empty());
            ensure!(
                cut.is_none(),
                "a consumer detected log truncation: {:?}",
                cut.map(|(number, _)| number)
            );
            return Ok(0);
        }
        Loss::BeyondChosen => {
            let (at, ends) = causes.chosen.as_ref().context("there was no unclean election")?;
            for (number, partition) in partitions {
                let end = *ends
                    .get(number)
                    .with_context(|| format!("partition {number} has no log"))?;
                beyond(partition, *at, end).with_context(|| format!("partition {number}"))?;
            }
        }
        Loss::Newest(age_max) => {
            let at = causes.power_lost.context("there was no power loss")?;
            for (number, partition) in partitions {
                newest(partition, at, age_max).with_context(|| format!("partition {number}"))?;
            }
        }
    }
    let losing = partitions
        .iter()
        .filter(|(_, partition)| partition.lost().next().is_some());
    let untold: Vec<i32> = losing
        .map(|(number, _)| *number)
        .filter(|number| !causes.told.contains(number))
        .collect();
    ensure!(
        untold.is_empty(),
        "partitions {untold:?} lost records, but the metadata does not report it"
    );
    let lost = partitions
        .values()
        .map(|partition| partition.lost().count() as u64)
        .sum();
    // After a power loss there may be nothing to lose, if a flush came just before; after an operator's election there
    // must be.
    let must_lose = loss == Loss::BeyondChosen;
    ensure!(
        lost > 0 || !must_lose,
        "no record was lost, so the fault proved nothing"
    );
    Ok(lost)
}

/// Exactly the records acknowledged before `at`, at offset `end` or later, are lost; a reader beyond `end` was told
/// once.
fn beyond(partition: &Partition, at: Duration, end: i64) -> anyhow::Result<()> {
    for one in &partition.acknowledged {
        let must_be_lost = one.at <= at && one.offset >= end;
        match (must_be_lost, one.is_lost) {
            (true, false) => bail!("offset {} survived, but the leader's log ended at {end}", one.offset),
            (false, true) => bail!("offset {} is lost, but the leader's log ended at {end}", one.offset),
            _ => {}
        }
    }
    let read = partition.reads.iter().filter(|(when, _)| *when <= at);
    let position = read.map(|(_, offset)| offset + 1).max().unwrap_or(0);
    let expected: &[i64] = if position > end { &[end] } else { &[] };
    ensure!(
        partition.cuts == expected,
        "a consumer at {position} should have detected truncations at {expected:?}, but detected {:?}",
        partition.cuts
    );
    Ok(())
}

/// Only the last records acknowledged before `at` are lost, and none of them is older than `age_max`.
fn newest(partition: &Partition, at: Duration, age_max: Duration) -> anyhow::Result<()> {
    let mut before: Vec<_> = partition.acknowledged.iter().filter(|one| one.at <= at).collect();
    before.sort_unstable_by_key(|one| one.offset);
    let first = before.iter().position(|one| one.is_lost).unwrap_or(before.len());
    if let Some(there) = before[first..].iter().find(|one| !one.is_lost) {
        let lost = before[first].offset;
        bail!("offset {lost} is lost, but the later offset {} survived", there.offset);
    }
    let old = before[first..].iter().find(|one| at - one.at > age_max);
    ensure!(
        old.is_none(),
        "a lost record was acknowledged {:?} before the power loss: {old:?}",
        old.map(|one| at - one.at).unwrap_or_default()
    );
    let later = partition.lost().find(|one| one.at > at);
    ensure!(
        later.is_none(),
        "a lost record was acknowledged after the power loss: {later:?}"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOST_AT: Duration = Duration::from_millis(1000);

    /// Ten records, one every 100 ms, each read at once. Those from `lost` on are lost before 1 s, and the reader is
    /// told.
    fn partition(lost: i64) -> Partition {
        let at = |offset: i64| Duration::from_millis(offset as u64 * 100);
        let acknowledged = |offset| Acknowledged {
            at: at(offset),
            offset,
            is_lost: offset >= lost,
        };
        // Other records take these offsets later.
        let later = |offset| Acknowledged {
            at: LOST_AT * 3,
            offset,
            is_lost: false,
        };
        Partition {
            acknowledged: (0..10).map(acknowledged).chain((lost..lost + 5).map(later)).collect(),
            reads: (0..10).map(|offset| (at(offset), offset)).collect(),
            cuts: vec![lost],
        }
    }

    fn chosen(end: i64) -> LossCauses {
        LossCauses {
            chosen: Some((LOST_AT, [(0, end)].into())),
            power_lost: Some(LOST_AT),
            told: [0].into(),
        }
    }

    fn judged(loss: Loss, partition: Partition, causes: &LossCauses) -> Result<u64, String> {
        allowed(loss, &[(0, partition)].into(), causes).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn exactly_what_lies_beyond_the_chosen_log_may_be_lost() {
        assert_eq!(judged(Loss::BeyondChosen, partition(6), &chosen(6)), Ok(4));
        let more = judged(Loss::BeyondChosen, partition(6), &chosen(7)).unwrap_err();
        assert!(more.contains("offset 6 is lost"), "{more}");
        let less = judged(Loss::BeyondChosen, partition(6), &chosen(5)).unwrap_err();
        assert!(less.contains("offset 5 survived"), "{less}");
        let mut later = partition(6);
        later.acknowledged.last_mut().unwrap().is_lost = true;
        assert!(judged(Loss::BeyondChosen, later, &chosen(6)).is_err());
    }

    #[test]
    fn who_has_read_what_is_lost_is_told_once() {
        for cuts in [vec![], vec![5], vec![6, 6]] {
            let silent = Partition { cuts, ..partition(6) };
            let said = judged(Loss::BeyondChosen, silent, &chosen(6)).unwrap_err();
            assert!(said.contains("should have detected truncations at [6]"), "{said}");
        }
        let mut behind = Partition {
            cuts: vec![],
            ..partition(6)
        };
        behind.reads.truncate(6);
        assert_eq!(judged(Loss::BeyondChosen, behind, &chosen(6)), Ok(4));
    }

    #[test]
    fn only_the_newest_may_go_with_the_power() {
        let loss = |ms| Loss::Newest(Duration::from_millis(ms));
        assert_eq!(judged(loss(400), partition(6), &chosen(0)), Ok(4));
        assert_eq!(
            chosen(0).oldest(&[(0, partition(6))].into()),
            Some(Duration::from_millis(400))
        );
        let old = judged(loss(399), partition(6), &chosen(0)).unwrap_err();
        assert!(old.contains("400ms before the power"), "{old}");
        let mut gap = partition(6);
        gap.acknowledged[8].is_lost = false;
        let gap = judged(loss(400), gap, &chosen(0)).unwrap_err();
        assert!(
            gap.contains("offset 6 is lost, but the later offset 8 survived"),
            "{gap}"
        );
        let mut later = partition(6);
        later.acknowledged.last_mut().unwrap().is_lost = true;
        assert!(
            judged(loss(400), later, &chosen(0))
                .unwrap_err()
                .contains("after the power loss")
        );
    }

    #[test]
    fn the_metadata_must_tell_and_something_must_happen() {
        let silent = LossCauses {
            told: BTreeSet::new(),
            ..chosen(6)
        };
        let said = judged(Loss::BeyondChosen, partition(6), &silent).unwrap_err();
        assert!(said.contains("the metadata does not report it"), "{said}");
        let whole = Partition {
            cuts: vec![],
            ..partition(10)
        };
        assert!(
            judged(Loss::BeyondChosen, whole.clone(), &chosen(10))
                .unwrap_err()
                .contains("proved nothing")
        );
        assert_eq!(judged(Loss::Newest(LOST_AT), whole.clone(), &chosen(10)), Ok(0));
        assert_eq!(judged(Loss::Nothing, whole, &LossCauses::default()), Ok(0));
        assert!(judged(Loss::Nothing, partition(6), &LossCauses::default()).is_err());
    }
}
