//! The tasks that write backups to the bucket. `klamm-restore-points` makes their decisions.
//!
//! One broker, the *backup broker*, takes the restore points (`rounds`) and deletes the expired ones (`sweep`). Every
//! broker answers its steps and uploads the partitions that it leads (`leader`).

mod failure;
mod leader;
mod messages;
mod rounds;
mod sweep;

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::backend::Backups;
use klamm_broker::backup_port::BackupPort;
use klamm_metadata::Image;
use tokio_util::task::AbortOnDropHandle;

use leader::Leader;
use rounds::Rounds;
use sweep::Damage;

const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// A broker's part in backups. Dropping the service stops its tasks. Without restore points, it has no timer or thread.
pub struct Service {
    _supervisor: AbortOnDropHandle<()>,
}

impl Service {
    /// Needs a tokio runtime.
    pub fn start(port: BackupPort) -> Service {
        let leader = Arc::new(Leader::new(port.clone()));
        port.serve(&(leader.clone() as Arc<dyn Backups>));
        let _supervisor = AbortOnDropHandle::new(tokio::spawn(supervise(port, leader)));
        Service { _supervisor }
    }
}

async fn supervise(port: BackupPort, leader: Arc<Leader>) {
    let is_on = |image: &Image| image.backup_config().is_some();
    loop {
        tokio::select! {
            biased;
            () = until(&port, is_on) => {}
            () = sweep::while_off(&port) => {}
        }
        tokio::select! {
            () = until(&port, |image| !is_on(image)) => leader.forget(),
            () = act_as_backup_broker(&port) => {}
        }
    }
}

/// Waits until this broker is the backup broker, and does that work until another broker takes over.
async fn act_as_backup_broker(port: &BackupPort) {
    let is_mine = |image: &Image| image.backup_broker() == Some(port.node());
    until(port, is_mine).await;
    // Encoding and checksums must not delay Raft or producers, so they run on the bucket's threads.
    let error = match klamm_bucket::runtime() {
        Ok(runtime) => {
            let work = AbortOnDropHandle::new(runtime.spawn(take_and_sweep(port.clone())));
            tokio::select! {
                () = until(port, |image| !is_mine(image)) => return,
                ended = work => ended.err().map(|error| error.to_string()),
            }
        }
        Err(error) => Some(error.to_string()),
    };
    tracing::error!(error, "the task that takes restore points has failed; restarting it");
    tokio::time::sleep(RESTART_PAUSE).await;
}

async fn take_and_sweep(port: BackupPort) {
    tracing::info!("this broker now takes the restore points");
    let damage = Damage::default();
    let rounds = Rounds::new(port.clone(), damage.clone());
    tokio::join!(rounds.run(), sweep::run(&port, &damage));
}

async fn until(port: &BackupPort, holds: impl Fn(&Image) -> bool) {
    loop {
        let image = port.image();
        if holds(&image) {
            return;
        }
        let index = image.applied_index();
        drop(image);
        port.newer_image(index).await;
    }
}

/// Zero for a negative number.
fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
