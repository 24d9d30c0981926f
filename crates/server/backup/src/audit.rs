//! Runs an audit of the kept restore points at the verification's rate, and records the broken ones.

use klamm_broker::backup_port::BackupPort;
use klamm_broker::tier::RateLimit;
use klamm_metadata_records::requests::BackupAudit;
use klamm_metadata_records::requests::update_backup_request::Update;
use klamm_restore_points::damage::Damage;
use klamm_restore_points::survey::audit::{Audit, is_broken};
use klamm_restore_points::survey::clusters::{Points, points};
use klamm_restore_points::verify;

use crate::failure::Failure;
use crate::update;

/// `damage` names the objects that have been found lost since the last audit.
pub(crate) async fn run(port: &BackupPort, damage: &Damage) -> Result<(), Failure> {
    loop {
        let (store, rate) = (&port.tier().objects(), RateLimit::default());
        let lineage = port.image().own_generations();
        let earlier = port.image().backup().broken.clone();
        let mut audit = Audit::new(&earlier, damage);
        for point in points(store, &lineage, Points::Complete, None).await?.into_iter().rev() {
            audit.check(store, &point.key(), &earlier).await?;
            for bytes in std::mem::take(&mut audit.downloads) {
                rate.pay(verify::cost(bytes), || port.image().backup_verify_rate())
                    .await;
            }
        }
        let mut broken = audit.broken;
        if !broken.is_empty() {
            // A point that has expired meanwhile is no loss.
            let kept = points(store, &lineage, Points::Complete, None).await?;
            broken.retain(|run| {
                kept.iter()
                    .any(|point| is_broken(std::slice::from_ref(run), &point.key()))
            });
        }
        // A sweep's audit and a verification's audit must not drop each other's findings.
        if port.image().backup().broken != earlier {
            continue;
        }
        if broken == earlier {
            return Ok(());
        }
        if let Some(run) = broken
            .iter()
            .find(|run| earlier.iter().all(|known| known.object != run.object))
        {
            tracing::warn!(
                problem = run.problem,
                "some restore points are broken; `klamm backup list` marks them"
            );
        }
        let recorded = update(port, Update::Audit(BackupAudit { broken })).await;
        // Below this level, the controller may be too old to know the request.
        return if port.image().issues_stamps() { recorded } else { Ok(()) };
    }
}
