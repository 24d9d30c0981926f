//! What a failed read means for the client, for a follower's stream, and for the replica itself.

use klamm_log::ReadError;
use klamm_replication::{Event, IoFault, PushFailure};
use klamm_tiering::read::Failure;
use klamm_types::{ErrorCode, chain};

use crate::fault_of;

/// Why a read returns no records.
#[derive(Debug, thiserror::Error)]
pub enum ReadFailure {
    /// The replica does not serve this request. The log was not read.
    #[error("the replica refused the read with {0:?}")]
    Refused(ErrorCode),
    #[error(transparent)]
    Log(#[from] ReadError),
    /// The bucket cannot be read. The replica is healthy, and the client's offset is valid.
    #[error(transparent)]
    Tier(#[from] Failure),
}

impl ReadFailure {
    /// The error code for the client.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Refused(code) => *code,
            Self::Log(ReadError::OutOfRange { .. }) => ErrorCode::OffsetOutOfRange,
            // Clients retry after this code, and keep their position.
            Self::Log(ReadError::Changed) => ErrorCode::NotLeaderOrFollower,
            Self::Log(ReadError::Corrupt(_) | ReadError::Disk(_)) | Self::Tier(_) => ErrorCode::KafkaStorageError,
        }
    }

    /// If a client's read has found damage or a failed disk, returns the event for the replica. Logs disk
    /// failures; the repair logs damage, once.
    #[must_use]
    pub fn report(&self, partition: &str) -> Option<Event> {
        let event = match self {
            Self::Log(ReadError::Corrupt(damage)) => return Some(Event::ReadDamaged { from: damage.offset }),
            Self::Log(ReadError::Disk(error)) if error.is_shortage() => return None,
            Self::Log(ReadError::Disk(error)) => Event::DiskFailed(fault_of(error)),
            Self::Refused(_) | Self::Tier(_) | Self::Log(ReadError::OutOfRange { .. } | ReadError::Changed) => {
                return None;
            }
        };
        tracing::error!(partition, error = chain(self), "reading for a client failed");
        Some(event)
    }

    /// The failure of a push, as the core needs it. Logs disk failures.
    pub fn for_push(&self, partition: &str) -> PushFailure {
        let failure = match self {
            Self::Log(ReadError::Corrupt(damage)) => return PushFailure::Damaged { from: damage.offset },
            Self::Log(ReadError::Disk(error)) if error.is_shortage() => return PushFailure::Disk(IoFault::Shortage),
            Self::Log(ReadError::Disk(error)) => PushFailure::Disk(fault_of(error)),
            // The leader tells the follower to subscribe again, and then compares the logs.
            Self::Log(ReadError::OutOfRange { .. } | ReadError::Changed) => return PushFailure::OutOfRange,
            Self::Refused(_) | Self::Tier(_) => return PushFailure::Stream,
        };
        tracing::error!(partition, error = chain(self), "reading for replication failed");
        failure
    }
}
