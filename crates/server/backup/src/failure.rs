//! Why an attempt at a restore point has failed. Operators read these texts in `klamm backup status`.

use klamm_broker::tier::TierError;
use klamm_restore_points::cut::Obstacle;
use klamm_restore_points::round::Abort;
use klamm_restore_points::upload::Overtaken;
use klamm_tiering::FormatError;
use klamm_tiering::survey::StoreError;
use klamm_types::{ErrorCode, NodeId};

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error(transparent)]
    Round(#[from] Abort),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Cut(#[from] Obstacle),
    #[error("broker {0} has not answered ({1})")]
    Silent(NodeId, ErrorCode),
    #[error("broker {0} cannot take part: {1}")]
    Refused(NodeId, String),
    #[error("broker {0} cannot upload {1}")]
    Upload(NodeId, String),
    #[error("the controller has not accepted the restore point: {0}")]
    Controller(String),
    #[error(transparent)]
    Tier(#[from] TierError),
    #[error(transparent)]
    Bucket(#[from] klamm_bucket::Error),
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error(transparent)]
    Overtaken(#[from] Overtaken),
    #[error("the partition has a new leader or a new tier")]
    Moved,
    #[error("compaction could not wait any longer for the upload")]
    Compacted,
    #[error("the log has returned other offsets than were asked for")]
    Misread,
    #[error("{0}")]
    Pack(String),
}
