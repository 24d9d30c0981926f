//! Carries out the sweeps that delete expired restore points. Points also expire while backups are off.

use std::time::Duration;

use klamm_broker::backup_port::BackupPort;
use klamm_metadata::Image;
use klamm_metadata_records::requests::update_backup_request::Update;
use klamm_restore_points::sweep::{Request, Sweep, Swept};
use klamm_restore_points::{schedule, survey};
use klamm_tiering::Address;
use klamm_tiering::survey::Objects;
use tokio::time::{Instant, timeout};

use crate::failure::Failure;
use crate::{FIRST_WAIT_MAX, Repairs, millis, until, update};

/// Stands for `klamm.backup.max.loss.ms` in the schedule while backups are off.
const INTERVAL_MIN_WHILE_OFF: Duration = Duration::from_secs(1);

/// Never returns. While backups are off, there are no `repairs`, and the sweeps end once only one point is left.
pub(crate) async fn run(port: &BackupPort, repairs: Option<&Repairs>) {
    let has_work = |image: &Image| image.backup().newest.is_some() && image.sweep_broker() == Some(port.node());
    let mut last = Instant::now();
    let mut longest = FIRST_WAIT_MAX;
    loop {
        until(port, has_work).await;
        let image = port.image();
        let max_loss = image
            .backup_config()
            .map_or(INTERVAL_MIN_WHILE_OFF, |config| millis(config.max_loss_ms));
        let interval = schedule::sweep_interval(max_loss, millis(image.backup_retention_ms()));
        let wait = interval.min(longest).saturating_sub(last.elapsed());
        let index = image.applied_index();
        let newest = image.backup().newest.as_ref().map(|newest| newest.round);
        drop(image);
        if !wait.is_zero() {
            let _ = timeout(wait, port.newer_image(index)).await;
            continue;
        }
        longest = Duration::MAX;
        match (sweep(port).await, repairs) {
            (Ok(swept), Some(repairs)) => report(port, swept, repairs).await,
            (Ok(swept), None) if swept.oldest_round == newest => return std::future::pending().await,
            (Ok(_), None) => {}
            (Err(error), _) => {
                tracing::warn!(%error, "deleting expired restore points failed; the next sweep tries again");
                longest = FIRST_WAIT_MAX;
            }
        }
        last = Instant::now();
    }
}

async fn sweep(port: &BackupPort) -> Result<Swept, Failure> {
    port.tier().ready().await?;
    let store = &port.tier().objects();
    let Some(mut sweep) = Sweep::new(&port.image(), port.now().for_expiry()) else {
        return Ok(Swept::default());
    };
    while let Some(request) = sweep.request() {
        match request {
            Request::Survey(key) => sweep.surveyed(survey::needs(store, &key).await?),
            Request::List { folder, after } => sweep.listed(store.list(Address::own(folder), after).await?),
            Request::Delete(keys) => {
                port.tier().deletable().await?;
                store.bucket().delete(keys).await?;
            }
        }
    }
    Ok(sweep.finish())
}

async fn report(port: &BackupPort, swept: Swept, repairs: &Repairs) {
    if swept.damage.is_urgent() {
        tracing::error!(
            partitions = swept.damage.lost.len(),
            lacks_metadata = swept.damage.metadata,
            "objects of the newest restore point are missing from the bucket; the next point uploads them again. \
             Check the bucket's lifecycle rules"
        );
    }
    repairs.send_modify(|damage| damage.add(swept.damage.clone()));
    if swept.damage.is_urgent() {
        // A round in progress may still name the lost objects.
        let _ = timeout(
            FIRST_WAIT_MAX,
            repairs.subscribe().wait_for(|damage| !damage.is_urgent()),
        )
        .await;
        if let Err(error) = crate::audit::run(port, &swept.damage).await {
            tracing::warn!(%error, "the search for broken restore points has failed; run `klamm backup verify`");
        }
    }
    let image = port.image();
    if let Some(round) = swept
        .oldest_round
        .filter(|&round| image.has_verified_backups() && round > image.backup().oldest_round)
        && let Err(error) = update(port, Update::OldestRound(round)).await
    {
        tracing::debug!(%error, "reporting the oldest restore point failed; the next sweep tries again");
    }
}
