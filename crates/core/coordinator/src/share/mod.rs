//! Share groups (KIP-932): their members, and the delivery state of their partitions.
//!
//! Several members may read one partition, so a member gets its new assignment with its next heartbeat, without any
//! revocation. Partition leaders hold the locks, and store all other delivery state here.
//!
//! * `call`: requests and responses; `group`: the state and its changes; `record`: the encoding;
//! * `members`: heartbeats and session timeouts; `assignor`: which members read a partition;
//! * `presence`: which members are probably dead;
//! * `partitions`: creating, loading, writing, resetting and deleting delivery state.

mod assignor;
mod call;
mod group;
mod members;
mod partitions;
mod presence;
mod record;
#[cfg(test)]
mod share_test;
mod size;

use klamm_types::ErrorCode;

use crate::call::CallId;
use crate::draft::Draft;
use crate::group::Group as AnyGroup;
use crate::reply::Reply;
use crate::shard::Shard;

pub use crate::consumer::Refusal;
pub use call::{Described, DescribedMember, Heartbeat, Progress, Request, Response, Store};
pub use group::{Group, Transient};
pub(crate) use group::{apply_record, apply_transient};
pub(crate) use members::{tick, topics_changed};
pub(crate) use partitions::{of_deleted_topics, restore, store};
pub use presence::Session;
pub(crate) use record::decode;
pub use record::{Assignment, Record, Subscription};
pub(crate) use size::touched;

/// The group type and protocol type in ListGroups.
pub const KIND: &str = "share";

/// Decides a client's request. A refused request changes nothing.
pub(crate) fn call(draft: &mut Draft<'_>, shard: &Shard, id: CallId, request: &Request) {
    let result = match request {
        Request::Heartbeat(heartbeat) => members::heartbeat(draft, shard, heartbeat),
        Request::Disconnected { member, connection } => Ok(presence::disconnected(draft, member, *connection)),
        Request::ListAbsent => Ok(presence::list_absent(draft)),
        Request::Describe => members::describe(draft, shard),
        Request::DescribeOffsets => Ok(partitions::describe(draft)),
        Request::AlterOffsets(starts) => partitions::alter(draft, shard, starts),
        Request::DeleteOffsets(topics) => partitions::delete(draft, shard, topics),
    };
    if result.is_err() {
        draft.abandon();
    }
    draft.reply(id, Reply::Share(Box::new(result)));
}

/// The group before the event; `None` if its id is unused.
fn find<'a>(draft: &Draft<'a>, shard: &Shard) -> Result<Option<&'a Group>, Refusal> {
    let name = draft.name();
    match draft.before() {
        Some(AnyGroup::Share(group)) => Ok(Some(group)),
        None if !shard.offsets().has_group(name) => Ok(None),
        _ => Err(not_found(name, "is not a share group")),
    }
}

fn existing<'a>(draft: &Draft<'a>, shard: &Shard) -> Result<&'a Group, Refusal> {
    find(draft, shard)?.ok_or_else(|| not_found(draft.name(), "not found"))
}

fn not_found(name: &str, cause: &str) -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {name:.249} {cause}."))
}

fn create_if_missing(draft: &mut Draft<'_>, shard: &Shard) -> Result<(), Refusal> {
    draft.admit_group()?;
    if find(draft, shard)?.is_none() {
        write(draft, Record::Epoch(Some(1)));
    }
    Ok(())
}

/// The group with the changes so far.
fn current<'d>(draft: &'d mut Draft<'_>) -> &'d Group {
    let group = draft.group().and_then(AnyGroup::as_share);
    group.expect("the handler has found or created the share group")
}

fn write(draft: &mut Draft<'_>, record: Record) {
    draft.record(record.of(draft.name()));
}

fn put(draft: &mut Draft<'_>, change: Transient) {
    draft.transient(crate::group::Transient::Share(change));
}
