//! Tells members which process answers interactive queries for which partitions.
//!
//! Java keeps only the last entry of each endpoint, so the threads of an endpoint share one entry. The epoch is a hash
//! of the contents, and therefore has the same meaning at the next coordinator.

use std::collections::BTreeMap;

use super::call::{Endpoint, EndpointPartitions};
use super::group::Group;
use super::layout::Layout;
use super::member::{Member, Role};
use super::topology::Subtopology;
use crate::fnv::Fnv;

/// A hash of the member's contribution to [`list`]; 0 if the member has no endpoint.
pub(super) fn digest(member: &Member) -> i64 {
    let Some(endpoint) = &member.profile.endpoint else {
        return 0;
    };
    let mut hash = Fnv::default();
    hash.field(endpoint.host.as_bytes());
    hash.field(&endpoint.port.to_be_bytes());
    for (task, grant) in &member.progress.assigned {
        hash.field(task.subtopology.as_bytes());
        hash.field(&task.partition.to_be_bytes());
        hash.field(&[grant.role() as u8]);
    }
    // The digests are added up, and FNV is almost linear in its last bytes. Without a second round, the changes of two
    // members that swap the roles of a task can cancel out.
    let mut mixed = Fnv::default();
    mixed.field(&hash.finish().to_le_bytes());
    mixed.finish()
}

/// 0 if no member has an endpoint, and positive otherwise.
pub(super) fn epoch(group: &Group, layout: &Layout) -> i32 {
    match group.index.endpoints {
        0 => 0,
        sum => (sum ^ layout.hash).rem_euclid(i64::from(i32::MAX)) as i32 + 1,
    }
}

pub(super) fn list(group: &Group, layout: &Layout) -> Vec<EndpointPartitions> {
    let parts = group.topology.subtopologies.iter();
    let parts: BTreeMap<&str, &Subtopology> = parts.map(|part| (part.id.as_str(), part)).collect();
    let mut merged: BTreeMap<&Endpoint, EndpointPartitions> = BTreeMap::new();
    for member in group.members.values() {
        let Some(endpoint) = &member.profile.endpoint else {
            continue;
        };
        let entry = merged.entry(endpoint).or_insert_with(|| EndpointPartitions {
            endpoint: endpoint.clone(),
            active: BTreeMap::new(),
            standby: BTreeMap::new(),
        });
        for (task, grant) in &member.progress.assigned {
            let partitions = match grant.role() {
                Role::Active => &mut entry.active,
                Role::Standby | Role::Warmup => &mut entry.standby,
            };
            let inputs = parts.get(&*task.subtopology).into_iter().flat_map(|part| part.inputs());
            // A subtopology's smaller inputs lack the partitions of its last tasks.
            for topic in inputs.filter(|&topic| layout.counts.get(topic).is_some_and(|&it| task.partition < it)) {
                partitions.entry(topic.to_owned()).or_default().insert(task.partition);
            }
        }
    }
    merged.into_values().collect()
}
