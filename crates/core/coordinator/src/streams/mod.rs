//! Streams groups (KIP-1071): the coordinator assigns the tasks of a Kafka Streams application.
//!
//! ```text
//!  heartbeat ─► topology (type 23), member (19) ─► group epoch (17) ─► targets (21, 20) ─► the member's step (22)
//! ```
//!
//! A task is one partition number of a subtopology's inputs. Epochs and revocation work as in [`crate::consumer`].
//!
//! * `call`, `topology`: requests and responses, and their checks; `record`: the encoding;
//! * `group`, `member`: the state, and how records change it;
//! * `heartbeat`, `join`, `leave`, `queries`: the handlers;
//! * `layout`: partition counts and missing topics; `targets`, `assignor`: which member should run which task;
//! * `reconcile`: a member's way to its target; `endpoints`: where interactive queries go;
//! * `report`: the members' task offsets, and when a warm-up ends; `description`: the processors, for tools.

mod assignor;
mod call;
mod description;
mod endpoints;
mod group;
mod heartbeat;
mod join;
mod layout;
mod leave;
mod member;
mod queries;
mod reconcile;
mod record;
mod report;
mod size;
mod targets;
#[cfg(test)]
mod tests;
mod topology;

use klamm_types::ErrorCode;

use crate::draft::Draft;
use crate::group::Group as AnyGroup;

pub use crate::consumer::Refusal;
pub use call::{
    Assignment, Described, DescribedMember, Endpoint, EndpointPartitions, Heartbeat, HeartbeatReply, Profile, Status,
    StatusCode, TaskIds, TaskOffsets,
};
pub use description::Description;
pub(crate) use description::store;
pub use group::{Group, Transient};
pub(crate) use group::{apply_record, apply_transient};
pub(crate) use heartbeat::heartbeat;
pub(crate) use leave::tick;
pub use member::Task;
pub(crate) use queries::describe;
pub use record::Record;
pub(crate) use record::{decode, has_type};
pub(crate) use size::touched;
pub(crate) use targets::surroundings_changed;
pub use topology::{CopartitionGroup, InternalTopic, Subtopology, Topology};

/// The group type and protocol type in ListGroups.
pub const KIND: &str = "streams";

/// The group before the event.
fn existing<'a>(draft: &Draft<'a>) -> Result<&'a Group, Refusal> {
    let cause = match draft.before() {
        Some(AnyGroup::Streams(group)) => return Ok(group),
        Some(_) => "is not a streams group",
        None => "not found",
    };
    let message = format!("Group {:.249} {cause}.", draft.name());
    Err(Refusal::new(ErrorCode::GroupIdNotFound, message))
}

/// The group with the changes so far.
fn current<'d>(draft: &'d mut Draft<'_>) -> &'d Group {
    let group = draft.group().and_then(AnyGroup::as_streams);
    group.expect("the handler has found or created the streams group")
}

fn write(draft: &mut Draft<'_>, record: Record) {
    draft.record(record.of(draft.name()));
}

fn put(draft: &mut Draft<'_>, change: Transient) {
    draft.transient(crate::group::Transient::Streams(change));
}
