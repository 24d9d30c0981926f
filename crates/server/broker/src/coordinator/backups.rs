//! Carries the steps of a restore point between brokers, over the connections that the coordinators keep open.

use std::sync::Arc;
use std::time::Duration;

use klamm_proto::peer::v1::{BackupReply, BackupRequest};
use klamm_types::ErrorCode;

use super::{CommitGate, Coordinators, Inner};
use crate::backend::Backups;

impl Coordinators {
    /// `None` on a broker without a bucket, and while the node starts or stops.
    pub fn backups(&self) -> Option<Arc<dyn Backups>> {
        self.0.partitions.backups().get()?.upgrade()
    }

    pub(crate) fn set_backups(&self, backups: &Arc<dyn Backups>) {
        self.0.partitions.backups().get_or_init(|| Arc::downgrade(backups));
    }

    pub(crate) fn commit_gate(&self) -> &CommitGate {
        &self.0.commit_gate
    }

    pub(crate) async fn ask_backup(&self, request: BackupRequest, timeout: Duration) -> Result<BackupReply, ErrorCode> {
        if request.node_id != self.0.node.0 {
            return self.0.peers.backup(request, timeout).await;
        }
        let answered = tokio::time::timeout(timeout, answer(&self.0, request)).await;
        answered.map_err(|_| ErrorCode::RequestTimedOut)
    }
}

pub(super) async fn answer(inner: &Inner, request: BackupRequest) -> BackupReply {
    match inner.partitions.backups().get().and_then(|backups| backups.upgrade()) {
        Some(backups) => backups.answer(request).await,
        None => BackupReply {
            refusal: "it has no bucket, or is starting or stopping".to_owned(),
            ..BackupReply::default()
        },
    }
}
