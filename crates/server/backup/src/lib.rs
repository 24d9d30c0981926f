//! The tasks that write backups to the bucket. `klamm-restore-points` makes their decisions.
//!
//! One broker, the *backup broker*, takes the restore points (`rounds`), deletes the expired ones (`sweep`), and reads
//! the newest one back (`verify`). Every broker answers its steps and uploads the partitions that it leads (`leader`).

mod audit;
mod copies;
mod failure;
mod leader;
mod messages;
mod rounds;
mod sweep;
mod verify;

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::backend::Backups;
use klamm_broker::backup_port::BackupPort;
use klamm_metadata::Image;
use klamm_metadata_records::requests::UpdateBackupRequest;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::update_backup_request::Update;
use klamm_proto::peer::v1::backup_request::Step;
use klamm_proto::peer::v1::{BackupReply, BackupRequest};
use klamm_restore_points::damage::Damage;
use klamm_types::NodeId;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use failure::Failure;
use leader::Leader;
use rounds::RoundScheduler;

const RESTART_PAUSE: Duration = Duration::from_secs(1);
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than a hold or a poll takes.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// A repair uploads a whole object, perhaps over a slow link.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(600);
/// A broker that is often restarted must get to sweep and verify too.
const FIRST_WAIT_MAX: Duration = Duration::from_secs(60);

/// The damage that no round has repaired yet.
type Repairs = watch::Sender<Damage>;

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
            () = sweep::run(&port, None) => {}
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
    let repairs = Repairs::default();
    let rounds = RoundScheduler::new(port.clone(), repairs.clone());
    tokio::join!(
        rounds.run(),
        sweep::run(&port, Some(&repairs)),
        verify::run(&port, &repairs)
    );
}

async fn update(port: &BackupPort, update: Update) -> Result<(), Failure> {
    let request = Request::UpdateBackup(UpdateBackupRequest {
        broker: port.node().0,
        update: Some(update),
    });
    match port.submit(request, CONTROLLER_TIMEOUT).await {
        Ok(Reply::UpdateBackup(reply)) if reply.error_code == 0 => Ok(()),
        Ok(Reply::UpdateBackup(reply)) => Err(Failure::Controller(reply.error_message)),
        Ok(_) => Err(Failure::Controller("its reply does not match the request".to_owned())),
        Err(error) => Err(Failure::Controller(error.message)),
    }
}

async fn ask(port: &BackupPort, node: NodeId, attempt: u64, step: Step) -> Result<BackupReply, Failure> {
    let timeout = if matches!(step, Step::Repair(_)) {
        REPAIR_TIMEOUT
    } else {
        STEP_TIMEOUT
    };
    let request = BackupRequest {
        node_id: node.0,
        backup_broker: port.node().0,
        attempt,
        step: Some(step),
    };
    match port.ask(request, timeout).await {
        Ok(reply) if reply.refusal.is_empty() => Ok(reply),
        Ok(reply) => Err(Failure::Refused(node, reply.refusal)),
        Err(code) => Err(Failure::Silent(node, code)),
    }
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
