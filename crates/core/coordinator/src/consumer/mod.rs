//! The KIP-848 protocol: the coordinator assigns partitions, and members take them over in heartbeats.
//!
//! ```text
//!  heartbeat ─► checks ─► member (type 5) ─► group epoch (3) ─► targets (7, 6) ─► the member's step (8) ─► answer
//! ```
//!
//! Every heartbeat is answered at once; no call waits. [`classic`] handles members of the classic protocol in a KIP-848
//! group; [`migration`] converts a group with members from one kind to the other.
//!
//! Differences from Apache Kafka: patterns are resolved in the heartbeat that brings them, and find only what all
//! their users may see; members get a short heartbeat interval while the group rebalances; a member that lost an answer
//! gets it again instead of being fenced, and so does a static member that repeats its join.
//!
//! Long polling cannot replace the short interval, because clients treat a delayed heartbeat response as a failure.

pub mod assignor;
pub mod classic;
pub mod group;
pub mod member;
pub mod migration;
pub mod pattern;

mod apply;
mod consumer_protocol;
mod heartbeat;
mod leave;
mod queries;
mod reconcile;
mod size;
mod step;
mod targets;

use crate::draft::Draft;

pub use apply::{Transient, apply_record, apply_transient};
pub use classic::{classic_heartbeat, classic_join, classic_leave, classic_sync};
pub use group::Group;
pub use heartbeat::{Refusal, heartbeat, refuse_heartbeat};
pub(crate) use heartbeat::{paced_interval, refused, resting_interval, unknown_member};
pub use leave::tick;
pub(crate) use queries::named;
pub use queries::{CommitScope, describe};
pub(crate) use size::touched;
pub use targets::topics_changed;

/// Removes an empty KIP-848 group, so that a classic one can take its place. Its offsets stay.
pub fn remove_empty(draft: &mut Draft<'_>) {
    let name = draft.name().to_owned();
    let tombstones = heartbeat::consumer(draft).map(|group| group.tombstones(&name));
    for tombstone in tombstones.unwrap_or_default() {
        draft.record(tombstone);
    }
}

#[cfg(test)]
mod access_test;
#[cfg(test)]
mod classic_test;
#[cfg(test)]
mod group_test;
#[cfg(test)]
mod migration_test;
#[cfg(test)]
mod mixed_test;
#[cfg(test)]
mod property_test;
#[cfg(test)]
mod rules_test;
#[cfg(test)]
mod special_test;
#[cfg(test)]
pub(crate) mod test_world;
