//! UndoOffsetReset (20003), which only Klamm has, and the hints by which the coordinator recognises a reset.

use klamm_coordinator::resets::{Described, Sender, Undo, Undoable};
use klamm_coordinator::share::Refusal;
use klamm_coordinator::{Call, Reply};
use klamm_metadata::access::Operation;
use klamm_metadata::feature::SAFEGUARDS_LEVEL;
use klamm_types::ErrorCode;
use klamm_wire::undo_offset_reset_response::UndoPartition;
use klamm_wire::{ApiKey, UndoOffsetResetRequest, UndoOffsetResetResponse};

use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request};

use super::coordinator::error_of;
use super::share_groups::Failure;

/// Describes or undoes a group's last reset.
pub(crate) async fn undo(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: UndoOffsetResetRequest<'_> = request.decode(&body)?;
    match authorise_and_undo(client, &asked).await {
        Ok(reset) => {
            let partitions = reset.partitions.iter().map(|one| UndoPartition {
                topic: &one.topic,
                partition: one.partition,
                previous_offset: one.previous,
                reset_offset: one.reset_to,
                current_offset: one.current,
            });
            request.answer(&UndoOffsetResetResponse {
                reset_id: reset.id,
                timestamp: reset.at.0,
                client_id: &reset.client_id,
                deleted_partitions: reset.deleted_partitions,
                partitions: partitions.collect(),
                ..Default::default()
            })
        }
        Err(failure) => request.answer(&UndoOffsetResetResponse {
            error_code: failure.error.code(),
            error_message: Some(failure.text()),
            ..Default::default()
        }),
    }
}

/// Notes the requests that only tools send.
pub(crate) fn observe(client: &Client, key: ApiKey) {
    if matches!(
        key,
        ApiKey::DescribeGroups
            | ApiKey::ConsumerGroupDescribe
            | ApiKey::ShareGroupDescribe
            | ApiKey::StreamsGroupDescribe
    ) {
        client.group_activity.lock().described();
    }
}

/// Marks a call that sets offsets as a possible reset, unless it comes from a member.
pub(super) fn undoable(client: &Client, request: &Request, call: Call) -> Call {
    let sender = match &call {
        Call::CommitOffsets(commit) if commit.generation >= 0 => return call,
        Call::CommitOffsets(commit) => client.group_activity.lock().committed(&commit.group),
        _ => Sender::Tool,
    };
    if client.image().metadata_level() < SAFEGUARDS_LEVEL {
        return call;
    }
    let client_id = request.client_id().unwrap_or_default().to_owned();
    Call::Undoable(Box::new(Undoable {
        call,
        sender,
        client_id,
    }))
}

/// An undo needs the same permissions as the reset. Only the coordinator knows the reset's topics, so it is asked twice.
async fn authorise_and_undo(client: &Client, asked: &UndoOffsetResetRequest<'_>) -> Result<Described, Failure> {
    let id = (asked.reset_id != 0).then_some(asked.reset_id);
    let (access, operation) = (client.access(), id.map_or(Operation::Describe, |_| Operation::Read));
    access.check(operation, Resource::Group(asked.group_id))?;
    if let Some(message) = client.image().lacks_level(SAFEGUARDS_LEVEL, "undoable offset resets") {
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, message).into());
    }
    let reset = coordinate(client, asked.group_id, Undo::Describe(id)).await?;
    for partitions in reset.partitions.chunk_by(|one, next| one.topic == next.topic) {
        access.check(operation, Resource::Topic(&partitions[0].topic))?;
    }
    match id {
        Some(id) => coordinate(client, asked.group_id, Undo::Execute(id)).await,
        None => Ok(reset),
    }
}

async fn coordinate(client: &Client, group: &str, request: Undo) -> Result<Described, Failure> {
    let group = group.to_owned();
    match client.groups().coordinate(Call::UndoReset { group, request }).await {
        Ok(Reply::UndoReset(result)) => Ok((*result)?),
        other => Err(error_of(other).into()),
    }
}
