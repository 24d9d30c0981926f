//! The part of `klamm bucket check` that covers each cluster's newest complete restore point.

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_restore_points::restore::lineage::Lineage;
use klamm_restore_points::survey::catalog::View;
use klamm_restore_points::survey::clusters::{FoundPoint, Points, choose_point};
use klamm_restore_points::survey::{self, Copies, logs};
use klamm_restore_points::{Point, Wanted};
use klamm_tiering::survey::found;
use klamm_types::{Offset, TopicPartition};

use super::check::{ATTEMPTS, Checked, Checker};

const PARTITIONS_AT_ONCE: usize = 8;
/// Stands for a topic's name in the result for the point and its metadata.
const METADATA: &str = "(metadata)";

impl Checker {
    /// A running cluster may replace the point during the check, and delete its objects.
    pub(super) async fn backup(&self, lineage: &Lineage) -> anyhow::Result<Vec<Checked>> {
        let mut results = Vec::new();
        let mut checked = None;
        for _ in 0..ATTEMPTS {
            let newest = choose_point(&self.store, &lineage.generations(), Points::Complete, Wanted::Newest).await?;
            let Some(newest) = newest.filter(|&newest| checked.replace(newest) != Some(newest)) else {
                break;
            };
            results = self.point(newest).await?;
            if results.iter().all(|result| result.problems.is_empty()) {
                break;
            }
        }
        Ok(results)
    }

    async fn point(&self, chosen: FoundPoint) -> anyhow::Result<Vec<Checked>> {
        let blank = |topic: &str| Checked {
            generation: chosen.generation.to_string(),
            point: Some(chosen.name.round),
            topic: topic.to_owned(),
            ..Checked::default()
        };
        let problem = found(survey::check_point(&self.store, &chosen.key()).await)?.err();
        let mut results = Vec::from_iter(problem.map(|problem| Checked {
            problems: vec![problem],
            ..blank(METADATA)
        }));
        if let Ok(point) = found(survey::point(&self.store, &chosen.key(), Copies::Either).await)?.map(Arc::new) {
            let named = point.entries().map(|(key, _)| (key, &point.topics[&key.topic].name));
            let wanted = named.filter(|(_, name)| self.wants(name));
            let checks = Vec::from_iter(wanted.map(|(key, name)| self.entry(&point, key, blank(name))));
            results.extend(
                stream::iter(checks)
                    .buffered(PARTITIONS_AT_ONCE)
                    .try_collect::<Vec<_>>()
                    .await?,
            );
        }
        Ok(results)
    }

    async fn entry(&self, point: &Arc<Point>, key: TopicPartition, mut result: Checked) -> anyhow::Result<Checked> {
        result.partition = key.partition.0;
        result.log_start = point.entry(key).map(|entry| entry.bounds.log_start.0);
        if let Some(index) = point.entry(key).and_then(|entry| entry.index.as_deref()) {
            result
                .problems
                .extend(found(survey::check_index(&self.store, index).await)?.err());
        }
        let located = logs::locate(&self.store, &View::Point(Arc::clone(point)), key).await?;
        match found(logs::log(&self.store, &located, Offset(0)).await)? {
            Ok(log) => self.objects(&log.objects, &Default::default(), &mut result).await?,
            Err(problem) => result.problems.push(problem),
        }
        result.problems.dedup();
        Ok(result)
    }
}
