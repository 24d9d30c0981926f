//! The part of `klamm bucket check` that reads the writers' marks. A bucket can be consistent in itself, and still lack
//! what the cluster has committed.

use std::collections::BTreeMap;

use klamm_restore_points::restore::lineage::Lineage;
use klamm_tiering::survey::{self, found};
use klamm_tiering::{Mark, PartitionPrefix, TieredEnds, keys};
use klamm_types::{Offset, Uuid};

use super::check::{ATTEMPTS, Checked, Checker};

/// What the clusters in a bucket have last said about themselves.
#[derive(Default)]
pub(super) struct Writers {
    /// The generations with an unresolved conflict.
    pub conflicts: Vec<Uuid>,
    reclaimed: Vec<String>,
    ends: BTreeMap<PartitionPrefix, Offset>,
}

impl Checker {
    pub(super) async fn writers(&self, lineages: &[Lineage]) -> anyhow::Result<Writers> {
        let mut writers = Writers::default();
        for generation in lineages.iter().flat_map(Lineage::generations) {
            let marks = survey::marks(&self.store, generation).await?;
            if marks.contains_key(&Mark::Reclaimed) {
                writers.reclaimed.push(generation.to_string());
                continue;
            }
            if lineages.iter().all(|lineage| lineage.newest().generation != generation) {
                continue;
            }
            if marks.keys().any(|mark| mark.common_round().is_some()) {
                writers.conflicts.push(generation);
            }
            for stamp in marks.into_keys().rev().filter(|mark| mark.is_stamp()).take(ATTEMPTS) {
                let key = stamp.key(generation);
                if let Ok(ends) =
                    found(survey::load(&self.store, &key, TieredEnds::BYTES_MAX, TieredEnds::decode).await)?
                {
                    let ends = ends.0.into_iter();
                    writers
                        .ends
                        .extend(ends.map(|(partition, end)| (PartitionPrefix { generation, partition }, end)));
                    break;
                }
            }
        }
        Ok(writers)
    }

    /// Adds a problem for each partition whose manifest ends below the end that was committed `before` the check.
    pub(super) async fn compare_ends(
        &self,
        before: &Writers,
        after: &Writers,
        results: &mut Vec<Checked>,
    ) -> anyhow::Result<()> {
        let numbered = results.iter().enumerate();
        let positions = BTreeMap::from_iter(numbered.map(|(position, one)| ((one.topic_id, one.partition), position)));
        for (prefix, end) in before.ends.iter().filter(|(prefix, _)| after.ends.contains_key(prefix)) {
            let (topic, partition) = (prefix.partition.topic, prefix.partition.partition.0);
            let problem = format!("the cluster has tiered the offsets below {end}, but no manifest reaches that far");
            if let Some(&position) = positions.get(&(topic, partition)) {
                let result = &mut results[position];
                // The manifests of a reclaimed generation may list an abandoned history.
                if after.reclaimed.contains(&result.generation) {
                    result.problems.push(
                        "the leader has stored no manifest since the bucket was reclaimed; its log names the cause"
                            .to_owned(),
                    );
                }
                result
                    .problems
                    .extend(result.tiered_end.is_some_and(|found| found < end.0).then_some(problem));
            } else if self.wants(&topic.to_string()) {
                let mark = keys::deleted_mark(prefix.generation, topic);
                if found(survey::load(&self.store, &mark, 1024, |_| Ok(())).await)?.is_err() {
                    results.push(Checked {
                        generation: prefix.generation.to_string(),
                        topic: topic.to_string(),
                        partition,
                        problems: vec![problem],
                        ..Checked::default()
                    });
                }
            }
        }
        Ok(())
    }
}
