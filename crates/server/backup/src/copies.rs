//! Reads batches of the newest restore point, for the repair of a damaged log.

use std::ops::Range;
use std::sync::Arc;

use klamm_record::Batch;
use klamm_restore_points::survey::catalog::View;
use klamm_restore_points::survey::{self, Copies, logs};
use klamm_tiering::survey::{Objects, StoreError, found};
use klamm_types::{Offset, TopicPartition};

/// Some batches from the first offset on. None if the point lacks them, or is damaged too.
pub(crate) async fn read(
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
