//! Conversion between openraft's types and the messages of `proto/klamm/quorum.proto`. Controllers exchange these
//! messages, and the log is stored in them. Whatever is read from bytes is checked.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata_records::id_bytes;
use klamm_proto::quorum::v1 as wire;
use klamm_proto::quorum::v1::append_entries_reply::Result as Appended;
use klamm_types::NodeId;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::vote::RaftLeaderId;
use prost::Message;

use super::{
    Command, Entry, LeaderId, LogId, Member, Membership, Payload, RaftId, StoreId, StoredMembership, Types, Vote,
};
use crate::store::codec::ENTRY_BYTES_MAX;

/// A message that no correct peer or store produces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("missing or invalid in the message: {0}")]
pub struct Malformed(pub &'static str);

pub fn vote_to_wire(vote: &Vote) -> wire::Vote {
    wire::Vote {
        term: vote.leader_id.term,
        raft_id: vote.leader_id.node_id,
        committed: vote.committed,
    }
}

pub fn vote_from_wire(vote: Option<wire::Vote>) -> Result<Vote, Malformed> {
    let vote = vote.ok_or(Malformed("vote"))?;
    Ok(Vote {
        leader_id: RaftLeaderId::new(vote.term, vote.raft_id),
        committed: vote.committed,
    })
}

pub fn log_id_to_wire(id: &LogId) -> wire::LogId {
    wire::LogId {
        term: id.leader_id.term,
        raft_id: id.leader_id.node_id,
        index: id.index,
    }
}

pub fn log_id_from_wire(id: &wire::LogId) -> LogId {
    LogId {
        leader_id: LeaderId::new(id.term, id.raft_id),
        index: id.index,
    }
}

pub fn member_to_wire(raft_id: RaftId, member: &Member) -> wire::Member {
    wire::Member {
        raft_id,
        node_id: member.node_id.0,
        store_id: id_bytes(&member.store_id.0),
        address: member.address.clone(),
    }
}

pub fn member_from_wire(member: &wire::Member) -> Result<(RaftId, Member), Malformed> {
    let store_id = StoreId::from_slice(&member.store_id).ok_or(Malformed("store id"))?;
    let node_id = NodeId(member.node_id);
    Ok((
        member.raft_id,
        Member {
            node_id,
            store_id,
            address: member.address.clone(),
        },
    ))
}

pub fn membership_to_wire(membership: &Membership) -> wire::Membership {
    let configs = membership.get_joint_config().iter();
    wire::Membership {
        configs: configs
            .map(|set| wire::VoterSet {
                raft_ids: set.iter().copied().collect(),
            })
            .collect(),
        members: membership
            .nodes()
            .map(|(id, member)| member_to_wire(*id, member))
            .collect(),
    }
}

pub fn membership_from_wire(membership: &wire::Membership) -> Result<Membership, Malformed> {
    if membership.configs.is_empty() && membership.members.is_empty() {
        return Ok(Membership::default());
    }
    let configs = membership.configs.iter();
    let configs = configs
        .map(|set| set.raft_ids.iter().copied().collect::<BTreeSet<RaftId>>())
        .collect();
    let mut members = BTreeMap::new();
    for member in &membership.members {
        let (id, member) = member_from_wire(member)?;
        members.insert(id, member);
    }
    Membership::new(configs, members).map_err(|_| Malformed("membership"))
}

pub fn stored_membership_to_wire(stored: &StoredMembership) -> wire::StoredMembership {
    wire::StoredMembership {
        log_id: stored.log_id().as_ref().map(log_id_to_wire),
        membership: Some(membership_to_wire(stored.membership())),
    }
}

pub fn stored_membership_from_wire(stored: Option<&wire::StoredMembership>) -> Result<StoredMembership, Malformed> {
    let stored = stored.ok_or(Malformed("stored membership"))?;
    let membership = stored.membership.as_ref().ok_or(Malformed("membership"))?;
    Ok(StoredMembership::new(
        stored.log_id.as_ref().map(log_id_from_wire),
        membership_from_wire(membership)?,
    ))
}

pub fn entry_to_wire(entry: &Entry) -> wire::Entry {
    let payload = match &entry.payload {
        Payload::Blank => wire::entry::Payload::Blank(wire::Blank {}),
        Payload::Membership(membership) => wire::entry::Payload::Membership(membership_to_wire(membership)),
        Payload::Normal(Command::Records(records)) => wire::entry::Payload::Records(records.clone()),
        Payload::Normal(Command::AllocateRaftId { node_id, store_id }) => {
            wire::entry::Payload::Allocate(wire::AllocateRaftId {
                node_id: node_id.0,
                store_id: id_bytes(&store_id.0),
            })
        }
    };
    wire::Entry {
        log_id: Some(log_id_to_wire(&entry.log_id)),
        payload: Some(payload),
    }
}

pub fn entry_from_wire(entry: wire::Entry) -> Result<Entry, Malformed> {
    let log_id = log_id_from_wire(entry.log_id.as_ref().ok_or(Malformed("log id"))?);
    let payload = match entry.payload.ok_or(Malformed("payload"))? {
        wire::entry::Payload::Blank(_) => Payload::Blank,
        wire::entry::Payload::Membership(membership) => Payload::Membership(membership_from_wire(&membership)?),
        // Caches keep thousands of entries, and count only their lengths. Without the copy, each entry would hold on to
        // its request's whole buffer, which has at least 8 KiB.
        wire::entry::Payload::Records(records) => Payload::Normal(Command::Records(records.to_vec().into())),
        wire::entry::Payload::Allocate(allocate) => Payload::Normal(Command::AllocateRaftId {
            node_id: NodeId(allocate.node_id),
            store_id: StoreId::from_slice(&allocate.store_id).ok_or(Malformed("store id"))?,
        }),
    };
    Ok(Entry { log_id, payload })
}

pub fn append_to_wire(request: &AppendEntriesRequest<Types>, envelope: wire::Envelope) -> wire::AppendEntriesRequest {
    wire::AppendEntriesRequest {
        envelope: Some(envelope),
        vote: Some(vote_to_wire(&request.vote)),
        previous: request.prev_log_id.as_ref().map(log_id_to_wire),
        entries: request.entries.iter().map(entry_to_wire).collect(),
        committed: request.leader_commit.as_ref().map(log_id_to_wire),
    }
}

pub fn append_from_wire(request: wire::AppendEntriesRequest) -> Result<AppendEntriesRequest<Types>, Malformed> {
    let mut entries = Vec::with_capacity(request.entries.len());
    let mut due = request.previous.as_ref().map(|id| id.index + 1);
    for entry in request.entries {
        // An entry that the store would refuse must not reach it, because a failed append stops the node.
        if entry.encoded_len() > ENTRY_BYTES_MAX {
            return Err(Malformed("entry, which is too large"));
        }
        let entry = entry_from_wire(entry)?;
        if due.is_some_and(|due| due != entry.log_id.index) {
            return Err(Malformed("entries, which are not consecutive"));
        }
        due = Some(entry.log_id.index + 1);
        entries.push(entry);
    }
    Ok(AppendEntriesRequest {
        vote: vote_from_wire(request.vote)?,
        prev_log_id: request.previous.as_ref().map(log_id_from_wire),
        entries,
        leader_commit: request.committed.as_ref().map(log_id_from_wire),
    })
}

/// openraft accepts either all entries of a request or none.
pub fn append_reply_to_wire(reply: &AppendResult<Types>, is_leader_unreachable: bool) -> wire::AppendEntriesReply {
    let result = match reply {
        Ok(_) => Appended::Success(wire::Blank {}),
        Err(AppendError::Conflict { .. }) => Appended::Conflict(wire::Blank {}),
        Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote_to_wire(vote)),
    };
    wire::AppendEntriesReply {
        result: Some(result),
        is_leader_unreachable,
    }
}

/// A reply does not repeat the log ids of its request.
pub fn append_reply_from_wire(
    reply: wire::AppendEntriesReply,
    request: &AppendEntriesRequest<Types>,
) -> Result<AppendResult<Types>, Malformed> {
    Ok(match reply.result.ok_or(Malformed("result"))? {
        Appended::Success(_) => Ok(request.last_log_id()),
        Appended::Partial(partial) => Ok(partial.matching.as_ref().map(log_id_from_wire)),
        Appended::Conflict(_) => Err(AppendError::Conflict {
            log_id: request.prev_log_id.ok_or(Malformed("conflict"))?,
            hint: None,
        }),
        Appended::HigherVote(vote) => Err(AppendError::HigherVote(vote_from_wire(Some(vote))?)),
    })
}

pub fn vote_request_to_wire(request: &VoteRequest<Types>, envelope: wire::Envelope) -> wire::VoteRequest {
    wire::VoteRequest {
        envelope: Some(envelope),
        vote: Some(vote_to_wire(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_to_wire),
        // Without this flag, a transferred leadership would have to wait for the old leader's lease to end.
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

/// `own` is the receiver's vote. A successor campaigns in the term after its predecessor's, so a delayed transfer does not
/// end the lease of a later term.
pub fn vote_request_from_wire(request: wire::VoteRequest, own: Vote) -> Result<VoteRequest<Types>, Malformed> {
    let last_log_id = request.last_log_id.as_ref().map(log_id_from_wire);
    let mut vote = VoteRequest::<Types>::new(vote_from_wire(request.vote)?, last_log_id);
    let is_next_term = own.leader_id.term.checked_add(1) == Some(vote.vote.leader_id.term);
    vote.leadership_transfer_from = (request.leadership_transfer && is_next_term).then_some(own);
    Ok(vote)
}

pub fn vote_reply_to_wire(reply: &VoteResponse<Types>) -> wire::VoteReply {
    wire::VoteReply {
        vote: Some(vote_to_wire(&reply.vote)),
        granted: reply.vote_granted,
        last_log_id: reply.last_log_id.as_ref().map(log_id_to_wire),
    }
}

pub fn vote_reply_from_wire(reply: wire::VoteReply) -> Result<VoteResponse<Types>, Malformed> {
    let last_log_id = reply.last_log_id.as_ref().map(log_id_from_wire);
    Ok(VoteResponse::new(
        vote_from_wire(reply.vote)?,
        last_log_id,
        reply.granted,
    ))
}

pub fn transfer_to_wire(
    request: &TransferLeaderRequest<Types>,
    envelope: wire::Envelope,
) -> wire::TransferLeaderRequest {
    wire::TransferLeaderRequest {
        envelope: Some(envelope),
        from: Some(vote_to_wire(request.from_leader())),
        to_raft_id: *request.to_node_id(),
        last_log_id: request.last_log_id().map(log_id_to_wire),
    }
}

pub fn transfer_from_wire(request: wire::TransferLeaderRequest) -> Result<TransferLeaderRequest<Types>, Malformed> {
    let last_log_id = request.last_log_id.as_ref().map(log_id_from_wire);
    Ok(TransferLeaderRequest::new(
        vote_from_wire(request.from)?,
        request.to_raft_id,
        last_log_id,
    ))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use klamm_types::Uuid;
    use openraft::vote::RaftLeaderId;
    use prost::Message;

    use super::*;
    use crate::raft::{Entry, LeaderId, LogId, Payload, Vote};

    #[test]
    fn entries_survive_the_wire() {
        let log_id = LogId {
            leader_id: LeaderId::new(3, 2),
            index: 77,
        };
        let member = |node: i32| Member {
            node_id: NodeId(node),
            store_id: Uuid::from_u128(node as u128 + 100),
            address: format!("host{node}:9190"),
        };
        let nodes: BTreeMap<RaftId, Member> = [(1, member(1)), (2, member(2)), (9, member(3))].into();
        let configs = vec![BTreeSet::from([1, 2]), BTreeSet::from([1, 9])];
        let payloads = [
            Payload::Blank,
            Payload::Membership(Membership::new(configs, nodes).unwrap()),
            Payload::Normal(Command::Records(Bytes::from_static(b"records"))),
            Payload::Normal(Command::AllocateRaftId {
                node_id: NodeId(4),
                store_id: Uuid::from_u128(5),
            }),
        ];
        for payload in payloads {
            let entry = Entry { log_id, payload };
            let bytes = entry_to_wire(&entry).encode_to_vec();
            assert_eq!(entry_from_wire(wire::Entry::decode(&bytes[..]).unwrap()), Ok(entry));
        }
    }

    #[test]
    fn an_entry_does_not_keep_the_buffer_of_its_request() {
        let buffer = bytes::Bytes::from(vec![1; 8192]);
        let received = wire::Entry {
            log_id: Some(wire::LogId::default()),
            payload: Some(wire::entry::Payload::Records(buffer.slice(..10))),
        };
        let _entry = entry_from_wire(received).unwrap();
        assert!(buffer.is_unique());
    }

    #[test]
    fn garbled_messages_are_refused() {
        assert_eq!(entry_from_wire(wire::Entry::default()), Err(Malformed("log id")));
        let membership = wire::Membership {
            configs: vec![wire::VoterSet { raft_ids: vec![1] }],
            members: vec![],
        };
        assert_eq!(membership_from_wire(&membership), Err(Malformed("membership")));
        assert_eq!(vote_from_wire(None), Err(Malformed("vote")));
    }

    fn id(index: u64) -> LogId {
        LogId {
            leader_id: LeaderId::new(2, 1),
            index,
        }
    }

    fn vote() -> Vote {
        Vote {
            leader_id: LeaderId::new(2, 1),
            committed: true,
        }
    }

    #[test]
    fn a_transfer_ends_only_the_lease_of_the_previous_term() {
        let mut request = VoteRequest::new(Vote::new(3, 2), Some(id(9)));
        request.leadership_transfer_from = Some(vote());
        let message = vote_request_to_wire(&request, wire::Envelope::default());
        assert_eq!(vote_request_from_wire(message.clone(), vote()), Ok(request));
        let delayed = vote_request_from_wire(message, Vote::new_committed(3, 1));
        assert_eq!(delayed.unwrap().leadership_transfer_from, None);
    }

    #[test]
    fn replies_survive_the_wire() {
        let conflict = AppendError::Conflict {
            log_id: id(4),
            hint: None,
        };
        for reply in [Ok(Some(id(6))), Err(conflict), Err(AppendError::HigherVote(vote()))] {
            assert_eq!(
                append_reply_from_wire(append_reply_to_wire(&reply, false), &request(&[5, 6])),
                Ok(reply)
            );
        }
        let reply = VoteResponse::new(vote(), Some(id(1)), true);
        assert_eq!(vote_reply_from_wire(vote_reply_to_wire(&reply)), Ok(reply));
        let request = TransferLeaderRequest::new(vote(), 3, Some(id(1)));
        assert_eq!(
            transfer_from_wire(transfer_to_wire(&request, wire::Envelope::default())),
            Ok(request)
        );
    }

    fn request(indexes: &[u64]) -> AppendEntriesRequest<Types> {
        AppendEntriesRequest {
            vote: vote(),
            prev_log_id: Some(id(4)),
            entries: indexes
                .iter()
                .map(|index| Entry {
                    log_id: id(*index),
                    payload: Payload::Blank,
                })
                .collect(),
            leader_commit: None,
        }
    }

    #[test]
    fn entries_with_a_hole_are_refused() {
        let over_the_wire = |indexes| append_from_wire(append_to_wire(&request(indexes), wire::Envelope::default()));
        assert_eq!(over_the_wire(&[5, 6]).map(|request| request.entries.len()), Ok(2));
        assert!(over_the_wire(&[6]).is_err());
        assert!(over_the_wire(&[5, 7]).is_err());
    }
}
