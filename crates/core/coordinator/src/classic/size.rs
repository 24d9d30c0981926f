//! The memory of a classic group.

use klamm_types::Moment;

use super::{Group, Member, Transient};
use crate::memory::groups::Part;
use crate::memory::sizes::{client, entry, heap, list, names, node, optional, protocols, text};
use crate::record::ClassicGroup;

pub(crate) fn touched(change: &Transient) -> Part<'_> {
    match change {
        Transient::PendingAdded { member, .. } | Transient::PendingRemoved { member } => Part::Member(member),
        Transient::MemberSet(member) => Part::Member(&member.member),
        Transient::MemberRemoved { member } => Part::Member(member),
        Transient::ProtocolTypeSet { .. } | Transient::GenerationBegun { .. } => Part::Common,
        Transient::MemberRenamed { .. } | Transient::AssignmentsDropped => Part::Whole,
        Transient::LeaderChosen { .. }
        | Transient::Seen { .. }
        | Transient::Synced { .. }
        | Transient::JoinAnswered { .. }
        | Transient::SyncsAnswered
        | Transient::Preparing(_)
        | Transient::AlarmReset => Part::Nothing,
    }
}

impl Group {
    pub(crate) fn bytes(&self, part: Part<'_>) -> usize {
        let pending = |id: &String| entry::<(String, Moment)>() + text(id);
        match part {
            Part::Nothing | Part::Delivery(_) => 0,
            Part::Member(id) => {
                self.members.get(id).map_or(0, member) + self.pending.get_key_value(id).map_or(0, |(id, _)| pending(id))
            }
            Part::Common => {
                node::<(String, Moment)>()
                    + optional(self.protocol_type.as_ref())
                    + optional(self.protocol.as_ref())
                    + self.subscribed.as_deref().map_or(0, names)
                    + self.recorded.as_deref().map_or(0, recorded)
            }
            Part::Whole => {
                let members = self.members.values().map(member);
                self.bytes(Part::Common) + members.chain(self.pending.keys().map(pending)).sum::<usize>()
            }
        }
    }
}

/// Most groups have few members, so each member counts for half of the tree's first node. The id is also a key of up to three
/// trees.
fn member(member: &Member) -> usize {
    node::<(String, Member)>() / 2
        + 4 * text(&member.member)
        + 2 * optional(member.instance.as_ref())
        + client(&member.client)
        + protocols(&member.protocols)
        + heap(member.assignment.len())
}

/// The record keeps the members' bytes of the last generation alive.
fn recorded(group: &ClassicGroup) -> usize {
    let members = list(&group.members, |member| {
        let names = text(&member.member) + optional(member.instance.as_ref()) + client(&member.client);
        names + heap(member.subscription.len()) + heap(member.assignment.len())
    });
    heap(size_of::<ClassicGroup>()) + text(&group.protocol_type) + optional(group.protocol.as_ref()) + members
}
