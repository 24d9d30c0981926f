//! Reads batches of the newest restore point, for the repair of a damaged log.

use std::ops::Range;
use std::sync::Arc;

use klamm_metadata::Image;
use klamm_record::Batch;
use klamm_restore_points::survey::catalog::View;
use klamm_restore_points::survey::clusters::{self, Points};
use klamm_restore_points::survey::conflicts::Disputes;
use klamm_restore_points::survey::{self, Copies, logs};
use klamm_tiering::survey::{Objects, StoreError, found};
use klamm_types::{Offset, TopicPartition};

/// Some batches from the first offset on. None if the point lacks them, or is damaged too.
pub(crate) async fn read(
    store: &dyn Objects,
    image: &Image,
    partition: TopicPartition,
    offsets: Range<Offset>,
) -> Result<Vec<Batch>, StoreError> {
    if let Some(partial) = &image.backup().partial {
        let batches = read_point(store, &partial.key, partition, offsets.clone()).await?;
        if !batches.is_empty() {
            return Ok(batches);
        }
    }
    match newest_complete_point(store, image).await? {
        Some(point) => read_point(store, &point, partition, offsets).await,
        None => Ok(Vec::new()),
    }
}

async fn read_point(
    store: &dyn Objects,
    point: &str,
    partition: TopicPartition,
    offsets: Range<Offset>,
) -> Result<Vec<Batch>, StoreError> {
    let read = async {
        let view = View::Point(Arc::new(survey::point(store, point, Copies::Either).await?));
        let log = logs::log(store, &logs::locate(store, &view, partition).await?, offsets.start).await?;
        match log
            .objects
            .iter()
            .find(|object| (object.base..object.end).contains(&offsets.start))
        {
            Some(object) => Ok(logs::read(store, object, &mut None, offsets).await?.0),
            None => Ok(Vec::new()),
        }
    };
    Ok(found(read.await)?.unwrap_or_default())
}

/// A new generation has no point of its own before the repair, because its first backup meets the damage.
async fn newest_complete_point(store: &dyn Objects, image: &Image) -> Result<Option<String>, StoreError> {
    if let Some(point) = &image.backup().newest {
        return Ok(Some(point.key.clone()));
    }
    let lineage = image.own_generations();
    let disputes = Disputes::load(store, &lineage, image).await?;
    let points = clusters::points(store, &lineage, Points::Complete, None).await?;
    Ok(points
        .iter()
        .rfind(|point| !disputes.covers(point))
        .map(|point| point.key()))
}
