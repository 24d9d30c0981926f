//! Converts the state of share-partitions to and from the messages between brokers. `None` means a malformed message.

use klamm_proto::peer::v1 as proto;
use klamm_proto::peer::v1::share_activity::Stall as StallMessage;
use klamm_proto::peer::v1::share_store_call::Request;
use klamm_sharing::{
    DeliveryState, HotKey, RecordState, Stall, StateRange, StoreError, StoreReply, StoreRequest, Stored,
};
use klamm_types::{ErrorCode, LeaderEpoch, Offset};

use super::peers::code_of;
use super::share_store::Outcome;
use crate::backend::ShareActivity;

pub(super) fn request_message(request: StoreRequest) -> Request {
    match request {
        StoreRequest::Load { leader_epoch } => Request::LoadInLeaderEpoch(leader_epoch.0),
        StoreRequest::Write {
            state_epoch,
            version,
            state,
        } => Request::Write(proto::ShareWrite {
            state_epoch,
            version,
            state: Some(state_message(state)),
        }),
    }
}

pub(super) fn request_of(request: Request) -> Option<StoreRequest> {
    Some(match request {
        Request::LoadInLeaderEpoch(epoch) => StoreRequest::Load {
            leader_epoch: LeaderEpoch(epoch),
        },
        Request::Write(write) => StoreRequest::Write {
            state_epoch: write.state_epoch,
            version: write.version,
            state: state_of(write.state?)?,
        },
    })
}

pub(super) fn outcome_message(outcome: Outcome) -> proto::ShareStoreResult {
    let (code, loaded) = match outcome {
        Ok(StoreReply::Loaded(stored)) => (ErrorCode::None, Some(stored)),
        Ok(StoreReply::Written) => (ErrorCode::None, None),
        Err(StoreError::Stale) => (ErrorCode::FencedStateEpoch, None),
        Err(StoreError::Unavailable) => (ErrorCode::CoordinatorNotAvailable, None),
        Err(StoreError::Refused(code)) => (code, None),
    };
    proto::ShareStoreResult {
        error_code: code.code().into(),
        loaded: loaded.map(|stored| proto::StoredShare {
            state_epoch: stored.state_epoch,
            leader_epoch: stored.leader_epoch.0,
            version: stored.version,
            state: stored.state.map(state_message),
        }),
    }
}

pub(super) fn outcome_of(result: proto::ShareStoreResult) -> Option<Outcome> {
    Some(match (code_of(result.error_code), result.loaded) {
        (ErrorCode::None, Some(stored)) => Ok(StoreReply::Loaded(Stored {
            state_epoch: stored.state_epoch,
            leader_epoch: LeaderEpoch(stored.leader_epoch),
            version: stored.version,
            state: match stored.state {
                Some(state) => Some(state_of(state).filter(DeliveryState::is_well_formed)?),
                None => None,
            },
        })),
        (ErrorCode::None, None) => Ok(StoreReply::Written),
        (ErrorCode::FencedStateEpoch, _) => Err(StoreError::Stale),
        (ErrorCode::CoordinatorNotAvailable, _) => Err(StoreError::Unavailable),
        (code, _) => Err(StoreError::Refused(code)),
    })
}

pub(super) fn activity_message(result: Result<ShareActivity, ErrorCode>) -> proto::ShareActivity {
    match result {
        Ok(activity) => proto::ShareActivity {
            error_code: 0,
            log_start_offset: activity.log_start.0,
            end_offset: activity.end.0,
            stall: activity.stall.and_then(|stall| match stall {
                Stall::NoLeader => None,
                Stall::DeadLetters(failure) => Some(StallMessage::DeadLetterFailure(failure)),
                Stall::Coordinator => Some(StallMessage::CoordinatorUnavailable(true)),
                Stall::InFlightLimit(offset) => Some(StallMessage::BlockingLockOffset(offset.0)),
                Stall::WaitingLimit(offset) => Some(StallMessage::WaitingLimitOffset(offset.0)),
                Stall::OpenTransaction(offset) => Some(StallMessage::OpenTransactionOffset(offset.0)),
            }),
            in_flight: activity.in_flight,
            redeliveries: activity.redeliveries,
            waiting: activity.waiting,
            blocked: activity.blocked,
            hot_key_offset: activity.hot_key.map_or(0, |key| key.offset.0),
            hot_key_records: activity.hot_key.map_or(0, |key| key.records),
        },
        Err(code) => proto::ShareActivity {
            error_code: code.code().into(),
            ..Default::default()
        },
    }
}

pub(super) fn activity_of(activity: proto::ShareActivity) -> Result<ShareActivity, ErrorCode> {
    match code_of(activity.error_code) {
        ErrorCode::None => Ok(ShareActivity {
            log_start: Offset(activity.log_start_offset),
            end: Offset(activity.end_offset),
            stall: activity.stall.map(|stall| match stall {
                StallMessage::DeadLetterFailure(failure) => Stall::DeadLetters(failure),
                StallMessage::CoordinatorUnavailable(_) => Stall::Coordinator,
                StallMessage::BlockingLockOffset(offset) => Stall::InFlightLimit(Offset(offset)),
                StallMessage::WaitingLimitOffset(offset) => Stall::WaitingLimit(Offset(offset)),
                StallMessage::OpenTransactionOffset(offset) => Stall::OpenTransaction(Offset(offset)),
            }),
            in_flight: activity.in_flight,
            redeliveries: activity.redeliveries,
            waiting: activity.waiting,
            blocked: activity.blocked,
            hot_key: (activity.hot_key_records > 0).then_some(HotKey {
                offset: Offset(activity.hot_key_offset),
                records: activity.hot_key_records,
            }),
        }),
        code => Err(code),
    }
}

fn state_message(state: DeliveryState) -> proto::DeliveryState {
    let ranges = state.ranges.into_iter().map(|range| proto::StateRange {
        start_offset: range.offsets.start.0,
        end_offset: range.offsets.end.0,
        state: range.state.code().into(),
        delivery_count: range.delivery_count.into(),
    });
    proto::DeliveryState {
        start_offset: state.start.0,
        written_in: state.written_in.0,
        ranges: ranges.collect(),
    }
}

fn state_of(state: proto::DeliveryState) -> Option<DeliveryState> {
    let ranges = state.ranges.into_iter().map(|range| {
        Some(StateRange {
            offsets: Offset(range.start_offset)..Offset(range.end_offset),
            state: RecordState::from_code(range.state.try_into().ok()?)?,
            delivery_count: range.delivery_count.try_into().ok()?,
        })
    });
    Some(DeliveryState {
        start: Offset(state.start_offset),
        written_in: LeaderEpoch(state.written_in),
        ranges: ranges.collect::<Option<_>>()?,
    })
}

#[cfg(test)]
mod tests {
    use klamm_sharing::Cause;

    use super::*;

    #[test]
    fn requests_and_outcomes_survive_the_conversion() {
        let state = DeliveryState {
            start: Offset(1),
            written_in: LeaderEpoch(2),
            ranges: vec![StateRange {
                offsets: Offset(3)..Offset(4),
                state: RecordState::Archiving(Cause::Rejected),
                delivery_count: 5,
            }],
        };
        let stored = Stored {
            version: 7,
            state: Some(state.clone()),
            ..Stored::new(6, None)
        };
        for request in [
            StoreRequest::Load {
                leader_epoch: LeaderEpoch(0),
            },
            StoreRequest::Write {
                state_epoch: 6,
                version: 7,
                state,
            },
        ] {
            assert_eq!(request_of(request_message(request.clone())), Some(request));
        }
        for outcome in [
            Ok(StoreReply::Loaded(stored)),
            Ok(StoreReply::Loaded(Stored::new(1, None))),
            Ok(StoreReply::Written),
            Err(StoreError::Stale),
            Err(StoreError::Unavailable),
            Err(StoreError::Refused(ErrorCode::GroupIdNotFound)),
        ] {
            assert_eq!(outcome_of(outcome_message(outcome.clone())), Some(outcome));
        }
    }
}
