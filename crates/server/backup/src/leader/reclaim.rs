//! Carries out `klamm bucket reclaim`, which ends a conflict with a second writer in favour of this cluster.

use klamm_broker::backend::RequestError;
use klamm_broker::backup_port::BackupPort;
use klamm_metadata_records::requests::update_backup_request::Update;
use klamm_restore_points::survey::clusters;
use klamm_restore_points::survey::conflicts::{self, Reclaim};
use klamm_tiering::keys::probe_prefix;
use klamm_types::ErrorCode;

use super::storage_error;

pub(super) async fn plan(port: &BackupPort) -> Result<Reclaim, RequestError> {
    let refusal = |message: String| RequestError {
        code: ErrorCode::PolicyViolation,
        message,
    };
    let (tier, image) = (port.tier(), port.image());
    if image.bucket_conflict().is_none() {
        return Err(refusal(
            "This cluster has found no second writer in its bucket, so there is nothing to reclaim.".to_owned(),
        ));
    }
    let generation = tier.ready().await.map_err(storage_error)?;
    let store = &tier.objects();
    let key = format!("{}clock-{:016x}", probe_prefix(generation), rand::random::<u64>());
    tier.bucket()
        .put(&key, vec![key.clone().into()])
        .await
        .map_err(storage_error)?;
    let now = clusters::modified(store, &key).await;
    tier.bucket().delete(vec![key]).await.map_err(storage_error)?;
    let now = now
        .map_err(storage_error)?
        .ok_or_else(|| storage_error("the store does not list a new object"))?;
    let planned = conflicts::reclaim(store, &image, now, tier.config().limits.heartbeat_interval()).await;
    planned
        .map_err(storage_error)?
        .map_err(|doubt| refusal(doubt.to_string()))
}

pub(super) async fn run(port: &BackupPort) -> Result<(), RequestError> {
    let (reclaim, bucket) = (plan(port).await?, port.tier().bucket());
    for (key, bytes) in reclaim.puts {
        bucket.put(&key, vec![bytes]).await.map_err(storage_error)?;
    }
    bucket.delete(reclaim.deletions).await.map_err(storage_error)?;
    let decided = crate::update(port, Update::Reclaim(reclaim.request)).await;
    decided.map_err(|_| storage_error("the controller has not confirmed the new generation; run the command again"))?;
    tracing::info!("this cluster has reclaimed its bucket, and continues in a new generation");
    Ok(())
}
