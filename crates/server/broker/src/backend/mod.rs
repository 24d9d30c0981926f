//! The interface between a front end and the broker: what a front end may request, and what the broker must guarantee.
//!
//! Each purpose has a trait of its own, and a new feature adds another. The traits are object safe, so that a front end
//! is compiled once and its tests can provide a broker of their own. They use the types of [`crate::api`] and of the
//! metadata, and know nothing of Kafka's encoding, connections or listeners.

mod backups;
mod groups;
mod local_node;
mod metadata;
mod mirrors;
mod producers;
mod quorum;
mod records;
mod scrub;
mod shares;
mod transactions;

use std::sync::Arc;

use klamm_types::ErrorCode;

pub use backups::{Backups, ListedPoint};
pub use groups::{Groups, ShareActivities, ShareActivity};
pub use local_node::{BrokerHealth, DataDirectory, LocalNode, NodeClock, NodeSetting, SettingKind, StoredReplica};
pub use metadata::Metadata;
pub use mirrors::{BucketChoice, BucketSource, Takeover};
pub use mirrors::{
    MirrorPartitionStatus, MirrorPreview, MirrorScope, MirrorSlot, MirrorStatus, Mirrors, NotCopied, PreviewTopic,
};
pub use producers::Producers;
pub use quorum::{Endpoint, Quorum, QuorumDescription, QuorumNode, QuorumReplica, VoterChange};
pub use records::{ProduceTicket, Records};
pub use scrub::{Attempt, DamagedReplica, GiveUp, Obstacle, Scrub, ScrubStatus};
pub use shares::{ShareFetch, ShareLimits, SharePart, ShareRequest, ShareResult, SharedRecords, Shares};
pub use transactions::{TransactionalOffsets, Transactions};

/// Everything that a front end needs from a broker. A request handler uses only the traits for its purpose.
pub trait Backend:
    LocalNode + Metadata + Records + Producers + Groups + Shares + Transactions + Quorum + 'static
{
    fn mirrors(&self) -> &MirrorSlot;

    /// `None` for a backend without logs.
    fn scrub(&self) -> Option<&dyn Scrub> {
        None
    }

    /// `None` on a broker without a bucket.
    fn backups(&self) -> Option<Arc<dyn Backups>> {
        None
    }
}

/// Why a whole request failed, or why its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("asking the controller quorum: {code}: {message}")]
pub struct RequestError {
    pub code: ErrorCode,
    /// A sentence for people; may be empty if the code says enough.
    pub message: String,
}

impl From<ErrorCode> for RequestError {
    fn from(code: ErrorCode) -> Self {
        Self {
            code,
            message: code.sentence().to_owned(),
        }
    }
}
